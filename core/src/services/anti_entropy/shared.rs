//! Computes which slots two nodes both hold as primaries.
//!
//! The sets are derived from the ring on first use, and cached per peer and replication factor.

use super::tree::slots_of;
use crate::base::id::NodeId;
use crate::base::ring::{Factors, ReplicaMap, Slot};
use crate::model::slot_range::SlotRange;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of 64-bit words in a [`SlotSet`].
const WORDS: usize = 1 << 10;

/// A set of slots, stored as a bitmap.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SlotSet(Box<[u64; WORDS]>);

impl SlotSet {
    pub(super) fn new() -> SlotSet {
        SlotSet(Box::new([0; WORDS]))
    }

    /// Returns the union of some sets.
    pub(super) fn union<'a>(sets: impl Iterator<Item = &'a SlotSet>) -> SlotSet {
        let mut union = SlotSet::new();
        sets.for_each(|set| union.add(set));
        union
    }

    /// Inserts the slots of another set.
    pub(super) fn add(&mut self, other: &SlotSet) {
        self.0.iter_mut().zip(other.0.iter()).for_each(|(word, other)| *word |= other);
    }

    /// Inserts all slots from `first` to `last`, inclusive.
    fn insert_all(&mut self, first: Slot, last: Slot) {
        let (from, to) = (usize::from(first.0 >> 6), usize::from(last.0 >> 6));
        for word in from..=to {
            let after_first = if word == from { u64::MAX << (first.0 & 63) } else { u64::MAX };
            let up_to_last = if word == to { u64::MAX >> (63 - (last.0 & 63)) } else { u64::MAX };
            self.0[word] |= after_first & up_to_last;
        }
    }

    /// Returns whether the set contains `slot`.
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.0[usize::from(slot.0 >> 6)] >> (slot.0 & 63) & 1 == 1
    }

    /// Returns whether the set contains every slot of a range.
    pub(crate) fn contains_all(&self, slots: SlotRange) -> bool {
        (slots.first.0..=slots.last.0).all(|slot| self.contains(Slot(slot)))
    }

    /// Returns the slots of a branch that are in the set.
    pub(crate) fn of_branch(&self, branch: u8) -> impl Iterator<Item = Slot> + '_ {
        slots_of(branch).filter(|slot| self.contains(*slot))
    }

    /// Returns the branches that have at least one slot in the set.
    pub(crate) fn branches(&self) -> impl Iterator<Item = u8> + '_ {
        (0..=u8::MAX).filter(|branch| self.words(*branch).iter().any(|word| *word != 0))
    }

    /// Returns whether the set contains every slot of a branch.
    pub(crate) fn has_all(&self, branch: u8) -> bool {
        self.words(branch).iter().all(|word| *word == u64::MAX)
    }

    fn words(&self, branch: u8) -> &[u64] {
        &self.0[usize::from(branch) * (WORDS / 256)..][..WORDS / 256]
    }
}

/// The slots that one node shares with each peer, by replication factor.
#[derive(Default)]
pub(crate) struct Shared(BTreeMap<Factors, BTreeMap<NodeId, Arc<SlotSet>>>);

impl Shared {
    /// Returns the peers that share at least one slot with `own`, each with those slots.
    pub(crate) fn sets(&mut self, replica_map: &ReplicaMap, own: NodeId) -> &BTreeMap<NodeId, Arc<SlotSet>> {
        self.0.entry(replica_map.factors().clone()).or_insert_with(|| sets(replica_map, own))
    }

    /// Returns the slots that `own` and `peer` both hold, or `None` if there are none.
    pub(crate) fn with(
        &mut self,
        replica_map: &ReplicaMap,
        own: NodeId,
        peer: NodeId,
    ) -> Option<Arc<SlotSet>> {
        self.sets(replica_map, own).get(&peer).cloned()
    }

    /// Returns whether the replica maps of a new plan give exactly the sets that are cached.
    pub(super) fn is_unchanged<'a>(&self, maps: impl Iterator<Item = &'a ReplicaMap>, own: NodeId) -> bool {
        let new: BTreeMap<_, _> = maps.map(|map| (map.factors().clone(), sets(map, own))).collect();
        self.0 == new
    }

    /// Returns the largest number of peers in any of the sets computed so far.
    pub(crate) fn partners(&self) -> usize {
        self.0.values().map(BTreeMap::len).max().unwrap_or(0)
    }

    /// Returns the peers that share at least one slot with `own`.
    pub(crate) fn peers(&mut self, replica_map: &ReplicaMap, own: NodeId) -> Vec<NodeId> {
        self.sets(replica_map, own).keys().copied().collect()
    }
}

fn sets(replica_map: &ReplicaMap, own: NodeId) -> BTreeMap<NodeId, Arc<SlotSet>> {
    let mut sets: BTreeMap<NodeId, SlotSet> = BTreeMap::new();
    for territory in replica_map.replicas().filter(|territory| territory.primaries.contains(&own)) {
        for peer in territory.primaries.iter().filter(|peer| **peer != own) {
            sets.entry(*peer).or_insert_with(SlotSet::new).insert_all(territory.first, territory.last);
        }
    }
    sets.into_iter().map(|(peer, set)| (peer, Arc::new(set))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ring::{ReplicationFactor, Ring, RingNode};
    use crate::model::slot_range::RANGE_SLOTS_MAX;

    #[test]
    fn a_slot_range_grows_by_its_next_slot_only_and_not_for_ever() {
        let mut slot_range = SlotRange::one(Slot(7));
        assert_eq!(
            (slot_range.only(), slot_range.and(Slot(9)), slot_range.and(Slot(7))),
            (Some(Slot(7)), None, None)
        );
        let mut slots = 1;
        while let Some(longer) = slot_range.and(Slot(slot_range.last.0 + 1)) {
            slot_range = longer;
            slots += 1;
        }
        assert_eq!((slots, slot_range.only()), (RANGE_SLOTS_MAX, None));
        assert_eq!(SlotRange::one(Slot(u16::MAX)).and(Slot(0)), None);
        assert_eq!(SlotRange::between(Slot(3), Slot(2)), None);
    }

    #[test]
    #[ignore = "long: checks every slot"]
    fn a_slot_is_shared_with_each_of_its_other_primaries_and_nobody_else() {
        let node = |i: u64| RingNode::new(NodeId(i), "", 1.0, 16);
        let ring = Ring::new((1..=5).map(node).collect());
        let mut shared = Shared::default();
        let (own, map) = (NodeId(2), |n| ring.replica_map(ReplicationFactor::of(n), None));
        let of_three = map(3);
        assert_eq!(shared.peers(&of_three, own), [1, 3, 4, 5].map(NodeId));
        for slot in Slot::all() {
            let primaries = ring.primaries(slot.first_token(), 3);
            for peer in [1, 3, 4, 5].map(NodeId) {
                let both = primaries.contains(&own) && primaries.contains(&peer);
                let set = shared.with(&of_three, own, peer).unwrap();
                assert_eq!(set.contains(slot), both);
                if both {
                    assert!(set.branches().any(|branch| set.of_branch(branch).any(|other| other == slot)));
                }
            }
        }
        assert!(shared.with(&map(1), own, NodeId(1)).is_none());
    }
}
