//! Refuses an operation that depends on writes which its read may have missed.
//!
//! An operation without a context follows all acknowledged writes, but one that has read fewer than R primaries may
//! lack some. That is harmless for an addition, whereas a removal would succeed and leave them. Only the plugin knows
//! which of the two an operation is, so it is called a second time, and told that one more write is `missing`. Plugins
//! are deterministic, so any other answer shows that the operation depends on such writes.

use crate::base::id::{ActorId, Dot};
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::Problem;
use crate::model::version::DotSet;

/// Stands for the writes that the unread primaries may have. No result that depends on it is stored.
const UNREAD: Dot = Dot { actor: ActorId(u64::MAX), counter: 1 };

/// The check of one operation that has missed its read quorum.
pub(super) struct UnreadWrites {
    refusal: Problem,
    /// The second call, until it is made.
    trial: Option<Box<PluginCall>>,
    /// The result of the first call, while the second runs.
    result: Option<PluginAnswer>,
}

impl UnreadWrites {
    pub(super) fn new(refusal: Problem) -> UnreadWrites {
        UnreadWrites { refusal, trial: None, result: None }
    }

    /// Starts the check anew, for the call that applies the operation.
    pub(super) fn start(&mut self, call: &PluginCall) {
        let mut trial = call.clone();
        if let PluginCall::Apply { operation, .. } = &mut trial {
            operation.missing.join(&DotSet::single(UNREAD, 0));
        }
        (self.trial, self.result) = (Some(Box::new(trial)), None);
    }

    /// Takes the answer to either call. Returns the second call if that is due, and otherwise the answer stands.
    pub(super) fn on_answer(&mut self, answer: &PluginAnswer) -> Result<Option<Box<PluginCall>>, Problem> {
        match (self.result.take(), answer) {
            (None, PluginAnswer::Value(_)) => {
                self.result = Some(answer.clone());
                Ok(self.trial.take())
            }
            (Some(result), PluginAnswer::Value(_) | PluginAnswer::Rejected { .. }) if result != *answer => {
                Err(self.refusal.clone())
            }
            _ => Ok(None),
        }
    }
}
