//! Reads the tables in `clients/conformance`. The Rust client's retry tests include this file too.

use merganser_proto::v1::{self, problem::Detail};
use serde_json::Value;

pub(crate) fn failures() -> serde_json::Map<String, Value> {
    serde_json::from_str(include_str!("../../clients/conformance/failures.json")).unwrap()
}

pub(crate) fn steps() -> Vec<Value> {
    serde_json::from_str(include_str!("../../clients/conformance/steps.json")).unwrap()
}

pub(crate) fn outcomes() -> Vec<Value> {
    serde_json::from_str(include_str!("../../clients/conformance/outcomes.json")).unwrap()
}

/// Returns a failure as a `Problem`, or `None` if it is a refused connection. The detail `future` is left
/// out, which is how it looks to a client after decoding.
pub(crate) fn problem(failure: &Value) -> Option<v1::Problem> {
    let upper = |field: &str| failure[field].as_str().unwrap_or("unspecified").to_uppercase();
    Some(v1::Problem {
        code: failure["code"].as_u64()? as u32,
        message: "scripted".into(),
        detail: failure["detail"].as_str().filter(|name| *name != "future").map(|name| detail(name, failure)),
        effect: v1::problem::Effect::from_str_name(&format!("EFFECT_{}", upper("effect"))).unwrap().into(),
        retry: v1::problem::Retry::from_str_name(&format!("RETRY_{}", upper("retry"))).unwrap().into(),
        ..Default::default()
    })
}

fn detail(name: &str, failure: &Value) -> Detail {
    use v1::invalid_context::Reason;
    let retry_after_ms = failure["retry_after_ms"].as_u64().unwrap_or_default() as u32;
    let cause = failure["cause"].as_i64().unwrap_or_default() as i32;
    let reason = if failure["unknown_seal"] == true { Reason::UnknownSeal } else { Reason::Forged };
    match name {
        "uncertain" => Detail::Uncertain(v1::Uncertain {
            dot: failure["dot"].as_u64().map(|counter| v1::Dot { actor: u64::MAX, counter }),
            cause,
            ..Default::default()
        }),
        "not_enough_replicas" => Detail::NotEnoughReplicas(v1::NotEnoughReplicas {
            of_voters: failure["of_voters"] == true,
            ..Default::default()
        }),
        "overloaded" => Detail::Overloaded(v1::Overloaded { retry_after_ms }),
        "key_too_hot" => Detail::KeyTooHot(v1::KeyTooHot { retry_after_ms }),
        "invalid_context" => Detail::InvalidContext(v1::InvalidContext { reason: reason.into() }),
        "too_large" => Detail::TooLarge(v1::TooLarge { what: "value".into(), ..Default::default() }),
        "stale" => Detail::Stale(Default::default()),
        "not_serving" => Detail::NotServing(Default::default()),
        "clock_skew" => Detail::ClockSkew(Default::default()),
        "disk_full" => Detail::DiskFull(Default::default()),
        "late" => Detail::Late(Default::default()),
        "base_needed" => Detail::BaseNeeded(Default::default()),
        "changed" => Detail::Changed(Default::default()),
        "sibling_limit" => Detail::SiblingLimit(Default::default()),
        "operand_limit" => Detail::OperandLimit(Default::default()),
        "unresolved" => Detail::Unresolved(v1::Unresolved {
            reason: failure["reason"].as_str().unwrap_or_default().into(),
            cause,
        }),
        "context_required" => Detail::ContextRequired(Default::default()),
        "request_id_reused" => Detail::RequestIdReused(Default::default()),
        "invalid_value" => Detail::InvalidValue(Default::default()),
        "invalid_argument" => Detail::InvalidArgument(Default::default()),
        "unknown_keyspace" => Detail::UnknownKeyspace(Default::default()),
        "missing_right" => Detail::MissingRight(Default::default()),
        "conflict" => Detail::Conflict(Default::default()),
        "limit_reached" => Detail::LimitReached(Default::default()),
        _ => panic!("failures.json has the unknown detail `{name}`"),
    }
}
