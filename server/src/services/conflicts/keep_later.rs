//! Computes the value of an undo that keeps later edits.
//!
//! The undo is treated as an edit from the logged answer to the chosen input, and is merged with the current value.
//! That is wrong after an undo to another input: each undo removes what only the other input has, so their merge would
//! have the edits of neither.

use super::answers::{self, Plugin};
use super::keyspace::Keyspace;
use crate::services::messages::problem;
use merganser_core::cluster::conflict::{self, Answer, Conflict, LogEntry, SUBMITTED};
use merganser_core::model::plugin::Base;
use merganser_core::model::request::{Inspection, SiblingView};
use merganser_core::model::version::Stamp;
use std::sync::Arc;
use tonic::Status;

/// Returns the version to write, or why the later edits cannot be kept.
pub(super) async fn merge(
    keyspace: &Keyspace<'_>,
    logged: &LogEntry,
    input: SiblingView,
    found: &Inspection,
    may_discard: bool,
) -> Result<Result<SiblingView, String>, Status> {
    let (Answer::Value { value, content_type }, Some(_)) = (logged.answer.clone(), &input.content) else {
        return Err(problem::invalid("keep_later", "cannot undo or bring back a delete"));
    };
    let (host, entry) = (Arc::clone(&keyspace.shared().host), Arc::clone(&found.entry));
    let (key, joined, now) = (logged.conflict.key.clone(), found.joined.clone(), found.viewed_at);
    let others = logged.conflict.inputs.iter().filter(|other| other.dots != input.dots);
    let others: Vec<_> =
        others.filter(|other| other.content.as_ref().is_some_and(|it| *it != value)).cloned().collect();
    let compute = move || {
        let plugin = entry.settings.policy.plugin().map(|plugin| Plugin::attached(&host, plugin, &entry));
        let Some(plugin) = plugin.transpose()?.filter(Plugin::is_three_way) else {
            return Err(problem::invalid("keep_later", "needs a keyspace with a three-way plugin"));
        };
        let live = joined.live_at(now);
        let mut versions = conflict::versions(&entry, &key, &live).into_iter();
        let Some(mut current) = versions.find(|version| version.content.is_some()) else {
            return Ok(Err("the key was deleted or has expired".into()));
        };
        if let Some(open) = Conflict::of(&entry, key.clone(), &live) {
            let Some(resolved) = answers::of_policy(&host, &entry, &open)?.content else {
                return Ok(Err("the key has a conflict that gives no value".into()));
            };
            current.content = Some(resolved.value);
        }
        let expires_at = live.values_expire_at();
        if others.iter().any(|other| other.content == current.content) {
            // Nothing but the other undo has been written since.
            return Ok(Ok(SiblingView { expires_at, ..input }));
        }
        let stamp = Stamp { millis: now.0.max(current.stamp.millis + 1), logical: 0 };
        let undo_to = |version: SiblingView| {
            plugin.resolve(&Conflict {
                created: Default::default(),
                key: key.clone(),
                inputs: vec![current.clone(), SiblingView { dots: vec![SUBMITTED], stamp, ..version }],
                delete_semantics: entry.settings.delete_semantics,
                bases: vec![Base::Value { value: value.clone(), content_type: content_type.clone() }],
            })
        };
        for other in others.into_iter().filter(|_| !may_discard) {
            let (probe, _) = undo_to(other)?;
            if probe.content.is_none() {
                return Ok(Err(format!(
                    "later writes may have brought back another input, since {}",
                    probe.reason
                )));
            }
            let undone = probe.report.unwrap_or_default().coincided;
            if !undone.is_empty() {
                return Ok(Err(format!("later writes brought back another input at {undone:?}")));
            }
        }
        let (answer, _) = undo_to(input)?;
        let Some(merged) = answer.content else { return Ok(Err(answer.reason)) };
        let report = answer.report.unwrap_or_default();
        if !may_discard && report.unknown {
            return Ok(Err("the plugin does not report whether it keeps all later edits".into()));
        }
        if !may_discard && !report.discarded.is_empty() {
            return Ok(Err(format!("later edits also changed {:?}", report.discarded)));
        }
        Ok(Ok(SiblingView { content: Some(merged.value), expires_at, ..current }))
    };
    keyspace.compute(compute).await
}
