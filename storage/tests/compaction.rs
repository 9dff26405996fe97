//! Tests the two strategies, jobs of bounded size, and the garbage collection of value files, under steady
//! overwrites and with a fault at every I/O.

use std::sync::Arc;

use bytes::Bytes;
use merganser_storage::fs::sim::{Fault, FaultEffect, OpKind, SimFs};
use merganser_storage::*;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use crate::harness::*;

/// Decides between merges by their heads, like the fold of an `lww` keyspace.
struct Register;

impl Fold for Register {
    fn fold(&self, key: &[u8], newest_first: &[Record]) -> Result<Record, FoldError> {
        NewestWins.fold(key, newest_first)
    }

    fn wins(&self, _key: &[u8], _newer: &Bytes, _older: &Bytes) -> Option<Winner> {
        Some(Winner::Newer)
    }
}

fn key(n: u64) -> Bytes {
    format!("k{n:05}").into()
}

fn keys(from: u64, to: u64) -> Vec<KeySpan> {
    vec![KeySpan { from: key(from), to: key(to) }]
}

fn options() -> Options {
    Options {
        table_bytes_max: 32 << 10,
        compaction_bytes_max: 128 << 10,
        idle_polls: u32::MAX,
        ..Options::stepped()
    }
}

fn open_registers(fs: &SimFs, options: &Options) -> Db {
    Db::open(Arc::new(fs.clone()), DIR.as_ref(), options.clone(), Arc::new(Register), Arc::new(NoSink))
        .unwrap()
        .0
}

/// A database that receives incompressible values of one size.
struct Load {
    fs: SimFs,
    db: Db,
    model: Model,
    random: SmallRng,
    value_bytes: usize,
    merges: bool,
}

impl Load {
    fn new(options: &Options, value_bytes: usize) -> Load {
        let (fs, random) = (SimFs::new(), SmallRng::seed_from_u64(1));
        Load {
            db: open_registers(&fs, options),
            fs,
            model: Model::default(),
            random,
            value_bytes,
            merges: false,
        }
    }

    fn write(&mut self, n: u64) {
        let mut body = vec![0; self.value_bytes];
        self.random.fill_bytes(&mut body);
        let (key, record) = (key(n), Record { head: "h".into(), body: body.into() });
        self.model.0.insert(key.clone(), record.clone());
        let op = if self.merges { Op::Merge { key, record } } else { Op::Put { key, record } };
        self.db
            .write(vec![op], Durability::Sync)
            .unwrap_or_else(|error| panic!("{error}: {:?}", self.db.metrics()));
    }

    /// Writes each of `count` keys once, out of order.
    fn fill(&mut self, count: u64) {
        for n in 0..count {
            self.write(n * 7_919 % count);
            run_until_idle(&self.db);
        }
    }

    /// Overwrites `count` random keys of the first `count`, and returns the largest size of the files meanwhile.
    fn overwrite(&mut self, count: u64) -> u64 {
        let sizes = (0..count).map(|_| {
            let n = self.random.random_range(0..count);
            self.write(n);
            run_until_idle(&self.db);
            self.db.metrics().table_bytes
        });
        sizes.max().unwrap()
    }

    fn check(&self) {
        assert!(contents(&self.db).unwrap() == self.model);
        assert_eq!(self.db.metrics().background_error, "");
        check_no_stray_files(&self.fs, &self.db);
    }
}

#[test]
#[ignore = "long: writes and compacts much data"]
fn steady_overwrites_stay_within_the_bounds_on_writes_and_space() {
    const KEYS: u64 = 500;
    for (is_leveled, written_max, space_max) in [(false, 2.4, 2.6), (true, 3.2, 1.5)] {
        for merges in [false, true] {
            let mut load = Load { merges, ..Load::new(&options(), 4_000) };
            load.db.set_leveled(keys(0, if is_leveled { KEYS } else { 0 }));
            load.fill(KEYS);
            assert!(
                load.db.metrics().compacted_bytes < load.db.metrics().flushed_bytes / 10,
                "only pointers"
            );
            (0..2).for_each(|_| _ = load.overwrite(KEYS));
            let written = |of: Metrics| (of.log_bytes + of.flushed_bytes + of.compacted_bytes) as f64;
            let (before, live) = (written(load.db.metrics()), KEYS as f64 * 4_000.0);
            let space = load.overwrite(KEYS).max(load.overwrite(KEYS)) as f64 / live;
            let written = (written(load.db.metrics()) - before) / (2.0 * live);
            assert!(written <= written_max && space <= space_max, "{is_leveled} {merges}: {written} {space}");
            load.check();
        }
    }
}

#[test]
#[ignore = "long: writes and compacts much data"]
fn each_span_follows_its_own_strategy_and_a_switch_alone_rewrites_nothing() {
    let mut load = Load::new(&options(), 500);
    load.fill(2_000);
    load.db.compact_all().unwrap();
    let before = load.fs.files();
    for leveled in [keys(0, 2_000), vec![], keys(0, 1_000)] {
        load.db.set_leveled(leveled);
        run_until_idle(&load.db);
        assert_eq!(load.fs.files(), before);
    }
    let mut most = [0, 0];
    for _ in 0..3 {
        load.overwrite(2_000);
        let mut stored = [0, 0];
        for path in files_named(&load.fs, ".sst") {
            let table = inspect::table(&load.fs, &path, false).unwrap();
            stored[usize::from(table.first_key >= key(1_000))] += table.keys;
        }
        most = [0, 1].map(|half| most[half].max(stored[half]));
    }
    assert!(most[0] <= 1_500 && most[1] > 1_500, "{most:?}");
    load.check();
}

#[test]
#[ignore = "long: writes and compacts much data"]
fn compactions_need_much_less_free_space_than_the_data() {
    // Two logs of 50 synced writes each.
    const PADDING_BYTES: u64 = 2 * 50 * 3_000;
    for (value_bytes, count) in [(1_000, 3_000), (4_000, 750)] {
        let mut load = Load::new(&Options { manifest_bytes_max: 64 << 10, ..options() }, value_bytes);
        load.fs.set_capacity_bytes(Some(4_600_000 + PADDING_BYTES));
        load.fill(count);
        (0..2).for_each(|_| _ = load.overwrite(count));
        // A manual compaction takes all runs at once, and needs space for a table of each.
        load.fs.set_capacity_bytes(Some(4_900_000 + PADDING_BYTES));
        load.db.compact_all().unwrap();
        assert!(load.db.metrics().table_bytes < 3_200_000, "{:?}", load.db.metrics());
        load.check();
    }
}

#[test]
fn a_scan_keeps_collected_files_until_it_ends() {
    let mut load = Load::new(&Options { open_files_max: 2, ..options() }, 4_000);
    load.fill(100);
    load.db.flush().unwrap();
    let scan = load.db.scan(everything());
    load.db.remove_spans(&keys(0, 100)).unwrap();
    load.db.compact_all().unwrap();
    assert_eq!(load.db.metrics().table_bytes, 0);
    assert!(scan.map(Result::unwrap).eq(std::mem::take(&mut load.model.0)));
    run_until_idle(&load.db);
    load.check();
}

#[test]
#[ignore = "long: writes and compacts much data"]
fn memory_descriptors_and_the_reads_of_an_open_do_not_grow_with_the_data() {
    let limits = Options { cache_bytes: 64 << 10, open_files_max: 8, table_value_files_max: 16, ..options() };
    let options = Options { block_bytes: 64, partition_blocks: 16, large_value_bytes: 200, ..limits };
    let [small, large] = [1_000, 10_000].map(|count| {
        let mut load = Load::new(&options, 300);
        load.fill(count);
        load.db.compact_all().unwrap();
        for path in files_named(&load.fs, ".sst") {
            assert!(inspect::table(&load.fs, &path, false).unwrap().value_files.len() <= 32);
        }
        fs::Fs::sync_dir(&load.fs, DIR.as_ref()).unwrap();
        let image = load.fs.crash_image(0);
        let before = image.ops();
        let db = open_registers(&image, &options);
        let ops = image.ops() - before;
        assert!(load.model.0.iter().all(|(key, record)| db.get(key).unwrap().as_ref() == Some(record)));
        run_until_idle(&db);
        let metrics = db.metrics();
        assert!(
            metrics.cache_bytes + metrics.resident_bytes <= 65 << 10 && metrics.open_files <= 8,
            "{metrics:?}"
        );
        ops
    });
    assert_eq!(small, large);
}

/// Returns a disk on which a flush, a compaction of several jobs and a collection are due.
fn with_work_due() -> (SimFs, Model, Options) {
    let options =
        Options { garbage_percent: 20, compaction_bytes_max: 1 << 10, table_keys_max: 8, ..tiny_options() };
    let mut load = Load::new(&options, 600);
    (0..30).for_each(|n| load.write(n * 7 % 30));
    load.db.flush().unwrap();
    load.merges = true;
    (0..30).step_by(3).for_each(|n| load.write(n));
    let removes: Vec<_> = (0..30).step_by(4).map(|n| Op::Remove { key: key(n) }).collect();
    load.model.apply(&removes);
    load.db.write(removes, Durability::Sync).unwrap();
    (load.fs, load.model, options)
}

/// Does the work that is due, as far as faults allow.
fn work(db: &Db) {
    let _ = db.flush();
    run_until_idle(db);
}

#[test]
#[ignore = "long: crashes at every I/O"]
fn a_crash_at_every_io_of_a_flush_a_compaction_and_a_collection_changes_no_key() {
    let (base, model, options) = with_work_due();
    for at in 0.. {
        let fs = base.crash_image(0);
        let db = open_registers(&fs, &options);
        let kill_at = fs.ops() + at;
        fs.kill_at(kill_at);
        work(&db);
        for seed in 0..3 {
            let image = fs.crash_image(at * 31 + seed);
            let db = open_registers(&image, &options);
            assert!(contents(&db).unwrap() == model, "I/O {at}, image {seed}");
            work(&db);
            assert!(contents(&db).unwrap() == model, "I/O {at}, image {seed}, after the rest of the work");
            check_no_stray_files(&image, &db);
        }
        if fs.ops() < kill_at {
            let done = db.metrics();
            assert!(done.flushes > 0 && done.compactions > 3 && done.relocated_bytes > 0, "{done:?}");
            break;
        }
    }
}

#[test]
fn a_failure_of_any_write_or_open_of_that_work_changes_no_key_and_leaves_no_file() {
    let (base, model, options) = with_work_due();
    for (kind, effect) in [(OpKind::Write, FaultEffect::NoSpace), (OpKind::Open, FaultEffect::Io)] {
        let mut failures = 0;
        for skip in 0..120 {
            let fs = base.crash_image(0);
            let db = open_registers(&fs, &options);
            fs.inject(Fault { kind, path_contains: None, skip, times: 2, effect });
            work(&db);
            failures += usize::from(!db.metrics().background_error.is_empty());
            fs.heal();
            db.compact_all().unwrap();
            assert!(contents(&db).unwrap() == model, "{kind:?} {skip}");
            check_no_stray_files(&fs, &db);
        }
        assert!(failures > 20, "{kind:?}: {failures}");
    }
}
