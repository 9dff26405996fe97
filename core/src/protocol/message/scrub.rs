//! The scrub's messages, with which two replicas compare their values, and their encoding.
//!
//! ```text
//!   initiator                                                responder (stateless between messages)
//!     Compare: keys with digests of causality and content ─▶ ◀─ Differs: those with equal causality but other content
//!     Fetch: a range, except what others have supplied ─▶    ◀─ Fetched: a page of its records
//! ```
//!
//! Every message may be lost, duplicated or reordered. Input is never trusted, and every list is bounded.

use crate::base::id::{KeyspaceId, OpId};
use crate::base::record::Record;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::{Digest, codec};
use bytes::{BufMut, Bytes, BytesMut};

/// Maximum number of keys or records in one message.
pub(crate) const KEYS_MAX: usize = 1024;

/// A key and the digests of one replica's state of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyContent {
    /// The key.
    pub key: Bytes,
    /// The digest of the causal metadata.
    pub causal: Digest,
    /// The digest of the content.
    pub content: Digest,
}

/// How complete a fetched page is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// The page has everything that was stored in its range, and all of it is sound.
    Whole,
    /// The page has everything that is readable, but the disk has lost some records.
    Gaps,
    /// The replica cannot answer at present, so a missing record means nothing.
    Unable,
}

/// A scrub message.
#[derive(Clone, Debug, PartialEq)]
pub enum Check {
    /// Asks whether the receiver has different content for any of these keys.
    Compare {
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The keys and their digests, in storage key order.
        keys: Vec<KeyContent>,
    },
    /// The reply to `Compare`, with the keys that differ.
    Differs {
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The initiator's digests, each with the responder's content digest.
        keys: Vec<(KeyContent, Digest)>,
    },
    /// Requests the records in a range.
    Fetch {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The first storage key, inclusive.
        from: Bytes,
        /// The end of the range, exclusive.
        to: Bytes,
        /// Storage keys that the initiator has already. They are omitted if their causal digest matches.
        known: Vec<(Bytes, Digest)>,
    },
    /// The reply to `Fetch`.
    Fetched {
        /// The id of the request.
        op: OpId,
        /// The records, in storage key order.
        records: Vec<(Bytes, Record)>,
        /// Where the next page begins, or `None` at the end of the range.
        next: Option<Bytes>,
        /// Whether anything of the range up to `next` is missing.
        found: Found,
    },
}

impl Check {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            Check::Compare { keyspace, keys } => {
                b.put_u8(1);
                b.varint(u64::from(keyspace.0));
                b.varint(keys.len() as u64);
                keys.iter().for_each(|key| put_content(b, key));
            }
            Check::Differs { keyspace, keys } => {
                b.put_u8(2);
                b.varint(u64::from(keyspace.0));
                b.varint(keys.len() as u64);
                for (key, content) in keys {
                    put_content(b, key);
                    b.put_slice(&content.0);
                }
            }
            Check::Fetch { op, keyspace, from, to, known } => {
                b.put_u8(3);
                b.put_u64(op.0);
                b.varint(u64::from(keyspace.0));
                b.bytes(from);
                b.bytes(to);
                b.varint(known.len() as u64);
                for (key, causal) in known {
                    b.bytes(key);
                    b.put_slice(&causal.0);
                }
            }
            Check::Fetched { op, records, next, found } => {
                b.put_u8(4);
                b.put_u64(op.0);
                b.put_u8(match found {
                    Found::Unable => 0,
                    Found::Whole => 1,
                    Found::Gaps => 2,
                });
                // No storage key is empty.
                b.bytes(next.as_deref().unwrap_or_default());
                b.varint(records.len() as u64);
                for (key, record) in records {
                    b.bytes(key);
                    codec::put_record(b, record);
                }
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Check, Malformed> {
        Ok(match r.u8("check kind")? {
            1 => {
                let (keyspace, count) = (read_keyspace(r)?, read_count(r, 33)?);
                let keys = (0..count).map(|_| read_content(r)).collect::<Result<_, _>>()?;
                Check::Compare { keyspace, keys }
            }
            2 => {
                let (keyspace, count) = (read_keyspace(r)?, read_count(r, 49)?);
                let entry = |_| Ok((read_content(r)?, Digest(r.array("content")?)));
                Check::Differs { keyspace, keys: (0..count).map(entry).collect::<Result<_, Malformed>>()? }
            }
            3 => {
                let (op, keyspace) = (OpId(r.u64("op")?), read_keyspace(r)?);
                let (from, to) = (r.bytes("range")?, r.bytes("range")?);
                let count = read_count(r, 17)?;
                let entry = |_| Ok((r.bytes("key")?, Digest(r.array("causality")?)));
                let known = (0..count).map(entry).collect::<Result<_, Malformed>>()?;
                Check::Fetch { op, keyspace, from, to, known }
            }
            4 => {
                let op = OpId(r.u64("op")?);
                let found = match r.u8("found")? {
                    0 => Found::Unable,
                    1 => Found::Whole,
                    2 => Found::Gaps,
                    _ => return Err(Malformed("found")),
                };
                let next = Some(r.bytes("range")?).filter(|next| !next.is_empty());
                let count = read_count(r, 3)?;
                let entry = |_| Ok((r.bytes("key")?, codec::read_record(r)?));
                let records = (0..count).map(entry).collect::<Result<_, Malformed>>()?;
                Check::Fetched { op, records, next, found }
            }
            _ => return Err(Malformed("check kind")),
        })
    }

    /// Returns the approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        32 + match self {
            Check::Compare { keys, .. } => keys.iter().map(|key| key.key.len() + 35).sum(),
            Check::Differs { keys, .. } => keys.iter().map(|(key, _)| key.key.len() + 51).sum(),
            Check::Fetch { from, to, known, .. } => {
                from.len() + to.len() + known.iter().map(|(key, _)| key.len() + 18).sum::<usize>()
            }
            Check::Fetched { records, .. } => records
                .iter()
                .map(|(key, record)| key.len() + record.head.len() + record.body.len() + 12)
                .sum(),
        }
    }
}

fn put_content(b: &mut BytesMut, key: &KeyContent) {
    b.bytes(&key.key);
    b.put_slice(&key.causal.0);
    b.put_slice(&key.content.0);
}

fn read_content(r: &mut Reader) -> Result<KeyContent, Malformed> {
    Ok(KeyContent {
        key: r.bytes("key")?,
        causal: Digest(r.array("causality")?),
        content: Digest(r.array("content")?),
    })
}

fn read_keyspace(r: &mut Reader) -> Result<KeyspaceId, Malformed> {
    u32::try_from(r.varint("keyspace")?).map(KeyspaceId).map_err(|_| Malformed("keyspace"))
}

fn read_count(r: &mut Reader, bytes_each: usize) -> Result<usize, Malformed> {
    match r.count(bytes_each, "keys")? {
        count if count <= KEYS_MAX => Ok(count),
        _ => Err(Malformed("keys")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ring::PlanVersion;
    use crate::protocol::message::Message;

    #[test]
    fn every_message_comes_back_and_no_part_of_one_is_another() {
        let (op, keyspace, key) = (OpId(7), KeyspaceId(3), Bytes::from_static(b"key"));
        let record = Record { head: Bytes::from_static(b"head"), body: Bytes::from_static(b"body") };
        let content = KeyContent { key: key.clone(), causal: Digest([1; 16]), content: Digest([2; 16]) };
        let all = [
            Check::Compare { keyspace, keys: vec![content.clone(); 3] },
            Check::Differs { keyspace, keys: vec![(content, Digest([3; 16])); 2] },
            Check::Fetch {
                op,
                keyspace,
                from: key.clone(),
                to: Bytes::from_static(b"to"),
                known: vec![(key.clone(), Digest([4; 16])); 2],
            },
            Check::Fetched {
                op,
                records: vec![(key.clone(), record); 2],
                next: Some(key),
                found: Found::Whole,
            },
            Check::Fetched { op, records: Vec::new(), next: None, found: Found::Unable },
            Check::Fetched { op, records: Vec::new(), next: None, found: Found::Gaps },
        ];
        for check in all {
            let bytes = Message::Scrub(PlanVersion::FIRST, check.clone()).encode();
            assert_eq!(Message::decode(bytes.clone()), Ok(Message::Scrub(PlanVersion::FIRST, check)));
            for length in 0..bytes.len() {
                assert!(Message::decode(bytes.slice(..length)).is_err());
            }
        }
        let key = KeyContent { key: Bytes::new(), causal: Digest([1; 16]), content: Digest([2; 16]) };
        let long =
            Message::Scrub(PlanVersion::FIRST, Check::Compare { keyspace, keys: vec![key; KEYS_MAX + 1] })
                .encode();
        assert_eq!(Message::decode(long), Err(Malformed("keys")));
    }
}
