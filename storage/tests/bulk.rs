//! Tests exports, ingestion and span removal against the model, during compactions, and with a power loss at
//! every I/O.

use std::sync::Arc;

use bytes::Bytes;
use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;

use crate::harness::*;

fn span(from: u32, to: u32) -> KeySpan {
    KeySpan { from: format!("key-{from:03}").into(), to: format!("key-{to:03}").into() }
}

fn is_within(spans: &[KeySpan], key: &[u8]) -> bool {
    spans.iter().any(|span| span.contains(key))
}

/// Returns random sorted, disjoint spans over 100 keys.
fn some_spans(history: &mut History) -> Vec<KeySpan> {
    let mut bounds: Vec<u32> = (0..6).map(|_| history.below(101)).collect();
    bounds.sort_unstable();
    bounds.dedup();
    bounds.as_chunks().0.iter().map(|&[from, to]| span(from, to)).collect()
}

/// Runs more actions of a history, without closing the database or injecting faults.
fn run_history(db: &Db, model: &mut Model, history: &mut History, actions: usize) {
    for _ in 0..actions {
        history.reconfigure(db);
        match history.next_action() {
            Action::Write(ops, durability) => {
                model.apply(&ops);
                db.write(ops, durability).unwrap();
            }
            Action::Flush | Action::Reopen => db.flush().unwrap(),
            Action::Step | Action::CompactAll => drop(db.step()),
        }
    }
}

fn filled(fs: &SimFs, seed: u64) -> (Db, Model) {
    let (db, mut model) = (open(fs).unwrap().0, Model::default());
    run_history(&db, &mut model, &mut History::new(seed, 100), 300);
    (db, model)
}

/// Copies one chunk, and returns the first key of the next.
fn copy_chunk(from: &Db, to: &Db, spans: Vec<KeySpan>, keys_max: u64) -> Result<Option<Bytes>, Error> {
    let (mut export, mut table) = (from.export(spans, keys_max, u64::MAX), to.stage()?);
    while let Some(piece) = export.next_piece()? {
        table.add(&piece, |_, _| true)?;
    }
    table.sync()?;
    table.ingest().map(|()| export.end().next)
}

fn copy(from: &Db, to: &Db, mut spans: Vec<KeySpan>, keys_max: u64) {
    while let Some(next) = copy_chunk(from, to, spans.clone(), keys_max).unwrap() {
        spans.retain(|span| span.to > next);
        spans[0].from = next;
    }
}

#[test]
#[ignore = "long: writes and compacts much data"]
fn spans_arrive_whole_and_alone_and_their_chunks_make_one_run() {
    for seed in 0..40 {
        let ((from, mut model), fs) = (filled(&SimFs::new(), seed), SimFs::new());
        // The two sides need not agree on which bodies are large.
        let options = Options { large_value_bytes: [512, 0, usize::MAX][seed as usize % 3], ..unmerged() };
        let (to, spans) = (open_with(&fs, options).unwrap().0, some_spans(&mut History::new(seed, 1)));
        copy(&from, &to, spans.clone(), 1 + seed % 9);
        model.0.retain(|key, _| is_within(&spans, key));
        assert_eq!(contents(&to).unwrap(), model);
        assert!(to.metrics().runs <= 1 && to.metrics().log_bytes == 0, "{:?}", to.metrics());
        run_history(&to, &mut model, &mut History::new(seed, 100), 100);
        to.close().unwrap();
        assert_eq!(contents(&open(&fs).unwrap().0).unwrap(), model);
    }
}

#[test]
fn runs_of_several_donors_are_merged_only_when_no_more_chunks_come() {
    let ((from, _), (to, _)) = (filled(&SimFs::new(), 1), open(&SimFs::new()).unwrap());
    (0..4).for_each(|_| copy(&from, &to, vec![span(0, 100)], 100));
    run_until_idle(&to);
    assert_eq!((to.metrics().runs, to.metrics().compactions), (4, 0));
    to.set_clock(30_000);
    run_until_idle(&to);
    assert_eq!(to.metrics().runs, 1);
}

#[test]
#[ignore = "long: writes and compacts much data"]
fn an_ingest_hides_nothing_and_changes_no_other_key() {
    for seed in 0..40 {
        let (fs, (from, theirs)) = (SimFs::new(), filled(&SimFs::new(), seed));
        let (to, mine) = filled(&fs, seed + 100);
        let spans = some_spans(&mut History::new(seed, 1));
        copy(&from, &to, spans.clone(), 7);
        let found = contents(&to).unwrap();
        for (key, own) in &mine.0 {
            let is_given = is_within(&spans, key) && theirs.0.contains_key(key);
            let (own, found) =
                (String::from_utf8_lossy(&own.head), String::from_utf8_lossy(&found.0[key].head));
            assert!(found == own || (is_given && own.split_inclusive('>').all(|part| found.contains(part))));
        }
        to.compact_all().unwrap();
        to.close().unwrap();
        assert_eq!(contents(&open(&fs).unwrap().0).unwrap(), found, "a merge shows what the runs have shown");
    }
}

#[test]
fn invalid_pieces_are_rejected_and_a_dropped_table_leaves_no_file() {
    let (from, _) = filled(&SimFs::new(), 1);
    let piece = from.export(vec![span(0, 100)], 3, u64::MAX).next_piece().unwrap().unwrap();
    let fs = SimFs::new();
    let (to, _) = open(&fs).unwrap();
    let whole =
        (1..piece.len()).filter(|len| to.stage().unwrap().add(&piece.slice(..*len), |_, _| true).is_ok());
    assert_eq!(whole.count(), 2, "only between two records");
    let mut table = to.stage().unwrap();
    table.add(&piece, |_, _| true).unwrap();
    assert!(matches!(table.add(&piece, |_, _| true), Err(Error::Corruption { .. })), "the same keys again");
    drop(table);
    check_no_stray_files(&fs, &to);
    assert_eq!((files_named(&fs, ".sst"), contents(&to).unwrap()), (Vec::new(), Model::default()));
}

#[test]
#[ignore = "long: writes and compacts much data"]
fn removed_spans_stay_away_and_what_is_written_there_later_stays() {
    for seed in 0..60 {
        let (fs, mut history, mut model) = (SimFs::new(), History::new(seed, 100), Model::default());
        let mut db = open(&fs).unwrap().0;
        for round in 0..8 {
            run_history(&db, &mut model, &mut history, 60);
            let spans = some_spans(&mut history);
            db.remove_spans(&spans).unwrap();
            model.0.retain(|key, _| !is_within(&spans, key));
            check_loans(&db, "", "z");
            if round % 3 == 2 {
                db.close().unwrap();
                db = open(&fs).unwrap().0;
            }
            assert_eq!(contents(&db).unwrap(), model);
            let key = history.key();
            assert_eq!(db.get(&key).unwrap().as_ref(), model.0.get(&key));
        }
    }
}

#[test]
fn ingestions_removals_and_compactions_on_many_threads_keep_every_key() {
    let (from, _) = open(&SimFs::new()).unwrap();
    let copied: Vec<Op> = (0..60).map(|n| put(&format!("new-{n:02}"), &"v".repeat(n * 20))).collect();
    from.write(copied.clone(), Durability::Sync).unwrap();
    for seed in 0..std::env::var("MERGANSER_THREAD_HISTORIES").map_or(4, |text| text.parse().unwrap()) {
        let (fs, mut history, mut model) = (SimFs::new(), History::new(seed, 100), Model::default());
        let options = Options { background: Background::Threads { compaction: 3 }, ..tiny_options() };
        let (db, _) = open_with(&fs, options).unwrap();
        std::thread::scope(|scope| {
            for round in 0..6 {
                let chunk =
                    KeySpan { from: format!("new-{round}").into(), to: format!("new-{}", round + 1).into() };
                scope.spawn(|| copy(&from, &db, vec![chunk], 2));
                if round % 2 == 1 {
                    scope.spawn(|| db.compact_all().unwrap());
                }
                for _ in 0..100 {
                    history.reconfigure(&db);
                    if let Action::Write(ops, _) = history.next_action() {
                        model.apply(&ops);
                        db.write(ops, Durability::None).unwrap();
                    }
                    let key = history.key();
                    assert_eq!(db.get(&key).unwrap().as_ref(), model.0.get(&key), "{seed}");
                }
                let spans = some_spans(&mut history);
                db.remove_spans(&spans).unwrap();
                model.0.retain(|key, _| !is_within(&spans, key));
            }
        });
        model.apply(&copied);
        assert_eq!((db.metrics().background_error, db.damaged()), (String::new(), vec![]));
        db.close().unwrap();
        assert!(contents(&open(&fs).unwrap().0).unwrap() == model, "{seed}");
    }
}

#[test]
fn the_space_of_removed_spans_is_reclaimed_automatically() {
    let fs = SimFs::new();
    let (db, _) = filled(&fs, 1);
    db.compact_all().unwrap();
    let before = db.metrics();
    db.remove_spans(&[span(10, 40), span(60, 90)]).unwrap();
    assert_eq!(db.metrics().log_bytes, before.log_bytes);
    run_until_idle(&db);
    assert!(db.metrics().table_bytes < before.table_bytes * 2 / 3, "{before:?} {:?}", db.metrics());
    db.remove_spans(&[span(0, 100)]).unwrap();
    run_until_idle(&db);
    assert_eq!(db.metrics().table_bytes, 0);
}

/// Folds like [`Concat`], and removes a span in the middle of the compaction that calls it.
struct RemovesDuringFold(std::sync::Mutex<Option<Db>>);

impl Fold for RemovesDuringFold {
    fn fold(&self, key: &[u8], newest_first: &[Record]) -> Result<Record, FoldError> {
        self.0.lock().unwrap().take().into_iter().for_each(|db| db.remove_spans(&[span(0, 2)]).unwrap());
        Concat.fold(key, newest_first)
    }
}

#[test]
fn a_merge_under_way_brings_no_removed_key_back() {
    let (fs, fold) = (SimFs::new(), Arc::new(RemovesDuringFold(None.into())));
    let (db, _) =
        Db::open(Arc::new(fs.clone()), DIR.as_ref(), unmerged(), fold.clone(), Arc::new(NoSink)).unwrap();
    for _ in 0..2 {
        let merge = Op::Merge { key: "key-005".into(), record: Record::default() };
        db.write(vec![put("key-001", "copied before the fold"), merge], Durability::Sync).unwrap();
        db.flush().unwrap();
    }
    *fold.0.lock().unwrap() = Some(db.clone());
    db.compact_all().unwrap();
    assert!(fold.0.lock().unwrap().is_none());
    assert_eq!(contents(&db).unwrap().0.into_keys().collect::<Vec<_>>(), ["key-005"]);
}

#[test]
#[ignore = "long: crashes at every I/O"]
fn after_a_power_loss_a_chunk_is_whole_or_absent_and_a_removed_key_is_in_no_older_state() {
    let (from, _) = open(&SimFs::new()).unwrap();
    from.write((0..9).map(|key| put(&format!("new-{key}"), "v")).collect(), Durability::Sync).unwrap();
    let (all, spans) = (KeySpan { from: "n".into(), to: "o".into() }, [span(5, 50), span(70, 80)]);
    for seed in 0..4 {
        for stop in 0.. {
            let fs = SimFs::new();
            let (db, before) = filled(&fs, seed);
            db.write(vec![Op::Remove { key: "none".into() }], Durability::Sync).unwrap();
            fs.kill_at(fs.ops() + stop);
            let is_copied = copy_chunk(&from, &db, vec![all.clone()], 100).is_ok();
            let is_removed = db.remove_spans(&spans).is_ok();
            drop(db);
            let mut found = contents(&open(&fs.crash_image(stop)).unwrap().0).unwrap();
            let copied = found.0.split_off(&all.from).len();
            assert!(copied == 9 || (copied == 0 && !is_copied), "{seed} {stop}");
            assert!(found.0.keys().all(|key| before.0.contains_key(key)));
            for (key, record) in &before.0 {
                match found.0.get(key) {
                    Some(found) => assert!(found == record && !(is_removed && is_within(&spans, key))),
                    None => assert!(is_within(&spans, key)),
                }
            }
            if is_removed {
                break;
            }
        }
    }
}

#[test]
fn removes_are_kept_while_a_run_may_grow() {
    let ((from, _), (to, _)) = (filled(&SimFs::new(), 1), open_with(&SimFs::new(), unmerged()).unwrap());
    copy(&from, &to, vec![span(0, 50)], 100);
    for (now_ms, key) in [(0, "kept"), (3_600_000, "dropped")] {
        to.set_clock(now_ms);
        to.write(vec![Op::Remove { key: key.into() }], Durability::Sync).unwrap();
        to.flush().unwrap();
        assert_eq!((to.metrics().runs, to.metrics().table_removes), (2, 1));
    }
    copy(&from, &to, vec![span(50, 100)], 100);
    assert_eq!(to.metrics().runs, 3, "the first run is closed");
}
