//! C1, no lost acknowledgement: every acknowledged write is in the merged final state, or was seen by a write
//! that is.
//!
//! - Causal: every acknowledged dot is reachable from the live versions and effective deletes, through what
//!   their writers had seen.
//! - `lww`: the winner is the write itself or a version with a higher (timestamp, dot).
//! - Lattice: the merged value contains the write, unless a delete saw it or, where deletes win, was
//!   concurrent with it.
//!
//! A write may be lost if all machines that held it lost data (`losses.rs`). A write with an unknown outcome
//! may be present or absent.

use super::{Check, Final, violated};
use crate::document::Document;
use crate::exemptions::Exemption;
use crate::history::{Acknowledgement, END, History, KeyIndex, Op, What};
use crate::sim::plugins;
use merganser_core::base::id::Dot;
use merganser_core::model::catalog::DeleteSemantics;
use merganser_core::model::plugin::World;
use merganser_core::model::version::{Fragments, KeyState};
use std::collections::BTreeSet;

pub(super) fn on_state(history: &mut History, key: KeyIndex, state: &KeyState) {
    if let (KeyState::Lattice(fragments), DeleteSemantics::DeleteWins) = (state, history.keys[key].deletes) {
        history.reset_states.entry(key).or_default().push(fragments.clone());
    }
}

pub(super) fn at_end(history: &History, end: &Final) -> Check {
    let acknowledged = history.acknowledgements.iter().filter(|ack| history.ops[ack.op].key == end.key);
    match &end.joined {
        KeyState::Causal(siblings) => {
            let deletes = history.deletes_within(end.key, siblings.seen(), END);
            let retired = history.retired.get(&end.key);
            let retired = retired.map(|retired| history.deletes_within(end.key, retired, END));
            let retired =
                retired.into_iter().flatten().filter(|delete| is_retired_delete(history, end, *delete));
            let live = siblings.iter().map(|(dot, _)| *dot);
            let reached = history.reach(live.chain(deletes).chain(retired));
            for ack in acknowledged {
                let collected = history.collected.get(&end.key);
                let is_reached =
                    |dot: &Dot| reached.contains(dot) || collected.is_some_and(|it| it.reached.contains(dot));
                // An attempt is in no stored state if its node learns at once that another was replaced.
                let is_duplicate = !history.dots.contains_key(&ack.dot)
                    && history.dots.iter().any(|(dot, fact)| fact.op == Some(ack.op) && is_reached(dot));
                if !is_reached(&ack.dot) && !is_duplicate && !history.is_excused(ack) {
                    let live: Vec<String> = siblings.iter().map(|(dot, _)| history.name(*dot)).collect();
                    let text = format!("{} was acknowledged to op {}; ", history.name(ack.dot), ack.op);
                    return violated("C1", text + &format!("only {live:?} are left, and none has seen it"));
                }
            }
        }
        KeyState::Atomic(_) => {}
        KeyState::Lww(register) => {
            for ack in acknowledged {
                let stamp = history.dots.get(&ack.dot).map(|fact| fact.stamp);
                let held =
                    |stamp| register.covers(ack.dot, stamp) || history.was_collected(end.key, ack.dot, stamp);
                if stamp.is_none_or(|stamp| !held(stamp)) && !history.is_excused(ack) {
                    let winner = register.order();
                    return violated(
                        "C1",
                        format!("{} {stamp:?} is not below {winner:?}", history.name(ack.dot)),
                    );
                }
            }
        }
        KeyState::Lattice(fragments) => {
            let mut held: BTreeSet<u64> = BTreeSet::new();
            for fragment in fragments.iter() {
                held.extend(ids_of(history, end.key, &fragment.value).unwrap_or_default());
            }
            for ack in acknowledged {
                let missing = written(&history.ops[ack.op], ack.op).into_iter().find(|id| !held.contains(id));
                if let Some(id) =
                    missing.filter(|id| !deletes(history, end.key).any(|it| it.seen.ids.contains(id)))
                    && !Exemption::HiddenByDelete.applies_if(is_hidden_by_delete(history, ack))
                    && !Exemption::ValueExpired.applies_if(history.lifetimes.may_have_expired(ack.dot))
                    && !history.is_excused(ack)
                {
                    return violated(
                        "C1",
                        format!("write {id} ({} of op {}) is in no fragment of {held:?}", ack.dot, ack.op),
                    );
                }
            }
        }
    }
    Ok(())
}

/// Returns whether `dot` is a delete or an expired value that took effect and was then retired.
///
/// If one member collects such a version while others have received a newer sibling, it survives only in the
/// context, and disappears from there once its actor is dead. It still took effect, because all replicas had
/// agreed on a state that had seen it. Nothing that it had seen may be live.
fn is_retired_delete(history: &History, end: &Final, dot: Dot) -> bool {
    let is_gone = history.dots.get(&dot).is_some_and(|fact| fact.is_gone(END));
    let is_retired = history.retired.get(&end.key).is_some_and(|retired| retired.contains(dot));
    let live = end.joined.live_dots();
    is_gone && is_retired && history.reach([dot].into_iter()).iter().all(|seen| !live.contains(seen))
}

/// Returns the ids of the writes in a value, or of the operations for a built-in type. Returns `None` if
/// neither a plugin nor a client produced the value.
pub(crate) fn ids_of(history: &History, key: KeyIndex, value: &bytes::Bytes) -> Option<Vec<u64>> {
    match plugins::Plugin::of_key(history, key) {
        Some(plugin) if plugin.world() == World::ReplicatedType => {
            Some(history.models.ops(value)?.into_iter().map(History::write_id).collect())
        }
        Some(plugin) if plugin.is_three_way() => Some(Document::decode(value)?.tally.into_keys().collect()),
        Some(plugins::Plugin::Values) => match history.models.ids_of_answer(value) {
            Some(ids) => Some(ids.to_vec()),
            None => plugins::ids(value),
        },
        _ => plugins::ids(value),
    }
}

/// Returns the ids of the writes that an op adds to a lattice.
pub(super) fn written(op: &Op, index: usize) -> Vec<u64> {
    match &op.what {
        What::Put(_, ids) => ids.clone(),
        What::Apply(_) => vec![History::write_id(index)],
        What::Get | What::Query | What::Delete => Vec::new(),
    }
}

fn deletes(history: &History, key: KeyIndex) -> impl Iterator<Item = &Op> {
    history.ops.iter().filter(move |op| op.key == key && op.what == What::Delete && !op.was_refused())
}

/// Returns whether a lattice was reset by a delete that the coordinator of a write had not received.
fn is_hidden_by_delete(history: &History, ack: &Acknowledgement) -> bool {
    let write = &history.ops[ack.op];
    let Some(states) = history.reset_states.get(&write.key) else { return false };
    let Some(first) = states.iter().find(|state| state.seen().contains(ack.dot)) else { return false };
    let has_concurrent_delete = deletes(history, write.key)
        .any(|it| it.begun_us <= ack.at_us && it.awaited_until_us >= write.begun_us);
    if first.removed.contains(ack.dot) {
        // The write may have been stored in one batch with a delete, or with a peer's higher epoch, which drops its mark.
        let has_met_reset = first.epoch > 0 && first.attempts().iter().all(|attempt| attempt.dot != ack.dot);
        // An earlier live write of its actor shows that its coordinator had that epoch already.
        let knew_epoch = !ack.sloppy
            && !history.collected.contains_key(&write.key)
            && states.iter().any(|state| {
                let last_live = state.seen().minus(&state.removed).last(ack.dot.actor);
                state.epoch == first.epoch && (1..ack.dot.counter).contains(&last_live)
            });
        return (has_met_reset && !knew_epoch) || has_concurrent_delete;
    }
    // A delete that the write has not seen can reset another attempt of it, and so removes all of them.
    let has_unseen_delete = deletes(history, write.key).any(|it| it.awaited_until_us >= write.begun_us);
    let request = first.attempts().iter().find(|attempt| attempt.dot == ack.dot).map(|it| it.request);
    let has_reset_other_attempt = |state: &Fragments| {
        let mut attempts = state.attempts().iter().filter(|attempt| Some(attempt.request) == request);
        !state.covers(ack.dot) && attempts.any(|other| state.removed.contains(other.dot))
    };
    if has_unseen_delete && states.iter().any(has_reset_other_attempt) {
        return true;
    }
    let was_received = |delete: &Op| {
        delete.acknowledged
            && delete.attempts == 1
            && delete.dots.iter().all(|dot| first.removed.contains(*dot))
    };
    states.iter().any(|state| state.epoch > first.epoch) && !deletes(history, write.key).all(was_received)
}
