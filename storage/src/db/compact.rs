//! Runs compaction jobs, automatic and manual, and installs their results. A failed job changes nothing.

use std::ops::Range;
use std::sync::Arc;

use super::Inner;
use super::background::POLL_INTERVAL;
use super::install::written_bytes;
use super::pace::Pacer;
use super::remove::Removal;
use crate::compaction::excised::{ShadowedKeys, awaits_repair};
use crate::compaction::plan::{Area, Job};
use crate::compaction::run::{Merger, Target};
use crate::compaction::victims::Collection;
use crate::error::Error;
use crate::key_span::KeySpan;
use crate::levels::edit::Change;
use crate::metrics::Counters;
use crate::table::Table;
use crate::table::sorted_run::RunSource;

/// What a manual compaction reclaims from value files.
const MANUAL_COLLECTION: Collection = Collection { dead_percent_min: 5, bytes: u64::MAX };
/// Free space limits each collection, so a manual compaction repeats it up to this many times.
const MANUAL_COLLECTIONS_MAX: usize = 8;

impl Inner {
    /// Runs one compaction job, if one is due.
    pub(super) fn try_compact_one(&self) -> Result<bool, Error> {
        self.check_poison()?;
        self.delete_obsolete_files();
        let Some(job) = self.claim_job() else { return Ok(false) };
        self.compact(job).map(|()| true)
    }

    /// Runs a job and ends its claim.
    fn compact(&self, job: Job) -> Result<(), Error> {
        let result = self.compact_claimed(&job);
        if result.is_err() {
            self.schedule.lock().plans.retain(|plan| !plan.area.overlaps(&job.claim));
        }
        self.release(&job.claim);
        drop(job);
        result?;
        self.delete_obsolete_files();
        self.after_install();
        Ok(())
    }

    fn compact_claimed(&self, job: &Job) -> Result<(), Error> {
        let inputs: Vec<Arc<Table>> = job.inputs().map(|(_, table)| table.clone()).collect();
        let excised = || inputs.iter().map(|table| table.health().excised()).collect::<Vec<_>>();
        let excised_before = excised();
        let removed_before: Vec<_> = inputs.iter().map(|table| table.health().removed()).collect();
        let added = self.write_tables(Pacer::for_compaction(self), |merger| {
            self.merge_runs(merger, job, job.merged.clone(), &job.keys, job.is_bottom())?;
            for (at, table) in job.inputs() {
                for outside in table.keys().without(std::slice::from_ref(&job.keys)) {
                    self.merge_runs(merger, job, at..at + 1, &outside, at + 1 == job.runs.len())?;
                }
            }
            Ok(())
        })?;
        let mut manifest_state = self.manifest_state.lock();
        if excised() != excised_before {
            // The output may lack the removes for a span that was excised while the job ran.
            drop(manifest_state);
            added.iter().for_each(|table| self.files.discard_table(table.meta()));
            return Ok(());
        }
        // The output may contain spans that were removed while the job ran.
        let mut removed_since: Vec<KeySpan> = Vec::new();
        for (table, before) in inputs.iter().zip(removed_before) {
            removed_since.extend(table.health().removed().iter().flat_map(|span| span.without(&before)));
        }
        let removal = Removal::of(added.iter(), &removed_since);
        let mut changes: Vec<Change> =
            inputs.iter().map(|table| Change::RemoveTable(table.meta().number)).collect();
        changes.extend(removal.changes());
        self.log_and_apply(&mut manifest_state, &added, changes)?;
        removal.apply();
        self.publish(&manifest_state, &inputs, &added, None);
        Counters::add(&self.counters.compactions, 1);
        Counters::add(&self.counters.compacted_bytes, written_bytes(&added));
        Ok(())
    }

    /// Merges what the job's runs at the positions `merged` hold in `keys` into tables for the oldest of them.
    fn merge_runs(
        &self,
        merger: &mut Merger,
        job: &Job,
        merged: Range<usize>,
        keys: &KeySpan,
        bottom: bool,
    ) -> Result<(), Error> {
        let (older, runs) = (&job.runs[merged.end..], &job.runs[merged]);
        let mut sources = RunSource::each(runs, keys);
        for table in runs.iter().flat_map(|run| run.overlapping(keys)) {
            if table.health().has_excised() {
                sources.push(Box::new(ShadowedKeys::new(table, older, keys)));
            }
        }
        let level = if bottom { self.options.bottom_zstd_level } else { self.options.block_zstd_level };
        let (sequences, table) = (runs[runs.len() - 1].sequences(), self.table_options(level));
        let (older_may_grow, victims) = (self.keep_ingested_runs_open(), &*job.victims);
        merger.merge(sources, &Target { sequences, older, bottom, older_may_grow, victims, table })
    }

    pub(super) fn compact_all(&self) -> Result<(), Error> {
        let _one_at_a_time = self.background.compacting_all.lock();
        let _unpaced = self.pacing.suspend();
        self.flush()?;
        let newest = self.read_state().next_sequence() - 1;
        loop {
            let seen = self.files.damage_numbers.last();
            let result = self.compact_up_to(newest);
            self.schedule.lock().manual = None;
            let Err(error) = &result else { return result };
            self.record_error(error);
            // Continue only if new damage was found, since its run is now excluded.
            if self.files.damage_numbers.last() == seen {
                return result;
            }
        }
    }

    /// Merges the runs up to the sequence number `newest`, which shows the dead values, and then collects those.
    fn compact_up_to(&self, newest: u64) -> Result<(), Error> {
        for area in self.sound_areas(newest) {
            self.compact_area(area.clone(), None)?;
            for _ in 0..MANUAL_COLLECTIONS_MAX {
                if self.compact_area(area.clone(), Some(MANUAL_COLLECTION))? == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the ranges of adjacent runs, up to the sequence number `newest`, that need no repair.
    fn sound_areas(&self, newest: u64) -> Vec<Area> {
        let runs = &self.read_state().runs;
        let positions: Vec<usize> = (0..runs.len()).filter(|at| runs[*at].sequences().0 <= newest).collect();
        let sound = positions
            .split(|at| runs[*at].tables().iter().any(|table| awaits_repair(table, &runs[at + 1..])));
        sound.filter_map(|at| Some(Area::of(KeySpan::all(), &runs[*at.first()?..=*at.last()?]))).collect()
    }

    /// Runs all jobs of a manual compaction on this thread, in place of the automatic ones in its area.
    /// Returns their number.
    fn compact_area(&self, area: Area, collection: Option<Collection>) -> Result<usize, Error> {
        let mut schedule = self.schedule.lock();
        schedule.plans.retain(|plan| !plan.area.overlaps(&area));
        schedule.manual = Some(area.clone());
        drop(schedule);
        let (mut plan, mut jobs) = (self.plan(area, &self.read_state().runs, collection), 0);
        loop {
            self.check_usable()?;
            let changes = self.background.changes();
            let mut schedule = self.schedule.lock();
            let runs = self.read_state().runs.clone();
            let is_outdated = |table: &Table| {
                let properties = &table.meta().properties;
                let is_oldest = runs.last().is_some_and(|run| run.sequences() == table.sequences());
                let is_old_format = properties.value_refs.is_none();
                self.is_outdated(table) || is_old_format || (is_oldest && properties.removes > 0)
            };
            let Some(job) = plan.next_job(&runs, self.job_bytes_max(), &is_outdated) else { return Ok(jobs) };
            if schedule.is_claimed(&job.claim) {
                drop(schedule);
                self.background.wait_since(changes, POLL_INTERVAL);
                continue;
            }
            schedule.start(&mut plan, &job);
            drop((schedule, runs));
            self.compact(job)?;
            jobs += 1;
        }
    }
}
