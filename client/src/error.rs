//! Why a request failed: one variant for each thing a caller may want to do about it.
//!
//! In: gRPC statuses and the `Problem`s inside them or beside other outcomes. Out: [`Error`], with
//! the facts in fields, a stable [`Error::code`] and a [`Error::hint`] of what to do next.
//! Absent: whether to try again; that is `retry`.

use crate::{
    Context,
    client::PendingWrite,
    entry::{Entry, Written},
    tls,
};
use merganser_core::id::{ActorId, Dot};
use merganser_proto::v1::{self, problem::Detail};
use prost::Message;
use std::{fmt, time::Duration};
use tonic::{Code, Status};

/// Where the server puts its `Problem`s.
const PROBLEM_TYPE: &str = "merganser.v1.Problem";

/// Why a request failed. Only [`Error::Uncertain`] and [`Error::UncertainChange`] leave open whether something was written.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Error {
    /// No node answered. Where `sent`, a node may still have received the request.
    Unavailable {
        /// The last node tried.
        node: String,
        /// What went wrong with it.
        reason: String,
        /// Whether the request may have left this process.
        sent: bool,
    },
    /// Nothing was changed: fewer replicas within reach than the quorum needs.
    NotEnoughReplicas {
        /// What the quorum needs.
        needed: u32,
        /// What the coordinator could reach.
        reachable: u32,
        /// More that answered and do not count: their disks were replaced, and are being refilled.
        refilling: u32,
    },
    /// The write may or may not become visible.
    Uncertain(Box<Uncertain>),
    /// Nothing was changed: an operator's change needs a majority of the voters.
    NoMajority {
        /// A majority; all, for the first change of a cluster.
        needed: u32,
        /// Voters that agreed, or could have.
        reachable: u32,
    },
    /// An operator's change may or may not be made.
    UncertainChange {
        /// For [`crate::Admin::change_holds`]. None: the node that was asked gave no answer.
        change: Option<String>,
    },
    /// The key has too many siblings, or too many bytes in them, for a put that does not replace enough of them.
    SiblingLimit {
        /// How many it has.
        siblings: u32,
        /// How many a blind put may find.
        limit: u32,
        /// What they would come to with this put.
        size_bytes: u64,
        /// What they may come to.
        limit_bytes: u64,
        /// Covers them.
        context: Context,
    },
    /// A lattice's key holds too much that its plugin has not joined.
    OperandLimit {
        /// How many operands it has.
        operands: u32,
        /// How many a put may find.
        operands_max: u32,
        /// Bytes of all of them, with the put.
        size_bytes: u64,
        /// How many there may be.
        size_bytes_max: u64,
        /// Covers them.
        context: Context,
    },
    /// The key is not as the condition of the write says. Nothing was done.
    Changed {
        /// Covers what was found, unseen.
        context: Context,
    },
    /// No replica within reach holds all that a context or a session covers. Nothing was done.
    Stale {
        /// Of each run of writes that is missing the last one, 16 at most.
        missing: Vec<Dot>,
        /// Of a get: what there is without them. None: that could not be read in time either.
        found: Option<Box<Entry>>,
    },
    /// A key, value, or reply beyond its limit.
    TooLarge {
        /// `key`, `value`, `reply`, …
        what: String,
        /// Its size.
        size_bytes: u64,
        /// The most there may be.
        limit_bytes: u64,
    },
    /// The keyspace's plugin refused the value or the operation.
    InvalidValue {
        /// In the plugin's own words.
        kind: String,
        /// In the plugin's own words.
        reason: String,
    },
    /// A put or delete without a context that did not say `blind`.
    ContextRequired,
    /// The context is not one that this cluster made for this key.
    InvalidContext {
        /// True: its seal does not match. False: it does not even parse.
        forged: bool,
    },
    /// A context or page token was sealed with a key that the nodes which were asked do not know yet. Nothing was done.
    UnknownSeal,
    /// No keyspace has this name.
    UnknownKeyspace {
        /// The name.
        keyspace: String,
    },
    /// The node has too much to do.
    Overloaded {
        /// When to ask again.
        retry_after: Duration,
    },
    /// The disk of a node is full: it takes nothing but deletes. Nothing was changed.
    DiskFull {
        /// Whose.
        node: String,
    },
    /// More requests for this one key than its keyspace allows at one node.
    KeyTooHot {
        /// When to ask again.
        retry_after: Duration,
    },
    /// Nothing was changed: the write came to the node when it was already given up, or by the time of an earlier
    /// boot of it.
    Late,
    /// Nothing was changed: another request of this key came with the same id.
    RequestIdReused,
    /// The request makes no sense.
    InvalidArgument {
        /// Which field.
        field: String,
        /// Why.
        reason: String,
    },
    /// One value was asked for, and there are siblings that nothing settled.
    Unresolved {
        /// Why not.
        reason: String,
    },
    /// The clock of a node is off those of the others: it takes no writes that a clock orders (`lww`) or ends (with a time to
    /// live). Nothing was changed.
    ClockSkew {
        /// Whose.
        node: String,
        /// Negative: behind.
        ahead_ms: i64,
    },
    /// A node is about to be stopped and takes no more requests. Nothing was changed.
    NotServing {
        /// Which.
        node: String,
    },
    /// Whoever asks may not do this, or nobody knows who asks. Nothing was changed.
    MissingRight {
        /// Whom the cluster takes this client for; empty: nobody that it knows.
        principal: String,
        /// What he would need: `read`, `write`, `admin`, …; empty: to be somebody is enough.
        right: String,
        /// Of which keyspace; empty: it is a right of the whole cluster, or none is named.
        keyspace: String,
        /// The node's words.
        reason: String,
    },
    /// Something of this name exists already.
    AlreadyExists {
        /// What.
        what: String,
    },
    /// Nothing of this name exists.
    NotFound {
        /// What.
        what: String,
    },
    /// Another operator's change came first; nothing was done.
    Conflict {
        /// What.
        what: String,
        /// The revision that it has now; empty: it was being changed all the time.
        revision: String,
    },
    /// The cluster has as much of this as it may.
    LimitReached {
        /// Of what.
        what: String,
        /// How much there may be.
        limit: u64,
        /// Of plugins: some that no keyspace needs, as they can be named to be removed.
        unused: Vec<String>,
    },
    /// The state of the cluster forbids it.
    Refused {
        /// Why.
        reason: String,
    },
    /// The node answered with something that this client does not understand, or failed inside.
    Server {
        /// The gRPC code.
        code: u32,
        /// The node's words.
        reason: String,
    },
}

/// A write of unknown fate.
#[derive(Clone, Debug)]
pub struct Uncertain {
    /// The dot it has if it becomes visible, where a coordinator told.
    pub dot: Option<Dot>,
    /// Replicas that are known to have it.
    pub replicas: Vec<String>,
    /// How many were needed.
    pub needed: u32,
    /// What happened last.
    pub cause: String,
    /// Covers the write; empty where nobody told.
    pub(crate) context: Context,
    /// The write itself; none for one item of a raw reply.
    pub(crate) pending: Option<PendingWrite>,
}

impl Uncertain {
    /// Tries once more, for another full timeout, with the same request id. Where a node knows what became of an earlier
    /// attempt, the write has no second effect (see `request_id` in `kv.proto` for how long that is so, and where not); in an
    /// `lww` keyspace it counts as of the first attempt.
    pub async fn retry(&self) -> Result<Written, Error> {
        match &self.pending {
            Some(pending) => pending.send().await,
            None => Err(Error::Uncertain(Box::new(self.clone()))),
        }
    }
}

impl Error {
    /// A stable name of the variant, for programs that print errors.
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

    /// What happened, as a fragment that completes "failed: …".
    pub fn what(&self) -> String {
        match self {
            Error::Unavailable { node, reason, .. } => format!("no node answered; {node}: {reason}"),
            Error::NotEnoughReplicas { needed, reachable, refilling: 0 } => {
                format!("{needed} replicas are needed and {reachable} can be reached; nothing was changed")
            }
            Error::NotEnoughReplicas { needed, reachable, refilling } => {
                format!(
                    "{needed} replicas are needed and {reachable} can answer, beside {refilling} whose disk is being refilled"
                )
            }
            Error::NoMajority { needed, reachable } => {
                format!("nothing was changed: {needed} voters must agree, and {reachable} can")
            }
            Error::UncertainChange { change: None } => {
                "the node got the change and gave no answer; the change may or may not be made".to_owned()
            }
            Error::UncertainChange { change: Some(change) } => {
                format!("the change {change} may or may not be made")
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
                    "the key has {siblings} siblings; with this put they would have {size_bytes} bytes, at most {limit_bytes} are allowed"
                )
            }
            Error::SiblingLimit { siblings, limit, .. } => {
                format!("the key has {siblings} siblings and a blind put may find {limit} at most")
            }
            Error::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, .. } => format!(
                "the key holds {operands} operands of {size_bytes} bytes that are not joined; at most {operands_max} of {size_bytes_max} bytes are allowed"
            ),
            Error::Changed { .. } => {
                "the key has changed, or has a value, against the condition of the write; nothing was done"
                    .into()
            }
            Error::Stale { .. } => {
                "no replica within reach holds all that the context covers; nothing was done".into()
            }
            Error::TooLarge { what, size_bytes, limit_bytes } => {
                format!("{what} of {size_bytes} bytes; at most {limit_bytes} are allowed")
            }
            Error::InvalidValue { kind, reason } => {
                format!("the keyspace's plugin refused it ({kind}): {reason}")
            }
            Error::ContextRequired => "a write without a context".into(),
            Error::InvalidContext { forged: true } => {
                "the context was not made by this cluster for this key".into()
            }
            Error::InvalidContext { forged: false } => "the bytes given as a context are not one".into(),
            Error::UnknownSeal => {
                "the node does not know the key that has sealed the token; nothing was done".into()
            }
            Error::UnknownKeyspace { keyspace } => format!("no keyspace is called `{keyspace}`"),
            Error::Overloaded { retry_after } => {
                format!("the node has too much to do; it asks for {} ms", retry_after.as_millis())
            }
            Error::DiskFull { node } => {
                format!("the disk at node {node} is full: only deletes are taken there; nothing was changed")
            }
            Error::KeyTooHot { retry_after } => {
                format!("too many ask for this key; the node asks for {} ms", retry_after.as_millis())
            }
            Error::RequestIdReused => {
                "the request id was used for another request of this key; nothing was changed".into()
            }
            Error::Late => "the write reached the node too late; nothing was changed".into(),
            Error::InvalidArgument { field, reason } => format!("`{field}`: {reason}"),
            Error::Unresolved { reason } => format!("the key is unresolved: {reason}"),
            Error::ClockSkew { node, ahead_ms } => format!(
                "the clock of node {node} is {} ms {} those of most members, and it takes no writes that a clock orders or ends; nothing was changed",
                ahead_ms.unsigned_abs(),
                if *ahead_ms < 0 { "behind" } else { "ahead of" }
            ),
            Error::NotServing { node } => {
                format!("node {node} is about to be stopped and takes no more requests; nothing was changed")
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
                format!("{what}: the limit is {limit}; nobody uses {}", unused.join(", "))
            }
            Error::Refused { reason } => reason.clone(),
            Error::Server { code, reason } => {
                format!("the node failed ({:?}): {reason}", Code::from(*code as i32))
            }
        }
    }

    /// What to do next. Empty where [`Error::what`] says it already.
    pub fn hint(&self) -> &'static str {
        match self {
            Error::Unavailable { reason, .. } => tls::advice(reason).unwrap_or(
                "check that a node runs at that address and whether it speaks TLS, or name others",
            ),
            Error::NotEnoughReplicas { .. } => "wait for nodes to come back, or ask for a smaller quorum",
            Error::NoMajority { .. } => {
                "keys are read and written as before; start the other voters, or if they are gone for good see `merganser cluster recover --help`"
            }
            Error::UncertainChange { change: None } => {
                "see by `merganser cluster status` that most voters run, and look at what holds before you ask again"
            }
            Error::UncertainChange { .. } => {
                "`merganser cluster outcome CHANGE` says which, once most voters are there"
            }
            Error::Uncertain(_) => {
                "look its outcome up, or retry the same write: a node that knows of it does not do it again"
            }
            Error::SiblingLimit { .. } => "get the key, settle its siblings, and put with that context",
            Error::OperandLimit { .. } => {
                "try again once the plugin has joined them, or get the siblings, see why it has not, and delete them"
            }
            Error::Changed { .. } => "get the key again, and decide anew",
            Error::Stale { .. } => "try again, or get the key again and use the context of that reply",
            Error::TooLarge { what, .. } => match what.as_str() {
                "key" => "choose a shorter key",
                "context" => "get the key again and write with the context of that reply",
                "result" => "ask for a part of the state, by its path",
                "state" => "make the state smaller first: remove or clear what it holds",
                "reply" => "get it with a streaming call, or ask for less",
                "module" => "build the plugin smaller: optimise for size, strip it",
                "content_type" => "choose a shorter content type",
                _ => "send less: a value may be split over several keys",
            },
            Error::InvalidValue { .. } => {
                "a write: send what the plugin of this keyspace accepts; a read: ask as it does, or look at what is stored"
            }
            Error::ContextRequired => "get the key and write with its context, or write blind on purpose",
            Error::InvalidContext { .. } => "get the key again and write with the context of that reply",
            Error::UnknownSeal => "try again; if it stays so, the token is of another cluster: read anew",
            Error::UnknownKeyspace { .. } => {
                "create it with `merganser keyspace create NAME`; if it was dropped, `merganser keyspace restore NAME` brings it back"
            }
            Error::Overloaded { .. } => "try again later, or send less at once",
            Error::DiskFull { .. } => {
                "make room on that node's disk, or delete what nobody needs: it takes values again by itself"
            }
            Error::KeyTooHot { .. } => "ask for it less often, or raise the keyspace's key_rate_max",
            Error::RequestIdReused => {
                "draw a new id for each request, and repeat it with each retry of that request"
            }
            Error::Late => "try again; if it stays, the network or the node holds requests back for seconds",
            Error::InvalidArgument { .. } => "change the request; it will not succeed as it is",
            Error::Unresolved { .. } => {
                "get the siblings: the plugin may answer later; otherwise delete those that it refuses, or put one value with their context"
            }
            Error::ClockSkew { .. } => "ask another node, and set the clock of that machine right (NTP)",
            Error::NotServing { .. } => "ask another node",
            Error::MissingRight { principal, .. } if principal.is_empty() => {
                "show a token of this cluster (MERGANSER_TOKEN, --token-file), or a certificate (--tls) whose name is a principal's"
            }
            Error::MissingRight { .. } => {
                "ask an operator for it, who gives it with `merganser user grant`, or show another token"
            }
            Error::AlreadyExists { .. } => "choose another name, or change the one there is",
            Error::NotFound { what } if what.starts_with("there is no keyspace") => {
                "see `merganser keyspace list`; `merganser keyspace list --dropped` shows those that can be restored"
            }
            Error::NotFound { what } if what.starts_with("there is no plugin") => {
                "see `merganser plugin list`"
            }
            Error::NotFound { what } if what.starts_with("there is no principal") => {
                "see `merganser user list`"
            }
            Error::NotFound { .. } => "list those there are",
            Error::Conflict { .. } => "look at it as it is now, and change it again if that is still wanted",
            Error::LimitReached { .. } => "remove some that nobody uses",
            Error::Refused { .. } => "",
            Error::Server { .. } => "look into the node's log",
        }
    }

    /// From a unary call's status. `node` is whom we asked.
    pub(crate) fn from_status(node: &str, status: &Status) -> Error {
        if let Some(problem) = problem_of(status) {
            return Error::from_problem(problem);
        }
        // tonic keeps the cause of what happened on this side; a status sent by a node has none.
        let local = std::error::Error::source(status).is_some();
        match status.code() {
            Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted => {
                Error::Unavailable {
                    node: node.into(),
                    reason: reason(status),
                    sent: !never_connected(status),
                }
            }
            // Every node has these services, and ends each answer with a gRPC status: something else is at that address (F28).
            // It may also be a proxy that has lost its node; only "no such service" is sure to have done nothing.
            code if code == Code::Unimplemented || is_no_grpc(status) => Error::Unavailable {
                node: node.into(),
                reason: "what answers there is no node of this store, or one of another version".into(),
                sent: code != Code::Unimplemented,
            },
            _ if local => Error::Unavailable { node: node.into(), reason: reason(status), sent: true },
            code => from_code(code as u32, status.message().to_owned()),
        }
    }

    /// From an outcome beside others, or the detail of a status.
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

    /// A reply that the protocol does not allow.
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

/// The `Problem` among a status's details. Details that do not decode are as good as none: the
/// code still tells what to do.
fn problem_of(status: &Status) -> Option<v1::Problem> {
    let details = tonic_types::Status::decode(status.details()).ok()?.details;
    let problem = details.into_iter().find(|any| any.type_url.ends_with(PROBLEM_TYPE))?;
    v1::Problem::decode(problem.value.as_slice()).ok()
}

/// What a code says where no detail came with it.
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

/// True where not even a connection came about, so that the node saw nothing of the request.
fn never_connected(status: &Status) -> bool {
    causes(status).any(|cause| cause.is::<tonic::ConnectError>())
}

/// True where the answer was HTTP without the status that gRPC ends with. The library says so in its words alone.
fn is_no_grpc(status: &Status) -> bool {
    let message = status.message();
    message.contains("grpc-status header missing") || message.contains("missing grpc-status trailer")
}

/// The innermost cause says most: "Connection refused (os error 111)".
fn reason(status: &Status) -> String {
    match causes(status).last() {
        Some(cause) => tls::explain(cause).unwrap_or_else(|| match cause.to_string() {
            // How an alert of TLS reads to whoever expects HTTP/2.
            words if words.contains("frame with invalid size") => tls::NO_PLAINTEXT.into(),
            words => tls::explain_words(&words).unwrap_or(words),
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
