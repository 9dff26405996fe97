//! Forwards a request to the node that coordinates it (see `ranking`).
//!
//! A forwarded request is the client's original request, with the same id. It is forwarded a second time only
//! by a node that has a newer plan (riak_kv#1046). Retrying a write is left to the client. If the coordinator begins to
//! hang, a read goes to another one, and a write ends as uncertain once it can no longer be stored.

use super::ranking::{Peer, Routing, SlowNodes};
use super::{Action, Coordinator};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::record::Durability;
use crate::base::ring::PlanVersion;
use crate::model::catalog::Protocol;
use crate::model::request::{AT_LEAST_MAX, Acks, Operation, Outcome, Problem, Request};
use crate::model::target::Target;
use crate::protocol::message::Message;
use crate::request_path::admitted::Admitted;
use crate::request_path::class::{Class, Coordinators};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::{StepContext, Timer};

/// A forwarded read leaves one part in this many of its time for the way back, but at most `RETURN_MS_MAX`.
const RETURN_ONE_IN: u64 = 10;
const RETURN_MS_MAX: u64 = 200;
/// How often a request checks whether its coordinator hangs.
const CHECK_PERIOD_MS: u64 = 100;

/// A request that another node coordinates.
pub(super) struct Forwarding {
    origin: Origin,
    /// The node, if the key has one coordinator. Another then takes over as soon as the link to it breaks.
    sole_coordinator: Option<NodeId>,
    /// A failure from this time on shows that the sole coordinator is slow.
    slow_from: Millis,
    deadline: Millis,
    is_write: bool,
    needed: u32,
    /// The keyspace's durability, which is reported in the reply to a write.
    durability: Durability,
    /// The request, if this node can coordinate it should the other one be unable to.
    fallback: Option<Box<Request>>,
    coordinator: NodeId,
    if_hung: IfHung,
    /// When its timer fires.
    due: Millis,
}

/// What becomes of a forwarded request whose coordinator hangs.
enum IfHung {
    Wait,
    Reroute(Box<Request>),
    /// It fails after this uptime. Any earlier, it could still get a dot after its client's retry.
    FailAfter(u64),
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

/// Removes a request's session, which a peer may be unable to decode. A read still requires its valid contexts.
fn move_session_to_at_least(cluster_view: &ClusterView, target: &Target, request: &mut Request) {
    if let Some(session) = request.session.take()
        && let Operation::Get { at_least, .. } | Operation::Query { at_least, .. } = &mut request.operation
    {
        let is_valid = |token: &_| cluster_view.verify_context_token(target, token).is_ok();
        at_least.extend(session.contexts.into_iter().rev().filter(is_valid));
        at_least.truncate(AT_LEAST_MAX);
    }
}

impl Forwarding {
    /// Records that the request has failed. Returns whether that took so long that its coordinator is avoided.
    fn note_failure(&self, now: Millis, slow_nodes: &mut SlowNodes) -> bool {
        let is_slow = self.slow_from <= now;
        if let Some(node) = self.sole_coordinator.filter(|_| is_slow) {
            slow_nodes.avoid(node, now);
        }
        is_slow
    }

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
    pub(super) fn forward(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: &Admitted,
        mut request: Request,
        class: Class,
        peer: Peer,
    ) {
        let Admitted { origin, deadline, .. } = *admitted;
        let (needed, is_write) = (admitted.required.needed, request.operation.is_write());
        let fallback = peer.is_optional.then(|| Box::new(request.clone()));
        ctx.counters.forwards += 1;
        let op = ctx.op();
        let membership = cluster_view.membership;
        let if_hung = match request.store_by_ms {
            // There was no better choice.
            _ if membership.is_hung(peer.node) => IfHung::Wait,
            _ if !is_write => IfHung::Reroute(Box::new(request.clone())),
            Some(store_by_ms) => IfHung::FailAfter(store_by_ms),
            None => IfHung::Wait,
        };
        if cluster_view.metadata_service.catalog().protocol() < Protocol::V11 {
            move_session_to_at_least(cluster_view, &admitted.target, &mut request);
        }
        request.until = peer.until.filter(|_| is_write);
        if let (Some(store_by_ms), Some(until)) = (request.store_by_ms.take(), request.until) {
            let earlier_by_ms = membership.running_ms_at(ctx.now, deadline).saturating_sub(store_by_ms);
            request.store_by_ms = Some(until.running_ms.saturating_sub(earlier_by_ms));
        }
        if !is_write {
            // The coordinator must time out before this node does. Only it knows how many replicas replied, and
            // it still has the siblings to offer if the plugin is too slow.
            let left_ms = deadline.since(ctx.now);
            request.timeout_ms = Some(left_ms - (left_ms / RETURN_ONE_IN).min(RETURN_MS_MAX));
        }
        let durability = admitted.target.entry.settings.durability;
        let sole_coordinator = (class.coordinators != Coordinators::Any).then_some(peer.node);
        let slow_from = ctx.now.after(deadline.since(ctx.now) / 2);
        let forwarding = Forwarding {
            origin,
            sole_coordinator,
            slow_from,
            deadline,
            is_write,
            needed,
            durability,
            fallback,
            coordinator: peer.node,
            if_hung,
            due: deadline,
        };
        self.await_reply(ctx, op, forwarding);
        ctx.send(peer.node, Message::Forward { plan: ctx.plan, op, request });
    }

    fn await_reply(&mut self, ctx: &mut StepContext, op: OpId, mut forwarding: Forwarding) {
        forwarding.due = forwarding.deadline.min(ctx.now.after(CHECK_PERIOD_MS));
        ctx.set_timer(forwarding.due, Timer::Forward(op));
        self.forwarding.insert(op, forwarding);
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
        if self.forwarded_here.is_first(node, op) {
            let is_early = cluster_view.metadata_service.awaits_plugin_of(&request.keyspace);
            self.begin(
                ctx,
                cluster_view,
                Origin::Peer {
                    node,
                    op,
                    is_behind: plan < ctx.plan,
                    is_early,
                    was_proposed: false,
                    cost: None,
                },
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
        ctx.clear_timer(forwarding.due, Timer::Forward(op));
        let has_failed = match &outcome {
            // A condition that does not hold is an answer, however long it took.
            Outcome::Failed(Problem::Changed { .. }) => false,
            // A coordinator that has replicated the write was waiting for others, as across a partitioned WAN.
            Outcome::Failed(Problem::Uncertain { acks, .. }) => {
                acks.replicas.len() < 2 || !acks.replicas.contains(&forwarding.coordinator)
            }
            outcome => matches!(outcome, Outcome::Failed(_)),
        };
        let was_slow = has_failed && forwarding.note_failure(ctx.now, &mut self.slow_nodes);
        // This node's plugin may work, for example if the other is still compiling the module.
        let is_fault_of_plugin = !was_slow && matches!(outcome, Outcome::Failed(Problem::Unresolved { .. }));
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

    /// Handles the timer of a forwarded request.
    pub(crate) fn forward_due(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(forwarding) = self.forwarding.remove(&op) else { return };
        if ctx.now < forwarding.deadline {
            let is_hung = cluster_view.membership.is_hung(forwarding.coordinator);
            match forwarding.if_hung {
                IfHung::Reroute(request) if is_hung => {
                    return self.coordinate(
                        ctx,
                        cluster_view,
                        forwarding.origin,
                        *request,
                        forwarding.deadline,
                    );
                }
                IfHung::FailAfter(store_by_ms) if is_hung && cluster_view.membership.is_late(store_by_ms) => {
                }
                _ => {
                    self.actions
                        .push(Action::Probe { node: forwarding.coordinator, within_ms: CHECK_PERIOD_MS });
                    return self.await_reply(ctx, op, forwarding);
                }
            }
        }
        forwarding.note_failure(ctx.now, &mut self.slow_nodes);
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

    #[cfg(test)]
    pub(crate) fn avoid(&mut self, node: NodeId, now: Millis) {
        self.slow_nodes.avoid(node, now);
    }

    /// Returns the number of requests that wait for other nodes, apart from long polls.
    pub(crate) fn in_flight(&self) -> usize {
        self.forwarding.len() + self.all_copies.len()
    }
}
