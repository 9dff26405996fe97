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
/// A compaction is worth its cost if it reclaims one part in this many of a memtable's size.
const GARBAGE_MIN_DIVISOR: u64 = 4;
/// The same for a thorough compaction.
const THOROUGH_GARBAGE_MIN_DIVISOR: u64 = 64;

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
    /// When the latest ingestion began.
    pub(super) last_ingestion_ms: Option<u64>,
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

/// The positions of the runs to compact, and what to reclaim if that is the purpose.
type Choice = (Range<usize>, Option<Collection>);

/// Returns the compactions that reclaim space, the most urgent first, with the `merge` of a full tier in its
/// place among them. Removed spans have their own threshold.
fn choices_for(
    sizes: &[Run],
    garbage: GarbageThreshold,
    removed: GarbageThreshold,
    merge: Option<Choice>,
) -> Vec<Option<Choice>> {
    let collecting = |range: Range<usize>| (range.clone(), Some(pick::collection(&sizes[range], garbage)));
    let dropping = |range| (range, Some(Collection::default()));
    let shadowing = pick::pick_shadowing(sizes, garbage);
    vec![
        shadowing.clone().map(collecting),
        merge,
        pick::pick_expired(sizes, garbage).map(dropping),
        pick::pick_removed(sizes, removed).map(dropping),
        pick::pick_dead(sizes, garbage).map(collecting),
        // A job needs space for a table of each of its runs, so two runs may fit where all do not.
        shadowing.clone().map(|range| dropping(range.end.saturating_sub(2).max(range.start)..range.end)),
        shadowing.map(|range| dropping(range.start..range.end.min(range.start + 2))),
    ]
}

impl Inner {
    /// Chooses the next job and claims its area, atomically.
    pub(super) fn claim_job(&self) -> Option<Job> {
        let mut schedule = self.schedule.lock();
        let (read_state, zones) = (self.read_state(), self.zones());
        let runs = &read_state.runs;
        schedule.plans.retain(|plan| !plan.is_thorough || self.is_thorough());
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
        let may_use_ballast =
            plan.reclaims_space && !plan.is_thorough && lacking <= self.options.ballast_bytes;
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

    /// Returns the garbage that is reclaimed while the database is idle or the disk is nearly full.
    pub(super) fn idle_threshold(&self) -> GarbageThreshold {
        let bytes_min = self.options.memtable_bytes as u64 / GARBAGE_MIN_DIVISOR;
        GarbageThreshold { percent: self.options.garbage_percent_idle, bytes_min, is_thorough: false }
    }

    /// Returns the garbage that is reclaimed while the database is quiet or the disk is full.
    pub(super) fn thorough_threshold(&self) -> GarbageThreshold {
        let percent = if self.is_full() { 0 } else { self.options.garbage_percent_quiet };
        let bytes_min = self.options.memtable_bytes as u64 / THOROUGH_GARBAGE_MIN_DIVISOR;
        GarbageThreshold { percent, bytes_min, is_thorough: true }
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
        let strict = self.idle_threshold();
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
        let first_feasible = |choices: Vec<Option<Choice>>, is_thorough: bool| {
            let mut plans = choices.into_iter().flatten().map(|(range, collection)| {
                let chosen = &runs[positions[range.start]..=positions[range.end - 1]];
                let mut plan = self.plan(Area::of(zone.keys.clone(), chosen), runs, collection);
                plan.is_thorough = is_thorough;
                plan
            });
            plans.find(|plan| self.feasible_job(plan, runs).is_some())
        };
        let merge = pick::pick(&grown, tiers).map(|range| (range, None));
        let mut choices = vec![rewrite.map(|at| (at..at + 1, None))];
        choices.extend(choices_for(&sizes, garbage, strict, merge));
        let plan = first_feasible(choices, false);
        if plan.is_some() || !self.is_thorough() {
            return plan;
        }
        let thorough = self.thorough_threshold();
        first_feasible(choices_for(&sizes, thorough, thorough, None), true)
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
