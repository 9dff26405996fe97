//! C4 for lattices: nothing remains of a key once acknowledged deletes have seen all of its remaining requests.
//!
//! The check knows requests, not dots, so an abandoned attempt of a deleted write must go too. One unseen request keeps
//! a value whole (R8).

use super::{Check, Final, c1_no_lost_ack::ids_of, violated};
use crate::exemptions::Exemption;
use crate::history::{Acknowledgement, History, KeyIndex, What};
use merganser_core::base::id::Dot;
use merganser_core::model::version::fragments::{LATEST_WRITES_MAX, StoredAttempt};
use merganser_core::model::version::{Fragments, KeyState, Stamp};
use std::collections::{BTreeMap, BTreeSet};

/// The attempts that any state of a key has remembered.
pub type Attempts = BTreeMap<Dot, StoredAttempt>;

pub(super) fn on_state(history: &mut History, key: KeyIndex, state: &KeyState) {
    let KeyState::Lattice(fragments) = state else { return };
    let attempts = history.lattice_attempts.entry(key).or_default();
    for attempt in fragments.attempts().iter().filter(|attempt| !attempt.is_unreceived()) {
        attempts.entry(attempt.dot).or_insert(*attempt);
    }
}

pub(super) fn at_end(history: &History, end: &Final) -> Check {
    let KeyState::Lattice(fragments) = &end.joined else { return Ok(()) };
    let mut held: BTreeSet<u64> = BTreeSet::new();
    for fragment in fragments.iter() {
        held.extend(ids_of(history, end.key, &fragment.value).unwrap_or_default());
    }
    let deletes_of = |id: u64| {
        history.acknowledgements.iter().filter(move |ack| {
            let op = &history.ops[ack.op];
            op.key == end.key && op.what == What::Delete && op.seen.ids.contains(&id)
        })
    };
    // If several requests put one value, it is unknown which of them a delete has seen.
    let is_ambiguous = |id: &u64| history.writers.get(id).is_some_and(|ops| ops.len() > 1);
    if held.is_empty() || held.iter().any(|id| is_ambiguous(id) || deletes_of(*id).next().is_none()) {
        return Ok(());
    }
    let may_have_failed = |ack: &Acknowledgement| {
        history.is_excused(ack) || Exemption::DeleteBeforeCheckpoint.applies_if(ack.is_behind_checkpoint)
    };
    if held.iter().any(|id| deletes_of(*id).all(may_have_failed)) {
        return Ok(());
    }
    if has_forgotten_duplicate(history, end.key, fragments) {
        return Ok(());
    }
    violated("C4", format!("deletes of key {} saw all the writes {held:?}, which are back", end.key))
}

/// Returns whether a write that is not removed has another attempt, and the key was allowed to forget one of the two.
fn has_forgotten_duplicate(history: &History, key: KeyIndex, state: &Fragments) -> bool {
    let Some(attempts) = history.lattice_attempts.get(&key) else { return false };
    let is_remembered =
        |dot: Dot| state.attempts().iter().any(|attempt| attempt.dot == dot && !attempt.is_unreceived());
    let is_evicted = |attempt: &StoredAttempt| {
        let later = attempts.keys().filter(|dot| dot.actor == attempt.dot.actor && **dot > attempt.dot);
        !attempt.is_retry && later.count() >= LATEST_WRITES_MAX
    };
    for live in attempts.values().filter(|attempt| !state.removed.contains(attempt.dot)) {
        for other in attempts.values() {
            let are_remembered = is_remembered(live.dot) && is_remembered(other.dot);
            if other.request != live.request || other.dot == live.dot || are_remembered {
                continue;
            }
            if Exemption::MarkEvicted.applies_if(is_evicted(live) || is_evicted(other))
                || Exemption::MarkCollected.applies_if(history.was_collected(
                    key,
                    other.dot,
                    Stamp::default(),
                ))
            {
                return true;
            }
        }
    }
    false
}
