//! The reasons why a request fails. Each corresponds to a different next step for the caller.

use super::{Acks, PLUGIN_TIMED_OUT};
use crate::base::id::{Dot, KeyspaceId};
use crate::model::catalog::MissingRight;
use crate::model::version::context::{BadToken, CONTEXT_BYTES_MAX, Context, TokenSigner};
use bytes::Bytes;

/// Why a request failed. Nothing was stored unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// Too few replicas were available. Nothing was written or read.
    #[error(
        "not enough replicas: {needed} needed, {reachable} reachable{}; retry later. Outside atomic keyspaces, a put \
         or patch without a condition needs no majority, and a removal with a query's context needs no read quorum",
        being_rebuilt(*rebuilding)
    )]
    NotEnoughReplicas {
        /// The number of replicas required.
        needed: u32,
        /// The number that are reachable or replied in time.
        reachable: u32,
        /// The number that replied but do not count, because their replaced disk is being rebuilt.
        rebuilding: u32,
    },
    /// The write may or may not become visible.
    #[error("the write may or may not have taken effect {}", cause.explain(acks))]
    Uncertain {
        /// Why the outcome is unknown.
        cause: UncertainCause,
        /// The write's dot, or `None` if another node was coordinating it.
        dot: Option<Dot>,
        /// A context token that covers the write. A read with it as `at_least` shows whether the write is
        /// visible. Empty if there is no dot.
        context: Bytes,
        /// The replicas that are known to have stored the write.
        acks: Acks,
    },
    /// The put would leave too many siblings or too many bytes, because it replaces too few of them (R12).
    #[error(
        "sibling limit reached: the key has {siblings} siblings totaling {size_bytes} bytes (limits: {limit} siblings, {limit_bytes} bytes); \
         read them and put one value with the context of that read"
    )]
    SiblingLimit {
        /// The current number of siblings.
        siblings: u32,
        /// The keyspace's sibling limit.
        limit: u32,
        /// The total size of the siblings and the rejected value.
        size_bytes: u64,
        /// The size limit.
        limit_bytes: u64,
        /// A context token that covers all siblings.
        context: Bytes,
    },
    /// A lattice key has too many unjoined operands, or too many bytes in them, to accept another put or
    /// operation (R12).
    #[error(
        "operand limit reached: the key has {operands} unjoined operands totaling {size_bytes} bytes (limits: {operands_max} operands, {size_bytes_max} bytes); \
         get --siblings shows why; retry once the plugin has joined them, or delete them with the context in this error"
    )]
    OperandLimit {
        /// The current number of operands.
        operands: u32,
        /// The keyspace's `siblings_max`.
        operands_max: u32,
        /// The total size, including the rejected put.
        size_bytes: u64,
        /// [`crate::base::limits::CLIENT_STATE_BYTES_MAX`].
        size_bytes_max: u64,
        /// A context token that covers all operands.
        context: Bytes,
    },
    /// The condition of a conditional write failed. Nothing was done.
    #[error(
        "the key has changed since it was read, or already has a value; nothing was done; read the key again"
    )]
    Changed {
        /// A context token that covers what was found.
        context: Bytes,
        /// Whether this is a retry, and no earlier attempt took effect or ever will. Only Paxos can tell.
        is_conclusive: bool,
    },
    /// The write must be merged, and the node no longer has its base. Nothing was done.
    #[error(
        "the key has changed, and the node no longer has the value that this write is based on; nothing was \
         done; repeat the write with that value as its base"
    )]
    BaseNeeded,
    /// No state that covers the context could be reached in time; nothing was done.
    #[error(
        "no reachable replica has all the writes that the context covers; nothing was done; retry, \
         or read the key again"
    )]
    Stale {
        /// The last dot of each range of missing writes, at most 16.
        missing: Vec<Dot>,
    },
    /// A size limit was exceeded.
    #[error("{what} has {size_bytes} bytes, the limit is {limit_bytes}")]
    TooLarge {
        /// What is too large, such as `key`, `value` or `context`.
        what: &'static str,
        /// The actual size.
        size_bytes: u64,
        /// The limit.
        limit_bytes: u64,
    },
    /// The keyspace's plugin refused the value or operation.
    #[error("rejected by the keyspace's plugin ({kind}): {reason}")]
    InvalidValue {
        /// The error kind that the plugin gave.
        kind: String,
        /// The plugin's message.
        reason: String,
    },
    /// The keyspace's policy requires a causal context or an explicit blind write.
    #[error(
        "causal context required: send the context of your last read or write of this key, or request a \
         blind write"
    )]
    ContextRequired,
    /// The context token does not decode, or its signature does not match this key and cluster.
    #[error("{}", if *.forged { "the causal context was altered, or belongs to another key or cluster; read the key again" } else { "malformed causal context; send it exactly as it was received" })]
    InvalidContext {
        /// Whether the token decodes but its signature does not match.
        forged: bool,
    },
    /// A context or page token was signed with a newer key than this node has. Nothing was done.
    #[error(
        "this node does not know the key that signed the token; nothing was done; try another node, \
         and read again if none accepts it"
    )]
    UnknownSeal,
    /// The user lacks the required permission. Nothing was done.
    #[error(transparent)]
    MissingRight(#[from] MissingRight),
    /// This node does not know the keyspace.
    #[error("there is no keyspace {keyspace:?}; create it, or restore it if it was dropped")]
    UnknownKeyspace {
        /// The requested keyspace name.
        keyspace: String,
    },
    /// The node shed the request. Nothing was done.
    #[error("node overloaded; retry after {retry_after_ms} ms")]
    Overloaded {
        /// How long to wait before retrying.
        retry_after_ms: u32,
    },
    /// The node's disk is full, so it accepts only deletes. Nothing was done.
    #[error(
        "the disk of node {node:?} is full and accepts only deletes; nothing was done; free disk \
         space there, or see `merganser cluster status` for other ways out"
    )]
    DiskFull {
        /// The node's name.
        node: String,
    },
    /// A different request for this key used the same id. Nothing was done.
    #[error(
        "the request id was already used for a different request for this key; nothing was done; use \
         a new id for each request"
    )]
    RequestIdReused,
    /// The write's deadline has passed, or refers to an earlier boot of this node. Nothing was done.
    #[error(
        "the write came too late, or may have waited past its timeout while this node was paused; \
         nothing was done; send it again, with a new `until` if it had one"
    )]
    Late,
    /// The key's request rate exceeds its keyspace's `key_rate_max`. Nothing was done.
    #[error(
        "per-key rate limit of {limit_per_s} requests per second exceeded; retry after {retry_after_ms} ms"
    )]
    KeyTooHot {
        /// The keyspace's limit.
        limit_per_s: u32,
        /// How long to wait before retrying.
        retry_after_ms: u32,
    },
    /// A field of the request is invalid.
    #[error("{field}: {reason}")]
    InvalidArgument {
        /// The invalid field.
        field: &'static str,
        /// Why it is invalid.
        reason: String,
    },
    /// The request needed a plugin call, which failed (R7). Nothing was written.
    #[error("plugin call failed: {reason}")]
    Unresolved {
        /// The kind of failure.
        cause: UnresolvedCause,
        /// A human-readable explanation.
        reason: String,
    },
    /// The node's clock is skewed, and the write's order or expiry depends on it (R15). Nothing was done.
    #[error(
        "clock skew: the clock of node {node:?} is {} ms {} the other nodes', so it rejects writes \
         whose order or expiry depends on the clock; nothing was done; try another node, and correct \
         the wrong clock",
        .ahead_ms.unsigned_abs(), if *.ahead_ms < 0 { "behind" } else { "ahead of" }
    )]
    ClockSkew {
        /// The node's name.
        node: String,
        /// How far the clock is ahead; negative if it is behind.
        ahead_ms: i64,
    },
    /// The node is drained, because an operator is about to stop it. Nothing was done.
    #[error(
        "node {node:?} is about to be stopped and accepts no more requests; nothing was done; try \
         another node"
    )]
    NotServing {
        /// The node's name.
        node: String,
    },
    /// This node cannot read or write its disk.
    #[error("storage failed: {reason}")]
    Storage {
        /// A human-readable explanation.
        reason: String,
    },
}

/// Why the outcome of a write is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UncertainCause {
    /// Too few replicas acknowledged in time. A retry can settle it.
    Unacknowledged,
    /// The key no longer shows whether an earlier attempt took effect, so no retry can settle it.
    Forgotten,
}

impl UncertainCause {
    fn explain(self, acks: &Acks) -> String {
        match self {
            UncertainCause::Unacknowledged => format!(
                "(acknowledgements: {} received, {} needed); retry with the same request id",
                acks.replicas.len(),
                acks.needed
            ),
            UncertainCause::Forgotten => {
                "(the key no longer remembers its first attempt); read the key".into()
            }
        }
    }
}

/// Why a plugin has produced no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnresolvedCause {
    /// The plugin failed or declined.
    Failed,
    /// The request's time ran out while the plugin was at work.
    TimedOut,
    /// Operands of a lattice wait to be validated or joined in the background.
    Pending,
    /// The request reached a node that had not compiled the plugin yet.
    Compiling,
}

impl Problem {
    /// Returns the error for a write that too few replicas have acknowledged, and that has no context.
    pub fn unacknowledged(dot: Option<Dot>, acks: Acks) -> Problem {
        Problem::Uncertain { cause: UncertainCause::Unacknowledged, dot, context: Bytes::new(), acks }
    }

    /// Returns the error for a retry whose key no longer shows whether the first attempt took effect.
    pub fn forgotten(acks: Acks) -> Problem {
        Problem::Uncertain { cause: UncertainCause::Forgotten, dot: None, context: Bytes::new(), acks }
    }

    /// Returns the error for a plugin that failed or declined.
    pub fn plugin_failed(reason: impl Into<String>) -> Problem {
        Problem::Unresolved { cause: UnresolvedCause::Failed, reason: reason.into() }
    }

    /// Returns the error for a request whose time ran out while the plugin was at work.
    pub fn plugin_timed_out() -> Problem {
        Problem::Unresolved { cause: UnresolvedCause::TimedOut, reason: PLUGIN_TIMED_OUT.into() }
    }
}

fn being_rebuilt(replicas: u32) -> String {
    match replicas {
        0 => String::new(),
        _ => {
            format!(", {replicas} more are being rebuilt after a disk replacement and do not count yet")
        }
    }
}

impl TokenSigner {
    /// Verifies a client's context token for this key. Returns its context, or the error for the client.
    pub fn open(&self, keyspace: KeyspaceId, key: &[u8], token: &Bytes) -> Result<Context, Problem> {
        self.verify_and_decode(keyspace, key, token).map_err(|bad| match bad {
            BadToken::TooLong => Problem::TooLarge {
                what: "context",
                size_bytes: token.len() as u64,
                limit_bytes: CONTEXT_BYTES_MAX as u64,
            },
            BadToken::Malformed => Problem::InvalidContext { forged: false },
            BadToken::Forged => Problem::InvalidContext { forged: true },
            BadToken::UnknownKey => Problem::UnknownSeal,
        })
    }
}
