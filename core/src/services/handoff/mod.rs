//! Hinted handoff: stores writes for unreachable primaries, and replays them when those return.
//!
//! ```text
//!   a primary is down or silent ─▶ a fallback replica stores the whole raw state as a hint,
//!                                  which counts once it is durable                          keep
//!   no fallback replica is left ─▶ the coordinator, itself a primary, stores a marker hint  keep
//!   no primary is reachable     ─▶ a fallback replica coordinates, using its hints as state gather
//!   the primary is back         ─▶ hints are replayed, and removed once durable there       replay
//! ```
//!
//! A replayed hint is merged like any replicated state, so an old hint never overwrites newer data
//! (riak_kv#847). The request's coordinator, not this module, decides when to use a fallback replica.

mod gather;
mod hint_store;
mod keep;
mod record;
mod replay;

pub(crate) use gather::{Recipient, fallback_key};
pub(crate) use keep::Kept;
pub(crate) use record::fold;
pub use record::{Hint, hint, record};

use crate::base::budget::Budget;
use crate::base::id::{Millis, NodeId, OpId, Ticket};
use crate::cluster::placement::Placement;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::KeyState;
use crate::protocol::event::{Record, ScanPage, StorageFailure};
use crate::runtime::step::{self, Component, PageSize, StepContext, Tasks};
use bytes::Bytes;
use gather::Gather;
use hint_store::{HintId, HintStores};
use replay::{Delivery, PassId, SentHint};
use std::collections::BTreeMap;

/// The page size for counting the hints at startup.
const COUNT_RECORDS_MAX: usize = 4_096;
const COUNT_BYTES_MAX: usize = 4 << 20;

/// The hinted handoff component: tracks the hints that this node stores, and replays them.
#[derive(Default)]
pub(crate) struct Hints {
    stores: HintStores,
    /// Whether the hints from before startup have been counted.
    counted: bool,
    is_counting: bool,
    /// Whether some of the hints being counted are unreadable.
    is_damaged: bool,
    passes: BTreeMap<NodeId, Delivery>,
    passes_begun: u64,
    /// The earliest time of the next replay pass for each target.
    next_pass_at: BTreeMap<NodeId, Millis>,
    sending: BTreeMap<OpId, SentHint>,
    budget: Budget,
    wake_at: Option<Millis>,
    gathers: BTreeMap<OpId, Gather>,
    /// Hints that would exceed the record limit when merged on their target, and the time until which they
    /// are not resent.
    too_large: BTreeMap<(NodeId, HintId), Millis>,
    /// Pending storage operations.
    tasks: Tasks<Task>,
    actions: Vec<Action>,
}

/// The purpose of a pending storage operation.
enum Task {
    /// Counts the hints from before startup.
    Count,
    /// Reads a page of hints to replay.
    Page(PassId),
    /// Reads one target's hint of a key that is being gathered, or this node's former copy.
    Part { gather: OpId, is_hint: bool },
    /// Reads the local state that a marker hint refers to.
    Own(OpId, Box<Target>),
    /// Removes hints that were delivered.
    Removed(NodeId, Vec<HintId>),
}

impl step::Task for Task {
    const COMPONENT: Component = Component::Hints;
}

/// A follow-up action that `Node` carries out for hinted handoff.
#[expect(clippy::large_enum_variant, reason = "nearly all actions are of the large variant")]
pub(crate) enum Action {
    /// Pass the join of this node's hints of a key to its recipient.
    Gathered(Recipient, Result<KeyState, String>),
    /// Report ranges that cannot be read.
    Damaged(Vec<(Bytes, Bytes)>),
    /// Send the catalog to this member, which lacks a keyspace.
    TellHead(NodeId),
    /// A replay pass over all hints for this member has finished, whether or not they could be delivered.
    PassFinished(NodeId),
}

/// The status of the hints stored for one node, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HintView {
    /// The node that the hints are for.
    pub target: NodeId,
    /// The number of keys with hints.
    pub count: u64,
    /// The approximate size of the hints, on disk and in memory.
    pub bytes: u64,
    /// The age of the oldest hint, to the minute.
    pub oldest_ms: Option<u64>,
    /// Whether the hints are being replayed.
    pub state: HintState,
    /// The number of hints dropped since startup because of the size limit. Anti-entropy repairs those keys.
    pub dropped: u64,
}

/// Whether a target's hints are being replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HintState {
    /// The hints are waiting for the target to return.
    Waiting,
    /// The hints are being replayed.
    Replaying,
}

impl Hints {
    /// Returns the status of this node's hints, by target.
    pub(crate) fn views(&self, now: Millis, is_reachable: impl Fn(NodeId) -> bool) -> Vec<HintView> {
        let view = |(target, hint_store): (&NodeId, &hint_store::HintStore)| HintView {
            target: *target,
            count: hint_store.count(),
            bytes: hint_store.bytes(),
            oldest_ms: hint_store.oldest().map(|oldest| now.since(oldest)),
            state: match self.passes.contains_key(target) && is_reachable(*target) {
                true => HintState::Replaying,
                false => HintState::Waiting,
            },
            dropped: hint_store.dropped,
        };
        let is_reported =
            |hint_store: &hint_store::HintStore| !hint_store.is_empty() || hint_store.dropped > 0;
        self.stores.iter().filter(|(_, hint_store)| is_reported(hint_store)).map(view).collect()
    }

    /// Returns the number and total size of the hints for all targets.
    pub(crate) fn totals(&self) -> (u64, u64) {
        let stores = self.stores.values();
        stores.fold((0, 0), |(count, bytes), hint_store| {
            (count + hint_store.count(), bytes + hint_store.bytes())
        })
    }

    /// Returns whether this node may hold a hint of an object, for any target. Never `false` while one is on
    /// disk or being written. Always `true` until the hints from before startup are counted.
    pub(crate) fn holds(&self, object: &Bytes) -> bool {
        let id = HintId::of(object);
        !self.counted || self.stores.values().any(|hint_store| hint_store.holds(id))
    }

    /// Returns whether this node may hold any hint.
    pub(crate) fn keeps_any(&self) -> bool {
        !self.counted || self.stores.values().any(|hint_store| !hint_store.is_empty())
    }

    /// Returns the actions queued since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Handles the result of a read that this component started.
    pub(crate) fn read(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Part { gather, is_hint }) => self.part_read(ctx, gather, is_hint, result),
            Some(Task::Own(op, of)) => self.marker_read(ctx, place, op, &of, result),
            Some(Task::Removed(..) | Task::Count | Task::Page(_)) | None => {}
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
        match self.tasks.remove(ticket) {
            Some(Task::Count) => self.count_page(ctx, result),
            Some(Task::Page(pass)) => self.page_read(ctx, place, pass, result),
            Some(Task::Removed(..) | Task::Part { .. } | Task::Own(..)) | None => {}
        }
    }

    /// Handles the completion of a write that this component submitted.
    pub(crate) fn written(&mut self, ctx: &mut StepContext, ticket: Ticket, is_ok: bool) {
        if let Some(Task::Removed(target, ids)) = self.tasks.remove(ticket) {
            self.removed(ctx, target, &ids, is_ok);
        }
    }

    /// Counts the hints from before startup, continuing at `from`. Replay begins afterwards.
    pub(crate) fn count(&mut self, ctx: &mut StepContext, from: Option<Bytes>) {
        let (first, to) = storage_key::hints_all();
        self.is_damaged &= from.is_some();
        let from = from.unwrap_or(first);
        self.is_counting = true;
        let page = PageSize::heads(COUNT_RECORDS_MAX, COUNT_BYTES_MAX);
        self.tasks.scan(ctx, Task::Count, (from, to), page);
    }

    /// Counts a page of hint heads.
    fn count_page(&mut self, ctx: &mut StepContext, result: Result<ScanPage, StorageFailure>) {
        self.is_counting = false;
        let Ok(page) = result else {
            let at = ctx.now.after(ctx.config.hint_period_ms);
            return self.wake(ctx.timers(), at);
        };
        for (storage_key, Record { head, .. }) in page.entries {
            let Some((target, object)) = storage_key::parse_hint(&storage_key) else { continue };
            // An undecodable hint is counted too. Replay drops and reports it.
            let (size_bytes, since) =
                record::header(&head).map_or((0, ctx.now), |facts| (facts.size_bytes, facts.since));
            let hint_store = self.stores.entry(target).or_default();
            hint_store.count_in(HintId::of(&object), size_bytes + object.len() as u64, since);
        }
        // The damage may hide newer hints, so all are counted again once the damaged range is discarded.
        self.is_damaged |= !page.damaged.is_empty();
        self.actions.push(Action::Damaged(page.damaged.clone()));
        report_damaged(ctx, page.damaged);
        match page.next {
            Some(next) => self.count(ctx, Some(next)),
            None => {
                self.counted = !self.is_damaged;
                let at = if self.counted { ctx.now } else { ctx.now.after(ctx.config.hint_period_ms) };
                self.wake(ctx.timers(), at);
            }
        }
    }
}

/// Reports ranges of hints that are lost to damage. Anti-entropy repairs their keys.
pub(crate) fn report_damaged(ctx: &mut StepContext, damaged: Vec<(Bytes, Bytes)>) {
    for (from, _) in damaged {
        ctx.corrupt_record(from, "a range of hints cannot be read".to_owned());
    }
}

#[cfg(test)]
mod component_test;
#[cfg(test)]
pub(crate) mod handoff_test;
