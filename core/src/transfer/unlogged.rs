//! Whole slots change past the log: a chunk is imported (E39), or keys that others hold now are removed (E43).
//!
//! ```text
//!   their leaves are doubted, durably ─▶ an import: no key of the slots is loaded ─▶ still wanted? ─▶ storage ─▶ the leaves are free again
//! ```
//!
//! The leaves count as under a write all the while, so no rescan settles one. A loaded key would not know of what is ingested beneath it,
//! and would hide that after a pass has seen it. In: staged chunks, what a sweep has proven. Out: verdicts, removals. Absent: the bytes.

use super::{Ask, Task, Transfers};
use crate::anti_entropy::TreeWrite;
use crate::chunk::{ChunkFailure, ChunkId, StagedChunk};
use crate::event::{Durability, Effect, WriteOp};
use crate::id::{KeyspaceId, Millis, OpId};
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::{Duty, PlanVersion, Slot};
use crate::storage_key;
use crate::turn::{Timer, Turn};
use crate::version::Stamp;
use bytes::Bytes;
use std::sync::Arc;

/// Slots whose leaves are doubted in one turn, and that a sweep removes at once.
pub(super) const SLOTS_AT_ONCE: usize = 1_024;
/// Chunks that are imported at a time.
const IMPORTS_MAX: usize = 4;
/// An import looks so often whether its keys have come to rest,
const LOOK_MS: u64 = 5;
/// and gives up after so long.
const PATIENCE_MS: u64 = 2_000;

/// In order, each once.
pub(crate) type Slots = Arc<[(KeyspaceId, Slot)]>;

/// See the head of this file.
pub(super) struct Unlogged {
    what: What,
    slots: Slots,
    /// Of the first slots.
    leaves: Vec<TreeWrite>,
    step: Step,
}

enum What {
    /// `stamp`: the highest of its registers, until the disk was told.
    Import { chunk: ChunkId, placed: PlanVersion, stamp: Option<Stamp> },
    /// `is_outdated`: this node may hold the keys again by now.
    Removal { tour: OpId, spans: Vec<(Bytes, Bytes)>, keys: u64, is_outdated: bool },
}

#[derive(Clone, Copy, PartialEq)]
enum Step {
    Doubting,
    HeldBack { until: Millis },
    Submitted,
}

impl Transfers {
    /// The shell has staged a chunk. `counts`: what its sender says of keys counts.
    pub(crate) fn chunk_staged(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        chunk: StagedChunk,
        counts: bool,
    ) {
        let StagedChunk { id, placed, survey, .. } = chunk;
        let is_of_kind = |(id, kind): &(KeyspaceId, _)| {
            place.keyspaces.by_id(*id).is_some_and(|entry| entry.settings.policy.kind() == *kind)
        };
        let judged = match () {
            () if !counts => Err(refusal("the receiver does not listen to this node yet")),
            () if !survey.kinds.iter().all(is_of_kind) => Err(refusal("the receiver has other keyspaces")),
            () if self.unlogged.len() >= IMPORTS_MAX => Err(ChunkFailure::Busy),
            () => judge(turn, place, placed, &survey.slots),
        };
        match judged {
            Ok(()) => self.begin(turn, What::Import { chunk: id, placed, stamp: survey.stamp }, survey.slots),
            Err(failure) => turn.effects.push(Effect::Import { chunk: id, verdict: Err(failure) }),
        }
    }

    /// All present primaries hold the keys of these slots, and no other key is in the spans.
    pub(super) fn remove(&mut self, turn: &mut Turn, tour: OpId, Strays { slots, spans, keys }: Strays) {
        let spans =
            spans.into_iter().map(|(keyspace, first, last)| storage_key::slots(keyspace, first, last));
        self.begin(turn, What::Removal { tour, spans: spans.collect(), keys, is_outdated: false }, slots);
    }

    fn begin(&mut self, turn: &mut Turn, what: What, slots: Vec<(KeyspaceId, Slot)>) {
        let id = turn.op();
        self.unlogged
            .insert(id, Unlogged { what, slots: slots.into(), leaves: Vec::new(), step: Step::Doubting });
        self.doubt_more(id);
    }

    fn doubt_more(&mut self, id: OpId) {
        let Some(Unlogged { what, slots, leaves, .. }) = self.unlogged.get_mut(&id) else { return };
        let stamp = if let What::Import { stamp, .. } = what { stamp.take() } else { None };
        let slots = slots[leaves.len()..].iter().take(SLOTS_AT_ONCE).copied().collect();
        self.asks.push(Ask::Doubt { id, slots, stamp });
    }

    /// The leaves of [`Ask::Doubt`] are stale, and the disk is to hear that by these operations.
    pub(crate) fn doubted(
        &mut self,
        turn: &mut Turn,
        id: OpId,
        mut ops: Vec<WriteOp>,
        leaves: Vec<TreeWrite>,
    ) {
        self.unlogged.get_mut(&id).expect("it has asked in this turn").leaves.extend(leaves);
        ops.push(WriteOp::Remove { key: storage_key::barrier() });
        let ticket = self.tasks.ticket(turn, Task::Unlogged(id));
        turn.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    /// Storage is done with a step.
    pub(super) fn step_done(&mut self, turn: &mut Turn, place: &Placement, id: OpId, is_ok: bool) {
        let Some(job) = self.unlogged.get_mut(&id) else { return };
        match (&job.what, job.step) {
            (_, Step::Submitted) => self.end(turn, place, id, is_ok.then_some(()).ok_or(ChunkFailure::Busy)),
            _ if !is_ok => self.end(turn, place, id, Err(refusal("the receiver's disk takes no writes"))),
            _ if job.leaves.len() < job.slots.len() => self.doubt_more(id),
            (What::Import { .. }, _) => {
                job.step = Step::HeldBack { until: turn.now.after(PATIENCE_MS) };
                self.asks.push(Ask::HoldBack(id, job.slots.clone()));
            }
            (What::Removal { tour, spans, .. }, _) if self.tour.as_ref().is_some_and(|it| it.id == *tour) => {
                let (ticket, spans) = (self.tasks.ticket(turn, Task::Unlogged(id)), spans.clone());
                job.step = Step::Submitted;
                turn.effects.push(Effect::RemoveSpans { ticket, spans });
            }
            (What::Removal { .. }, _) => self.end(turn, place, id, Err(ChunkFailure::Busy)),
        }
    }

    /// Imports go on whose keys have come to rest. `is_at_rest`: no key that is held back for this import is loaded.
    pub(crate) fn import_on(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        is_at_rest: impl Fn(OpId) -> bool,
    ) {
        for id in self.unlogged.keys().copied().collect::<Vec<_>>() {
            let Some(job) = self.unlogged.get_mut(&id) else { continue };
            let (&What::Import { chunk, placed, .. }, Step::HeldBack { until }) = (&job.what, job.step)
            else {
                continue;
            };
            let verdict = match is_at_rest(id) || turn.mutant(Mutant::ImportBeneathLoadedKey) {
                true => judge(turn, place, placed, &job.slots),
                false if turn.now < until => {
                    turn.set_timer(turn.now.after(LOOK_MS), Timer::Import);
                    continue;
                }
                false => Err(refusal("keys of the chunk are at work at the receiver")),
            };
            if verdict.is_err() {
                self.end(turn, place, id, verdict);
                continue;
            }
            job.step = Step::Submitted;
            let verdict = Ok(self.tasks.ticket(turn, Task::Unlogged(id)));
            turn.effects.push(Effect::Import { chunk, verdict });
        }
    }

    fn end(&mut self, turn: &mut Turn, place: &Placement, id: OpId, result: Result<(), ChunkFailure>) {
        let Some(Unlogged { what, slots, leaves, step }) = self.unlogged.remove(&id) else { return };
        let is_emptied = result.is_ok() && matches!(what, What::Removal { is_outdated: false, .. });
        self.asks.push(Ask::Release { id, slots, leaves, are_marked: step != Step::Doubting, is_emptied });
        match (what, result) {
            (What::Import { chunk, .. }, Err(failure)) if step != Step::Submitted => {
                turn.effects.push(Effect::Import { chunk, verdict: Err(failure) })
            }
            (What::Import { .. }, result) => turn.counters.chunks_imported += u64::from(result.is_ok()),
            (What::Removal { tour, keys, spans, .. }, result) => {
                if result.is_ok() {
                    turn.counters.keys_swept += keys;
                    self.asks.push(Ask::Removed(spans));
                }
                self.stored(turn, place, tour, result.is_ok());
            }
        }
    }

    /// Keys have other holders.
    pub(super) fn outdate_removals(&mut self) {
        for job in self.unlogged.values_mut() {
            if let What::Removal { is_outdated, .. } = &mut job.what {
                *is_outdated = true;
            }
        }
    }

    /// Whether storage is removing keys that this node may hold again by now. Nothing may be stored under them before that is over.
    pub(crate) fn removes_held_keys(&self) -> bool {
        let is_outdated = |job: &Unlogged| matches!(job.what, What::Removal { is_outdated: true, .. });
        self.unlogged.values().any(|job| job.step == Step::Submitted && is_outdated(job))
    }
}

/// What a sweep has looked at since its last removal.
#[derive(Default)]
pub(super) struct Strays {
    /// Those with keys.
    pub(super) slots: Vec<(KeyspaceId, Slot)>,
    /// The same, and slots without keys between them that are other nodes', too.
    spans: Vec<(KeyspaceId, Slot, Slot)>,
    keys: u64,
}

impl Strays {
    /// The next key, whose route begins at a slot.
    pub(super) fn add(&mut self, keyspace: KeyspaceId, slot: Slot, route: Slot) {
        self.keys += 1;
        self.slots.extend((self.slots.last() != Some(&(keyspace, slot))).then_some((keyspace, slot)));
        match self.spans.last_mut() {
            Some((of, _, last)) if *of == keyspace && *last >= route => *last = slot,
            _ => self.spans.push((keyspace, slot, slot)),
        }
    }
}

fn refusal(reason: &str) -> ChunkFailure {
    ChunkFailure::Failed(reason.to_owned())
}

/// Whether this node gains these slots by that change, and nobody counts on its copies yet.
fn judge(
    turn: &Turn,
    place: &Placement,
    placed: PlanVersion,
    slots: &[(KeyspaceId, Slot)],
) -> Result<(), ChunkFailure> {
    let gains = |(keyspace, slot): &(KeyspaceId, Slot)| {
        place.keyspaces.by_id(*keyspace).is_some_and(|entry| {
            let (token, n) = (slot.first_token(), entry.settings.n as usize);
            let other = place.ring.other_primaries(token, n);
            other.is_some_and(|(nodes, duty)| duty == Duty::Copy && nodes.contains(&place.own))
                && !place.ring.primaries(token, n).contains(&place.own)
        })
    };
    let own = place.keyspaces.layout().placed;
    if !place.members.is_serving || placed > own || !place.keyspaces.is_placed_durably() {
        return Err(refusal("the receiver has not stored the change yet"));
    }
    let is_wanted = (placed == own && slots.iter().all(gains)) || turn.mutant(Mutant::ImportAfterAbort);
    is_wanted.then_some(()).ok_or_else(|| refusal("the receiver wants these keys no more"))
}
