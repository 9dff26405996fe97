//! The files in which `watch` and `changes` keep their cursors: a header, and the cursor in hex.

use crate::{
    failure::Failure,
    whole_file::{self, ReadableBy},
};
use anyhow::Result;
use std::path::Path;

/// The headers differ, so that neither command overwrites the other's file.
const WATCH_HEADER: &str = "merganser-cursor 1:";
const FEED_HEADER: &str = "merganser-changes-cursor 1:";

/// The `--cursor-file` of a command. Without a path, it is always empty.
pub(crate) struct CursorFile<'a> {
    path: Option<&'a Path>,
    header: &'static str,
}

impl<'a> CursorFile<'a> {
    pub(crate) fn of_watch(path: Option<&'a Path>) -> CursorFile<'a> {
        CursorFile { path, header: WATCH_HEADER }
    }

    pub(crate) fn of_feed(path: Option<&'a Path>) -> CursorFile<'a> {
        CursorFile { path, header: FEED_HEADER }
    }

    /// Returns the saved cursor, which is empty if the file is missing or blank. Any other file is refused, because
    /// it would be overwritten.
    pub(crate) fn read(&self) -> Result<Vec<u8>, Failure> {
        let Some(path) = self.path.filter(|path| path.exists()) else { return Ok(Vec::new()) };
        let refused = |why: String| {
            Failure::new(
                "cursor_file",
                format!("cursor file {}: {why}", path.display()),
                "name a new file to start from the current state",
            )
        };
        if !path.is_file() {
            return Err(refused("it is not a regular file".into()));
        }
        let text = merganser_server::text::read(path, merganser_server::text::SMALL_FILE_BYTES_MAX)
            .map_err(|error| refused(error.to_string()))?;
        let digits = text.trim().strip_prefix(self.header).or(text.trim().is_empty().then_some(""));
        digits
            .and_then(|digits| hex::decode(digits.trim()).ok())
            .ok_or_else(|| refused("it does not hold a cursor of this command".into()))
    }

    /// Replaces the file atomically.
    pub(crate) fn save(&self, cursor: &[u8]) -> Result<()> {
        let Some(path) = self.path else { return Ok(()) };
        let text = format!("{} {}\n", self.header, hex::encode(cursor));
        whole_file::replace(path, text.as_bytes(), ReadableBy::All)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cursor_file_or_a_blank_one_is_accepted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, cursor) in [
            ("\u{feff}merganser-cursor 1: 00ff\r\n", Some(vec![0, 255])),
            ("merganser-cursor 1: \n", Some(Vec::new())),
            ("", Some(Vec::new())),
            ("merganser-cursor 1: 0", None),
            ("merganser-changes-cursor 1: 00ff", None),
            ("cafe", None),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(CursorFile::of_watch(Some(file.path())).read().ok(), cursor, "{text}");
        }
    }
}
