//! Converts the input to UTF-8.
//!
//! An input that seems to be UTF-8 passes unchecked, and each record is checked by itself, so that a bad byte
//! fails one record and the message can name its line.

use super::{bad_input, bad_record};
use crate::import_export::source::{Source, peek};
use anyhow::Result;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use std::io::{self, BufRead as _, BufReader, Read};

pub(super) const MARK: &[u8] = "\u{feff}".as_bytes();
pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// The first bytes of files that are not text, with what they are and what to do.
const NOT_TEXT: [(&[u8], &str, &str); 7] = [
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
    (b"\xff\xfe\0\0", "UTF-32", "save it as UTF-8"),
    (b"\0\0\xfe\xff", "UTF-32", "save it as UTF-8"),
];

/// Returns the text without its byte order mark, and its first byte that is not white space.
pub(super) fn decode(mut source: Source, named: Option<&'static Encoding>) -> Result<(Source, u8)> {
    let start = peek(&mut source, &|start| start.len() >= 4)?;
    if let Some((_, what, hint)) = NOT_TEXT.iter().find(|(magic, ..)| start.starts_with(magic)) {
        return Err(bad_input(format!("the input is {what}"), *hint));
    }
    let encoding = match (Encoding::for_bom(&start), named, start.as_slice()) {
        (Some((encoding, _)), ..) | (None, Some(encoding), _) => encoding,
        (None, None, [1..=0x7f, 0, ..]) => UTF_16LE,
        (None, None, [0, 1..=0x7f, ..]) => UTF_16BE,
        _ => UTF_8,
    };
    if encoding != UTF_8 {
        let decoder = encoding.new_decoder_without_bom_handling();
        let decoded = Decoded { source: BufReader::new(source), decoder, state: State::Reading };
        source = Box::new(BufReader::with_capacity(BUFFER_BYTES, decoded));
    }
    let start = peek(&mut source, &|start| {
        start.len() >= BUFFER_BYTES || without_marks(start).trim_ascii().len() >= MARK.len()
    })?;
    let text = without_marks(&start);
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

/// Counts lines that end with LF, CRLF or CR.
pub(super) struct LineCounter {
    /// The line of the next byte.
    pub(super) line: u64,
    is_after_cr: bool,
}

impl LineCounter {
    pub(super) fn new() -> LineCounter {
        LineCounter { line: 1, is_after_cr: false }
    }

    pub(super) fn pass(&mut self, bytes: &[u8]) {
        // Most of the bytes are far from a line end, and `contains` is faster than the loop.
        let (body, end) = bytes.split_at(bytes.len().saturating_sub(1));
        let has_lines = body.contains(&b'\n') || body.contains(&b'\r');
        self.is_after_cr &= has_lines || body.is_empty();
        for &byte in if has_lines { bytes } else { end } {
            self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.is_after_cr));
            self.is_after_cr = byte == b'\r';
        }
    }
}

/// Decodes a stream. It fails at an invalid sequence instead of replacing it, after returning all text before it.
/// The caller's buffer must have room for any character.
struct Decoded {
    source: BufReader<Source>,
    decoder: Decoder,
    state: State,
}

#[derive(PartialEq)]
enum State {
    Reading,
    Malformed,
    Ended,
}

impl Read for Decoded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.state == State::Reading {
            let bytes = self.source.fill_buf()?;
            let is_last = bytes.is_empty();
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(bytes, buffer, is_last);
            self.source.consume(read);
            match result {
                DecoderResult::Malformed(..) => self.state = State::Malformed,
                DecoderResult::InputEmpty if is_last => self.state = State::Ended,
                _ => {}
            }
            if written > 0 {
                return Ok(written);
            }
        }
        if self.state == State::Malformed {
            let what = format!("the text is not valid {}", self.decoder.encoding().name());
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(0)
    }
}
