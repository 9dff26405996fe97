//! Frames on a link's socket: four bytes of length, big-endian, and so many bytes of a `Frame`.
//!
//! One task reads and writes, so a message passes no other on its way (`docs/decisions/transport.md`). In: a socket, and the
//! link's outbox. Out: the frames of the other side, or why there are no more. Pings and farewells end here. Absent: what frames mean.

use super::FRAME_BYTES_MAX;
use super::outbox::Outbox;
use bytes::Bytes;
use merganser_proto::internal::v1::{Frame, frame};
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
/// The largest frame of a side that has not proven itself.
const HANDSHAKE_FRAME_BYTES_MAX: usize = 16 << 10;
/// What a link keeps for reading, and for writing. A larger frame has memory of its own.
const BUFFER_BYTES: usize = 64 << 10;
/// The last frames may take so long.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
const FAREWELL_CHARS_MAX: usize = 1_000;

/// Why no more frames come.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    #[error("closed by this node")]
    Here,
    #[error("closed by the other side")]
    There,
    #[error("closed by the other side: {0:?}")]
    Farewell(String),
    #[error("the other side does not answer a ping")]
    Silent,
    #[error("{0}")]
    Malformed(&'static str),
    #[error("the connection failed: {0}")]
    Broken(#[from] io::Error),
}

/// When a link asks for a sign of life, and how long it waits for one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Keepalive {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
}

/// See the head of this file.
pub(super) struct Wire<S> {
    socket: S,
    outbox: Arc<Outbox>,
    received: Received,
    /// An encoded frame, of which `sent_bytes` are written.
    sending: Vec<u8>,
    sent_bytes: usize,
    is_unflushed: bool,
    /// A ping or a pong that goes before the next frame. Either is a sign of life, so one place does for both.
    signal: Option<frame::Frame>,
    /// None until the other side has proven itself.
    watch: Option<Watch>,
    traffic: Traffic,
    /// Nothing more can be read. The gate ends a stranger's reading so, and the stranger is still told why.
    is_broken: bool,
}

struct Watch {
    keepalive: Keepalive,
    alarm: Pin<Box<Sleep>>,
    /// The alarm is that of a ping's timeout.
    has_asked: bool,
}

/// What has passed since the last alarm.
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

    /// The other side has proven itself: its frames may be large, and it must not be silent.
    pub(super) fn trust(&mut self, keepalive: Keepalive) {
        let alarm = Box::pin(tokio::time::sleep(keepalive.interval));
        self.watch = Some(Watch { keepalive, alarm, has_asked: false });
    }

    /// The next frame of the other side. Sends what the outbox has meanwhile. Loses nothing when it is cancelled.
    pub(super) async fn next(&mut self) -> Result<frame::Frame, Ended> {
        let next = poll_fn(|cx| self.poll_next(cx)).await;
        self.is_broken |= matches!(next, Err(Ended::Broken(_) | Ended::Silent));
        next
    }

    /// Sends a frame, and waits until the socket has taken it. The other side has nothing to say meanwhile but a farewell.
    pub(super) async fn send(&mut self, frame: frame::Frame) -> Result<(), Ended> {
        self.outbox.push_first(frame);
        poll_fn(|cx| match self.poll_next(cx) {
            Poll::Ready(next) => Poll::Ready(next.and(Err(Ended::Malformed("a frame out of turn")))),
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
                Poll::Pending => ready!(self.poll_alarm(cx))?,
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
            let next =
                self.signal.take().map_or_else(|| self.outbox.poll_frame(cx), |signal| Some(signal).into());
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
                let frame = Frame::decode(bytes).ok().and_then(|frame| frame.frame);
                return Poll::Ready(frame.ok_or(Ended::Malformed("a frame does not decode")));
            }
            match ready!(poll_read_buf(Pin::new(&mut self.socket), cx, &mut self.received.bytes)) {
                Ok(0) => return Poll::Ready(Err(Ended::There)),
                // So TLS says that a process has ended.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Err(Ended::There));
                }
                Err(error) => return Poll::Ready(Err(error.into())),
                Ok(_) => self.traffic.has_read = true,
            }
        }
    }

    /// Any byte is a sign of life. A side that only receives pings, too: the other side's ping may wait behind a long frame.
    fn poll_alarm(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Ended>> {
        let Some(watch) = &mut self.watch else { return Poll::Pending };
        if watch.has_asked && self.traffic.has_read {
            watch.has_asked = false;
            self.traffic = Traffic::default();
            watch.alarm.as_mut().reset(Instant::now() + watch.keepalive.interval);
        }
        ready!(watch.alarm.as_mut().poll(cx));
        if watch.has_asked {
            return Poll::Ready(Err(Ended::Silent));
        }
        let Traffic { has_read, has_written } = std::mem::take(&mut self.traffic);
        if !has_read || !has_written {
            self.signal = Some(frame::Frame::Ping(true));
        }
        watch.has_asked = !has_read;
        let Keepalive { interval, timeout } = watch.keepalive;
        watch.alarm.as_mut().reset(Instant::now() + if has_read { interval } else { timeout });
        Poll::Ready(Ok(()))
    }
}

fn encode(frame: frame::Frame, into: &mut Vec<u8>) -> io::Result<()> {
    let len = frame.encoded_len();
    if len > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("a frame of {len} bytes was to be sent")));
    }
    into.reserve_exact(LENGTH_BYTES + len);
    into.extend_from_slice(&(len as u32).to_be_bytes());
    frame.encode(into);
    Ok(())
}

/// What was read, of which `taken_bytes` are done with.
#[derive(Default)]
struct Received {
    bytes: Vec<u8>,
    taken_bytes: usize,
}

impl Received {
    /// The next frame in memory of its own, since a slice of a frame may live long. None: there is room for more of the frame now.
    fn take_frame(&mut self, bytes_max: usize) -> Result<Option<Bytes>, Ended> {
        let rest = &self.bytes[self.taken_bytes..];
        let whole = LENGTH_BYTES + rest.first_chunk().map_or(Ok(0), |length| judge(*length, bytes_max))?;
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

/// The length of a frame, if it is one.
fn judge(length: [u8; LENGTH_BYTES], bytes_max: usize) -> Result<usize, Ended> {
    let len = u32::from_be_bytes(length) as usize;
    match length {
        _ if len <= bytes_max => Ok(len),
        [b'P', b'R', b'I', b' '] => {
            Err(Ended::Malformed("the other side speaks gRPC; clients have a port of their own"))
        }
        // An alert.
        [0x15, 3, ..] => {
            Err(Ended::Malformed("the other side speaks TLS, and this node does not; see `tls.dir`"))
        }
        _ => Err(Ended::Malformed("a frame is longer than any may be")),
    }
}

#[cfg(test)]
#[path = "wire_test.rs"]
mod wire_test;
