//! Decides which compaction job runs next.
//!
//! The plans in progress take turns, one job at a time, so a small compaction never waits for the end of a
//! large one. Jobs and ingestions run at the same time only if their claims do not overlap.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::Inner;
use crate::compaction::excised::awaits_repair;
use crate::compaction::pick::{self, GarbageThreshold, Run, Tiers};
use crate::compaction::plan::{Area, Job, Plan};
use crate::compaction::victims::{self, Collection};
use crate::compaction::zones::Zone;
use crate::table::{SortedRun, Table};

/// A table with more removed spans than this is rewritten, because the manifest lists every span.
const REMOVED_SPANS_MAX: usize = 4096;
/// The disk is nearly full if a zone's data is more than this many times the free space.
const NEARLY_FULL_RATIO: u64 = 4;

/// The compactions and ingestions in progress.
#[derive(Default)]
pub(super) struct Schedule {
    /// The automatic compactions, in the order of their turns.
    pub(super) plans: VecDeque<Plan>,
    /// The area of the manual compaction, in which no automatic one starts.
    pub(super) manual: Option<Area>,
    /// The claims of the running jobs and ingestions.
    pub(super) claims: Vec<Area>,
    /// For each run that further ingested tables may join, keyed by sequence number: when its last table was
    /// added.
    pub(super) ingested: BTreeMap<u64, u64>,
    /// The zone in which the search for a new plan begins, so that none is starved.
    next_zone: usize,
}

impl Schedule {
    pub(super) fn is_claimed(&self, area: &Area) -> bool {
        self.claims.iter().any(|claim| claim.overlaps(area))
    }

    /// Records that a job starts. Its claim must be free.
    pub(super) fn start(&mut self, plan: &mut Plan, job: &Job) {
        plan.advance(job);
        self.ingested.retain(|sequence, _| !job.claim.runs.contains(sequence));
        self.claims.push(job.claim.clone());
    }

    fn is_taken(&self, area: &Area) -> bool {
        let mut planned = self.plans.iter().map(|plan| &plan.area).chain(&self.manual);
        self.is_claimed(area) || planned.any(|planned| planned.overlaps(area))
    }
}

fn needs_rewrite(table: &Table) -> bool {
    let health = table.health();
    health.needs_rewrite()
        || health.has_excised()
        || health.removed().len() > REMOVED_SPANS_MAX
        || health.removed_bytes() >= table.meta().file_bytes
}

impl Inner {
    /// Chooses the next job and claims its area, atomically.
    pub(super) fn claim_job(&self) -> Option<Job> {
        let mut schedule = self.schedule.lock();
        let (read_state, zones) = (self.read_state(), self.zones());
        let runs = &read_state.runs;
        schedule.plans.retain(|plan| self.feasible_job(plan, runs).is_some());
        for _ in 0..zones.len() {
            schedule.next_zone = (schedule.next_zone + 1) % zones.len();
            if let Some(plan) = self.plan_zone(&schedule, &zones[schedule.next_zone], runs) {
                schedule.plans.push_back(plan);
                break;
            }
        }
        let debt_bytes = schedule.plans.iter().map(|plan| plan.debt_bytes).sum();
        self.pacing.compaction_debt_bytes.store(debt_bytes, Ordering::Relaxed);
        let mut jobs = schedule
            .plans
            .iter()
            .enumerate()
            .filter_map(|(at, plan)| Some((at, self.feasible_job(plan, runs)?)));
        let (at, job) = jobs.find(|(_, job)| !schedule.is_claimed(&job.claim))?;
        let mut plan = schedule.plans.remove(at)?;
        schedule.start(&mut plan, &job);
        schedule.plans.push_back(plan);
        Some(job)
    }

    /// Ends a claim, and wakes those that wait for it.
    pub(super) fn release(&self, claim: &Area) {
        self.schedule.lock().claims.retain(|held| held != claim);
        self.background.wake();
    }

    /// Returns a plan's next job, unless that needs a repair or does not fit on the disk. A job that ran out
    /// of space near its end would have taken that space from the writers for nothing.
    fn feasible_job(&self, plan: &Plan, runs: &[SortedRun]) -> Option<Job> {
        let job = plan.next_job(runs, self.job_bytes_max(), &|table| self.is_outdated(table));
        let job = job.filter(|job| !job.awaits_repair())?;
        let needed = job.output_bytes(self.now_ms.load(Ordering::Relaxed)) + self.flush_reserve_bytes();
        let lacking = needed.saturating_sub(self.available_bytes());
        let may_use_ballast = plan.reclaims_space && lacking <= self.options.ballast_bytes;
        (lacking == 0 || (may_use_ballast && self.release_ballast())).then_some(job)
    }

    /// Returns whether a table gains from a rewrite even if nothing is merged into it.
    pub(super) fn is_outdated(&self, table: &Table) -> bool {
        let expired = table.meta().properties.expiring.expired_bytes(self.now_ms.load(Ordering::Relaxed));
        needs_rewrite(table) || expired > 0 || !table.health().removed().is_empty()
    }

    /// Returns the disk space that compactions leave for the next flush.
    fn flush_reserve_bytes(&self) -> u64 {
        // A full disk accepts no values, so the memtables hardly grow.
        let unflushed = if self.is_full() { self.read_state().unflushed_bytes() } else { usize::MAX };
        unflushed.min(self.options.memtable_bytes) as u64
    }

    fn spare_bytes(&self) -> u64 {
        self.available_bytes().saturating_sub(self.flush_reserve_bytes())
    }

    pub(super) fn job_bytes_max(&self) -> u64 {
        self.options.compaction_bytes_max.min(self.spare_bytes() / 4)
    }

    /// Plans the compaction of an area. Victims may stay until its end, so their copies get half of the space.
    pub(super) fn plan(&self, area: Area, runs: &[SortedRun], collection: Option<Collection>) -> Plan {
        let (files_max, copy_bytes_max) = (self.options.table_value_files_max, self.spare_bytes() / 2);
        let victims =
            victims::choose(&area.tables(runs), collection.unwrap_or_default(), files_max, copy_bytes_max);
        Plan::new(area, runs, victims, collection.is_some())
    }

    /// Returns the most urgent compaction of a zone that can start.
    fn plan_zone(&self, schedule: &Schedule, zone: &Zone, runs: &[SortedRun]) -> Option<Plan> {
        let options = &self.options;
        let positions: Vec<usize> = zone.runs(runs).collect();
        let sizes: Vec<Run> = positions.iter().map(|at| self.measure(schedule, zone, &runs[*at..])).collect();
        let (base_bytes, fanout) = (options.memtable_bytes as u64, options.tier_fanout.max(2));
        let (tiers, percent) = match zone.is_leveled {
            true => (Tiers::leveled(base_bytes, fanout), options.garbage_percent_leveled),
            false => (Tiers::size_tiered(base_bytes, fanout), options.garbage_percent),
        };
        let strict = GarbageThreshold { percent: options.garbage_percent_idle, bytes_min: base_bytes / 4 };
        let bytes: u64 = sizes.iter().map(|run| run.bytes + run.dead_bytes).sum();
        let is_strict = self.is_idle() || bytes / NEARLY_FULL_RATIO > self.available_bytes();
        let garbage = if is_strict { strict } else { GarbageThreshold { percent, ..strict } };

        let rewrite = positions.iter().zip(&sizes).position(|(at, run)| {
            !run.excluded && runs[*at].overlapping(&zone.keys).iter().any(|table| needs_rewrite(table))
        });
        let mut grown = sizes.clone();
        for (run, at) in grown.iter_mut().zip(&positions) {
            run.excluded |= self.is_growing(schedule, &runs[*at]);
        }
        let collecting =
            |range: Range<usize>| (range.clone(), Some(pick::collection(&sizes[range], garbage)));
        let dropping = |range| (range, Some(Collection::default()));
        let shadowing = pick::pick_shadowing(&sizes, garbage);
        let choices = [
            rewrite.map(|at| (at..at + 1, None)),
            shadowing.clone().map(collecting),
            pick::pick(&grown, tiers).map(|range| (range, None)),
            pick::pick_expired(&sizes, garbage).map(dropping),
            pick::pick_removed(&sizes, strict).map(dropping),
            pick::pick_dead(&sizes, garbage).map(collecting),
            // A job needs space for a table of each of its runs, so two runs may fit where all do not.
            shadowing.map(|range| dropping(range.end.saturating_sub(2).max(range.start)..range.end)),
        ];
        let mut plans = choices.into_iter().flatten().map(|(range, collection)| {
            let area = Area::of(zone.keys.clone(), &runs[positions[range.start]..=positions[range.end - 1]]);
            self.plan(area, runs, collection)
        });
        plans.find(|plan| self.feasible_job(plan, runs).is_some())
    }

    /// Describes a zone's part of the first of `runs` for the picker. The others are the runs below it.
    fn measure(&self, schedule: &Schedule, zone: &Zone, runs: &[SortedRun]) -> Run {
        let now_ms = self.now_ms.load(Ordering::Relaxed);
        let mut run =
            Run { excluded: schedule.is_taken(&Area::of(zone.keys.clone(), &runs[..1])), ..Run::default() };
        for table in runs[0].overlapping(&zone.keys) {
            let meta = table.meta();
            run.excluded |= awaits_repair(table, &runs[1..]);
            run.bytes += meta.data_bytes();
            run.table_bytes += meta.file_bytes;
            run.dead_bytes += victims::dead_bytes(table);
            run.hidden_bytes += meta.properties.hidden_bytes;
            run.expired_bytes += meta.properties.expiring.expired_bytes(now_ms);
            if !table.health().removed().is_empty() {
                // The spans may hold any of the bodies in value files. A rewrite tells, without copying them.
                run.removed_bytes += table.health().removed_bytes() + meta.referenced_bytes();
            }
        }
        run
    }
}
