//! A leaf of a keyspace's tree: one number for all keys of a slot, and its bytes on disk.
//!
//! ```text
//!   share of a key   BLAKE3(digest of its causality │ key)[..16], as a number; a key never written: 0
//!   leaf             the sum of its keys' shares, wrapping
//!   record           head: format 1 │ flags │ from │ to │ sum (16)        body: none
//!                    or   format 2 │ the same │ tally
//! ```
//!
//! Sums are additive: a write adds (new share − old share) and reads nothing, and the sum over any set
//! of slots stands for all keys in them. Writes of a leaf are numbered: a record says that it holds the
//! writes `from..to`. Records fold by adding where they meet; a write that failed between two that did not leaves
//! a gap, and a leaf with a gap is *stale*: its sum is not known until its keys are read. A [`Tally`] rides beside the sum,
//! and is not known where one of the records has none.
//!
//! In: states, records. Out: sums, records. Absent: when a leaf is written or read; see `upkeep`.

mod tally;

pub use tally::Tally;

use crate::record::Record;
use crate::version::{Digest, KeyState};
use crate::wire::{Fields, Malformed, VARINT_BYTES_MAX, take_array, take_varint};
use bytes::Bytes;

const FORMAT: u8 = 1;
/// With a tally. The earlier release does not read it.
const FORMAT_TALLIED: u8 = 2;
const STALE: u8 = 1;
/// Format, flags, the sum, and seven numbers.
const HEAD_BYTES_MAX: usize = 2 + 16 + 7 * VARINT_BYTES_MAX;

/// What one key adds to its leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    hash: u128,
    tally: Tally,
    /// The leaf may have counted bytes of the key that are gone since.
    has_let_go: bool,
}

impl Share {
    /// Of a key that was never written, or is no more.
    pub const NONE: Share = Share { hash: 0, tally: Tally::NONE, has_let_go: false };

    /// Of a key whose state has this digest and this tally.
    pub fn new(key: &[u8], digest: Digest, tally: Tally) -> Share {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&digest.0);
        hasher.update(key);
        let mut first = [0; 16];
        first.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        Share { hash: u128::from_be_bytes(first), tally, has_let_go: false }
    }

    /// Of a key in this state, whose record has a body of so many bytes.
    pub fn of(key: &[u8], state: &KeyState, value_bytes: usize) -> Share {
        if state.is_empty() {
            return Share::NONE;
        }
        let share = Share::new(key, state.digest(), Tally::of(state, value_bytes));
        Share { has_let_go: tally::has_let_go(state), ..share }
    }
}

/// A sum of shares: of a leaf, of many leaves, or the difference that a write makes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum(pub u128);

impl Sum {
    /// Also all of these.
    pub fn join(&mut self, other: Sum) {
        self.0 = self.0.wrapping_add(other.0);
    }

    /// What this has more than another.
    pub fn without(self, other: Sum) -> Sum {
        Sum(self.0.wrapping_sub(other.0))
    }
}

/// What some keys of one slot add up to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    /// For replicas that compare.
    pub sum: Sum,
    /// For somebody who counts.
    pub tally: Tally,
}

impl Total {
    /// Also this key.
    pub fn add(&mut self, share: Share) {
        self.join(Total::from(share));
    }

    /// Also all of these.
    pub fn join(&mut self, other: Total) {
        self.sum.join(other.sum);
        self.tally = self.tally.and(other.tally);
    }
}

impl From<Share> for Total {
    fn from(share: Share) -> Total {
        Total { sum: Sum(share.hash), tally: share.tally }
    }
}

/// The difference that a write makes to the leaf of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// To its sum.
    pub sum: Sum,
    /// To its tally; None: nobody knows.
    pub tally: Option<Tally>,
}

impl Change {
    /// Of a write that takes a key from `old` to `new`.
    pub fn between(old: Share, new: Share) -> Change {
        let tally = (!old.has_let_go).then(|| new.tally.without(old.tally));
        Change { sum: Sum(new.hash.wrapping_sub(old.hash)), tally }
    }
}

/// What the disk knows of a leaf, or of some of its writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeafRecord {
    /// The first write in it, and the first after it.
    pub from: u64,
    /// See `from`.
    pub to: u64,
    /// What they add.
    pub sum: Sum,
    /// What they add to the counts; None: that is not known.
    pub tally: Option<Tally>,
    /// The sum is not known.
    pub stale: bool,
}

impl LeafRecord {
    /// Its record.
    pub fn record(&self) -> Record {
        let mut head = Fields::<HEAD_BYTES_MAX>::new();
        head.slice(&[
            if self.tally.is_some() { FORMAT_TALLIED } else { FORMAT },
            if self.stale { STALE } else { 0 },
        ]);
        head.varint(self.from);
        head.varint(self.to);
        head.slice(&self.sum.0.to_be_bytes());
        self.tally.iter().for_each(|tally| tally.put(&mut head));
        Record { head: Bytes::copy_from_slice(head.as_slice()), body: Bytes::new() }
    }

    /// What a record says.
    pub fn decode(record: &Record) -> Result<LeafRecord, Malformed> {
        LeafRecord::of_head(&record.head).filter(|_| record.body.is_empty()).ok_or(Malformed("leaf"))
    }

    fn of_head(mut head: &[u8]) -> Option<LeafRecord> {
        let head = &mut head;
        let [format @ (FORMAT | FORMAT_TALLIED), flags @ (0 | STALE)] = take_array(head)? else {
            return None;
        };
        let (from, to) = (take_varint(head)?, take_varint(head)?);
        let sum = Sum(u128::from_be_bytes(take_array(head)?));
        let tally = if format == FORMAT_TALLIED { Some(Tally::take(head)?) } else { None };
        (head.is_empty() && from <= to).then_some(LeafRecord { from, to, sum, tally, stale: flags == STALE })
    }

    /// This and the writes before it.
    fn after(self, older: LeafRecord) -> LeafRecord {
        let mut sum = older.sum;
        sum.join(self.sum);
        let stale = self.stale || older.stale || older.to != self.from;
        let (from, to) = (older.from.min(self.from), self.to.max(older.to));
        let tally = older.tally.zip(self.tally).filter(|_| !stale).map(|(older, newer)| older.and(newer));
        // Only a record of all writes knows whether any conflict is left.
        let tally = tally.map(|tally| if from == 0 { tally.tidied() } else { tally });
        LeafRecord { from, to, sum, tally, stale }
    }
}

/// The head that [`fold`] makes of two; None: one is no leaf's.
pub(crate) fn fold_heads(newer: &[u8], older: &[u8]) -> Option<Bytes> {
    Some(LeafRecord::of_head(newer)?.after(LeafRecord::of_head(older)?).record().head)
}

/// How storage folds the records of a leaf.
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
        LeafRecord { from, to: from + 1, sum: Sum(sum), tally: None, stale: false }.record()
    }

    fn counted(from: u64, conflicts: i32, oldest_conflict_ms: u64) -> Record {
        let tally = Tally { versions: conflicts, conflicts, oldest_conflict_ms, ..Tally::NONE };
        LeafRecord { from, to: from + 1, tally: Some(tally), ..LeafRecord::default() }.record()
    }

    #[test]
    fn tallies_add_up_and_the_time_goes_with_the_last_conflict() {
        let all = [counted(3, -1, 0), counted(2, -1, 0), counted(1, 1, 90), counted(0, 1, 70)];
        assert_eq!(folded(&all[1..]).tally, folded(&[counted(0, 1, 70)]).tally, "not later than");
        for cut in 1..4 {
            let parts = [fold(&all[..cut]).unwrap(), fold(&all[cut..]).unwrap()];
            assert_eq!(folded(&parts).tally, Some(Tally::NONE));
        }
        for mixed in [[counted(1, 1, 70), wrote(0, 5)], [wrote(1, 5), counted(0, 1, 70)]] {
            assert_eq!(folded(&mixed), LeafRecord { to: 2, sum: Sum(5), ..LeafRecord::default() });
        }
    }

    #[test]
    fn the_head_of_a_huge_slot_is_small_and_comes_back() {
        let (most, value_bytes, oldest_conflict_ms) = (i32::MAX, 1 << 50, 1 << 44);
        let tally = Tally { keys: most, versions: -most, conflicts: most, value_bytes, oldest_conflict_ms };
        let leaf = LeafRecord { from: 1 << 48, to: 1 << 48, sum: Sum(1), tally: Some(tally), stale: false };
        let Record { head, body } = leaf.record();
        assert!(head.len() <= 64, "storage folds no longer heads at once: {}", head.len());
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
        assert_eq!(at_once, LeafRecord { from: 1, to: 5, sum: Sum(42), tally: None, stale: false });
        for cut in 1..4 {
            let newer = fold(&all[..cut]).unwrap();
            let older = fold(&all[cut..]).unwrap();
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
