//! Computes what a policy or a candidate plugin answers, and says why. The functions block while a plugin runs.

use super::messages;
use crate::node::resolve::dry_run::{self, Called};
use crate::node::resolve::unreadable;
use crate::services::messages::convert;
use crate::services::plugin_config::{code, not_now};
use bytes::Bytes;
use merganser_core::cluster::conflict::{Answer, Conflict, LogEntry};
use merganser_core::model::catalog::{DeleteSemantics, KeyspaceEntry, PluginRef};
use merganser_core::model::plugin::{Base, KeyInfo, PluginAnswer, PluginCall};
use merganser_core::model::request::SiblingView;
use merganser_plugin_host::{DryRun, Host, Stats, World};
use merganser_proto::v1::{PolicyAnswer, policy_answer::Kind};
use std::sync::Arc;
use tonic::Status;

/// A plugin, and the settings with which it is called.
pub(super) struct Plugin<'a> {
    pub(super) code: DryRun,
    pub(super) entry: &'a KeyspaceEntry,
    pub(super) is_candidate: bool,
}

impl<'a> Plugin<'a> {
    /// Returns the plugin that a keyspace uses.
    pub(super) fn attached(
        host: &Arc<Host>,
        plugin: &PluginRef,
        entry: &'a KeyspaceEntry,
    ) -> Result<Plugin<'a>, Status> {
        Ok(Plugin { code: code(host, plugin.hash)?, entry, is_candidate: false })
    }

    pub(super) fn is_three_way(&self) -> bool {
        self.code.loaded().world == World::ThreeWay
    }

    /// Returns whether the plugin needs a common ancestor that this conflict lacks.
    pub(super) fn lacks_base(&self, conflict: &Conflict) -> bool {
        self.is_three_way() && (conflict.bases.is_empty() || conflict.bases.iter().any(Base::is_lost))
    }

    /// Returns the failure for the first value of a conflict that the plugin would not accept in a put.
    pub(super) fn validate(&self, conflict: &Conflict) -> Result<Option<PolicyAnswer>, Status> {
        for (number, input) in (1..).zip(&conflict.inputs) {
            let Some(value) = input.content.clone() else { continue };
            let call = PluginCall::Validate { key: self.key_info(&conflict.key), value };
            let (answer, _) = self.call(call, |answer| match answer {
                PluginAnswer::Rejected { message: why, .. }
                | PluginAnswer::Broke(why)
                | PluginAnswer::Failed(why) => {
                    without_value(Kind::Failed, format!("version {number} does not pass `validate`: {why}"))
                }
                _ => PolicyAnswer::default(),
            })?;
            if answer.kind() == Kind::Failed {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    /// Runs a resolver or a three-way plugin on a conflict that has at least two siblings.
    pub(super) fn resolve(&self, conflict: &Conflict) -> Result<(PolicyAnswer, Stats), Status> {
        let (siblings, mut bases) = (conflict.siblings(), conflict.bases.clone());
        if bases.is_empty() {
            bases.resize(siblings.len() - 1, Base::Lost);
        }
        let call = PluginCall::Resolve { key: self.key_info(&conflict.key), siblings, bases };
        self.call(call, |answer| match answer {
            PluginAnswer::Unresolved(reason) => {
                without_value(Kind::Siblings, format!("the plugin declined: {reason}"))
            }
            answer => match conflict.answer(answer) {
                Ok(answer) => {
                    let note = if self.lacks_base(conflict) { ", without a common ancestor" } else { "" };
                    of(&answer, plugin_reason(conflict, &answer) + note)
                }
                Err(reason) => without_value(Kind::Failed, reason),
            },
        })
    }

    /// Merges the valid operands of a lattice.
    pub(super) fn merge(&self, key: &Bytes, states: Vec<Bytes>) -> Result<PolicyAnswer, Status> {
        let reason = format!("the plugin merged {} operands", states.len());
        let merged =
            self.call(PluginCall::Merge { key: self.key_info(key), states }, |answer| match answer {
                PluginAnswer::Value(value) => of(&Answer::Value { value, content_type: None }, reason),
                PluginAnswer::Broke(reason)
                | PluginAnswer::Failed(reason)
                | PluginAnswer::Rejected { message: reason, .. } => without_value(Kind::Failed, reason),
                _ => without_value(Kind::Failed, "the plugin returned no state within the size limit"),
            });
        Ok(merged?.0)
    }

    /// Returns the failure for a stored state of a lattice that the plugin cannot decode.
    pub(super) fn unreadable(&self, key: &Bytes, state: &Bytes) -> Result<Option<PolicyAnswer>, Status> {
        let call = PluginCall::Validate { key: self.key_info(key), value: state.clone() };
        let (answer, _) = self.call(call, |answer| match answer {
            // A merge may have made a state larger than a put may be.
            PluginAnswer::Rejected { kind, message }
                if kind == "malformed" || kind == "unsupported-version" =>
            {
                without_value(Kind::Failed, unreadable::reason(&message))
            }
            _ => PolicyAnswer::default(),
        })?;
        Ok(Some(answer).filter(|answer| answer.kind() == Kind::Failed))
    }

    pub(super) fn call(
        &self,
        call: PluginCall,
        describe: impl FnOnce(PluginAnswer) -> PolicyAnswer,
    ) -> Result<(PolicyAnswer, Stats), Status> {
        let run = if self.is_candidate { dry_run::call_candidate } else { dry_run::call };
        let Called { answer, stats, input_id } = run(&self.code, call).map_err(not_now)?;
        let report = answer.report().cloned().map(convert::report);
        let plugin_hash = Bytes::copy_from_slice(&self.code.loaded().hash.0);
        Ok((
            PolicyAnswer { plugin_hash, report, input_id: input_id.unwrap_or_default(), ..describe(answer) },
            stats,
        ))
    }

    pub(super) fn key_info(&self, key: &Bytes) -> KeyInfo {
        let KeyspaceEntry { name, settings, .. } = self.entry;
        KeyInfo {
            keyspace: name.clone(),
            key: key.clone(),
            config: settings.plugin_config.clone(),
            budget: settings.plugin_budget,
        }
    }
}

/// Returns what the keyspace's policy makes of a conflict.
pub(super) fn of_policy(
    host: &Arc<Host>,
    entry: &KeyspaceEntry,
    conflict: &Conflict,
) -> Result<PolicyAnswer, Status> {
    match (entry.settings.policy.plugin(), conflict.answer_without_plugin()) {
        (Some(plugin), Answer::Siblings) => Ok(Plugin::attached(host, plugin, entry)?.resolve(conflict)?.0),
        (_, answer) => Ok(of(&answer, policy_reason(&answer))),
    }
}

pub(super) fn of_entry(entry: &LogEntry) -> PolicyAnswer {
    let LogEntry { conflict, plugin, answer, report, .. } = entry;
    match plugin {
        Some(hash) => PolicyAnswer {
            plugin_hash: Bytes::copy_from_slice(&hash.0),
            report: report.clone().map(convert::report),
            ..of(answer, plugin_reason(conflict, answer))
        },
        None if entry.is_by_hand() => of(answer, "resolved by hand"),
        None => of(answer, policy_reason(answer)),
    }
}

pub(super) fn of(answer: &Answer, reason: impl Into<String>) -> PolicyAnswer {
    match answer {
        Answer::Value { value, content_type } => PolicyAnswer {
            content: Some(messages::content(value, content_type)),
            ..without_value(Kind::Value, reason)
        },
        Answer::Deleted => without_value(Kind::Deleted, reason),
        Answer::Siblings => without_value(Kind::Siblings, reason),
    }
}

pub(super) fn without_value(kind: Kind, reason: impl Into<String>) -> PolicyAnswer {
    PolicyAnswer { kind: kind.into(), reason: reason.into(), ..PolicyAnswer::default() }
}

/// Returns whether readers get this input unchanged.
pub(super) fn keeps(answer: &Answer, input: &SiblingView) -> bool {
    match answer {
        Answer::Value { value, .. } => input.content.as_ref() == Some(value),
        Answer::Deleted => input.content.is_none(),
        Answer::Siblings => input.content.is_some(),
    }
}

fn plugin_reason(conflict: &Conflict, answer: &Answer) -> String {
    let hides_delete = conflict.delete_semantics == DeleteSemantics::UpdateWins
        && conflict.inputs.iter().any(|input| input.content.is_none());
    let before = if hides_delete { "update-wins hides the delete, and " } else { "" };
    match (answer, conflict.inputs.iter().position(|input| keeps(answer, input))) {
        (Answer::Deleted, _) => format!("{before}the plugin deleted the key"),
        (_, Some(index)) => format!("{before}the plugin chose version {}", index + 1),
        (_, None) => format!("{before}the plugin merged the values"),
    }
}

fn policy_reason(answer: &Answer) -> &'static str {
    match answer {
        Answer::Value { .. } => "update-wins: the value hides the concurrent delete",
        Answer::Deleted => "delete-wins: the delete hides all concurrent values",
        Answer::Siblings => "readers get all concurrent values, and must merge them",
    }
}
