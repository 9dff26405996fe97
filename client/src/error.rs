//! The client's [`Error`] type, with one variant for each way in which a caller may want to react.
//!
//! Errors are decoded from gRPC statuses and from the `Problem` messages in status details, batches and
//! pipelines. Each has structured fields, a stable [`Error::code`] and an [`Error::hint`] with the next step.
//! The `retry` module decides which errors are retried.

use crate::{
    Context,
    client::PendingWrite,
    entry::{Entry, Written},
    tls,
};
use merganser_primitives::id::{ActorId, Dot};
use merganser_proto::v1::{self, problem::Detail};
use prost::Message;
use std::{fmt, time::Duration};
use tonic::{Code, Status};

/// The type name of a `Problem` in gRPC status details.
const PROBLEM_TYPE: &str = "merganser.v1.Problem";

/// Why a request failed. Only [`Error::Uncertain`] and [`Error::UncertainChange`] mean that a write may have
/// taken effect.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Error {
    /// No node responded. If `sent` is true, a node may still have received the request.
    Unavailable {
        /// The last node tried.
        node: String,
        /// Why the attempt at that node failed.
        reason: String,
        /// Whether the request may have left this process.
        sent: bool,
    },
    /// Fewer replicas are reachable than the quorum requires. Nothing was changed.
    NotEnoughReplicas {
        /// The number of replicas that the quorum requires.
        needed: u32,
        /// The number of replicas that the coordinator could reach.
        reachable: u32,
        /// The number of additional replicas that responded but do not count, because their replaced disks
        /// are being rebuilt.
        refilling: u32,
    },
    /// The write may or may not take effect. See [`Uncertain`] for how to retry it or check its outcome.
    Uncertain(Box<Uncertain>),
    /// An administrative change could not reach a majority of the voters. Nothing was changed.
    NoMajority {
        /// The number of voters required: a majority, or all of them for a cluster's first change.
        needed: u32,
        /// The number of voters that agreed or could have agreed.
        reachable: u32,
    },
    /// An administrative change may or may not take effect.
    UncertainChange {
        /// The id to pass to [`crate::Admin::change_holds`]. `None` if the node did not respond.
        change: Option<String>,
    },
    /// The key's siblings exceed the limit on their number or total size, and the put does not replace enough
    /// of them.
    SiblingLimit {
        /// The number of siblings that the key has.
        siblings: u32,
        /// The number of siblings at which blind puts are rejected.
        limit: u32,
        /// The total size that the siblings would have after this put.
        size_bytes: u64,
        /// The limit on the total size of the siblings.
        limit_bytes: u64,
        /// A context that covers all the siblings.
        context: Context,
    },
    /// A lattice key has too many operands, or too many bytes in operands, that its plugin has not merged.
    OperandLimit {
        /// The number of unmerged operands.
        operands: u32,
        /// The limit on the number of unmerged operands.
        operands_max: u32,
        /// The total size of the operands, including this put.
        size_bytes: u64,
        /// The limit on the total size of the operands.
        size_bytes_max: u64,
        /// A context that covers all the operands.
        context: Context,
    },
    /// The condition of a conditional write was not met. Nothing was changed.
    Changed {
        /// A context that covers the versions found. A write with it replaces them without having read them.
        context: Context,
    },
    /// No reachable replica has all the writes that a context or session covers. Nothing was changed.
    Stale {
        /// The last dot of each missing run of writes; at most 16.
        missing: Vec<Dot>,
        /// For a get, the entry without the missing writes. `None` if that could not be read in time either.
        found: Option<Box<Entry>>,
    },
    /// A key, value or reply exceeds its size limit.
    TooLarge {
        /// What is too large, such as `key`, `value` or `reply`.
        what: String,
        /// The actual size.
        size_bytes: u64,
        /// The size limit.
        limit_bytes: u64,
    },
    /// The keyspace's plugin rejected the value or operation.
    InvalidValue {
        /// The kind of error, as reported by the plugin.
        kind: String,
        /// The plugin's error message.
        reason: String,
    },
    /// A put or delete has no context and is not marked as blind.
    ContextRequired,
    /// The context was not issued by this cluster for this key.
    InvalidContext {
        /// True if the signature does not match; false if the context is malformed.
        forged: bool,
    },
    /// A context or page token was signed with a key that the contacted nodes do not know yet. Nothing was
    /// changed.
    UnknownSeal,
    /// The keyspace does not exist.
    UnknownKeyspace {
        /// The name of the keyspace.
        keyspace: String,
    },
    /// The node is overloaded.
    Overloaded {
        /// How long to wait before retrying.
        retry_after: Duration,
    },
    /// A node's disk is full, so it accepts only deletes. Nothing was changed.
    DiskFull {
        /// The name of the node.
        node: String,
    },
    /// Requests for this key exceed the keyspace's per-key rate limit at one node.
    KeyTooHot {
        /// How long to wait before retrying.
        retry_after: Duration,
    },
    /// The write reached the node after its deadline, or its deadline refers to an earlier boot of the node.
    /// Nothing was changed.
    Late,
    /// The request id was already used for a different request on this key. Nothing was changed.
    RequestIdReused,
    /// The request is invalid.
    InvalidArgument {
        /// The name of the invalid field.
        field: String,
        /// Why the field is invalid.
        reason: String,
    },
    /// A single value was required, but the key has unresolved siblings.
    Unresolved {
        /// Why the siblings are unresolved.
        reason: String,
    },
    /// A node's clock is skewed relative to the other nodes, so it rejects `lww` writes and writes with a
    /// TTL. Nothing was changed.
    ClockSkew {
        /// The name of the node.
        node: String,
        /// How far the node's clock is ahead. Negative if it is behind.
        ahead_ms: i64,
    },
    /// A node is drained for shutdown and no longer accepts requests. Nothing was changed.
    NotServing {
        /// The name of the node.
        node: String,
    },
    /// The caller is not authenticated or lacks a required right. Nothing was changed.
    MissingRight {
        /// The authenticated user. Empty if the caller is not authenticated.
        principal: String,
        /// The required right, such as `read`, `write` or `admin`. Empty if any authenticated user is
        /// allowed.
        right: String,
        /// The keyspace that the right applies to. Empty if the right is cluster-wide or no keyspace is
        /// named.
        keyspace: String,
        /// The node's error message.
        reason: String,
    },
    /// An object with this name already exists.
    AlreadyExists {
        /// The node's error message, which names the object.
        what: String,
    },
    /// No object with this name exists.
    NotFound {
        /// The node's error message, which names the object.
        what: String,
    },
    /// A concurrent administrative change was applied first. Nothing was changed.
    Conflict {
        /// The node's error message.
        what: String,
        /// The current revision. Empty if the object kept changing.
        revision: String,
    },
    /// A cluster-wide limit has been reached.
    LimitReached {
        /// What is limited.
        what: String,
        /// The limit.
        limit: u64,
        /// For the plugin limit: some plugins that no keyspace uses, in a form accepted for removal.
        unused: Vec<String>,
    },
    /// The request is not allowed in the cluster's current state.
    Refused {
        /// Why the request was refused.
        reason: String,
    },
    /// The node had an internal error, or sent a reply that this client does not understand.
    Server {
        /// The gRPC code.
        code: u32,
        /// The error message.
        reason: String,
    },
}

/// A write that may or may not take effect. It can be [retried](Uncertain::retry) or
/// [checked](Uncertain::is_visible).
#[derive(Clone, Debug)]
pub struct Uncertain {
    /// The dot that the write has if it takes effect. `None` if no coordinator reported one.
    pub dot: Option<Dot>,
    /// The replicas that are known to have the write.
    pub replicas: Vec<String>,
    /// The number of acknowledgements that the quorum required.
    pub needed: u32,
    /// The most recent failure.
    pub cause: String,
    /// A context that covers the write. Empty if no coordinator reported one.
    pub(crate) context: Context,
    /// The write, for retrying. `None` in an error that was only decoded from a reply.
    pub(crate) pending: Option<PendingWrite>,
}

impl Uncertain {
    /// Retries the write with the same request id and a new full timeout.
    ///
    /// A node that knows the outcome of an earlier attempt does not apply the write again; see `request_id`
    /// in `kv.proto` for the limits of this deduplication. In an `lww` keyspace, the write keeps the time of
    /// its first attempt.
    pub async fn retry(&self) -> Result<Written, Error> {
        match &self.pending {
            Some(pending) => pending.send().await,
            None => Err(Error::Uncertain(Box::new(self.clone()))),
        }
    }
}

impl Error {
    /// Returns a stable, machine-readable name for the kind of error.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Unavailable { .. } => "unavailable",
            Error::NotEnoughReplicas { .. } => "not_enough_replicas",
            Error::NoMajority { .. } => "no_majority",
            Error::Uncertain(_) | Error::UncertainChange { .. } => "uncertain",
            Error::SiblingLimit { .. } => "sibling_limit",
            Error::OperandLimit { .. } => "operand_limit",
            Error::Changed { .. } => "changed",
            Error::Stale { .. } => "stale",
            Error::TooLarge { .. } => "too_large",
            Error::InvalidValue { .. } => "invalid_value",
            Error::ContextRequired => "context_required",
            Error::InvalidContext { .. } => "invalid_context",
            Error::UnknownSeal => "unknown_seal",
            Error::UnknownKeyspace { .. } => "unknown_keyspace",
            Error::Overloaded { .. } => "overloaded",
            Error::DiskFull { .. } => "disk_full",
            Error::KeyTooHot { .. } => "key_too_hot",
            Error::Late => "late",
            Error::RequestIdReused => "request_id_reused",
            Error::InvalidArgument { .. } => "invalid_argument",
            Error::Unresolved { .. } => "unresolved",
            Error::ClockSkew { .. } => "clock_skew",
            Error::NotServing { .. } => "not_serving",
            Error::MissingRight { .. } => "missing_right",
            Error::AlreadyExists { .. } => "already_exists",
            Error::NotFound { .. } => "not_found",
            Error::Conflict { .. } => "conflict",
            Error::LimitReached { .. } => "limit_reached",
            Error::Refused { .. } => "refused",
            Error::Server { .. } => "server",
        }
    }

    /// Returns a description of the failure, without advice. It reads well after "failed: ".
    pub fn what(&self) -> String {
        match self {
            Error::Unavailable { node, reason, .. } => format!("no node responded; {node}: {reason}"),
            Error::NotEnoughReplicas { needed, reachable, refilling: 0 } => {
                format!("not enough replicas: {needed} required, {reachable} reachable; nothing was changed")
            }
            Error::NotEnoughReplicas { needed, reachable, refilling: rebuilding } => {
                format!(
                    "not enough replicas: {needed} required, {reachable} available, {rebuilding} \
                     more rebuilding a replaced disk"
                )
            }
            Error::NoMajority { needed, reachable } => {
                format!(
                    "no majority of voters: {needed} required, {reachable} available; nothing was changed"
                )
            }
            Error::UncertainChange { change: None } => {
                "the node received the change but did not respond; the change may or may not take \
                 effect"
                    .to_owned()
            }
            Error::UncertainChange { change: Some(change) } => {
                format!("the change {change} may or may not take effect")
            }
            Error::Uncertain(write) => {
                let dot = write.dot.map(|dot| format!(" as {dot}")).unwrap_or_default();
                let (acks, needed) = (write.replicas.len(), write.needed);
                let counted =
                    if needed > 0 { format!(" ({acks} of {needed} replicas)") } else { String::new() };
                let id = write.request_id().map(|id| format!(" {:032x}", u128::from_be_bytes(id.0)));
                let id = id.unwrap_or_default();
                format!("the write{id} may or may not become visible{dot}{counted}: {}", write.cause)
            }
            Error::SiblingLimit { siblings, size_bytes, limit_bytes, .. } if size_bytes > limit_bytes => {
                format!(
                    "sibling size limit exceeded: the key has {siblings} siblings, which would total \
                     {size_bytes} bytes with this put; the limit is {limit_bytes}"
                )
            }
            Error::SiblingLimit { siblings, limit, .. } => {
                format!("too many siblings: the key has {siblings}, and the limit for a blind put is {limit}")
            }
            Error::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, .. } => format!(
                "too many unmerged operands: the key has {operands} totaling {size_bytes} bytes; the \
                 limit is {operands_max} totaling {size_bytes_max} bytes"
            ),
            Error::Changed { .. } => {
                "write condition failed: the key has changed or already has a value; nothing was \
                 changed"
                    .into()
            }
            Error::Stale { .. } => {
                "no reachable replica has all the writes that the context covers; nothing was changed".into()
            }
            Error::TooLarge { what, size_bytes, limit_bytes } => {
                format!("{what} too large: {size_bytes} bytes; the limit is {limit_bytes}")
            }
            Error::InvalidValue { kind, reason } => {
                format!("rejected by the keyspace's plugin ({kind}): {reason}")
            }
            Error::ContextRequired => "the write has no causal context".into(),
            Error::InvalidContext { forged: true } => {
                "the context was not issued by this cluster for this key".into()
            }
            Error::InvalidContext { forged: false } => "malformed causal context".into(),
            Error::UnknownSeal => {
                "the context or page token was signed with a key that the node does not know; \
                 nothing was changed"
                    .into()
            }
            Error::UnknownKeyspace { keyspace } => format!("keyspace `{keyspace}` does not exist"),
            Error::Overloaded { retry_after } => {
                format!("node overloaded; retry after {} ms", retry_after.as_millis())
            }
            Error::DiskFull { node } => {
                format!("disk full on node {node}: it accepts only deletes; nothing was changed")
            }
            Error::KeyTooHot { retry_after } => {
                format!("rate limit exceeded for this key; retry after {} ms", retry_after.as_millis())
            }
            Error::RequestIdReused => {
                "the request id was already used for a different request on this key; nothing was \
                 changed"
                    .into()
            }
            Error::Late => "the write reached the node too late; nothing was changed".into(),
            Error::InvalidArgument { field, reason } => format!("`{field}`: {reason}"),
            Error::Unresolved { reason } => format!("the key is unresolved: {reason}"),
            Error::ClockSkew { node, ahead_ms } => format!(
                "clock skew: node {node} is {} ms {} the majority of members, so it rejects lww \
                 writes and writes with a TTL; nothing was changed",
                ahead_ms.unsigned_abs(),
                if *ahead_ms < 0 { "behind" } else { "ahead of" }
            ),
            Error::NotServing { node } => {
                format!(
                    "node {node} is drained for shutdown and no longer accepts requests; nothing was \
                     changed"
                )
            }
            Error::MissingRight { principal, right, keyspace, reason } => {
                let right = match (right.as_str(), keyspace.as_str()) {
                    ("", _) => return reason.clone(),
                    (right, "") => right.to_owned(),
                    (right, keyspace) => format!("{right}:{keyspace}"),
                };
                match principal.as_str() {
                    "" if reason.contains(right.as_str()) => reason.clone(),
                    "" => format!("{reason} (this needs the right {right})"),
                    principal => format!("{principal} lacks the right {right}"),
                }
            }
            Error::AlreadyExists { what } | Error::NotFound { what } => what.clone(),
            Error::Conflict { what, .. } => what.clone(),
            Error::LimitReached { what, limit, unused } if unused.is_empty() => {
                format!("{what}: the limit is {limit}")
            }
            Error::LimitReached { what, limit, unused } => {
                format!("{what}: the limit is {limit}; unused: {}", unused.join(", "))
            }
            Error::Refused { reason } => reason.clone(),
            Error::Server { code, reason } => {
                format!("server error ({:?}): {reason}", Code::from(*code as i32))
            }
        }
    }

    /// Returns advice on what to do next. Empty if [`Error::what`] already includes it.
    pub fn hint(&self) -> &'static str {
        match self {
            Error::Unavailable { reason, .. } => tls::advice(reason).unwrap_or(
                "check that a node is running at that address and whether it uses TLS, or specify \
                 other addresses",
            ),
            Error::NotEnoughReplicas { .. } => "wait for nodes to come back, or use a smaller quorum",
            Error::NoMajority { .. } => {
                "key reads and writes are not affected; start the other voters, or if they are \
                 permanently lost, see `merganser cluster recover --help`"
            }
            Error::UncertainChange { change: None } => {
                "check with `merganser cluster status` that a majority of the voters is running, and \
                 check whether the change was applied before retrying"
            }
            Error::UncertainChange { .. } => {
                "run `merganser cluster outcome CHANGE` to find out, once a majority of the voters \
                 is available"
            }
            Error::Uncertain(_) => {
                "check the write's outcome, or retry the same write: a node that knows of it does \
                 not apply it again"
            }
            Error::SiblingLimit { .. } => "get the key, resolve its siblings, and put with that context",
            Error::OperandLimit { .. } => {
                "retry once the plugin has merged them, or get the siblings to see why it has not, \
                 and delete them"
            }
            Error::Changed { .. } => "get the key again and decide whether to repeat the write",
            Error::Stale { .. } => "try again, or get the key again and use the context of that reply",
            Error::TooLarge { what, .. } => match what.as_str() {
                "key" => "choose a shorter key",
                "context" => "get the key again and write with the context of that reply",
                "result" => "query a part of the state by its path",
                "state" => "shrink the state first by removing or clearing its contents",
                "reply" => "use a streaming get, or request less data",
                "module" => "make the plugin smaller: optimize for size and strip it",
                "content_type" => "choose a shorter content type",
                _ => "send less: a value may be split over several keys",
            },
            Error::InvalidValue { .. } => {
                "for a write, send a value that the keyspace's plugin accepts; for a read, use a \
                 query that it accepts, or inspect the stored value"
            }
            Error::ContextRequired => {
                "get the key and write with its context, or explicitly request a blind write"
            }
            Error::InvalidContext { .. } => "get the key again and write with the context of that reply",
            Error::UnknownSeal => {
                "try again; if the error persists, the token belongs to another cluster, so read again"
            }
            Error::UnknownKeyspace { .. } => {
                "create it with `merganser keyspace create NAME`; if it was dropped, restore it with \
                 `merganser keyspace restore NAME`"
            }
            Error::Overloaded { .. } => "try again later, or send fewer concurrent requests",
            Error::DiskFull { .. } => {
                "free up disk space on that node, or delete unneeded keys; it resumes accepting \
                 writes automatically"
            }
            Error::KeyTooHot { .. } => "request the key less often, or raise the keyspace's key_rate_max",
            Error::RequestIdReused => {
                "generate a new id for each request, and reuse it only for retries of that request"
            }
            Error::Late => {
                "try again; if the error persists, the network or the node is delaying requests by seconds"
            }
            Error::InvalidArgument { .. } => "correct the request; retrying it unchanged will not succeed",
            Error::Unresolved { .. } => {
                "get the siblings: the plugin may resolve them later; otherwise delete the ones that \
                 it rejects, or put one value with their context"
            }
            Error::ClockSkew { .. } => "use another node, and correct the clock of that machine (NTP)",
            Error::NotServing { .. } => "use another node",
            Error::MissingRight { principal, .. } if principal.is_empty() => {
                "provide an access token for this cluster (MERGANSER_TOKEN, --token-file), or a \
                 client certificate (--tls) issued to a user's name"
            }
            Error::MissingRight { .. } => {
                "ask an operator to grant it with `merganser user grant`, or use another access token"
            }
            Error::AlreadyExists { .. } => "choose another name, or update the existing one",
            Error::NotFound { what } if what.starts_with("there is no keyspace") => {
                "see `merganser keyspace list`; `merganser keyspace list --dropped` shows those that can be restored"
            }
            Error::NotFound { what } if what.starts_with("there is no plugin") => {
                "see `merganser plugin list`"
            }
            Error::NotFound { what } if what.starts_with("there is no principal") => {
                "see `merganser user list`"
            }
            Error::NotFound { .. } => "list the existing ones to check the name",
            Error::Conflict { .. } => "check the current state, and repeat the change if it is still needed",
            Error::LimitReached { .. } => "remove some that are unused",
            Error::Refused { .. } => "",
            Error::Server { .. } => "check the node's log",
        }
    }

    /// Converts the status of a unary call to `node`.
    pub(crate) fn from_status(node: &str, status: &Status) -> Error {
        if let Some(problem) = problem_of(status) {
            return Error::from_problem(problem);
        }
        // tonic attaches a source to errors that occurred locally. A status sent by a node has none.
        let local = std::error::Error::source(status).is_some();
        match status.code() {
            Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted => {
                Error::Unavailable {
                    node: node.into(),
                    reason: reason(status),
                    sent: !never_connected(status),
                }
            }
            // Every node implements these services and ends each response with a gRPC status, so something
            // else is listening at that address. It may be a proxy that lost its backend, so only
            // `Unimplemented` proves that the request had no effect.
            code if code == Code::Unimplemented || is_no_grpc(status) => Error::Unavailable {
                node: node.into(),
                reason: "the server at that address is not a Merganser node, or runs a different version"
                    .into(),
                sent: code != Code::Unimplemented,
            },
            _ if local => Error::Unavailable { node: node.into(), reason: reason(status), sent: true },
            code => from_code(code as u32, status.message().to_owned()),
        }
    }

    /// Converts a `Problem` from a batch, a pipeline or the details of a status.
    pub(crate) fn from_problem(problem: v1::Problem) -> Error {
        let Some(detail) = problem.detail else { return from_code(problem.code, problem.message) };
        match detail {
            Detail::NotEnoughReplicas(d) if d.of_voters => {
                Error::NoMajority { needed: d.needed, reachable: d.reachable }
            }
            Detail::Uncertain(d) if !d.change.is_empty() => Error::UncertainChange { change: Some(d.change) },
            Detail::NotEnoughReplicas(d) => {
                Error::NotEnoughReplicas { needed: d.needed, reachable: d.reachable, refilling: d.refilling }
            }
            Detail::Uncertain(d) => {
                let acks = d.acks.unwrap_or_default();
                Error::Uncertain(Box::new(Uncertain {
                    dot: d.dot.map(dot),
                    replicas: acks.replicas,
                    needed: acks.needed,
                    cause: problem.message,
                    context: Context::from_bytes(d.context),
                    pending: None,
                }))
            }
            Detail::SiblingLimit(d) => Error::SiblingLimit {
                siblings: d.siblings,
                limit: d.limit,
                size_bytes: d.size_bytes,
                limit_bytes: d.limit_bytes,
                context: Context::from_bytes(d.context),
            },
            Detail::OperandLimit(d) => Error::OperandLimit {
                operands: d.operands,
                operands_max: d.operands_max,
                size_bytes: d.size_bytes,
                size_bytes_max: d.size_bytes_max,
                context: Context::from_bytes(d.context),
            },
            Detail::Changed(d) => Error::Changed { context: Context::from_bytes(d.context) },
            Detail::Stale(d) => {
                Error::Stale { missing: d.missing.into_iter().map(dot).collect(), found: None }
            }
            Detail::DiskFull(d) => Error::DiskFull { node: d.node },
            Detail::NotServing(d) => Error::NotServing { node: d.node },
            Detail::TooLarge(d) => {
                Error::TooLarge { what: d.what, size_bytes: d.size_bytes, limit_bytes: d.limit_bytes }
            }
            Detail::InvalidValue(d) => Error::InvalidValue { kind: d.kind, reason: d.reason },
            Detail::ContextRequired(_) => Error::ContextRequired,
            Detail::InvalidContext(d) => match d.reason() {
                v1::invalid_context::Reason::UnknownSeal => Error::UnknownSeal,
                reason => Error::InvalidContext { forged: reason == v1::invalid_context::Reason::Forged },
            },
            Detail::UnknownKeyspace(d) => Error::UnknownKeyspace { keyspace: d.keyspace },
            Detail::Overloaded(d) => {
                Error::Overloaded { retry_after: Duration::from_millis(d.retry_after_ms.into()) }
            }
            Detail::KeyTooHot(d) => {
                Error::KeyTooHot { retry_after: Duration::from_millis(d.retry_after_ms.into()) }
            }
            Detail::Late(_) => Error::Late,
            Detail::MissingRight(d) => Error::MissingRight {
                principal: d.principal,
                right: d.right,
                keyspace: d.keyspace,
                reason: problem.message,
            },
            Detail::RequestIdReused(_) => Error::RequestIdReused,
            Detail::Conflict(d) => Error::Conflict { what: problem.message, revision: d.revision },
            Detail::LimitReached(d) => Error::LimitReached { what: d.what, limit: d.limit, unused: d.unused },
            Detail::InvalidArgument(d) => Error::InvalidArgument { field: d.field, reason: d.reason },
            Detail::Unresolved(d) => Error::Unresolved { reason: d.reason },
            Detail::ClockSkew(d) => Error::ClockSkew { node: d.node, ahead_ms: d.ahead_ms },
        }
    }

    /// Returns the error for a reply that violates the protocol.
    pub(crate) fn protocol(reason: impl Into<String>) -> Error {
        Error::Server { code: Code::Internal as u32, reason: reason.into() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hint() {
            "" => f.write_str(&self.what()),
            hint => write!(f, "{}; {hint}", self.what()),
        }
    }
}

impl std::error::Error for Error {}

pub(crate) fn dot(dot: v1::Dot) -> Dot {
    Dot { actor: ActorId(dot.actor), counter: dot.counter }
}

/// Extracts the `Problem` from a status's details. Undecodable details are ignored, because the status code
/// is enough to classify the error.
fn problem_of(status: &Status) -> Option<v1::Problem> {
    let details = tonic_types::Status::decode(status.details()).ok()?.details;
    let problem = details.into_iter().find(|any| any.type_url.ends_with(PROBLEM_TYPE))?;
    v1::Problem::decode(problem.value.as_slice()).ok()
}

/// Classifies an error that has no details by its gRPC code.
fn from_code(code: u32, message: String) -> Error {
    match Code::from(code as i32) {
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted => {
            Error::Unavailable { node: "the node".into(), reason: message, sent: true }
        }
        Code::InvalidArgument | Code::OutOfRange => {
            Error::InvalidArgument { field: "request".into(), reason: message }
        }
        Code::AlreadyExists => Error::AlreadyExists { what: message },
        Code::NotFound => Error::NotFound { what: message },
        Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated => {
            Error::Refused { reason: message }
        }
        _ => Error::Server { code, reason: message },
    }
}

/// Returns whether connecting failed, in which case the node cannot have seen the request.
fn never_connected(status: &Status) -> bool {
    causes(status).any(|cause| cause.is::<tonic::ConnectError>())
}

/// Returns whether the response was HTTP without a gRPC status. tonic reports this only in the message text.
fn is_no_grpc(status: &Status) -> bool {
    let message = status.message();
    message.contains("grpc-status header missing") || message.contains("missing grpc-status trailer")
}

/// Describes the innermost cause, which is the most specific: "Connection refused (os error 111)".
fn reason(status: &Status) -> String {
    match causes(status).last() {
        Some(cause) => tls::explain(cause).unwrap_or_else(|| match cause.to_string() {
            // This is how a TLS alert looks to a client that expects plaintext HTTP/2.
            words if words.contains("frame with invalid size") => tls::NO_PLAINTEXT.into(),
            words => tls::explain_message(&words).unwrap_or(words),
        }),
        None => status.message().to_owned(),
    }
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    let first = std::error::Error::source(status);
    std::iter::successors(first, |error| error.source())
}

#[cfg(test)]
#[path = "error_test.rs"]
mod error_test;
