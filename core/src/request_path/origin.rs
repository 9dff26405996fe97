//! The source of a request, and delivery of its outcome to a local client or to the peer that forwarded it.

use crate::base::id::{ClientTicket, NodeId, OpId};
use crate::model::request::{Acks, Outcome, Problem, UnderReplicated, UnresolvedCause};
use crate::protocol::event::Effect;
use crate::protocol::message::Message;
use crate::runtime::step::StepContext;

/// Where a request came from, and so where its outcome goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this node. `cost` is set on admission, and `under_replicated` if the key has fewer than N
    /// primaries. `is_early` is set if the request arrived before this node had compiled the keyspace's plugin.
    /// `was_proposed` is set if it is routed again after this node has made it part of a Paxos proposal.
    Client {
        ticket: ClientTicket,
        is_early: bool,
        was_proposed: bool,
        cost: Option<u32>,
        under_replicated: Option<UnderReplicated>,
    },
    /// A peer that forwarded its client's request. `is_behind` is set if it used an older plan.
    Peer { node: NodeId, op: OpId, is_behind: bool, is_early: bool, was_proposed: bool, cost: Option<u32> },
    /// This node's own write-back (R3).
    Owner,
    /// A read for one of this node's writes.
    Write,
    /// This node's tombstone GC, when it retires dead actors (R14).
    Collection,
    /// A scan page that needs a full get for one key.
    Scan { page: OpId, place: usize },
    /// A watch that reads the key at this place of its reply or, without one, lists keys.
    Watch { poll: OpId, place: Option<u32> },
    /// A request to the change feed that reads the key at this place of its reply or, without one, lists keys.
    Feed { request: OpId, place: Option<u32> },
    /// A write to a conflict log. Its outcome arrives like that of a forwarded request.
    ConflictLog(OpId),
}

impl Origin {
    /// Records the admitted cost, which is released when the request is answered.
    pub(crate) fn with_cost(mut self, admitted: u32) -> Origin {
        if let Origin::Client { cost, .. } | Origin::Peer { cost, .. } = &mut self {
            *cost = Some(admitted);
        }
        self
    }

    /// Records that this node's plan is now newer than the one that the request was sent with.
    pub(crate) fn overtaken(mut self) -> Origin {
        if let Origin::Peer { is_behind, .. } = &mut self {
            *is_behind = true;
        }
        self
    }

    /// Records that a round may still choose the write, whatever happens to the request from now on.
    pub(crate) fn proposed(mut self) -> Origin {
        if let Origin::Client { was_proposed, .. } | Origin::Peer { was_proposed, .. } = &mut self {
            *was_proposed = true;
        }
        self
    }

    /// Records whether the key is under-replicated: it has `copies` primaries, and its keyspace asks for `n`.
    pub(crate) fn with_copies(mut self, copies: usize, n: usize) -> Origin {
        if let Origin::Client { under_replicated, .. } = &mut self {
            *under_replicated =
                (copies < n).then_some(UnderReplicated { copies: copies as u8, wanted: n as u8 });
        }
        self
    }

    /// Delivers the outcome and releases the request's cost. For a scan, watch or feed, use the coordinator's
    /// `answer` instead.
    pub(crate) fn answer(self, ctx: &mut StepContext, mut outcome: Outcome) {
        debug_assert!(
            !matches!(self, Origin::Scan { .. } | Origin::Watch { .. } | Origin::Feed { .. }),
            "the coordinator takes this outcome"
        );
        // Only a round that refuses a write also cancels its proposals.
        if matches!(self, Origin::Client { was_proposed: true, .. } | Origin::Peer { was_proposed: true, .. })
            && let Outcome::Failed(problem) = &mut outcome
            && !matches!(problem, Problem::Changed { .. } | Problem::Uncertain { .. })
        {
            ctx.counters.uncertain += 1;
            *problem = Problem::unacknowledged(None, Acks::default());
        }
        ctx.counters.refused += u64::from(matches!(outcome, Outcome::Failed(_)));
        if matches!(self, Origin::Client { is_early: true, .. } | Origin::Peer { is_early: true, .. })
            && let Outcome::Failed(Problem::Unresolved { cause, .. }) = &mut outcome
        {
            *cause = UnresolvedCause::Compiling;
        }
        let cost = match self {
            Origin::Client { ticket, cost, under_replicated, .. } => {
                outcome.acks_mut().into_iter().for_each(|acks| acks.under_replicated = under_replicated);
                ctx.effects.push(Effect::Reply { ticket, outcome });
                cost
            }
            Origin::Peer { node, op, cost, .. } => {
                ctx.send(node, Message::Forwarded { op, outcome });
                cost
            }
            Origin::ConflictLog(op) => {
                ctx.send(ctx.config.node, Message::Forwarded { op, outcome });
                None
            }
            Origin::Owner
            | Origin::Write
            | Origin::Collection
            | Origin::Scan { .. }
            | Origin::Watch { .. }
            | Origin::Feed { .. } => None,
        };
        if let Some(cost) = cost {
            ctx.load().release(cost);
        }
    }

    pub(crate) fn refuse(self, ctx: &mut StepContext, problem: Problem) {
        self.answer(ctx, Outcome::Failed(problem));
    }
}
