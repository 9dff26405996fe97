//! Maps core's problems to gRPC status codes and typed details.
//!
//! The resulting `merganser.v1.Problem` is sent inline in batches and pipelines. In unary calls it is a
//! detail of the status (`google.rpc.Status` in `grpc-status-details-bin`), which grpcurl prints and client
//! libraries decode. The message texts come from core.

use super::advice::Advice;
use super::{convert, shorten};
use crate::cluster::directory::Directory;
use merganser_core::model::catalog::{MissingRight, Right};
use merganser_core::model::request::{Problem, UncertainCause};
use merganser_core::protocol::admin::AdminProblem;
use merganser_proto::lists;
use merganser_proto::v1::{self, invalid_context::Reason, problem::Detail};
use prost::Message;
use tonic::{Code, Status};

/// The type URL of a problem in the status details.
pub(crate) const TYPE_URL: &str = "type.googleapis.com/merganser.v1.Problem";

/// Builds a problem, with its retry advice.
pub(crate) fn new(code: Code, message: String, detail: Option<Detail>) -> v1::Problem {
    let Advice { effect, retry, .. } = Advice::of(code, detail.as_ref());
    let (effect, retry) = (effect.into(), retry.into());
    let mut problem =
        v1::Problem { code: code as u32, message, detail, effect, retry, context_omitted: false };
    shorten::texts(&mut problem, shorten::TEXT_BYTES_MAX);
    problem
}

/// Converts one of core's problems to protobuf form.
pub(crate) fn of(problem: &Problem, directory: &Directory) -> v1::Problem {
    let (code, detail) = match problem {
        // Nothing was done. A retry on another node, or later on this one, may succeed.
        Problem::NotEnoughReplicas { needed, reachable, rebuilding } => (
            Code::Unavailable,
            Some(Detail::NotEnoughReplicas(v1::NotEnoughReplicas {
                of_voters: false,
                needed: *needed,
                reachable: *reachable,
                refilling: *rebuilding,
            })),
        ),
        // gRPC defines this code as: "may be returned even if the operation has completed".
        Problem::Uncertain { cause, dot, context, acks } => (
            Code::DeadlineExceeded,
            Some(Detail::Uncertain(v1::Uncertain {
                change: String::new(),
                cause: match cause {
                    UncertainCause::Unacknowledged => v1::uncertain::Cause::Unacknowledged.into(),
                    UncertainCause::Forgotten => v1::uncertain::Cause::Forgotten.into(),
                },
                dot: dot.map(convert::dot),
                acks: Some(convert::acks(acks, directory)),
                context: context.clone(),
            })),
        ),
        Problem::SiblingLimit { siblings, limit, size_bytes, limit_bytes, context } => (
            Code::FailedPrecondition,
            Some(Detail::SiblingLimit(v1::SiblingLimit {
                siblings: *siblings,
                limit: *limit,
                context: context.clone(),
                size_bytes: *size_bytes,
                limit_bytes: *limit_bytes,
            })),
        ),
        Problem::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, context } => (
            Code::FailedPrecondition,
            Some(Detail::OperandLimit(v1::OperandLimit {
                operands: *operands,
                operands_max: *operands_max,
                size_bytes: *size_bytes,
                size_bytes_max: *size_bytes_max,
                context: context.clone(),
            })),
        ),
        // Nothing was done. A retry may succeed later, or once a replica is back.
        Problem::DiskFull { node } => {
            (Code::ResourceExhausted, Some(Detail::DiskFull(v1::DiskFull { node: node.clone() })))
        }
        Problem::NotServing { node } => {
            (Code::Unavailable, Some(Detail::NotServing(v1::NotServing { node: node.clone() })))
        }
        // gRPC lists a failed test-and-set as a use of this code.
        Problem::Changed { context, is_conclusive } => (
            Code::Aborted,
            Some(Detail::Changed(v1::Changed { context: context.clone(), conclusive: *is_conclusive })),
        ),
        Problem::Stale { missing } => {
            let missing = missing.iter().copied().map(convert::dot).collect();
            (Code::Unavailable, Some(Detail::Stale(v1::Stale { missing })))
        }
        Problem::TooLarge { what, size_bytes, limit_bytes } => (
            // The request is valid; only its reply is too large for this call.
            if *what == "reply" { Code::OutOfRange } else { Code::InvalidArgument },
            Some(Detail::TooLarge(v1::TooLarge {
                what: (*what).into(),
                size_bytes: *size_bytes,
                limit_bytes: *limit_bytes,
            })),
        ),
        Problem::InvalidValue { kind, reason } => (
            Code::InvalidArgument,
            Some(Detail::InvalidValue(v1::InvalidValue { kind: kind.clone(), reason: reason.clone() })),
        ),
        Problem::ContextRequired => {
            (Code::FailedPrecondition, Some(Detail::ContextRequired(v1::ContextRequired {})))
        }
        Problem::BaseNeeded => (Code::FailedPrecondition, Some(Detail::BaseNeeded(v1::BaseNeeded {}))),
        Problem::InvalidContext { forged } => {
            let reason = if *forged { Reason::Forged } else { Reason::Malformed };
            (
                Code::InvalidArgument,
                Some(Detail::InvalidContext(v1::InvalidContext { reason: reason.into() })),
            )
        }
        Problem::UnknownSeal => {
            let reason = Reason::UnknownSeal.into();
            (Code::FailedPrecondition, Some(Detail::InvalidContext(v1::InvalidContext { reason })))
        }
        Problem::MissingRight(missing) => return denied(missing),
        Problem::UnknownKeyspace { keyspace } => (
            Code::NotFound,
            Some(Detail::UnknownKeyspace(v1::UnknownKeyspace { keyspace: keyspace.clone() })),
        ),
        Problem::Overloaded { retry_after_ms } => (
            Code::ResourceExhausted,
            Some(Detail::Overloaded(v1::Overloaded { retry_after_ms: *retry_after_ms })),
        ),
        Problem::KeyTooHot { retry_after_ms, .. } => (
            Code::ResourceExhausted,
            Some(Detail::KeyTooHot(v1::KeyTooHot { retry_after_ms: *retry_after_ms })),
        ),
        Problem::RequestIdReused => {
            (Code::FailedPrecondition, Some(Detail::RequestIdReused(v1::RequestIdReused {})))
        }
        Problem::Late => (Code::Aborted, Some(Detail::Late(v1::Late {}))),
        Problem::InvalidArgument { field, reason } => (
            Code::InvalidArgument,
            Some(Detail::InvalidArgument(v1::InvalidArgument {
                field: (*field).into(),
                reason: reason.clone(),
            })),
        ),
        Problem::Unresolved { cause, reason } => {
            let detail =
                v1::Unresolved { cause: convert::unresolved_cause(*cause).into(), reason: reason.clone() };
            (Code::FailedPrecondition, Some(Detail::Unresolved(detail)))
        }
        // Nothing was done. A retry on another node may succeed.
        Problem::ClockSkew { node, ahead_ms } => (
            Code::Unavailable,
            Some(Detail::ClockSkew(v1::ClockSkew { node: node.clone(), ahead_ms: *ahead_ms })),
        ),
        Problem::Storage { .. } => (Code::Internal, None),
    };
    new(code, problem.to_string(), detail)
}

/// Returns the problem for a requester that lacks a right.
pub(crate) fn denied(missing: &MissingRight) -> v1::Problem {
    let MissingRight { principal, right, keyspace } = missing;
    // An anonymous requester must authenticate; an authenticated one is denied.
    let code = if principal.is_empty() { Code::Unauthenticated } else { Code::PermissionDenied };
    let detail = v1::MissingRight {
        principal: principal.clone(),
        right: right.name().into(),
        keyspace: keyspace.clone(),
    };
    new(code, missing.to_string(), Some(Detail::MissingRight(detail)))
}

/// Returns the problem for an unauthenticated requester. `right` is the right that the call needs.
pub(crate) fn unauthenticated(why: &str, right: Option<Right>) -> v1::Problem {
    let right = right.map_or("", Right::name).to_owned();
    let detail = v1::MissingRight { right, ..v1::MissingRight::default() };
    new(Code::Unauthenticated, why.into(), Some(Detail::MissingRight(detail)))
}

/// Converts a problem to the status of a unary call.
pub(crate) fn status(problem: v1::Problem) -> Status {
    let code = Code::from(problem.code as i32);
    let details = tonic_types::pb::Status {
        code: code as i32,
        message: problem.message.clone(),
        details: vec![prost_types::Any { type_url: TYPE_URL.into(), value: problem.encode_to_vec() }],
    };
    let trailers = Advice::of(code, problem.detail.as_ref()).trailers();
    Status::with_details_and_metadata(code, problem.message, details.encode_to_vec().into(), trailers)
}

/// Converts an admin problem to a status.
pub(crate) fn admin_status(problem: AdminProblem) -> Status {
    let message = problem.to_string();
    let (code, detail) = match problem {
        AdminProblem::AlreadyExists { .. } => (Code::AlreadyExists, None),
        AdminProblem::NotFound { .. } => (Code::NotFound, None),
        AdminProblem::InvalidArgument { field, reason } => (
            Code::InvalidArgument,
            Some(Detail::InvalidArgument(v1::InvalidArgument { field: field.into(), reason })),
        ),
        AdminProblem::Unverified => return status(unauthenticated(&problem.to_string(), None)),
        AdminProblem::Refused(_) => (Code::FailedPrecondition, None),
        AdminProblem::Conflict { revision, .. } => {
            let revision = revision.map_or_else(String::new, |revision| revision.to_string());
            (Code::Aborted, Some(Detail::Conflict(v1::Conflict { revision })))
        }
        AdminProblem::NoMajority { reachable, needed } => (
            Code::Unavailable,
            Some(Detail::NotEnoughReplicas(v1::NotEnoughReplicas {
                needed,
                reachable,
                refilling: 0,
                of_voters: true,
            })),
        ),
        AdminProblem::Uncertain { change } => (
            Code::DeadlineExceeded,
            Some(Detail::Uncertain(v1::Uncertain { change: change.to_string(), ..Default::default() })),
        ),
        AdminProblem::Unconfirmed { change, .. } => (
            Code::DeadlineExceeded,
            Some(Detail::Uncertain(v1::Uncertain {
                change: change.to_string(),
                cause: v1::uncertain::Cause::Unacknowledged.into(),
                ..Default::default()
            })),
        ),
        AdminProblem::LimitReached { what, limit, unused } => (
            Code::ResourceExhausted,
            Some(Detail::LimitReached(v1::LimitReached { what: what.into(), limit, unused })),
        ),
    };
    status(new(code, message, detail))
}

/// Returns the status for a call that exceeds a memory budget.
pub(crate) fn overloaded(message: &str, retry_after_ms: u32) -> Status {
    let detail = Detail::Overloaded(v1::Overloaded { retry_after_ms });
    status(new(Code::ResourceExhausted, message.into(), Some(detail)))
}

/// Returns the status for an invalid argument.
pub(crate) fn invalid(field: &'static str, reason: impl Into<String>) -> Status {
    admin_status(AdminProblem::InvalidArgument { field, reason: reason.into() })
}

/// Returns the status for an argument that exceeds its size limit.
pub(crate) fn too_large(what: &str, size_bytes: u64, limit_bytes: u64) -> Status {
    let message = format!("{what} has {size_bytes} bytes, the limit is {limit_bytes}");
    let detail = Detail::TooLarge(v1::TooLarge { what: what.into(), size_bytes, limit_bytes });
    status(new(Code::InvalidArgument, message, Some(detail)))
}

/// Returns the status for a request that was in flight when the node stopped.
pub(crate) fn node_stopping() -> Status {
    let trailers = Advice::of(Code::Unavailable, None).trailers();
    Status::with_metadata(Code::Unavailable, "this node is stopping; retry on another node", trailers)
}

/// Returns the problem in a status's details, or else one with its code and message.
pub(crate) fn problem_of(status: &Status) -> v1::Problem {
    in_details(status).unwrap_or_else(|| new(status.code(), status.message().into(), None))
}

/// Returns the problem in a status's details.
pub(crate) fn in_details(status: &Status) -> Option<v1::Problem> {
    let details = tonic_types::pb::Status::decode(status.details()).ok()?.details;
    v1::Problem::decode(&details.first()?.value[..]).ok()
}

/// Converts the refusal of a decoder whose limit is `limit_bytes` to a typed problem. Returns `None` for any other
/// status.
pub(crate) fn of_decoding(status: &Status, limit_bytes: usize) -> Option<Status> {
    // The services give these codes only with a detail.
    if !matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted) || !status.details().is_empty() {
        return of_long_list(status);
    }
    // The size is unknown, because decompression stops at the first byte too many.
    let limit_bytes = limit_bytes as u64;
    let detail = v1::TooLarge { what: "request".into(), size_bytes: limit_bytes + 1, limit_bytes };
    let message = format!("request exceeds the limit of {limit_bytes} bytes");
    Some(self::status(new(Code::InvalidArgument, message, Some(Detail::TooLarge(detail)))))
}

/// Converts the decoder's refusal of a request with too many entries to a typed problem. Returns `None` for any
/// other status.
pub(crate) fn of_long_list(refusal: &Status) -> Option<Status> {
    let detail =
        v1::InvalidArgument { field: lists::refused_field(refusal)?.into(), reason: lists::TOO_MANY.into() };
    Some(status(new(Code::InvalidArgument, refusal.message().into(), Some(Detail::InvalidArgument(detail)))))
}
