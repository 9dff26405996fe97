//! Infers from their connections whether a key's other nodes have received its writes.

use super::Write;
use crate::base::id::Millis;
use crate::cluster::membership::{MemberState, Membership};
use crate::model::catalog::Protocol;
use crate::model::version::Stamp;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;

/// How long a node that has returned needs to begin handing over its writes.
const HANDOVER_MS: u64 = 10_000;
/// How long a write may take to reach a primary that is connected.
pub(super) const REPLICATION_MS_MAX: u64 = 60_000;
/// How long a primary may take to catch up after it was disconnected.
pub(super) const REPAIR_MS_MAX: u64 = 3_600_000;

impl Write {
    /// Returns whether the key must keep its replaced requests, because a node that is or was cut off may return with
    /// another attempt of one. A document recognizes attempts by its edit log.
    pub(super) fn awaits_attempts(&self, ctx: &StepContext, cluster_view: &ClusterView) -> bool {
        cluster_view.metadata_service.catalog().protocol() >= Protocol::V11
            && !cluster_view.merges_at_write(&self.target.entry)
            && self.connected_for_ms(ctx, cluster_view).is_none_or(|ms| ms < HANDOVER_MS)
    }

    /// Returns whether all nodes that may hold the key have been reachable for long enough to have exchanged their
    /// writes.
    pub(super) fn is_connected(&self, ctx: &StepContext, cluster_view: &ClusterView) -> bool {
        self.connected_for_ms(ctx, cluster_view).is_some_and(|ms| ms >= REPLICATION_MS_MAX)
    }

    /// Returns for how long all nodes that may hold the key have been reachable, or `None` if one is not.
    fn connected_for_ms(&self, ctx: &StepContext, cluster_view: &ClusterView) -> Option<u64> {
        let scope = cluster_view.replica_map(&self.target).scope(self.target.token);
        let mut shortest = u64::MAX;
        for node in scope.into_iter().filter(|node| *node != ctx.config.node) {
            if cluster_view.membership.state_of(node) != MemberState::Up {
                return None;
            }
            shortest = shortest.min(cluster_view.membership.up_for_ms(node));
        }
        Some(shortest)
    }

    /// Returns the latest time since which every other primary has sent a message.
    fn all_heard_at(&self, ctx: &StepContext, membership: &Membership) -> Millis {
        let mut heard_at = membership.wall_time(ctx.now);
        for node in self.primaries.iter().filter(|node| **node != ctx.config.node) {
            heard_at = heard_at.min(membership.last_message_at(*node, ctx.now));
        }
        heard_at
    }

    /// Returns whether the key's nodes must all have the writes up to this one, and none can hold another.
    pub(super) fn is_everywhere(&self, ctx: &StepContext, cluster_view: &ClusterView, stamp: Stamp) -> bool {
        stamp.millis < self.settled_at(ctx, cluster_view.membership).0
            && self.connected_for_ms(ctx, cluster_view).is_some_and(|ms| ms >= REPAIR_MS_MAX)
            && cluster_view.replica_map(&self.target).other_primaries(self.target.token).is_none()
    }

    /// Returns a time before which all primaries must have received the key's writes. A message alone does not
    /// show that: after a network partition, heartbeats arrive long before the data.
    pub(super) fn settled_at(&self, ctx: &StepContext, membership: &Membership) -> Millis {
        let heard_at = self.all_heard_at(ctx, membership);
        let mut others = self.primaries.iter().filter(|node| **node != ctx.config.node);
        let is_repaired = others.all(|node| membership.heard_for_ms(*node) >= REPAIR_MS_MAX);
        if is_repaired { Millis(heard_at.0.saturating_sub(REPLICATION_MS_MAX)) } else { Millis(0) }
    }
}
