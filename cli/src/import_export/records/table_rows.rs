//! Splits a table into rows and cells.
//!
//! The `csv` crate accepts any input: it reads `"Big" Ben` as `Big Ben`, and an unclosed quote takes in the rows
//! after it. Each row is therefore compared with its text in the input, and fails if that is not well formed.

use super::{
    RECORD_BYTES_MAX, bad_input, bad_record, line_counter::LineCounter, start::utf8, table_args::TableArgs,
};
use crate::import_export::{load::Place, source::Source};
use anyhow::{Context as _, Result};
use csv::ByteRecord;
use std::io::{self, Read};

const QUOTES_HINT: &str =
    "add --loose-quotes to accept text after a closing quote, or --no-quoting if quotes never enclose a cell";

/// How the rows of a table are written.
#[derive(Clone, Copy)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) has_quoting: bool,
    /// Whether a space follows each delimiter, as in `id, name`.
    pub(super) is_padded: bool,
}

impl Dialect {
    pub(super) fn reader<R: std::io::Read>(self, text: R) -> csv::Reader<R> {
        let mut builder = csv::ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(self.delimiter).quoting(self.has_quoting);
        builder.from_reader(text)
    }
}

/// The rows of a table, one at a time.
pub(super) struct Rows {
    reader: csv::Reader<Recorded>,
    args: TableArgs,
    pub(super) dialect: Dialect,
    lines: LineCounter,
    row: ByteRecord,
    /// What is wrong with the quotes of the row, if anything.
    malformed: Option<String>,
    pub(super) has_quotes: bool,
    /// The last line that bad quotes have made a part of the row, if it is not the first.
    pub(super) joined_until: Option<u64>,
}

impl Rows {
    pub(super) fn new(mut text: Source, dialect: Dialect, lines: LineCounter, args: &TableArgs) -> Rows {
        if dialect.is_padded {
            text = Box::new(Unpadded { text, dialect, position: Position::CellStart });
        }
        let reader = dialect.reader(Recorded { text, bytes: Vec::new(), row_start: 0 });
        Rows {
            reader,
            args: args.clone(),
            dialect,
            lines,
            row: ByteRecord::new(),
            malformed: None,
            has_quotes: false,
            joined_until: None,
        }
    }

    /// Moves to the next row that is not skipped, and returns its place.
    pub(super) fn advance(&mut self) -> Result<Option<Place>> {
        while let Some(place) = self.next()? {
            // An open quote in a skipped line must not hide the rows after it.
            let last = self.joined_until.unwrap_or(place.line);
            if !(place.line..=last).all(|line| self.args.skips(line)) {
                return Ok(Some(place));
            }
        }
        Ok(None)
    }

    fn next(&mut self) -> Result<Option<Place>> {
        let from = self.reader.position().byte();
        let has_row = self.reader.read_byte_record(&mut self.row);
        let length = (self.reader.position().byte() - from) as usize;
        let recorded = self.reader.get_mut();
        let text = &recorded.bytes[recorded.row_start..][..length];
        recorded.row_start += length;
        let is_line_end = |byte: &&u8| matches!(byte, b'\n' | b'\r');
        let (blank_lines, text) = text.split_at(text.iter().take_while(is_line_end).count());
        let (text, line_end) = text.split_at(text.len() - text.iter().rev().take_while(is_line_end).count());
        self.lines.pass(blank_lines);
        let place = Place::line(self.lines.line);
        if !has_row.with_context(|| format!("failed to read {place}"))? {
            return Ok(None);
        }
        self.lines.pass(text);
        (self.malformed, self.has_quotes, self.joined_until) = (None, false, None);
        if self.dialect.has_quoting && text.contains(&b'"') {
            match check_quotes(text, &self.row) {
                Ok(has_quotes) => self.has_quotes = has_quotes,
                Err(cell) => {
                    let mut what =
                        format!("cell {cell} begins with a quote, but does not end with the matching one");
                    if self.lines.line > place.line {
                        self.joined_until = Some(self.lines.line);
                        what += &format!(", so the lines up to {} were read as one row", self.lines.line);
                    }
                    self.malformed = Some(what);
                }
            }
        }
        self.lines.pass(line_end);
        Ok(Some(place))
    }

    /// Like [`Rows::cells`], but even `--loose-quotes` must not make rows a part of a column's name.
    pub(super) fn header(&self) -> Result<Vec<&str>> {
        if let Some(last) = self.joined_until {
            let what =
                format!("a quote that is not properly closed joins the header with the lines up to {last}");
            return Err(bad_input(what, "check --delimiter, or use --no-quoting without --loose-quotes"));
        }
        self.cells()
    }

    pub(super) fn cells(&self) -> Result<Vec<&str>> {
        match &self.malformed {
            Some(what) if !self.args.loose_quotes => Err(bad_record(what, QUOTES_HINT)),
            _ => self.row.iter().map(utf8).collect(),
        }
    }
}

/// Checks that each cell that begins with a quote is properly enclosed. Returns whether there is such a cell, or
/// the number of the first bad one.
fn check_quotes(mut text: &[u8], row: &ByteRecord) -> Result<bool, usize> {
    let mut has_quotes = false;
    for (index, cell) in row.iter().enumerate() {
        let after = match text.strip_prefix(b"\"") {
            Some(inner) => {
                has_quotes = true;
                after_enclosed(inner, cell)
            }
            None => text.strip_prefix(cell),
        };
        text = after.ok_or(index + 1)?.get(1..).unwrap_or_default();
    }
    Ok(has_quotes)
}

/// Returns the text after the cell and its closing quote, if the text begins with them.
fn after_enclosed<'a>(mut text: &'a [u8], cell: &[u8]) -> Option<&'a [u8]> {
    for (index, part) in cell.split(|byte| *byte == b'"').enumerate() {
        if index > 0 {
            text = text.strip_prefix(b"\"\"")?;
        }
        text = text.strip_prefix(part)?;
    }
    text.strip_prefix(b"\"")
}

/// Keeps what the parser has read since the start of the current row, and limits its size.
struct Recorded {
    text: Source,
    bytes: Vec<u8>,
    row_start: usize,
}

impl Read for Recorded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // The parser reads only when it has consumed everything, so all that remains belongs to one row.
        self.bytes.drain(..std::mem::take(&mut self.row_start));
        if self.bytes.len() > RECORD_BYTES_MAX {
            let what = format!(
                "the row has more than {RECORD_BYTES_MAX} bytes; it may lack a closing quote, or need --no-quoting"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        let count = self.text.read(buffer)?;
        self.bytes.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}

/// Drops the spaces before each cell. The parser would not see the opening quote in `1, "Milk, whole"`.
struct Unpadded {
    text: Source,
    dialect: Dialect,
    position: Position,
}

#[derive(Clone, Copy, PartialEq)]
enum Position {
    CellStart,
    Plain,
    InQuotes,
    AfterQuote,
}

impl Read for Unpadded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let (count, mut kept) = (self.text.read(buffer)?, 0);
            for index in 0..count {
                let byte = buffer[index];
                self.position = match (self.position, byte) {
                    (Position::CellStart, b' ') => continue,
                    (Position::InQuotes, b'"') => Position::AfterQuote,
                    (Position::InQuotes, _) => Position::InQuotes,
                    (Position::CellStart | Position::AfterQuote, b'"') if self.dialect.has_quoting => {
                        Position::InQuotes
                    }
                    _ if byte == self.dialect.delimiter || matches!(byte, b'\n' | b'\r') => {
                        Position::CellStart
                    }
                    _ => Position::Plain,
                };
                buffer[kept] = byte;
                kept += 1;
            }
            if kept > 0 || count == 0 {
                return Ok(kept);
            }
        }
    }
}
