//! Gives each method of the Kv and Backups services its message size limit.
//!
//! A decoder checks a message's length before reading it or allocating for it. tonic's refusal of a larger
//! message is converted to a `TooLarge` problem.

use super::single_message::{self, SingleMessage};
use crate::cluster::access::Requester;
use crate::services::backups::{BackupsService, IMPORT_BYTES_MAX};
use crate::services::messages::problem;
use crate::services::sizes::{BATCH_BYTES_MAX, CALL_BYTES_MAX, REWRITE_BYTES_MAX};
use merganser_core::model::catalog::Right;
use merganser_proto::v1::backups_server::BackupsServer;
use merganser_proto::v1::kv_server::{Kv, KvServer};
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;

/// The Kv service, with a message size limit for each method. Rights in a keyspace are checked only after
/// decoding, so the large limits apply only to someone who may write somewhere.
pub(crate) struct SizedKv<T>(KvServer<T>);

impl<T> Clone for SizedKv<T> {
    fn clone(&self) -> SizedKv<T> {
        SizedKv(self.0.clone())
    }
}

impl<T> SizedKv<T> {
    pub(crate) fn new(kv: KvServer<T>) -> SizedKv<T> {
        SizedKv(kv)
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
        let is_writer =
            || request.extensions().get().is_some_and(|it: &Requester| it.has_anywhere(Right::Write));
        let bytes_max = match request.uri().path() {
            "/merganser.v1.Kv/BatchWrite" if is_writer() => BATCH_BYTES_MAX,
            "/merganser.v1.Kv/Rewrite" if is_writer() => REWRITE_BYTES_MAX,
            _ => CALL_BYTES_MAX,
        };
        let mut service = self.0.clone().max_decoding_message_size(bytes_max);
        Typed { response: service.call(limited(request, bytes_max)), bytes_max }
    }
}

/// Makes a call of one message fail with that message's size, which tonic's own refusal has only in its text.
fn limited(request: http::Request<Body>, bytes_max: usize) -> http::Request<Body> {
    if !single_message::is_required(request.uri().path()) {
        return request;
    }
    request.map(|body| Body::new(SingleMessage::of_at_most(body, bytes_max)))
}

/// A response future that converts the decoder's size error to a typed problem.
pub(crate) struct Typed {
    response: BoxFuture<http::Response<Body>, Infallible>,
    bytes_max: usize,
}

impl Future for Typed {
    type Output = Result<http::Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(self.response.as_mut().poll(cx))?;
        let typed = Status::from_header_map(response.headers())
            .and_then(|status| problem::of_decoding(&status, self.bytes_max));
        Poll::Ready(Ok(typed.map_or(response, Status::into_http)))
    }
}

/// The Backups service with its message size limits. Rights in a keyspace are checked only after decoding, so the large
/// limit applies only to imports by someone who administers a keyspace.
#[derive(Clone)]
pub(super) struct SizedBackups(BackupsServer<BackupsService>);

impl SizedBackups {
    pub(super) fn new(service: BackupsService) -> SizedBackups {
        SizedBackups(BackupsServer::new(service).accept_compressed(Gzip))
    }
}

impl NamedService for SizedBackups {
    const NAME: &'static str = <BackupsServer<BackupsService> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for SizedBackups {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Typed;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let is_admin = |requester: &Requester| requester.has_anywhere(Right::Admin);
        let is_large = request.uri().path().ends_with("/ImportStates")
            && request.extensions().get().is_some_and(is_admin);
        let bytes_max = if is_large { IMPORT_BYTES_MAX } else { CALL_BYTES_MAX };
        let mut service = self.0.clone().max_decoding_message_size(bytes_max);
        Typed { response: service.call(limited(request, bytes_max)), bytes_max }
    }
}
