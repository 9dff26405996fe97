//! Do and apply: memtables become tables, tables become one, and the manifest and the shape say so.
//!
//! In: frozen memtables and runs that were chosen. Out: tables in the manifest and then in the shape. A
//! failure leaves everything as it was. Deliberately absent: whose turn it is (`background`), the choice
//! (`compaction::pick`) and the merge (`compaction::run`).

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Inner;
use super::background::{LOOK_AGAIN, Work};
use super::commit::pack;
use super::remove::Removal;
use super::shape::Shape;
use crate::compaction::pick::{Garbage, Run, Tiers, alone, expired, hiding, pick, removed, whole_stretch};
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

/// A table with more removed spans is written anew: the manifest names each of them.
const REMOVED_SPANS_MAX: usize = 4096;

/// What must change together: the manifest, and what it says.
pub(super) struct Ledger {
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
        let shape = self.shape();
        let Some(memtable) = shape.frozen.last() else { return Ok(false) };
        let newer = shape.frozen.iter().rev().nth(1).unwrap_or(&shape.active);
        // An ingested run has a sequence that no write had.
        let (first, flushed) = (memtable.sequence_first.max(shape.next_sequence()), newer.sequence_first - 1);
        let sequences = (first, flushed.max(first));
        let source: Box<dyn Source> =
            Box::new(MemtableSource::new(memtable.clone(), Bound::Unbounded, Bound::Unbounded));
        // A first table will soon be rewritten, whatever lies below it: the fast level.
        let level = self.options.block_zstd_level;
        let run = self.merge_into_run(vec![source], &shape.runs, sequences, level)?;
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
        let mut ledger = self.ledger.lock();
        self.record(&mut ledger, &changes, added)?;
        let mut shape = self.shape.write();
        *shape = Arc::new(shape.flushed(memtable, run));
        drop(shape);
        drop(ledger);
        let log = names::log(&self.dir, memtable.log_number);
        let mut spare_logs = self.spare_logs.lock();
        // On a full disk the room is worth more than a cheaper sync.
        if spare_logs.len() < self.options.log_files_recycled_max && !self.is_full() {
            spare_logs.push(log);
        } else {
            self.discard(&log);
        }
        drop(spare_logs);
        self.after_install();
        Ok(())
    }

    /// Makes an edit durable. On failure the tables that it would have added are taken away again.
    pub(super) fn record(
        &self,
        ledger: &mut Ledger,
        changes: &[Change],
        added: &[Arc<Table>],
    ) -> Result<(), Error> {
        let mut levels = ledger.levels.clone();
        // After a poisoning the shape may be behind the ledger.
        let appended = self.check_poison().and_then(|()| {
            levels.apply(changes).expect("our own edits fit our own state");
            ledger.manifest.append(changes)
        });
        match appended {
            Ok(()) => ledger.levels = levels,
            Err(Error::Poisoned { cause }) => return Err(self.poison(&Error::Poisoned { cause })),
            Err(error) => {
                added.iter().for_each(|table| self.discard(table.path()));
                return Err(error);
            }
        }
        self.roll_manifest(ledger)
    }

    /// Replaces a manifest that has grown long by a snapshot. That may fail: the old one goes on.
    fn roll_manifest(&self, ledger: &mut Ledger) -> Result<(), Error> {
        if !ledger.manifest.is_long(self.options.manifest_bytes_max)
            && !ledger.manifest.understates(&ledger.levels)
        {
            return Ok(());
        }
        let number = self.new_file_number();
        match ManifestWriter::create(self.fs.as_ref(), &self.dir, number, &ledger.levels) {
            Ok(manifest) => {
                let old = std::mem::replace(&mut ledger.manifest, manifest);
                self.discard(old.path());
            }
            Err(error @ Error::Poisoned { .. }) => return Err(self.poison(&error)),
            // Not pointed to, unless the pointer says so: then edits of the old one would be lost.
            Err(error)
                if manifest::current(self.fs.as_ref(), &self.dir).is_ok_and(|at| at != Some(number)) =>
            {
                tracing::warn!(%error, "could not write the manifest anew; the old one grows on");
            }
            Err(error) => return Err(self.poison(&error)),
        }
        Ok(())
    }

    pub(super) fn after_install(&self) {
        let shape = self.shape();
        self.cache.reserve(shape.tables().map(|table| table.resident_bytes()).sum());
        self.restore_ballast();
        self.background.retry_failed_work();
        self.background.wake();
    }

    /// Takes a file's name away. What stays is an orphan, which the next open removes.
    pub(super) fn discard(&self, path: &Path) {
        if let Err(error) = self.fs.unlink(path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(file = %path.display(), %error, "could not remove a file that is no longer needed");
        }
    }

    pub(super) fn try_compact_one(&self) -> Result<bool, Error> {
        self.check_poison()?;
        let Some(inputs) = self.claim_compaction() else { return Ok(false) };
        self.compact(inputs).map(|()| true)
    }

    /// Chooses runs and marks them, in one breath.
    fn claim_compaction(&self) -> Option<Vec<SortedRun>> {
        let mut work = self.background.work.lock();
        let shape = self.shape();
        let runs = self.runs(&shape, &work);
        let fanout = self.options.tier_fanout.max(2);
        let tiers = Tiers { base_bytes: self.options.memtable_bytes as u64, fanout };
        let is_worn = |table: &Arc<Table>| {
            table.health().is_frail() || table.health().removed().len() > REMOVED_SPANS_MAX
        };
        let anew = (0..runs.len())
            .filter(|at| shape.runs[*at].tables().iter().any(is_worn))
            .find_map(|at| alone(&runs, at));
        let percent = if self.is_idle(&work) {
            self.options.garbage_percent_idle
        } else {
            self.options.garbage_percent
        };
        let garbage = Garbage { percent, bytes_min: self.options.memtable_bytes as u64 / 4 };
        let grown = runs
            .iter()
            .zip(&shape.runs)
            .map(|(run, of)| Run { aside: run.aside || self.is_growing(&work, of), ..*run });
        let grown: Vec<Run> = grown.collect();
        // In this order: what fits is done, though something larger would come first.
        let removed = removed(&runs, Garbage { percent: self.options.garbage_percent_idle, ..garbage });
        let choices = [anew, pick(&grown, tiers), hiding(&runs, garbage), expired(&runs, garbage), removed];
        let with_room = choices.iter().flatten().find(|range| self.has_room_for(&runs[(*range).clone()], 0));
        // What makes room may use the ballast.
        let mut making_room = choices[2..].iter().flatten();
        let range = with_room.or_else(|| making_room.find(|range| self.makes_room(&runs[(*range).clone()])));
        let inputs = shape.runs[range?.clone()].to_vec();
        work.busy.extend(numbers(&inputs));
        Some(inputs)
    }

    fn runs(&self, shape: &Shape, work: &Work) -> Vec<Run> {
        let now_ms = self.now_ms.load(Ordering::Relaxed);
        let as_run = |run: &SortedRun| {
            let (bytes, tables) = (run.bytes(), run.tables());
            Run {
                bytes,
                aside: tables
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
        shape.runs.iter().map(as_run).collect()
    }

    /// Whether a merge of these runs fits on the disk beside them, with room for the memtables that will be flushed
    /// meanwhile. A merge that finds out at its end has taken that room from the writers, for nothing.
    fn has_room_for(&self, runs: &[Run], besides_bytes: u64) -> bool {
        let bytes: u64 = runs.iter().map(|run| run.bytes).sum();
        let garbage: u64 =
            runs.iter().map(|run| run.hidden_bytes + run.expired_bytes + run.removed_bytes).sum();
        let output = bytes.saturating_sub(garbage).max(bytes / 16);
        let available = self.available_bytes().saturating_add(besides_bytes);
        output.saturating_add(self.options.memtable_bytes as u64) <= available
    }

    /// Whether a merge that gives back more than it takes fits with the ballast, which is then given up for it.
    fn makes_room(&self, runs: &[Run]) -> bool {
        self.has_room_for(runs, self.options.ballast_bytes) && self.release_ballast()
    }

    /// Merges neighbours that were claimed, and releases them.
    fn compact(&self, inputs: Vec<SortedRun>) -> Result<(), Error> {
        let result = self.compact_claimed(&inputs);
        self.release(&inputs);
        if result.is_ok() {
            self.after_install();
        }
        result
    }

    /// Runs that were claimed may be chosen again.
    pub(super) fn release(&self, claimed: &[SortedRun]) {
        let mut work = self.background.work.lock();
        numbers(claimed).for_each(|number| {
            work.busy.remove(&number);
        });
    }

    fn compact_claimed(&self, inputs: &[SortedRun]) -> Result<(), Error> {
        let (newest, oldest) = (inputs.first().expect("some inputs"), inputs.last().expect("some inputs"));
        let shape = self.shape();
        let below = shape.runs.iter().position(|run| run.is(oldest)).map_or(0, |at| at + 1);
        let bottom = below == shape.runs.len();
        let sequences = (oldest.sequences().0, newest.sequences().1);
        let source = |run: &SortedRun| -> Box<dyn Source> {
            Box::new(RunSource::new(run, &Bound::Unbounded, &Bound::Unbounded, None))
        };
        let tables = || inputs.iter().flat_map(SortedRun::tables);
        let removed_before: Vec<_> = tables().map(|table| table.health().removed()).collect();
        let sources = inputs.iter().map(source).collect();
        if !bottom && tables().any(|table| table.health().has_excised()) {
            // Given up since the choice: what it hides is only forgotten together with all that is older.
            return Ok(());
        }
        let level = if bottom { self.options.bottom_zstd_level } else { self.options.block_zstd_level };
        let output = self.merge_into_run(sources, &shape.runs[below..], sequences, level)?;
        let added = output.as_ref().map_or(&[][..], SortedRun::tables);
        let mut changes: Vec<Change> = numbers(inputs).map(Change::RemoveTable).collect();
        changes.extend(added.iter().map(|table| Change::AddTable(Box::new(table.meta().clone()))));
        let bytes = output.as_ref().map_or(0, SortedRun::bytes);
        let mut ledger = self.ledger.lock();
        // The merge may have copied what was removed since it began.
        let mut removed_since: Vec<KeySpan> = Vec::new();
        for (table, before) in tables().zip(removed_before) {
            removed_since.extend(table.health().removed().iter().flat_map(|span| span.without(&before)));
        }
        let removal = Removal::of(added.iter(), &removed_since);
        changes.extend(removal.changes());
        self.record(&mut ledger, &changes, added)?;
        removal.apply();
        let mut shape = self.shape.write();
        *shape = Arc::new(shape.compacted(inputs, output));
        drop(shape);
        drop(ledger);
        tables().for_each(|table| self.discard(table.path()));
        Counters::add(&self.counters.compactions, 1);
        Counters::add(&self.counters.compacted_bytes, bytes);
        Ok(())
    }

    /// Writes, syncs, names and opens the tables of a run; `None` when nothing was left to write.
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
        self.adopt(outcome.tables)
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

    /// Makes the names of finished tables durable and opens them, which reads back what was written.
    pub(super) fn adopt(&self, written: Vec<(PathBuf, TableMeta)>) -> Result<Option<SortedRun>, Error> {
        if !written.is_empty() {
            self.fs.sync_dir(&self.dir).map_err(|e| Error::failed_sync(&self.dir, e))?;
        }
        let open = |(path, meta): &(PathBuf, TableMeta)| {
            let table = Table::open(self.fs.as_ref(), path, meta.clone(), &self.damage_numbers, Vec::new())?;
            match table.lost() {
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
        let newest = self.shape().frozen.first().cloned();
        let Some(newest) = newest else { return Ok(()) };
        while self.shape().frozen.iter().any(|memtable| Arc::ptr_eq(memtable, &newest)) {
            // Several may flush; they take turns.
            self.try_flush_one().inspect_err(|error| self.note_failure(error))?;
        }
        Ok(())
    }

    pub(super) fn compact_all(&self) -> Result<(), Error> {
        self.flush()?;
        loop {
            self.check_usable()?;
            let mut work = self.background.work.lock();
            if !work.busy.is_empty() {
                self.background.changed.wait_for(&mut work, LOOK_AGAIN);
                continue;
            }
            let shape = self.shape();
            let has_removes = |at: usize| {
                let mut tables = shape.runs[at].tables().iter();
                tables
                    .any(|table| table.meta().properties.removes > 0 || !table.health().removed().is_empty())
            };
            let Some(range) = whole_stretch(&self.runs(&shape, &work), has_removes) else { return Ok(()) };
            let inputs = shape.runs[range].to_vec();
            work.busy.extend(numbers(&inputs));
            drop(work);
            let seen = self.damage_numbers.last();
            if let Err(error) = self.compact(inputs) {
                self.note_failure(&error);
                // What is damaged is set aside now.
                if self.damage_numbers.last() == seen {
                    return Err(error);
                }
            }
        }
    }
}

/// The numbers of all tables of some runs.
fn numbers(runs: &[SortedRun]) -> impl Iterator<Item = u64> {
    runs.iter().flat_map(SortedRun::tables).map(|table| table.meta().number)
}
