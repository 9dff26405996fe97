//! Repeats the interrupted first poll of a watch or a change feed, as the client libraries do.
//!
//! Core interrupts polls when metadata changes or a node seems to hang. A poll with a cursor then gets an empty
//! reply, but one without fails as overloaded, even on an idle node.

use crate::services::messages::problem::problem_of;
use merganser_proto::v1::problem::Detail;
use std::time::Duration;
use tonic::Status;

const RETRIES_MAX: u32 = 3;
/// Longer waits, as for a quota, are left to the client.
const RETRY_AFTER_MS_MAX: u32 = 100;

/// Runs a poll, and repeats it if it has no cursor and was interrupted.
pub(super) async fn retry<T, F>(cursor: &[u8], mut poll: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    let mut retries = 0;
    loop {
        let status = match poll().await {
            Ok(reply) => return Ok(reply),
            Err(status) => status,
        };
        let Some(Detail::Overloaded(detail)) = problem_of(&status).detail else { return Err(status) };
        if !cursor.is_empty() || retries >= RETRIES_MAX || detail.retry_after_ms > RETRY_AFTER_MS_MAX {
            return Err(status);
        }
        tokio::time::sleep(Duration::from_millis(detail.retry_after_ms.into())).await;
        retries += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::messages::problem::{invalid, overloaded};

    /// Returns whether the caller gets a reply if the poll fails this many times.
    async fn succeeds(cursor: &[u8], failure: &Status, failures: u32) -> bool {
        let mut polls = 0;
        let poll = || {
            polls += 1;
            std::future::ready(if polls > failures { Ok(()) } else { Err(failure.clone()) })
        };
        retry(cursor, poll).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn interrupted_first_poll_is_retried() {
        let interrupted = overloaded("interrupted", 100);
        assert!(succeeds(b"", &interrupted, RETRIES_MAX).await);
        assert!(!succeeds(b"", &interrupted, RETRIES_MAX + 1).await);
        assert!(!succeeds(b"cursor", &interrupted, 1).await);
        assert!(!succeeds(b"", &overloaded("over the quota", 1_000), 1).await);
        assert!(!succeeds(b"", &invalid("key", "is empty"), 1).await);
    }
}
