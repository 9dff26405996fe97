//! Tests disk and memory usage: tables stay bounded however much is compacted, and the space of expired data
//! is reclaimed.
//!
//! `basics` covers removed and overwritten data, and `full_disk` covers a full disk.

use std::sync::Arc;

use bytes::Bytes;
use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;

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
