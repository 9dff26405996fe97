//! Handles members that are unreachable at their advertised addresses.
//!
//! Nodes advertise the client addresses in their configuration. From where the client runs, such an address
//! may not respond (a private or container network), or may belong to another service. Only the first request
//! to hit one waits for it. After that, the client logs one warning, tries members that have never responded
//! last, and probes all of them concurrently in the background until each has responded. `routing` uses the
//! resulting [`Reach`] to order the nodes.

use crate::{
    error::Error,
    link::Link,
    routing::{Reach, Target, Topology},
    shared::Shared,
};
use futures::future::join_all;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::task::AbortHandle;

/// The delay between probes of members that have not responded.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

impl Shared {
    /// Returns the nodes to try, in order. Never empty, because at least one address is usable.
    pub(crate) fn candidates(&self, target: Option<Target<'_>>) -> Vec<Arc<str>> {
        let topology = Arc::clone(&self.topology.read());
        let candidates =
            topology.candidates(target, self.seeds.read().usable(), |address| self.reach(address));
        assert!(!candidates.is_empty(), "a client has seeds");
        candidates
    }

    /// Returns the nodes to ask for the topology, in order. They include the seeds in other datacenters.
    pub(crate) fn topology_sources(&self) -> Vec<Arc<str>> {
        let topology = Arc::clone(&self.topology.read());
        topology.candidates(None, self.seeds.read().all(), |address| self.reach(address))
    }

    pub(crate) fn is_hung(&self, address: &str) -> bool {
        self.links.lock().get(address).is_some_and(Link::is_hung)
    }

    /// Returns whether an attempt at `address` should end early if that node hangs.
    pub(crate) fn may_leave(&self, address: &str, candidates: &[Arc<str>]) -> bool {
        !self.settings.is_attempt_timeout_explicit
            && candidates.iter().any(|other| **other != *address && !self.is_hung(other))
    }

    fn reach(&self, address: &str) -> Reach {
        let link = self.links.lock().get(address).cloned();
        match link {
            Some(link) if link.is_hung() || link.failing() => Reach::Failing,
            Some(link) if link.has_answered() => Reach::Responsive,
            _ if self.is_probing() => Reach::Failing,
            _ => Reach::Untried,
        }
    }

    /// Records the result of a request to a node. Only a success restores a node's rank, because a
    /// partitioned node still responds with errors.
    pub(crate) fn record_result(self: &Arc<Self>, link: &Link, error: Option<&Error>) {
        match error {
            None => link.record_result(false),
            Some(Error::Unavailable { reason, .. }) => {
                link.record_result(true);
                self.start_probing(link, Some(reason));
            }
            // A node that reaches too few replicas may be on the small side of a network partition.
            Some(Error::NotServing { .. } | Error::NotEnoughReplicas { .. }) => {
                link.record_response();
                link.record_result(true);
            }
            Some(_) => link.record_response(),
        }
    }

    /// Demotes a node that had not responded when a later attempt at another node succeeded. It may merely be far
    /// away.
    pub(crate) fn demote(self: &Arc<Self>, address: &str) {
        let link = self.links.lock().get(address).cloned();
        if let Some(link) = link {
            link.record_result(true);
            self.start_probing(&link, None);
        }
    }

    /// Starts probing all members that have never responded, if `link` is one of them. `reason` is set if the
    /// node is known to be unreachable.
    fn start_probing(self: &Arc<Self>, link: &Link, reason: Option<&str>) {
        // The topology already reports members that are down.
        let is_up = |topology: &Topology| {
            topology.members().any(|member| member.up && *member.address == *link.address)
        };
        if link.has_answered() || !is_up(&self.topology.read()) {
            return;
        }
        let mut search = self.search.lock();
        if search.as_ref().is_none_or(AbortHandle::is_finished) {
            if let Some(reason) = reason {
                warn_unreachable(link, reason);
            }
            let searched = probe_members(Arc::downgrade(self), reason.is_some());
            *search = Some(tokio::spawn(searched).abort_handle());
        }
    }

    fn is_probing(&self) -> bool {
        self.search.lock().as_ref().is_some_and(|search| !search.is_finished())
    }

    /// Returns the members that the topology reports as up, but that have never responded to this client.
    fn unconfirmed_members(&self) -> Vec<Arc<Link>> {
        let topology = Arc::clone(&self.topology.read());
        let up = topology.members().filter(|member| member.up);
        // Skip malformed addresses.
        up.filter_map(|member| self.link(&member.address).ok()).filter(|link| !link.has_answered()).collect()
    }
}

fn warn_unreachable(link: &Link, reason: &str) {
    tracing::warn!(
        "a node advertises the address {}, but is unreachable there ({reason}); using other nodes \
         instead",
        link.address
    );
}

/// Probes members until all have responded. `warned` is true if the warning has already been logged.
async fn probe_members(shared: Weak<Shared>, mut warned: bool) {
    loop {
        let Some(client) = shared.upgrade() else { return };
        let unheard = client.unconfirmed_members();
        let limit = client.settings.attempt_timeout;
        drop(client);
        if unheard.is_empty() {
            return;
        }
        join_all(unheard.iter().map(|link| async move {
            let result = tokio::time::timeout(limit, link.time()).await;
            link.record_result(!matches!(result, Ok(Ok(_))));
        }))
        .await;
        if let Some(silent) = unheard.iter().find(|link| !warned && !link.has_answered()) {
            warn_unreachable(silent, "no response");
            warned = true;
        }
        drop(unheard);
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
