//! The scrub: slowly reads all values, and checks them against their digests and against the other replicas
//! (R10).
//!
//! ```text
//!   due ─▶ a page of local records ─▶ bytes ≠ digest in the head: rot ─────────────────┐
//!              │      └▶ each key's causality and content ─▶ another primary           │ page
//!              │                equal causality, different content: a divergence       │ compare
//!              │                     the larger digest wins ─▶ the loser fetches ◀─────┘ replace
//!              └▶ unreadable ranges ─▶ rewritten from all primaries ─▶ excised           rebuild
//! ```
//!
//! Anti-entropy compares only causality, so it cannot detect a nondeterministic plugin or a disk that
//! corrupts bytes. The scrub covers those cases. It reads all keys of a node, a page at a time and at a
//! limited rate, then waits for the end of its period. A pass continues after a restart. The scrub
//! also repairs the damaged ranges that other components and the server's verifier report.

mod compare;
#[cfg(test)]
mod component_test;
mod evidence;
mod page;
mod progress;
mod ranges;
mod rebuild;
mod replace;
mod schedule;
#[cfg(test)]
mod schedule_test;
#[cfg(test)]
mod scrub_test;

pub use crate::protocol::message::scrub::{Check, Found, KeyContent};
pub use evidence::{Evidence, Loss};

use crate::base::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::pass::Pass;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::KeyState;
use crate::protocol::event::{Record, ScanPage, StorageFailure};
use crate::runtime::step::{self, Component, StepContext, Tasks, Timer};
use bytes::Bytes;
use progress::Rebuild;
use ranges::Ranges;
use replace::Replacement;
use std::collections::BTreeMap;

/// The maximum delay between startup and the first pass.
const FIRST_PASS_MS: u64 = 60_000;
/// The delay before an interrupted pass continues. It is short, so that a node that restarts often advances.
const RESUME_MS: u64 = 1_000;
/// The maximum delay before a failed step is retried.
const RETRY_MS: u64 = 30_000;
/// The retry delay for a damaged range. It is short because reads of the range fail and membership changes
/// wait in the meantime.
const DAMAGE_RETRY_MS: u64 = 1_000;
/// The maximum number of pages read for peers at a time. Further requests are not served.
const SERVED_MAX: usize = 8;

/// The scrub component: its current pass, its repairs, and its counters.
#[derive(Default)]
pub(crate) struct Scrub {
    pass: Pass,
    /// Whether the stored progress of the pass is being read.
    is_loading: bool,
    /// Whether the fetch of a record was skipped or has failed since the pass began.
    has_missed_repair: bool,
    /// The size of this node's data on disk.
    pub(crate) stored_bytes: u64,
    timer: Option<Millis>,
    /// The single records that are being fetched from peers.
    fetches: BTreeMap<OpId, replace::Fetching>,
    /// The ranges that are known to be unreadable.
    damaged: Ranges,
    rebuild: Option<Rebuild>,
    /// A damage number, and the ranges that were rewritten while it was the disk's latest.
    rewritten: (u64, Ranges),
    /// The number of pages being read for peers.
    serving: usize,
    /// The number of evidence records on disk.
    evidence: usize,
    seen: ScrubCounters,
    /// The latest damage number at the time this node last took a new actor because of damage.
    renewed_at: Option<u64>,
    /// The latest damage number for which this node has asked for a new plan.
    fenced_at: Option<u64>,
    /// Pending storage operations.
    tasks: Tasks<Task>,
    actions: Vec<Action>,
    /// Whether [`Scrub::resume`] must be called once the rebuild's queued actions were carried out.
    is_waiting: bool,
}

/// The purpose of a pending storage operation.
enum Task {
    /// Reads the stored progress of the pass.
    Pass,
    /// Reads local records to check them against their digests.
    Page(page::OwnPage),
    /// Reads local heads to compare them with a peer's keys.
    Compare(compare::Comparing),
    /// Reads local records for a peer.
    Fetch(replace::Serving),
    /// Counts the evidence records.
    Evidence,
    /// Reads the number of the latest damage.
    Damage,
    /// Reads a local record that a peer's record will replace.
    Own(OpId),
}

impl step::Task for Task {
    const COMPONENT: Component = Component::Scrub;
}

/// A follow-up action that `Node` carries out for the scrub.
pub(crate) enum Action {
    /// Filter a peer's replacement state through the GC markers, then call [`Scrub::replace`].
    Filter { replacement: Box<Replacement>, state: KeyState, record: Record },
    /// Replace the stored record, which either has the same causality or cannot be decoded.
    Replace { target: Target, state: KeyState, record: Record, is_equal: bool },
    /// Count the keys and bytes that were sent to repair a peer.
    Sent { peer: NodeId, keyspace: KeyspaceId, keys: u64, bytes: u64 },
    /// Durably merge a record into a range that is being rebuilt. Call [`Scrub::write_begun`] first, and
    /// [`Scrub::written`] on completion.
    Merge { target: Target, record: Record },
    /// Ask for a new plan, because votes on atomic keys may have been lost.
    Fence,
    /// Keys of this keyspace may have been lost, so the consumers of its change feed must be reset.
    KeysLost(KeyspaceId),
    /// Rewrite this node's internal records in a range, with the same calls as for `Merge`.
    RewriteOwn { from: Bytes, to: Bytes },
    /// Mark the leaves of these slots as stale, with the same calls as for `Merge`. Then call
    /// [`Scrub::on_leaves_invalidated`].
    InvalidateLeaves { keyspace: KeyspaceId, first: Slot, last: Slot },
    /// Have storage discard the damaged data of a rebuilt range. If `renews` is set, dots of this node's
    /// actor may be lost with it, so the node takes a new actor.
    Excise { from: Bytes, to: Bytes, seen: u64, renews: bool },
}

/// Counters since startup.
#[derive(Clone, Copy, Debug, Default)]
struct ScrubCounters {
    passes: u64,
    records: u64,
    bytes: u64,
    rot_found: u64,
    divergences: u64,
    repaired: u64,
    lost: u64,
    evidence_dropped: u64,
}

/// The status of the scrub, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubView {
    /// The position of the current pass, or `None` between passes.
    pub slot: Option<(KeyspaceId, Slot)>,
    /// When the current or the previous pass began.
    pub pass_started_ms: Option<u64>,
    /// The bytes that this pass has read, including those before a restart.
    pub pass_bytes: u64,
    /// When the current pass should end, or `None` between passes.
    pub pass_deadline: Option<Millis>,
    /// The number of complete passes since startup.
    pub passes: u64,
    /// The number of records read and checked.
    pub records: u64,
    /// The total size of those records.
    pub bytes: u64,
    /// The number of corrupt records and unreadable ranges found.
    pub rot_found: u64,
    /// The number of keys found with equal causality but different content on two replicas.
    pub divergences: u64,
    /// The number of records and ranges repaired.
    pub repaired: u64,
    /// The number of repaired ranges that another replica could not fully read either. Keys in them may be
    /// lost.
    pub lost: u64,
    /// The number of damaged ranges that wait for their repair, or for a replica to repair them from.
    pub damaged: usize,
    /// The number of evidence records that are stored.
    pub evidence: usize,
    /// The number of evidence records that were not stored because of the limit.
    pub evidence_dropped: u64,
}

impl Scrub {
    /// Returns the actions queued since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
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
            Some(Task::Page(page)) => self.page_read(ctx, place, page, result),
            Some(Task::Compare(comparing)) => self.compared(ctx, place, comparing, result),
            Some(Task::Fetch(serving)) => self.fetch_read(ctx, place, serving, result),
            Some(Task::Evidence) => self.evidence_counted(result),
            Some(Task::Damage) => self.damage_numbered(ctx, place, result),
            Some(Task::Own(_) | Task::Pass) | None => {}
        }
    }

    /// Handles the result of a read that this component started.
    pub(crate) fn read(
        &mut self,
        ctx: &mut StepContext,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Own(op)) => self.own_read(op, result),
            Some(Task::Pass) => self.pass_loaded(ctx, result.ok().flatten()),
            _ => {}
        }
    }

    /// Returns the status of the scrub.
    pub(crate) fn view(&self, period_ms: u64) -> ScrubView {
        let ScrubCounters {
            passes,
            records,
            bytes,
            rot_found,
            divergences,
            repaired,
            lost,
            evidence_dropped,
        } = self.seen;
        let place = |at: &Bytes| (storage_key::keyspace_of(at), storage_key::slot_at(at));
        ScrubView {
            slot: self.pass.position.as_ref().map(place),
            pass_started_ms: (self.pass.number > 0).then_some(self.pass.began.0),
            pass_bytes: self.pass.bytes,
            pass_deadline: self.pass.deadline(period_ms),
            passes,
            records,
            bytes,
            rot_found,
            divergences,
            repaired,
            lost,
            damaged: self.damaged.len() + usize::from(self.rebuild.is_some()),
            evidence: self.evidence,
            evidence_dropped,
        }
    }

    /// Starts the scrub's timer. Call this once.
    pub(crate) fn start(&mut self, ctx: &mut StepContext) {
        let first = ctx.config.scrub_period_ms.min(FIRST_PASS_MS);
        let delay = ctx.random() % first.max(1);
        self.wake_in(ctx, delay);
        self.count_evidence(ctx);
        self.load_pass(ctx);
    }

    /// Schedules the scrub's next step after `delay_ms`.
    fn wake_in(&mut self, ctx: &mut StepContext, delay_ms: u64) {
        let at = ctx.now.after(delay_ms.max(1));
        if let Some(before) = self.timer.replace(at) {
            ctx.clear_timer(before, Timer::Scrub);
        }
        ctx.set_timer(at, Timer::Scrub);
    }

    /// Handles the scrub's timer. A pending repair takes priority over the pass. This node's internal records
    /// are repaired only once the leaves are loaded.
    pub(crate) fn woken(&mut self, ctx: &mut StepContext, place: &Placement, leaves_are_known: bool) {
        self.timer = None;
        self.expire_fetches(ctx.now);
        if !place.members.is_serving {
            let delay = if self.pass.position.is_some() { RESUME_MS } else { self.poll_interval_ms(ctx) };
            return self.wake_in(ctx, delay);
        }
        if !self.rebuild_due(ctx, place, leaves_are_known) {
            self.continue_pass(ctx, place);
        }
    }

    /// Returns whether [`Scrub::resume`] has work to do.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Schedules the rebuild's next step, after its queued actions were carried out. A finished rebuild has
    /// already set the timer.
    pub(crate) fn resume(&mut self, ctx: &mut StepContext) {
        self.is_waiting = false;
        self.await_rebuild(ctx);
    }

    /// Returns the interval at which to check for work between passes.
    fn poll_interval_ms(&self, ctx: &StepContext) -> u64 {
        let most = if self.damaged.len() > 0 { DAMAGE_RETRY_MS } else { RETRY_MS };
        ctx.config.scrub_period_ms.clamp(1, most)
    }
}
