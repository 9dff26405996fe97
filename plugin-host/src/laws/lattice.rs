//! The laws of `merge` and `fingerprint`, for lattices and replicated types.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::call::{Answer, Call};
use crate::laws::advice;
use crate::laws::checker::{Checker, Outcome, Stop, Violation, same};
use crate::laws::law::Law;
use crate::laws::mutate::words;
use crate::plugin::World;

/// Larger states get only the query for the empty path.
const QUERIED_BYTES_MAX: usize = 128;
const COMMON_PATHS: [&str; 6] = ["average", "avg", "count", "max", "mean", "min"];
/// The most paths that are taken from one answer.
const NAMED_PATHS_MAX: usize = 6;

pub(super) fn evaluate(checker: &Checker<'_>, law: Law, states: &[Bytes]) -> Outcome {
    let states: Vec<&Bytes> = states.iter().collect();
    match (law, &states[..]) {
        (Law::Idempotent, [state, ..]) => is_idempotent(checker, state),
        (_, [] | [_]) | (Law::Associative, [_, _]) => Err(Stop::Inapplicable),
        (Law::Deterministic, _) => {
            let [first, second] = [checker.merge(&states)?, checker.merge(&states)?].map(Answer::Value);
            same("two calls with the same states", &first, &second)
        }
        (Law::Order, _) => {
            let reversed: Vec<&Bytes> = states.iter().rev().copied().collect();
            checker.same_state(
                "the states in order, and reversed",
                &checker.merge(&states)?,
                &checker.merge(&reversed)?,
            )
        }
        (Law::Associative, _) => is_associative(checker, &states),
        (Law::Canonical, [a, b, others @ ..]) => {
            checker.require_valid(&checker.merge(&states)?)?;
            let is_original = are_original(checker, a, b);
            has_honest_fingerprint(checker, a, b, others, is_original)?;
            has_honest_fingerprint(
                checker,
                &checker.merge(&[a, b])?,
                &checker.merge(&[b, a])?,
                others,
                is_original,
            )
        }
        _ => {
            let merged = checker.merge(&states)?;
            checker.identity(&merged)?;
            checker.call(|key| Call::Fits { key, state: merged })?;
            if checker.world == World::ReplicatedType { answers_queries(checker, states[0]) } else { Ok(()) }
        }
    }
}

/// L8: no query traps. Only the plugin knows its paths, so this tries common ones, the words of what a client
/// reads, and those of the answer for an unknown path, which often lists them.
fn answers_queries(checker: &Checker<'_>, state: &Bytes) -> Outcome {
    let read = checker.read(state)?;
    if state.len() > QUERIED_BYTES_MAX {
        return Ok(());
    }
    let mut paths = BTreeSet::from(COMMON_PATHS.map(Bytes::from));
    for answer in [read, checker.query(state, &"unknown".into())?] {
        let text = match answer {
            Answer::Value(value) => value,
            Answer::Rejected { message, .. } => message.into(),
            _ => continue,
        };
        let names = words(&text)
            .into_iter()
            .map(|word| text.slice(word))
            .filter(|word| word[0].is_ascii_alphabetic());
        paths.extend(names.rev().take(NAMED_PATHS_MAX));
    }
    paths.iter().try_for_each(|path| checker.query(state, path).map(drop))
}

fn is_idempotent(checker: &Checker<'_>, state: &Bytes) -> Outcome {
    let twice = checker.merge(&[state, state])?;
    if checker.are_equal(&twice, state)? {
        return checker.same_state("merge(a) and a", &checker.merge(&[state])?, state);
    }
    // The checker respells values, and `validate` may accept a spelling that `merge` normalizes. Replicas
    // still converge then, but the plugin may also be dropping data.
    let is_normalization = !checker.originals.borrow().contains(state)
        && checker.are_equal(&checker.merge(&[&twice, &twice])?, &twice)?
        && checker.are_equal(&checker.merge(&[&twice, state])?, &twice)?;
    let violation = match is_normalization {
        true => Violation::of_states("`merge` rewrites a state that `validate` accepts", &twice, state)
            .warning()
            .advise(advice::rewritten()),
        false => Violation::of_states("merge(a, a) and a", &twice, state),
    };
    Err(violation.into())
}

fn is_associative(checker: &Checker<'_>, states: &[&Bytes]) -> Outcome {
    let mut from_left = states[0].clone();
    let mut from_right = states[states.len() - 1].clone();
    for (next, previous) in states.iter().skip(1).zip(states.iter().rev().skip(1)) {
        from_left = checker.merge(&[&from_left, next])?;
        from_right = checker.merge(&[previous, &from_right])?;
    }
    checker.same_state("merged pairwise from the left, and from the right", &from_left, &from_right)?;
    checker.same_state("merged pairwise, and all at once", &from_left, &checker.merge(states)?)?;
    // Replicas receive states that they have already merged.
    let again = checker.merge(&[&from_left, states[states.len() / 2]])?;
    checker.same_state("merged with one of its inputs again, and before", &again, &from_left)
}

fn are_original(checker: &Checker<'_>, a: &Bytes, b: &Bytes) -> bool {
    [a, b].iter().all(|state| checker.originals.borrow().contains(*state))
}

/// Examines two states if they have one fingerprint. Merging them must then add nothing to either.
pub(super) fn tells_states_apart(checker: &Checker<'_>, states: &[Bytes]) -> Outcome {
    let [a, b] = states else { return Err(Stop::Inapplicable) };
    if a == b || !checker.are_equal(a, b)? {
        return Ok(());
    }
    let both = checker.merge(&[a, b])?;
    let has_more =
        |state: &Bytes| word_set(&both).is_superset(&word_set(state)) && word_set(&both) != word_set(state);
    let are_different = are_original(checker, a, b) || has_more(a) && has_more(b);
    has_honest_fingerprint(checker, a, b, &[a, b], are_different)
}

fn word_set(state: &[u8]) -> BTreeSet<&[u8]> {
    let words = state.split(|byte| byte.is_ascii_punctuation() || byte.is_ascii_whitespace());
    words.filter(|word| !word.is_empty()).collect()
}

/// States with equal fingerprints must read alike and merge alike. With `words_matter`, the states are known not to
/// be the checker's respellings of each other.
fn has_honest_fingerprint(
    checker: &Checker<'_>,
    a: &Bytes,
    b: &Bytes,
    others: &[&Bytes],
    words_matter: bool,
) -> Outcome {
    if a == b || !checker.are_equal(a, b)? {
        return Ok(());
    }
    let weak = |violation: Violation| Err(violation.advise(advice::weak_fingerprint()).into());
    for other in others {
        let (left, right) = (checker.merge(&[a, other])?, checker.merge(&[b, other])?);
        if !checker.are_equal(&left, &right)? {
            return weak(Violation::of_states(
                "states with one fingerprint, each merged with a third",
                &left,
                &right,
            ));
        }
    }
    if checker.world == World::ReplicatedType {
        let (left, right) = (checker.read(a)?, checker.read(b)?);
        if left != right {
            return weak(Violation::between("the queries of states with one fingerprint", &left, &right));
        }
    // A lattice has no query to show what a state means. Different words suggest more than a different order.
    } else if words_matter && word_set(a) != word_set(b) {
        return weak(
            Violation::of_states("states with different contents share a fingerprint", a, b).warning(),
        );
    }
    Ok(())
}
