//! The three ways in which a write ends: W replicas hold it, nothing was stored, or its outcome is uncertain.
//!
//! All requests that wait for the write get the same outcome, and its dot is recorded for retries.

use super::change::Change;
use super::{AppliedWrite, Awaits, Displaced, RETRY_AFTER_MS, Write, Writes};
use crate::base::id::OpId;
use crate::model::catalog::Policy;
use crate::model::recent::{Recent, RecentWrite, recent_id};
use crate::model::request::{Acks, Operation, Outcome, Problem, Request, UncertainCause, WriteReply};
use crate::model::version::context::SPANS_MAX;
use crate::model::version::{Context, squeezed};
use crate::protocol::event::{Effect, Notice};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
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
        self.leave_merge_queue(ctx, op);
        let Some(write) = self.remove(op) else { return };
        assert!(!write.has_dot(), "a write that has a dot is never refused");
        if let Change::Retry(issued) = write.change {
            ctx.counters.uncertain += 1;
            write.remember(cluster_view, &mut self.recent, issued);
            let problem = Problem::unacknowledged(Some(issued.dot), write.no_acks());
            return write.end(ctx, cluster_view, op, Outcome::Failed(problem));
        }
        if let Some(request_id) = write.request_id {
            self.recent.forget(recent_id(request_id, &write.target.storage_key));
        }
        write.end(ctx, cluster_view, op, Outcome::Failed(problem));
    }

    /// Ends a write without a dot after a plan change. Returns the requests to route again, unless it is a
    /// retry or an internal write.
    pub(super) fn hand_back(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
    ) -> Vec<Displaced> {
        let mut displaced = Vec::new();
        if let Some(write) =
            self.writes.get_mut(&op).filter(|write| !matches!(write.change, Change::Retry(_)))
            && let Some(request) = &write.request
        {
            let (origins, deadline) = (write.origins.drain(..).map(Origin::overtaken), write.deadline);
            displaced.extend(origins.map(|origin| Displaced { origin, request: request.clone(), deadline }));
        }
        self.refuse(ctx, cluster_view, op, Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        displaced
    }

    /// Ends a write that timed out or whose draft was lost.
    pub(crate) fn give_up(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(write) = self.writes.get(&op) else { return };
        let problem = match write.awaits {
            Awaits::Replicas { .. } | Awaits::SiblingCount { .. } => {
                return self.leave_uncertain(ctx, cluster_view, op);
            }
            Awaits::Plugin => Problem::plugin_timed_out(),
            Awaits::Validation(_) | Awaits::Merge(_) | Awaits::Key => {
                Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS }
            }
        };
        self.refuse(ctx, cluster_view, op, problem);
    }

    /// Ends a write that has a dot with an uncertain outcome.
    fn leave_uncertain(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(write) = self.remove(op) else { return };
        let (applied_write, acks) = match &write.awaits {
            Awaits::Replicas { applied_write, replication } => {
                let acks = replication.and_then(|replication| self.leave_replication(ctx, replication, op));
                debug_assert_eq!(
                    acks.is_some(),
                    replication.is_some(),
                    "a replication lasts while a write waits for it"
                );
                (applied_write, acks.unwrap_or_else(|| write.no_acks()))
            }
            Awaits::SiblingCount { applied_write, acks } => (applied_write, acks.clone()),
            Awaits::Validation(_) | Awaits::Merge(_) | Awaits::Key | Awaits::Plugin => return,
        };
        ctx.counters.uncertain += 1;
        write.remember(cluster_view, &mut self.recent, applied_write.issued);
        let problem = Problem::Uncertain {
            cause: UncertainCause::Unacknowledged,
            dot: Some(applied_write.issued.dot),
            context: write.context_token(cluster_view, applied_write),
            acks,
        };
        write.end(ctx, cluster_view, op, Outcome::Failed(problem));
    }

    /// Replies to a write that W replicas hold and whose siblings have been counted.
    pub(super) fn succeed(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(mut write) = self.remove(op) else { return };
        let Awaits::SiblingCount { applied_write, acks } = std::mem::replace(&mut write.awaits, Awaits::Key)
        else {
            unreachable!("a write succeeds only after its quorum is met");
        };
        write.remember(cluster_view, &mut self.recent, applied_write.issued);
        if write.origins.contains(&Origin::Owner) {
            ctx.counters.write_backs += 1;
            let (keyspace, key) = (write.target.entry.name.clone(), write.target.key.clone());
            ctx.effects.push(Effect::Notice(Notice::WroteBack { keyspace, key }));
        }
        let reply = WriteReply {
            dot: applied_write.issued.dot,
            context: write.context_token(cluster_view, &applied_write),
            acks,
            siblings: applied_write.siblings,
            unvalidated: write.unvalidated.take(),
            durability: write.target.entry.settings.durability,
            merge: write.merge.as_mut().and_then(|merge| merge.result.take()).map(Box::new),
            answer: write.answer.take(),
            missed_read_quorum: false,
        };
        write.end(ctx, cluster_view, op, Outcome::Wrote(reply));
    }
}

impl Write {
    /// Returns the error for a retry when it is unknown whether the first attempt took effect.
    pub(super) fn first_attempt_unknown(&self) -> Problem {
        Problem::forgotten(self.no_acks())
    }

    fn no_acks(&self) -> Acks {
        Acks { needed: self.needed, ..Acks::default() }
    }

    /// Records the write's dot, so that a retry is recognized.
    fn remember(&self, cluster_view: &ClusterView, recent: &mut Recent, issued: Issued) {
        if let Some(request_id) = self.request_id {
            let Issued { dot, previous, stamp } = issued;
            let write = RecentWrite::Issued { dot, previous, stamp, fingerprint: self.fingerprint };
            recent.set(
                recent_id(request_id, &self.target.storage_key),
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
        let (parent, requires) =
            (applied_write.parent.clone(), self.merge.as_ref().and_then(|merge| merge.requires));
        let context = Context { seen, stamp, parent, saw_deleted, requires, ..Context::default() };
        cluster_view.context_token(&self.target, &context)
    }

    /// Clears the write's timers and replies to all of its origins.
    fn end(&self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId, outcome: Outcome) {
        ctx.clear_timer(self.deadline, Timer::Write(op));
        match self.awaits {
            Awaits::Validation(until) => ctx.clear_timer(until, Timer::Validate(op)),
            Awaits::Merge(until) => ctx.clear_timer(until, Timer::Merge(op)),
            _ => {}
        }
        for (origin, outcome) in self.origins.iter().zip(std::iter::repeat_n(outcome, self.origins.len())) {
            origin.answer(ctx, cluster_view, outcome);
        }
    }
}
