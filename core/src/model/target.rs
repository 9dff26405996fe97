//! A key with its keyspace, ring token and storage key, computed once when a request or a peer's state
//! arrives.

use crate::base::ring::{RingToken, token};
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::storage_key;
use bytes::Bytes;
use std::sync::Arc;

/// A key and its location on the ring and on disk.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// The keyspace's catalog entry when the work began. Its replication factor may have changed since, so
    /// replicas are looked up by its id.
    pub(crate) entry: Arc<KeyspaceEntry>,
    /// The key. It is a slice of `storage_key`, so that it does not pin the frame that it arrived in.
    pub(crate) key: Bytes,
    /// The key's ring token.
    pub(crate) token: RingToken,
    /// The storage key of its state.
    pub(crate) storage_key: Bytes,
}

impl Target {
    /// Returns the result of `make` if the key's keyspace keeps ancestors.
    pub(crate) fn if_ancestors<T>(&self, make: impl FnOnce() -> T) -> Option<T> {
        (self.entry.settings.ancestors > 0).then(make)
    }

    /// Returns whether the key's siblings are independent of each other: no merge or ancestor is computed from them.
    pub(crate) fn keeps_plain_siblings(&self) -> bool {
        self.entry.settings.policy == Policy::Siblings && self.entry.settings.ancestors == 0
    }

    /// Creates the target for a nonempty key.
    pub(crate) fn new(entry: Arc<KeyspaceEntry>, key: &[u8]) -> Target {
        let token = token(entry.id, key);
        let storage_key = storage_key::object_at(entry.id, token, key);
        let key = storage_key.slice(storage_key.len() - key.len()..);
        Target { entry, key, token, storage_key }
    }

    /// Creates the target for an object's storage key. Returns `None` for any other storage key.
    pub(crate) fn at(entry: Arc<KeyspaceEntry>, storage_key: Bytes) -> Option<Target> {
        let (_, key) = storage_key::parse_object(&storage_key)?;
        Some(Target { entry, key, token: storage_key::token_of(&storage_key)?, storage_key })
    }

    /// Returns how long after the last client write a resolution is written back (R3), or `None` if it never
    /// is.
    pub(crate) fn write_back_delay_ms(&self) -> Option<u32> {
        self.entry.settings.effective_write_back_delay_ms()
    }
}
