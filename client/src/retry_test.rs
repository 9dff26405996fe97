//! Table-driven tests of the retry policy.

use super::*;
use merganser_primitives::id::{ActorId, Dot};

fn unavailable(sent: bool) -> Error {
    Error::Unavailable { node: "a".into(), reason: "refused".into(), sent }
}

fn uncertain(counter: Option<u64>) -> Error {
    Error::Uncertain(Box::new(Uncertain {
        dot: counter.map(|counter| Dot { actor: ActorId(1), counter }),
        replicas: vec!["a".into()],
        needed: 2,
        cause: "timed out".into(),
        context: Context::from_bytes(""),
        pending: None,
    }))
}

fn internal() -> Error {
    Error::Server { code: 13, reason: "its disk".into() }
}

fn state_after(attempts: u32, candidate: usize) -> RetryState {
    RetryState { attempts, candidate, candidates: 3, remaining: Duration::from_secs(5) }
}

fn retry_at(candidate: usize, after_ms: u64) -> Step {
    Step::Retry { candidate, after: Duration::from_millis(after_ms) }
}

#[test]
fn each_error_leads_to_its_step() {
    let overloaded = Error::Overloaded { retry_after: Duration::from_millis(300) };
    let rows = [
        ("the other nodes are tried immediately", unavailable(false), state_after(1, 0), retry_at(1, 0)),
        ("the candidates wrap around", unavailable(true), state_after(2, 2), retry_at(0, 0)),
        ("the second round backs off", unavailable(false), state_after(3, 2), retry_at(0, 80)),
        (
            "too few replicas: another node may reach more",
            Error::NotEnoughReplicas { needed: 2, reachable: 1, refilling: 0 },
            state_after(1, 0),
            retry_at(1, 0),
        ),
        (
            "too few replicas at the second node, too: they need time to come back",
            Error::NotEnoughReplicas { needed: 2, reachable: 1, refilling: 0 },
            state_after(2, 1),
            retry_at(2, 40),
        ),
        (
            "too late: nothing was done, and another node may be quicker",
            Error::Late,
            state_after(1, 0),
            retry_at(1, 0),
        ),
        ("uncertain: the same node knows the write", uncertain(Some(1)), state_after(1, 1), retry_at(1, 20)),
        (
            "overloaded: wait as long as the node requests",
            overloaded.clone(),
            state_after(1, 0),
            retry_at(1, 300),
        ),
        (
            "a disk that is full: another node's may not be",
            Error::DiskFull { node: "a".into() },
            state_after(1, 0),
            retry_at(1, 0),
        ),
        (
            "a clock that is off: most nodes' are not",
            Error::ClockSkew { node: "a".into(), ahead_ms: -3_600_000 },
            state_after(1, 0),
            retry_at(1, 0),
        ),
        (
            "a node that is about to be stopped: the others go on",
            Error::NotServing { node: "a".into() },
            state_after(1, 0),
            retry_at(1, 0),
        ),
        (
            "a node that missed a new signing key: the others have it",
            Error::UnknownSeal,
            state_after(1, 0),
            retry_at(1, 0),
        ),
        ("attempts are bounded", unavailable(false), state_after(10, 0), Step::GiveUp),
        ("a wrong request stays wrong", Error::ContextRequired, state_after(1, 0), Step::GiveUp),
        (
            "so does a refused value",
            Error::InvalidValue { kind: String::new(), reason: String::new() },
            state_after(1, 0),
            Step::GiveUp,
        ),
        (
            "and an unknown keyspace",
            Error::UnknownKeyspace { keyspace: "x".into() },
            state_after(1, 0),
            Step::GiveUp,
        ),
        ("what failed inside one node may work in another", internal(), state_after(1, 0), retry_at(1, 0)),
        (
            "and an unknown method",
            Error::Server { code: 12, reason: String::new() },
            state_after(1, 0),
            Step::GiveUp,
        ),
    ];
    for (why, error, state, expected) in rows {
        assert_eq!(next(&RetryPolicy::default(), state, &error, 1.0), expected, "{why}");
        assert_eq!(is_retryable(&error), expected != Step::GiveUp || state.attempts == 10, "{why}");
    }
    assert_eq!(
        next(&RetryPolicy::default(), state_after(3, 2), &internal(), 1.0),
        Step::GiveUp,
        "all nodes were tried"
    );
    let full = Error::DiskFull { node: "a".into() };
    assert_eq!(
        next(&RetryPolicy::default(), state_after(3, 2), &full, 1.0),
        Step::GiveUp,
        "all nodes were tried"
    );
    let soon_over = RetryState { remaining: Duration::from_millis(250), ..state_after(1, 0) };
    assert_eq!(next(&RetryPolicy::default(), soon_over, &overloaded, 0.0), Step::GiveUp);
}

#[test]
fn pauses_double_up_to_a_limit_and_jitter_takes_at_most_half() {
    let policy = RetryPolicy::default();
    let pauses =
        |jitter| [1, 2, 3, 7, 30, u32::MAX].map(|attempts| pause(&policy, attempts, jitter).as_millis());
    assert_eq!(pauses(1.0), [20, 40, 80, 1000, 1000, 1000]);
    assert_eq!(pauses(0.0), [10, 20, 40, 500, 500, 500]);
}

fn outcome(attempts: impl IntoIterator<Item = Error>) -> Error {
    let mut fate = WriteAttempts::default();
    let mut last = None;
    for error in attempts {
        fate.record(&error);
        last = Some(error);
    }
    fate.outcome(last.unwrap())
}

#[test]
fn an_attempt_of_unknown_fate_makes_the_write_uncertain_whatever_fails_later() {
    let few = Error::NotEnoughReplicas { needed: 2, reachable: 1, refilling: 0 };
    assert_eq!(outcome([unavailable(false), few.clone()]).code(), "not_enough_replicas");
    assert_eq!(outcome([unavailable(false)]).code(), "unavailable");
    assert_eq!(outcome([unavailable(true)]).code(), "uncertain");
    assert_eq!(outcome([unavailable(true), few.clone()]).code(), "uncertain");
    assert_eq!(outcome([internal(), few.clone()]).code(), "uncertain");
    assert_eq!(outcome([uncertain(Some(1)), few, Error::ContextRequired]).code(), "uncertain");
}

#[test]
fn the_dot_of_an_uncertain_write_is_kept() {
    let rows = [
        (vec![uncertain(Some(3)), unavailable(true)], Some(3)),
        (vec![unavailable(true), uncertain(Some(4))], Some(4)),
        (vec![uncertain(Some(3)), uncertain(Some(4))], Some(4)),
        (vec![uncertain(Some(3)), uncertain(None)], Some(3)),
        (vec![unavailable(true), unavailable(false)], None),
    ];
    for (attempts, expected) in rows {
        match outcome(attempts) {
            Error::Uncertain(facts) => assert_eq!(facts.dot.map(|dot| dot.counter), expected),
            error => panic!("{error}"),
        }
    }
}
