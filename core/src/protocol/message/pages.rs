//! The messages with which a scan reads pages of keys from replicas, and their encoding. Input is never
//! trusted.

use crate::base::id::OpId;
use crate::base::rows::Rows;
use crate::base::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, Bytes, BytesMut};

/// A scan message.
#[derive(Clone, Debug, PartialEq)]
pub enum Pages {
    /// Requests a page of a replica's records in a range.
    Request {
        /// The id that the reply echoes.
        op: OpId,
        /// The range.
        range: Range,
        /// Maximum number of records in the page.
        records_max: u32,
        /// The page ends with the record that exceeds this size.
        bytes_max: u32,
        /// Whether to include values.
        with_values: bool,
        /// Whether the replica may skip the slots in which it has no conflicts. Since protocol 6.
        only_conflicts: bool,
    },
    /// A page of records.
    Reply {
        /// The id of the request.
        op: OpId,
        /// Storage keys and their records, in the requested order. Values are included only if requested.
        records: Rows,
        /// The position up to which the page covers the range.
        upto: Bytes,
        /// False if the replica is being rebuilt, and may lack what its former disk held (R17).
        in_full: bool,
    },
    /// The replica cannot answer at present.
    Unable {
        /// The id of the request.
        op: OpId,
    },
}

/// A range of storage keys, and the direction in which to scan it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The lower bound, inclusive.
    pub from: Bytes,
    /// The upper bound, exclusive.
    pub to: Bytes,
    /// Whether to scan in descending order.
    pub backwards: bool,
}

impl Range {
    /// Returns whether the range contains no key.
    pub(crate) fn is_empty(&self) -> bool {
        self.from >= self.to
    }

    /// Returns whether a position is inside the range or on its bounds.
    pub(crate) fn reaches(&self, place: &Bytes) -> bool {
        *place >= self.from && *place <= self.to
    }

    /// Returns the position at which a scan of the range ends.
    pub(crate) fn end(&self) -> &Bytes {
        if self.backwards { &self.from } else { &self.to }
    }

    /// Returns the position at which a scan of the range starts.
    pub(crate) fn beginning(&self) -> &Bytes {
        if self.backwards { &self.to } else { &self.from }
    }

    /// Removes the part of the range before a position, in scan order. A position outside the range removes
    /// all of it or nothing.
    pub(crate) fn advance_to(&mut self, place: Bytes) {
        if self.backwards {
            self.to = place.clamp(self.from.clone(), self.to.clone());
        } else {
            self.from = place.clamp(self.from.clone(), self.to.clone());
        }
    }

    /// Returns the position that comes first in scan order.
    pub(crate) fn earlier<'a>(&self, one: &'a Bytes, other: &'a Bytes) -> &'a Bytes {
        if self.backwards { one.max(other) } else { one.min(other) }
    }
}

impl Pages {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            Pages::Request { op, range, records_max, bytes_max, with_values, only_conflicts } => {
                b.put_u8(1);
                b.put_u64(op.0);
                b.bytes(&range.from);
                b.bytes(&range.to);
                b.put_u8(
                    u8::from(range.backwards) | u8::from(*with_values) << 1 | u8::from(*only_conflicts) << 2,
                );
                b.varint(u64::from(*records_max));
                b.varint(u64::from(*bytes_max));
            }
            Pages::Reply { op, records, upto, in_full } => {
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
                if flags > 7 {
                    return Err(Malformed("page flags"));
                }
                Pages::Request {
                    op,
                    range: Range { from, to, backwards: flags & 1 != 0 },
                    records_max: number(r, "records")?,
                    bytes_max: number(r, "bytes")?,
                    with_values: flags & 2 != 0,
                    only_conflicts: flags & 4 != 0,
                }
            }
            2 | 3 => {
                let upto = r.bytes("upto")?;
                let records = Rows::read(r)?;
                Pages::Reply { op, records, upto, in_full: kind == 2 }
            }
            4 => Pages::Unable { op },
            _ => return Err(Malformed("pages")),
        })
    }

    /// Returns the approximate encoded size.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Pages::Reply { records, .. } => records.size_bytes(),
            Pages::Request { .. } | Pages::Unable { .. } => 64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::record::Record;

    #[test]
    fn pages_come_back_and_truncated_ones_are_refused() {
        let (key, head) = (Bytes::from_static(b"key"), Bytes::from_static(b"head"));
        let held = |in_full| Pages::Reply {
            op: OpId(2),
            records: Rows::from_iter([
                (key.clone(), Record { head: head.clone(), body: Bytes::from_static(b"value") }),
                (key.clone(), Record::of_head(head.clone())),
            ]),
            upto: key.clone(),
            in_full,
        };
        let wanted = |backwards, with_values| Pages::Request {
            op: OpId(1),
            range: Range { from: head.clone(), to: key.clone(), backwards },
            records_max: 7,
            bytes_max: 1_000,
            with_values,
            only_conflicts: !with_values,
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
