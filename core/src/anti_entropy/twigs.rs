//! Twigs: what is remembered below the leaf of a large slot, so that repair reads only what was written since repair last looked.
//!
//! ```text
//!   a page of heads of a large slot ─▶ twigs: a range of keys, its total ─▶ a peer holds the same: noted at the twig
//!   a write is done                 ─▶ the twig of its key is gone
//!   a rescan passes over every twig; a comparison passes over the twigs that its peer held alike
//! ```
//!
//! A partition lies in one slot, however many keys the partition has. Replicas need not agree on twigs: a write ends the twig at the node
//! that stores the write, and the next round of that node finds the difference (`docs/decisions/anti-entropy.md`). In: pages, writes. Out: which
//! range to read next. Absent: the disk; a node reads a large slot once after its boot, when the slot first differs.

use super::leaf::{Share, Total};
use crate::id::NodeId;
use crate::ring::Slot;
use crate::storage_key;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Keys of a twig when it is made: half a page, so that one page reads the twig again with the keys that came since.
const KEYS_MAX: usize = if cfg!(test) { 8 } else { 256 };
/// Twigs of a node: some 60 MB, for 67 million keys.
const TWIGS_MAX: usize = 1 << 18;

/// See the head of this file.
#[derive(Default)]
pub(super) struct Twigs {
    /// By their first storage key. No two overlap, and each lies within one slot.
    twigs: BTreeMap<Bytes, Twig>,
    /// Of each page that is being read, the range from its beginning in which no write was done since.
    unwritten: BTreeMap<PageNumber, (Bytes, Bytes)>,
    last: PageNumber,
}

/// Counts pages in the order in which they were asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageNumber(u64);

struct Twig {
    /// Exclusive.
    to: Bytes,
    total: Total,
    keys: usize,
    /// No write in the range was done since this page was asked for.
    since: PageNumber,
    /// Peers that have held the same at some moment since.
    equal: Vec<NodeId>,
}

/// A page in which every head could be read.
pub(super) struct Shares {
    /// By storage key, in order.
    pub(super) keys: Vec<(Bytes, Share)>,
    /// Where the page ends; exclusive.
    pub(super) to: Bytes,
    /// The range that was asked for holds more.
    pub(super) is_cut: bool,
}

impl Twigs {
    /// The part of a range that is read next; never empty. `passed` hears the total of each twig before that part. With a `peer` only
    /// twigs that the peer held alike are passed over. [`Twigs::read`] must follow.
    pub(super) fn next_page(
        &mut self,
        (from, end): (&Bytes, &Bytes),
        peer: Option<NodeId>,
        mut passed: impl FnMut(Slot, Total),
    ) -> (PageNumber, (Bytes, Bytes)) {
        let mut from = from;
        for (first, twig) in self.twigs.range::<Bytes, _>(from..) {
            if first != from || twig.to >= *end || peer.is_some_and(|peer| !twig.equal.contains(&peer)) {
                break;
            }
            passed(storage_key::slot_at(first), twig.total);
            from = &twig.to;
        }
        let edge = match self.holding(from) {
            Some((_, twig)) => Some(&twig.to),
            None => self.twigs.range::<Bytes, _>(from..).next().map(|(first, _)| first),
        };
        let range = (from.clone(), edge.map_or(end, |edge| edge.min(end)).clone());
        self.last.0 += 1;
        self.unwritten.insert(self.last, range.clone());
        (self.last, range)
    }

    /// A page has come; None: it failed, or something in it could not be read.
    pub(super) fn read(&mut self, page: PageNumber, shares: Option<Shares>) {
        let (Some((mut from, unwritten_to)), Some(shares)) = (self.unwritten.remove(&page), shares) else {
            return;
        };
        let slot = storage_key::object_range(storage_key::keyspace_of(&from), storage_key::slot_at(&from));
        let is_large = shares.is_cut || self.any_within(&slot.0, &slot.1);
        if !is_large || shares.to > slot.1 || self.any_within(&from, &shares.to) {
            return;
        }
        let (keys, count) = (&shares.keys, shares.keys.len().div_ceil(KEYS_MAX).max(1));
        for nth in 0..count {
            let (first, end) = (nth * keys.len() / count, (nth + 1) * keys.len() / count);
            let to = keys.get(end).map_or(&shares.to, |(key, _)| key);
            if *to > unwritten_to || !self.make_room(&slot) {
                return;
            }
            let mut total = Total::default();
            keys[first..end].iter().for_each(|(_, share)| total.add(*share));
            // Copies, for a key of a page keeps the page's whole block alive.
            let own = Bytes::copy_from_slice;
            let twig = Twig { to: own(to), total, keys: end - first, since: page, equal: Vec::new() };
            self.twigs.insert(own(&from), twig);
            from = to.clone();
        }
    }

    /// A peer holds of this range what `page` has shown of it.
    pub(super) fn found_equal(&mut self, page: PageNumber, (from, to): (&Bytes, &Bytes), peer: NodeId) {
        for (_, twig) in self.twigs.range_mut::<Bytes, _>(from..to) {
            if twig.to <= *to && twig.since <= page && !twig.equal.contains(&peer) {
                twig.equal.push(peer);
            }
        }
    }

    /// Storage is done with a write of this key.
    pub(super) fn written(&mut self, storage_key: &Bytes) {
        for (from, to) in self.unwritten.values_mut() {
            if *from <= *storage_key && *storage_key < *to {
                *to = storage_key.clone();
            }
        }
        let Some(first) = self.holding(storage_key).map(|(first, _)| first.clone()) else { return };
        self.twigs.remove(&first);
        // A neighbour that deletes have emptied is read again, too, and becomes a part of the new twig.
        if let Some((before, twig)) = self.twigs.range::<Bytes, _>(..&first).next_back()
            && twig.to == first
            && twig.keys < KEYS_MAX / 4
        {
            self.twigs.remove(&before.clone());
        }
    }

    /// Any key of these whole slots may have changed.
    pub(super) fn forget(&mut self, (from, to): (Bytes, Bytes)) {
        self.unwritten.retain(|_, (first, end)| *end <= from || to <= *first);
        self.twigs.extract_if(from..to, |_, _| true).for_each(drop);
    }

    fn holding(&self, key: &Bytes) -> Option<(&Bytes, &Twig)> {
        self.twigs.range::<Bytes, _>(..=key).next_back().filter(|(_, twig)| *key < twig.to)
    }

    fn any_within(&self, from: &Bytes, to: &Bytes) -> bool {
        self.twigs.range::<Bytes, _>(..to).next_back().is_some_and(|(_, twig)| *from < twig.to)
    }

    /// Whether a slot may have one more twig. Other slots give way to the slot that differs now.
    fn make_room(&mut self, (from, to): &(Bytes, Bytes)) -> bool {
        if self.twigs.len() < TWIGS_MAX {
            return true;
        }
        let mut others = self.twigs.range::<Bytes, _>(..from).rev().chain(self.twigs.range::<Bytes, _>(to..));
        let other = others.next().map(|(first, _)| first.clone());
        other.is_some_and(|first| self.twigs.remove(&first).is_some())
    }
}
