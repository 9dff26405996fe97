//! Range digests: cached totals of key ranges within a large slot, so that repair reads only what was written
//! since it last looked.
//!
//! ```text
//!   a page of heads of a large slot ─▶ digests: a key range and its total
//!   a write completes               ─▶ the digest that covers its key is dropped
//!   rescans, counts and comparisons add up the digests, and read only the heads between them
//! ```
//!
//! They are needed because a partition lies in one slot, however many keys it has. Replicas need not agree on
//! the ranges. Digests are not persisted, so after a restart a node reads a large slot once, when the slot first
//! differs.

use super::leaf::{Share, Total};
use crate::base::ring::Slot;
use crate::model::storage_key;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The maximum number of keys in a new digest. This is half a page, so that one page can reread the range
/// including keys added since.
const KEYS_MAX: usize = if cfg!(test) { 8 } else { 256 };
/// The maximum number of digests on a node: about 60 MB, covering 67 million keys.
const RANGE_DIGESTS_MAX: usize = 1 << 18;

/// The range digests of all keyspaces on this node.
#[derive(Default)]
pub(super) struct RangeDigests {
    /// The digests by their first storage key. No two overlap, and each lies within one slot.
    range_digests: BTreeMap<Bytes, RangeDigest>,
    /// For each page being read, the prefix of its range in which no write has completed since the read
    /// began.
    unwritten: BTreeMap<PageNumber, (Bytes, Bytes)>,
    last: PageNumber,
}

/// Numbers pages in the order in which they were requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageNumber(u64);

/// The total of the keys in a range.
#[derive(Clone)]
pub(super) struct RangeDigest {
    /// The exclusive end of the range.
    pub(super) to: Bytes,
    pub(super) total: Total,
    pub(super) keys: usize,
}

/// A page in which every head could be read.
pub(super) struct Shares {
    /// The shares of the keys, ordered by storage key.
    pub(super) keys: Vec<(Bytes, Share)>,
    /// The exclusive end of the page.
    pub(super) to: Bytes,
    /// Whether the page shows that its slot is large, for example because it is full.
    pub(super) is_in_large_slot: bool,
}

impl RangeDigests {
    /// Returns the part of a range to read next, which is never empty. Calls `skipped` with each digest
    /// skipped before that part. The caller must call [`RangeDigests::read`] afterwards.
    pub(super) fn next_page(
        &mut self,
        (from, end): (&Bytes, &Bytes),
        mut skipped: impl FnMut(Slot, &RangeDigest),
    ) -> (PageNumber, (Bytes, Bytes)) {
        let mut from = from;
        for (first, range_digest) in self.range_digests.range::<Bytes, _>(from..) {
            if first != from || range_digest.to >= *end {
                break;
            }
            skipped(storage_key::slot_at(first), range_digest);
            from = &range_digest.to;
        }
        let edge = match self.holding(from) {
            Some((_, range_digest)) => Some(&range_digest.to),
            None => self.range_digests.range::<Bytes, _>(from..).next().map(|(first, _)| first),
        };
        let range = (from.clone(), edge.map_or(end, |edge| edge.min(end)).clone());
        self.last.0 += 1;
        self.unwritten.insert(self.last, range.clone());
        (self.last, range)
    }

    /// Creates digests from a page that was read. `shares` is `None` if the read failed or part of the page
    /// was unreadable.
    pub(super) fn read(&mut self, page: PageNumber, shares: Option<Shares>) {
        let (Some((mut from, unwritten_to)), Some(shares)) = (self.unwritten.remove(&page), shares) else {
            return;
        };
        let slot = storage_key::object_range(storage_key::keyspace_of(&from), storage_key::slot_at(&from));
        let is_large = shares.is_in_large_slot || self.any_within(&slot.0, &slot.1);
        if !is_large || shares.to > slot.1 || self.any_within(&from, &shares.to) {
            return;
        }
        let (keys, count) = (&shares.keys, shares.keys.len().div_ceil(KEYS_MAX).max(1));
        for nth in 0..count {
            let (first, end) = (nth * keys.len() / count, (nth + 1) * keys.len() / count);
            let to = keys.get(end).map_or(&shares.to, |(key, _)| key);
            if *to > unwritten_to || !self.reserve(&slot) {
                return;
            }
            let mut total = Total::default();
            keys[first..end].iter().for_each(|(_, share)| total.add(*share));
            // Copy the keys, because a key borrowed from a page keeps the page's whole block alive.
            let own = Bytes::copy_from_slice;
            let range_digest = RangeDigest { to: own(to), total, keys: end - first };
            self.range_digests.insert(own(&from), range_digest);
            from = to.clone();
        }
    }

    /// Drops the digest that covers a key, after a write to the key completed.
    pub(super) fn written(&mut self, storage_key: &Bytes) {
        for (from, to) in self.unwritten.values_mut() {
            if *from <= *storage_key && *storage_key < *to {
                *to = storage_key.clone();
            }
        }
        let Some(first) = self.holding(storage_key).map(|(first, _)| first.clone()) else { return };
        self.range_digests.remove(&first);
        // Also drop a preceding digest that deletes have nearly emptied, so that its range is reread and
        // joins the new digest.
        if let Some((before, range_digest)) = self.range_digests.range::<Bytes, _>(..&first).next_back()
            && range_digest.to == first
            && range_digest.keys < KEYS_MAX / 4
        {
            self.range_digests.remove(&before.clone());
        }
    }

    /// Drops the digests of a range of whole slots in which any key may have changed.
    pub(super) fn forget(&mut self, (from, to): (Bytes, Bytes)) {
        self.unwritten.retain(|_, (first, end)| *end <= from || to <= *first);
        self.range_digests.extract_if(from..to, |_, _| true).for_each(drop);
    }

    fn holding(&self, key: &Bytes) -> Option<(&Bytes, &RangeDigest)> {
        self.range_digests
            .range::<Bytes, _>(..=key)
            .next_back()
            .filter(|(_, range_digest)| *key < range_digest.to)
    }

    /// Returns whether a digest overlaps a range, which shows that a slot there is large.
    pub(super) fn any_within(&self, from: &Bytes, to: &Bytes) -> bool {
        self.range_digests
            .range::<Bytes, _>(..to)
            .next_back()
            .is_some_and(|(_, range_digest)| *from < range_digest.to)
    }

    /// Returns whether a slot may have one more digest. At the limit, evicts a digest of another slot.
    fn reserve(&mut self, (from, to): &(Bytes, Bytes)) -> bool {
        if self.range_digests.len() < RANGE_DIGESTS_MAX {
            return true;
        }
        let mut others = self
            .range_digests
            .range::<Bytes, _>(..from)
            .rev()
            .chain(self.range_digests.range::<Bytes, _>(to..));
        let other = others.next().map(|(first, _)| first.clone());
        other.is_some_and(|first| self.range_digests.remove(&first).is_some())
    }
}
