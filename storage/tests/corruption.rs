//! Flips one bit anywhere in a database's files.
//!
//! The result must be the right answer or an error that locates the corruption, and never wrong data or a
//! missing key. Corruption at the unsealed end of a log may also yield the state after a prefix of the
//! writes. Files that are truncated, extended or overwritten in larger pieces must meet the same rule, except
//! that no limit is set on how much an unsealed log's tail loses.

use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::harness::*;

fn is_corruption_error(error: &Error) -> bool {
    matches!(error, Error::Corruption { .. } | Error::UnsupportedVersion { .. })
}

/// Writes a history, and returns the model after each write.
fn build(fs: &SimFs, close: bool) -> Vec<Model> {
    let (db, _) = open(fs).unwrap();
    let mut history = History::editing(5, 30);
    let mut models = vec![Model::default()];
    while models.len() < 60 {
        if let Action::Write(ops, _) = history.next_action() {
            let mut model = models.last().unwrap().clone();
            model.apply(&ops);
            models.push(model);
            db.write(ops, Durability::Sync).unwrap();
        }
        if models.len() % 25 == 0 {
            db.flush().unwrap();
        }
    }
    if close {
        db.close().unwrap();
    }
    models
}

/// Opens a damaged disk and reads all keys. Returns the number of surviving writes, or `None` if corruption
/// was reported.
fn examine(fs: &SimFs, models: &[Model], context: &str) -> Option<usize> {
    let db = match open(fs) {
        Ok((db, _)) => db,
        Err(error) => {
            assert!(is_corruption_error(&error), "{context}: {error}");
            return None;
        }
    };
    let whole = models.last().unwrap();
    let found = match contents(&db) {
        Ok(found) => found,
        Err(error) => {
            assert!(is_corruption_error(&error), "{context}: {error}");
            // Each lookup must return the right record or an error.
            for (key, record) in &whole.0 {
                match db.get(key) {
                    Ok(found) => assert_eq!(found.as_ref(), Some(record), "{context}"),
                    Err(error) => assert!(is_corruption_error(&error), "{context}: {error}"),
                }
            }
            return None;
        }
    };
    let written = models.iter().rposition(|model| *model == found);
    Some(written.unwrap_or_else(|| panic!("{context}: data that nobody wrote")))
}

fn flip_everywhere(
    fs: &SimFs,
    models: &[Model],
    ending: &str,
    stride: usize,
    check: impl Fn(Option<usize>, &str),
) {
    let files: Vec<_> =
        fs.files().into_iter().filter(|(path, _)| path.to_string_lossy().contains(ending)).collect();
    assert!(!files.is_empty(), "no file named like {ending}");
    for (path, len) in files {
        for at in (0..len).step_by(stride) {
            let image = fs.crash_image(0);
            image.flip_bit(&path, at, (at % 8) as u8).unwrap();
            let context = format!("byte {at} of {}", path.display());
            check(examine(&image, models, &context), &context);
        }
    }
}

/// Returns a disk on which everything is durable, so that later crashes change nothing.
fn settled(close: bool) -> (SimFs, Vec<Model>) {
    let fs = SimFs::new();
    let models = build(&fs, close);
    let image = fs.crash_image(1);
    (image, models)
}

#[test]
#[ignore = "long: injects a fault at many places"]
fn a_flipped_bit_in_a_table_is_an_error_or_harmless() {
    let (fs, models) = settled(true);
    let all = models.len() - 1;
    flip_everywhere(&fs, &models, ".sst", 3, |found, context| {
        assert!(found.is_none_or(|found| found == all), "{context}: {found:?}");
    });
}

#[test]
fn a_flipped_bit_in_manifest_or_pointer_is_an_error_or_harmless() {
    for close in [true, false] {
        let (fs, models) = settled(close);
        let all = models.len() - 1;
        for ending in ["MANIFEST", "CURRENT"] {
            flip_everywhere(&fs, &models, ending, 1, |found, context| {
                assert!(found.is_none_or(|found| found == all), "{context}: {found:?}");
            });
        }
    }
}

#[test]
#[ignore = "long: injects a fault at many places"]
fn a_flipped_bit_in_a_sealed_log_never_loses_a_write() {
    let (fs, models) = settled(true);
    let all = models.len() - 1;
    flip_everywhere(&fs, &models, ".wal", 3, |found, context| {
        assert!(found.is_none_or(|found| found == all), "{context}: {found:?}");
    });
}

#[test]
#[ignore = "long: injects a fault at many places"]
fn a_flipped_bit_in_an_open_log_loses_at_most_its_last_group() {
    let (fs, models) = settled(false);
    let all = models.len() - 1;
    let mut last_group_lost = 0;
    let cell = std::cell::Cell::new(0);
    flip_everywhere(&fs, &models, ".wal", 3, |found, context| {
        assert!(found.is_none_or(|found| found + 1 >= all), "{context}: {found:?}");
        cell.set(cell.get() + u64::from(found == Some(all - 1)));
    });
    last_group_lost += cell.get();
    assert!(last_group_lost > 0, "no flip lost the last group, although an unsealed tail cannot be verified");
}

#[test]
fn missing_files_are_noticed() {
    let (fs, models) = settled(false);
    for (path, _) in fs.files() {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if name == "LOCK" {
            continue;
        }
        let image = fs.crash_image(0);
        fs::Fs::unlink(&image, &path).unwrap();
        fs::Fs::sync_dir(&image, std::path::Path::new(DIR)).unwrap();
        if let Some(found) = examine(&image, &models, &name) {
            // A recycled log or an old manifest may be missing without harm.
            assert_eq!(found, models.len() - 1, "{name}");
        }
    }
}

#[test]
fn a_file_from_the_future_is_named_as_such() {
    let (fs, _) = settled(true);
    let manifest = inspect::current_manifest(&fs, DIR.as_ref()).unwrap().unwrap();
    fs.flip_bit(&manifest, 8, 1).unwrap();
    let error = open(&fs).err().unwrap();
    assert!(matches!(error, Error::UnsupportedVersion { found: 7, supported: 5, .. }), "{error}");
}

#[test]
fn mangled_files_never_panic_and_never_show_what_nobody_wrote() {
    let (fs, models) = settled(false);
    let mut random = SmallRng::seed_from_u64(11);
    let files: Vec<_> = fs.files().into_iter().filter(|(_, len)| *len > 0).collect();
    let mut refused = 0;
    for round in 0..600 {
        let (path, _) = &files[random.random_range(0..files.len())];
        let mut bytes = fs.contents(path).unwrap();
        let at = random.random_range(0..bytes.len());
        let len = random.random_range(1..200).min(bytes.len() - at);
        match random.random_range(0..5) {
            0 => bytes.truncate(at),
            1 => bytes[at..at + len].fill(random.random()),
            2 => random.fill(&mut bytes[at..at + len]),
            3 => bytes.extend_from_within(at..at + len),
            _ => bytes.copy_within(at..at + len, 0),
        }
        let image = fs.crash_image(0);
        fs::Fs::unlink(&image, path).unwrap();
        image.install(path, &bytes);
        let context = format!("round {round}, {}", path.display());
        refused += u64::from(examine(&image, &models, &context).is_none());
        // The inspection tools must not panic either.
        let dir = std::path::Path::new(DIR);
        for file in inspect::files(&image, dir).unwrap() {
            let path = dir.join(&file.name);
            let _ = match file.kind {
                "log" => inspect::log(&image, &path).map(drop),
                "table" => inspect::table(&image, &path, true).map(drop),
                "manifest" => inspect::manifest(&image, &path).map(drop),
                _ => Ok(()),
            };
        }
    }
    assert!(refused > 100, "{refused}");
}
