//! Ingestion: builds a table from the pieces of an export and adds it to the database, bypassing the WAL and
//! the memtable.
//!
//! ```text
//!   stage ─▶ add each piece ─▶ sync ─▶ ingest: into an ingested run that it does not overlap, or as the newest run
//!                                   └▶ drop: the file is deleted
//! ```
//!
//! Pieces are untrusted and validated. The table becomes visible atomically, with one manifest edit.
//! Consecutive chunks join one sorted run, so that no compaction has to rewrite them.
//!
//! Every record is ingested as a merge, so it shadows nothing. An existing put or remove of the key may
//! shadow the ingested record, so the caller must not rely on any record being visible.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::background::Work;
use super::export::read_record;
use super::{Db, Inner};
use crate::encoding::Reader;
use crate::error::Error;
use crate::fragment::{Body, Fragment, Kind, Value};
use crate::key_span::KeySpan;
use crate::levels::edit::Change;
use crate::names;
use crate::table::SortedRun;
use crate::table::builder::{TableBuilder, TableOptions};

/// Maximum bytes between syncs of a staged table. It is written faster than other tables, and WAL syncs queue
/// behind its syncs.
const SYNC_BYTES_MAX: u64 = 2 << 20;
/// A run that received a table within this time is expected to receive more.
const GROWING_MS: u64 = 30_000;

/// A table that is being built for ingestion and is not yet visible to reads.
pub struct StagedTable {
    inner: Arc<Inner>,
    path: PathBuf,
    /// `None` once `ingest` has taken the builder, and with it the responsibility for the file.
    builder: Option<TableBuilder>,
}

impl Db {
    /// Starts a table for the pieces of one chunk. Fails while the disk is full.
    pub fn stage(&self) -> Result<StagedTable, Error> {
        let inner = self.inner.clone();
        inner.check_usable()?;
        let number = inner.new_file_number();
        let path = names::table(&inner.dir, number);
        inner.check_disk_space(&path)?;
        let options = inner.table_options(inner.options.block_zstd_level);
        let options = TableOptions { sync_bytes: options.sync_bytes.min(SYNC_BYTES_MAX), ..options };
        let builder = TableBuilder::create(inner.fs.as_ref(), path.clone(), number, options)?;
        Ok(StagedTable { inner, path, builder: Some(builder) })
    }
}

impl StagedTable {
    /// Adds the records of `piece` whose key and head `is_kept` accepts. Returns [`Error::Corruption`] if the
    /// piece is malformed or out of order.
    pub fn add(
        &mut self,
        piece: &Bytes,
        mut is_kept: impl FnMut(&Bytes, &Bytes) -> bool,
    ) -> Result<(), Error> {
        let (StagedTable { inner, path, builder }, mut reader) = (self, Reader::new(piece));
        let builder = builder.as_mut().expect("a table is staged until it is consumed");
        inner.check_disk_space(path)?;
        while reader.remaining() > 0 {
            let offset = reader.position() as u64;
            let malformed = |what| Error::corruption(path, offset, what);
            let (key, head, mut body) =
                read_record(piece, &mut reader).ok_or_else(|| malformed("malformed record"))?;
            if builder.last_key().is_some_and(|last| key <= *last) {
                return Err(malformed("key out of order"));
            }
            if body.zstd && (body.raw_len as usize) < inner.options.large_value_bytes {
                body = Body::raw(body.load().ok_or_else(|| malformed("failed to decompress a body"))?);
            }
            if is_kept(&key, &head) {
                let mut fragment = Fragment { kind: Kind::Merge, head, value: Value::Held(body) };
                builder.apply_expiry(inner.fold.as_ref(), &key, &mut fragment, 0);
                builder.add(&key, &[fragment])?;
            }
        }
        Ok(())
    }

    /// Syncs the data added so far, so that [`StagedTable::ingest`] is quick.
    pub fn sync(&mut self) -> Result<(), Error> {
        let synced = self.builder.as_mut().map_or(Ok(()), TableBuilder::sync);
        synced.inspect_err(|error| self.inner.poison_if_unknown(error))
    }

    /// Makes the records visible, atomically and durably.
    pub fn ingest(mut self) -> Result<(), Error> {
        self.inner.check_usable()?;
        let Some(keys) = self.builder.as_ref().and_then(TableBuilder::keys) else { return Ok(()) };
        let (inner, builder) = (&self.inner, self.builder.take().expect("it has keys"));
        let target = inner.claim_target_run(&keys);
        let installed = inner.install_ingested(builder, &self.path, target.as_ref());
        target.iter().for_each(|target| inner.release(std::slice::from_ref(target)));
        inner.after_install();
        installed.inspect_err(|error| inner.poison_if_unknown(error))
    }
}

impl Drop for StagedTable {
    fn drop(&mut self) {
        if self.builder.take().is_some() {
            self.inner.discard(&self.path);
        }
    }
}

impl Inner {
    /// Returns whether more chunks are expected for a run. Compacting such a run would be repeated work, so
    /// it is deferred unless there are too many runs.
    pub(super) fn is_growing(&self, work: &Work, run: &SortedRun) -> bool {
        let (first, last) = run.sequences();
        let is_recent = |at_ms: &u64| self.now_ms.load(Ordering::Relaxed).abs_diff(*at_ms) < GROWING_MS;
        first == last
            && work.ingested.get(&first).is_some_and(is_recent)
            && self.read_state().runs.len() < self.options.runs_max / 2
    }

    /// Checks that the disk is not full and still has space for a flush.
    fn check_disk_space(&self, path: &Path) -> Result<(), Error> {
        let lacking = (self.options.memtable_bytes as u64).saturating_sub(self.available_bytes());
        match self.is_full() || lacking > 0 {
            true => Err(Error::NoSpace { file: path.to_owned(), needed_bytes: Some(self.lacking_bytes()) }),
            false => Ok(()),
        }
    }

    fn poison_if_unknown(&self, error: &Error) {
        if let Error::Poisoned { .. } = error {
            self.poison(error);
        }
    }

    /// Picks the ingested run that does not overlap `keys` and ends closest before them, and marks it busy so
    /// that no compaction takes it.
    fn claim_target_run(&self, keys: &KeySpan) -> Option<SortedRun> {
        let mut work = self.background.work.lock();
        let read_state = self.read_state();
        work.ingested.retain(|sequence, _| {
            read_state.runs.iter().any(|run| run.sequences() == (*sequence, *sequence))
        });
        let has_gap = |run: &&SortedRun| {
            work.ingested.contains_key(&run.sequences().0)
                && run.tables().iter().all(|table| {
                    !work.busy.contains(&table.meta().number) && table.keys().intersection(keys).is_none()
                })
        };
        let end_before = |run: &&SortedRun| {
            run.tables().iter().map(|table| table.keys().to).filter(|end| *end <= keys.from).max()
        };
        let target = read_state.runs.iter().filter(has_gap).max_by_key(end_before)?.clone();
        work.busy.extend(target.tables().iter().map(|table| table.meta().number));
        Some(target)
    }

    fn install_ingested(
        &self,
        builder: TableBuilder,
        path: &Path,
        target: Option<&SortedRun>,
    ) -> Result<(), Error> {
        // Exclude flushes, which also add a newest run.
        let _flushing = target.is_none().then(|| self.background.flushing.lock());
        let newest = self.read_state().next_sequence();
        let sequences = target.map_or((newest, newest), SortedRun::sequences);
        let written = builder.finish(sequences);
        let run =
            self.open_new_tables(vec![written.inspect_err(|_| self.discard(path))?])?.expect("one table");
        let table = &run.tables()[0];
        let mut manifest_state = self.manifest_state.lock();
        self.log_and_apply(
            &mut manifest_state,
            &[Change::AddTable(Box::new(table.meta().clone()))],
            run.tables(),
        )?;
        let mut read_state = self.read_state.write();
        *read_state = Arc::new(match target {
            Some(target) => {
                read_state.compacted(std::slice::from_ref(target), Some(target.with(table.clone())))
            }
            None => read_state.with_newest(run),
        });
        drop((read_state, manifest_state));
        self.background.work.lock().ingested.insert(sequences.0, self.now_ms.load(Ordering::Relaxed));
        Ok(())
    }
}
