//! Arcs: the parts of the ring that move one at a time during a membership change, and sets of them.
//!
//! The ring has 1,024 sectors of 64 slots, and an arc is a run of consecutive sectors. The rebalancer chooses
//! the next arc.

use super::Slot;
use crate::wire::{Malformed, Reader};
use bytes::{BufMut, BytesMut};
use std::fmt;

/// The number of sectors in the ring.
pub const SECTORS: u16 = 1_024;
/// The number of slots in a sector.
pub(super) const SECTOR_SLOTS: u16 = 64;
const SET_BYTES: usize = SECTORS as usize / 8;

/// A non-empty run of consecutive sectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RingArc {
    first: u16,
    last: u16,
}

impl RingArc {
    /// The whole ring.
    pub const WHOLE: RingArc = RingArc { first: 0, last: SECTORS - 1 };

    /// Returns the arc's first slot.
    pub fn first(self) -> Slot {
        Slot(self.first * SECTOR_SLOTS)
    }

    /// Returns the arc's last slot, inclusive.
    pub fn last(self) -> Slot {
        Slot(self.last * SECTOR_SLOTS + (SECTOR_SLOTS - 1))
    }

    /// Returns whether the arc contains a slot.
    pub fn contains(self, slot: Slot) -> bool {
        (self.first()..=self.last()).contains(&slot)
    }

    /// Returns the arc's fraction of the ring.
    pub fn share(self) -> f64 {
        f64::from(self.last - self.first + 1) / f64::from(SECTORS)
    }

    /// Appends the encoded arc.
    pub fn put(self, b: &mut BytesMut) {
        b.put_u16(self.first);
        b.put_u16(self.last);
    }

    /// Decodes an arc.
    pub fn read(r: &mut Reader) -> Result<RingArc, Malformed> {
        let (first, last) = (u16::from_be_bytes(r.array("arc")?), u16::from_be_bytes(r.array("arc")?));
        (first <= last && last < SECTORS).then_some(RingArc { first, last }).ok_or(Malformed("arc"))
    }
}

/// A set of sectors. Sector s is the bit `1 << s % 8` of byte `s / 8`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Arcs(pub [u8; SET_BYTES]);

impl Arcs {
    /// The empty set.
    pub const NONE: Arcs = Arcs([0; SET_BYTES]);
    /// The whole ring.
    pub const ALL: Arcs = Arcs([u8::MAX; SET_BYTES]);

    fn has(&self, sector: u16) -> bool {
        self.0[usize::from(sector / 8)] & 1 << (sector % 8) != 0
    }

    /// Returns whether the set contains a slot.
    pub fn contains(&self, slot: Slot) -> bool {
        self.has(slot.0 / SECTOR_SLOTS)
    }

    /// Returns whether this set is a superset of `others`.
    pub fn cover(&self, others: impl Into<Arcs>) -> bool {
        others.into().without(*self) == Arcs::NONE
    }

    /// Returns the union.
    pub fn with(self, others: impl Into<Arcs>) -> Arcs {
        let others = others.into();
        Arcs(std::array::from_fn(|at| self.0[at] | others.0[at]))
    }

    /// Returns the difference.
    pub fn without(self, others: impl Into<Arcs>) -> Arcs {
        let others = others.into();
        Arcs(std::array::from_fn(|at| self.0[at] & !others.0[at]))
    }

    /// Returns the intersection.
    pub fn within(self, others: impl Into<Arcs>) -> Arcs {
        self.without(Arcs::ALL.without(others))
    }

    /// Returns the set's fraction of the ring.
    pub fn share(&self) -> f64 {
        f64::from(self.0.iter().map(|byte| byte.count_ones()).sum::<u32>()) / f64::from(SECTORS)
    }

    /// Splits the set into arcs, in order. An arc also ends at each multiple of `sectors`.
    pub fn split(self, sectors: u16) -> impl Iterator<Item = RingArc> {
        let mut next = 0;
        std::iter::from_fn(move || {
            let first = (next..SECTORS).find(|sector| self.has(*sector))?;
            let is_behind = |sector: &u16| !self.has(*sector) || sector.is_multiple_of(sectors);
            next = (first + 1..SECTORS).find(is_behind).unwrap_or(SECTORS);
            Some(RingArc { first, last: next - 1 })
        })
    }

    /// Appends the encoded set.
    pub fn put(&self, b: &mut BytesMut) {
        b.put_slice(&self.0);
    }

    /// Decodes a set of arcs.
    pub fn read(r: &mut Reader) -> Result<Arcs, Malformed> {
        r.array("arcs").map(Arcs)
    }
}

impl Default for Arcs {
    fn default() -> Arcs {
        Arcs::NONE
    }
}

impl From<RingArc> for Arcs {
    fn from(RingArc { first, last }: RingArc) -> Arcs {
        let mut arcs = Arcs::NONE;
        let (low, high) = (usize::from(first / 8), usize::from(last / 8));
        arcs.0[low..=high].fill(u8::MAX);
        arcs.0[low] &= u8::MAX << (first % 8);
        arcs.0[high] &= u8::MAX >> (7 - last % 8);
        arcs
    }
}

impl fmt::Debug for Arcs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.split(SECTORS).map(|arc| arc.first..=arc.last)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sectors_are_cut_into_arcs_that_make_them_again() {
        let arc = |first, last| RingArc { first, last };
        let arcs = Arcs::from(arc(3, 5)).with(arc(250, 700)).with(arc(1_023, 1_023)).without(arc(600, 600));
        let expected =
            [arc(3, 5), arc(250, 255), arc(256, 511), arc(512, 599), arc(601, 700), arc(1_023, 1_023)];
        assert_eq!(arcs.split(256).collect::<Vec<_>>(), expected);
        for sectors in [0, 1, 7, SECTORS] {
            assert_eq!(arcs.split(sectors).fold(Arcs::NONE, Arcs::with), arcs);
        }
        assert!(Slot::all().all(|slot| arcs.contains(slot) == expected.iter().any(|arc| arc.contains(slot))));
    }
}
