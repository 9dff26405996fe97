//! Storage records, write operations and durability levels.
//!
//! These are plain data shared by versions, messages and events. `version::codec` defines a record's
//! contents, and `storage_key` its location.

use bytes::Bytes;

/// The stored bytes of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The causal context and other metadata.
    pub head: Bytes,
    /// The values.
    pub body: Bytes,
}

impl Record {
    /// Returns a record without a body.
    pub fn of_head(head: Bytes) -> Record {
        Record { head, body: Bytes::new() }
    }
}

/// A change to one storage key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOp {
    /// Replaces the key's record.
    Put {
        /// The storage key.
        key: Bytes,
        /// The whole state.
        record: Record,
    },
    /// Merges with the existing record (see [`crate::services::fold`]).
    Merge {
        /// The storage key.
        key: Bytes,
        /// The partial state to merge.
        record: Record,
    },
    /// Removes the key.
    Remove {
        /// The storage key.
        key: Bytes,
    },
}

/// When a write counts as done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// After it is synced to disk.
    #[default]
    Sync,
    /// After it is written. The log is synced every few milliseconds.
    Interval,
    /// After it is written, without a sync.
    None,
}
