//! The laws of a resolver.

use bytes::Bytes;

use crate::call::{Answer, Sibling};
use crate::laws::case::{agreed_type, canonical};
use crate::laws::checker::{Checker, Outcome, Stop, Violation, same};
use crate::laws::law::Law;

/// The longest content type that a node stores.
const CONTENT_TYPE_BYTES_MAX: usize = 255;

pub(super) fn evaluate(checker: &Checker<'_>, law: Law, siblings: &[Sibling]) -> Outcome {
    let [first, second, ..] = siblings else { return Err(Stop::Inapplicable) };
    if law == Law::Idempotent {
        return keeps_a_single_value(checker, first, second);
    }
    let answer = checker.resolve(siblings)?;
    match law {
        Law::Deterministic => same("two calls with the same siblings", &answer, &checker.resolve(siblings)?),
        Law::Order => ignores_order(checker, siblings, &answer),
        Law::Settling => settles(checker, siblings, &answer),
        Law::Canonical => match &answer {
            Answer::Keep { value, content_type } => is_storable(checker, value, content_type.as_deref()),
            _ => Err(Stop::Inapplicable),
        },
        _ => Ok(()),
    }
}

/// Requires a result that a node could store (L6).
pub(super) fn is_storable(checker: &Checker<'_>, value: &Bytes, content_type: Option<&str>) -> Outcome {
    match content_type.map(str::len) {
        Some(length) if length > CONTENT_TYPE_BYTES_MAX => {
            let violation = Violation::new(
                "the content type is too long",
                format!("{length} bytes"),
                "at most 255 bytes",
            );
            Err(Violation { law: Some(Law::Canonical), ..violation }.into())
        }
        _ => checker.require_valid(value),
    }
}

/// A node never passes a single sibling, so a resolver may fail on one or normalize it. But it must not turn
/// it into something that resolves differently, which shows that it corrupts or drops values.
fn keeps_a_single_value(checker: &Checker<'_>, single: &Sibling, other: &Sibling) -> Outcome {
    let Some(value) = &single.content else { return Err(Stop::Inapplicable) };
    let kept = Answer::Keep { value: value.clone(), content_type: None };
    let normalized = match checker.resolve(std::slice::from_ref(single)).map(|answer| untyped(&answer)) {
        Ok(Answer::Keep { value: normalized, .. }) if normalized != value => normalized,
        Ok(Answer::Delete) => return same("resolve([a]) and a", &Answer::Delete, &kept),
        _ => return Ok(()),
    };
    let changed = Answer::Keep { value: normalized.clone(), content_type: None };
    let respelled = Sibling { content: Some(normalized), ..single.clone() };
    let again = untyped(&checker.resolve(std::slice::from_ref(&respelled))?);
    same("resolve([resolve([a])]) and resolve([a])", &again, &changed)?;
    if respelled.content == other.content || other.content.is_none() {
        return Ok(());
    }
    let with = |first: Sibling| checker.resolve(&[first, other.clone()]).map(|answer| untyped(&answer));
    same("resolve([resolve([a]), b]) and resolve([a, b])", &with(respelled)?, &with(single.clone())?)
}

fn ignores_order(checker: &Checker<'_>, siblings: &[Sibling], answer: &Answer) -> Outcome {
    let mut reordered = siblings.to_vec();
    reordered.reverse();
    let reversed = checker.resolve(&reordered)?;
    reordered.rotate_left(siblings.len() / 2);
    for other in [reversed, checker.resolve(&reordered)?] {
        // The reason for leaving siblings unresolved may name the first one that is at fault.
        if !matches!((answer, &other), (Answer::Unresolved(_), Answer::Unresolved(_))) {
            same("the siblings in order, and reordered", answer, &other)?;
        }
    }
    Ok(())
}

/// Resolving in parts must give the same value as resolving all siblings at once.
fn settles(checker: &Checker<'_>, siblings: &[Sibling], whole: &Answer) -> Outcome {
    let whole = untyped(whole);
    content_of(&whole)?;
    let mut folded = siblings[0].clone();
    for next in &siblings[1..] {
        let pair = [folded, next.clone()];
        let (millis, logical) = (pair[0].millis, pair[0].logical).max((next.millis, next.logical));
        folded = written_back(checker, &pair, millis, logical, [&pair[0].dots[..], &next.dots].concat())?;
    }
    same("two siblings at a time, and all at once", &answer_of(folded.content), &whole)?;

    // During a network partition, two owners each resolve some of the siblings and write the result back with
    // a new timestamp. Either may be the later one.
    let latest = siblings.iter().map(|sibling| sibling.millis).max().unwrap_or(0);
    let (first, last) = (&siblings[..siblings.len() - 1], &siblings[1..]);
    for (first_at, last_at) in [(1, 2), (2, 1)] {
        let both = [
            written_back(checker, first, latest.saturating_add(first_at), 0, vec![(100, 1)])?,
            written_back(checker, last, latest.saturating_add(last_at), 0, vec![(101, 1)])?,
        ];
        let settled = written_back(checker, &both, latest, 0, Vec::new())?;
        same("two overlapping parts, and all at once", &answer_of(settled.content), &whole)?;
    }
    Ok(())
}

/// Returns the version that a node stores in place of `siblings`. Like a node, it does not call the plugin
/// if they are all equal.
fn written_back(
    checker: &Checker<'_>,
    siblings: &[Sibling],
    millis: u64,
    logical: u32,
    dots: Vec<(u64, u64)>,
) -> Outcome<Sibling> {
    let siblings = canonical(siblings.to_vec());
    if let [only] = &siblings[..] {
        return Ok(only.clone());
    }
    let answer = checker.resolve(&siblings)?;
    let content_type = match &answer {
        Answer::Keep { value, content_type } => {
            checker.require_valid(value)?;
            content_type.clone().or_else(|| agreed_type(&siblings))
        }
        _ => None,
    };
    Ok(Sibling { dots, millis, logical, content: content_of(&answer)?, content_type })
}

/// Returns the value that an answer keeps, or `None` for a delete. Stops if the siblings stay unresolved.
fn content_of(answer: &Answer) -> Outcome<Option<Bytes>> {
    match answer {
        Answer::Keep { value, .. } => Ok(Some(value.clone())),
        Answer::Delete => Ok(None),
        _ => Err(Stop::Inapplicable),
    }
}

fn answer_of(content: Option<Bytes>) -> Answer {
    content.map_or(Answer::Delete, |value| Answer::Keep { value, content_type: None })
}

/// Drops the content type, which the node chooses wherever it does not call the plugin.
fn untyped(answer: &Answer) -> Answer {
    match answer {
        Answer::Keep { value, .. } => answer_of(Some(value.clone())),
        Answer::Unresolved(_) => Answer::Unresolved(String::new()),
        other => other.clone(),
    }
}
