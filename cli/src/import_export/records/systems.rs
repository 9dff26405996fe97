//! Knows where each JSON format keeps its records, and what they hold that Merganser does not carry.

use super::{
    args::Format,
    bad_record, dynamodb,
    json::{self, Object},
    json_stream::{self, Found},
    mapping::{Mapping, Note},
    quoted,
};
use crate::import_export::{jsonl::Record, load::Sink, source::Source};
use anyhow::Result;

pub(super) fn read(text: Source, format: Format, mapping: &Mapping, sink: &mut Sink) -> Result<()> {
    let lists = match (&mapping.args.array, format) {
        (Some(name), _) => vec![name.as_str()],
        (None, Format::Dynamodb) => vec!["Items"],
        (None, Format::Couchdb) => vec!["rows", "docs"],
        (None, Format::Etcd) => vec!["kvs"],
        _ => Vec::new(),
    };
    // Pages may have been joined, so only the last one tells whether any are missing.
    let (mut elements, mut partial_page) = (0, None);
    json_stream::read(text, &lists, &mut |place, found| {
        elements = place.element.unwrap_or(elements);
        let note: Note = &mut |message| sink.note(place, message);
        let record = match found {
            Found::Element(text) => record(&text, format, mapping, note),
            Found::Single(text) => match &mapping.args.array {
                Some(name) => {
                    Err(bad_record(format!("the object has no array {}", quoted(name)), "check --array"))
                }
                None => record(&text, format, mapping, note),
            },
            Found::Envelope(text) => {
                is_partial(&text, format, std::mem::take(&mut elements)).map(|is_partial| {
                    partial_page = is_partial.then_some(place);
                    None
                })
            }
            Found::Invalid(error) => Err(error),
        };
        match record.transpose() {
            Some(record) => sink.send(place, record),
            None => Ok(()),
        }
    })?;
    if let Some(place) = partial_page {
        sink.note(place, "the export says that its source has more records than it holds");
    }
    Ok(())
}

/// Returns whether an envelope with this many records says that more exist.
fn is_partial(text: &str, format: Format, records: u64) -> Result<bool> {
    let envelope = Object::parse(text)?;
    let has = |name| anyhow::Ok(!matches!(envelope.get(name)?, None | Some("null" | "false")));
    let number =
        |name| anyhow::Ok(envelope.get(name)?.and_then(|digits| digits.parse::<u64>().ok()).unwrap_or(0));
    Ok(match format {
        Format::Dynamodb => has("LastEvaluatedKey")? || has("NextToken")?,
        Format::Etcd => has("more")?,
        Format::Couchdb if envelope.has("_id") => {
            let what = "a document with the array `rows` or `docs` cannot be told from a list of documents";
            return Err(bad_record(what, "import it with --format json --key _id"));
        }
        Format::Couchdb => number("offset")?.saturating_add(records) < number("total_rows")?,
        _ => false,
    })
}

/// Converts a record of the input. Returns `None` for one that holds no data.
fn record(text: &str, format: Format, mapping: &Mapping, note: Note) -> Result<Option<Record>> {
    let object = Object::parse(text)?;
    match format {
        Format::Dynamodb => dynamodb::record(object, mapping, note).map(Some),
        Format::Couchdb => couchdb(object, mapping, note),
        // The answer for a range without keys.
        Format::Etcd if object.has("header") && matches!(object.get("count")?, None | Some("0")) => Ok(None),
        Format::Etcd => etcd(&object, mapping, note).map(Some),
        Format::Consul => consul(&object, mapping, note).map(Some),
        _ => mapping.document(&object, &[], note).map(Some),
    }
}

fn couchdb(object: Object, mapping: &Mapping, note: Note) -> Result<Option<Record>> {
    const DELETED: &str = "a deleted document is skipped";
    let document = match object.get("doc")? {
        _ if object.has("_id") => object,
        Some("null") => {
            note(DELETED);
            return Ok(None);
        }
        Some(document) => Object::parse(document)?,
        None => {
            let what = format!("the record has neither `doc` nor `_id`, only {}", object.names());
            return Err(bad_record(what, "export with _all_docs?include_docs=true"));
        }
    };
    if document.get("_deleted")? == Some("true") {
        note(DELETED);
        return Ok(None);
    }
    if let Some(id) = document.get("_id")?
        && json::string(id)?.starts_with("_design/")
    {
        note("a design document is skipped, because views are not carried");
        return Ok(None);
    }
    if document.get("_attachments")?.is_some_and(|attachments| attachments.contains(r#""stub":true"#)) {
        note("the export lacks the content of attachments; add attachments=true to include it");
    }
    if document.has("_conflicts") {
        note("a document has conflicting revisions, and the export holds only the winning one");
    }
    mapping.document(&document, &[], note).map(Some)
}

fn etcd(pair: &Object, mapping: &Mapping, note: Note) -> Result<Record> {
    let Some(key) = pair.get("key")? else { return Err(not_a_pair(pair, "etcdctl get '' --prefix -w json")) };
    if !matches!(pair.get("lease")?, None | Some("0")) {
        note("a key has a lease, whose time the export lacks; the key will not expire with it");
    }
    let value = pair.get("value")?;
    if value.is_none() {
        note("a key has an empty value, or the export was made with --keys-only");
    }
    mapping.pair(json::base64(key)?, value.map(json::base64).transpose()?.unwrap_or_default())
}

fn consul(pair: &Object, mapping: &Mapping, note: Note) -> Result<Record> {
    // The command writes its names in lower case, and the HTTP API with a capital.
    let get = |name, capitalized| anyhow::Ok(pair.get(name)?.or(pair.get(capitalized)?));
    let (Some(key), Some(value)) = (get("key", "Key")?, get("value", "Value")?) else {
        return Err(not_a_pair(pair, "consul kv export"));
    };
    if !matches!(get("flags", "Flags")?, None | Some("0")) {
        note("the flags of a key are not carried");
    }
    let value = if value == "null" { Vec::new() } else { json::base64(value)? };
    mapping.pair(json::string(key)?.as_bytes().to_vec(), value)
}

fn not_a_pair(object: &Object, command: &str) -> anyhow::Error {
    bad_record(
        format!("the record is not a key and a value; its fields are {}", object.names()),
        format!("export with `{command}`"),
    )
}
