//! Compares the engine with a `BTreeMap`, over random histories with flushes, compactions, reopens, page
//! cache misses, and changes of strategy and format.
//!
//! Whatever background work has run, every way of reading must return the model's state.

use std::ops::Bound;

use bytes::Bytes;
use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;

use crate::harness::*;

fn check_key(db: &Db, model: &Model, key: &[u8]) {
    let expected = model.0.get(key);
    assert_eq!(db.get(key).unwrap().as_ref(), expected);
    assert_eq!(db.get_head(key).unwrap().as_ref(), expected.map(|record| &record.head));
    match db.try_get(key).unwrap() {
        Lookup::Found(record) => assert_eq!(Some(&record), expected),
        Lookup::Missing => assert_eq!(expected, None),
        Lookup::WouldBlock => {}
    }
    match db.try_get_head(key).unwrap() {
        Lookup::Found(head) => assert_eq!(Some(&head), expected.map(|record| &record.head)),
        Lookup::Missing => assert_eq!(expected, None),
        Lookup::WouldBlock => {}
    }
}

fn check_all(db: &Db, model: &Model) {
    assert_eq!(contents(db).unwrap(), *model);
    let heads: Vec<_> = db.scan_heads(everything()).map(Result::unwrap).collect();
    let expected: Vec<_> = model.0.iter().map(|(key, record)| (key.clone(), record.head.clone())).collect();
    assert_eq!(heads, expected);
}

fn check_range(db: &Db, model: &Model, history: &mut History) {
    let (a, b) = (history.key().to_vec(), history.key().to_vec());
    let bound = |choice, key| match choice {
        0 => Bound::Included(key),
        1 => Bound::Excluded(key),
        _ => Bound::Unbounded,
    };
    let range = (bound(history.below(3), a), bound(history.below(3), b));
    let scanned: Vec<_> = db.scan(range.clone()).map(|item| item.unwrap().0).collect();
    let inside = |key: &[u8]| {
        let after = match &range.0 {
            Bound::Included(from) => key >= from.as_slice(),
            Bound::Excluded(from) => key > from.as_slice(),
            Bound::Unbounded => true,
        };
        let before = match &range.1 {
            Bound::Included(to) => key <= to.as_slice(),
            Bound::Excluded(to) => key < to.as_slice(),
            Bound::Unbounded => true,
        };
        after && before
    };
    let expected: Vec<_> = model.0.keys().filter(|key| inside(key)).cloned().collect();
    assert_eq!(scanned, expected, "{range:?}");
    let (from, to) = (history.key(), history.key());
    check_loans(db, str::from_utf8(&from).unwrap(), str::from_utf8(&to).unwrap());
    let expected: Vec<_> = model.0.iter().filter(|(key, _)| from <= **key && **key < to).rev().collect();
    for (heads_only, records_max, bytes_max) in
        [(false, 3, 1 << 20), (false, 100, 30), (true, 1 + history.below(40) as usize, 1 << 20)]
    {
        let mut found = Vec::new();
        let mut end = Some(to.clone());
        while let Some(to) = end.take() {
            let from = from.clone();
            let request = PageRequest {
                from,
                to,
                records_max,
                bytes_max,
                heads_only,
                backwards: true,
                above_damage: false,
            };
            let page = db.page(&request).unwrap();
            assert!(page.entries.len() <= records_max && page.damaged.is_empty());
            found.extend(page.entries);
            end = page.next;
        }
        let is_same = |((key, record), (own, other)): (&(Bytes, Record), &(&Bytes, &Record))| {
            key == *own && record.head == other.head && (heads_only || record.body == other.body)
        };
        assert!(found.len() == expected.len() && found.iter().zip(&expected).all(is_same), "{from:?} {to:?}");
    }
}

fn run(seed: u64, actions: usize, options: Options) {
    let fs = SimFs::new();
    fs.set_cold_reads(seed % 4);
    let mut history = History::editing(seed, 40 + seed as u32 % 100);
    let mut model = Model::default();
    let (mut db, _) = open_with(&fs, options.clone()).unwrap();
    for _ in 0..actions {
        history.reconfigure(&db);
        match history.next_action() {
            Action::Write(ops, durability) => {
                db.write(ops.clone(), durability).unwrap();
                model.apply(&ops);
            }
            Action::Step => {
                db.step();
            }
            Action::Flush => db.flush().unwrap(),
            Action::CompactAll => {
                db.compact_all().unwrap();
                assert!(db.metrics().runs <= 1);
            }
            Action::Reopen => {
                run_until_idle(&db);
                check_no_stray_files(&fs, &db);
                db.close().unwrap();
                db = open_with(&fs, options.clone()).unwrap().0;
                check_all(&db, &model);
            }
        }
        let key = history.key();
        check_key(&db, &model, &key);
        if history.below(20) == 0 {
            check_range(&db, &model, &mut history);
        }
    }
    check_all(&db, &model);
    assert_eq!(db.metrics().background_error, "");
}

#[test]
fn random_histories_read_as_the_model_does() {
    for seed in 0..60 {
        run(seed, 400, tiny_options());
    }
}

#[test]
fn consecutive_keys_of_one_source_are_lent_up_to_each_key_of_another() {
    for prefix in ["short", "a prefix that fills what chooses a shard"] {
        let options = Options { memtable_bytes: 8 << 20, log_file_bytes: 8 << 20, ..tiny_options() };
        let (db, key) = (open_with(&SimFs::new(), options).unwrap().0, |n: usize| format!("{prefix}{n:04}"));
        for (first, step) in [(0, 2), (1, 333), (700, 1)] {
            let puts = (first..2_000).step_by(step).map(|n| put(&key(n), &format!("{n:300} {step}")));
            puts.for_each(|put| db.write(vec![put], Durability::None).unwrap());
            let record = Record { head: "more".into(), body: "more".into() };
            let (removed, merged) = (key(first + 100).into(), key(first + 200).into());
            db.write(vec![Op::Remove { key: removed }, Op::Merge { key: merged, record }], Durability::Sync)
                .unwrap();
            for _ in 0..2 {
                let inside = db.scan((Bound::Included(key(3).into()), Bound::Excluded(key(1_900).into())));
                assert!(
                    inside.map(|item| item.unwrap().0).eq(contents(&db)
                        .unwrap()
                        .0
                        .into_keys()
                        .filter(|it| *it >= key(3) && *it < key(1_900)))
                );
                check_loans(&db, &key(3), &key(1_900));
                db.flush().unwrap();
            }
        }
    }
}

#[test]
#[ignore = "long: runs many histories"]
fn options_do_not_change_what_is_read() {
    for seed in 100..110 {
        let base = tiny_options();
        run(seed, 300, Options { bloom_bits: 0, ..base.clone() });
        run(seed, 300, Options { large_value_bytes: 0, block_bytes: 1, ..base.clone() });
        run(seed, 300, Options { large_value_bytes: usize::MAX, cache_bytes: 0, ..base.clone() });
        run(seed, 300, Options { memtable_bytes: 600, tier_fanout: 4, log_files_recycled_max: 0, ..base });
    }
}

#[test]
fn threads_read_as_the_model_does_while_they_flush_and_compact() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { background: Background::Threads { compaction: 2 }, ..tiny_options() };
    let open = || {
        let (fs, fold, sink) =
            (std::sync::Arc::new(fs::os::OsFs), std::sync::Arc::new(Concat), std::sync::Arc::new(NoSink));
        Db::open(fs, dir.path(), options.clone(), fold, sink).unwrap().0
    };
    let mut db = open();
    let mut model = Model::default();
    let mut history = History::editing(7, 200);
    for round in 0..3 {
        for _ in 0..400 {
            history.reconfigure(&db);
            if let Action::Write(ops, _) = history.next_action() {
                db.write(ops.clone(), Durability::None).unwrap();
                model.apply(&ops);
            }
            let key = history.key();
            check_key(&db, &model, &key);
        }
        check_all(&db, &model);
        if round == 1 {
            db.compact_all().unwrap();
            check_all(&db, &model);
        }
        db.close().unwrap();
        db = open();
        check_all(&db, &model);
    }
    db.close().unwrap();
}

#[test]
fn fragments_that_refuse_to_fold_are_kept_through_everything() {
    let fs = SimFs::new();
    let (db, _) = open(&fs).unwrap();
    let fragment = |n: u32| Op::Merge {
        key: "stubborn!".into(),
        record: Record { head: format!("h{n}").into(), body: vec![b'x'; 300 * n as usize].into() },
    };
    for n in 0..4 {
        db.write(vec![fragment(n), put(&format!("other-{n}"), "1")], Durability::Sync).unwrap();
        db.flush().unwrap();
    }
    db.compact_all().unwrap();
    assert!(db.metrics().folds_refused > 0);
    db.close().unwrap();
    let (db, _) = open(&fs).unwrap();
    assert!(matches!(db.get(b"stubborn!"), Err(Error::Fold { .. })));
    let parts = db.get_fragments(b"stubborn!").unwrap();
    let heads: Vec<_> = parts.iter().map(|part| part.head.clone()).collect();
    assert_eq!(heads, ["h3", "h2", "h1", "h0"]);
    assert_eq!(parts[0].body.len(), 900);
    // A put replaces the fragments that fail to fold.
    db.write(vec![put("stubborn!", "whole")], Durability::Sync).unwrap();
    assert_eq!(db.get(b"stubborn!").unwrap().unwrap().body, "whole");
}

#[test]
fn heads_are_read_without_touching_separate_bodies() {
    let fs = SimFs::new();
    let (db, _) = open(&fs).unwrap();
    let record = Record { head: "clock".into(), body: vec![7; 100_000].into() };
    db.write(vec![Op::Put { key: "k".into(), record }], Durability::Sync).unwrap();
    db.flush().unwrap();
    let values = files_named(&fs, ".val").remove(0);
    // The body comes right after the file's header.
    fs.flip_bit(&values, 20, 1).unwrap();
    assert_eq!(db.get_head(b"k").unwrap().unwrap(), "clock");
    assert_eq!(db.scan_heads(everything()).count(), 1);
    assert!(matches!(db.get(b"k"), Err(Error::Corruption { .. })));
    assert!(matches!(db.scan(everything()).next(), Some(Err(Error::Corruption { .. }))));
}

#[test]
fn large_bodies_are_compressed_once_and_shrink_log_and_tables() {
    let fs = SimFs::new();
    let (db, _) = open(&fs).unwrap();
    let record = Record { head: "h".into(), body: b"compressible ".repeat(10_000).into() };
    db.write(vec![Op::Put { key: "k".into(), record: record.clone() }], Durability::Sync).unwrap();
    assert!(db.metrics().log_bytes < 10_000, "{:?}", db.metrics());
    db.flush().unwrap();
    db.compact_all().unwrap();
    assert!(db.metrics().table_bytes < 10_000, "{:?}", db.metrics());
    assert_eq!(db.get(b"k").unwrap().unwrap(), record);
}

/// A body that the memtable folds must be compressed there, because flushes and compactions copy it
/// unchanged.
#[test]
fn what_is_folded_in_memory_is_compressed_like_what_is_written() {
    let fs = SimFs::new();
    let options = Options { memtable_bytes: 1 << 20, log_file_bytes: 1 << 20, ..tiny_options() };
    let (db, _) = open_with(&fs, options).unwrap();
    // The last merge folds the stack into one fragment, so the flush has nothing to fold.
    const MERGES: usize = 33;
    for _ in 0..MERGES {
        let record = Record { head: "h".into(), body: b"compressible ".repeat(100).into() };
        db.write(vec![Op::Merge { key: "k".into(), record }], Durability::None).unwrap();
    }
    db.flush().unwrap();
    assert_eq!(db.get(b"k").unwrap().unwrap().body.len(), MERGES * 1_300);
    assert!(db.metrics().table_bytes < 10_000, "{:?}", db.metrics());
}
