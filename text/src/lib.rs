//! The reader for Merganser's own text files: configuration, access and invitation tokens, certificates,
//! contexts, batches and manifests.
//!
//! It accepts what common editors write: UTF-8 or UTF-16, with or without a byte order mark, with LF or CRLF
//! line endings. Anything else is rejected with the cause and the line number. [`read`] and [`decode`] handle
//! a whole text, and [`Lines`] handles a stream.
//!
//! Values, operations and plugin configuration are bytes and never pass through this reader. When a plugin
//! rejects them, [`encoding_note`] names the likely cause.

mod encoding;
mod lines;

pub use lines::{Line, Lines};

use encoding::Encoding;
use std::{
    fmt,
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The byte order mark.
pub const MARK: char = '\u{feff}';

/// A size limit that suits a configuration file, an access token or a bundle of certificates.
pub const SMALL_FILE_BYTES_MAX: u64 = 4 << 20;

/// Why bytes cannot be read as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotText {
    cause: Cause,
    /// The line number, or `None` if the caller already knows it.
    line: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    InvalidUtf8(u8),
    InvalidUtf16,
    Nul,
    LineTooLong(usize),
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        match self.cause {
            Cause::InvalidUtf8(byte) => write!(f, "byte 0x{byte:02X} is not UTF-8")?,
            Cause::InvalidUtf16 => f.write_str("the text begins as UTF-16 but is not valid UTF-16")?,
            Cause::Nul => {
                f.write_str("it has NUL bytes, like binary data, UTF-32, or UTF-16 appended to UTF-8")?
            }
            Cause::LineTooLong(limit) => return write!(f, "the line is longer than {limit} bytes"),
        }
        f.write_str("; save the text as UTF-8")
    }
}

impl std::error::Error for NotText {}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file of at most `bytes_max` bytes and [`decode`]s it. Errors do not name the path.
pub fn read(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<String> {
    Ok(decode(&read_bytes(path, bytes_max)?)?)
}

/// Reads a file of at most `bytes_max` bytes without decoding it. The limit also holds for pipes and devices.
pub fn read_bytes(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let problem = format!("the file is larger than {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    Ok(bytes)
}

/// Reads a file of PEM certificates or keys. Text between the blocks may be in any encoding, because PEM parsers skip it.
pub fn read_pem(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    Ok(decode_pem(&read_bytes(path, SMALL_FILE_BYTES_MAX)?))
}

/// Like [`read_pem`], for bytes in memory. Lines that are not text are skipped.
pub fn decode_pem(bytes: &[u8]) -> Vec<u8> {
    let lines = Lines::new(bytes, usize::MAX).flatten().filter_map(|line| line.text.ok());
    lines.flat_map(|text| format!("{}\n", text.trim()).into_bytes()).collect()
}

/// Returns the text without byte order marks and with LF line ends. Blank lines stay, and so does the lack of a last newline.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let mut lines = Lines::new(bytes, usize::MAX);
    let mut text = String::with_capacity(bytes.len());
    // Reading from a slice cannot fail.
    while let Ok(Some(line)) = lines.next_or_blank() {
        text += &line.text.map_err(|error| NotText { line: Some(line.number), ..error })?;
        text.extend(line.has_newline.then_some('\n'));
    }
    Ok(text)
}

/// Describes an encoding that editors and shells apply unnoticed, for use in an error message about rejected
/// bytes.
pub fn encoding_note(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0xEF, 0xBB, 0xBF, ..] => Some("it begins with a byte order mark"),
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => Some("it is UTF-16"),
        _ if Encoding::of(bytes) != Encoding::Utf8 && decode(bytes).is_ok_and(|text| is_plain(&text)) => {
            Some("it is UTF-16")
        }
        _ => None,
    }
}

fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())
}

#[cfg(test)]
mod tests;
