//! The public API: gRPC on one side, core's words on the other.
//!
//! ```text
//!   kv, pipeline ─┐ admit
//!   keyspaces     ├─ convert ──▶ Door ──▶ driver ──▶ outcome ── convert ──▶ reply
//!   plugins       │                                     └────── problem ──▶ status, typed
//!   cluster       │
//!   operations ───┘
//! ```
//!
//! In: messages of clients, within size limits. Out: replies, or a status whose details carry a
//! `merganser.v1.Problem`. Absent: checks of keys, values and contexts, which are core's, so that
//! unary calls, batches, pipelines and forwarded requests are judged alike.

mod admit;
mod advice;
mod cluster;
mod convert;
mod directory;
mod frames;
mod give_way;
mod keyspaces;
mod kv;
mod members;
mod operations;
mod pipeline;
mod plugins;
mod principals;
pub(crate) mod problem;
mod punctual;
mod request_ids;
mod shorten;
pub(crate) mod sizes;
mod statuses;
mod timing;
mod views;

pub(crate) use directory::Directory;
pub(crate) use timing::RequestClock;

use crate::access::{Access, Guards};
use crate::config::Config;
use crate::disk_work::DiskWork;
use crate::driver::Door;
use crate::invitations::Invitations;
use crate::metrics::Metrics;
use advice::Advice;
use cluster::ClusterService;
use keyspaces::KeyspacesService;
use kv::KvService;
use merganser_plugin_host::Host;
use merganser_proto::v1::TopologyReply;
use merganser_proto::v1::cluster_server::ClusterServer;
use merganser_proto::v1::keyspaces_server::KeyspacesServer;
use merganser_proto::v1::kv_server::KvServer;
use merganser_proto::v1::operations_server::OperationsServer;
use merganser_proto::v1::plugins_server::PluginsServer;
use merganser_proto::v1::principals_server::PrincipalsServer;
use operations::OperationsService;
use parking_lot::Mutex;
use plugins::PluginsService;
use principals::PrincipalsService;
use punctual::Punctual;
use sizes::SizedKv;
use statuses::Statuses;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::server::{Router, Server};
use tonic::{Code, Status};
use tonic_health::server::HealthReporter;
use tower::layer::util::{Identity, Stack};

/// Room for a value or two on their way, so that 1 MiB needs no extra round trips.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The most that HTTP/2 allows, so that the window of a stream is what holds a client back. h2 charges up to 256 bytes for each small
/// unread frame to half of this, and closes the connection when that is spent. It covers ten full streams of empty messages.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// What reflection lists.
pub(crate) const SERVICES: [&str; 7] = [
    "merganser.v1.Kv",
    "merganser.v1.Keyspaces",
    "merganser.v1.Plugins",
    "merganser.v1.Principals",
    "merganser.v1.Cluster",
    "merganser.v1.Operations",
    "grpc.health.v1.Health",
];

/// What all services share.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) door: Door,
    pub(crate) clock: Arc<RequestClock>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) access: Arc<Access>,
    pub(crate) topology: watch::Receiver<Arc<TopologyReply>>,
    /// True once the node stops: open streams end.
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) give_way: Arc<give_way::GiveWay>,
    pub(crate) invitations: Arc<Invitations>,
    pub(crate) host: Arc<Host>,
    pub(crate) metrics: Arc<Metrics>,
    /// As it holds now.
    pub(crate) config: Arc<Mutex<Config>>,
    /// None where the disk has no threads.
    pub(crate) disk_work: Option<Arc<DiskWork>>,
}

type Layers = Stack<Guards, Stack<Statuses, Identity>>;

/// The client port's server with all services, and the reporter of its health. Ids of requests
/// that come without one are drawn from `seed`.
pub(crate) fn server(config: &Config, shared: Shared, seed: [u8; 32]) -> (Router<Layers>, HealthReporter) {
    let (health, health_service) = tonic_health::server::health_reporter();
    // Replies are not compressed: most clients accept gzip without asking for it, and would all cost the node that time.
    let kv = KvServer::new(KvService::new(shared.clone(), config, seed)).accept_compressed(Gzip);
    let clock = Arc::clone(&shared.clock);
    // The deadline counts from the headers of a call, not from the end of its message.
    let kv = InterceptedService::new(SizedKv::new(kv), move |mut call: tonic::Request<()>| {
        let timeout = call.metadata().get("grpc-timeout").and_then(|timeout| timeout.to_str().ok());
        if let Some(deadline) = timeout.and_then(|timeout| clock.deadline(timeout)) {
            call.extensions_mut().insert(deadline);
        }
        Ok(call)
    });
    let keyspaces = KeyspacesServer::new(KeyspacesService(shared.clone())).accept_compressed(Gzip);
    let plugins = PluginsServer::new(PluginsService::new(shared.clone())).accept_compressed(Gzip);
    let operations = OperationsServer::new(OperationsService(shared.clone())).accept_compressed(Gzip);
    let principals = PrincipalsService { shared: shared.clone(), dir: config.storage.dir.clone() };
    let principals = PrincipalsServer::new(principals).accept_compressed(Gzip);
    let cluster = ClusterServer::new(ClusterService(shared.clone())).accept_compressed(Gzip);
    let reflection_v1 = reflection().build_v1().expect("the descriptors are compiled in");
    let reflection_v1alpha = reflection().build_v1alpha().expect("the descriptors are compiled in");
    let metrics = Arc::clone(&shared.metrics);
    let router = Server::builder()
        // Only to tell such a client what this port is for.
        .accept_http1(true)
        .layer(Statuses)
        .layer(Guards(Arc::clone(&shared.access)))
        .http2_keepalive_interval(Some(Duration::from_millis(config.listen.keepalive_interval_ms)))
        .http2_keepalive_timeout(Some(Duration::from_millis(config.listen.keepalive_timeout_ms)))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(config.limits.streams)
        // Calls that were given up while the node stood still wait to be accepted all at once. The protocol library would
        // take more than 20 of them for an attack and close the connection, with the calls of everybody who shares it.
        .http2_max_pending_accept_reset_streams(Some(config.limits.streams as usize))
        .add_service(Punctual { service: kv, metrics: Arc::clone(&metrics) })
        .add_service(Punctual { service: keyspaces, metrics: Arc::clone(&metrics) })
        .add_service(Punctual { service: plugins, metrics: Arc::clone(&metrics) })
        .add_service(Punctual { service: operations, metrics: Arc::clone(&metrics) })
        .add_service(Punctual { service: principals, metrics: Arc::clone(&metrics) })
        .add_service(Punctual { service: cluster, metrics })
        .add_service(health_service.accept_compressed(Gzip))
        .add_service(reflection_v1.accept_compressed(Gzip))
        .add_service(reflection_v1alpha.accept_compressed(Gzip));
    (router, health)
}

fn reflection() -> tonic_reflection::server::Builder<'static> {
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(merganser_proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    SERVICES.iter().fold(builder, |builder, name| builder.with_service_name(*name))
}

/// The node stopped while the request was under way.
fn gone() -> Status {
    let trailers = Advice::of(Code::Unavailable, None).trailers();
    Status::with_metadata(Code::Unavailable, "this node is stopping; ask another", trailers)
}
