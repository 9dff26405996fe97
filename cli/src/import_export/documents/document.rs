//! Turns a key and its value into one line of JSON.

use super::DocumentArgs;
use crate::{
    failure::Failure,
    import_export::records::json::{self, Object},
    json_fields::encode,
};
use anyhow::Result;
use merganser_client::key_parts;
use std::borrow::Cow;

/// Returns the value as JSON without white space between its tokens, with the keys that the options name.
pub(super) fn new(key: &[u8], value: &[u8], args: &DocumentArgs) -> Result<String> {
    let value = std::str::from_utf8(value).map_err(|_| not_json("it is not UTF-8 text"))?;
    let value = value.trim_start_matches(merganser_server::text::MARK);
    let text = json::compact(value.as_bytes(), Some(1)).map_err(|error| not_json(&error.to_string()))?;
    with_keys(text, key, [args.key_field.as_deref(), args.sort_key_field.as_deref()])
}

/// Adds the key and the sort key, each if it has a name.
pub(super) fn with_keys(mut text: String, key: &[u8], names: [Option<&str>; 2]) -> Result<String> {
    let (key, sort) = key_parts(key);
    for (name, part) in names.into_iter().zip([key, sort]).rev() {
        let Some(name) = name else { continue };
        let (name, value) = key_field(name, part);
        text = with_field(&text, &name, &value)?;
    }
    Ok(text)
}

/// Returns the name, with underscores after it if one of the documents has such a field.
pub(super) fn unused_name(name: &str, documents: &[&str]) -> String {
    let mut name = name.to_owned();
    while documents.iter().any(|text| {
        Object::parse(&as_object(text))
            .is_ok_and(|object| object.fields.iter().any(|(other, _)| *other == name))
    }) {
        name.push('_');
    }
    name
}

/// Returns the name and the value of the field for a key or sort key.
pub(super) fn key_field(name: &str, part: &[u8]) -> (String, String) {
    match encode(part).0 {
        Some(text) => (name.to_owned(), text),
        None => (format!("{name}_hex"), hex::encode(part)),
    }
}

fn not_json(why: &str) -> Failure {
    let hint = "--format jsonl exports any value; for a replicated type, add --query";
    Failure::new("not_json", format!("the value cannot be read as JSON: {why}"), hint)
}

/// Returns an object as it is, and wraps any other value as the field `value`.
pub(super) fn as_object(text: &str) -> Cow<'_, str> {
    if text.starts_with('{') { text.into() } else { format!(r#"{{"value":{text}}}"#).into() }
}

/// Returns the content of a string, nothing for `null`, and the JSON text of any other value.
pub(super) fn cell(value: &str) -> Result<Cow<'_, str>> {
    match value {
        "null" => Ok("".into()),
        _ if value.starts_with('"') => json::string(value),
        _ => Ok(value.into()),
    }
}

/// Puts a field first in the document, unless the document already has it with that value.
fn with_field(text: &str, name: &str, value: &str) -> Result<String> {
    let text = as_object(text);
    let object = Object::parse(&text)?;
    if let Some((_, existing)) = object.fields.iter().find(|(other, _)| other == name) {
        if cell(existing)? == value {
            return Ok(text.to_string());
        }
        let what = format!("the document already has a field `{name}`, with another value");
        let hint =
            "give the key an unused name with --key-field NAME, or the sort key with --sort-key-field NAME";
        return Err(Failure::new("field_exists", what, hint).into());
    }
    let comma = if object.fields.is_empty() { "" } else { "," };
    let (name, value) = (serde_json::to_string(name)?, serde_json::to_string(value)?);
    Ok(format!("{{{name}:{value}{comma}{}", &text[1..]))
}
