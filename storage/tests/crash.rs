//! Simulates a power loss at every I/O of many short histories.
//!
//! Each history runs once to count its I/Os. For every index, it then runs again, is killed at that I/O,
//! loses power in a seeded way, and is reopened. The recovered state must equal the model after some prefix
//! of the writes that includes the last durable acknowledgement. No write may be partly applied.
//!
//! For a long run, use
//! `MERGANSER_CRASH_HISTORIES=1000 cargo test -p merganser-storage --release crash:: -- --include-ignored`.
//! Add `MERGANSER_CRASH_STRIDE=1` to test every crash point during recovery too.

use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;

use crate::harness::*;

/// Returns how many histories a test runs, given their number in the exhaustive run.
fn history_count(exhaustive: u64) -> u64 {
    let default = if is_exhaustive() { exhaustive } else { 2 };
    std::env::var("MERGANSER_CRASH_HISTORIES").map_or(default, |text| text.parse().unwrap())
}

/// The model after each write, and how many writes are known to be durable.
#[derive(Default)]
struct Oracle {
    after: Vec<Model>,
    durable: usize,
}

impl Oracle {
    fn check(&self, db: &Db, context: &str) {
        let found = contents(db).unwrap_or_else(|error| panic!("{context}: {error}"));
        let written = self.after.iter().rposition(|model| *model == found);
        assert!(
            written.is_some_and(|written| written >= self.durable),
            "{context}: acknowledged {} of {} writes, found {written:?}",
            self.durable,
            self.after.len() - 1,
        );
    }
}

/// Runs a history until it ends or the simulated process is killed.
fn run(fs: &SimFs, seed: u64, actions: usize) -> Oracle {
    let mut history = History::editing(seed, 12);
    let mut oracle = Oracle { after: vec![Model::default()], durable: 0 };
    let mut opened = open(fs);
    for _ in 0..actions {
        let Ok((db, _)) = &opened else { return oracle };
        history.reconfigure(db);
        match history.next_action() {
            Action::Write(ops, durability) => {
                let mut model = oracle.after.last().expect("never empty").clone();
                model.apply(&ops);
                oracle.after.push(model);
                if db.write(ops, durability).is_err() {
                    return oracle;
                }
                if durability == Durability::Sync {
                    oracle.durable = oracle.after.len() - 1;
                }
            }
            Action::Step => {
                if db.step() == Step::Synced {
                    oracle.durable = oracle.after.len() - 1;
                }
            }
            Action::Flush => {
                if db.flush().is_err() {
                    return oracle;
                }
                oracle.durable = oracle.after.len() - 1;
            }
            Action::CompactAll => {
                if db.compact_all().is_err() {
                    return oracle;
                }
                oracle.durable = oracle.after.len() - 1;
            }
            Action::Reopen => {
                if opened.expect("checked above").0.close().is_err() {
                    return oracle;
                }
                oracle.durable = oracle.after.len() - 1;
                opened = open(fs);
            }
        }
    }
    oracle
}

fn every_crash_point(seed: u64, actions: usize, images: u64) -> u64 {
    let whole = SimFs::new();
    run(&whole, seed, actions);
    let mut points = 0;
    for at in 0..whole.ops() {
        let fs = SimFs::new();
        fs.kill_at(at);
        let oracle = run(&fs, seed, actions);
        for image_seed in 0..images {
            let context = format!("history {seed}, I/O {at}, image {image_seed}");
            let image = fs.crash_image(at * 31 + image_seed);
            let (db, _) = open(&image).unwrap_or_else(|error| panic!("{context}: {error}"));
            oracle.check(&db, &context);
            points += 1;
        }
    }
    points
}

#[test]
fn acknowledged_writes_survive_a_crash_at_every_io() {
    let histories = history_count(12);
    let points: u64 = (0..histories).map(|seed| every_crash_point(seed, 60, 3)).sum();
    println!("{points} crash points of {histories} histories");
    assert!(points > 400 * histories, "{points} crash points are too few to mean anything");
}

/// Crashes a history at every I/O, and then crashes the recovery at its I/Os. Tests one in `stride` of these
/// pairs, offset differently for each crash point, and all of them after the complete history. Returns the
/// number of pairs tested.
fn every_crash_within_recovery(seed: u64, actions: usize, stride: u64) -> u64 {
    let whole = SimFs::new();
    run(&whole, seed, actions);
    let mut points = 0;
    for at in 0..=whole.ops() {
        let fs = SimFs::new();
        fs.kill_at(at);
        let oracle = run(&fs, seed, actions);
        let stride = if at == whole.ops() { 1 } else { stride };
        let image = fs.crash_image(at * 31 + seed);
        let counting = image.crash_image(0);
        drop(open(&counting).unwrap_or_else(|error| panic!("history {seed}, I/O {at}: {error}")));
        for recovery_at in (at % stride..counting.ops()).step_by(stride as usize) {
            let context = format!("history {seed}, I/O {at}, I/O {recovery_at} of recovery");
            let again = image.crash_image(0);
            again.kill_at(recovery_at);
            drop(open(&again));
            again.crash(at * 17 + recovery_at);
            let (db, _) = open(&again).unwrap_or_else(|error| panic!("{context}: {error}"));
            oracle.check(&db, &context);
            // The recovered database accepts new durable writes.
            db.write(vec![put("after", "1")], Durability::Sync).unwrap();
            again.crash(recovery_at);
            let (db, _) = open(&again).unwrap_or_else(|error| panic!("{context}, then again: {error}"));
            assert_eq!(db.get(b"after").unwrap().unwrap().body, "1", "{context}");
            points += 1;
        }
    }
    points
}

#[test]
#[ignore = "long: crashes at every I/O"]
fn a_crash_at_every_io_of_the_recovery_from_a_crash_at_every_io_loses_nothing() {
    let histories = history_count(6);
    let stride = std::env::var("MERGANSER_CRASH_STRIDE").map_or(5, |text| text.parse().unwrap());
    let points: u64 = (200..200 + histories).map(|seed| every_crash_within_recovery(seed, 60, stride)).sum();
    println!("{points} crash points within recoveries of {histories} histories");
    assert!(points > 2_000 * histories / stride, "{points} crash points are too few to mean anything");
}

#[test]
fn a_write_of_many_operations_is_there_whole_or_not_at_all() {
    for at in 0..80 {
        let fs = SimFs::new();
        let (db, _) = open(&fs).unwrap();
        fs.kill_at(fs.ops() + at / 20);
        let ops = (0..40).map(|n| put(&format!("k{n:02}"), &"x".repeat(300))).collect();
        let acknowledged = db.write(ops, Durability::Sync).is_ok();
        fs.crash(at);
        let (db, _) = open(&fs).unwrap();
        let found = contents(&db).unwrap().0.len();
        assert!(found == 40 || (found == 0 && !acknowledged), "{found} of 40 at {at}");
    }
}

#[test]
fn the_same_seed_crashes_the_same_way() {
    let trace = |seed| {
        let fs = SimFs::new();
        run(&fs, seed, 80);
        let image = fs.crash_image(seed);
        let files = image.files().into_iter().map(|(path, _)| (image.contents(&path), path));
        files.collect::<Vec<_>>()
    };
    assert_eq!(trace(3), trace(3));
    assert_ne!(trace(3), trace(4));
}
