//! Counts the entries in the repeated fields of a request or a peer's frame before it is decoded.
//!
//! A limit on the encoded size does not bound memory: an empty item of a batch takes 2 bytes on the wire, and
//! about 350 once decoded. The build finds the repeated fields in the `.proto` files, so new ones are covered.

use crate::internal::v1::Frame;
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;
use tonic::metadata::MetadataValue;

/// The most entries in all lists of one request, at any depth. It admits a backup's record of the most
/// keyspaces that a cluster can have. Services have lower limits for single lists.
pub const ENTRIES_MAX: usize = 16_384;
/// What is wrong with the field at which [`ENTRIES_MAX`] is exceeded.
pub const TOO_MANY: &str = "has too many entries; the maximum for a whole request is 16384";
/// The most entries in all lists of one frame between peers. A frame holds about 1 MiB of messages, and those
/// that come in numbers take more than 4 bytes each.
pub const FRAME_ENTRIES_MAX: usize = 1 << 18;
/// The trailer of a refusal that names the field.
const REFUSED_FIELD: &str = "merganser-refused-field";

/// A message that a method takes or returns, or a frame.
pub trait Lists {
    /// The fields that are lists or contain some. Empty for replies, which are not limited.
    const FIELDS: &[Field];
}

/// A field that is a list or contains one.
pub struct Field {
    number: u32,
    name: &'static str,
    is_list: bool,
    inner: &'static [Field],
}

include!("generated/lists.rs");

/// Fails if an encoded `T` has too many entries. It stops reading at the first one beyond the limit.
pub fn check<T: Lists>(encoded: &[u8]) -> Result<(), Status> {
    // An entry takes at least two bytes, so most requests need no counting.
    if T::FIELDS.is_empty() || encoded.len() <= 2 * ENTRIES_MAX {
        return Ok(());
    }
    let mut entries_left = ENTRIES_MAX;
    match count(T::FIELDS, encoded, &mut entries_left) {
        Ok(None) => Ok(()),
        Ok(Some(field)) => {
            let mut status = Status::invalid_argument(format!("{field} {TOO_MANY}"));
            status.metadata_mut().insert(REFUSED_FIELD, MetadataValue::from_static(field));
            Err(status)
        }
        Err(malformed) => Err(Status::internal(malformed.to_string())),
    }
}

/// Returns whether an encoded frame has more than [`FRAME_ENTRIES_MAX`] entries.
pub fn frame_has_too_many(encoded: &[u8]) -> bool {
    let mut entries_left = FRAME_ENTRIES_MAX;
    encoded.len() > 2 * FRAME_ENTRIES_MAX
        && matches!(count(Frame::FIELDS, encoded, &mut entries_left), Ok(Some(_)))
}

/// Returns the field that [`check`] has refused with this status, or `None` for any other status.
pub fn refused_field(status: &Status) -> Option<&str> {
    status.metadata().get(REFUSED_FIELD)?.to_str().ok()
}

/// Subtracts the entries of a message from `entries_left`. Returns the field at which none is left, if any.
fn count(
    fields: &[Field],
    mut rest: &[u8],
    entries_left: &mut usize,
) -> Result<Option<&'static str>, DecodeError> {
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest)?;
        let from_value = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
        let Some(field) = fields.iter().find(|field| field.number == number) else { continue };
        if field.is_list {
            if *entries_left == 0 {
                return Ok(Some(field.name));
            }
            *entries_left -= 1;
        }
        if wire_type == WireType::LengthDelimited && !field.inner.is_empty() {
            let mut value = &from_value[..from_value.len() - rest.len()];
            let _length = decode_varint(&mut value)?;
            if let Some(name) = count(field.inner, value, entries_left)? {
                return Ok(Some(name));
            }
        }
    }
    Ok(None)
}
