//! Anti-entropy with other datacenters: when a round crosses the WAN, and what the rounds prove.
//!
//! A round with another datacenter runs beside the local one, which its round trips would otherwise hold up. Under
//! steady writes some range always differs, so equality can neither measure lag nor end a rebuild. But after a
//! complete round, each side has everything that was durable on the other when it began.
//!
//! A new disk is filled from its own datacenter first. It counts for local gets once it equals the replicas there,
//! because a local quorum speaks only for those.

use super::AntiEntropy;
use super::shared::SlotSet;
use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::base::ring::Datacenter;
use crate::cluster::placement::Placement;
use crate::runtime::step::StepContext;
use std::cmp::Reverse;

/// The number of periods between two rounds with another datacenter.
const REMOTE_PERIODS: u64 = 3;
/// The number of periods for which such a round may wait for hints to be replayed.
const REPLAY_PERIODS_MAX: u64 = 60;

/// What a round with another datacenter proves once it is complete.
pub(super) struct Comparison {
    pub(super) began: Millis,
    /// The same moment in this node's uptime, so that a clock that is set back does not hide lag.
    pub(super) began_running_ms: u64,
    /// The keyspaces that it covers, in order.
    pub(super) keyspaces: Vec<KeyspaceId>,
}

impl AntiEntropy {
    /// Returns when the last complete round of a keyspace with a peer in another datacenter began.
    pub(super) fn compared_at(&self, peer: NodeId, keyspace: KeyspaceId) -> Option<Millis> {
        let comparison =
            self.compared.get(&peer).filter(|it| it.keyspaces.binary_search(&keyspace).is_ok())?;
        Some(comparison.began)
    }

    /// Returns whether to start a round with the datacenter of these peers, which is another one. `replaying` lists
    /// the nodes to which hints are being delivered.
    pub(super) fn is_remote_round_due(
        &mut self,
        ctx: &StepContext,
        place: &Placement,
        peers: &[NodeId],
        replaying: &[NodeId],
    ) -> bool {
        if place.members.is_rebuilding {
            // Keys should cross the WAN only if no local replica can supply them.
            return self
                .is_proven(place, Millis(0), |peer| place.is_remote(peer) || !place.is_reachable(peer));
        }
        let last = peers.iter().filter_map(|peer| self.last_round_with.get(peer)).max();
        // A round would send the keys that the hints are about to send.
        let is_replaying = peers.iter().any(|peer| replaying.contains(peer));
        let periods = if is_replaying { REPLAY_PERIODS_MAX } else { REMOTE_PERIODS };
        let pause_ms = ctx.config.anti_entropy_period_ms.saturating_mul(periods);
        self.repair_requested_at.is_some() || last.is_none_or(|last| ctx.now.since(*last) >= pause_ms)
    }

    /// Returns, for each replication factor under which this node shares slots with a datacenter, the uptime before
    /// which all its writes of those slots are known to be there.
    pub(crate) fn compared_with(&mut self, place: &Placement, datacenter: Datacenter) -> Vec<Option<u64>> {
        let mut times = Vec::new();
        for replica_map in place.metadata_service.replica_maps() {
            let sets = self.shared.sets(replica_map, place.own).iter();
            let there = sets.filter(|(peer, _)| place.ring.datacenter_of(**peer) == Some(datacenter));
            let mut there: Vec<_> = there
                .map(|(peer, set)| (self.compared.get(peer).map(|it| it.began_running_ms), &**set))
                .collect();
            there.sort_by_key(|(at, _)| Reverse(*at));
            let (all, mut covered) = (SlotSet::union(there.iter().map(|(_, set)| *set)), SlotSet::new());
            let completes = |(_, set): &(_, &SlotSet)| {
                covered.add(set);
                covered == all
            };
            times.extend(there.into_iter().find(completes).map(|(at, _)| at));
        }
        times
    }
}
