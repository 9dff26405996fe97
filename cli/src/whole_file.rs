//! Replaces files atomically: a reader sees the old contents or the new, never a part.
//!
//! The new file is synced before it is renamed into place. Its directory is neither created nor synced. The
//! new file has a fixed name, which `tempfile` would not give it, so that repeated crashes leave only one behind.

use anyhow::{Context as _, Result};
use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadableBy {
    /// Only the file's owner, because it holds a private key or a secret.
    Owner,
    All,
}

pub(crate) fn replace(file: &Path, bytes: &[u8], readers: ReadableBy) -> Result<()> {
    let mut next = file.as_os_str().to_owned();
    next.push(".next");
    let mode = match readers {
        ReadableBy::Owner => 0o600,
        ReadableBy::All => 0o644,
    };
    let write = || -> std::io::Result<()> {
        let options = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).clone();
        let mut written = options.open(&next)?;
        written.write_all(bytes)?;
        written.sync_all()?;
        fs::rename(&next, file)
    };
    write().with_context(|| format!("failed to write {}", file.display()))
}
