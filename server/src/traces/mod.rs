//! Spans for whoever wants to know where a request spent its time, exported by OTLP.
//!
//! In: finished spans, from the driver. Out: batches to a collector, made and sent by OpenTelemetry's own processor on a thread of its
//! own: it never lets the driver wait, and drops what it cannot get rid of. Which requests are recorded is decided here: one of so many,
//! and those whose client says that it records them. Keys and values are in no span. Absent: what a span is about, which
//! `driver::spans` knows.

mod context;
mod sampler;

pub(crate) use context::{Parent, TraceParent, envelope, open};

use crate::config::{Config, ConfigError};
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{BatchSpanProcessor, SpanData, SpanEvents, SpanLinks, SpanProcessor as _};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use sampler::Sampler;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tonic::transport::{Certificate, ClientTlsConfig};

/// How long the end of a node waits until the last spans are out.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// See the head of this file.
pub(crate) struct Traces {
    processor: Arc<BatchSpanProcessor>,
    scope: InstrumentationScope,
    sampler: Sampler,
    /// A request that took longer tells its own span at least.
    pub(crate) slow: Duration,
}

/// A span that is over.
pub(crate) struct Span {
    pub(crate) id: Parent,
    /// None: a trace begins with it.
    pub(crate) parent: Option<[u8; 8]>,
    /// Whether the parent is another process's.
    pub(crate) from_elsewhere: bool,
    pub(crate) kind: SpanKind,
    pub(crate) name: &'static str,
    pub(crate) began: SystemTime,
    pub(crate) attributes: Vec<KeyValue>,
}

/// The PEM text of `traces.ca_file`, if traces are sent and that key is given.
pub(crate) fn collector_authority(config: &Config) -> Result<Option<Vec<u8>>, ConfigError> {
    let (Some(_), Some(file)) = (&config.traces.endpoint, &config.traces.ca_file) else { return Ok(None) };
    merganser_text::read_pem(file).map(Some).map_err(|error| ConfigError::Invalid {
        key: "traces.ca_file".into(),
        problem: format!("is {}: {error}", file.display()),
        fix: "name a file with the certificate of the collector's authority".into(),
    })
}

impl Traces {
    /// None: nobody wants traces. Requires: within the runtime that sends them.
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
            fix: "write http://HOST:PORT of an OTLP collector that speaks gRPC".into(),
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
            sampler: Sampler::new(config.traces.ratio, SmallRng::from_os_rng()),
            slow: Duration::from_millis(config.traces.slow_ms),
        }))
    }

    /// The root of what is recorded of the next request, if that one is recorded.
    pub(crate) fn begin(&mut self, client: Option<&TraceParent>) -> Option<Parent> {
        let chosen = self.sampler.chooses(client);
        chosen.then(|| self.span_below(client.map(|client| &client.parent)))
    }

    /// A span below this one; without one a trace begins.
    pub(crate) fn span_below(&mut self, parent: Option<&Parent>) -> Parent {
        self.sampler.span_below(parent)
    }

    /// `error`: what went wrong, in a word.
    pub(crate) fn tell(&self, span: Span, error: Option<&'static str>) {
        let Span { id, parent, from_elsewhere, kind, name, began, mut attributes } = span;
        attributes.extend(error.map(|error| KeyValue::new("error.type", error)));
        let (trace, span) = (TraceId::from_bytes(id.trace), SpanId::from_bytes(id.span));
        self.processor.on_end(SpanData {
            span_context: SpanContext::new(trace, span, TraceFlags::SAMPLED, false, TraceState::NONE),
            parent_span_id: parent.map_or(SpanId::INVALID, SpanId::from_bytes),
            parent_span_is_remote: from_elsewhere,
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

    /// What is left to do once the node has ended: the last spans leave. The runtime must go on meanwhile.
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
