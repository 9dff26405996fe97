//! Refuses a call that takes one message but sends more. tonic would carry out the first and ignore the rest.

use crate::services::messages::problem;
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

/// A request body that fails if any data follows its first message, or if that announces more than `bytes_max`.
pub(super) struct SingleMessage<B> {
    body: B,
    prefix: [u8; PREFIX_BYTES],
    received: usize,
    bytes_max: usize,
}

impl<B> SingleMessage<B> {
    pub(super) fn new(body: B) -> SingleMessage<B> {
        SingleMessage::of_at_most(body, usize::MAX)
    }

    pub(super) fn of_at_most(body: B, bytes_max: usize) -> SingleMessage<B> {
        SingleMessage { body, prefix: [0; PREFIX_BYTES], received: 0, bytes_max }
    }

    fn count(&mut self, data: &[u8]) -> Result<(), Status> {
        for (place, byte) in self.prefix.iter_mut().skip(self.received).zip(data) {
            *place = *byte;
        }
        self.received += data.len();
        let [_, length @ ..] = self.prefix;
        let length = u32::from_be_bytes(length) as usize;
        if self.received >= PREFIX_BYTES && length > self.bytes_max {
            return Err(problem::too_large("request", length as u64, self.bytes_max as u64));
        }
        if self.received > PREFIX_BYTES + length {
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
