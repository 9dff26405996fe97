//! The outermost layer of the gRPC services: every failure leaves in a form that a stock client can read.
//!
//! A status gets the plain trailers of [`Advice`] and is made to fit the client's limit on metadata; a larger one would reach the
//! application as `RESOURCE_EXHAUSTED`. The failure of a retry also covers the attempts that the application has not seen.

use super::retries;
use crate::services::messages::advice::Advice;
use crate::services::messages::{problem, shorten};
use merganser_proto::{metadata, v1};
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{self, header};
use tonic::codegen::{BoxFuture, Service};
use tower::Layer;

/// Most gRPC libraries take 8 KiB of metadata. The rest is for `:status`, `date` and what proxies add.
const STATUS_BYTES_MAX: usize = 7 << 10;
/// tonic, and so the Rust client, takes 16 KiB.
const TONIC_STATUS_BYTES_MAX: usize = 15 << 10;
/// What HTTP/2 counts for each header besides its name and value (RFC 9113, 6.5.2).
const HEADER_BYTES: usize = 32;

/// Wraps a service in [`Readable`].
#[derive(Clone)]
pub(crate) struct Statuses;

impl<S> Layer<S> for Statuses {
    type Service = Readable<S>;

    fn layer(&self, service: S) -> Readable<S> {
        Readable(service)
    }
}

/// A service whose failures a stock client can read.
#[derive(Clone)]
pub(crate) struct Readable<S>(S);

impl<S> Service<http::Request<Body>> for Readable<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<S::Response, S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let agent = request.headers().get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
        let is_tonic = agent.is_some_and(|agent| agent.contains("tonic/"));
        let bytes_max = if is_tonic { TONIC_STATUS_BYTES_MAX } else { STATUS_BYTES_MAX };
        if retries::is_retried_change(&request) {
            let admitted = retries::admit(&mut request).map(|()| self.0.call(request));
            return Box::pin(async move {
                let response = match admitted {
                    Ok(response) => response.await?,
                    Err(refusal) => refusal.into_http(),
                };
                Ok(readable(retries::conclude(response), bytes_max))
            });
        }
        let response = self.0.call(request);
        Box::pin(async move { Ok(readable(response.await?, bytes_max)) })
    }
}

fn readable(mut response: http::Response<Body>, bytes_max: usize) -> http::Response<Body> {
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    if let Some(typed) = problem::of_long_list(&status) {
        return typed.into_http();
    }
    if !response.headers().contains_key(metadata::EFFECT) {
        response.headers_mut().extend(Advice::of(status.code(), None).trailers().into_headers());
    }
    if size_bytes(&response) <= bytes_max {
        return response;
    }
    let mut whole = problem::problem_of(&status);
    if let Some(fitting) = with_short_texts(whole.clone(), bytes_max) {
        return fitting;
    }
    shorten::omit_context(&mut whole);
    with_short_texts(whole, bytes_max).unwrap_or(response)
}

/// Returns the status with the longest texts that fit, if any do.
fn with_short_texts(mut problem: v1::Problem, bytes_max: usize) -> Option<http::Response<Body>> {
    let limits = std::iter::successors(Some(shorten::TEXT_BYTES_MAX), |bytes| Some(bytes / 2));
    limits.take_while(|bytes| *bytes >= shorten::TEXT_BYTES_MIN).find_map(|text_bytes_max| {
        shorten::texts(&mut problem, text_bytes_max);
        let response = problem::status(problem.clone()).into_http();
        (size_bytes(&response) <= bytes_max).then_some(response)
    })
}

fn size_bytes(response: &http::Response<Body>) -> usize {
    response.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + HEADER_BYTES).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_proto::v1::problem::Detail;
    use tonic::Code;

    fn sent(status: Status, bytes_max: usize) -> (v1::Problem, Status) {
        let response = readable(status.into_http(), bytes_max);
        assert!(size_bytes(&response) <= bytes_max);
        let status = Status::from_header_map(response.headers()).unwrap();
        let problem = problem::in_details(&status).unwrap();
        assert_eq!(problem.message, status.message());
        (problem, status)
    }

    #[test]
    fn a_long_refusal_keeps_its_code_and_detail() {
        for letter in ["a", " ", "é", "🦆"] {
            let reason = letter.repeat(4_000);
            let detail =
                Detail::InvalidValue(v1::InvalidValue { kind: reason.clone(), reason: reason.clone() });
            let refusal = problem::status(problem::new(Code::InvalidArgument, reason.clone(), Some(detail)));
            let (_, status) = sent(refusal, STATUS_BYTES_MAX);
            assert_eq!(status.code(), Code::InvalidArgument);
            assert_eq!(status.metadata().get(metadata::PROBLEM).unwrap(), "invalid_value");
            let (_, status) = sent(Status::internal(reason.repeat(2)), STATUS_BYTES_MAX);
            assert_eq!(status.metadata().get(metadata::EFFECT).unwrap(), "unknown");
        }
    }

    #[test]
    fn a_context_is_sent_whole_or_marked_as_omitted() {
        for (context_bytes, bytes_max, is_sent) in [
            (4_000, STATUS_BYTES_MAX, true),
            (10_000, STATUS_BYTES_MAX, false),
            (10_000, TONIC_STATUS_BYTES_MAX, true),
            (64 << 10, TONIC_STATUS_BYTES_MAX, false),
        ] {
            let changed = |bytes| {
                Some(Detail::Changed(v1::Changed { context: vec![7; bytes].into(), conclusive: false }))
            };
            let refusal = problem::new(Code::Aborted, "m".repeat(2_000), changed(context_bytes));
            let (problem, _) = sent(problem::status(refusal), bytes_max);
            assert_eq!(problem.detail, changed(if is_sent { context_bytes } else { 0 }));
            assert_eq!(problem.context_omitted, !is_sent);
        }
    }
}
