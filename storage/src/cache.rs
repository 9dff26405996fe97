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
use quick_cache::{Lifecycle, OptionsBuilder, Weighter};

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

/// Memory overhead of a cache entry, including its place in `SortedKeys`.
const ENTRY_OVERHEAD_BYTES: u64 = 128;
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
    entries: QuickCache<CacheKey, Cached, ByBytes, FixedHash, SortedKeys>,
    budget_bytes: u64,
    keys: SortedKeys,
}

/// The keys of the entries in order, so that those of one file are found without visiting the others.
///
/// An eviction takes this lock while it holds that of a shard, so never call the cache while holding it.
#[derive(Clone, Default)]
struct SortedKeys(Arc<Mutex<BTreeSet<CacheKey>>>);

impl SortedKeys {
    /// Removes and returns one key of a file.
    fn take(&self, file: u64) -> Option<CacheKey> {
        let mut keys = self.0.lock();
        let key = *keys.range((file, 0)..=(file, u64::MAX)).next()?;
        keys.take(&key)
    }
}

impl Lifecycle<CacheKey, Cached> for SortedKeys {
    type RequestState = <DefaultLifecycle<CacheKey, Cached> as Lifecycle<CacheKey, Cached>>::RequestState;

    // Unlike `on_evict`, this is not called when an entry is replaced, in which case its key must stay.
    fn before_evict(&self, _state: &mut Self::RequestState, key: &CacheKey, _cached: &mut Cached) {
        self.0.lock().remove(key);
    }

    // The default frees the entry's memory after the shard is unlocked.
    fn on_evict(&self, state: &mut Self::RequestState, key: CacheKey, cached: Cached) {
        DefaultLifecycle::<CacheKey, Cached>::default().on_evict(state, key, cached);
    }
}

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
        let keys = SortedKeys::default();
        let entries = QuickCache::with_options(options, ByBytes, FixedHash, keys.clone());
        Cache { entries, budget_bytes, keys }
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
        // The key comes first, because the insertion may evict its own entry.
        self.keys.0.lock().insert((file, offset));
        self.entries.insert((file, offset), cached);
    }

    /// Evicts the entries of a deleted file. Otherwise a small database that is rewritten all the time would fill
    /// the cache with blocks that nobody can read. Locks are held for one entry at a time.
    pub(crate) fn forget_file(&self, file: u64) {
        while let Some(key) = self.keys.take(file) {
            self.entries.remove(&key);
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
    fn a_deleted_file_is_evicted() {
        let cache = Cache::new(1 << 20);
        // The last insertion replaces an entry.
        let keys = [(1, 9), (2, 0), (2, 9), (3, 0), (2, 9)];
        for (file, offset) in keys {
            cache.insert(file, offset, Cached::Body(Bytes::from(vec![0; 1000])));
        }
        cache.forget_file(2);
        for (file, offset) in keys {
            assert_eq!(cache.get(file, offset).is_some(), file != 2);
        }
    }

    #[test]
    fn evicted_entries_leave_no_keys() {
        let cache = Cache::new(64 << 10);
        for offset in 0..1000 {
            cache.insert(1, offset, Cached::Body(Bytes::from(vec![0; 1000])));
        }
        let too_large = Cached::Body(Bytes::from(vec![0; 128 << 10]));
        cache.insert(2, 0, too_large);
        cache.reserve(32 << 10);
        let entries = cache.entries.len();
        assert_eq!(cache.keys.0.lock().len(), entries);
        cache.forget_file(1);
        assert_eq!(cache.entries.weight(), 0);
    }
}
