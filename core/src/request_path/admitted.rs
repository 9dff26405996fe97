//! Plain values that `coordinator`, `reads`, `writes` and the proposer pass to each other through the node.

use crate::base::id::{Millis, NodeId, OpId};
use crate::model::plugin::PluginAnswer;
use crate::model::quorum::{Need, Requirement};
use crate::model::request::{Level, Problem, Want, WriteId};
use crate::model::target::Target;
use crate::model::version::{Ballot, KeyState};
use crate::request_path::origin::Origin;
use bytes::Bytes;

/// A request for one key that this node coordinates.
pub(crate) struct Admitted {
    pub(crate) origin: Origin,
    pub(crate) target: Target,
    /// How many replicas must reply.
    pub(crate) need: Need,
    /// Whether fallback replicas count toward the quorum.
    pub(crate) sloppy: bool,
    pub(crate) deadline: Millis,
    /// What `need` means under the current plan. This node is one of these primaries, or a fallback replica.
    pub(crate) required: Requirement,
}

/// The purpose of a read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Goal {
    /// A client's get.
    Get(Want),
    /// A client's query.
    Query { path: Bytes },
    /// A client's request for the outcome of an earlier write.
    Outcome(WriteId),
    /// A read that precedes the given write to the same key.
    PreRead { write: OpId },
    /// The owner's read before it writes back a resolution.
    WriteBack,
}

/// The result of an internal read that this node made for one of its writes.
#[derive(Clone)]
pub(crate) struct PreReadResult {
    pub(crate) target: Target,
    /// The join of all replies.
    pub(crate) state: KeyState,
    /// The time against which expiry is evaluated.
    pub(crate) viewed_at: Millis,
    /// Whether enough replicas replied.
    pub(crate) quorum: Result<(), Problem>,
    /// The nodes whose states were joined.
    pub(crate) replied: Vec<NodeId>,
    /// How many of them are primaries that are not being rebuilt.
    pub(crate) complete_copies: u32,
    /// Whether the state covers the context that the read was required to reach.
    pub(crate) caught_up: Result<(), Problem>,
}

/// The checked writes of a round, which are to be applied to a state in order.
pub(crate) struct Evaluation {
    pub(crate) round: OpId,
    pub(crate) target: Target,
    /// The key's state, without an open proposal.
    pub(crate) base: KeyState,
    /// The ballot that the writes' own ballots follow, or `None` if all writes are known to fail.
    pub(crate) after: Option<Ballot>,
    /// Whether there must be a proposal even if no write changes the state.
    pub(crate) must_propose: bool,
    pub(crate) writes: Vec<OpId>,
}

/// The result of an [`Evaluation`]. No write is answered before the replicas have confirmed it.
pub(crate) enum Evaluated {
    /// All writes fail on the base.
    Refusals,
    /// The key's next state, which contains its ballot.
    Proposal(Box<KeyState>),
    /// The base or a client knows a write of this ballot, so the round needs a higher one.
    Outbid(Ballot),
}

/// A view that hides a version, in a keyspace that has a conflict log.
pub(crate) struct Resolved {
    pub(crate) read: PreReadResult,
    /// The plugin's answer, or `None` if no plugin was called.
    pub(crate) answer: Option<PluginAnswer>,
    pub(crate) waiter: LogWaiter,
}

/// What waits until a resolution is in the conflict log.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum LogWaiter {
    /// Its reader has been answered already.
    Nobody,
    WriteBack,
    /// The get with this id. The entry is written at this level.
    Get(OpId, Level),
}

/// Returns the level of a log entry for a request that needs so many replicas. A request that one replica can answer
/// may have no more within reach.
pub(crate) fn log_level(needed: u32) -> Level {
    if needed == 1 { Level::One } else { Level::Keyspace }
}
