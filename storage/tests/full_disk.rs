//! Tests a full disk: reads and removes still work, an open needs no intervention, and freed space is used
//! again.

use std::sync::Arc;

use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;

use crate::harness::*;

/// Returns a put with an incompressible value.
fn value(n: u32) -> Op {
    let noise: Vec<u8> = (0..700u32).map(|at| (at.wrapping_mul(2_654_435_761 + n) >> 13) as u8).collect();
    Op::Put { key: key(n), record: Record { head: "h".into(), body: noise.into() } }
}

fn key(n: u32) -> bytes::Bytes {
    format!("k{n:04}").into()
}

/// Puts values, starting at key `from`, until the disk is full. Returns the acknowledged writes.
fn fill(db: &Db, from: u32) -> Model {
    let mut model = Model::default();
    for n in from..from + 2_000 {
        match db.write(vec![value(n)], Durability::Sync) {
            Ok(()) => model.apply(&[value(n)]),
            Err(Error::NoSpace { .. }) => {
                assert!(db.is_full());
                return model;
            }
            Err(other) => panic!("{other}"),
        }
        if n % 10 == 0 {
            run_until_idle(db);
        }
    }
    panic!("the disk never got full");
}

#[test]
fn removes_on_a_full_disk_free_space_for_values() {
    // The removes take a sector each, and together several times the ballast, so logs must be freed meanwhile.
    let options = Options {
        memtable_bytes: 32 << 10,
        log_bytes_max: 32 << 10,
        ballast_bytes: 96 << 10,
        ..tiny_options()
    };
    for capacity in [250_000, 300_000, 400_000] {
        let fs = SimFs::new();
        fs.set_capacity_bytes(Some(capacity));
        let (db, recovery) = open_with(&fs, options.clone()).unwrap();
        assert!(!recovery.full);
        let model = fill(&db, 0);
        assert_eq!(contents(&db).unwrap(), model);
        for key in model.0.keys() {
            db.write(vec![Op::Remove { key: key.clone() }], Durability::Sync)
                .unwrap_or_else(|error| panic!("capacity {capacity}: {error}"));
            run_until_idle(&db);
        }
        for _ in 0..20 {
            run_until_idle(&db);
            db.step();
        }
        assert_eq!(contents(&db).unwrap(), Model::default());
        db.write(vec![value(1)], Durability::Sync)
            .unwrap_or_else(|error| panic!("capacity {capacity}: {error}"));
        assert!(!db.is_full());
        assert_eq!(fs.files().iter().filter(|(path, _)| path.ends_with("BALLAST")).count(), 1);
    }
}

#[test]
fn a_database_on_a_full_disk_opens_again_and_again_for_reads_and_removes() {
    // At these sizes, it matters that the old and the new log each end with a spare sector.
    let open = |fs: &SimFs| open_with(fs, Options { ballast_bytes: 32 << 10, ..tiny_options() });
    for capacity in [68_000, 98_000, 158_000] {
        let fs = SimFs::new();
        fs.set_capacity_bytes(Some(capacity));
        let mut model = fill(&open(&fs).unwrap().0, 0);
        for round in 0..6 {
            fs.crash(capacity + round);
            let (db, _) = open(&fs).unwrap_or_else(|error| panic!("capacity {capacity}, {round}: {error}"));
            assert_eq!(contents(&db).unwrap(), model, "capacity {capacity}, {round}");
            let key = model.0.keys().next().unwrap().clone();
            let gone = [Op::Remove { key }];
            db.write(gone.to_vec(), Durability::Sync)
                .unwrap_or_else(|error| panic!("capacity {capacity}, {round}: {error}"));
            model.apply(&gone);
            // Fill any space that the open freed.
            model.0.append(&mut fill(&db, 2_000 * (round as u32 + 1)).0);
        }
    }
}

#[test]
fn an_open_on_a_full_disk_leaves_no_files_and_reports_the_space_needed() {
    let fs = SimFs::new();
    let options = Options { ballast_bytes: 0, memtable_bytes: 1 << 20, ..tiny_options() };
    let (db, _) = open_with(&fs, options.clone()).unwrap();
    let mut model = Model::default();
    for n in 0..100 {
        model.apply(&[value(n)]);
        db.write(vec![value(n)], Durability::Sync).unwrap();
    }
    drop(db);
    fs.crash(1);
    let before = fs.files();
    let used: u64 = before.iter().map(|(_, bytes)| bytes).sum();
    // Free space in steps, like an operator who frees a little and restarts.
    let mut needed = 0;
    for free_bytes in [0, 1_000, 5_000, 20_000, 50_000] {
        fs.set_capacity_bytes(Some(used + free_bytes));
        match open_with(&fs, options.clone()).err() {
            Some(error @ Error::NoSpace { needed_bytes: Some(bytes), .. }) => {
                assert!(error.to_string().ends_with("MB more must be free on its file system"), "{error}");
                needed = free_bytes + bytes;
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(fs.files(), before, "with {free_bytes} bytes free");
    }
    fs.set_capacity_bytes(Some(used + needed));
    let (db, _) = open_with(&fs, options).unwrap();
    assert_eq!(contents(&db).unwrap(), model);
}

#[test]
fn failed_open_restores_ballast() {
    let fs = SimFs::new();
    let options = Options { memtable_bytes: 1 << 20, ..tiny_options() };
    let (db, _) = open_with(&fs, options.clone()).unwrap();
    (0..100).for_each(|n| db.write(vec![value(n)], Durability::Sync).unwrap());
    drop(db);
    fs.crash(1);
    let before = fs.files();
    fs.set_capacity_bytes(Some(before.iter().map(|(_, bytes)| bytes).sum()));
    assert!(matches!(open_with(&fs, options).err(), Some(Error::NoSpace { .. })));
    assert_eq!(fs.files(), before);
}

#[test]
fn on_a_full_disk_writes_without_values_are_taken_out_of_the_same_group() {
    let fs = SimFs::new();
    let completions = Arc::new(RecordingSink::default());
    fs.set_capacity_bytes(Some(60_000));
    let opened = Db::open(Arc::new(fs), DIR.as_ref(), tiny_options(), Arc::new(Concat), completions.clone());
    let db = opened.unwrap().0;
    fill(&db, 0);
    let head = Record { head: "tombstone".into(), body: bytes::Bytes::new() };
    let write = |ticket, ops| Write { ticket, ops, durability: Durability::Sync };
    db.submit(vec![
        write(1, vec![value(1)]),
        write(2, vec![Op::Put { key: key(2), record: head.clone() }]),
        write(3, vec![Op::Merge { key: key(3), record: head }, value(3)]),
        write(4, vec![Op::Remove { key: key(4) }]),
    ]);
    run_until_idle(&db);
    let completions = completions.0.lock().unwrap();
    let result =
        |ticket| completions.iter().find(|(tickets, _)| tickets.contains(&ticket)).unwrap().1.clone();
    assert!(result(2).is_ok() && result(4).is_ok());
    assert!(result(1).is_err() && result(3).is_err());
}

/// A fold whose heads name their priority.
struct Prioritized;

impl Fold for Prioritized {
    fn fold(&self, key: &[u8], newest_first: &[Record]) -> Result<Record, FoldError> {
        NewestWins.fold(key, newest_first)
    }

    fn priority(&self, _key: &[u8], head: &bytes::Bytes) -> Priority {
        match &head[..] {
            b"essential" => Priority::Essential,
            b"delete" => Priority::Delete,
            _ => Priority::Value,
        }
    }
}

#[test]
fn priority_decides_who_may_use_the_reserve() {
    let fs = SimFs::new();
    fs.set_capacity_bytes(Some(90_000));
    let opened =
        Db::open(Arc::new(fs.clone()), DIR.as_ref(), tiny_options(), Arc::new(Prioritized), Arc::new(NoSink));
    let db = opened.unwrap().0;
    fill(&db, 0);
    for (free_bytes, expected) in [(20_000, [false, true, true]), (10_000, [false, false, true])] {
        let accepted = ["value", "delete", "essential"].map(|head| {
            let used: u64 = fs.files().iter().map(|(_, bytes)| bytes).sum();
            fs.set_capacity_bytes(Some(used + free_bytes));
            let record = Record { head: head.into(), body: "body".into() };
            db.write(vec![Op::Put { key: head.into(), record }], Durability::Sync).is_ok()
        });
        assert_eq!(accepted, expected, "with {free_bytes} bytes free");
    }
}

#[test]
fn a_half_written_log_header_hides_no_later_write() {
    let fs = SimFs::new();
    let (db, _) = open_with(&fs, Options { log_file_bytes: 0, ..Options::stepped() }).unwrap();
    db.write(vec![put("k", "before")], Durability::Sync).unwrap();
    let used: u64 = fs.files().iter().map(|(_, bytes)| bytes).sum();
    fs.set_capacity_bytes(Some(used + 1_000));
    assert!(matches!(db.flush(), Err(Error::NoSpace { .. })));
    fs.set_capacity_bytes(None);
    db.write(vec![put("k", "after")], Durability::Sync).unwrap();
    for seed in 0..100 {
        let (db, _) = open(&fs.crash_image(seed)).unwrap();
        assert_eq!(db.get(b"k").unwrap().unwrap().body, "after", "seed {seed}");
    }
}
