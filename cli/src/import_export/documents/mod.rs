//! `export --format csv` and `--format ndjson`: the JSON documents of a keyspace, for other programs.
//!
//! A document stays text all the way, so its numbers keep their digits and its fields their order.

mod args;
mod document;
mod formula;
mod keys;
mod table;

pub(super) use args::DocumentArgs;
pub(super) use keys::NAMES as KEY_NAMES;

use super::{
    ExportArgs, connect_with_retries,
    export_format::{Format, delimiter_for},
    file_export::FileExport,
};
use crate::{args::Global, connect::reader, failure::Exit, output::Output};
use anyhow::Result;
use bytes::Bytes;
use keys::KeyFields;
use merganser_client::{Entry, Error};
use serde_json::json;
use table::Table;

pub(super) async fn run(
    mut args: ExportArgs,
    format: Format,
    global: &Global,
    output: Output,
) -> Result<Exit> {
    let client = connect_with_retries(global).await?;
    let mut scan = reader(&client, &args.keyspace, &args.read).scan();
    if let Some(query) = &args.documents.query {
        scan = scan.query(query.clone());
    }
    let mut export = FileExport::open(scan, &args, output)?;
    let mut table = None;
    if format == Format::Csv {
        args.documents.delimiter = args.documents.delimiter.or(delimiter_for(&args.dir));
        table = Some(Table::new(export.target.temporary_directory())?);
    }

    let mut fields = KeyFields::new(&args.documents);
    // The names under which NDJSON gets the key and the sort key. The first page that needs one chooses it.
    let mut names: [Option<String>; 2] = [None, None];
    while let Some(page) = export.next_page().await? {
        // A line cannot be taken back, so a whole page is seen before its first is written.
        let mut documents = Vec::new();
        for item in &page {
            match document_of(item, &args.documents) {
                Ok(Some((key, document))) => {
                    fields.observe(&key, &document);
                    documents.push((item, key, document));
                }
                Ok(None) => {}
                Err(error) => export.fail(item, &error),
            }
        }
        for (name, missing) in names.iter_mut().zip(fields.missing()) {
            if name.is_none() {
                let texts = Vec::from_iter(documents.iter().map(|(_, _, document)| document.as_str()));
                *name = missing.map(|missing| document::unused_name(missing, &texts));
            }
        }
        for (item, key, document) in documents {
            let converted = match &mut table {
                Some(table) => table.row(&document).map(|row| table.push(&key, &row)),
                None => document::with_keys(document, &key, [names[0].as_deref(), names[1].as_deref()])
                    .map(|line| export.target.write_bytes(format!("{line}\n").as_bytes())),
            };
            match converted {
                Ok(written) => {
                    written?;
                    export.written += 1;
                }
                Err(error) => export.fail(item, &error),
            }
        }
    }
    let mut escaped = 0;
    if let Some(table) = table {
        export.bar.reset();
        export.bar.set_message("writing the table");
        escaped = table.write(&mut export.target, fields.missing(), &args.documents, &export.bar)?;
    }

    if export.written == 0 && export.failures.count > 0 && export.target.keep_earlier() {
        let warning = format!("warning: every key failed, so {} is not replaced", args.dir.display());
        export.bar.suspend(|| output.warn(warning));
    }
    if escaped > 0 {
        let what = "cells could run as formulas and got a leading apostrophe; --exact changes no cell";
        export.bar.suspend(|| output.note(format!("warning: {escaped} {what}")));
    }
    export.finish(json!({ "escaped_cells": escaped }))
}

/// Returns the key and its document, or `None` if the key reads as deleted.
fn document_of(item: &Result<Entry, Error>, args: &DocumentArgs) -> Result<Option<(Bytes, String)>> {
    let entry = item.as_ref().map_err(Error::clone)?;
    let Some(value) = entry.value()? else { return Ok(None) };
    Ok(Some((Bytes::copy_from_slice(entry.key()), document::new(entry.key(), value, args)?)))
}

#[cfg(test)]
mod documents_test;
