//! Reads CSV, JSON and the exports of other systems for `import`.
//!
//! ```text
//!                    ┌─▶ table ─────────────────┐
//!   source ─▶ start ─┤                          ├─▶ a JSON object ─▶ mapping ─▶ key, value and expiry
//!                    └─▶ json_stream ─▶ systems ┘
//! ```
//!
//! A record stays JSON text all the way, and no number is ever parsed for a value, so none can be rounded.

mod args;
mod couchdb;
mod dynamodb;
mod dynamodb_export;
mod expiry;
mod files;
pub(super) mod json;
mod json_stream;
mod line_counter;
mod mapping;
mod pages;
mod sort_order;
mod spelling;
mod start;
mod systems;
mod table;
mod table_above;
mod table_args;
mod table_columns;
mod table_header;
mod table_rows;
mod table_sample;
#[cfg(test)]
mod table_test;

pub(super) use args::RecordArgs;

use super::{
    ImportArgs, connect_with_retries,
    load::{Load, Reader, Sink},
    refuse_flags,
    source::Source,
};
use crate::{
    args::Global,
    failure::{Exit, Failure},
    output::Output,
};
use anyhow::{Context as _, Result};
use args::Format;
use couchdb::Revisions;
use mapping::Mapping;
use pages::Pages;
use std::path::Path;

/// The maximum size of a record in the input. Indentation, escapes and base64 make it larger than its value.
const RECORD_BYTES_MAX: usize = 8 * merganser_client::VALUE_BYTES_MAX;
/// So many failures in a row mean a wrong option or a cluster that is down, and the rest would fail too.
const FAILURES_IN_ROW_MAX: u64 = 1_000;
/// The longest part of the input that a message quotes.
const QUOTED_CHARS_MAX: usize = 120;

/// An input whose format is known, and whose header has been read.
enum Input {
    Table(Box<table::Table>),
    Json(Source, Format, Box<Mapping>),
}

pub(super) async fn run(args: ImportArgs, global: &Global, output: Output) -> Result<Exit> {
    let mapping = Mapping::new(&args.records, &args.prefix)?;
    let paths = Vec::from_iter([&args.dir].into_iter().chain(&args.more).cloned());
    let mut files = files::Files::list(&paths, mapping)?;
    files.show_progress(output);
    let (first, bar) = (files.open(0)?, files.bar.clone());
    let client = connect_with_retries(global).await?;
    let settings = client.admin().keyspace(&args.keyspace).await?.settings.unwrap_or_default();
    let mut load = Load::new(&args, &client, settings);
    load.store.sets_expiry = args.records.expires.is_some();
    load.failures_in_row_max = FAILURES_IN_ROW_MAX;
    load.files = files.names();
    if args.records.key.is_some() && args.records.sort_key.is_none() && args.records.split_key.is_none() {
        load.key_remedies.push("add --sort-key FIELD".to_owned());
    }
    if let (Some(Input::Table(table)), [_]) = (&first, paths.as_slice()) {
        load.key_remedies.push(table.by_line_hint());
    }
    let same = files.clone();
    let again: Reader = Box::new(move |sink| same.read(same.open(0)?, sink));
    let again = files.can_be_read_twice().then_some(again);
    load.run(Box::new(move |sink| files.read(first, sink)), again, bar, output).await
}

impl Input {
    fn open(source: Source, path: &Path, mapping: Mapping) -> Result<Input> {
        let args = &mapping.args;
        let (text, first) =
            start::open(source, args.encoding).with_context(|| files::Unreadable(path.to_owned()))?;
        let format = args.format.unwrap_or_else(|| guess_format(path, first));
        if matches!(format, Format::Csv | Format::Tsv) {
            refuse_flags(&[("--array", args.array.is_some())], "is for JSON, not for CSV")?;
            return Ok(Input::Table(Box::new(table::Table::open(text, mapping)?)));
        }
        refuse_flags(&args.table_flags(), "is for CSV, not for JSON")?;
        Ok(Input::Json(text, format, Box::new(mapping)))
    }

    /// Reads an input that must be complete by itself.
    fn read(self, revisions: &mut Revisions, sink: &mut Sink) -> Result<()> {
        let mut pages = Pages::default();
        self.read_part(&mut pages, revisions, sink)?;
        pages.finish(sink);
        Ok(())
    }

    fn read_part(self, pages: &mut Pages, revisions: &mut Revisions, sink: &mut Sink) -> Result<()> {
        match self {
            Input::Table(table) => table.read(sink),
            Input::Json(text, format, mapping) => {
                systems::read(text, format, &mapping, pages, revisions, sink)
            }
        }
    }
}

/// Tells CSV from JSON by the file's name, or else by its first character.
fn guess_format(path: &Path, first: u8) -> Format {
    let name = path.to_string_lossy().to_lowercase();
    match name.trim_end_matches(".gz").rsplit_once('.') {
        Some((_, "csv" | "tsv")) => Format::Csv,
        Some((_, "json" | "jsonl" | "ndjson")) => Format::Json,
        _ if matches!(first, b'{' | b'[') => Format::Json,
        _ => Format::Csv,
    }
}

/// Returns the error for a record that cannot be read.
fn bad_record(what: impl Into<String>, hint: impl Into<String>) -> anyhow::Error {
    Failure::new("invalid_record", what, hint).into()
}

/// Returns the error for an input that cannot be read any further.
fn bad_input(what: impl Into<String>, hint: impl Into<String>) -> anyhow::Error {
    Failure::new("invalid_input", what, hint).into()
}

/// Quotes the start of a text for a message.
fn quoted(text: &str) -> String {
    let text = text.lines().next().unwrap_or_default();
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("`{}…`", &text[..end]),
        None => format!("`{text}`"),
    }
}

#[cfg(test)]
mod records_test;
#[cfg(test)]
mod sources_test;
