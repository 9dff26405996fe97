//! Exports request traces with OTLP.
//!
//! `driver::spans` builds the spans. OpenTelemetry's batch processor sends them from its own thread; it never
//! blocks the driver, and drops spans that it cannot send. A configured fraction of requests is sampled, and
//! a request within a client's trace follows the client's decision. Spans never contain keys or values.

mod context;
mod sampler;

pub(crate) use context::{Parent, TraceParent, envelope, open};

use crate::base::config::{Config, ConfigError};
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{BatchSpanProcessor, SpanData, SpanEvents, SpanLinks, SpanProcessor as _};
use rand::rngs::SmallRng;
use sampler::Sampler;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tonic::transport::{Certificate, ClientTlsConfig};

/// How long shutdown waits for the last spans to be sent.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A node's trace sampler and exporter.
pub(crate) struct Traces {
    processor: Arc<BatchSpanProcessor>,
    scope: InstrumentationScope,
    sampler: Sampler,
    /// A request that takes longer is exported even if it was not sampled.
    pub(crate) slow: Duration,
}

/// A span, which is exported when it ends.
pub(crate) struct Span {
    pub(crate) id: Parent,
    /// The parent span's id. `None` for the root of a trace.
    pub(crate) parent: Option<[u8; 8]>,
    /// Whether the parent span is in another process.
    pub(crate) has_remote_parent: bool,
    pub(crate) kind: SpanKind,
    pub(crate) name: &'static str,
    pub(crate) began: SystemTime,
    pub(crate) attributes: Vec<KeyValue>,
}

/// Returns the PEM text of `traces.ca_file`, if tracing is enabled and that key is set.
pub(crate) fn collector_authority(config: &Config) -> Result<Option<Vec<u8>>, ConfigError> {
    let (Some(_), Some(file)) = (&config.traces.endpoint, &config.traces.ca_file) else { return Ok(None) };
    crate::base::text::read_pem(file).map(Some).map_err(|error| ConfigError::Invalid {
        key: "traces.ca_file".into(),
        problem: format!("is {}: {error}", file.display()),
        fix: "set it to a file that contains the collector's CA certificate".into(),
    })
}

impl Traces {
    /// Starts the exporter, or returns `None` if tracing is disabled. Must be called within the runtime that
    /// sends the spans.
    pub(crate) fn start(config: &Config) -> Result<Option<Traces>, ConfigError> {
        let Some(endpoint) = &config.traces.endpoint else { return Ok(None) };
        let mut exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint);
        if let Some(certificates) = collector_authority(config)? {
            let trusted = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(certificates));
            exporter = exporter.with_tls_config(trusted);
        }
        let exporter = exporter.build().map_err(|error| ConfigError::Invalid {
            key: "traces.endpoint".into(),
            problem: format!("is {endpoint:?}: {error}"),
            fix: "use http://HOST:PORT of an OTLP/gRPC collector".into(),
        })?;
        let mut processor = BatchSpanProcessor::builder(exporter).build();
        let resource = Resource::builder()
            .with_service_name("merganser")
            .with_attribute(KeyValue::new("service.namespace", config.cluster.name.clone()))
            .with_attribute(KeyValue::new("service.instance.id", config.node.name.clone()))
            .build();
        processor.set_resource(&resource);
        Ok(Some(Traces {
            processor: Arc::new(processor),
            scope: InstrumentationScope::builder("merganser").with_version(env!("CARGO_PKG_VERSION")).build(),
            sampler: Sampler::new(config.traces.ratio, rand::make_rng::<SmallRng>()),
            slow: Duration::from_millis(config.traces.slow_ms),
        }))
    }

    /// Returns the id of the next request's root span, if the request is sampled.
    pub(crate) fn begin(&mut self, client: Option<&TraceParent>) -> Option<Parent> {
        let chosen = self.sampler.should_sample(client);
        chosen.then(|| self.new_span_id(client.map(|client| &client.parent)))
    }

    /// Returns a new span id under `parent`, or in a new trace if there is none.
    pub(crate) fn new_span_id(&mut self, parent: Option<&Parent>) -> Parent {
        self.sampler.new_span_id(parent)
    }

    /// Ends and exports a span. `error` is its `error.type`, if it failed.
    pub(crate) fn export(&self, span: Span, error: Option<&'static str>) {
        let Span { id, parent, has_remote_parent, kind, name, began, mut attributes } = span;
        attributes.extend(error.map(|error| KeyValue::new("error.type", error)));
        let (trace, span) = (TraceId::from_bytes(id.trace), SpanId::from_bytes(id.span));
        self.processor.on_end(SpanData {
            span_context: SpanContext::new(trace, span, TraceFlags::SAMPLED, false, TraceState::NONE),
            parent_span_id: parent.map_or(SpanId::INVALID, SpanId::from_bytes),
            parent_span_is_remote: has_remote_parent,
            span_kind: kind,
            name: name.into(),
            start_time: began,
            end_time: SystemTime::now(),
            attributes,
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: error.map_or(Status::Unset, Status::error),
            instrumentation_scope: self.scope.clone(),
        });
    }

    /// Returns a future that sends the last spans after the node has ended. The runtime must keep running
    /// meanwhile.
    pub(crate) fn flush(&self) -> impl Future<Output = ()> + use<> {
        let processor = Arc::clone(&self.processor);
        async move {
            let flushed =
                tokio::task::spawn_blocking(move || processor.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
            if !matches!(flushed, Ok(Ok(()))) {
                tracing::debug!("the last spans were lost");
            }
        }
    }
}
