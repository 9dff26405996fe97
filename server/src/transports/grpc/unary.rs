//! Serves uncompressed `Get` and `Put` calls without tonic's router and codec, which cost a tenth of a get.
//!
//! The calls reach the same methods of [`Kv`], with the same limits, as they would through tonic. Every other
//! call is passed on.

use super::deadline;
use super::single_message::{self, PREFIX_BYTES, SingleMessage};
use crate::services::kv::KvService;
use crate::services::sizes::CALL_BYTES_MAX;
use crate::transports::body_timeout::TimedBody;
use bytes::{BufMut, Bytes};
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt as _;
use merganser_proto::lists::{self, Lists};
use merganser_proto::v1::kv_server::Kv;
use prost::Message;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio_util::either::Either;
use tonic::body::Body;
use tonic::codegen::http::{self, HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE};
use tonic::codegen::{BoxFuture, Service};
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataMap};
use tonic::{Request, Response, Status};
use tower::Layer;

const GET: &str = "/merganser.v1.Kv/Get";
const PUT: &str = "/merganser.v1.Kv/Put";
const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// A layer that wraps the router in a [`Unary`].
#[derive(Clone)]
pub(crate) struct UnaryLayer(pub(super) Arc<KvService>);

impl<S> Layer<S> for UnaryLayer {
    type Service = Unary<S>;

    fn layer(&self, others: S) -> Unary<S> {
        Unary { kv: Arc::clone(&self.0), others }
    }
}

/// Answers gets and puts, and passes other calls to the inner service.
#[derive(Clone)]
pub(crate) struct Unary<S> {
    kv: Arc<KvService>,
    others: S,
}

impl<S: Service<http::Request<Body>, Response = http::Response<Body>>> Service<http::Request<Body>>
    for Unary<S>
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<BoxFuture<S::Response, S::Error>, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.others.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let is_plain = request.headers().get(GRPC_ENCODING).is_none_or(|encoding| encoding == "identity");
        if !is_plain || !matches!(request.uri().path(), GET | PUT) {
            if single_message::is_required(request.uri().path()) {
                request = request.map(|body| Body::new(SingleMessage::new(body)));
            }
            return Either::Right(self.others.call(request));
        }
        let kv = Arc::clone(&self.kv);
        Either::Left(Box::pin(
            async move { Ok(answer(&kv, request).await.unwrap_or_else(Status::into_http)) },
        ))
    }
}

async fn answer(kv: &KvService, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let mut call = Request::from_parts(MetadataMap::from_headers(head.headers), head.extensions, ());
    deadline::attach(&kv.shared.clock, &mut call);
    let message = receive(TimedBody::new(body, Arc::clone(&kv.shared.metrics))).await?;
    match head.uri.path() {
        GET => kv.get(decode(call, message)?).await.map(encode),
        _ => kv.put(decode(call, message)?).await.map(encode),
    }
}

/// Reads a body to its end, and returns its only message in a buffer of its own.
async fn receive(body: impl HttpBody<Data = Bytes, Error = Status> + Unpin) -> Result<Bytes, Status> {
    let (mut body, mut received, mut end) =
        (SingleMessage::of_at_most(body, CALL_BYTES_MAX), Vec::new(), None);
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        received.extend_from_slice(&data);
        if end.is_none()
            && let Some(prefix) = received.first_chunk()
        {
            let whole = *end.insert(PREFIX_BYTES + message_bytes(*prefix)?);
            received.reserve_exact(whole.saturating_sub(received.len()));
        }
    }
    match end {
        Some(end) if end <= received.len() => Ok(Bytes::from(received).slice(PREFIX_BYTES..end)),
        _ => Err(Status::internal("the request's message is missing or incomplete")),
    }
}

fn message_bytes([flag, length @ ..]: [u8; PREFIX_BYTES]) -> Result<usize, Status> {
    if flag != 0 {
        return Err(Status::internal("the message is compressed, but the call has no grpc-encoding"));
    }
    Ok(u32::from_be_bytes(length) as usize)
}

fn decode<T: Message + Default + Lists>(call: Request<()>, message: Bytes) -> Result<Request<T>, Status> {
    lists::check::<T>(&message)?;
    let message = T::decode(message).map_err(|error| Status::internal(error.to_string()))?;
    Ok(call.map(|()| message))
}

fn encode(reply: Response<impl Message>) -> http::Response<Body> {
    let (metadata, message, _) = reply.into_parts();
    let bytes = message.encoded_len();
    let mut encoded = Vec::with_capacity(PREFIX_BYTES + bytes);
    encoded.put_u8(0);
    encoded.put_u32(bytes as u32);
    message.encode_raw(&mut encoded);
    let mut response =
        http::Response::new(Body::new(Reply { message: Some(encoded.into()), has_ended: false }));
    *response.headers_mut() = metadata.into_headers();
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// The body of a successful call: its message, and then its status.
struct Reply {
    message: Option<Bytes>,
    has_ended: bool,
}

impl HttpBody for Reply {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = self.message.take().map(Frame::data).or_else(|| {
            let trailers = || HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from_static("0"))]);
            (!std::mem::replace(&mut self.has_ended, true)).then(|| Frame::trailers(trailers()))
        });
        Poll::Ready(frame.map(Ok))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::StreamBody;
    use tonic::Code;

    async fn received(frames: impl Iterator<Item = &[u8]>) -> Result<Bytes, Code> {
        let frames = frames.map(|data| Ok(Frame::data(Bytes::copy_from_slice(data))));
        receive(StreamBody::new(tokio_stream::iter(frames))).await.map_err(|status| status.code())
    }

    #[tokio::test]
    async fn a_body_gives_the_same_result_in_frames_of_any_size() {
        let rows: [(&[u8], Result<&str, Code>); 9] = [
            (b"\0\0\0\0\x03abc", Ok("abc")),
            (b"\0\0\0\0\0", Ok("")),
            (b"\0\0\0\0\x01a\0\0\0\0\x01b", Err(Code::Internal)),
            (b"\0\0\0\0\x01a\0\0", Err(Code::Internal)),
            (b"", Err(Code::Internal)),
            (b"\0\0\0", Err(Code::Internal)),
            (b"\0\0\0\0\x03ab", Err(Code::Internal)),
            (b"\x01\0\0\0\x01a", Err(Code::Internal)),
            (b"\0\xff\xff\xff\xffa", Err(Code::InvalidArgument)),
        ];
        for (body, expected) in rows {
            for size in 1..=body.len() + 1 {
                assert_eq!(received(body.chunks(size)).await, expected.map(Bytes::from), "{body:?} {size}");
            }
        }
    }
}
