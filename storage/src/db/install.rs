//! Runs flushes and compactions, and installs their results: first in the manifest, then in the read state.
//!
//! A failure leaves both unchanged. `background` schedules this work, `compaction::pick` chooses the inputs,
//! and `compaction::run` merges them.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Inner;
use super::background::{POLL_INTERVAL, Work};
use super::commit::pack;
use super::read_state::ReadState;
use super::remove::Removal;
use crate::compaction::pick::{
    GarbageThreshold, Run, Tiers, pick, pick_expired, pick_manual, pick_removed, pick_shadowing, pick_single,
};
use crate::compaction::run::{Job, run};
use crate::error::Error;
use crate::key_span::KeySpan;
use crate::levels::Levels;
use crate::levels::edit::Change;
use crate::levels::manifest::{self, ManifestWriter};
use crate::memtable::Memtable;
use crate::merge::{MemtableSource, Source};
use crate::metrics::Counters;
use crate::names;
use crate::table::builder::TableOptions;
use crate::table::sorted_run::RunSource;
use crate::table::{SortedRun, Table, TableMeta};

/// A table with more removed spans than this is rewritten, because the manifest lists every span.
const REMOVED_SPANS_MAX: usize = 4096;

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
        let sequences = (first, flushed.max(first));
        let source: Box<dyn Source> =
            Box::new(MemtableSource::new(memtable.clone(), Bound::Unbounded, Bound::Unbounded));
        // Use the fast compression level, even for a bottommost table, because a flushed table is soon
        // compacted.
        let level = self.options.block_zstd_level;
        let run = self.merge_into_run(vec![source], &read_state.runs, sequences, level)?;
        let bytes = run.as_ref().map_or(0, SortedRun::bytes);
        self.install_flush(memtable, newer.log_number, flushed, run)?;
        Counters::add(&self.counters.flushes, 1);
        Counters::add(&self.counters.flushed_bytes, bytes);
        Ok(true)
    }

    fn install_flush(
        &self,
        memtable: &Arc<Memtable>,
        log_floor: u64,
        sequence_flushed: u64,
        run: Option<SortedRun>,
    ) -> Result<(), Error> {
        let added = run.as_ref().map_or(&[][..], SortedRun::tables);
        let mut changes = vec![Change::LogFloor(log_floor), Change::SequenceFlushed(sequence_flushed)];
        changes.extend(added.iter().map(|table| Change::AddTable(Box::new(table.meta().clone()))));
        let mut manifest_state = self.manifest_state.lock();
        self.log_and_apply(&mut manifest_state, &changes, added)?;
        let mut read_state = self.read_state.write();
        *read_state = Arc::new(read_state.flushed(memtable, run));
        drop(read_state);
        drop(manifest_state);
        let log = names::log(&self.dir, memtable.log_number);
        let mut recycled_logs = self.recycled_logs.lock();
        // On a full disk, freeing the space matters more than the cheaper syncs of a recycled log.
        if recycled_logs.len() < self.options.log_files_recycled_max && !self.is_full() {
            recycled_logs.push(log);
        } else {
            self.discard(&log);
        }
        drop(recycled_logs);
        self.after_install();
        Ok(())
    }

    /// Durably appends an edit to the manifest and applies it. If the edit is known to have failed, deletes
    /// the `added` tables.
    pub(super) fn log_and_apply(
        &self,
        manifest_state: &mut ManifestState,
        changes: &[Change],
        added: &[Arc<Table>],
    ) -> Result<(), Error> {
        let mut levels = manifest_state.levels.clone();
        // In a poisoned database, the read state may lag behind the manifest.
        let appended = self.check_poison().and_then(|()| {
            levels.apply(changes).expect("an edit built from the current state applies to it");
            manifest_state.manifest.append(changes)
        });
        match appended {
            Ok(()) => manifest_state.levels = levels,
            Err(Error::Poisoned { cause }) => return Err(self.poison(&Error::Poisoned { cause })),
            Err(error) => {
                added.iter().for_each(|table| self.discard(table.path()));
                return Err(error);
            }
        }
        self.maybe_rotate_manifest(manifest_state)
    }

    /// Replaces a long manifest, or one with too low a format version, with a snapshot. If that fails, the
    /// old manifest stays in use.
    fn maybe_rotate_manifest(&self, manifest_state: &mut ManifestState) -> Result<(), Error> {
        if !manifest_state.manifest.is_long(self.options.manifest_bytes_max)
            && !manifest_state.manifest.needs_newer_version(&manifest_state.levels)
        {
            return Ok(());
        }
        let number = self.new_file_number();
        match ManifestWriter::create(self.fs.as_ref(), &self.dir, number, &manifest_state.levels) {
            Ok(manifest) => {
                let old = std::mem::replace(&mut manifest_state.manifest, manifest);
                self.discard(old.path());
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

    pub(super) fn after_install(&self) {
        let read_state = self.read_state();
        self.cache.reserve(read_state.tables().map(|table| table.resident_bytes()).sum());
        self.restore_ballast();
        self.background.retry_failed_work();
        self.background.wake();
    }

    /// Deletes an obsolete file. If that fails, the next open deletes it as an orphan.
    pub(super) fn discard(&self, path: &Path) {
        if let Err(error) = self.fs.unlink(path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(file = %path.display(), %error, "failed to delete an obsolete file");
        }
    }

    pub(super) fn try_compact_one(&self) -> Result<bool, Error> {
        self.check_poison()?;
        let Some(inputs) = self.claim_compaction() else { return Ok(false) };
        self.compact(inputs).map(|()| true)
    }

    /// Picks the input runs of a compaction and marks them busy, atomically.
    fn claim_compaction(&self) -> Option<Vec<SortedRun>> {
        let mut work = self.background.work.lock();
        let read_state = self.read_state();
        let runs = self.runs(&read_state, &work);
        let fanout = self.options.tier_fanout.max(2);
        let tiers = Tiers { base_bytes: self.options.memtable_bytes as u64, fanout };
        let needs_rewrite = |table: &Arc<Table>| {
            table.health().needs_rewrite() || table.health().removed().len() > REMOVED_SPANS_MAX
        };
        let rewrite = (0..runs.len())
            .filter(|at| read_state.runs[*at].tables().iter().any(needs_rewrite))
            .find_map(|at| pick_single(&runs, at));
        let percent = if self.is_idle(&work) {
            self.options.garbage_percent_idle
        } else {
            self.options.garbage_percent
        };
        let garbage = GarbageThreshold { percent, bytes_min: self.options.memtable_bytes as u64 / 4 };
        let grown = runs
            .iter()
            .zip(&read_state.runs)
            .map(|(run, of)| Run { excluded: run.excluded || self.is_growing(&work, of), ..*run });
        let grown: Vec<Run> = grown.collect();
        // Candidates in order of priority. The first that fits on the disk is chosen.
        let removed =
            pick_removed(&runs, GarbageThreshold { percent: self.options.garbage_percent_idle, ..garbage });
        let choices = [
            rewrite,
            pick(&grown, tiers),
            pick_shadowing(&runs, garbage),
            pick_expired(&runs, garbage),
            removed,
        ];
        let fitting = choices.iter().flatten().find(|range| self.has_space_for(&runs[(*range).clone()], 0));
        // A compaction that reclaims space may use the ballast.
        let mut reclaiming = choices[2..].iter().flatten();
        let range =
            fitting.or_else(|| reclaiming.find(|range| self.release_ballast_for(&runs[(*range).clone()])));
        let inputs = read_state.runs[range?.clone()].to_vec();
        work.busy.extend(numbers(&inputs));
        Some(inputs)
    }

    fn runs(&self, read_state: &ReadState, work: &Work) -> Vec<Run> {
        let now_ms = self.now_ms.load(Ordering::Relaxed);
        let as_run = |run: &SortedRun| {
            let (bytes, tables) = (run.bytes(), run.tables());
            Run {
                bytes,
                excluded: tables
                    .iter()
                    .any(|table| work.busy.contains(&table.meta().number) || table.health().is_damaged()),
                excised: tables.iter().any(|table| table.health().has_excised()),
                hidden_bytes: tables.iter().map(|table| table.meta().properties.hidden_bytes).sum(),
                expired_bytes: tables
                    .iter()
                    .map(|table| table.meta().properties.expiring.expired_bytes(now_ms))
                    .sum(),
                removed_bytes: tables.iter().map(|table| table.health().removed_bytes()).sum(),
            }
        };
        read_state.runs.iter().map(as_run).collect()
    }

    /// Returns whether the output of compacting `runs` fits on the disk, with space left for a flush. A
    /// compaction that ran out of space near its end would have taken that space from the writers for
    /// nothing.
    fn has_space_for(&self, runs: &[Run], extra_bytes: u64) -> bool {
        let bytes: u64 = runs.iter().map(|run| run.bytes).sum();
        let garbage: u64 =
            runs.iter().map(|run| run.hidden_bytes + run.expired_bytes + run.removed_bytes).sum();
        let output = bytes.saturating_sub(garbage).max(bytes / 16);
        let available = self.available_bytes().saturating_add(extra_bytes);
        output.saturating_add(self.options.memtable_bytes as u64) <= available
    }

    /// Releases the ballast if that makes a space-reclaiming compaction fit, and returns whether it did.
    fn release_ballast_for(&self, runs: &[Run]) -> bool {
        self.has_space_for(runs, self.options.ballast_bytes) && self.release_ballast()
    }

    /// Compacts the claimed runs and releases them.
    fn compact(&self, inputs: Vec<SortedRun>) -> Result<(), Error> {
        let result = self.compact_claimed(&inputs);
        self.release(&inputs);
        if result.is_ok() {
            self.after_install();
        }
        result
    }

    /// Makes claimed runs eligible for compaction again.
    pub(super) fn release(&self, claimed: &[SortedRun]) {
        let mut work = self.background.work.lock();
        numbers(claimed).for_each(|number| {
            work.busy.remove(&number);
        });
    }

    fn compact_claimed(&self, inputs: &[SortedRun]) -> Result<(), Error> {
        let (newest, oldest) = (inputs.first().expect("some inputs"), inputs.last().expect("some inputs"));
        let read_state = self.read_state();
        let below = read_state.runs.iter().position(|run| run.is(oldest)).map_or(0, |at| at + 1);
        let bottom = below == read_state.runs.len();
        let sequences = (oldest.sequences().0, newest.sequences().1);
        let source = |run: &SortedRun| -> Box<dyn Source> {
            Box::new(RunSource::new(run, &Bound::Unbounded, &Bound::Unbounded, None))
        };
        let tables = || inputs.iter().flat_map(SortedRun::tables);
        let removed_before: Vec<_> = tables().map(|table| table.health().removed()).collect();
        let sources = inputs.iter().map(source).collect();
        if !bottom && tables().any(|table| table.health().has_excised()) {
            // A span was excised after the inputs were picked. It can only be dropped together with all older
            // data.
            return Ok(());
        }
        let level = if bottom { self.options.bottom_zstd_level } else { self.options.block_zstd_level };
        let output = self.merge_into_run(sources, &read_state.runs[below..], sequences, level)?;
        let added = output.as_ref().map_or(&[][..], SortedRun::tables);
        let mut changes: Vec<Change> = numbers(inputs).map(Change::RemoveTable).collect();
        changes.extend(added.iter().map(|table| Change::AddTable(Box::new(table.meta().clone()))));
        let bytes = output.as_ref().map_or(0, SortedRun::bytes);
        let mut manifest_state = self.manifest_state.lock();
        // The output may contain spans that were removed while the compaction ran.
        let mut removed_since: Vec<KeySpan> = Vec::new();
        for (table, before) in tables().zip(removed_before) {
            removed_since.extend(table.health().removed().iter().flat_map(|span| span.without(&before)));
        }
        let removal = Removal::of(added.iter(), &removed_since);
        changes.extend(removal.changes());
        self.log_and_apply(&mut manifest_state, &changes, added)?;
        removal.apply();
        let mut read_state = self.read_state.write();
        *read_state = Arc::new(read_state.compacted(inputs, output));
        drop(read_state);
        drop(manifest_state);
        tables().for_each(|table| self.discard(table.path()));
        Counters::add(&self.counters.compactions, 1);
        Counters::add(&self.counters.compacted_bytes, bytes);
        Ok(())
    }

    /// Merges `sources` into a run of durable, open tables. Returns `None` if the output is empty.
    fn merge_into_run(
        &self,
        sources: Vec<Box<dyn Source>>,
        older: &[SortedRun],
        sequences: (u64, u64),
        zstd_level: i32,
    ) -> Result<Option<SortedRun>, Error> {
        let options = &self.options;
        let job = Job {
            fs: self.fs.as_ref(),
            fold: self.fold.as_ref(),
            new_file: &|| {
                let number = self.new_file_number();
                (number, names::table(&self.dir, number))
            },
            table: self.table_options(zstd_level),
            bottom: older.is_empty(),
            older_bytes: &|key| {
                let hash = xxh3_64_with_seed(key, self.hash_seed);
                let holds = |table: &&Arc<Table>| table.may_hold(key, hash, self.hash_seed);
                let mut tables = older.iter().filter_map(|run| run.table_for(key));
                tables.find(holds).map_or(0, |table| table.meta().bytes_per_key())
            },
            sequences,
            now_ms: self.now_ms.load(Ordering::Relaxed),
            pack: &|body| pack(options, body),
            next_key: &|| {
                Counters::add(&self.counters.merged_keys, 1);
                !self.is_closed()
            },
        };
        let outcome = run(&job, sources)?;
        Counters::add(&self.counters.folds_refused, outcome.folds_refused);
        self.open_new_tables(outcome.tables)
    }

    pub(super) fn table_options(&self, zstd_level: i32) -> TableOptions {
        let options = &self.options;
        TableOptions {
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
    pub(super) fn open_new_tables(
        &self,
        written: Vec<(PathBuf, TableMeta)>,
    ) -> Result<Option<SortedRun>, Error> {
        if !written.is_empty() {
            self.fs.sync_dir(&self.dir).map_err(|e| Error::failed_sync(&self.dir, e))?;
        }
        let open = |(path, meta): &(PathBuf, TableMeta)| {
            let table = Table::open(self.fs.as_ref(), path, meta.clone(), &self.damage_numbers, Vec::new())?;
            match table.open_error() {
                Some(error) => Err(error.clone()),
                None => Ok(Arc::new(table)),
            }
        };
        let opened = written.iter().map(open).collect::<Result<Vec<_>, Error>>();
        if opened.is_err() {
            written.iter().for_each(|(path, _)| self.discard(path));
        }
        Ok(SortedRun::new(opened?))
    }

    pub(super) fn flush(&self) -> Result<(), Error> {
        self.check_usable()?;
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

    pub(super) fn compact_all(&self) -> Result<(), Error> {
        self.flush()?;
        loop {
            self.check_usable()?;
            let mut work = self.background.work.lock();
            if !work.busy.is_empty() {
                self.background.changed.wait_for(&mut work, POLL_INTERVAL);
                continue;
            }
            let read_state = self.read_state();
            let has_removes = |at: usize| {
                let mut tables = read_state.runs[at].tables().iter();
                tables
                    .any(|table| table.meta().properties.removes > 0 || !table.health().removed().is_empty())
            };
            let Some(range) = pick_manual(&self.runs(&read_state, &work), has_removes) else { return Ok(()) };
            let inputs = read_state.runs[range].to_vec();
            work.busy.extend(numbers(&inputs));
            drop(work);
            let seen = self.damage_numbers.last();
            if let Err(error) = self.compact(inputs) {
                self.record_error(&error);
                // Continue only if new damage was found, since its table is now excluded.
                if self.damage_numbers.last() == seen {
                    return Err(error);
                }
            }
        }
    }
}

/// Returns the file numbers of all tables in `runs`.
fn numbers(runs: &[SortedRun]) -> impl Iterator<Item = u64> {
    runs.iter().flat_map(SortedRun::tables).map(|table| table.meta().number)
}
