//! [`KeyState`], which dispatches to the four kinds of state, and the types that states are built from.

use super::{Acceptor, Ancestry, DotSet, Fragments, Register, RequestMark, Siblings, Stamp, StoredLog};
use crate::base::id::{Dot, Millis, PluginHash};
use crate::base::limits::RECORD_BYTES_MAX;
use bytes::Bytes;

/// The kind of state that a keyspace's keys hold. It follows from the policy and never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Used by the `siblings` and `resolver` policies.
    Causal,
    /// Used by the `lww` policy.
    Lww,
    /// Used by the `lattice` policy.
    Lattice,
    /// Used by the `atomic` policy.
    Atomic,
}

/// A value or a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A value from a client or a plugin.
    Value(Bytes),
    /// A delete, or an expired version whose bytes were dropped.
    Tombstone,
}

impl Content {
    /// Returns the value, or `None` for a tombstone.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Content::Value(value) => Some(value),
            Content::Tombstone => None,
        }
    }

    /// Returns the size of the value, or 0 for a tombstone.
    pub fn size_bytes(&self) -> usize {
        self.value().map_or(0, Bytes::len)
    }
}

/// Records how a stored resolution was produced (R3). It is informational and never affects causality (R4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The dots of the resolved siblings.
    pub merged_from: Vec<Dot>,
    /// The plugin that resolved them.
    pub plugin: PluginHash,
    /// The policy epoch.
    pub epoch: u64,
    /// Automatic resolutions since the last client write, this one included (R11).
    pub generation: u32,
}

/// What one write stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// A value or a delete.
    pub content: Content,
    /// The coordinator's hybrid logical timestamp.
    pub stamp: Stamp,
    /// The content type that the writer gave.
    pub content_type: Option<Bytes>,
    /// The mark of the client's request, by which a retry is recognized. Resolutions have none.
    pub request: Option<RequestMark>,
    /// Set if this version is a stored resolution.
    pub receipt: Option<Receipt>,
    /// When the version expires, by each reader's own clock (see `expiry`).
    pub expires_at: Option<Millis>,
    /// When the key was created, as the writer knew it (see `creation`). 0 if the key had no conflict log then.
    pub created: Millis,
    /// The version's lineage and earlier values, if its keyspace kept ancestors when it was written.
    pub ancestry: Option<Box<Ancestry>>,
    /// The edits that have led to the version, if it is a document. It then has no `ancestry`.
    pub log: Option<Box<StoredLog>>,
}

impl Version {
    /// Returns the size of its earlier values and edits.
    pub(crate) fn history_bytes(&self) -> usize {
        self.past().len() + self.log.as_ref().map_or(0, |log| log.head.len() + log.body.len())
    }

    /// Returns whether it may hold the edits of other clients, or be the base of their merges.
    pub fn has_history(&self) -> bool {
        self.ancestry.is_some() || self.log.is_some()
    }
}

/// A hash of a state's causal metadata, not of its values. States that have seen and hold the same dots have
/// the same digest (R10).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest(pub [u8; 16]);

/// The state of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyState {
    /// The state in a `siblings` or `resolver` keyspace.
    Causal(Siblings),
    /// The state in an `lww` keyspace.
    Lww(Register),
    /// The state in a lattice keyspace.
    Lattice(Fragments),
    /// The state in an atomic keyspace.
    Atomic(Acceptor),
}

impl KeyState {
    /// Returns the state of a key that was never written.
    pub fn empty(kind: Kind) -> KeyState {
        match kind {
            Kind::Causal => KeyState::Causal(Siblings::default()),
            Kind::Lww => KeyState::Lww(Register::default()),
            Kind::Lattice => KeyState::Lattice(Fragments::default()),
            Kind::Atomic => KeyState::Atomic(Acceptor::default()),
        }
    }

    /// Returns the kind of state.
    pub fn kind(&self) -> Kind {
        match self {
            KeyState::Causal(_) => Kind::Causal,
            KeyState::Lww(_) => Kind::Lww,
            KeyState::Lattice(_) => Kind::Lattice,
            KeyState::Atomic(_) => Kind::Atomic,
        }
    }

    /// Returns the state as a backup stores it.
    pub(crate) fn for_backup(self) -> KeyState {
        match self {
            KeyState::Atomic(acceptor) => KeyState::Atomic(acceptor.for_backup()),
            // No attempt reaches a restored keyspace, and any cluster can restore a state that remembers none.
            KeyState::Lattice(fragments) => KeyState::Lattice(fragments.with_attempts(Vec::new())),
            // The cluster that restores the key may have a lower plan, and could never outbid its ballots.
            other => other.without_consensus(),
        }
    }

    /// Merges `other` into this state, without calling a plugin. A state of another kind is ignored.
    ///
    /// Returns the dots that have different values on the two sides. The local values are kept, and the
    /// caller must report the dots.
    #[must_use]
    pub fn sync(&mut self, other: &KeyState) -> Vec<Dot> {
        match (self, other) {
            (KeyState::Causal(mine), KeyState::Causal(theirs)) => mine.sync(theirs),
            (KeyState::Lww(mine), KeyState::Lww(theirs)) => {
                mine.sync(theirs);
                Vec::new()
            }
            (KeyState::Lattice(mine), KeyState::Lattice(theirs)) => {
                mine.sync(theirs);
                Vec::new()
            }
            (KeyState::Atomic(mine), KeyState::Atomic(theirs)) => {
                mine.sync(theirs);
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether the state contains or supersedes the write with this dot.
    pub fn covers(&self, dot: Dot, stamp: Stamp) -> bool {
        match self {
            KeyState::Causal(siblings) => siblings.seen().contains(dot),
            KeyState::Lww(register) => register.covers(dot, stamp),
            KeyState::Lattice(fragments) => fragments.covers(dot),
            KeyState::Atomic(acceptor) => acceptor.accepted.dot() >= dot,
        }
    }

    /// Returns all dots that the state has seen. For an `lww` key, that is the winner's dot.
    pub fn seen(&self) -> DotSet {
        match self {
            KeyState::Causal(siblings) => siblings.seen().clone(),
            KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => register.seen(),
            KeyState::Lattice(fragments) => fragments.seen(),
        }
    }

    /// Returns the highest timestamp in the state.
    pub fn stamp(&self) -> Stamp {
        match self {
            KeyState::Causal(siblings) => {
                siblings.iter().map(|(_, version)| version.stamp).max().unwrap_or_default()
            }
            KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => register.stamp(),
            KeyState::Lattice(fragments) => fragments.stamp,
        }
    }

    /// Returns the number of versions and, if known, when the second oldest was written. A lattice's valid
    /// fragments count as one version.
    pub(crate) fn versions(&self) -> (usize, Option<Millis>) {
        match self {
            KeyState::Causal(siblings) => {
                // This runs on every write, so avoid sorting.
                let (mut count, mut first, mut second) = (0, u64::MAX, u64::MAX);
                for written in siblings.visible().map(|(_, version)| version.stamp.millis) {
                    count += 1;
                    (first, second) = (first.min(written), second.min(first.max(written)));
                }
                (count, (count > 1).then_some(Millis(second)))
            }
            KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
                (usize::from(register.winner.is_some()), None)
            }
            KeyState::Lattice(fragments) => {
                (usize::from(fragments.valid().next().is_some()) + fragments.unjoined().count(), None)
            }
        }
    }

    /// Returns whether the key needs no record.
    pub fn is_empty(&self) -> bool {
        self.is_unwritten() && self.consensus().is_none()
    }

    /// Returns whether the key was never written. It may have the promise for a checked write.
    pub fn is_unwritten(&self) -> bool {
        match self {
            KeyState::Causal(siblings) => siblings.seen().is_empty(),
            KeyState::Lww(register) => register.is_empty(),
            KeyState::Lattice(fragments) => fragments.is_unwritten(),
            KeyState::Atomic(acceptor) => acceptor.is_empty(),
        }
    }

    /// Returns whether the state is large enough that its encoded size needs checking.
    pub(crate) fn may_be_too_large(&self) -> bool {
        let size_bytes: usize = match self {
            KeyState::Causal(siblings) => siblings
                .iter()
                .map(|(_, version)| version.content.size_bytes() + version.history_bytes())
                .sum(),
            KeyState::Lww(_) | KeyState::Atomic(_) => 0,
            KeyState::Lattice(fragments) => fragments.iter().map(|fragment| fragment.value.len()).sum(),
        };
        size_bytes + self.open_proposal().map_or(0, |proposal| proposal.body.len()) > RECORD_BYTES_MAX / 4
    }

    /// Returns the state's [`Digest`].
    pub fn digest(&self) -> Digest {
        super::codec::digest(self, self.consensus())
    }

    /// Returns the digest of what readers see, which leaves out the Paxos state of checked writes.
    pub fn digest_of_versions(&self) -> Digest {
        super::codec::digest(self, None)
    }
}
