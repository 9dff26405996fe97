//! What the engine counts.
//!
//! In: increments from the log thread, flushes, compactions and reads. Out: a plain snapshot. Deliberately
//! absent: names and formats of any monitoring system.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Syncs of the log are counted by how long they took: up to each of these, in microseconds, and beyond.
pub const SYNC_BOUNDS_MICROS: [u64; 14] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000,
];

/// How long syncs of the log took, each with the write before it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyncTimes {
    /// For each of [`SYNC_BOUNDS_MICROS`] those that took no longer, nor as little as the bound before; last, the others.
    pub counts: [u64; SYNC_BOUNDS_MICROS.len() + 1],
    /// All together, in microseconds.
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
            /// How long syncs of the log took.
            pub sync_times: SyncTimes,
            /// Bytes in the active memtable.
            pub memtable_bytes: u64,
            /// Frozen memtables that wait for their flush.
            pub memtables_frozen: u64,
            /// Sorted runs: in so many places a read may have to look.
            pub runs: u64,
            /// Tables of which they consist.
            pub tables: u64,
            /// Their bytes on disk.
            pub table_bytes: u64,
            /// Keys in them; one that is in several runs counts several times.
            pub table_keys: u64,
            /// 1 while the disk is full and no values are taken.
            pub full: u64,
            /// Bytes waiting for the log.
            pub queue_bytes: u64,
            /// Bytes held by the block and value cache.
            pub cache_bytes: u64,
            /// Blocks and values that are known to be damaged, and neither given up nor written anew.
            pub damaged_pieces: u64,
            /// The last failure of background work that did not poison the database, empty if none.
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
    /// Operations in them.
    ops,
    /// Bytes that callers submitted.
    ingested_bytes,
    /// Bytes written to logs.
    log_bytes,
    /// Syncs of the log.
    log_syncs,
    /// Writes refused because too much was waiting.
    overloaded,
    /// Flushes of a memtable.
    flushes,
    /// Bytes that flushes wrote.
    flushed_bytes,
    /// Compactions.
    compactions,
    /// Bytes that compactions wrote.
    compacted_bytes,
    /// Keys that flushes and compactions have gone through, those under way included.
    merged_keys,
    /// Keys whose fragments the caller's fold refused to join in the background.
    folds_refused,
    /// Reads that asked tables.
    table_lookups,
    /// Table lookups that a filter answered.
    filter_skips,
    /// Blocks and values found in the cache.
    cache_hits,
    /// Blocks and values that were not, and had to be read from files.
    file_reads,
    /// Bytes that the verifier has read.
    verified_bytes,
    /// Times that the verifier came to the end of all tables.
    verify_passes,
    /// Damaged pieces that were given up after their repair.
    excised_pieces,
}

impl Counters {
    pub(crate) fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }

    /// A sync of the log that took so long.
    pub(crate) fn synced(&self, took: Duration) {
        let micros = took.as_micros() as u64;
        let place = SYNC_BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        Counters::add(&self.log_syncs, 1);
        Counters::add(&self.sync_counts[place], 1);
        Counters::add(&self.sync_micros, micros);
    }
}
