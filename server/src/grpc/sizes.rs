//! Message size limits of the Kv service.
//!
//! Each method's decoder accepts only the size that the method needs, and checks a message's length before
//! reading it or allocating for it. tonic's refusal of a larger message is converted to a `TooLarge` problem.
//! Limits on keys and values are in core.

use super::problem;
use crate::access::Requester;
use merganser_core::model::catalog::Right;
use merganser_core::model::request::SCAN_PAGE_BYTES_MAX;
use merganser_proto::v1::kv_server::{Kv, KvServer};
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;
use tonic::{Code, Status};

/// Maximum size of one request. It admits a put with the largest value, base and context. A slightly oversized
/// value fits too, so that core can refuse it with a specific error.
pub(crate) const CALL_BYTES_MAX: usize = (2 << 20) + (128 << 10);
/// Maximum size of a batch of writes.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// Maximum size of one reply, which is the default limit of client libraries. Larger replies need
/// `GetStream`.
pub(crate) const REPLY_BYTES_MAX: usize = 4 << 20;
// An encoded item is at most a third larger than core's estimate.
const _: () =
    assert!(SCAN_PAGE_BYTES_MAX + SCAN_PAGE_BYTES_MAX / 3 <= REPLY_BYTES_MAX, "a whole page is one reply");
/// What a `PipelineReply` adds to a reply: its id, a tag and a length.
pub(crate) const PIPELINE_ENVELOPE_BYTES: usize = 11 + 1 + 4;
/// Maximum size of a batch reply, for a client that declares a limit above [`REPLY_BYTES_MAX`].
pub(crate) const BATCH_REPLY_BYTES_MAX: usize = 64 << 20;
/// Maximum number of items in a batch.
pub(crate) const BATCH_ITEMS_MAX: usize = 1000;
/// Bytes of a value in one frame of `GetStream`.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// The Kv service, with a message size limit for each method. Rights in a keyspace are checked only after
/// decoding, so the large limit applies only to batches of someone who may write somewhere.
pub(crate) struct SizedKv<T> {
    calls: KvServer<T>,
    batches: KvServer<T>,
}

impl<T> Clone for SizedKv<T> {
    fn clone(&self) -> SizedKv<T> {
        SizedKv { calls: self.calls.clone(), batches: self.batches.clone() }
    }
}

impl<T> SizedKv<T> {
    pub(crate) fn new(kv: KvServer<T>) -> SizedKv<T> {
        SizedKv {
            calls: kv.clone().max_decoding_message_size(CALL_BYTES_MAX),
            batches: kv.max_decoding_message_size(BATCH_BYTES_MAX),
        }
    }
}

impl<T> NamedService for SizedKv<T> {
    const NAME: &'static str = <KvServer<T> as NamedService>::NAME;
}

impl<T: Kv> Service<http::Request<Body>> for SizedKv<T> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Typed;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Typed {
        let is_writer = |requester: &Requester| requester.has_anywhere(Right::Write);
        let is_large = request.uri().path().ends_with("/BatchWrite")
            && request.extensions().get().is_some_and(is_writer);
        Typed(if is_large { self.batches.call(request) } else { self.calls.call(request) })
    }
}

/// A response future that converts the decoder's size error to a typed problem.
pub(crate) struct Typed(BoxFuture<http::Response<Body>, Infallible>);

impl Future for Typed {
    type Output = Result<http::Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(self.0.as_mut().poll(cx))?;
        let typed = Status::from_header_map(response.headers()).and_then(|status| too_large(&status));
        Poll::Ready(Ok(typed.map_or(response, Status::into_http)))
    }
}

/// Converts the decoder's size error to a typed problem. Returns `None` for any other status.
pub(crate) fn too_large(status: &Status) -> Option<Status> {
    let mut numbers = status.message().split(|c: char| !c.is_ascii_digit()).filter_map(|n| n.parse().ok());
    let (size_bytes, limit_bytes) = match status.code() {
        Code::OutOfRange if status.message().contains("decoded message length too large") => {
            (numbers.next()?, numbers.next()?)
        }
        // Decompression stops at the first byte too many.
        Code::ResourceExhausted if status.message().starts_with("Error decompressing: size limit") => {
            numbers.next().map(|limit_bytes: u64| (limit_bytes + 1, limit_bytes))?
        }
        _ => return None,
    };
    Some(problem::too_large("request", size_bytes, limit_bytes))
}
