//! Groups of slots: the branches of a Merkle tree, and the ranges of slots that two nodes compare at once.

use crate::base::id::KeyspaceId;
use crate::base::ring::Slot;
use crate::model::storage_key;
use bytes::Bytes;

/// The number of leaves in a branch.
pub(crate) const LEAVES: usize = 256;
/// The number of branches in a tree.
pub(crate) const BRANCHES: usize = 256;
/// The maximum number of slots that are compared at once.
pub(crate) const RANGE_SLOTS_MAX: u16 = 16;

/// A range of consecutive slots, which anti-entropy compares at once when many slots differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotRange {
    /// The first slot.
    pub first: Slot,
    /// The last slot, inclusive.
    pub last: Slot,
}

impl SlotRange {
    /// Returns the range of a single slot.
    pub(crate) fn one(slot: Slot) -> SlotRange {
        SlotRange { first: slot, last: slot }
    }

    /// Returns the range from `first` to `last`, or `None` if they are out of order or too far apart.
    pub(crate) fn between(first: Slot, last: Slot) -> Option<SlotRange> {
        let more = last.0.checked_sub(first.0)?;
        (more < RANGE_SLOTS_MAX).then_some(SlotRange { first, last })
    }

    /// Returns the slot if the range has only one.
    pub(crate) fn only(self) -> Option<Slot> {
        (self.first == self.last).then_some(self.first)
    }

    /// Returns the range extended by `next`, or `None` if that slot is not adjacent or the range is at its
    /// maximum length.
    pub(crate) fn and(self, next: Slot) -> Option<SlotRange> {
        let follows = self.last.0.checked_add(1) == Some(next.0);
        SlotRange::between(self.first, next).filter(|_| follows)
    }

    /// Returns the storage key range of the objects in these slots, with an exclusive end.
    pub(crate) fn objects(self, keyspace: KeyspaceId) -> (Bytes, Bytes) {
        storage_key::slots(keyspace, self.first, self.last)
    }
}
