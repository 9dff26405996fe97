//! The room that moves keys when members change: each member gives what it holds to those who are to hold it.
//!
//! ```text
//!   an arc waits   chunks of the keys that others gain                    copy ═▶ unlogged     the bytes travel here
//!   Join           a tour over the same keys, begun after Join is durable ─▶ offer, give       the proof: heads, and what came meanwhile
//!   Settled        a tour over the keys that this node holds no more ─▶ offer to all their primaries, give ─▶ remove by spans
//!                  a search for hints of keys for which this node stands in no more            strays
//! ```
//!
//! Nothing of a tour is stored: after a restart a tour begins again, and finds by the digests that most is done. The last tour also runs
//! after each boot, and over the arcs that have arrived while the disk is nearly full (E27). In: plans, pages, chunks, peers' messages
//! (`tour`, `parcel` give; `receive` takes). Out: chunks, states, removals, how far this node is. Absent: when the next phase begins
//! (`keyspaces::steward`).

#[cfg(test)]
mod arcs_test;
mod copy;
#[cfg(test)]
mod dropped_test;
mod parcel;
mod progress;
mod receive;
mod routes;
mod strays;
mod tour;
#[cfg(test)]
mod transfer_test;
mod unlogged;

pub use crate::message::transfer::Transfer;

use crate::anti_entropy::TreeWrite;
use crate::budget::Budget;
use crate::chunk::DiskUse;
use crate::event::{Durability, Effect, Record, ScanPage, StorageFailure, WriteOp};
use crate::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::layout::Phase;
use crate::placement::Placement;
use crate::ring::{Arcs, PlanVersion, Slot};
use crate::storage_key;
use crate::target::Target;
use crate::turn::{self, Owner, Tasks, Turn};
use crate::version::{KeyState, Stamp};
use bytes::Bytes;
use copy::{Copying, Sending};
use receive::{Comparison, Intake};
use routes::Purpose;
use std::collections::BTreeMap;
use strays::StrayHints;
use tour::Tour;
use unlogged::{Slots, Unlogged};

/// See the head of this file.
#[derive(Default)]
pub(crate) struct Transfers {
    tour: Option<Tour>,
    copying: Copying,
    /// The pass of the present plan has ended.
    has_passed: bool,
    /// Here this disk holds no key of which this node is no primary.
    swept: Arcs,
    pub(crate) disk: DiskUse,
    stray_hints: StrayHints,
    /// The target of the last such hint that was found.
    stray_hint_for: Option<NodeId>,
    /// The tick that was taken when nothing was left to do in the present phase.
    pub(crate) phase_tick: Option<u64>,
    /// Imports and removals under way.
    unlogged: BTreeMap<OpId, Unlogged>,
    /// States of peers that are being stored.
    intakes: BTreeMap<OpId, Intake>,
    /// Offers of peers that are being answered.
    comparisons: usize,
    budget: Budget,
    wake_at: Option<Millis>,
    tasks: Tasks<Task>,
    asks: Vec<Ask>,
}

/// What an answer of storage is for. A tour and each step of a parcel have a number, so that a late answer finds nobody.
enum Task {
    /// All writes before this tour are done.
    Begun(OpId),
    /// Heads for this tour.
    Heads(OpId),
    /// States for this parcel.
    States(OpId),
    /// How far an earlier boot came with copying.
    Progress,
    /// What became of a chunk.
    Chunk(Sending),
    /// A step of this import or removal.
    Unlogged(OpId),
    /// All writes before this search for stray hints are done.
    HintsStored(OpId),
    /// Heads for this search.
    Hints(OpId),
    /// Own heads for a peer's offer.
    Compare(Comparison),
    /// All writes before this answer are durable.
    Answer(NodeId, OpId, Transfer),
}

impl turn::Task for Task {
    const OWNER: Owner = Owner::Transfers;
}

/// What this room wants of others.
#[expect(clippy::large_enum_variant, reason = "nearly all asks are of the large one")]
pub(crate) enum Ask {
    /// Take in a peer's state as replication does, and say [`Transfers::taken`] once it is durable.
    TakeIn { target: Target, state: KeyState, record: Record, intake: OpId },
    /// Take the leaves of these slots to be under a write, note a register of this stamp, then call [`Transfers::doubted`].
    Doubt { id: OpId, slots: Vec<(KeyspaceId, Slot)>, stamp: Option<Stamp> },
    /// Load no key of these slots, then call [`Transfers::import_on`].
    HoldBack(OpId, Slots),
    /// Trust the leaves and load the keys of these slots again. `are_marked`: the disk knows that the leaves are stale. `is_emptied`: the slots have no keys now.
    Release { id: OpId, slots: Slots, leaves: Vec<TreeWrite>, are_marked: bool, is_emptied: bool },
    /// These ranges cannot be read.
    Damaged(Vec<(Bytes, Bytes)>),
    /// Nothing is left in these ranges.
    Removed(Vec<(Bytes, Bytes)>),
}

/// How far one node is with its part of a phase.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TransferView {
    /// Nothing is left to give or to remove.
    pub is_done: bool,
    /// How much of its keys the node has looked through, 0 to 1.
    pub progress: f64,
    /// Keys that the node has given since its start,
    pub keys_sent: u64,
    /// and their bytes.
    pub bytes_sent: u64,
    /// For how long it has not got on, in milliseconds.
    pub idle_ms: u64,
    /// Members that do not take what they are given.
    pub waits_for: Vec<NodeId>,
    /// The pace of its last chunk, while it sends chunks.
    pub bytes_per_s: u64,
    /// How long copying will take at the pace so far.
    pub left_ms: Option<u64>,
    /// Who did not take its last chunk, and why.
    pub last_error: Option<(NodeId, String)>,
}

impl Transfers {
    /// What it asks of others since this was last called.
    pub(crate) fn asks(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.asks)
    }

    /// The plan is another: what was begun under the former one counts no more.
    pub(crate) fn replan(&mut self, has_other_holders: bool) {
        (self.tour, self.has_passed, self.stray_hints) = (None, false, StrayHints::Possible);
        (self.stray_hint_for, self.phase_tick) = (None, None);
        if has_other_holders {
            self.swept = Arcs::NONE;
            self.outdate_removals();
        }
    }

    /// Whether this disk is known to hold no key of which this node is no primary. The fence rests until then (E26).
    pub(crate) fn is_swept(&self, plan: PlanVersion) -> bool {
        self.swept == Arcs::ALL || plan == PlanVersion::FIRST
    }

    /// Whether this node has given and removed all that the present phase asks of it.
    pub(crate) fn is_done(&self, place: &Placement) -> bool {
        let layout = place.keyspaces.layout();
        match layout.phase() {
            Some(Phase::Copy) => layout.moving.iter().all(|moving| self.copying.is_done(moving)),
            // Nobody reads here, and no collection resumes, while a chunk is on its way into the tables (E40).
            _ if !self.unlogged.is_empty() => false,
            Some(Phase::Join) => self.has_passed,
            Some(Phase::Switch | Phase::Back) => true,
            Some(Phase::Settled) => self.is_swept(layout.plan) && self.stray_hints == StrayHints::Gone,
            None => self.is_swept(layout.plan),
        }
    }

    /// How far this node is. The counts of keys and bytes are the node's.
    pub(crate) fn view(&self, now: Millis, place: &Placement) -> TransferView {
        let (is_done, tour) =
            (self.is_done(place), self.tour.as_ref().map(|tour| (tour.purpose(), tour.view(now, place))));
        match (&place.keyspaces.layout().moving, tour) {
            (_, Some((Purpose::Pass, view))) => view,
            (Some(moving), tour) if moving.phase != Phase::Settled => {
                let view = TransferView {
                    is_done: is_done && self.copying.is_done(moving),
                    ..self.copying.view(now, place, moving)
                };
                match tour {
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

    /// A peer asks, or answers.
    pub(crate) fn message(&mut self, turn: &mut Turn, place: &Placement, from: NodeId, message: Transfer) {
        match message {
            Transfer::Offer { op, keyspace, keys } => self.offered(turn, place, (from, op), keyspace, keys),
            Transfer::Give { op, keyspace, states } => self.given(turn, place, (from, op), keyspace, states),
            answer => self.answered(turn, place, from, answer),
        }
    }

    /// A page that this room had asked for has come, or why there is none.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if let Some(page) = result.as_ref().ok().filter(|page| !page.damaged.is_empty()) {
            self.asks.push(Ask::Damaged(page.damaged.clone()));
        }
        match self.tasks.remove(ticket) {
            Some(Task::Heads(tour)) => self.heads_read(turn, place, tour, result),
            Some(Task::States(parcel)) => self.states_read(turn, place, parcel, result),
            Some(Task::Compare(comparison)) => self.compared(turn, comparison, result),
            Some(Task::Hints(search)) => self.hints_read(turn, place, search, result),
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

    /// A write of this room is durable, or has failed.
    pub(crate) fn written(&mut self, turn: &mut Turn, place: &Placement, ticket: Ticket, is_ok: bool) {
        match self.tasks.remove(ticket) {
            Some(Task::Begun(tour)) => self.stored(turn, place, tour, is_ok),
            Some(Task::Unlogged(id)) => self.step_done(turn, place, id, is_ok),
            Some(Task::Answer(to, op, answer)) => {
                parcel::send(turn, to, if is_ok { answer } else { Transfer::Unable { op } })
            }
            Some(Task::HintsStored(search)) => {
                self.seek_from(turn, search, is_ok.then(|| storage_key::hints_all().0))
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

    /// Goes on with `task` once all writes that were submitted before are durable.
    fn after_barrier(&mut self, turn: &mut Turn, task: Task) {
        let (ticket, ops) =
            (self.tasks.ticket(turn, task), vec![WriteOp::Remove { key: storage_key::barrier() }]);
        turn.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }
}
