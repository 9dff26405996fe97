//! The messages that move keys to a new replica during rebalancing, and their encoding.
//!
//! ```text
//!   source                                  receiver (stateless between requests)
//!     Offer: keys with digests ─▶        ◀─ Wanted: those that differ; it holds the others durably
//!     Give: their states       ─▶        ◀─ Taken: it holds all of them durably
//! ```
//!
//! Every message may be lost, duplicated or reordered. Input is never trusted, and every list is bounded.

use crate::base::id::{KeyspaceId, OpId};
use crate::base::record::Record;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::{Digest, codec};
use bytes::{BufMut, Bytes, BytesMut};

/// Maximum number of keys in one message.
pub(crate) const KEYS_MAX: usize = 512;

/// A rebalancing transfer message.
#[derive(Clone, Debug, PartialEq)]
pub enum Transfer {
    /// Offers keys that the sender holds.
    Offer {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace of all the keys.
        keyspace: KeyspaceId,
        /// Storage keys in order, each with the digest of its causal metadata.
        keys: Vec<(Bytes, Digest)>,
    },
    /// The answer to an offer.
    Wanted {
        /// The id of the `Offer`.
        op: OpId,
        /// For each offered key, whether its state is wanted.
        wanted: Vec<bool>,
    },
    /// Sends states for the receiver to merge.
    Give {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace of all the keys.
        keyspace: KeyspaceId,
        /// Keys with their whole raw states.
        states: Vec<(Bytes, Record)>,
    },
    /// Acknowledges that the sender's durable states cover all that it was given.
    Taken {
        /// The id of the `Give`.
        op: OpId,
    },
    /// The sender cannot answer now, or could not store all that it was given.
    Unable {
        /// The id of the request.
        op: OpId,
    },
}

impl Transfer {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        let mut begin = |kind, op: &OpId| {
            b.put_u8(kind);
            b.put_u64(op.0);
        };
        match self {
            Transfer::Offer { op, keyspace, keys } => {
                begin(1, op);
                b.put_u32(keyspace.0);
                b.varint(keys.len() as u64);
                for (key, digest) in keys {
                    b.bytes(key);
                    b.put_slice(&digest.0);
                }
            }
            Transfer::Wanted { op, wanted } => {
                begin(2, op);
                b.varint(wanted.len() as u64);
                wanted.iter().for_each(|is_wanted| b.put_u8(u8::from(*is_wanted)));
            }
            Transfer::Give { op, keyspace, states } => {
                begin(3, op);
                b.put_u32(keyspace.0);
                b.varint(states.len() as u64);
                for (key, record) in states {
                    b.bytes(key);
                    codec::put_record(b, record);
                }
            }
            Transfer::Taken { op } => begin(4, op),
            Transfer::Unable { op } => begin(5, op),
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Transfer, Malformed> {
        let (kind, op) = (r.u8("transfer")?, OpId(r.u64("op")?));
        let keyspace =
            |r: &mut Reader| r.array("keyspace").map(|bytes| KeyspaceId(u32::from_be_bytes(bytes)));
        Ok(match kind {
            1 => {
                let (keyspace, keys) =
                    (keyspace(r)?, list(r, |r| Ok((r.bytes("key")?, Digest(r.array("digest")?))))?);
                Transfer::Offer { op, keyspace, keys }
            }
            2 => Transfer::Wanted { op, wanted: list(r, |r| r.flag("wanted"))? },
            3 => {
                let (keyspace, states) =
                    (keyspace(r)?, list(r, |r| Ok((r.bytes("key")?, codec::read_record(r)?)))?);
                Transfer::Give { op, keyspace, states }
            }
            4 => Transfer::Taken { op },
            5 => Transfer::Unable { op },
            _ => return Err(Malformed("transfer")),
        })
    }

    /// Returns the approximate encoded size.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Transfer::Offer { keys, .. } => {
                keys.iter().map(|(key, digest)| key.len() + digest.0.len() + 2).sum()
            }
            Transfer::Wanted { wanted, .. } => wanted.len(),
            Transfer::Give { states, .. } => states
                .iter()
                .map(|(key, record)| key.len() + record.head.len() + record.body.len() + 10)
                .sum(),
            Transfer::Taken { .. } | Transfer::Unable { .. } => 0,
        }
    }
}

fn list<T>(r: &mut Reader, read: fn(&mut Reader) -> Result<T, Malformed>) -> Result<Vec<T>, Malformed> {
    let count = Some(r.count(1, "keys")?).filter(|count| *count <= KEYS_MAX).ok_or(Malformed("keys"))?;
    (0..count).map(|_| read(r)).collect()
}
