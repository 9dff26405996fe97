//! Has the keyspace's plugin validate a client's value.
//!
//! A put whose value the plugin does not validate in time is stored as *unvalidated*, unless its keyspace is
//! configured to reject it (R7).

use super::{Change, Step, Write};
use crate::model::catalog::OnUnvalidated;
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::Problem;
use crate::runtime::plugin_calls::{key_info, plugin_failed, reason};
use crate::runtime::step::StepContext;

/// The longest that a put waits for validation.
const VALIDATION_MS_MAX: u64 = 1_000;

impl Write {
    /// Returns the step that validates the value, if it needs one. A patch has no value until it has been applied.
    pub(super) fn validation(&self, ctx: &StepContext) -> Option<Step> {
        let Change::Put { value, receipt: None, .. } = &self.change else { return None };
        if self.target.entry.settings.policy.plugin().is_none() || self.is_patch() {
            return None;
        }
        let until = self.early_deadline(ctx).clamp(ctx.now.after(1), ctx.now.after(VALIDATION_MS_MAX));
        let call = PluginCall::Validate { key: key_info(&self.target), value: value.clone() };
        Some(Step::Validate(Box::new(call), until))
    }

    /// Records the result of validating the value. Fails if the put must be refused.
    pub(super) fn accept_validation(
        &mut self,
        ctx: &mut StepContext,
        answer: PluginAnswer,
    ) -> Result<(), Problem> {
        match answer {
            PluginAnswer::Valid => {}
            PluginAnswer::Rejected { kind, message } => {
                return Err(Problem::InvalidValue { kind, reason: message });
            }
            // A plugin failure does not reject the write (R7), unless the keyspace is configured that way.
            other => {
                let reason = reason(other);
                plugin_failed(ctx, &self.target.entry, format!("validate: {reason}"));
                if self.target.entry.settings.on_unvalidated == OnUnvalidated::Refuse {
                    let reason = format!("the value could not be validated: {reason}");
                    return Err(Problem::plugin_failed(reason));
                }
                ctx.counters.unvalidated += 1;
                self.details.unvalidated = Some(reason);
            }
        }
        Ok(())
    }
}
