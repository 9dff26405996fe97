//! Takes the key, the value and the time of expiry from the fields of a record.

use super::{
    args::{Format, RecordArgs},
    bad_record, expiry,
    json::{self, Object},
    quoted,
    sort_order::{self, SortOrder},
    spelling,
};
use crate::{
    failure::Failure,
    import_export::{
        documents::KEY_NAMES,
        jsonl::{Record, Version},
        load::Severity::{self, Info},
        refuse_flags,
    },
};
use anyhow::{Context as _, Result};
use merganser_client::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use std::sync::Arc;

const JSON: &str = "application/json";
/// The field in which `export` writes sort keys. It is empty for a key that has none.
pub(super) const EXPORTED_SORT_KEY: &str = KEY_NAMES[1];

/// Adds a message about the current record to the summary.
pub(super) type Note<'a> = &'a mut dyn FnMut(Severity, &str);

#[derive(Clone)]
pub(super) struct Mapping {
    pub(super) args: RecordArgs,
    prefix: String,
    /// Shared by the files of an import.
    sort_order: Arc<SortOrder>,
}

impl Mapping {
    pub(super) fn new(args: &RecordArgs, prefix: &str) -> Result<Mapping, Failure> {
        let mut args = args.clone();
        match args.format {
            Some(Format::Etcd | Format::Consul) => {
                refuse_flags(
                    &args.field_flags(),
                    "is not for etcd or Consul, whose keys and values have no fields",
                )?;
            }
            Some(Format::Mongodb | Format::Couchdb) => _ = args.key.get_or_insert_with(|| "_id".into()),
            _ if args.key.is_none() && !args.table.key_by_line => {
                return Err(Failure::usage(
                    "the records need a key",
                    "name the field or column that holds it: --key FIELD; for a table without one, add --key-by-line",
                ));
            }
            _ => {}
        }
        Ok(Mapping { args, prefix: prefix.into(), sort_order: Arc::default() })
    }

    /// Converts a record that has fields. Those in `binary` hold bytes in base64.
    pub(super) fn parse(&self, document: &Object, binary: &[&str], note: Note) -> Result<Record> {
        let args = &self.args;
        let name = args.key.as_deref().unwrap_or_default();
        let field = key_field(document, name)?;
        let (written, _) = key_part(field, name, binary, args, note)?;
        let key = spelling::of(field, written, false, args)?;
        let sort = self.sort_key(document, binary, note)?;
        let (value, content_type) = match &args.value {
            None => (document.text.as_bytes().to_vec(), JSON),
            Some(name) => match required(document, name)? {
                text if binary.contains(&name.as_str()) => (json::base64(text)?, ""),
                text if text.starts_with('"') => (json::string(text)?.as_bytes().to_vec(), ""),
                text => (text.as_bytes().to_vec(), JSON),
            },
        };
        let mut expires_at_ms = None;
        if let Some(name) = &args.expires {
            expires_at_ms =
                expiry::of(document, name, args, note).with_context(|| format!("field {}", quoted(name)))?;
        }
        let version = Version { value: Some(value.into()), content_type: content_type.into(), expires_at_ms };
        self.record(&key, &sort, version)
    }

    /// Returns the sort key, which is empty if there is none.
    fn sort_key(&self, document: &Object, binary: &[&str], note: Note) -> Result<Vec<u8>> {
        let args = &self.args;
        let Some(name) = &args.sort_key else { return Ok(Vec::new()) };
        let field = key_field(document, name)?;
        if name == EXPORTED_SORT_KEY && field == r#""""# {
            return Ok(Vec::new());
        }
        let (written, is_number) = key_part(field, name, binary, args, note)?;
        let sort = spelling::of(field, written, args.pad_sort_key.is_some(), args)?;
        if let Some(digits) = args.pad_sort_key {
            return padded(&sort, digits.into());
        }
        if is_number {
            note(Info, sort_order::NUMBERS);
        } else if args.format != Some(Format::Dynamodb) {
            // The strings of DynamoDB keep the order that they had there.
            self.sort_order.check(&sort, note);
        }
        Ok(sort)
    }

    /// Converts a record that is only a key and a value.
    pub(super) fn pair(&self, key: Vec<u8>, value: Vec<u8>) -> Result<Record> {
        self.record(&key, b"", Version { value: Some(value.into()), ..Version::default() })
    }

    /// Checks the limits here, and not only in the client, so that a dry run finds the same failures.
    fn record(&self, key: &[u8], sort: &[u8], version: Version) -> Result<Record> {
        let key = [self.prefix.as_bytes(), key].concat();
        let (partition, sort) = match self.args.split_key {
            Some(segments) => split(&key, segments, self.args.separator.as_deref().unwrap_or("/").as_bytes()),
            None => (key.as_slice(), sort),
        };
        let value_bytes = version.value.as_ref().map_or(0, |value| value.len());
        for (what, size, limit) in
            [("key", partition.len() + sort.len(), KEY_BYTES_MAX), ("value", value_bytes, VALUE_BYTES_MAX)]
        {
            if size > limit {
                let key = quoted(&String::from_utf8_lossy(&key));
                let what = format!("{key}: the {what} has {size} bytes, and at most {limit} fit");
                return Err(Failure::new("too_large", what, "").into());
            }
        }
        Ok(Record { key: merganser_client::key(partition, sort)?, versions: vec![version], resolved: None })
    }
}

fn key_field<'a>(document: &Object<'a>, name: &str) -> Result<&'a str> {
    match required(document, name) {
        Err(_) if document.has(&format!("{name}_hex")) => Err(binary_key(name)),
        field => field,
    }
}

/// Returns the error for a key or sort key that `export` has written in hexadecimal.
pub(super) fn binary_key(name: &str) -> anyhow::Error {
    bad_record(
        format!(
            "the record has {} instead of {}, as `export` writes a binary key",
            quoted(&format!("{name}_hex")),
            quoted(name)
        ),
        "to copy binary keys, export to FILE.jsonl, and import that without --key",
    )
}

fn required<'a>(document: &Object<'a>, name: &str) -> Result<&'a str> {
    document.find(name)?.ok_or_else(|| {
        let hint = if document.has("merganser_export") {
            "this is an export of Merganser; import it without --key"
        } else {
            "check the field's name; records within an object need --array FIELD, and another system's export needs --format"
        };
        bad_record(format!("the record has no field {}, only {}", quoted(name), document.names()), hint)
    })
}

/// Returns the bytes of a key or sort key as it is written, and whether the field is a number.
fn key_part(
    field: &str,
    name: &str,
    binary: &[&str],
    args: &RecordArgs,
    note: Note,
) -> Result<(Vec<u8>, bool)> {
    let text = unwrapped(field)?;
    let is_number = json::is_number(field) || field.starts_with(r#"{"$number"#);
    let bytes = if binary.contains(&name) || field.starts_with(r#"{"$binary""#) {
        json::base64(text)?
    } else if text.starts_with('"') {
        let text = json::string(text)?;
        if text.trim() != text {
            note(Info, "a key begins or ends with white space, which is kept");
        }
        text.as_bytes().to_vec()
    } else if json::is_number(text) {
        if text.contains(['.', 'e', 'E']) && !spelling::is_typed(field, args) {
            note(Info, "a number in a key is used as it is written, so 1.0 and 1 are different keys");
        }
        text.as_bytes().to_vec()
    } else {
        let hint = if text.starts_with('{') {
            format!("name a field within it, as {name}.FIELD")
        } else {
            String::new()
        };
        return Err(bad_record(
            format!("the field {} is {}, but a key must be a string or a number", quoted(name), quoted(text)),
            hint,
        ));
    };
    if bytes.is_empty() {
        return Err(bad_record(format!("the field {} is empty, but a key cannot be", quoted(name)), ""));
    }
    Ok((bytes, is_number))
}

/// Returns what a value of MongoDB's Extended JSON wraps, such as the string in `{"$oid":"…"}`. Any other value
/// is returned as it is.
pub(super) fn unwrapped(text: &str) -> Result<&str> {
    const WRAPPERS: [&str; 9] = [
        "$oid",
        "$uuid",
        "$date",
        "$numberInt",
        "$numberLong",
        "$numberDouble",
        "$numberDecimal",
        "$binary.base64",
        "$binary",
    ];
    if text.starts_with(r#"{"$"#) {
        let object = Object::parse(text)?;
        for wrapper in WRAPPERS {
            if let Some(inner) = object.find(wrapper)? {
                return unwrapped(inner);
            }
        }
    }
    Ok(text)
}

fn padded(number: &[u8], digits: usize) -> Result<Vec<u8>> {
    if number.len() > digits || !number.iter().all(u8::is_ascii_digit) {
        let number = quoted(&String::from_utf8_lossy(number));
        let what =
            format!("the sort key {number} is not a whole number of at most {digits} digits without a sign");
        return Err(bad_record(what, "raise --pad-sort-key, or leave it out"));
    }
    Ok([&vec![b'0'; digits - number.len()], number].concat())
}

/// Splits a path after a number of segments. A separator at the very start begins no segment. A path with nothing
/// after these segments stays whole, so that `a` and `a/` remain two keys.
fn split<'a>(path: &'a [u8], segments: u8, separator: &[u8]) -> (&'a [u8], &'a [u8]) {
    let mut rest = if path.starts_with(separator) { separator.len() } else { 0 };
    for _ in 0..segments {
        match path[rest..].windows(separator.len()).position(|window| window == separator) {
            Some(length) => rest += length + separator.len(),
            None => return (path, b""),
        }
    }
    if rest == path.len() { (path, b"") } else { (&path[..rest - separator.len()], &path[rest..]) }
}
