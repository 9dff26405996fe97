//! Finishes a read whose quorum is met: computes its view, calling the plugin if there is a conflict, and
//! replies.
//!
//! ```text
//!   joined state ─▶ view ─▶ (plugin) ─▶ (conflict log) ─▶ reply
//!                     └ a query, unless its answer is cached ─▶ (plugin joins) ─▶ plugin projects ─▶ reply
//! ```

use super::{Action, Awaits, Read, Reads, Task, view_cache};
use crate::base::id::{OpId, Ticket};
use crate::base::mutant::mutant;
use crate::cluster::view::{self, View, ViewStep};
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::{
    GetReply, Outcome, OutcomeReply, Presence, Problem, QueryReply, Resolution, SiblingView, Want,
};
use crate::model::three_way;
use crate::model::version::{Context, EffectiveStatus, Fragment, Fragments, KeyState};
use crate::protocol::event::Effect;
use crate::request_path::admitted::{Goal, LogWaiter, Resolved, log_level};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::plugin_calls::{
    count_report, key_info, plugin_failed, reason, result_of_query, unresolved, within_limit,
};
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// How soon a watched key is read again if its plugin was unavailable.
const WATCH_RETRY_MS: u64 = 5_000;
/// The retry delay for a watch or consumer whose plugin call could not be made.
const QUERY_RETRY_MS: u32 = 500;

impl Reads {
    /// Computes the result of a read that has gathered all of its replies.
    pub(super) fn conclude(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        assert!(read.quorum.tracker.is_met(), "a read has no result before R replicas have replied");
        let want = match read.goal {
            Goal::PreRead { write } => {
                let Some(read) = self.finish(ctx, op) else { return };
                return self.actions.push(Action::PreReadDone(write, read.into_pre_read_result()));
            }
            _ if !read.is_caught_up() => {
                let stale = read.stale();
                return self.fail(ctx, op, stale);
            }
            Goal::Outcome(write) => {
                let Some(read) = self.finish(ctx, op) else { return };
                let effect = super::effect::of(write, &read.merged, read.viewed_at);
                let reply = OutcomeReply { effect, acks: read.quorum.tracker.into_acks() };
                return self.answer(&read.waiters, Outcome::LookedUp(reply));
            }
            Goal::Get(Want::State) => {
                let Some(read) = self.finish(ctx, op) else { return };
                let state = read.merged.for_backup();
                let View { presence, siblings, resolution } = view::of_state(&state, read.viewed_at);
                let (context, acks) = (Bytes::new(), read.quorum.tracker.into_acks());
                return self.answer(
                    &read.waiters,
                    Outcome::Got(GetReply { presence, siblings, context, resolution, acks }),
                );
            }
            Goal::Get(want) => want,
            Goal::Query { ref path } => {
                // Nothing else may be about to validate them, as after a restore from a backup.
                if has_unvalidated_operand(read) {
                    self.actions.push(Action::ProcessOperands(read.target.clone()));
                }
                let id = view_cache::query_id(&read.target, &read.live(), path);
                if let Some(answer) = id.and_then(|id| self.view_cache.get(&id)) {
                    ctx.counters.view_hits += 1;
                    return self.view_done(ctx, cluster_view, op, answer);
                }
                Want::Resolved
            }
            Goal::WriteBack => Want::Resolved,
        };
        let live = read.merged.live_at(read.viewed_at);
        let shown = view::view(&read.target, &live, want);
        let mut call = match shown {
            ViewStep::Ready(view) => return self.on_immediate_view(ctx, cluster_view, op, view),
            ViewStep::CallPlugin(call) => call,
        };
        if let Goal::Query { .. } = read.goal {
            read.awaits = Awaits::Join;
        }
        // A resolution that will be stored never comes from the cache (R3).
        if ctx.config.view_cache_bytes > 0 && !matches!(read.goal, Goal::WriteBack) {
            let id = view_cache::call_id(&read.target, &live, &call);
            if let Some(answer) = id.as_ref().and_then(|id| self.view_cache.get(id)) {
                ctx.counters.view_hits += 1;
                return self.view_done(ctx, cluster_view, op, answer);
            }
            read.call = id;
        }
        if let (PluginCall::Resolve { siblings, bases, .. }, 1..) =
            (&mut call, read.target.entry.settings.ancestors)
            && let KeyState::Causal(state) = live.as_ref()
        {
            *bases = three_way::bases(&read.target.entry.settings, state, siblings);
            ctx.counters.bases += bases.len() as u64;
            ctx.counters.bases_lost += bases.iter().filter(|base| base.is_lost()).count() as u64;
        }
        ctx.counters.views += 1;
        self.call_plugin(ctx, op, call);
    }

    fn call_plugin(&mut self, ctx: &mut StepContext, op: OpId, call: PluginCall) {
        let Some(read) = self.reads.get(&op) else { return };
        let Some(plugin) = read.target.entry.settings.policy.plugin() else { return };
        let ticket = self.tasks.ticket(ctx, Task(op));
        ctx.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call });
    }

    /// Handles the result of a read's plugin call.
    pub(crate) fn plugin_done(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        ticket: Ticket,
        answer: PluginAnswer,
    ) {
        let Some(Task(op)) = self.tasks.remove(ticket) else { return };
        if let Some(report) = answer.report() {
            count_report(ctx, report);
        }
        self.view_done(ctx, cluster_view, op, answer);
    }

    /// Continues with the plugin's result, which may be fresh, cached, logged or a timeout.
    pub(crate) fn view_done(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        answer: PluginAnswer,
    ) {
        let answer = within_limit(answer);
        let Some(read) = self.reads.get_mut(&op) else { return };
        debug_assert!(read.quorum.tracker.is_met(), "a plugin receives the state of R replicas");
        if let Some(id) = read.call.take() {
            self.view_cache.put(id, &answer, ctx.config.view_cache_bytes);
        }
        let has_failed = answer.is_transient_failure() || matches!(answer, PluginAnswer::Broke(_));
        if has_failed && read.awaits != Awaits::Log {
            plugin_failed(ctx, &read.target.entry, reason(answer.clone()));
        }
        match (&read.goal, read.awaits) {
            // A watch ends at an error that is not retryable, which a busy plugin must not cause.
            (Goal::Query { .. }, _) if read.is_for_watch() && answer.is_transient_failure() => {
                self.fail(ctx, op, Problem::Overloaded { retry_after_ms: QUERY_RETRY_MS })
            }
            _ if read.must_not_be_unresolved() && answer.is_transient_failure() => {
                self.fail(ctx, op, Problem::Overloaded { retry_after_ms: QUERY_RETRY_MS })
            }
            (Goal::Query { .. }, Awaits::View) => match result_of_query("path", answer) {
                Ok(result) => {
                    let resolution = view::of_query(&read.target.entry, &read.live());
                    self.reply_to_query(ctx, cluster_view, op, Presence::Found, result, resolution);
                }
                Err(problem) => self.fail(ctx, op, problem),
            },
            (Goal::Query { .. }, _) => match answer {
                PluginAnswer::Value(state) => self.query(ctx, op, state),
                other => self.fail(ctx, op, unresolved(other)),
            },
            (Goal::WriteBack, _) => {
                let Some(read) = self.finish(ctx, op) else { return };
                let (has_log, read) =
                    (read.target.entry.settings.conflict_log_ms.is_some(), read.into_pre_read_result());
                let waits = has_log && !mutant!(ctx, ResolvesBeforeLog);
                if !waits {
                    self.actions.push(Action::Resolved(read.clone(), answer.clone()));
                }
                if has_log {
                    self.actions.push(Action::Log(Box::new(Resolved {
                        read,
                        answer: Some(answer),
                        waiter: if waits { LogWaiter::WriteBack } else { LogWaiter::Nobody },
                    })));
                }
            }
            (Goal::PreRead { .. } | Goal::Outcome(_), _) => {}
            (Goal::Get(_), _) => {
                let view = view::with_plugin_result(&read.target.entry, &read.live(), answer.clone());
                let must_wait = view.must_await_log(&read.target.entry);
                if !must_wait || read.awaits == Awaits::Log {
                    return self.reply_to_get(ctx, cluster_view, op, view, Some(answer));
                }
                read.awaits = Awaits::Log;
                let waiter = LogWaiter::Get(op, log_level(read.quorum.tracker.needed()));
                let read = read.clone().into_pre_read_result();
                self.actions.push(Action::Log(Box::new(Resolved { read, answer: Some(answer), waiter })));
            }
        }
    }

    /// Continues with a view that needed no plugin call.
    fn on_immediate_view(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId, view: View) {
        let Some(read) = self.reads.get(&op) else { return };
        match &read.goal {
            Goal::Get(_) => self.reply_to_get(ctx, cluster_view, op, view, None),
            Goal::Query { .. } => {
                match view.siblings.into_iter().next().and_then(|sibling| sibling.content) {
                    Some(_) if has_no_valid_operand(&read.live()) => {
                        let problem = match view.resolution {
                            Resolution::Unresolved { cause, reason, .. } => {
                                Problem::Unresolved { cause, reason }
                            }
                            _ => Problem::plugin_failed("no operand of the key is valid"),
                        };
                        self.fail(ctx, op, problem);
                    }
                    Some(state) if view.presence == Presence::Found => self.query(ctx, op, state),
                    _ => self.reply_to_query(
                        ctx,
                        cluster_view,
                        op,
                        view.presence,
                        Bytes::new(),
                        view.resolution,
                    ),
                }
            }
            // There is no conflict left to resolve.
            Goal::WriteBack | Goal::PreRead { .. } | Goal::Outcome(_) => drop(self.finish(ctx, op)),
        }
    }

    /// Replies to a get. The context covers everything that the read saw, including versions that are not
    /// returned.
    fn reply_to_get(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        view: View,
        answer: Option<PluginAnswer>,
    ) {
        let Some(read) = self.finish(ctx, op) else { return };
        if read.is_for_watch() {
            let retry_at = answer
                .as_ref()
                .is_some_and(PluginAnswer::is_transient_failure)
                .then(|| read.viewed_at.after(WATCH_RETRY_MS));
            if let Some(at) = read.merged.next_expiry(read.viewed_at).into_iter().chain(retry_at).min() {
                self.actions.push(Action::Recheck(read.target.storage_key.clone(), at));
            }
        }
        if read.awaits != Awaits::Log && view.must_be_logged(&read.target.entry, &read.merged, read.viewed_at)
        {
            let read = read.clone().into_pre_read_result();
            self.actions.push(Action::Log(Box::new(Resolved { read, answer, waiter: LogWaiter::Nobody })));
        }
        debug_assert!(read.is_caught_up(), "a session never sees less than it saw before");
        if read.target.write_back_delay_ms().is_some() && view::distinct(ctx.now, &read.merged) > 1 {
            self.actions.push(Action::Conflict(read.target.clone(), read.merged.stamp()));
        }
        let shown = read.target.if_ancestors(|| view.shown());
        let View { presence, mut siblings, resolution } = view;
        self.operands_seen(cluster_view, &read, &mut siblings);
        if let (Some(shown), Resolution::Resolved { .. }, [SiblingView { content: Some(value), .. }]) =
            (shown, &resolution, &siblings[..])
        {
            self.actions.push(Action::Shown(shown, value.clone()));
        }
        let mut context = Context::of_state(&read.merged, read.viewed_at, shown);
        if siblings.is_empty() && !context.saw_no_value() {
            // The policy has let a delete win over stored values, so the client's next put creates the key.
            context.created = cluster_view.creation_after(&read.target, context.created, read.viewed_at);
        }
        let context = cluster_view.context_token(&read.target, &context);
        let acks = read.quorum.tracker.into_acks();
        self.answer(&read.waiters, Outcome::Got(GetReply { presence, siblings, context, resolution, acks }));
    }

    /// Gives each quarantined operand its own context token, so that it can be deleted alone. Schedules
    /// pending operands to be joined in the background.
    fn operands_seen(&mut self, cluster_view: &ClusterView, read: &Read, siblings: &mut [SiblingView]) {
        let KeyState::Lattice(fragments) = &read.merged else { return };
        let fragments = fragments.live_at(read.viewed_at);
        let quarantined = siblings.iter_mut().filter(|sibling| sibling.apart.is_some());
        for (sibling, fragment) in quarantined.zip(fragments.unjoined()) {
            sibling.context =
                cluster_view.context_token(&read.target, &Context::of(&fragment.claim, &read.merged));
        }
        if fragments.valid().count() > 1 || has_unvalidated_operand(read) {
            self.actions.push(Action::ProcessOperands(read.target.clone()));
        }
    }

    /// Calls the plugin to run the query on a joined state.
    fn query(&mut self, ctx: &mut StepContext, op: OpId, state: Bytes) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        let Goal::Query { path } = &read.goal else { return };
        read.awaits = Awaits::View;
        read.call = view_cache::query_id(&read.target, &read.live(), path);
        ctx.counters.views += 1;
        let call = PluginCall::Query { key: key_info(&read.target), state, path: path.clone() };
        self.call_plugin(ctx, op, call);
    }

    /// Replies to a query.
    fn reply_to_query(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        presence: Presence,
        result: Bytes,
        resolution: Resolution,
    ) {
        let Some(read) = self.finish(ctx, op) else { return };
        debug_assert!(read.is_caught_up(), "a session never sees less than it saw before");
        if let Some(at) = read.merged.next_expiry(read.viewed_at).filter(|_| read.is_for_watch()) {
            self.actions.push(Action::Recheck(read.target.storage_key.clone(), at));
        }
        let expires_at = match read.live().as_ref() {
            KeyState::Lattice(fragments) => Fragments::expiry_of(fragments.valid()),
            _ => None,
        };
        let (context, acks) = (
            cluster_view.context_token_for_state(&read.target, &read.merged, read.viewed_at),
            read.quorum.tracker.into_acks(),
        );
        let reply = QueryReply { presence, result, expires_at, context, resolution, acks };
        self.answer(&read.waiters, Outcome::Queried(reply));
    }
}

fn has_unvalidated_operand(read: &Read) -> bool {
    let epoch = read.target.entry.epoch;
    let waits =
        |fragment: &Fragment| fragment.validation_status.in_epoch(epoch) == EffectiveStatus::Unvalidated;
    matches!(read.live().as_ref(), KeyState::Lattice(fragments) if fragments.unjoined().any(waits))
}

fn has_no_valid_operand(state: &KeyState) -> bool {
    matches!(state, KeyState::Lattice(fragments) if fragments.valid().next().is_none())
}
