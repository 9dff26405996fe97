//! The times that a write carries. A node takes them as of the write's sending, so they are set just before that.

use crate::client::timeout_ms;
use merganser_proto::v1::{self, pipeline_request::Request};
use tokio::time::Instant;

/// The fields of a write that depend on when it is sent.
pub(crate) struct WriteTimes<'a> {
    timeout_ms: &'a mut u32,
    until: &'a mut Option<v1::Moment>,
    retry_of_ms_ago: &'a mut u64,
}

macro_rules! times_of {
    ($write:expr) => {
        WriteTimes {
            timeout_ms: &mut $write.timeout_ms,
            until: &mut $write.until,
            retry_of_ms_ago: &mut $write.retry_of_ms_ago,
        }
    };
}

impl<'a> WriteTimes<'a> {
    /// Returns `None` for a read.
    pub(crate) fn of(request: &'a mut Request) -> Option<WriteTimes<'a>> {
        match request {
            Request::Put(put) => Some(times_of!(put)),
            Request::Delete(delete) => Some(times_of!(delete)),
            Request::Apply(apply) => Some(times_of!(apply)),
            Request::Get(_) | Request::Query(_) | Request::Scan(_) | Request::GetOutcome(_) => None,
        }
    }

    pub(crate) fn of_patch(patch: &'a mut v1::PatchRequest) -> WriteTimes<'a> {
        times_of!(patch)
    }

    /// Sets `until`, which is `deadline` on the node's clock. The time that the attempt has used since the fields
    /// were last set, as for connecting, moves from its timeout to its age.
    pub(crate) fn set(self, until: v1::Moment, deadline: Instant) {
        let left_ms = timeout_ms(deadline.saturating_duration_since(Instant::now())).min(*self.timeout_ms);
        if *self.retry_of_ms_ago > 0 {
            *self.retry_of_ms_ago = self.retry_of_ms_ago.saturating_add((*self.timeout_ms - left_ms).into());
        }
        (*self.timeout_ms, *self.until) = (left_ms, Some(until));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_retry_ages_while_its_attempt_connects_or_is_sent_again() {
        for (age_ms, expected_ms) in [(0, 0), (700, 1_300)] {
            let deadline = Instant::now() + Duration::from_secs(2);
            let mut patch =
                v1::PatchRequest { timeout_ms: 2_000, retry_of_ms_ago: age_ms, ..Default::default() };
            for _ in 0..2 {
                tokio::time::advance(Duration::from_millis(300)).await;
                WriteTimes::of_patch(&mut patch).set(v1::Moment::default(), deadline);
            }
            assert_eq!((patch.timeout_ms, patch.retry_of_ms_ago), (1_400, expected_ms));
        }
    }
}
