//! Opens an input as text, and names the cause if it is something else.
//!
//! UTF-8 is checked record by record, so that a bad byte fails one record and the message can name its line.

use super::{bad_input, bad_record};
use crate::import_export::source::{Source, peek};
use anyhow::Result;
use encoding_rs::Encoding;
use merganser_server::text;
use std::io::Read as _;

pub(super) const MARK: &[u8] = "\u{feff}".as_bytes();
pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// The first bytes of files that are not text, with what they are and what to do.
const NOT_TEXT: [(&[u8], &str, &str); 5] = [
    (b"PK\x03\x04", "a ZIP archive or a spreadsheet", "unpack it, or save the sheet as CSV"),
    (b"\xd0\xcf\x11\xe0", "a spreadsheet", "save the sheet as CSV"),
    (
        b"\x28\xb5\x2f\xfd",
        "compressed with zstd",
        "pipe the output of `zstd -dc FILE` into the command, with - as its path",
    ),
    (
        b"\xfd7zX",
        "compressed with xz",
        "pipe the output of `xz -dc FILE` into the command, with - as its path",
    ),
    (
        b"BZh9",
        "compressed with bzip2",
        "pipe the output of `bzip2 -dc FILE` into the command, with - as its path",
    ),
];

/// Parses the name of an encoding: a label of the Encoding Standard, or one of two other common names.
pub(super) fn encoding(name: &str) -> Result<&'static Encoding, String> {
    let label = match name.to_lowercase().as_str() {
        "latin-1" => "latin1",
        "cp932" => "shift_jis",
        _ => name,
    };
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        format!(
            "must be a name such as windows-1252, latin-1, macintosh, gbk, shift_jis or utf-16le; for another \
             encoding, pipe the output of `iconv -f {name} -t utf-8 FILE` into the command, with - as its path"
        )
    })
}

/// Returns the text without its byte order mark, and its first byte that is not white space.
pub(super) fn open(mut source: Source, named: Option<&'static Encoding>) -> Result<(Source, u8)> {
    let start = peek(&mut source, &|start| start.len() >= 4)?;
    if let Some((_, what, hint)) = NOT_TEXT.iter().find(|(magic, ..)| start.starts_with(magic)) {
        return Err(bad_input(format!("the input is {what}"), *hint));
    }
    let mut source: Source = Box::new(text::stream(source, named)?);
    let start = peek(&mut source, &|start| {
        start.len() >= BUFFER_BYTES || without_marks(start).trim_ascii().len() >= MARK.len()
    })?;
    let text = without_marks(&start);
    if text.iter().take(MARK.len()).any(|byte| *byte == 0) {
        return Err(bad_input(text::HAS_NUL, "for UTF-16, you can also add --encoding utf-16le or utf-16be"));
    }
    source.read_exact(&mut vec![0; start.len() - text.len()])?;
    match text.trim_ascii().first() {
        None if start.len() < BUFFER_BYTES => {
            Err(bad_input("the input is empty", "check the command that wrote it"))
        }
        first => Ok((source, first.copied().unwrap_or(b' '))),
    }
}

fn without_marks(mut bytes: &[u8]) -> &[u8] {
    while let Some(rest) = bytes.strip_prefix(MARK) {
        bytes = rest;
    }
    bytes
}

/// Checks that a part of the input is UTF-8.
pub(super) fn utf8(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|error| {
        bad_record(
            format!("byte 0x{:02X} is not UTF-8", bytes[error.valid_up_to()]),
            "name the file's encoding, such as --encoding windows-1252, or save it as UTF-8",
        )
    })
}
