//! The engines, behind one interface and with like settings: a Bloom filter of 10 bits, 4 KiB blocks, their fast
//! compression at every level, value separation from 2 KiB, and a log that is written but not synced.

mod fjall;
pub mod merganser;
mod rocksdb;

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;

/// A quarter of a node's defaults, so that a short run has many flushes and does not fit into the cache.
pub const MEMTABLE_BYTES: u64 = 16 << 20;
pub const CACHE_BYTES: u64 = 32 << 20;
const LARGE_VALUE_BYTES: u32 = 2 << 10;

pub type Open = fn(&Path) -> Result<Box<dyn Engine>>;

pub const ALL: [(&str, Open); 4] = [
    ("size-tiered", |dir| Ok(Box::new(merganser::open(dir, false)?))),
    ("leveled", |dir| Ok(Box::new(merganser::open(dir, true)?))),
    ("RocksDB", rocksdb::open),
    ("fjall", fjall::open),
];

pub trait Engine {
    fn write(&self, batch: Vec<(Bytes, Bytes)>) -> Result<()>;
    /// Returns the length of a key's value, or 0 if it has none.
    fn read(&self, key: &[u8]) -> Result<usize>;
    /// Visits all keys and values, and returns their total length.
    fn scan(&self) -> Result<usize>;
    /// Flushes the memtables and waits for that.
    fn flush(&self) -> Result<()>;
    /// Returns whether a flush or compaction is running.
    fn is_busy(&self) -> bool;

    /// Waits for the background work that is due.
    fn settle(&self) {
        let mut quiet_polls = 0;
        while quiet_polls < 3 {
            std::thread::sleep(Duration::from_millis(5));
            quiet_polls = if self.is_busy() { 0 } else { quiet_polls + 1 };
        }
    }
}
