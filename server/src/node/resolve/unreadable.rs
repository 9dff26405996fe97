//! Tells a stored state that a module cannot read from a client's bad path or operation.
//!
//! `query` and `apply` reject both in the same way. Only `validate`, which gets the state alone, shows whose fault
//! it is.

use merganser_plugin_host::{Answer, Call, Failure, RejectionKind};

/// Returns the call that validates the stored state of a query or operation.
pub(super) fn validation(call: &Call) -> Option<Call> {
    match call {
        Call::Query { key, state, .. } | Call::Apply { key, state: Some(state), .. } => {
            Some(Call::Validate { key: key.clone(), value: state.clone() })
        }
        _ => None,
    }
}

/// Returns the message of a rejection that says that some input could not be decoded.
pub(super) fn undecodable(outcome: &Result<Answer, Failure>) -> Option<&str> {
    match outcome {
        Ok(Answer::Rejected {
            kind: RejectionKind::Malformed | RejectionKind::UnsupportedVersion,
            message,
        }) => Some(message),
        _ => None,
    }
}

/// Returns what a client is told about a state that `validate` rejects with this message.
pub(crate) fn reason(message: &str) -> String {
    format!(
        "the keyspace's plugin cannot read the stored state ({message}); attach the module that wrote it, for \
         example with `merganser keyspace rollback`"
    )
}
