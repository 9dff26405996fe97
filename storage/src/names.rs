//! The file names in a database directory.
//!
//! All files share one sequence of numbers, so no name is used twice.

use std::path::{Path, PathBuf};

pub(crate) const LOCK: &str = "LOCK";
pub(crate) const CURRENT: &str = "CURRENT";
pub(crate) const CURRENT_TEMPORARY: &str = "CURRENT.tmp";
const BALLAST: &str = "BALLAST";

/// A file's type and number, parsed from its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileKind {
    /// A write-ahead log.
    Log(u64),
    /// A log that was being written by an open that did not finish.
    LogTemporary(u64),
    /// A sorted table.
    Table(u64),
    /// A value file.
    Values(u64),
    /// A manifest.
    Manifest(u64),
    /// The `CURRENT` file, which names the manifest in use.
    Current,
}

impl FileKind {
    /// Returns the file number, or 0 for `CURRENT`.
    pub(crate) fn number(&self) -> u64 {
        match self {
            FileKind::Log(n)
            | FileKind::LogTemporary(n)
            | FileKind::Table(n)
            | FileKind::Values(n)
            | FileKind::Manifest(n) => *n,
            FileKind::Current => 0,
        }
    }
}

/// Parses a file name. Returns `None` for other files, which recovery must not touch.
pub(crate) fn file_kind(name: &str) -> Option<FileKind> {
    if name == CURRENT {
        return Some(FileKind::Current);
    }
    let number = |digits: &str| {
        let plain = digits.len() >= 8 && digits.bytes().all(|byte| byte.is_ascii_digit());
        plain.then(|| digits.parse().ok()).flatten()
    };
    let (stem, kind): (&str, fn(u64) -> FileKind) = if let Some(stem) = name.strip_suffix(".wal") {
        (stem, FileKind::Log)
    } else if let Some(stem) = name.strip_suffix(".wal.tmp") {
        (stem, FileKind::LogTemporary)
    } else if let Some(stem) = name.strip_suffix(".sst") {
        (stem, FileKind::Table)
    } else if let Some(stem) = name.strip_suffix(".val") {
        (stem, FileKind::Values)
    } else {
        (name.strip_prefix("MANIFEST-")?, FileKind::Manifest)
    };
    number(stem).map(kind)
}

/// Returns whether a file name belongs to a database. The lock file does not count, because it belongs to the
/// directory.
pub fn is_database_file(name: &str) -> bool {
    name == CURRENT_TEMPORARY || name == BALLAST || file_kind(name).is_some()
}

/// Returns the path of the file that reserves disk space. It is missing while the disk is full.
pub fn ballast(dir: &Path) -> PathBuf {
    dir.join(BALLAST)
}

pub(crate) fn log(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}.wal"))
}

pub(crate) fn log_temporary(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}.wal.tmp"))
}

pub(crate) fn table(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}.sst"))
}

pub(crate) fn values(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}.val"))
}

pub(crate) fn manifest_name(number: u64) -> String {
    format!("MANIFEST-{number:08}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_what_they_are() {
        for (name, expected) in [
            ("00000007.wal", Some(FileKind::Log(7))),
            ("123456789.sst", Some(FileKind::Table(123_456_789))),
            ("00000008.val", Some(FileKind::Values(8))),
            ("MANIFEST-00000002", Some(FileKind::Manifest(2))),
            ("00000007.wal.tmp", Some(FileKind::LogTemporary(7))),
            ("CURRENT", Some(FileKind::Current)),
            ("notes.wal", None),
            ("7.wal", None),
            ("+0000007.wal", None),
        ] {
            assert_eq!(file_kind(name), expected, "{name}");
            assert_eq!(is_database_file(name), expected.is_some(), "{name}");
        }
        assert!(is_database_file("CURRENT.tmp") && is_database_file("BALLAST"));
        assert!(!is_database_file("LOCK") && !is_database_file("lost+found"));
    }
}
