//! C32, membership changes are safe and terminate:
//!
//! - No message or chunk is accepted under a different plan.
//! - No node ends a joint phase on its own.
//! - No write has fewer copies after the `Switch` phase.
//! - No holder reads a moved arc from its old primaries.
//! - No node drops data that a primary lacks.
//! - No actor writes a key again after its node has dropped the key.
//! - No put hides an imported chunk.
//! - No node leaves with data on its disk.
//! - Every change ends once faults have stopped.
//!
//! C8 and C1 check freshness and durability in every phase, as they do without a change.

use super::{Check, violated};
use crate::history::{History, KeyIndex};
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::base::ring::{PlanVersion, ReplicationFactor, Ring};
use merganser_core::model::layout::Layout;
use merganser_core::model::storage_key;
use merganser_core::model::version::{DotSet, KeyState, Stamp};
use merganser_core::protocol::event::{Effect, Effects};

/// Returns whether a state covers a dot, or the dot has been retired or collected.
pub(super) fn covers(history: &History, key: KeyIndex, state: Option<&KeyState>, dot: Dot) -> bool {
    let stamp = history.dots.get(&dot).map_or(Stamp::default(), |fact| fact.stamp);
    state.is_some_and(|state| state.covers(dot, stamp))
        || history.retired.get(&key).is_some_and(|retired| retired.contains(dot))
        || history.was_collected(key, dot, stamp)
}

/// Checks that a node ignores a read or write that was sent under an earlier plan than its own.
pub fn on_outdated(name: &str, effects: &Effects) -> Check {
    match effects.iter().find(|effect| matches!(effect, Effect::Read { .. } | Effect::ReadHead { .. })) {
        Some(effect) => violated("C32", format!("{name} acts on a message of an earlier plan: {effect:?}")),
        None => Ok(()),
    }
}

/// Checks after a step that a node's `ring` routes writes to both sets of primaries wherever its `layout` is
/// in a joint phase.
pub fn on_routing(name: &str, layout: &Layout, ring: &Ring) -> Check {
    let joint = layout.moving.as_ref().and_then(|moving| moving.joint());
    let replicas = || ring.replica_map(ReplicationFactor::of(1), None);
    match joint.filter(|arc| replicas().second_primaries(arc.first().first_token()).is_none()) {
        Some(arc) => {
            violated("C32", format!("{name} writes {arc:?} to one set of primaries in {:?}", layout.phase()))
        }
        None => Ok(()),
    }
}

/// Checks that an imported chunk was sent for the node's placement. `own` holds the placements at the start
/// and the end of the step.
pub fn on_imported(name: &str, sent: PlanVersion, own: [PlanVersion; 2]) -> Check {
    match !own.contains(&sent) {
        true => violated("C32", format!("{name} is at placement {own:?}, but imports a chunk for {sent:?}")),
        false => Ok(()),
    }
}

/// Reports that a node's first put of a key after an import lacks dots that its disk holds. Applies to runs
/// without retirement or corruption.
pub fn on_chunk_hidden(name: &str, key: KeyIndex, hidden: &DotSet) -> Check {
    violated("C32", format!("{name} puts a state of key {key} over a chunk, and hides {hidden:?}"))
}

/// Checks that no write has fewer copies when reads of an arc switch to the new primaries. `before` has the
/// old primaries' states at the start of `Join`, and `after` the states of all new primaries.
pub fn on_switched(
    history: &History,
    key: KeyIndex,
    before: &[Option<KeyState>],
    after: &[Option<KeyState>],
) -> Check {
    for dot in before.iter().flatten().flat_map(KeyState::live_dots) {
        let had = before
            .iter()
            .flatten()
            .filter(|state| state.live_dots().into_iter().any(|live| live == dot))
            .count();
        let have = after.iter().filter(|state| covers(history, key, state.as_ref(), dot)).count();
        if have < had.min(after.len()) {
            let dot = history.name(dot);
            return violated(
                "C32",
                format!("{had} old primaries had {dot} of key {key}, and {have} new ones have it"),
            );
        }
    }
    Ok(())
}

/// Checks that a holder at plan `known` has switched its reads by the time that writes of an arc need only
/// the new primaries.
pub fn on_arrived(name: &str, known: PlanVersion, switched: PlanVersion) -> Check {
    match known < switched {
        true => violated(
            "C32",
            format!(
                "{name} is at {known:?}, and may still read from the primaries that were replaced at \
                 {switched:?}"
            ),
        ),
        false => Ok(()),
    }
}

/// Checks that all primaries have a state that a former primary removes. `primaries` has each one's name and
/// durable state.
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
            return violated(
                "C32",
                format!("{name} drops {} of key {key}, which {primary} lacks", history.name(dot)),
            );
        }
    }
    Ok(())
}

/// Checks that no actor writes a key again after its node removed the key. `ended` has the last dot of each
/// such actor at the removal.
pub fn on_state(history: &History, key: KeyIndex, state: &KeyState, ended: &[Dot]) -> Check {
    let is_later = |dot: &Dot| ended.iter().any(|last| last.actor == dot.actor && last.counter < dot.counter);
    match state.live_dots().into_iter().find(is_later) {
        Some(dot) => violated(
            "C32",
            format!("{} follows dots of key {key} that its node has dropped", history.name(dot)),
        ),
        None => Ok(()),
    }
}

/// Checks that a node that left gracefully has no objects or hints among its storage `keys`.
pub fn on_left(name: &str, keys: &[Bytes]) -> Check {
    match keys.iter().find(|key| storage_key::is_hint(key) || storage_key::parse_object(key).is_some()) {
        Some(key) => violated("C32", format!("{name} has left, and still keeps {key:?}")),
        None => Ok(()),
    }
}

/// Reports that the last membership change has not ended long after faults stopped.
pub fn on_stall(layout: &Layout, nodes: &str) -> Check {
    violated("C32", format!("the membership change does not finish: {layout:?}\n{nodes}"))
}
