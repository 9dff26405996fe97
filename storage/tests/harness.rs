//! Shared test helpers: a fold that exposes reordered, lost and duplicated fragments, a model of the engine,
//! and random histories.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub(crate) const DIR: &str = "/db";

pub(crate) type Completion = (Vec<u64>, Result<(), String>);

/// A sink that records its completions.
#[derive(Default)]
pub(crate) struct RecordingSink(pub(crate) Mutex<Vec<Completion>>);

impl CommitSink for RecordingSink {
    fn committed(&self, tickets: &[u64], result: Result<(), Error>) {
        self.0.lock().unwrap().push((tickets.to_vec(), result.map_err(|error| error.to_string())));
    }
}

/// Concatenates fragments, oldest first, so that reordering, loss and duplication are all visible. Fails for
/// keys that end in `!`.
pub(crate) struct Concat;

impl Fold for Concat {
    fn fold(&self, key: &[u8], newest_first: &[Record]) -> Result<Record, FoldError> {
        if key.ends_with(b"!") {
            return Err(FoldError("this key never folds".into()));
        }
        assert!(newest_first.len() >= 2, "one fragment needs no fold");
        let concat = |part: fn(&Record) -> &Bytes| -> Bytes {
            newest_first.iter().rev().flat_map(|record| part(record).to_vec()).collect::<Vec<u8>>().into()
        };
        Ok(Record { head: concat(|record| &record.head), body: concat(|record| &record.body) })
    }

    fn fold_heads(&self, key: &[u8], newest_first: &[Bytes]) -> Option<Bytes> {
        // Half of the keys need their bodies to fold.
        let by_heads = key.last().is_some_and(|last| last % 2 == 0);
        by_heads.then(|| newest_first.iter().rev().flat_map(|head| head.to_vec()).collect::<Vec<u8>>().into())
    }
}

/// The expected contents of the database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Model(pub(crate) BTreeMap<Bytes, Record>);

impl Model {
    pub(crate) fn apply(&mut self, ops: &[Op]) {
        for op in ops {
            match op {
                Op::Put { key, record } => {
                    self.0.insert(key.clone(), record.clone());
                }
                Op::Merge { key, record } => {
                    let held = self.0.entry(key.clone()).or_default();
                    held.head = [held.head.as_ref(), record.head.as_ref()].concat().into();
                    held.body = [held.body.as_ref(), record.body.as_ref()].concat().into();
                }
                Op::Remove { key } => {
                    self.0.remove(key);
                }
            }
        }
    }
}

pub(crate) fn everything() -> KeyRange {
    (Bound::Unbounded, Bound::Unbounded)
}

/// Returns the result of a full scan.
pub(crate) fn contents(db: &Db) -> Result<Model, Error> {
    Ok(Model(db.scan(everything()).collect::<Result<_, _>>()?))
}

/// Checks that `lend_page` and `page` return the same records for various page requests.
pub(crate) fn check_loans(db: &Db, from: &str, to: &str) {
    for (records_max, bytes_max, heads_only, backwards) in [
        (usize::MAX, usize::MAX, false, false),
        (usize::MAX, usize::MAX, true, false),
        (19, usize::MAX, false, false),
        (usize::MAX, 200, true, false),
        (7, 3_000, false, true),
    ] {
        let (from, to) = (from.to_owned().into(), to.to_owned().into());
        let request =
            PageRequest { from, to, records_max, bytes_max, heads_only, backwards, above_damage: false };
        let (given, mut entries) = (db.page(&request).unwrap(), Vec::new());
        let lent = db.lend_page(&request, &mut |key, head, body, holder| {
            entries.push((
                key.to_vec().into(),
                Record { head: head.to_vec().into(), body: holder.slice_ref(body) },
            ));
        });
        assert_eq!(Page { entries, ..lent.unwrap() }, given, "{request:?}");
    }
}

/// Returns options with small sizes, so that short histories flush, compact in several jobs, collect value
/// files and recycle logs.
pub(crate) fn tiny_options() -> Options {
    Options {
        memtable_bytes: 8 << 10,
        log_file_bytes: 8 << 10,
        ballast_bytes: 24 << 10,
        block_bytes: 256,
        large_value_bytes: 512,
        cache_bytes: 16 << 10,
        table_keys_max: 24,
        delta_body_bytes_min: 600,
        partition_blocks: 2,
        table_bytes_max: 4 << 10,
        table_value_files_max: 4,
        compaction_bytes_max: 2 << 10,
        open_files_max: 4,
        tier_fanout: 2,
        idle_polls: 3,
        manifest_bytes_max: 1 << 10,
        ..Options::stepped()
    }
}

/// Like `tiny_options`, but flushed tables are not compacted.
pub(crate) fn unmerged() -> Options {
    Options {
        tier_fanout: 64,
        garbage_percent: 1_000,
        garbage_percent_idle: 1_000,
        garbage_percent_quiet: 1_000,
        ..tiny_options()
    }
}

pub(crate) fn open_with(fs: &SimFs, options: Options) -> Result<(Db, Recovery), Error> {
    Db::open(Arc::new(fs.clone()), Path::new(DIR), options, Arc::new(Concat), Arc::new(NoSink))
}

pub(crate) fn open(fs: &SimFs) -> Result<(Db, Recovery), Error> {
    open_with(fs, tiny_options())
}

pub(crate) fn put(key: &str, body: &str) -> Op {
    let record = Record { head: Bytes::from(format!("h-{body}")), body: Bytes::from(body.to_owned()) };
    Op::Put { key: Bytes::from(key.to_owned()), record }
}

pub(crate) fn run_until_idle(db: &Db) {
    while db.step() != Step::Idle {}
}

pub(crate) fn files_named(fs: &SimFs, ending: &str) -> Vec<PathBuf> {
    let named = |path: &PathBuf| path.to_string_lossy().ends_with(ending);
    fs.files().into_iter().map(|(path, _)| path).filter(named).collect()
}

/// The next action of a random history.
#[derive(Debug, Clone)]
pub(crate) enum Action {
    Write(Vec<Op>, Durability),
    Step,
    Flush,
    CompactAll,
    Reopen,
}

pub(crate) struct History {
    random: SmallRng,
    keys: u32,
    /// The body that edits change, or empty if the history has none.
    document: Vec<u8>,
}

impl History {
    pub(crate) fn new(seed: u64, keys: u32) -> History {
        History { random: SmallRng::seed_from_u64(seed), keys, document: Vec::new() }
    }

    /// Returns a history in which a third of the operations write similar bodies to two keys, which yields deltas.
    pub(crate) fn editing(seed: u64, keys: u32) -> History {
        let mut history = History::new(seed, keys);
        // Half of the documents compress.
        let repeats = 1 + 3 * history.below(2) as usize;
        let part: Vec<u8> = (0..640 / repeats).map(|_| history.random.random()).collect();
        History { document: part.repeat(repeats), ..history }
    }

    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        self.random.random_range(0..bound)
    }

    pub(crate) fn next_action(&mut self) -> Action {
        match self.below(100) {
            0..=79 => {
                let ops = (0..=self.below(3)).map(|_| self.op()).collect();
                let durability = match self.below(8) {
                    0 => Durability::None,
                    1 => Durability::Interval,
                    _ => Durability::Sync,
                };
                Action::Write(ops, durability)
            }
            80..=92 => Action::Step,
            93..=95 => Action::Flush,
            96 => Action::CompactAll,
            _ => Action::Reopen,
        }
    }

    /// Now and then, changes which keys are leveled.
    pub(crate) fn reconfigure(&mut self, db: &Db) {
        if (1..=12).contains(&self.below(200)) {
            db.set_leveled(
                (0..self.below(4)).map(|_| KeySpan { from: self.key(), to: self.key() }).collect(),
            );
        }
    }

    pub(crate) fn key(&mut self) -> Bytes {
        Bytes::from(format!("key-{:03}", self.below(self.keys)))
    }

    fn edit(&mut self) -> Op {
        let at = self.random.random_range(0..self.document.len());
        self.document.insert(at, self.random.random());
        let key = Bytes::from(format!("key-{:03}", self.below(2)));
        let record = Record { head: format!("<{at}>").into(), body: self.document.clone().into() };
        if self.below(4) == 0 { Op::Merge { key, record } } else { Op::Put { key, record } }
    }

    fn op(&mut self) -> Op {
        if !self.document.is_empty() && self.below(3) == 0 {
            return self.edit();
        }
        let key = self.key();
        match self.below(10) {
            0..=4 => Op::Put { key, record: self.record() },
            5..=7 => Op::Merge { key, record: self.record() },
            _ => Op::Remove { key },
        }
    }

    fn record(&mut self) -> Record {
        let head = Bytes::from(format!("<{}>", self.below(1000)));
        let len = match self.below(12) {
            0 => 0,
            1 => 2000,
            2 => 700,
            _ => self.below(60),
        } as usize;
        let body = if self.below(2) == 0 {
            (0..len).map(|at| b'a' + (at % 7) as u8).collect::<Vec<u8>>()
        } else {
            (0..len).map(|_| self.random.random()).collect()
        };
        Record { head, body: body.into() }
    }
}

/// Checks that the tables and value files on the disk are exactly the live ones.
pub(crate) fn check_no_stray_files(fs: &SimFs, db: &Db) {
    let metrics = db.metrics();
    assert_eq!(
        (files_named(fs, ".sst").len() as u64, files_named(fs, ".val").len() as u64),
        (metrics.tables, metrics.value_files)
    );
}

/// Returns whether this is the exhaustive run (docs/internals/testing.md).
pub(crate) fn is_exhaustive() -> bool {
    std::env::var_os("MERGANSER_LONG_TESTS").is_some_and(|value| value == "all")
}
