//! Tests the retry policy with the tables that all clients share, in `clients/conformance`.

#[path = "../../tests/conformance/tables.rs"]
mod tables;

use super::*;
use serde_json::Value;

/// Returns the error for a failure that a table names.
fn error(name: &Value) -> Error {
    match tables::problem(&tables::failures()[name.as_str().unwrap()]) {
        Some(problem) => Error::from_problem(problem),
        None => Error::Unavailable { node: "a".into(), reason: "refused".into(), sent: false },
    }
}

fn state_after(attempts: u32, candidate: usize) -> RetryState {
    RetryState {
        attempts,
        candidate,
        candidates: 3,
        remaining: Duration::from_secs(5),
        cancels_duplicates: false,
    }
}

fn outcome(attempts: &[Value]) -> Error {
    let mut fate = WriteAttempts::default();
    attempts.iter().for_each(|name| fate.record(&error(name)));
    fate.outcome(error(attempts.last().unwrap()))
}

#[test]
fn each_failure_has_its_code_its_effect_and_its_next_node() {
    for (name, failure) in tables::failures() {
        let name = Value::from(name);
        let error = error(&name);
        assert_eq!(error.code(), failure["error"], "{name}");
        assert_eq!(outcome(std::slice::from_ref(&name)).code() == "uncertain", failure["unknown"], "{name}");
        let next = match next(&RetryPolicy::default(), state_after(1, 0), &error, 1.0) {
            Step::GiveUp => "no",
            Step::Retry { candidate: 0, .. } => "same_node",
            Step::Retry { .. } => "other_node",
        };
        assert_eq!(next, failure["next"], "{name}");
        assert_eq!(is_retryable(&error), next != "no", "{name}");
    }
}

#[test]
fn each_error_leads_to_its_step() {
    for row in tables::steps() {
        let number = |value: &Value| value.as_u64().unwrap();
        let mut state = state_after(number(&row["attempts"]) as u32, number(&row["node"]) as usize);
        state.remaining = row["remaining_ms"].as_u64().map_or(state.remaining, Duration::from_millis);
        let expected = match &row["next"] {
            Value::Null => Step::GiveUp,
            next => Step::Retry {
                candidate: number(&next["node"]) as usize,
                after: Duration::from_millis(number(&next["after_ms"])),
            },
        };
        assert_eq!(next(&RetryPolicy::default(), state, &error(&row["failure"]), 1.0), expected, "{row}");
    }
}

#[test]
fn pauses_double_up_to_a_limit_and_jitter_takes_at_most_half() {
    let policy = RetryPolicy::default();
    let pauses =
        |jitter| [1, 2, 3, 7, 30, u32::MAX].map(|attempts| pause(&policy, attempts, jitter).as_millis());
    assert_eq!(pauses(1.0), [20, 40, 80, 1000, 1000, 1000]);
    assert_eq!(pauses(0.0), [10, 20, 40, 500, 500, 500]);
}

#[test]
fn a_write_stays_uncertain_whatever_fails_later_and_keeps_its_dot() {
    for row in tables::outcomes() {
        let error = outcome(row["failures"].as_array().unwrap());
        assert_eq!(error.code(), row["error"], "{row}");
        if let Error::Uncertain(facts) = error {
            assert_eq!(facts.dot.map(|dot| dot.counter), row["dot"].as_u64(), "{row}");
        }
    }
}
