//! Slots in groups: the branches of a tree, and stretches that two nodes compare at once.
//!
//! In: slots. Out: stretches, and where their objects lie in storage. Absent: which stretches are compared (`anti_entropy`).

use crate::id::KeyspaceId;
use crate::ring::Slot;
use crate::storage_key;
use bytes::Bytes;

/// Leaves under one branch.
pub(crate) const LEAVES: usize = 256;
/// Branches under the root.
pub(crate) const BRANCHES: usize = 256;
/// Slots of a stretch.
pub(crate) const STRETCH_SLOTS_MAX: u16 = 16;

/// Slots that follow one another: what is compared at once where much differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The first of them.
    pub first: Slot,
    /// The last, included.
    pub last: Slot,
}

impl Stretch {
    /// A single one.
    pub(crate) fn one(slot: Slot) -> Stretch {
        Stretch { first: slot, last: slot }
    }

    /// From one to another; None: not in that order, or too many.
    pub(crate) fn between(first: Slot, last: Slot) -> Option<Stretch> {
        let more = last.0.checked_sub(first.0)?;
        (more < STRETCH_SLOTS_MAX).then_some(Stretch { first, last })
    }

    /// The slot, if it is only one.
    pub(crate) fn only(self) -> Option<Slot> {
        (self.first == self.last).then_some(self.first)
    }

    /// One slot longer, if that is its next and there is room.
    pub(crate) fn and(self, next: Slot) -> Option<Stretch> {
        let follows = self.last.0.checked_add(1) == Some(next.0);
        Stretch::between(self.first, next).filter(|_| follows)
    }

    /// The storage keys of its objects: from the first to before the second.
    pub(crate) fn objects(self, keyspace: KeyspaceId) -> (Bytes, Bytes) {
        storage_key::slots(keyspace, self.first, self.last)
    }
}
