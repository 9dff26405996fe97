//! The replica: this node's own copies of keys.
//!
//! All work on one key goes through one [`ActiveKey`], in order, while different keys proceed concurrently.
//! An active key exists only while it has work in progress:
//!
//! ```text
//!   job ─▶ read state (once) ─▶ run every waiting job ─▶ wait briefly for a lattice join ─▶ one write ─▶ acks
//!                                  ▲────────── jobs that came meanwhile, together ──────────┘
//! ```
//!
//! Many concurrent puts to one key therefore cost one join and one write. A slower join is written separately
//! (see `operands`). A merged write of an `lww` key skips the read, because storage keeps the maximum. In a large slot,
//! its head is read for the Merkle leaf (see `registers`).
//!
//! A replica never resolves siblings, and acknowledges a state only once its *durable* state covers it.
//! Quorums and the effect of a client's write are in `writes`.

mod active;
mod backoff;
mod bisect;
mod fallback;
mod head;
#[cfg(test)]
mod head_test;
mod held_back;
mod jobs;
mod join;
mod neighbours;
mod open_proposals;
mod operands;
#[cfg(test)]
mod operands_test;
mod pass_on;
#[cfg(test)]
mod pass_on_test;
mod read;
mod receive;
mod registers;
mod store;
mod vote;

pub(crate) use jobs::Completion;
pub(crate) use neighbours::Neighbours;
pub(crate) use read::PeerRead;
pub(crate) use receive::PeerState;
pub(crate) use vote::VoteRequest;

use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::ring::Slot;
use crate::cluster::placement::Copies;
use crate::model::leaf::Share;
use crate::model::target::Target;
use crate::model::version::{KeyState, Kind, Register, Stamp, codec};
use crate::runtime::draft::{Applied, Destination, Draft, Phase};
use crate::runtime::step::{Actions, Component, StepContext, Tasks};
use crate::services::handoff::{Recipient, fallback_key};
use crate::services::tombstone_gc::CloseOutcome;
use active::{ActiveKey, Grace};
use backoff::Backoffs;
use bytes::Bytes;
use jobs::Job;
use std::collections::BTreeMap;
use std::sync::Arc;
use store::Batch;

/// Follow-up actions that the node performs after a replica handler returns. Calls that cannot wait are in
/// [`Neighbours`].
pub(crate) enum Action {
    /// This node is a fallback replica: read its hints for a key.
    Gather(Target, Recipient),
    /// A key has siblings, the latest of which has this timestamp.
    Conflict(Target, Stamp),
    /// A write of the local copy at this storage key has completed or failed.
    Stored(Bytes),
    /// A key needs a round that decides its open proposal.
    Settle(Target),
}

/// The purpose of a pending storage operation or plugin call.
enum Task {
    /// Loading the state of the named active key.
    Load(Bytes),
    /// The same for its head alone.
    LoadHead(Bytes),
    /// Reading the head of the `lww` key with this storage key, before it is written.
    RegisterHead(Bytes),
    PeerRead(PeerRead, (KeyspaceId, Slot)),
    /// Comparing the head at this storage key with a peer's digest.
    PeerHead(PeerRead, Bytes),
    /// Reading the local copy, to pass it on in place of a state that it supersedes.
    PassOn(Box<pass_on::Relayed>),
    Store(Batch),
    /// A plugin call for an active key.
    Call {
        name: Bytes,
        id: OpId,
    },
}

impl crate::runtime::step::Task for Task {
    const COMPONENT: Component = Component::Replica;
}

/// The keys that have work in progress on this node.
#[derive(Default)]
pub(crate) struct Replica {
    /// Indexed by name: the storage key of a local copy, or [`fallback_key`]. Boxed, because the map moves
    /// its values on insertion and removal.
    active: BTreeMap<Bytes, Box<ActiveKey>>,
    /// The active key that waits for each plugin call.
    calls: BTreeMap<OpId, Bytes>,
    backoffs: Backoffs,
    /// The `lww` keys whose writes wait for their head, by storage key.
    head_reads: BTreeMap<Bytes, registers::HeadRead>,
    /// The same keys afterwards, until their last batch completes.
    merging: BTreeMap<Bytes, registers::Merging>,
    /// For each import in progress, the slots whose keys must not be loaded.
    held_back: BTreeMap<OpId, Arc<[(KeyspaceId, Slot)]>>,
    open_proposals: open_proposals::OpenProposals,
    tasks: Tasks<Task>,
    pub(crate) actions: Actions<Action>,
}

impl Copies for Replica {
    fn is_busy(&self, storage_key: &Bytes) -> bool {
        self.active.contains_key(storage_key) || self.head_reads.contains_key(storage_key)
    }

    fn state(&self, storage_key: &Bytes) -> Option<&KeyState> {
        self.active.get(storage_key)?.draft.state()
    }

    fn unstored_register(&self, storage_key: &Bytes) -> Option<KeyState> {
        let mut newest: Option<Register> = None;
        for (_, record) in self.register_writes().filter(|(key, _)| *key == storage_key) {
            if let Ok(KeyState::Lww(register)) = codec::state(record) {
                newest.get_or_insert_default().sync(&register);
            }
        }
        newest.map(KeyState::Lww)
    }
}

impl Replica {
    /// Applies a locally coordinated write to its key's draft, and stores the draft. A write that needs no
    /// state skips the queue.
    pub(crate) fn write(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        op: OpId,
        target: Target,
        destination: Destination,
        needs_state: bool,
    ) {
        // An active key's draft must see every write, because a vote reports it and the next batch overwrites the disk.
        if needs_state
            || (destination == Destination::Object && self.active.contains_key(&target.storage_key))
        {
            return self.enqueue(ctx, components, target, destination, Job::Write(op));
        }
        let mut register = ActiveKey::of_register(target, destination);
        let applied = components.apply(ctx, &mut register.draft, op, None);
        debug_assert!(matches!(applied, Applied::Done | Applied::Shrunk), "R15: an `lww` write never waits");
        self.store(ctx, components, &mut register);
    }

    /// Garbage collects a key that all members have agreed on. The GC coordinator is notified once that is
    /// durable.
    pub(crate) fn close(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        (coordinator, round): (NodeId, OpId),
    ) {
        let completion = Completion::Closed { coordinator, round };
        match components.cluster_view().is_foreign(&target) {
            true => components.complete(ctx, vec![completion], Ok(())),
            false => self.enqueue(ctx, components, target, Destination::Object, Job::Close(completion)),
        }
    }

    /// Queues a job on a key, and runs as much as possible.
    fn enqueue(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        destination: Destination,
        job: Job,
    ) {
        let name = match &destination {
            Destination::Object => target.storage_key.clone(),
            Destination::Hints(primaries) => fallback_key(&target, primaries),
        };
        // Tombstone GC must not remove an `lww` key ahead of a write that arrived earlier.
        self.forget_head(ctx, components, &name);
        let mut active = match self.active.remove(&name) {
            Some(mut active) => {
                active.draft.target.entry = target.entry;
                active
            }
            None => Box::new(ActiveKey::new(name, Draft::unread(target, destination))),
        };
        ctx.dots_reused(active.jobs.push(job), &active.name);
        self.advance(ctx, components, active);
    }

    /// Runs as much as possible for the named active key.
    pub(crate) fn work(&mut self, ctx: &mut StepContext, components: &mut impl Neighbours, name: &Bytes) {
        if let Some(active) = self.active.remove(name) {
            self.advance(ctx, components, active);
        }
    }

    /// Runs as much as possible for an active key that was removed from the map, and puts it back unless it
    /// is idle.
    fn advance(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        mut active: Box<ActiveKey>,
    ) {
        match active.draft.phase() {
            _ if active.grace == Grace::Running => {}
            Phase::Unread
                if active.draft.destination == Destination::Object
                    && self.is_held_back(&active.draft.target) => {}
            // A read would miss a batch that is still in flight, and the next batch would overwrite it.
            Phase::Unread if active.has_work() && active.batches == 0 && !self.has_unread_batch(&active) => {
                self.load(ctx, &mut active)
            }
            Phase::Unread | Phase::Reading => {}
            Phase::Clean | Phase::Changed | Phase::Removed => {
                self.run_jobs(ctx, components, &mut active);
                self.call_next(ctx, components, &mut active);
                if active.grace != Grace::Running {
                    self.store(ctx, components, &mut active);
                    self.note_conflict(&active.draft);
                    self.open_proposals.note(ctx, &active.draft);
                }
            }
        }
        debug_assert!(
            !active.draft.is_dirty() || active.grace == Grace::Running,
            "a changed state is written immediately unless it waits for a join"
        );
        debug_assert!(
            active.grace != Grace::Running || active.call.is_some(),
            "a state waits only for a join in flight"
        );
        if !active.is_idle() {
            let other = self.active.insert(active.name.clone(), active);
            assert!(other.is_none(), "all work on a key goes through one active key");
        }
    }

    /// Returns whether a write that skipped the queue of an `lww` key is still in flight.
    fn has_unread_batch(&self, active: &ActiveKey) -> bool {
        active.draft.target.entry.settings.policy.kind() == Kind::Lww
            && self.registers().any(|key| *key == active.name)
    }

    /// Runs a key's jobs in order until one has to wait.
    fn run_jobs(&mut self, ctx: &mut StepContext, components: &mut impl Neighbours, active: &mut ActiveKey) {
        while let Some(job) = active.jobs.pop() {
            let applying = active.call.as_ref().and_then(|call| call.applying());
            match job {
                Job::Sync { state, record, completions } => {
                    active.sync(ctx, components, state, record, completions)
                }
                Job::Replace { state, record } => {
                    if active.draft.state().is_some_and(|own| own.digest() == state.digest()) {
                        active.draft.replace(state, Some(record));
                    }
                }
                Job::Write(op) => match components.apply(ctx, &mut active.draft, op, applying) {
                    Applied::Done => {}
                    Applied::Shrunk => self.backoffs.end(&active.draft.target.storage_key),
                    Applied::NeedsPlugin => active.operations.push_back(op),
                    Applied::NoDot => {
                        components.membership().hold(active.name.clone());
                        return active.jobs.push_front(job);
                    }
                },
                Job::BeginRound(round) => active.begin_round(ctx, components, round),
                Job::Vote(request) => active.vote(ctx, components, request),
                Job::Commit { state, record, writes } => {
                    active.commit(ctx, components, (state, record), writes)
                }
                // Operands are always processed after the last job.
                Job::ProcessOperands => {}
                // The plugin's result would bring back the state that is being collected.
                Job::Close(_) if applying.is_some() => return active.jobs.push_front(job),
                Job::Close(completion) => {
                    active.completions.push(completion);
                    let draft = &mut active.draft;
                    let Some(state) = draft.state() else { continue };
                    // No write marks the expiry of a value, so the change feed reports it now.
                    let is_logged = draft.is_logged || state.has_expiry();
                    let is_stored = active.share != Some(Share::NONE);
                    match components.collect(&draft.target, state, is_stored) {
                        Some(CloseOutcome::Shorter(state)) => draft.replace(state, None),
                        Some(CloseOutcome::Gone { remains, upto }) => {
                            components.membership().record_collected(upto);
                            draft.remove(remains);
                        }
                        None => continue,
                    }
                    draft.is_logged = is_logged;
                    // Later jobs start from the remaining state, in the next batch.
                    return;
                }
            }
        }
    }

    /// Reports siblings that may need a write-back.
    fn note_conflict(&mut self, draft: &Draft) {
        if let Some(state @ KeyState::Causal(siblings)) = draft.state()
            && siblings.len() > 1
            && draft.target.write_back_delay_ms().is_some()
        {
            self.actions.push(Action::Conflict(draft.target.clone(), state.stamp()));
        }
    }

    /// Returns the number of keys that are active or wait for their head.
    pub(crate) fn in_flight(&self) -> usize {
        self.active.len() + self.head_reads.len()
    }

    /// Returns the storage keys that have work in progress, as local copies or as hints.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.active.values().map(|active| &active.draft.target.storage_key).chain(self.registers())
    }

    /// Returns the storage keys of local copies that have work in progress.
    pub(crate) fn own_keys(&self) -> impl Iterator<Item = &Bytes> {
        let own = self.active.values().filter(|active| active.draft.destination == Destination::Object);
        own.map(|active| &active.name).chain(self.registers())
    }

    /// Returns whether any key in `from..to` has work in progress.
    pub(crate) fn is_busy_within(&self, from: &Bytes, to: &Bytes) -> bool {
        let is_active = self.active.range(from.clone()..to.clone()).next().is_some();
        is_active || self.registers().any(|key| from <= key && key < to)
    }
}
