//! Checks the values inside items, so that every client can read them and write them again.
//!
//! A state keeps their bytes as they are, because decoding would reorder members and change types of numbers.

use merganser_plugin_sdk::Rejection;
use serde::de::IgnoredAny;

use crate::nesting;
use crate::wire::{Reader, kind, malformed};

/// The first byte of a value in lib0's encoding.
pub(crate) mod tag {
    pub(crate) const BYTES: u8 = 116;
    pub(crate) const ARRAY: u8 = 117;
    pub(crate) const OBJECT: u8 = 118;
    pub(crate) const STRING: u8 = 119;
    pub(crate) const TRUE: u8 = 120;
    pub(crate) const FALSE: u8 = 121;
    pub(crate) const BIG_INTEGER: u8 = 122;
    pub(crate) const FLOAT_64: u8 = 123;
    pub(crate) const FLOAT_32: u8 = 124;
    pub(crate) const INTEGER: u8 = 125;
    pub(crate) const NULL: u8 = 126;
    pub(crate) const UNDEFINED: u8 = 127;
}

/// The numbers of the shared types. The two others, 0 and 4, are the array and the XML fragment.
pub(crate) mod shared_type {
    pub(crate) const MAP: u64 = 1;
    pub(crate) const TEXT: u64 = 2;
    pub(crate) const XML_ELEMENT: u64 = 3;
    pub(crate) const XML_HOOK: u64 = 5;
    pub(crate) const XML_TEXT: u64 = 6;
}

/// Yjs passes a subdocument's options to `new Y.Doc`. It never writes these, and other values for them would
/// make clients throw.
const RESERVED_OPTIONS: [&str; 3] = ["guid", "gcFilter", "__proto__"];

/// Reads past one value of an item of this kind.
pub(crate) fn check(reader: &mut Reader<'_>, kind: u8) -> Result<(), Rejection> {
    match kind {
        kind::ANY => check_any(reader, 0),
        kind::JSON => match reader.string()? {
            "undefined" => Ok(()),
            text => check_json(text),
        },
        kind::BINARY => reader.bytes().map(drop),
        kind::EMBED => check_json(reader.string()?),
        kind::FORMAT => {
            let _attribute = reader.string()?;
            check_json(reader.string()?)
        }
        kind::TYPE => match reader.number()? {
            shared_type::XML_ELEMENT | shared_type::XML_HOOK => reader.string().map(drop),
            ..=shared_type::XML_TEXT => Ok(()),
            _ => Err(malformed("a shared type is unknown to Yjs 13")),
        },
        kind::SUBDOCUMENT => check_subdocument(reader),
        _ => Err(malformed("a kind of content is unknown to Yjs 13")),
    }
}

/// `depth` is the number of arrays and objects around the value.
fn check_any(reader: &mut Reader<'_>, depth: usize) -> Result<(), Rejection> {
    match reader.byte()? {
        tag::UNDEFINED | tag::NULL | tag::TRUE | tag::FALSE => Ok(()),
        tag::INTEGER => reader.varint().map(drop),
        tag::FLOAT_32 => reader.take(4).map(drop),
        tag::FLOAT_64 | tag::BIG_INTEGER => reader.take(8).map(drop),
        tag::STRING => reader.string().map(drop),
        tag::BYTES => reader.bytes().map(drop),
        tag::ARRAY => {
            nesting::check(depth + 1)?;
            for _ in 0..reader.count()? {
                check_any(reader, depth + 1)?;
            }
            Ok(())
        }
        tag::OBJECT => {
            nesting::check(depth + 1)?;
            for _ in 0..reader.count()? {
                // A client would take the object for a `Uint8Array`, and throw when it encodes the document.
                if reader.string()? == "__proto__" && reader.peek() == Some(tag::BYTES) {
                    return Err(malformed("an object has bytes as its prototype"));
                }
                check_any(reader, depth + 1)?;
            }
            Ok(())
        }
        _ => Err(malformed("a value has an unknown type")),
    }
}

fn check_subdocument(reader: &mut Reader<'_>) -> Result<(), Rejection> {
    let _guid = reader.string()?;
    if reader.byte()? != tag::OBJECT {
        return Err(malformed("the options of a subdocument are not an object"));
    }
    for _ in 0..reader.count()? {
        if RESERVED_OPTIONS.contains(&reader.string()?) {
            return Err(malformed("a subdocument has a reserved option"));
        }
        check_any(reader, 1)?;
    }
    Ok(())
}

/// Accepts what `JSON.parse` does. That includes `"\ud800"` and `1e999`, which `serde_json::Value` refuses.
fn check_json(text: &str) -> Result<(), Rejection> {
    serde_json::from_str::<IgnoredAny>(text).map_err(|_| malformed("a value is not JSON"))?;
    let mut depth = 0;
    let mut is_in_string = false;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b'[' | b'{' if !is_in_string => {
                depth += 1;
                nesting::check(depth)?;
            }
            b']' | b'}' if !is_in_string => depth -= 1,
            _ => {}
        }
    }
    Ok(())
}
