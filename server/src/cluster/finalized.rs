//! The finalized protocol version, for tasks outside the event loop.

use merganser_core::model::catalog::Protocol;
use parking_lot::RwLock;

/// The protocol version that the cluster was finalized for, as set by the driver. Older versions are refused.
#[derive(Debug, Default)]
pub(crate) struct Finalized(RwLock<Option<Protocol>>);

impl Finalized {
    /// `None` means that the cluster is new, or has yet to be migrated. Returns the previous value.
    pub(crate) fn set(&self, protocol: Option<Protocol>) -> Option<Protocol> {
        std::mem::replace(&mut self.0.write(), protocol)
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.read().is_some()
    }

    pub(crate) fn get(&self) -> Protocol {
        self.0.read().unwrap_or(Protocol::OLDEST)
    }
}
