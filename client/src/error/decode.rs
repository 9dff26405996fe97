//! Decodes an [`Error`] from a gRPC status, or from a `Problem` in status details, a batch or a pipeline.
//!
//! The next step depends on an error's typed detail and cause. Where a library reports a fact only as text, a change of
//! that text may turn a certain failure into an uncertain one, but never the reverse.

use super::types::Error;
use crate::{
    context::{Context, Details},
    entry::dot_from_wire,
    grpc_only::NOT_A_NODE,
    tls_failure,
    uncertain::Uncertain,
};
use merganser_proto::v1::{self, problem::Detail};
use prost::Message;
use std::time::Duration;
use tonic::{Code, Status};

/// The type name of a `Problem` in gRPC status details.
const PROBLEM_TYPE: &str = "merganser.v1.Problem";
/// Stands for a timeout in [`Error::Unresolved`], which cannot gain a field because programs may destructure it.
/// Decoding gives this reason to that cause and to no other.
const PLUGIN_TIMED_OUT: &str = "no answer before the request's deadline";

impl Error {
    /// Returns the error for a request that the client has held back, so that no node was tried.
    pub(crate) fn not_sent(because: &str) -> Error {
        Error::Unavailable {
            node: String::new(),
            reason: format!("not sent, because {because}"),
            sent: false,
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
            Code::Unimplemented => {
                Error::Unavailable { node: node.into(), reason: NOT_A_NODE.into(), sent: false }
            }
            // No node answers `Unknown`. It stands for a response that ended without a status.
            code if local || code == Code::Unknown => {
                Error::Unavailable { node: node.into(), reason: reason(status), sent: true }
            }
            code => from_code(code as u32, status.message().to_owned()),
        }
    }

    /// Converts a `Problem` from a batch, a pipeline or the details of a status.
    pub(crate) fn from_problem(problem: v1::Problem) -> Error {
        let Some(detail) = problem.detail else { return from_advice(problem) };
        match detail {
            Detail::NotEnoughReplicas(d) if d.of_voters => {
                Error::NoMajority { needed: d.needed, reachable: d.reachable }
            }
            Detail::Uncertain(d)
                if !d.change.is_empty() && d.cause() == v1::uncertain::Cause::Unacknowledged =>
            {
                Error::UnconfirmedChange { change: d.change, reason: problem.message }
            }
            Detail::Uncertain(d) if !d.change.is_empty() => Error::UncertainChange { change: Some(d.change) },
            Detail::NotEnoughReplicas(d) => {
                Error::NotEnoughReplicas { needed: d.needed, reachable: d.reachable, refilling: d.refilling }
            }
            Detail::Uncertain(d) => {
                let is_forgotten = d.is_forgotten();
                let is_unacknowledged = d.cause() == v1::uncertain::Cause::Unacknowledged;
                let acks = d.acks.unwrap_or_default();
                Error::Uncertain(Box::new(Uncertain {
                    dot: d.dot.map(dot_from_wire),
                    replicas: acks.replicas,
                    needed: acks.needed,
                    cause: problem.message,
                    is_forgotten,
                    is_unacknowledged,
                    is_changed: false,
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
            Detail::Changed(d) => {
                let details = Details { is_conclusive: d.conclusive, ..Details::default() };
                Error::Changed { context: Context::new(d.context, details) }
            }
            Detail::Stale(d) => {
                Error::Stale { missing: d.missing.into_iter().map(dot_from_wire).collect(), found: None }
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
            Detail::BaseNeeded(_) => Error::BaseNeeded,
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
            Detail::Unresolved(d) if d.is_timeout() => Error::plugin_timeout(),
            Detail::Unresolved(d) if d.reason == PLUGIN_TIMED_OUT => {
                Error::Unresolved { reason: format!("the plugin says: {}", d.reason) }
            }
            Detail::Unresolved(d) => Error::Unresolved { reason: d.reason },
            Detail::ClockSkew(d) => Error::ClockSkew { node: d.node, ahead_ms: d.ahead_ms },
        }
    }

    /// Returns whether the request's time ran out while the plugin was at work, so that a longer timeout may help.
    pub fn is_plugin_timeout(&self) -> bool {
        matches!(self, Error::Unresolved { reason } if reason == PLUGIN_TIMED_OUT)
    }

    pub(crate) fn plugin_timeout() -> Error {
        Error::Unresolved { reason: PLUGIN_TIMED_OUT.into() }
    }

    /// Returns the error for a reply that violates the protocol.
    pub(crate) fn protocol(reason: impl Into<String>) -> Error {
        Error::Server { code: Code::Internal as u32, reason: reason.into() }
    }
}

/// Extracts the `Problem` from a status's details. Undecodable details are ignored, because the status code
/// is enough to classify the error.
fn problem_of(status: &Status) -> Option<v1::Problem> {
    let details = tonic_types::Status::decode(status.details()).ok()?.details;
    let problem = details.into_iter().find(|any| any.type_url.ends_with(PROBLEM_TYPE))?;
    v1::Problem::decode(problem.value.as_slice()).ok()
}

/// Classifies a problem that has no detail, or one that is newer than this client, by the node's advice.
fn from_advice(problem: v1::Problem) -> Error {
    use v1::problem::{Effect, Retry};
    let is_retryable = matches!(problem.retry(), Retry::SameNode | Retry::OtherNode);
    if !is_retryable || problem.code == Code::Internal as u32 {
        return from_code(problem.code, problem.message);
    }
    let sent = problem.effect() != Effect::None;
    Error::Unavailable { node: "the node".into(), reason: problem.message, sent }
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

/// Describes the innermost cause, which is the most specific: "Connection refused (os error 111)".
fn reason(status: &Status) -> String {
    let Some(cause) = causes(status).last() else { return status.message().to_owned() };
    // This is how a TLS alert looks to a client that expects plaintext HTTP/2.
    if cause.downcast_ref().and_then(h2::Error::reason) == Some(h2::Reason::FRAME_SIZE_ERROR) {
        return tls_failure::NO_PLAINTEXT.into();
    }
    let words = cause.to_string();
    tls_failure::explain(cause).or_else(|| tls_failure::explain_message(&words)).unwrap_or(words)
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    let first = std::error::Error::source(status);
    std::iter::successors(first, |error| error.source())
}

#[cfg(test)]
#[path = "decode_test.rs"]
mod decode_test;
