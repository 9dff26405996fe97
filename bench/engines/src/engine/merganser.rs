//! Merganser's engine.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use merganser_storage::fs::os::OsFs;
use merganser_storage::{Db, Durability, KeySpan, NewestWins, NoSink, Op, Options, PageRequest, Record};

use super::{CACHE_BYTES, Engine, MEMTABLE_BYTES};

/// Opens a database that, like the other engines and unlike a node, does not pace its background work and does
/// not compress its oldest run harder.
pub fn open(dir: &Path, is_leveled: bool) -> Result<Db> {
    let options = Options {
        memtable_bytes: MEMTABLE_BYTES as usize,
        log_file_bytes: MEMTABLE_BYTES,
        cache_bytes: CACHE_BYTES,
        background_bytes_per_s: u64::MAX,
        bottom_zstd_level: Options::default().block_zstd_level,
        ballast_bytes: 0,
        ..Options::default()
    };
    let (db, _) = Db::open(Arc::new(OsFs), dir, options, Arc::new(NewestWins), Arc::new(NoSink))?;
    db.set_leveled(is_leveled.then(all_keys).into_iter().collect());
    Ok(db)
}

pub fn all_keys() -> KeySpan {
    KeySpan { from: Bytes::new(), to: Bytes::from_static(&[0xff]) }
}

pub fn put((key, body): (Bytes, Bytes)) -> Op {
    Op::Put { key, record: Record { head: Bytes::new(), body } }
}

impl Engine for Db {
    fn write(&self, batch: Vec<(Bytes, Bytes)>) -> Result<()> {
        Ok(Db::write(self, batch.into_iter().map(put).collect(), Durability::None)?)
    }

    fn read(&self, key: &[u8]) -> Result<usize> {
        Ok(self.get(key)?.map_or(0, |record| record.body.len()))
    }

    fn scan(&self) -> Result<usize> {
        let (KeySpan { from, to }, mut bytes) = (all_keys(), 0);
        let request = PageRequest {
            from,
            to,
            records_max: usize::MAX,
            bytes_max: usize::MAX,
            heads_only: false,
            backwards: false,
            above_damage: false,
        };
        self.lend_page(&request, &mut |key, _, body, _| bytes += key.len() + body.len())?;
        Ok(bytes)
    }

    fn flush(&self) -> Result<()> {
        Ok(Db::flush(self)?)
    }

    fn is_busy(&self) -> bool {
        let metrics = self.metrics();
        metrics.memtables_frozen + metrics.compaction_debt_bytes > 0
    }
}
