//! L5: runs a history of operations on several replicas, as nodes would.
//!
//! Every operation must give a valid state that contains the previous one, and must change nothing when it is
//! retried. At the end the replicas must converge, and retiring their actors must not change what they read.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::call::{Answer, Attempt, Call, Operation, Span};
use crate::laws::case::{Case, Step};
use crate::laws::checker::{Checker, Outcome, Stop, Violation, same};

/// The time of the first operation.
const START_MS: u64 = 1_700_000_000_000;
/// Two actors that no history uses, for the operations that follow it.
const LATE_ACTORS: [u64; 2] = [u64::MAX - 1, u64::MAX];
/// Paths that a client may send to any type. The type may reject them, but must not trap.
const PATHS: [&[u8]; 4] = [b"a", b"0/1", b"/", b"\xff"];

#[derive(Clone, Default)]
struct Replica {
    state: Option<Bytes>,
    /// The highest counter of each actor that the state contains.
    seen: BTreeMap<u64, u64>,
}

pub(super) fn evaluate(checker: &Checker<'_>, case: &Case) -> Outcome {
    let (states, last_operation) = run(checker, case, true)?;
    let merged = converge(checker, &states)?;
    let read = checker.read(&merged)?;
    same("two queries of one state", &read, &checker.read(&merged)?)?;
    for path in PATHS {
        checker.query(&merged, &Bytes::from_static(path))?;
    }
    // A type may reject operations without an id, but must not take them for retries of each other.
    match run(checker, case, false) {
        Ok((without_ids, _)) => {
            let without_ids = checker.read(&converge(checker, &without_ids)?)?;
            same("the operations without request ids, and with them", &without_ids, &read)
                .map_err(Stop::warning)?;
        }
        Err(Stop::Inapplicable) => {}
        Err(violated) => return Err(violated),
    }
    retires(checker, case, &merged, &last_operation)?;
    counts_attempts_once(checker, &merged, &last_operation)?;
    keeps_concurrent_operations(checker, &merged, &last_operation)
}

/// Returns the replicas' final states, and the last operation that was accepted.
pub(super) fn run(checker: &Checker<'_>, case: &Case, with_ids: bool) -> Outcome<(Vec<Bytes>, Bytes)> {
    let initial = Replica { state: case.values().into_iter().next(), ..Replica::default() };
    let mut replicas: BTreeMap<u64, Replica> = BTreeMap::new();
    let mut last_operation = None;
    for (number, step) in (1..).zip(&case.steps) {
        match step {
            Step::Apply { actor, operation: body, with_context } => {
                let replica = replicas.entry(*actor).or_insert_with(|| initial.clone());
                let spans = replica.seen.iter().map(|(&actor, &upto)| Span { actor, after: 0, upto });
                let mut operation = operation(body, *actor, number);
                operation.previous = replica.seen.get(actor).copied().unwrap_or(0);
                operation.seen = with_context.then(|| spans.collect());
                if !with_ids {
                    operation.op_id = Bytes::new();
                }
                let Some(after) = apply_lawfully(checker, replica.state.as_ref(), &operation)? else {
                    continue;
                };
                replica.state = Some(after);
                replica.seen.insert(*actor, operation.dot.1);
                last_operation = Some(body.clone());
            }
            Step::Sync { from, to } => {
                let Some(Replica { state: Some(sent), seen }) = replicas.get(from).cloned() else { continue };
                let replica = replicas.entry(*to).or_insert_with(|| initial.clone());
                replica.state = Some(match &replica.state {
                    Some(own) => checker.merge(&[own, &sent])?,
                    None => sent,
                });
                for (actor, counter) in seen {
                    replica.seen.entry(actor).and_modify(|own| *own = counter.max(*own)).or_insert(counter);
                }
            }
        }
    }
    let states = replicas.into_values().filter_map(|replica| replica.state).collect();
    Ok((states, last_operation.ok_or(Stop::Inapplicable)?))
}

/// Returns an actor's first operation, as the `number`th of a history. Counters have gaps, as they do on a
/// node, where one actor writes many keys.
fn operation(body: &Bytes, actor: u64, number: u64) -> Operation {
    let op_id = [actor.to_be_bytes(), number.to_be_bytes()].concat().into();
    let (dot, millis) = ((actor, 2 * number), START_MS + number / 2);
    Operation {
        body: body.clone(),
        dot,
        previous: 0,
        millis,
        logical: (number % 2) as u32,
        op_id,
        seen: None,
        attempt: Attempt { may_forget: number.is_multiple_of(3), ..Attempt::default() },
    }
}

/// Returns the new state, or `None` if the plugin rejects the operation.
fn apply(checker: &Checker<'_>, state: Option<&Bytes>, operation: &Operation) -> Outcome<Option<Bytes>> {
    match checker.call(|key| Call::Apply { key, state: state.cloned(), operation: operation.clone() })? {
        Answer::Value(after) => Ok(Some(after)),
        _ => Ok(None),
    }
}

fn apply_lawfully(
    checker: &Checker<'_>,
    state: Option<&Bytes>,
    operation: &Operation,
) -> Outcome<Option<Bytes>> {
    let Some(after) = apply(checker, state, operation)? else { return Ok(None) };
    checker.require_valid(&after)?;
    if let Some(state) = state {
        checker.same_state(
            "merge(s, apply(s, op)) and apply(s, op)",
            &checker.merge(&[state, &after])?,
            &after,
        )?;
    }
    if !operation.op_id.is_empty() {
        let (actor, counter) = operation.dot;
        let retry = Operation {
            dot: (actor, counter + 1),
            previous: counter,
            millis: operation.millis + 1,
            attempt: Attempt { is_retry: true, ..Attempt::default() },
            ..operation.clone()
        };
        match apply(checker, Some(&after), &retry)? {
            Some(retried) => {
                checker.same_state("after a retry with the same id, and before", &retried, &after)?
            }
            None => {
                let reason = "a retry of an accepted operation";
                return Err(Violation::new(reason, "rejected".into(), "the same state").into());
            }
        }
    }
    Ok(Some(after))
}

/// Merges the replicas' states in two orders, which must agree.
fn converge(checker: &Checker<'_>, states: &[Bytes]) -> Outcome<Bytes> {
    let (first, rest) = states.split_first().ok_or(Stop::Inapplicable)?;
    let forward = rest.iter().try_fold(first.clone(), |merged, next| checker.merge(&[&merged, next]))?;
    let backward = checker.merge(&states.iter().rev().collect::<Vec<_>>())?;
    checker.same_state("the replicas merged in two orders", &forward, &backward)?;
    same("the queries of replicas that have converged", &checker.read(&forward)?, &checker.read(&backward)?)?;
    Ok(forward)
}

fn retires(checker: &Checker<'_>, case: &Case, state: &Bytes, body: &Bytes) -> Outcome {
    let mut actors: Vec<u64> = (case.steps.iter())
        .filter_map(|step| if let Step::Apply { actor, .. } = step { Some(*actor) } else { None })
        .collect();
    actors.sort_unstable();
    actors.dedup();
    // If `retire` declines, a node keeps the state as it is.
    let Answer::Value(retired) = checker.call(|key| Call::Retire { key, state: state.clone(), actors })?
    else {
        return Ok(());
    };
    checker.require_valid(&retired)?;
    same("the query after `retire`, and before", &checker.read(&retired)?, &checker.read(state)?)?;
    checker.same_state("merge(retire(s), s) and retire(s)", &checker.merge(&[&retired, state])?, &retired)?;
    let late = operation(body, LATE_ACTORS[0], case.steps.len() as u64 + 1);
    let Some(changed) = apply(checker, Some(state), &late)? else { return Ok(()) };
    let merged = checker.merge(&[&retired, &changed])?;
    same(
        "an operation concurrent with `retire`, and without it",
        &checker.read(&merged)?,
        &checker.read(&changed)?,
    )
}

/// Warns if an operation takes effect twice when both sides of a network partition apply it. A type that ignores the
/// mark of a retry makes no such promise.
fn counts_attempts_once(checker: &Checker<'_>, state: &Bytes, body: &Bytes) -> Outcome {
    let first = operation(body, LATE_ACTORS[0], 1_000);
    let mut retry = Operation { op_id: first.op_id.clone(), ..operation(body, LATE_ACTORS[1], 1_001) };
    let unmarked = apply(checker, Some(state), &retry)?;
    retry.attempt.is_retry = true;
    if apply(checker, Some(state), &retry)? == unmarked {
        return Ok(());
    }
    let (Some(left), Some(right)) =
        (apply(checker, Some(state), &first)?, apply_lawfully(checker, Some(state), &retry)?)
    else {
        return Ok(());
    };
    let both = checker.read(&checker.merge(&[&left, &right])?)?;
    if both == checker.read(&left)? {
        return Ok(());
    }
    let reason = "the last operation with its retry by another actor, and the retry alone";
    same(reason, &both, &checker.read(&right)?).map_err(Stop::warning)
}

/// Warns if two actors' equal operations add up in sequence, but count once when they are concurrent. A
/// counter that shares a slot between actors does that. So does a toggle, by design.
fn keeps_concurrent_operations(checker: &Checker<'_>, state: &Bytes, body: &Bytes) -> Outcome {
    let [first, second] = LATE_ACTORS.map(|actor| operation(body, actor, 1_000 + actor % 2));
    let (Some(left), Some(right)) =
        (apply(checker, Some(state), &first)?, apply(checker, Some(state), &second)?)
    else {
        return Ok(());
    };
    let Some(both) = apply(checker, Some(&left), &second)? else { return Ok(()) };
    let (concurrent, once) = (checker.read(&checker.merge(&[&left, &right])?)?, checker.read(&left)?);
    if concurrent != once || once != checker.read(&right)? {
        return Ok(());
    }
    let reason = "the last operation repeated by two actors concurrently, and in sequence";
    same(reason, &concurrent, &checker.read(&both)?).map_err(Stop::warning)
}
