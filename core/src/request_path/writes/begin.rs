//! Starts a write: recognizes retries, and has the keyspace's plugin validate the value.
//!
//! A put whose value the plugin does not validate in time is stored as *unvalidated*, unless its keyspace is
//! configured to reject it (R7).

use super::change::{check_base, context_of, of_operation, time_to_live};
use super::{Awaits, Change, Condition, Merge, RETRY_AFTER_MS, Task, Write, Writes};
use crate::base::id::{ActorId, OpId, Ticket};
use crate::base::mutant::mutant;
use crate::model::catalog::OnUnvalidated;
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::quorum::{Count, Scope};
use crate::model::recent::{RecentWrite, recent_id};
use crate::model::request::{Basis, Operation, Problem, Request};
use crate::model::target::Target;
use crate::model::version::{Context, DotSet, Siblings};
use crate::protocol::event::Effect;
use crate::request_path::admitted::Admitted;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::draft::Issued;
use crate::runtime::plugin_calls::{key_info, plugin_failed, reason};
use crate::runtime::step::{StepContext, Timer};

/// The longest that a put waits for validation.
const VALIDATION_MS_MAX: u64 = 1_000;

impl Write {
    fn new(
        ctx: &StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        context: Option<Context>,
        change: Change,
    ) -> Write {
        let Admitted { origin, target, need, sloppy, deadline, required } = admitted;
        debug_assert!(!matches!(origin, Origin::Scan { .. }), "a scan writes nothing");
        debug_assert!(
            sloppy || required.primaries.contains(&ctx.config.node),
            "only a primary coordinates a strict write"
        );
        Write {
            origins: vec![origin],
            primaries: cluster_view.primaries(&target).clone(),
            target,
            need,
            needed: required.needed,
            sloppy,
            request_id: None,
            fingerprint: change.fingerprint(),
            request: None,
            context,
            condition: None,
            change,
            merge: None,
            inputs: None,
            deadline,
            until_ms: cluster_view.membership.running_ms_at(ctx.now, deadline),
            unvalidated: None,
            answer: None,
            awaits: Awaits::Key,
        }
    }
}

/// Fails if this node's clock is skewed.
pub(super) fn check_clock(ctx: &mut StepContext, cluster_view: &ClusterView) -> Result<(), Problem> {
    let Err(ahead_ms) = cluster_view.membership.may_order(ctx.now) else { return Ok(()) };
    ctx.counters.clock_refused += 1;
    Err(Problem::ClockSkew { node: ctx.config.own_name(), ahead_ms })
}

/// Builds an internal request for a key that needs a majority of the primaries. A write-back counts only its
/// own datacenter, so that each side of a network partition keeps resolving conflicts.
pub(super) fn at_majority(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    origin: Origin,
    target: Target,
) -> Admitted {
    let need = Count::Majority.within(if origin == Origin::Owner { Scope::Local } else { Scope::Global });
    let (required, deadline) =
        (cluster_view.requirement(&target, need), ctx.now.after(ctx.config.timeout_ms));
    Admitted { origin, target, need, sloppy: false, deadline, required }
}

impl Writes {
    /// Starts a client's write.
    pub(crate) fn begin(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        request: Request,
    ) {
        let origin = admitted.origin;
        if let Err(problem) = self.try_begin(ctx, cluster_view, admitted, request) {
            origin.refuse(ctx, cluster_view, problem);
        }
    }

    fn try_begin(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        request: Request,
    ) -> Result<(), Problem> {
        let (basis, request_id, change) = match request.operation.clone() {
            Operation::Put { value, content_type, basis, request_id, ttl_ms, base, .. } => {
                let expires_at = time_to_live(cluster_view, &admitted.target, ttl_ms)?
                    .map(|ttl_ms| cluster_view.membership.wall_time(ctx.now).after(ttl_ms));
                (basis, request_id, Change::Put { value, content_type, receipt: None, expires_at, base })
            }
            Operation::Delete { basis, request_id } => (basis, request_id, Change::Delete { receipt: None }),
            Operation::Apply { op, context, request_id, options } => {
                let change = of_operation(cluster_view, &admitted.target, op, options)?;
                (context.map_or(Basis::Unsaid, Basis::Context), request_id, change)
            }
            Operation::Get { .. }
            | Operation::Query { .. }
            | Operation::Scan(_)
            | Operation::Watch(_)
            | Operation::Changes(_)
            | Operation::FeedRead { .. }
            | Operation::Inspect
            | Operation::Import { .. }
            | Operation::GetOutcome(_) => return Ok(()),
        };
        let context =
            context_of(cluster_view, &admitted.target, &basis, &change, request.operation.is_patch())?;
        check_base(context.as_ref(), &change)?;
        ctx.counters.writes += 1;
        let mut write = Write {
            request_id: Some(request_id),
            request: Some(request),
            condition: Condition::of(&basis, context.as_ref()),
            ..Write::new(ctx, cluster_view, admitted, context, change)
        };
        write.merge = Merge::of(ctx, cluster_view, &write);
        let earlier = self.recent.get(recent_id(request_id, &write.target.storage_key));
        match earlier.filter(|_| !mutant!(ctx, RetryGetsNewDot)) {
            Some(earlier) if earlier.fingerprint() != write.fingerprint => {
                return Err(Problem::RequestIdReused);
            }
            Some(RecentWrite::Writing { op, .. }) => {
                if let Some(first) = self.writes.get_mut(&op) {
                    first.origins.append(&mut write.origins);
                    return Ok(());
                }
            }
            Some(RecentWrite::Issued { dot, previous, stamp, .. }) => {
                write.change = Change::Retry(Issued { dot, previous, stamp });
            }
            None => self.may_begin(ctx, cluster_view, &write)?,
        }
        self.register(ctx, cluster_view, write);
        Ok(())
    }

    /// Checks that a new write can start: a value needs disk space, the clock must not be skewed if the write
    /// depends on it, and its id must fit in `recent`.
    fn may_begin(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        write: &Write,
    ) -> Result<(), Problem> {
        if !matches!(write.change, Change::Delete { .. }) {
            cluster_view.check_disk_space(&write.target, write.need, write.sloppy)?;
        }
        if write.change.needs_clock(&write.target.entry.settings.policy) {
            check_clock(ctx, cluster_view)?;
        }
        if !self.recent.ensure_capacity(cluster_view.membership.running_ms()) {
            ctx.counters.shed += 1;
            return Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        }
        Ok(())
    }

    /// Starts a checkpoint for the GC coordinator: stores a lattice's value again, under a dot that stands
    /// for the writes of these dead actors (R14).
    pub(crate) fn checkpoint(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        target: Target,
        actors: Vec<ActorId>,
        did: DotSet,
    ) {
        self.begin_internal(
            ctx,
            cluster_view,
            Origin::Collection,
            target,
            (Context::default(), None),
            Change::Checkpoint { actors, did },
        );
    }

    /// Starts a write-back (R3) or checkpoint (R14), which is an ordinary write at a majority.
    pub(super) fn begin_internal(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        target: Target,
        (context, inputs): (Context, Option<Box<Siblings>>),
        change: Change,
    ) {
        if !cluster_view.primaries(&target).contains(&ctx.config.node) {
            // The membership changed during the plugin call.
            return;
        }
        let write = Write::new(
            ctx,
            cluster_view,
            at_majority(ctx, cluster_view, origin, target),
            Some(context),
            change,
        );
        self.register(ctx, cluster_view, Write { inputs, ..write });
    }

    /// Registers a write, and has the plugin validate a client's value if the keyspace has one.
    fn register(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, mut write: Write) {
        let op = ctx.op();
        if let Some(request_id) = write.request_id {
            let recent = RecentWrite::Writing { op, fingerprint: write.fingerprint };
            self.recent.set(
                recent_id(request_id, &write.target.storage_key),
                recent,
                cluster_view.membership.running_ms(),
            );
        }
        ctx.set_timer(write.deadline, Timer::Write(op));
        self.local_registers.track(&write);
        if let Change::Put { value, receipt: None, .. } = &write.change
            && let Some(plugin) = write.target.entry.settings.policy.plugin()
            && !write.is_patch()
        {
            let until = ctx.now.after((write.deadline.since(ctx.now) / 3).clamp(1, VALIDATION_MS_MAX));
            ctx.set_timer(until, Timer::Validate(op));
            write.awaits = Awaits::Validation(until);
            let call = PluginCall::Validate { key: key_info(&write.target), value: value.clone() };
            let ticket = self.tasks.ticket(ctx, Task::Validate(op));
            ctx.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call });
            self.writes.insert(op, Box::new(write));
        } else {
            self.writes.insert(op, Box::new(write));
            self.pre_read_or_store(ctx, cluster_view, op);
        }
    }

    /// Handles the result of a write's plugin call.
    pub(crate) fn plugin_done(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        ticket: Ticket,
        answer: PluginAnswer,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Validate(op)) => self.validated(ctx, cluster_view, op, answer),
            Some(Task::Merge(op)) => self.merge_answered(ctx, cluster_view, (op, ticket), answer),
            Some(Task::Answer(op, expires_at)) => {
                self.retry_answered(ctx, cluster_view, (op, expires_at), answer)
            }
            None => {}
        }
    }

    /// Handles the timeout of a validation.
    pub(crate) fn validation_timed_out(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
    ) {
        self.validated(ctx, cluster_view, op, PluginAnswer::Failed("no answer in time".into()));
    }

    fn validated(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        answer: PluginAnswer,
    ) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        let Awaits::Validation(until) = write.awaits else { return };
        write.awaits = Awaits::Key;
        ctx.clear_timer(until, Timer::Validate(op));
        match write.accept_validation(ctx, answer) {
            Ok(()) => self.pre_read_or_store(ctx, cluster_view, op),
            Err(problem) => self.refuse(ctx, cluster_view, op, problem),
        }
    }
}

impl Write {
    /// Records the result of validating the value. Fails if the put must be refused.
    pub(super) fn accept_validation(
        &mut self,
        ctx: &mut StepContext,
        answer: PluginAnswer,
    ) -> Result<(), Problem> {
        match answer {
            PluginAnswer::Valid => {}
            PluginAnswer::Rejected { kind, message } => {
                return Err(Problem::InvalidValue { kind, reason: message });
            }
            // A plugin failure does not reject the write (R7), unless the keyspace is configured that way.
            other => {
                let reason = reason(other);
                plugin_failed(ctx, &self.target.entry, format!("validate: {reason}"));
                if self.target.entry.settings.on_unvalidated == OnUnvalidated::Refuse {
                    let reason = format!("the value could not be validated: {reason}");
                    return Err(Problem::plugin_failed(reason));
                }
                ctx.counters.unvalidated += 1;
                self.unvalidated = Some(reason);
            }
        }
        Ok(())
    }
}
