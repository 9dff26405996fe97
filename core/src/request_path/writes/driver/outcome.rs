//! The three ways in which a write ends: W replicas hold it, nothing was stored, or its outcome is uncertain.
//!
//! All requests that wait for the write get the same outcome, and its dot is recorded for retries.

use super::{AppliedWrite, Pending, Running, State, Write, Writes};
use crate::base::id::OpId;
use crate::model::catalog::Policy;
use crate::model::recent::{Recent, RecentWrite, recent_id};
use crate::model::request::{Acks, Operation, Outcome, Problem, Request, UncertainCause, WriteReply};
use crate::model::version::context::SPANS_MAX;
use crate::model::version::{Context, squeezed};
use crate::protocol::event::{Effect, Notice};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::request_path::writes::{Action, Displaced, RETRY_AFTER_MS, ReplyDetails};
use crate::runtime::draft::Issued;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;

impl Writes {
    /// Rejects an attempt that has stored nothing. If an earlier attempt was stored, the outcome is uncertain
    /// instead, and the id stays known (R19).
    pub(crate) fn refuse(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        problem: Problem,
    ) {
        let Some(Running { write, state }) = self.remove(op) else { return };
        let State::Preparing(mut preparing) = state else {
            panic!("a write that has a dot is never refused")
        };
        preparing.wait_for(ctx, op, Pending::Key, None);
        if let Some(next) = self.shared.turns.leave(&write.target.storage_key, op) {
            self.pass_turn(ctx, cluster_view, next, preparing.has_called);
        }
        let problem = if write.was_proposed() {
            ctx.counters.uncertain += 1;
            Problem::unacknowledged(None, write.no_acks())
        } else {
            problem
        };
        // What a round has found may never be chosen.
        if let Some(issued) = write.earlier.filter(|_| write.checked.is_none()) {
            ctx.counters.uncertain += 1;
            write.remember(cluster_view, &mut self.recent, issued);
            let problem = Problem::unacknowledged(Some(issued.dot), write.no_acks());
            return write.end(ctx, op, Outcome::Failed(problem));
        }
        if let Some(attempt) = write.attempt {
            self.recent.forget(recent_id(attempt.id, &write.target.storage_key));
        }
        write.end(ctx, op, Outcome::Failed(problem));
    }

    fn remove(&mut self, op: OpId) -> Option<Running> {
        let running = self.writes.remove(&op)?;
        self.probes.remove(&op);
        let storage_key = &running.write.target.storage_key;
        if self.batches.get(storage_key).is_some_and(|batch| batch.is_at(op)) {
            self.actions.push(Action::Evaluate(storage_key.clone()));
        }
        Some(*running)
    }

    /// After a plan change, ends the writes without a dot for whose key this node has another role. Returns the
    /// clients' requests to route again, except those whose earlier attempt is stored here. A write that this node has
    /// proposed goes on as a retry.
    pub(crate) fn displace(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) -> Vec<Displaced> {
        let (own, mut ended, mut displaced) = (ctx.config.node, Vec::new(), Vec::new());
        for (op, running) in self.writes.iter_mut() {
            let write = &mut running.write;
            let former =
                std::mem::replace(&mut write.primaries, cluster_view.primaries(&write.target).clone());
            let stays_primary = former.contains(&own) && write.primaries.contains(&own);
            let stays_fallback = former == write.primaries && !cluster_view.holds(own, &write.target);
            let keeps_role = write.request.is_some() && (stays_primary || stays_fallback);
            if keeps_role || !matches!(running.state, State::Preparing(_)) {
                continue;
            }
            ended.push(*op);
            let was_proposed = write.was_proposed();
            let Some(mut request) = write.request.clone().filter(|_| write.earlier.is_none() || was_proposed)
            else {
                continue;
            };
            if was_proposed && !request.may_be_retry {
                request.retry_of_ms_ago.get_or_insert(0);
            }
            for origin in write.origins.drain(..).map(Origin::overtaken) {
                let origin = if was_proposed { origin.proposed() } else { origin };
                displaced.push(Displaced { origin, request: request.clone(), deadline: write.deadline });
            }
        }
        for op in ended {
            self.refuse(ctx, cluster_view, op, Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        }
        displaced
    }

    /// Ends a write that timed out or whose draft was lost.
    pub(crate) fn give_up(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let problem = match self.pending(op) {
            None => return self.leave_uncertain(ctx, cluster_view, op),
            Some(Pending::Operation) => Problem::plugin_timed_out(),
            Some(Pending::Probe) => {
                let running = self.writes.get(&op).expect("a probe ends with its write");
                self.probes[&op].unmet(cluster_view, &running.write)
            }
            Some(_) => Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS },
        };
        self.refuse(ctx, cluster_view, op, problem);
    }

    /// Ends a write that has a dot with an uncertain outcome.
    fn leave_uncertain(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(Running { write, state }) = self.remove(op) else { return };
        let (applied_write, acks) = match &state {
            State::Replicating { applied_write, replication } => {
                let acks = replication.and_then(|replication| self.leave_replication(ctx, replication, op));
                debug_assert_eq!(
                    acks.is_some(),
                    replication.is_some(),
                    "a replication lasts while a write waits for it"
                );
                (applied_write, acks.unwrap_or_else(|| write.no_acks()))
            }
            State::Preparing(_) => unreachable!("a write without a dot is refused"),
        };
        ctx.counters.uncertain += 1;
        write.remember(cluster_view, &mut self.recent, applied_write.issued);
        let problem = Problem::Uncertain {
            cause: UncertainCause::Unacknowledged,
            dot: Some(applied_write.issued.dot),
            context: write.context_token(cluster_view, applied_write),
            acks,
        };
        write.end(ctx, op, Outcome::Failed(problem));
    }

    /// Replies to a write that has met its quorum.
    pub(crate) fn quorum_met(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        acks: Acks,
    ) {
        let Some(Running { mut write, state: State::Replicating { applied_write, .. } }) = self.remove(op)
        else {
            unreachable!("a write is acknowledged only while it is replicated");
        };
        write.remember(cluster_view, &mut self.recent, applied_write.issued);
        if write.origins.contains(&Origin::Owner) {
            ctx.counters.write_backs += 1;
            let (keyspace, key) = (write.target.entry.name.clone(), write.target.key.clone());
            ctx.effects.push(Effect::Notice(Notice::WroteBack { keyspace, key }));
        }
        let ReplyDetails { unvalidated, missed_read_quorum, answer, merge } =
            std::mem::take(&mut write.details);
        let reply = WriteReply {
            dot: applied_write.issued.dot,
            context: write.context_token(cluster_view, &applied_write),
            acks,
            siblings: applied_write.siblings,
            unvalidated,
            durability: write.target.entry.settings.durability,
            merge,
            answer,
            missed_read_quorum,
        };
        write.end(ctx, op, Outcome::Wrote(reply));
    }
}

impl Write {
    /// Records the write's dot, so that a retry is recognized.
    fn remember(&self, cluster_view: &ClusterView, recent: &mut Recent, issued: Issued) {
        if let Some(attempt) = self.attempt {
            let Issued { dot, previous, stamp } = issued;
            let write = RecentWrite::Issued { dot, previous, stamp, fingerprint: attempt.identity };
            recent.set(
                recent_id(attempt.id, &self.target.storage_key),
                write,
                cluster_view.membership.running_ms(),
            );
        }
    }

    /// Returns the context token that covers the write and what its client saw.
    fn context_token(&self, cluster_view: &ClusterView, applied_write: &AppliedWrite) -> Bytes {
        let is_register = self.target.entry.settings.policy == Policy::Lww;
        let seen = squeezed(&applied_write.seen, [applied_write.issued.dot].into_iter(), SPANS_MAX);
        let stamp = is_register.then_some(applied_write.issued.stamp);
        let saw_deleted = matches!(self.request, Some(Request { operation: Operation::Delete { .. }, .. }));
        let (parent, requires) = (applied_write.parent.clone(), applied_write.requires);
        let (marks, requests) = (applied_write.marks.clone(), applied_write.requests.clone());
        let context = Context {
            seen,
            stamp,
            created: applied_write.created,
            parent,
            requests,
            marks,
            saw_deleted,
            requires,
            shown_early: applied_write.shown_early.clone(),
            saves: applied_write.saves.clone(),
            ..Context::default()
        };
        cluster_view.context_token(&self.target, &context)
    }

    /// Clears the write's timer and replies to all of its origins.
    fn end(&self, ctx: &mut StepContext, op: OpId, outcome: Outcome) {
        ctx.clear_timer(self.deadline, Timer::Write(op));
        for (origin, outcome) in self.origins.iter().zip(std::iter::repeat_n(outcome, self.origins.len())) {
            origin.answer(ctx, outcome);
        }
    }
}
