//! Finds the first row of a table, and with it the delimiter. Unless the options say otherwise, it is the first row
//! with the key's column.
//!
//! Guessing from the shape of the rows would fail on titles and on decimal commas.

use super::{
    args::{Format, RecordArgs},
    bad_input,
    json::is_number,
    line_counter::LineCounter,
    quoted,
    start::utf8,
    table_columns::folded,
    table_rows::Dialect,
};
use anyhow::{Context as _, Result};

/// How far into the input a guessed header must end.
pub(super) const SEARCHED_BYTES_MAX: usize = 256 << 10;
pub(super) const SEARCHED_LINES_MAX: usize = 100;
const DELIMITERS: &[u8] = b",;\t|";

/// A line, read as a row with one of the delimiters.
struct Reading {
    offset: usize,
    line: u64,
    dialect: Dialect,
    cells: Vec<String>,
    /// The number of cells that are not empty.
    filled: usize,
}

/// Returns the offset of the first row within the start of the input, and the table's dialect.
pub(super) fn find(start: &[u8], lines: LineCounter, args: &RecordArgs) -> Result<(usize, Dialect)> {
    let rows = readings(start, lines, args)?;
    let hint = "check --header-line and --skip-lines, which count every line from 1";
    let Some(first) = rows.first().and_then(|row| widest(row, None)) else {
        return Err(bad_input("the table has no rows", hint));
    };
    let found = if args.table.no_header {
        let dialect = rows[0][by_rows(&rows, false)?].dialect;
        return Ok((first.offset, Dialect { is_padded: false, ..dialect }));
    } else if let Some(&line) = args.table.header_line.iter().min() {
        if first.line != line {
            return Err(bad_input(format!("line {line} is empty or skipped, so it is no header"), hint));
        }
        match args.key.as_deref() {
            None => &rows[0][by_rows(&rows, true)?],
            key => widest(&rows[0], key).unwrap_or(first),
        }
    } else if let Some(key) = &args.key {
        let Some(found) = with_key(&rows, key)? else {
            let text = start[first.offset..].split(is_line_end).next().unwrap_or_default();
            let text = quoted(utf8(text).context("the first row")?);
            return Err(bad_input(
                format!(
                    "none of the first {SEARCHED_LINES_MAX} rows is a header with the column {}; the first is {text}",
                    quoted(key)
                ),
                format!(
                    "check --key, --delimiter and --encoding, or name the header, as in --header-line {}; \
                     if there is none, use --no-header with --key column1 or --key-by-line",
                    first_wide(&rows).ok().flatten().unwrap_or(first.line)
                ),
            ));
        };
        found
    } else {
        if let Some(line) = first_wide(&rows)?.filter(|line| *line != first.line) {
            return Err(bad_input(
                format!(
                    "line {} has far fewer cells than the rows below it, so it may be a title",
                    first.line
                ),
                format!(
                    "name the header, as in --header-line {line} or --header-line {}, or add --no-header",
                    first.line
                ),
            ));
        }
        &rows[0][by_rows(&rows, true)?]
    };
    Ok((found.offset, found.dialect))
}

pub(super) fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Reads each of the first lines with each possible delimiter.
fn readings(start: &[u8], mut lines: LineCounter, args: &RecordArgs) -> Result<Vec<Vec<Reading>>> {
    let delimiters = match (&args.delimiter, args.format) {
        (Some(delimiter), _) => std::slice::from_ref(delimiter),
        (None, Some(Format::Tsv)) => b"\t",
        (None, _) => DELIMITERS,
    };
    let (mut rows, mut offset) = (Vec::new(), 0);
    for text in start.split_inclusive(is_line_end) {
        if rows.len() < SEARCHED_LINES_MAX && !text.trim_ascii().is_empty() && !args.table.skips(lines.line) {
            let mut readings = Vec::new();
            for &delimiter in delimiters {
                let mut dialect = Dialect { delimiter, has_quoting: !args.no_quoting, is_padded: false };
                let mut row = csv::ByteRecord::new();
                dialect.reader(&start[offset..]).read_byte_record(&mut row)?;
                let filled = row.iter().filter(|cell| !cell.is_empty()).count();
                dialect.is_padded =
                    filled > 1 && row.iter().skip(1).all(|cell| cell.is_empty() || cell.starts_with(b" "));
                let cells = row
                    .iter()
                    .map(|cell| String::from_utf8_lossy(cell).trim_matches([' ', '"']).to_owned())
                    .collect();
                readings.push(Reading { offset, line: lines.line, dialect, cells, filled });
            }
            rows.push(readings);
        }
        offset += text.len();
        lines.pass(text);
    }
    Ok(rows)
}

/// Returns the reading of a line with the most cells, among those that have the key's column.
fn widest<'a>(row: &'a [Reading], key: Option<&str>) -> Option<&'a Reading> {
    let key = key.map(folded);
    let has_key = |reading: &&Reading| {
        key.as_ref().is_none_or(|key| reading.cells.iter().any(|cell| folded(cell) == *key))
    };
    // Of equal ones, `max_by_key` returns the last.
    row.iter().rev().filter(has_key).max_by_key(|reading| (reading.filled, reading.cells.len()))
}

fn with_key<'a>(rows: &'a [Vec<Reading>], key: &str) -> Result<Option<&'a Reading>> {
    let mut narrow = None;
    for (index, row) in rows.iter().enumerate() {
        let Some(found) = widest(row, Some(key)) else { continue };
        // A row of one cell may be a title that happens to be the key's name, so a wider row is preferred.
        if found.filled <= 1 {
            narrow = narrow.or(Some(found));
            continue;
        }
        // With `--key id`, the row `16,ID` below `15,HI` is not a header.
        if let Some(above) = rows[..index].last().and_then(|row| widest(row, None))
            && above.filled == found.filled
            && above.cells.iter().zip(&found.cells).any(|(one, other)| is_number(one) && is_number(other))
        {
            return Err(bad_input(
                format!("line {} is the first with {}, but it looks like data", found.line, quoted(key)),
                format!("check --key; if this is the header, add --header-line {}", found.line),
            ));
        }
        return Ok(Some(found));
    }
    Ok(narrow)
}

/// Returns the first line with more than half as many cells as the median row.
fn first_wide(rows: &[Vec<Reading>]) -> Result<Option<u64>> {
    let index = by_rows(rows, false)?;
    let mut widths = Vec::from_iter(rows.iter().map(|row| row[index].filled));
    widths.sort_unstable();
    let median = widths[widths.len() / 2];
    Ok(rows.iter().find(|row| 2 * row[index].filled > median).map(|row| row[index].line))
}

/// Returns the index of the delimiter that the most lines have, and among equals, that makes the most lines as wide
/// as the first. It must be in the first line or, unless that `is_header`, in more than half.
fn by_rows(rows: &[Vec<Reading>], is_header: bool) -> Result<usize> {
    let mut found = Vec::new();
    for (index, first) in rows[0].iter().enumerate() {
        let widths = Vec::from_iter(rows.iter().map(|row| row[index].cells.len()).filter(|width| *width > 1));
        let even = widths.iter().filter(|width| **width == first.cells.len()).count();
        if first.cells.len() > 1 || (!is_header && 2 * widths.len() > rows.len()) {
            found.push(((widths.len(), even), index));
        }
    }
    found.sort_unstable();
    match found.as_slice() {
        [] => Ok(0),
        [.., (fewer, one), (most, other)] if fewer == most => Err(bad_input(
            "two characters could be the delimiter",
            format!(
                "add --delimiter {:?} or --delimiter {:?}",
                char::from(rows[0][*other].dialect.delimiter),
                char::from(rows[0][*one].dialect.delimiter)
            ),
        )),
        [.., (_, index)] => Ok(*index),
    }
}
