//! The room of a node's own copies of keys.
//!
//! All work on one key goes through one [`ActiveKey`], in order. Work on different keys goes side by side. An active key exists
//! while its key has work under way:
//!
//! ```text
//!   job ─▶ read state (once) ─▶ run every waiting job ─▶ join, if a lattice, for a moment ─▶ one write ─▶ acks
//!                                  ▲────────── jobs that came meanwhile, together ──────────┘
//! ```
//!
//! So N puts that meet at one key cost one join and one write. A join that takes longer is written by itself (`tend`). A replica
//! never resolves siblings (semantics §4). A register takes the same way without the read: storage keeps the maximum.
//!
//! In: states of peers (`take`), this node's own writes, answers of storage (`read`, `store`) and of plugins (`join`). Out: writes
//! to storage; acknowledgements, once what is held *durably* covers what they acknowledge. Absent: quorums, and what a client's
//! write does to a state (`writes`).

mod active;
mod held_back;
mod jobs;
mod join;
mod neighbours;
mod read;
mod rests;
mod sorting;
mod stand_in;
mod store;
mod take;
mod tend;
#[cfg(test)]
mod tend_test;

pub(crate) use jobs::Completion;
pub(crate) use neighbours::Neighbours;
pub(crate) use read::PeerRead;
pub(crate) use take::Sent;

use crate::draft::{Applied, Draft, Home, Phase};
use crate::fence::LetGo;
use crate::handoff::{Recipient, stand_in_key};
use crate::id::{KeyspaceId, NodeId, OpId};
use crate::placement::Copies;
use crate::ring::Slot;
use crate::target::Target;
use crate::turn::{Asks, Owner, Tasks, Turn};
use crate::version::{KeyState, Stamp};
use active::{ActiveKey, Grace};
use bytes::Bytes;
use jobs::Job;
use rests::Rests;
use std::collections::BTreeMap;
use std::sync::Arc;
use store::Batch;

/// What the replica wants of other rooms once it is done. What it needs in the middle of its work is in [`Neighbours`].
pub(crate) enum Ask {
    /// This node stands in: gather its hints of a key.
    Gather(Target, Recipient),
    /// A key holds siblings; the latest has this stamp.
    Conflict(Target, Stamp),
}

/// What an answer of storage or of a plugin is for.
enum Task {
    /// The state of the active key of this name.
    Load(Bytes),
    Show(PeerRead),
    Store(Batch),
    /// An active key's call of its plugin.
    Call {
        name: Bytes,
        id: OpId,
    },
}

impl crate::turn::Task for Task {
    const OWNER: Owner = Owner::Replica;
}

/// See the head of this file.
#[derive(Default)]
pub(crate) struct Replica {
    /// By name: the storage key of an own copy, or [`stand_in_key`]. Boxed: a map moves its values to make and close gaps.
    active: BTreeMap<Bytes, Box<ActiveKey>>,
    /// The active key that waits for each call of a plugin.
    calls: BTreeMap<OpId, Bytes>,
    rests: Rests,
    /// For each import under way, the slots whose keys are not loaded meanwhile.
    held_back: BTreeMap<OpId, Arc<[(KeyspaceId, Slot)]>>,
    tasks: Tasks<Task>,
    pub(crate) asks: Asks<Ask>,
}

impl Copies for Replica {
    fn is_busy(&self, storage_key: &Bytes) -> bool {
        self.active.contains_key(storage_key)
    }

    fn state(&self, storage_key: &Bytes) -> Option<&KeyState> {
        self.active.get(storage_key)?.draft.state()
    }
}

impl Replica {
    /// One of this node's own writes is lent its key's draft, and the draft is stored. A write that needs no state waits for nothing.
    pub(crate) fn write(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        op: OpId,
        target: Target,
        home: Home,
        needs_state: bool,
    ) {
        if needs_state {
            return self.enqueue(turn, rooms, target, home, Job::Write(op));
        }
        let mut register = ActiveKey::of_register(target, home);
        let applied = rooms.apply(turn, &mut register.draft, op, None);
        debug_assert!(matches!(applied, Applied::Done), "R15: a register's write waits for nothing");
        self.store(turn, rooms, &mut register);
    }

    /// All members have agreed that a key is collected. The owner of the round is told once that is durable.
    pub(crate) fn close(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        target: Target,
        (owner, round): (NodeId, OpId),
    ) {
        let completion = Completion::Closed { owner, round };
        match rooms.sight().is_foreign(&target) {
            true => rooms.complete(turn, vec![completion], Ok(())),
            false => self.enqueue(turn, rooms, target, Home::Object, Job::Close(completion)),
        }
    }

    /// Adds a job to a key's active key, and does what can be done.
    fn enqueue(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        target: Target,
        home: Home,
        job: Job,
    ) {
        let name = match &home {
            Home::Object => target.storage_key.clone(),
            Home::Hints(primaries) => stand_in_key(&target, primaries),
        };
        let mut active = match self.active.remove(&name) {
            Some(mut active) => {
                active.draft.target.entry = target.entry;
                active
            }
            None => Box::new(ActiveKey::new(name, Draft::unread(target, home))),
        };
        turn.dots_reused(active.jobs.push(job), &active.name);
        self.go_on(turn, rooms, active);
    }

    /// Does what can be done for the active key of this name.
    pub(crate) fn work(&mut self, turn: &mut Turn, rooms: &mut impl Neighbours, name: &Bytes) {
        if let Some(active) = self.active.remove(name) {
            self.go_on(turn, rooms, active);
        }
    }

    /// Does what can be done for an active key that was taken out of the map. The key goes back unless nothing is left to do.
    fn go_on(&mut self, turn: &mut Turn, rooms: &mut impl Neighbours, mut active: Box<ActiveKey>) {
        match active.draft.phase() {
            _ if active.grace == Grace::Running => {}
            Phase::Unread if active.draft.home == Home::Object && self.is_held_back(&active.draft.target) => {
            }
            // A read would not show a batch that is under way, and the next batch would replace that one.
            Phase::Unread if active.has_work() && active.batches == 0 => self.load(turn, &mut active),
            Phase::Unread | Phase::Reading => {}
            Phase::Clean | Phase::Changed | Phase::Removed => {
                self.run_jobs(turn, rooms, &mut active);
                self.call_next(turn, rooms, &mut active);
                if active.grace != Grace::Running {
                    self.store(turn, rooms, &mut active);
                    self.note_conflict(&active.draft);
                }
            }
        }
        debug_assert!(
            !active.draft.is_dirty() || active.grace == Grace::Running,
            "a changed state goes to the disk at once, unless it waits for a join"
        );
        debug_assert!(
            active.grace != Grace::Running || active.call.is_some(),
            "a state waits only for a join under way"
        );
        if !active.is_idle() {
            let other = self.active.insert(active.name.clone(), active);
            assert!(other.is_none(), "all work on a key goes through one active key");
        }
    }

    /// Runs a key's jobs in their order, until one has to wait.
    fn run_jobs(&mut self, turn: &mut Turn, rooms: &mut impl Neighbours, active: &mut ActiveKey) {
        while let Some(job) = active.jobs.pop() {
            let applying = active.call.as_ref().and_then(|call| call.applying());
            match job {
                Job::Sync { state, record, completions } => {
                    active.sync(turn, rooms, state, record, completions)
                }
                Job::Replace { state, record } => {
                    if active.draft.state().is_some_and(|own| own.digest() == state.digest()) {
                        active.draft.replace(state, Some(record));
                    }
                }
                Job::Write(op) => match rooms.apply(turn, &mut active.draft, op, applying) {
                    Applied::Done => {}
                    Applied::Shrunk => self.rests.end(&active.draft.target.storage_key),
                    Applied::NeedsPlugin => active.operations.push_back(op),
                    Applied::NoDot => {
                        rooms.membership().hold(active.name.clone());
                        return active.jobs.push_front(job);
                    }
                },
                // Operands are looked at after the last job in any case.
                Job::Tend => {}
                // What the plugin was shown would come back with its answer.
                Job::Close(_) if applying.is_some() => return active.jobs.push_front(job),
                Job::Close(completion) => {
                    active.completions.push(completion);
                    // Later jobs begin from what is left, with the next batch.
                    match active.draft.state().and_then(|state| rooms.let_go(&active.draft.target, state)) {
                        Some(LetGo::Shorter(state)) => return active.draft.replace(state, None),
                        Some(LetGo::Gone { remains, upto }) => {
                            rooms.membership().let_go_upto(upto);
                            return active.draft.remove(remains);
                        }
                        None => {}
                    }
                }
            }
        }
    }

    /// A state may hold siblings that this node is to settle.
    fn note_conflict(&mut self, draft: &Draft) {
        if let Some(state @ KeyState::Causal(siblings)) = draft.state()
            && siblings.len() > 1
            && draft.target.write_back_delay_ms().is_some()
        {
            self.asks.push(Ask::Conflict(draft.target.clone(), state.stamp()));
        }
    }

    /// How many keys are active.
    pub(crate) fn under_way(&self) -> usize {
        self.active.len()
    }

    /// The storage keys that have work under way, as own copies or as a stand-in's.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.active.values().map(|active| &active.draft.target.storage_key).chain(self.registers())
    }

    /// Those of them that are own copies.
    pub(crate) fn own_keys(&self) -> impl Iterator<Item = &Bytes> {
        let own = self.active.values().filter(|active| active.draft.home == Home::Object);
        own.map(|active| &active.name).chain(self.registers())
    }

    /// Whether work is under way in a range of storage: from, inclusive, and to, exclusive.
    pub(crate) fn is_busy_within(&self, from: &Bytes, to: &Bytes) -> bool {
        let is_active = self.active.range(from.clone()..to.clone()).next().is_some();
        is_active || self.registers().any(|key| from <= key && key < to)
    }
}
