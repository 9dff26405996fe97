//! Reads access tokens and PEM as editors save them: in UTF-8, or in UTF-16 with a byte order mark.
//!
//! Both are ASCII, so their parsers refuse any other character, except in the comments between PEM blocks.

use encoding_rs_io::DecodeReaderBytes;
use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

pub(crate) const MARK: char = '\u{feff}';
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads a file and [`decode`]s it. Errors do not name the path.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
    }
    let text = decode(&bytes);
    if text.contains('\0') {
        return Err(io::Error::other(
            "it has NUL bytes, like UTF-16 without a byte order mark; save it as UTF-8",
        ));
    }
    Ok(text)
}

/// Returns the lines without marks and without the white space around them.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    // Reading from a slice cannot fail.
    let _ = DecodeReaderBytes::new(bytes).read_to_end(&mut text);
    String::from_utf8_lossy(&text)
        .lines()
        .flat_map(|line| [line.trim_start_matches(MARK).trim(), "\n"])
        .collect()
}
