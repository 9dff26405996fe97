//! C15, exact types: every acknowledged operation on a built-in type counts exactly once.
//!
//! Each state that a plugin returns is immediately queried through the plugin and compared with the model, so
//! an operation that is dropped, counted twice or undone is detected in the first wrong state. Each type has
//! its own checker file. C1 checks that acknowledged operations survive to the end, and C9 that no others
//! appear.

use super::{Check, c1_no_lost_ack::ids_of, c15_counter, c15_map, c15_set, violated};
use crate::exemptions::Exemption;
use crate::history::{History, KeyIndex, What};
use crate::models::Held;
use crate::sim::plugins::Plugin;
use bytes::Bytes;
use merganser_core::base::id::RequestId;
use merganser_core::model::plugin::{KeyInfo, PluginAnswer, PluginCall, PluginOperation, World};
use std::rc::Rc;

/// Records a plugin call in the model and checks its answer.
pub fn on_call(history: &mut History, plugin: Plugin, call: &PluginCall, answer: &PluginAnswer) -> Check {
    if let (PluginCall::Resolve { key, siblings, .. }, PluginAnswer::Keep { value, .. }) = (call, answer) {
        return resolved(history, key, siblings.iter().filter_map(|sibling| sibling.content.as_ref()), value);
    }
    if plugin.world() != World::ReplicatedType {
        return Ok(());
    }
    let held = match (call, answer) {
        (PluginCall::Validate { .. }, _) => return Ok(()),
        (PluginCall::Apply { state, operation, .. }, PluginAnswer::Value(after)) => {
            let PluginOperation { body: op, op_id, .. } = operation;
            let id = op_id[..].try_into().ok().and_then(|id| history.op_of(RequestId(id)));
            let Some(index) = id else {
                return violated("C9", format!("an operation that no client requested is applied: {op:?}"));
            };
            let What::Apply(what) = history.ops[index].what.clone() else {
                return violated(
                    "C9",
                    format!("op {index} is not a type operation, but {op:?} is applied for it"),
                );
            };
            let is_retry = history.ops[index].retried_us.is_some();
            history
                .models
                .applied(state.as_ref(), (index, what, is_retry), operation, after)
                .map(|held| (held, after))
        }
        (PluginCall::Apply { state: Some(state), operation, .. }, PluginAnswer::Rejected { kind, .. })
            if kind == "forbidden"
                && Exemption::RemovalUndecidable
                    .applies_if(history.models.missed_more_than_operations(state, operation)) =>
        {
            return Ok(());
        }
        (PluginCall::Merge { states, .. }, PluginAnswer::Value(after)) => {
            history.models.merged(states, after).map(|held| (held, after))
        }
        (PluginCall::Retire { state, .. }, PluginAnswer::Value(after)) => {
            history.models.merged(std::slice::from_ref(state), after).map(|held| (held, after))
        }
        (PluginCall::Query { state, .. }, PluginAnswer::Value(result)) => {
            history.models.queried(result);
            return match history.models.held(state) {
                Some(_) => Ok(()),
                None => violated("C9", format!("a state of unknown origin is queried: {state:?}")),
            };
        }
        _ => {
            return violated("C15", format!("{plugin:?} rejects valid input: {answer:?}"));
        }
    };
    match held {
        Some((held, after)) => on_answer(history, plugin, call, &held, after),
        None => violated("C9", format!("{plugin:?} is called with a state of unknown origin: {call:?}")),
    }
}

/// Checks that `after`, a state that the plugin produced, reads as the applications in `held`.
fn on_answer(history: &History, plugin: Plugin, call: &PluginCall, held: &Rc<Held>, after: &Bytes) -> Check {
    let (PluginCall::Apply { key, .. } | PluginCall::Merge { key, .. } | PluginCall::Retire { key, .. }) =
        call
    else {
        return Ok(());
    };
    let query = PluginCall::Query { key: key.clone(), state: after.clone(), path: Bytes::new() };
    let PluginAnswer::Value(reading) = plugin.answer(&query) else {
        return violated("C15", format!("{plugin:?} cannot read a state that it produced: {after:?}"));
    };
    let Ok(reading) = std::str::from_utf8(&reading) else {
        return violated("C15", format!("{plugin:?} answers {reading:?}"));
    };
    let checked = match plugin {
        Plugin::OrSet => c15_set::on_reading(&history.models, held, reading),
        Plugin::Map => c15_map::on_reading(&history.models, held, reading),
        _ => c15_counter::on_reading(&history.models, held, reading),
    };
    checked.map_err(|mut violation| {
        let what = match call {
            PluginCall::Apply { operation, .. } => format!("after the operation {}", operation.dot),
            PluginCall::Merge { states, .. } => format!("after a merge of {} states", states.len()),
            PluginCall::Retire { actors, .. } => format!("after the retirement of {actors:?}"),
            _ => String::new(),
        };
        violation.text = format!("{} {:?} {what}: {}", key.keyspace, key.key, violation.text);
        violation
    })
}

/// Records that a resolver's answer contains all writes of its inputs.
fn resolved<'a>(
    history: &mut History,
    of: &KeyInfo,
    contents: impl Iterator<Item = &'a Bytes>,
    answer: &Bytes,
) -> Check {
    let is_it = |key: &crate::history::Key| key.keyspace == of.keyspace && key.key == of.key;
    let Some(key): Option<KeyIndex> = history.keys.iter().position(is_it) else {
        return violated("C9", format!("a plugin is called for a key that no client used: {of:?}"));
    };
    let mut all = Vec::new();
    for content in contents {
        let Some(ids) = ids_of(history, key, content) else {
            return violated("C9", format!("a plugin is given a value of unknown origin: {content:?}"));
        };
        all.extend(ids);
    }
    all.sort_unstable();
    all.dedup();
    history.models.resolved(answer, all);
    Ok(())
}
