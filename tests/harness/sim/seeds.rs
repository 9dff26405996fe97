//! Executes many runs: ranges of seeds on several threads, the regression seeds, and the search for a seed
//! that detects a mutant.
//!
//! Each run stays on one thread. The threads share only the seed counter and the summary.

use super::bug::Bug;
use super::faults::FaultKind;
use super::options::Options;
use super::rng::SeededRng;
use super::run::{Report, run};
use super::world::Coverage;
use merganser_core::base::mutant::Mutant;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The regression runs, which have failed in the past, as one line of options each.
pub const REGRESSIONS: &str = include_str!("../../seeds.txt");

/// For each mutant, a seed that has detected it.
const DETECTING_SEEDS: &str = include_str!("../../mutant-seeds.txt");

/// The combined result of many runs.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of finished runs.
    pub runs: u64,
    /// The reports with a violation, ordered by seed.
    pub failed: Vec<Report>,
    /// The coverage counts of all runs.
    pub coverage: Coverage,
    /// The total number of events.
    pub events: u64,
    /// The total simulated time.
    pub virtual_us: u64,
}

/// Parses the regression runs.
pub fn regressions() -> anyhow::Result<Vec<Options>> {
    let lines = REGRESSIONS.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(Options::parse).collect()
}

/// Executes the runs `make(0)` to `make(count - 1)` on `threads` threads, and stops early after
/// `failures_max` violations. `progress` is called after each run, with the number of finished runs.
pub fn sweep(
    count: u64,
    threads: usize,
    failures_max: usize,
    make: impl Fn(u64) -> Options + Sync,
    progress: impl Fn(u64, &Report) + Sync,
) -> Summary {
    let next = AtomicU64::new(0);
    let sum = Mutex::new(Summary::default());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    if index >= count {
                        return;
                    }
                    let report = run(make(index), false);
                    let mut sum = sum.lock().unwrap_or_else(PoisonError::into_inner);
                    sum.runs += 1;
                    sum.events += report.events;
                    sum.virtual_us += report.virtual_us;
                    for (what, times) in &report.coverage {
                        *sum.coverage.entry(what.clone()).or_default() += times;
                    }
                    progress(sum.runs, &report);
                    if report.violation.is_some() {
                        sum.failed.push(report);
                    }
                    if sum.failed.len() >= failures_max {
                        next.store(count, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let mut sum = sum.into_inner().unwrap_or_else(PoisonError::into_inner);
    sum.failed.sort_by_key(|report| report.options.seed);
    sum
}

/// Returns the report of the first of `budget` seeds that detects the mutant, if any does.
pub fn hunt(bug: Bug, first_seed: u64, budget: u64, ops: u64, threads: usize) -> Option<Report> {
    let make = |index| tune_for_mutant(bug, Options::of_fixed_members(first_seed + index, ops));
    let mut found = sweep(budget, threads, 1, make, |_, _| {}).failed;
    if found.is_empty() { None } else { Some(found.swap_remove(0)) }
}

/// Like [`hunt`] from the first seed, but tries the seed that is recorded for the mutant before the others.
pub fn hunt_from_recorded_seed(bug: Bug, budget: u64, ops: u64, threads: usize) -> Option<Report> {
    let name = format!("{bug:?} ");
    let recorded = DETECTING_SEEDS.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok());
    (recorded.filter(|seed| *seed <= budget).and_then(|seed| hunt(bug, seed, 1, ops, 1)))
        .or_else(|| hunt(bug, 1, budget, ops, threads))
}

/// Enables a mutant, and tunes the options towards the conditions that trigger it, such as full disks,
/// tombstone GC with delayed messages and hints, or disk corruption.
fn tune_for_mutant(bug: Bug, drawn: Options) -> Options {
    let mut options = Options { bug: Some(bug), ..drawn };
    options.tune_for_backup_mutant();
    options.tune_for_datacenter_mutant();
    options.tune_for_document_mutant();
    options.tune_for_loss_mutant();
    options.tune_for_atomic_mutant();
    options.tune_for_feed_mutant();
    options.tune_for_lattice_mutant();
    if bug == Bug::Core(Mutant::RetryKeepsFirstAttempt) {
        // A client must carry the context of its retry to the node that has only the first attempt.
        options.tune_for_isolations(&mut SeededRng::new(options.seed).fork(9));
        (options.keyspaces, options.ancestors, options.keys, options.clients) = (1, 0, 1, 3);
    }
    if bug == Bug::Core(Mutant::ForgottenRetryApplied) {
        // A key must be overwritten many times before a write is repeated.
        (options.keyspaces, options.ancestors, options.keys, options.think_us_max) = (1, 0, 1, 2_000);
        (options.repeat_permille, options.marks_retries, options.skew_ms_max) = (200, 1, 0);
    }
    let collects = [Mutant::ReapWithoutHintCheck, Mutant::NoGcMarker];
    if collects.into_iter().any(|mutant| bug == Bug::Core(mutant)) && options.collect_period_ms == 0 {
        options.collect_period_ms = 20;
    }
    if bug == Bug::Core(Mutant::LineageIsContext) {
        options.tune_for_ancestors(&mut SeededRng::new(options.seed).fork(9));
    }
    if let Bug::Core(Mutant::ResolvesBeforeLog | Mutant::LogEntryExpiresEarly | Mutant::UnknownCountIsZero) =
        bug
    {
        options.tune_for_conflicts(&mut SeededRng::new(options.seed).fork(9));
        // Counts become unknown when a write fails, and a restart would excuse a missing entry.
        options.disk_full_permille = if bug == Bug::Core(Mutant::UnknownCountIsZero) { 200 } else { 0 };
        (options.faults, options.loss_permille) = (0, 0);
    }
    if let Bug::Core(Mutant::WatchSkipsOwnCopy | Mutant::WatchClearsAfterRead) = bug {
        // `lww` keys are read from disk only, and without tombstone GC only clients write them.
        options.tune_for_watches(&mut SeededRng::new(options.seed).fork(9));
        (options.keyspaces, options.collect_period_ms) = (1 << 3, 0);
        options.faults = 0;
        (options.read_quorum, options.write_quorum) = (1, 1);
    }
    if bug == Bug::Core(Mutant::NoGcMarker) {
        // Some messages must be in transit for longer than a GC round takes.
        options.straggler_permille = options.straggler_permille.max(60);
        options.duplicate_permille = options.duplicate_permille.max(200);
    }
    if let Bug::Core(Mutant::VoteNotSynced | Mutant::BothCreatesSayOk) = bug {
        // Operators' changes often conflict, messages get lost, and disks are replaced.
        (options.operator_period_us, options.loss_permille) = (20_000, 100);
        options.faults |= FaultKind::DiskLoss.bit();
    }
    if [Mutant::ClockUnchecked, Mutant::BlindBelow].into_iter().any(|mutant| bug == Bug::Core(mutant)) {
        // Many clients write `lww` keys blindly while clocks are skewed.
        (options.keyspaces, options.blind_permille) = (1 << 3, 900);
        (options.faults, options.fault_period_us) = (FaultKind::ClockJump.bit(), 50_000);
        options.gossip_period_ms = 80;
    }
    if bug == Bug::Core(Mutant::SignsWithUnknownKey) {
        // The signing key changes while some members are poorly connected.
        (options.upgrade, options.forget_ms) = (2, 0);
        options.faults |= FaultKind::Partition.bit() | FaultKind::OneWayPartition.bit();
    }
    if bug == Bug::Core(Mutant::RebuildingAnswers) {
        // Disks are replaced while clients read many keys from one replica, and repair is slow.
        (options.nodes, options.replicas, options.read_quorum, options.write_quorum) = (3, 3, 1, 3);
        (options.keyspaces, options.keys, options.interval_keyspaces, options.none_keyspaces) = (1, 8, 0, 0);
        (options.faults, options.fault_period_us, options.fault_us_max) =
            (FaultKind::DiskLoss.bit(), 600_000, 20_000);
        (options.think_us_max, options.anti_entropy_period_ms) = (40_000, 2_000);
    }
    if bug == Bug::AnothersDiskStarts {
        options.faults |= FaultKind::AnothersDisk.bit();
    }
    if bug == Bug::Core(Mutant::MinorityOutdates) {
        // Links break while a duplicate process runs, for long enough that a member considers the original
        // gone.
        let faults =
            [FaultKind::SecondProcess, FaultKind::Partition, FaultKind::OneWayPartition, FaultKind::Pause];
        options.faults = faults.into_iter().fold(0, |mask, kind| mask | kind.bit());
        options.nodes = options.nodes.max(4);
        (options.gossip_period_ms, options.forget_ms) = (25, 0);
    }
    if bug == Bug::Core(Mutant::ListsUnfilled) {
        // Scans run constantly, and disks are replaced.
        options.list_period_us = 5_000;
        options.faults |= FaultKind::DiskLoss.bit();
    }
    if bug == Bug::Core(Mutant::ListSkips) {
        // One partition with several pages is scanned constantly, while replicas miss writes.
        (options.keyspaces, options.keys, options.sorted, options.upgrade) = (1, 8, 1, 0);
        (options.page_keys_max, options.list_period_us, options.loss_permille) = (3, 5_000, 100);
    }
    if let Bug::Core(Mutant::SwitchBeforePasses | Mutant::DropBeforeProven | Mutant::CollectsWhileMoving) =
        bug
    {
        // Members change all the time, among few replicas that miss writes.
        options.tune_for_moves(&mut SeededRng::new(options.seed).fork(9));
        options.loss_permille = options.loss_permille.max(50);
        if bug == Bug::Core(Mutant::CollectsWhileMoving) {
            options.collect_period_ms = 20;
        }
    }
    if bug == Bug::Core(Mutant::HintOutlivesScope) {
        // Hint replay is slow while members change.
        let rng = &mut SeededRng::new(options.seed).fork(9);
        options.tune_for_scopes(rng);
        options.tune_for_moves(rng);
        (options.hint_period_ms, options.loss_permille, options.sloppy_permille) = (3_000, 100, 1_000);
        (options.keyspaces, options.keys, options.arcs, options.forget_ms) = (1, 20, 1, 0);
        (options.faults, options.disk_full_permille) = (FaultKind::FalseLinkDown.bit(), 0);
    }
    if let Bug::Core(Mutant::ExpiryByClockAlone | Mutant::JoinExpiresEarly) = bug {
        options.tune_for_expiry(&mut SeededRng::new(options.seed).fork(9));
    }
    if bug == Bug::Core(Mutant::SessionIgnored) {
        options.session_permille = 900;
    }
    if bug == Bug::Core(Mutant::ConditionOfOwnCopy) {
        // Many clients write one key, and the proposer may lack a merged write.
        (options.keyspaces, options.condition_permille, options.keys) = (1, 600, 1);
        (options.disk_full_permille, options.blind_permille) = (0, 0);
    }
    if bug == Bug::Core(Mutant::QuarantineStopsOthers) {
        // Lattice keys get unvalidated operands.
        (options.keyspaces, options.plugin_failure_permille) = (1 << 4 | 1 << 5, 300);
    }
    if bug == Bug::PauseUnnoticed {
        options.tune_for_stubs(&mut SeededRng::new(options.seed).fork(9));
    }
    if bug == Bug::Core(Mutant::FlapsOnOwnPause) {
        // Pauses must be long compared with the gossip period.
        options.gossip_period_ms = 25;
    }
    if bug == Bug::Core(Mutant::ReapWithoutHintCheck) {
        let faults = [FaultKind::SilentOneWay, FaultKind::Kill, FaultKind::Clog, FaultKind::FalseLinkDown];
        options.faults = faults.into_iter().fold(0, |mask, kind| mask | kind.bit());
        options.nodes = options.nodes.max(4);
        (options.replicas, options.read_quorum, options.write_quorum) = (3, 2, 2);
        options.collect_period_ms = 5;
        options.gossip_period_ms = 25;
        // Deletes are not followed by the next put at once.
        (options.clients, options.keys, options.think_us_max) = (3, 6, 40_000);
    }
    options
}
