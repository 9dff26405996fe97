//! Ingestion: builds a table from the pieces of an export and adds it to the database, bypassing the WAL and
//! the memtable.
//!
//! ```text
//!   stage ─▶ add each piece ─▶ sync ─▶ ingest: into an ingested run that it does not overlap, or as the newest run
//!                                   └▶ drop: its files are deleted
//! ```
//!
//! Pieces are untrusted and validated. The table becomes visible atomically, with one manifest edit.
//! Consecutive chunks join one sorted run, so that no compaction has to rewrite them.
//!
//! Every record is ingested as a merge, so it shadows nothing. An existing put or remove of the key may
//! shadow the ingested record, so the caller must not rely on any record being visible.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::export::read_record;
use super::schedule::Schedule;
use super::{Db, Inner};
use crate::compaction::plan::Area;
use crate::encoding::Reader;
use crate::error::Error;
use crate::fragment::{Body, Fragment, Kind, Value};
use crate::key_span::KeySpan;
use crate::table::SortedRun;
use crate::table::builder::TableBuilder;

/// A run that received a table within this time is expected to receive more.
const GROWING_MS: u64 = 30_000;
/// After this long without an ingestion, further tables begin a new run.
const OPEN_MS: u64 = 3_600_000;

/// A table that is being built for ingestion and is not yet visible to reads.
pub struct StagedTable {
    // Dropped first, so that its files are deleted while the directory is locked.
    builder: TableBuilder,
    inner: Arc<Inner>,
}

impl Db {
    /// Starts a table for the pieces of one chunk. Fails while the disk is full.
    pub fn stage(&self) -> Result<StagedTable, Error> {
        let inner = self.inner.clone();
        inner.check_usable()?;
        inner.check_disk_space(&inner.dir)?;
        let builder =
            TableBuilder::create(&inner.files, inner.table_options(inner.options.block_zstd_level))?;
        Ok(StagedTable { builder, inner })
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
        let (StagedTable { inner, builder }, mut reader) = (self, Reader::new(piece));
        let path = &builder.path().to_owned();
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
                builder.add(&key, &[fragment], &BTreeSet::new())?;
            }
        }
        Ok(())
    }

    /// Syncs the data added so far, so that [`StagedTable::ingest`] is quick.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.builder.sync().inspect_err(|error| self.inner.poison_if_unknown(error))
    }

    /// Makes the records visible, atomically and durably.
    pub fn ingest(self) -> Result<(), Error> {
        let StagedTable { inner, builder } = self;
        inner.check_usable()?;
        let Some(keys) = builder.keys() else { return Ok(()) };
        let target = inner.claim_target_run(&keys);
        let installed = inner.install_ingested(builder, target.as_ref().map(|target| *target.runs.start()));
        target.iter().for_each(|target| inner.release(target));
        inner.after_install();
        installed.inspect_err(|error| inner.poison_if_unknown(error))
    }
}

impl Inner {
    /// Returns whether more chunks are expected for a run. Compacting such a run would be repeated work, so
    /// it is deferred unless there are too many runs.
    pub(super) fn is_growing(&self, schedule: &Schedule, run: &SortedRun) -> bool {
        let (first, last) = run.sequences();
        let is_recent = |at_ms: &u64| self.now_ms.load(Ordering::Relaxed).abs_diff(*at_ms) < GROWING_MS;
        first == last
            && schedule.ingested.get(&first).is_some_and(is_recent)
            && self.pacing.runs.load(Ordering::Relaxed) < self.options.runs_max / 2
    }

    /// Returns whether tables may still join the existing runs, and closes those runs if not. Until then a merge
    /// keeps all removes: an ingested record that one of them has shadowed must not appear later.
    pub(super) fn keep_ingested_runs_open(&self) -> bool {
        let (mut schedule, now_ms) = (self.schedule.lock(), self.now_ms.load(Ordering::Relaxed));
        let is_open = schedule.last_ingestion_ms.is_some_and(|at_ms| now_ms.abs_diff(at_ms) < OPEN_MS);
        if !is_open {
            schedule.ingested.clear();
        }
        is_open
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

    /// Picks the ingested run that does not overlap `keys` and ends closest before them, and claims all of it,
    /// so that it still exists when the table joins it.
    fn claim_target_run(&self, keys: &KeySpan) -> Option<Area> {
        let mut schedule = self.schedule.lock();
        schedule.last_ingestion_ms = Some(self.now_ms.load(Ordering::Relaxed));
        let read_state = self.read_state();
        let area = |run: &SortedRun| Area::of(KeySpan::all(), std::slice::from_ref(run));
        let has_gap = |run: &&SortedRun| {
            let (first, last) = run.sequences();
            first == last
                && schedule.ingested.contains_key(&first)
                && run.overlapping(keys).is_empty()
                && !schedule.is_claimed(&area(run))
        };
        let end_before = |run: &&SortedRun| {
            run.tables().iter().map(|table| table.keys().to).filter(|end| *end <= keys.from).max()
        };
        let target = area(read_state.runs.iter().filter(has_gap).max_by_key(end_before)?);
        schedule.claims.push(target.clone());
        Some(target)
    }

    /// Adds the table to the run with the sequence number `target`, or as the newest run.
    fn install_ingested(&self, builder: TableBuilder, target: Option<u64>) -> Result<(), Error> {
        // Exclude flushes, which also add a newest run.
        let _flushing = target.is_none().then(|| (self.pacing.suspend(), self.background.flushing.lock()));
        let sequence = target.unwrap_or_else(|| self.read_state().next_sequence());
        let added = self.open_new_tables(&[builder.finish((sequence, sequence))?])?;
        let mut manifest_state = self.manifest_state.lock();
        self.log_and_apply(&mut manifest_state, &added, Vec::new())?;
        // No compaction may claim the run before it is marked.
        let mut schedule = self.schedule.lock();
        self.publish(&manifest_state, &[], &added, None);
        schedule.ingested.insert(sequence, self.now_ms.load(Ordering::Relaxed));
        Ok(())
    }
}
