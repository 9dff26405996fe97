//! Converts DynamoDB's typed JSON to plain JSON: `{"price":{"N":"1.50"}}` becomes `{"price":1.50}`.

use super::{
    bad_record,
    json::{self, Object},
    mapping::{Mapping, Note},
    quoted,
};
use crate::import_export::{
    jsonl::Record,
    load::Severity::Info,
    source::{Source, peek},
};
use anyhow::Result;

/// How far into a file its first request is looked for: three names, with their indentation.
const START_QUOTES: usize = 6;
const START_BYTES_MAX: usize = 4 << 10;

/// Returns the path of the first table's requests, if the text is an input of `aws dynamodb batch-write-item`.
pub(super) fn requests_path(text: &mut Source) -> Result<Option<String>> {
    let mut start = peek(text, &|start| {
        start.len() >= START_BYTES_MAX || start.split(|byte| *byte == b'"').count() > START_QUOTES
    })?;
    // The name of a table has neither spaces nor quotes.
    start.retain(|byte| !byte.is_ascii_whitespace());
    let start = String::from_utf8_lossy(&start);
    let parts = Vec::from_iter(start.split('"'));
    Ok(match parts[..] {
        ["{", table, ":[{", "PutRequest" | "DeleteRequest", ..] => Some(table.into()),
        ["{", "RequestItems", ":{", table, ":[{", ..] => Some(format!("RequestItems.{table}")),
        _ => None,
    })
}

/// Fails if an envelope still has requests after those of its first table were taken out.
pub(super) fn refuse_other_tables(envelope: &str, path: &str) -> Result<()> {
    if envelope.contains(r#"[{"PutRequest":"#) || envelope.contains(r#"[{"DeleteRequest":"#) {
        let what =
            format!("the file has requests for other tables than {}, which are not read", quoted(path));
        return Err(bad_record(what, "import each table by itself, and name it with --array"));
    }
    Ok(())
}

pub(super) fn record(object: Object, mapping: &Mapping, note: Note) -> Result<Record> {
    // An export to S3 wraps each item, and a scan does not.
    let item = match object.fields.as_slice() {
        [(name, item)] if name == "Item" => Object::parse(item)?,
        [(name, request)] if name == "PutRequest" && request.starts_with(r#"{"Item":"#) => {
            return record(Object::parse(request)?, mapping, note);
        }
        [(name, request)] if name == "DeleteRequest" && request.starts_with(r#"{"Key":"#) => {
            return Err(bad_record(
                "an import does not carry out a `DeleteRequest`",
                "delete the key yourself",
            ));
        }
        _ => object,
    };
    let mut plain = Plain::default();
    plain.push_map(&item)?;
    if plain.has_set {
        note(Info, "a set is stored as a JSON array");
    }
    if plain.has_binary {
        note(Info, "a binary attribute is stored as a JSON string in base64");
    }
    let binary = item.fields.iter().filter(|(_, typed)| typed.starts_with(r#"{"B":"#));
    let binary = Vec::from_iter(binary.map(|(name, _)| name.as_ref()));
    mapping.parse(&Object::parse(&plain.json)?, &binary, note)
}

#[derive(Default)]
struct Plain {
    json: String,
    has_set: bool,
    has_binary: bool,
}

impl Plain {
    fn push_map(&mut self, map: &Object) -> Result<()> {
        self.json.push('{');
        for (index, (name, typed)) in map.fields.iter().enumerate() {
            self.json.push_str(if index > 0 { "," } else { "" });
            json::push_string(&mut self.json, name)?;
            self.json.push(':');
            self.push_typed(typed)?;
        }
        self.json.push('}');
        Ok(())
    }

    fn push_typed(&mut self, typed: &str) -> Result<()> {
        if typed.starts_with('{')
            && let [(kind, value)] = Object::parse(typed)?.fields.as_slice()
        {
            return self.push(kind, value);
        }
        Err(not_typed(typed))
    }

    fn push(&mut self, kind: &str, value: &str) -> Result<()> {
        self.has_binary |= kind == "B";
        match (kind, value) {
            ("S" | "B", _) if value.starts_with('"') => self.json.push_str(value),
            ("BOOL", "true" | "false") => self.json.push_str(value),
            ("NULL", "true") => self.json.push_str("null"),
            ("N", _) if json::is_number(value.trim_matches('"')) => {
                self.json.push_str(value.trim_matches('"'))
            }
            ("M", _) => self.push_map(&Object::parse(value)?)?,
            ("L" | "SS" | "NS" | "BS", _) => {
                self.has_set |= kind != "L";
                self.json.push('[');
                for (index, element) in json::elements(value)?.into_iter().enumerate() {
                    self.json.push_str(if index > 0 { "," } else { "" });
                    match kind.strip_suffix('S') {
                        Some(element_kind) => self.push(element_kind, element)?,
                        None => self.push_typed(element)?,
                    }
                }
                self.json.push(']');
            }
            _ => return Err(not_typed(&format!(r#"{{"{kind}":{value}}}"#))),
        }
        Ok(())
    }
}

fn not_typed(text: &str) -> anyhow::Error {
    bad_record(
        format!(
            r#"{} is not a DynamoDB attribute value, such as {{"S":"text"}} or {{"N":"1.5"}}"#,
            quoted(text)
        ),
        "give a full export in DynamoDB JSON, or read plain JSON with --format json",
    )
}
