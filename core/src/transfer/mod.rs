//! The room that moves keys when members change: each member gives what it holds to those who are to hold it.
//!
//! ```text
//!   Copy      a tour over the keys that others gain ─▶ offer, give                     the bytes travel here
//!   Join      the same tour, begun after Join is durable here                          the proof: heads, and what came meanwhile
//!   Settled   a tour over the keys that this node holds no more ─▶ offer to all their primaries, give ─▶ remove
//!             a search for hints of keys for which this node stands in no more          strays
//! ```
//!
//! One mechanism serves all three, and nothing of it is stored: after a restart a tour begins again, and finds by the digests that most
//! is done. The last tour also runs after each boot. In: plans, pages, peers' messages (`tour`, `parcel` give; `receive` takes). Out:
//! states, removals, whether this node has done its part. Absent: when the next phase begins (`keyspaces::steward`).

mod parcel;
mod receive;
mod routes;
mod strays;
mod tour;
#[cfg(test)]
mod transfer_test;

pub use crate::message::transfer::Transfer;

use crate::anti_entropy::TreeWrite;
use crate::budget::Budget;
use crate::event::{Durability, Effect, Record, ScanPage, StorageFailure, WriteOp};
use crate::id::{Millis, NodeId, OpId, Ticket};
use crate::layout::Phase;
use crate::leaf::Share;
use crate::placement::Placement;
use crate::ring::PlanVersion;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{self, Owner, Tasks, Turn};
use crate::version::KeyState;
use bytes::Bytes;
use receive::{Comparison, Intake};
use std::collections::BTreeMap;
use strays::StrayHints;
use tour::Tour;

/// See the head of this file.
#[derive(Default)]
pub(crate) struct Transfers {
    tour: Option<Tour>,
    /// The tour of the present plan has ended.
    has_toured: bool,
    /// This disk holds no key of which this node is no primary.
    is_swept: bool,
    stray_hints: StrayHints,
    /// The target of the last such hint that was found.
    stray_hint_for: Option<NodeId>,
    /// The tick that was taken when nothing was left to do in Settled.
    pub(crate) settled_tick: Option<u64>,
    /// Removals that storage has not finished, and the plan under which the last one was decided.
    removals: Option<(usize, PlanVersion)>,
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
    /// Keys that this tour has given away.
    Removed(OpId, Vec<TreeWrite>),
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
    /// Take these keys out of their leaves, then call [`Transfers::remove`].
    Remove { tour: OpId, keys: Vec<(Target, Share)> },
    /// A batch with these changes of leaves is done.
    LeavesWritten(Vec<TreeWrite>, bool),
    /// These ranges cannot be read.
    Damaged(Vec<(Bytes, Bytes)>),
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
    /// For how long its tour has not got on, in milliseconds.
    pub idle_ms: u64,
    /// Members that do not take what they are given.
    pub waits_for: Vec<NodeId>,
}

impl Transfers {
    /// What it asks of others since this was last called.
    pub(crate) fn asks(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.asks)
    }

    /// The plan is another: what was begun under the former one counts no more.
    pub(crate) fn replan(&mut self, has_other_holders: bool) {
        (self.tour, self.has_toured, self.stray_hints) = (None, false, StrayHints::Possible);
        (self.stray_hint_for, self.settled_tick) = (None, None);
        self.is_swept &= !has_other_holders;
    }

    /// Whether this disk is known to hold no key of which this node is no primary. The fence rests until then (E26).
    pub(crate) fn is_swept(&self, plan: PlanVersion) -> bool {
        self.is_swept || plan == PlanVersion::FIRST
    }

    /// Whether a key that this node holds by `plan` may still be removed by an earlier plan.
    pub(crate) fn removes_by_other_than(&self, plan: PlanVersion) -> bool {
        self.removals.is_some_and(|(_, decided)| decided != plan)
    }

    /// Whether this node has given and removed all that the present phase asks of it.
    pub(crate) fn is_done(&self, place: &Placement) -> bool {
        let layout = place.keyspaces.layout();
        match layout.phase() {
            Some(Phase::Copy | Phase::Join) => self.has_toured,
            Some(Phase::Switch | Phase::Back) => true,
            Some(Phase::Settled) => self.is_swept(layout.plan) && self.stray_hints == StrayHints::Gone,
            None => self.is_swept(layout.plan),
        }
    }

    /// How far this node is. The counts of keys and bytes are the node's.
    pub(crate) fn view(&self, now: Millis, place: &Placement) -> TransferView {
        let is_done = self.is_done(place);
        let waits_for = self.stray_hint_for.into_iter().filter(|_| !is_done).collect();
        let progress = f64::from(u8::from(is_done || self.stray_hint_for.is_some()));
        let idle = TransferView { is_done, progress, waits_for, ..TransferView::default() };
        self.tour.as_ref().map_or(idle, |tour| tour.view(now, place))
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
            Some(Task::Begun(_) | Task::HintsStored(_) | Task::Removed(..) | Task::Answer(..)) | None => {}
        }
    }

    /// A write of this room is durable, or has failed.
    pub(crate) fn written(&mut self, turn: &mut Turn, place: &Placement, ticket: Ticket, is_ok: bool) {
        match self.tasks.remove(ticket) {
            Some(Task::Begun(tour)) => self.begun(turn, place, tour, is_ok),
            Some(Task::Removed(tour, leaves)) => {
                self.asks.push(Ask::LeavesWritten(leaves, is_ok));
                self.removed(turn, place, tour, is_ok);
            }
            Some(Task::Answer(to, op, answer)) => {
                parcel::send(turn, to, if is_ok { answer } else { Transfer::Unable { op } })
            }
            Some(Task::HintsStored(search)) => {
                self.seek_from(turn, search, is_ok.then(|| storage_key::hints_all().0))
            }
            Some(Task::Heads(_) | Task::Hints(_) | Task::States(_) | Task::Compare(_)) | None => {}
        }
    }

    /// Goes on with `task` once all writes that were submitted before are durable.
    fn after_barrier(&mut self, turn: &mut Turn, task: Task) {
        let (ticket, ops) =
            (self.tasks.ticket(turn, task), vec![WriteOp::Remove { key: storage_key::barrier() }]);
        turn.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }
}
