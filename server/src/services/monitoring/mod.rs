//! Reports whether the node is ready, and its metrics.

pub(crate) mod exposition;

use crate::cluster::access::Access;
use crate::cluster::directory::Directory;
use crate::cluster::readiness::Readiness;
use crate::node::inbox::DriverHandle;
use crate::observability::metrics::Metrics;
use crate::observability::metrics::machine::Machine;
use merganser_core::protocol::admin::{AdminReply, AdminRequest};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;
use tonic::Status;

/// The node state that monitoring reports.
pub(crate) struct Monitoring {
    pub(crate) driver: DriverHandle,
    pub(crate) directory: Arc<Directory>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) access: Arc<Access>,
    /// Whether the node has joined, and no other process is running under its name.
    pub(crate) serving: watch::Receiver<bool>,
    pub(crate) readiness: Arc<Readiness>,
    /// Whether an operator has drained the node.
    pub(crate) drained: watch::Receiver<bool>,
    /// True once shutdown has begun.
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) storage: PathBuf,
}

impl Monitoring {
    /// Returns why the node is not ready, if it is not.
    pub(crate) fn unready(&self) -> Option<String> {
        if *self.stopping.borrow() {
            Some("stopping".into())
        } else if *self.drained.borrow() {
            Some("drained: the node can be stopped, or resumed with `cluster drain --undo`".into())
        } else if !*self.serving.borrow() {
            Some("not joined: see the log for what the node is waiting for".into())
        } else {
            self.readiness.waits_for()
        }
    }

    /// Returns all metrics in Prometheus format.
    pub(crate) async fn render_metrics(&self) -> Result<String, Status> {
        let snapshot =
            self.driver.snapshot().await.ok_or_else(|| Status::unavailable("the node has stopped"))?;
        let keyspaces = match self.driver.admin_request(AdminRequest::ListKeyspaces, Instant::now()).await {
            Some(AdminReply::Keyspaces(views)) => views,
            // A node that cannot list them yet still has other metrics.
            _ => Vec::new(),
        };
        let (directory, metrics) = (Arc::clone(&self.directory), Arc::clone(&self.metrics));
        let (storage, ready) = (self.storage.clone(), self.unready().is_none());
        // Render off the event loop's thread, so that requests are not delayed.
        let rendered = tokio::task::spawn_blocking(move || {
            exposition::render(&snapshot, &keyspaces, &metrics, &directory, &Machine::sample(&storage), ready)
        });
        rendered.await.ok().and_then(Result::ok).ok_or_else(|| Status::internal("cannot render the metrics"))
    }
}
