//! The engine's error type, whose variants correspond to what the caller should do next.
//!
//! It is cloneable, because a group commit reports one failure to many waiters. A missing key is a normal
//! result and not an error. The engine never retries after corruption or a failed sync.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::Errno;

use crate::key_span::KeySpan;

/// An error of the storage engine.
///
/// Unless a variant says otherwise, no state was changed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The database was closed; open it again.
    #[error("the storage engine is closed")]
    NotOpen,
    /// Another process (or another handle) has this directory open.
    #[error("{dir} is in use by another process")]
    Locked {
        /// The database directory.
        dir: PathBuf,
    },
    /// The operating system refused an operation. Reads may be tried again.
    #[error("failed to {op} {file}: {source}")]
    Io {
        /// The operation, such as `open`, `read`, `write` or `sync`.
        op: &'static str,
        /// The file or directory.
        file: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
        /// The keys that were being read, if known.
        keys: Option<Box<KeySpan>>,
    },
    /// The stored data is corrupt. Do not retry or treat the key as missing; read it from another replica.
    #[error("corruption in {file} at offset {offset}: {what}")]
    Corruption {
        /// The damaged file.
        file: PathBuf,
        /// The offset of the corruption in the file.
        offset: u64,
        /// A description of the corruption.
        what: String,
        /// The keys that are unreadable as a result, if known.
        keys: Option<Box<KeySpan>>,
    },
    /// An earlier sync or log write failed, so what is durable is unknown. Stop the process and recover.
    #[error("the storage engine stopped after a failure: {cause}")]
    Poisoned {
        /// The failure that poisoned it.
        cause: String,
    },
    /// The disk is full. Acknowledged writes are safe. Retry after freeing disk space.
    #[error("no space left for {file}{}", needed(*.needed_bytes))]
    NoSpace {
        /// The file that could not grow.
        file: PathBuf,
        /// How many more bytes must be freed, if known.
        needed_bytes: Option<u64>,
    },
    /// The write queue exceeds [`Options::queue_bytes_max`](crate::Options), or a read found no free file
    /// descriptor. Back off and retry.
    #[error("too many bytes are waiting to be written, or too many files are open")]
    Overloaded,
    /// The file was written by a newer program.
    #[error("{file} has format version {found}; this program reads up to {supported}")]
    UnsupportedVersion {
        /// The file in question.
        file: PathBuf,
        /// Its version.
        found: u32,
        /// The newest version that this program supports.
        supported: u32,
    },
    /// Bytes that pass their checksum do not decode, so a program with another format wrote them. This is not damage.
    #[error("{path} holds data in an unknown format: {what}")]
    UnknownFormat {
        /// The file, or the directory.
        path: PathBuf,
        /// What could not be read.
        what: String,
    },
    /// A key, head, body or write exceeds the limits of the file formats. This is a bug in the caller.
    #[error("{what} of {len} bytes is larger than {max}")]
    TooLarge {
        /// The part that is too large.
        what: &'static str,
        /// Its length.
        len: u64,
        /// The maximum length.
        max: u64,
    },
    /// The caller's [`Fold`](crate::Fold) failed on a key's fragments. They are all kept, and
    /// [`Db::get_fragments`](crate::Db::get_fragments) returns them.
    #[error("the fragments of a key could not be folded: {cause}")]
    Fold {
        /// The key.
        key: bytes::Bytes,
        /// The caller's reason.
        cause: String,
    },
}

fn needed(bytes: Option<u64>) -> String {
    let mb = |bytes: u64| bytes.div_ceil(1 << 20);
    bytes.map_or_else(String::new, |bytes| format!("; {} MB more must be free on its file system", mb(bytes)))
}

impl Error {
    /// Returns the keys that this error makes unreadable; other keys are unaffected. Returns `None` if the
    /// keys are unknown or the error affects the whole database.
    pub fn unreadable_keys(&self) -> Option<KeySpan> {
        match self {
            Error::Corruption { keys, .. } | Error::Io { keys, .. } => keys.as_deref().cloned(),
            Error::Fold { key, .. } => Some(KeySpan::of_key(key)),
            _ => None,
        }
    }

    /// Returns whether the stored bytes are wrong or unreadable. A file that fails to open is damaged only
    /// if the device or the file system says so, and not if, for example, its permissions are wrong.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Error::Corruption { .. } | Error::Io { op: "read", .. } => true,
            Error::Io { source, .. } => match Errno::from_io_error(source) {
                Some(Errno::IO | Errno::BADMSG) => true,
                #[cfg(target_os = "linux")]
                Some(Errno::UCLEAN) => true,
                _ => false,
            },
            _ => false,
        }
    }

    /// Sets the keys that this error makes unreadable.
    pub(crate) fn with_keys(mut self, span: KeySpan) -> Error {
        if let Error::Corruption { keys, .. } | Error::Io { keys, .. } = &mut self {
            *keys = Some(Box::new(span));
        }
        self
    }

    /// Wraps an I/O error. A full disk becomes `NoSpace`.
    pub(crate) fn io(op: &'static str, file: &Path, source: io::Error) -> Error {
        // Treat a file size limit (`ulimit -f`) like a full disk.
        let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded, io::ErrorKind::FileTooLarge];
        if full.contains(&source.kind()) {
            return Error::NoSpace { file: file.to_owned(), needed_bytes: None };
        }
        Error::Io { op, file: file.to_owned(), source: Arc::new(source), keys: None }
    }

    /// Returns the error for a failed sync, after which it is unknown what is durable.
    pub(crate) fn failed_sync(file: &Path, source: io::Error) -> Error {
        Error::Poisoned { cause: format!("failed to sync {}: {source}", file.display()) }
    }

    /// Returns the error for a failed write whose effect must be known. Like a failed sync, it poisons the
    /// database.
    pub(crate) fn failed_write(file: &Path, source: &io::Error) -> Error {
        Error::Poisoned { cause: format!("failed to write {}: {source}", file.display()) }
    }

    /// Returns the error for data that passes its checksum but does not decode.
    pub(crate) fn unknown_format(file: &Path, offset: u64, what: &str) -> Error {
        Error::UnknownFormat { path: file.to_owned(), what: format!("{what} at offset {offset}") }
    }

    /// Returns the error for corruption at `offset` of `file`.
    pub(crate) fn corruption(file: &Path, offset: u64, what: impl Into<String>) -> Error {
        Error::Corruption { file: file.to_owned(), offset, what: what.into(), keys: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_open_is_damage_only_if_the_disk_is_at_fault() {
        let is_damage = |errno: Errno| Error::io("open", Path::new("1.val"), errno.into()).is_damage();
        assert_eq!(
            [Errno::IO, Errno::BADMSG, Errno::ACCESS, Errno::NOMEM].map(is_damage),
            [true, true, false, false]
        );
    }
}
