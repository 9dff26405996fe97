//! What core and its shell say about a chunk: keys that travel as a sorted run, past the driver, the link and the log (E37–E40).
//!
//! ```text
//!   donor    Effect::Export ─▶ shell ═══ pieces ═══▶ shell ─ a staged table and its survey ─▶ Event::ChunkStaged    joiner
//!            Event::Exported ◀─ shell ◀══ the verdict ══ shell ◀─ ingested, or dropped ◀────── Effect::Import
//! ```
//!
//! In: keys and heads of a peer, never trusted. Out: all that core has to know of them. Absent: bodies; which chunks are sent and taken
//! (`transfer`).

use crate::id::{KeyspaceId, NodeId};
use crate::ring::{PlanVersion, Slot, token};
use crate::storage_key;
use crate::version::{KeyState, Kind, Stamp, codec};
use bytes::Bytes;

/// Keys of a chunk at most. Its receiver looks at the slot of each in one turn.
pub const CHUNK_KEYS_MAX: u64 = 64 << 10;
/// A chunk ends with the record that passes so many bytes.
pub const CHUNK_BYTES_MAX: u64 = 64 << 20;

/// A chunk that is to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkOrder {
    /// Who gains the keys.
    pub to: NodeId,
    /// Names the change.
    pub placed: PlanVersion,
    /// Storage keys, each from, inclusive, and to, exclusive; in order and apart.
    pub spans: Vec<(Bytes, Bytes)>,
    /// The chunk ends with the record that passes so many bytes, or with [`CHUNK_KEYS_MAX`] keys.
    pub bytes_max: u64,
    /// The pace.
    pub bytes_per_s: u64,
}

/// A chunk that its receiver holds durably. A chunk without keys has never left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChunkSent {
    /// How many keys it had.
    pub keys: u64,
    /// Their bytes, compressed as they are stored.
    pub bytes: u64,
    /// The storage key with which the next chunk begins; None: the spans are at their end.
    pub next: Option<Bytes>,
}

/// Why a chunk was not taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkFailure {
    /// The receiver has enough to do. Send it again later.
    #[error("the receiver is busy")]
    Busy,
    /// Anything else, in words for an operator.
    #[error("{0}")]
    Failed(String),
}

/// The receiving shell's name for a staged chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkId(pub u64);

/// A chunk that lies on the disk, where no read sees it.
#[derive(Clone, Debug)]
pub struct StagedChunk {
    /// To find it again.
    pub id: ChunkId,
    /// Who has sent it; proven, and the process with which this node is linked.
    pub from: NodeId,
    /// Of its order.
    pub placed: PlanVersion,
    /// Of all its records.
    pub survey: Survey,
}

/// What the records of a chunk come to. The shell adds them as it stages them, on a thread of its own.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// Those with keys, in order.
    pub(crate) slots: Vec<(KeyspaceId, Slot)>,
    /// Of each keyspace's first record, and so of all.
    pub(crate) kinds: Vec<(KeyspaceId, Kind)>,
    /// The highest of a register.
    pub(crate) stamp: Option<Stamp>,
    keys: u64,
}

impl Survey {
    /// The next record, in the order of storage keys. False: the record is no state of a key, or one too many, and must be left out.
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

/// What a node's disk holds, as its shell tells now and then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// Of tables and memtables.
    pub stored_bytes: u64,
    /// Of tables, about.
    pub keys: u64,
    /// What may still be written.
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
