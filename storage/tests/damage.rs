//! Tests damaged tables: undamaged data stays readable, and damaged data can be repaired.
//!
//! After any bit flip in any table or value file, the database must open. A scan must return every record that a point
//! lookup returns, report spans that cover the others, and continue past them. No existing key may be
//! reported as missing.
//!
//! Repair works as in the cluster: rewrite every key of a damaged span from another copy (here, the model),
//! and then excise the span. After that, the database must match the model permanently.

use std::collections::BTreeMap;

use merganser_storage::fs::sim::{Fault, FaultEffect, OpKind, SimFs};
use merganser_storage::*;

use crate::harness::*;

/// Returns a disk with several tables, each with puts, merges and removes, and its model.
fn several_tables(seed: u64) -> (SimFs, Model) {
    let fs = SimFs::new();
    let (db, _) = open_with(&fs, unmerged()).unwrap();
    let (mut history, mut model) = (History::new(seed, 60), Model::default());
    for n in 0..160 {
        if let Action::Write(ops, _) = history.next_action() {
            model.apply(&ops);
            db.write(ops, Durability::Sync).unwrap();
        }
        if n % 40 == 39 {
            db.flush().unwrap();
        }
    }
    assert!(db.metrics().tables >= 4);
    db.close().unwrap();
    (fs.crash_image(seed), model)
}

fn open_without_compaction(fs: &SimFs) -> Db {
    // Tables are not compacted unless a test asks for it.
    open_with(fs, unmerged()).unwrap().0
}

/// Returns the records of a full scan, and the spans that it reports as unreadable.
fn scanned(db: &Db) -> (Model, Vec<KeySpan>) {
    let (mut found, mut gaps) = (Model::default(), Vec::new());
    for item in db.scan(everything()) {
        match item {
            Ok((key, record)) => assert_eq!(found.0.insert(key, record), None),
            Err(error) => gaps.push(error.unreadable_keys().unwrap_or_else(|| panic!("{error}"))),
        }
    }
    (found, gaps)
}

/// Checks that lookups, head lookups and scans agree with each other and with the model wherever they
/// succeed. Returns how many of the model's keys are unreadable.
fn check_readable(db: &Db, model: &Model, context: &str) -> usize {
    let (found, gaps) = scanned(db);
    check_loans(db, "", "z");
    let inside = |key: &[u8]| gaps.iter().any(|gap| gap.contains(key));
    let mut hidden = 0;
    for n in 0..60 {
        let key = format!("key-{n:03}");
        let expected = model.0.get(key.as_bytes());
        match db.get(key.as_bytes()) {
            Ok(record) => {
                assert_eq!(record.as_ref(), expected, "{context}: {key}");
                assert_eq!(found.0.get(key.as_bytes()), expected, "{context}: {key} in a scan");
                assert_eq!(db.get_head(key.as_bytes()).unwrap(), record.map(|record| record.head));
            }
            Err(error) => {
                let span = error.unreadable_keys().unwrap_or_else(|| panic!("{context}: {error}"));
                assert!(span.contains(key.as_bytes()), "{context}: {key} is not in {span:?}");
                assert!(inside(key.as_bytes()), "{context}: a scan is silent about {key}");
                assert_eq!(found.0.get(key.as_bytes()), None, "{context}: {key} in a scan");
                hidden += usize::from(expected.is_some());
            }
        }
    }
    assert!(found.0.keys().all(|key| model.0.contains_key(key)), "{context}");
    hidden
}

/// Runs a complete verification pass in small steps.
fn verify(db: &Db) -> (VerifyProgress, usize) {
    let (mut whole, mut steps) = (VerifyProgress::default(), 0);
    let mut cursor = Some(VerifyCursor::default());
    while let Some(at) = cursor {
        let step = db.verify_some(at, 600).unwrap();
        whole.bytes += step.bytes;
        whole.blocks += step.blocks;
        whole.values += step.values;
        whole.damage.extend(step.damage);
        (cursor, steps) = (step.cursor, steps + 1);
    }
    (whole, steps)
}

/// Repairs all known damage as the cluster does, and returns the number of excised spans.
fn repair(db: &Db, model: &Model) -> usize {
    let seen = db.damage_seen();
    let spans: Vec<KeySpan> = db.damaged().into_iter().map(|damage| damage.keys).collect();
    for span in &spans {
        let held = model.0.iter().filter(|(key, _)| span.contains(key));
        let rewritten =
            held.map(|(key, record)| Op::Put { key: key.clone(), record: record.clone() }).collect();
        db.write(rewritten, Durability::Sync).unwrap();
    }
    spans.iter().map(|span| db.excise(span, seen).unwrap()).sum()
}

fn flips(fs: &SimFs, stride: usize) -> impl Iterator<Item = (SimFs, String)> {
    let tables = [files_named(fs, ".sst"), files_named(fs, ".val")].concat();
    let lens: BTreeMap<_, _> = fs.files().into_iter().collect();
    let places = tables.into_iter().flat_map(move |path| {
        let len = lens[&path];
        (0..len).step_by(stride).map(move |at| (path.clone(), at))
    });
    places.map(|(path, at)| {
        let image = fs.crash_image(0);
        image.flip_bit(&path, at, (at % 8) as u8).unwrap();
        (image, format!("byte {at} of {}", path.display()))
    })
}

/// Like `several_tables`, with a flipped bit that makes some keys unreadable.
fn with_unreadable_keys(seed: u64) -> (SimFs, Model) {
    let (fs, model) = several_tables(seed);
    let hides = |(image, context): &(SimFs, String)| {
        check_readable(&open_without_compaction(image), &model, context) > 2
    };
    let (image, _) = flips(&fs, 13).find(hides).expect("some places matter");
    (image, model)
}

#[test]
#[ignore = "long: injects a fault at many places"]
fn beside_a_flipped_bit_everything_else_is_read_and_nothing_is_missing() {
    let (fs, model) = several_tables(1);
    let (mut all, mut some, mut tried) = (0, 0, 0);
    for (image, context) in flips(&fs, 11) {
        let db = open_without_compaction(&image);
        let hidden = check_readable(&db, &model, &context);
        tried += 1;
        all += usize::from(hidden == 0);
        some += usize::from(hidden > 0 && hidden < model.0.len() / 2);
    }
    assert!(tried > 500 && all > 0 && some > tried / 3, "{tried} flips: {all} hid nothing, {some} little");
}

#[test]
#[ignore = "long: injects a fault at many places"]
fn the_verifier_finds_what_reads_would_and_repair_ends_it_for_good() {
    let (fs, model) = several_tables(2);
    let (mut found, mut excised) = (0, 0);
    for (image, context) in flips(&fs, 23) {
        let db = open_without_compaction(&image);
        let (pass, steps) = verify(&db);
        assert!(steps > 5 && pass.bytes > 0 && pass.blocks > 0, "{context}: {pass:?}");
        found += db.damaged().len();
        let was_damaged = !db.damaged().is_empty();
        excised += repair(&db, &model);
        assert_eq!(db.damaged(), [], "{context}");
        assert_eq!(contents(&db).unwrap_or_else(|error| panic!("{context}: {error}")), model);
        assert_eq!(check_readable(&db, &model, &context), 0);
        drop(db);
        // Excised spans survive a crash, and a compaction removes them.
        let db = open_without_compaction(&image.crash_image(3));
        assert_eq!(contents(&db).unwrap_or_else(|error| panic!("{context}: {error}")), model);
        assert_eq!(db.damaged(), [], "{context}");
        db.compact_all().unwrap_or_else(|error| panic!("{context}: {error}"));
        assert!(db.metrics().runs <= 1);
        assert_eq!(contents(&db).unwrap(), model);
        assert_eq!(verify(&db).0.damage, [], "{context}");
        if was_damaged {
            let manifest = inspect::current_manifest(&image, DIR.as_ref()).unwrap().unwrap();
            let edits = inspect::manifest(&image, &manifest).unwrap().edits;
            assert!(edits.iter().flat_map(|edit| &edit.changes).any(|change| change.contains("excised")));
        }
    }
    assert!(found > 100 && excised >= found, "{found} found, {excised} excised");
}

#[test]
fn a_removed_key_does_not_come_back_when_the_remove_is_lost() {
    let fs = SimFs::new();
    let db = open_without_compaction(&fs);
    let row = |n: u32| put(&format!("k{n:02}"), &"x".repeat(100));
    db.write((0..20).map(row).collect(), Durability::Sync).unwrap();
    db.flush().unwrap();
    let removes = (0..20).map(|n| Op::Remove { key: format!("k{n:02}").into() }).collect();
    db.write(removes, Durability::Sync).unwrap();
    db.write(vec![put("z", "1")], Durability::Sync).unwrap();
    db.flush().unwrap();
    let newest = files_named(&fs, ".sst").pop().unwrap();
    fs.flip_bit(&newest, 20, 0).unwrap();
    assert!(matches!(db.get(b"k07"), Err(Error::Corruption { .. })));
    let seen = db.damage_seen();
    assert_eq!(db.damaged().len(), 1);
    // No other replica holds any of them.
    db.excise(&db.damaged()[0].keys.clone(), seen).unwrap();
    let (found, gaps) = scanned(&db);
    assert!(found.0.is_empty() && gaps.is_empty(), "{found:?} {gaps:?}");
    assert_eq!(db.get(b"k07").unwrap(), None);
    db.compact_all().unwrap();
    assert_eq!(contents(&db).unwrap(), Model::default());
    assert_eq!(db.metrics().tables, 0);
}

/// The excised table is rewritten on its own here, so it must go on hiding the older data.
#[test]
fn automatic_compactions_after_a_repair_bring_nothing_back() {
    let (fs, model) = several_tables(3);
    for (image, context) in flips(&fs, 97) {
        let db = open_without_compaction(&image);
        verify(&db);
        let excised = repair(&db, &model);
        run_until_idle(&db);
        assert!(db.metrics().runs > 1 && (excised == 0 || db.metrics().compactions > 0), "{context}");
        let db = open_without_compaction(&image.crash_image(1));
        assert_eq!((contents(&db).unwrap(), verify(&db).0.damage), (model.clone(), vec![]), "{context}");
    }
}

#[test]
fn a_missing_value_file_damages_only_its_own_bodies_until_they_are_repaired() {
    let (whole, model) = several_tables(8);
    let value_files = files_named(&whole, ".val");
    assert!(value_files.len() > 3);
    for path in value_files {
        let fs = whole.crash_image(0);
        let bodies = inspect::value_file(&fs, &path).unwrap().entries.len();
        fs::Fs::unlink(&fs, &path).unwrap();
        let db = open_without_compaction(&fs);
        assert!(check_readable(&db, &model, "a missing value file") <= bodies);
        verify(&db);
        assert!(db.damaged().iter().all(|damage| damage.what.starts_with("value file")));
        assert_eq!(repair(&db, &model), bodies);
        run_until_idle(&db);
        assert_eq!(contents(&db).unwrap(), model);
        check_no_stray_files(&fs, &db);
    }
}

#[test]
fn the_verifier_continues_past_a_file_that_fails_to_open_and_then_says_so() {
    let (fs, _) = several_tables(1);
    let (db, values) = (open_without_compaction(&fs), files_named(&fs, ".val"));
    let path_contains = Some(values[0].display().to_string());
    fs.inject(Fault {
        kind: OpKind::Open,
        path_contains,
        skip: 0,
        times: 1_000,
        effect: FaultEffect::Denied,
    });
    fs.flip_bit(values.last().unwrap(), 20, 0).unwrap();
    let verified = db.verify_some(VerifyCursor::default(), u64::MAX);
    assert!(matches!(verified, Err(Error::Io { op: "verify", .. })), "{verified:?}");
    assert_eq!(db.damaged().len(), 1);
}

#[test]
fn a_file_that_fails_to_open_for_lack_of_permission_is_not_damaged() {
    let (fs, model) = several_tables(1);
    let db = open_without_compaction(&fs);
    fs.inject(Fault {
        kind: OpKind::Open,
        path_contains: None,
        skip: 0,
        times: 1_000_000,
        effect: FaultEffect::Denied,
    });
    assert_eq!(contents(&db).unwrap_err().unreadable_keys(), None);
    assert!(model.0.keys().all(|key| !matches!(db.get(key), Ok(None))));
    fs.heal();
    assert_eq!((db.damaged(), contents(&db).unwrap()), (vec![], model));
}

#[test]
fn a_damaged_table_is_excluded_and_the_others_are_still_compacted() {
    let fs = SimFs::new();
    let (db, _) = open_with(&fs, unmerged()).unwrap();
    let mut model = Model::default();
    let write_table = |model: &mut Model, table: u32, db: &Db| {
        let rows: Vec<Op> =
            (0..12).map(|n| put(&format!("k{:02}", (n * 5 + table) % 30), &table.to_string())).collect();
        model.apply(&rows);
        db.write(rows, Durability::Sync).unwrap();
        db.flush().unwrap();
    };
    (0..3).for_each(|table| write_table(&mut model, table, &db));
    db.close().unwrap();
    fs.flip_bit(&files_named(&fs, ".sst")[1], 20, 0).unwrap();
    let (db, _) = open(&fs).unwrap();
    // The first compaction finds the damage, and later ones skip that table.
    (3..12).for_each(|table| {
        write_table(&mut model, table, &db);
        run_until_idle(&db);
    });
    assert_eq!(db.damaged().len(), 1, "{:?}", db.damaged());
    assert!(db.metrics().tables <= 5, "{:?}", db.metrics());
    assert!(db.metrics().compactions > 0);
    db.compact_all().unwrap();
    assert_eq!(db.metrics().runs, 3, "what is newer, the damaged one, what is older");
    assert_eq!((repair(&db, &model), db.metrics().damaged_pieces), (1, 0));
    db.compact_all().unwrap();
    assert_eq!(db.metrics().runs, 1);
    assert_eq!(contents(&db).unwrap(), model);
}

#[test]
fn damage_found_after_the_rewrite_began_is_not_excised() {
    let fs = SimFs::new();
    let db = open_without_compaction(&fs);
    db.write(vec![put("a", "old"), put("b", "old")], Durability::Sync).unwrap();
    db.flush().unwrap();
    let first = files_named(&fs, ".sst").pop().unwrap();
    fs.flip_bit(&first, 20, 0).unwrap();
    assert!(db.get(b"a").is_err());
    let seen = db.damage_seen();
    db.write(vec![put("a", "old"), put("b", "old")], Durability::Sync).unwrap();
    // A client writes meanwhile, and that table is corrupted too.
    db.write(vec![put("a", "new")], Durability::Sync).unwrap();
    db.flush().unwrap();
    let second = files_named(&fs, ".sst").pop().unwrap();
    fs.flip_bit(&second, 20, 0).unwrap();
    assert!(db.get(b"a").is_err());
    let all = KeySpan { from: "".into(), to: "z".into() };
    assert_eq!(db.excise(&all, seen).unwrap(), 1);
    assert!(matches!(db.get(b"a"), Err(Error::Corruption { .. })), "an older state must not show");
    assert_eq!(db.damaged().len(), 1);
}

#[test]
fn a_span_is_excised_in_pieces_as_slots_are_repaired() {
    let fs = SimFs::new();
    let (db, _) = open_with(&fs, Options { block_bytes: 1 << 20, ..unmerged() }).unwrap();
    let rows: Vec<Op> = (0..10).map(|n| put(&format!("k{n}"), "v")).collect();
    let mut model = Model::default();
    model.apply(&rows);
    db.write(rows.clone(), Durability::Sync).unwrap();
    db.flush().unwrap();
    fs.flip_bit(&files_named(&fs, ".sst")[0], 20, 0).unwrap();
    assert!(db.get(b"k0").is_err());
    let seen = db.damage_seen();
    db.write(rows[..5].to_vec(), Durability::Sync).unwrap();
    assert_eq!(db.excise(&KeySpan { from: "".into(), to: "k5".into() }, seen).unwrap(), 1);
    assert_eq!(db.get(b"k3").unwrap().unwrap().body, "v");
    assert!(db.get(b"k7").is_err());
    assert_eq!(db.damaged()[0].keys, KeySpan { from: "k5".into(), to: b"k9\0"[..].into() });
    db.write(rows[5..].to_vec(), Durability::Sync).unwrap();
    assert_eq!(db.excise(&KeySpan { from: "k5".into(), to: "l".into() }, seen).unwrap(), 1);
    assert_eq!((db.damaged(), contents(&db).unwrap()), (vec![], model));
}

#[test]
#[ignore = "exhaustive: crashes at every I/O"]
fn exhaustive_a_crash_during_excision_leaves_the_range_damaged_or_excised() {
    let (base, model) = with_unreadable_keys(4);
    let run = |fs: &SimFs| -> Result<(), Error> {
        let db = open_with(fs, unmerged())?.0;
        let mut cursor = Some(VerifyCursor::default());
        while let Some(at) = cursor {
            cursor = db.verify_some(at, 1 << 20)?.cursor;
        }
        let (seen, damaged) = (db.damage_seen(), db.damaged());
        for span in damaged.iter().map(|damage| &damage.keys) {
            let held = model.0.iter().filter(|(key, _)| span.contains(key));
            let rewritten = held.map(|(key, record)| Op::Put { key: key.clone(), record: record.clone() });
            db.write(rewritten.collect(), Durability::Sync)?;
            db.excise(span, seen)?;
        }
        db.compact_all()
    };
    let whole = base.crash_image(0);
    run(&whole).unwrap();
    let (mut excised, mut damaged) = (0, 0);
    for at in 0..whole.ops() {
        let fs = base.crash_image(0);
        fs.kill_at(at);
        let _ = run(&fs);
        for image_seed in 0..3 {
            let image = fs.crash_image(at * 31 + image_seed);
            let context = format!("I/O {at}, image {image_seed}");
            let db = open_with(&image, tiny_options()).unwrap_or_else(|error| panic!("{context}: {error}")).0;
            check_readable(&db, &model, &context);
            match contents(&db) {
                Ok(found) => {
                    assert_eq!(found, model, "{context}");
                    excised += 1;
                }
                Err(_) => damaged += 1,
            }
        }
    }
    assert!(excised > 10 && damaged > 10, "{excised} excised, {damaged} still damaged");
}

#[test]
fn what_the_disk_refuses_twice_is_damage_until_it_reads_again() {
    let (fs, model) = several_tables(5);
    let db = open_without_compaction(&fs);
    let refuse = |times| {
        let path_contains = Some(".sst".into());
        fs.inject(Fault { kind: OpKind::Read, path_contains, skip: 6, times, effect: FaultEffect::Io });
    };
    // A single failure is transient, and is not recorded as damage.
    refuse(1);
    assert_eq!(verify(&db).0.damage, []);
    refuse(2);
    let found = verify(&db).0.damage;
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].what.contains("read failed"), "{found:?}");
    assert_eq!(contents(&db).unwrap(), model, "a read is an error only when it fails itself");
    // The next pass reads it successfully, which clears the damage.
    assert_eq!((verify(&db).0.damage, db.damaged()), (vec![], vec![]));
    refuse(2);
    let (found, gaps) = scanned(&db);
    assert!(gaps.len() <= 1 && found.0.len() + 20 > model.0.len(), "{gaps:?}");
    assert!(db.get(b"key-001").is_ok());
    db.write(vec![put("more", "1")], Durability::Sync).unwrap();
}

#[test]
fn a_damaged_filter_or_index_is_written_anew_from_memory_before_it_matters() {
    let (fs, model) = several_tables(6);
    let db = open_without_compaction(&fs);
    let before = files_named(&fs, ".sst");
    let len = fs.files().into_iter().find(|(path, _)| *path == before[1]).unwrap().1;
    // In the footer, which is only read when a table is opened.
    assert_eq!(contents(&db).unwrap(), model);
    fs.flip_bit(&before[1], len - 40, 1).unwrap();
    assert_eq!(verify(&db).0.damage, []);
    run_until_idle(&db);
    let after = files_named(&fs, ".sst");
    assert!(!after.contains(&before[1]) && after.len() == before.len(), "{before:?} {after:?}");
    drop(db);
    let db = open_without_compaction(&fs.crash_image(1));
    assert_eq!((contents(&db).unwrap(), db.damaged()), (model, vec![]));
}

/// A missing table is treated like an unreadable one, and does not prevent the open.
#[test]
fn a_missing_table_is_damage_and_repaired_as_such() {
    for missing in 0..4 {
        let (fs, model) = several_tables(8);
        let tables = files_named(&fs, ".sst");
        // An unlisted table is kept while a listed one is missing, because it may be its successor.
        let unnamed = std::path::Path::new(DIR).join("00009999.sst");
        fs.install(&unnamed, &fs.contents(&tables[missing]).unwrap());
        fs::Fs::unlink(&fs, &tables[missing]).unwrap();
        fs::Fs::sync_dir(&fs, std::path::Path::new(DIR)).unwrap();
        let db = open_without_compaction(&fs);
        let hidden = check_readable(&db, &model, "a missing table");
        assert!(hidden > 0 && db.damaged()[0].what.contains("missing"), "{hidden} {:?}", db.damaged());
        assert_eq!(verify(&db).0.damage, [], "nothing new");
        drop(db);
        assert!(files_named(&fs, ".sst").contains(&unnamed));
        let db = open_without_compaction(&fs);
        repair(&db, &model);
        assert_eq!(contents(&db).unwrap(), model);
        drop(db);
        let db = open_without_compaction(&fs);
        db.compact_all().unwrap();
        assert_eq!((contents(&db).unwrap(), db.damaged()), (model, vec![]));
        drop(db);
        drop(open_without_compaction(&fs));
        assert!(!files_named(&fs, ".sst").contains(&unnamed));
    }
}

#[test]
fn the_number_of_a_missing_table_is_not_given_to_another() {
    let fs = SimFs::new();
    let options = Options { table_keys_max: 1, ..unmerged() };
    let (db, _) = open_with(&fs, options.clone()).unwrap();
    db.write((0..9).map(|n| put(&format!("k{n}"), "v")).collect(), Durability::Sync).unwrap();
    db.flush().unwrap();
    drop(db);
    let lost = files_named(&fs, ".sst");
    assert_eq!(lost.len(), 9);
    lost.iter().for_each(|path| fs::Fs::unlink(&fs, path).unwrap());
    let (db, _) = open_with(&fs, options).unwrap();
    db.write((10..20).map(|n| put(&format!("k{n}"), "v")).collect(), Durability::Sync).unwrap();
    db.flush().unwrap();
    assert!(files_named(&fs, ".sst").iter().all(|path| !lost.contains(path)));
    assert_eq!((db.damaged().len(), db.metrics().tables), (9, 19));
}

#[test]
fn a_page_reports_damage_and_continues_past_it() {
    let (fs, model) = with_unreadable_keys(7);
    let db = open_without_compaction(&fs);
    let (mut found, mut damaged) = (Model::default(), Vec::new());
    let mut from = Some(bytes::Bytes::new());
    let mut pages = 0;
    while let Some(at) = from {
        let request = PageRequest {
            from: at,
            to: "z".into(),
            records_max: 7,
            bytes_max: 1 << 20,
            heads_only: false,
            backwards: false,
            above_damage: false,
        };
        let page = db.page(&request).unwrap();
        assert!(page.entries.len() <= 7);
        found.0.extend(page.entries);
        damaged.extend(page.damaged);
        assert_eq!(page.damage_seen, db.damage_seen());
        (from, pages) = (page.next, pages + 1);
    }
    assert!(pages > 3 && !damaged.is_empty());
    let (whole, gaps) = scanned(&db);
    assert_eq!(found, whole);
    for gap in &gaps {
        assert!(damaged.iter().any(|(from, to)| *from <= gap.from && gap.from < *to), "{gap:?}");
    }
    let is_reported = |key: &bytes::Bytes| damaged.iter().any(|(from, to)| from <= key && key < to);
    assert!(model.0.keys().all(|key| found.0.contains_key(key) || is_reported(key)));
}

#[test]
fn a_page_filled_by_damage_alone_still_makes_progress() {
    let (fs, model) = with_unreadable_keys(9);
    let db = open_without_compaction(&fs);
    // Once rewritten, each key is returned along with the damaged range that contains it.
    for (key, record) in model.0.clone() {
        db.write(vec![Op::Put { key, record }], Durability::Sync).unwrap();
    }
    let mut beside_damage = 0;
    for from in model.0.into_keys() {
        let request = PageRequest {
            from,
            to: "z".into(),
            records_max: 1,
            bytes_max: 1,
            heads_only: false,
            backwards: false,
            above_damage: false,
        };
        let page = db.page(&request).unwrap();
        beside_damage += page.damaged.len();
        assert!(page.next.is_none_or(|next| next > request.from), "{request:?}");
    }
    assert!(beside_damage > 0);
}

#[test]
fn a_page_above_damage_names_the_keys_that_an_excision_leaves() {
    let (fs, model) = with_unreadable_keys(7);
    let db = open_without_compaction(&fs);
    for (key, record) in model.0.clone() {
        db.write(vec![Op::Merge { key, record }], Durability::Sync).unwrap();
    }
    let page = |above_damage| {
        let (from, to, records_max, bytes_max) = (bytes::Bytes::new(), "z".into(), usize::MAX, usize::MAX);
        let (heads_only, backwards) = (true, false);
        db.page(&PageRequest { from, to, records_max, bytes_max, heads_only, backwards, above_damage })
            .unwrap()
    };
    let (plain, above) = (page(false), page(true));
    assert!(plain.entries.len() < above.entries.len());
    assert_eq!(plain.damaged, above.damaged);
    for (from, to) in above.damaged {
        db.excise(&merganser_storage::KeySpan { from, to }, above.damage_seen).unwrap();
    }
    assert_eq!(page(false).entries, above.entries);
}
