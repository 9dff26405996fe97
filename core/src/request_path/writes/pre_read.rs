//! The kinds of write that first read their key from other replicas.
//!
//! - An operation reads R primaries, or as many as it can reach, because this node may have missed writes. Removing an
//!   element that its copy lacks would be acknowledged and have no effect (see `operation_reads`).
//! - An operation with a context also reads until the replicas together cover that context. It is therefore never
//!   applied to a state that lacks what its client saw. If the reachable replicas do not cover the context, it fails
//!   as `Stale`.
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
        if write.shares_read() && !mutant!(ctx, OperationOnOwnCopy) {
            return self.await_shared_read(ctx, cluster_view, write.target.storage_key.clone(), op);
        }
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
        if self.on_shared_read(ctx, cluster_view, op, &pre_read) {
            return;
        }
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
        match may_go_on {
            Ok(()) => self.store_after_read(ctx, op, &pre_read),
            Err(problem) => self.refuse(ctx, cluster_view, op, problem),
        }
    }

    /// Continues a write whose pre-read has ended.
    pub(super) fn store_after_read(&mut self, ctx: &StepContext, op: OpId, pre_read: &PreReadResult) {
        let Some(write) = self.writes.get(&op) else { return };
        let destination = write.destination(ctx.config.node);
        // A read repairs only the copy of a primary, and only if enough replicas have replied.
        let is_repaired = destination == Destination::Object && pre_read.quorum.is_ok();
        if !is_repaired && matches!(pre_read.state, KeyState::Lattice(_)) && !pre_read.state.is_empty() {
            let (target, state) = (pre_read.target.clone(), pre_read.state.clone());
            self.actions.push(Action::Learn { target, destination, state });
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
        match (&self.change, &self.context) {
            (Change::Retry(_), _) => Ok(self.store(ctx, op)),
            (Change::Op { .. }, Some(context)) if !context.seen.is_empty() => {
                Ok(self.read_before_operation(ctx, cluster_view, op))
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
                // The read times out just before the write would, so that the client gets the specific reason.
                let deadline = Millis(self.deadline.0.saturating_sub(1)).max(ctx.now);
                let (origin, target) = (Origin::Owner, self.target.clone());
                let admitted = Admitted { origin, target, need, sloppy: false, deadline, required };
                Ok(Action::PreRead { write: op, admitted, at_least: Context::default() })
            }
            _ if settings.policy == Policy::Lww
                && !mutant!(ctx, BlindBelow)
                && cluster_view.membership.knows_stamp_ahead(cluster_view.membership.wall_time(ctx.now)) =>
            {
                // So many primaries overlap every quorum of W.
                let primaries =
                    cluster_view.requirement(&self.target, Count::All.within(self.read_scope())).primaries;
                let copies = settings.n.max(primaries.len() as u32);
                let overlapping = copies + 1 - settings.w.min(copies);
                let needed = overlapping.min(cluster_view.count_reachable(&primaries));
                Ok(self.try_to_read(ctx, cluster_view, op, needed, DotSet::new()))
            }
            _ => Ok(self.store(ctx, op)),
        }
    }

    /// Returns the read of R primaries in this datacenter, or of as many as can be reached.
    pub(super) fn read_before_operation(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        op: OpId,
    ) -> Action {
        let need = Count::of_reads(&self.target.entry.settings).within(Scope::Local);
        let required = cluster_view.requirement(&self.target, need);
        let needed = required.needed.min(cluster_view.count_reachable(&required.primaries));
        self.try_to_read(ctx, cluster_view, op, needed, self.seen())
    }

    /// Returns a read of `needed` replicas that covers `seen`. It ends early enough for the write to go on without a
    /// slow replica.
    fn try_to_read(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        needed: u32,
        seen: DotSet,
    ) -> Action {
        let need = Count::Exactly(needed.max(1)).within(self.read_scope());
        let (target, required) = (self.target.clone(), cluster_view.requirement(&self.target, need));
        debug_assert!(
            self.sloppy || required.primaries.contains(&ctx.config.node),
            "only a primary reads strictly before a write"
        );
        let deadline = ctx.now.after(self.deadline.since(ctx.now) / 3);
        let admitted =
            Admitted { origin: Origin::Owner, target, need, sloppy: self.sloppy, deadline, required };
        Action::PreRead { write: op, admitted, at_least: Context { seen, ..Context::default() } }
    }

    fn read_scope(&self) -> Scope {
        if self.need.scope == Scope::Local { Scope::Local } else { Scope::Global }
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
