//! C4, no resurrection: wherever a write that had seen X is known, X is not live.
//!
//! A state knows the writes that its context covers, and a write has seen the versions returned to its
//! client. A garbage-collected value is never written again. `c4_lattices` checks the deletes of lattices.

use super::{Check, Final, c4_lattices, violated};
use crate::exemptions::Exemption;
use crate::history::{History, KeyIndex};
use merganser_core::base::id::{Dot, Millis};
use merganser_core::model::version::{DotSet, KeyState, Stamp, ancestors};

/// Returns whether a document's `put` was stored where an `edit` that it had seen had not arrived. It then has only its
/// own change, and C46 checks that the join of the two keeps their order.
pub fn has_overtaken(history: &History, put: Dot, edit: Dot) -> bool {
    let stored = history.ledger.stored.iter().find(|stored| stored.dot == put);
    Exemption::EditOvertook
        .applies_if(stored.is_some_and(|it| !it.lineage.contains(edit) && !it.found_writes.contains(&edit)))
}

pub(super) fn on_state(history: &History, state: &KeyState) -> Check {
    let KeyState::Causal(siblings) = state else { return Ok(()) };
    for (dot, _) in siblings.visible() {
        let seen_by = history.superseders.get(dot).map_or(&[][..], Vec::as_slice);
        let has_overtaken = |later: Dot| match siblings.values().find(|(live, _)| *live == later) {
            // A new put is checked here before the ledger has it, and again when it is sent or read.
            Some(put) if put.1.log.is_some() && history.ledger.stored.iter().all(|it| it.dot != later) => {
                !ancestors(put)[0].lineage.dots.contains(*dot)
            }
            _ => has_overtaken(history, later, *dot),
        };
        let mut known = seen_by.iter().filter(|later| siblings.seen().contains(**later));
        if let Some(later) = known.find(|later| !has_overtaken(**later)) {
            let live = siblings.iter().any(|(other, _)| other == later);
            let property = if live { "C5" } else { "C4" };
            let (old, new) = (history.name(*dot), history.name(*later));
            return violated(property, format!("{old} is live where {new}, which had seen it, is known"));
        }
    }
    Ok(())
}

/// Checks that a state that a node garbage-collects has no live value, and records it.
pub fn on_collected(history: &mut History, key: KeyIndex, state: &KeyState, now: Millis) -> Check {
    if !state.is_empty() && !state.is_gone(now) {
        return violated("C4", format!("key {key} is collected while it is live: {state:?}"));
    }
    history.collect(key, state);
    Ok(())
}

/// Checks that a written state does not bring back a collected value. Values expired by `now` count as
/// deletes, and deletes may come back and be collected again.
///
/// Exemption: limitations.md, P1, "A tombstone that was already collected can also return".
pub fn on_written(history: &History, key: KeyIndex, state: &KeyState, now: Millis) -> Check {
    let Some(collected) = history.collected.get(&key) else { return Ok(()) };
    let is_old =
        |dot: &Dot, stamp: Stamp| collected.known.contains(dot) && collected.state.covers(*dot, stamp);
    let back: Vec<String> = match state {
        KeyState::Causal(siblings) => {
            // No reader gets a hidden version, such as one that returns together with its tombstone.
            let hidden = siblings.redundant_dots();
            let values =
                siblings.values().filter(|(dot, version)| !version.is_expired(now) && !hidden.contains(dot));
            let old = values.filter(|(dot, version)| is_old(dot, version.stamp));
            old.map(|(dot, _)| history.name(*dot)).collect()
        }
        KeyState::Atomic(_) => Vec::new(),
        KeyState::Lww(register) => {
            let values = register.winner.iter().filter(|(_, version)| !version.is_gone(now));
            let old = values.filter(|(dot, version)| is_old(dot, version.stamp));
            old.map(|(dot, _)| history.name(*dot)).collect()
        }
        KeyState::Lattice(fragments) => {
            let seen = collected.state.seen();
            let old =
                fragments.iter().filter(|fragment| fragment.claim.within(&seen) && !fragment.is_expired(now));
            old.map(|fragment| format!("{:?}", fragment.claim)).collect()
        }
    };
    if back.is_empty() {
        return Ok(());
    }
    violated("C4", format!("{} of key {key} comes back after it was collected", back.join(", ")))
}

/// Checks a state whose context is smaller than the previous one on this disk because actors were retired. No
/// retired dot may be live.
pub fn on_retired(history: &mut History, key: KeyIndex, before: &DotSet, state: &KeyState) -> Check {
    let live = state.live_dots();
    if let Some(dot) = live.iter().find(|dot| !state.seen().contains(**dot)) {
        return violated("C4", format!("{dot} of key {key} is live, but was retired from the context"));
    }
    history.retired.entry(key).or_default().join(before);
    Ok(())
}

pub(super) fn at_end(history: &History, end: &Final) -> Check {
    on_state(history, &end.joined)?;
    c4_lattices::at_end(history, end)
}
