//! The options for opening a database.
//!
//! `Options::default` suits a server. Each write specifies its own durability, and `Db::set_leveled` chooses
//! the compaction strategy of key spans.

use std::time::Duration;

/// The default of [`Options::large_value_bytes`].
pub(crate) const LARGE_VALUE_BYTES: usize = 2 << 10;
/// The default of [`Options::value_zstd_level`].
pub(crate) const VALUE_ZSTD_LEVEL: i32 = -1;

/// How background work is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Background {
    /// One log thread, one flush thread, and this many threads for compaction.
    Threads {
        /// Number of compaction threads, at least 1.
        compaction: usize,
    },
    /// No threads: [`Db::step`](crate::Db::step) does one unit of work at a time, for simulation.
    Stepped,
}

/// Settings of a database. Sizes are targets, not exact bounds.
#[derive(Debug, Clone)]
pub struct Options {
    /// How background work is run.
    pub background: Background,
    /// Called at the start of each compaction thread, for example to lower its priority. It is not called for
    /// the log and flush threads, because writers wait for those.
    pub on_compaction_thread_start: fn(),
    /// Size at which a memtable is frozen and flushed.
    pub memtable_bytes: usize,
    /// Number of frozen (immutable) memtables at which writes stall.
    pub memtables_frozen_max: usize,
    /// Log files are pre-allocated to this size.
    pub log_file_bytes: u64,
    /// Size of a log at which its memtable is frozen even if it is not full. Each sync takes at least one sector
    /// of the log, so small writes fill a log long before its memtable.
    pub log_bytes_max: u64,
    /// Maximum number of obsolete log files that are kept for recycling.
    pub log_files_recycled_max: usize,
    /// Size of the ballast file, which reserves space for flushes, opens and removes on a full disk. While
    /// the ballast is released, writes with values fail with `Error::NoSpace`. Twice the memtable size is
    /// enough. 0 disables it.
    pub ballast_bytes: u64,
    /// Maximum time until a write with `Durability::Interval` is synced.
    pub sync_interval: Duration,
    /// Maximum size of the write queue. Beyond it, writes fail with `Error::Overloaded`.
    pub queue_bytes_max: usize,
    /// Approximate maximum size of a group commit.
    pub group_bytes_max: usize,
    /// Size of the cache for blocks, values, indexes and filters. The tables' metadata is charged to it too.
    pub cache_bytes: u64,
    /// Maximum number of tables and value files that are kept open.
    pub open_files_max: usize,
    /// Smaller bodies are always logged whole. Values below 512 count as 512.
    pub delta_body_bytes_min: usize,
    /// Number of data blocks that share one partition of a table's index and filter.
    pub partition_blocks: u64,
    /// Target size of an uncompressed data block.
    pub block_bytes: usize,
    /// Bodies of at least this size are compressed once and stored outside the data blocks.
    pub large_value_bytes: usize,
    /// zstd level for large values (negative levels are the fast ones).
    pub value_zstd_level: i32,
    /// zstd level for the data blocks of flushes and non-bottommost compactions.
    pub block_zstd_level: i32,
    /// zstd level for the data blocks of the bottommost run, which is rewritten least often.
    pub bottom_zstd_level: i32,
    /// Bloom filter bits per key. 10 gives about 1 % false positives, and 0 disables filters.
    pub bloom_bits: usize,
    /// Seed of the Bloom filters and checksum salts. It is stored in the manifest, so only the first open's
    /// value is used. The default is for simulations; a server should use a secret random value.
    pub hash_seed: u64,
    /// Maximum number of keys per table. Larger compactions write several tables. Building a table takes
    /// eight bytes of memory per key.
    pub table_keys_max: u64,
    /// Approximate maximum size of a table or a value file.
    pub table_bytes_max: u64,
    /// If a table points into more value files, the next compaction copies values to reduce their number.
    pub table_value_files_max: usize,
    /// Approximate maximum input of one compaction job. A larger compaction runs as a series of jobs.
    pub compaction_bytes_max: u64,
    /// Bytes per second that a flush or compaction writes when it has no debt. Unused in stepped mode.
    pub background_bytes_per_s: u64,
    /// Bytes between syncs while a table is written, which bounds the data that a WAL sync can queue behind.
    pub table_sync_bytes: u64,
    /// Number of runs of similar size that size-tiered compaction merges into one.
    pub tier_fanout: usize,
    /// Percentage of table data that must be overwritten or removed to trigger a compaction that reclaims
    /// space.
    pub garbage_percent: u64,
    /// Replaces `garbage_percent` for leveled keys.
    pub garbage_percent_leveled: u64,
    /// Replaces both while the database is idle or the disk is nearly full.
    pub garbage_percent_idle: u64,
    /// Replaces that too while the database is quiet: it is idle, and hardly any of the writes have bodies.
    pub garbage_percent_quiet: u64,
    /// Number of consecutive background polls (about one per second) with no work and few writes, after which
    /// the database is idle or quiet.
    pub idle_polls: u32,
    /// Size above which the manifest is rewritten, provided that it is also several times the size of its
    /// snapshot.
    pub manifest_bytes_max: u64,
    /// Number of sorted runs at which write throttling reaches its maximum.
    pub runs_max: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            background: Background::Threads { compaction: 1 },
            on_compaction_thread_start: || (),
            memtable_bytes: 64 << 20,
            memtables_frozen_max: 4,
            log_file_bytes: 64 << 20,
            log_bytes_max: 64 << 20,
            log_files_recycled_max: 1,
            ballast_bytes: 128 << 20,
            sync_interval: Duration::from_millis(10),
            queue_bytes_max: 64 << 20,
            group_bytes_max: 8 << 20,
            cache_bytes: 128 << 20,
            open_files_max: 512,
            delta_body_bytes_min: 8 << 10,
            partition_blocks: 256,
            block_bytes: 4 << 10,
            large_value_bytes: LARGE_VALUE_BYTES,
            value_zstd_level: VALUE_ZSTD_LEVEL,
            block_zstd_level: -1,
            bottom_zstd_level: 1,
            bloom_bits: 10,
            hash_seed: 0x6d65_7267_616e_7365,
            table_keys_max: 4 << 20,
            table_bytes_max: 64 << 20,
            table_value_files_max: 512,
            compaction_bytes_max: 1 << 30,
            background_bytes_per_s: 16 << 20,
            table_sync_bytes: 1 << 20,
            tier_fanout: 4,
            runs_max: 32,
            garbage_percent: 60,
            garbage_percent_leveled: 30,
            garbage_percent_idle: 20,
            garbage_percent_quiet: 1,
            idle_polls: 30,
            manifest_bytes_max: 1 << 20,
        }
    }
}

impl Options {
    /// Returns options with small sizes and no threads, for simulated nodes.
    pub fn stepped() -> Options {
        Options {
            background: Background::Stepped,
            memtable_bytes: 64 << 10,
            log_file_bytes: 64 << 10,
            ballast_bytes: 0,
            cache_bytes: 1 << 20,
            idle_polls: 1_000,
            ..Options::default()
        }
    }
}
