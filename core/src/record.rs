//! What storage keeps for one key, how that is changed, and when a change counts.
//!
//! Plain data, which versions, messages and events all name. Absent: what the bytes mean (`version::codec`); where a record lies
//! (`storage_key`).

use bytes::Bytes;

/// What storage keeps for one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Clock and metadata.
    pub head: Bytes,
    /// Values.
    pub body: Bytes,
}

/// One change of one storage key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOp {
    /// Replaces everything older.
    Put {
        /// The storage key.
        key: Bytes,
        /// The whole state.
        record: Record,
    },
    /// Folds with what is there (see [`crate::fold`]).
    Merge {
        /// The storage key.
        key: Bytes,
        /// A fragment.
        record: Record,
    },
    /// Removes it.
    Remove {
        /// The storage key.
        key: Bytes,
    },
}

/// When a write counts as done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Synced.
    #[default]
    Sync,
    /// Written; synced every few milliseconds.
    Interval,
    /// Written.
    None,
}
