//! The block cache, which holds data blocks, large values, indexes and filters within one memory budget.
//!
//! Entries are keyed by file number and offset. Callers decide what to insert: point lookups fill the cache,
//! and scans do so only for pages that are read repeatedly (see `reread`).

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::{Cache as QuickCache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use crate::metrics::Metrics;
use crate::table::block::Block;
use crate::table::filter::Filter;
use crate::table::index::Index;

/// A file number and an offset in that file.
type CacheKey = (u64, u64);

#[derive(Clone)]
pub(crate) enum Cached {
    Block(Block),
    Body(Bytes),
    Index(Arc<Index>),
    Filter(Arc<Filter>),
}

/// Memory overhead of a cache entry.
const ENTRY_OVERHEAD_BYTES: u64 = 96;
/// The cache always keeps `1 / DATA_SHARE` of the budget, however much memory the tables hold.
const DATA_SHARE: u64 = 4;

#[derive(Clone)]
struct ByBytes;

impl Weighter<CacheKey, Cached> for ByBytes {
    fn weight(&self, _place: &CacheKey, cached: &Cached) -> u64 {
        let bytes = match cached {
            Cached::Block(block) => block.len() as u64,
            Cached::Body(body) => body.len() as u64,
            Cached::Index(index) => index.resident_bytes(),
            Cached::Filter(filter) => filter.resident_bytes(),
        };
        bytes + ENTRY_OVERHEAD_BYTES
    }
}

/// An unseeded hasher, so that evictions and cache hits are the same in every run of a simulation.
#[derive(Clone, Default)]
pub(crate) struct FixedHash;

pub(crate) struct CacheKeyHasher(u64);

impl BuildHasher for FixedHash {
    type Hasher = CacheKeyHasher;

    fn build_hasher(&self) -> CacheKeyHasher {
        CacheKeyHasher(0)
    }
}

impl Hasher for CacheKeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, part: u64) {
        self.0 = (self.0.rotate_left(23) ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        mixed ^ (mixed >> 32)
    }
}

pub(crate) struct Cache {
    entries: QuickCache<CacheKey, Cached, ByBytes, FixedHash>,
    budget_bytes: u64,
    deleted: Mutex<DeletedFiles>,
}

/// The deleted files that may still have entries.
#[derive(Default)]
struct DeletedFiles {
    numbers: BTreeSet<u64>,
    bytes: u64,
}

/// Finding their entries visits all others, so it waits until the files amount to `1 / DELETED_SHARE` of what is
/// cached, or until there are `DELETED_FILES_MAX` of them.
const DELETED_SHARE: u64 = 16;
const DELETED_FILES_MAX: usize = 1_024;

/// Number of cache shards. It is fixed so that behaviour does not depend on the number of cores.
const SHARDS: usize = 8;

impl Cache {
    pub(crate) fn new(budget_bytes: u64) -> Cache {
        let options = OptionsBuilder::new()
            .estimated_items_capacity((budget_bytes / 4096).max(16) as usize)
            .weight_capacity(budget_bytes)
            .shards(SHARDS)
            .build()
            .expect("both capacities are set");
        let entries = QuickCache::with_options(options, ByBytes, FixedHash, DefaultLifecycle::default());
        Cache { entries, budget_bytes, deleted: Mutex::default() }
    }

    /// Charges the memory that tables hold outside the cache to the cache's budget.
    pub(crate) fn reserve(&self, resident_bytes: u64) {
        let left = self.budget_bytes.saturating_sub(resident_bytes);
        self.entries.set_capacity(left.max(self.budget_bytes / DATA_SHARE));
    }

    pub(crate) fn get(&self, file: u64, offset: u64) -> Option<Cached> {
        self.entries.get(&(file, offset))
    }

    pub(crate) fn insert(&self, file: u64, offset: u64, cached: Cached) {
        self.entries.insert((file, offset), cached);
    }

    /// Evicts the entries of a deleted file, now or together with those of later ones. Otherwise a small database
    /// that is rewritten all the time would fill the cache with blocks that nobody can read.
    pub(crate) fn forget_file(&self, file: u64, file_bytes: u64) {
        let mut deleted = self.deleted.lock();
        deleted.numbers.insert(file);
        deleted.bytes += file_bytes;
        if deleted.bytes >= self.entries.weight() / DELETED_SHARE
            || deleted.numbers.len() >= DELETED_FILES_MAX
        {
            self.entries.retain(|(file, _), _| !deleted.numbers.contains(file));
            *deleted = DeletedFiles::default();
        }
    }

    pub(crate) fn report(&self, metrics: &mut Metrics) {
        metrics.cache_bytes = self.entries.weight();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_evicts_to_its_budget_and_charges_resident_memory() {
        let cache = Cache::new(64 << 10);
        let fill =
            || (0..1000u64).for_each(|at| cache.insert(1, at, Cached::Body(Bytes::from(vec![0; 1000]))));
        fill();
        let mut metrics = Metrics::default();
        cache.report(&mut metrics);
        assert!((20 << 10..=64 << 10).contains(&metrics.cache_bytes), "{metrics:?}");
        cache.reserve(48 << 10);
        fill();
        cache.report(&mut metrics);
        assert!(metrics.cache_bytes <= 16 << 10, "{metrics:?}");
        assert!(cache.get(2, 0).is_none());
    }

    #[test]
    fn deleted_files_are_evicted_together() {
        let cache = Cache::new(1 << 20);
        for file in 1..=3 {
            cache.insert(file, 0, Cached::Body(Bytes::from(vec![0; 1000])));
        }
        let cached = || [1, 2, 3].map(|file| cache.get(file, 0).is_some());
        cache.forget_file(1, 150);
        assert_eq!(cached(), [true; 3]);
        cache.forget_file(2, 150);
        assert_eq!(cached(), [false, false, true]);
    }
}
