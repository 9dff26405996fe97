//! Recognizes the retries that gRPC libraries make by themselves (gRFC A6), from the headers of a call.
//!
//! Such a retry has the bytes of its first attempt, so it cannot set `retry_of_ms_ago`. All attempts share the call's
//! deadline, so the age is the call's whole timeout less the time that is left. `timeout_ms` cannot serve for that,
//! because it limits one attempt. The node never guesses an age: too low a one could apply a write twice, and too high
//! a one would make an `lww` write lose to its predecessor. Nor can it derive a request id from the bytes, because two
//! increments look alike.
//!
//! The program sees only the last attempt, and would take its refusal for proof that nothing was written. A refused
//! retry therefore gets the code and the detail of `Uncertain`, even if all earlier attempts were refused too.
//!
//! The first pauses in `proto/service-config.json` are short, because several partitioned nodes may refuse a put in a
//! row. If that took a second, other writers would change a busy key during every round of an update. gRPC has no
//! timeout for one attempt, so a node that hangs uses up the whole deadline.

use super::deadline;
use crate::services::kv::retries::{RetryAge, of_all_attempts};
use crate::services::messages::advice::PUSHBACK_MS;
use crate::services::messages::problem;
use crate::services::rights;
use merganser_proto::metadata;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;

/// Request header: how many attempts a gRPC library has made before this one.
const PREVIOUS_ATTEMPTS: &str = "grpc-previous-rpc-attempts";
/// Request header: the time from the start of a call to its deadline. It is the same in all attempts.
const CALL_TIMEOUT_MS: &str = "merganser-call-timeout-ms";
/// The methods whose writes have request ids, and were all first sent when the call began.
const REPEATABLE: [&str; 5] = [
    "/merganser.v1.Kv/Put",
    "/merganser.v1.Kv/Patch",
    "/merganser.v1.Kv/Delete",
    "/merganser.v1.Kv/Apply",
    "/merganser.v1.Kv/BatchWrite",
];

/// Returns whether a call is a retry, and an earlier attempt may have changed something.
pub(super) fn is_retried_change(call: &http::Request<Body>) -> bool {
    call.headers().get(PREVIOUS_ATTEMPTS).is_some_and(|count| count != "0")
        && rights::may_change(call.uri().path())
}

/// Adds a retry's age to its extensions, or refuses a retry that could take effect a second time.
pub(super) fn admit(call: &mut http::Request<Body>) -> Result<(), Status> {
    if !REPEATABLE.contains(&call.uri().path()) {
        return Err(problem::invalid("retryPolicy", "must not cover this method, which is unsafe to repeat"));
    }
    let header = |name: &str| call.headers().get(name)?.to_str().ok();
    let timeout_ms = header(CALL_TIMEOUT_MS).and_then(|ms| ms.parse().ok());
    let left_ms = header("grpc-timeout").and_then(deadline::timeout_ms);
    let age = timeout_ms.zip(left_ms).and_then(|(timeout_ms, left_ms)| RetryAge::new(timeout_ms, left_ms));
    let reason = "a write that gRPC retries needs a deadline, and this header with the same timeout";
    call.extensions_mut().insert(age.ok_or_else(|| problem::invalid(CALL_TIMEOUT_MS, reason))?);
    Ok(())
}

/// Makes the failure of a retry stand for all attempts of its call. The advice on another attempt stays.
pub(super) fn conclude(response: http::Response<Body>) -> http::Response<Body> {
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    let mut concluded = problem::status(of_all_attempts(problem::problem_of(&status))).into_http();
    for name in [metadata::RETRY, metadata::RETRY_AFTER_MS, PUSHBACK_MS] {
        if let Some(value) = response.headers().get(name) {
            concluded.headers_mut().insert(name, value.clone());
        }
    }
    concluded
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    #[test]
    fn an_overloaded_retry_is_uncertain_and_keeps_its_pause() {
        let response = conclude(problem::overloaded("busy", 50).into_http());
        let status = Status::from_header_map(response.headers()).unwrap();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        let names = [metadata::PROBLEM, metadata::EFFECT, metadata::RETRY, PUSHBACK_MS];
        let trailers = names.map(|name| status.metadata().get(name).unwrap());
        assert_eq!(trailers, ["uncertain", "unknown", "other_node", "50"]);
    }
}
