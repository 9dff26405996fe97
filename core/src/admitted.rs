//! What `coordinator`, `reads` and `writes` hand one another through the node.
//!
//! In and out: plain values. Absent: decisions.

use crate::id::{Millis, OpId};
use crate::origin::Origin;
use crate::quorum::Need;
use crate::request::{Problem, Want, WriteId};
use crate::ring::Primaries;
use crate::target::Target;
use crate::version::KeyState;
use bytes::Bytes;

/// A request for one key that this node coordinates.
pub(crate) struct Admitted {
    pub(crate) origin: Origin,
    pub(crate) target: Target,
    /// How many replicas must answer.
    pub(crate) need: Need,
    /// Whether stand-ins count.
    pub(crate) sloppy: bool,
    pub(crate) deadline: Millis,
    /// The key's primaries. This node is one of them, or stands in.
    pub(crate) primaries: Primaries,
}

/// What a read is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Goal {
    /// A client's get.
    Get(Want),
    /// A client's query.
    Query { path: Bytes },
    /// A client's question about an earlier write.
    Outcome(WriteId),
    /// A look at the key before this write of it.
    Look { write: OpId },
    /// An owner's look before it stores a resolution.
    WriteBack,
}

/// What a read found that this node made for a write of its own.
pub(crate) struct Looked {
    pub(crate) target: Target,
    /// The join of all answers.
    pub(crate) state: KeyState,
    /// What has expired is judged by this time.
    pub(crate) viewed_at: Millis,
    /// Whether enough replicas answered.
    pub(crate) quorum: Result<(), Problem>,
    /// Whether the state covers all that the read had to find.
    pub(crate) caught_up: Result<(), Problem>,
}
