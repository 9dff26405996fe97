//! The lines of a JSON Lines export, and their encoding.

use crate::{
    failure::Failure,
    json_fields::{decode, decode_key, encode, invalid, invalid_json},
};
use bytes::Bytes;
use merganser_client::{Entry, Error, Expiry, Sibling, key_parts};
use merganser_core::base::limits::RECORD_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// The version of the format. Every later release reads it.
pub(super) const FORMAT: u64 = 1;
/// The maximum line length. It fits the largest record in hexadecimal.
pub(super) const LINE_BYTES_MAX: usize = 2 * RECORD_BYTES_MAX;

/// The first line.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) merganser_export: u64,
    #[serde(default)]
    pub(super) keyspace: String,
    #[serde(default)]
    pub(super) policy: String,
}

/// The last line. A file without it is truncated.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct End {
    /// The number of lines between the header and this one.
    pub(super) keys: u64,
    /// The number of keys that the export could not read.
    pub(super) failed: u64,
}

/// A key and all its versions.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Record {
    pub(crate) key: Bytes,
    /// Siblings, the oldest first; or the states of a replicated type.
    pub(crate) versions: Vec<Version>,
    /// The result of the keyspace's resolver for these siblings.
    pub(crate) resolved: Option<Version>,
}

impl Record {
    /// Returns about how much memory the versions take.
    pub(crate) fn size_bytes(&self) -> usize {
        let mut bytes = 0;
        for version in self.versions.iter().chain(&self.resolved) {
            bytes += size_of::<Version>()
                + version.content_type.len()
                + version.value.as_ref().map_or(0, Bytes::len);
        }
        bytes
    }
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(crate) struct Version {
    /// `None` for a concurrent delete.
    pub(crate) value: Option<Bytes>,
    pub(crate) content_type: String,
    pub(crate) expires_at_ms: Option<u64>,
}

/// Any line but the first.
#[derive(Debug, PartialEq)]
pub(super) enum Line {
    Record(Record),
    End(End),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LineJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_hex: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sort: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sort_hex: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    versions: Vec<VersionJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resolved: Option<VersionJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<End>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct VersionJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_hex: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    content_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
}

impl Version {
    /// Returns the siblings of an entry, oldest first.
    pub(crate) fn all_of(entry: &Entry) -> Result<Vec<Version>, Failure> {
        let mut siblings: Vec<(&Sibling, &Expiry)> = entry.siblings().iter().zip(entry.expiries()).collect();
        siblings.sort_by_key(|(sibling, _)| (sibling.stamp.millis, sibling.stamp.logical));
        let version = |(sibling, expiry): (&Sibling, &Expiry)| {
            let expires_at_ms = match expiry {
                Expiry::Never => None,
                Expiry::AtMs(at_ms) => Some(*at_ms),
                Expiry::Unknown => {
                    return Err(Failure::new("server", "the reply lacks the time of expiry", ""));
                }
            };
            let (value, content_type) = (sibling.value().cloned(), sibling.content_type.clone());
            Ok(Version { value, content_type, expires_at_ms })
        };
        siblings.into_iter().map(version).collect()
    }

    fn to_json(&self) -> VersionJson {
        let (value, value_hex) = self.value.as_deref().map(encode).unwrap_or_default();
        let (content_type, expires_at_ms) = (self.content_type.clone(), self.expires_at_ms);
        VersionJson { value, value_hex, deleted: self.value.is_none(), content_type, expires_at_ms }
    }

    fn from_json(json: VersionJson) -> Result<Version, Error> {
        let value = match (json.deleted, (json.value, json.value_hex)) {
            (true, (None, None)) => None,
            (true, _) => return Err(invalid("deleted", "a delete has no value")),
            (false, value) => Some(decode("value", value)?),
        };
        Ok(Version { value, content_type: json.content_type, expires_at_ms: json.expires_at_ms })
    }
}

impl Line {
    pub(super) fn to_json(&self) -> impl Serialize + use<> {
        let record = match self {
            Line::Record(record) => record,
            Line::End(end) => return LineJson { end: Some(*end), ..LineJson::default() },
        };
        let ((key, key_hex), (sort, sort_hex)) = match key_parts(&record.key) {
            (_, []) => (encode(&record.key), (None, None)),
            (partition, sort) => (encode(partition), encode(sort)),
        };
        let versions = record.versions.iter().map(Version::to_json).collect();
        let resolved = record.resolved.as_ref().map(Version::to_json);
        LineJson { key, key_hex, sort, sort_hex, versions, resolved, end: None }
    }

    pub(super) fn parse(text: &str) -> Result<Line, Error> {
        let json: LineJson = serde_json::from_str(text).map_err(|error| invalid_json(&error))?;
        match json.end {
            Some(end) if json.versions.is_empty() => return Ok(Line::End(end)),
            Some(_) => return Err(invalid("end", "the end record has no versions")),
            None => {}
        }
        let key = decode_key((json.key, json.key_hex), (json.sort, json.sort_hex))?;
        let versions: Vec<Version> =
            json.versions.into_iter().map(Version::from_json).collect::<Result<_, _>>()?;
        let resolved = json.resolved.map(Version::from_json).transpose()?;
        if versions.iter().all(|version| version.value.is_none()) {
            return Err(invalid("versions", "there is no value among them"));
        }
        Ok(Line::Record(Record { key, versions, resolved }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(bytes: &'static [u8]) -> Version {
        Version { value: Some(bytes.into()), ..Version::default() }
    }

    #[test]
    fn format_1_is_read_and_written_exactly_so() {
        let typed = Version { content_type: "text/plain".into(), expires_at_ms: Some(7), ..value(b"a\r\n") };
        let key = |partition: &[u8], sort: &[u8]| merganser_client::key(partition, sort).unwrap();
        let record = |key, versions, resolved| Line::Record(Record { key, versions, resolved });
        for (text, line) in [
            (
                r#"{"key":"zoë","sort":"2026","versions":[{"value":"a\r\n","content_type":"text/plain","expires_at_ms":7}]}"#,
                record(key("zoë".as_bytes(), b"2026"), vec![typed], None),
            ),
            (
                r#"{"key_hex":"ff","sort_hex":"00","versions":[{"value":""},{"deleted":true}],"resolved":{"value_hex":"1b"}}"#,
                record(key(b"\xff", b"\0"), vec![value(b""), Version::default()], Some(value(b"\x1b"))),
            ),
            (r#"{"key":"a/b","versions":[{"value":"v"}]}"#, record("a/b".into(), vec![value(b"v")], None)),
            (r#"{"end":{"keys":3,"failed":1}}"#, Line::End(End { keys: 3, failed: 1 })),
        ] {
            assert_eq!(Line::parse(text).unwrap(), line);
            assert_eq!(serde_json::to_string(&line.to_json()).unwrap(), text);
        }
    }

    #[test]
    fn a_line_that_would_be_stored_in_part_is_refused() {
        for (text, reason) in [
            (r#"{"key":"a"}"#, "no value"),
            (r#"{"key":"a","versions":[{"deleted":true}]}"#, "no value"),
            (r#"{"key":"a","versions":[{}]}"#, "value_hex"),
            (r#"{"key":"a","versions":[{"value":"v","deleted":true}]}"#, "a delete has no value"),
            (r#"{"key":"a","versions":[{"value":"v","ttl":1}]}"#, "unknown field `ttl`"),
            (r#"{"key":"a","versions":[{"value":"v"}],"end":{"keys":1,"failed":0}}"#, "end record"),
            (r#"{"versions":[{"value":"v"}]}"#, "key_hex"),
            (r#"{"key":"a","versions":[{"val"#, "at column"),
        ] {
            let error = Line::parse(text).unwrap_err().what();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
