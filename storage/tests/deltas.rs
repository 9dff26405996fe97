//! Tests deltas in the log: their size, their bounds, and what happens when a base is lost.

use bytes::Bytes;
use merganser_primitives::delta;
use merganser_storage::fs::sim::{Fault, FaultEffect, OpKind, SimFs};
use merganser_storage::*;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::sync::Arc;

use crate::harness::*;

const BODY_BYTES: usize = 16 << 10;
/// The default memtable also holds 64 values of the largest size.
const MEMTABLE_BYTES: usize = 64 * BODY_BYTES;

fn options() -> Options {
    Options { memtable_bytes: MEMTABLE_BYTES, ..Options::stepped() }
}

/// A body that compresses to about half of its size.
struct Document(Vec<u8>, SmallRng);

impl Document {
    fn new() -> Document {
        let mut random = SmallRng::seed_from_u64(1);
        let body = (0..BODY_BYTES / 64).flat_map(|_| random.random::<[u8; 32]>().repeat(2)).collect();
        Document(body, random)
    }

    fn record(&self) -> Record {
        Record { head: "h".into(), body: Bytes::copy_from_slice(&self.0) }
    }

    fn edit(&mut self) -> Record {
        self.0[self.1.random_range(0..BODY_BYTES)] ^= 1;
        self.record()
    }

    fn put(&mut self) -> Op {
        Op::Put { key: "k".into(), record: self.edit() }
    }

    fn merge(&mut self) -> Op {
        Op::Merge { key: "k".into(), record: self.edit() }
    }
}

/// Like a register, whose merges replace each other.
struct NewerWins;

impl Fold for NewerWins {
    fn fold(&self, key: &[u8], newest_first: &[Record]) -> Result<Record, FoldError> {
        NewestWins.fold(key, newest_first)
    }

    fn wins(&self, _key: &[u8], _newer: &Bytes, _older: &Bytes) -> Option<Winner> {
        Some(Winner::Newer)
    }
}

fn recovered(fs: &SimFs) -> Option<Record> {
    open_with(&fs.crash_image(1), Options::stepped()).unwrap().0.get(b"k").unwrap()
}

#[test]
fn a_hot_key_rotates_the_log_rarely() {
    const EDITS: u64 = 4_200;
    let (fs, mut document) = (SimFs::new(), Document::new());
    let (db, _) = open_with(&fs, options()).unwrap();
    for _ in 0..EDITS {
        db.write(vec![document.put()], Durability::None).unwrap();
    }
    let metrics = db.metrics();
    assert_eq!((metrics.log_rotations, metrics.log_deltas), (1, EDITS - 2));
    assert!(metrics.log_bytes < 100 * EDITS, "{metrics:?}");
    run_until_idle(&db);
    assert_eq!(recovered(&fs), Some(document.record()));
}

#[test]
fn hot_keys_share_a_log() {
    let (fs, mut documents) = (SimFs::new(), [(); 10].map(|()| Document::new()));
    let (db, _) = open_with(&fs, options()).unwrap();
    for (key, document) in documents.iter_mut().enumerate() {
        document.0.rotate_left(key);
    }
    for _ in 0..20 {
        for (key, document) in documents.iter_mut().enumerate() {
            let op = Op::Put { key: key.to_string().into(), record: document.edit() };
            db.write(vec![op], Durability::Sync).unwrap();
        }
    }
    assert_eq!((db.metrics().log_rotations, db.metrics().log_deltas), (0, 190));
    let (restarted, _) = open_with(&fs.crash_image(1), options()).unwrap();
    for (key, document) in documents.iter().enumerate() {
        assert_eq!(restarted.get(key.to_string().as_bytes()).unwrap(), Some(document.record()));
    }
}

#[test]
fn restarts_do_not_lengthen_the_replay() {
    let (fs, mut document, mut rotations) = (SimFs::new(), Document::new(), 0);
    // This allows 512 deltas in a log.
    let options = Options { memtable_bytes: 8 * BODY_BYTES, ..options() };
    for _ in 0..2 {
        let (db, _) = open_with(&fs, options.clone()).unwrap();
        for _ in 0..260 {
            db.write(vec![document.put()], Durability::None).unwrap();
        }
        rotations += db.metrics().log_rotations;
        db.close().unwrap();
    }
    assert_eq!((rotations, recovered(&fs)), (1, Some(document.record())));
}

#[test]
fn the_memtable_counts_the_bodies_that_it_holds() {
    // The first body is compressed, and the 33rd merge folds a stack.
    let cases: [(Arc<dyn Fold>, _, _); 3] = [
        (Arc::new(NewestWins), 10, 9..=9),
        (Arc::new(NewestWins), 33, 1..=3),
        (Arc::new(NewerWins), 10, 1..=1),
    ];
    for (fold, merges, expected) in cases {
        let (db, _) =
            Db::open(Arc::new(SimFs::new()), DIR.as_ref(), options(), fold, Arc::new(NoSink)).unwrap();
        let mut document = Document::new();
        db.write((0..merges).map(|_| document.merge()).collect(), Durability::Sync).unwrap();
        let bodies = || db.metrics().memtable_bytes as usize / BODY_BYTES;
        assert!(expected.contains(&bodies()), "{} after {merges} merges", bodies());
        db.write(vec![document.put()], Durability::Sync).unwrap();
        assert!((1..=4).contains(&bodies()), "{}", bodies());
    }
}

#[test]
fn writer_and_reader_agree_on_the_base() {
    let between = [
        (Document::new().merge(), 2),
        (put("k", "too small to end a base"), 1),
        (put("k", &"x".repeat(512)), 0),
        (Op::Remove { key: "k".into() }, 0),
    ];
    for (op, deltas) in between {
        for split in 0..3 {
            let (fs, mut document) = (SimFs::new(), Document::new());
            let (db, _) = open_with(&fs, options()).unwrap();
            let ops = [document.put(), op.clone(), document.put()];
            db.write(ops[..split].to_vec(), Durability::Sync).unwrap();
            db.write(ops[split..].to_vec(), Durability::Sync).unwrap();
            assert_eq!((db.metrics().log_deltas, recovered(&fs)), (deltas, Some(document.record())));
        }
    }
}

#[test]
fn a_supplied_delta_needs_the_logs_base() {
    // Empty instructions pad the supplied delta, so that the log's size shows whether it was used.
    for (is_same_base, padding, is_used) in
        [(true, 8_000, true), (false, 8_000, false), (true, BODY_BYTES, false)]
    {
        let (fs, mut document) = (SimFs::new(), Document::new());
        let (db, _) = open_with(&fs, options()).unwrap();
        db.write(vec![document.put(), document.put()], Durability::Sync).unwrap();
        let base = if is_same_base { db.get(b"k").unwrap().unwrap().body } else { document.edit().body };
        let (record, logged) = (document.edit(), db.metrics().log_bytes);
        let instructions = [delta::between(&base, &record.body).to_vec(), vec![0; padding]].concat();
        let supplied = PackedBody::from_delta(&base, &instructions, BODY_BYTES).unwrap();
        let ops = vec![Op::Put { key: "k".into(), record }];
        db.submit_packed(vec![Write { ticket: 1, ops, durability: Durability::Sync }], |_| {
            Some(supplied.clone())
        });
        run_until_idle(&db);
        assert_eq!(db.metrics().log_bytes - logged > padding as u64, is_used);
        assert_eq!((db.metrics().log_deltas, recovered(&fs)), (2, Some(document.record())));
    }
}

#[test]
fn a_body_stays_raw_until_it_leaves_the_memtable() {
    let (db, mut document) = (open_with(&SimFs::new(), options()).unwrap().0, Document::new());
    db.write(vec![document.put(), document.put()], Durability::Sync).unwrap();
    let [one, other] = [(); 2].map(|()| db.get(b"k").unwrap().unwrap().body);
    assert_eq!(one.as_ptr(), other.as_ptr());
    let mut export = db.export(vec![KeySpan { from: "a".into(), to: "z".into() }], 9, u64::MAX);
    assert!(export.next_piece().unwrap().unwrap().len() < BODY_BYTES * 7 / 8);
    db.flush().unwrap();
    assert!((db.metrics().table_bytes as usize) < BODY_BYTES * 7 / 8);
    assert_eq!(db.get(b"k").unwrap(), Some(document.record()));
}

#[test]
fn a_failed_append_is_no_base() {
    for failing in 0..3 {
        let (fs, mut document) = (SimFs::new(), Document::new());
        let (db, _) = open_with(&fs, options()).unwrap();
        for edit in 0..4 {
            if edit == failing {
                fs.inject(Fault::next(OpKind::Write, FaultEffect::NoSpace));
            }
            assert_eq!(db.write(vec![document.put()], Durability::Sync).is_err(), edit == failing);
        }
        assert_eq!((db.metrics().log_deltas, recovered(&fs)), (2, Some(document.record())));
    }
}

#[test]
fn histories_survive_a_disk_that_fills_and_empties() {
    let (mut deltas, mut refused) = (0, 0);
    for seed in 0..12 {
        let (fs, mut history, mut model) = (SimFs::new(), History::editing(seed, 12), Model::default());
        // Without preallocation, appends run out of space too.
        let options = Options { log_file_bytes: 0, ballast_bytes: seed % 2 * 4_096, ..tiny_options() };
        let (db, _) = open_with(&fs, options).unwrap();
        for round in 0..10 {
            let used: u64 = fs.files().iter().map(|(_, bytes)| bytes).sum();
            fs.set_capacity_bytes((round % 2 == 1).then_some(used + u64::from(history.below(2_000))));
            for _ in 0..15 {
                let Action::Write(ops, _) = history.next_action() else { continue };
                match db.write(ops.clone(), Durability::Sync) {
                    Ok(()) => model.apply(&ops),
                    Err(Error::NoSpace { .. }) => refused += 1,
                    Err(other) => panic!("{other}"),
                }
            }
            let image = fs.crash_image(round);
            image.set_capacity_bytes(None);
            assert_eq!(contents(&open(&image).unwrap().0).unwrap(), model, "seed {seed}, round {round}");
        }
        deltas += db.metrics().log_deltas;
    }
    assert!(deltas > 100 && refused > 50, "{deltas} deltas, {refused} refused");
}

#[test]
fn a_lost_base_is_damage() {
    for lost in 0..2 {
        let (fs, mut document) = (SimFs::new(), Document::new());
        let (db, _) = open_with(&fs, options()).unwrap();
        for _ in 0..4 {
            db.write(vec![document.put()], Durability::Sync).unwrap();
        }
        drop(db);
        let path = files_named(&fs, ".wal").remove(0);
        let sound = inspect::log(&fs, &path).unwrap();
        let entry = &sound.frames[3].writes[0][0];
        assert!(sound.damage.is_empty() && entry.body_bytes == BODY_BYTES as u64 && entry.stored_bytes < 20);
        fs.flip_bit(&path, sound.frames[lost].offset + 60, 0).unwrap();
        let damage = inspect::log(&fs, &path).unwrap().damage;
        assert!(damage.iter().map(|it| it.offset).eq(sound.frames[lost..].iter().map(|it| it.offset)));
        assert!(matches!(open(&fs).err(), Some(Error::Corruption { .. })));
    }
}

#[test]
fn the_check_of_an_open_sees_whole_bodies() {
    let (fs, mut document) = (SimFs::new(), Document::new());
    let ops = vec![document.put(), document.put()];
    open_with(&fs, options()).unwrap().0.write(ops, Durability::Sync).unwrap();
    let mut seen = None;
    let (fold, sink) = (Arc::new(Concat), Arc::new(NoSink));
    Db::open_checked(Arc::new(fs), DIR.as_ref(), options(), fold, sink, &["k".into()], |records| {
        seen = Some(records[&b"k"[..]].body.clone());
        Ok::<(), Error>(())
    })
    .unwrap();
    assert!(seen == Some(document.0.into()));
}
