//! What holds for the cluster as a whole: the protocol that it was finalized for, and the keys that seal contexts.
//!
//! A cluster begins without: then all that nodes keep for one another is in words that releases of [`Protocol::OLDEST`] read, and
//! contexts are sealed by a key that follows from the cluster's secret. In: what operators agree to. Out: a part of the catalog. Absent: how a
//! context is sealed (`version::context`).

use super::{Catalog, Revision, codec};
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, BytesMut};
use std::fmt;

/// Keys at a time: the newest, the one before it, and the one that sealed until every member knew that.
pub const CONTEXT_KEYS_MAX: usize = 3;

/// A version of what nodes say to one another and keep for one another (docs/compatibility.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Protocol(pub u32);

impl Protocol {
    /// The oldest that this release speaks and reads.
    pub const OLDEST: Protocol = Protocol(3);
    /// Adds principals, context keys, scans, conditional writes, dropped keyspaces and membership changes.
    pub const V4: Protocol = Protocol(4);
    /// The newest that this release speaks. Only for handshakes and finalization: a feature is gated on the
    /// protocol that introduced it, so that it stays available when a later one is added.
    pub const NEWEST: Protocol = Protocol::V4;
}

impl Default for Protocol {
    fn default() -> Protocol {
        Protocol::NEWEST
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A change replaces it whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Basics {
    /// Of the whole.
    pub revision: Revision,
    /// Nodes write down what only this protocol and later ones read. Never lowered.
    pub protocol: Protocol,
    /// The newest first. What an older one sealed still opens.
    pub context_keys: Vec<ContextKey>,
}

/// A secret by which the nodes of a cluster know what they have sealed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ContextKey {
    /// In each context that it seals. 0: the key that follows from the cluster's secret.
    pub id: u32,
    /// Its bytes.
    pub secret: [u8; 32],
}

/// Without the secret.
impl fmt::Debug for ContextKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ContextKey({})", self.id)
    }
}

impl Catalog {
    /// What may be written down.
    pub fn protocol(&self) -> Protocol {
        self.basics.as_ref().map_or(Protocol::OLDEST, |basics| basics.protocol)
    }
}

impl Basics {
    pub(super) fn put(&self, b: &mut BytesMut) {
        codec::put_revision(b, self.revision);
        b.varint(u64::from(self.protocol.0));
        b.varint(self.context_keys.len() as u64);
        for key in &self.context_keys {
            b.varint(u64::from(key.id));
            b.put_slice(&key.secret);
        }
    }

    pub(super) fn read(r: &mut Reader) -> Result<Basics, Malformed> {
        let revision = codec::read_revision(r)?;
        let number = |r: &mut Reader, what| u32::try_from(r.varint(what)?).map_err(|_| Malformed(what));
        let protocol = number(r, "protocol")?;
        let count = super::bounded(r.count(33, "context keys")?, CONTEXT_KEYS_MAX, "context keys")?;
        let read_key = |r: &mut Reader| Ok(ContextKey { id: number(r, "key")?, secret: r.array("key")? });
        let context_keys: Vec<ContextKey> =
            (0..count).map(|_| read_key(r)).collect::<Result<_, Malformed>>()?;
        match context_keys.is_empty() {
            true => Err(Malformed("context keys")),
            false => Ok(Basics { revision, protocol: Protocol(protocol), context_keys }),
        }
    }
}
