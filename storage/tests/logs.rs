//! Tests that a torn sector takes no synced write, and that a missing or truncated log stops the open.

use std::path::{Path, PathBuf};

use merganser_storage::fs::Fs;
use merganser_storage::fs::sim::{Fault, FaultEffect, OpKind, SimFs};
use merganser_storage::*;

use crate::harness::*;

const SECTOR_BYTES: usize = 4096;

fn stepped(fs: &SimFs) -> Db {
    open_with(fs, Options::stepped()).unwrap().0
}

fn put_keys(db: &Db, keys: std::ops::Range<usize>, durability: Durability) {
    keys.for_each(|n| db.write(vec![put(&format!("k{n:05}"), "value")], durability).unwrap());
}

fn key_count(fs: &SimFs) -> usize {
    contents(&stepped(fs)).unwrap().0.len()
}

/// Returns a copy of the disk in which the sectors of `path` that `write` changes are garbled, and nothing else
/// has changed.
fn torn(fs: &SimFs, path: &Path, write: impl FnOnce()) -> SimFs {
    let (image, before) = (fs.crash_image(0), fs.contents(path).unwrap());
    write();
    let mut bytes = fs.contents(path).unwrap();
    assert_ne!(bytes, before);
    for (at, sector) in bytes.chunks_mut(SECTOR_BYTES).enumerate() {
        if before.chunks(SECTOR_BYTES).nth(at) != Some(sector) {
            sector.fill(0xa5);
        }
    }
    image.install(path, &bytes);
    image
}

#[test]
fn a_torn_append_takes_no_synced_write() {
    for (first, restarts) in
        [(Durability::Sync, false), (Durability::Interval, false), (Durability::Sync, true)]
    {
        for next in [Durability::Sync, Durability::None] {
            let mut fs = SimFs::new();
            let mut db = stepped(&fs);
            put_keys(&db, 0..30, first);
            run_until_idle(&db);
            if restarts {
                fs = fs.crash_image(0);
                db = stepped(&fs);
            }
            let log = files_named(&fs, ".wal").pop().unwrap();
            let image = torn(&fs, &log, || put_keys(&db, 30..31, next));
            assert_eq!(key_count(&image), 30, "{first:?}, {restarts}, {next:?}");
        }
    }
}

#[test]
fn a_torn_manifest_edit_takes_no_earlier_one() {
    let fs = SimFs::new();
    let (db, _) = open_with(&fs, Options { tier_fanout: 64, ..Options::stepped() }).unwrap();
    let manifest = inspect::current_manifest(&fs, DIR.as_ref()).unwrap().unwrap();
    for n in 0..10 {
        put_keys(&db, n..n + 1, Durability::Sync);
        assert_eq!(key_count(&torn(&fs, &manifest, || db.flush().unwrap())), n + 1);
    }
}

#[test]
fn a_sync_waits_for_space_for_its_padding() {
    let fs = SimFs::new();
    let (db, _) = open_with(&fs, Options { log_file_bytes: 0, ..Options::stepped() }).unwrap();
    put_keys(&db, 0..3, Durability::Interval);
    fs.set_capacity_bytes(Some(fs.files().iter().map(|(_, len)| len).sum::<u64>() + 100));
    assert_eq!(db.step(), Step::Idle);
    fs.heal();
    assert_eq!(db.step(), Step::Synced);
    (0..20).for_each(|seed| assert_eq!(key_count(&fs.crash_image(seed)), 3));
}

#[test]
fn small_synced_writes_take_a_sector_each_and_rotate_the_log_by_its_size() {
    let fs = SimFs::new();
    let log_bytes_max = 101 * SECTOR_BYTES as u64;
    let options = Options { log_bytes_max, memtable_bytes: 1 << 20, ..Options::stepped() };
    let (db, _) = open_with(&fs, options).unwrap();
    put_keys(&db, 0..250, Durability::Sync);
    let metrics = db.metrics();
    assert_eq!(metrics.log_bytes + metrics.log_padding_bytes, 250 * SECTOR_BYTES as u64);
    assert_eq!((metrics.log_syncs, metrics.log_rotations), (250, 2));
    // A restart copies the writes without their padding.
    let image = fs.crash_image(0);
    let (_, recovery) = open_with(&image, Options::stepped()).unwrap();
    assert_eq!(recovery.replayed_writes, 250);
    let (_, recovery) = open_with(&image, Options::stepped()).unwrap();
    assert!(recovery.replayed_bytes < metrics.log_bytes + 2 * SECTOR_BYTES as u64, "{recovery:?}");
}

/// Returns a crashed disk with three logs of three writes each, none of which is flushed.
fn three_logs() -> (SimFs, Vec<PathBuf>) {
    let fs = SimFs::new();
    let (db, _) =
        open_with(&fs, Options { log_bytes_max: 4 * SECTOR_BYTES as u64, ..Options::stepped() }).unwrap();
    put_keys(&db, 0..9, Durability::Sync);
    let logs = files_named(&fs, ".wal");
    assert_eq!((logs.len(), db.metrics().flushes), (3, 0));
    (fs.crash_image(0), logs)
}

/// Returns the error of an open, which must have changed nothing.
fn refusal(fs: &SimFs) -> String {
    let before = fs.files();
    let error = open(fs).err().expect("the open is refused");
    assert!(matches!(error, Error::Corruption { .. }), "{error}");
    assert_eq!(fs.files(), before);
    error.to_string()
}

#[test]
fn any_missing_logs_stop_the_open() {
    let (fs, logs) = three_logs();
    for subset in 1..8 {
        let image = fs.crash_image(0);
        for (_, log) in logs.iter().enumerate().filter(|(at, _)| subset >> at & 1 == 1) {
            image.unlink(log).unwrap();
        }
        let refusal = refusal(&image);
        assert!(refusal.contains("is missing"), "{refusal}");
        assert!(subset != 4 || refusal.contains(logs[2].to_str().unwrap()), "{refusal}");
    }
    assert_eq!(key_count(&fs), 9);
}

#[test]
fn a_truncated_log_stops_the_open() {
    let (fs, logs) = three_logs();
    for log in &logs {
        for len in [0, 100, SECTOR_BYTES, SECTOR_BYTES + 20, 2 * SECTOR_BYTES, 4 * SECTOR_BYTES - 1] {
            let image = fs.crash_image(0);
            image.install(log, &fs.contents(log).unwrap()[..len]);
            let refusal = refusal(&image);
            assert!(len == 0 || log != &logs[2] || refusal.contains("truncated"), "{refusal}");
        }
    }
}

/// Returns a crashed disk whose newest log began while the disk was full, and has twenty synced removes.
fn log_of_a_full_disk() -> (SimFs, PathBuf) {
    let fs = SimFs::new();
    let options = Options { ballast_bytes: 1 << 20, log_file_bytes: 2 << 20, ..Options::stepped() };
    let (db, _) = open_with(&fs, options).unwrap();
    put_keys(&db, 0..30, Durability::Sync);
    fs.set_capacity_bytes(Some(fs.files().iter().map(|(_, len)| len).sum()));
    db.flush().unwrap();
    for n in 0..20 {
        db.write(vec![Op::Remove { key: format!("k{n:05}").into() }], Durability::Sync).unwrap();
    }
    let log = files_named(&fs, ".wal").pop().unwrap();
    assert!(fs.contents(&log).unwrap().len() < 1 << 20, "the log is not preallocated");
    fs.set_capacity_bytes(None);
    (fs.crash_image(0), log)
}

#[test]
fn a_truncated_log_that_began_on_a_full_disk_stops_the_open() {
    let (fs, log) = log_of_a_full_disk();
    for sectors in 1..=21 {
        for len in [-100, 0, 20].map(|more| (sectors * SECTOR_BYTES).strict_add_signed(more)) {
            let image = fs.crash_image(0);
            image.install(&log, &fs.contents(&log).unwrap()[..len]);
            let refusal = refusal(&image);
            assert!(refusal.contains("truncated") && refusal.contains(log.to_str().unwrap()), "{refusal}");
            let damage = inspect::log(&image, &log).unwrap().damage;
            assert!(matches!(&damage[..], [only] if only.what.contains("truncated")), "{damage:?}");
        }
    }
    assert_eq!(key_count(&fs), 10);
}

#[test]
fn inspection_names_a_missing_or_truncated_log() {
    let (fs, logs) = three_logs();
    let damage = |fs: &SimFs, log: &Path| {
        let damage = inspect::log(fs, log).unwrap().damage;
        assert_eq!(inspect::key(fs, DIR.as_ref(), b"k").unwrap().damage, damage);
        damage
    };
    for (at, log) in logs.iter().enumerate() {
        assert_eq!(damage(&fs, log), []);
        let image = fs.crash_image(0);
        image.install(log, &fs.contents(log).unwrap()[..2 * SECTOR_BYTES]);
        assert!(matches!(&damage(&image, log)[..], [only] if only.what.contains("truncated")));
        image.unlink(log).unwrap();
        let found = damage(&image, &logs[(at + 1) % logs.len()]);
        assert!(matches!(&found[..], [only] if only.what.contains("is missing")), "{found:?}");
    }
}

#[test]
fn a_log_goes_on_if_its_link_finds_no_space() {
    let fs = SimFs::new();
    let db = stepped(&fs);
    put_keys(&db, 0..1, Durability::Sync);
    let logs = files_named(&fs, ".wal");
    let path_contains = Some(logs[0].to_str().unwrap().to_owned());
    fs.inject(Fault { path_contains, ..Fault::next(OpKind::Write, FaultEffect::NoSpace) });
    assert!(matches!(db.flush(), Err(Error::NoSpace { .. })));
    put_keys(&db, 1..2, Durability::Sync);
    assert_eq!(files_named(&fs, ".wal"), logs);
    (0..20).for_each(|seed| assert_eq!(key_count(&fs.crash_image(seed)), 2));
}
