//! The cache admission policy for client scans: only pages that are read repeatedly use the block cache.
//!
//! The newest messages of a mailbox are as hot as any key, but an export is not. A page therefore uses the
//! cache only if an earlier page began at the same key and scans have read little since. A one-off scan, or a
//! repeated scan of a larger range, neither fills the cache nor makes its entries look hot.
//!
//! Two long scans close behind each other look hot, and a range whose start keeps moving never does. Repair, compaction
//! and verification never use the cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::cache::Cached;
use crate::error::Error;
use crate::metrics::Counters;
use crate::table::block::Block;
use crate::table::{ReadMode, Table, ValueFrame};

/// A page counts as hot if scans have read less than `1 / BUDGET_SHARE` of the cache size since its last
/// read.
const BUDGET_SHARE: u64 = 4;
/// Associativity of the table of recent pages. A new page replaces the oldest entry in its set.
const WAYS: usize = 4;
/// The assumed page size, which determines the size of the table of recent pages.
const PAGE_BYTES: u64 = 4 << 10;
/// Bounds on the number of sets in that table.
const SETS_MIN: u64 = 64;
const SETS_MAX: u64 = 1 << 16;

#[derive(Clone, Copy, Default)]
struct Visit {
    /// The hash of the key at which the page began.
    page: u64,
    /// The page counts as recent until `read_bytes` reaches this value.
    until_bytes: u64,
}

/// Tracks recently read pages.
pub(crate) struct Rereads {
    visits: Mutex<Vec<[Visit; WAYS]>>,
    /// Total uncompressed table bytes that pages have read, from the disk or the cache.
    read_bytes: AtomicU64,
    distance_bytes_max: u64,
}

impl Rereads {
    pub(crate) fn new(budget_bytes: u64) -> Rereads {
        let distance_bytes_max = budget_bytes / BUDGET_SHARE;
        let sets = (distance_bytes_max / PAGE_BYTES / WAYS as u64).clamp(SETS_MIN, SETS_MAX);
        let visits = Mutex::new(vec![Default::default(); sets as usize]);
        Rereads { visits, read_bytes: AtomicU64::new(0), distance_bytes_max }
    }

    /// Records a page that begins at `key`, and decides whether it uses the cache.
    pub(crate) fn begin(self: &Arc<Self>, key: &[u8]) -> PageReads {
        let (page, read_bytes) = (xxh3_64(key), self.read_bytes.load(Relaxed));
        let mut visits = self.visits.lock();
        let set = (page % visits.len() as u64) as usize;
        let place = visits[set].iter_mut().min_by_key(|visit| (visit.page != page, visit.until_bytes));
        let visit = Visit { page, until_bytes: read_bytes + self.distance_bytes_max };
        let before = std::mem::replace(place.expect("a set is not empty"), visit);
        PageReads { all: self.clone(), is_hot: before.page == page && read_bytes < before.until_bytes }
    }
}

/// Reads tables for one page, through the cache if the page is hot.
#[derive(Clone)]
pub(crate) struct PageReads {
    all: Arc<Rereads>,
    is_hot: bool,
}

impl PageReads {
    /// Returns a block of a table. `read` fetches the block from the disk.
    pub(crate) fn block(
        &self,
        table: &Table,
        offset: u64,
        read: impl FnOnce() -> Result<Block, Error>,
    ) -> Result<Block, Error> {
        let block = if self.is_hot { self.cached_block(table, offset, read) } else { read() }?;
        self.all.read_bytes.fetch_add(block.len() as u64, Relaxed);
        Ok(block)
    }

    fn cached_block(
        &self,
        table: &Table,
        offset: u64,
        read: impl FnOnce() -> Result<Block, Error>,
    ) -> Result<Block, Error> {
        let number = table.meta().number;
        if let Some(Cached::Block(block)) = table.files.cache.get(number, offset) {
            Counters::add(&table.files.counters.cache_hits, 1);
            block.prefetch();
            return Ok(block);
        }
        // Copy the block, because a slice of the readahead buffer would keep its neighbours in memory beyond
        // the budget.
        let block = read()?.copied();
        table.files.cache.insert(number, offset, Cached::Block(block.clone()));
        Ok(block)
    }

    /// Reads a large body through the cache. Returns `None` if this page bypasses the cache, in which case
    /// the caller reads the body.
    pub(crate) fn value(
        &self,
        table: &Table,
        key: &[u8],
        frame: &ValueFrame,
    ) -> Result<Option<Bytes>, Error> {
        self.all.read_bytes.fetch_add(frame.raw_len.into(), Relaxed);
        if !self.is_hot {
            return Ok(None);
        }
        table.cached_value(key, frame, ReadMode::Blocking)
    }
}
