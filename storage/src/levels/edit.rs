//! The encoding of a manifest edit, which is a list of changes that are applied atomically. `manifest` adds
//! framing and checksums.

use bytes::Bytes;

use crate::encoding::{Reader, put_slice, put_varint};
use crate::key_span::KeySpan;
use crate::table::TableMeta;
use crate::table::format::Properties;

/// One change in an edit. The tags are stored on disk and must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    HashSeed(u64),
    AddTable(Box<TableMeta>),
    RemoveTable(u64),
    LogFloor(u64),
    SequenceFlushed(u64),
    /// Discards a table's data in a span. The span continues to shadow older data.
    Excise {
        table: u64,
        keys: KeySpan,
    },
    /// Removes a table's data in a span, without shadowing older data.
    RemoveKeys {
        table: u64,
        keys: KeySpan,
    },
}

const TAG_HASH_SEED: u64 = 1;
const TAG_ADD_TABLE: u64 = 2;
const TAG_REMOVE_TABLE: u64 = 3;
const TAG_LOG_FLOOR: u64 = 4;
const TAG_SEQUENCE_FLUSHED: u64 = 5;
const TAG_EXCISE: u64 = 6;
const TAG_REMOVE_KEYS: u64 = 7;

pub(crate) fn encode(changes: &[Change]) -> Vec<u8> {
    let mut out = Vec::new();
    for change in changes {
        let (tag, value) = match change {
            Change::HashSeed(seed) => (TAG_HASH_SEED, seed.to_le_bytes().to_vec()),
            Change::AddTable(meta) => (TAG_ADD_TABLE, encode_table(meta)),
            Change::RemoveTable(number) => (TAG_REMOVE_TABLE, number.to_le_bytes().to_vec()),
            Change::LogFloor(number) => (TAG_LOG_FLOOR, number.to_le_bytes().to_vec()),
            Change::SequenceFlushed(sequence) => (TAG_SEQUENCE_FLUSHED, sequence.to_le_bytes().to_vec()),
            Change::Excise { table, keys } => (TAG_EXCISE, encode_span(*table, keys)),
            Change::RemoveKeys { table, keys } => (TAG_REMOVE_KEYS, encode_span(*table, keys)),
        };
        put_varint(&mut out, tag);
        put_slice(&mut out, &value);
    }
    out
}

/// Decodes an edit, or returns `None` if it is malformed. An unknown change cannot be skipped, because it
/// could remove a table.
pub(crate) fn decode(bytes: &Bytes) -> Option<Vec<Change>> {
    let mut reader = Reader::new(bytes);
    let mut changes = Vec::new();
    while reader.remaining() > 0 {
        let tag = reader.varint()?;
        let value = bytes.slice_ref(reader.slice()?);
        let number = || Some(u64::from_le_bytes(value.as_ref().try_into().ok()?));
        changes.push(match tag {
            TAG_HASH_SEED => Change::HashSeed(number()?),
            TAG_ADD_TABLE => Change::AddTable(Box::new(decode_table(&value)?)),
            TAG_REMOVE_TABLE => Change::RemoveTable(number()?),
            TAG_LOG_FLOOR => Change::LogFloor(number()?),
            TAG_SEQUENCE_FLUSHED => Change::SequenceFlushed(number()?),
            TAG_EXCISE => decode_span(&value).map(|(table, keys)| Change::Excise { table, keys })?,
            TAG_REMOVE_KEYS => decode_span(&value).map(|(table, keys)| Change::RemoveKeys { table, keys })?,
            _ => return None,
        });
    }
    Some(changes)
}

fn encode_table(meta: &TableMeta) -> Vec<u8> {
    let mut out = Vec::new();
    out.extend_from_slice(&meta.number.to_le_bytes());
    out.extend_from_slice(&meta.file_bytes.to_le_bytes());
    out.extend_from_slice(&meta.digest);
    out.extend_from_slice(&meta.properties.encode());
    out
}

fn decode_table(value: &Bytes) -> Option<TableMeta> {
    let mut reader = Reader::new(value);
    let (number, file_bytes) = (reader.u64()?, reader.u64()?);
    let digest = reader.take(32)?.try_into().ok()?;
    let properties = Properties::decode(&value.slice(reader.position()..))?;
    Some(TableMeta { number, file_bytes, digest, properties })
}

fn encode_span(table: u64, keys: &KeySpan) -> Vec<u8> {
    let mut out = table.to_le_bytes().to_vec();
    put_slice(&mut out, &keys.from);
    put_slice(&mut out, &keys.to);
    out
}

fn decode_span(value: &Bytes) -> Option<(u64, KeySpan)> {
    let mut reader = Reader::new(value);
    let table = reader.u64()?;
    let (from, to) = (value.slice_ref(reader.slice()?), value.slice_ref(reader.slice()?));
    (reader.remaining() == 0 && from < to).then_some((table, KeySpan { from, to }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_come_back_and_unknown_changes_are_refused() {
        let properties =
            Properties { first_key: Bytes::from("a"), last_key: Bytes::from("z"), ..Properties::default() };
        let meta = TableMeta { number: 4, file_bytes: 99, digest: [7; 32], properties };
        let changes = vec![
            Change::HashSeed(1),
            Change::AddTable(Box::new(meta)),
            Change::RemoveTable(3),
            Change::LogFloor(5),
            Change::SequenceFlushed(6),
            Change::Excise { table: 4, keys: KeySpan { from: Bytes::from("b"), to: Bytes::from("ba") } },
            Change::RemoveKeys { table: 4, keys: KeySpan::of_key(b"c") },
        ];
        let mut bytes = encode(&changes);
        assert_eq!(decode(&bytes.clone().into()), Some(changes));
        put_varint(&mut bytes, 77);
        put_slice(&mut bytes, b"from the future");
        assert_eq!(decode(&bytes.into()), None);
    }
}
