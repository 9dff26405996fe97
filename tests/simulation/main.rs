//! The simulation tests: seed sweeps, every mutant, determinism checks, the
//! exhaustive models, and the algebra of states. `MERGANSER_LONG_TESTS=1` tries all mutants and regression
//! seeds, and `MERGANSER_LONG_TESTS=all` runs the whole sweeps.
//!
//! `docs/internals/testing.md` explains longer runs, traces, and what to do about a failure.

mod algebra;
mod anti_entropy_cost;
mod balance;
mod clocks;
mod datacenters;
mod hosts;
mod metadata_log_model;
mod operators;
mod pages;
mod quorums;
mod scale;
mod scenarios;
mod scope_model;
mod small_model;

use merganser_long_tests::{self as long, scaled};
use merganser_tests::sim::bug::Bug;
use merganser_tests::sim::faults::FaultKind;
use merganser_tests::sim::profiles::Profile;
use merganser_tests::sim::seeds::{self, Summary};
use merganser_tests::sim::{Options, Report, run};

/// The number of ordinary seeds in the exhaustive run (docs/internals/testing.md).
const SEEDS: u64 = 1_500;
/// The long run divides the length of each sweep by this.
const LONG_SWEEP_DIVISOR: u64 = 80;
const LONG_SWEEP_MIN: u64 = 2;
const OPS: u64 = 200;
/// The number of seeds within which each mutant must be detected.
const BUDGET: u64 = 500;
const REPLAYS: u64 = 50;
/// How many of the replayed seeds are also run in another process.
const REPLAYS_ELSEWHERE: u64 = 10;

fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the length of a sweep that has `all` seeds in the exhaustive run.
fn seed_count(quick: u64, all: u64) -> u64 {
    scaled(quick, long::reduced_unless_exhaustive((all / LONG_SWEEP_DIVISOR).max(LONG_SWEEP_MIN), all))
}

fn describe_failures(reports: &[Report]) -> String {
    let describe = |report: &Report| {
        let (property, text) =
            report.violation.as_ref().map_or(("", ""), |violation| (violation.property, &violation.text));
        format!(
            "{property} violated by seed {}: {text}\n  target/debug/sim \
             --trace --options '{}'\n",
            report.options.seed, report.options
        )
    };
    reports.iter().map(describe).collect()
}

/// Asserts that all faults and outcomes occurred, so that the absence of violations is meaningful.
fn assert_covered(sum: &Summary) {
    let times = |what: &str| sum.coverage.get(what).copied().unwrap_or(0);
    let mut missing: Vec<String> = FaultKind::ALL.iter().map(|kind| format!("fault {kind:?}")).collect();
    let others = [
        "acknowledged before a sync",
        "another's disk refused",
        "acknowledgement verified after a power loss",
        "clean shutdown",
        "arc on its way back",
        "chain recovered",
        "chunk ingested",
        "chunk refused",
        "decree about disks",
        "died of its disk",
        "failed: clock skew",
        "failed: not enough replicas",
        "failed: uncertain",
        "failed: unresolved",
        "got",
        "message lost",
        "message repeated",
        "hint kept",
        "leaf as rebuilt",
        "marker kept",
        "notice EmptyDisk",
        "notice HintsReplayed",
        "notice OldDisk",
        "notice ReadRepair",
        "notice WroteBack",
        "page read ahead by a scan",
        "plugin delete",
        "plugin failed",
        "plugin rejected",
        "plugin unresolved",
        "queried",
        "range split by an exchange",
        "record refused",
        "rejoined empty",
        "request beside another",
        "retry",
        "state sent by an exchange",
        "storage compacted",
        "storage flushed",
        "tombstones skipped by a scan",
        "view resolved",
        "view siblings",
        "view unresolved",
        "wrote",
        "wrote with fallbacks",
        "write failed: no space",
    ];
    missing.extend(others.map(str::to_string));
    missing.retain(|what| times(what) == 0);
    assert_eq!(missing, Vec::<String>::new(), "never happened in {} runs", sum.runs);
    let (wrote, asked) = (times("wrote") + times("got") + times("queried"), sum.runs * OPS);
    assert!(wrote * 2 > asked, "most requests must succeed: {wrote} of {asked}");
}

#[test]
fn regression_seeds_pass() {
    let kept = seeds::regressions().expect("tests/seeds.txt parses");
    let make = |index: u64| kept[index as usize].clone();
    let sum = seeds::sweep(scaled(4, kept.len() as u64), threads(), usize::MAX, make, |_, _| {});
    assert!(sum.failed.is_empty(), "{}", describe_failures(&sum.failed));
}

#[test]
fn all_properties_hold_under_faults() {
    let make = |index| Options::from_seed(index + 1, OPS);
    let sum = seeds::sweep(seed_count(8, SEEDS), threads(), 3, make, |_, _| {});
    assert!(sum.failed.is_empty(), "{}", describe_failures(&sum.failed));
    assert_eq!(sum.runs, seed_count(8, SEEDS));
    if long::exhaustive() {
        assert_covered(&sum);
    }
}

/// Runs `count` seeds of a profile, and asserts that each of `outcomes` occurred more often than stated. Only
/// the exhaustive run has enough seeds for that.
fn assert_profile_holds(profile: Profile, count: u64, outcomes: &[(&str, u64)]) {
    let sum =
        seeds::sweep(seed_count(1, count), threads(), 3, |index| profile.options(index + 1, OPS), |_, _| {});
    assert!(sum.failed.is_empty(), "{}", describe_failures(&sum.failed));
    for (what, times_min) in outcomes.iter().filter(|_| long::exhaustive()) {
        assert!(sum.coverage.get(*what).is_some_and(|times| times > times_min), "{what}: {:?}", sum.coverage);
    }
}

#[test]
fn all_properties_hold_with_queued_membership_changes() {
    assert_profile_holds(Profile::Moves, 100, &[("queued move began", 25)]);
}

#[test]
fn clients_notice_no_change_of_members_where_nothing_fails() {
    assert_profile_holds(Profile::Calm, 100, &[("calm answer in a change", 2_500), ("move aborted", 10)]);
}

#[test]
fn all_properties_hold_when_tombstone_gc_involves_only_some_members() {
    let outcomes = [
        "a replica collected a key",
        "collection confirmed during a change",
        "hint kept",
        "a former replica dropped a key",
    ];
    assert_profile_holds(Profile::Scopes, 150, &outcomes.map(|what| (what, 50)));
}

#[test]
fn all_properties_hold_for_clients_that_send_neither_until_nor_a_request_id() {
    let outcomes = ["write of a stub outlasted by a pause", "write of a stub at a drained node"];
    assert_profile_holds(Profile::Stubs, 100, &outcomes.map(|what| (what, 10)));
}

#[test]
fn all_properties_hold_when_clients_resend_acknowledged_writes() {
    assert_profile_holds(Profile::Repeats, 40, &[("repeat of what was acknowledged", 300)]);
}

#[test]
fn a_base_is_the_true_ancestor_or_lost() {
    let outcomes = [("base found", 200), ("base merged", 10), ("base none", 100), ("base lost", 10)];
    assert_profile_holds(Profile::Ancestors, 60, &outcomes);
}

#[test]
fn watchers_end_with_what_a_scan_returns() {
    assert_profile_holds(Profile::Watches, 20, &[("watch reply", 500), ("watch reset", 10)]);
}

#[test]
fn resolutions_are_logged_and_conflicts_are_listed() {
    assert_profile_holds(
        Profile::Conflicts,
        20,
        &[("notice WroteBack", 20), ("key checked in a listing of conflicts", 50)],
    );
}

#[test]
fn backups_hold_what_they_promise_and_restore_exactly() {
    let outcomes = [
        "backup of fewer replicas",
        "backup of all datacenters",
        "backup of one datacenter",
        "backup in parts",
        "backup overtaken",
        "backup command killed",
        "backup objects pruned",
        "write to a restored key",
        "late import",
    ];
    assert_profile_holds(Profile::Backups, 40, &outcomes.map(|what| (what, 5)));
}

#[test]
fn all_properties_hold_across_datacenters_and_changes_of_copies() {
    let outcomes = [
        "copies lowered",
        "copies raised",
        "keyspace gained a datacenter",
        "keyspace lost a datacenter",
        "lag checked",
        "local answer in a partition",
        "long partition between datacenters",
        "one-way partition between datacenters",
    ];
    assert_profile_holds(Profile::Datacenters, 40, &outcomes.map(|what| (what, 1)));
}

#[test]
fn the_advice_leads_out_of_every_disaster() {
    let outcomes = ["datacenter destroyed", "change aborted after a loss", "stranded change replaced"];
    assert_profile_holds(Profile::Losses, 60, &outcomes.map(|what| (what, 0)));
}

#[test]
fn all_actions_combine_with_all_faults() {
    let actions = ["Put", "Truncate", "Drop", "Restore", "ChangeUser"];
    let actions = actions.map(|action| format!("action {action} served during a change"));
    let outcomes = actions.iter().map(String::as_str).chain([
        "most disks full",
        "datacenter destroyed",
        "backup before a loss was declared",
        "backup after a loss was declared",
        "restore after a disaster",
    ]);
    assert_profile_holds(Profile::Administration, 60, &Vec::from_iter(outcomes.map(|what| (what, 0))));
}

#[test]
fn no_edit_is_lost_in_silence() {
    let outcomes = [
        "base asked for",
        "edit resent with a new id",
        "merge discarded an edit",
        "merge kept all edits",
        "resend recognized",
        "steps replayed",
    ];
    assert_profile_holds(Profile::Documents, 200, &outcomes.map(|what| (what, 10)));
}

#[test]
fn json_documents_survive_partitions() {
    assert_profile_holds(Profile::Json, 40, &[("merge discarded an edit", 10), ("steps replayed", 10)]);
}

#[test]
fn retries_survive_isolated_coordinators() {
    assert_profile_holds(Profile::Isolations, 60, &[("coordinator isolated", 60), ("retry", 600)]);
}

#[test]
fn atomic_keys_are_linearizable() {
    let outcomes = [
        "atomic key read by a Backup",
        "atomic key read by a Scan",
        "atomic key read by a Watch",
        "atomic keys collected at the end",
        "atomic retry failed conclusively",
        "atomic vote during a rebuild",
        "write to a restored atomic key",
    ];
    assert_profile_holds(Profile::Atomic, 300, &outcomes.map(|what| (what, 10)));
}

#[test]
fn retried_lattice_writes_take_effect_once() {
    assert_profile_holds(Profile::Lattices, 30, &[("repeat of what was acknowledged", 100)]);
}

#[test]
fn expired_values_stay_apart() {
    let outcomes = ["operation with an answer", "a replica collected a key"];
    assert_profile_holds(Profile::Expiry, 60, &outcomes.map(|what| (what, 10)));
}

#[test]
fn consumers_miss_no_change() {
    let outcomes = ["all disks replaced under consumers", "feed reply with items", "feed reset: Trimmed"];
    assert_profile_holds(Profile::Feed, 60, &outcomes.map(|what| (what, 1)));
}

#[test]
fn every_mutant_is_detected_in_a_run_that_passes_without_it() {
    let (mut survived, mut controls) = (Vec::new(), Vec::<Options>::new());
    for bug in Bug::all().into_iter().take(scaled(3, usize::MAX)) {
        match seeds::hunt_from_recorded_seed(bug, BUDGET, OPS, threads()) {
            Some(found) => controls.push(Options { bug: None, ..found.options }),
            None => survived.push(bug),
        }
    }
    assert!(survived.is_empty(), "not detected in {BUDGET} seeds: {survived:?}");
    let make = |index: u64| controls[index as usize].clone();
    let sum = seeds::sweep(controls.len() as u64, threads(), usize::MAX, make, |_, _| {});
    assert!(sum.failed.is_empty(), "{}", describe_failures(&sum.failed));
}

#[test]
fn the_same_seed_is_the_same_run_here_and_in_another_process() {
    for seed in 1..=seed_count(1, REPLAYS) {
        let hash = || run(Options::from_seed(seed, OPS), false).trace_hash;
        let first = hash();
        assert_eq!(first, hash(), "seed {seed} in this process");
        if seed <= REPLAYS_ELSEWHERE {
            let output = std::process::Command::new(env!("CARGO_BIN_EXE_sim"))
                .args(["--hash", "--seed", &seed.to_string(), "--ops", &OPS.to_string()])
                .output()
                .expect("the sim binary runs");
            let elsewhere = String::from_utf8_lossy(&output.stdout).trim().to_string();
            assert_eq!(format!("{first:016x}"), elsewhere, "seed {seed} in another process");
        }
    }
}

#[test]
#[ignore = "long: runs twenty seeds"]
fn different_seeds_are_different_runs() {
    let hashes: std::collections::BTreeSet<u64> =
        (1..=20).map(|seed| run(Options::from_seed(seed, 50), false).trace_hash).collect();
    assert_eq!(hashes.len(), 20);
}

#[test]
fn expanded_options_read_back_as_they_print() {
    for seed in 0..50 {
        let options =
            Options { bug: Bug::all().into_iter().nth(seed), ..Options::from_seed(seed as u64, 33) };
        assert_eq!(Options::parse(&options.to_string()).expect("parses"), options);
    }
    assert!(Options::parse("ops=3").is_err());
    assert!(Options::parse("seed=1 nonsense=3").is_err());
    assert!(Options::parse("seed=1 bug=Nonsense").is_err());
}
