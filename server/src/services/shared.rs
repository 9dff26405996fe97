//! The parts of the node that every service uses.

use crate::base::clock::Clock;
use crate::base::config::Config;
use crate::cluster::access::Access;
use crate::cluster::directory::Directory;
use crate::net::invitations::Invitations;
use crate::node::disk_work::DiskWork;
use crate::node::inbox::DriverHandle;
use crate::observability::metrics::Metrics;
use crate::services::messages::problem::node_stopping;
use crate::services::throttle::Throttle;
use crate::services::timing::RequestClock;
use merganser_core::model::catalog::Protocol;
use merganser_plugin_host::Host;
use merganser_proto::v1::TopologyReply;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::Status;

/// State shared by all services.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) driver: DriverHandle,
    pub(crate) clock: Arc<RequestClock>,
    /// A copy of the driver's clock, for its wall time.
    pub(crate) wall_clock: Clock,
    pub(crate) directory: Arc<Directory>,
    pub(crate) access: Arc<Access>,
    pub(crate) topology: watch::Receiver<Arc<TopologyReply>>,
    /// True once shutdown has begun, which ends open streams.
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) throttle: Arc<Throttle>,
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

impl Shared {
    /// Returns the protocol for which the cluster is finalized, or will be by its next change.
    pub(crate) async fn coming_protocol(&self) -> Result<Protocol, Status> {
        match self.directory.finalized.get() {
            Protocol::NEWEST => Ok(Protocol::NEWEST),
            _ => Ok(self.driver.snapshot().await.ok_or_else(node_stopping)?.coming_protocol),
        }
    }
}
