//! Changes to whole slots that bypass the write-ahead log: importing a chunk, or removing keys that other
//! nodes now hold.
//!
//! ```text
//!   leaves marked stale, durably ─▶ (import: wait until no key of the slots is loaded ─▶ still wanted?)
//!                                ─▶ storage ─▶ the leaves are released
//! ```
//!
//! The leaves count as having a write in flight throughout, so no rescan settles them. An import waits for
//! loaded keys because such a key would not see the data ingested beneath it, and would hide that data after
//! a pass has verified it.

use super::{Action, Task, Transfers};
use crate::base::id::{KeyspaceId, Millis, OpId};
use crate::base::ring::{PlanVersion, Slot, WriteRole};
use crate::cluster::placement::Placement;
use crate::model::chunk::{ChunkFailure, ChunkId, StagedChunk};
use crate::model::storage_key;
use crate::model::version::Stamp;
use crate::protocol::event::{Durability, Effect, WriteOp};
use crate::runtime::step::{StepContext, Timer};
use crate::services::anti_entropy::TreeWrite;
use bytes::Bytes;
use std::sync::Arc;

/// The maximum number of slots whose leaves are invalidated in one step, and that a sweep removes at once.
pub(super) const SLOTS_AT_ONCE: usize = 1_024;
/// The maximum number of chunks imported at a time.
const IMPORTS_MAX: usize = 4;
/// The interval at which an import checks whether its keys are still loaded.
const POLL_MS: u64 = 5;
/// How long an import waits for its keys before it fails.
const TIMEOUT_MS: u64 = 2_000;

/// A sorted list of distinct slots.
pub(crate) type Slots = Arc<[(KeyspaceId, Slot)]>;

/// An import or removal in progress.
pub(super) struct Unlogged {
    what: JobKind,
    slots: Slots,
    /// The leaf writes of the slots that were invalidated so far.
    leaves: Vec<TreeWrite>,
    step: Step,
}

enum JobKind {
    /// Imports a chunk. `stamp` is its highest `lww` timestamp, until that has been recorded.
    Import { chunk: ChunkId, placed: PlanVersion, stamp: Option<Stamp> },
    /// Removes swept keys. `is_outdated` is set if this node may hold the keys again by now.
    Removal { verification: OpId, spans: Vec<(Bytes, Bytes)>, keys: u64, is_outdated: bool },
}

#[derive(Clone, Copy, PartialEq)]
enum Step {
    Invalidating,
    HeldBack { until: Millis },
    Submitted,
}

impl Transfers {
    /// Handles a chunk that the server has staged. `is_sender_verified` is whether data from its sender may
    /// be accepted.
    pub(crate) fn chunk_staged(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        chunk: StagedChunk,
        is_sender_verified: bool,
    ) {
        let StagedChunk { id, placed, survey, .. } = chunk;
        let is_of_kind = |(id, kind): &(KeyspaceId, _)| {
            place.metadata_service.by_id(*id).is_some_and(|entry| entry.settings.policy.kind() == *kind)
        };
        let verdict = match () {
            () if !is_sender_verified => Err(refusal("the receiver has not verified this node yet")),
            () if !survey.kinds.iter().all(is_of_kind) => {
                Err(refusal("the receiver has different keyspaces"))
            }
            () if self.unlogged.len() >= IMPORTS_MAX => Err(ChunkFailure::Busy),
            () => validate_chunk(place, placed, &survey.slots),
        };
        match verdict {
            Ok(()) => {
                self.begin(ctx, JobKind::Import { chunk: id, placed, stamp: survey.stamp }, survey.slots)
            }
            Err(failure) => ctx.effects.push(Effect::Import { chunk: id, verdict: Err(failure) }),
        }
    }

    /// Starts removing swept keys. All current primaries hold the keys of these slots, and the spans contain
    /// no other key.
    pub(super) fn remove(
        &mut self,
        ctx: &mut StepContext,
        verification: OpId,
        Strays { slots, spans, keys }: Strays,
    ) {
        let spans =
            spans.into_iter().map(|(keyspace, first, last)| storage_key::slots(keyspace, first, last));
        self.begin(
            ctx,
            JobKind::Removal { verification, spans: spans.collect(), keys, is_outdated: false },
            slots,
        );
    }

    fn begin(&mut self, ctx: &mut StepContext, what: JobKind, slots: Vec<(KeyspaceId, Slot)>) {
        let id = ctx.op();
        self.unlogged
            .insert(id, Unlogged { what, slots: slots.into(), leaves: Vec::new(), step: Step::Invalidating });
        self.invalidate_next_leaves(id);
    }

    fn invalidate_next_leaves(&mut self, id: OpId) {
        let Some(Unlogged { what, slots, leaves, .. }) = self.unlogged.get_mut(&id) else { return };
        let stamp = if let JobKind::Import { stamp, .. } = what { stamp.take() } else { None };
        let slots = slots[leaves.len()..].iter().take(SLOTS_AT_ONCE).copied().collect();
        self.actions.push(Action::InvalidateLeaves { id, slots, stamp });
    }

    /// Durably writes `ops`, which mark the leaves of an [`Action::InvalidateLeaves`] as stale on disk.
    pub(crate) fn on_leaves_invalidated(
        &mut self,
        ctx: &mut StepContext,
        id: OpId,
        mut ops: Vec<WriteOp>,
        leaves: Vec<TreeWrite>,
    ) {
        self.unlogged.get_mut(&id).expect("the job requested this in the same step").leaves.extend(leaves);
        ops.push(WriteOp::Remove { key: storage_key::barrier() });
        let ticket = self.tasks.ticket(ctx, Task::Unlogged(id));
        ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    /// Continues an import or removal after a storage operation has completed.
    pub(super) fn step_done(&mut self, ctx: &mut StepContext, place: &Placement, id: OpId, is_ok: bool) {
        let Some(job) = self.unlogged.get_mut(&id) else { return };
        match (&job.what, job.step) {
            (_, Step::Submitted) => self.end(ctx, place, id, is_ok.then_some(()).ok_or(ChunkFailure::Busy)),
            _ if !is_ok => self.end(ctx, place, id, Err(refusal("the receiver's disk is rejecting writes"))),
            _ if job.leaves.len() < job.slots.len() => self.invalidate_next_leaves(id),
            (JobKind::Import { .. }, _) => {
                job.step = Step::HeldBack { until: ctx.now.after(TIMEOUT_MS) };
                self.actions.push(Action::HoldBack(id, job.slots.clone()));
            }
            (JobKind::Removal { verification, spans, .. }, _)
                if self.verification.as_ref().is_some_and(|it| it.id == *verification) =>
            {
                let (ticket, spans) = (self.tasks.ticket(ctx, Task::Unlogged(id)), spans.clone());
                job.step = Step::Submitted;
                ctx.effects.push(Effect::RemoveSpans { ticket, spans });
            }
            (JobKind::Removal { .. }, _) => self.end(ctx, place, id, Err(ChunkFailure::Busy)),
        }
    }

    /// Submits the imports whose keys are no longer loaded. `is_unloaded` returns whether that is so for an
    /// import.
    pub(crate) fn poll_imports(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        is_unloaded: impl Fn(OpId) -> bool,
    ) {
        for id in self.unlogged.keys().copied().collect::<Vec<_>>() {
            let Some(job) = self.unlogged.get_mut(&id) else { continue };
            let (&JobKind::Import { chunk, placed, .. }, Step::HeldBack { until }) = (&job.what, job.step)
            else {
                continue;
            };
            let verdict = match is_unloaded(id) {
                true => validate_chunk(place, placed, &job.slots),
                false if ctx.now < until => {
                    ctx.set_timer(ctx.now.after(POLL_MS), Timer::Import);
                    continue;
                }
                false => Err(refusal("keys of the chunk are in use on the receiver")),
            };
            if verdict.is_err() {
                self.end(ctx, place, id, verdict);
                continue;
            }
            job.step = Step::Submitted;
            let verdict = Ok(self.tasks.ticket(ctx, Task::Unlogged(id)));
            ctx.effects.push(Effect::Import { chunk, verdict });
        }
    }

    fn end(&mut self, ctx: &mut StepContext, place: &Placement, id: OpId, result: Result<(), ChunkFailure>) {
        let Some(Unlogged { what, slots, leaves, step }) = self.unlogged.remove(&id) else { return };
        let is_emptied = result.is_ok() && matches!(what, JobKind::Removal { is_outdated: false, .. });
        self.actions.push(Action::Release {
            id,
            slots,
            leaves,
            are_marked: step != Step::Invalidating,
            is_emptied,
        });
        match (what, result) {
            (JobKind::Import { chunk, .. }, Err(failure)) if step != Step::Submitted => {
                ctx.effects.push(Effect::Import { chunk, verdict: Err(failure) })
            }
            (JobKind::Import { .. }, result) => ctx.counters.chunks_imported += u64::from(result.is_ok()),
            (JobKind::Removal { verification, keys, spans, .. }, result) => {
                if result.is_ok() {
                    ctx.counters.keys_swept += keys;
                    self.actions.push(Action::Removed(spans));
                }
                self.stored(ctx, place, verification, result.is_ok());
            }
        }
    }

    /// Marks the removals in progress as outdated, because the holders of keys have changed.
    pub(super) fn outdate_removals(&mut self) {
        for job in self.unlogged.values_mut() {
            if let JobKind::Removal { is_outdated, .. } = &mut job.what {
                *is_outdated = true;
            }
        }
    }

    /// Returns whether storage is removing keys that this node may hold again by now. Nothing may be stored
    /// under them until that completes.
    pub(crate) fn removes_held_keys(&self) -> bool {
        let is_outdated = |job: &Unlogged| matches!(job.what, JobKind::Removal { is_outdated: true, .. });
        self.unlogged.values().any(|job| job.step == Step::Submitted && is_outdated(job))
    }
}

/// The keys that a sweep has scanned since its last removal.
#[derive(Default)]
pub(super) struct Strays {
    /// The slots that have keys.
    pub(super) slots: Vec<(KeyspaceId, Slot)>,
    /// Those slots as spans, including the empty slots between them that also belong to other nodes.
    spans: Vec<(KeyspaceId, Slot, Slot)>,
    keys: u64,
}

impl Strays {
    /// Adds the next key. `route` is the first slot of its route.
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

/// Checks that this node gains these slots in the change `placed`, and that its copies do not count for
/// quorums yet.
fn validate_chunk(
    place: &Placement,
    placed: PlanVersion,
    slots: &[(KeyspaceId, Slot)],
) -> Result<(), ChunkFailure> {
    let gains = |(keyspace, slot): &(KeyspaceId, Slot)| {
        place.metadata_service.by_id(*keyspace).is_some_and(|entry| {
            let (token, replica_map) = (slot.first_token(), place.replica_map(&entry));
            let other = replica_map.other_primaries(token);
            other.is_some_and(|(nodes, duty)| duty == WriteRole::Copy && nodes.contains(&place.own))
                && !replica_map.primaries(token).contains(&place.own)
        })
    };
    let own = place.metadata_service.layout().placed;
    if !place.members.is_serving || placed > own || !place.metadata_service.is_placed_durably() {
        return Err(refusal("the receiver has not stored the change yet"));
    }
    let is_wanted = placed == own && slots.iter().all(gains);
    is_wanted.then_some(()).ok_or_else(|| refusal("the receiver no longer needs these keys"))
}
