//! The public gRPC API: translates between protobuf messages and core's requests and outcomes.
//!
//! ```text
//!   kv, pipeline ─┐ admit
//!   keyspaces     ├─ convert ──▶ DriverHandle ──▶ driver ──▶ outcome ── convert ──▶ reply
//!   plugins       │                                             └────── problem ──▶ typed status
//!   conflicts     │
//!   backups       │
//!   cluster       │
//!   operations ───┘
//! ```
//!
//! A failed call returns a status whose details carry a `merganser.v1.Problem`. This layer limits message
//! sizes. Keys, values and contexts are validated in core, so that unary calls, batches, pipelines and
//! forwarded requests all get the same checks.

mod admit;
mod advice;
mod backups;
pub(crate) mod body_timeout;
mod cluster;
mod conflicts;
mod convert;
mod copies;
mod directory;
mod frames;
mod keyspaces;
mod kv;
mod members;
mod operations;
mod pipeline;
mod plugins;
mod principals;
pub(crate) mod problem;
mod request_ids;
mod shorten;
pub(crate) mod sizes;
mod statuses;
mod throttle;
mod timing;
mod unary;
mod views;

pub(crate) use directory::Directory;
pub(crate) use kv::KvService;
pub(crate) use statuses::problem_of;
pub(crate) use timing::RequestClock;

use crate::access::{Access, Guards};
use crate::config::Config;
use crate::disk_work::DiskWork;
use crate::driver::DriverHandle;
use crate::invitations::Invitations;
use crate::metrics::Metrics;
use advice::Advice;
use backups::SizedBackups;
use body_timeout::BodyTimeout;
use cluster::ClusterService;
use conflicts::ConflictsService;
use keyspaces::KeyspacesService;
use merganser_plugin_host::Host;
use merganser_proto::v1::TopologyReply;
use merganser_proto::v1::cluster_server::ClusterServer;
use merganser_proto::v1::conflicts_server::ConflictsServer;
use merganser_proto::v1::keyspaces_server::KeyspacesServer;
use merganser_proto::v1::kv_server::KvServer;
use merganser_proto::v1::operations_server::OperationsServer;
use merganser_proto::v1::plugins_server::PluginsServer;
use merganser_proto::v1::principals_server::PrincipalsServer;
use operations::OperationsService;
use parking_lot::Mutex;
use plugins::PluginsService;
use principals::PrincipalsService;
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
use unary::UnaryLayer;

/// The HTTP/2 stream window. It fits one or two values, so that a 1 MiB value needs no extra round trips.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The HTTP/2 connection window. It is the protocol's maximum, so that backpressure comes from the stream
/// windows. h2 charges up to 256 bytes for each small unread frame to half of this, and closes the connection
/// when that is spent. It covers ten full streams of empty messages.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// The services that reflection lists.
pub(crate) const SERVICES: [&str; 9] = [
    "merganser.v1.Kv",
    "merganser.v1.Keyspaces",
    "merganser.v1.Plugins",
    "merganser.v1.Conflicts",
    "merganser.v1.Principals",
    "merganser.v1.Cluster",
    "merganser.v1.Operations",
    "merganser.v1.Backups",
    "grpc.health.v1.Health",
];

/// State shared by all services.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) driver: DriverHandle,
    pub(crate) clock: Arc<RequestClock>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) access: Arc<Access>,
    pub(crate) topology: watch::Receiver<Arc<TopologyReply>>,
    /// True once shutdown has begun, which ends open streams.
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) throttle: Arc<throttle::Throttle>,
    pub(crate) invitations: Arc<Invitations>,
    pub(crate) host: Arc<Host>,
    /// For reading modules, which never change. Keys are read through the driver.
    pub(crate) db: merganser_storage::Db,
    pub(crate) metrics: Arc<Metrics>,
    /// The current configuration, including changes made at run time.
    pub(crate) config: Arc<Mutex<Config>>,
    /// `None` if storage runs without threads, as in simulations.
    pub(crate) disk_work: Option<Arc<DiskWork>>,
}

/// The services that the HTTP API calls too.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) kv: Arc<KvService>,
    pub(crate) keyspaces: Arc<KeyspacesService>,
    pub(crate) plugins: Arc<PluginsService>,
    pub(crate) conflicts: Arc<ConflictsService>,
    pub(crate) cluster: Arc<ClusterService>,
    pub(crate) principals: Arc<PrincipalsService>,
}

impl Services {
    /// `seed` seeds the ids of requests that arrive without one.
    pub(crate) fn new(config: &Config, shared: &Shared, seed: [u8; 32]) -> Services {
        let kv = Arc::new(KvService::new(shared.clone(), config, seed));
        Services {
            conflicts: Arc::new(ConflictsService::new(Arc::clone(&kv))),
            kv,
            keyspaces: Arc::new(KeyspacesService(shared.clone())),
            plugins: Arc::new(PluginsService::new(shared.clone())),
            cluster: Arc::new(ClusterService(shared.clone())),
            principals: Arc::new(PrincipalsService {
                shared: shared.clone(),
                dir: config.storage.dir.clone(),
            }),
        }
    }
}

type Layers<L> = Stack<UnaryLayer, Stack<Guards, Stack<Statuses, Stack<L, Identity>>>>;

/// Builds the client port's HTTP/2 server with all services, and its health reporter. The `outermost` layer
/// must answer the requests that are not gRPC.
pub(crate) fn server<L: Clone>(
    config: &Config,
    shared: Shared,
    services: Services,
    outermost: L,
) -> (Router<Layers<L>>, HealthReporter) {
    let (health, health_service) = tonic_health::server::health_reporter();
    // Replies are not compressed: most clients accept gzip by default, and compressing for all of them would
    // cost too much CPU.
    let kv = KvServer::from_arc(Arc::clone(&services.kv)).accept_compressed(Gzip);
    let clock = Arc::clone(&shared.clock);
    let kv = InterceptedService::new(SizedKv::new(kv), move |mut call: tonic::Request<()>| {
        clock.attach_deadline(&mut call);
        Ok(call)
    });
    let keyspaces = KeyspacesServer::from_arc(services.keyspaces).accept_compressed(Gzip);
    let plugins = PluginsServer::from_arc(services.plugins).accept_compressed(Gzip);
    let conflicts = ConflictsServer::from_arc(services.conflicts).accept_compressed(Gzip);
    let conflicts = conflicts.max_decoding_message_size(conflicts::REQUEST_BYTES_MAX);
    let backups = SizedBackups::new(shared.clone());
    let operations = OperationsServer::new(OperationsService(shared.clone())).accept_compressed(Gzip);
    let principals = PrincipalsServer::from_arc(services.principals).accept_compressed(Gzip);
    let cluster = ClusterServer::from_arc(services.cluster).accept_compressed(Gzip);
    let reflection_v1 = reflection().build_v1().expect("the descriptors are compiled in");
    let reflection_v1alpha = reflection().build_v1alpha().expect("the descriptors are compiled in");
    let metrics = Arc::clone(&shared.metrics);
    let router = Server::builder()
        .layer(outermost)
        .layer(Statuses)
        .layer(Guards(Arc::clone(&shared.access)))
        .layer(UnaryLayer(services.kv))
        .http2_keepalive_interval(Some(Duration::from_millis(config.listen.keepalive_interval_ms)))
        .http2_keepalive_timeout(Some(Duration::from_millis(config.listen.keepalive_timeout_ms)))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(config.limits.streams)
        // Calls that were cancelled while the node was paused all wait to be accepted at once. The HTTP/2
        // library would treat more than 20 of them as an attack and close the connection, failing every other
        // call on it.
        .http2_max_pending_accept_reset_streams(Some(config.limits.streams as usize))
        .add_service(BodyTimeout { service: kv, metrics: Arc::clone(&metrics) })
        .add_service(BodyTimeout { service: keyspaces, metrics: Arc::clone(&metrics) })
        .add_service(BodyTimeout { service: plugins, metrics: Arc::clone(&metrics) })
        .add_service(BodyTimeout { service: conflicts, metrics: Arc::clone(&metrics) })
        .add_service(BodyTimeout { service: backups, metrics: Arc::clone(&metrics) })
        .add_service(BodyTimeout { service: operations, metrics: Arc::clone(&metrics) })
        .add_service(BodyTimeout { service: principals, metrics: Arc::clone(&metrics) })
        .add_service(BodyTimeout { service: cluster, metrics })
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

/// Returns the status for a request that was in flight when the node stopped.
fn node_stopping() -> Status {
    let trailers = Advice::of(Code::Unavailable, None).trailers();
    Status::with_metadata(Code::Unavailable, "this node is stopping; retry on another node", trailers)
}
