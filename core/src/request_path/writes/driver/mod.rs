//! Performs the steps that a write's flow asks for, and tells the flow their results.
//!
//! The driver alone holds the writes, sets their timers, and starts their reads and plugin calls.
//!
//! A flow therefore cannot set a timer or continue another write. The plugin calls of an operation go through the
//! replica, which orders them with the merges of the key.

mod begin;
#[cfg(test)]
mod begin_test;
mod checked;
mod commit;
mod outcome;
mod probes;
mod reads;
mod turns;

pub(super) use begin::at_majority;
pub(super) use checked::{Batch, Checked};
pub(super) use probes::Probe;
pub(super) use reads::{Read, SharedReads};
pub(super) use turns::Turns;

use super::flows::{Flow, FlowContext, Input, Step};
use super::{Action, AppliedWrite, Write, Writes};
use crate::base::id::{Millis, OpId, Ticket};
use crate::cluster::conflict::EntryId;
use crate::model::plugin::PluginAnswer;
use crate::protocol::event::Effect;
use crate::request_path::admitted::log_level;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::Issued;
use crate::runtime::step::{Component, StepContext, Timer};

/// A write in progress.
pub(super) struct Running {
    pub(super) write: Write,
    pub(super) state: State,
}

pub(super) enum State {
    /// The write has no dot yet, so it can be refused.
    Preparing(Preparing),
    /// It waits for its quorum. `replication` is set once the state has been sent.
    Replicating { applied_write: AppliedWrite, replication: Option<OpId> },
}

impl State {
    /// Returns the write's dot, once it has one.
    fn issued(&self) -> Option<Issued> {
        match self {
            State::Preparing(_) => None,
            State::Replicating { applied_write, .. } => Some(applied_write.issued),
        }
    }
}

pub(super) struct Preparing {
    flow: Flow,
    pending: Pending,
    /// When the pending step times out, if it has a timeout of its own.
    until: Option<Millis>,
    /// Whether the flow has made a plugin call.
    has_called: bool,
}

/// The step whose result a write waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pending {
    /// A read of its key, or the key's draft.
    Key,
    Validation(Ticket),
    Call(Ticket),
    Log,
    /// Answers from enough nodes to store it.
    Probe,
    /// Its turn. Earlier puts of the key had finished this many merges when it arrived.
    Turn {
        finished: u64,
    },
    /// The plugin calls that the replica makes for an operation.
    Operation,
    /// Its key's round, to apply it or to confirm the result.
    Round,
    /// Its round's state, which it gets in the next call of [`Writes::evaluate`].
    Evaluation,
}

/// The write that a pending plugin call belongs to.
pub(super) struct Task(OpId);

impl crate::runtime::step::Task for Task {
    const COMPONENT: Component = Component::Writes;
}

impl Running {
    fn preparing(&mut self) -> Option<(&mut Write, &mut Preparing)> {
        let State::Preparing(preparing) = &mut self.state else { return None };
        Some((&mut self.write, preparing))
    }
}

impl Preparing {
    fn wait_for(&mut self, ctx: &mut StepContext, op: OpId, pending: Pending, until: Option<Millis>) {
        self.pending = pending;
        if let Some(former) = std::mem::replace(&mut self.until, until) {
            ctx.clear_timer(former, Timer::WriteStep(op));
        }
        if let Some(until) = until {
            ctx.set_timer(until, Timer::WriteStep(op));
        }
    }
}

impl Writes {
    fn pending(&self, op: OpId) -> Option<Pending> {
        let State::Preparing(preparing) = &self.writes.get(&op)?.state else { return None };
        Some(preparing.pending)
    }

    /// Passes an input to a write's flow, and performs its next step. The write may have timed out meanwhile.
    fn advance(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId, input: Input) {
        let Some((write, preparing)) = self.writes.get_mut(&op).and_then(|it| it.preparing()) else { return };
        match preparing
            .flow
            .step(&mut FlowContext { ctx, cluster_view, shared: &mut self.shared, op, write }, input)
        {
            Ok(step) => self.perform(ctx, cluster_view, op, step),
            Err(problem) => self.flow_failed(ctx, cluster_view, op, problem),
        }
    }

    fn perform(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId, step: Step) {
        let running = self.writes.get_mut(&op).and_then(|it| it.preparing());
        let (write, preparing) = running.expect("only a write without a dot takes steps");
        let mut call_plugin = |ctx: &mut StepContext, call| {
            let plugin = write.target.entry.settings.policy.plugin().expect("the flow's policy has a plugin");
            let ticket = self.tasks.ticket(ctx, Task(op));
            ctx.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call });
            ticket
        };
        let (pending, until) = match step {
            Step::Validate(call, until) => (Pending::Validation(call_plugin(ctx, *call)), Some(until)),
            Step::Call(call, until) => {
                preparing.has_called = true;
                (Pending::Call(call_plugin(ctx, *call)), until)
            }
            Step::Read(read) => {
                self.actions.push(read.into_action(cluster_view, op, write));
                (Pending::Key, None)
            }
            Step::ShareRead => {
                if self.shared_reads.enter(&write.target.storage_key, op) {
                    self.actions.push(Read::of_reachable(ctx, cluster_view, write).into_action(
                        cluster_view,
                        op,
                        write,
                    ));
                }
                (Pending::Key, None)
            }
            Step::Probe(probe, state) => {
                if let Some(state) = state {
                    let (target, destination) = (write.target.clone(), write.destination(ctx.config.node));
                    self.actions.push(Action::Learn { target, destination, state: *state });
                }
                self.probes.insert(op, probe);
                return self.send_probes(ctx, cluster_view, op);
            }
            Step::Log(entry, until) => {
                let level = log_level(write.needed);
                let retention_ms =
                    write.target.entry.settings.conflict_log_ms.expect("the keyspace has a log");
                self.actions.push(Action::Log {
                    write: op,
                    keyspace: write.target.entry.name.clone(),
                    level,
                    ttl_ms: entry.ttl_ms(retention_ms, cluster_view.membership.wall_time(ctx.now)),
                    entry,
                });
                (Pending::Log, Some(until))
            }
            Step::AwaitTurn(until) => (
                Pending::Turn { finished: self.shared.turns.finished(&write.target.storage_key) },
                Some(until),
            ),
            Step::Load if write.checked.is_some() => {
                let (target, deadline) = (write.target.clone(), write.deadline);
                if self.batches.get(&target.storage_key).is_some_and(|batch| batch.is_at(op)) {
                    self.actions.push(Action::Evaluate(target.storage_key));
                    (Pending::Evaluation, None)
                } else {
                    let entry = write.request.as_ref().and_then(|it| it.entry).unwrap_or(ctx.config.node);
                    self.actions.push(Action::Propose { write: op, target, deadline, entry });
                    (Pending::Round, None)
                }
            }
            Step::Load | Step::LoadWith(_) | Step::LoadEmpty => {
                let (target, destination) = (write.target.clone(), write.destination(ctx.config.node));
                let needs_state = !matches!(step, Step::LoadEmpty);
                if let Step::LoadWith(state) = step {
                    let (target, destination) = (target.clone(), destination.clone());
                    self.actions.push(Action::Learn { target, destination, state: *state });
                }
                self.actions.push(Action::Store { write: op, target, destination, needs_state });
                (Pending::Key, None)
            }
            Step::Commit | Step::Resend(_) => unreachable!("a flow ends only while it has its key's draft"),
        };
        preparing.wait_for(ctx, op, pending, until);
    }

    /// Handles the result of a write's plugin call, unless that has timed out.
    pub(crate) fn plugin_done(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        ticket: Ticket,
        answer: PluginAnswer,
    ) {
        let Some(Task(op)) = self.tasks.remove(ticket) else { return };
        if self.pending(op) == Some(Pending::Validation(ticket)) {
            self.advance(ctx, cluster_view, op, Input::Validated(answer));
        } else if self.pending(op) == Some(Pending::Call(ticket)) {
            self.advance(ctx, cluster_view, op, Input::Answered(answer));
        }
    }

    /// Continues once an entry is in the conflict log under this id, or could not be written.
    pub(crate) fn on_logged(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        id: Option<EntryId>,
    ) {
        if self.pending(op) == Some(Pending::Log) {
            self.advance(ctx, cluster_view, op, Input::Logged(id));
        }
    }

    pub(crate) fn step_timed_out(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some((write, preparing)) = self.writes.get_mut(&op).and_then(|it| it.preparing()) else { return };
        let no_answer = || PluginAnswer::Failed("no answer in time".into());
        let input = match preparing.pending {
            Pending::Validation(_) => Input::Validated(no_answer()),
            Pending::Call(_) => Input::Answered(no_answer()),
            Pending::Log => Input::Logged(None),
            Pending::Turn { finished } => Input::TurnMissed {
                is_busy: self.shared.turns.finished(&write.target.storage_key) > finished,
            },
            // The write has got its turn (see `pass_turn`).
            Pending::Key => return self.perform(ctx, cluster_view, op, Step::Load),
            Pending::Probe => return self.send_probes(ctx, cluster_view, op),
            Pending::Operation | Pending::Round | Pending::Evaluation => {
                unreachable!("this step has no timeout")
            }
        };
        self.advance(ctx, cluster_view, op, input);
    }
}
