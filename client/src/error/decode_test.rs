//! Tests that each `Problem` detail maps to its variant, and that a status without usable details is still
//! classified.

use super::*;
use v1::problem::Detail;

fn problem(code: Code, detail: Detail) -> v1::Problem {
    v1::Problem { code: code as u32, message: "as told".into(), detail: Some(detail), ..Default::default() }
}

fn missing(principal: &str, right: &str, keyspace: &str) -> Detail {
    let (principal, right, keyspace) = (principal.into(), right.into(), keyspace.into());
    Detail::MissingRight(v1::MissingRight { principal, right, keyspace })
}

fn status_with(problem: &v1::Problem) -> Status {
    let any = prost_types::Any {
        type_url: format!("type.googleapis.com/{PROBLEM_TYPE}"),
        value: problem.encode_to_vec(),
    };
    let details = tonic_types::Status {
        code: problem.code as i32,
        message: problem.message.clone(),
        details: vec![any],
    };
    Status::with_details(
        Code::from(problem.code as i32),
        problem.message.clone(),
        details.encode_to_vec().into(),
    )
}

#[test]
fn every_detail_becomes_its_own_variant_with_its_facts() {
    let wire_dot = v1::Dot { actor: 0xab, counter: 7 };
    let acks = v1::Acks { replicas: vec!["a".into()], needed: 2, ..Default::default() };
    let rows = [
        (
            problem(
                Code::Unavailable,
                Detail::NotEnoughReplicas(v1::NotEnoughReplicas {
                    needed: 2,
                    reachable: 1,
                    ..Default::default()
                }),
            ),
            "not_enough_replicas",
            "not enough replicas: 2 required, 1 reachable; nothing was changed",
        ),
        (
            problem(
                Code::DeadlineExceeded,
                Detail::Uncertain(v1::Uncertain {
                    change: String::new(),
                    dot: Some(wire_dot),
                    acks: Some(acks),
                    ..Default::default()
                }),
            ),
            "uncertain",
            "the write may or may not become visible as 00000000000000ab:7 (1 of 2 replicas): as told",
        ),
        (
            problem(
                Code::ResourceExhausted,
                Detail::SiblingLimit(v1::SiblingLimit {
                    siblings: 65,
                    limit: 64,
                    context: vec![1].into(),
                    ..Default::default()
                }),
            ),
            "sibling_limit",
            "too many siblings: the key has 65, and the limit for a blind put is 64",
        ),
        (
            problem(
                Code::FailedPrecondition,
                Detail::OperandLimit(v1::OperandLimit {
                    operands: 64,
                    operands_max: 64,
                    size_bytes: 70,
                    size_bytes_max: 100,
                    context: vec![1].into(),
                }),
            ),
            "operand_limit",
            "too many unmerged operands: the key has 64 totaling 70 bytes; the limit is 64 totaling \
             100 bytes",
        ),
        (
            problem(Code::ResourceExhausted, Detail::DiskFull(v1::DiskFull { node: "b".into() })),
            "disk_full",
            "disk full on node b: it accepts only deletes; nothing was changed",
        ),
        (
            problem(
                Code::Aborted,
                Detail::Changed(v1::Changed { context: vec![1].into(), conclusive: false }),
            ),
            "changed",
            "write condition failed: the key has changed or already has a value; nothing was changed",
        ),
        (
            problem(Code::Unavailable, Detail::Stale(v1::Stale::default())),
            "stale",
            "no reachable replica has all the writes that the context covers; nothing was changed",
        ),
        (
            problem(
                Code::ResourceExhausted,
                Detail::TooLarge(v1::TooLarge { what: "reply".into(), size_bytes: 5, limit_bytes: 4 }),
            ),
            "too_large",
            "reply too large: 5 bytes; the limit is 4",
        ),
        (
            problem(
                Code::InvalidArgument,
                Detail::InvalidValue(v1::InvalidValue { kind: "json".into(), reason: "not one".into() }),
            ),
            "invalid_value",
            "rejected by the keyspace's plugin (json): not one",
        ),
        (
            problem(Code::FailedPrecondition, Detail::ContextRequired(v1::ContextRequired {})),
            "context_required",
            "the write has no causal context",
        ),
        (
            problem(Code::FailedPrecondition, Detail::InvalidContext(v1::InvalidContext { reason: 3 })),
            "unknown_seal",
            "the context or page token was signed with a key that the node does not know; nothing \
             was changed",
        ),
        (
            problem(Code::InvalidArgument, Detail::InvalidContext(v1::InvalidContext { reason: 2 })),
            "invalid_context",
            "the context was not issued by this cluster for this key",
        ),
        (
            problem(Code::NotFound, Detail::UnknownKeyspace(v1::UnknownKeyspace { keyspace: "x".into() })),
            "unknown_keyspace",
            "keyspace `x` does not exist",
        ),
        (
            problem(Code::ResourceExhausted, Detail::Overloaded(v1::Overloaded { retry_after_ms: 40 })),
            "overloaded",
            "node overloaded; retry after 40 ms",
        ),
        (
            problem(
                Code::InvalidArgument,
                Detail::InvalidArgument(v1::InvalidArgument {
                    field: "key".into(),
                    reason: "it is empty".into(),
                }),
            ),
            "invalid_argument",
            "`key`: it is empty",
        ),
        (
            problem(
                Code::FailedPrecondition,
                Detail::Unresolved(v1::Unresolved { reason: "trap".into(), ..Default::default() }),
            ),
            "unresolved",
            "the key is unresolved: trap",
        ),
        (
            problem(Code::Unavailable, Detail::ClockSkew(v1::ClockSkew { ahead_ms: -900, node: "b".into() })),
            "clock_skew",
            "clock skew: node b is 900 ms behind other members, so it rejects writes whose order \
             or expiry depends on its clock; nothing was changed",
        ),
        (
            problem(Code::Unavailable, Detail::NotServing(v1::NotServing { node: "b".into() })),
            "not_serving",
            "node b is drained for shutdown and no longer accepts requests; nothing was changed",
        ),
        (
            problem(Code::ResourceExhausted, Detail::KeyTooHot(v1::KeyTooHot { retry_after_ms: 7 })),
            "key_too_hot",
            "rate limit exceeded for this key; retry after 7 ms",
        ),
        (
            problem(Code::Aborted, Detail::Late(v1::Late {})),
            "late",
            "the write reached the node too late; nothing was changed",
        ),
        (
            problem(Code::PermissionDenied, missing("ada", "write", "carts")),
            "missing_right",
            "ada lacks the right write:carts",
        ),
        (
            problem(Code::PermissionDenied, missing("ada", "operator", "")),
            "missing_right",
            "ada lacks the right operator",
        ),
        (
            problem(Code::Unauthenticated, missing("", "read", "")),
            "missing_right",
            "as told (this needs the right read)",
        ),
        (problem(Code::Unauthenticated, missing("", "", "")), "missing_right", "as told"),
    ];
    for (problem, code, what) in rows {
        // The result is the same whether the problem arrives in a status or in a batch.
        for error in [Error::from_status("n", &status_with(&problem)), Error::from_problem(problem.clone())] {
            assert_eq!(error.code(), code);
            assert_eq!(error.what(), what);
            let displayed =
                if code == "refused" { what.to_owned() } else { format!("{what}; {}", error.hint()) };
            assert_eq!(error.to_string(), displayed);
        }
    }
}

#[test]
fn a_status_without_a_detail_is_read_by_its_code() {
    let rows = [
        (Code::Unavailable, "unavailable"),
        (Code::DeadlineExceeded, "unavailable"),
        (Code::Cancelled, "unavailable"),
        (Code::InvalidArgument, "invalid_argument"),
        (Code::AlreadyExists, "already_exists"),
        (Code::NotFound, "not_found"),
        (Code::FailedPrecondition, "refused"),
        (Code::Internal, "server"),
        (Code::Unimplemented, "unavailable"),
        (Code::Unknown, "unavailable"),
    ];
    for (code, expected) in rows {
        assert_eq!(Error::from_status("n", &Status::new(code, "m")).code(), expected, "{code:?}");
    }
}

#[test]
fn undecodable_details_are_ignored() {
    let status = Status::with_details(Code::NotFound, "gone", vec![0xff; 9].into());
    assert_eq!(Error::from_status("n", &status).code(), "not_found");
}

#[test]
fn a_node_that_reports_unavailable_may_have_seen_the_request() {
    let error = Error::from_status("n", &Status::unavailable("shutting down"));
    assert!(matches!(error, Error::Unavailable { sent: true, .. }));
}

#[test]
fn a_connection_that_never_came_about_sent_nothing() {
    let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
    let error: Box<dyn std::error::Error + Send + Sync> = Box::new(tonic::ConnectError(Box::new(refused)));
    let error = Error::from_status("n", &Status::from_error(error));
    assert!(matches!(error, Error::Unavailable { sent: false, .. }), "{error:?}");
}

#[test]
fn hint_suggests_splitting_only_for_values() {
    for (what, may_be_split) in
        [("value", true), ("key", false), ("context", false), ("result", false), ("module", false)]
    {
        let error = Error::TooLarge { what: what.into(), size_bytes: 2, limit_bytes: 1 };
        assert_eq!(error.hint().contains("split"), may_be_split, "{what}: {}", error.hint());
    }
}
