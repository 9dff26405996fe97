//! The engine's counters, which the log thread, flushes, compactions and reads update.
//!
//! `Db::metrics` returns a snapshot, which the caller exports to its monitoring system.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the WAL sync latency histogram's buckets, in microseconds.
pub const SYNC_BOUNDS_MICROS: [u64; 14] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000,
];

/// A histogram of WAL sync latency, including the write before each sync.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyncTimes {
    /// The non-cumulative count for each bucket of [`SYNC_BOUNDS_MICROS`], followed by the overflow bucket.
    pub counts: [u64; SYNC_BOUNDS_MICROS.len() + 1],
    /// The sum of all latencies, in microseconds.
    pub micros: u64,
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        #[derive(Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: AtomicU64,)*
            sync_counts: [AtomicU64; SYNC_BOUNDS_MICROS.len() + 1],
            sync_micros: AtomicU64,
        }

        /// A snapshot of the engine's counters and sizes.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Metrics {
            $($(#[$doc])* pub $name: u64,)*
            /// WAL sync latency.
            pub sync_times: SyncTimes,
            /// Bytes in the active memtable.
            pub memtable_bytes: u64,
            /// Frozen (immutable) memtables that are waiting to be flushed.
            pub memtables_frozen: u64,
            /// Sorted runs in the key span that has the most. A lookup may have to check one table in each.
            pub runs: u64,
            /// Live tables.
            pub tables: u64,
            /// Total size of the live tables and value files.
            pub table_bytes: u64,
            /// Live value files.
            pub value_files: u64,
            /// Total size of the live value files.
            pub value_file_bytes: u64,
            /// Bytes in value files to which no table points any more.
            pub value_dead_bytes: u64,
            /// Estimated bytes that the compactions in progress have yet to write.
            pub compaction_debt_bytes: u64,
            /// Tables and value files that are open for reading.
            pub open_files: u64,
            /// Memory that tables hold outside the cache. It is deducted from the cache's budget.
            pub resident_bytes: u64,
            /// Estimated size of all filters and indexes that are read through the cache.
            pub metadata_bytes: u64,
            /// Keys in all tables. A key counts once for each run that holds it.
            pub table_keys: u64,
            /// The part of those keys that are removes.
            pub table_removes: u64,
            /// 1 while the disk is full and writes with values are rejected, otherwise 0.
            pub full: u64,
            /// Bytes in the write queue.
            pub queue_bytes: u64,
            /// Bytes held by the cache of blocks, values, indexes and filters.
            pub cache_bytes: u64,
            /// Damaged spans (blocks and values) that have been neither excised nor rewritten.
            pub damaged_pieces: u64,
            /// The last background error that did not poison the database, or empty if there was none.
            pub background_error: String,
        }

        impl Counters {
            pub(crate) fn snapshot(&self) -> Metrics {
                let sync_times = SyncTimes {
                    counts: std::array::from_fn(|place| self.sync_counts[place].load(Ordering::Relaxed)),
                    micros: self.sync_micros.load(Ordering::Relaxed),
                };
                Metrics { $($name: self.$name.load(Ordering::Relaxed),)* sync_times, ..Metrics::default() }
            }
        }
    };
}

counters! {
    /// Group commits.
    commit_groups,
    /// Writes committed.
    writes,
    /// Operations committed.
    ops,
    /// Bytes that callers submitted.
    ingested_bytes,
    /// The part of those bytes that was in bodies.
    ingested_body_bytes,
    /// Bytes written to logs, without padding.
    log_bytes,
    /// Bytes that filled the last sector of a log before a sync.
    log_padding_bytes,
    /// Bodies that were logged as deltas.
    log_deltas,
    /// Syncs of the log.
    log_syncs,
    /// Switches to a new log and memtable.
    log_rotations,
    /// Microseconds for which commits were delayed because flushes or compactions were behind.
    throttled_micros,
    /// Writes rejected because the write queue was full.
    overloaded,
    /// Flushes of a memtable.
    flushes,
    /// Bytes that flushes wrote.
    flushed_bytes,
    /// Compactions.
    compactions,
    /// Bytes that compactions wrote.
    compacted_bytes,
    /// The part of `compacted_bytes` that was copied from one value file to another.
    relocated_bytes,
    /// Keys that flushes and compactions have processed, including running ones.
    merged_keys,
    /// Keys whose fragments failed to fold during a flush or compaction.
    folds_refused,
    /// Table lookups that passed the key range and Bloom filter checks.
    table_lookups,
    /// Table lookups that the key range or the Bloom filter avoided.
    filter_skips,
    /// Blocks and values found in the cache.
    cache_hits,
    /// Blocks and values that missed the cache and were read from files.
    file_reads,
    /// Filters, indexes and other table metadata that were not in memory and were read from files.
    metadata_reads,
    /// The bytes of those reads.
    metadata_read_bytes,
    /// Bytes that the verifier has read.
    verified_bytes,
    /// Completed verification passes over all tables.
    verify_passes,
    /// Damaged spans that were excised after their repair.
    excised_pieces,
}

impl Counters {
    pub(crate) fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }

    /// Records a WAL sync and its latency.
    pub(crate) fn synced(&self, took: Duration) {
        let micros = took.as_micros() as u64;
        let place = SYNC_BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        Counters::add(&self.log_syncs, 1);
        Counters::add(&self.sync_counts[place], 1);
        Counters::add(&self.sync_micros, micros);
    }
}
