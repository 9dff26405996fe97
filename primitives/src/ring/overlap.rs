//! The two rings of a membership change: in each arc one is read, and the primaries of the other may be
//! written too.
//!
//! Fallback replicas come from the first ring throughout, and exclude the primaries of both rings.
//! `layout::moving` decides which ring is read when, and explains why that is safe.

use super::arc::SECTOR_SLOTS;
use super::{Arcs, Primaries, Ring, RingArc, RingToken, Slot, Territory};
use crate::id::NodeId;

/// The progress of the keys from one ring to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transition {
    /// The arcs in which the next ring is read.
    pub reads_next: Arcs,
    /// The arc in which a write needs a quorum in both rings.
    pub joint: Option<RingArc>,
    /// Whether the keys are moving back to the first ring.
    pub leads_back: bool,
}

/// The role in a write of the primaries of the ring that is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteRole {
    /// They are sent a copy, but nobody waits for them.
    Copy,
    /// The write needs a quorum of them too.
    Quorum,
}

/// Consecutive slots that have the same primaries in each of the two rings.
pub struct Overlap<'a> {
    /// The first slot.
    pub first: Slot,
    /// The last slot, inclusive.
    pub last: Slot,
    /// The primaries in the ring that is read.
    pub read: &'a Primaries,
    /// The primaries in the other ring, or the same as `read` if that ring is not written.
    pub other: &'a Primaries,
    /// The role of `other` in writes, if they are written.
    pub duty: Option<WriteRole>,
}

impl Overlap<'_> {
    /// Returns whether some node gains or loses these slots.
    pub fn moves(&self) -> bool {
        self.read.len() != self.other.len() || self.read.iter().any(|node| !self.other.contains(node))
    }
}

impl Ring {
    /// Returns this ring in transition to `next`.
    pub fn with_next(self, next: Ring, passage: Transition) -> Ring {
        Ring { next: Some(Box::new((next, passage))), ..self }
    }

    /// Returns the ring that the keys are moving to, and their progress.
    pub fn next(&self) -> Option<&(Ring, Transition)> {
        self.next.as_deref()
    }

    /// Returns the ring that is read at a slot, and the other one if it is written.
    pub(super) fn sides(&self, slot: Slot) -> (&Ring, Option<(&Ring, WriteRole)>) {
        let Some((next, passage)) = self.next() else { return (self, None) };
        let reads_next = passage.reads_next.contains(slot);
        let (read, other) = if reads_next { (next, self) } else { (self, next) };
        let duty = match passage.joint {
            Some(arc) if arc.contains(slot) => Some(WriteRole::Quorum),
            _ => (reads_next == passage.leads_back).then_some(WriteRole::Copy),
        };
        (read, duty.map(|duty| (other, duty)))
    }

    /// Returns the primaries of `token` in the ring that is not read, if they are written.
    pub fn other_primaries(&self, token: RingToken, n: usize) -> Option<(&Primaries, WriteRole)> {
        let (ring, duty) = self.sides(token.slot()).1?;
        Some((&ring.territory(token.slot(), n).primaries, duty))
    }

    /// Returns the second set of primaries of which a write needs a quorum, if there is one.
    pub fn second_primaries(&self, token: RingToken, n: usize) -> Option<&Primaries> {
        self.other_primaries(token, n).filter(|(_, duty)| *duty == WriteRole::Quorum).map(|(nodes, _)| nodes)
    }

    /// Returns whether `node` is a primary of `token` in a ring that is written. Only such a node stores the
    /// key as a replica.
    pub fn holds(&self, node: NodeId, token: RingToken, n: usize) -> bool {
        self.primaries(token, n).contains(&node)
            || self.other_primaries(token, n).is_some_and(|(nodes, _)| nodes.contains(&node))
    }

    /// Returns whether `node` may store hints for `token`. A former primary may not until the change ends,
    /// because the key has dots of its current actor.
    pub fn is_fallback(&self, node: NodeId, token: RingToken, n: usize) -> bool {
        let is_next = |(next, _): &(Ring, Transition)| next.primaries(token, n).contains(&node);
        self.fallbacks(token, n).contains(&node) && !self.next().is_some_and(is_next)
    }

    /// Returns whether `node` is a primary of any key in either ring.
    pub fn holds_any(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|role| role.id == node && role.weight > 0.0)
            || self.next().is_some_and(|(next, _)| next.holds_any(node))
    }

    /// Returns the overlaps of an arc in order, for the replication factor `n`.
    pub fn overlaps(&self, arc: RingArc, n: usize) -> impl Iterator<Item = Overlap<'_>> {
        self.overlaps_between(arc.first(), arc.last(), n)
    }

    /// Like [`Ring::overlaps`], for an inclusive range of slots.
    pub fn overlaps_between(&self, first: Slot, end: Slot, n: usize) -> impl Iterator<Item = Overlap<'_>> {
        let overlap = move |first: Slot| {
            let (ring, beside) = self.sides(first);
            let read = ring.territory(first, n);
            let other = beside.map_or(read, |(ring, _)| ring.territory(first, n));
            let last = self.same_stage_until(first, read.last.min(other.last).min(end));
            let duty = beside.map(|(_, duty)| duty);
            Overlap { first, last, read: &read.primaries, other: &other.primaries, duty }
        };
        std::iter::successors(Some(overlap(first)), move |before| {
            (before.last < end).then(|| overlap(Slot(before.last.0 + 1)))
        })
    }

    /// Returns the last slot up to `end` that is in the same stage of the transition as `first`.
    fn same_stage_until(&self, first: Slot, end: Slot) -> Slot {
        let Some((_, passage)) = self.next() else { return end };
        let stage =
            |slot| (passage.reads_next.contains(slot), passage.joint.is_some_and(|arc| arc.contains(slot)));
        let later =
            (first.0 / SECTOR_SLOTS + 1..=end.0 / SECTOR_SLOTS).map(|sector| Slot(sector * SECTOR_SLOTS));
        later.into_iter().find(|slot| stage(*slot) != stage(first)).map_or(end, |slot| Slot(slot.0 - 1))
    }

    /// Returns all slots in order, each with the nodes whose copies count for a write. Repair runs among
    /// those nodes.
    pub fn replicas(&self, n: usize) -> impl Iterator<Item = Territory> + '_ {
        self.overlaps(RingArc::WHOLE, n).map(|Overlap { first, last, read, other, duty }| {
            let further = other.iter().filter(|node| duty == Some(WriteRole::Quorum) && !read.contains(node));
            Territory { first, last, primaries: read.iter().chain(further).copied().collect() }
        })
    }
}
