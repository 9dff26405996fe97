//! Which node coordinates a request, and the way there and back if that is another node.
//!
//! A request is forwarded as the client's request, with its id. Only a node that knows a later plan forwards it once more
//! (riak_kv#1046). In: requests,
//! outcomes from their coordinators, time. Out: messages, outcomes. Absent: retries, which are the client's.

use super::Coordinator;
use crate::admitted::Admitted;
use crate::id::{Millis, NodeId, OpId};
use crate::membership::MemberState;
use crate::message::Message;
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::record::Durability;
use crate::request::{Acks, Outcome, Problem, Request};
use crate::ring::PlanVersion;
use crate::sight::Sight;
use crate::turn::{Timer, Turn};
use bytes::Bytes;

/// A request that another node coordinates.
pub(super) struct Forwarding {
    origin: Origin,
    deadline: Millis,
    is_write: bool,
    needed: u32,
    /// Of the keyspace, for the reply to a write.
    durability: Durability,
}

/// The nodes that could coordinate a request, best first. None: this node coordinates it.
pub(super) fn candidates(
    sight: &Sight,
    admitted: &Admitted,
    is_write: bool,
) -> Result<Option<Vec<NodeId>>, Problem> {
    let Admitted { origin, ref target, need, sloppy, ref primaries, .. } = *admitted;
    let (own, needed) = (sight.config.node, need.among(primaries));
    if let Some(second) = sight.ring.second_primaries(target.token, target.n()).filter(|_| is_write) {
        let stand_ins = if sloppy { sight.reachable_stand_ins(target).len() as u32 } else { 0 };
        let (needed, reachable) = (need.among_second(second), sight.count_reachable(second) + stand_ins);
        if reachable < needed {
            return Err(Problem::NotEnoughReplicas { needed, reachable, refilling: 0 });
        }
    }
    let primaries_up = sight.count_reachable(primaries);
    let (is_primary, is_forwarded) =
        (primaries.contains(&own), matches!(origin, Origin::Peer { is_behind: false, .. }));
    // As a rule nobody needs to look further than the primaries.
    let may_stand_in = !is_primary && (primaries_up == 0 || is_forwarded);
    let look_further = sloppy && (primaries_up < needed || may_stand_in);
    let stand_ins = if look_further { sight.reachable_stand_ins(target) } else { Vec::new() };
    let reachable = (primaries_up + stand_ins.len() as u32).min(primaries.len() as u32);
    if reachable < needed {
        return Err(Problem::NotEnoughReplicas { needed, reachable, refilling: 0 });
    }
    // A peer that cannot reach a primary has asked this node to stand in.
    let is_asked = is_forwarded && stand_ins.contains(&own);
    let is_first = primaries_up == 0 && stand_ins.first() == Some(&own);
    // A drained node is about to stop, so it coordinates for its own clients only if no other primary can.
    let is_up = |node: &NodeId| {
        *node != own && sight.is_reachable(*node) && sight.membership.state_of(*node) == MemberState::Up
    };
    let passes_on = sight.membership.drain.is_on()
        && matches!(origin, Origin::Client { .. })
        && primaries.iter().any(is_up);
    if (is_primary && !passes_on) || is_asked || is_first {
        return Ok(None);
    }
    let mut candidates = primaries.to_vec();
    // A primary that has just fallen silent may be dead, or paused for longer than the client waits.
    candidates.sort_by_key(|node| sight.membership.state_of(*node) != MemberState::Up);
    candidates.extend(stand_ins);
    Ok(Some(candidates))
}

impl Coordinator {
    /// Sends a request to the first of the candidates that can take it.
    pub(super) fn forward(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        admitted: &Admitted,
        mut request: Request,
        candidates: &[NodeId],
    ) -> Result<(), Problem> {
        let Admitted { origin, deadline, .. } = *admitted;
        let needed = admitted.need.among(&admitted.primaries);
        let (own, until_ms) = (turn.config.node, sight.membership.own_time_at(turn.now, deadline));
        let is_write = request.operation.is_write();
        let understands = |node: &NodeId| !request.operation.is_new() || sight.speaks_v4(*node);
        // A write goes only to a member whose running time is known: the write may lie there until it is too late.
        let to = candidates
            .iter()
            .filter(|node| **node != own && sight.is_reachable(**node) && understands(node))
            .find_map(|node| {
                let until = sight.membership.moment_at(*node, until_ms).filter(|_| is_write);
                (until.is_some() || !is_write).then_some((*node, until))
            });
        let (
            Origin::Client { .. } | Origin::Scan { .. } | Origin::Peer { is_behind: true, .. },
            Some((to, until)),
        ) = (origin, to)
        else {
            // A peer's view of who is up is not ours: nothing is forwarded twice under one plan.
            return Err(Problem::NotEnoughReplicas { needed, reachable: 0, refilling: 0 });
        };
        turn.counters.forwards += 1;
        let op = turn.op();
        request.until = until;
        let durability = admitted.target.entry.settings.durability;
        self.forwarding.insert(op, Forwarding { origin, deadline, is_write, needed, durability });
        turn.set_timer(deadline, Timer::Forward(op));
        turn.send(to, Message::Forward { plan: turn.plan, op, request });
        Ok(())
    }

    /// A peer has forwarded a request to this node. A link may repeat the message; the request begins once.
    pub(crate) fn begin_for_peer(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        (node, op): (NodeId, OpId),
        plan: PlanVersion,
        request: Request,
    ) {
        if self.forwarded_here.is_first(node, op) || turn.mutant(Mutant::RepeatedForwardIsDone) {
            self.begin(
                turn,
                sight,
                Origin::Peer { node, op, is_behind: plan < turn.plan, cost: None },
                request,
            );
        }
    }

    /// The coordinator of a forwarded request has answered.
    pub(crate) fn forwarded(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, mut outcome: Outcome) {
        let Some(forwarding) = self.forwarding.remove(&op) else { return };
        debug_assert!(
            !matches!(forwarding.origin, Origin::Peer { is_behind: false, .. }),
            "nothing is forwarded twice under one plan"
        );
        turn.clear_timer(forwarding.deadline, Timer::Forward(op));
        if let Outcome::Wrote(reply) = &mut outcome {
            reply.durability = forwarding.durability;
        }
        self.answer(turn, sight, forwarding.origin, outcome);
    }

    pub(crate) fn forward_timed_out(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(Forwarding { origin, needed, is_write, .. }) = self.forwarding.remove(&op) else { return };
        let problem = if is_write {
            turn.counters.uncertain += 1;
            Problem::Uncertain { dot: None, context: Bytes::new(), acks: Acks { needed, ..Acks::default() } }
        } else {
            Problem::NotEnoughReplicas { needed, reachable: 0, refilling: 0 }
        };
        self.refuse(turn, sight, origin, problem);
    }

    /// How many requests wait for another node's answer.
    pub(crate) fn under_way(&self) -> usize {
        self.forwarding.len()
    }
}
