//! Estimates how far a rebuild is, from a sample of this node's slots. Keyspaces count as equally large, because the
//! size of what is missing is unknown. After a restart of the node, the estimated time left is too short.

use super::AntiEntropy;
use super::tree::branch_of;
use crate::base::id::{KeyspaceId, NodeId};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;

/// The number of slots that are examined.
const SAMPLES: u64 = 500;
/// The number of slots divided by the golden ratio. Its multiples spread evenly over the ring, and reach every slot.
const STRIDE: u16 = 40_503;

/// How far a rebuild is. All figures are 0 if there is none.
#[derive(Default)]
pub(crate) struct RebuildProgress {
    /// The share of the slots that have been copied from some replica.
    pub(crate) copied_percent: u64,
    /// The share of the slots that count for reads.
    pub(crate) serving_percent: u64,
    /// The time left for copying at the rate so far, or 0 if that is unknown.
    pub(crate) left_ms: u64,
}

impl AntiEntropy {
    /// Returns how far the rebuild of this disk is. One must be in progress.
    pub(crate) fn rebuild_progress(&self, place: &Placement) -> RebuildProgress {
        let mut entries: Vec<_> = place.metadata_service.all().collect();
        // Empty keyspaces are done at once, and would hide the progress of the others.
        if !entries.iter().all(|entry| self.is_proven_empty(place, entry.id)) {
            entries.retain(|entry| !self.is_proven_empty(place, entry.id));
        }
        let (mut sampled, mut copied, mut serving) = (0_u64, 0_u64, 0_u64);
        for (step, entry) in (0..=u16::MAX).zip(entries.iter().cycle()) {
            let (slot, map) = (Slot(step.wrapping_mul(STRIDE)), place.replica_map(entry));
            let primaries = map.primaries(slot.first_token());
            if !primaries.contains(&place.own) {
                continue;
            }
            let ranges = place.members.rebuilt_ranges.as_ref();
            let is_serving = ranges.is_some_and(|ranges| ranges.cover_versions(entry.id, map, slot, slot));
            serving += u64::from(is_serving);
            copied +=
                u64::from(is_serving || primaries.iter().any(|peer| self.has_pulled(*peer, entry.id, slot)));
            sampled += 1;
            if sampled == SAMPLES {
                break;
            }
        }
        let took_ms =
            self.pull.began_running_ms.map_or(0, |began| place.members.running_ms.saturating_sub(began));
        RebuildProgress {
            copied_percent: 100 * copied / sampled.max(1),
            serving_percent: 100 * serving / sampled.max(1),
            left_ms: (took_ms * (sampled - copied)).checked_div(copied).unwrap_or(0),
        }
    }

    /// Returns whether a keyspace has no keys here, and yet was found equal with some peer.
    fn is_proven_empty(&self, place: &Placement, keyspace: KeyspaceId) -> bool {
        let is_equal = |peer: &NodeId| self.proven_with(*peer, keyspace).cover(Slot(0), Slot(u16::MAX));
        !self.trees.contains_key(&keyspace) && place.members.reachable.iter().any(is_equal)
    }

    /// Returns whether the first round with a peer is past a slot.
    fn has_pulled(&self, peer: NodeId, keyspace: KeyspaceId, slot: Slot) -> bool {
        if self.pull.visited.contains(&peer) || self.proven_with(peer, keyspace).cover(slot, slot) {
            return true;
        }
        let Some(round) = self.rounds.get(&peer) else { return false };
        let Some(pass) = round.pass.as_ref().filter(|pass| pass.keyspace == keyspace && pass.number == 0)
        else {
            return !round.unasked.contains(&keyspace) && !round.todo.contains(&(keyspace, 0));
        };
        // Before the first replies, the queues are empty too.
        pass.differing > 0
            && !pass.branches.contains(&branch_of(slot))
            && !pass.in_flight.contains(&branch_of(slot))
            && !pass.slots.contains(&slot)
            && !pass.works.values().any(|work| (work.slots.first..=work.slots.last).contains(&slot))
    }
}
