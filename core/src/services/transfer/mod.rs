//! Moves data during rebalancing: each member sends the keys that it holds to the nodes that will hold them.
//!
//! ```text
//!   an arc waits   chunks of the keys that others gain: the bulk of the data               copy ═▶ unlogged
//!   Join           a pass over the same keys, begun after Join is durable ─▶ offer, give    verification, batch
//!   Settled        a sweep of the keys that this node no longer holds
//!                  ─▶ offer to all their primaries, give ─▶ remove by spans                 verification, unlogged
//!                  a search for hints of keys whose scope this node has left                strays
//! ```
//!
//! Passes and sweeps are *verification scans*: they offer the digests of their keys, and send the states that
//! the receiver lacks (see `receive`). The pass proves that the new holders have everything, including what
//! was written during the copy.
//!
//! A verification scan is not persisted. After a restart it begins again, and the digests show that most of
//! the work is done. The sweep also runs after each restart, and early over the arcs that have arrived if the
//! disk is nearly full. The rebalancer decides when the next phase begins.

#[cfg(test)]
mod arcs_test;
mod batch;
#[cfg(test)]
mod collection_test;
mod copy;
#[cfg(test)]
mod dropped_test;
#[cfg(test)]
mod losses_test;
mod progress;
mod receive;
mod routes;
mod strays;
#[cfg(test)]
mod transfer_test;
mod unlogged;
mod verification;

pub use crate::protocol::message::transfer::Transfer;

use crate::base::budget::Budget;
use crate::base::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::base::ring::{Arcs, PlanVersion, Slot};
use crate::cluster::placement::Placement;
use crate::model::chunk::DiskUse;
use crate::model::layout::Phase;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{KeyState, Stamp};
use crate::protocol::event::{Durability, Effect, Record, ScanPage, StorageFailure, WriteOp};
use crate::runtime::step::{self, Component, StepContext, Tasks};
use crate::services::anti_entropy::TreeWrite;
use bytes::Bytes;
use copy::{Copying, Sending};
use receive::{Comparison, Intake};
use routes::Purpose;
use std::collections::BTreeMap;
use strays::StrayHints;
use unlogged::{Slots, Unlogged};
use verification::Verification;

/// The transfer component, which sends, receives and removes data during rebalancing.
#[derive(Default)]
pub(crate) struct Transfers {
    verification: Option<Verification>,
    copying: Copying,
    /// Whether the pass of the current plan has finished.
    has_passed: bool,
    /// The arcs in which this disk holds no key for which this node is not a primary.
    swept: Arcs,
    pub(crate) disk: DiskUse,
    stray_hints: StrayHints,
    /// The target of the last stray hint that was found.
    stray_hint_for: Option<NodeId>,
    /// The tick that was taken when this node finished its part of the current phase.
    pub(crate) phase_tick: Option<u64>,
    /// The imports and removals in progress.
    unlogged: BTreeMap<OpId, Unlogged>,
    /// The peers' states that are being stored.
    intakes: BTreeMap<OpId, Intake>,
    /// The number of peers' offers that are being answered.
    comparisons: usize,
    budget: Budget,
    wake_at: Option<Millis>,
    tasks: Tasks<Task>,
    actions: Vec<Action>,
}

/// The purpose of a pending storage operation. A verification scan and each step of a batch have their own
/// id, so late results are ignored.
enum Task {
    /// A barrier that precedes this verification scan.
    Begun(OpId),
    /// Reads heads for this verification scan.
    Heads(OpId),
    /// Reads states for this batch.
    States(OpId),
    /// Reads the copy progress from before the restart.
    Progress,
    /// Sends a chunk.
    Chunk(Sending),
    /// A step of this import or removal.
    Unlogged(OpId),
    /// A barrier that precedes this search for stray hints.
    HintsStored(OpId),
    /// Reads hint heads for this search.
    Hints(OpId),
    /// Reads local heads for a peer's offer.
    Compare(Comparison),
    /// A barrier that precedes this reply.
    Answer(NodeId, OpId, Transfer),
}

impl step::Task for Task {
    const COMPONENT: Component = Component::Transfers;
}

/// A follow-up action that `Node` carries out for the transfer component.
#[expect(clippy::large_enum_variant, reason = "nearly all actions are of the large variant")]
pub(crate) enum Action {
    /// Merge a peer's state as replication does, and call [`Transfers::on_ingested`] once it is durable.
    Ingest { target: Target, state: KeyState, record: Record, intake: OpId },
    /// Mark the leaves of these slots as stale with a write in flight, record `stamp` as an observed `lww`
    /// timestamp, then call [`Transfers::on_leaves_invalidated`].
    InvalidateLeaves { id: OpId, slots: Vec<(KeyspaceId, Slot)>, stamp: Option<Stamp> },
    /// Stop loading keys of these slots, then call [`Transfers::poll_imports`].
    HoldBack(OpId, Slots),
    /// Complete the writes of these leaves, and allow keys of these slots to be loaded again. `are_marked` is
    /// whether the leaves are marked stale on disk, and `is_emptied` whether the slots now have no keys.
    Release { id: OpId, slots: Slots, leaves: Vec<TreeWrite>, are_marked: bool, is_emptied: bool },
    /// Report ranges that cannot be read.
    Damaged(Vec<(Bytes, Bytes)>),
    /// Report ranges that were removed from the disk.
    Removed(Vec<(Bytes, Bytes)>),
}

/// One node's progress with its part of a rebalancing phase.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TransferView {
    /// Whether nothing is left to send or to remove.
    pub is_done: bool,
    /// The fraction of its keys that the node has processed, from 0 to 1.
    pub progress: f64,
    /// The number of keys that the node has sent since startup.
    pub keys_sent: u64,
    /// The total size of those keys, in bytes.
    pub bytes_sent: u64,
    /// How long the node has made no progress, in milliseconds.
    pub idle_ms: u64,
    /// The members that are not accepting what this node sends.
    pub waits_for: Vec<NodeId>,
    /// The transfer rate of the last chunk, while the node is sending chunks.
    pub bytes_per_s: u64,
    /// The estimated time left for copying, at the rate so far.
    pub left_ms: Option<u64>,
    /// The node that rejected the last chunk, and the reason.
    pub last_error: Option<(NodeId, String)>,
}

impl Transfers {
    /// Returns the actions queued since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Handles a plan change by discarding the work begun under the previous plan.
    pub(crate) fn replan(&mut self, has_other_holders: bool) {
        (self.verification, self.has_passed, self.stray_hints) = (None, false, StrayHints::Possible);
        (self.stray_hint_for, self.phase_tick) = (None, None);
        if has_other_holders {
            self.swept = Arcs::NONE;
            self.outdate_removals();
        }
    }

    /// Returns whether this disk is known to hold no key for which this node is not a primary. Outside a
    /// change, tombstone GC is paused until then.
    pub(crate) fn is_swept(&self, plan: PlanVersion) -> bool {
        self.swept == Arcs::ALL || plan == PlanVersion::FIRST
    }

    /// Returns whether this node has sent and removed everything that the current phase requires.
    pub(crate) fn is_done(&self, place: &Placement) -> bool {
        let layout = place.metadata_service.layout();
        match layout.phase() {
            Some(Phase::Copy) if place.members.is_rebuilding => false,
            Some(Phase::Copy) => layout.moving.iter().all(|moving| self.copying.is_done(moving)),
            // Reads must not move here, and tombstone GC must not resume, while a chunk is being imported.
            _ if !self.unlogged.is_empty() => false,
            Some(Phase::Join) => self.has_passed,
            Some(Phase::Switch | Phase::Back) => true,
            Some(Phase::Settled) => self.is_swept(layout.plan) && self.stray_hints == StrayHints::Gone,
            None => self.is_swept(layout.plan),
        }
    }

    /// Returns this node's progress. `Node` fills in the numbers of keys and bytes.
    pub(crate) fn view(&self, now: Millis, place: &Placement) -> TransferView {
        let (is_done, verification) = (
            self.is_done(place),
            self.verification
                .as_ref()
                .map(|verification| (verification.purpose(), verification.view(now, place))),
        );
        match (&place.metadata_service.layout().moving, verification) {
            (_, Some((Purpose::Pass, view))) => view,
            (Some(moving), verification) if moving.phase != Phase::Settled => {
                let view = TransferView {
                    is_done: is_done && self.copying.is_done(moving),
                    ..self.copying.view(now, place, moving)
                };
                match verification {
                    Some((Purpose::Rehearsal, TransferView { idle_ms, waits_for, .. })) => {
                        TransferView { idle_ms, waits_for, ..view }
                    }
                    _ => view,
                }
            }
            (_, Some((_, view))) => view,
            (_, None) => {
                let waits_for = self.stray_hint_for.into_iter().filter(|_| !is_done).collect();
                let progress = f64::from(u8::from(is_done || self.stray_hint_for.is_some()));
                TransferView { is_done, progress, waits_for, ..TransferView::default() }
            }
        }
    }

    /// Handles a peer's transfer request or reply.
    pub(crate) fn message(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        from: NodeId,
        message: Transfer,
    ) {
        match message {
            Transfer::Offer { op, keyspace, keys } => self.offered(ctx, place, (from, op), keyspace, keys),
            Transfer::Give { op, keyspace, states } => self.given(ctx, place, (from, op), keyspace, states),
            answer => self.answered(ctx, place, from, answer),
        }
    }

    /// Handles the result of a scan that this component started.
    pub(crate) fn scanned(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if let Some(page) = result.as_ref().ok().filter(|page| !page.damaged.is_empty()) {
            self.actions.push(Action::Damaged(page.damaged.clone()));
        }
        match self.tasks.remove(ticket) {
            Some(Task::Heads(verification)) => self.heads_read(ctx, place, verification, result),
            Some(Task::States(batch)) => self.states_read(ctx, place, batch, result),
            Some(Task::Compare(comparison)) => self.compared(ctx, comparison, result),
            Some(Task::Hints(search)) => self.hints_read(ctx, place, search, result),
            Some(
                Task::Begun(_)
                | Task::Progress
                | Task::Chunk(_)
                | Task::Unlogged(_)
                | Task::HintsStored(_)
                | Task::Answer(..),
            )
            | None => {}
        }
    }

    /// Handles the completion of a write that this component submitted.
    pub(crate) fn written(&mut self, ctx: &mut StepContext, place: &Placement, ticket: Ticket, is_ok: bool) {
        match self.tasks.remove(ticket) {
            Some(Task::Begun(verification)) => self.stored(ctx, place, verification, is_ok),
            Some(Task::Unlogged(id)) => self.step_done(ctx, place, id, is_ok),
            Some(Task::Answer(to, op, answer)) => {
                batch::send(ctx, to, if is_ok { answer } else { Transfer::Unable { op } })
            }
            Some(Task::HintsStored(search)) => {
                self.seek_from(ctx, search, is_ok.then(|| storage_key::hints_all().0))
            }
            Some(
                Task::Heads(_)
                | Task::States(_)
                | Task::Progress
                | Task::Chunk(_)
                | Task::Hints(_)
                | Task::Compare(_),
            )
            | None => {}
        }
    }

    /// Continues with `task` once all writes submitted so far are durable.
    fn after_barrier(&mut self, ctx: &mut StepContext, task: Task) {
        let (ticket, ops) =
            (self.tasks.ticket(ctx, task), vec![WriteOp::Remove { key: storage_key::barrier() }]);
        ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }
}
