//! fjall, with leveled compaction and blob files.

use std::path::Path;

use anyhow::Result;
use bytes::Bytes;
use fjall::config::CompressionPolicy;
use fjall::{CompressionType, Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions};

use super::{CACHE_BYTES, Engine, LARGE_VALUE_BYTES, MEMTABLE_BYTES};

struct Fjall {
    keyspace: Keyspace,
    db: Database,
}

pub fn open(dir: &Path) -> Result<Box<dyn Engine>> {
    let db = Database::builder(dir).cache_size(CACHE_BYTES).open()?;
    let keyspace = db.keyspace("bench", || {
        KeyspaceCreateOptions::default()
            .max_memtable_size(MEMTABLE_BYTES)
            .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
            .with_kv_separation(Some(KvSeparationOptions::default().separation_threshold(LARGE_VALUE_BYTES)))
    })?;
    Ok(Box::new(Fjall { keyspace, db }))
}

impl Engine for Fjall {
    fn write(&self, batch: Vec<(Bytes, Bytes)>) -> Result<()> {
        let mut writes = self.db.batch();
        batch.iter().for_each(|(key, value)| writes.insert(&self.keyspace, &key[..], &value[..]));
        Ok(writes.commit()?)
    }

    fn read(&self, key: &[u8]) -> Result<usize> {
        Ok(self.keyspace.get(key)?.map_or(0, |value| value.len()))
    }

    fn scan(&self) -> Result<usize> {
        self.keyspace
            .iter()
            .map(|item| Ok(item.into_inner().map(|(key, value)| key.len() + value.len())?))
            .sum()
    }

    fn flush(&self) -> Result<()> {
        Ok(self.keyspace.rotate_memtable_and_wait()?)
    }

    fn is_busy(&self) -> bool {
        self.keyspace.sealed_memtable_count() + self.db.active_compactions() > 0
    }
}
