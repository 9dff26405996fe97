//! Reads CSV and TSV. Each row becomes a JSON object with a string for each cell.
//!
//! Types are not guessed, because that would turn the postal code `01234` into a number.

use super::{
    bad_input, bad_record,
    json::{self, Object},
    line_counter::LineCounter,
    mapping::{EXPORTED_SORT_KEY, Mapping, Note, binary_key},
    quoted,
    table_above::Above,
    table_args::TableArgs,
    table_columns::{Columns, bare, filled_width, match_names, positional},
    table_header::{self, SEARCHED_BYTES_MAX, SEARCHED_LINES_MAX, is_line_end},
    table_rows::Rows,
    table_sample::{Kind, Sample},
};
use crate::{
    failure::{Failure, describe},
    import_export::{
        jsonl::Record,
        load::{
            Place,
            Severity::{self, Info, Warning},
            Sink,
        },
        source::{Source, peek},
    },
};
use anyhow::{Context as _, Result};
use std::io::{BufReader, Cursor, Read as _};

const UNEVEN_HINT: &str = "if no cell has shifted because it contains the delimiter, add --uneven-rows; \
    leave out notes and footers with --skip-lines LINES, or name another header with --header-line LINE";
const SKIP_HINT: &str = "leave out such rows with --skip-lines LINES";
const DOUBTFUL: &str =
    "a row that could be a header is imported as data; say which it is with --data-lines or --header-line";
const SHORT: &str =
    "a row lacks its last cells, which are stored as empty because other rows leave those columns empty";

pub(super) struct Table {
    rows: Rows,
    columns: Columns,
    sample: Sample,
    /// The line of the first header.
    header_line: u64,
    mapping: Mapping,
    /// Messages about the header.
    notes: Vec<(Place, Severity, String)>,
}

impl Table {
    /// Reads up to the end of the header, and checks it against the first rows before any of them is stored.
    pub(super) fn open(text: Source, mut mapping: Mapping) -> Result<Table> {
        let args = mapping.args.table.clone();
        let (mut text, mut lines) = skip_first_lines(text, &args)?;
        let start = peek(&mut text, &|start| start.len() >= SEARCHED_BYTES_MAX)?;
        let (offset, dialect) = table_header::find(&start, lines.clone(), &mapping.args)?;
        text.read_exact(&mut vec![0; offset])?;
        let mut notes = Vec::new();
        let filled = |line: &[u8]| {
            line.split(|byte| *byte == dialect.delimiter).filter(|cell| !cell.trim_ascii().is_empty()).count()
        };
        let header_cells = start[offset..].split(is_line_end).next().map_or(0, filled);
        for line in start[..offset].split_inclusive(is_line_end) {
            if filled(line) > 0 && !args.skips(lines.line) {
                let (severity, message) = match filled(line) < header_cells {
                    true => (Info, "a line above the header is skipped"),
                    false => (
                        Warning,
                        "a line above the header is skipped, but is as wide as a row; confirm the header with --header-line",
                    ),
                };
                notes.push((Place::line(lines.line), severity, message.to_owned()));
            }
            lines.pass(line);
        }
        let header_line = lines.line;
        let mut note =
            |severity, message: &str| notes.push((Place::line(header_line), severity, message.to_owned()));
        if dialect.is_padded {
            note(Info, "the header has a space after each delimiter, so spaces before a cell are dropped");
        }
        let mut ahead =
            Rows::new(Box::new(Cursor::new(start[offset..].to_vec())), dialect, lines.clone(), &args);
        let mut rows = Rows::new(text, dialect, lines, &args);
        ahead.advance()?;
        let header = if args.no_header {
            Vec::from_iter((0..ahead.cells().context(Place::line(header_line))?.len()).map(positional))
        } else {
            rows.advance()?;
            Vec::from_iter(
                rows.header().context(Place::line(header_line))?.iter().map(|name| name.trim().to_owned()),
            )
        };
        if args.key_by_line && args.header_line.is_empty() && header.iter().any(|name| json::is_number(name))
        {
            return Err(bad_input(
                format!("line {header_line} has a number, so it may be data and not a header"),
                format!("add --no-header, or --header-line {header_line}"),
            ));
        }
        let mut columns = Columns::new(header, &mut note);
        match_names(&columns.names, &mut mapping.args).context(Place::line(header_line))?;

        let first = first_rows(ahead, start.len() >= SEARCHED_BYTES_MAX)?;
        let cells =
            Vec::from_iter(first.iter().map(|(_, row)| Vec::from_iter(row.iter().map(String::as_str))));
        // An empty cell too many in only some rows may come from an unquoted delimiter, which shifts the others.
        if let Some(width) = cells.first().map(Vec::len).filter(|width| *width > columns.width)
            && cells.iter().all(|row| row.len() == width && filled_width(row) <= columns.names.len())
            && !args.uneven_rows
        {
            note(Info, "the rows end with a delimiter that the header lacks, which is ignored");
            columns.width = width;
        }
        for row in &cells {
            columns.observe(row);
        }
        let sample = Sample::new(&cells, &columns, mapping.args.key.as_ref());
        let table = Table { rows, columns, sample, header_line, mapping, notes };
        if args.header_line.is_empty() && !args.no_header {
            let mut above = Above::default();
            for (index, ((line, _), row)) in first.iter().zip(&cells).enumerate() {
                let is_set_apart = index == 0 && *line > header_line + 1;
                match table.sample.kind(row, &table.columns, &mut above, is_set_apart) {
                    _ if args.is_data(*line) => {}
                    Kind::Header => return Err(table.second_header(*line, row)),
                    Kind::Reordered(_) => break,
                    Kind::Data | Kind::Doubtful | Kind::Repeat => {}
                }
            }
        }
        Ok(table)
    }

    pub(super) fn read(mut self, sink: &mut Sink) -> Result<()> {
        for (place, severity, message) in &self.notes {
            sink.note(*place, *severity, message);
        }
        let args = self.mapping.args.table.clone();
        let mut above = Above::default();
        while let Some(place) = self.rows.advance()? {
            let is_named = args.header_line.contains(&place.line);
            let cells = if is_named { self.rows.header() } else { self.rows.cells() };
            let mut cells = match cells {
                Ok(cells) if filled_width(&cells) == 0 => continue,
                Ok(cells) => cells,
                Err(error) if is_named => return Err(error.context(place)),
                Err(error) => {
                    sink.send(place, Err(error))?;
                    continue;
                }
            };
            let mut note = |severity, message: &str| sink.note(place, severity, message);
            if is_named {
                self.columns =
                    Columns::new(cells.iter().map(|cell| bare(cell).to_owned()).collect(), &mut note);
                match_names(&self.columns.names, &mut self.mapping.args).context(place)?;
                above = Above::default();
                continue;
            }
            let kind = if args.no_header {
                Kind::Data
            } else {
                self.sample.kind(&cells, &self.columns, &mut above, false)
            };
            match kind {
                Kind::Data => {}
                _ if args.is_data(place.line) => {}
                Kind::Repeat => {
                    self.note_header(&cells, "a row that repeats the header is skipped", &mut note);
                    continue;
                }
                Kind::Reordered(header) => {
                    let what =
                        "a row has the header's names in another order, and is the header from there on";
                    self.note_header(&cells, what, &mut note);
                    self.columns = Columns::new(header, &mut note);
                    above = Above::default();
                    continue;
                }
                Kind::Doubtful => note(Warning, DOUBTFUL),
                Kind::Header if args.header_line.len() == 1 => note(Warning, DOUBTFUL),
                Kind::Header => return Err(self.second_header(place.line, &cells)),
            }
            self.columns.observe(&cells);
            if !args.uneven_rows && self.columns.lacks_only_unused(&cells) {
                note(Warning, SHORT);
                cells.resize(self.columns.names.len(), "");
            }
            let record = self.record(&cells, place.line, &mut note);
            sink.send(place, record)?;
        }
        Ok(())
    }

    /// Reports a row that is taken for a header. If it could be data, that is a warning.
    fn note_header(&self, cells: &[&str], what: &str, note: Note) {
        if self.sample.begins_file(cells) {
            note(Info, what);
        } else {
            let hint = "say which it is with --data-lines or --header-line, or give joined files separately";
            note(Warning, &format!("{what}, but it could be data; {hint}"));
        }
    }

    /// Suggests `--key-by-line`, which by itself would take a title for the header that `--key` has found.
    pub(super) fn by_line_hint(&self) -> String {
        let (args, line) = (&self.mapping.args, self.header_line);
        let is_guessed = args.table.header_line.is_empty() && !args.table.no_header;
        let header = if is_guessed && line > 1 { format!(" --header-line {line}") } else { String::new() };
        let sort_key = if args.sort_key.is_some() { " and --sort-key" } else { "" };
        format!("use --key-by-line{header} instead of --key{sort_key}")
    }

    fn second_header(&self, line: u64, cells: &[&str]) -> anyhow::Error {
        let first = self.header_line;
        let as_header = if self.mapping.args.table.header_line.is_empty() {
            format!(
                "if line {first} is a title, add --header-line {line}; if both are headers, add \
                 --header-line {first},{line}"
            )
        } else {
            format!("if it is one, add --header-line {line}")
        };
        let hint = format!(
            "{as_header}; if it begins a table with another key, leave that out with --skip-lines {line}-; \
             if it is data, add --data-lines {line}, or {line}- for all later rows too"
        );
        let row = quoted(&cells.join(", "));
        bad_input(format!("line {line}: {row} could be a header, with other columns than line {first}"), hint)
    }

    /// Checks that the row has a cell for each column, and one for the key.
    fn check(&self, cells: &[&str]) -> Result<()> {
        let (args, Columns { names, width, .. }) = (&self.mapping.args, &self.columns);
        if !args.table.uneven_rows {
            if !(names.len()..=*width).contains(&cells.len()) {
                let first = if args.table.no_header { "first row" } else { "header" };
                let what = format!("the {first} has {width} cells, but the row has {}", cells.len());
                return Err(bad_record(what, UNEVEN_HINT));
            }
            if let Some(cell) = cells[names.len()..].iter().find(|cell| !cell.trim().is_empty()) {
                let what = format!("the cell {} is in a column without a name", quoted(cell));
                return Err(bad_record(what, UNEVEN_HINT));
            }
        }
        let is_filled =
            |name: &str| names.iter().zip(cells).any(|(other, cell)| other == name && !cell.is_empty());
        for key in args.key.iter().chain(&args.sort_key).filter(|key| !is_filled(key)) {
            if is_filled(&format!("{key}_hex")) {
                return Err(binary_key(key));
            }
            if key != EXPORTED_SORT_KEY {
                return Err(bad_record(
                    format!("the field {} is empty, but a key cannot be", quoted(key)),
                    format!("{}, or {SKIP_HINT}", self.by_line_hint()),
                ));
            }
        }
        Ok(())
    }

    /// Converts a row that is not empty.
    fn record(&self, cells: &[&str], line: u64, note: Note) -> Result<Record> {
        self.check(cells)?;
        if self.rows.joined_until.is_some() {
            note(
                Warning,
                "a quote that is not properly closed joins several lines; --no-quoting keeps them apart",
            );
        }
        if cells[0].trim().eq_ignore_ascii_case("total") {
            note(Info, "a row that begins with `Total` is imported like any other");
        }
        if self.rows.has_quotes && self.rows.dialect.delimiter == b'\t' {
            note(Info, "the quotes around a cell are dropped; --no-quoting keeps them");
        }
        let names = &self.columns.names;
        let further =
            Vec::from_iter((names.len()..filled_width(cells)).map(|index| self.columns.further(index)));
        let mut text = String::new();
        for (index, name) in names.iter().chain(&further).enumerate() {
            text.push(if text.is_empty() { '{' } else { ',' });
            json::push_string(&mut text, name)?;
            text.push(':');
            let Some(&cell) = cells.get(index) else {
                text.push_str("null");
                continue;
            };
            match cell.trim() {
                _ if !self.mapping.args.numbers.contains(name) => json::push_string(&mut text, cell)?,
                "" => text.push_str("null"),
                number if json::is_number(number) => {
                    // Semicolons are the delimiter where the comma is the decimal mark.
                    if self.rows.dialect.delimiter == b';' && could_be_thousands(number) {
                        note(
                            Warning,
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
        let line = line.to_string();
        let mut object = Object::parse(&text)?;
        if self.mapping.args.table.key_by_line {
            // Without --key, the mapping takes the field without a name. It is not part of the value's text.
            object.fields.push(("".into(), line.as_str()));
        }
        self.mapping.parse(&object, &[], note).map_err(|error| {
            let report = describe(&error);
            if report.code == "too_large" {
                let hint = format!("{SKIP_HINT}; for long keys, {}", self.by_line_hint());
                Failure::new(report.code, report.message, hint).into()
            } else {
                error
            }
        })
    }
}

/// Passes the lines at the start that the options skip. They are not parsed, because a title may have an open quote.
fn skip_first_lines(text: Source, args: &TableArgs) -> Result<(Source, LineCounter)> {
    let (mut text, mut lines, mut byte) = (BufReader::new(text), LineCounter::new(), [0]);
    while args.skips(lines.line) && text.read(&mut byte)? > 0 {
        lines.pass(&byte);
    }
    let text: Source = Box::new(text);
    Ok((text, lines))
}

/// Returns the line and cells of the first rows that can be read. If the text `is_cut`, so may its last row be.
fn first_rows(mut rows: Rows, is_cut: bool) -> Result<Vec<(u64, Vec<String>)>> {
    let mut first = Vec::new();
    while first.len() < SEARCHED_LINES_MAX
        && let Some(place) = rows.advance()?
    {
        if let Ok(cells) = rows.cells()
            && filled_width(&cells) > 0
        {
            first.push((place.line, Vec::from_iter(cells.into_iter().map(str::to_owned))));
        }
    }
    if is_cut {
        first.pop();
    }
    Ok(first)
}

fn could_be_thousands(number: &str) -> bool {
    let parts = number.trim_start_matches('-').split_once('.');
    parts.is_some_and(|(whole, fraction)| whole != "0" && whole.len() <= 3 && fraction.len() == 3)
}
