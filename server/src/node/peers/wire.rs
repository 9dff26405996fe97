//! Framing on a link's socket: a four-byte big-endian length, followed by an encoded `Frame`.
//!
//! One task both reads and writes, so a message is not handed between tasks on its way
//! (`docs/decisions/storage.md`). [`Wire`] sends the frames of the link's outbox and returns those of the
//! peer. It handles pings and farewells itself.

use super::FRAME_BYTES_MAX;
use crate::net::deltas::Deltas;
use crate::net::outbox::Outbox;
use bytes::Bytes;
use merganser_proto::internal::v1::{Frame, frame};
use merganser_proto::lists;
use prost::Message as _;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, Sleep};
use tokio_util::io::poll_read_buf;

const LENGTH_BYTES: usize = 4;
/// Maximum size of a frame before the peer is authenticated.
pub(super) const HANDSHAKE_FRAME_BYTES_MAX: usize = 16 << 10;
/// Size of a link's read buffer and of its write buffer. A larger frame gets its own allocation.
const BUFFER_BYTES: usize = 64 << 10;
/// Timeout for sending the last frames when a link is closed.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
const FAREWELL_CHARS_MAX: usize = 1_000;

/// Why a connection yields no more frames.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    #[error("closed by this node")]
    Here,
    #[error("closed by the peer")]
    There,
    #[error("closed by the peer: {0:?}")]
    Farewell(String),
    #[error("the peer did not answer a keepalive ping")]
    Silent,
    #[error("{0}")]
    Malformed(&'static str),
    #[error("the connection failed: {0}")]
    Broken(#[from] io::Error),
}

/// How often an idle link is pinged, and how long it waits for a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Keepalive {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
}

/// A framed connection with keepalives.
pub(super) struct Wire<S> {
    socket: S,
    outbox: Arc<Outbox>,
    /// Off unless the connection is an established link.
    pub(super) deltas: Deltas,
    received: Received,
    /// An encoded frame, of which `sent_bytes` are written.
    sending: Vec<u8>,
    sent_bytes: usize,
    is_unflushed: bool,
    /// A ping or pong to send before the next frame. Either shows that this side is alive, so one slot is
    /// enough.
    signal: Option<frame::Frame>,
    /// `None` until the peer is authenticated.
    watch: Option<KeepaliveState>,
    traffic: Traffic,
    /// Whether reading has failed. This is how the gate refuses an unauthenticated peer, which is still sent
    /// the reason.
    is_broken: bool,
}

struct KeepaliveState {
    keepalive: Keepalive,
    timer: Pin<Box<Sleep>>,
    /// Whether a ping is outstanding, so that the timer is its timeout.
    awaits_pong: bool,
}

/// Traffic since the keepalive timer last fired.
#[derive(Default)]
struct Traffic {
    has_read: bool,
    has_written: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Wire<S> {
    pub(super) fn new(socket: S, outbox: Arc<Outbox>) -> Wire<S> {
        Wire {
            socket,
            outbox,
            deltas: Deltas::off(),
            received: Received::default(),
            sending: Vec::new(),
            sent_bytes: 0,
            is_unflushed: false,
            signal: None,
            watch: None,
            traffic: Traffic::default(),
            is_broken: false,
        }
    }

    pub(super) fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    /// Marks the peer as authenticated: allows large frames and starts keepalives.
    pub(super) fn trust(&mut self, keepalive: Keepalive) {
        let timer = Box::pin(tokio::time::sleep(keepalive.interval));
        self.watch = Some(KeepaliveState { keepalive, timer, awaits_pong: false });
    }

    /// Returns the peer's next frame, and sends the outbox's frames meanwhile. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<frame::Frame, Ended> {
        let next = poll_fn(|cx| self.poll_next(cx)).await;
        self.is_broken |= matches!(next, Err(Ended::Broken(_) | Ended::Silent));
        next
    }

    /// Sends a frame and waits until the socket has accepted it. Meanwhile the peer may send only a farewell.
    pub(super) async fn send(&mut self, frame: frame::Frame) -> Result<(), Ended> {
        self.outbox.push_first(frame);
        poll_fn(|cx| match self.poll_next(cx) {
            Poll::Ready(next) => Poll::Ready(next.and(Err(Ended::Malformed("unexpected frame")))),
            Poll::Pending if self.is_blocked() => Poll::Pending,
            Poll::Pending => Poll::Ready(Ok(())),
        })
        .await
    }

    fn is_blocked(&self) -> bool {
        self.is_unflushed || !self.sending.is_empty()
    }

    /// Closes the outbox, and sends its last frames.
    pub(super) async fn close(mut self, farewell: Option<String>) {
        self.outbox.close(farewell);
        let last = async {
            poll_fn(|cx| self.poll_send(cx)).await?;
            self.socket.shutdown().await?;
            if self.is_broken {
                return Ok(0);
            }
            // A socket that is closed with unread bytes is reset, and the other side would lose the last frames.
            tokio::io::copy(&mut self.socket, &mut tokio::io::sink()).await
        };
        // The link is over either way.
        let _ = tokio::time::timeout(FAREWELL_TIMEOUT, last).await;
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<frame::Frame, Ended>> {
        loop {
            if self.poll_send(cx)?.is_ready() || (self.is_blocked() && self.outbox.poll_closed(cx).is_ready())
            {
                return Poll::Ready(Err(Ended::Here));
            }
            match self.poll_receive(cx)? {
                Poll::Ready(frame::Frame::Ping(_)) => {
                    self.signal.get_or_insert(frame::Frame::Pong(true));
                }
                Poll::Ready(frame::Frame::Pong(_)) => {}
                Poll::Ready(frame::Frame::Farewell(reason)) => {
                    return Poll::Ready(Err(Ended::Farewell(
                        reason.chars().take(FAREWELL_CHARS_MAX).collect(),
                    )));
                }
                Poll::Ready(frame) => return Poll::Ready(Ok(frame)),
                Poll::Pending => ready!(self.poll_keepalive(cx))?,
            }
        }
    }

    /// Ready once the outbox is closed and all is sent.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            while self.sent_bytes < self.sending.len() {
                match ready!(Pin::new(&mut self.socket).poll_write(cx, &self.sending[self.sent_bytes..]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => self.sent_bytes += written,
                }
                (self.is_unflushed, self.traffic.has_written) = (true, true);
            }
            self.sent_bytes = 0;
            self.sending.clear();
            self.sending.shrink_to(BUFFER_BYTES);
            let next = match self.signal.take() {
                Some(signal) => Poll::Ready(Some(signal)),
                None => self.outbox.poll_frame(cx, &mut self.deltas),
            };
            if let Poll::Ready(Some(frame)) = next {
                encode(frame, &mut self.sending)?;
                continue;
            }
            if self.is_unflushed {
                ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
                self.is_unflushed = false;
            }
            return next.map(|_| Ok(()));
        }
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<frame::Frame, Ended>> {
        let bytes_max = if self.watch.is_some() { FRAME_BYTES_MAX } else { HANDSHAKE_FRAME_BYTES_MAX };
        loop {
            if let Some(bytes) = self.received.take_frame(bytes_max)? {
                if lists::frame_has_too_many(&bytes) {
                    return Poll::Ready(Err(Ended::Malformed("a frame has too many entries")));
                }
                let frame = Frame::decode(bytes).ok().and_then(|frame| frame.frame);
                return Poll::Ready(frame.ok_or(Ended::Malformed("cannot decode a frame")));
            }
            match ready!(poll_read_buf(Pin::new(&mut self.socket), cx, &mut self.received.bytes)) {
                Ok(0) => return Poll::Ready(Err(Ended::There)),
                // TLS reports the exit of the remote process this way.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Err(Ended::There));
                }
                Err(error) => return Poll::Ready(Err(error.into())),
                Ok(_) => self.traffic.has_read = true,
            }
        }
    }

    /// Drives keepalives. Any received byte shows that the peer is alive. A side that only receives also
    /// pings, because the peer's ping may be queued behind a long frame.
    fn poll_keepalive(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Ended>> {
        let Some(watch) = &mut self.watch else { return Poll::Pending };
        if watch.awaits_pong && self.traffic.has_read {
            watch.awaits_pong = false;
            self.traffic = Traffic::default();
            watch.timer.as_mut().reset(Instant::now() + watch.keepalive.interval);
        }
        ready!(watch.timer.as_mut().poll(cx));
        if watch.awaits_pong {
            return Poll::Ready(Err(Ended::Silent));
        }
        let Traffic { has_read, has_written } = std::mem::take(&mut self.traffic);
        if !has_read || !has_written {
            self.signal = Some(frame::Frame::Ping(true));
        }
        watch.awaits_pong = !has_read;
        let Keepalive { interval, timeout } = watch.keepalive;
        watch.timer.as_mut().reset(Instant::now() + if has_read { interval } else { timeout });
        Poll::Ready(Ok(()))
    }
}

fn encode(frame: frame::Frame, into: &mut Vec<u8>) -> io::Result<()> {
    let len = frame.encoded_len();
    if len > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("cannot send a frame of {len} bytes, which exceeds the limit")));
    }
    into.reserve_exact(LENGTH_BYTES + len);
    into.extend_from_slice(&(len as u32).to_be_bytes());
    frame.encode(into);
    Ok(())
}

/// The read buffer, of which the first `taken_bytes` are consumed.
#[derive(Default)]
struct Received {
    bytes: Vec<u8>,
    taken_bytes: usize,
}

impl Received {
    /// Returns the next frame in its own allocation, since slices of a frame may live long. If the frame is
    /// incomplete, reserves space for the rest and returns `None`.
    fn take_frame(&mut self, bytes_max: usize) -> Result<Option<Bytes>, Ended> {
        let rest = &self.bytes[self.taken_bytes..];
        let whole =
            LENGTH_BYTES + rest.first_chunk().map_or(Ok(0), |length| parse_length(*length, bytes_max))?;
        if rest.len() < whole {
            self.bytes.drain(..std::mem::take(&mut self.taken_bytes));
            self.bytes.reserve_exact(whole.max(BUFFER_BYTES) - self.bytes.len());
            return Ok(None);
        }
        if whole > BUFFER_BYTES {
            let start = std::mem::take(&mut self.taken_bytes);
            let behind = self.bytes.split_off(start + whole);
            return Ok(Some(
                Bytes::from(std::mem::replace(&mut self.bytes, behind)).slice(start + LENGTH_BYTES..),
            ));
        }
        self.taken_bytes += whole;
        Ok(Some(Bytes::copy_from_slice(&rest[LENGTH_BYTES..whole])))
    }
}

/// Validates a length prefix, and recognizes the first bytes of gRPC and TLS.
fn parse_length(length: [u8; LENGTH_BYTES], bytes_max: usize) -> Result<usize, Ended> {
    let len = u32::from_be_bytes(length) as usize;
    match length {
        _ if len <= bytes_max => Ok(len),
        [b'P', b'R', b'I', b' '] => {
            Err(Ended::Malformed("the remote end uses gRPC; clients must connect to the client port"))
        }
        // A TLS alert record.
        [0x15, 3, ..] => {
            Err(Ended::Malformed("the remote end uses TLS, but this node does not; see `tls.dir`"))
        }
        _ => Err(Ended::Malformed("a frame exceeds the size limit")),
    }
}

#[cfg(test)]
#[path = "wire_test.rs"]
mod wire_test;
