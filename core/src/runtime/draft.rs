//! A key's in-memory state, and whether it has been written to disk.
//!
//! ```text
//!   Unread ─ Read ─▶ Reading ─ Load ─▶ Clean ─ Change ─▶ Changed ─ Submit ─▶ Clean
//!      ▲                                 └──── Remove ─▶ Removed ─ Submit ─▶ Clean
//!      └── Lose: a write failed, or a fallback replica has no space for hints
//! ```
//!
//! `replica` keeps a draft for each key with work in progress, and orders that work. It lends the draft to
//! `writes`, which applies the writes that this node coordinates.

use crate::base::id::{Dot, Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::ring::Primaries;
use crate::model::plugin::PluginCall;
use crate::model::target::Target;
use crate::model::version::{DotSet, FragmentValue, Fragments, KeyState, Kind, Stamp, codec};
use crate::protocol::event::Record;
use crate::runtime::step::StepContext;
use std::borrow::Cow;

/// How a draft relates to the state on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No state is in memory.
    Unread,
    /// A storage read is in flight.
    Reading,
    /// The state is on disk, or in a write that is in flight.
    Clean,
    /// The next write stores the state.
    Changed,
    /// The key was collected: the next write removes the key.
    Removed,
}

/// An input to the state machine of [`Phase`].
#[derive(Clone, Copy, Debug)]
enum Input {
    Read,
    Load,
    Change,
    Remove,
    Submit,
    Lose,
}

impl Phase {
    /// Returns the next phase, or `None` if the input is not allowed in this phase.
    fn step(self, input: Input) -> Option<Phase> {
        use Phase::*;
        match (self, input) {
            (Unread, Input::Read) => Some(Reading),
            (Reading, Input::Load) | (Changed | Removed, Input::Submit) => Some(Clean),
            (Clean | Changed, Input::Change) => Some(Changed),
            (Removed, Input::Change) | (Clean | Changed | Removed, Input::Remove) => Some(Removed),
            // A key is read only while none of its writes is in flight, so no write can fail in `Reading`.
            (Unread | Clean | Changed | Removed, Input::Lose) => Some(Unread),
            _ => None,
        }
    }
}

/// Where a key's state is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// In this node's own copy of the key.
    Object,
    /// In hints for the key's primaries, because this node is a fallback replica.
    Hints(Primaries),
}

/// The result of sending a draft's writes to the other replicas.
pub(crate) struct SentDraft {
    /// The id under which to acknowledge the local copy.
    pub(crate) replication: OpId,
    /// The primaries that need a local marker.
    pub(crate) markers: Vec<NodeId>,
    /// Whether the whole state was sent, and not only blind writes.
    pub(crate) is_whole: bool,
}

/// The in-memory state of a key that has work in progress.
pub(crate) struct Draft {
    pub(crate) target: Target,
    pub(crate) destination: Destination,
    /// Locally coordinated writes to replicate when the state is next stored.
    pub(crate) unsent: Vec<OpId>,
    phase: Phase,
    state: Option<KeyState>,
    /// The encoded state, if cached.
    record: Option<Record>,
    /// Whether the pending change consists only of promises and proposals, which readers do not see.
    is_only_vote: bool,
    /// Whether the pending change belongs in the change log. Every change sets this, so a change that readers cannot
    /// see must restore it.
    pub(crate) is_logged: bool,
}

impl Draft {
    pub(crate) fn unread(target: Target, destination: Destination) -> Draft {
        Draft {
            target,
            destination,
            unsent: Vec::new(),
            phase: Phase::Unread,
            state: None,
            record: None,
            is_only_vote: false,
            is_logged: false,
        }
    }

    /// Creates an empty draft for an `lww` key. No read is needed, because storage keeps the greater of the
    /// draft and the stored version (R15).
    pub(crate) fn of_register(target: Target, destination: Destination) -> Draft {
        Draft {
            phase: Phase::Clean,
            state: Some(KeyState::empty(Kind::Lww)),
            ..Draft::unread(target, destination)
        }
    }

    fn step(&mut self, input: Input) {
        let Some(next) = self.phase.step(input) else {
            panic!("unexpected input {input:?} for a draft in phase {:?}", self.phase)
        };
        (self.phase, self.is_only_vote) = (next, false);
        self.is_logged = self.is_dirty();
        let is_loaded = !matches!(next, Phase::Unread | Phase::Reading);
        assert_eq!(self.state.is_some(), is_loaded, "a draft has a state exactly while it is loaded");
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns whether the draft has changes that were not submitted to storage.
    pub(crate) fn is_dirty(&self) -> bool {
        matches!(self.phase, Phase::Changed | Phase::Removed)
    }

    pub(crate) fn state(&self) -> Option<&KeyState> {
        self.state.as_ref()
    }

    /// Returns a lattice's state without the fragments that have expired. Only these may be passed to the plugin.
    pub(crate) fn live_fragments(&self, wall: Millis, ctx: &StepContext) -> Option<Cow<'_, Fragments>> {
        let Some(KeyState::Lattice(fragments)) = &self.state else { return None };
        if mutant!(ctx, ExpiryByClockAlone) {
            return Some(fragments.without_expired(wall));
        }
        Some(fragments.live_at(wall))
    }

    /// Returns the state for modification. The caller must then call [`Draft::changed`].
    pub(crate) fn state_mut(&mut self) -> Option<&mut KeyState> {
        self.state.as_mut()
    }

    /// Returns the encoded state, and caches it.
    pub(crate) fn record(&mut self) -> Option<Record> {
        let state = self.state.as_ref()?;
        Some(self.record.get_or_insert_with(|| codec::record(state)).clone())
    }

    pub(crate) fn begin_reading(&mut self) {
        self.step(Input::Read);
    }

    pub(crate) fn load(&mut self, state: KeyState) {
        self.state = Some(state);
        self.step(Input::Load);
    }

    /// Marks the state as modified in place. `record` is its new encoding, if available.
    pub(crate) fn changed(&mut self, record: Option<Record>) {
        self.record = record;
        self.step(Input::Change);
    }

    /// Merges a state that holds only a promise or an open proposal.
    pub(crate) fn vote(&mut self, vote: &KeyState) {
        let (is_only_vote, is_logged) = (self.phase == Phase::Clean || self.is_only_vote, self.is_logged);
        let reused = self.state.as_mut().expect("a replica votes on a loaded draft").sync(vote);
        debug_assert!(reused.is_empty(), "a vote has no versions");
        self.changed(None);
        (self.is_only_vote, self.is_logged) = (is_only_vote, is_logged);
    }

    /// Returns whether only votes have changed the state.
    pub(crate) fn is_only_vote(&self) -> bool {
        self.is_only_vote
    }

    /// Replaces the state.
    pub(crate) fn replace(&mut self, state: KeyState, record: Option<Record>) {
        self.state = Some(state);
        self.changed(record);
    }

    /// Marks the unchanged state to be stored again.
    pub(crate) fn store_again(&mut self) {
        self.step(Input::Change);
    }

    /// Marks the key as garbage collected. Work still in progress sees `remains` as its state.
    pub(crate) fn remove(&mut self, remains: KeyState) {
        (self.state, self.record) = (Some(remains), None);
        self.step(Input::Remove);
    }

    /// Marks the pending change as submitted to storage.
    pub(crate) fn submitted(&mut self) {
        debug_assert!(
            self.unsent.is_empty(),
            "local writes are replicated when they are submitted to storage"
        );
        self.step(Input::Submit);
    }

    /// Discards a state that will not reach the disk. Further work starts with a read.
    pub(crate) fn lose(&mut self) {
        (self.state, self.record) = (None, None);
        self.step(Input::Lose);
    }
}

/// The dot and timestamp issued to a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Issued {
    pub(crate) dot: Dot,
    /// The counter of this actor's previous dot for the key.
    pub(crate) previous: u64,
    pub(crate) stamp: Stamp,
}

impl Issued {
    /// Returns the dots that the write claims.
    pub(crate) fn claim(&self) -> DotSet {
        DotSet::single(self.dot, self.previous)
    }
}

/// An operation that the plugin is applying to a draft.
#[derive(Clone)]
pub(crate) struct Applying {
    pub(crate) op: OpId,
    /// The operation's dots, which are consumed whether or not it succeeds.
    pub(crate) issued: Issued,
    /// The claim of the fragment that was passed to the plugin.
    pub(crate) base: Option<DotSet>,
    /// How many times the state had been reset when the call started.
    pub(crate) resets: u64,
    /// When the client's request times out.
    pub(crate) deadline: Millis,
    /// When the result expires.
    pub(crate) expires_at: Option<Millis>,
    /// The result, while the plugin answers the operation's query on it.
    pub(crate) result: Option<FragmentValue>,
}

/// The result of applying a write to a draft.
pub(crate) enum Applied {
    /// The write was applied or rejected.
    Done,
    /// A delete was applied, so a join of operands that failed may now succeed.
    Shrunk,
    /// The write waits for a durable actor.
    NoDot,
    /// The write is an operation, and waits for the plugin to be free.
    NeedsPlugin,
}

/// What an operation needs next, when the plugin is free or has answered.
pub(crate) enum OperationStep {
    /// The operation needs no further plugin call, or was rejected.
    Over,
    /// The operation waits for a durable actor.
    NoDot,
    /// The fragments must be joined into one state first.
    JoinFirst,
    /// The plugin's result is outdated, so the operation must start again.
    Again,
    /// The plugin must be called to apply the operation.
    Call(Box<Applying>, Box<PluginCall>),
}

#[cfg(test)]
mod tests {
    use super::Input::*;
    use super::Phase::*;

    #[test]
    fn a_key_is_read_before_it_changes_and_read_again_after_a_loss() {
        for (inputs, expected) in [
            (&[Read, Load, Change, Change, Submit][..], Some(Clean)),
            (&[Read, Load, Change, Remove, Change], Some(Removed)),
            (&[Read, Load, Remove, Submit, Change], Some(Changed)),
            (&[Read, Load, Change, Submit, Lose, Lose, Read], Some(Reading)),
            (&[Change], None),
            (&[Read, Change], None),
            (&[Read, Lose], None),
            (&[Read, Load, Submit], None),
            (&[Read, Load, Change, Load], None),
            (&[Read, Load, Change, Lose, Submit], None),
        ] {
            let phase = inputs.iter().try_fold(Unread, |phase, input| phase.step(*input));
            assert_eq!(phase, expected, "{inputs:?}");
        }
    }
}
