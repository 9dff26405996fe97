//! Runs flushes, and installs new tables: first in the manifest, then in the read state.
//!
//! A failure leaves both unchanged. `compact` and `ingest` install their tables in the same way.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Inner;
use super::commit::pack;
use super::pace::Pacer;
use crate::compaction::run::{Merger, Target};
use crate::error::Error;
use crate::levels::Levels;
use crate::levels::edit::Change;
use crate::levels::manifest::{self, ManifestWriter};
use crate::memtable::Memtable;
use crate::merge::MemtableSource;
use crate::metrics::Counters;
use crate::names;
use crate::table::builder::TableOptions;
use crate::table::{Table, TableMeta};

/// The manifest writer and the state that the manifest describes, which must change together.
pub(super) struct ManifestState {
    pub(super) manifest: ManifestWriter,
    pub(super) levels: Levels,
}

impl Inner {
    /// Flushes the oldest frozen memtable, if there is one.
    pub(super) fn try_flush_one(&self) -> Result<bool, Error> {
        self.check_poison()?;
        let mut flushed = self.flush_oldest();
        if matches!(flushed, Err(Error::NoSpace { .. })) && self.release_ballast() {
            flushed = self.flush_oldest();
        }
        self.background.set_flush_failure(flushed.as_ref().err().cloned());
        flushed
    }

    fn flush_oldest(&self) -> Result<bool, Error> {
        let _flushing = self.background.flushing.lock();
        let read_state = self.read_state();
        let Some(memtable) = read_state.frozen.last() else { return Ok(false) };
        let newer = read_state.frozen.iter().rev().nth(1).unwrap_or(&read_state.active);
        // An ingested run uses a sequence number that no write had.
        let (first, flushed) =
            (memtable.sequence_first.max(read_state.next_sequence()), newer.sequence_first - 1);
        let target = Target {
            sequences: (first, flushed.max(first)),
            older: &read_state.runs,
            bottom: read_state.runs.is_empty(),
            older_may_grow: self.keep_ingested_runs_open(),
            victims: &BTreeSet::new(),
            // Use the fast compression level even at the bottom, because a flushed table is soon compacted.
            table: self.table_options(self.options.block_zstd_level),
        };
        let source = MemtableSource::new(memtable.clone(), Bound::Unbounded, Bound::Unbounded);
        let added = self
            .write_tables(Pacer::for_flush(self), |merger| merger.merge(vec![Box::new(source)], &target))?;
        let changes = vec![Change::LogFloor(newer.log_number), Change::SequenceFlushed(flushed)];
        let mut manifest_state = self.manifest_state.lock();
        self.log_and_apply(&mut manifest_state, &added, changes)?;
        self.publish(&manifest_state, &[], &added, Some(memtable));
        drop(manifest_state);
        Counters::add(&self.counters.flushes, 1);
        Counters::add(&self.counters.flushed_bytes, written_bytes(&added));
        self.retire_log(memtable.log_number);
        self.after_install();
        Ok(true)
    }

    /// Keeps an obsolete log for recycling, or deletes it.
    fn retire_log(&self, number: u64) {
        let log = names::log(&self.dir, number);
        let mut recycled_logs = self.recycled_logs.lock();
        // On a full disk or without writes, the space matters more than the cheaper syncs of a recycled log.
        if recycled_logs.len() < self.options.log_files_recycled_max && !self.is_thorough() {
            recycled_logs.push(log);
        } else {
            // A log rotation needs the lock, and must not wait for the deletion.
            drop(recycled_logs);
            self.files.discard(&log);
        }
    }

    /// Durably appends an edit with new tables and other changes to the manifest, and applies it. If the edit
    /// is known to have failed, deletes the tables.
    pub(super) fn log_and_apply(
        &self,
        manifest_state: &mut ManifestState,
        added: &[Arc<Table>],
        others: Vec<Change>,
    ) -> Result<(), Error> {
        let additions = added.iter().map(|table| Change::AddTable(Box::new(table.meta().clone())));
        let changes = &additions.chain(others).collect::<Vec<_>>();
        let mut levels = manifest_state.levels.clone();
        // In a poisoned database, the read state may lag behind the manifest.
        let appended = self.check_poison().and_then(|()| {
            levels.apply(changes).expect("an edit built from the current state applies to it");
            // An open would refuse overlapping tables, so they must never become durable.
            levels.newest_first().expect("claims keep the tables of a run disjoint");
            manifest_state.manifest.append(changes)
        });
        match appended {
            Ok(()) => manifest_state.levels = levels,
            Err(Error::Poisoned { cause }) => return Err(self.poison(&Error::Poisoned { cause })),
            Err(error) => {
                added.iter().for_each(|table| self.files.discard_table(table.meta()));
                return Err(error);
            }
        }
        self.maybe_rotate_manifest(manifest_state)
    }

    /// Replaces a long manifest with a snapshot. If that fails, the old manifest stays in use.
    fn maybe_rotate_manifest(&self, manifest_state: &mut ManifestState) -> Result<(), Error> {
        if !manifest_state.manifest.is_long(self.options.manifest_bytes_max) {
            return Ok(());
        }
        let number = self.files.new_number();
        match ManifestWriter::create(self.fs.as_ref(), &self.dir, number, &manifest_state.levels) {
            Ok(manifest) => {
                let old = std::mem::replace(&mut manifest_state.manifest, manifest);
                self.files.discard(old.path());
            }
            Err(error @ Error::Poisoned { .. }) => return Err(self.poison(&error)),
            // Keep the old manifest only if `CURRENT` does not name the new one. Otherwise, later edits to
            // the old one would be lost.
            Err(error)
                if manifest::current(self.fs.as_ref(), &self.dir).is_ok_and(|at| at != Some(number)) =>
            {
                tracing::warn!(%error, "failed to rotate the manifest; continuing with the current file");
            }
            Err(error) => return Err(self.poison(&error)),
        }
        Ok(())
    }

    /// Shows readers an edit that is in the manifest. The manifest's lock keeps the runs from changing
    /// meanwhile, so readers are blocked only while the state is swapped.
    pub(super) fn publish(
        &self,
        _locked: &ManifestState,
        removed: &[Arc<Table>],
        added: &[Arc<Table>],
        flushed: Option<&Arc<Memtable>>,
    ) {
        let before = self.read_state();
        let runs = before.runs_after(removed, added);
        self.files.replace(removed, added);
        let mut read_state = self.read_state.write();
        *read_state = Arc::new(read_state.with_runs(runs, flushed));
        drop(read_state);
        self.count_runs();
    }

    pub(super) fn after_install(&self) {
        self.charge_cache();
        self.restore_ballast();
        self.background.retry_failed_work();
        self.background.wake();
    }

    /// Deducts the memory that the tables hold from the cache's budget.
    pub(super) fn charge_cache(&self) {
        self.files.cache.reserve(self.read_state().resident_bytes());
    }

    /// Runs the merges of one flush or compaction job, and returns their durable tables.
    pub(super) fn write_tables(
        &self,
        mut pacer: Pacer,
        merge: impl FnOnce(&mut Merger) -> Result<(), Error>,
    ) -> Result<Vec<Arc<Table>>, Error> {
        let mut merger = Merger {
            files: &self.files,
            fold: self.fold.as_ref(),
            zones: &self.zones(),
            now_ms: self.now_ms.load(Ordering::Relaxed),
            is_thorough: self.is_thorough(),
            pack: &|body| pack(&self.options, body),
            progress: &mut |written_bytes| {
                Counters::add(&self.counters.merged_keys, 1);
                pacer.pace(written_bytes);
                if self.is_closed() { Err(Error::NotOpen) } else { Ok(()) }
            },
            tables: Vec::new(),
        };
        merge(&mut merger)
            .inspect_err(|_| merger.tables.iter().for_each(|meta| self.files.discard_table(meta)))?;
        self.open_new_tables(&merger.tables)
    }

    pub(super) fn table_options(&self, zstd_level: i32) -> TableOptions {
        let options = &self.options;
        TableOptions {
            partition_blocks: options.partition_blocks,
            block_bytes: options.block_bytes,
            large_value_bytes: options.large_value_bytes,
            zstd_level,
            bloom_bits: options.bloom_bits,
            hash_seed: self.hash_seed,
            keys_max: options.table_keys_max,
            bytes_max: options.table_bytes_max,
            sync_bytes: options.table_sync_bytes,
        }
    }

    /// Syncs the directory entries of finished tables and opens them, which reads back their metadata.
    pub(super) fn open_new_tables(&self, written: &[TableMeta]) -> Result<Vec<Arc<Table>>, Error> {
        if !written.is_empty() {
            self.fs.sync_dir(&self.dir).map_err(|e| Error::failed_sync(&self.dir, e))?;
        }
        let open = |meta: &TableMeta| {
            let table =
                Table::new(&self.files, names::table(&self.dir, meta.number), meta.clone(), Vec::new());
            table.outline()?;
            Ok(table)
        };
        let opened = written.iter().map(open).collect::<Result<_, Error>>();
        opened.inspect_err(|_| written.iter().for_each(|meta| self.files.discard_table(meta)))
    }

    pub(super) fn flush(&self) -> Result<(), Error> {
        self.check_usable()?;
        let _unpaced = self.pacing.suspend();
        let mut log = self.log.lock();
        self.rotate(&mut log)?;
        drop(log);
        self.background.retry_failed_work();
        let newest = self.read_state().frozen.first().cloned();
        let Some(newest) = newest else { return Ok(()) };
        while self.read_state().frozen.iter().any(|memtable| Arc::ptr_eq(memtable, &newest)) {
            // Concurrent callers are serialized by the flush lock.
            self.try_flush_one().inspect_err(|error| self.record_error(error))?;
        }
        Ok(())
    }
}

/// Returns the size of new tables and of the value files that were written with them.
pub(super) fn written_bytes(tables: &[Arc<Table>]) -> u64 {
    let bytes =
        |meta: &TableMeta| meta.file_bytes + meta.new_value_files().map(|file| file.file_bytes).sum::<u64>();
    tables.iter().map(|table| bytes(table.meta())).sum()
}
