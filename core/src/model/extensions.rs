//! The extension block: tagged, optional fields at the end of a metadata record (docs/internals/formats.md).
//!
//! ```text
//!   count │ tag, length, value │ tag, length, value │ …
//! ```
//!
//! To add a setting, add a [`Field`] to its record's [`Extensible::FIELDS`]. A field that has its default
//! value is left out, and so is an empty block.

use crate::base::wire::{Malformed, Reader, Writer};
use bytes::{Bytes, BytesMut};

/// The smallest encoded field: a tag and a length.
const FIELD_BYTES_MIN: usize = 2;

/// An optional field of the record `T`.
pub(crate) struct Field<T> {
    /// Identifies the field within its record. A released tag is never reused.
    pub(crate) tag: u64,
    /// Encodes the field, or returns `None` if it has its default value.
    pub(crate) encode: fn(&T) -> Option<Bytes>,
    /// Decodes the field into the record.
    pub(crate) decode: fn(&mut T, &mut Reader) -> Result<(), Malformed>,
}

/// A record that can end with an extension block. One bit in the record says whether it does.
pub(crate) trait Extensible: Sized + 'static {
    /// The record's optional fields, in ascending order of their tags.
    const FIELDS: &[Field<Self>];

    /// Returns the encoded block, or `None` if every field has its default value.
    fn extension_block(&self) -> Option<Bytes> {
        debug_assert!(Self::FIELDS.is_sorted_by(|a, b| a.tag < b.tag), "tags must ascend");
        let mut present = Vec::new();
        for field in Self::FIELDS {
            if let Some(value) = (field.encode)(self) {
                present.push((field.tag, value));
            }
        }
        if present.is_empty() {
            return None;
        }
        let mut block = BytesMut::new();
        block.varint(present.len() as u64);
        for (tag, value) in present {
            block.varint(tag);
            block.bytes(&value);
        }
        Some(block.freeze())
    }

    /// Reads a block into the record.
    ///
    /// An unknown tag is an error, because a node that ignored a setting would behave differently from its
    /// peers. So is any encoding but the one that this node would write, because nodes compare metadata by the
    /// hash of its bytes.
    fn read_extension_block(&mut self, r: &mut Reader) -> Result<(), Malformed> {
        let count = r.count(FIELD_BYTES_MIN, "extension block")?;
        if count == 0 {
            return Err(Malformed("extension block"));
        }
        // Each search continues after the previous field, which rejects repeated and unordered tags.
        let mut fields = Self::FIELDS.iter();
        for _ in 0..count {
            let tag = r.varint("extension tag")?;
            let field = fields.find(|field| field.tag == tag).ok_or(Malformed("extension tag"))?;
            // A slice would let the field keep the buffer of the whole metadata alive.
            let value = Bytes::copy_from_slice(&r.bytes("extension value")?);
            (field.decode)(self, &mut Reader::new(value.clone()))?;
            if (field.encode)(self) != Some(value) {
                return Err(Malformed("extension value"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq)]
    struct Record {
        is_enabled: bool,
        limit: u8,
    }

    impl Extensible for Record {
        const FIELDS: &[Field<Record>] = &[
            Field {
                tag: 1,
                encode: |record| record.is_enabled.then(Bytes::new),
                decode: |record, _| {
                    record.is_enabled = true;
                    Ok(())
                },
            },
            Field {
                tag: 5,
                encode: |record| (record.limit > 0).then(|| Bytes::from(vec![record.limit])),
                decode: |record, r| {
                    record.limit = r.u8("limit")?;
                    Ok(())
                },
            },
        ];
    }

    fn read(block: &[u8]) -> Result<Record, Malformed> {
        let mut record = Record::default();
        record.read_extension_block(&mut Reader::new(Bytes::copy_from_slice(block)))?;
        Ok(record)
    }

    #[test]
    fn defaults_need_no_block() {
        assert_eq!(Record::default().extension_block(), None);
    }

    #[test]
    fn fields_round_trip() {
        let cases: [(Record, &[u8]); 2] = [
            (Record { is_enabled: false, limit: 9 }, &[1, 5, 1, 9]),
            (Record { is_enabled: true, limit: 9 }, &[2, 1, 0, 5, 1, 9]),
        ];
        for (record, block) in cases {
            assert_eq!(record.extension_block().as_deref(), Some(block));
            assert_eq!(read(block), Ok(record));
        }
    }

    #[test]
    fn other_encodings_are_refused() {
        let cases: [(&str, &[u8], &str); 7] = [
            ("empty", &[0], "extension block"),
            ("unknown tag", &[1, 2, 0], "extension tag"),
            ("repeated tag", &[2, 1, 0, 1, 0], "extension tag"),
            ("unordered tags", &[2, 5, 1, 9, 1, 0], "extension tag"),
            ("default value", &[1, 5, 1, 0], "extension value"),
            ("trailing byte", &[1, 5, 2, 9, 9], "extension value"),
            ("truncated", &[1, 5, 2, 9], "extension value"),
        ];
        for (case, block, error) in cases {
            assert_eq!(read(block), Err(Malformed(error)), "{case}");
        }
    }
}
