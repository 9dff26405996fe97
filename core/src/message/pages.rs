//! What replicas say to one another of the keys in a range, and its bytes.
//!
//! In: bytes of a peer, never trusted. Out: messages. Absent: what the records come to.

use crate::id::OpId;
use crate::rows::Rows;
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, Bytes, BytesMut};

/// One message.
#[derive(Clone, Debug, PartialEq)]
pub enum Pages {
    /// What do you hold of this range?
    Wanted {
        /// To match the answer.
        op: OpId,
        /// The range.
        range: Range,
        /// So many records at once, at most.
        records_max: u32,
        /// A page ends with the record that passes these.
        bytes_max: u32,
        /// With their values.
        with_values: bool,
    },
    /// This.
    Held {
        /// Of the question.
        op: OpId,
        /// Storage keys, in the order that was asked for, with their records; without values unless they were wanted.
        records: Rows,
        /// All of the range as far as this place is told.
        upto: Bytes,
        /// False: it may lack what it held before its disk was replaced (R17).
        in_full: bool,
    },
    /// It cannot say now.
    Unable {
        /// Of the question.
        op: OpId,
    },
}

/// A range of storage keys, and the end at which to begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The first one, inclusive.
    pub from: Bytes,
    /// The last one, exclusive.
    pub to: Bytes,
    /// From the last to the first.
    pub backwards: bool,
}

impl Range {
    /// Whether nothing can be in it.
    pub(crate) fn is_empty(&self) -> bool {
        self.from >= self.to
    }

    /// Whether a place is in it, or at its end.
    pub(crate) fn reaches(&self, place: &Bytes) -> bool {
        *place >= self.from && *place <= self.to
    }

    /// Where whoever has been through all of it is.
    pub(crate) fn end(&self) -> &Bytes {
        if self.backwards { &self.from } else { &self.to }
    }

    /// Where whoever has seen nothing of it is.
    pub(crate) fn beginning(&self) -> &Bytes {
        if self.backwards { &self.to } else { &self.from }
    }

    /// Without what lies before a place; one outside leaves nothing, or all.
    pub(crate) fn go_to(&mut self, place: Bytes) {
        if self.backwards {
            self.to = place.clamp(self.from.clone(), self.to.clone());
        } else {
            self.from = place.clamp(self.from.clone(), self.to.clone());
        }
    }

    /// Which of two places is nearer to the beginning.
    pub(crate) fn earlier<'a>(&self, one: &'a Bytes, other: &'a Bytes) -> &'a Bytes {
        if self.backwards { one.max(other) } else { one.min(other) }
    }
}

impl Pages {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            Pages::Wanted { op, range, records_max, bytes_max, with_values } => {
                b.put_u8(1);
                b.put_u64(op.0);
                b.bytes(&range.from);
                b.bytes(&range.to);
                b.put_u8(u8::from(range.backwards) | u8::from(*with_values) << 1);
                b.varint(u64::from(*records_max));
                b.varint(u64::from(*bytes_max));
            }
            Pages::Held { op, records, upto, in_full } => {
                b.put_u8(if *in_full { 2 } else { 3 });
                b.put_u64(op.0);
                b.bytes(upto);
                records.put(b);
            }
            Pages::Unable { op } => {
                b.put_u8(4);
                b.put_u64(op.0);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Pages, Malformed> {
        let kind = r.u8("pages")?;
        let op = OpId(r.u64("op")?);
        let number = |r: &mut Reader, what| u32::try_from(r.varint(what)?).map_err(|_| Malformed(what));
        Ok(match kind {
            1 => {
                let (from, to) = (r.bytes("from")?, r.bytes("to")?);
                let flags = r.u8("page flags")?;
                if flags > 3 {
                    return Err(Malformed("page flags"));
                }
                Pages::Wanted {
                    op,
                    range: Range { from, to, backwards: flags & 1 != 0 },
                    records_max: number(r, "records")?,
                    bytes_max: number(r, "bytes")?,
                    with_values: flags & 2 != 0,
                }
            }
            2 | 3 => {
                let upto = r.bytes("upto")?;
                let records = Rows::read(r)?;
                Pages::Held { op, records, upto, in_full: kind == 2 }
            }
            4 => Pages::Unable { op },
            _ => return Err(Malformed("pages")),
        })
    }

    /// About how many bytes it takes.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Pages::Held { records, .. } => records.size_bytes(),
            Pages::Wanted { .. } | Pages::Unable { .. } => 64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Record;

    #[test]
    fn pages_come_back_and_truncated_ones_are_refused() {
        let (key, head) = (Bytes::from_static(b"key"), Bytes::from_static(b"head"));
        let held = |in_full| Pages::Held {
            op: OpId(2),
            records: Rows::from_iter([
                (key.clone(), Record { head: head.clone(), body: Bytes::from_static(b"value") }),
                (key.clone(), Record { head: head.clone(), body: Bytes::new() }),
            ]),
            upto: key.clone(),
            in_full,
        };
        let wanted = |backwards, with_values| Pages::Wanted {
            op: OpId(1),
            range: Range { from: head.clone(), to: key.clone(), backwards },
            records_max: 7,
            bytes_max: 1_000,
            with_values,
        };
        let all = [
            wanted(true, false),
            wanted(false, true),
            held(true),
            held(false),
            Pages::Unable { op: OpId(3) },
        ];
        for message in all {
            let mut b = BytesMut::new();
            message.put(&mut b);
            let bytes = b.freeze();
            assert_eq!(Pages::read(&mut Reader::new(bytes.clone())), Ok(message));
            for length in 0..bytes.len() {
                assert!(Pages::read(&mut Reader::new(bytes.slice(..length))).is_err());
            }
        }
    }
}
