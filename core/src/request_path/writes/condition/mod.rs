//! Conditional writes, which take effect only if the key is unchanged since the client read it, or has no
//! value.
//!
//! ```text
//!   read R replicas ─▶ does the condition hold? ── no ─▶ `Changed`, with nothing done
//!                                │ yes
//!                                ▼
//!      active key: does it still hold, with newer writes? ── no ─▶ the same
//!                                │ yes
//!                                ▼
//!                            the write
//! ```
//!
//! With R + W > N, the check sees every write that was acknowledged before the request. Of two concurrent
//! writes at one coordinator, one is rejected, and a datacenter normally has one coordinator for a key (see
//! `coordinator::ranking`). At different coordinators both may succeed, because replicas do not agree beforehand.
//!
//! In an `lww` keyspace the later one then wins. Elsewhere they become siblings, so once W replicas hold a conditional
//! write, its coordinator reads R replicas again. With R + W > N, the later of two such reads sees the other write, and
//! at least one of the two replies counts more than one sibling.

use super::driver::Read;
use super::{AppliedWrite, Write};
use crate::base::id::Millis;
use crate::base::mutant::mutant;
use crate::model::quorum::Count;
use crate::model::request::{Basis, Problem};
use crate::model::version::{Context, KeyState, Lineage, Parent, Shown, Siblings};
use crate::request_path::admitted::PreReadResult;
use crate::request_path::attempt::Found;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;

#[cfg(test)]
mod condition_test;

/// The condition of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// The key has a value, and holds nothing that the write's context does not cover.
    Unchanged,
    /// The key has no value.
    Absent,
}

impl Condition {
    /// Returns the condition of a basis, if it has one.
    pub(super) fn of(basis: &Basis, context: Option<&Context>) -> Option<Condition> {
        match basis {
            // Garbage collection makes a deleted key look like one that was never written. The answer must not
            // depend on that, so all states without a value count as equal.
            Basis::Unchanged(_) if context.is_some_and(Context::saw_no_value) => Some(Condition::Absent),
            Basis::Unchanged(_) => Some(Condition::Unchanged),
            Basis::Absent => Some(Condition::Absent),
            // The lattice flow checks `UnlessRemoved`.
            Basis::Context(_) | Basis::UnlessRemoved(_) | Basis::Blind | Basis::Unsaid => None,
        }
    }

    /// Returns whether the condition holds for `state` at `now`.
    pub(super) fn holds(self, now: Millis, context: &Context, state: &KeyState) -> bool {
        match (self, state) {
            (Condition::Absent, state) => !state.is_live(now),
            (Condition::Unchanged, KeyState::Causal(siblings)) => {
                siblings.visible().all(|entry| siblings.is_seen_in(&context.seen, entry))
            }
            (Condition::Unchanged, KeyState::Lww(register)) => {
                register.winner.as_ref().is_none_or(|(dot, version)| {
                    let seen = context.stamp.unwrap_or_default();
                    version.stamp < seen || version.stamp == seen && context.seen.contains(*dot)
                })
            }
            // Lattices do not support conditions, and those of atomic keys are checked by their proposer.
            (Condition::Unchanged, KeyState::Lattice(_) | KeyState::Atomic(_)) => false,
        }
    }
}

impl Write {
    /// Returns the read that the write's condition needs, if it has one.
    pub(super) fn read_for_condition(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
    ) -> Result<Option<Read>, Problem> {
        if self.condition.is_none() {
            return Ok(None);
        }
        // The read times out just before the write would, so that the client gets the specific reason.
        let mut read = Read::of_quorum(self, Millis(self.deadline.0.saturating_sub(1)).max(ctx.now));
        if mutant!(ctx, ConditionOfOwnCopy) {
            read.need.count = Count::Exactly(1);
        }
        read.check_possible(cluster_view, self)?;
        Ok(Some(read))
    }

    /// Checks the condition against the result of the pre-read. Fails if fewer than R replicas replied.
    pub(super) fn check_condition(
        &mut self,
        cluster_view: &ClusterView,
        pre_read: &PreReadResult,
    ) -> Result<(), Problem> {
        let Some(condition) = self.condition else { return Ok(()) };
        pre_read.quorum.clone()?;
        let found = &pre_read.state;
        // A retry of a write that took effect has already met its condition.
        if !matches!(self.find_in(found), Found::New) {
            return Ok(());
        }
        let has_read = self.context.is_some();
        let context = self.context.get_or_insert_with(Context::default);
        // What the client saw was deleted, has expired, or has not arrived here yet.
        let is_gone = condition == Condition::Unchanged && !found.is_live(pre_read.viewed_at);
        if is_gone || !condition.holds(pre_read.viewed_at, context, found) {
            return Err(Problem::Changed {
                is_conclusive: false,
                context: cluster_view.context_token_for_state(&pre_read.target, found, pre_read.viewed_at),
            });
        }
        if condition == Condition::Absent {
            // The write supersedes the deletes that were found, besides those that its client saw.
            let shown = pre_read.target.if_ancestors(|| Shown::Nothing);
            let deletes = Context::of_state(found, pre_read.viewed_at, shown);
            // If the client has read the key, the new value descends from what it read.
            if !has_read {
                (context.parent, context.requests) = (deletes.parent, deletes.requests);
            } else if context.is_empty() {
                let of_deletes = deletes.parent.as_deref();
                context.parent =
                    shown.map(|shown| Box::new(Parent::following(of_deletes, Lineage::default(), shown)));
            } else if let (Some(parent), Some(of_deletes)) = (&mut context.parent, &deletes.parent) {
                parent.add_eras_of(of_deletes);
            }
            context.seen.join(&deletes.seen);
            context.stamp = context.stamp.max(deletes.stamp);
        }
        Ok(())
    }

    /// Checks the condition against the local state, which may have changed since the pre-read.
    pub(super) fn recheck_condition(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        state: &KeyState,
    ) -> Result<(), Problem> {
        let (Some(condition), Some(context)) = (self.condition, self.stored_context()) else { return Ok(()) };
        let wall = cluster_view.membership.wall_time(ctx.now);
        if condition.holds(wall, context, state) || mutant!(ctx, ConditionReadOnce) {
            return Ok(());
        }
        Err(Problem::Changed {
            is_conclusive: false,
            context: cluster_view.context_token_for_state(&self.target, state, wall),
        })
    }
}

impl AppliedWrite {
    /// Counts the versions that a read after the write has found beside it.
    pub(super) fn count_siblings(&mut self, found: &Siblings, now: Millis) {
        // Versions with equal bytes count separately: two clients that take a lock often write the same value.
        let concurrent = found.visible().filter(|entry @ (dot, version)| {
            *dot != self.issued.dot && !found.is_seen_in(&self.seen, entry) && !version.is_expired(now)
        });
        self.siblings = self.siblings.max(1 + concurrent.count() as u32);
    }
}
