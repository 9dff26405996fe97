//! What the lines of `batch` and of an export have in common: bytes are text in `NAME`, or hexadecimal digits in `NAME_hex`.

use crate::output::{from_hex, hex};
use bytes::Bytes;
use merganser_client::Error;

/// A field that may be text, and its `_hex` counterpart.
pub(crate) type TextOrHex = (Option<String>, Option<String>);

pub(crate) fn invalid(field: &str, reason: impl ToString) -> Error {
    Error::InvalidArgument { field: field.into(), reason: reason.to_string() }
}

/// Why a line is not the expected JSON. The parser sees one line at a time, so its own line number would mislead.
pub(crate) fn invalid_json(error: &serde_json::Error) -> Error {
    invalid("line", error.to_string().replace(" at line 1 column ", " at column "))
}

/// The bytes of a field that is given in exactly one of the two forms.
pub(crate) fn decode(field: &str, given: TextOrHex) -> Result<Bytes, Error> {
    match given {
        (Some(text), None) => Ok(text.into()),
        (None, Some(digits)) => {
            from_hex(&digits).map(Bytes::from).ok_or_else(|| invalid(field, "is not hexadecimal"))
        }
        _ => Err(invalid(field, format!("give exactly one of `{field}` and `{field}_hex`"))),
    }
}

/// A key with its sort key, if it has one.
pub(crate) fn decode_key(key: TextOrHex, sort: TextOrHex) -> Result<Bytes, Error> {
    let key = decode("key", key)?;
    let sort = if sort == (None, None) { Bytes::new() } else { decode("sort", sort)? };
    if sort.is_empty() { Ok(key) } else { merganser_client::key(key, sort) }
}

/// Text where that is readable, hexadecimal digits otherwise. In JSON neither is more than twice as long as the bytes.
pub(crate) fn encode(bytes: &[u8]) -> TextOrHex {
    let is_readable = |text: &&str| !text.contains(|c: char| c.is_control() && !"\n\r\t".contains(c));
    match std::str::from_utf8(bytes).ok().filter(is_readable) {
        Some(text) => (Some(text.to_owned()), None),
        None => (None, Some(hex(bytes))),
    }
}
