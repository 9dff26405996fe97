//! C32, members change: no message or chunk counts across plans, nobody ends a joint phase on its own, no write has fewer copies after Switch,
//! no holder reads the old set of a moved arc, nobody drops what a primary lacks, no actor writes a key again that its node has dropped,
//! no put hides a chunk, nobody leaves with anything, and every change ends (C16 to C19 of the design).
//!
//! In: what follows from a message of an earlier plan; states and documents of holders when a phase is chosen; removals; disks of nodes
//! that leave; the layout once faults have stopped. Out: a violation.
//! Absent: that reads stay fresh and writes stay (C8, C1), which hold through every phase as they do without.

use super::{Check, broken};
use crate::history::{History, KeyIndex};
use bytes::Bytes;
use merganser_core::event::{Effect, Effects};
use merganser_core::id::Dot;
use merganser_core::layout::Layout;
use merganser_core::ring::{PlanVersion, Ring};
use merganser_core::storage_key;
use merganser_core::version::{DotSet, KeyState, Stamp};

/// Whether a state covers a dot of a key, or nobody has to any more.
fn covers(history: &History, key: KeyIndex, state: Option<&KeyState>, dot: Dot) -> bool {
    let stamp = history.dots.get(&dot).map_or(Stamp::default(), |fact| fact.stamp);
    state.is_some_and(|state| state.covers(dot, stamp))
        || history.retired.get(&key).is_some_and(|retired| retired.contains(dot))
        || history.was_collected(key, dot, stamp)
}

/// A node was asked to read or to store a key under an earlier plan than its own.
pub fn on_outdated(name: &str, effects: &Effects) -> Check {
    match effects.iter().find(|effect| matches!(effect, Effect::Read { .. })) {
        Some(effect) => broken("C32", format!("{name} acts on a message of an earlier plan: {effect:?}")),
        None => Ok(()),
    }
}

/// A node has ended a turn with this layout in its document, and routes by `ring`.
pub fn on_routing(name: &str, layout: &Layout, ring: &Ring) -> Check {
    let joint = layout.moving.as_ref().and_then(|moving| moving.joint());
    match joint.filter(|arc| ring.second_primaries(arc.first().first_token(), 1).is_none()) {
        Some(arc) => {
            broken("C32", format!("{name} writes {arc:?} to one set of primaries in {:?}", layout.phase()))
        }
        None => Ok(()),
    }
}

/// A node imports a chunk that was sent for the placement `sent`, in a turn that began and ended with the placements `own`.
pub fn on_imported(name: &str, sent: PlanVersion, own: [PlanVersion; 2]) -> Check {
    match !own.contains(&sent) {
        true => broken("C32", format!("{name} is placed by {own:?}, and imports a chunk of {sent:?}")),
        false => Ok(()),
    }
}

/// A node's first put of a key after a chunk lacks dots that its disk holds, in a run that retires none and has no rot.
pub fn on_chunk_hidden(name: &str, key: KeyIndex, hidden: &DotSet) -> Check {
    broken("C32", format!("{name} puts a state of key {key} over a chunk, and hides {hidden:?}"))
}

/// An arc is read from other primaries from now on. `before`: the states of a key's former ones when Join began. `after`: of all new ones.
pub fn on_switched(
    history: &History,
    key: KeyIndex,
    before: &[KeyState],
    after: &[Option<KeyState>],
) -> Check {
    for dot in before.iter().flat_map(KeyState::live_dots) {
        let had = before.iter().filter(|state| state.live_dots().into_iter().any(|live| live == dot)).count();
        let have = after.iter().filter(|state| covers(history, key, state.as_ref(), dot)).count();
        if have < had.min(after.len()) {
            let dot = history.name(dot);
            return broken(
                "C32",
                format!("{had} old primaries had {dot} of key {key}, and {have} new ones have it"),
            );
        }
    }
    Ok(())
}

/// Writes of an arc need the new primaries alone from now on. One of its holders is at the plan `known`.
pub fn on_arrived(name: &str, known: PlanVersion, switched: PlanVersion) -> Check {
    match known < switched {
        true => {
            broken("C32", format!("{name} is at {known:?}, and may still read what was left at {switched:?}"))
        }
        false => Ok(()),
    }
}

/// A node removes `dropped` since it is no primary of the key. `primaries`: each one's name and durable state.
pub fn on_dropped(
    history: &History,
    name: &str,
    key: KeyIndex,
    dropped: &KeyState,
    primaries: &[(String, Option<KeyState>)],
) -> Check {
    for dot in dropped.live_dots() {
        if let Some((primary, _)) =
            primaries.iter().find(|(_, held)| !covers(history, key, held.as_ref(), dot))
        {
            return broken(
                "C32",
                format!("{name} drops {} of key {key}, which {primary} lacks", history.name(dot)),
            );
        }
    }
    Ok(())
}

/// A state of a key is written or sent. `ended`: the last dot of each actor that had written the key when its node removed the key.
pub fn on_state(history: &History, key: KeyIndex, state: &KeyState, ended: &[Dot]) -> Check {
    let is_later = |dot: &Dot| ended.iter().any(|last| last.actor == dot.actor && last.counter < dot.counter);
    match state.live_dots().into_iter().find(is_later) {
        Some(dot) => broken(
            "C32",
            format!("{} follows dots of key {key} that its node has given away", history.name(dot)),
        ),
        None => Ok(()),
    }
}

/// A node that was not lost has left, with these storage keys on its disk.
pub fn on_left(name: &str, keys: &[Bytes]) -> Check {
    match keys.iter().find(|key| storage_key::is_hint(key) || storage_key::parse_object(key).is_some()) {
        Some(key) => broken("C32", format!("{name} has left, and still keeps {key:?}")),
        None => Ok(()),
    }
}

/// Faults have stopped long ago, and the operator's last change has not ended.
pub fn on_stall(layout: &Layout, nodes: &str) -> Check {
    broken("C32", format!("the members do not come to rest: {layout:?}\n{nodes}"))
}
