//! Results that describe stored states instead of what a reader sees, for conflict tools and backups.

use crate::base::id::{ActorId, Millis, NodeId};
use crate::base::record::Record;
use crate::model::catalog::KeyspaceEntry;
use crate::model::version::{Digest, KeyState};
use bytes::Bytes;
use std::sync::Arc;

/// A key that has several different live versions, or lattice operands that are not merged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenConflict {
    /// The full key, including any sort key.
    pub key: Bytes,
    /// The number of different versions, including a concurrent delete.
    pub versions: u32,
    /// The size of their values and ancestors.
    pub value_bytes: u64,
    /// When the second version was written, if that is known.
    pub since: Option<Millis>,
}

/// A live key, joined over the replicas that a scan read.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyExport {
    /// The full key, including any sort key.
    pub key: Bytes,
    /// The digest of its state, which does not depend on the keyspace.
    pub digest: Digest,
    /// When its last value expires, if all do.
    pub expires_at: Option<Millis>,
    /// The encoded state, if it was requested, is not large, and one replica sent all of it. Otherwise it must be
    /// read with [`Want::State`](super::Want::State).
    pub record: Option<Record>,
}

impl KeyExport {
    /// Returns the entry for a key whose state is unknown. No backup has its digest, so a get follows.
    pub(crate) fn unread(key: Bytes) -> KeyExport {
        KeyExport { key, digest: Digest([0; 16]), expires_at: None, record: None }
    }
}

/// What each primary holds of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Inspection {
    /// The key's keyspace.
    pub entry: Arc<KeyspaceEntry>,
    /// Each primary's state, or why it is unknown, in ring order.
    pub copies: Vec<(NodeId, Result<KeyState, String>)>,
    /// The join of the known states.
    pub joined: KeyState,
    /// The time against which to evaluate expiry.
    pub viewed_at: Millis,
    /// A context token that covers `joined`.
    pub context: Bytes,
    /// The members' current and former actors, as far as they are still known.
    pub writers: Vec<(ActorId, NodeId)>,
}
