//! The JSON fields that `batch` and export lines share: bytes are either text in `NAME`, or hexadecimal
//! digits in `NAME_hex`.

use bytes::Bytes;
use merganser_client::Error;

/// A field that may be text, and its `_hex` counterpart.
pub(crate) type TextOrHex = (Option<String>, Option<String>);

pub(crate) fn invalid(field: &str, reason: impl ToString) -> Error {
    Error::InvalidArgument { field: field.into(), reason: reason.to_string() }
}

/// Converts a JSON parse error. It drops the parser's line number, which would mislead because the parser
/// sees one line at a time.
pub(crate) fn invalid_json(error: &serde_json::Error) -> Error {
    invalid("line", error.to_string().replace(" at line 1 column ", " at column "))
}

/// Decodes a field that must be given in exactly one of the two forms.
pub(crate) fn decode(field: &str, given: TextOrHex) -> Result<Bytes, Error> {
    match given {
        (Some(text), None) => Ok(text.into()),
        (None, Some(digits)) => {
            hex::decode(digits).map(Bytes::from).map_err(|_| invalid(field, "is not hexadecimal"))
        }
        _ => Err(invalid(field, format!("give exactly one of `{field}` and `{field}_hex`"))),
    }
}

/// Decodes a key and its optional sort key.
pub(crate) fn decode_key(key: TextOrHex, sort: TextOrHex) -> Result<Bytes, Error> {
    let key = decode("key", key)?;
    let sort = if sort == (None, None) { Bytes::new() } else { decode("sort", sort)? };
    if sort.is_empty() { Ok(key) } else { merganser_client::key(key, sort) }
}

/// Encodes bytes as text if they are readable, and as hexadecimal digits otherwise. In JSON, neither form is
/// more than twice as long as the bytes.
pub(crate) fn encode(bytes: &[u8]) -> TextOrHex {
    let is_readable = |text: &&str| !text.contains(|c: char| c.is_control() && !"\n\r\t".contains(c));
    match std::str::from_utf8(bytes).ok().filter(is_readable) {
        Some(text) => (Some(text.to_owned()), None),
        None => (None, Some(hex::encode(bytes))),
    }
}
