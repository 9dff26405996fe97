//! Tests disk and memory usage: tables stay bounded however much is compacted, and the space of expired and
//! removed data is reclaimed.
//!
//! `basics` covers overwritten data, and `full_disk` covers what works on a full disk.

use std::sync::Arc;

use bytes::Bytes;
use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::harness::*;

/// Returns incompressible bytes.
fn noise(seed: u32, len: u32) -> Vec<u8> {
    (0..len)
        .map(|at| {
            (at.wrapping_mul(2_654_435_761).wrapping_add(seed * 7 + 1).wrapping_mul(at | 1) >> 13) as u8
        })
        .collect()
}

/// Without a bound on table size, the filter and index of a huge table would not fit into their blocks, and
/// its compaction would fail or panic on every attempt.
#[test]
fn a_merge_of_any_size_writes_tables_of_bounded_size() {
    let fs = SimFs::new();
    for (keys_max, bytes_max) in [(50, 1 << 30), (1 << 30, 8 << 10)] {
        let options = Options { table_keys_max: keys_max, table_bytes_max: bytes_max, ..tiny_options() };
        let (db, _) = open_with(&fs, options.clone()).unwrap();
        let mut model = contents(&db).unwrap();
        for n in 0..1_000 {
            let record = Record { head: "h".into(), body: noise(n, n % 90).into() };
            let op = vec![Op::Put { key: format!("key-{:04}", n * 7 % 1_000).into(), record }];
            model.apply(&op);
            db.write(op, Durability::None).unwrap();
            run_until_idle(&db);
        }
        db.compact_all().unwrap();
        let metrics = db.metrics();
        assert!(metrics.runs == 1 && metrics.tables > 5, "{metrics:?}");
        for path in files_named(&fs, ".sst") {
            let table = inspect::table(&fs, &path, false).unwrap();
            assert!(table.keys <= keys_max && table.file_bytes < bytes_max + (4 << 10), "{table:?}");
        }
        assert_eq!(contents(&db).unwrap(), model);
        assert!(model.0.iter().all(|(key, record)| db.get(key).unwrap().as_ref() == Some(record)));
        // If one table is corrupted, the others stay readable.
        db.close().unwrap();
        let image = fs.crash_image(1);
        image.flip_bit(&files_named(&image, ".sst").pop().unwrap(), 20, 1).unwrap();
        let (db, _) = open_with(&image, options).unwrap();
        let readable = db.scan(everything()).filter(Result::is_ok).count();
        assert!((900..1_000).contains(&readable), "{readable}");
    }
}

/// If a table were synced only once at its end, WAL syncs would wait for all of it.
#[test]
fn a_table_is_synced_in_pieces() {
    let syncs = [256 << 10, 8 << 20].map(|sync_bytes| {
        let fs = SimFs::new();
        let large = Options {
            memtable_bytes: 4 << 20,
            log_file_bytes: 4 << 20,
            table_bytes_max: 4 << 20,
            ..unmerged()
        };
        let options = Options { table_keys_max: 1 << 20, table_sync_bytes: sync_bytes, ..large };
        let (db, _) = open_with(&fs, options).unwrap();
        for n in 0..100 {
            let record = Record { head: "h".into(), body: noise(n, 20_000).into() };
            db.write(vec![Op::Put { key: format!("k{n}").into(), record }], Durability::None).unwrap();
        }
        let before = fs.syncs();
        db.flush().unwrap();
        assert_eq!(db.metrics().tables, 1);
        fs.syncs() - before
    });
    assert!(syncs[0] >= syncs[1] + 4, "{syncs:?}");
}

/// A fold whose heads hold the body's expiry time. After expiry, the head is `gone`.
struct Expires;

impl Fold for Expires {
    fn fold(&self, key: &[u8], newest_first: &[Record]) -> Result<Record, FoldError> {
        NewestWins.fold(key, newest_first)
    }

    fn expiry(&self, _key: &[u8], head: &Bytes) -> Option<Expiry> {
        let at_ms = std::str::from_utf8(head).ok()?.parse().ok()?;
        Some(Expiry { at_ms, head: "gone".into() })
    }
}

/// The space of expired data is reclaimed even though nothing removes it.
#[test]
fn expired_data_is_reclaimed_without_writes() {
    let fs = SimFs::new();
    let options = Options { tier_fanout: 4, ..tiny_options() };
    let open =
        || Db::open(Arc::new(fs.clone()), DIR.as_ref(), options.clone(), Arc::new(Expires), Arc::new(NoSink));
    let (db, _) = open().unwrap();
    db.set_clock(1_000);
    let write = |n: u32, head: String| {
        let record = Record { head: head.into(), body: noise(n, 3_000).into() };
        db.write(vec![Op::Put { key: format!("k{n:03}").into(), record }], Durability::Sync).unwrap();
        run_until_idle(&db);
    };
    (0..100).for_each(|n| write(n, (2_000 + n * 10).to_string()));
    (100..110).for_each(|n| write(n, "stays".into()));
    db.flush().unwrap();
    run_until_idle(&db);
    let full = db.metrics().table_bytes;
    assert!(full > 300_000, "{full}");
    // Half of the data expires, and then all of it. The expiry times survive a restart.
    db.set_clock(2_500);
    run_until_idle(&db);
    let half = db.metrics().table_bytes;
    assert!(half < full * 8 / 10, "{half} of {full}");
    db.close().unwrap();
    let (db, _) = open().unwrap();
    run_until_idle(&db);
    assert_eq!(db.metrics().compactions, 0, "before the time is known nothing has expired");
    db.set_clock(3_000);
    run_until_idle(&db);
    let left = db.metrics().table_bytes;
    assert!(left < full / 5, "{left} of {full}");
    let heads: Vec<Bytes> = db.scan_heads(everything()).map(|item| item.unwrap().1).collect();
    assert_eq!(heads.iter().filter(|head| *head == "stays").count(), 10);
    assert_eq!(heads.len(), 110, "keys stay, only bodies go");
    assert_eq!(db.get(b"k105").unwrap().unwrap().body, noise(105, 3_000));
    let idle = || (0..20).for_each(|_| run_until_idle(&db));
    idle();
    let merges = db.metrics().compactions;
    idle();
    assert_eq!(db.metrics().compactions, merges, "no further compactions run");
}

/// The polls of five minutes, if only one thread polls.
const FIVE_MINUTES: usize = 300;

/// Opens a database with the server's policies, at a sixteenth of its sizes.
fn open_scaled(fs: &SimFs) -> Db {
    let options = Options {
        background: Background::Stepped,
        memtable_bytes: 4 << 20,
        log_file_bytes: 4 << 20,
        table_bytes_max: 4 << 20,
        ballast_bytes: 8 << 20,
        ..Options::default()
    };
    open_with(fs, options).unwrap().0
}

/// Stores `count` incompressible values, and returns their keys.
fn store(db: &Db, prefix: &str, count: u32, len: usize) -> Vec<Bytes> {
    let mut random = SmallRng::seed_from_u64(len as u64);
    let keys: Vec<Bytes> = (0..count).map(|n| format!("{prefix}-{n:05}").into()).collect();
    for key in &keys {
        let mut body = vec![0; len];
        random.fill_bytes(&mut body);
        let record = Record { head: "h".into(), body: body.into() };
        db.write(vec![Op::Put { key: key.clone(), record }], Durability::None).unwrap();
    }
    keys
}

fn poll(db: &Db, polls: usize) {
    for _ in 0..polls {
        run_until_idle(db);
    }
}

/// Flushes, waits until the database is idle, and returns the size of its tables and value files.
fn settle(db: &Db) -> u64 {
    db.flush().unwrap();
    poll(db, 40);
    db.metrics().table_bytes
}

fn remove(db: &Db, key: &Bytes) {
    db.write(vec![Op::Remove { key: key.clone() }], Durability::None).unwrap();
}

#[test]
fn slow_removes_free_their_space() {
    for removes_per_poll in [1, 10, 1_000] {
        let db = open_scaled(&SimFs::new());
        let keys = store(&db, "k", 100, 20_000);
        let before = settle(&db);
        for keys in keys.chunks(removes_per_poll) {
            keys.iter().for_each(|key| remove(&db, key));
            poll(&db, 1);
        }
        poll(&db, FIVE_MINUTES);
        let left = db.metrics().table_bytes;
        assert!(left < before / 10, "{removes_per_poll} per poll: {left} of {before} bytes are left");
    }
}

/// The mean size of a key says nothing about the removed ones, and a sample of the removes can miss them.
#[test]
fn large_values_among_tiny_ones_free_their_space() {
    for (count, len, removes_tiny, flushes) in [
        (100, 20_000, false, true),
        (100, 20_000, false, false),
        (2, 1_000_000, true, true),
        (1_000, 1_900, false, true),
    ] {
        let db = open_scaled(&SimFs::new());
        let tiny = store(&db, "a", 10_000, 1);
        let large = store(&db, "b", count, len);
        let before = settle(&db);
        large.iter().chain(tiny.iter().filter(|_| removes_tiny)).for_each(|key| remove(&db, key));
        if flushes {
            db.flush().unwrap();
        }
        poll(&db, FIVE_MINUTES);
        let (freed, removed) =
            (before.saturating_sub(db.metrics().table_bytes), u64::from(count) * len as u64);
        assert!(freed >= removed * 9 / 10, "{count} of {len} bytes: {freed} bytes were freed");
    }
}

#[test]
fn a_small_share_is_freed_once_puts_stop() {
    let fs = SimFs::new();
    let db = open_scaled(&fs);
    let keys = store(&db, "k", 1_000, 10_000);
    let before = settle(&db);
    // Every value file loses a twentieth of its values.
    keys.iter().step_by(20).for_each(|key| remove(&db, key));
    for _ in 0..100 {
        store(&db, "trickle", 1, 1_000);
        poll(&db, 1);
    }
    assert_eq!(db.metrics().relocated_bytes, 0, "that would cost too much beside steady puts");
    poll(&db, FIVE_MINUTES);
    let freed = before - db.metrics().table_bytes;
    assert!(freed >= 50 * 10_000 * 9 / 10, "{freed}");
    assert_eq!(files_named(&fs, ".wal").len(), 1, "no spare log takes the freed space");
    assert_eq!(contents(&db).unwrap().0.len(), 951);

    let work = |db: &Db| (db.metrics().flushes, db.metrics().compactions);
    let done = work(&db);
    poll(&db, FIVE_MINUTES);
    assert_eq!(work(&db), done, "the work ends");
}

#[test]
#[ignore = "long: writes and compacts much data"]
fn removing_a_tenth_ends_a_full_disk() {
    for len in [200, 20_000] {
        let fs = SimFs::new();
        let db = open_scaled(&fs);
        let mut keys = Vec::new();
        for run in 0..3 {
            keys.extend(store(&db, &format!("run-{run}"), 3_000_000 / len as u32, len));
            db.flush().unwrap();
        }
        settle(&db);
        // The disk fills up, and then lacks half a megabyte to accept values again.
        let used = |fs: &SimFs| fs.files().iter().map(|(_, bytes)| bytes).sum::<u64>();
        fs.set_capacity_bytes(Some(used(&fs)));
        store(&db, "last", 1, 1);
        db.flush().unwrap();
        fs.set_capacity_bytes(Some(used(&fs) + (12 << 20) - 500_000));
        poll(&db, 40);
        assert!(db.is_full() && (490_000..510_000).contains(&db.lacking_bytes()), "{}", db.lacking_bytes());

        keys.iter().step_by(10).for_each(|key| remove(&db, key));
        poll(&db, FIVE_MINUTES);
        assert!(!db.is_full(), "values of {len} bytes: {} bytes are lacking", db.lacking_bytes());
    }
}

/// Queues and hints remove what they wrote a moment ago. Their removes must not wait for a merge with the oldest run.
#[test]
fn only_removes_that_shadow_data_are_kept() {
    let remove = |key: &str| Op::Remove { key: key.to_owned().into() };
    for bloom_bits in [0, 10] {
        let fs = SimFs::new();
        let (db, _) = open_with(&fs, Options { bloom_bits, ..unmerged() }).unwrap();
        db.write(vec![put("a", "1"), put("b", ""), put("z", "1")], Durability::Sync).unwrap();
        db.flush().unwrap();
        db.write(vec![put("m", "1")], Durability::Sync).unwrap();
        db.write(vec![remove("m")], Durability::Sync).unwrap();
        db.flush().unwrap();
        assert_eq!((db.metrics().runs, db.metrics().table_removes), (1, 0));
        db.write(vec![remove("b"), remove("n")], Durability::Sync).unwrap();
        db.flush().unwrap();
        assert_eq!(db.metrics().table_removes, 1);
        let (db, _) = open_with(&fs.crash_image(1), unmerged()).unwrap();
        assert_eq!(Vec::from_iter(contents(&db).unwrap().0.into_keys()), ["a", "z"]);
    }
}

#[test]
fn removed_keys_do_not_fill_the_memtable() {
    let memtable_bytes = 1 << 20;
    let (db, _) = open_with(&SimFs::new(), Options { memtable_bytes, ..unmerged() }).unwrap();
    for n in 0..3_000 {
        let key = format!("key-{n}");
        db.write(vec![put(&key, "1")], Durability::None).unwrap();
        db.write(vec![Op::Remove { key: key.into() }], Durability::None).unwrap();
        run_until_idle(&db);
        assert!(db.metrics().memtable_bytes < memtable_bytes as u64 / 4);
    }
    assert_eq!(db.metrics().runs, 0);
}
