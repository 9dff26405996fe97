//! Opens a database: loads the manifest, opens the tables, replays the WAL (see `replay`) and deletes
//! obsolete files.
//!
//! Recovered data may exist only in the page cache, so the WAL and the manifest are rewritten and synced. An
//! unreadable table is marked as damaged, and the open continues. Corruption in the manifest, or in the
//! durable part of a log, fails the open.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::Inner;
use super::background::BackgroundState;
use super::ballast::{self, Ballast};
use super::commit::LogState;
use super::install::ManifestState;
use super::pace::Pacing;
use super::queue::Queue;
use super::read_state::ReadState;
use super::replay::{FoundLog, Replay, find_logs, read_all};
use crate::compaction::zones::zones;
use crate::error::Error;
use crate::fs::Fs;
use crate::levels::Levels;
use crate::levels::manifest::{self, ManifestWriter};
use crate::names::{self, FileKind, file_kind};
use crate::options::Options;
use crate::record::{CommitSink, Fold, Record};
use crate::reread::Rereads;
use crate::table::files::Files;
use crate::table::{SortedRun, Table, TableMeta};
use crate::wal::deltas::DeltaEncoder;
use crate::wal::format::HEADER_BYTES;
use crate::wal::reader::{LogContents, frame_at};

/// Statistics of the recovery that [`Db::open`](crate::Db::open) performed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// Whether this open created the database.
    pub created: bool,
    /// Number of logs replayed.
    pub logs_replayed: usize,
    /// Number of writes replayed.
    pub replayed_writes: u64,
    /// Number of operations replayed.
    pub replayed_records: u64,
    /// Bytes of logs replayed.
    pub replayed_bytes: u64,
    /// Bytes dropped from torn tails of the log and the manifest. Those writes were never acknowledged as
    /// durable.
    pub dropped_tail_bytes: u64,
    /// Number of edits in the manifest.
    pub manifest_edits: usize,
    /// Number of live tables.
    pub tables: usize,
    /// Number of deleted files that an unfinished flush, compaction or open had left behind.
    pub orphans_removed: usize,
    /// Whether there was no space for the ballast. If so, writes with values are rejected until there is.
    pub full: bool,
}

pub(super) fn open<E: From<Error>>(
    fs: Arc<dyn Fs>,
    dir: &Path,
    options: Options,
    fold: Arc<dyn Fold>,
    sink: Arc<dyn CommitSink>,
    keys: &[Bytes],
    check: impl FnOnce(BTreeMap<Bytes, Record>) -> Result<(), E>,
) -> Result<(Inner, Recovery), E> {
    fs.create_dir(dir).map_err(|e| Error::io("create", dir, e))?;
    let lock = fs.lock(&dir.join(names::LOCK)).map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => Error::Locked { dir: dir.to_owned() },
        _ => Error::io("lock", &dir.join(names::LOCK), error),
    })?;
    let found = fs.list(dir).map_err(|e| Error::io("list", dir, e))?;
    let files: Vec<FileKind> = found.iter().filter_map(|name| file_kind(name)).collect();
    let next_file = files.iter().map(FileKind::number).max().unwrap_or(0);
    let mut recovery = Recovery::default();
    let mut levels = match manifest::current(fs.as_ref(), dir)? {
        Some(number) => {
            let contents = manifest::load(fs.as_ref(), dir, number)?;
            recovery.manifest_edits = contents.edits;
            recovery.dropped_tail_bytes = contents.dropped_tail_bytes;
            contents.levels
        }
        None => {
            recovery.created = true;
            Levels { hash_seed: options.hash_seed, ..Levels::default() }
        }
    };
    let live = levels.files();
    let missing = &live - &files.iter().copied().collect();
    if !missing.is_empty() {
        tracing::warn!(dir = %dir.display(), ?missing, "files that the manifest lists are missing");
    }
    // Do not reuse the number of a missing file.
    let last_file = missing.iter().map(FileKind::number).fold(next_file.max(levels.log_floor), u64::max);
    let table_files = Files::new(fs.clone(), dir, &options, last_file + 1);
    let runs = open_runs(&table_files, &levels, &missing)?;
    recovery.tables = levels.tables.len();

    let logs = find_logs(fs.as_ref(), dir, &files, levels.log_floor)?;
    check_logs(dir, &files, &logs, &levels, recovery.created)?;
    let logs = read_all(dir, logs, &mut recovery)?;
    check(super::preview::records(keys, &logs, &runs)?)?;
    // Up to here no file was changed.
    let files = remove_unfinished(fs.as_ref(), dir, files, &mut recovery)?;
    // Free space first, because the new log may need it.
    // If a listed file is missing, the manifest's tail may be damaged, and an unlisted file may hold the data.
    let is_orphan = |file: &FileKind| missing.is_empty() && !live.contains(file);
    let spare = remove_obsolete_files(fs.as_ref(), dir, &files, &is_orphan, &logs, &mut recovery)?;
    let plan = Replay {
        fs: fs.as_ref(),
        dir,
        options: &options,
        fold: fold.as_ref(),
        levels: &levels,
        log_number: table_files.new_number(),
        spare,
    };
    let log_number = plan.log_number;
    let replayed_logs: Vec<PathBuf> = logs.iter().map(|(log, _)| log.path.clone()).collect();
    let replayed = plan.run(logs, &mut recovery)?;
    // The new log already supersedes all older ones. Record that in the new manifest.
    levels.log_floor = log_number;
    let manifest_number = table_files.new_number();
    let create_manifest = || ManifestWriter::create(fs.as_ref(), dir, manifest_number, &levels);
    let manifest = match create_manifest() {
        Err(Error::NoSpace { .. }) if ballast::release(fs.as_ref(), dir)? => create_manifest(),
        other => other,
    }?;
    let mut recycled_logs = clean_up(fs.as_ref(), dir, &files, replayed_logs, &options)?;
    let ballast = Ballast::new(create_ballast(fs.as_ref(), dir, &options, &mut recycled_logs));
    recovery.full = options.ballast_bytes > 0 && !ballast.is_held();

    let rereads = Arc::new(Rereads::new(options.cache_bytes));
    let read_state = ReadState { active: Arc::new(replayed.memtable), frozen: Vec::new(), runs };
    tracing::info!(dir = %dir.display(), ?recovery, "storage opened");
    let deltas = DeltaEncoder::new(options.delta_body_bytes_min);
    let inner = Inner {
        fs,
        dir: dir.to_owned(),
        options,
        fold,
        sink,
        read_state: RwLock::new(Arc::new(read_state)),
        queue: Queue::default(),
        log: Mutex::new(LogState {
            writer: replayed.writer,
            deltas,
            unsynced_since: None,
            retry_at_bytes: 0,
            sealed: false,
        }),
        hash_seed: levels.hash_seed,
        manifest_state: Mutex::new(ManifestState { manifest, levels }),
        recycled_logs: Mutex::new(recycled_logs),
        ballast,
        background: BackgroundState::default(),
        activity: Mutex::default(),
        counters: table_files.counters.clone(),
        files: table_files,
        schedule: Mutex::default(),
        zones: Mutex::new(zones(&[]).into()),
        pacing: Pacing::default(),
        rereads,
        now_ms: AtomicU64::new(0),
        poison: OnceLock::new(),
        closed: AtomicBool::new(false),
        _lock: lock,
    };
    inner.count_runs();
    inner.charge_cache();
    Ok((inner, recovery))
}

/// Returns the live runs, newest first. Tables of version 2 are not read until they are needed, so that the
/// time of an open hardly depends on their number.
fn open_runs(
    files: &Arc<Files>,
    levels: &Levels,
    missing: &BTreeSet<FileKind>,
) -> Result<Vec<SortedRun>, Error> {
    let open_table = |meta: &TableMeta| {
        let excised = levels.excised.get(&meta.number).cloned().unwrap_or_default();
        let table = Table::new(files, names::table(&files.dir, meta.number), meta.clone(), excised);
        if meta.properties.version() == 1 || missing.contains(&FileKind::Table(meta.number)) {
            match table.outline() {
                // The damage is recorded, and other replicas have the data.
                Ok(_) | Err(Error::Corruption { .. }) => {}
                Err(other) => return Err(other),
            }
        }
        levels.removed.get(&meta.number).into_iter().for_each(|spans| table.remove(spans.to_vec()));
        Ok(table)
    };
    let mut runs = Vec::new();
    for run in levels.newest_first().map_err(|what| Error::corruption(&files.dir, 0, what))? {
        let tables = run.into_iter().map(open_table).collect::<Result<Vec<_>, Error>>()?;
        files.replace(&[], &tables);
        runs.extend(SortedRun::new(tables));
    }
    Ok(runs)
}

/// Reads the logs as an open does, and fails as it would. Changes nothing. A directory without a database passes.
pub(crate) fn verify_logs(fs: &dyn Fs, dir: &Path, names: &[String]) -> Result<(), Error> {
    let Some(number) = manifest::current(fs, dir)? else { return Ok(()) };
    let levels = manifest::load(fs, dir, number)?.levels;
    let files: Vec<FileKind> = names.iter().filter_map(|name| file_kind(name)).collect();
    let logs = find_logs(fs, dir, &files, levels.log_floor)?;
    check_logs(dir, &files, &logs, &levels, false)?;
    read_all(dir, logs, &mut Recovery::default()).map(drop)
}

/// Checks that the logs begin where the tables end, and that a database without a manifest holds no data.
fn check_logs(
    dir: &Path,
    files: &[FileKind],
    logs: &[FoundLog],
    levels: &Levels,
    created: bool,
) -> Result<(), Error> {
    if created {
        let current = dir.join(names::CURRENT);
        let has_tables = files.iter().any(|kind| matches!(kind, FileKind::Table(_) | FileKind::Values(_)));
        let has_frames = logs.iter().any(|log| frame_at(&log.bytes, &log.header, HEADER_BYTES).is_some());
        if has_tables || has_frames {
            return Err(Error::corruption(&current, 0, "file is missing, but the database has data"));
        }
        return Ok(());
    }
    match logs.first() {
        Some(first) if first.header.restart || first.header.number == levels.log_floor => Ok(()),
        _ => {
            let path = names::log(dir, levels.log_floor);
            Err(Error::corruption(&path, 0, "log is missing or uninitialized, but the manifest needs it"))
        }
    }
}

/// Deletes the temporary logs of unfinished opens, whose contents are never needed. This runs before any
/// write, so that a node that restarts repeatedly on a full disk does not use up the space that is freed for
/// it.
fn remove_unfinished(
    fs: &dyn Fs,
    dir: &Path,
    files: Vec<FileKind>,
    recovery: &mut Recovery,
) -> Result<Vec<FileKind>, Error> {
    let mut kept = Vec::new();
    for kind in files {
        if let FileKind::LogTemporary(number) = kind {
            remove(fs, &names::log_temporary(dir, number))?;
            recovery.orphans_removed += 1;
        } else {
            kept.push(kind);
        }
    }
    Ok(kept)
}

/// Deletes obsolete logs, and the tables and value files that are orphans. Keeps one obsolete log for recycling
/// and returns its number, because overwriting a file is cheaper to sync than filling a new one.
fn remove_obsolete_files(
    fs: &dyn Fs,
    dir: &Path,
    files: &[FileKind],
    is_orphan: &dyn Fn(&FileKind) -> bool,
    logs: &[(FoundLog, LogContents)],
    recovery: &mut Recovery,
) -> Result<Option<u64>, Error> {
    let is_needed = |number: u64| logs.iter().any(|(log, _)| log.header.number == number);
    let unneeded = |kind: &FileKind| match kind {
        FileKind::Log(number) if !is_needed(*number) => Some(*number),
        _ => None,
    };
    let spare = files.iter().filter_map(unneeded).max();
    if logs.first().is_some_and(|(first, _)| first.header.restart) && spare.is_some() {
        // The superseding log's name must be durable before the older logs are deleted.
        fs.sync_dir(dir).map_err(|e| Error::failed_sync(dir, e))?;
    }
    for kind in files {
        match kind {
            FileKind::Log(number) if !is_needed(*number) && Some(*number) != spare => {
                remove(fs, &names::log(dir, *number))?;
            }
            FileKind::Table(number) if is_orphan(kind) => {
                remove(fs, &names::table(dir, *number))?;
                recovery.orphans_removed += 1;
            }
            FileKind::Values(number) if is_orphan(kind) => {
                remove(fs, &names::values(dir, *number))?;
                recovery.orphans_removed += 1;
            }
            _ => {}
        }
    }
    Ok(spare)
}

/// Deletes the files that the new log and manifest supersede. Returns the old logs that are kept for
/// recycling.
fn clean_up(
    fs: &dyn Fs,
    dir: &Path,
    files: &[FileKind],
    mut old_logs: Vec<PathBuf>,
    options: &Options,
) -> Result<Vec<PathBuf>, Error> {
    let recycled_logs = old_logs.split_off(old_logs.len().saturating_sub(options.log_files_recycled_max));
    let manifests = files.iter().filter_map(|kind| match kind {
        FileKind::Manifest(number) => Some(dir.join(names::manifest_name(*number))),
        _ => None,
    });
    old_logs.into_iter().chain(manifests).try_for_each(|path| remove(fs, &path))?;
    Ok(recycled_logs)
}

/// Creates the ballast, deleting recycled logs if necessary. On failure the database still opens, but rejects
/// writes with values until a later attempt succeeds.
fn create_ballast(fs: &dyn Fs, dir: &Path, options: &Options, recycled_logs: &mut Vec<PathBuf>) -> bool {
    let make = || {
        ballast::create(fs, dir, options.ballast_bytes).unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to create the ballast");
            false
        })
    };
    if make() {
        return true;
    }
    if options.ballast_bytes == 0 || recycled_logs.is_empty() {
        return false;
    }
    for path in recycled_logs.drain(..) {
        if let Err(error) = remove(fs, &path) {
            tracing::warn!(%error, "failed to delete a recycled WAL file");
        }
    }
    make()
}

fn remove(fs: &dyn Fs, path: &Path) -> Result<(), Error> {
    fs.unlink(path).map_err(|e| Error::io("remove", path, e))
}
