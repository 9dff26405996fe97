//! The deliberate bugs of this component that take more than a line (see `base::mutant`). Without its mutant, each
//! function changes nothing.

use super::Write;
use crate::base::id::NodeId;
use crate::base::mutant::mutant;
use crate::model::quorum::Requirement;
use crate::model::quorum::write::WriteQuorum;
use crate::model::version::{DotSet, KeyState};
use crate::request_path::attempt::Found;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;

/// Misjudges what a state says of an earlier attempt.
pub(super) fn found(ctx: &StepContext, state: &KeyState, found: Found) -> Found {
    match found {
        _ if mutant!(ctx, RetryGetsNewDot) => Found::New,
        Found::Applied(issued) | Found::Reused(issued)
            if mutant!(ctx, RetryElsewhereTakesEffect) && !state.live_dots().contains(&issued.dot) =>
        {
            Found::New
        }
        Found::Reused(issued) if mutant!(ctx, ReusedIdIsARetry) => Found::Applied(issued),
        _ => found,
    }
}

/// Returns the dots that a write wrongly replaces, instead of those that its client saw.
pub(super) fn superseded(ctx: &StepContext, known: &DotSet) -> Option<DotSet> {
    if mutant!(ctx, ContextIgnored) {
        return Some(DotSet::new());
    }
    mutant!(ctx, ContextInvented).then(|| known.clone())
}

/// Weakens what a write needs of its key's primaries.
pub(super) fn requirement(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    write: &Write,
    required: Requirement,
) -> Requirement {
    if mutant!(ctx, QuorumOfOwnView) {
        let seen = cluster_view.count_reachable(&required.primaries).max(1) as usize;
        Requirement::of_any(write.need.count.among(&required.primaries[..seen]), required.primaries)
    } else if mutant!(ctx, RemoteCountsAsLocal) {
        Requirement::of_any(required.needed, cluster_view.primaries(&write.target).clone())
    } else {
        required
    }
}

/// Returns the replicas for which the acknowledgement of `node` is wrongly counted too.
pub(super) fn acknowledged_with(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    quorum: &WriteQuorum,
    node: NodeId,
) -> Vec<NodeId> {
    if !mutant!(ctx, RelayAckIsAll) || !cluster_view.is_remote(node) {
        return Vec::new();
    }
    quorum.unheld().into_iter().filter(|other| !cluster_view.ring.are_remote(*other, node)).collect()
}
