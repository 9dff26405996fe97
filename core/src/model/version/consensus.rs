//! The Paxos state that orders the checked writes of a `siblings`, resolver or `lww` key (R26).
//!
//! ```text
//!   promised ballot │ accepted ballot │ an open proposal, or the last checked writes
//! ```
//!
//! A proposal is the key's whole next state. It waits beside the versions, where no reader sees it, until it is
//! known to be chosen. It is then replicated like any other state, and its own Paxos state closes the open one.
//! A closed state is therefore only ever found together with versions that include its proposal.
//!
//! The Merkle trees cover the ballots, but reads compare only the versions, so a vote causes no read repair.
//!
//! See `docs/decisions/consensus.md`.

use super::acceptor::{History, UNFINISHED_MS};
use super::{Ballot, KeyState};
use crate::base::id::{ActorId, Dot, Millis};
use crate::base::record::Record;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// What one replica has promised and accepted for the checked writes of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consensus {
    /// The replica accepts no lower ballot. It is never below `accepted`.
    pub promised: Ballot,
    /// The ballot of the last proposal that the replica has accepted.
    pub accepted: Ballot,
    /// That proposal, until it is committed.
    pub proposal: Option<Record>,
    /// The last checked writes. It is empty while a proposal is open, because the proposal has its own.
    pub history: History,
}

impl Consensus {
    /// Returns the state that holds nothing but a promise.
    pub fn of_promise(promised: Ballot) -> Consensus {
        Consensus { promised, ..Consensus::default() }
    }

    /// Returns the state of a replica that has just accepted this encoded proposal.
    pub fn open(ballot: Ballot, proposal: Record) -> Consensus {
        Consensus { promised: ballot, accepted: ballot, proposal: Some(proposal), ..Consensus::default() }
    }

    /// Returns the state that the proposal of this ballot carries.
    pub fn closed(ballot: Ballot, history: History) -> Consensus {
        Consensus { promised: ballot, accepted: ballot, proposal: None, history }
    }

    /// Orders the accepted states. A commit comes after the acceptance of its ballot.
    pub(crate) fn progress(&self) -> (Ballot, bool) {
        (self.accepted, self.proposal.is_none())
    }

    /// Merges `theirs` into `mine` by keeping the higher promise and the later accepted state.
    pub(super) fn sync(mine: &mut Option<Arc<Consensus>>, theirs: &Option<Arc<Consensus>>) {
        let Some(theirs) = theirs else { return };
        let mine = mine.get_or_insert_with(|| theirs.clone());
        let promised = mine.promised.max(theirs.promised);
        if theirs.progress() > mine.progress() {
            *mine = theirs.clone();
        }
        if mine.promised != promised {
            Arc::make_mut(mine).promised = promised;
        }
    }

    /// Returns the earliest time at which the key may be removed, or `None` while a proposal is open.
    pub(super) fn kept_until(&self) -> Option<Millis> {
        let unfinished_ms = if self.promised > self.accepted { UNFINISHED_MS } else { 0 };
        self.proposal
            .is_none()
            .then(|| self.history.kept_until.max(self.promised.time().after(unfinished_ms)))
    }
}

/// Derives the dots of a key's checked writes from their ballots.
///
/// Each term is an actor of its own, whichever nodes propose in it. A node's actor would not do: its next merged write
/// claims all of its earlier dots, and would thereby replace a proposal that is still open.
/// A context thus grows with the number of plans, however many nodes propose, and GC retires the actors of past terms.
#[derive(Clone, Copy)]
pub struct CheckedDots(u64);

impl CheckedDots {
    /// Returns the dots of the key at this storage key. Like all dots, they differ from those of other keys.
    pub fn of(storage_key: &[u8]) -> CheckedDots {
        CheckedDots(xxh3_64(storage_key))
    }

    /// Returns the dot of the write with this ballot.
    pub fn dot(self, ballot: Ballot) -> Dot {
        Dot { actor: ActorId(self.0.wrapping_add(ballot.term)), counter: ballot.number }
    }

    /// Returns the ballot of the checked write with this dot.
    pub fn ballot(self, dot: Dot) -> Ballot {
        Ballot { term: dot.actor.0.wrapping_sub(self.0), number: dot.counter }
    }

    /// Returns whether an actor stands for a term before that of this ballot.
    pub fn is_before(self, actor: ActorId, ballot: Ballot) -> bool {
        self.ballot(Dot { actor, counter: 0 }).term < ballot.term
    }
}

impl KeyState {
    /// Returns the Paxos state of the key's checked writes, if it has had any.
    pub fn consensus(&self) -> Option<&Consensus> {
        match self {
            KeyState::Causal(siblings) => siblings.consensus.as_deref(),
            KeyState::Lww(register) => register.consensus.as_deref(),
            KeyState::Lattice(_) | KeyState::Atomic(_) => None,
        }
    }

    /// Returns the same versions with another Paxos state. Lattices and atomic keys stay as they are.
    #[must_use]
    pub fn with_consensus(mut self, consensus: Option<Consensus>) -> KeyState {
        match &mut self {
            KeyState::Causal(siblings) => siblings.consensus = consensus.map(Arc::new),
            KeyState::Lww(register) => register.consensus = consensus.map(Arc::new),
            KeyState::Lattice(_) | KeyState::Atomic(_) => {}
        }
        self
    }

    /// Returns the state as readers see it.
    #[must_use]
    pub fn without_consensus(self) -> KeyState {
        self.with_consensus(None)
    }

    /// Returns the proposal that waits beside the versions, if there is one.
    pub fn open_proposal(&self) -> Option<&Record> {
        self.consensus()?.proposal.as_ref()
    }

    /// Returns the promised and the accepted ballot, of an atomic key or of another key's checked writes.
    pub fn ballots(&self) -> (Ballot, Ballot) {
        match (self, self.consensus()) {
            (KeyState::Atomic(acceptor), _) => (acceptor.promised, acceptor.accepted),
            (_, Some(consensus)) => (consensus.promised, consensus.accepted),
            (_, None) => (Ballot::ZERO, Ballot::ZERO),
        }
    }

    /// Returns the state of this kind that holds nothing but a promise.
    pub(crate) fn of_promise(kind: super::Kind, promised: Ballot) -> KeyState {
        match KeyState::empty(kind) {
            KeyState::Atomic(_) => KeyState::Atomic(super::Acceptor::of_promise(promised)),
            empty => empty.with_consensus(Some(Consensus::of_promise(promised))),
        }
    }
}
