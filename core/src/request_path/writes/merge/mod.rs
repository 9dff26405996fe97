//! Merging at write: the coordinator merges a put with the key's current value, and stores one version (R23).
//!
//! ```text
//!   `admit`  nothing to merge? ─▶ catch up ─▶ wait for the key's turn (`queue`) ─▶ a resend?
//!   `stages` join the siblings ─▶ (patch, validate) ─▶ merge ─▶ log what was discarded
//! ```
//!
//! The result is stored as an ordinary put, as if by a client that had read the state from which it was made. A
//! version that arrives meanwhile therefore stays a sibling. A put that cannot be merged is stored unchanged, as a
//! sibling, which reads and later puts replay.

mod admit;
mod base;
mod queue;
mod run;
mod stages;

pub(super) use admit::Admission;
pub(super) use queue::MergeQueues;

use super::{AppliedWrite, Awaits, Change, RETRY_AFTER_MS, Write, Writes};
use crate::base::id::{Dot, OpId, Ticket};
use crate::base::mutant::mutant;
use crate::model::request::{Basis, MergeOptions, Operation, Problem, WriteMerge};
use crate::model::version::{DotSet, EditId, Lineage, Parent, Shown};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::{StepContext, Timer};
use stages::Work;

/// The state of a put that may have to be merged.
pub(super) struct Merge {
    pub(super) options: MergeOptions,
    /// `None` for a patch that cannot be resent, because its client gave no request id.
    pub(super) edit: Option<EditId>,
    /// What the client had seen. A merge replaces the write's own context.
    client_seen: DotSet,
    /// Whether other replicas were read for the writes that this node lacks.
    has_read: bool,
    stage: Stage,
    work: Option<Box<Work>>,
    /// What the reply says about the merge.
    pub(super) result: Option<WriteMerge>,
    /// Set if the write's version differs from what the client sent. Its next put requires this write.
    pub(super) requires: Option<Dot>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The put waits for its key's draft.
    Start,
    /// It waits for earlier puts. The key's queue had finished this many merges when it arrived.
    Queued { finished: u64 },
    /// It waits for the plugin.
    Calling(Call, Ticket),
    /// It waits for the conflict log.
    Logging,
    /// It is stored as it now is.
    Ready,
}

/// The purpose of a plugin call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Join,
    Patch,
    Validate,
    Merge,
}

impl Merge {
    /// Returns the merge state for a client's write, unless it is of a kind that is never merged.
    pub(super) fn of(ctx: &StepContext, cluster_view: &ClusterView, write: &Write) -> Option<Box<Merge>> {
        let Operation::Put { basis, request_id, merge: options, .. } = &write.request.as_ref()?.operation
        else {
            return None;
        };
        if !cluster_view.merges_at_write(&write.target.entry) || *basis == Basis::Blind {
            return None;
        }
        let edit = match options.patch {
            Some(_) if request_id.is_assigned() => None,
            Some(_) => Some(EditId::of_patch(*request_id, write.fingerprint)),
            None if mutant!(ctx, SameBaseIsResend) => Some(EditId::of_put(write.parent(), 0)),
            None => Some(EditId::of_put(write.parent(), write.fingerprint)),
        };
        Some(Box::new(Merge {
            options: *options,
            edit,
            client_seen: write.seen(),
            has_read: write.condition.is_some(),
            stage: Stage::Start,
            work: None,
            result: None,
            requires: None,
        }))
    }
}

impl Write {
    fn parent(&self) -> Option<&Parent> {
        self.context.as_ref()?.parent.as_deref()
    }

    pub(super) fn is_patch(&self) -> bool {
        self.merge.as_ref().is_some_and(|merge| merge.options.patch.is_some())
    }

    fn set_stage(&mut self, stage: Stage) {
        if let Some(merge) = &mut self.merge {
            merge.stage = stage;
        }
    }

    /// Waits in this stage for at most half of the remaining time, so that the put can still be stored afterwards.
    fn wait(&mut self, ctx: &mut StepContext, op: OpId, stage: Stage) {
        self.wait_for(ctx, op, stage, (self.deadline.since(ctx.now) / 2).max(1));
    }

    fn wait_for(&mut self, ctx: &mut StepContext, op: OpId, stage: Stage, timeout_ms: u64) {
        self.stop_waiting(ctx, op);
        self.set_stage(stage);
        let until = ctx.now.after(timeout_ms);
        ctx.set_timer(until, Timer::Merge(op));
        self.awaits = Awaits::Merge(until);
    }

    fn stop_waiting(&mut self, ctx: &mut StepContext, op: OpId) {
        if let Awaits::Merge(until) = self.awaits {
            ctx.clear_timer(until, Timer::Merge(op));
            self.awaits = Awaits::Key;
        }
    }
}

impl Writes {
    /// Asks for the key's draft again, to continue in this stage.
    fn resume(&mut self, ctx: &mut StepContext, op: OpId, stage: Stage) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        write.stop_waiting(ctx, op);
        write.set_stage(stage);
        self.actions.push(write.store(ctx, op));
    }

    /// Handles the timeout of a stage.
    pub(crate) fn merge_timed_out(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        let (Awaits::Merge(_), Some(merge)) = (&write.awaits, &write.merge) else { return };
        match merge.stage {
            Stage::Start | Stage::Ready => self.resume(ctx, op, Stage::Start),
            Stage::Calling(call, _) => self.call_timed_out(ctx, cluster_view, op, call),
            Stage::Logging => self.merge_logged(ctx, op, None),
            // If the plugin works, more siblings would only make each merge slower.
            Stage::Queued { finished }
                if write.is_patch() || self.merge_queues.finished(&write.target.storage_key) > finished =>
            {
                ctx.counters.shed += 1;
                self.refuse(ctx, cluster_view, op, Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
            }
            Stage::Queued { .. } => self.store_unmerged(ctx, cluster_view, op),
        }
    }

    /// Finishes the merge of a put that now has its dot, and prepares the context of its reply.
    ///
    /// If the stored value is not the client's, that context must not cover it. Otherwise an editor that saves again
    /// without reading would erase the edits that were merged in.
    pub(super) fn merge_applied(&mut self, ctx: &mut StepContext, op: OpId) {
        if !self.writes.get(&op).is_some_and(|write| write.merge.is_some() && write.has_dot()) {
            return;
        }
        self.leave_merge_queue(ctx, op);
        let Some(write) = self.writes.get_mut(&op).map(Box::as_mut) else { return };
        let (Some(merge), Awaits::Replicas { applied_write, .. }, Some(request)) =
            (&mut write.merge, &mut write.awaits, &write.request)
        else {
            return;
        };
        let Operation::Put { value, .. } = &request.operation else { return };
        let AppliedWrite { issued, seen, parent, .. } = applied_write;
        merge.work = None;
        let is_resend = matches!(write.change, Change::Retry(_));
        if is_resend {
            ctx.counters.merge_duplicates += 1;
            merge.result = Some(WriteMerge { is_duplicate: true, ..WriteMerge::default() });
        }
        if merge.options.patch.is_some() {
            (*seen, *parent, merge.requires) = (DotSet::new(), None, Some(issued.dot));
            return;
        }
        let stored = parent.as_ref().map(|parent| parent.shown);
        let sent = match stored {
            Some(stored) if merge.result.is_none() => stored,
            _ => Shown::of(Some(value)),
        };
        self.shown_values.insert(sent, value);
        if stored != Some(sent) && !mutant!(ctx, ReplyCoversMerge) {
            let lineage = Lineage::after_merge(issued.dot, write.fingerprint);
            *seen = std::mem::take(&mut merge.client_seen);
            *parent = Some(Box::new(Parent { lineage, shown: sent }));
            merge.requires = Some(issued.dot);
        } else if let Some(parent) = parent {
            parent.shown = sent;
        }
    }
}
