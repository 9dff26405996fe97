//! A leaf of a keyspace's Merkle tree: one number that summarizes all keys of a slot, and its on-disk format.
//!
//! ```text
//!   share of a key   BLAKE3(digest of its causality │ key)[..16], as a number; a key never written: 0
//!   leaf             the sum of its keys' shares, wrapping
//!   record           head: format 1 │ flags │ from │ to │ sum (16)        body: none
//!                    or   format 2 │ the same │ slot counts
//! ```
//!
//! Sums are additive. A write adds (new share − old share) without reading the leaf, and the sum over any set
//! of slots summarizes all their keys.
//!
//! The writes of a leaf are numbered, and a record covers the writes `from..to`. Adjacent records are folded
//! by adding them. A failed write between two successful ones leaves a gap, which makes the leaf *stale*: its
//! sum is unknown until its keys are read. [`SlotCounts`] are stored next to the sum, and are unknown if any
//! of the records lacks them.

mod slot_counts;

pub use slot_counts::SlotCounts;

use crate::base::record::Record;
use crate::base::wire::{Fields, Malformed, VARINT_BYTES_MAX, take_array, take_varint};
use crate::model::version::{Digest, KeyState};
use bytes::Bytes;

const FORMAT: u8 = 1;
/// The format with slot counts.
const FORMAT_WITH_COUNTS: u8 = 2;
const STALE: u8 = 1;
/// Format, flags, the sum, and seven numbers.
const HEAD_BYTES_MAX: usize = 2 + 16 + 7 * VARINT_BYTES_MAX;

/// What one key adds to its leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    hash: u128,
    counts: SlotCounts,
    /// Whether the leaf may have counted bytes of the key that have been dropped since.
    has_dropped_bytes: bool,
}

impl Share {
    /// The share of a key that was never written, or was removed.
    pub const NONE: Share = Share { hash: 0, counts: SlotCounts::NONE, has_dropped_bytes: false };

    /// Returns the share of a key whose state has this digest and these counts.
    pub fn new(key: &[u8], digest: Digest, counts: SlotCounts) -> Share {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&digest.0);
        hasher.update(key);
        let mut first = [0; 16];
        first.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        Share { hash: u128::from_be_bytes(first), counts, has_dropped_bytes: false }
    }

    /// Returns the share of a key in `state`, whose record has a body of `value_bytes`.
    pub fn of(key: &[u8], state: &KeyState, value_bytes: usize) -> Share {
        if state.is_empty() {
            return Share::NONE;
        }
        let share = Share::new(key, state.digest(), SlotCounts::of(state, value_bytes));
        Share { has_dropped_bytes: slot_counts::has_dropped_bytes(state), ..share }
    }
}

/// A sum of shares: of a leaf, of many leaves, or the difference that a write makes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum(pub u128);

impl Sum {
    /// Adds another sum.
    pub fn join(&mut self, other: Sum) {
        self.0 = self.0.wrapping_add(other.0);
    }

    /// Returns this sum minus another.
    pub fn without(self, other: Sum) -> Sum {
        Sum(self.0.wrapping_sub(other.0))
    }
}

/// The sum and the counts of some keys of one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    /// The sum of their shares, which replicas compare.
    pub sum: Sum,
    /// Their counts, for approximate key counts.
    pub counts: SlotCounts,
}

impl Total {
    /// Adds one key.
    pub fn add(&mut self, share: Share) {
        self.join(Total::from(share));
    }

    /// Adds another total.
    pub fn join(&mut self, other: Total) {
        self.sum.join(other.sum);
        self.counts = self.counts.and(other.counts);
    }
}

impl From<Share> for Total {
    fn from(share: Share) -> Total {
        Total { sum: Sum(share.hash), counts: share.counts }
    }
}

/// The difference that a write makes to the leaf of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// The change to the leaf's sum.
    pub sum: Sum,
    /// The change to the leaf's counts, or `None` if it is unknown.
    pub counts: Option<SlotCounts>,
}

impl Change {
    /// Returns the change made by a write that takes a key from `old` to `new`.
    pub fn between(old: Share, new: Share) -> Change {
        let counts = (!old.has_dropped_bytes).then(|| new.counts.without(old.counts));
        Change { sum: Sum(new.hash.wrapping_sub(old.hash)), counts }
    }
}

/// The stored form of a leaf, or of a range of its writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeafRecord {
    /// The number of the first write that the record covers.
    pub from: u64,
    /// The number of the first write after those that the record covers.
    pub to: u64,
    /// What those writes add to the sum.
    pub sum: Sum,
    /// What those writes add to the counts, or `None` if it is unknown.
    pub counts: Option<SlotCounts>,
    /// Whether the sum is unknown.
    pub stale: bool,
}

impl LeafRecord {
    /// Encodes the record.
    pub fn record(&self) -> Record {
        let mut head = Fields::<HEAD_BYTES_MAX>::new();
        head.slice(&[
            if self.counts.is_some() { FORMAT_WITH_COUNTS } else { FORMAT },
            if self.stale { STALE } else { 0 },
        ]);
        head.varint(self.from);
        head.varint(self.to);
        head.slice(&self.sum.0.to_be_bytes());
        self.counts.iter().for_each(|counts| counts.put(&mut head));
        Record::of_head(Bytes::copy_from_slice(head.as_slice()))
    }

    /// Decodes a record.
    pub fn decode(record: &Record) -> Result<LeafRecord, Malformed> {
        LeafRecord::of_head(&record.head).filter(|_| record.body.is_empty()).ok_or(Malformed("leaf"))
    }

    fn of_head(mut head: &[u8]) -> Option<LeafRecord> {
        let head = &mut head;
        let [format @ (FORMAT | FORMAT_WITH_COUNTS), flags @ (0 | STALE)] = take_array(head)? else {
            return None;
        };
        let (from, to) = (take_varint(head)?, take_varint(head)?);
        let sum = Sum(u128::from_be_bytes(take_array(head)?));
        let counts = if format == FORMAT_WITH_COUNTS { Some(SlotCounts::take(head)?) } else { None };
        (head.is_empty() && from <= to).then_some(LeafRecord { from, to, sum, counts, stale: flags == STALE })
    }

    /// Combines this record with that of the preceding writes.
    fn after(self, older: LeafRecord) -> LeafRecord {
        let mut sum = older.sum;
        sum.join(self.sum);
        let stale = self.stale || older.stale || older.to != self.from;
        let (from, to) = (older.from.min(self.from), self.to.max(older.to));
        let counts = older.counts.zip(self.counts).filter(|_| !stale).map(|(older, newer)| older.and(newer));
        // Only a record of all writes can tell whether any conflict is left.
        let counts = counts.map(|counts| if from == 0 { counts.normalized() } else { counts });
        LeafRecord { from, to, sum, counts, stale }
    }
}

/// Like [`fold`], for two heads. Returns `None` if either is not a leaf's head.
pub(crate) fn fold_heads(newer: &[u8], older: &[u8]) -> Option<Bytes> {
    Some(LeafRecord::of_head(newer)?.after(LeafRecord::of_head(older)?).record().head)
}

/// Folds the stored fragments of a leaf into one record.
pub fn fold(fragments_newest_first: &[Record]) -> Result<Record, Malformed> {
    let mut fragments = fragments_newest_first.iter();
    let mut leaf = LeafRecord::decode(fragments.next().ok_or(Malformed("fold of nothing"))?)?;
    for older in fragments {
        leaf = leaf.after(LeafRecord::decode(older)?);
    }
    Ok(leaf.record())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrote(from: u64, sum: u128) -> Record {
        LeafRecord { from, to: from + 1, sum: Sum(sum), counts: None, stale: false }.record()
    }

    fn counted(from: u64, conflicts: i32, oldest_conflict_ms: u64) -> Record {
        let counts = SlotCounts { versions: conflicts, conflicts, oldest_conflict_ms, ..SlotCounts::NONE };
        LeafRecord { from, to: from + 1, counts: Some(counts), ..LeafRecord::default() }.record()
    }

    #[test]
    fn counts_add_up_and_the_time_is_cleared_with_the_last_conflict() {
        let all = [counted(3, -1, 0), counted(2, -1, 0), counted(1, 1, 90), counted(0, 1, 70)];
        assert_eq!(
            folded(&all[1..]).counts,
            folded(&[counted(0, 1, 70)]).counts,
            "the time is a lower bound"
        );
        for split in 1..4 {
            let parts = [fold(&all[..split]).unwrap(), fold(&all[split..]).unwrap()];
            assert_eq!(folded(&parts).counts, Some(SlotCounts::NONE));
        }
        for mixed in [[counted(1, 1, 70), wrote(0, 5)], [wrote(1, 5), counted(0, 1, 70)]] {
            assert_eq!(folded(&mixed), LeafRecord { to: 2, sum: Sum(5), ..LeafRecord::default() });
        }
    }

    #[test]
    fn the_head_of_a_huge_slot_is_small_and_comes_back() {
        let (most, value_bytes, oldest_conflict_ms) = (i32::MAX, 1 << 50, 1 << 44);
        let counts =
            SlotCounts { keys: most, versions: -most, conflicts: most, value_bytes, oldest_conflict_ms };
        let leaf = LeafRecord { from: 1 << 48, to: 1 << 48, sum: Sum(1), counts: Some(counts), stale: false };
        let Record { head, body } = leaf.record();
        assert!(head.len() <= 64, "storage eagerly folds only heads of up to 64 bytes: {}", head.len());
        for length in 0..=head.len() {
            let read = LeafRecord::decode(&Record { head: head.slice(..length), body: body.clone() });
            assert_eq!(read.ok(), (length == head.len()).then_some(leaf));
        }
    }

    fn folded(newest_first: &[Record]) -> LeafRecord {
        LeafRecord::decode(&fold(newest_first).unwrap()).unwrap()
    }

    #[test]
    fn writes_that_meet_add_up_whatever_part_is_folded_first() {
        let all = [wrote(4, 40), wrote(3, u128::MAX), wrote(2, 2), wrote(1, 1)];
        let at_once = folded(&all);
        assert_eq!(at_once, LeafRecord { from: 1, to: 5, sum: Sum(42), counts: None, stale: false });
        for split in 1..4 {
            let newer = fold(&all[..split]).unwrap();
            let older = fold(&all[split..]).unwrap();
            assert_eq!(folded(&[newer, older]), at_once);
        }
    }

    #[test]
    fn a_write_that_is_missing_or_there_twice_makes_the_leaf_stale() {
        let all = [wrote(4, 4), wrote(2, 2), wrote(1, 1)];
        assert!(folded(&all).stale);
        assert!(folded(&[fold(&all[..2]).unwrap(), wrote(1, 1)]).stale);
        assert!(folded(&[wrote(4, 4), fold(&all[1..]).unwrap()]).stale);
        assert!(folded(&[wrote(2, 2), wrote(2, 2), wrote(1, 1)]).stale);
        let marked = LeafRecord { from: 2, to: 3, stale: true, ..LeafRecord::default() }.record();
        assert!(folded(&[wrote(3, 3), marked, wrote(1, 1)]).stale);
    }

    #[test]
    fn what_is_no_leaf_is_refused() {
        let good = wrote(300, 7);
        assert_eq!(LeafRecord::decode(&good).unwrap().record(), good);
        for length in 0..good.head.len() {
            let short = Record { head: good.head.slice(..length), body: Bytes::new() };
            assert!(LeafRecord::decode(&short).is_err());
        }
        let body = Record { body: Bytes::from_static(b"x"), ..good };
        assert!(LeafRecord::decode(&body).is_err());
    }
}
