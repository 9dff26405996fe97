//! C11: plugins get canonical input and are deterministic, and a plugin failure never changes stored data.
//!
//! `on_call` checks that siblings are in dot order, that equal values appear once with all their dots (R1),
//! and that repeated or permuted input gives the same answer. `on_state` checks that a stored resolution is
//! exactly the answer for the inputs in its receipt (R3), and that a lattice fragment contains every write
//! that it claims and none that was never put (R5). No failed call can therefore have been replaced by an
//! invented result (R7).

use super::{
    Check,
    c1_no_lost_ack::{ids_of, written},
    violated,
};
use crate::history::{History, KeyIndex};
use crate::sim::plugins::Plugin;
use merganser_core::model::catalog::DeleteSemantics;
use merganser_core::model::plugin::{PluginAnswer, PluginCall};
use merganser_core::model::version::KeyState;

/// Checks a plugin call and its answer.
pub fn on_call(plugin: Plugin, call: &PluginCall, answer: &PluginAnswer) -> Check {
    let mut permuted = call.clone();
    match &mut permuted {
        PluginCall::Resolve { siblings, .. } => {
            let ordered = siblings.windows(2).all(|pair| pair[0].dots.first() < pair[1].dots.first());
            let within = siblings.iter().all(|sibling| sibling.dots.windows(2).all(|pair| pair[0] < pair[1]));
            let distinct = |(index, sibling): (usize, &merganser_core::model::plugin::PluginSibling)| {
                siblings[..index].iter().all(|earlier| earlier.content != sibling.content)
            };
            if !ordered || !within || !siblings.iter().enumerate().all(distinct) {
                return violated("C11", format!("siblings are not in canonical form: {siblings:?}"));
            }
            siblings.reverse();
        }
        PluginCall::Merge { states, .. } => {
            states.reverse();
            states.extend_from_within(..1);
        }
        _ => {}
    }
    if plugin.answer(&permuted) != *answer || plugin.answer(call) != *answer {
        return violated("C11", format!("{plugin:?} gives different answers to {call:?}"));
    }
    Ok(())
}

pub(super) fn on_state(history: &History, key: KeyIndex, state: &KeyState) -> Check {
    match state {
        KeyState::Causal(siblings) => {
            for (dot, version) in siblings.iter().filter(|(_, version)| version.receipt.is_some()) {
                let from = version.receipt.as_ref().map_or(&[][..], |receipt| &receipt.merged_from);
                let facts: Vec<_> =
                    from.iter().filter_map(|dot| Some((*dot, history.dots.get(dot)?))).collect();
                let shows_deletes = history.keys[key].deletes == DeleteSemantics::PluginDecides;
                let shown = facts.iter().filter(|(_, fact)| fact.value.is_some() || shows_deletes);
                let shown: Vec<_> = shown.copied().collect();
                let answer = Plugin::of_key(history, key).map(|plugin| plugin.resolution(&shown));
                let expected = match answer {
                    Some(PluginAnswer::Keep { value, .. }) => Some(Some(value)),
                    Some(PluginAnswer::Delete) => Some(None),
                    _ => None,
                };
                let stored = Some(version.content.value().cloned());
                // The bytes of an expired resolution may have been dropped.
                let value_dropped = version.expires_at.is_some() && stored == Some(None);
                if value_dropped {
                    continue;
                }
                if facts.len() != from.len() || expected != stored {
                    return violated(
                        "C11",
                        format!("{dot} stores {stored:?}, {from:?} resolve to {expected:?}"),
                    );
                }
            }
        }
        KeyState::Lww(_) | KeyState::Atomic(_) => {}
        KeyState::Lattice(fragments) => {
            for fragment in fragments.iter() {
                let Some(held) = ids_of(history, key, &fragment.value) else {
                    return violated(
                        "C9",
                        format!("a fragment of key {key} is not a valid value: {:?}", fragment.value),
                    );
                };
                // The span of a later dot of the same actor also covers dots that were collected in between.
                let collected = history.collected.get(&key).map(|collected| collected.state.seen());
                let was_collected = |dot| collected.as_ref().is_some_and(|seen| seen.contains(dot));
                let claims = |dot| fragment.claim.contains(dot) && !was_collected(dot);
                for (dot, op) in history
                    .replied_dots
                    .iter()
                    .filter(|(dot, op)| history.ops[**op].key == key && claims(**dot))
                {
                    let lost = written(&history.ops[*op], *op).into_iter().find(|id| !held.contains(id));
                    if let Some(id) = lost {
                        let text = format!("a fragment claims {dot} and does not hold its write {id}");
                        return violated("C11", format!("{text}, only {held:?}"));
                    }
                }
            }
        }
    }
    Ok(())
}
