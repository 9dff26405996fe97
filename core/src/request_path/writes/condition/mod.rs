//! The checks of checked writes: the key is unchanged since the client read it, has no value, or has no edit that
//! overlaps the write's own.
//!
//! A round of Paxos makes them on the state of a majority (see `driver::checked`). Until the cluster's upgrade is
//! finalized, a read of R replicas stands in for that, and two writes at different coordinators can both succeed.

use super::Write;
use super::driver::Read;
use crate::base::id::Millis;
use crate::model::request::{Basis, Problem};
use crate::model::version::{Context, KeyState, Lineage, Parent, Shown};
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
                siblings.inputs().all(|entry| siblings.is_seen_in(&context.seen, entry))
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
    /// Returns the read that the write's condition needs, if it has one and no round.
    pub(super) fn read_for_condition(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
    ) -> Result<Option<Read>, Problem> {
        if self.condition.is_none() || self.checked.is_some() {
            return Ok(None);
        }
        // The read times out just before the write would, so that the client gets the specific reason.
        let read = Read::of_quorum(self, Millis(self.deadline.0.saturating_sub(1)).max(ctx.now));
        read.check_possible(cluster_view, self)?;
        Ok(Some(read))
    }

    /// Checks the condition against the result of the read that stands in for a round.
    pub(super) fn check_read(
        &mut self,
        cluster_view: &ClusterView,
        read: &PreReadResult,
    ) -> Result<(), Problem> {
        if self.condition.is_none() || self.checked.is_some() {
            return Ok(());
        }
        read.quorum.clone()?;
        // A retry of a write that took effect has already met its condition.
        if !matches!(self.find_in(&read.state), Found::New) {
            return Ok(());
        }
        self.check(cluster_view, &read.state, read.viewed_at)
    }

    /// Returns whether the write's check fails on a state, as far as that shows without a merge.
    pub(super) fn fails_on(&self, state: &KeyState, now: Millis) -> bool {
        let blind = Context::default();
        let context = self.context.as_ref().unwrap_or(&blind);
        // What the client saw was deleted, has expired, or has not arrived here yet.
        let is_gone = || !context.saw_no_value() && !state.is_live(now);
        match self.condition {
            Some(Condition::Absent) => state.is_live(now),
            Some(Condition::Unchanged) => is_gone() || !Condition::Unchanged.holds(now, context, state),
            None => self.merge_options().refuse_overlap && is_gone(),
        }
    }

    /// Checks the write against the state of enough replicas.
    pub(super) fn check(
        &mut self,
        cluster_view: &ClusterView,
        found: &KeyState,
        now: Millis,
    ) -> Result<(), Problem> {
        if self.fails_on(found, now) {
            return Err(self.changed(cluster_view, found, now));
        }
        if self.condition == Some(Condition::Absent) {
            let has_read = self.context.is_some();
            let context = self.context.get_or_insert_with(Context::default);
            // The write supersedes the deletes that were found, besides those that its client saw.
            let shown = self.target.if_ancestors(|| Shown::Nothing);
            let deletes = Context::of_state(found, now, shown);
            // If the client has read the key, the new value descends from what it read.
            if !has_read {
                (context.parent, context.requests) = (deletes.parent, deletes.requests);
            } else if context.is_empty() {
                context.parent = shown.map(|shown| Box::new(Parent { lineage: Lineage::default(), shown }));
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
        if condition.holds(wall, context, state) {
            Ok(())
        } else {
            Err(self.changed(cluster_view, state, wall))
        }
    }

    /// Refuses a checked write that could not be merged with a version that its client has not seen. As a sibling, it
    /// would be merged later, and could then undo that version.
    pub(super) fn check_leaves_no_sibling(
        &self,
        cluster_view: &ClusterView,
        state: &KeyState,
        now: Millis,
    ) -> Result<(), Problem> {
        let (KeyState::Causal(siblings), Some(_), None) = (state, &self.checked, self.condition) else {
            return Ok(());
        };
        let seen = self.seen();
        if siblings.visible().all(|entry| entry.1.is_expired(now) || siblings.is_seen_in(&seen, entry)) {
            return Ok(());
        }
        Err(self.changed(cluster_view, state, now))
    }

    /// Returns the error for a write that `state` rules out. An earlier attempt may be stored on an unreachable node.
    pub(super) fn changed(&self, cluster_view: &ClusterView, state: &KeyState, now: Millis) -> Problem {
        let context = cluster_view.context_token_for_state(&self.target, state, now);
        Problem::Changed { is_conclusive: false, context }
    }
}
