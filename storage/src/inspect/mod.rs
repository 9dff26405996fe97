//! Read-only inspection of logs, tables, value files and manifests, for diagnostic tools.
//!
//! Inspection continues past corruption and returns plain values for the caller to print. The database may be
//! closed, damaged or open in another process, in which case the results may be slightly stale.

mod report;
mod tables;

use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::db::recovery::verify_logs;
use crate::error::Error;
use crate::fragment::{Fragment, Kind, Value};
use crate::fs::{Fs, read_exact_at};
use crate::levels::edit::{self, Change};
use crate::levels::manifest;
use crate::names::{self, FileKind, file_kind};
use crate::table::TableMeta;
use crate::wal::deltas::DeltaDecoder;
use crate::wal::format::{
    HEADER_BYTES, HeaderDamage, LogHeader, LoggedBody, LoggedOp, VERSION as LOG_VERSION,
};
use crate::wal::reader::{check_length, frame_at, later_headers};

pub use report::{
    Damage, EditReport, Entry, FileEntry, FrameReport, KeyReport, LogReport, ManifestReport, Occurrence,
    TableReport, ValueFileReport,
};
pub use tables::{table, value_file};

fn damage(file: &Path, offset: u64, what: impl Into<String>) -> Damage {
    Damage { file: file.to_owned(), offset, what: what.into() }
}

fn damage_of(file: &Path, error: &Error) -> Damage {
    match error {
        Error::Corruption { file, offset, what, .. } => damage(file, *offset, what.clone()),
        other => damage(file, 0, other.to_string()),
    }
}

fn kind_of(path: &Path) -> Option<FileKind> {
    file_kind(path.file_name()?.to_str()?)
}

fn read_whole(fs: &dyn Fs, path: &Path) -> Result<Bytes, Error> {
    let file = fs.open_read(path).map_err(|e| Error::io("open", path, e))?;
    let read = file.len().and_then(|len| read_exact_at(file.as_ref(), len as usize, 0));
    read.map(Bytes::from).map_err(|e| Error::io("read", path, e))
}

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Put => "put",
        Kind::Merge => "merge",
        Kind::Remove => "remove",
    }
}

fn log_entry(op: &LoggedOp) -> Entry {
    let (raw_len, stored) = match &op.body {
        LoggedBody::Whole(body) => (body.raw_len, &body.stored),
        LoggedBody::Delta(delta) => (delta.raw_len, &delta.instructions),
    };
    Entry {
        key: op.key.to_vec(),
        kind: kind_name(op.kind),
        head: op.head.to_vec(),
        body_bytes: u64::from(raw_len),
        stored_bytes: stored.len() as u64,
        body_offset: None,
        value_file: None,
    }
}

fn entry(key: &[u8], fragment: &Fragment) -> Entry {
    let kind = kind_name(fragment.kind);
    let (body_bytes, stored_bytes, body_offset) = match &fragment.value {
        Value::Held(body) => (u64::from(body.raw_len), body.stored.len() as u64, None),
        Value::At(_, frame) => (u64::from(frame.raw_len), u64::from(frame.len), Some(frame.offset)),
    };
    let value_file = match &fragment.value {
        Value::At(table, frame) if frame.file != 0 => Some(table.file_of(frame).number),
        _ => None,
    };
    Entry {
        key: key.to_vec(),
        kind,
        head: fragment.head.to_vec(),
        body_bytes,
        stored_bytes,
        body_offset,
        value_file,
    }
}

/// Lists the files of a database directory.
pub fn files(fs: &dyn Fs, dir: &Path) -> Result<Vec<FileEntry>, Error> {
    let list = fs.list(dir).map_err(|e| Error::io("list", dir, e))?;
    let describe = |name: String| {
        let path = dir.join(&name);
        let bytes =
            fs.open_read(&path).and_then(|file| file.len()).map_err(|e| Error::io("measure", &path, e))?;
        let kind = file_kind(&name);
        let number = kind.as_ref().map_or(0, FileKind::number);
        let kind = match kind {
            Some(FileKind::Log(_)) => "log",
            Some(FileKind::LogTemporary(_)) => "unfinished log",
            Some(FileKind::Table(_)) => "table",
            Some(FileKind::Values(_)) => "values",
            Some(FileKind::Manifest(_)) => "manifest",
            Some(FileKind::Current) => "pointer",
            None => "other",
        };
        Ok(FileEntry { name, kind, number, bytes })
    };
    list.into_iter().map(describe).collect()
}

/// Inspects a write-ahead log. If it is in a database's directory, a missing or damaged other log is reported too.
pub fn log(fs: &dyn Fs, path: &Path) -> Result<LogReport, Error> {
    let mut report = log_file(fs, path)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    add_damage_of_logs(fs, dir, &mut report.damage)?;
    Ok(report)
}

/// Adds the damage for which an open would refuse a directory's logs, unless that file's damage is `known`.
fn add_damage_of_logs(fs: &dyn Fs, dir: &Path, known: &mut Vec<Damage>) -> Result<(), Error> {
    let list = || fs.list(dir).map_err(|e| Error::io("list", dir, e));
    let names = list()?;
    match verify_logs(fs, dir, &names) {
        Ok(()) => {}
        // A running database has created or deleted files meanwhile.
        Err(_) if list()? != names => {}
        Err(Error::Corruption { file, offset, what, .. }) => {
            if known.iter().all(|damage| damage.file.file_name() != file.file_name()) {
                known.push(damage(&file, offset, what));
            }
        }
        Err(other) => return Err(other),
    }
    Ok(())
}

fn log_file(fs: &dyn Fs, path: &Path) -> Result<LogReport, Error> {
    let bytes = read_whole(fs, path)?;
    let mut report = LogReport::default();
    let header = match LogHeader::decode(&bytes) {
        Ok(header) => header,
        Err(HeaderDamage::Version(found)) => {
            return Err(Error::UnsupportedVersion { file: path.to_owned(), found, supported: LOG_VERSION });
        }
        Err(HeaderDamage::Unreadable) => {
            // The header holds the salt of all checksums, so no frame can be verified without it.
            report.damage.push(damage(path, 0, "the header is damaged or was never written"));
            return Ok(report);
        }
    };
    report.number = header.number;
    report.restart = header.restart;
    report.previous = header.previous;
    report.previous_len = header.previous_len;
    let mut offset = HEADER_BYTES;
    let mut deltas = DeltaDecoder::default();
    loop {
        if let Some(frame) = frame_at(&bytes, &header, offset) {
            offset += frame.header.frame_len();
            match frame.writes(path) {
                Ok(writes) => {
                    report.frames.push(FrameReport {
                        offset: frame.offset,
                        bytes: frame.header.frame_len(),
                        sequence_first: frame.header.sequence_first,
                        durable_below: frame.header.durable_below,
                        writes: writes.iter().map(|ops| ops.iter().map(log_entry).collect()).collect(),
                    });
                    for op in writes.into_iter().flatten() {
                        if let Err(error) = deltas.decode(op, path, frame.offset) {
                            report.damage.push(damage_of(path, &error));
                        }
                    }
                }
                Err(error) => report.damage.push(damage_of(path, &error)),
            }
            continue;
        }
        let next =
            later_headers(&bytes, &header, offset).find(|(at, _)| frame_at(&bytes, &header, *at).is_some());
        let Some((next, _)) = next else {
            // A crash can leave a new log with only its header.
            let truncation =
                check_length(&bytes, &header, path, offset).err().filter(|_| offset > HEADER_BYTES);
            report.damage.extend(truncation.map(|error| damage_of(path, &error)));
            return Ok(report);
        };
        report.damage.push(damage(path, offset, format!("no valid frame before offset {next}")));
        offset = next;
    }
}

/// Inspects a manifest.
pub fn manifest(fs: &dyn Fs, path: &Path) -> Result<ManifestReport, Error> {
    let bytes = read_whole(fs, path)?;
    let number = kind_of(path).map_or(0, |kind| kind.number());
    let mut report = ManifestReport::default();
    match manifest::check_header(&bytes, number, path) {
        Err(error @ Error::UnsupportedVersion { .. }) => return Err(error),
        Err(error) => report.damage.push(damage_of(path, &error)),
        Ok(()) => {}
    }
    let mut levels = crate::levels::Levels::default();
    let mut offset = manifest::HEADER_BYTES;
    while offset < bytes.len() as u64 {
        let Some((payload, next)) = manifest::frame_at(&bytes, number, offset) else {
            report.damage.push(damage(path, offset, "corrupt edit or torn tail"));
            match manifest::later_frame(&bytes, number, offset) {
                Some(later) => offset = later,
                None => break,
            }
            continue;
        };
        match edit::decode(&payload) {
            Some(mut changes) => {
                if let Err(what) = levels.apply(&changes) {
                    report.damage.push(damage(path, offset, what));
                }
                // Leave out the padding.
                while matches!(changes.last(), Some(Change::HashSeed(_))) {
                    changes.pop();
                }
                report
                    .edits
                    .push(EditReport { offset, changes: changes.iter().map(describe_change).collect() });
            }
            None => return Err(Error::unknown_format(path, offset, "the edit")),
        }
        offset = next;
    }
    let mut tables: Vec<&TableMeta> = levels.tables.values().collect();
    tables.sort_by_key(|meta| std::cmp::Reverse(meta.properties.sequence_last));
    let digest = |meta: &TableMeta| blake3::Hash::from_bytes(meta.digest).to_hex().to_string();
    report.tables = tables.into_iter().map(|meta| (meta.number, digest(meta))).collect();
    report.log_floor = levels.log_floor;
    Ok(report)
}

fn describe_change(change: &Change) -> String {
    match change {
        Change::HashSeed(seed) => format!("hash seed {seed:#018x}"),
        Change::AddTable(meta) => format!(
            "add table {}: {} bytes, {} keys, sequences {} to {}",
            meta.number,
            meta.file_bytes,
            meta.properties.keys,
            meta.properties.sequence_first,
            meta.properties.sequence_last
        ),
        Change::RemoveTable(number) => format!("remove table {number}"),
        Change::LogFloor(number) => format!("logs from {number} on are needed"),
        Change::Excise { table, keys } => {
            let (from, to) = (keys.from.escape_ascii(), keys.to.escape_ascii());
            format!("keys of table {table} from {from} to {to} are excised")
        }
        Change::RemoveKeys { table, keys } => {
            let (from, to) = (keys.from.escape_ascii(), keys.to.escape_ascii());
            format!("keys of table {table} from {from} to {to} are removed")
        }
        Change::SequenceFlushed(sequence) => format!("in tables up to sequence {sequence}"),
    }
}

/// Searches every log and table of a directory for a key.
pub fn key(fs: &(impl Fs + Clone + 'static), dir: &Path, key: &[u8]) -> Result<KeyReport, Error> {
    let mut report = KeyReport::default();
    for file in files(fs, dir)? {
        let path = dir.join(&file.name);
        match file.kind {
            "log" => {
                let log = log_file(fs, &path)?;
                report.damage.extend(log.damage);
                for frame in log.frames {
                    for (sequence, ops) in (frame.sequence_first..).zip(frame.writes) {
                        let hits = ops.into_iter().filter(|entry| entry.key == key);
                        report.occurrences.extend(hits.map(|entry| Occurrence {
                            file: path.clone(),
                            sequence,
                            entry,
                        }));
                    }
                }
            }
            "table" => {
                let table = table(fs, &path, true)?;
                report.damage.extend(table.damage);
                let sequence = table.sequence_last;
                let hits = table.entries.into_iter().filter(|entry| entry.key == key);
                report.occurrences.extend(hits.map(|entry| Occurrence {
                    file: path.clone(),
                    sequence,
                    entry,
                }));
            }
            _ => {}
        }
    }
    add_damage_of_logs(fs, dir, &mut report.damage)?;
    Ok(report)
}

/// Returns the manifest that `CURRENT` names, or `None` if the directory holds no database.
pub fn current_manifest(fs: &dyn Fs, dir: &Path) -> Result<Option<PathBuf>, Error> {
    Ok(manifest::current(fs, dir)?.map(|number| dir.join(names::manifest_name(number))))
}
