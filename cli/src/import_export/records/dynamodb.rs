//! Converts DynamoDB's typed JSON to plain JSON: `{"price":{"N":"1.50"}}` becomes `{"price":1.50}`.

use super::{
    bad_record,
    json::{self, Object},
    mapping::{Mapping, Note},
    quoted,
};
use crate::import_export::jsonl::Record;
use anyhow::Result;

pub(super) fn record(object: Object, mapping: &Mapping, note: Note) -> Result<Record> {
    // An export to S3 wraps each item, and a scan does not.
    let item = match object.fields.as_slice() {
        [(name, item)] if name == "Item" => Object::parse(item)?,
        _ => object,
    };
    let mut plain = Plain::default();
    plain.push_map(&item)?;
    if plain.has_set {
        note("a set is stored as a JSON array");
    }
    if plain.has_binary {
        note("a binary attribute is stored as a JSON string in base64");
    }
    let binary = item.fields.iter().filter(|(_, typed)| typed.starts_with(r#"{"B":"#));
    let binary = Vec::from_iter(binary.map(|(name, _)| name.as_ref()));
    mapping.document(&Object::parse(&plain.json)?, &binary, note)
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
