//! Replaces a file atomically, and names it in an error.

use anyhow::{Context as _, Result};
use merganser_server::whole_file;
use std::path::Path;

pub(crate) use whole_file::ReadableBy;

pub(crate) fn replace(file: &Path, bytes: &[u8], readers: ReadableBy) -> Result<()> {
    whole_file::replace(file, bytes, readers).with_context(|| format!("failed to write {}", file.display()))
}
