//! Starts a write, unless this node is already running an earlier attempt of it.

use super::{Checked, Flow, Input, Pending, Preparing, Running, State, Write, Writes};
use crate::base::id::ActorId;
use crate::base::mutant::mutant;
use crate::model::catalog::Policy;
use crate::model::quorum::{Count, Scope};
use crate::model::recent::{RecentWrite, recent_id};
use crate::model::request::{Basis, Operation, Problem, Request};
use crate::model::target::Target;
use crate::model::version::{Context, DotSet, Siblings};
use crate::request_path::admitted::Admitted;
use crate::request_path::attempt::Attempt;
use crate::request_path::class::FlowKind;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::request_path::writes::change::{
    check_base, context_of, context_of_base, of_operation, time_to_live,
};
use crate::request_path::writes::{Change, Condition, RETRY_AFTER_MS, ReplyDetails};
use crate::runtime::draft::Issued;
use crate::runtime::step::{StepContext, Timer};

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
            sloppy || cluster_view.holds(ctx.config.node, &target),
            "only a primary coordinates a strict write"
        );
        Write {
            origins: vec![origin],
            primaries: cluster_view.primaries(&target).clone(),
            target,
            need,
            needed: required.needed,
            sloppy,
            attempt: None,
            earlier: None,
            request: None,
            context,
            merged_context: None,
            condition: None,
            checked: None,
            change,
            edit: None,
            inputs: None,
            logged: None,
            began_at: ctx.now,
            deadline,
            until_ms: cluster_view.membership.running_ms_at(ctx.now, deadline),
            details: ReplyDetails::default(),
        }
    }

    /// Returns whether a running attempt of this write does what this attempt would. For a rerun it may store another
    /// value, and it may end by asking for the base that this attempt has brought.
    fn has_result_of(&self, running: &Write) -> bool {
        !self.is_rerun() && (running.has_brought_base() || !self.has_brought_base())
    }

    fn has_brought_base(&self) -> bool {
        matches!(self.request, Some(Request { operation: Operation::Put { base: Some(_), .. }, .. }))
    }
}

/// Builds an internal request for a key that needs a majority of the primaries. A write-back counts only its
/// own datacenter, so that each side of a network partition keeps resolving conflicts.
pub(crate) fn at_majority(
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
        kind: FlowKind,
    ) {
        let origin = admitted.origin;
        if let Err(problem) = self.try_begin(ctx, cluster_view, admitted, request, kind) {
            origin.refuse(ctx, problem);
        }
    }

    fn try_begin(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        request: Request,
        kind: FlowKind,
    ) -> Result<(), Problem> {
        let (basis, request_id, change) = match request.operation.clone() {
            Operation::Put { value, content_type, basis, request_id, ttl_ms, base, .. } => {
                let expires_at = time_to_live(&admitted.target, ttl_ms)
                    .map(|ttl_ms| cluster_view.membership.wall_time(ctx.now).after(ttl_ms));
                (basis, request_id, Change::Put { value, content_type, receipt: None, expires_at, base })
            }
            Operation::Delete { basis, request_id } => (basis, request_id, Change::Delete { receipt: None }),
            Operation::Apply { op, context, request_id, options } => {
                let change = of_operation(&admitted.target, op, options)?;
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
        let target = &admitted.target;
        let context = context_of(cluster_view, target, &basis, &change, request.operation.is_patch())
            .or_else(|problem| context_of_base(cluster_view, target, &request.operation, problem))?;
        check_base(context.as_ref(), &change)?;
        ctx.counters.writes += 1;
        let attempt = Attempt::new(&request, request_id, change.fingerprint());
        let mut write = Write {
            attempt: Some(attempt),
            until_ms: cluster_view.membership.store_by_ms(&request, ctx.now, admitted.deadline),
            request: Some(request),
            condition: Condition::of(&basis, context.as_ref()),
            ..Write::new(ctx, cluster_view, admitted, context, change)
        };
        let earlier = self.recent.get(recent_id(request_id, &write.target.storage_key));
        match earlier.filter(|_| !mutant!(ctx, RetryGetsNewDot)) {
            Some(earlier) if earlier.fingerprint() != attempt.identity => {
                return Err(Problem::RequestIdReused);
            }
            Some(RecentWrite::Writing { op, .. }) => {
                if let Some(first) = self.writes.get_mut(&op) {
                    let busy = Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS };
                    if !write.has_result_of(&first.write) {
                        return Err(busy);
                    }
                    if (write.need, write.sloppy) == (first.write.need, first.write.sloppy) {
                        first.write.origins.append(&mut write.origins);
                        return Ok(());
                    }
                    // It waits for a quorum of its own, as it would if the running attempt had timed out.
                    write.earlier = Some(first.state.issued().ok_or(busy)?);
                }
            }
            Some(RecentWrite::Issued { dot, previous, stamp, .. }) => {
                write.earlier = Some(Issued { dot, previous, stamp });
            }
            None => self.may_begin(ctx, cluster_view, &write)?,
        }
        write.checked = Checked::of(ctx, cluster_view, &write, kind);
        self.register(ctx, cluster_view, write, kind);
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
        if write.change.has_ttl() {
            cluster_view.check_clock_for_ttl(ctx)?;
        } else if write.target.entry.settings.policy == Policy::Lww {
            cluster_view.check_clock_for_order(ctx)?;
        }
        if !self.recent.ensure_capacity(cluster_view.membership.running_ms()) {
            ctx.counters.shed += 1;
            ctx.counters.shed_by_ids += 1;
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
        let admitted = at_majority(ctx, cluster_view, Origin::Collection, target);
        let change = Change::Checkpoint { actors, did };
        self.begin_internal(
            ctx,
            cluster_view,
            admitted,
            FlowKind::Lattice,
            (Context::default(), None),
            change,
        );
    }

    /// Starts a write-back (R3) or checkpoint (R14), which is an ordinary write at a majority.
    pub(in crate::request_path::writes) fn begin_internal(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        kind: FlowKind,
        (context, inputs): (Context, Option<Box<Siblings>>),
        change: Change,
    ) {
        // The membership may have changed during the plugin call.
        if cluster_view.primaries(&admitted.target).contains(&ctx.config.node) {
            let write = Write::new(ctx, cluster_view, admitted, Some(context), change);
            self.register(ctx, cluster_view, Write { inputs, ..write }, kind);
        }
    }

    /// Registers a write, and starts its flow.
    fn register(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, write: Write, kind: FlowKind) {
        let op = ctx.op();
        if let Some(attempt) = write.attempt {
            let recent = RecentWrite::Writing { op, fingerprint: attempt.identity };
            self.recent.set(
                recent_id(attempt.id, &write.target.storage_key),
                recent,
                cluster_view.membership.running_ms(),
            );
        }
        ctx.set_timer(write.deadline, Timer::Write(op));
        let preparing = Preparing {
            flow: Flow::new(kind, &write),
            pending: Pending::Key,
            until: None,
            has_called: false,
        };
        self.writes.insert(op, Box::new(Running { write, state: State::Preparing(preparing) }));
        self.advance(ctx, cluster_view, op, Input::Start);
    }
}
