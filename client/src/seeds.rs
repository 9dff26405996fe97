//! The client's datacenter, and which of the addresses that it was given lie there. It does no I/O.
//!
//! A seed need not be the address that a member advertises, so only its own reply shows its datacenter.

use merganser_proto::v1;
use std::{collections::HashMap, sync::Arc};

/// The addresses that a client was given.
pub(crate) struct Seeds {
    all: Vec<Arc<str>>,
    /// `None` until the first node responds, unless the application names it.
    datacenter: Option<String>,
    /// Whether each seed that has reported its datacenter is in the client's.
    is_local: HashMap<Arc<str>, bool>,
    /// Whether a seed must report its datacenter before it receives requests.
    must_report: bool,
    usable: Vec<Arc<str>>,
}

impl Seeds {
    pub(crate) fn new(all: Vec<Arc<str>>, datacenter: Option<String>) -> Seeds {
        let must_report = datacenter.is_some();
        Seeds { usable: all.clone(), all, datacenter, is_local: HashMap::new(), must_report }
    }

    pub(crate) fn all(&self) -> &[Arc<str>] {
        &self.all
    }

    /// Returns the addresses besides those of the members that requests may go to. Never empty.
    pub(crate) fn usable(&self) -> &[Arc<str>] {
        &self.usable
    }

    /// Returns the seeds that receive no requests only because they have not reported their datacenter.
    pub(crate) fn unreported(&self) -> impl Iterator<Item = &Arc<str>> {
        self.all.iter().filter(|seed| self.must_report && !self.is_local.contains_key(*seed))
    }

    /// Records the topology that the node at `address` sent. If the node is in another datacenter, returns
    /// the name of the client's as the error.
    pub(crate) fn record(&mut self, address: &Arc<str>, reply: &v1::TopologyReply) -> Result<(), String> {
        let local = self.datacenter.get_or_insert_with(|| reply.datacenter.clone());
        let is_local = *local == reply.datacenter;
        self.must_report |= !is_local || !reply.others.is_empty();
        if self.all.contains(address) {
            self.is_local.insert(Arc::clone(address), is_local);
        }
        let is_usable = |seed: &&Arc<str>| self.is_local.get(*seed).copied().unwrap_or(!self.must_report);
        let usable: Vec<Arc<str>> = self.all.iter().filter(is_usable).cloned().collect();
        if !usable.is_empty() {
            self.usable = usable;
        } else if is_local {
            self.usable = vec![Arc::clone(address)];
        }
        if is_local { Ok(()) } else { Err(local.clone()) }
    }
}

#[cfg(test)]
#[path = "seeds_test.rs"]
mod seeds_test;
