//! Pieces of an export become a table, and the table becomes part of the database: no log, no memtable.
//!
//! ```text
//!   stage ─▶ add, piece by piece ─▶ sync ─▶ ingest: into a run of earlier chunks that has a gap for it, or as the newest run
//!                                        └▶ dropped: the file goes
//! ```
//!
//! Every record is a merge, so an ingest hides nothing. What the database holds of a key may hide the ingested record, if it is a put or
//! a remove: the caller must not count on any record. Chunks that follow one another make one run, so that no merge rewrites them. In:
//! pieces that are never trusted. Out: one edit of the manifest. Deliberately absent: whether the records are wanted.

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

/// A staged table is synced so often at least: it is written faster than any other, and the log's syncs wait behind its own.
const SYNC_BYTES_MAX: u64 = 2 << 20;
/// A run that got a table within so long is taken to get more.
const GROWING_MS: u64 = 30_000;

/// A table that is being written, and that no read sees.
pub struct StagedTable {
    inner: Arc<Inner>,
    path: PathBuf,
    /// `None` once the table is the database's, or is taken away by whoever failed to make it so.
    builder: Option<TableBuilder>,
}

impl Db {
    /// Begins a table for the pieces of one chunk. Refused while the disk is full.
    pub fn stage(&self) -> Result<StagedTable, Error> {
        let inner = self.inner.clone();
        inner.check_usable()?;
        let number = inner.new_file_number();
        let path = names::table(&inner.dir, number);
        inner.check_room(&path)?;
        let options = inner.table_options(inner.options.block_zstd_level);
        let options = TableOptions { sync_bytes: options.sync_bytes.min(SYNC_BYTES_MAX), ..options };
        let builder = TableBuilder::create(inner.fs.as_ref(), path.clone(), number, options)?;
        Ok(StagedTable { inner, path, builder: Some(builder) })
    }
}

impl StagedTable {
    /// Adds the records of a piece for whose key and head `is_kept` says so. [`Error::Corruption`]: the bytes are no next piece.
    pub fn add(
        &mut self,
        piece: &Bytes,
        mut is_kept: impl FnMut(&Bytes, &Bytes) -> bool,
    ) -> Result<(), Error> {
        let (StagedTable { inner, path, builder }, mut reader) = (self, Reader::new(piece));
        let builder = builder.as_mut().expect("a table is staged until it is consumed");
        inner.check_room(path)?;
        while reader.remaining() > 0 {
            let offset = reader.position() as u64;
            let malformed = |what| Error::corruption(path, offset, what);
            let (key, head, mut body) =
                read_record(piece, &mut reader).ok_or_else(|| malformed("no record"))?;
            if builder.last_key().is_some_and(|last| key <= *last) {
                return Err(malformed("a key out of order"));
            }
            if body.zstd && (body.raw_len as usize) < inner.options.large_value_bytes {
                body = Body::raw(body.load().ok_or_else(|| malformed("a body that does not decompress"))?);
            }
            if is_kept(&key, &head) {
                let mut fragment = Fragment { kind: Kind::Merge, head, value: Value::Held(body) };
                builder.note_expiry(inner.fold.as_ref(), &key, &mut fragment, 0);
                builder.add(&key, &[fragment])?;
            }
        }
        Ok(())
    }

    /// Puts what was added on the device, so that [`StagedTable::ingest`] is quick.
    pub fn sync(&mut self) -> Result<(), Error> {
        let synced = self.builder.as_mut().map_or(Ok(()), TableBuilder::sync);
        synced.inspect_err(|error| self.inner.poison_if_unknown(error))
    }

    /// Makes the records visible, all or none, durably.
    pub fn ingest(mut self) -> Result<(), Error> {
        self.inner.check_usable()?;
        let Some(keys) = self.builder.as_ref().and_then(TableBuilder::keys) else { return Ok(()) };
        let (inner, builder) = (&self.inner, self.builder.take().expect("it has keys"));
        let host = inner.claim_host(&keys);
        let installed = inner.install_ingested(builder, &self.path, host.as_ref());
        host.iter().for_each(|host| inner.release(std::slice::from_ref(host)));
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
    /// Whether chunks are still coming for a run. A merge of such runs would be done again and again, unless runs are getting many.
    pub(super) fn is_growing(&self, work: &Work, run: &SortedRun) -> bool {
        let (first, last) = run.sequences();
        let is_recent = |at_ms: &u64| self.now_ms.load(Ordering::Relaxed).abs_diff(*at_ms) < GROWING_MS;
        first == last
            && work.ingested.get(&first).is_some_and(is_recent)
            && self.shape().runs.len() < self.options.runs_max / 2
    }

    /// An ingest leaves the writers room for a flush.
    fn check_room(&self, path: &Path) -> Result<(), Error> {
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

    /// Of the runs of earlier chunks that have a gap for these keys, the one that ends nearest before them. No merge takes it meanwhile.
    fn claim_host(&self, keys: &KeySpan) -> Option<SortedRun> {
        let mut work = self.background.work.lock();
        let shape = self.shape();
        work.ingested
            .retain(|sequence, _| shape.runs.iter().any(|run| run.sequences() == (*sequence, *sequence)));
        let has_gap = |run: &&SortedRun| {
            work.ingested.contains_key(&run.sequences().0)
                && run.tables().iter().all(|table| {
                    !work.busy.contains(&table.meta().number) && table.keys().intersection(keys).is_none()
                })
        };
        let end_before = |run: &&SortedRun| {
            run.tables().iter().map(|table| table.keys().to).filter(|end| *end <= keys.from).max()
        };
        let host = shape.runs.iter().filter(has_gap).max_by_key(end_before)?.clone();
        work.busy.extend(host.tables().iter().map(|table| table.meta().number));
        Some(host)
    }

    fn install_ingested(
        &self,
        builder: TableBuilder,
        path: &Path,
        host: Option<&SortedRun>,
    ) -> Result<(), Error> {
        // A flush makes a newest run, too.
        let _flushing = host.is_none().then(|| self.background.flushing.lock());
        let newest = self.shape().next_sequence();
        let sequences = host.map_or((newest, newest), SortedRun::sequences);
        let written = builder.finish(sequences);
        let run = self.adopt(vec![written.inspect_err(|_| self.discard(path))?])?.expect("one table");
        let table = &run.tables()[0];
        let mut ledger = self.ledger.lock();
        self.record(&mut ledger, &[Change::AddTable(Box::new(table.meta().clone()))], run.tables())?;
        let mut shape = self.shape.write();
        *shape = Arc::new(match host {
            Some(host) => shape.compacted(std::slice::from_ref(host), Some(host.with(table.clone()))),
            None => shape.with_newest(run),
        });
        drop((shape, ledger));
        self.background.work.lock().ingested.insert(sequences.0, self.now_ms.load(Ordering::Relaxed));
        Ok(())
    }
}
