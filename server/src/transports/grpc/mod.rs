//! The gRPC API on the client port: the HTTP/2 server and the middleware around the services.
//!
//! ```text
//!   call ─▶ statuses ─▶ guard ─┬─ unary: plain gets and puts ───────────┬─▶ service
//!                              └─ tonic ─▶ body_timeout ─▶ size_limits ─┘
//! ```
//!
//! A failed call returns a status whose details carry a `merganser.v1.Problem`.

pub(crate) mod deadline;
mod guard;
mod retries;
mod single_message;
mod size_limits;
mod statuses;
mod unary;

use crate::base::config::Config;
use crate::services::all::Services;
use crate::services::backups::BackupsService;
use crate::services::conflicts::REQUEST_BYTES_MAX;
use crate::services::operations::OperationsService;
use crate::services::shared::Shared;
use crate::transports::body_timeout::BodyTimeout;
use guard::Guards;
use merganser_proto::v1::cluster_server::ClusterServer;
use merganser_proto::v1::conflicts_server::ConflictsServer;
use merganser_proto::v1::keyspaces_server::KeyspacesServer;
use merganser_proto::v1::kv_server::KvServer;
use merganser_proto::v1::operations_server::OperationsServer;
use merganser_proto::v1::plugins_server::PluginsServer;
use merganser_proto::v1::principals_server::PrincipalsServer;
use size_limits::{SizedBackups, SizedKv};
use statuses::Statuses;
use std::sync::Arc;
use std::time::Duration;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::server::{Router, Server};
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
        deadline::attach(&clock, &mut call);
        Ok(call)
    });
    let backups = SizedBackups::new(BackupsService::new(Arc::clone(&services.keyspaces)));
    let keyspaces = KeyspacesServer::from_arc(services.keyspaces).accept_compressed(Gzip);
    let plugins = PluginsServer::from_arc(services.plugins).accept_compressed(Gzip);
    let conflicts = ConflictsServer::from_arc(services.conflicts).accept_compressed(Gzip);
    let conflicts = conflicts.max_decoding_message_size(REQUEST_BYTES_MAX);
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
