//! Helpers shared by all components that call plugins: building the key argument, and checking and reporting
//! failures.

use crate::model::catalog::KeyspaceEntry;
use crate::model::plugin::{KeyInfo, MergeReport, PluginAnswer};
use crate::model::request::{MERGED_BYTES_MAX, PLUGIN_TIMED_OUT, Problem, UnresolvedCause};
use crate::model::target::Target;
use crate::protocol::event::{Effect, Notice};
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// Returns the key argument for a plugin call.
pub(crate) fn key_info(target: &Target) -> KeyInfo {
    let entry = &target.entry;
    KeyInfo {
        keyspace: entry.name.clone(),
        key: target.key.clone(),
        config: entry.settings.plugin_config.clone(),
        budget: entry.settings.plugin_budget,
    }
}

/// Describes why a plugin call produced no usable result.
pub(crate) fn reason(answer: PluginAnswer) -> String {
    match answer {
        PluginAnswer::Unresolved(reason) | PluginAnswer::Failed(reason) | PluginAnswer::Broke(reason) => {
            reason
        }
        PluginAnswer::TooLarge { size_bytes, limit_bytes } => {
            format!("merged value too large: {size_bytes} bytes, the limit is {limit_bytes}")
        }
        PluginAnswer::TimedOut => PLUGIN_TIMED_OUT.into(),
        PluginAnswer::Rejected { kind, message } => format!("{kind}: {message}"),
        other => format!("unexpected result for this plugin call: {other:?}"),
    }
}

/// Classifies an answer that is no usable result.
pub(crate) fn cause(answer: &PluginAnswer) -> UnresolvedCause {
    match answer {
        PluginAnswer::TimedOut => UnresolvedCause::TimedOut,
        _ => UnresolvedCause::Failed,
    }
}

/// Returns the client's error for an answer that is no usable result.
pub(crate) fn unresolved(answer: PluginAnswer) -> Problem {
    Problem::Unresolved { cause: cause(&answer), reason: reason(answer) }
}

/// Converts a result that exceeds `MERGED_BYTES_MAX` into `TooLarge`.
pub(crate) fn within_limit(answer: PluginAnswer) -> PluginAnswer {
    match answer {
        PluginAnswer::Value(value) if value.len() > MERGED_BYTES_MAX => {
            PluginAnswer::TooLarge { size_bytes: value.len() as u64, limit_bytes: MERGED_BYTES_MAX as u64 }
        }
        other => other,
    }
}

/// Returns the result of a query, or the error for the client. `field` is the request's name for the query.
pub(crate) fn result_of_query(field: &'static str, answer: PluginAnswer) -> Result<Bytes, Problem> {
    match answer {
        PluginAnswer::Value(result) => Ok(result),
        // A state that the plugin cannot read arrives as `Unresolved`.
        PluginAnswer::Rejected { message, .. } => Err(Problem::InvalidArgument { field, reason: message }),
        PluginAnswer::TooLarge { size_bytes, limit_bytes } => {
            Err(Problem::TooLarge { what: "result", size_bytes, limit_bytes })
        }
        other => Err(unresolved(other)),
    }
}

/// Counts and reports a failure of a keyspace's plugin.
pub(crate) fn plugin_failed(ctx: &mut StepContext, entry: &KeyspaceEntry, reason: String) {
    ctx.counters.plugin_failures += 1;
    if let Some(plugin) = entry.settings.policy.plugin() {
        let keyspace = entry.name.clone();
        ctx.effects.push(Effect::Notice(Notice::PluginFailed { plugin: plugin.hash, keyspace, reason }));
    }
}

/// Counts a three-way merge that may have discarded an edit.
pub(crate) fn count_report(ctx: &mut StepContext, report: &MergeReport) {
    ctx.counters.merge_discards += u64::from(!report.discarded.is_empty());
    ctx.counters.merges_unreported += u64::from(report.is_unknown);
}
