//! C9, no phantom: every value was put on that key by a client, byte for byte, or was computed from such
//! values by the keyspace's plugin. A rejected write is never visible.
//!
//! Simulated values encode the ids of the writes that they contain (`sim/plugins.rs`).

use super::{Check, Final, c1_no_lost_ack::ids_of, violated};
use crate::history::{DotFact, History, KeyIndex, What};
use bytes::Bytes;
use merganser_core::model::version::KeyState;

pub(super) fn on_state(history: &History, key: KeyIndex, state: &KeyState) -> Check {
    match state {
        KeyState::Causal(siblings) => siblings
            .iter()
            .filter_map(|(dot, _)| history.dots.get(dot))
            .try_for_each(|fact| on_fact(history, fact)),
        KeyState::Atomic(_) => Ok(()),
        KeyState::Lww(register) => register
            .winner
            .iter()
            .filter_map(|(dot, _)| history.dots.get(dot))
            .try_for_each(|fact| on_fact(history, fact)),
        KeyState::Lattice(fragments) => {
            fragments.iter().try_for_each(|fragment| on_value(history, key, &fragment.value))
        }
    }
}

/// Checks that a client's write has the value that the client put. C11 checks resolutions.
fn on_fact(history: &History, fact: &DotFact) -> Check {
    // A document is merged before it is stored, which C46 checks.
    let Some(op) = fact.op.filter(|_| !history.is_document(fact.key)) else { return Ok(()) };
    let put = match &history.ops[op].what {
        What::Put(value, _) => Some(value),
        _ => None,
    };
    // Bytes that expired long ago are dropped. That happens immediately if the clock that set the expiry was
    // far behind.
    let value_dropped = put.is_some() && fact.value.is_none() && fact.expires_at.is_some();
    if history.ops[op].key != fact.key || (fact.value.as_ref() != put && !value_dropped) {
        return violated("C9", format!("op {op} put {:?} and {fact:?} is stored", history.ops[op].what));
    }
    Ok(())
}

/// Checks that a stored or returned value contains only writes that were attempted on its key.
pub fn on_value(history: &History, key: KeyIndex, value: &Bytes) -> Check {
    let Some(ids) = ids_of(history, key, value) else {
        return violated("C9", format!("a value of key {key} has an unknown origin: {value:?}"));
    };
    for id in ids {
        let own = usize::try_from(id).ok().and_then(|id| id.checked_sub(1));
        let attempted = own.and_then(|op| history.ops.get(op)).is_some_and(|op| op.key == key);
        if !attempted {
            return violated(
                "C9",
                format!("key {key} shows write {id}, which was never attempted on that key"),
            );
        }
    }
    Ok(())
}

pub(super) fn at_end(history: &History, end: &Final) -> Check {
    for (dot, fact) in history.dots.iter().filter(|(_, fact)| fact.key == end.key) {
        if let Some(op) = fact.op.filter(|op| history.ops[*op].was_refused()) {
            return violated("C9", format!("op {op} was rejected, but {dot} was stored"));
        }
    }
    let KeyState::Lattice(fragments) = &end.joined else { return Ok(()) };
    for id in fragments.iter().filter_map(|f| ids_of(history, end.key, &f.value)).flatten() {
        let own = [usize::try_from(id).unwrap_or_default().saturating_sub(1)];
        let writers = history.writers.get(&id).map_or(&own[..], Vec::as_slice);
        if writers.iter().all(|op| history.ops[*op].was_refused()) {
            return violated("C9", format!("ops {writers:?} were rejected, but write {id} was stored"));
        }
    }
    Ok(())
}
