//! Reverse scans: reads a page of a range from its end towards its start.
//!
//! ```text
//!   … ├── window 3 ──┼── window 2 ──┼── window 1 ──┤ end      each is read forwards, then reversed
//! ```
//!
//! The iterators only move forwards, since reverse order is needed only for reads of one partition. Each
//! window starts at a block boundary of some run, chosen so that reading the window touches few blocks of
//! each run.

use std::ops::Bound;

use bytes::Bytes;

use super::page::{Page, PageRequest};
use super::scan::{fold_for_page, unfolded};
use super::{Db, ReadState};
use crate::error::Error;
use crate::key_span::KeySpan;
use crate::reread::PageReads;
use crate::table::Table;
use crate::table::index::Index;

/// The first window spans at most `WINDOW_KEYS_MIN` keys of a memtable and one block of a run. Windows then
/// double, up to `WINDOW_BLOCKS_MAX` blocks.
const WINDOW_KEYS_MIN: usize = 64;
const WINDOW_BLOCKS_MAX: usize = 16;

impl Db {
    pub(super) fn page_backwards(
        &self,
        request: &PageRequest,
        reads: Option<&PageReads>,
    ) -> Result<Page, Error> {
        let (mut page, fold) = (Page::default(), self.inner.fold.as_ref());
        let (mut end, mut bytes, mut blocks) = (request.to.clone(), 0, 1);
        while request.from < end {
            let begin = self.inner.read_state().window(&request.from, &end, blocks);
            let window = (Bound::Included(begin.to_vec()), Bound::Excluded(end.to_vec()));
            for item in unfolded(self.inner.clone(), window, reads).into_iter().rev() {
                if page.entries.len() + page.damaged.len() >= request.records_max
                    || bytes >= request.bytes_max
                {
                    page.next = Some(end);
                    return Ok(page);
                }
                let folded = item.and_then(|(key, parts)| {
                    let record = fold_for_page(&key, parts, fold, request.heads_only, reads)?;
                    Ok((key, record))
                });
                match folded {
                    Ok((key, record)) => {
                        end = key.clone();
                        if let Some(record) = record {
                            bytes += key.len() + record.head.len() + record.body.len();
                            page.entries.push((key, record));
                        }
                    }
                    Err(error) => {
                        let Some(KeySpan { from, to }) = error.unreadable_keys() else { return Err(error) };
                        end = end.min(from.clone());
                        page.damaged.push((from, to));
                    }
                }
            }
            end = begin;
            blocks = (blocks * 2).min(WINDOW_BLOCKS_MAX);
        }
        Ok(page)
    }
}

impl ReadState {
    /// Returns the start of a window that ends before `end` and spans at most `blocks` blocks of any run.
    fn window(&self, from: &Bytes, end: &Bytes, blocks: usize) -> Bytes {
        let keys = WINDOW_KEYS_MIN * blocks;
        let in_memory = self.memtables().filter_map(|memtable| memtable.nth_before(from, end, keys));
        let in_runs = self.runs.iter().filter_map(|run| {
            let tables = run.tables();
            let behind = tables.partition_point(|table| table.meta().properties.first_key < *end);
            let table = &tables[behind.checked_sub(1)?];
            // What is unreadable is one gap, which the scan of the window reports.
            Some(
                blocks_before(table, end, blocks)
                    .unwrap_or_else(|error| error.unreadable_keys().unwrap_or_else(|| table.keys()).from),
            )
        });
        in_memory.chain(in_runs).max().unwrap_or_default().max(from.clone())
    }
}

/// Returns the first key of the table's last `blocks` blocks that have keys before `end`, within one partition.
fn blocks_before(table: &Table, end: &Bytes, blocks: usize) -> Result<Bytes, Error> {
    let last_before = |index: &Index| {
        let at = index.block_for(end).unwrap_or(0);
        at.saturating_sub(usize::from(index.separator(at) == end))
    };
    let partition = table.partition(last_before(&table.outline()?.partitions))?;
    Ok(table.block_keys(&partition, (last_before(&partition.index) + 1).saturating_sub(blocks)).from)
}
