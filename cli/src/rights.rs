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
