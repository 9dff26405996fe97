//! Schedules the recomputation of stale leaves before they are compared, a few at a time and rate-limited.
//!
//! ```text
//!   freshen(leaves of a branch, then) ─▶ queue ─▶ slot scans ─▶ leaf settled, or disturbed by writes
//!                                                    └─▶ after the branch's last leaf: `then`
//! ```
//!
//! A leaf that writes keep disturbing stays stale, and its keys are compared one by one. `upkeep` performs
//! the scans and settles the leaves.

use super::AntiEntropy;
use super::answer::LeavesRequest;
use super::round::TIMEOUT_FACTOR;
use super::shared::SlotSet;
use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::slot_range::SlotRange;
use crate::runtime::step::{StepContext, Timer};
use std::collections::{BTreeSet, VecDeque};

/// No further scan starts while this many slots are being read.
const IN_FLIGHT_MAX: usize = 32;
/// The maximum number of branches that wait for rescans, for this node's round and for its peers' rounds.
const WAITS_MAX: usize = 64;
/// Rescans may use the repair rate divided by this.
const BUDGET_SHARE: u64 = 4;

/// The queue of stale leaves to rescan, and the comparisons that wait for them.
#[derive(Default)]
pub(crate) struct Rescans {
    queue: VecDeque<(KeyspaceId, Slot)>,
    /// The slots that are queued or being scanned.
    known: BTreeSet<(KeyspaceId, Slot)>,
    in_flight: usize,
    waits: Vec<Wait>,
}

impl Rescans {
    /// Dequeues consecutive slots to be read in one scan.
    fn next(&mut self) -> Option<(KeyspaceId, Vec<Slot>)> {
        let (keyspace, first) = self.queue.pop_front()?;
        let (mut slots, mut slot_range) = (vec![first], SlotRange::one(first));
        while let Some((of, next)) = self.queue.front()
            && *of == keyspace
            && let Some(longer) = slot_range.and(*next)
        {
            slots.push(*next);
            slot_range = longer;
            self.queue.pop_front();
        }
        Some((keyspace, slots))
    }
}

struct Wait {
    keyspace: KeyspaceId,
    left: BTreeSet<Slot>,
    then: AfterRescan,
    /// When a peer gets its reply even if leaves are still stale. After a timeout, it would skip the branch.
    reply_at: Option<Millis>,
}

/// What to do once the stale leaves of a branch have been rescanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterRescan {
    /// Request a peer's leaves, for this node's own round.
    Ask { peer: NodeId, branch: u8 },
    /// Reply to a peer's request.
    Answer(LeavesRequest),
}

impl AntiEntropy {
    /// Rescans the stale leaves of a branch that are shared with a peer, then performs `then`.
    pub(super) fn freshen(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        keyspace: KeyspaceId,
        shared: &SlotSet,
        branch: u8,
        then: AfterRescan,
    ) {
        let tree = self.trees.get(&keyspace);
        let is_stale = |slot: &Slot| tree.is_some_and(|tree| tree.sum(*slot).is_none());
        let left: BTreeSet<Slot> = shared.of_branch(branch).filter(is_stale).collect();
        let rescans = &mut self.rescans;
        // If too many branches are waiting, leave the leaves stale.
        if left.is_empty() || rescans.waits.len() >= WAITS_MAX {
            return self.freshened(ctx, place, keyspace, then);
        }
        for slot in &left {
            if rescans.known.insert((keyspace, *slot)) {
                rescans.queue.push_back((keyspace, *slot));
            }
        }
        let latest = ctx.now.after((TIMEOUT_FACTOR - 1) * ctx.config.timeout_ms);
        let reply_at = matches!(then, AfterRescan::Answer(_)).then_some(latest);
        rescans.waits.push(Wait { keyspace, left, then, reply_at });
        self.poll_rescans(ctx, place);
    }

    /// Answers the requests that cannot wait for their rescans any longer.
    fn answer_overdue(&mut self, ctx: &mut StepContext, place: &Placement) {
        let now = ctx.now;
        let is_overdue = |wait: &mut Wait| wait.reply_at.is_some_and(|at| at <= now);
        let overdue: Vec<Wait> = self.rescans.waits.extract_if(.., is_overdue).collect();
        for wait in overdue {
            self.freshened(ctx, place, wait.keyspace, wait.then);
        }
        if let Some(at) = self.rescans.waits.iter().filter_map(|wait| wait.reply_at).min() {
            ctx.set_timer(at, Timer::Rescans);
        }
    }

    /// Starts queued scans, up to the concurrency and rate limits.
    pub(crate) fn poll_rescans(&mut self, ctx: &mut StepContext, place: &Placement) {
        self.answer_overdue(ctx, place);
        while self.rescans.in_flight < IN_FLIGHT_MAX {
            if self.rescans.queue.is_empty() {
                return;
            }
            let rate = ctx.repair_rate() / BUDGET_SHARE;
            if let Err(at) = self.scan_budget.check(ctx.now, rate) {
                return ctx.set_timer(at, Timer::Rescans);
            }
            let Some((keyspace, slots)) = self.rescans.next() else { return };
            let began = self.rescan(ctx, keyspace, &slots, 0);
            self.rescans.in_flight += began.len();
            let disturbed: Vec<Slot> = slots.into_iter().filter(|slot| !began.contains(slot)).collect();
            self.end_rescans(ctx, place, keyspace, &disturbed);
        }
    }

    /// Completes the rescans of `slots` and starts the next ones.
    pub(super) fn rescanned(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        keyspace: KeyspaceId,
        slots: &[Slot],
    ) {
        let rescans = &mut self.rescans;
        rescans.in_flight = rescans.in_flight.saturating_sub(slots.len());
        self.end_rescans(ctx, place, keyspace, slots);
        self.poll_rescans(ctx, place);
    }

    fn end_rescans(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        keyspace: KeyspaceId,
        slots: &[Slot],
    ) {
        let rescans = &mut self.rescans;
        for slot in slots {
            rescans.known.remove(&(keyspace, *slot));
        }
        let mut ready = Vec::new();
        rescans.waits.retain_mut(|wait| {
            if wait.keyspace == keyspace {
                wait.left.retain(|slot| !slots.contains(slot));
            }
            let is_ready = wait.left.is_empty();
            if is_ready {
                ready.push((wait.keyspace, wait.then));
            }
            !is_ready
        });
        for (keyspace, then) in ready {
            self.freshened(ctx, place, keyspace, then);
        }
    }

    fn freshened(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        keyspace: KeyspaceId,
        then: AfterRescan,
    ) {
        match then {
            AfterRescan::Ask { peer, branch } => self.ask_leaves(ctx, peer, keyspace, branch),
            AfterRescan::Answer(asked) => self.answer_leaves(ctx, place, keyspace, asked),
        }
    }
}
