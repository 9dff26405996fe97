//! Answers the query that an operation carries.
//!
//! A new operation is stored only once its query has been answered (see `operation`), so a bad query changes nothing,
//! and the answer shows no later operation. A retry queries the value that contains the first attempt, as it is now.

use super::{Awaits, Task, Write, Writes};
use crate::base::id::{Dot, Millis, OpId};
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::{ANSWER_BYTES_MAX, Operation, Presence, Problem, QueryAnswer};
use crate::model::version::Fragments;
use crate::protocol::event::Effect;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::plugin_calls::{key_info, plugin_failed, result_of_query};
use crate::runtime::step::StepContext;
use bytes::Bytes;

impl Write {
    /// Returns the query of an operation, unless it has been answered.
    pub(super) fn unanswered_query(&self) -> Option<Bytes> {
        let Operation::Apply { options, .. } = &self.request.as_ref()?.operation else { return None };
        options.query.clone().filter(|_| self.answer.is_none())
    }

    /// Converts the plugin's answer to the query, on a state that `expires_at`.
    pub(super) fn answer_of(
        &self,
        ctx: &mut StepContext,
        answer: PluginAnswer,
        expires_at: Option<Millis>,
    ) -> Result<Box<QueryAnswer>, Problem> {
        if let PluginAnswer::Failed(reason) | PluginAnswer::Broke(reason) = &answer {
            plugin_failed(ctx, &self.target.entry, format!("query: {reason}"));
        }
        let result = result_of_query("query", answer)?;
        if result.len() > ANSWER_BYTES_MAX {
            let (size_bytes, limit_bytes) = (result.len() as u64, ANSWER_BYTES_MAX as u64);
            return Err(Problem::TooLarge { what: "result", size_bytes, limit_bytes });
        }
        Ok(Box::new(QueryAnswer { presence: Presence::Found, result, expires_at }))
    }
}

impl Writes {
    /// Starts the query of a retry whose first attempt got `dot`. The retry is applied again once it has its answer.
    pub(super) fn answer_retry(
        &mut self,
        ctx: &mut StepContext,
        op: OpId,
        live: &Fragments,
        dot: Dot,
        path: Bytes,
    ) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        let value = live.valid().find(|fragment| fragment.claim.contains(dot));
        let (Some(value), Some(plugin)) = (value, write.target.entry.settings.policy.plugin()) else {
            let answer = QueryAnswer { presence: Presence::Deleted, result: Bytes::new(), expires_at: None };
            write.answer = Some(Box::new(answer));
            return self.actions.push(write.store(ctx, op));
        };
        write.awaits = Awaits::Plugin;
        let call = PluginCall::Query { key: key_info(&write.target), state: value.value.clone(), path };
        let ticket = self.tasks.ticket(ctx, Task::Answer(op, value.expires_at));
        ctx.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call });
    }

    /// Handles the plugin's answer to the query of a retry.
    pub(super) fn retry_answered(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, expires_at): (OpId, Option<Millis>),
        answer: PluginAnswer,
    ) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        match write.answer_of(ctx, answer, expires_at) {
            Ok(answer) => {
                (write.answer, write.awaits) = (Some(answer), Awaits::Key);
                self.actions.push(write.store(ctx, op));
            }
            Err(problem) => self.refuse(ctx, cluster_view, op, problem),
        }
    }
}
