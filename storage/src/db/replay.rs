//! WAL replay, and the creation of new logs.
//!
//! On open, the live logs are replayed into a memtable and copied into one new *restart log*, which
//! supersedes them. That log and its name are durable before the database serves any request.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Inner;
use super::ballast;
use super::commit::pack;
use super::recovery::Recovery;
use crate::error::Error;
use crate::fs::{self, File, Fs};
use crate::levels::Levels;
use crate::memtable::Memtable;
use crate::names::{self, FileKind};
use crate::options::Options;
use crate::record::Fold;
use crate::wal::deltas::DeltaDecoder;
use crate::wal::format::{HEADER_BYTES, HeaderDamage, LogHeader, VERSION, looks_like_frame};
use crate::wal::reader::{Frame, LogContents, check_length, read_frames};
use crate::wal::writer::{LogWriter, prepare_file};

/// Upper bound on the bytes that an open writes in addition to its log.
const SMALL_FILES_BYTES: u64 = 1 << 20;

/// A log file with a valid header.
pub(super) struct FoundLog {
    pub(super) path: PathBuf,
    pub(super) header: LogHeader,
    pub(super) bytes: Bytes,
}

/// The result of a replay.
pub(super) struct Replayed {
    pub(super) memtable: Memtable,
    pub(super) writer: LogWriter,
}

/// Reads the live logs, oldest first: the newest restart log, which supersedes all older logs, and those
/// after it. If there is no restart log, reads all logs from `floor` on.
///
/// A file without a valid header is skipped, because its rotation failed or the power was lost. Each header
/// names the previous log, and [`read_all`] checks the newest, so a missing log or a lost header is still detected.
pub(super) fn find_logs(
    fs: &dyn Fs,
    dir: &Path,
    files: &[FileKind],
    floor: u64,
) -> Result<Vec<FoundLog>, Error> {
    let mut numbers: Vec<u64> =
        files.iter().filter_map(|kind| if let FileKind::Log(n) = kind { Some(*n) } else { None }).collect();
    numbers.retain(|number| *number >= floor);
    numbers.sort_unstable_by_key(|number| std::cmp::Reverse(*number));
    let mut found: Vec<FoundLog> = Vec::new();
    for number in numbers {
        let path = names::log(dir, number);
        let bytes = read_whole(fs, &path)?;
        let Some(header) = started_header(&bytes, number, &path)? else { continue };
        let restart = header.restart;
        found.push(FoundLog { path, header, bytes });
        if restart {
            break;
        }
    }
    found.reverse();
    for pair in found.windows(2) {
        if pair[1].header.previous != pair[0].header.number {
            let what = format!("previous log {} is missing", pair[1].header.previous);
            return Err(Error::corruption(&pair[1].path, 0, what));
        }
    }
    Ok(found)
}

fn read_whole(fs: &dyn Fs, path: &Path) -> Result<Bytes, Error> {
    let read = || {
        let file = fs.open_read(path)?;
        fs::read_exact_at(file.as_ref(), file.len()? as usize, 0)
    };
    read().map(Bytes::from).map_err(|error| Error::io("read", path, error))
}

/// Returns the log's header, or `None` if the log was still being created or recycled at the crash.
fn started_header(bytes: &Bytes, number: u64, path: &Path) -> Result<Option<LogHeader>, Error> {
    match LogHeader::decode(bytes) {
        Ok(header) if header.number == number => Ok(Some(header)),
        Err(HeaderDamage::Version(found)) => {
            Err(Error::UnsupportedVersion { file: path.to_owned(), found, supported: VERSION })
        }
        Ok(_) | Err(HeaderDamage::Unreadable) => {
            // A header is durable before the first frame is written, so a frame proves damage.
            let frames = bytes.get(HEADER_BYTES as usize..).unwrap_or_default();
            if frames.chunks(8).any(|here| looks_like_frame(here, number)) {
                return Err(Error::corruption(path, 0, "corrupt log header"));
            }
            Ok(None)
        }
    }
}

/// The parameters of a replay.
pub(super) struct Replay<'a> {
    pub(super) fs: &'a dyn Fs,
    pub(super) dir: &'a Path,
    pub(super) options: &'a Options,
    pub(super) fold: &'a dyn Fold,
    pub(super) levels: &'a Levels,
    /// The new log's number.
    pub(super) log_number: u64,
    /// The number of an obsolete log to recycle, because overwriting a file is cheaper to sync than filling a
    /// new one.
    pub(super) spare: Option<u64>,
}

impl Replay<'_> {
    /// Replays the logs into a memtable, and copies their valid frames into a new log that supersedes them.
    /// The new log is synced before it gets its final name.
    ///
    /// A failed replay does not increase disk usage.
    pub(super) fn run(
        &self,
        contents: Vec<(FoundLog, LogContents)>,
        recovery: &mut Recovery,
    ) -> Result<Replayed, Error> {
        let frames = contents.iter().flat_map(|(_, read)| &read.frames);
        let durable_len =
            LogWriter::padded_len(HEADER_BYTES + frames.map(|f| f.header.frame_len()).sum::<u64>());
        let copy = |spare, recovery: &mut Recovery| {
            self.copy(&contents, durable_len, spare, recovery).inspect_err(|_| {
                // The file does not exist if it was never created or has already been renamed.
                let _ = self.fs.unlink(&names::log_temporary(self.dir, self.log_number));
            })
        };
        let before = recovery.clone();
        match copy(self.spare, recovery) {
            Err(Error::NoSpace { file, .. }) if ballast::release(self.fs, self.dir)? => {
                tracing::warn!(file = %file.display(), "disk full: ballast released to open the database");
                *recovery = before;
                copy(None, recovery).inspect_err(|_| {
                    // Restore the reserved space to what it was before this open.
                    let _ = ballast::create(self.fs, self.dir, self.options.ballast_bytes);
                })
            }
            other => other,
        }
        .map_err(|error| match error {
            Error::NoSpace { file, .. } => {
                let available = self.fs.available_bytes(self.dir).unwrap_or(0);
                let needed_bytes = Some((durable_len + SMALL_FILES_BYTES).saturating_sub(available));
                Error::NoSpace { file, needed_bytes }
            }
            other => other,
        })
    }

    fn copy(
        &self,
        contents: &[(FoundLog, LogContents)],
        durable_len: u64,
        spare: Option<u64>,
        recovery: &mut Recovery,
    ) -> Result<Replayed, Error> {
        let (dir, number) = (self.dir, self.log_number);
        let (temporary, path) = (names::log_temporary(dir, number), names::log(dir, number));
        let file = match spare.map(|spare| names::log(dir, spare)) {
            Some(spare) => {
                self.fs.rename(&spare, &temporary).map_err(|e| Error::io("rename", &spare, e))?;
                self.fs.open(&temporary).map_err(|e| Error::io("open", &temporary, e))?
            }
            None => self.fs.create(&temporary).map_err(|e| Error::io("create", &temporary, e))?,
        };
        match file.allocate(self.options.log_file_bytes.max(durable_len)) {
            // A full disk may still have space for the bytes that are actually written.
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {}
            allocated => allocated.map_err(|e| Error::io("allocate", &temporary, e))?,
        }
        let header = LogHeader {
            number,
            salt: log_salt(number, self.levels.hash_seed),
            restart: true,
            previous: contents.last().map_or(0, |(log, _)| log.header.number),
            previous_len: contents.last().map_or(0, |(_, read)| read.end),
            durable_len,
            file_len: prepare_file(file.as_ref(), &temporary, durable_len)?,
        };
        let memtable = Memtable::new(number, self.levels.sequence_flushed + 1);
        let mut writer = LogWriter::unsynced(file, &path, &header, memtable.sequence_first)?;
        for (log, read) in contents {
            // The copied deltas keep their bases, because a key's first body in each log is whole.
            let mut deltas = DeltaDecoder::default();
            for frame in &read.frames {
                if frame.header.sequence_first < writer.sequence_next() {
                    return Err(Error::corruption(
                        &log.path,
                        frame.offset,
                        "frame sequence number goes backwards",
                    ));
                }
                writer.copy(frame)?;
                self.apply(frame, &log.path, &mut deltas, &memtable, recovery)?;
            }
        }
        writer.pad()?;
        assert_eq!(writer.written(), durable_len, "frames keep their length when copied");
        writer.sync().map_err(|error| Error::Poisoned { cause: error.to_string() })?;
        self.fs.rename(&temporary, &path).map_err(|e| Error::io("rename", &temporary, e))?;
        self.fs.sync_dir(dir).map_err(|e| Error::failed_sync(dir, e))?;
        Ok(Replayed { memtable, writer })
    }

    fn apply(
        &self,
        frame: &Frame,
        path: &Path,
        deltas: &mut DeltaDecoder,
        memtable: &Memtable,
        recovery: &mut Recovery,
    ) -> Result<(), Error> {
        let writes = frame.writes(path)?;
        let ops = writes.iter().map(Vec::len).sum::<usize>();
        recovery.replayed_writes += writes.len() as u64;
        recovery.replayed_records += ops as u64;
        memtable.charge(frame.payload.len());
        for op in writes.into_iter().flatten() {
            let (key, fragment) = deltas.decode(op, path, frame.offset)?;
            memtable.insert(key, fragment, self.fold, &mut |body| pack(self.options, body));
        }
        Ok(())
    }
}

/// Reads the frames of all logs, without their padding. A log that has a successor must be intact up to the length that the
/// successor recorded.
pub(super) fn read_all(
    dir: &Path,
    logs: Vec<FoundLog>,
    recovery: &mut Recovery,
) -> Result<Vec<(FoundLog, LogContents)>, Error> {
    let sealed_lens: Vec<Option<u64>> =
        (0..logs.len()).map(|at| logs.get(at + 1).map(|next| next.header.previous_len)).collect();
    let mut contents = Vec::new();
    for (log, sealed_len) in logs.into_iter().zip(sealed_lens) {
        let mut read = read_frames(&log.bytes, &log.header, &log.path, sealed_len)?;
        read.frames.iter_mut().try_for_each(|frame| frame.remove_padding(&log.path))?;
        read.frames.retain(|frame| frame.header.writes > 0);
        recovery.logs_replayed += 1;
        recovery.replayed_bytes += read.end - HEADER_BYTES;
        recovery.dropped_tail_bytes += read.dropped_tail_bytes;
        contents.push((log, read));
    }
    check_newest(dir, &contents)?;
    Ok(contents)
}

/// Checks that the newest log that was found is the newest that was used, and that its file is whole.
fn check_newest(dir: &Path, logs: &[(FoundLog, LogContents)]) -> Result<(), Error> {
    let Some(((newest, read), older)) = logs.split_last() else { return Ok(()) };
    if let Some(next) = read.next {
        let what =
            format!("log is missing or uninitialized, but log {} continues in it", newest.header.number);
        return Err(Error::corruption(&names::log(dir, next), 0, what));
    }
    // Until a log is linked, its length may not be durable, and it has no writes.
    let is_used = older.last().is_none_or(|(_, previous)| previous.next.is_some());
    if is_used { check_length(&newest.bytes, &newest.header, &newest.path, read.end) } else { Ok(()) }
}

/// Returns the checksum salt of a log. It distinguishes this log's frames from those of other logs, even
/// inside values that contain a copy of a log.
fn log_salt(number: u64, hash_seed: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), hash_seed)
}

impl Inner {
    /// Creates the next log after a synced one. Its header and name are durable before the previous log links to
    /// it, and that link is durable before any frame is written.
    ///
    /// Running out of space deletes the file and is an ordinary error. Any other failure from the header on
    /// poisons the database, because the half-created log could record a length of its predecessor that soon
    /// becomes outdated.
    pub(super) fn start_log(&self, previous: &mut LogWriter) -> Result<LogWriter, Error> {
        let number = self.files.new_number();
        let path = names::log(&self.dir, number);
        let file = self.log_file(&path)?;
        let file_len = prepare_file(file.as_ref(), &path, HEADER_BYTES);
        let header = LogHeader {
            number,
            salt: log_salt(number, self.hash_seed),
            restart: false,
            previous: previous.number(),
            previous_len: previous.written(),
            durable_len: HEADER_BYTES,
            file_len: file_len.inspect_err(|_| self.files.discard(&path))?,
        };
        let abandon = |error| match error {
            // Even a partial write can leave a valid header, since most of it is padding. If a crash brought the
            // file back, recovery would cut off the previous log at its current length.
            Error::NoSpace { .. } => match self.fs.unlink(&path).and_then(|()| self.fs.sync_dir(&self.dir)) {
                Ok(()) => error,
                Err(cause) => self.poison(&Error::io("remove", &path, cause)),
            },
            other => self.poison(&other),
        };
        let mut started =
            LogWriter::unsynced(file, &path, &header, previous.sequence_next()).map_err(abandon)?;
        started.sync().map_err(|error| self.poison(&error))?;
        self.fs.sync_dir(&self.dir).map_err(|e| self.poison(&Error::failed_sync(&self.dir, e)))?;
        previous.link(number).map_err(abandon)?;
        previous.sync().map_err(|error| self.poison(&error))?;
        Ok(started)
    }

    /// Returns a file for a new log: a recycled file under a new name, or a newly preallocated one.
    fn log_file(&self, path: &Path) -> Result<Arc<dyn File>, Error> {
        let spare = self.recycled_logs.lock().pop();
        if let Some(spare) = spare {
            // Open before renaming, so that a file that cannot be opened keeps its name and can be recycled
            // later. Its old header and frames carry another log number, so recovery ignores them.
            let opened = self.fs.open(&spare).and_then(|file| self.fs.rename(&spare, path).map(|()| file));
            match opened {
                Ok(file) => return Ok(file),
                Err(error) => {
                    tracing::warn!(file = %spare.display(), %error, "failed to recycle a WAL file");
                    self.recycled_logs.lock().push(spare);
                }
            }
        }
        let file = self.fs.create(path).map_err(|e| Error::io("create", path, e))?;
        // On a full disk, skip preallocation and let the log grow as it is written.
        if self.is_full() {
            return Ok(file);
        }
        match file.allocate(self.options.log_file_bytes).map_err(|e| Error::io("allocate", path, e)) {
            Err(Error::NoSpace { .. }) if self.release_ballast() => Ok(file),
            Err(error) => {
                // If the deletion fails, the file has no header, so the next open ignores and deletes it.
                self.files.discard(path);
                Err(error)
            }
            Ok(()) => Ok(file),
        }
    }
}
