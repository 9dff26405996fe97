//! Reads CSV and TSV. Each row becomes a JSON object with a string for each cell.
//!
//! The `csv` crate accepts any input: it reads `"Big" Ben` as `Big Ben`, and an unclosed quote takes in the rows
//! after it. Each row is therefore compared with its text in the input, and fails if that is not well formed.

use super::{
    RECORD_BYTES_MAX, bad_record,
    json::{self, Object},
    mapping::{Mapping, Note},
    quoted,
    table_header::{self, Dialect, SEARCHED_BYTES_MAX},
    text::{LineCounter, utf8},
};
use crate::import_export::{
    jsonl::Record,
    load::{Place, Sink},
    source::{Source, peek},
};
use anyhow::{Context as _, Result};
use csv::ByteRecord;
use std::io::{self, Read};

const QUOTES_HINT: &str =
    "enclose such a cell in quotes and double the quotes within it; if no cell is enclosed, add --no-quoting";

pub(super) struct Table {
    rows: Rows,
    /// The name of each column. It is empty for those without a name after the last that has one.
    columns: Vec<String>,
    /// The cells of the header as they are written.
    header: Vec<String>,
    mapping: Mapping,
    /// Warnings about the header.
    notes: Vec<(Place, &'static str)>,
}

impl Table {
    /// Reads up to the end of the header.
    pub(super) fn open(mut text: Source, mut mapping: Mapping) -> Result<Table> {
        let start = peek(&mut text, &|start| start.len() >= SEARCHED_BYTES_MAX)?;
        let (offset, dialect) = table_header::find(&start, &mapping.args)?;
        text.read_exact(&mut vec![0; offset])?;
        let (mut lines, mut notes) = (LineCounter::new(), Vec::new());
        for line in start[..offset].split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
            if line.iter().any(|byte| !byte.is_ascii_whitespace() && *byte != dialect.delimiter) {
                notes.push((Place::line(lines.line), "a line above the header is skipped"));
            }
            lines.pass(line);
        }
        let place = Place::line(lines.line);
        if dialect.is_padded {
            notes.push((
                place,
                "the header has a space after each delimiter, so spaces before a cell are dropped",
            ));
            text = Box::new(Unpadded { text, dialect, position: Position::CellStart });
        }
        let reader = dialect.reader(Recorded { text, bytes: Vec::new(), row_start: 0 });
        let mut rows =
            Rows { reader, dialect, lines, row: ByteRecord::new(), malformed: None, has_quotes: false };
        rows.next()?;
        let header = Vec::from_iter(rows.cells().context(place)?.iter().map(|name| name.trim().to_owned()));
        let mut columns = header.clone();
        let last_named = columns.iter().rposition(|name| !name.is_empty()).unwrap_or(0);
        for (index, name) in columns[..last_named].iter_mut().enumerate() {
            if name.is_empty() {
                *name = format!("column {}", index + 1);
                notes.push((
                    place,
                    "a column without a name is stored under its position, such as `column 1`",
                ));
            }
        }
        table_header::match_names(&columns, &mut mapping.args).context(place)?;
        Ok(Table { rows, columns, header, mapping, notes })
    }

    pub(super) fn read(mut self, sink: &mut Sink) -> Result<()> {
        for (place, message) in &self.notes {
            sink.note(*place, message);
        }
        while let Some(place) = self.rows.next()? {
            if let Some(record) = self.record(&mut |message| sink.note(place, message)).transpose() {
                sink.send(place, record)?;
            }
        }
        Ok(())
    }

    /// Converts the current row. Returns `None` for one that holds no data.
    fn record(&self, note: Note) -> Result<Option<Record>> {
        let cells = self.rows.cells()?;
        if cells.iter().all(|cell| cell.trim().is_empty()) {
            return Ok(None);
        }
        // Files that were joined have a header each, which may follow a byte order mark.
        if cells.iter().map(|cell| cell.trim_matches([merganser_text::MARK, '"']).trim()).eq(&self.header) {
            note("a row that repeats the header is skipped");
            return Ok(None);
        }
        // Even one more empty cell is refused, because an unquoted delimiter may have shifted the others.
        let named = self.columns.iter().take_while(|name| !name.is_empty()).count();
        if !(named..=self.columns.len()).contains(&cells.len()) {
            let what =
                format!("the header has {} cells, but the row has {}", self.columns.len(), cells.len());
            return Err(bad_record(
                what,
                "give each row a cell for each column, and enclose a cell in quotes if it contains the delimiter",
            ));
        }
        if let Some(cell) = cells[named..].iter().find(|cell| !cell.is_empty()) {
            return Err(bad_record(
                format!("the cell {} is in a column without a name", quoted(cell)),
                "name the column in the header",
            ));
        }
        if cells[0].trim().eq_ignore_ascii_case("total") {
            note("a row that begins with `Total` is imported like any other");
        }
        if self.rows.has_quotes && self.rows.dialect.delimiter == b'\t' {
            note("the quotes around a cell are dropped; --no-quoting keeps them");
        }
        let mut text = String::new();
        for (name, cell) in self.columns[..named].iter().zip(cells) {
            text.push(if text.is_empty() { '{' } else { ',' });
            json::push_string(&mut text, name)?;
            text.push(':');
            match cell.trim() {
                _ if !self.mapping.args.numbers.contains(name) => json::push_string(&mut text, cell)?,
                "" => text.push_str("null"),
                number if json::is_number(number) => {
                    // Semicolons are the delimiter where the comma is the decimal mark.
                    if self.rows.dialect.delimiter == b';' && could_be_thousands(number) {
                        note(
                            "a number such as 1.234 is read with a decimal point, not with a thousands separator",
                        );
                    }
                    text.push_str(number);
                }
                _ => {
                    let what = format!(
                        "the column {} has {}, which is not a number such as -1234.5",
                        quoted(name),
                        quoted(cell)
                    );
                    return Err(bad_record(
                        what,
                        "correct the cell, or leave the column out of --numbers to store it as text",
                    ));
                }
            }
        }
        text.push('}');
        self.mapping.document(&Object::parse(&text)?, &[], note).map(Some)
    }
}

fn could_be_thousands(number: &str) -> bool {
    let parts = number.trim_start_matches('-').split_once('.');
    parts.is_some_and(|(whole, fraction)| whole != "0" && whole.len() <= 3 && fraction.len() == 3)
}

/// The rows of a table, one at a time.
struct Rows {
    reader: csv::Reader<Recorded>,
    dialect: Dialect,
    lines: LineCounter,
    row: ByteRecord,
    /// What is wrong with the quotes of the row, if anything.
    malformed: Option<String>,
    has_quotes: bool,
}

impl Rows {
    /// Moves to the next row, and returns its place.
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
        (self.malformed, self.has_quotes) = (None, false);
        if self.dialect.has_quoting && text.contains(&b'"') {
            match check_quotes(text, &self.row) {
                Ok(has_quotes) => self.has_quotes = has_quotes,
                Err(cell) => {
                    let mut what =
                        format!("cell {cell} begins with a quote, but does not end with the matching one");
                    if self.lines.line > place.line {
                        what += &format!(", so the lines up to {} were read as one row", self.lines.line);
                    }
                    self.malformed = Some(what);
                }
            }
        }
        self.lines.pass(line_end);
        Ok(Some(place))
    }

    fn cells(&self) -> Result<Vec<&str>> {
        match &self.malformed {
            Some(what) => Err(bad_record(what, QUOTES_HINT)),
            None => self.row.iter().map(utf8).collect(),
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
            let what = format!("the row has more than {RECORD_BYTES_MAX} bytes; it may lack a closing quote");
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
