//! What every call of a plugin about a key has in common, whichever room makes the call.
//!
//! In: keys, answers of plugins. Out: the key as a plugin is shown it; why an answer is none. Absent: what an answer means.

use crate::catalog::KeyspaceEntry;
use crate::event::{Effect, Notice};
use crate::plugin::{KeyInfo, PluginAnswer};
use crate::request::MERGED_BYTES_MAX;
use crate::target::Target;
use crate::turn::Turn;

/// The plugin's view of which key a call is about.
pub(crate) fn key_info(target: &Target) -> KeyInfo {
    let entry = &target.entry;
    KeyInfo {
        keyspace: entry.name.clone(),
        key: target.key.clone(),
        config: entry.settings.plugin_config.clone(),
        budget: entry.settings.plugin_budget,
    }
}

/// Why an answer is none.
pub(crate) fn reason(answer: PluginAnswer) -> String {
    match answer {
        PluginAnswer::Unresolved(reason) | PluginAnswer::Failed(reason) | PluginAnswer::Broke(reason) => {
            reason
        }
        PluginAnswer::TooLarge { size_bytes, limit_bytes } => {
            format!("merged value too large: {size_bytes} bytes, the limit is {limit_bytes}")
        }
        PluginAnswer::Rejected { kind, message } => format!("{kind}: {message}"),
        other => format!("an answer to another question: {other:?}"),
    }
}

/// The answer to a join, an operation or a query, none where the value is larger than a lattice's may be.
pub(crate) fn within_limit(answer: PluginAnswer) -> PluginAnswer {
    match answer {
        PluginAnswer::Value(value) if value.len() > MERGED_BYTES_MAX => {
            PluginAnswer::TooLarge { size_bytes: value.len() as u64, limit_bytes: MERGED_BYTES_MAX as u64 }
        }
        other => other,
    }
}

/// Tells operators that a keyspace's plugin gave no answer.
pub(crate) fn plugin_failed(turn: &mut Turn, entry: &KeyspaceEntry, reason: String) {
    turn.counters.plugin_failures += 1;
    if let Some(plugin) = entry.settings.policy.plugin() {
        let keyspace = entry.name.clone();
        turn.effects.push(Effect::Notice(Notice::PluginFailed { plugin: plugin.hash, keyspace, reason }));
    }
}
