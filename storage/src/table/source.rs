//! An iterator over a table, in key order.
//!
//! It yields groups, and gaps where a block is unreadable, and skips excised and removed spans. Adjacent
//! blocks are read together, with a readahead that grows during the scan. Separately stored values are not
//! read.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::block::Block;
use super::reader::Table;
use crate::error::Error;
use crate::key_span::{KeySpan, any_contains, successor};
use crate::loan::{Loan, precedes};
use crate::merge::{Gap, Source, SourceItem, is_after, is_before};
use crate::reread::PageReads;

/// Maximum readahead size.
const READ_AHEAD_BYTES_MAX: u64 = 256 << 10;
/// Initial readahead size.
const READ_AHEAD_BYTES_MIN: u64 = 16 << 10;

pub(crate) struct TableSource {
    table: Arc<Table>,
    from: Bound<Vec<u8>>,
    to: Bound<Vec<u8>>,
    /// The excised spans as of the start of the scan.
    excised: Arc<Vec<KeySpan>>,
    /// The excised and removed spans as of the start of the scan.
    skipped: Arc<Vec<KeySpan>>,
    /// Unreadable spans that have not been yielded yet.
    gaps: VecDeque<Gap>,
    next_block: usize,
    ahead: ReadAhead,
    /// The cache policy of a client's scan, or `None` to bypass the cache.
    reads: Option<PageReads>,
    block: Option<Block>,
    next_group: usize,
    /// Whether the scan may end within this block, so that its keys must be compared with `to`.
    is_last_block: bool,
}

impl TableSource {
    pub(crate) fn new(
        table: Arc<Table>,
        from: Bound<Vec<u8>>,
        to: Bound<Vec<u8>>,
        reads: Option<PageReads>,
    ) -> TableSource {
        let next_block = match &from {
            Bound::Included(key) | Bound::Excluded(key) => table.index().block_for(key).unwrap_or(0),
            Bound::Unbounded => 0,
        };
        let (excised, skipped) = table.health().excised_and_skipped();
        let mut source = TableSource {
            excised,
            skipped,
            gaps: VecDeque::new(),
            table,
            from,
            to,
            next_block,
            ahead: ReadAhead::new(),
            reads,
            block: None,
            next_group: 0,
            is_last_block: false,
        };
        if let Some(lost) = source.table.open_error().cloned() {
            source.push_gaps(source.table.keys(), &lost);
        }
        source
    }

    /// Queues gaps for the parts of `keys` that are within the bounds and not skipped.
    fn push_gaps(&mut self, keys: KeySpan, error: &Error) {
        let left = keys.without(&self.skipped);
        let inside = left.into_iter().filter_map(|keys| keys.within(&self.from, &self.to));
        self.gaps.extend(inside.map(|keys| Gap { error: error.clone().with_keys(keys.clone()), keys }));
    }

    /// Moves to the next block. Returns false at the end of the scan.
    fn advance_block(&mut self) -> Result<bool, Error> {
        let at = self.next_block;
        if at >= self.table.index().len() {
            self.end();
            return Ok(false);
        }
        let (first_key, end) = self.table.block_edges(at);
        let is_first_block = is_before(first_key, &self.from);
        self.is_last_block = end.is_none_or(|end| is_after(end, &self.to));
        if is_after(first_key, &self.to) {
            self.end();
            return Ok(false);
        }
        self.next_block += 1;
        if !self.skipped.is_empty() && self.table.block_keys(at).without(&self.skipped).is_empty() {
            return Ok(true);
        }
        let block = match self.read(at) {
            Ok(block) => block,
            Err(error) if error.unreadable_keys().is_some() => {
                self.push_gaps(self.table.block_keys(at), &error);
                return Ok(true);
            }
            Err(error) => return Err(error),
        };
        let first = match &self.from {
            _ if !is_first_block => Some(0),
            Bound::Included(key) => block.seek(key).map(|(at, _)| at),
            Bound::Excluded(key) => block.seek(key).map(|(at, is_key)| at + usize::from(is_key)),
            Bound::Unbounded => Some(0),
        };
        match first {
            Some(first) => (self.next_group, self.block) = (first, Some(block)),
            None => self.push_gaps(self.table.block_keys(at), &self.table.undecodable(at)),
        }
        Ok(true)
    }

    /// Ends the scan and frees the readahead buffer, because the scan of the next table may take long.
    fn end(&mut self) {
        self.next_block = self.table.index().len();
        (self.ahead, self.block) = (ReadAhead::new(), None);
    }

    fn read(&mut self, at: usize) -> Result<Block, Error> {
        let mut from_disk = || self.ahead.read(&self.table, at);
        match &self.reads {
            Some(reads) => reads.block(&self.table, at, from_disk),
            None => from_disk(),
        }
    }

    /// Queues a gap for the rest of the current block, starting at the malformed `group`.
    fn skip_rest_of_block(&mut self, group: usize) {
        let (at, block) = (self.next_block - 1, self.block.take());
        let mut keys = self.table.block_keys(at);
        if let Some(previous) = group.checked_sub(1).and_then(|previous| block.as_ref()?.key(previous)) {
            keys.from = successor(previous);
        }
        self.push_gaps(keys, &self.table.undecodable(at));
    }
}

/// Reads adjacent blocks together.
struct ReadAhead {
    /// The offset and the stored bytes of the buffered blocks.
    chunk: (u64, Bytes),
    next_bytes: u64,
}

impl ReadAhead {
    fn new() -> ReadAhead {
        ReadAhead { chunk: (0, Bytes::new()), next_bytes: READ_AHEAD_BYTES_MIN }
    }

    fn read(&mut self, table: &Table, at: usize) -> Result<Block, Error> {
        let handle = table.index().handle(at);
        let (start, held) = (self.chunk.0, self.chunk.1.len() as u64);
        if handle.offset < start || handle.offset + handle.len > start + held {
            match table.read_ahead(handle.offset, self.neighbours_len(table, at)) {
                Ok(chunk) => self.chunk = (handle.offset, chunk),
                // The error may be in an adjacent block, so read this block alone.
                Err(_) => return table.read_block(at),
            }
            self.next_bytes = (self.next_bytes * 2).min(READ_AHEAD_BYTES_MAX);
        }
        let begin = (handle.offset - self.chunk.0) as usize;
        let stored = self.chunk.1.slice(begin..begin + handle.len as usize);
        table.decode(at, stored)
    }

    /// Returns the length of a block and the contiguous blocks after it, up to the readahead size.
    fn neighbours_len(&self, table: &Table, at: usize) -> u64 {
        let index = table.index();
        let first = index.handle(at);
        let mut end = first.offset + first.len;
        for at in at + 1..index.len() {
            let handle = index.handle(at);
            if handle.offset != end || end + handle.len - first.offset > self.next_bytes {
                break;
            }
            end += handle.len;
        }
        end - first.offset
    }
}

impl Source for TableSource {
    fn next(&mut self) -> Result<Option<SourceItem>, Error> {
        loop {
            if let Some(gap) = self.gaps.pop_front() {
                return Ok(Some(SourceItem::Gap(gap)));
            }
            let group = self.next_group;
            let Some(block) = self.block.as_ref().filter(|block| group < block.count()) else {
                self.block = None;
                if self.advance_block()? {
                    continue;
                }
                return Ok(self.gaps.pop_front().map(SourceItem::Gap));
            };
            let Some((key, fragments)) = block.group(group, &self.table) else {
                self.skip_rest_of_block(group);
                continue;
            };
            self.next_group += 1;
            if self.is_last_block && is_after(&key, &self.to) {
                // All later keys are out of range too.
                self.end();
                return Ok(None);
            }
            if any_contains(&self.skipped, &key) {
                continue;
            }
            return Ok(Some(SourceItem::Group((key, fragments))));
        }
    }

    fn lend(&mut self, limit: Option<&[u8]>, loan: &mut Loan) -> Result<(), Error> {
        while let Some(block) = self.block.as_ref().filter(|_| self.gaps.is_empty()) {
            let to = if self.is_last_block { &self.to } else { &Bound::Unbounded };
            let skipped = &self.skipped[..];
            let is_wanted = |key: &[u8]| {
                precedes(key, limit)
                    && !is_after(key, to)
                    && (skipped.is_empty() || !any_contains(skipped, key))
            };
            self.next_group = block.lend(self.next_group, is_wanted, loan);
            if self.next_group < block.count() {
                break;
            }
            self.block = None;
            self.advance_block()?;
        }
        Ok(())
    }

    fn is_intact(&self) -> bool {
        self.excised.is_empty()
    }

    fn is_excised(&self, key: &[u8]) -> bool {
        any_contains(&self.excised, key) && self.may_hold(key)
    }

    fn may_hold(&self, key: &[u8]) -> bool {
        self.table.filter_allows(key)
    }
}
