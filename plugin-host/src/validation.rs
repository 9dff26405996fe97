//! Validates what a resolver or three-way plugin has merged.
//!
//! Two valid values can merge into an invalid one, as when one side raises `start` and the other lowers `end`. If that
//! were stored, the plugin would refuse every later edit of the key, and its restore.

use crate::{Answer, Call};

/// Returns the call that validates the result of a resolution, unless a client has written that value.
pub fn of_result<E>(call: &Call, outcome: &Result<Answer, E>) -> Option<Call> {
    let (Call::Resolve { key, siblings }, Ok(Answer::Keep { value, .. })) = (call, outcome) else {
        return None;
    };
    let is_new = siblings.iter().all(|sibling| sibling.content.as_ref() != Some(value));
    is_new.then(|| Call::Validate { key: key.clone(), value: value.clone() })
}

/// Returns the outcome of a resolution, given that of its validation.
pub fn judge<E>(resolution: Result<Answer, E>, validation: Result<Answer, E>) -> Result<Answer, E> {
    match validation? {
        Answer::Rejected { message, .. } => {
            Ok(Answer::Unresolved(format!("the plugin rejects the value that it has merged: {message}")))
        }
        _ => resolution,
    }
}
