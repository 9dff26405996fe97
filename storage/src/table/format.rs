//! The table file format: header, block trailers, properties and footer. `docs/internals/formats.md` shows
//! the layout, which only this module implements.
//!
//! Decoders must handle corrupt input. `block`, `index` and `filter` encode the contents of the blocks.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::expiring::Expiring;
use super::values::{ValueRef, ValueRefs};
use crate::compress;
use crate::encoding::{Reader, put_slice, put_varint};

pub(crate) const MAGIC: [u8; 8] = *b"MRGN-SST";
/// Version 2 added value files, and partitioned indexes and filters.
pub(crate) const VERSION: u32 = 2;
pub(crate) const HEADER_BYTES: usize = 16;
pub(crate) const FOOTER_BYTES: usize = 88;
pub(crate) const TRAILER_BYTES: usize = 16;
/// Maximum uncompressed size of a block. The largest blocks are the index and filter of a very large table.
pub(crate) const BLOCK_RAW_BYTES_MAX: usize = 1 << 30;

pub(crate) fn encode_header(magic: [u8; 8], version: u32) -> [u8; HEADER_BYTES] {
    let mut out = [0; HEADER_BYTES];
    out[..8].copy_from_slice(&magic);
    out[8..12].copy_from_slice(&version.to_le_bytes());
    out
}

/// A block handle: the block's offset and length, including its trailer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Handle {
    pub(crate) offset: u64,
    pub(crate) len: u64,
}

/// A pointer to a separately stored large body. The body has no framing; this pointer and its checksum are
/// stored with the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ValueFrame {
    /// The position, from 1, in the table's list of value files. 0 means the table's own file.
    pub(crate) file: u32,
    pub(crate) offset: u64,
    pub(crate) len: u32,
    pub(crate) raw_len: u32,
    pub(crate) zstd: bool,
    /// Checksum of the stored bytes, carried unchanged from the flush through every compaction.
    pub(crate) checksum: u64,
}

/// The type of a block, which its checksum covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum BlockKind {
    Data = 1,
    Index = 2,
    Filter = 3,
    Properties = 4,
}

const ENCODING_RAW: u8 = 0;
const ENCODING_ZSTD: u8 = 1;

/// A block's payload, compressed if that saves space, before it is written to the file.
pub(crate) struct EncodedBlock {
    payload: Vec<u8>,
    kind: BlockKind,
    encoding: u8,
    raw_len: u32,
}

impl EncodedBlock {
    /// Encodes a block. A `level` of `None` disables compression.
    pub(crate) fn new(raw: Vec<u8>, kind: BlockKind, level: Option<i32>) -> EncodedBlock {
        assert!(raw.len() <= BLOCK_RAW_BYTES_MAX, "the builder bounds its blocks");
        let raw_len = raw.len() as u32;
        match level.and_then(|level| compress::compress(&raw, level)) {
            Some(payload) => EncodedBlock { payload, kind, encoding: ENCODING_ZSTD, raw_len },
            None => EncodedBlock { payload: raw, kind, encoding: ENCODING_RAW, raw_len },
        }
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.encoding == ENCODING_ZSTD
    }

    pub(crate) fn len(&self) -> usize {
        self.payload.len() + TRAILER_BYTES
    }

    /// Appends the block and its trailer, with the checksum for `offset` in a table with this salt.
    pub(crate) fn put(&self, out: &mut Vec<u8>, salt: u64, offset: u64) {
        let (begin, mut trailer) = (out.len(), [0; 8]);
        trailer[0] = self.encoding;
        trailer[1] = self.kind as u8;
        trailer[4..8].copy_from_slice(&self.raw_len.to_le_bytes());
        out.extend_from_slice(&self.payload);
        out.extend_from_slice(&trailer);
        out.extend_from_slice(&block_checksum(&out[begin..], salt, offset));
    }
}

/// Returns the checksum of `checked`, which is all of a block before its checksum field.
fn block_checksum(checked: &[u8], salt: u64, offset: u64) -> [u8; 8] {
    xxh3_64_with_seed(checked, salt ^ offset).to_le_bytes()
}

/// Verifies and decompresses a block that was read from `offset`. The error describes the corruption.
pub(crate) fn decode_block(
    stored: Bytes,
    kind: BlockKind,
    salt: u64,
    offset: u64,
) -> Result<Bytes, &'static str> {
    let payload_len = stored.len().checked_sub(TRAILER_BYTES).ok_or("block is shorter than its trailer")?;
    let (payload, trailer) = (stored.slice(..payload_len), &stored[payload_len..]);
    if block_checksum(&stored[..payload_len + 8], salt, offset) != trailer[8..] {
        return Err("block checksum mismatch");
    }
    if trailer[1] != kind as u8 {
        return Err("unexpected block type");
    }
    let raw_len = u32::from_le_bytes(trailer[4..8].try_into().expect("four bytes")) as usize;
    match trailer[0] {
        ENCODING_RAW if raw_len == payload.len() => Ok(payload),
        ENCODING_ZSTD if raw_len <= BLOCK_RAW_BYTES_MAX => {
            compress::decompress(&payload, raw_len).map(Bytes::from).ok_or("failed to decompress block")
        }
        _ => Err("unknown block encoding"),
    }
}

/// The footer at the end of a table file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Footer {
    pub(crate) version: u32,
    /// Length 0 when the table has no filter, or one for each partition.
    pub(crate) filter: Handle,
    pub(crate) index: Handle,
    pub(crate) properties: Handle,
    /// Seeds the checksums of the blocks.
    pub(crate) salt: u64,
}

/// Why a footer cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FooterDamage {
    Unreadable,
    Version(u32),
}

impl Footer {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(FOOTER_BYTES);
        for handle in [self.filter, self.index, self.properties] {
            out.extend_from_slice(&handle.offset.to_le_bytes());
            out.extend_from_slice(&handle.len.to_le_bytes());
        }
        out.extend_from_slice(&self.salt.to_le_bytes());
        out.extend_from_slice(&[0; 8]);
        out.extend_from_slice(&self.version.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&MAGIC);
        let checksum = xxh3_64_with_seed(&out, 0);
        out.extend_from_slice(&checksum.to_le_bytes());
        assert_eq!(out.len(), FOOTER_BYTES);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Footer, FooterDamage> {
        let (body, checksum) = bytes.split_at_checked(FOOTER_BYTES - 8).ok_or(FooterDamage::Unreadable)?;
        if body[72..80] != MAGIC || xxh3_64_with_seed(body, 0).to_le_bytes() != *checksum {
            return Err(FooterDamage::Unreadable);
        }
        let mut reader = Reader::new(body);
        let mut u64s = || reader.u64().expect("the length was checked");
        let mut handle = || Handle { offset: u64s(), len: u64s() };
        let (filter, index, properties) = (handle(), handle(), handle());
        let salt = u64s();
        let _reserved = u64s();
        let version_and_flags = u64s();
        match (version_and_flags as u32, version_and_flags >> 32) {
            (version @ 1..=VERSION, 0) => Ok(Footer { version, filter, index, properties, salt }),
            // Defining a new flag requires a new format version.
            (1..=VERSION, _) => Err(FooterDamage::Unreadable),
            (other, _) => Err(FooterDamage::Version(other)),
        }
    }
}

/// The properties that a table file stores about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Properties {
    pub(crate) first_key: Bytes,
    pub(crate) last_key: Bytes,
    pub(crate) keys: u64,
    pub(crate) fragments: u64,
    pub(crate) removes: u64,
    pub(crate) sequence_first: u64,
    pub(crate) sequence_last: u64,
    /// Total size of the separately stored values in the table's own file.
    pub(crate) value_bytes: u64,
    pub(crate) data_blocks: u64,
    /// Bytes in older tables that this table shadows, estimated when it was written.
    pub(crate) hidden_bytes: u64,
    /// When the table's bodies expire.
    pub(crate) expiring: Expiring,
    /// The value files that the table points into. `None` in a table of version 1.
    pub(crate) value_refs: Option<ValueRefs>,
}

impl Properties {
    /// Returns the table's format version.
    pub(crate) fn version(&self) -> u32 {
        if self.value_refs.is_some() { 2 } else { 1 }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut put = |id: u64, value: &[u8]| {
            put_varint(&mut out, id);
            put_slice(&mut out, value);
        };
        put(1, &self.first_key);
        put(2, &self.last_key);
        let numbers = [
            self.keys,
            self.fragments,
            self.removes,
            self.sequence_first,
            self.sequence_last,
            self.value_bytes,
            self.data_blocks,
            self.hidden_bytes,
        ];
        for (id, number) in (3..).zip(numbers) {
            put(id, &number.to_le_bytes());
        }
        if self.expiring != Expiring::default() {
            put(11, &self.expiring.encode());
        }
        if let Some(refs) = &self.value_refs {
            put(12, &refs.encoded);
        }
        out
    }

    /// Decodes the properties, skipping any that a newer program added.
    pub(crate) fn decode(bytes: &Bytes) -> Option<Properties> {
        let mut properties = Properties::default();
        let mut reader = Reader::new(bytes);
        while reader.remaining() > 0 {
            let id = reader.varint()?;
            let value = reader.slice()?;
            let number = || Some(u64::from_le_bytes(value.try_into().ok()?));
            match id {
                1 => properties.first_key = Bytes::copy_from_slice(value),
                2 => properties.last_key = Bytes::copy_from_slice(value),
                3 => properties.keys = number()?,
                4 => properties.fragments = number()?,
                5 => properties.removes = number()?,
                6 => properties.sequence_first = number()?,
                7 => properties.sequence_last = number()?,
                8 => properties.value_bytes = number()?,
                9 => properties.data_blocks = number()?,
                10 => properties.hidden_bytes = number()?,
                11 => properties.expiring = Expiring::decode(value)?,
                12 => properties.value_refs = Some(ValueRefs::decode(Bytes::copy_from_slice(value))?),
                _ => {}
            }
        }
        Some(properties)
    }
}

/// A table's metadata in the manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableMeta {
    pub(crate) number: u64,
    pub(crate) file_bytes: u64,
    /// BLAKE3 of the whole file.
    pub(crate) digest: [u8; 32],
    pub(crate) properties: Properties,
}

impl TableMeta {
    pub(crate) fn value_refs(&self) -> impl Iterator<Item = ValueRef> {
        self.properties.value_refs.iter().flat_map(ValueRefs::iter)
    }

    /// Returns the value files that were written with this table. The others existed before it got its number.
    pub(crate) fn new_value_files(&self) -> impl Iterator<Item = ValueRef> {
        self.value_refs().filter(|listed| listed.number > self.number)
    }

    /// Returns the total size of the table's bodies in value files.
    pub(crate) fn referenced_bytes(&self) -> u64 {
        self.properties.value_refs.as_ref().map_or(0, |refs| refs.bytes)
    }

    /// Returns the size of the table together with its bodies in value files.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.file_bytes + self.referenced_bytes()
    }

    /// Returns the average size of a key and its data.
    pub(crate) fn bytes_per_key(&self) -> u64 {
        self.data_bytes() / self.properties.keys.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_accepted_only_at_its_own_place_and_as_its_own_kind() {
        let raw = b"some payload, some payload, some payload, some payload".repeat(4);
        for level in [None, Some(1)] {
            let mut out = Vec::new();
            EncodedBlock::new(raw.clone(), BlockKind::Data, level).put(&mut out, 7, 100);
            let decode = |bytes: &[u8], kind, salt, offset| {
                decode_block(Bytes::copy_from_slice(bytes), kind, salt, offset)
            };
            assert_eq!(decode(&out, BlockKind::Data, 7, 100).as_deref(), Ok(raw.as_slice()));
            assert!(decode(&out, BlockKind::Index, 7, 100).is_err());
            assert!(decode(&out, BlockKind::Data, 8, 100).is_err());
            assert!(decode(&out, BlockKind::Data, 7, 116).is_err());
            for at in 0..out.len() {
                let mut damaged = out.clone();
                damaged[at] ^= 0x20;
                assert!(decode(&damaged, BlockKind::Data, 7, 100).is_err(), "byte {at}");
            }
        }
    }

    #[test]
    fn footer_and_properties_round_trip() {
        let handle = |offset| Handle { offset, len: 9 };
        let footer =
            Footer { version: VERSION, filter: handle(1), index: handle(2), properties: handle(3), salt: 4 };
        let bytes = footer.encode();
        assert_eq!(Footer::decode(&bytes), Ok(footer));
        assert_eq!(Footer::decode(&bytes[1..]), Err(FooterDamage::Unreadable));
        let properties =
            Properties { first_key: Bytes::from("a"), keys: 7, removes: 2, ..Properties::default() };
        assert_eq!(Properties::decode(&properties.encode().into()), Some(properties));
    }
}
