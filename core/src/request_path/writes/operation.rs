//! The writes that a plugin applies: operations on a replicated type, and checkpoints.
//!
//! Puts continue during the plugin call, so the state may have changed when the result arrives. The result
//! replaces the fragment that the plugin received, and newer fragments are kept. If a delete removed that
//! fragment, the plugin is called again.
//!
//! A checkpoint stores a lattice's value again under a hollow dot, before dead actors are removed from its
//! claim (R14). For a replicated type, the plugin first folds in the data that it kept per dead actor. A
//! failed checkpoint stores nothing, and the GC coordinator retries it.

use super::apply::check_operand_limit;
use super::{AppliedWrite, Awaits, Change, DotIssuer, Write, Writes};
use crate::base::id::OpId;
use crate::cluster::metadata::MetadataService;
use crate::model::plugin::{PluginAnswer, PluginCall, PluginOperation, World};
use crate::model::request::Problem;
use crate::model::target::Target;
use crate::model::version::{DotSet, KeyState, ValidationStatus};
use crate::runtime::draft::{Applied, Applying, Attempt, Draft, Issued};
use crate::runtime::plugin_calls::{key_info, plugin_failed, reason, within_limit};
use crate::runtime::step::StepContext;
use bytes::Bytes;

impl Writes {
    /// Tries to start an operation or checkpoint, now that the plugin is free.
    pub(crate) fn attempt(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        op: OpId,
    ) -> Attempt {
        self.prepare_call(ctx, issuer, draft, op).unwrap_or_else(|problem| {
            self.refuse(ctx, &issuer.cluster_view(), op, problem);
            Attempt::Over
        })
    }

    fn prepare_call(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        op: OpId,
    ) -> Result<Attempt, Problem> {
        let Some(write) = self.writes.get_mut(&op) else { return Ok(Attempt::Over) };
        debug_assert!(matches!(write.awaits, Awaits::Plugin), "only a write that needs the plugin calls it");
        write.may_take_effect(ctx, &issuer.cluster_view())?;
        let Some(KeyState::Lattice(fragments)) = draft.state() else { return Ok(Attempt::Over) };
        let (known, shown) = (fragments.seen(), fragments.valid().next());
        match &write.change {
            Change::Op(body) => check_operand_limit(&issuer.cluster_view(), draft, body.len())?,
            Change::Checkpoint { actors, did } => {
                // The state that all replicas agreed on may have changed.
                if shown.is_none() || fragments.len() != 1 || known.minus(&known.without(actors)) != *did {
                    return Err(Problem::Stale { missing: Vec::new() });
                }
            }
            Change::Put { .. } | Change::Delete { .. } | Change::Retry(_) => return Ok(Attempt::Over),
        }
        if fragments.valid().count() > 1 {
            return Ok(Attempt::JoinFirst);
        }
        let Some(issued) = issuer.issue(ctx, &mut self.last_dots, draft, &known) else {
            return Ok(Attempt::NoDot);
        };
        let (base, state) = shown.map(|fragment| (fragment.claim.clone(), fragment.value.clone())).unzip();
        let applying = Applying { op, issued, base, resets: fragments.epoch, deadline: write.deadline };
        let call = match (&write.change, state) {
            (Change::Op(body), state) => {
                let Issued { dot, previous, stamp } = issued;
                // A replicated type stores ids to recognise retries, and an assigned id has none.
                let retried_by = write.request_id.filter(|id| !id.is_assigned());
                let op_id = retried_by.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default();
                // A value can hold dots that no context names: those of an imported state, and of retired
                // actors. A client that has read the whole value has seen them too, which `None` tells the plugin.
                let is_partial = |seen: &&DotSet| shown.is_none_or(|it| !it.written().within(seen));
                let seen = write.context.as_ref().map(|context| &context.seen).filter(is_partial).cloned();
                // Otherwise the built-in types can tell from the writes that the client has missed.
                let unseen = match (&seen, &applying.base) {
                    (Some(seen), Some(claim))
                        if !seen.is_empty() && is_built_in(issuer.metadata_service, &draft.target) =>
                    {
                        claim.minus(seen)
                    }
                    _ => DotSet::new(),
                };
                let operation =
                    PluginOperation { body: body.clone(), dot, previous, stamp, op_id, seen, unseen };
                PluginCall::Apply { key: key_info(&draft.target), state, operation }
            }
            (Change::Checkpoint { actors, .. }, Some(state))
                if is_replicated_type(issuer.metadata_service, &draft.target) =>
            {
                PluginCall::Retire { key: key_info(&draft.target), state, actors: actors.clone() }
            }
            // Other lattices keep no per-actor data, so their value is checkpointed unchanged.
            (_, Some(value)) => {
                let epoch = draft.target.entry.epoch;
                write.put_result(issuer, draft, &applying, value, epoch);
                return Ok(Attempt::Over);
            }
            (_, None) => return Ok(Attempt::Over),
        };
        Ok(Attempt::Call(Box::new(applying), Box::new(call)))
    }

    /// Applies the plugin's result, which was computed under policy `epoch`. Returns `NeedsPlugin` if the
    /// write must be attempted again.
    pub(crate) fn on_operation_result(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        answer: PluginAnswer,
    ) -> Applied {
        let result = value_of(ctx, &draft.target, answer)
            .and_then(|value| self.apply_result(ctx, issuer, draft, applying, epoch, value));
        result.unwrap_or_else(|problem| {
            fill(draft, &applying.issued);
            self.refuse(ctx, &issuer.cluster_view(), applying.op, problem);
            Applied::Done
        })
    }

    fn apply_result(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        value: Bytes,
    ) -> Result<Applied, Problem> {
        // If the write timed out meanwhile, its client was told that nothing was stored.
        let write = self.writes.get_mut(&applying.op).ok_or(Problem::Late)?;
        debug_assert!(matches!(write.awaits, Awaits::Plugin), "the plugin answers a write that waits for it");
        write.may_take_effect(ctx, &issuer.cluster_view())?;
        let Some(KeyState::Lattice(fragments)) = draft.state() else { return Ok(Applied::NeedsPlugin) };
        let is_gone = |base: &DotSet| !fragments.iter().any(|fragment| base.within(&fragment.claim));
        if fragments.epoch != applying.resets || applying.base.as_ref().is_some_and(is_gone) {
            if let Change::Checkpoint { .. } = write.change {
                return Err(Problem::Stale { missing: Vec::new() });
            }
            fill(draft, &applying.issued);
            return Ok(Applied::NeedsPlugin);
        }
        write.put_result(issuer, draft, applying, value, epoch);
        Ok(Applied::Done)
    }
}

impl Write {
    /// Replaces the fragment that the plugin received with its result.
    fn put_result(
        &mut self,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        applying: &Applying,
        value: Bytes,
        epoch: u64,
    ) {
        let Some(KeyState::Lattice(fragments)) = draft.state_mut() else { return };
        let issued @ Issued { dot, previous, stamp } = applying.issued;
        let mut seen = fragments.seen();
        seen.join(&issued.claim());
        match (&self.change, applying.base.as_ref()) {
            (Change::Checkpoint { actors, did }, Some(base)) => {
                fragments.checkpoint(base, dot, previous, stamp, value, ValidationStatus::valid(epoch));
                issuer.checkpoints.set(self.target.storage_key.clone(), dot, actors.clone(), did.clone());
            }
            (_, base) => fragments.applied(base, dot, previous, stamp, value, ValidationStatus::valid(epoch)),
        }
        let siblings = fragments.len() as u32;
        draft.changed(None);
        self.attach_to(draft, applying.op, AppliedWrite { issued, seen, siblings, parent: None });
    }
}

fn is_replicated_type(metadata_service: &MetadataService, target: &Target) -> bool {
    let plugin = target.entry.settings.policy.plugin();
    plugin.and_then(|plugin| metadata_service.world_of(plugin.hash)) == Some(World::ReplicatedType)
}

fn is_built_in(metadata_service: &MetadataService, target: &Target) -> bool {
    target.entry.settings.policy.plugin().is_some_and(|plugin| metadata_service.is_built_in(plugin.hash))
}

/// Returns the state after an operation, or the error for the client.
fn value_of(ctx: &mut StepContext, target: &Target, answer: PluginAnswer) -> Result<Bytes, Problem> {
    match within_limit(answer) {
        PluginAnswer::Value(value) => Ok(value),
        PluginAnswer::Rejected { kind, message } => Err(Problem::InvalidValue { kind, reason: message }),
        PluginAnswer::TooLarge { size_bytes, limit_bytes } => {
            Err(Problem::TooLarge { what: "state", size_bytes, limit_bytes })
        }
        other => {
            let reason = reason(other);
            plugin_failed(ctx, &target.entry, format!("apply: {reason}"));
            Err(Problem::Unresolved { reason })
        }
    }
}

/// Marks the dot of an abandoned operation as removed if later dots were issued. Otherwise it would remain a
/// gap in every context.
fn fill(draft: &mut Draft, issued: &Issued) {
    if let Some(KeyState::Lattice(fragments)) = draft.state_mut()
        && fragments.seen().last(issued.dot.actor) > issued.dot.counter
    {
        fragments.fill(&issued.claim());
        draft.changed(None);
    }
}
