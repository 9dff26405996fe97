//! Two rings at once, while members change: the one that is read, and another whose primaries are written, too (E16).
//!
//! In: two rings. Out: who holds a key by either of them. Absent: which ring is read when, and why that is safe (`layout::moving`).

use super::{Primaries, Ring, Slot, Territory, Token};
use crate::id::NodeId;

/// What the primaries of the other ring are to a write.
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
    /// Their primaries by the other ring; the same if there is none.
    pub other: &'a Primaries,
}

impl Ring {
    /// This ring is read, and writes also go to the primaries of `other`.
    pub fn beside(self, other: Ring, duty: Duty) -> Ring {
        Ring { other: Some(Box::new((other, duty))), ..self }
    }

    /// The primaries of `token` by the other ring, if there is one.
    pub fn other_primaries(&self, token: Token, n: usize) -> Option<(&Primaries, Duty)> {
        self.other.as_deref().map(|(ring, duty)| (ring.primaries(token, n), *duty))
    }

    /// The second set of primaries of which a write needs its quorum, if there is one.
    pub fn second_primaries(&self, token: Token, n: usize) -> Option<&Primaries> {
        self.other_primaries(token, n).filter(|(_, duty)| *duty == Duty::Quorum).map(|(nodes, _)| nodes)
    }

    /// Whether writes need their quorum in two rings.
    pub fn is_joint(&self) -> bool {
        self.other.as_deref().is_some_and(|(_, duty)| *duty == Duty::Quorum)
    }

    /// Whether `node` is a primary of `token` by either ring: only such a node keeps the key as its own.
    pub fn holds(&self, node: NodeId, token: Token, n: usize) -> bool {
        self.primaries(token, n).contains(&node)
            || self.other_primaries(token, n).is_some_and(|(nodes, _)| nodes.contains(&node))
    }

    /// Whether `node` is a primary of any key by either ring.
    pub fn holds_any(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|role| role.id == node && role.weight > 0.0)
            || self.other.as_deref().is_some_and(|(ring, _)| ring.holds_any(node))
    }

    /// All slots, in order, where there are `n` copies of a key.
    pub fn overlaps(&self, n: usize) -> impl Iterator<Item = Overlap<'_>> {
        let mut read = self.territories(n);
        let mut other = self.other.as_deref().map_or(read, |(ring, _)| ring.territories(n));
        std::iter::from_fn(move || {
            let (one, two) = (read.first()?, other.first()?);
            let (first, last) = (one.first.max(two.first), one.last.min(two.last));
            read = &read[usize::from(one.last == last)..];
            other = &other[usize::from(two.last == last)..];
            Some(Overlap { first, last, read: &one.primaries, other: &two.primaries })
        })
    }

    /// All slots, in order, each with the nodes whose copies count for a write. Repair is among those nodes (E25).
    pub(crate) fn replicas(&self, n: usize) -> impl Iterator<Item = Territory> + '_ {
        self.overlaps(n).map(|Overlap { first, last, read, other }| {
            let further = other.iter().filter(|node| self.is_joint() && !read.contains(node));
            Territory { first, last, primaries: read.iter().chain(further).copied().collect() }
        })
    }
}
