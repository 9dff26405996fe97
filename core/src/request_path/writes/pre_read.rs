//! The kinds of write that first read their key from other replicas.
//!
//! - An operation with a context reads until the replicas together cover that context. An operation that
//!   refers to what its client saw, such as removing from a set, is therefore never applied to a state that
//!   lacks it. If the reachable replicas do not cover the context, it fails as `Stale`.
//! - A conditional write reads R primaries (see `condition`).
//! - A put that is merged at write reads if this node lacks what its client saw (see `merge`).
//! - An `lww` write reads while any timestamp in the cluster is far ahead, and takes a timestamp above what
//!   it finds. Otherwise it could be acknowledged and have no effect, and a briefly skewed clock could make a
//!   key unwritable.

use super::{Action, Change, Write, Writes};
use crate::base::id::{Millis, OpId};
use crate::base::mutant::mutant;
use crate::model::catalog::Policy;
use crate::model::quorum::{Count, Scope};
use crate::model::request::Problem;
use crate::model::version::{Context, DotSet, KeyState, Register};
use crate::request_path::admitted::{Admitted, PreReadResult};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::draft::{Destination, Issued};
use crate::runtime::step::StepContext;

impl Writes {
    /// Continues a write after validation, with a pre-read if it needs one.
    pub(super) fn pre_read_or_store(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(write) = self.writes.get(&op) else { return };
        match write.next_action(ctx, cluster_view, op) {
            Ok(action) => self.actions.push(action),
            Err(problem) => self.refuse(ctx, cluster_view, op, problem),
        }
    }

    /// Handles the result of a write's pre-read, or of the read that counts its siblings.
    pub(crate) fn on_pre_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        pre_read: PreReadResult,
    ) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        if write.has_dot() {
            return self.count_siblings(ctx, cluster_view, op, &pre_read);
        }
        let may_go_on = write.check_condition(cluster_view, &pre_read).and_then(|()| match &pre_read.state {
            KeyState::Lww(register) => {
                write.order_after(cluster_view.membership.wall_time(ctx.now), register)
            }
            // A put that cannot catch up is stored as a sibling.
            _ if write.merge.is_some() => Ok(()),
            _ => pre_read.caught_up.clone(),
        });
        if let Err(problem) = may_go_on {
            return self.refuse(ctx, cluster_view, op, problem);
        }
        // A primary already has this state, from the read's repair.
        if let (destination @ Destination::Hints(_), state @ KeyState::Lattice(_)) =
            (write.destination(ctx.config.node), pre_read.state)
        {
            self.actions.push(Action::Learn { target: pre_read.target, destination, state });
        }
        self.actions.push(write.store(ctx, op));
    }
}

impl Write {
    fn next_action(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        op: OpId,
    ) -> Result<Action, Problem> {
        let settings = &self.target.entry.settings;
        let read_first = |need, sloppy, deadline, seen| {
            let (target, required) = (self.target.clone(), cluster_view.requirement(&self.target, need));
            debug_assert!(
                sloppy || required.primaries.contains(&ctx.config.node),
                "only a primary reads strictly before a write"
            );
            let admitted = Admitted { origin: Origin::Owner, target, need, sloppy, deadline, required };
            Ok(Action::PreRead { write: op, admitted, at_least: Context { seen, ..Context::default() } })
        };
        let scope = if self.need.scope == Scope::Local { Scope::Local } else { Scope::Global };
        // The read times out just before the write would, so that the client gets the specific reason.
        let just_in_time = Millis(self.deadline.0.saturating_sub(1)).max(ctx.now);
        match (&self.change, &self.context) {
            (Change::Retry(_), _) => Ok(self.store(ctx, op)),
            (Change::Op { .. }, Some(context)) if !context.seen.is_empty() => {
                read_first(Count::Exactly(1).within(scope), self.sloppy, just_in_time, context.seen.clone())
            }
            _ if self.condition.is_some() => {
                let count = if !mutant!(ctx, ConditionOfOwnCopy) { settings.r } else { 1 };
                let need = Count::Share { count, n: settings.n }.within(Scope::Local);
                let required = cluster_view.requirement(&self.target, need);
                // A fallback replica does not know what the primaries hold.
                if !required.primaries.contains(&ctx.config.node) {
                    return Err(required.unmet(cluster_view.count_reachable(&required.primaries)));
                }
                required.check(cluster_view.reachable(&required.primaries))?;
                read_first(need, false, just_in_time, DotSet::new())
            }
            _ if settings.policy == Policy::Lww
                && !mutant!(ctx, BlindBelow)
                && cluster_view.membership.knows_stamp_ahead(cluster_view.membership.wall_time(ctx.now)) =>
            {
                // So many primaries overlap every quorum of W.
                let primaries = cluster_view.requirement(&self.target, Count::All.within(scope)).primaries;
                let copies = settings.n.max(primaries.len() as u32);
                let overlapping = copies + 1 - settings.w.min(copies);
                let needed = overlapping.min(cluster_view.count_reachable(&primaries)).max(1);
                // A slow replica must not block the write.
                read_first(
                    Count::Exactly(needed).within(scope),
                    self.sloppy,
                    ctx.now.after(self.deadline.since(ctx.now) / 3),
                    DotSet::new(),
                )
            }
            _ => Ok(self.store(ctx, op)),
        }
    }

    pub(super) fn store(&self, ctx: &StepContext, op: OpId) -> Action {
        let needs_state =
            self.target.entry.settings.policy != Policy::Lww || matches!(self.change, Change::Retry(_));
        Action::Store {
            write: op,
            target: self.target.clone(),
            destination: self.destination(ctx.config.node),
            needs_state,
        }
    }

    /// Continues an `lww` write as if its client had seen the version that was found.
    fn order_after(&mut self, wall: Millis, found: &Register) -> Result<(), Problem> {
        let Some((dot, version)) = &found.winner else { return Ok(()) };
        let stamp = version.stamp;
        if self.has_stored(version) {
            self.change = Change::Retry(Issued { dot: *dot, previous: 0, stamp });
        } else if self.retry_of_ms_ago().is_none() {
            let context = self.context.get_or_insert_with(Context::default);
            context.stamp = context.stamp.max(Some(stamp));
        } else if stamp.is_far_ahead(wall) {
            // Such a timestamp does not show whether its version came before or after the first attempt.
            return Err(self.first_attempt_unknown());
        }
        Ok(())
    }
}
