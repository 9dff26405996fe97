//! Compares what two modules make of a lattice's state. The functions block while a plugin runs.

use super::answers::{self, Plugin};
use crate::services::plugin_config::not_now;
use bytes::Bytes;
use merganser_core::cluster::conflict::Answer;
use merganser_core::model::plugin::{PluginAnswer, PluginCall};
use merganser_plugin_host::{Stats, World};
use merganser_proto::v1::{PolicyAnswer, policy_answer::Kind};
use tonic::Status;

/// The answers of the attached module and of a candidate. A value is the result of a query with the empty path, or
/// the state itself if the attached module has no such query.
pub(super) struct Compared {
    pub(super) before: PolicyAnswer,
    pub(super) after: PolicyAnswer,
    /// What the candidate used.
    pub(super) stats: Stats,
}

pub(super) fn compare(
    attached: &Plugin,
    candidate: &Plugin,
    key: &Bytes,
    state: &Bytes,
) -> Result<Compared, Status> {
    let mut old = Reading { plugin: attached, key, state, stats: Stats::default() };
    let mut new = Reading { plugin: candidate, key, state, stats: Stats::default() };
    let (mut before, mut after) = (old.validate_and_merge()?, new.validate_and_merge()?);
    if attached.code.loaded().world == World::ReplicatedType && after.kind() == Kind::Value {
        let queried = old.query()?;
        if queried.kind() == Kind::Value {
            (before, after) = (queried, new.query()?);
        }
    }
    Ok(Compared { before, after, stats: new.stats })
}

/// The calls of one module on one state.
struct Reading<'a> {
    plugin: &'a Plugin<'a>,
    key: &'a Bytes,
    state: &'a Bytes,
    stats: Stats,
}

impl Reading<'_> {
    fn validate_and_merge(&mut self) -> Result<PolicyAnswer, Status> {
        let (key, state) = (self.plugin.key_info(self.key), self.state.clone());
        let valid = self.call("validate", PluginCall::Validate { key: key.clone(), value: state.clone() })?;
        if valid.kind() == Kind::Failed {
            return Ok(valid);
        }
        // The result may be in another format, so its bytes say nothing.
        let merged = self.call("merge", PluginCall::Merge { key, states: vec![state.clone(), state] })?;
        Ok(if merged.kind() == Kind::Failed { merged } else { valid })
    }

    fn query(&mut self) -> Result<PolicyAnswer, Status> {
        let (key, state) = (self.plugin.key_info(self.key), self.state.clone());
        self.call("query", PluginCall::Query { key, state, path: Bytes::new() })
    }

    fn call(&mut self, function: &str, call: PluginCall) -> Result<PolicyAnswer, Status> {
        let value = |value, reason| answers::of(&Answer::Value { value, content_type: None }, reason);
        let failed = |why: &str| answers::without_value(Kind::Failed, format!("`{function}`: {why}"));
        let mut is_transient = false;
        let (answer, stats) = self.plugin.call(call, |answer| match answer {
            PluginAnswer::Valid => value(self.state.clone(), "the state is valid"),
            PluginAnswer::Value(result) => value(result, "the answer to a query with the empty path"),
            PluginAnswer::Rejected { message: why, .. } | PluginAnswer::Broke(why) => failed(&why),
            PluginAnswer::Failed(why) => {
                is_transient = true;
                failed(&why)
            }
            _ => failed("no result within the size limit"),
        })?;
        // A timeout of the attached module must not pass for a state that is unreadable anyway.
        if is_transient && !self.plugin.is_candidate {
            return Err(not_now(answer.reason));
        }
        self.stats += stats;
        Ok(answer)
    }
}
