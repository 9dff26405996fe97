//! Decides how far a read searches for the writes of its session, and when it gives them up.

use super::Read;
use crate::base::id::NodeId;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coverage::SessionWrites;

/// How often all replicas must lack a write. One search can miss a hint on its way to a primary.
const FULL_SEARCHES_MAX: u8 = 2;

impl Read {
    /// Returns the session's writes, if some of them are missing and a replica that has not answered may have them.
    pub(super) fn awaited_session(&self) -> Option<&SessionWrites> {
        let session = self.session.as_deref()?;
        let has_writes = session.overlaps(self.quorum.complete_copies as usize, self.quorum.primaries.len())
            || session.is_within(&self.merged);
        let is_settled = (has_writes && !session.is_hidden_in(&self.merged, self.viewed_at))
            || self.full_searches >= FULL_SEARCHES_MAX;
        (!is_settled).then_some(session)
    }

    /// Returns whether fallback replicas may have writes of the session that no reachable primary has.
    pub(super) fn session_needs_hints(&self, cluster_view: &ClusterView) -> bool {
        let lacks_primary = self.quorum.primaries.iter().any(|node| !cluster_view.is_reachable(*node));
        self.awaited_session().is_some_and(|session| session.may_be_hints() || lacks_primary)
    }

    /// Records that a search has ended. Returns whether it must be repeated before the session's writes are given up.
    pub(super) fn must_search_again(&mut self, cluster_view: &ClusterView) -> bool {
        if self.awaited_session().is_none() {
            return false;
        }
        let primaries = &self.quorum.primaries;
        let has_answered = |node: &NodeId| self.quorum.digest_of(*node).is_some();
        let is_full = self.quorum.complete_copies as usize == primaries.len()
            && cluster_view.fallbacks(&self.target, primaries).iter().all(has_answered);
        self.full_searches += u8::from(is_full);
        is_full && self.full_searches < FULL_SEARCHES_MAX
    }
}
