//! Who asked, and how the asker is answered.
//!
//! In: outcomes. Out: replies, to a client of this node or to the peer that forwarded a request. Absent: retries.

use crate::event::Effect;
use crate::id::{ClientTicket, NodeId, OpId};
use crate::message::Message;
use crate::request::{Outcome, Problem, Thin};
use crate::sight::Sight;
use crate::turn::Turn;

/// Where an outcome goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this node; what its request costs, once it was taken on; and whether its key has too few copies.
    Client { ticket: ClientTicket, cost: Option<u32>, thin: Option<Thin> },
    /// A peer that forwarded its client's request, perhaps by an earlier plan.
    Peer { node: NodeId, op: OpId, is_behind: bool, cost: Option<u32> },
    /// This node's own write-back (R3).
    Owner,
    /// This node's own collection (R14).
    Collection,
    /// A page of a scan, for a key that replicas hold apart.
    Scan { page: OpId, place: usize },
}

impl Origin {
    /// The request was taken on: its answer makes room for so much again.
    pub(crate) fn costing(self, cost: u32) -> Origin {
        let cost = Some(cost);
        match self {
            Origin::Client { ticket, thin, .. } => Origin::Client { ticket, cost, thin },
            Origin::Peer { node, op, is_behind, .. } => Origin::Peer { node, op, is_behind, cost },
            Origin::Owner | Origin::Collection | Origin::Scan { .. } => self,
        }
    }

    /// This node's plan is later than the one by which the request came.
    pub(crate) fn overtaken(mut self) -> Origin {
        if let Origin::Peer { is_behind, .. } = &mut self {
            *is_behind = true;
        }
        self
    }

    /// The request's key has so many primaries, and its keyspace wants `n`.
    pub(crate) fn with_copies(mut self, copies: usize, n: usize) -> Origin {
        if let Origin::Client { thin, .. } = &mut self {
            *thin = (copies < n).then_some(Thin { copies: copies as u8, wanted: n as u8 });
        }
        self
    }

    /// Tells whoever asked. Only the coordinator can tell a page of a scan.
    pub(crate) fn answer(self, turn: &mut Turn, sight: &Sight, mut outcome: Outcome) {
        debug_assert!(!matches!(self, Origin::Scan { .. }), "the outcome of a scan's get goes to its page");
        turn.counters.refused += u64::from(matches!(outcome, Outcome::Failed(_)));
        let cost = match self {
            Origin::Client { ticket, cost, thin } => {
                outcome.acks_mut().into_iter().for_each(|acks| acks.thin = thin);
                turn.effects.push(Effect::Reply { ticket, outcome });
                cost
            }
            Origin::Peer { node, op, cost, .. } => {
                if let Outcome::Failed(Problem::Uncertain { context, .. }) = &mut outcome
                    && !sight.speaks_v4(node)
                {
                    // The earlier release knows no context of an uncertain write.
                    context.clear();
                }
                turn.send(node, Message::Forwarded { op, outcome });
                cost
            }
            Origin::Owner | Origin::Collection | Origin::Scan { .. } => None,
        };
        if let Some(cost) = cost {
            turn.load().release(cost);
        }
    }

    pub(crate) fn refuse(self, turn: &mut Turn, sight: &Sight, problem: Problem) {
        self.answer(turn, sight, Outcome::Failed(problem));
    }
}
