//! Tests that an OTLP collector receives a request's trace from the client through all nodes and the plugin.

use crate::eventually;
use crate::operator::{NODES, Operator};
use anyhow::{bail, ensure};
use merganser_client::{Client, Keyspace, Tls};
use merganser_examples::wait_for_plugin;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const SPAN: &str = "b7ad6b7169203331";

/// A span, and the node that exported it.
#[derive(Clone, Debug)]
struct NodeSpan {
    node: String,
    span: opentelemetry_proto::tonic::trace::v1::Span,
}

/// An OTLP collector that keeps all spans that it receives.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<NodeSpan>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for of_node in request.into_inner().resource_spans {
            let node = attribute(&of_node.resource.unwrap_or_default().attributes, "service.instance.id");
            let spans = of_node.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().unwrap().extend(spans.map(|span| NodeSpan { node: node.clone(), span }));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

fn attribute(attributes: &[KeyValue], key: &str) -> String {
    let value =
        attributes.iter().find(|attribute| attribute.key == key).and_then(|found| found.value.clone());
    match value.and_then(|value| value.value) {
        Some(Value::StringValue(text)) => text,
        _ => String::new(),
    }
}

impl Collector {
    async fn start() -> (Collector, String) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("traces.endpoint=http://{}", listener.local_addr().unwrap());
        let collector = Collector::default();
        let service = TraceServiceServer::new(collector.clone());
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        (collector, endpoint)
    }

    fn of(&self, trace: &str) -> Vec<NodeSpan> {
        let all = self.0.lock().unwrap();
        all.iter().filter(|told| hex::encode(&told.span.trace_id) == trace).cloned().collect()
    }
}

/// Returns the only child of the client's span, if the spans form one tree that has all nodes and all steps.
fn root_of_whole(spans: &[NodeSpan]) -> anyhow::Result<NodeSpan> {
    let nodes: BTreeSet<_> = spans.iter().map(|told| told.node.as_str()).collect();
    ensure!(nodes.len() == NODES.len(), "only {nodes:?} have exported spans");
    let names: BTreeSet<_> = spans.iter().map(|told| told.span.name.as_str()).collect();
    for name in ["plugin apply", "write", "replicate"] {
        ensure!(names.contains(name), "no {name:?} among {names:?}");
    }
    let known: BTreeSet<String> = spans.iter().map(|told| hex::encode(&told.span.span_id)).collect();
    let roots: Vec<_> =
        spans.iter().filter(|told| !known.contains(&hex::encode(&told.span.parent_span_id))).collect();
    let [root] = roots[..] else { bail!("the client's span must have exactly one child: {roots:?}") };
    ensure!(hex::encode(&root.span.parent_span_id) == SPAN, "the parent is missing: {root:?}");
    Ok(root.clone())
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn a_trace_shows_a_request_in_every_node_and_plugin_that_had_a_part_in_it() {
    let (collector, endpoint) = Collector::start().await;
    let operator = Operator::new("three-nodes").await;
    let certs = operator.certs("nodes");
    let settings = [endpoint.as_str(), "traces.ratio=0"];
    let _nodes: Vec<_> =
        (0..NODES.len()).map(|node| operator.serve(node, &certs.join(NODES[node]), &settings)).collect();
    let client = eventually("a node answers", async || {
        let tls = Tls::read(operator.certs("clients/ada"))?;
        // A second attempt would be a second child of the client's span.
        let builder = Client::builder().tls(tls).attempt_timeout(Duration::from_secs(10));
        Ok(builder.attempts_max(u32::MAX).connect([operator.client(0)]).await?)
    })
    .await;
    let count = async |keys: Keyspace| Ok(keys.apply("secret-key", "+1").await?);
    eventually("the type is there", async || {
        let create = ["keyspace", "create", "counts", "--policy", "lattice:pn-counter"];
        operator.ask(&operator.certs("clients/ada"), &create).await;
        count(client.keyspace("counts")).await
    })
    .await;
    // A node that is still compiling the plugin would cause a second attempt too.
    wait_for_plugin(&client.admin(), "counts").await.unwrap();

    let own = format!("00-{TRACE}-{SPAN}-01");
    let unrecorded = format!("00-{}-{SPAN}-00", TRACE.replace('0', "1"));
    count(client.within_trace(&unrecorded).keyspace("counts")).await.unwrap();
    count(client.within_trace(&own).keyspace("counts")).await.unwrap();
    // A node exports its spans in batches, so a parent may arrive after its children.
    let root = eventually("the whole trace has come", async || root_of_whole(&collector.of(TRACE))).await;
    assert_eq!(root.span.name, "apply");
    assert_eq!(attribute(&root.span.attributes, "db.namespace"), "counts");
    let all = format!("{:?}", collector.0.lock().unwrap());
    assert!(!all.contains("secret-key"), "spans must not contain keys");
    assert!(
        collector.of(&TRACE.replace('0', "1")).is_empty(),
        "a trace that the client does not sample must not be recorded"
    );

    let certificates = operator.certs("clients/ada");
    let said = operator.ask(&certificates, &["--trace", "query", "counts", "secret-key"]).await;
    let said = String::from_utf8(said.stderr).unwrap();
    let trace =
        said.lines().find_map(|line| line.strip_prefix("trace ")).expect("the command prints its trace id");
    eventually("the command's trace has come", async || {
        ensure!(!collector.of(trace).is_empty(), "nothing of {trace}");
        Ok(())
    })
    .await;
}
