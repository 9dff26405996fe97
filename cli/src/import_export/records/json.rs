//! Takes JSON text apart without converting it, so that numbers, escapes and the order of fields stay as written.
//!
//! Records are split with the stream parser of `serde_json`. Its `RawValue` would need a visitor, and longer code, to
//! keep the order of fields and notice duplicates.

use super::{bad_record, quoted, start::utf8};
use anyhow::Result;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// The maximum nesting of objects and arrays. It is the limit of `json-merge`.
pub(super) const DEPTH_MAX: usize = 128;

/// Checks a record that begins on `line`, and returns it without the white space between its tokens. The other
/// functions of this module expect such text. An envelope has no `line`, because its records are cut out of it.
pub(in crate::import_export) fn compact(bytes: &[u8], line: Option<u64>) -> Result<String> {
    let text = utf8(bytes)?;
    if let Err(error) = serde_json::from_str::<IgnoredAny>(text) {
        let message = error.to_string();
        let cause = message.split(" at line ").next().unwrap_or_default();
        let place = match (line, error.line() as u64) {
            (None, _) => "in the object around the records".into(),
            (_, 0 | 1) => format!("at byte {} of the record", error.column()),
            (Some(line), within) => format!("in line {}", line + within - 1),
        };
        return Err(bad_record(format!("invalid JSON {place}: {cause}"), ""));
    }
    let mut compact = String::with_capacity(text.len());
    let (mut kept_from, mut index, mut depth, mut is_in_string) = (0, 0, 0, false);
    while index < bytes.len() {
        match bytes[index] {
            b'"' => is_in_string = !is_in_string,
            b'\\' => index += 1,
            _ if is_in_string => {}
            b'{' | b'[' if depth == DEPTH_MAX => {
                return Err(bad_record(
                    format!("the record is nested more than {DEPTH_MAX} levels deep"),
                    "",
                ));
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b' ' | b'\t' | b'\r' | b'\n' => {
                compact.push_str(&text[kept_from..index]);
                kept_from = index + 1;
            }
            _ => {}
        }
        index += 1;
    }
    compact.push_str(&text[kept_from..]);
    Ok(compact)
}

/// A JSON object, with the text of each field's value.
pub(in crate::import_export) struct Object<'a> {
    pub(super) text: &'a str,
    pub(in crate::import_export) fields: Vec<(Cow<'a, str>, &'a str)>,
}

impl<'a> Object<'a> {
    pub(in crate::import_export) fn parse(text: &'a str) -> Result<Object<'a>> {
        let Some(mut rest) = text.strip_prefix('{') else {
            return Err(bad_record(format!("{} is not a JSON object", quoted(text)), ""));
        };
        let mut fields = Vec::new();
        while rest.starts_with('"') {
            let name = take_value(&mut rest)?;
            fields.push((string(name)?, take_value(&mut rest)?));
        }
        Ok(Object { text, fields })
    }

    /// Returns the value of a field. Fails if the object has it twice, because programs disagree on which counts.
    pub(super) fn get(&self, name: &str) -> Result<Option<&'a str>> {
        let mut values = self.fields.iter().filter(|(other, _)| other == name).map(|(_, value)| *value);
        match (values.next(), values.next()) {
            (value, None) => Ok(value),
            _ => Err(bad_record(format!("the record has the field {} twice", quoted(name)), "")),
        }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|(other, _)| other == name)
    }

    /// Like [`Object::get`], but if no field has this name, `a.b` means the field `b` within `a`.
    pub(super) fn find(&self, path: &str) -> Result<Option<&'a str>> {
        if let Some(value) = self.get(path)? {
            return Ok(Some(value));
        }
        let Some((outer, inner)) = path.split_once('.') else { return Ok(None) };
        match self.get(outer)? {
            Some(value) if value.starts_with('{') => Object::parse(value)?.find(inner),
            _ => Ok(None),
        }
    }

    /// Lists the names of the fields, for a message.
    pub(super) fn names(&self) -> String {
        quoted(&Vec::from_iter(self.fields.iter().map(|(name, _)| name.as_ref())).join(", "))
    }
}

/// Returns the text of each element of an array.
pub(super) fn elements(text: &str) -> Result<Vec<&str>> {
    let Some(mut rest) = text.strip_prefix('[') else {
        return Err(bad_record(format!("{} is not a JSON array", quoted(text)), ""));
    };
    let mut elements = Vec::new();
    while !matches!(rest, "" | "]") {
        elements.push(take_value(&mut rest)?);
    }
    Ok(elements)
}

/// Removes a value and the punctuation after it from the start of `rest`, and returns the value.
fn take_value<'a>(rest: &mut &'a str) -> Result<&'a str> {
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
    values.next().transpose()?;
    let (value, after) = rest.split_at(values.byte_offset());
    *rest = after.get(1..).unwrap_or_default();
    Ok(value)
}

/// Returns the content of a JSON string.
pub(in crate::import_export) fn string(text: &str) -> Result<Cow<'_, str>> {
    match text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(content) if !content.contains('\\') => Ok(content.into()),
        _ => match serde_json::from_str::<String>(text) {
            Ok(content) => Ok(content.into()),
            Err(_) => Err(bad_record(format!("{} is not a string of Unicode characters", quoted(text)), "")),
        },
    }
}

/// Returns the bytes that a JSON string holds in base64.
pub(super) fn base64(text: &str) -> Result<Vec<u8>> {
    BASE64_STANDARD
        .decode(string(text)?.as_bytes())
        .map_err(|_| bad_record(format!("{} is not base64", quoted(text)), ""))
}

/// Returns whether the text is exactly one JSON number, of any size.
pub(super) fn is_number(text: &str) -> bool {
    text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
        && text.ends_with(|c: char| c.is_ascii_digit())
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Appends the text as a JSON string.
pub(super) fn push_string(json: &mut String, text: &str) -> Result<()> {
    json.push_str(&serde_json::to_string(text)?);
    Ok(())
}
