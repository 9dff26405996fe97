//! Types that `core` and the server exchange about chunks. A chunk is a sorted run of keys that is
//! transferred during rebalancing, bypassing the event loop, the regular peer connection and the write-ahead
//! log.
//!
//! ```text
//!   donor                                                                             joiner
//!   Effect::Export  ─▶ server ═══ pieces ═══▶ server ─ a staged table, its survey ─▶ Event::ChunkStaged
//!   Event::Exported ◀─ server ◀══ outcome ═══ server ◀─ ingested, or dropped ─────── Effect::Import
//! ```
//!
//! `core` never sees the values. It gets a [`Survey`] of the peer's keys and heads, which are not trusted.
//! `transfer` decides which chunks to send and to accept.

use crate::base::id::{KeyspaceId, NodeId};
use crate::base::ring::{PlanVersion, Slot, token};
use crate::model::storage_key;
use crate::model::version::{KeyState, Kind, Stamp, codec};
use bytes::Bytes;

/// The maximum number of keys in a chunk. The receiver checks all of their slots in one step.
pub const CHUNK_KEYS_MAX: u64 = 64 << 10;
/// A chunk ends with the record that takes it past this many bytes.
pub const CHUNK_BYTES_MAX: u64 = 64 << 20;

/// An instruction to send a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkOrder {
    /// The node that receives the keys.
    pub to: NodeId,
    /// The plan version that identifies the membership change.
    pub placed: PlanVersion,
    /// The storage key ranges to send, each with an inclusive start and an exclusive end. They are sorted and
    /// disjoint.
    pub spans: Vec<(Bytes, Bytes)>,
    /// The chunk ends with the record that takes it past this many bytes, or at [`CHUNK_KEYS_MAX`] keys.
    pub bytes_max: u64,
    /// The rate limit.
    pub bytes_per_s: u64,
}

/// A chunk that its receiver has stored durably. A chunk without keys is not actually sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChunkSent {
    /// The number of keys in the chunk.
    pub keys: u64,
    /// The size of the chunk in bytes, compressed as stored.
    pub bytes: u64,
    /// The storage key at which the next chunk begins, or `None` if the spans are exhausted.
    pub next: Option<Bytes>,
}

/// Why a chunk was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkFailure {
    /// The receiver is overloaded. Retry later.
    #[error("the receiver is busy")]
    Busy,
    /// Any other failure, with a message for the operator.
    #[error("{0}")]
    Failed(String),
}

/// Identifies a staged chunk on the receiving server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkId(pub u64);

/// A chunk that is on disk but not yet visible to reads.
#[derive(Clone, Debug)]
pub struct StagedChunk {
    /// The id by which the server finds the chunk again.
    pub id: ChunkId,
    /// The sender. It is authenticated, and is the process to which this node is connected.
    pub from: NodeId,
    /// The plan version from the chunk's [`ChunkOrder`].
    pub placed: PlanVersion,
    /// A summary of the chunk's records.
    pub survey: Survey,
}

/// A summary of a chunk's records. The server builds it on a separate thread while it stages them.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The slots that have keys, in order.
    pub(crate) slots: Vec<(KeyspaceId, Slot)>,
    /// The kind of each keyspace's first record, which all its other records share.
    pub(crate) kinds: Vec<(KeyspaceId, Kind)>,
    /// The highest timestamp of any `lww` register.
    pub(crate) stamp: Option<Stamp>,
    keys: u64,
}

impl Survey {
    /// Adds the next record, in storage key order. Returns `false` if the record must be left out, because it
    /// is not a valid key state or the chunk is full.
    pub fn add(&mut self, storage_key: &Bytes, head: &Bytes) -> bool {
        let Some((keyspace, key)) = storage_key::parse_object(storage_key) else { return false };
        let (Ok(state), token) = (codec::outline(head), token(keyspace, &key)) else { return false };
        let is_alien = self.kinds.last().is_some_and(|(of, kind)| *of == keyspace && *kind != state.kind());
        if is_alien || storage_key::token_of(storage_key) != Some(token) || self.keys >= CHUNK_KEYS_MAX {
            return false;
        }
        self.kinds.extend(
            (self.kinds.last() != Some(&(keyspace, state.kind()))).then_some((keyspace, state.kind())),
        );
        self.slots.extend(
            (self.slots.last() != Some(&(keyspace, token.slot()))).then_some((keyspace, token.slot())),
        );
        if let KeyState::Lww(register) = &state {
            self.stamp = self.stamp.max(Some(register.stamp()));
        }
        self.keys += 1;
        true
    }
}

/// A node's disk usage, which the server reports periodically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// The size of the tables and memtables.
    pub stored_bytes: u64,
    /// The approximate number of keys in tables.
    pub keys: u64,
    /// The disk space that is still available.
    pub available_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_survey_leaves_out_what_is_no_state_of_its_key() {
        let head = |kind| codec::record(&KeyState::empty(kind)).head;
        let (key, mut survey) = (storage_key::object(KeyspaceId(1), b"k"), Survey::default());
        let misplaced = storage_key::object_at(KeyspaceId(1), token(KeyspaceId(1), b"other"), b"k");
        let rows = [
            (storage_key::identity(), head(Kind::Causal), false),
            (misplaced, head(Kind::Causal), false),
            (key.clone(), Bytes::new(), false),
            (key.clone(), head(Kind::Causal), true),
            (key, head(Kind::Lww), false),
        ];
        for (key, head, is_kept) in rows {
            assert_eq!(survey.add(&key, &head), is_kept, "{key:?} {head:?}");
        }
        assert_eq!(survey.slots, [(KeyspaceId(1), token(KeyspaceId(1), b"k").slot())]);
    }
}
