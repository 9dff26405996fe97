//! The index block, and the layout that it shares with data blocks: sorted entries followed by their offsets.
//!
//! Offsets are validated when a block is parsed, so that lookups cannot go out of bounds.

use bytes::Bytes;

use super::format::Handle;
use crate::encoding::{Reader, put_slice, put_varint};

/// Builds an index. Each entry is a block's handle and its separator, the shortest key above all keys of
/// earlier blocks. An entry of a top-level index has two handles: a partition's index and its filter.
#[derive(Default)]
pub(crate) struct IndexBuilder {
    entries: Vec<u8>,
    starts: Vec<u32>,
}

impl IndexBuilder {
    pub(crate) fn push(&mut self, separator: &[u8], handles: &[Handle]) {
        self.starts.push(self.entries.len() as u32);
        put_slice(&mut self.entries, separator);
        for handle in handles {
            put_varint(&mut self.entries, handle.offset);
            put_varint(&mut self.entries, handle.len);
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        put_starts(self.entries, &self.starts)
    }
}

/// Appends the offsets of the entries and their count.
pub(crate) fn put_starts(mut entries: Vec<u8>, starts: &[u32]) -> Vec<u8> {
    for start in starts {
        entries.extend_from_slice(&start.to_le_bytes());
    }
    entries.extend_from_slice(&(starts.len() as u32).to_le_bytes());
    entries
}

/// Entries followed by their offsets, validated once so that later accesses stay in bounds.
#[derive(Debug, Clone)]
pub(crate) struct Positions {
    pub(crate) bytes: Bytes,
    count: usize,
    /// The end of the entries and the start of the offset array.
    end: usize,
}

impl Positions {
    pub(crate) fn parse(bytes: Bytes) -> Option<Positions> {
        let tail = bytes.len().checked_sub(4)?;
        let count = u32::from_le_bytes(bytes[tail..].try_into().expect("four bytes")) as usize;
        let end = tail.checked_sub(count.checked_mul(4)?)?;
        let positions = Positions { bytes, count, end };
        let mut previous = None;
        for at in 0..count {
            let start = positions.start(at);
            if start >= end || previous.is_some_and(|previous| previous >= start) {
                return None;
            }
            previous = Some(start);
        }
        Some(positions)
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    #[inline]
    fn start(&self, at: usize) -> usize {
        let slot = self.end + at * 4;
        u32::from_le_bytes(self.bytes[slot..slot + 4].try_into().expect("four bytes")) as usize
    }

    /// Returns the bytes of one entry.
    #[inline]
    pub(crate) fn entry(&self, at: usize) -> &[u8] {
        let end = if at + 1 < self.count { self.start(at + 1) } else { self.end };
        &self.bytes[self.start(at)..end]
    }

    /// Returns the key with which an entry begins.
    pub(crate) fn key(&self, at: usize) -> Option<&[u8]> {
        Reader::new(self.entry(at)).slice()
    }
}

fn read_handle(reader: &mut Reader) -> Option<Handle> {
    Some(Handle { offset: reader.varint()?, len: reader.varint()? })
}

/// An index in memory.
pub(crate) struct Index {
    entries: Positions,
}

impl Index {
    pub(crate) fn parse(raw: Bytes, file_bytes: u64) -> Option<Index> {
        let index = Index { entries: Positions::parse(raw)? };
        // Checked once here, so that lookups can rely on it.
        let mut previous: Option<&[u8]> = None;
        for at in 0..index.len() {
            let key = index.entries.key(at)?;
            let (block, mut rest) = index.decode(at)?;
            let is_inside =
                |handle: Handle| handle.offset.checked_add(handle.len).is_some_and(|end| end <= file_bytes);
            let inside = is_inside(block) && read_handle(&mut rest).is_none_or(is_inside);
            if !inside || previous.is_some_and(|previous| previous >= key) {
                return None;
            }
            previous = Some(key);
        }
        (index.len() > 0).then_some(index)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.count()
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.entries.bytes.len() as u64
    }

    /// Returns an entry's first handle, and the rest of the entry.
    fn decode(&self, at: usize) -> Option<(Handle, Reader<'_>)> {
        let mut reader = Reader::new(self.entries.entry(at));
        reader.slice()?;
        Some((read_handle(&mut reader)?, reader))
    }

    pub(crate) fn handle(&self, at: usize) -> Handle {
        self.decode(at).expect("checked when parsed").0
    }

    /// Returns the handle of a partition's filter, if it has one.
    pub(crate) fn filter_handle(&self, at: usize) -> Option<Handle> {
        read_handle(&mut self.decode(at)?.1).filter(|handle| handle.len > 0)
    }

    /// Returns a block's separator, a lower bound on its keys. It is empty for the first block.
    pub(crate) fn separator(&self, at: usize) -> &[u8] {
        self.entries.key(at).expect("checked when parsed")
    }

    /// Estimates, for each block, how many bytes of the file belong to earlier blocks. The large values of a
    /// batch of blocks precede the batch, and are divided evenly among its blocks.
    pub(crate) fn bytes_before_blocks(&self) -> Vec<u64> {
        let handles: Vec<Handle> = (0..self.len()).map(|at| self.handle(at)).collect();
        let (mut before, mut begin) = (Vec::with_capacity(handles.len()), 0);
        for neighbours in handles.chunk_by(|one, next| one.offset + one.len == next.offset) {
            let (last, count) = (neighbours[neighbours.len() - 1], neighbours.len() as u64);
            let bytes = (last.offset + last.len).saturating_sub(begin);
            before.extend((0..count).map(|nth| begin + bytes * nth / count));
            begin += bytes;
        }
        before
    }

    /// Returns the only block that can hold `key`, or `None` if all keys are greater.
    pub(crate) fn block_for(&self, key: &[u8]) -> Option<usize> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = (low + high) / 2;
            if self.entries.key(middle).expect("checked when parsed") <= key {
                low = middle + 1
            } else {
                high = middle
            }
        }
        low.checked_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_finds_the_block_whose_first_key_is_at_or_below() {
        let mut builder = IndexBuilder::default();
        for (at, separator) in ["b", "f", "fx"].iter().enumerate() {
            builder.push(separator.as_bytes(), &[Handle { offset: at as u64, len: 1 }]);
        }
        let index = Index::parse(builder.finish().into(), 100).expect("it was just built");
        for (key, expected) in [("a", None), ("b", Some(0)), ("ez", Some(0)), ("f", Some(1)), ("g", Some(2))]
        {
            assert_eq!(index.block_for(key.as_bytes()), expected, "{key}");
        }
    }
}
