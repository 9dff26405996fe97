//! Writes documents as CSV.
//!
//! The last document can add a column, so the rows wait in a temporary file until the header is known. A first
//! scan for the names would miss the fields that are written between the two scans.

use super::{
    DocumentArgs,
    document::{as_object, cell, key_field},
    formula, keys,
};
use crate::{
    failure::Failure,
    import_export::{records::json::Object, target::Target},
};
use anyhow::{Context as _, Result};
use indicatif::ProgressBar;
use merganser_client::key_parts;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs::File,
    io::{BufRead as _, BufReader, BufWriter, Seek as _, Write as _},
    path::{Path, PathBuf},
};

/// The number of columns that a sheet has in Excel and LibreOffice.
pub(super) const COLUMNS_MAX: usize = 16_384;
/// The maximum size of all column names together.
const HEADER_BYTES_MAX: usize = 4 << 20;
const NDJSON_HINT: &str = "--format ndjson exports such documents";

/// The cells that a document has, each with the index of its column.
type Row = Vec<(usize, String)>;

/// The fields for a row's key and sort key, which are written only if the documents turn out to lack them.
type KeyCells = [(String, String); 2];

pub(super) struct Table {
    /// The index of each column, in the order of first appearance.
    columns: HashMap<String, usize>,
    header_bytes: usize,
    /// The names in all [`KeyCells`], for the key and for the sort key.
    key_names: [BTreeSet<String>; 2],
    /// A line of JSON for each [`Row`] and its [`KeyCells`].
    rows: BufWriter<File>,
    directory: PathBuf,
}

impl Table {
    /// Creates a table whose rows wait in `directory`. The file has no name, so nothing is left after a crash.
    pub(super) fn new(directory: PathBuf) -> Result<Table> {
        let file = tempfile::tempfile_in(&directory).with_context(|| incomplete(&directory))?;
        Ok(Table {
            columns: HashMap::new(),
            header_bytes: 0,
            key_names: keys::NAMES.map(|name| BTreeSet::from([name.to_owned()])),
            rows: BufWriter::new(file),
            directory,
        })
    }

    /// Converts a document and adds its new columns. An error concerns only this document, and adds none.
    pub(super) fn row(&mut self, document: &str) -> Result<Row> {
        let text = as_object(document);
        let object = Object::parse(&text)?;
        let (mut row, mut added, mut seen) = (Row::new(), Vec::new(), HashSet::new());
        let mut header_bytes = self.header_bytes;
        for (name, value) in &object.fields {
            let name: &str = name;
            if !seen.insert(name) {
                let what = format!("the document has the field `{name:.120}` twice");
                return Err(Failure::new("invalid_record", what, NDJSON_HINT).into());
            }
            let index = match self.columns.get(name) {
                Some(index) => *index,
                None => {
                    let index = self.columns.len() + added.len();
                    added.push((name.to_owned(), index));
                    header_bytes += name.len();
                    index
                }
            };
            if index >= COLUMNS_MAX || header_bytes > HEADER_BYTES_MAX {
                let what =
                    format!("the header would exceed {COLUMNS_MAX} columns or {HEADER_BYTES_MAX} bytes");
                return Err(Failure::new("too_large", what, NDJSON_HINT).into());
            }
            row.push((index, cell(value)?.into_owned()));
        }
        self.columns.extend(added);
        self.header_bytes = header_bytes;
        Ok(row)
    }

    pub(super) fn push(&mut self, key: &[u8], row: &[(usize, String)]) -> Result<()> {
        let (key, sort) = key_parts(key);
        let key_cells: KeyCells = [key_field(keys::NAMES[0], key), key_field(keys::NAMES[1], sort)];
        for (names, (name, _)) in self.key_names.iter_mut().zip(&key_cells) {
            names.insert(name.clone());
        }
        let mut line = serde_json::to_vec(&(row, key_cells))?;
        line.push(b'\n');
        self.rows.write_all(&line).with_context(|| incomplete(&self.directory))
    }

    /// Writes the header and the rows, after columns for the `missing` keys. Returns the number of cells that got
    /// an apostrophe.
    pub(super) fn write(
        mut self,
        target: &mut Target,
        missing: [Option<&str>; 2],
        args: &DocumentArgs,
        bar: &ProgressBar,
    ) -> Result<u64> {
        self.rows.flush().with_context(|| incomplete(&self.directory))?;
        self.rows.rewind()?;
        let mut lines = BufReader::new(self.rows.get_ref()).lines().peekable();
        if lines.peek().is_none() {
            return Ok(0);
        }
        if !args.no_bom {
            target.write_bytes(merganser_server::text::MARK.to_string().as_bytes())?;
        }
        let needed = self.key_names.iter().zip(missing).filter(|(_, missing)| missing.is_some());
        let added = Vec::from_iter(needed.flat_map(|(names, _)| names));
        let widened = |row: Row, key_cells: &[(String, String)]| {
            let value_of =
                |name: &String| key_cells.iter().find(|(other, _)| other == name).map(|(_, value)| value);
            let first = added.iter().map(|name| value_of(name).cloned().unwrap_or_default()).enumerate();
            Row::from_iter(first.chain(row.into_iter().map(|(index, text)| (added.len() + index, text))))
        };
        let width = added.len() + self.columns.len();
        let titles = Vec::from_iter(added.iter().map(|&name| (name.clone(), unused(name, &self.columns))));
        let header = self.columns.into_iter().map(|(name, index)| (index, name)).collect();
        let mut escaped = write_row(target, widened(header, &titles), width, args)?;
        for line in lines {
            let line = line.with_context(|| incomplete(&self.directory))?;
            let (row, key_cells): (Row, KeyCells) = serde_json::from_str(&line)?;
            escaped += write_row(target, widened(row, &key_cells), width, args)?;
            bar.inc(1);
        }
        Ok(escaped)
    }
}

/// Returns the name, with underscores after it if the documents have such a field.
fn unused(name: &str, columns: &HashMap<String, usize>) -> String {
    let mut name = name.to_owned();
    while columns.contains_key(&name) {
        name.push('_');
    }
    name
}

/// Returns the number of cells that got an apostrophe.
fn write_row(target: &mut Target, row: Row, width: usize, args: &DocumentArgs) -> Result<u64> {
    let (mut cells, mut escaped) = (vec![String::new(); width], 0);
    for (index, mut text) in row {
        if !args.exact && formula::could_run(&text) {
            text.insert(0, '\'');
            escaped += 1;
        }
        // The `csv` crate quotes only for its own delimiter. A spreadsheet may split at all three, and would find
        // a formula in `a;=1+1`.
        if text.contains([',', ';', '\t', '"', '\r', '\n'])
            || text.starts_with([' ', merganser_server::text::MARK])
        {
            text = format!("\"{}\"", text.replace('"', "\"\""));
        }
        cells[index] = text;
    }
    let delimiter = args.delimiter.unwrap_or(',').to_string();
    let mut line = cells.join(delimiter.as_str());
    if line.is_empty() {
        // Readers skip an empty line.
        line.push_str("\"\"");
    }
    line.push_str("\r\n");
    target.write_bytes(line.as_bytes())?;
    Ok(escaped)
}

fn incomplete(directory: &Path) -> String {
    format!(
        "the export is incomplete: failed to keep its rows in a temporary file in {}",
        directory.display()
    )
}
