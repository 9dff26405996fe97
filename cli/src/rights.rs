//! Names the right that a command needs, where its first call needs a lesser one.

use merganser_client::Error;

/// For commands that need `operator` and begin by asking for the status, which needs `metrics`. Granting `metrics` would not help.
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
            let told = crate::failure::tell(&needs_operator(error.into()));
            assert_eq!(told.message, format!("ada lacks the right {named}"));
        }
    }
}
