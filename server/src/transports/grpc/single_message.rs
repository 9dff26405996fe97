//! Refuses a call that takes one message but sends more. tonic would carry out the first and ignore the rest.

use bytes::Bytes;
use http_body::{Body, Frame};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// A message follows its compression flag and its length.
pub(super) const PREFIX_BYTES: usize = 5;
/// The methods that take a stream of messages.
const STREAMING: [&str; 2] = ["/merganser.v1.Kv/Pipeline", "/merganser.v1.Plugins/Upload"];

/// Returns whether the method at this path takes exactly one message.
pub(super) fn is_required(path: &str) -> bool {
    path.starts_with("/merganser.v1.") && !STREAMING.contains(&path)
}

/// A request body that fails if any data follows its first message.
pub(super) struct SingleMessage<B> {
    body: B,
    prefix: [u8; PREFIX_BYTES],
    received: usize,
}

impl<B> SingleMessage<B> {
    pub(super) fn new(body: B) -> SingleMessage<B> {
        SingleMessage { body, prefix: [0; PREFIX_BYTES], received: 0 }
    }

    fn count(&mut self, data: &[u8]) -> Result<(), Status> {
        for (place, byte) in self.prefix.iter_mut().skip(self.received).zip(data) {
            *place = *byte;
        }
        self.received += data.len();
        let [_, length @ ..] = self.prefix;
        if self.received > PREFIX_BYTES + u32::from_be_bytes(length) as usize {
            return Err(Status::internal("this method takes one message, but the request has more"));
        }
        Ok(())
    }
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Body for SingleMessage<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.count(data)?;
        }
        Poll::Ready(frame)
    }
}
