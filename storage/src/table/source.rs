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
use super::format::Handle;
use super::index::Index;
use super::outline::Partition;
use super::reader::{ReadMode, Table, blocking};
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
    has_ended: bool,
    /// `None` until the first read.
    next_partition: Option<usize>,
    partition: Option<Partition>,
    /// The next block of `partition`.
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
        let (excised, skipped) = table.health().excised_and_skipped();
        TableSource {
            excised,
            skipped,
            gaps: VecDeque::new(),
            table,
            from,
            to,
            has_ended: false,
            next_partition: None,
            partition: None,
            next_block: 0,
            ahead: ReadAhead::new(),
            reads,
            block: None,
            next_group: 0,
            is_last_block: false,
        }
    }

    /// Queues gaps for the parts of `keys` that are within the bounds and not skipped.
    fn push_gaps(&mut self, keys: KeySpan, error: &Error) {
        let left = keys.without(&self.skipped);
        let inside = left.into_iter().filter_map(|keys| keys.within(&self.from, &self.to));
        self.gaps.extend(inside.map(|keys| Gap { error: error.clone().with_keys(keys.clone()), keys }));
    }

    /// Moves to the next block, or queues gaps if it is unreadable. Returns false at the end of the scan.
    fn advance_block(&mut self) -> Result<bool, Error> {
        if self.has_ended {
            return Ok(false);
        }
        if let Err(error) = self.read_next_block() {
            let Some(keys) = error.unreadable_keys() else { return Err(error) };
            self.push_gaps(keys, &error);
        }
        Ok(true)
    }

    fn read_next_partition(&mut self) -> Result<(), Error> {
        let from = match &self.from {
            Bound::Included(key) | Bound::Excluded(key) => &key[..],
            Bound::Unbounded => &[],
        };
        self.partition = None;
        let outline = self.table.outline().inspect_err(|error| self.has_ended = error.is_damage())?;
        let at = self.next_partition.unwrap_or_else(|| outline.partition_for(from));
        if at >= outline.partitions.len() || is_after(outline.partitions.separator(at), &self.to) {
            self.end();
            return Ok(());
        }
        self.next_partition = Some(at + 1);
        self.next_block = self.partition.insert(self.table.partition(at)?).index.block_for(from).unwrap_or(0);
        Ok(())
    }

    fn read_next_block(&mut self) -> Result<(), Error> {
        if self.partition.as_ref().is_none_or(|partition| self.next_block >= partition.index.len()) {
            self.read_next_partition()?;
        }
        let Some(partition) = &self.partition else { return Ok(()) };
        let (table, at) = (&self.table, self.next_block);
        let (first_key, end) = table.block_edges(partition, at);
        self.is_last_block = end.is_none_or(|end| is_after(end, &self.to));
        if is_after(first_key, &self.to) {
            self.end();
            return Ok(());
        }
        self.next_block += 1;
        if !self.skipped.is_empty() && table.block_keys(partition, at).without(&self.skipped).is_empty() {
            return Ok(());
        }
        let mut from_disk = || self.ahead.read(table, partition, at);
        let block = match &self.reads {
            Some(reads) => reads.block(table, partition.index.handle(at).offset, from_disk),
            None => from_disk(),
        }?;
        let first = match &self.from {
            _ if !is_before(first_key, &self.from) => Some(0),
            Bound::Included(key) => block.seek(key).map(|(at, _)| at),
            Bound::Excluded(key) => block.seek(key).map(|(at, is_key)| at + usize::from(is_key)),
            Bound::Unbounded => Some(0),
        };
        self.next_group = first.ok_or_else(|| table.undecodable(partition, at))?;
        self.block = Some(block);
        Ok(())
    }

    /// Ends the scan and frees its buffers, because the scan of the next table may take long.
    fn end(&mut self) {
        (self.has_ended, self.ahead, self.partition, self.block) = (true, ReadAhead::new(), None, None);
    }

    /// Queues a gap for the rest of the current block, starting at the malformed `group`.
    fn skip_rest_of_block(&mut self, group: usize) {
        let (at, block) = (self.next_block - 1, self.block.take());
        let partition = self.partition.as_ref().expect("a block has a partition");
        let mut keys = self.table.block_keys(partition, at);
        if let Some(previous) = group.checked_sub(1).and_then(|previous| block.as_ref()?.key(previous)) {
            keys.from = successor(previous);
        }
        self.push_gaps(keys, &self.table.undecodable(partition, at));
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

    fn read(&mut self, table: &Table, partition: &Partition, at: usize) -> Result<Block, Error> {
        let handle = partition.index.handle(at);
        let (start, held) = (self.chunk.0, self.chunk.1.len() as u64);
        if handle.offset < start || handle.offset + handle.len > start + held {
            let blocks = Handle { len: self.neighbours_len(&partition.index, at), ..handle };
            match blocking(table.read_bytes(&table.file, blocks, ReadMode::Blocking)) {
                Ok(chunk) => self.chunk = (handle.offset, chunk),
                // The error may be in an adjacent block, so read this block alone.
                Err(_) => return table.read_block(partition, at),
            }
            self.next_bytes = (self.next_bytes * 2).min(READ_AHEAD_BYTES_MAX);
        }
        let begin = (handle.offset - self.chunk.0) as usize;
        let stored = self.chunk.1.slice(begin..begin + handle.len as usize);
        table.decode(partition, at, stored)
    }

    /// Returns the length of a block and the contiguous blocks after it, up to the readahead size.
    fn neighbours_len(&self, index: &Index, at: usize) -> u64 {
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

    fn is_excised(&self, key: &[u8]) -> Result<bool, Error> {
        Ok(any_contains(&self.excised, key) && self.may_hold(key)?)
    }

    fn may_hold(&self, key: &[u8]) -> Result<bool, Error> {
        blocking(self.table.may_hold(key, ReadMode::Blocking))
    }
}
