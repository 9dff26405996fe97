//! How commands fail: exit codes, and the message and hint that a user sees.
//!
//! [`describe`] converts an `anyhow::Error`, which usually wraps a [`Failure`] or a client error, into an
//! [`ErrorReport`]. The exit codes are part of the public interface:
//!
//! | 0 | 1 | 2 | 3 | 4 | 5 | 6 |
//! |---|---|---|---|---|---|---|
//! | success | error | invalid arguments | not found | unresolved siblings | write outcome unknown | write condition not met |

use merganser_client::Error;
use serde_json::{Value, json};
use std::fmt;

/// The exit code of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Ok = 0,
    Error = 1,
    Usage = 2,
    NotFound = 3,
    Siblings = 4,
    Uncertain = 5,
    Changed = 6,
}

/// An error that the CLI itself detected.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    code: &'static str,
    what: String,
    hint: String,
    exit: Exit,
}

impl Failure {
    /// Creates a failure with exit code 1. `what` describes the problem, and `hint` the next step.
    pub(crate) fn new(code: &'static str, what: impl Into<String>, hint: impl Into<String>) -> Failure {
        Failure { code, what: what.into(), hint: hint.into(), exit: Exit::Error }
    }

    /// Creates a failure for invalid arguments, with exit code 2.
    pub(crate) fn usage(what: impl Into<String>, hint: impl Into<String>) -> Failure {
        Failure { exit: Exit::Usage, ..Failure::new("usage", what, hint) }
    }

    /// Sets the exit code.
    pub(crate) fn with_exit(self, exit: Exit) -> Failure {
        Failure { exit, ..self }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl std::error::Error for Failure {}

/// An error as it is shown to a user or a program.
#[derive(Debug, PartialEq)]
pub(crate) struct ErrorReport {
    pub(crate) code: &'static str,
    pub(crate) message: String,
    pub(crate) hint: String,
    pub(crate) exit: Exit,
    facts: Value,
}

impl ErrorReport {
    pub(crate) fn json(&self) -> Value {
        let mut error = json!({ "code": self.code, "message": self.message, "hint": self.hint });
        if let (Value::Object(error), Value::Object(facts)) = (&mut error, &self.facts) {
            error.extend(facts.clone());
        }
        json!({ "error": error })
    }
}

pub(crate) fn describe(error: &anyhow::Error) -> ErrorReport {
    let context = |inner: &str| {
        // The context that commands added around the error, outermost first, without the error itself.
        let around: Vec<String> =
            error.chain().map(ToString::to_string).take_while(|text| text != inner).collect();
        around.iter().map(|text| format!("{text}: ")).collect::<String>()
    };
    if let Some(failure) = error.chain().find_map(|cause| cause.downcast_ref::<Failure>()) {
        return ErrorReport {
            code: failure.code,
            message: format!("{}{}", context(&failure.to_string()), failure.what),
            hint: failure.hint.clone(),
            exit: failure.exit,
            facts: json!({}),
        };
    }
    if let Some(client) = error.chain().find_map(|cause| cause.downcast_ref::<Error>()) {
        return ErrorReport {
            code: client.code(),
            message: format!("{}{}", context(&client.to_string()), client.what()),
            hint: hint_of(client),
            exit: exit_of(client),
            facts: facts(client),
        };
    }
    ErrorReport {
        code: "failed",
        message: format_chain(error.as_ref()),
        hint: String::new(),
        exit: Exit::Error,
        facts: json!({}),
    }
}

/// Formats an error and its causes. Skips a cause whose text is already there, because many errors include
/// their cause in their own message.
pub(crate) fn format_chain(error: &dyn std::error::Error) -> String {
    let mut message = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let text = cause.to_string();
        if !message.contains(&text) {
            message = format!("{message}: {text}");
        }
    }
    message
}

fn hint_of(error: &Error) -> String {
    if let Error::Uncertain(write) = error
        && !write.is_forgotten
        && let Some(id) = write.request_id()
    {
        let id = hex::encode(id.0);
        return format!(
            "read the key, or repeat the write with --request-id {id}; without that it is a second write"
        );
    }
    error.hint().into()
}

fn exit_of(error: &Error) -> Exit {
    match error {
        Error::NotFound { .. } => Exit::NotFound,
        Error::Unresolved { .. } => Exit::Siblings,
        Error::Uncertain(_) | Error::UncertainChange { .. } | Error::UnconfirmedChange { .. } => {
            Exit::Uncertain
        }
        Error::Changed { .. } => Exit::Changed,
        _ => Exit::Error,
    }
}

fn facts(error: &Error) -> Value {
    match error {
        Error::Unavailable { node, sent, .. } => json!({ "node": node, "sent": sent }),
        Error::Stale { missing, .. } => {
            json!({ "missing": missing.iter().map(ToString::to_string).collect::<Vec<_>>() })
        }
        Error::UncertainChange { change } => json!({ "change": change }),
        Error::UnconfirmedChange { change, .. } => json!({ "change": change }),
        Error::NotEnoughReplicas { needed, reachable, refilling: rebuilding } => {
            json!({ "needed": needed, "reachable": reachable, "refilling": rebuilding })
        }
        Error::NoMajority { needed, reachable } => {
            json!({ "needed": needed, "reachable": reachable })
        }
        Error::Uncertain(write) => json!({
            "dot": write.dot.map(|dot| dot.to_string()),
            "request_id": write.request_id().map(|id| hex::encode(id.0)),
            "replicas": write.replicas,
            "needed": write.needed,
            "forgotten": write.is_forgotten,
        }),
        Error::SiblingLimit { siblings, limit, size_bytes, limit_bytes, context } => json!({
            "siblings": siblings,
            "limit": limit,
            "size_bytes": size_bytes,
            "limit_bytes": limit_bytes,
            "context": hex::encode(context.as_bytes()),
        }),
        Error::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, context } => json!({
            "operands": operands,
            "operands_max": operands_max,
            "size_bytes": size_bytes,
            "size_bytes_max": size_bytes_max,
            "context": hex::encode(context.as_bytes()),
        }),
        Error::TooLarge { what, size_bytes, limit_bytes } => {
            json!({ "what": what, "size_bytes": size_bytes, "limit_bytes": limit_bytes })
        }
        Error::InvalidValue { kind, reason } => json!({ "kind": kind, "reason": reason }),
        Error::UnknownKeyspace { keyspace } => json!({ "keyspace": keyspace }),
        Error::Overloaded { retry_after } => json!({ "retry_after_ms": retry_after.as_millis() as u64 }),
        Error::InvalidArgument { field, .. } => json!({ "field": field }),
        Error::NotServing { node } => json!({ "node": node }),
        Error::MissingRight { principal, right, keyspace, .. } => {
            json!({ "principal": principal, "right": right, "keyspace": keyspace })
        }
        Error::ClockSkew { node, ahead_ms } => json!({ "node": node, "ahead_ms": ahead_ms }),
        _ => json!({}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    #[test]
    fn each_kind_of_error_has_its_exit_code_and_says_what_to_do_next() {
        let not_found = Error::NotFound { what: "no plugin is called x".into() };
        let unresolved = Error::Unresolved { reason: "2 versions".into() };
        let rows = [
            (anyhow::Error::new(not_found), Exit::NotFound, "not_found"),
            (anyhow::Error::new(unresolved), Exit::Siblings, "unresolved"),
            (anyhow::Error::new(Error::ContextRequired), Exit::Error, "context_required"),
            (anyhow::Error::new(Failure::usage("a", "b")), Exit::Usage, "usage"),
            (anyhow::Error::new(Failure::new("x", "a", "b").with_exit(Exit::Siblings)), Exit::Siblings, "x"),
        ];
        for (error, exit, code) in rows {
            let report = describe(&error);
            assert_eq!((report.exit, report.code), (exit, code));
            assert!(!report.hint.is_empty());
            assert_eq!(report.json()["error"]["code"], code);
        }
    }

    #[test]
    fn what_a_command_said_around_an_error_comes_first_and_nothing_twice() {
        let error = Err::<(), _>(Error::ContextRequired).context("alice").context("import").unwrap_err();
        assert_eq!(describe(&error).message, "import: alice: the write has no causal context");
        let plain = anyhow::anyhow!("inner").context("outer");
        assert_eq!(describe(&plain).message, "outer: inner");
        let wrapped = merganser_server::Error::from(std::io::Error::other("permission denied"));
        assert_eq!(format_chain(&wrapped), "cannot start: permission denied");
        assert_eq!(
            describe(&anyhow::Error::new(wrapped).context("serve")).message,
            "serve: cannot start: permission denied"
        );
    }

    #[test]
    fn facts_are_included_with_code_and_hint() {
        let error = anyhow::Error::new(Error::NotEnoughReplicas { needed: 2, reachable: 1, refilling: 0 });
        assert_eq!(describe(&error).json()["error"]["reachable"], 1);
    }
}
