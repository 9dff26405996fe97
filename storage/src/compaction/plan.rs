//! Cuts a compaction into jobs of bounded size, which run in key order.
//!
//! ```text
//!   newer run         ├────────┼───╎─────┼───────┤         What a job's tables hold outside its span is
//!   target run   ├──────┼──────────┤├───────┼────────┤     rewritten, and stays in its own run.
//!                └─── first job ───┘└── second job ──┘
//! ```
//!
//! A job merges everything that some adjacent runs hold in a key span into the oldest of them, so each key's
//! fragments stay in order. It replaces whole tables and leaves a valid set of runs. A plan therefore exists
//! only in memory, and can be abandoned after any job.
//!
//! A job needs free space for at least one table of each run.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use super::excised::awaits_repair;
use crate::key_span::KeySpan;
use crate::table::builder::REFERENCED_BYTES_DIVISOR;
use crate::table::{SortedRun, Table};

/// A table is small if this many of its size fit into one job.
const SMALL_TABLES_PER_JOB: u64 = 64;

/// A key span in adjacent runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Area {
    pub(crate) keys: KeySpan,
    /// The first sequence numbers of the oldest and the newest run.
    pub(crate) runs: RangeInclusive<u64>,
}

impl Area {
    /// Returns the area of `keys` in `runs`, which are newest first and not empty.
    pub(crate) fn of(keys: KeySpan, runs: &[SortedRun]) -> Area {
        Area { keys, runs: runs[runs.len() - 1].sequences().0..=runs[0].sequences().0 }
    }

    pub(crate) fn overlaps(&self, other: &Area) -> bool {
        self.runs.start() <= other.runs.end()
            && other.runs.start() <= self.runs.end()
            && self.keys.overlaps(&other.keys)
    }

    fn positions(&self, runs: &[SortedRun]) -> Range<usize> {
        let first = runs.partition_point(|run| run.sequences().0 > *self.runs.end());
        first..runs.partition_point(|run| run.sequences().0 >= *self.runs.start())
    }

    pub(crate) fn tables<'a>(&self, runs: &'a [SortedRun]) -> Vec<&'a Arc<Table>> {
        runs[self.positions(runs)].iter().flat_map(|run| run.overlapping(&self.keys)).collect()
    }
}

/// A compaction in progress.
pub(crate) struct Plan {
    pub(crate) area: Area,
    /// The part of the area that no job has taken yet. Its span may be empty.
    rest: KeySpan,
    victims: Arc<BTreeSet<u64>>,
    /// Estimated bytes that the remaining jobs will write.
    pub(crate) debt_bytes: u64,
    /// Whether the compaction frees space, and may therefore use the ballast.
    pub(crate) reclaims_space: bool,
    /// Whether it reclaims so little that it is abandoned when writes resume, and never uses the ballast.
    pub(crate) is_thorough: bool,
}

/// One step of a plan.
pub(crate) struct Job {
    /// All runs of the database when the job was cut, newest first.
    pub(crate) runs: Vec<SortedRun>,
    /// The positions of the runs that are merged. The last one is the target.
    pub(crate) merged: Range<usize>,
    /// The keys that are merged.
    pub(crate) keys: KeySpan,
    /// The area that nothing else may change while the job runs.
    pub(crate) claim: Area,
    pub(crate) victims: Arc<BTreeSet<u64>>,
}

impl Plan {
    pub(crate) fn new(area: Area, runs: &[SortedRun], victims: BTreeSet<u64>, reclaims_space: bool) -> Plan {
        let debt_bytes = area.tables(runs).iter().map(|table| rewritten_bytes(table, &victims)).sum();
        let (rest, victims) = (area.keys.clone(), Arc::new(victims));
        Plan { rest, area, victims, debt_bytes, reclaims_space, is_thorough: false }
    }

    /// Returns the next job, of about `bytes_max` plus one table of each run, or `None` if the plan is
    /// complete. Skips spans that only the target run covers, unless its tables point into victims or
    /// `is_outdated` accepts them.
    pub(crate) fn next_job(
        &self,
        runs: &[SortedRun],
        bytes_max: u64,
        is_outdated: &dyn Fn(&Table) -> bool,
    ) -> Option<Job> {
        let merged = self.area.positions(runs);
        let (target, newer) = runs[merged.clone()].split_last()?;
        if self.rest.from >= self.rest.to {
            return None;
        }
        let needs_work = |table: &Arc<Table>| {
            let keys = table.keys().intersection(&self.rest).expect("only such tables are considered");
            newer.iter().any(|run| !run.overlapping(&keys).is_empty())
                || is_outdated(table)
                || copied_bytes(table, &self.victims) > 0
        };
        let starts = runs[merged.clone()]
            .iter()
            .filter_map(|run| run.overlapping(&self.rest).iter().find(|table| needs_work(table)));
        let mut from = starts.map(|table| table.keys().from).min()?.max(self.rest.from.clone());
        // Take in a small table that precedes the job, so that appended keys do not leave many small tables.
        let skipped = KeySpan { from: self.rest.from.clone(), to: from.clone() };
        if let Some(last) = target.overlapping(&skipped).last()
            && !newer.is_empty()
            && last.meta().data_bytes() < bytes_max / SMALL_TABLES_PER_JOB
        {
            from = last.keys().from.max(skipped.from);
        }
        let ahead = Area { keys: KeySpan { from, to: self.rest.to.clone() }, runs: self.area.runs.clone() };
        let mut tables = ahead.tables(runs);
        tables.sort_by_key(|table| &table.meta().properties.last_key);
        let (mut bytes, mut last) = (0, None);
        for table in tables {
            let is_needed = needs_work(table);
            if last.is_some() && (bytes >= bytes_max || !is_needed) {
                break;
            }
            bytes += rewritten_bytes(table, &self.victims)
                + table.meta().referenced_bytes() / REFERENCED_BYTES_DIVISOR;
            last = is_needed.then_some(table);
        }
        let keys = KeySpan { from: ahead.keys.from, to: last?.keys().to.min(ahead.keys.to) };
        Some(Job::new(runs, merged, keys, self.victims.clone()))
    }

    /// Records that a job of this plan has started.
    pub(crate) fn advance(&mut self, job: &Job) {
        self.rest.from = job.keys.to.clone();
        let bytes = job.inputs().map(|(_, table)| rewritten_bytes(table, &self.victims)).sum();
        self.debt_bytes = self.debt_bytes.saturating_sub(bytes);
    }
}

impl Job {
    fn new(runs: &[SortedRun], merged: Range<usize>, keys: KeySpan, victims: Arc<BTreeSet<u64>>) -> Job {
        let mut claim = Area::of(keys.clone(), &runs[merged.clone()]);
        for KeySpan { from, to } in claim.tables(runs).iter().map(|table| table.keys()) {
            claim.keys = KeySpan { from: claim.keys.from.min(from), to: claim.keys.to.max(to) };
        }
        let mut job = Job { runs: runs.to_vec(), merged, keys, claim, victims };
        if job.is_bottom() {
            // Nothing may be ingested below the output, whose merges become puts.
            job.claim.runs = 0..=*job.claim.runs.end();
        }
        job
    }

    /// Returns the tables that the job replaces, each with the position of its run.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = (usize, &Arc<Table>)> {
        self.merged
            .clone()
            .flat_map(|at| self.runs[at].overlapping(&self.keys).iter().map(move |table| (at, table)))
    }

    /// Returns whether no older run can hold any of the merged keys.
    pub(crate) fn is_bottom(&self) -> bool {
        self.runs[self.merged.end..].iter().all(|run| run.overlapping(&self.keys).is_empty())
    }

    pub(crate) fn awaits_repair(&self) -> bool {
        self.inputs().any(|(at, table)| awaits_repair(table, &self.runs[at + 1..]))
    }

    /// Estimates how much of the data that a table of the run at `at` shadows is among the merged data.
    fn dropped_below(&self, at: usize, table: &Table) -> u64 {
        let bytes = |runs: &[SortedRun], keys: &KeySpan| {
            runs.iter()
                .flat_map(|run| run.overlapping(keys))
                .map(|table| table.meta().data_bytes() as f64)
                .sum::<f64>()
        };
        let merged_keys = table.keys().intersection(&self.keys).expect("an input overlaps the job");
        let merged = bytes(&self.runs[at + 1..self.merged.end], &merged_keys);
        let below = bytes(&self.runs[at + 1..], &table.keys());
        (table.meta().properties.hidden_bytes as f64 * merged / below.max(1.0)) as u64
    }

    /// Estimates the size of the files that the job writes.
    pub(crate) fn output_bytes(&self, now_ms: u64) -> u64 {
        let (mut rewritten, mut data, mut garbage) = (0, 0, 0);
        for (at, table) in self.inputs() {
            let properties = &table.meta().properties;
            rewritten += rewritten_bytes(table, &self.victims);
            data += table.meta().data_bytes();
            garbage += self.dropped_below(at, table)
                + properties.expiring.expired_bytes(now_ms)
                + table.health().removed_bytes();
        }
        let live_share = data.saturating_sub(garbage).max(data / 16) as f64 / data as f64;
        (rewritten as f64 * live_share) as u64
    }
}

/// Returns the size of a table's bodies in `victims`.
fn copied_bytes(table: &Table, victims: &BTreeSet<u64>) -> u64 {
    table
        .meta()
        .value_refs()
        .filter(|listed| victims.contains(&listed.number))
        .map(|listed| listed.bytes)
        .sum()
}

/// Returns the bytes that a rewrite of the table writes if it drops nothing.
fn rewritten_bytes(table: &Table, victims: &BTreeSet<u64>) -> u64 {
    table.meta().file_bytes + copied_bytes(table, victims)
}
