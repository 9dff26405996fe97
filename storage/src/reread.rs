//! Which pages of clients' scans go through the cache: those that are read again soon.
//!
//! The newest messages of a mailbox are as hot as any key, and an export is not. So a page goes through the cache only if a page began at the
//! same key before, and scans have read little since. A scan that passes once, or goes round a larger range, neither adds to the cache nor
//! makes anything in it look hot. In: where pages begin, and what they read. Out: the way of each page. Deliberately absent: eviction (`cache`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::cache::{Cache, Cached};
use crate::error::Error;
use crate::metrics::Counters;
use crate::table::block::Block;
use crate::table::{Patience, Table, ValueFrame};

/// A page is read again soon if scans have read less than this share of the cache's budget in between.
const BUDGET_SHARE: u64 = 4;
/// A page is remembered in one of so many places, and takes the oldest of them.
const WAYS: usize = 4;
/// There is a place for each page of this size within the share,
const PAGE_BYTES: u64 = 4 << 10;
/// within these numbers of sets of places.
const SETS_MIN: u64 = 64;
const SETS_MAX: u64 = 1 << 16;

#[derive(Clone, Copy, Default)]
struct Visit {
    /// The hash of the key at which the page began.
    page: u64,
    /// The page counts as recent until scans have read so much.
    until_bytes: u64,
}

/// The pages that were read lately.
pub(crate) struct Rereads {
    cache: Arc<Cache>,
    counters: Arc<Counters>,
    visits: Mutex<Vec<[Visit; WAYS]>>,
    /// What all pages have taken of tables, unpacked, from the disk or the cache.
    read_bytes: AtomicU64,
    distance_bytes_max: u64,
}

impl Rereads {
    pub(crate) fn new(cache: Arc<Cache>, counters: Arc<Counters>, budget_bytes: u64) -> Rereads {
        let distance_bytes_max = budget_bytes / BUDGET_SHARE;
        let sets = (distance_bytes_max / PAGE_BYTES / WAYS as u64).clamp(SETS_MIN, SETS_MAX);
        let visits = Mutex::new(vec![Default::default(); sets as usize]);
        Rereads { cache, counters, visits, read_bytes: AtomicU64::new(0), distance_bytes_max }
    }

    /// Notes a page that begins at this key.
    pub(crate) fn begin(self: &Arc<Self>, key: &[u8]) -> PageReads {
        let (page, read_bytes) = (xxh3_64(key), self.read_bytes.load(Relaxed));
        let mut visits = self.visits.lock();
        let set = (page % visits.len() as u64) as usize;
        let place = visits[set].iter_mut().min_by_key(|visit| (visit.page != page, visit.until_bytes));
        let visit = Visit { page, until_bytes: read_bytes + self.distance_bytes_max };
        let before = std::mem::replace(place.expect("a set has places"), visit);
        PageReads { all: self.clone(), is_hot: before.page == page && read_bytes < before.until_bytes }
    }
}

/// How one page reads tables.
#[derive(Clone)]
pub(crate) struct PageReads {
    all: Arc<Rereads>,
    is_hot: bool,
}

impl PageReads {
    /// A block of a table; `read` fetches the block from the disk.
    pub(crate) fn block(
        &self,
        table: &Table,
        at: usize,
        read: impl FnOnce() -> Result<Block, Error>,
    ) -> Result<Block, Error> {
        let block = if self.is_hot { self.cached_block(table, at, read) } else { read() }?;
        self.all.read_bytes.fetch_add(block.len() as u64, Relaxed);
        Ok(block)
    }

    fn cached_block(
        &self,
        table: &Table,
        at: usize,
        read: impl FnOnce() -> Result<Block, Error>,
    ) -> Result<Block, Error> {
        let (number, offset) = (table.meta().number, table.index().handle(at).offset);
        if let Some(block) = self.all.cache.block(number, offset) {
            Counters::add(&self.all.counters.cache_hits, 1);
            block.touch();
            return Ok(block);
        }
        // A block that was read ahead would keep its neighbours in memory, beyond the budget.
        let block = read()?.copied();
        self.all.cache.insert(number, offset, Cached::Block(block.clone()));
        Ok(block)
    }

    /// A large body by way of the cache. `None`: this page goes past the cache, and the caller reads the body.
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
        table.cached_value(key, frame, &self.all.cache, &self.all.counters, Patience::Waits)
    }
}
