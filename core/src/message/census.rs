//! What a node asks one replica about the counts of a range, and its bytes.
//!
//! In: bytes of a peer, never trusted. Out: messages. Absent: how a replica counts (`anti_entropy::counting`), and who is asked (`census`).

use crate::id::{Millis, OpId};
use crate::leaf::Tally;
use crate::request::{Counts, KEY_BYTES_MAX};
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, Bytes, BytesMut};

/// No bound of a range is longer: a partition key, a sort key, and what stands before and between them.
const PLACE_BYTES_MAX: usize = 4 * KEY_BYTES_MAX;

/// The question: what do your keys of this range come to?
#[derive(Clone, Debug, PartialEq)]
pub struct CountWanted {
    /// To match the answer.
    pub op: OpId,
    /// The first storage key, inclusive.
    pub from: Bytes,
    /// The last one, exclusive.
    pub to: Bytes,
    /// It is worth trying whether the range is nearly all of its slot.
    pub may_subtract: bool,
}

/// The answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Counted {
    /// They come to this.
    Upto {
        /// Of the question.
        op: OpId,
        /// The range was counted as far as this place.
        upto: Bytes,
        /// Approximate.
        counts: Counts,
    },
    /// The replica cannot say now.
    Unable {
        /// Of the question.
        op: OpId,
        /// It may lack what it held before its disk was replaced (R17).
        is_refilling: bool,
    },
}

impl CountWanted {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.put_u64(self.op.0);
        b.bytes(&self.from);
        b.bytes(&self.to);
        b.put_u8(u8::from(self.may_subtract));
    }

    pub(crate) fn read(r: &mut Reader) -> Result<CountWanted, Malformed> {
        let op = OpId(r.u64("op")?);
        Ok(CountWanted { op, from: read_place(r)?, to: read_place(r)?, may_subtract: r.flag("subtract")? })
    }
}

impl Counted {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            Counted::Upto { op, upto, counts } => {
                b.put_u8(1);
                b.put_u64(op.0);
                b.bytes(upto);
                counts.put(b);
            }
            Counted::Unable { op, is_refilling } => {
                b.put_u8(2);
                b.put_u64(op.0);
                b.put_u8(u8::from(*is_refilling));
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Counted, Malformed> {
        let (kind, op) = (r.u8("counted")?, OpId(r.u64("op")?));
        match kind {
            1 => Ok(Counted::Upto { op, upto: read_place(r)?, counts: Counts::read(r)? }),
            2 => Ok(Counted::Unable { op, is_refilling: r.flag("refilling")? }),
            _ => Err(Malformed("counted")),
        }
    }
}

fn read_place(r: &mut Reader) -> Result<Bytes, Malformed> {
    Some(r.bytes("place")?).filter(|place| place.len() <= PLACE_BYTES_MAX).ok_or(Malformed("place"))
}

impl Counts {
    /// Also these. No numbers of a peer make it overflow.
    pub(crate) fn join(&mut self, other: Counts) {
        self.keys = self.keys.saturating_add(other.keys);
        self.versions = self.versions.saturating_add(other.versions);
        self.value_bytes = self.value_bytes.saturating_add(other.value_bytes);
        self.conflicts = self.conflicts.saturating_add(other.conflicts);
        self.oldest_conflict = self.oldest_conflict.into_iter().chain(other.oldest_conflict).min();
        self.is_approximate |= other.is_approximate;
    }

    /// What a tally of keys says. A subtraction beside writes may have left less than nothing.
    pub(crate) fn of_tally(tally: Tally) -> Counts {
        let Tally { keys, versions, conflicts, value_bytes, oldest_conflict_ms } = tally.tidied();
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
    use crate::message::Message;
    use crate::ring::PlanVersion;

    #[test]
    fn questions_and_answers_come_back_and_truncated_ones_are_refused() {
        let (plan, op, place) = (PlanVersion::FIRST, OpId(7), Bytes::from_static(b"place"));
        let tally = Tally { keys: 1, versions: 3, conflicts: 1, value_bytes: 900, oldest_conflict_ms: 5 };
        let wanted = |to| CountWanted { op, from: place.clone(), to, may_subtract: true };
        for message in [
            Message::Count(plan, wanted(place.clone())),
            Message::Counted(
                plan,
                Counted::Upto { op, upto: place.clone(), counts: Counts::of_tally(tally) },
            ),
            Message::Counted(plan, Counted::Unable { op, is_refilling: true }),
        ] {
            let bytes = message.encode();
            assert_eq!(Message::decode(bytes.clone()), Ok(message));
            assert!((0..bytes.len()).all(|length| Message::decode(bytes.slice(..length)).is_err()));
        }
        let long = Message::Count(plan, wanted(vec![1; PLACE_BYTES_MAX + 1].into()));
        assert_eq!(Message::decode(long.encode()), Err(Malformed("place")));
    }
}
