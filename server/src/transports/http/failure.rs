//! Turns a gRPC status into an `application/problem+json` response (RFC 9457).
//!
//! The body has the fields of `merganser.v1.Problem`, and the headers repeat its advice as gRPC's trailers do.

use super::{documents, ids, json};
use crate::services::messages::problem::problem_of;
use bytes::Bytes;
use hyper::header::{ALLOW, ETAG, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::{Response, StatusCode};
use merganser_proto::metadata;
use merganser_proto::v1::problem::{Detail, Effect, Retry};
use serde_json::Value;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

pub(super) const CONTENT_TYPE: &str = "application/problem+json";

/// A failure that only HTTP has: its name and its status.
pub(super) type Refusal = (&'static str, StatusCode);

pub(super) const KEY_NOT_FOUND: Refusal = ("key_not_found", StatusCode::NOT_FOUND);
pub(super) const UNKNOWN_PATH: Refusal = ("unknown_path", StatusCode::NOT_FOUND);
pub(super) const UNKNOWN_METHOD: Refusal = ("unknown_method", StatusCode::METHOD_NOT_ALLOWED);
pub(super) const UNKNOWN_HOST: Refusal = ("unknown_host", StatusCode::FORBIDDEN);
pub(super) const CROSS_ORIGIN: Refusal = ("cross_origin", StatusCode::FORBIDDEN);
pub(super) const ACTIVE_USE: Refusal = ("active_use", StatusCode::FORBIDDEN);
pub(super) const TOO_SLOW: Refusal = ("too_slow", StatusCode::REQUEST_TIMEOUT);
pub(super) const UNSUPPORTED_ENCODING: Refusal = ("unsupported_encoding", StatusCode::UNSUPPORTED_MEDIA_TYPE);
pub(super) const UNSUPPORTED_PATCH: Refusal = ("unsupported_patch", StatusCode::UNSUPPORTED_MEDIA_TYPE);
pub(super) const REFUSALS: [Refusal; 9] = [
    KEY_NOT_FOUND,
    UNKNOWN_PATH,
    UNKNOWN_METHOD,
    UNKNOWN_HOST,
    CROSS_ORIGIN,
    ACTIVE_USE,
    TOO_SLOW,
    UNSUPPORTED_ENCODING,
    UNSUPPORTED_PATCH,
];

/// The fields of `Problem` that the body lacks. It has `status` and `detail` instead, and never omits a context.
pub(super) const OMITTED_FIELDS: [&str; 3] = ["code", "message", "context_omitted"];
const CONTEXT_REQUIRED: &str = "the write must say what it replaces: send the `Merganser-Context` or `If-Match` \
    header with the context of a read, or `If-None-Match: *` for a new key. A put can instead add `?blind`";

/// Returns the status of a refusal, which changed nothing and is not worth retrying.
pub(super) fn refusal((name, _): Refusal, message: impl Into<String>) -> Status {
    let mut status = Status::failed_precondition(message);
    status.metadata_mut().insert(metadata::PROBLEM, MetadataValue::from_static(name));
    status
}

pub(super) fn response(status: &Status) -> Response<Bytes> {
    let mut problem = problem_of(status);
    let given = status.metadata().as_ref();
    let (code_name, code_status) = of_code(status.code());
    let name = given.get(metadata::PROBLEM).and_then(|name| name.to_str().ok()).unwrap_or(code_name);
    let refused = REFUSALS.iter().find(|(known, _)| *known == name).map(|(_, status)| *status);
    let of_detail = problem.detail.as_ref().and_then(|detail| of_detail(detail, problem.retry()));
    let http_status = refused.or(of_detail).unwrap_or(code_status);
    if let Some(Detail::ContextRequired(_)) = problem.detail {
        problem.message = CONTEXT_REQUIRED.into();
    }
    if let Some(Detail::BaseNeeded(_)) = problem.detail {
        problem.message.push_str(", as the part `base` of a multipart/form-data body, and add `?with_base`");
    }

    let mut body = json::to_object("Problem", &problem);
    body.retain(|field, _| !OMITTED_FIELDS.contains(&field.as_str()));
    body.insert("title".into(), http_status.canonical_reason().into());
    body.insert("status".into(), http_status.as_u16().into());
    body.insert("detail".into(), problem.message.as_str().into());
    body.insert("problem".into(), name.into());
    if let Some(id) = given.get(&ids::HEADER).filter(|_| problem.effect() == Effect::Unknown) {
        body.insert("request_id".into(), id.to_str().unwrap_or_default().into());
    }

    let mut response = super::response(CONTENT_TYPE, json::to_bytes(&body));
    *response.status_mut() = http_status;
    let headers = response.headers_mut();
    for (name, value) in given {
        if name.as_str().starts_with("merganser-")
            || name == ALLOW
            || name == ETAG
            || name == documents::ACCEPT_PATCH
        {
            headers.insert(name, value.clone());
        }
    }
    for (header, field) in
        [(metadata::PROBLEM, "problem"), (metadata::EFFECT, "effect"), (metadata::RETRY, "retry")]
    {
        if let Some(value) = body.get(field).and_then(Value::as_str).and_then(|value| value.parse().ok()) {
            headers.insert(header, value);
        }
    }
    if let Some(ms) = given.get(metadata::RETRY_AFTER_MS).and_then(|ms| ms.to_str().ok()?.parse::<u32>().ok())
    {
        headers.insert(RETRY_AFTER, ms.div_ceil(1_000).into());
    }
    if http_status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Returns the HTTP status of a detail, if it is more exact than that of the gRPC code.
fn of_detail(detail: &Detail, retry: Retry) -> Option<StatusCode> {
    Some(match detail {
        Detail::Changed(_) => StatusCode::PRECONDITION_FAILED,
        Detail::ContextRequired(_) | Detail::BaseNeeded(_) => StatusCode::PRECONDITION_REQUIRED,
        Detail::TooLarge(large)
            if ["value", "patch", "operation", "module", "body"].contains(&large.what.as_str()) =>
        {
            StatusCode::PAYLOAD_TOO_LARGE
        }
        Detail::InvalidValue(invalid) if invalid.kind == merganser_json_edit::CONFLICT => {
            StatusCode::CONFLICT
        }
        Detail::InvalidValue(_) | Detail::RequestIdReused(_) => StatusCode::UNPROCESSABLE_ENTITY,
        Detail::KeyTooHot(_) => StatusCode::TOO_MANY_REQUESTS,
        Detail::DiskFull(_) => StatusCode::INSUFFICIENT_STORAGE,
        _ if retry == Retry::OtherNode => StatusCode::SERVICE_UNAVAILABLE,
        _ => return None,
    })
}

/// Returns the name and the HTTP status of a gRPC code.
fn of_code(code: Code) -> Refusal {
    match code {
        Code::InvalidArgument => ("invalid_argument", StatusCode::BAD_REQUEST),
        Code::OutOfRange => ("out_of_range", StatusCode::BAD_REQUEST),
        Code::Unauthenticated => ("unauthenticated", StatusCode::UNAUTHORIZED),
        Code::PermissionDenied => ("permission_denied", StatusCode::FORBIDDEN),
        Code::NotFound => ("not_found", StatusCode::NOT_FOUND),
        Code::AlreadyExists => ("already_exists", StatusCode::CONFLICT),
        Code::FailedPrecondition => ("failed_precondition", StatusCode::CONFLICT),
        Code::Aborted => ("aborted", StatusCode::CONFLICT),
        Code::ResourceExhausted => ("resource_exhausted", StatusCode::CONFLICT),
        Code::Unimplemented => ("unimplemented", StatusCode::NOT_IMPLEMENTED),
        Code::Unavailable | Code::Cancelled => ("unavailable", StatusCode::SERVICE_UNAVAILABLE),
        Code::DeadlineExceeded => ("deadline_exceeded", StatusCode::GATEWAY_TIMEOUT),
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => {
            ("internal", StatusCode::INTERNAL_SERVER_ERROR)
        }
    }
}
