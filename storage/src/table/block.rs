//! The encoding of a data block: sorted groups (a key and its fragments), found by binary search.
//!
//! Keys are stored without prefix compression, because zstd compresses shared prefixes well and whole keys
//! can be compared in place. `format` adds compression and checksums.

use std::sync::Arc;

use bytes::Bytes;

use super::format::ValueFrame;
use super::index::{Positions, put_starts};
use super::reader::Table;
use crate::encoding::{Reader, put_slice, put_varint};
use crate::fragment::{Body, Fragment, Fragments, Kind, Value};
use crate::limits::BODY_BYTES_MAX;
use crate::loan::Loan;

const ZSTD_BIT: u8 = 0x10;
const SEPARATE_BIT: u8 = 0x20;
const VALUE_FILE_BIT: u8 = 0x40;
const KIND_BITS: u8 = 0x0f;
/// Upper bound on the capacity with which a block's buffer starts.
const RESERVED_BYTES_MAX: usize = 16 << 10;

/// A body to add to a block: inline, or a pointer to a separately stored value.
pub(crate) enum BlockBody<'a> {
    Inline(&'a Body),
    Separate(ValueFrame),
}

#[derive(Default)]
pub(crate) struct BlockBuilder {
    groups: Vec<u8>,
    starts: Vec<u32>,
}

impl BlockBuilder {
    pub(crate) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Returns the uncompressed size so far.
    pub(crate) fn len(&self) -> usize {
        self.groups.len() + self.starts.len() * 4 + 4
    }

    pub(crate) fn begin_group(&mut self, key: &[u8], fragments: usize) {
        self.starts.push(self.groups.len() as u32);
        put_slice(&mut self.groups, key);
        put_varint(&mut self.groups, fragments as u64);
    }

    pub(crate) fn push(&mut self, kind: Kind, head: &[u8], body: BlockBody<'_>) {
        let out = &mut self.groups;
        if kind == Kind::Remove {
            out.push(kind as u8);
            return;
        }
        let (zstd, place) = match &body {
            BlockBody::Inline(body) => (body.zstd, 0),
            BlockBody::Separate(frame) if frame.file == 0 => (frame.zstd, SEPARATE_BIT),
            BlockBody::Separate(frame) => (frame.zstd, SEPARATE_BIT | VALUE_FILE_BIT),
        };
        out.push(kind as u8 | if zstd { ZSTD_BIT } else { 0 } | place);
        put_slice(out, head);
        match body {
            BlockBody::Inline(body) => {
                if zstd {
                    put_varint(out, u64::from(body.raw_len));
                }
                put_slice(out, &body.stored);
            }
            BlockBody::Separate(frame) => {
                if frame.file != 0 {
                    put_varint(out, u64::from(frame.file));
                }
                put_varint(out, frame.offset);
                put_varint(out, u64::from(frame.len));
                if zstd {
                    put_varint(out, u64::from(frame.raw_len));
                }
                out.extend_from_slice(&frame.checksum.to_le_bytes());
            }
        }
    }

    /// Returns the uncompressed block and resets the builder.
    pub(crate) fn finish(&mut self) -> Vec<u8> {
        let next = Vec::with_capacity((2 * self.len()).min(RESERVED_BYTES_MAX));
        let groups = std::mem::replace(&mut self.groups, next);
        let raw = put_starts(groups, &self.starts);
        self.starts.clear();
        raw
    }
}

/// A decoded data block.
#[derive(Debug, Clone)]
pub(crate) struct Block {
    groups: Positions,
}

impl Block {
    pub(crate) fn parse(raw: Bytes) -> Option<Block> {
        Some(Block { groups: Positions::parse(raw)? })
    }

    /// Returns a copy of the block in its own buffer.
    pub(crate) fn copied(mut self) -> Block {
        self.groups.bytes = Bytes::copy_from_slice(&self.groups.bytes);
        self
    }

    /// Prefetches each group's key and head by reading a few bytes, so that the CPU cache misses of a scan
    /// overlap.
    pub(crate) fn prefetch(&self) {
        let groups = (0..self.count()).map(|at| self.groups.entry(at));
        let bytes = groups.flat_map(|group| [0, 64, 120].map(|at| group.get(at).copied().unwrap_or(0)));
        std::hint::black_box(bytes.fold(0, |sum, byte| sum ^ byte));
    }

    /// Returns the block's size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.groups.bytes.len()
    }

    pub(crate) fn count(&self) -> usize {
        self.groups.count()
    }

    /// Returns the index of the first group at or after `key`, and whether it matches exactly. Returns `None`
    /// if the block is corrupt.
    pub(crate) fn seek(&self, key: &[u8]) -> Option<(usize, bool)> {
        let (mut low, mut high) = (0, self.count());
        while low < high {
            let middle = (low + high) / 2;
            match self.groups.key(middle)?.cmp(key) {
                std::cmp::Ordering::Equal => return Some((middle, true)),
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Some((low, false))
    }

    /// Returns the key of a group, or `None` if the block is corrupt.
    pub(crate) fn key(&self, at: usize) -> Option<&[u8]> {
        self.groups.key(at)
    }

    /// Returns a group that shares the block's buffer, or `None` if the block is corrupt.
    pub(crate) fn group(&self, at: usize, table: &Arc<Table>) -> Option<(Bytes, Fragments)> {
        let mut reader = Reader::new(self.groups.entry(at));
        let key = self.share(reader.slice()?);
        let count = reader.len_up_to(reader.remaining())?;
        let mut fragments = Fragments::from([self.fragment(&mut reader, table)?]);
        for _ in 0..count.checked_sub(1)? {
            fragments.push(self.fragment(&mut reader, table)?);
        }
        (reader.remaining() == 0).then_some((key, fragments))
    }

    /// Lends groups from `first` on, while `is_wanted` accepts the key and the group has one fragment.
    /// Returns the index of the first group that was not lent.
    #[inline]
    pub(crate) fn lend(&self, first: usize, is_wanted: impl Fn(&[u8]) -> bool, loan: &mut Loan) -> usize {
        for at in first..self.count() {
            let mut reader = Reader::new(self.groups.entry(at));
            let (Some(key), Some(1)) = (reader.slice(), reader.u8()) else { return at };
            let Some((Kind::Put | Kind::Merge, head, body)) = read_fragment(&mut reader) else { return at };
            let body = if let StoredBody::Raw(body) = body { Some(body) } else { None };
            if !(reader.remaining() == 0 && is_wanted(key) && loan.lend(key, head, body, &self.groups.bytes))
            {
                return at;
            }
        }
        self.count()
    }

    #[inline]
    fn share(&self, part: &[u8]) -> Bytes {
        self.groups.bytes.slice_ref(part)
    }

    #[inline]
    fn fragment(&self, reader: &mut Reader<'_>, table: &Arc<Table>) -> Option<Fragment> {
        let (kind, head, body) = read_fragment(reader)?;
        let value = match body {
            StoredBody::Raw(stored) => Value::Held(Body::raw(self.share(stored))),
            StoredBody::Zstd { stored, raw_len } => {
                Value::Held(Body { stored: self.share(stored), raw_len, zstd: true, from_delta: false })
            }
            StoredBody::Separate(frame) if frame.file as usize > table.value_file_count() => return None,
            StoredBody::Separate(frame) => Value::At(table.clone(), frame),
        };
        Some(Fragment { kind, head: self.share(head), value })
    }
}

/// A body as it is encoded in a block.
enum StoredBody<'a> {
    Raw(&'a [u8]),
    Zstd { stored: &'a [u8], raw_len: u32 },
    Separate(ValueFrame),
}

/// Decodes a fragment's kind, head and body. Returns `None` if it is corrupt.
#[inline(always)]
fn read_fragment<'a>(reader: &mut Reader<'a>) -> Option<(Kind, &'a [u8], StoredBody<'a>)> {
    let bits = reader.u8()?;
    let kind = Kind::from_bits(bits & KIND_BITS)?;
    if kind == Kind::Remove {
        return Some((kind, &[], StoredBody::Raw(&[])));
    }
    let (zstd, separate) = (bits & ZSTD_BIT != 0, bits & SEPARATE_BIT != 0);
    let head = reader.slice()?;
    let body = if separate {
        let file = if bits & VALUE_FILE_BIT != 0 { u32::try_from(reader.varint()?).ok()? } else { 0 };
        let offset = reader.varint()?;
        let len = reader.len_up_to(BODY_BYTES_MAX)? as u32;
        let raw_len = if zstd { reader.len_up_to(BODY_BYTES_MAX)? as u32 } else { len };
        StoredBody::Separate(ValueFrame { file, offset, len, raw_len, zstd, checksum: reader.u64()? })
    } else if zstd {
        StoredBody::Zstd { raw_len: reader.len_up_to(BODY_BYTES_MAX)? as u32, stored: reader.slice()? }
    } else {
        StoredBody::Raw(reader.slice()?)
    };
    Some((kind, head, body))
}
