//! Keeps a drop or truncation from deleting writes that are acknowledged after it.
//!
//! Members behind a network partition do not learn of the change, and go on writing to the old keyspace. So two
//! groups must be too small to acknowledge a write by themselves:
//!
//! 1. Before the change is proposed, the members that have not answered a probe. Otherwise it is refused. The failure
//!    detector would not do, because it notices a partition only after seconds.
//! 2. Before the operator is told of success, the members that have not stored the change.

use super::change_request::ChangeRequest;
use crate::base::id::NodeId;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::KeyspaceEntry;
use crate::model::layout::ChangeId;
use crate::protocol::admin::AdminProblem;
use crate::runtime::step::StepContext;
use std::collections::BTreeSet;
use std::ops::Range;
use std::task::Poll;

impl MetadataService {
    /// Returns the keyspace whose keys a request would delete, if its writers must learn of that first.
    pub(in crate::cluster::metadata) fn guarded_keyspace(
        &self,
        change_request: &ChangeRequest,
    ) -> Option<KeyspaceEntry> {
        let (ChangeRequest::Drop { name, force: false, .. } | ChangeRequest::Truncate { name, force: false }) =
            change_request
        else {
            return None;
        };
        // A keyspace that is being restored has no clients.
        self.user_keyspace(name).ok().filter(|entry| !entry.settings.is_restoring())
    }

    /// Probes the members until enough of them have answered within this period of the running time, or it ends.
    pub(in crate::cluster::metadata) fn probe_writers(
        &self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        entry: &KeyspaceEntry,
        period_ms: Range<u64>,
    ) -> Poll<Result<(), AdminProblem>> {
        let own = ctx.config.node;
        let has_answered = |node| node == own || membership.has_answered_since(node, period_ms.start);
        let Some(silent) = self.writers_without(entry, has_answered) else { return Poll::Ready(Ok(())) };
        if membership.running_ms() < period_ms.end {
            let linked: Vec<NodeId> = membership.linked().filter(|node| silent.contains(node)).collect();
            linked.into_iter().for_each(|node| membership.gossip_with(ctx, node));
            return Poll::Pending;
        }
        let voters = self.layout().voters.iter().filter(|node| has_answered(**node)).count();
        if voters < self.layout().votes_needed() {
            return Poll::Ready(Err(self.no_majority(voters)));
        }
        Poll::Ready(Err(AdminProblem::Refused(format!(
            "{} cannot be reached, and may still acknowledge writes to {} behind a network partition; those \
             writes would be lost. Wait until the members are back or, if they are stopped or the writes do not \
             matter, repeat the request with --force (`force` in the API)",
            self.names(silent.into_iter()),
            entry.name
        ))))
    }

    /// Fails while the members that have not stored a drop or truncation could acknowledge a write.
    pub(super) fn check_confirmed(
        &self,
        membership: &Membership,
        entry: &KeyspaceEntry,
        change: ChangeId,
    ) -> Result<(), AdminProblem> {
        match self.writers_without(entry, |node| self.has_stored(membership, node, change.version)) {
            Some(unaware) => {
                Err(AdminProblem::Unconfirmed { change, members: self.names(unaware.into_iter()) })
            }
            None => Ok(()),
        }
    }

    /// Returns the members that hold keys and are not `is_aware`, if they could acknowledge a write by themselves.
    fn writers_without(
        &self,
        entry: &KeyspaceEntry,
        is_aware: impl Fn(NodeId) -> bool,
    ) -> Option<BTreeSet<NodeId>> {
        let holders = self.layout().nodes().filter(|node| self.ring().holds_any(*node));
        let others = holders.filter(|node| !self.layout().is_absent(*node) && !is_aware(*node)).collect();
        self.could_acknowledge_alone(&others, entry).then_some(others)
    }
}
