//! Cluster-wide settings: the finalized protocol version, and the keys that sign context tokens.
//!
//! A cluster has none before its first change. Until then, contexts are signed with a key derived from the cluster
//! secret. Signing itself is in `version::context`.

use super::{Catalog, Revision, codec};
use crate::base::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, BytesMut};
use std::fmt;

/// Maximum number of context keys: the newest, the previous one, and the one that signed until every member
/// knew the previous one.
pub const CONTEXT_KEYS_MAX: usize = 3;

/// A version of the peer protocol and of the state that nodes share (docs/compatibility.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Protocol(pub u32);

impl Protocol {
    /// The oldest version that this release speaks, which is that of the previous release.
    pub const OLDEST: Protocol = Protocol(10);
    /// Adds default conflict logs, and entries that end with their key.
    pub const V11: Protocol = Protocol(11);
    /// The newest version that this release speaks. Only for handshakes and finalization: a feature is gated
    /// on the protocol that introduced it, so that it stays available when a later one is added.
    pub const NEWEST: Protocol = Protocol::V11;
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

/// Cluster-wide settings. A change replaces them as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The change that last wrote these settings.
    pub revision: Revision,
    /// The finalized protocol: nodes may store data that older protocols cannot read. Never lowered.
    pub protocol: Protocol,
    /// Context signing keys, newest first. Tokens signed with an older key still verify.
    pub context_keys: Vec<ContextKey>,
}

/// A secret key with which nodes sign and verify context tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ContextKey {
    /// Included in every token that the key signs. 0 is the key derived from the cluster secret.
    pub id: u32,
    /// The key material.
    pub secret: [u8; 32],
}

/// Omits the secret.
impl fmt::Debug for ContextKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ContextKey({})", self.id)
    }
}

impl Catalog {
    /// Returns the finalized protocol, which limits what nodes may store. It is at least [`Protocol::OLDEST`], because
    /// no node of an older one is ever connected.
    pub fn protocol(&self) -> Protocol {
        self.finalized().unwrap_or(Protocol::OLDEST)
    }

    /// Returns the finalized protocol if this release speaks it. If not, the cluster is new, or has yet to be migrated.
    pub fn finalized(&self) -> Option<Protocol> {
        Some(self.cluster_settings.as_ref()?.protocol).filter(|protocol| *protocol >= Protocol::OLDEST)
    }
}

impl ClusterSettings {
    pub(super) fn put(&self, b: &mut BytesMut) {
        codec::put_revision(b, self.revision);
        b.varint(u64::from(self.protocol.0));
        b.varint(self.context_keys.len() as u64);
        for key in &self.context_keys {
            b.varint(u64::from(key.id));
            b.put_slice(&key.secret);
        }
    }

    pub(super) fn read(r: &mut Reader) -> Result<ClusterSettings, Malformed> {
        let revision = codec::read_revision(r)?;
        let number = |r: &mut Reader, what| u32::try_from(r.varint(what)?).map_err(|_| Malformed(what));
        let protocol = number(r, "protocol")?;
        let count = super::bounded(r.count(33, "context keys")?, CONTEXT_KEYS_MAX, "context keys")?;
        let read_key = |r: &mut Reader| Ok(ContextKey { id: number(r, "key")?, secret: r.array("key")? });
        let context_keys: Vec<ContextKey> =
            (0..count).map(|_| read_key(r)).collect::<Result<_, Malformed>>()?;
        match context_keys.is_empty() {
            true => Err(Malformed("context keys")),
            false => Ok(ClusterSettings { revision, protocol: Protocol(protocol), context_keys }),
        }
    }
}
