//! C3, dot uniqueness (white-box): a dot always identifies the same write of the same key.
//!
//! In every state that is written or sent, a dot must have the same key, content, timestamp and request as
//! before (riak_kv#679, #1865). Lattice states do not show individual writes, so for them the dots in replies
//! are compared.

use super::{Check, violated};
use crate::history::{DotFact, History, KeyIndex, OpIndex};
use merganser_core::base::id::Dot;
use merganser_core::model::version::{Ballot, CheckedDots, KeyState, Version, codec};

pub(super) fn on_state(history: &mut History, key: KeyIndex, state: &KeyState) -> Check {
    // A checked write that its own round has replaced is in no stored version.
    let live = state.live_dots();
    // While a proposal is open, only that has the history, with further writes that may never take effect.
    let proposal = state.open_proposal().and_then(|proposal| codec::proposal_in(proposal).ok());
    let checked = CheckedDots::of(&history.keys[key].storage_key);
    for past in proposal.as_ref().unwrap_or(state).consensus().iter().flat_map(|it| &it.history.writes) {
        let dot = checked.dot(past.revision);
        // The span of a later chosen write also covers the dots of a proposal that has lost against it.
        let was_chosen =
            |accepted: Ballot| state.seen().contains(dot) && state.seen().last(dot.actor) <= accepted.number;
        let is_open = proposal.is_some() && !state.consensus().is_some_and(|it| was_chosen(it.accepted));
        let is_replaced = !live.contains(&dot) && !is_open;
        if let Some(op) = history.op_marked(past.request).filter(|_| is_replaced) {
            history.infer(dot, op, past.stamp());
        }
    }
    match state {
        KeyState::Causal(siblings) => {
            for (dot, version) in siblings.iter() {
                if !history.dots.contains_key(dot) {
                    let op = version.request.and_then(|mark| history.op_marked(mark));
                    if version.receipt.is_some() {
                        history.resolved_within(key, *dot, state);
                    }
                    if op.is_some_and(|op| history.ops[op].is_conditional) {
                        history.condition_met_within(key, *dot, state);
                    }
                }
                on_version(history, key, *dot, version)?;
            }
            Ok(())
        }
        KeyState::Lww(register) => {
            register.winner.iter().try_for_each(|(dot, version)| on_version(history, key, *dot, version))
        }
        KeyState::Lattice(_) | KeyState::Atomic(_) => Ok(()),
    }
}

fn on_version(history: &mut History, key: KeyIndex, dot: Dot, version: &Version) -> Check {
    let fact = DotFact {
        key,
        op: version.request.and_then(|mark| history.op_marked(mark)),
        mark: version.request,
        value: version.content.value().cloned(),
        expires_at: version.expires_at,
        stamp: version.stamp,
        merged_from: version.receipt.as_ref().map(|receipt| receipt.merged_from.clone()).unwrap_or_default(),
    };
    if history.inferred.remove(&dot) && history.dots[&dot].op == fact.op {
        history.dots.remove(&dot);
    }
    match history.dots.get(&dot) {
        Some(known) if known.is_same_write(&fact) => Ok(()),
        Some(known) => violated("C3", format!("{dot} was {known:?} and is {fact:?}")),
        None => {
            if fact.op.is_none() && version.receipt.is_none() {
                return violated("C9", format!("{dot} belongs to neither a client request nor a resolution"));
            }
            if let Some(op) = fact.op.filter(|_| version.has_history()) {
                history.attempts_with_ancestors.entry(op).or_default().push(dot);
            }
            if version.receipt.is_some() && version.ancestry.is_some() && !history.is_document(key) {
                history.write_backs_with_ancestors.insert(dot);
            }
            history.learn(dot, fact);
            Ok(())
        }
    }
}

/// Checks a dot that was returned to a client.
pub fn on_dot_returned(history: &mut History, dot: Dot, op: OpIndex) -> Check {
    let known = history.replied_dots.insert(dot, op);
    if known.is_some_and(|known| known != op) {
        return violated("C3", format!("{dot} was returned to op {known:?} and to op {op}"));
    }
    match history.dots.get(&dot) {
        Some(fact) if fact.op != Some(op) => {
            violated("C3", format!("op {op} received {dot}, which belongs to op {:?}", fact.op))
        }
        _ => Ok(()),
    }
}
