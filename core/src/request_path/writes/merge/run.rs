//! Makes the plugin calls and log writes that the stages of a merge ask for.

use super::stages::{Merger, Next, Work};
use super::{Call, Stage, Writes};
use crate::base::id::{OpId, Ticket};
use crate::base::mutant::mutant;
use crate::cluster::conflict::EntryId;
use crate::model::plugin::PluginAnswer;
use crate::model::request::{Level, Problem};
use crate::model::version::Shown;
use crate::protocol::event::Effect;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::{Action, Task};
use crate::runtime::plugin_calls::count_report;
use crate::runtime::step::StepContext;

impl Writes {
    pub(super) fn begin_merge(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        work: Work,
    ) {
        if let Some(merge) = self.writes.get_mut(&op).and_then(|write| write.merge.as_mut()) {
            merge.work = Some(Box::new(work));
        }
        self.run_stage(ctx, cluster_view, op, |merger, _| merger.join());
    }

    /// Handles the result of a merge's plugin call, unless that has timed out.
    pub(in crate::request_path::writes) fn merge_answered(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, ticket): (OpId, Ticket),
        answer: PluginAnswer,
    ) {
        let Some(write) = self.writes.get(&op) else { return };
        let Some(Stage::Calling(call, awaited)) = write.merge.as_ref().map(|merge| merge.stage) else {
            return;
        };
        if awaited != ticket {
            return;
        }
        if let PluginAnswer::Keep { value, .. } | PluginAnswer::Value(value) = &answer {
            self.merge_queues.count_finished(&write.target.storage_key);
            // Readers are about to get this value.
            self.shown_values.insert(Shown::of(Some(value)), value);
        }
        self.run_stage(ctx, cluster_view, op, |merger, ctx| merger.answered(ctx, call, answer));
    }

    pub(super) fn call_timed_out(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        call: Call,
    ) {
        let answer = PluginAnswer::Failed("no answer in time".into());
        self.run_stage(ctx, cluster_view, op, |merger, ctx| merger.answered(ctx, call, answer));
    }

    fn run_stage(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        stage: impl FnOnce(&mut Merger, &mut StepContext) -> Result<Next, Problem>,
    ) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        let Some(mut work) = write.merge.as_mut().and_then(|merge| merge.work.take()) else { return };
        let next = stage(&mut Merger { cluster_view, write, work: &mut work }, ctx);
        work.has_called |= matches!(next, Ok(Next::Call(..)));
        if let Ok(Next::Log) = next {
            for report in work.unlogged.iter().filter_map(|entry| entry.report.as_ref()) {
                count_report(ctx, report);
            }
        }
        if let Some(merge) = &mut write.merge {
            merge.work = Some(work);
            ctx.counters.merged_puts += u64::from(merge.result.is_some());
        }
        match next {
            Ok(Next::Call(purpose, call)) => {
                let Some(plugin) = write.target.entry.settings.policy.plugin() else { return };
                let ticket = self.tasks.ticket(ctx, Task::Merge(op));
                ctx.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call: *call });
                write.wait(ctx, op, Stage::Calling(purpose, ticket));
            }
            Ok(Next::Log) => self.log_next(ctx, op),
            Ok(Next::Sibling) => self.store_unmerged(ctx, cluster_view, op),
            Err(problem) => self.refuse(ctx, cluster_view, op, problem),
        }
    }

    /// Stores a put as a sibling. It must keep its base, so that it can be replayed later.
    pub(super) fn store_unmerged(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        if self.writes.get(&op).is_some_and(|write| write.must_ask_for_base()) {
            return self.refuse(ctx, cluster_view, op, Problem::BaseNeeded);
        }
        ctx.counters.unmerged_puts += 1;
        self.resume(ctx, op, Stage::Ready);
    }

    /// Writes the next log entry or, if none is left, stores the result.
    fn log_next(&mut self, ctx: &mut StepContext, op: OpId) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        let entry = write.merge.as_mut().and_then(|merge| merge.work.as_mut()?.unlogged.pop());
        let Some(entry) = entry.filter(|_| !mutant!(ctx, MergeNotLogged)) else {
            return self.resume(ctx, op, Stage::Ready);
        };
        write.wait(ctx, op, Stage::Logging);
        if write.target.entry.settings.conflict_log_ms.is_none() {
            return self.merge_logged(ctx, op, None);
        }
        // A put that one replica can acknowledge may have no more within reach.
        let level = if write.needed == 1 { Level::One } else { Level::Keyspace };
        let keyspace = write.target.entry.name.clone();
        self.actions.push(Action::Log { write: op, keyspace, level, entry: Box::new(entry) });
    }

    /// Continues once an entry is in the log under this id, or could not be written. That refuses no put.
    pub(crate) fn merge_logged(&mut self, ctx: &mut StepContext, op: OpId, id: Option<EntryId>) {
        let Some(merge) = self.writes.get_mut(&op).and_then(|write| write.merge.as_mut()) else { return };
        if merge.stage != Stage::Logging {
            return;
        }
        let Some(id) = id else {
            // A further entry would most likely fail too, and use up the time that is left for the put.
            let untried = merge.work.as_ref().map_or(0, |work| work.unlogged.len());
            ctx.counters.merges_unlogged += 1 + untried as u64;
            merge.result.get_or_insert_default().is_unlogged = true;
            return self.resume(ctx, op, Stage::Ready);
        };
        // The entry of the put's own merge is written before that of the join.
        if let Some(result) = merge.result.as_mut().filter(|result| result.report.may_have_discarded()) {
            result.log_entry.get_or_insert(id.0);
        }
        self.log_next(ctx, op);
    }
}
