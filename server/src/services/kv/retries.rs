//! Writes that a gRPC library has sent again by itself.
//!
//! Such a retry has the bytes of its first attempt, and the program sees only its last answer. The node therefore
//! does what a client library would do: it marks the retry with its age, and keeps a refused one uncertain.

use crate::cluster::directory::Directory;
use crate::services::messages::problem;
use merganser_core::model::request::{Operation, Problem, Request};
use merganser_proto::v1::problem::{Detail, Effect, Retry};
use merganser_proto::v1::{self, uncertain::Cause};
use tonic::Code;

/// Some libraries round a call's remaining time up, by at most one part in this many.
const ROUNDING_PARTS: u64 = 20;

/// Bounds on how long before a retry its call began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetryAge {
    least_ms: u64,
    most_ms: u64,
}

impl RetryAge {
    /// Returns `None` if more time is left than the call began with.
    pub(crate) fn new(timeout_ms: u32, left_ms: u64) -> Option<RetryAge> {
        // Each of the two times has lost its fraction of a millisecond.
        let most_ms = (u64::from(timeout_ms) + 1).checked_sub(left_ms - left_ms.div_ceil(ROUNDING_PARTS))?;
        Some(RetryAge { least_ms: u64::from(timeout_ms).saturating_sub(left_ms + 1), most_ms })
    }

    /// Marks a write as a retry. Refuses one without a request id, because no key could recognize it.
    pub(super) fn mark(self, mut request: Request, directory: &Directory) -> Result<Request, Problem> {
        let (Operation::Put { request_id, .. }
        | Operation::Delete { request_id, .. }
        | Operation::Apply { request_id, .. }) = request.operation
        else {
            return Ok(request);
        };
        if request_id.is_assigned() {
            let reason = "is needed for a write that gRPC retries".into();
            return Err(Problem::InvalidArgument { field: "request_id", reason });
        }
        // A key must look back far enough to find the first attempt. But a merged `lww` write gets its timestamp from
        // the age, and with too early a timestamp it would lose to a write that preceded its call. It takes the least
        // age, and the rest counts as a delay on the way.
        let age_ms = if directory.is_lww(&request.keyspace) && !request.operation.is_checked() {
            request.lead_ms = request.lead_ms.map(|ms| ms.saturating_add(self.most_ms - self.least_ms));
            self.least_ms
        } else {
            self.most_ms
        };
        request.retry_of_ms_ago = Some(request.retry_of_ms_ago.unwrap_or(0).saturating_add(age_ms));
        Ok(request)
    }
}

/// Returns the problem of a whole call, given that of its retry. A refusal says nothing about the earlier attempts,
/// unless it is conclusive.
pub(crate) fn of_all_attempts(last: v1::Problem) -> v1::Problem {
    let is_conclusive = matches!(&last.detail, Some(Detail::Changed(changed)) if changed.conclusive);
    if is_conclusive || last.effect() == Effect::Unknown {
        return last;
    }
    let cause = if last.retry() == Retry::No { Cause::Forgotten } else { Cause::Unacknowledged };
    let detail = Detail::Uncertain(v1::Uncertain { cause: cause.into(), ..Default::default() });
    let message = format!("an earlier attempt may have taken effect, and its retry failed: {}", last.message);
    v1::Problem { retry: last.retry, ..problem::new(Code::DeadlineExceeded, message, Some(detail)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_true_age_is_within_the_bounds_however_a_library_rounds() {
        for timeout_us in [100_000_u64, 5_000_999, 60_000_500] {
            for age_us in (0..timeout_us).step_by(9_973) {
                for percent in [100, 101, 104] {
                    let left_ms = (timeout_us - age_us) * percent / 100 / 1_000;
                    let age = RetryAge::new((timeout_us / 1_000) as u32, left_ms).unwrap();
                    assert!(age.least_ms * 1_000 <= age_us, "{age:?} {age_us}");
                    assert!(age_us <= age.most_ms * 1_000, "{age:?} {age_us}");
                }
            }
        }
        assert_eq!(RetryAge::new(1_000, 5_000), None);
    }
}
