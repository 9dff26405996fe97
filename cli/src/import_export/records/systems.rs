//! Knows where each JSON format keeps its records, and what they hold that Merganser does not carry.
//!
//! MongoDB's Extended JSON is kept, since plain JSON lacks its types. DynamoDB's wrappers are removed, since programs
//! never see them.

use super::{
    args::Format,
    bad_record,
    couchdb::{self, Revisions},
    dynamodb,
    json::{self, Object},
    json_stream::{self, Found},
    mapping::{Mapping, Note},
    pages::Pages,
    quoted,
};
use crate::import_export::{
    jsonl::Record,
    load::{
        Parsed,
        Severity::{Warning, WarningIfAll},
        Sink,
    },
    source::Source,
};
use anyhow::Result;

pub(super) fn read(
    mut text: Source,
    format: Format,
    mapping: &Mapping,
    pages: &mut Pages,
    revisions: &mut Revisions,
    sink: &mut Sink,
) -> Result<()> {
    let requests = match (&mapping.args.array, format) {
        (None, Format::Dynamodb) => dynamodb::requests_path(&mut text)?,
        _ => None,
    };
    let array = mapping.args.array.as_deref().or(requests.as_deref());
    let lists = match (array, format) {
        (Some(path), _) => vec![path],
        (None, Format::Dynamodb) => vec!["Items"],
        (None, Format::Couchdb) => vec!["rows", "docs"],
        (None, Format::Etcd) => vec!["kvs"],
        _ => Vec::new(),
    };
    let mut elements = 0;
    json_stream::read(text, &lists, &mut |place, found| {
        elements = place.element.unwrap_or(elements);
        let note: Note = &mut |severity, message| sink.note(place, severity, message);
        let record = match found {
            Found::Element(text) => record(&text, format, mapping, revisions, note),
            Found::Single(text) => match array {
                Some(name) => {
                    Err(bad_record(format!("the object has no array {}", quoted(name)), "check --array"))
                }
                None => record(&text, format, mapping, revisions, note),
            },
            Found::Envelope(text) => {
                let records = std::mem::take(&mut elements);
                envelope(&text, format, requests.as_deref())
                    .and_then(|envelope| {
                        pages.add(&envelope, array.unwrap_or_default(), records, place, sink)
                    })
                    .map(|()| None)
            }
            Found::Invalid(error) => Err(error),
        };
        match record.transpose() {
            Some(record) => sink.send_parsed(place, record),
            None => Ok(()),
        }
    })
}

/// Parses an envelope, and fails if it holds data that would be lost.
fn envelope<'a>(text: &'a str, format: Format, requests: Option<&str>) -> Result<Object<'a>> {
    let envelope = Object::parse(text)?;
    if format == Format::Couchdb && envelope.has("_id") {
        let what = "a document with the array `rows` or `docs` cannot be told from a list of documents";
        return Err(bad_record(what, "import it with --format json --key _id"));
    }
    if let Some(path) = requests {
        dynamodb::refuse_other_tables(text, path)?;
    }
    Ok(envelope)
}

/// Converts a record of the input. Returns `None` for one that holds no data.
fn record(
    text: &str,
    format: Format,
    mapping: &Mapping,
    revisions: &mut Revisions,
    note: Note,
) -> Result<Option<Parsed>> {
    let object = Object::parse(text)?;
    let record = match format {
        Format::Dynamodb => dynamodb::record(object, mapping, note)?,
        Format::Couchdb => return couchdb::record(object, mapping, revisions, note),
        // The answer for a range without keys.
        Format::Etcd if object.has("header") && matches!(object.get("count")?, None | Some("0")) => {
            return Ok(None);
        }
        Format::Etcd => etcd(&object, mapping, note)?,
        Format::Consul => consul(&object, mapping, note)?,
        _ => mapping.parse(&object, &[], note)?,
    };
    Ok(Some(record.into()))
}

fn etcd(pair: &Object, mapping: &Mapping, note: Note) -> Result<Record> {
    let Some(key) = pair.get("key")? else { return Err(not_a_pair(pair, "etcdctl get '' --prefix -w json")) };
    if !matches!(pair.get("lease")?, None | Some("0")) {
        note(Warning, "a key has a lease, whose time the export lacks; the key will not expire with it");
    }
    let value = pair.get("value")?;
    if value.is_none() {
        note(WarningIfAll, "a key has an empty value, or the export was made with --keys-only");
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
        note(Warning, "the flags of a key are not carried");
    }
    if !matches!(get("session", "Session")?, None | Some("null" | r#""""#)) {
        note(
            Warning,
            "a key is locked by a session, which is not carried; the key will not be released with it",
        );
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
