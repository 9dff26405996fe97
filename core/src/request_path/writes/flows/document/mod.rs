//! Merging at write: the coordinator merges a put with the key's current value, and stores one version (R23).
//!
//! ```text
//!   `admit`  nothing to merge? ─▶ catch up ─▶ wait for the key's turn ─▶ a resend?
//!   `stages` join the siblings ─▶ (patch, validate) ─▶ merge ─▶ log what was discarded
//!   `record` append the edit to the logs of the versions that it replaces ─▶ trim
//! ```
//!
//! The result is stored as an ordinary put, as if by a client that had read the state from which it was made. A
//! version that arrives meanwhile therefore stays a sibling. A put that cannot be merged is stored unchanged, as a
//! sibling, which reads and later puts replay.

mod admit;
mod base;
mod ids;
mod record;
mod stages;

pub(in crate::request_path::writes) use record::Logged;

use super::{AppliedWrite, Change, FlowContext, Input, Read, Step, Write, plain};
use crate::base::id::Millis;
use crate::base::mutant::mutant;
use crate::cluster::conflict::EntryId;
use crate::model::plugin::PluginAnswer;
use crate::model::request::{MergeOptions, Operation, Problem, Request, UpdateRun, WriteMerge};
use crate::model::version::{Context, DotSet, KeyState, Lineage, Parent, Shown};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coverage::SessionWrites;
use crate::request_path::writes::RETRY_AFTER_MS;
use crate::runtime::plugin_calls::count_report;
use crate::runtime::step::StepContext;
use stages::{Merger, Next, Work};

/// The state of a put that may have to be merged.
pub(crate) struct Document {
    /// What the client had seen. A condition can add deletes to the write's own context.
    client_seen: DotSet,
    /// Whether all nodes have been read that could have a write of the key.
    has_searched: bool,
    /// Whether the put has started a read for the missing writes that may be its earlier attempts.
    has_sought_attempts: bool,
    /// Whether a read has reached R primaries.
    has_read_quorum: bool,
    /// Whether the patch has compared its session with the key.
    has_sought_session: bool,
    /// The session of a patch, while this node may lack writes of it that another has.
    awaited_session: Option<Box<SessionWrites>>,
    stage: Stage,
}

enum Stage {
    /// The put waits for its key's draft or its turn. It catches up with other replicas at most once.
    Admitting {
        has_read: bool,
    },
    Calling(Call, Box<Work>),
    /// It waits for the conflict log.
    Logging(Box<Work>),
    /// It is stored as it now is.
    Ready,
}

/// The purpose of a plugin call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Join,
    /// A join of the first edits, which shortens later ones.
    Snapshot,
    Patch,
    Validate,
    Merge,
}

impl Document {
    pub(super) fn new(write: &Write) -> Document {
        Document {
            client_seen: write.seen(),
            has_searched: false,
            has_sought_attempts: false,
            has_read_quorum: false,
            has_sought_session: false,
            awaited_session: None,
            stage: Stage::Admitting { has_read: write.condition.is_some() && write.checked.is_none() },
        }
    }

    pub(super) fn step(&mut self, cx: &mut FlowContext, input: Input) -> Result<Step, Problem> {
        if let Input::Read(read) = input {
            self.has_read_quorum = read.quorum.is_ok();
            self.has_searched = self.has_read_quorum && cx.silent_nodes(read).is_empty();
            self.awaited_session.take_if(|_| read.quorum.is_ok() && read.caught_up.is_ok());
        }
        match (std::mem::replace(&mut self.stage, Stage::Ready), input) {
            (Stage::Admitting { has_read }, Input::Loaded(state)) => self.admit(cx, state, has_read),
            // If the plugin works, more siblings would only make each merge slower.
            (_, Input::TurnMissed { is_busy }) if is_busy || cx.write.is_patch() || cx.write.is_rerun() => {
                cx.ctx.counters.shed += 1;
                Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS })
            }
            (_, Input::TurnMissed { .. }) => self.store_unmerged(cx),
            (Stage::Calling(call, work), Input::Answered(answer)) => {
                if let PluginAnswer::Keep { value, .. } | PluginAnswer::Value(value) = &answer {
                    cx.shared.turns.count_finished(&cx.write.target.storage_key);
                    // Readers are about to get this value.
                    cx.shared.shown_values.insert(cx.ctx.config, Shown::of(Some(value)), value);
                }
                self.run_stage(cx, work, |merger, ctx| merger.answered(ctx, call, answer))
            }
            (Stage::Logging(work), Input::Logged(Some(id))) => Ok(self.logged(cx, work, id)),
            (Stage::Logging(work), Input::Logged(None)) => self.not_logged(cx, *work),
            (Stage::Ready, Input::Loaded(state)) => {
                // An unmerged put also meets the versions that have arrived while it waited.
                cx.write.cover_by_edits(state, cx.wall());
                Ok(Step::Commit)
            }
            // Before and after its merge, this is a plain write.
            (stage, input) => {
                self.stage = stage;
                plain::step(cx, input)
            }
        }
    }

    fn run_stage(
        &mut self,
        cx: &mut FlowContext,
        mut work: Box<Work>,
        stage: impl FnOnce(&mut Merger, &mut StepContext) -> Result<Next, Problem>,
    ) -> Result<Step, Problem> {
        match stage(&mut Merger { cluster_view: cx.cluster_view, write: cx.write, work: &mut work }, cx.ctx)?
        {
            Next::Call(purpose, call) => {
                self.stage = Stage::Calling(purpose, work);
                Ok(Step::Call(call, Some(step_deadline(cx))))
            }
            Next::Log => {
                for report in work.unlogged.iter().filter_map(|entry| entry.report.as_ref()) {
                    count_report(cx.ctx, report);
                }
                Ok(self.log_next(cx, work))
            }
            Next::Sibling if work.needs_log => {
                cx.ctx.counters.unmerged_puts += 1;
                Ok(self.log_next(cx, work))
            }
            Next::Sibling => self.store_unmerged(cx),
        }
    }

    /// Writes the next log entry or, if none is left, stores the result.
    fn log_next(&mut self, cx: &mut FlowContext, mut work: Box<Work>) -> Step {
        let has_log = cx.write.target.entry.settings.conflict_log_ms.is_some();
        if has_log
            && !mutant!(cx.ctx, MergeNotLogged)
            && let Some(entry) = work.unlogged.pop()
        {
            self.stage = Stage::Logging(work);
            return Step::Log(Box::new(entry), step_deadline(cx));
        }
        cx.ctx.counters.merged_puts += u64::from(cx.write.details.merge.is_some());
        if !has_log && !work.unlogged.is_empty() {
            cx.ctx.counters.merges_unlogged += work.unlogged.len() as u64;
            cx.write.details.merge.get_or_insert_default().is_unlogged = true;
        }
        self.store()
    }

    /// Continues once an entry is in the log under this id.
    fn logged(&mut self, cx: &mut FlowContext, work: Box<Work>, id: EntryId) -> Step {
        // The entry of the put's own merge is written before that of the join.
        if let Some(merge) = cx.write.details.merge.as_mut().filter(|merge| merge.report.may_have_discarded())
        {
            merge.log_entry.get_or_insert(id.0);
        }
        self.log_next(cx, work)
    }

    /// Gives up a merge whose entry could not be written, because what it discards would exist nowhere else. The edits
    /// stay as siblings until a later put or a write-back can log their join.
    fn not_logged(&mut self, cx: &mut FlowContext, work: Work) -> Result<Step, Problem> {
        let Some(change) = work.unmerged else {
            return Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        };
        (cx.write.change, cx.write.merged_context, cx.write.details.merge) = (change, None, None);
        self.store_unmerged(cx)
    }

    /// Stores a put as a sibling. It must keep its base, so that it can be replayed later.
    fn store_unmerged(&mut self, cx: &mut FlowContext) -> Result<Step, Problem> {
        if cx.write.must_ask_for_base() {
            return Err(Problem::BaseNeeded);
        }
        cx.ctx.counters.unmerged_puts += 1;
        Ok(self.store())
    }

    fn store(&mut self) -> Step {
        self.stage = Stage::Ready;
        Step::Load
    }

    /// Returns whether no node has the client's writes that this one lacks, or is passing them on.
    fn are_missing_lost(&self, ctx: &StepContext, cluster_view: &ClusterView, write: &Write) -> bool {
        self.has_searched && write.is_connected(ctx, cluster_view)
    }

    /// If the stored value is not the client's, the reply's context must not cover it. Otherwise an editor that saves
    /// again without reading would erase the edits that were merged in.
    pub(super) fn prepare_reply(
        &mut self,
        cx: &mut FlowContext,
        state: &KeyState,
        applied_write: &mut AppliedWrite,
    ) {
        plain::prepare_reply(cx, state, applied_write);
        let FlowContext { ctx, cluster_view, shared, write, .. } = cx;
        let (Some(Request { operation: Operation::Put { value, .. }, .. }), Some(attempt)) =
            (&write.request, write.attempt)
        else {
            unreachable!("only a client's put is merged");
        };
        let AppliedWrite { issued, seen, parent, requires, shown_early, saves, .. } = applied_write;
        if write.earlier.is_some() {
            ctx.counters.merge_duplicates += 1;
            write.details.merge = Some(Box::new(WriteMerge { is_duplicate: true, ..WriteMerge::default() }));
        }
        let KeyState::Causal(siblings) = state else { unreachable!("a keyspace has one kind") };
        let known = siblings.seen_or_inherited();
        let are_missing_lost = siblings.has_edit_log() && self.are_missing_lost(ctx, cluster_view, write);
        // The reply takes the place of the client's earlier contexts, so its later reads must still show these edits.
        let mut early = write.shown_early();
        if let Some(session) = write.session(cluster_view) {
            early.join(&session.shown_early);
        }
        if !early.is_empty() && !are_missing_lost && (write.edits_one_value() || write.is_patch()) {
            let awaited = siblings.edit_log(cluster_view.membership.wall_time(ctx.now)).awaited();
            *shown_early = early.intersection(&awaited).minus(&known);
        }
        // The client has no value to go on from. That of a duplicate rerun was not applied, and may have its edit twice.
        if write.is_patch() || (write.is_rerun() && write.earlier.is_some()) {
            (*seen, *parent, *requires) = (DotSet::new(), None, Some(issued.dot));
            return;
        }
        let stored = parent.as_ref().map(|parent| parent.shown);
        let sent = match stored {
            Some(stored) if write.details.merge.is_none() => stored,
            _ => Shown::of(Some(value)),
        };
        shared.shown_values.insert(ctx.config, sent, value);
        let mut missing = write.context.as_ref().map(Context::edits).unwrap_or_default().minus(&known);
        if are_missing_lost {
            // The client's next put need not look for them again.
            (*seen, self.client_seen) = (seen.minus(&missing), self.client_seen.minus(&missing));
            missing = DotSet::new();
        }
        // An editor must go on naming a merge that this node lacks.
        let names_merge = siblings.has_edit_log() && !missing.within(seen);
        // A later version that has the earlier attempt is not the client's, even if its value is equal.
        let edit = write.earlier.and_then(|_| write.edit.or_else(|| write.edit_id()));
        let is_foreign = edit.is_some_and(|edit| siblings.is_of_other_edit(issued.dot, edit));
        if (stored != Some(sent) || names_merge || is_foreign) && !mutant!(ctx, ReplyCoversMerge) {
            *seen = std::mem::take(&mut self.client_seen);
            let dots = missing.minus(seen);
            let lineage = Lineage { dots, ..Lineage::after_merge(issued.dot, attempt.fingerprint) };
            *parent = Some(Box::new(Parent { lineage: lineage.with_few_dots(), shown: sent }));
            *requires = Some(issued.dot);
        } else if let Some(parent) = parent {
            parent.shown = sent;
            // A put that stays a sibling does not replace the merge that has its editor's earlier save.
            let earlier =
                write.context.as_ref().and_then(|it| it.requires).filter(|_| siblings.has_edit_log());
            *requires = earlier.filter(|dot| known.contains(*dot) && !seen.contains(*dot));
        }
        if let Some(context) = write.context.as_ref().filter(|_| siblings.has_edit_log() && parent.is_some())
        {
            let last = context.requires.map(DotSet::only).unwrap_or_default();
            // An edit follows all earlier ones of the actors that it has seen, so one dot of each is enough.
            *saves = DotSet::union([&context.saves, &last].into_iter())
                .without(&[issued.dot.actor])
                .last_of_each_actor()
                .minus(seen);
        }
    }
}

/// A step takes at most half of the remaining time, so that the put can still be stored afterwards.
fn step_deadline(cx: &FlowContext) -> Millis {
    cx.ctx.now.after((cx.write.deadline.since(cx.ctx.now) / 2).max(1))
}

impl Write {
    fn parent(&self) -> Option<&Parent> {
        self.stored_context()?.parent.as_deref()
    }

    fn shown_early(&self) -> DotSet {
        self.context.as_ref().map(|it| it.shown_early.clone()).unwrap_or_default()
    }

    /// Returns whether this is an update whose function has run again after an uncertain attempt.
    pub(in crate::request_path::writes) fn is_rerun(&self) -> bool {
        self.merge_options().update == Some(UpdateRun::Rerun)
    }

    pub(in crate::request_path::writes) fn merge_options(&self) -> MergeOptions {
        match &self.request {
            Some(Request { operation: Operation::Put { merge, .. }, .. }) => *merge,
            _ => MergeOptions::default(),
        }
    }
}
