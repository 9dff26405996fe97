//! Two rings at once, while members change: in each arc one is read, and the primaries of the other may be written, too (E16).
//!
//! Stand-ins are those of the first ring throughout, and no primary of either ring is one. In: two rings, and how far the change is.
//! Out: who holds a key by either of them. Absent: which ring is read when, and why that is safe (`layout::moving`).

use super::arc::SECTOR_SLOTS;
use super::{Arcs, Primaries, Ring, RingArc, Slot, Territory, Token};
use crate::id::NodeId;

/// How far the keys are on their way from one ring to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Passage {
    /// Here the next ring is read.
    pub reads_next: Arcs,
    /// Here a write needs its quorum in both rings.
    pub joint: Option<RingArc>,
    /// The keys are on their way back to the first ring.
    pub leads_back: bool,
}

/// What the primaries of the ring that is not read are to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// They are sent a copy, and nobody waits for them.
    Copy,
    /// A write needs its quorum of them, too.
    Quorum,
}

/// Slots that follow one another and have the same primaries in each of the two rings.
pub struct Overlap<'a> {
    /// The first of them.
    pub first: Slot,
    /// The last, included.
    pub last: Slot,
    /// Their primaries by the ring that is read.
    pub read: &'a Primaries,
    /// Their primaries by the other ring; the same if that one is not written.
    pub other: &'a Primaries,
    /// Of those.
    pub duty: Option<Duty>,
}

impl Overlap<'_> {
    /// Whether some node gains or loses these slots.
    pub(crate) fn moves(&self) -> bool {
        self.read.len() != self.other.len() || self.read.iter().any(|node| !self.other.contains(node))
    }
}

impl Ring {
    /// This ring, while its keys are on their way to `next`.
    pub fn beside(self, next: Ring, passage: Passage) -> Ring {
        Ring { next: Some(Box::new((next, passage))), ..self }
    }

    /// The ring to which the keys are on their way, and how far they are.
    pub fn next(&self) -> Option<&(Ring, Passage)> {
        self.next.as_deref()
    }

    /// The ring that is read at a slot, and the other one if it is written.
    pub(super) fn sides(&self, slot: Slot) -> (&Ring, Option<(&Ring, Duty)>) {
        let Some((next, passage)) = self.next() else { return (self, None) };
        let reads_next = passage.reads_next.contains(slot);
        let (read, other) = if reads_next { (next, self) } else { (self, next) };
        let duty = match passage.joint {
            Some(arc) if arc.contains(slot) => Some(Duty::Quorum),
            _ => (reads_next == passage.leads_back).then_some(Duty::Copy),
        };
        (read, duty.map(|duty| (other, duty)))
    }

    /// The primaries of `token` by the ring that is not read, if those are written.
    pub fn other_primaries(&self, token: Token, n: usize) -> Option<(&Primaries, Duty)> {
        let (ring, duty) = self.sides(token.slot()).1?;
        Some((&ring.territory(token.slot(), n).primaries, duty))
    }

    /// The second set of primaries of which a write needs its quorum, if there is one.
    pub fn second_primaries(&self, token: Token, n: usize) -> Option<&Primaries> {
        self.other_primaries(token, n).filter(|(_, duty)| *duty == Duty::Quorum).map(|(nodes, _)| nodes)
    }

    /// Whether `node` is a primary of `token` by a ring that is written: only such a node keeps the key as its own.
    pub fn holds(&self, node: NodeId, token: Token, n: usize) -> bool {
        self.primaries(token, n).contains(&node)
            || self.other_primaries(token, n).is_some_and(|(nodes, _)| nodes.contains(&node))
    }

    /// Whether `node` may keep hints of `token`. A former primary may not until the change ends: its actor has dots in the key (E28).
    pub fn stands_in(&self, node: NodeId, token: Token, n: usize) -> bool {
        let is_next = |(next, _): &(Ring, Passage)| next.primaries(token, n).contains(&node);
        self.stand_ins(token, n).contains(&node) && !self.next().is_some_and(is_next)
    }

    /// Whether `node` is a primary of any key by either ring.
    pub fn holds_any(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|role| role.id == node && role.weight > 0.0)
            || self.next().is_some_and(|(next, _)| next.holds_any(node))
    }

    /// All slots of an arc, in order, where there are `n` copies of a key.
    pub fn overlaps(&self, arc: RingArc, n: usize) -> impl Iterator<Item = Overlap<'_>> {
        self.overlaps_between(arc.first(), arc.last(), n)
    }

    /// The same of the slots from one to another, included.
    pub(crate) fn overlaps_between(
        &self,
        first: Slot,
        end: Slot,
        n: usize,
    ) -> impl Iterator<Item = Overlap<'_>> {
        let overlap = move |first: Slot| {
            let (ring, beside) = self.sides(first);
            let read = ring.territory(first, n);
            let other = beside.map_or(read, |(ring, _)| ring.territory(first, n));
            let last = self.alike_upto(first, read.last.min(other.last).min(end));
            let duty = beside.map(|(_, duty)| duty);
            Overlap { first, last, read: &read.primaries, other: &other.primaries, duty }
        };
        std::iter::successors(Some(overlap(first)), move |before| {
            (before.last < end).then(|| overlap(Slot(before.last.0 + 1)))
        })
    }

    /// The last slot up to `end` that is as far in its passage as `first` is.
    fn alike_upto(&self, first: Slot, end: Slot) -> Slot {
        let Some((_, passage)) = self.next() else { return end };
        let stage =
            |slot| (passage.reads_next.contains(slot), passage.joint.is_some_and(|arc| arc.contains(slot)));
        let later =
            (first.0 / SECTOR_SLOTS + 1..=end.0 / SECTOR_SLOTS).map(|sector| Slot(sector * SECTOR_SLOTS));
        later.into_iter().find(|slot| stage(*slot) != stage(first)).map_or(end, |slot| Slot(slot.0 - 1))
    }

    /// All slots, in order, each with the nodes whose copies count for a write. Repair is among those nodes (E25).
    pub(crate) fn replicas(&self, n: usize) -> impl Iterator<Item = Territory> + '_ {
        self.overlaps(RingArc::WHOLE, n).map(|Overlap { first, last, read, other, duty }| {
            let further = other.iter().filter(|node| duty == Some(Duty::Quorum) && !read.contains(node));
            Territory { first, last, primaries: read.iter().chain(further).copied().collect() }
        })
    }
}
