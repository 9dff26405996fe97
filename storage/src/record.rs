//! The engine's public data types: records, operations, writes, and the traits that callers implement.
//!
//! Heads and bodies are opaque bytes. The engine has no notion of causality or conflicts; the caller's
//! [`Fold`] supplies that.

use bytes::Bytes;

/// The stored state of a key, or a fragment of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    /// Causal clock and metadata; can be read without the body.
    pub head: Bytes,
    /// The value. A large body is stored separately from its head.
    pub body: Bytes,
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Sets the complete state, which shadows all older data of the key.
    Put {
        /// The key.
        key: Bytes,
        /// The key's complete state.
        record: Record,
    },
    /// Adds a merge operand, which is folded with older fragments during reads, flushes and compactions.
    Merge {
        /// The key.
        key: Bytes,
        /// The fragment.
        record: Record,
    },
    /// Writes a tombstone, which shadows all older data. It is dropped once no older data can exist.
    Remove {
        /// The key.
        key: Bytes,
    },
}

impl Op {
    /// Returns the key that the operation changes.
    pub fn key(&self) -> &Bytes {
        match self {
            Op::Put { key, .. } | Op::Merge { key, .. } | Op::Remove { key } => key,
        }
    }

    /// Returns the size of the body, or 0 for a remove.
    pub(crate) fn body_bytes(&self) -> usize {
        match self {
            Op::Put { record, .. } | Op::Merge { record, .. } => record.body.len(),
            Op::Remove { .. } => 0,
        }
    }

    /// Returns the total size of the key, head and body.
    pub fn size_bytes(&self) -> usize {
        match self {
            Op::Put { key, record } | Op::Merge { key, record } => {
                key.len() + record.head.len() + record.body.len()
            }
            Op::Remove { key } => key.len(),
        }
    }
}

/// How durable a write must be before it completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// Synced to the device before completion.
    #[default]
    Sync,
    /// Written to the operating system before completion, and synced within `Options::sync_interval`.
    Interval,
    /// Written to the operating system before completion, and synced only along with other writes.
    None,
}

/// A write batch: operations that are applied atomically, even across a crash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// An id that the caller chooses, and that is passed to [`CommitSink::committed`].
    pub ticket: u64,
    /// The changes, applied in order.
    pub ops: Vec<Op>,
    /// How durable the write must be before it completes.
    pub durability: Durability,
}

/// The reason why fragments could not be folded. The fragments are kept unchanged.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct FoldError(pub String);

/// Which of two fragments supersedes the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Winner {
    /// The fragment that was written later.
    Newer,
    /// The fragment that was written earlier.
    Older,
}

/// The expiry of a fragment's body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// When the body expires, on the clock passed to [`Db::set_clock`](crate::Db::set_clock).
    pub at_ms: u64,
    /// The fragment's head once the body is gone.
    pub head: Bytes,
}

/// Whether a full disk accepts a record that has a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// It is refused.
    Value,
    /// It holds a delete beside the values that remain. It is accepted while half of the ballast's space is
    /// free, so that such values cannot use up the reserve.
    Delete,
    /// The caller cannot work without it, and writes few such records. It is accepted.
    Essential,
}

/// The merge operator, which the caller supplies to combine a key's fragments into one record.
///
/// It must be a pure function, and associative over adjacent fragments: `fold([a, b, c])` equals `fold([a,
/// fold([b, c])])`. Flushes and compactions fold whichever part of a key's history they see.
pub trait Fold: Send + Sync {
    /// Folds two or more fragments, given newest first.
    fn fold(&self, key: &[u8], fragments_newest_first: &[Record]) -> Result<Record, FoldError>;

    /// Folds only the heads. Returns `None` if the bodies are needed.
    fn fold_heads(&self, _key: &[u8], _heads_newest_first: &[Bytes]) -> Option<Bytes> {
        None
    }

    /// Returns the fragment that equals the fold of both, if their heads determine it. The engine then skips
    /// the fold and does not read the other body. Returns `None` otherwise.
    fn wins(&self, _key: &[u8], _newer_head: &Bytes, _older_head: &Bytes) -> Option<Winner> {
        None
    }

    /// Returns when a fragment's body expires, based on its head. Flushes and compactions drop expired
    /// bodies, and tables with much expired data are compacted for that reason. Called for all but the
    /// smallest bodies, so returning `None` must be cheap.
    fn expiry(&self, _key: &[u8], _head: &Bytes) -> Option<Expiry> {
        None
    }

    /// Returns the priority of a record that has a body. Called only while the disk is full.
    fn priority(&self, _key: &[u8], _head: &Bytes) -> Priority {
        Priority::Value
    }

    /// Folds two small fragments without bodies when the newer one is written. This suits counters, for which
    /// folding is cheaper than keeping both. Returning `None` defers the fold, and must be cheap because this
    /// is called for every small merge.
    fn fold_eagerly(&self, _key: &[u8], _newer_head: &Bytes, _older_head: &Bytes) -> Option<Bytes> {
        None
    }
}

/// The simplest fold: the newest fragment is the state.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewestWins;

impl Fold for NewestWins {
    fn fold(&self, _key: &[u8], fragments_newest_first: &[Record]) -> Result<Record, FoldError> {
        fragments_newest_first.first().cloned().ok_or_else(|| FoldError("no fragments".into()))
    }

    fn fold_heads(&self, _key: &[u8], heads_newest_first: &[Bytes]) -> Option<Bytes> {
        heads_newest_first.first().cloned()
    }
}

/// Receives the results of submitted writes.
pub trait CommitSink: Send + Sync {
    /// Called once per group commit, from the log thread or `step()`, with the tickets in submission order.
    /// Writes that are rejected on submission (`Overloaded`, `TooLarge`) may complete earlier.
    ///
    /// On an error, none of the writes is visible. Only after [`Error::Poisoned`](crate::Error::Poisoned) is
    /// it unknown whether they survive a crash.
    fn committed(&self, tickets: &[u64], result: Result<(), crate::Error>);
}

/// A sink for callers that only use [`Db::write`](crate::Db::write).
#[derive(Debug, Clone, Copy, Default)]
pub struct NoSink;

impl CommitSink for NoSink {
    fn committed(&self, _tickets: &[u64], _result: Result<(), crate::Error>) {}
}

/// The result of a non-blocking read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup<T = Record> {
    /// The folded state, or its head.
    Found(T),
    /// The key has no state.
    Missing,
    /// The read needs disk I/O. Use [`Db::get`](crate::Db::get) from a thread that may block.
    WouldBlock,
}
