//! Chooses the node that coordinates a request, and forwards the request if that is another node.
//!
//! A forwarded request is the client's original request, with the same id. It is forwarded a second time only
//! by a node that has a newer plan (riak_kv#1046). Retrying is left to the client.

use super::Coordinator;
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::record::Durability;
use crate::base::ring::PlanVersion;
use crate::cluster::membership::MemberState;
use crate::model::catalog::Policy;
use crate::model::config::Config;
use crate::model::quorum::Requirement;
use crate::model::request::{Acks, OPERATION_BYTES_MAX, Operation, Outcome, Problem, Request};
use crate::protocol::message::Message;
use crate::request_path::admitted::Admitted;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::{StepContext, Timer};
use std::collections::BTreeMap;

/// A forwarded read leaves one part in this many of its time for the way back, but at most `RETURN_MS_MAX`.
const RETURN_ONE_IN: u64 = 10;
const RETURN_MS_MAX: u64 = 200;
/// How long the operations of replicated types avoid a coordinator that was slow to fail.
const AVOIDED_MS: u64 = 10_000;

/// A request that another node coordinates.
pub(super) struct Forwarding {
    origin: Origin,
    /// The node, if the key has one coordinator. Another then takes over as soon as the link to it breaks.
    sole_coordinator: Option<NodeId>,
    /// Set if the request [`is_lattice_work`]. A failure from this time on shows that its coordinator is slow.
    slow_from: Option<Millis>,
    deadline: Millis,
    is_write: bool,
    needed: u32,
    /// The keyspace's durability, which is reported in the reply to a write.
    durability: Durability,
    /// The request, if this node can coordinate it should the other one be unable to.
    fallback: Option<Box<Request>>,
}

/// The members that have recently failed to apply an operation in time, and when they did.
///
/// A member may look healthy and yet finish nothing, for example because its disk or its plugins hang. The retry of an
/// operation does not say when its first attempt was sent, so this node must remember that itself.
#[derive(Default)]
pub(super) struct SlowNodes(BTreeMap<NodeId, Millis>);

impl SlowNodes {
    /// Returns the members that should not coordinate this request.
    pub(super) fn avoided_by(
        &mut self,
        ctx: &StepContext,
        admitted: &Admitted,
        operation: &Operation,
    ) -> Vec<NodeId> {
        if !is_lattice_work(ctx.config, admitted, operation) {
            return Vec::new();
        }
        let now = ctx.now;
        self.0.retain(|_, failed_at| (*failed_at..failed_at.after(AVOIDED_MS)).contains(&now));
        self.0.keys().copied().collect()
    }

    /// Records a failed request. Returns whether it took so long that its coordinator is avoided.
    fn note_failure(&mut self, now: Millis, forwarding: &Forwarding) -> bool {
        let is_slow = forwarding.slow_from.is_some_and(|from| from <= now);
        if let Some(node) = forwarding.sole_coordinator.filter(|_| is_slow) {
            self.0.insert(node, now);
        }
        is_slow
    }
}

/// Moves the avoided candidates behind the other primaries.
pub(super) fn put_last(candidates: &mut [NodeId], admitted: &Admitted, avoided: &[NodeId]) {
    candidates[..admitted.required.primaries.len()].sort_by_key(|node| avoided.contains(node));
}

/// Returns whether a request is an operation on a replicated type, or a put to a lattice that may be large.
///
/// With several coordinators, every replica would have to merge their whole states after each operation. And only a
/// coordinator that has all large puts can refuse the one that would make the value too large.
fn is_lattice_work(config: &Config, admitted: &Admitted, operation: &Operation) -> bool {
    let policy = &admitted.target.entry.settings.policy;
    let is_lattice = matches!(policy, Policy::Lattice(_));
    match operation {
        Operation::Apply { .. } => is_lattice,
        Operation::Put { value, .. } => {
            (is_lattice && value.len() > OPERATION_BYTES_MAX) || config.is_limited_by_content(policy)
        }
        _ => false,
    }
}

/// Which primary coordinates a request that [`needs_one_coordinator`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Routing {
    /// The first one for a write, and any for a get.
    FirstPrimary,
    /// The first one, even for a get.
    ToProposer,
    AnyPrimary,
}

/// Returns whether the concurrent requests of a key should meet at one node.
///
/// Puts are then merged before their clients are answered, one of two conditional writes fails, and the rounds of an
/// atomic key do not outbid each other. Nothing is lost with two coordinators: their versions are joined later (R23)
/// or become siblings, and Paxos orders their rounds (R24).
fn needs_one_coordinator(cluster_view: &ClusterView, admitted: &Admitted, operation: &Operation) -> bool {
    let entry = &admitted.target.entry;
    let is_conditional = matches!(
        operation,
        Operation::Put { basis, .. } | Operation::Delete { basis, .. } if basis.is_condition()
    );
    entry.settings.policy == Policy::Atomic
        || is_lattice_work(cluster_view.config, admitted, operation)
        || (is_conditional && !mutant!(cluster_view.config, ConditionsAnywhere))
        || (operation.is_write() && cluster_view.merges_at_write(entry))
}

/// Returns the primary to which this one should leave a request, if any. Each datacenter has its own, except for an
/// atomic key.
pub(super) fn first_primary(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    admitted: &Admitted,
    request: &Request,
    routing: Routing,
    avoided: &[NodeId],
) -> Option<NodeId> {
    if routing == Routing::AnyPrimary
        || !matches!(
            admitted.origin,
            Origin::Client { .. } | Origin::Scan { .. } | Origin::Watch { .. } | Origin::Feed { .. }
        )
        || !needs_one_coordinator(cluster_view, admitted, &request.operation)
    {
        return None;
    }
    // The first primary may look healthy and yet finish nothing, for example because its disk hangs.
    if request.retry_of_ms_ago.is_some_and(|ago_ms| ago_ms >= ctx.config.timeout_ms) {
        return None;
    }
    let until_ms = cluster_view.membership.running_ms_at(ctx.now, admitted.deadline);
    let mut earlier = admitted.required.primaries.iter().copied().take_while(|node| *node != ctx.config.node);
    earlier.find(|node| {
        cluster_view.is_up(*node)
            && !avoided.contains(node)
            && (!cluster_view.is_remote(*node) || admitted.target.entry.settings.policy == Policy::Atomic)
            && cluster_view.speaks(*node, request.operation.protocol())
            && cluster_view.membership.uptime_at(*node, until_ms).is_some()
    })
}

/// Returns whether a write had no effect, for a reason that another primary may not have.
fn is_fault_of_node(outcome: &Outcome) -> bool {
    let Outcome::Failed(problem) = outcome else { return false };
    matches!(
        problem,
        Problem::DiskFull { .. }
            | Problem::Storage { .. }
            | Problem::ClockSkew { .. }
            | Problem::NotEnoughReplicas { .. }
            | Problem::UnknownKeyspace { .. }
            | Problem::UnknownSeal
    )
}

/// Returns the nodes that could coordinate a request, best first, or `None` if this node should.
pub(super) fn candidates(
    cluster_view: &ClusterView,
    admitted: &Admitted,
    is_write: bool,
) -> Result<Option<Vec<NodeId>>, Problem> {
    let Admitted { origin, ref target, need, sloppy, ref required, .. } = *admitted;
    let (own, primaries) = (cluster_view.config.node, &required.primaries);
    let fallbacks_of =
        |primaries| if sloppy { cluster_view.reachable_fallbacks(target, primaries) } else { Vec::new() };
    let check = |required: &Requirement, fallbacks: Vec<NodeId>| {
        let substitutes = cluster_view.substitutes(&required.primaries, fallbacks);
        required.check(cluster_view.reachable(&required.primaries).chain(substitutes.iter().copied()))
    };
    let second = is_write.then(|| cluster_view.second_requirement(target, need)).flatten();
    if let Some(second) = &second {
        check(second, fallbacks_of(&second.primaries))?;
    }
    let primaries_up = cluster_view.count_reachable(primaries);
    let (is_primary, is_forwarded) =
        (primaries.contains(&own), matches!(origin, Origin::Peer { is_behind: false, .. }));
    let may_fallback = !is_primary && (primaries_up == 0 || is_forwarded);
    // Usually all primaries are reachable.
    let is_short = (primaries_up as usize) < primaries.len() && check(required, Vec::new()).is_err();
    let fallbacks = if is_short || may_fallback { fallbacks_of(primaries) } else { Vec::new() };
    if is_short || primaries_up < required.needed {
        check(required, fallbacks.clone())?;
    }
    // A peer that cannot reach a primary has chosen this node as a fallback replica.
    let is_asked = is_forwarded && fallbacks.contains(&own);
    let is_first = primaries_up == 0 && fallbacks.first() == Some(&own);
    // A drained node is about to stop, so it coordinates for its own clients only if no other primary can.
    let is_up = |node: &NodeId| *node != own && cluster_view.is_up(*node);
    let passes_on = cluster_view.membership.drain.is_on()
        && matches!(origin, Origin::Client { .. })
        && primaries.iter().any(is_up);
    if (is_primary && !passes_on) || is_asked || is_first {
        return Ok(None);
    }
    let mut candidates = primaries.to_vec();
    // A primary that just stopped responding may be dead, or paused for longer than the client's timeout.
    // One with a full disk refuses puts, which the others may still have a quorum for.
    candidates.sort_by_key(|node| {
        let is_full = is_write && cluster_view.membership.full_disks.contains(node);
        let is_far = cluster_view.is_remote(*node) && target.entry.settings.policy != Policy::Atomic;
        (cluster_view.membership.state_of(*node) != MemberState::Up, is_far, is_full)
    });
    candidates.extend(fallbacks);
    Ok(Some(candidates))
}

impl Forwarding {
    /// Returns the error for a request whose coordinator has not replied.
    fn unanswered(&self, ctx: &mut StepContext) -> Problem {
        let needed = self.needed;
        if !self.is_write {
            return Problem::NotEnoughReplicas { needed, reachable: 0, rebuilding: 0 };
        }
        ctx.counters.uncertain += 1;
        Problem::unacknowledged(None, Acks { needed, ..Acks::default() })
    }
}

impl Coordinator {
    /// Forwards a request to the first candidate that can handle it.
    pub(super) fn forward(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: &Admitted,
        mut request: Request,
        candidates: &[NodeId],
        fallback: Option<Box<Request>>,
    ) -> Result<(), Problem> {
        let Admitted { origin, deadline, .. } = *admitted;
        let needed = admitted.required.needed;
        let (own, until_ms) = (ctx.config.node, cluster_view.membership.running_ms_at(ctx.now, deadline));
        let is_write = request.operation.is_write();
        let understands = |node: &NodeId| cluster_view.speaks(*node, request.operation.protocol());
        // Forward a write only to a member whose uptime is known, so that it can reject a write that was
        // delayed past its deadline.
        let to = candidates
            .iter()
            .filter(|node| **node != own && cluster_view.is_reachable(**node) && understands(node))
            .find_map(|node| {
                let until = cluster_view.membership.uptime_at(*node, until_ms).filter(|_| is_write);
                (until.is_some() || !is_write).then_some((*node, until))
            });
        let (
            Origin::Client { .. }
            | Origin::Scan { .. }
            | Origin::Watch { .. }
            | Origin::Feed { .. }
            | Origin::ConflictLog(_)
            | Origin::Peer { is_behind: true, .. },
            Some((to, until)),
        ) = (origin, to)
        else {
            // Peers may disagree about which nodes are up, so a request is never forwarded twice under one
            // plan.
            return Err(Problem::NotEnoughReplicas { needed, reachable: 0, rebuilding: 0 });
        };
        ctx.counters.forwards += 1;
        let op = ctx.op();
        request.until = until;
        if !is_write {
            // The coordinator must time out before this node does. Only it knows how many replicas replied, and
            // it still has the siblings to offer if the plugin is too slow.
            let left_ms = deadline.since(ctx.now);
            request.timeout_ms = Some(left_ms - (left_ms / RETURN_ONE_IN).min(RETURN_MS_MAX));
        }
        let durability = admitted.target.entry.settings.durability;
        let sole_coordinator =
            needs_one_coordinator(cluster_view, admitted, &request.operation).then_some(to);
        let slow_from = is_lattice_work(ctx.config, admitted, &request.operation)
            .then(|| ctx.now.after(deadline.since(ctx.now) / 2));
        let forwarding = Forwarding {
            origin,
            sole_coordinator,
            slow_from,
            deadline,
            is_write,
            needed,
            durability,
            fallback,
        };
        self.forwarding.insert(op, forwarding);
        ctx.set_timer(deadline, Timer::Forward(op));
        ctx.send(to, Message::Forward { plan: ctx.plan, op, request });
        Ok(())
    }

    /// Handles a request forwarded by a peer. Duplicates of the message are ignored.
    pub(crate) fn begin_for_peer(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (node, op): (NodeId, OpId),
        plan: PlanVersion,
        request: Request,
    ) {
        if self.forwarded_here.is_first(node, op) || mutant!(ctx, RepeatedForwardIsDone) {
            self.begin(
                ctx,
                cluster_view,
                Origin::Peer { node, op, is_behind: plan < ctx.plan, cost: None },
                request,
            );
        }
    }

    /// Handles the coordinator's reply to a forwarded request.
    pub(crate) fn on_forward_reply(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        mut outcome: Outcome,
    ) {
        let Some(forwarding) = self.forwarding.remove(&op) else {
            return match self.conflict_log.is_writing(op) {
                true => self.log_row_written(ctx, op, matches!(outcome, Outcome::Wrote(_))),
                false => self.end_poll(ctx, cluster_view, op, outcome),
            };
        };
        debug_assert!(
            !matches!(forwarding.origin, Origin::Peer { is_behind: false, .. }),
            "nothing is forwarded twice under one plan"
        );
        ctx.clear_timer(forwarding.deadline, Timer::Forward(op));
        let was_slow =
            matches!(outcome, Outcome::Failed(_)) && self.slow_nodes.note_failure(ctx.now, &forwarding);
        // This node's plugin may work, for example if the other is still compiling the module.
        let is_fault_of_plugin = forwarding.slow_from.is_some()
            && !was_slow
            && matches!(outcome, Outcome::Failed(Problem::Unresolved { .. }));
        if let Some(request) =
            forwarding.fallback.filter(|_| is_fault_of_node(&outcome) || is_fault_of_plugin)
        {
            let (origin, deadline) = (forwarding.origin, forwarding.deadline);
            match self.route(ctx, cluster_view, origin, *request, deadline, Routing::AnyPrimary) {
                Ok(()) => return,
                Err(problem) => outcome = Outcome::Failed(problem),
            }
        }
        if let Outcome::Wrote(reply) = &mut outcome {
            reply.durability = forwarding.durability;
        }
        self.answer(ctx, cluster_view, forwarding.origin, outcome);
    }

    pub(crate) fn forward_timed_out(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(forwarding) = self.forwarding.remove(&op) else { return };
        self.slow_nodes.note_failure(ctx.now, &forwarding);
        let problem = forwarding.unanswered(ctx);
        self.refuse(ctx, cluster_view, forwarding.origin, problem);
    }

    /// Stops waiting for the sole coordinator of a key once its link has changed, because its replies may be lost.
    /// Clients then retry at once, instead of after their timeout.
    pub(crate) fn forward_link_changed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        peer: NodeId,
    ) {
        let mut lost = Vec::new();
        for (op, forwarding) in self.forwarding.iter().filter(|(_, it)| it.sole_coordinator == Some(peer)) {
            lost.push((*op, forwarding.unanswered(ctx)));
        }
        for (op, problem) in lost {
            self.on_forward_reply(ctx, cluster_view, op, Outcome::Failed(problem));
        }
    }

    /// Returns the number of requests that wait for other nodes, apart from long polls.
    pub(crate) fn in_flight(&self) -> usize {
        self.forwarding.len() + self.all_copies.len()
    }
}
