//! Corrects permission errors, so that they name the right that the whole command needs instead of the lesser
//! one that its first call needs.

use merganser_client::Error;

/// Replaces a missing `metrics` right with `operator` in the error. Use it for commands that need `operator`
/// but first request the status, which needs `metrics`. Granting only `metrics` would not help.
pub(crate) fn needs_operator(mut error: anyhow::Error) -> anyhow::Error {
    if let Some(Error::MissingRight { right, reason, .. }) = error.downcast_mut::<Error>()
        && right == "metrics"
    {
        (*right, *reason) = ("operator".into(), reason.replace("metrics", "operator"));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_to_see_the_status_is_replaced() {
        for (lacking, named) in [("metrics", "operator"), ("publish", "publish")] {
            let (principal, right, reason) = ("ada".into(), lacking.into(), String::new());
            let error = Error::MissingRight { principal, right, keyspace: String::new(), reason };
            let report = crate::failure::describe(&needs_operator(error.into()));
            assert_eq!(report.message, format!("ada lacks the right {named}"));
        }
    }
}
