//! Describes the versions and merges of documents in the trace, so that a wrong join can be followed by hand.
//!
//! `grep ' dc key 0 '` lists the versions of key 0 with their earlier writes. The `dm` lines show each merge's steps.

use super::world::World;
use crate::document::Document;
use crate::history::KeyIndex;
use merganser_core::base::id::Dot;
use merganser_core::model::plugin::{Base, PluginCall, PluginSibling};
use merganser_core::model::version::{KeyState, Siblings, Version, ancestors};

impl World {
    /// Describes each version when a node first writes or sends it.
    pub(super) fn trace_new_versions(&mut self, node: usize, key: KeyIndex, siblings: &Siblings) {
        for (dot, version) in siblings.iter() {
            if self.history.ledger.traced.insert(*dot) {
                self.trace.note(self.now_us, "dc", [dot.counter, 0, 0], || {
                    let (name, state) = (self.history.name(*dot), describe_state(siblings));
                    format!("key {key} at n{node}: {name} is {}; {state}", describe_version(*dot, version))
                });
            }
        }
    }

    /// Describes the state that a key has once its replicas are equal.
    pub(super) fn trace_versions(&mut self, key: KeyIndex) {
        let KeyState::Causal(siblings) = self.final_state(key).joined else { return };
        self.trace
            .note(self.now_us, "dc", [0; 3], || format!("key {key} ends: {}", describe_state(&siblings)));
    }

    pub(super) fn trace_merge(&mut self, call: &PluginCall) {
        if let PluginCall::Resolve { siblings, bases, .. } = call {
            self.trace.note(self.now_us, "dm", [0; 3], || describe_merge(siblings, bases));
        }
    }
}

fn describe_state(siblings: &Siblings) -> String {
    let dots = Vec::from_iter(siblings.iter().map(|(dot, _)| dot));
    format!("the key has {dots:?}, hides {:?} and has seen {:?}", siblings.redundant_dots(), siblings.seen())
}

fn describe_version(dot: Dot, version: &Version) -> String {
    let mut parts = vec![describe_value(version.content.value().map(|value| &value[..]))];
    for kept in ancestors(&(dot, version.clone())).iter().take(12) {
        let name = match kept.dot {
            _ if !kept.has_value => "delete".to_string(),
            Some(dot) => dot.to_string(),
            None => "base".to_string(),
        };
        let era = kept.lineage.era.map_or(String::new(), |era| format!(" in {era:?}"));
        let note = if kept.edit.is_some_and(|edit| edit.lacks_base) { " without a base" } else { "" };
        parts.push(format!("{name} = {:?}{era}{note}", kept.lineage.dots));
    }
    parts.extend(version.unreceived().map(|writes| format!("it awaits {writes:?}")));
    parts.join("; ")
}

fn describe_merge(siblings: &[PluginSibling], bases: &[Base]) -> String {
    if let [Base::Replay { siblings: steps, bases, is_guess }] = bases {
        let dots = Vec::from_iter(siblings.iter().flat_map(|sibling| &sibling.dots));
        return format!(
            "{} of {dots:?}: {}",
            if *is_guess { "guess" } else { "replay" },
            describe_merge(steps, bases)
        );
    }
    let mut parts = Vec::new();
    for (index, sibling) in siblings.iter().enumerate() {
        parts.push(format!("{:?} {}", sibling.dots, describe_value(sibling.content.as_deref())));
        parts.extend(bases.get(index).map(|base| match base {
            Base::Value { value, .. } => format!("from {}", describe_value(Some(value))),
            Base::Merged { siblings, bases } => format!("from ({})", describe_merge(siblings, bases)),
            other => format!("from {other:?}"),
        }));
    }
    parts.join("; ")
}

fn describe_value(value: Option<&[u8]>) -> String {
    value.and_then(Document::decode).map_or("nothing".to_string(), |document| format!("{document:?}"))
}
