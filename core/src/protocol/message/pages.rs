//! The messages with which a scan reads pages of keys from replicas, and their encoding. Input is never
//! trusted.

use crate::base::id::{Millis, OpId};
use crate::base::rows::Rows;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::Digest;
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
        /// Whether the replica may skip the slots in which it has no conflicts.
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
    /// Asks how far a range has only deleted and expired keys.
    Skip {
        /// The id that the reply echoes.
        op: OpId,
        /// The range.
        range: Range,
        /// How to read it.
        skip: Skip,
    },
    /// The reply to [`Pages::Skip`].
    Skipped {
        /// The id of the request.
        op: OpId,
        /// A summary of the keys before `upto`.
        stretch: Stretch,
        /// The position up to which the replica has only deleted and expired keys.
        upto: Bytes,
        /// As in [`Pages::Reply`].
        in_full: bool,
    },
    /// Requests a node's next records, in whichever slots it holds them.
    ReadAhead(AheadRequest),
    /// The reply to [`Pages::ReadAhead`]. A node that cannot answer for all of its slots sends none.
    Ahead(AheadReply),
}

/// A request for the first records of a range that spans the slots of many nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct AheadRequest {
    /// The id that the reply echoes.
    pub op: OpId,
    /// The lower bound, inclusive.
    pub from: Bytes,
    /// The upper bound, exclusive.
    pub to: Bytes,
    /// The maximum number of heads to read.
    pub records_max: u32,
    /// The page of heads ends with the one that exceeds this size.
    pub heads_bytes_max: u32,
    /// The room for records with their values. If not even the first one fits, the reply has only heads.
    pub values_bytes_max: u32,
}

/// All records of a node from the beginning of the requested range up to a position.
#[derive(Clone, Debug, PartialEq)]
pub struct AheadReply {
    /// The id of the request.
    pub op: OpId,
    /// Storage keys and their records, in ascending order.
    pub records: Rows,
    /// The position up to which the records cover the range.
    pub upto: Bytes,
    /// Whether the records include their values.
    pub has_values: bool,
}

/// How a replica skips deleted and expired keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skip {
    /// The maximum number of records to read.
    pub records_max: u32,
    /// The wall-clock time against which expiry is evaluated.
    pub wall: Millis,
    /// Whether to compute [`Stretch::digest`].
    pub with_digest: bool,
}

/// Consecutive deleted and expired keys of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The number of keys.
    pub keys: u32,
    /// Whether the replica stopped at a key that it cannot skip.
    pub has_ended: bool,
    /// The digest of the keys and their states if it was requested, and otherwise that of no keys.
    pub digest: Digest,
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
            Pages::Skip { op, range, skip } => {
                b.put_u8(5);
                b.put_u64(op.0);
                b.bytes(&range.from);
                b.bytes(&range.to);
                b.put_u8(u8::from(range.backwards));
                b.varint(u64::from(skip.records_max));
                b.varint(skip.wall.0);
                b.put_u8(u8::from(skip.with_digest));
            }
            Pages::Skipped { op, stretch, upto, in_full } => {
                b.put_u8(6);
                b.put_u64(op.0);
                b.varint(u64::from(stretch.keys));
                b.put_u8(u8::from(stretch.has_ended));
                b.put_slice(&stretch.digest.0);
                b.bytes(upto);
                b.put_u8(u8::from(*in_full));
            }
            Pages::ReadAhead(request) => {
                b.put_u8(7);
                b.put_u64(request.op.0);
                b.bytes(&request.from);
                b.bytes(&request.to);
                b.varint(u64::from(request.records_max));
                b.varint(u64::from(request.heads_bytes_max));
                b.varint(u64::from(request.values_bytes_max));
            }
            Pages::Ahead(reply) => {
                b.put_u8(8);
                b.put_u64(reply.op.0);
                reply.records.put(b);
                b.bytes(&reply.upto);
                b.put_u8(u8::from(reply.has_values));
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
            5 => Pages::Skip {
                op,
                range: Range { from: r.bytes("from")?, to: r.bytes("to")?, backwards: r.flag("backwards")? },
                skip: Skip {
                    records_max: number(r, "records")?,
                    wall: Millis(r.varint("wall")?),
                    with_digest: r.flag("with digest")?,
                },
            },
            6 => Pages::Skipped {
                op,
                stretch: Stretch {
                    keys: number(r, "keys")?,
                    has_ended: r.flag("has ended")?,
                    digest: Digest(r.array("digest")?),
                },
                upto: r.bytes("upto")?,
                in_full: r.flag("in full")?,
            },
            7 => Pages::ReadAhead(AheadRequest {
                op,
                from: r.bytes("from")?,
                to: r.bytes("to")?,
                records_max: number(r, "records")?,
                heads_bytes_max: number(r, "bytes of heads")?,
                values_bytes_max: number(r, "bytes of values")?,
            }),
            8 => Pages::Ahead(AheadReply {
                op,
                records: Rows::read(r)?,
                upto: r.bytes("upto")?,
                has_values: r.flag("has values")?,
            }),
            _ => return Err(Malformed("pages")),
        })
    }

    /// Returns the approximate encoded size.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Pages::Reply { records, .. } | Pages::Ahead(AheadReply { records, .. }) => records.size_bytes(),
            Pages::Request { .. }
            | Pages::Unable { .. }
            | Pages::Skip { .. }
            | Pages::Skipped { .. }
            | Pages::ReadAhead(_) => 64,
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
            Pages::Skip {
                op: OpId(4),
                range: Range { from: head.clone(), to: key.clone(), backwards: false },
                skip: Skip { records_max: 512, wall: Millis(1_000), with_digest: true },
            },
            Pages::Skipped {
                op: OpId(4),
                stretch: Stretch { keys: 300, has_ended: true, digest: Digest([7; 16]) },
                upto: key.clone(),
                in_full: false,
            },
            Pages::ReadAhead(AheadRequest {
                op: OpId(5),
                from: head.clone(),
                to: key.clone(),
                records_max: 7,
                heads_bytes_max: 500,
                values_bytes_max: 1_000,
            }),
            Pages::Ahead(AheadReply {
                op: OpId(5),
                records: Rows::from_iter([(key.clone(), Record::of_head(head.clone()))]),
                upto: key.clone(),
                has_values: true,
            }),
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
