//! Applies plugin results to an active key: validations, joins and operations.
//!
//! A success changes the draft. A failure starts a backoff, or a search for the operand that caused it.
//! `operands` decides when to call the plugin.

use super::active::{ActiveKey, Call, Purpose};
use super::bisect::Bisection;
use super::{Neighbours, Replica, Task};
use crate::base::id::{Millis, OpId, Ticket};
use crate::base::mutant::mutant;
use crate::model::plugin::PluginAnswer;
use crate::model::version::{DotSet, FragmentValue, KeyState, ValidationStatus};
use crate::protocol::event::{Effect, Notice};
use crate::runtime::draft::{Draft, OperationStep};
use crate::runtime::plugin_calls::{plugin_failed, reason, within_limit};
use crate::runtime::step::StepContext;
use bytes::Bytes;

impl Replica {
    /// Handles the result of an active key's plugin call.
    pub(crate) fn plugin_done(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        ticket: Ticket,
        answer: PluginAnswer,
    ) {
        if let Some(Task::Call { name, id }) = self.tasks.remove(ticket) {
            self.on_plugin_result(ctx, components, &name, id, answer);
        }
    }

    /// Applies a plugin result, if the active key still waits for the call `id`.
    pub(super) fn on_plugin_result(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        name: &Bytes,
        id: OpId,
        answer: PluginAnswer,
    ) {
        let Some(mut active) = self.active.remove(name) else { return };
        if active.call.as_ref().is_some_and(|call| call.id == id)
            && let Some(Call { purpose, epoch, .. }) = self.end_call(ctx, &mut active)
        {
            match purpose {
                Purpose::Validate(claim) => {
                    self.on_validation_result(ctx, &mut active, &claim, epoch, answer)
                }
                Purpose::Join(claims, expires_at) => {
                    let was_logged = active.draft.is_logged;
                    self.on_join_result(ctx, &mut active, (&claims, expires_at), epoch, answer);
                    // A join is logged for consumers that got the operands unjoined. While a rebuild copies keys,
                    // that would repeat them. Another replica logs its own join, or else a gap follows the copying.
                    if components.log_skips_repairs() {
                        active.draft.is_logged = was_logged;
                    }
                }
                Purpose::Apply(applying) => {
                    match components.on_operation_result(ctx, &mut active.draft, &applying, epoch, answer) {
                        OperationStep::Over => {}
                        OperationStep::Call(next, call) => {
                            self.call(ctx, &mut active, Purpose::Apply(next), *call)
                        }
                        OperationStep::Again | OperationStep::JoinFirst | OperationStep::NoDot => {
                            active.operations.push_front(applying.op)
                        }
                    }
                }
            }
        }
        self.advance(ctx, components, active);
    }

    /// Applies the result of validating an operand.
    fn on_validation_result(
        &mut self,
        ctx: &mut StepContext,
        active: &mut ActiveKey,
        claim: &DotSet,
        epoch: u64,
        answer: PluginAnswer,
    ) {
        match answer {
            PluginAnswer::Valid => {
                set_validation_status(&mut active.draft, claim, ValidationStatus::valid(epoch));
            }
            PluginAnswer::Rejected { .. } => {
                quarantine(ctx, &mut active.draft, claim, epoch, &reason(answer));
            }
            other => {
                let reason = reason(other);
                plugin_failed(ctx, &active.draft.target.entry, format!("validate: {reason}"));
                active.bisection = None;
                self.backoffs.failed(ctx, &active.name, reason, false);
            }
        }
    }

    /// Applies the result of joining operands.
    fn on_join_result(
        &mut self,
        ctx: &mut StepContext,
        active: &mut ActiveKey,
        (claims, expires_at): (&[DotSet], Option<Millis>),
        epoch: u64,
        answer: PluginAnswer,
    ) {
        let Some(KeyState::Lattice(fragments)) = active.draft.state_mut() else { return };
        let valid =
            |value| FragmentValue { value, validation_status: ValidationStatus::valid(epoch), expires_at };
        let answer = match within_limit(answer) {
            PluginAnswer::Value(value) => {
                fragments.joined(claims, valid(value));
                active.draft.changed(None);
                if let Some(bisection) = &mut active.bisection {
                    bisection.joined(claims);
                }
                return;
            }
            other => other,
        };
        let first = fragments.iter().next().map(|fragment| fragment.value.clone());
        if mutant!(ctx, FailedJoinIsAValue)
            && let Some(operand) = first
        {
            fragments.joined(claims, valid(operand));
            active.draft.changed(None);
            return;
        }
        let is_caused_by_operands = matches!(answer, PluginAnswer::Rejected { .. } | PluginAnswer::Broke(_));
        let is_too_large = matches!(answer, PluginAnswer::TooLarge { .. });
        let reason = reason(answer);
        plugin_failed(ctx, &active.draft.target.entry, format!("join: {reason}"));
        match &mut active.bisection {
            Some(bisection) if is_caused_by_operands => bisection.failed(claims, &reason),
            None if is_caused_by_operands => active.bisection = Some(Bisection::of(claims)),
            _ => {
                active.bisection = None;
                self.backoffs.failed(ctx, &active.name, reason, is_too_large);
            }
        }
    }
}

/// Quarantines an operand. Returns whether its status changed.
pub(super) fn quarantine(
    ctx: &mut StepContext,
    draft: &mut Draft,
    claim: &DotSet,
    epoch: u64,
    reason: &str,
) -> bool {
    if !set_validation_status(draft, claim, ValidationStatus::quarantined(epoch, reason)) {
        return false;
    }
    ctx.counters.quarantined += 1;
    let (keyspace, key) = (draft.target.entry.name.clone(), draft.target.key.clone());
    ctx.effects.push(Effect::Notice(Notice::Quarantined { keyspace, key, reason: reason.to_owned() }));
    true
}

/// Sets an operand's validation status. Returns whether it changed.
fn set_validation_status(draft: &mut Draft, claim: &DotSet, validation_status: ValidationStatus) -> bool {
    let Some(KeyState::Lattice(fragments)) = draft.state_mut() else { return false };
    let is_new = fragments.set_validation_status(claim, validation_status);
    if is_new {
        draft.changed(None);
    }
    is_new
}
