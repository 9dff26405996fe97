//! C16, no second effect (R19): a request that is retried after it took effect does not take effect again.
//!
//! In a causal keyspace, a violation is a request that gets another live dot after a write that had seen its
//! value was acknowledged. In an `lww` keyspace, it is a request that gets another, winning dot after a later
//! write began and was acknowledged. Nor may a first attempt outlive a retry that was stored without knowing it.
//!
//! For a retry that is marked as one, this holds however many writes have followed.
//!
//! C15 covers operations on built-in types.

use super::{Check, Final, violated};
use crate::exemptions::Exemption;
use crate::history::{Acknowledgement, DotFact, END, History, OpIndex};
use merganser_core::base::id::Dot;
use merganser_core::model::version::{DotSet, KeyState, SKEW_MS_MAX, Siblings};

/// How many replaced versions a key remembers the requests of.
const REPLACED_MAX: usize = 8;

pub(super) fn at_end(history: &History, end: &Final) -> Check {
    if let KeyState::Causal(siblings) = &*end.joined.live_at(END) {
        siblings.values().try_for_each(|(dot, _)| check_not_abandoned(history, siblings.seen(), *dot))?;
    }
    let live = match &end.joined {
        KeyState::Causal(siblings) => siblings.values().map(|(dot, _)| *dot).collect(),
        KeyState::Lww(register) => register.winner.iter().map(|(dot, _)| *dot).collect(),
        KeyState::Lattice(_) | KeyState::Atomic(_) => Vec::new(),
    };
    live.into_iter().try_for_each(|dot| on_live(history, end, dot))
}

/// Checks a state, which is the first to show the versions in `new`.
pub(super) fn on_state(history: &History, state: &KeyState, new: &[Dot]) -> Check {
    let KeyState::Causal(siblings) = state else { return Ok(()) };
    new.iter().try_for_each(|dot| check_not_repeated(history, siblings, *dot))?;
    // An attempt with ancestors stays in the state, and is only hidden from readers.
    siblings
        .iter()
        .filter(|(_, version)| !version.has_history())
        .try_for_each(|(dot, _)| check_not_retried(history, siblings, *dot))
}

/// Checks that a marked retry is not stored in a state whose list of requests has outgrown the first attempt.
fn check_not_repeated(history: &History, siblings: &Siblings, dot: Dot) -> Check {
    let retry = &history.dots[&dot];
    let Some(op) = retry.op.filter(|op| history.ops[*op].retried_us.is_some()) else { return Ok(()) };
    if retry.mark.and_then(|mark| mark.rank()) <= Some(0) || history.is_document(retry.key) {
        return Ok(());
    }
    for first in history.attempts_of(dot) {
        let stamp = history.dots[first].stamp;
        let between_ms =
            history.issued_us(dot).zip(history.issued_us(*first)).map(|(a, b)| a.abs_diff(b) / 1_000);
        let clocks_agree =
            between_ms.is_some_and(|ms| retry.stamp.millis <= stamp.millis + ms + SKEW_MS_MAX / 2);
        let later = siblings.done().iter().filter(|done| done.stamp > stamp).count();
        let is_gone = siblings.seen().contains(*first) && siblings.iter().all(|(live, _)| live != first);
        if is_gone && clocks_agree && later >= REPLACED_MAX {
            return violated(
                "C16",
                format!("op {op} was stored again as {dot}, after the key had forgotten {first}"),
            );
        }
    }
    Ok(())
}

/// Checks that a live version is not an earlier attempt of a retry that the key has replaced.
fn check_not_retried(history: &History, siblings: &Siblings, dot: Dot) -> Check {
    let Some(DotFact { op: Some(op), .. }) = history.dots.get(&dot) else { return Ok(()) };
    // Readers get the value of two live attempts once.
    if history.retries_of(dot).any(|retry| siblings.iter().any(|(live, _)| live == retry)) {
        return Ok(());
    }
    match history.retries_of(dot).find(|retry| siblings.seen().contains(**retry)) {
        Some(retry) => {
            violated("C16", format!("op {op} was retried as {retry}, but its earlier attempt {dot} is live"))
        }
        None => Ok(()),
    }
}

/// Checks that a value which readers get is not an earlier attempt of a write that a client has replaced or deleted.
fn check_not_abandoned(history: &History, seen: &DotSet, dot: Dot) -> Check {
    let (Some(op), issued_us) = (history.dots[&dot].op, history.issued_us(dot)) else { return Ok(()) };
    let retried_us = history.ops[op].retried_us;
    let is_replaced = |retry: Dot| {
        let mut later = history.superseders.get(&retry).into_iter().flatten();
        later.any(|later| seen.contains(*later) && history.dots[later].op.is_some())
    };
    for retry in history.acknowledgements.iter().filter(|ack| ack.op == op) {
        let is_marked = retried_us.is_some() && retried_us <= history.issued_us(retry.dot);
        if issued_us < history.issued_us(retry.dot)
            && is_replaced(retry.dot)
            && !Exemption::AttemptNotReplaced.applies_if(!is_marked)
            && !history.is_excused(retry)
        {
            return violated(
                "C16",
                format!("the retry {} of op {op} was replaced, but {dot} is back", retry.dot),
            );
        }
    }
    Ok(())
}

fn on_live(history: &History, end: &Final, dot: Dot) -> Check {
    let (Some(op), Some(issued_us)) =
        (history.dots.get(&dot).and_then(|fact| fact.op), history.issued_us(dot))
    else {
        return Ok(());
    };
    let is_findable = |ack: &Acknowledgement| {
        let (keyspace, begun_us) = (history.keys[end.key].keyspace_id, history.ops[ack.op].begun_us);
        // A retry may arrive in any datacenter, and looks for the first attempt only there.
        let is_everywhere = history.replications.since(keyspace, begun_us).all(|replication| {
            let has_majority = |(it, copies)| ack.asked.needed_in(replication, it) * 2 > copies;
            ack.needed * 2 > replication.factor.total() && replication.factor.iter().all(has_majority)
        });
        !Exemption::FirstAttemptUnreachable.applies_if(ack.sloppy || !is_everywhere)
            && !history.is_excused(ack)
            && !history.may_miss(ack, ack.at_us, None)
    };
    let of_op = |wanted: OpIndex| history.acknowledgements.iter().filter(move |ack| ack.op == wanted);
    for first in of_op(op).filter(|ack| ack.dot != dot && ack.at_us < issued_us) {
        let supersedes = |ack: &&Acknowledgement| {
            let later = &history.ops[ack.op];
            let knew = later.seen.dots.contains(&first.dot);
            let is_register = matches!(end.joined, KeyState::Lww(_));
            later.key == end.key
                && ack.op != op
                && ack.at_us < issued_us
                && (knew || is_register && later.begun_us > first.at_us)
        };
        if let Some(ack) = history.acknowledgements.iter().filter(supersedes).find(|ack| is_findable(ack))
            && is_findable(first)
            && !Exemption::FirstAttemptForgotten.applies_if(
                matches!(end.joined, KeyState::Causal(_)) && is_forgotten(history, first.dot, dot),
            )
        {
            let text = format!("op {op} was acknowledged as {}, then {} superseded it", first.dot, ack.dot);
            return violated(
                "C16",
                format!("{text} and was acknowledged, then op {op} was applied again as {dot}"),
            );
        }
    }
    Ok(())
}

/// Returns whether enough later versions were replaced for the key to forget the request of `dot`, before that
/// request was applied `again`.
fn is_forgotten(history: &History, dot: Dot, again: Dot) -> bool {
    let (Some(first), Some(at_us)) = (history.dots.get(&dot), history.issued_us(again)) else { return false };
    let is_issued = |dot: &Dot| history.issued_us(*dot).is_some_and(|issued_us| issued_us <= at_us);
    let mut replaced = 0;
    for (later, fact) in &history.dots {
        let is_later =
            fact.key == first.key && fact.mark.is_some() && (fact.stamp, *later) > (first.stamp, dot);
        // A write replaces all attempts of what it has seen.
        let mut superseders = history.attempts_of(*later).iter().filter_map(|it| history.superseders.get(it));
        if is_later && *later != again && is_issued(later) && superseders.any(|by| by.iter().any(is_issued)) {
            replaced += 1;
        }
    }
    replaced >= REPLACED_MAX
}
