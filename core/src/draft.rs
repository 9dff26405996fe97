//! A key's state in memory, and how that state stands to the disk. Pure.
//!
//! ```text
//!   Unread ─ Read ─▶ Reading ─ Load ─▶ Clean ─ Change ─▶ Changed ─ Submit ─▶ Clean
//!      ▲                                 └──── Remove ─▶ Removed ─ Submit ─▶ Clean
//!      └── Lose: a write failed, or a stand-in has no room
//! ```
//!
//! `replica` keeps a draft for each key with work under way, and lends it to `writes`, which puts this node's own writes into
//! it. In: states, changes. Out: what is to be stored. Absent: the order of work on a key (`replica`).

use crate::event::Record;
use crate::id::{Dot, Millis, OpId};
use crate::plugin::PluginCall;
use crate::ring::Primaries;
use crate::target::Target;
use crate::version::{DotSet, KeyState, Kind, Stamp, codec};

/// How a draft stands to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No state is in memory.
    Unread,
    /// Storage was asked for the state.
    Reading,
    /// The state is on the disk, or in a write that is under way.
    Clean,
    /// The next write stores the state.
    Changed,
    /// The key was collected: the next write removes the key.
    Removed,
}

/// What happens to a draft; see the head of this file.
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
    /// The phase after an input. None: the input cannot come in this phase.
    fn step(self, input: Input) -> Option<Phase> {
        use Phase::*;
        match (self, input) {
            (Unread, Input::Read) => Some(Reading),
            (Reading, Input::Load) | (Changed | Removed, Input::Submit) => Some(Clean),
            (Clean | Changed, Input::Change) => Some(Changed),
            (Removed, Input::Change) | (Clean | Changed | Removed, Input::Remove) => Some(Removed),
            // A key is read only while no write of the key is under way, so no write fails then.
            (Unread | Clean | Changed | Removed, Input::Lose) => Some(Unread),
            _ => None,
        }
    }
}

/// Where a key's state is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Home {
    /// As this node's own copy.
    Object,
    /// As hints for the key's primaries: this node stands in.
    Hints(Primaries),
}

/// See the head of this file.
pub(crate) struct Draft {
    pub(crate) target: Target,
    pub(crate) home: Home,
    /// This node's own writes that go to the other replicas when the state is next stored.
    pub(crate) unsent: Vec<OpId>,
    phase: Phase,
    state: Option<KeyState>,
    /// The state's bytes, if they are at hand.
    record: Option<Record>,
}

impl Draft {
    pub(crate) fn unread(target: Target, home: Home) -> Draft {
        Draft { target, home, unsent: Vec::new(), phase: Phase::Unread, state: None, record: None }
    }

    /// A register's draft begins from nothing: storage keeps the greater of the draft and what is there (R15).
    pub(crate) fn of_register(target: Target, home: Home) -> Draft {
        Draft { phase: Phase::Clean, state: Some(KeyState::empty(Kind::Lww)), ..Draft::unread(target, home) }
    }

    fn step(&mut self, input: Input) {
        let Some(next) = self.phase.step(input) else {
            panic!("{input:?} of a key that is {:?}", self.phase)
        };
        self.phase = next;
        let is_loaded = !matches!(next, Phase::Unread | Phase::Reading);
        assert_eq!(self.state.is_some(), is_loaded, "a draft has a state from its load until its loss");
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether the disk is owed a write.
    pub(crate) fn is_dirty(&self) -> bool {
        matches!(self.phase, Phase::Changed | Phase::Removed)
    }

    pub(crate) fn state(&self) -> Option<&KeyState> {
        self.state.as_ref()
    }

    /// Whoever changes the state calls [`Draft::changed`] afterwards.
    pub(crate) fn state_mut(&mut self) -> Option<&mut KeyState> {
        self.state.as_mut()
    }

    /// The state's bytes, encoded once.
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

    /// The state was changed in place. `record`: its new bytes, if they are at hand.
    pub(crate) fn changed(&mut self, record: Option<Record>) {
        self.record = record;
        self.step(Input::Change);
    }

    /// Another state takes the place of this one.
    pub(crate) fn replace(&mut self, state: KeyState, record: Option<Record>) {
        self.state = Some(state);
        self.changed(record);
    }

    /// The state is to be stored once more as it is.
    pub(crate) fn store_again(&mut self) {
        self.step(Input::Change);
    }

    /// The key is collected. It counts as `remains` while work is under way.
    pub(crate) fn remove(&mut self, remains: KeyState) {
        (self.state, self.record) = (Some(remains), None);
        self.step(Input::Remove);
    }

    /// Storage was handed what it was owed.
    pub(crate) fn submitted(&mut self) {
        debug_assert!(self.unsent.is_empty(), "own writes leave for the replicas when they go to the disk");
        self.step(Input::Submit);
    }

    /// The disk does not hold the state and will not: further work begins with a read.
    pub(crate) fn lose(&mut self) {
        (self.state, self.record) = (None, None);
        self.step(Input::Lose);
    }
}

/// What a write was given to be stored under.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Issued {
    pub(crate) dot: Dot,
    /// The counter of the same actor's dot of this key before `dot`.
    pub(crate) previous: u64,
    pub(crate) stamp: Stamp,
}

impl Issued {
    /// The dots that are the write's own.
    pub(crate) fn claim(&self) -> DotSet {
        DotSet::single(self.dot, self.previous)
    }
}

/// An operation that the plugin was asked to apply to a draft.
pub(crate) struct Applying {
    pub(crate) op: OpId,
    /// These dots are the operation's, whether or not it succeeds.
    pub(crate) issued: Issued,
    /// The claim of the fragment that the plugin was shown.
    pub(crate) base: Option<DotSet>,
    /// How often the state had been reset by then.
    pub(crate) resets: u64,
    /// When the client loses patience.
    pub(crate) deadline: Millis,
}

/// What became of a write that was lent a draft.
pub(crate) enum Applied {
    /// The write is in the state, or was refused.
    Done,
    /// The write is in the state and has deleted operands: a join that failed may succeed now.
    Shrunk,
    /// The write waits for a durable actor.
    NoDot,
    /// The write is an operation, and waits for the plugin to be free.
    NeedsPlugin,
}

/// What became of an operation that was lent a draft while the plugin was free.
pub(crate) enum Attempt {
    /// The operation needs nothing more of the plugin, or was refused.
    Over,
    /// The operation waits for a durable actor.
    NoDot,
    /// The operation needs one joined state.
    JoinFirst,
    /// The plugin is to apply the operation.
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
