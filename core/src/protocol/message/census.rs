//! The messages with which a node asks a replica to count the keys of a range, and their encoding.
//!
//! `anti_entropy` does the counting, and `census` chooses the replicas. Input is never trusted.

use crate::base::id::{Millis, OpId};
use crate::base::ring::Slot;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::leaf::SlotCounts;
use crate::model::request::{Counts, KEY_BYTES_MAX};
use bytes::{BufMut, Bytes, BytesMut};

/// Maximum length of a range bound: a partition key and a sort key, with their prefix and separator.
const BOUND_BYTES_MAX: usize = 4 * KEY_BYTES_MAX;
/// The maximum number of runs of slots that are requested at once.
pub(crate) const RUNS_MAX: usize = 4_096;

/// A request for the counts of a range of keys.
#[derive(Clone, Debug, PartialEq)]
pub struct CountRequest {
    /// The id that the reply echoes.
    pub op: OpId,
    /// The first storage key, inclusive.
    pub from: Bytes,
    /// The end of the range, exclusive.
    pub to: Bytes,
    /// Whether the range may cover nearly all of its slot, so that subtracting from the slot's counts is
    /// worth trying.
    pub may_subtract: bool,
    /// The first and last slots of ascending runs within the range. If there are any, only they are counted,
    /// and the reply is [`CountReply::Runs`].
    pub runs: Vec<(Slot, Slot)>,
}

/// The reply to a [`CountRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum CountReply {
    /// The counts of the range, or of its beginning.
    Upto {
        /// The id of the request.
        op: OpId,
        /// The storage key up to which the range was counted.
        upto: Bytes,
        /// The approximate counts.
        counts: Counts,
    },
    /// The counts of the requested runs.
    Runs {
        /// The id of the request.
        op: OpId,
        /// For each run, its counts, or `None` if the replica would have to read it.
        counts: Vec<Option<Counts>>,
    },
    /// The replica cannot count at present.
    Unable {
        /// The id of the request.
        op: OpId,
        /// Whether the replica is being rebuilt, and may lack what its former disk held (R17).
        is_rebuilding: bool,
    },
}

impl CountRequest {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.put_u64(self.op.0);
        b.bytes(&self.from);
        b.bytes(&self.to);
        b.put_u8(u8::from(self.may_subtract) | u8::from(!self.runs.is_empty()) << 1);
        if !self.runs.is_empty() {
            b.varint(self.runs.len() as u64);
            for (first, last) in &self.runs {
                b.put_u16(first.0);
                b.put_u16(last.0);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<CountRequest, Malformed> {
        let op = OpId(r.u64("op")?);
        let (from, to, flags) = (read_bound(r)?, read_bound(r)?, r.u8("count flags")?);
        let runs = match flags {
            0 | 1 => Vec::new(),
            2 | 3 => read_runs(r)?,
            _ => return Err(Malformed("count flags")),
        };
        Ok(CountRequest { op, from, to, may_subtract: flags & 1 != 0, runs })
    }
}

impl CountReply {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            CountReply::Upto { op, upto, counts } => {
                b.put_u8(1);
                b.put_u64(op.0);
                b.bytes(upto);
                counts.put(b);
            }
            CountReply::Unable { op, is_rebuilding } => {
                b.put_u8(2);
                b.put_u64(op.0);
                b.put_u8(u8::from(*is_rebuilding));
            }
            CountReply::Runs { op, counts } => {
                b.put_u8(3);
                b.put_u64(op.0);
                b.varint(counts.len() as u64);
                for counts in counts {
                    b.put_u8(u8::from(counts.is_some()));
                    if let Some(counts) = counts {
                        counts.put(b);
                    }
                }
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<CountReply, Malformed> {
        let (kind, op) = (r.u8("counted")?, OpId(r.u64("op")?));
        match kind {
            1 => Ok(CountReply::Upto { op, upto: read_bound(r)?, counts: Counts::read(r)? }),
            2 => Ok(CountReply::Unable { op, is_rebuilding: r.flag("rebuilding")? }),
            3 => {
                let mut counts = Vec::new();
                for _ in 0..read_run_count(r)? {
                    counts.push(if r.flag("known")? { Some(Counts::read(r)?) } else { None });
                }
                Ok(CountReply::Runs { op, counts })
            }
            _ => Err(Malformed("counted")),
        }
    }
}

fn read_run_count(r: &mut Reader) -> Result<usize, Malformed> {
    let count = r.count(1, "runs")?;
    if (1..=RUNS_MAX).contains(&count) { Ok(count) } else { Err(Malformed("runs")) }
}

/// Reads runs that do not overlap, so that a request costs at most one pass over the slots.
fn read_runs(r: &mut Reader) -> Result<Vec<(Slot, Slot)>, Malformed> {
    let mut runs: Vec<(Slot, Slot)> = Vec::new();
    for _ in 0..read_run_count(r)? {
        let first = Slot(u16::from_be_bytes(r.array("slot")?));
        let last = Slot(u16::from_be_bytes(r.array("slot")?));
        if first > last || runs.last().is_some_and(|(_, before)| *before >= first) {
            return Err(Malformed("runs"));
        }
        runs.push((first, last));
    }
    Ok(runs)
}

fn read_bound(r: &mut Reader) -> Result<Bytes, Malformed> {
    Some(r.bytes("place")?).filter(|place| place.len() <= BOUND_BYTES_MAX).ok_or(Malformed("place"))
}

impl Counts {
    /// Adds other counts. It saturates, so a peer's numbers cannot cause an overflow.
    pub(crate) fn join(&mut self, other: Counts) {
        self.keys = self.keys.saturating_add(other.keys);
        self.versions = self.versions.saturating_add(other.versions);
        self.value_bytes = self.value_bytes.saturating_add(other.value_bytes);
        self.conflicts = self.conflicts.saturating_add(other.conflicts);
        self.oldest_conflict = self.oldest_conflict.into_iter().chain(other.oldest_conflict).min();
        self.is_approximate |= other.is_approximate;
    }

    /// Converts a slot's counts. Negative numbers, which a subtraction during concurrent writes can leave,
    /// become 0.
    pub(crate) fn from_slot_counts(slot_counts: SlotCounts) -> Counts {
        let SlotCounts { keys, versions, conflicts, value_bytes, oldest_conflict_ms } =
            slot_counts.normalized();
        let whole = |number: i64| u64::try_from(number).unwrap_or(0);
        Counts {
            keys: whole(keys.into()),
            versions: whole(versions.into()),
            value_bytes: whole(value_bytes),
            conflicts: whole(conflicts.into()),
            oldest_conflict: (oldest_conflict_ms > 0).then_some(Millis(oldest_conflict_ms)),
            is_approximate: true,
        }
    }

    pub(super) fn put(&self, b: &mut BytesMut) {
        let oldest = self.oldest_conflict.map_or(0, |at| at.0.saturating_add(1));
        for number in [self.keys, self.versions, self.value_bytes, self.conflicts, oldest] {
            b.varint(number);
        }
        b.put_u8(u8::from(self.is_approximate));
    }

    pub(super) fn read(r: &mut Reader) -> Result<Counts, Malformed> {
        Ok(Counts {
            keys: r.varint("keys")?,
            versions: r.varint("versions")?,
            value_bytes: r.varint("value bytes")?,
            conflicts: r.varint("conflicts")?,
            oldest_conflict: r.varint("oldest conflict")?.checked_sub(1).map(Millis),
            is_approximate: r.flag("approximate")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ring::PlanVersion;
    use crate::protocol::message::Message;

    #[test]
    fn questions_and_answers_come_back_and_truncated_ones_are_refused() {
        let (plan, op, place) = (PlanVersion::FIRST, OpId(7), Bytes::from_static(b"place"));
        let slot_counts =
            SlotCounts { keys: 1, versions: 3, conflicts: 1, value_bytes: 900, oldest_conflict_ms: 5 };
        let wanted = |to| CountRequest { op, from: place.clone(), to, may_subtract: true, runs: Vec::new() };
        let of_runs = |runs| Message::Count(plan, CountRequest { runs, ..wanted(place.clone()) });
        for message in [
            Message::Count(plan, wanted(place.clone())),
            Message::Counted(
                plan,
                CountReply::Upto { op, upto: place.clone(), counts: Counts::from_slot_counts(slot_counts) },
            ),
            Message::Counted(plan, CountReply::Unable { op, is_rebuilding: true }),
            of_runs(vec![(Slot(1), Slot(1)), (Slot(2), Slot(u16::MAX))]),
            Message::Counted(plan, CountReply::Runs { op, counts: vec![None, Some(Counts::default())] }),
        ] {
            let bytes = message.encode();
            assert_eq!(Message::decode(bytes.clone()), Ok(message));
            assert!((0..bytes.len()).all(|length| Message::decode(bytes.slice(..length)).is_err()));
        }
        for runs in [vec![(Slot(2), Slot(1))], vec![(Slot(1), Slot(2)), (Slot(2), Slot(3))]] {
            assert_eq!(Message::decode(of_runs(runs).encode()), Err(Malformed("runs")));
        }
        let long = Message::Count(plan, wanted(vec![1; BOUND_BYTES_MAX + 1].into()));
        assert_eq!(Message::decode(long.encode()), Err(Malformed("place")));
    }
}
