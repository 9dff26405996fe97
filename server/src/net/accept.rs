//! Accepts connections, and limits the resources that a connection can use before it is authenticated.
//!
//! ```text
//!   accepted ──▶ TLS, if enabled ──▶ greeting ──▶ (plaintext peer port: proof) ──▶ one of `connections_max`
//!      └────────── unauthenticated (see `unauthenticated`): 64 KiB at most ───────┘
//! ```
//!
//! [`incoming`] turns a listener into a stream of sockets for clients or for peer links. Each socket has a
//! [`Caller`], which every request on it carries in its extensions. Authorization happens later, in `access`.
//! While all slots are taken, a client stays unauthenticated until a request shows whether it may evict another (`slots`).
//!
//! Keepalives start only after both sides have sent their greeting, so without a deadline a silent socket
//! would hold its slot forever. A connection to the peer port may also come from an invited node that fetches
//! its join bundle (see `invitations`); the first byte identifies it.

use crate::base::environment::Network;
use crate::net::cork::Cork;
use crate::net::invitations::{Invitations, REDEEM};
use crate::net::slots::{Holder, Slot, Slots};
use crate::net::tls::{self, Identity, Tls};
use crate::net::unauthenticated::{
    AUTH_TIMEOUT, Overdue, UnauthenticatedConnection, UnauthenticatedConnections,
};
use crate::observability::metrics::Metrics;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, ReadBuf,
};
use tokio::sync::mpsc;
use tokio_rustls::server::TlsStream;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::either::Either;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::Connected;

/// Delay after a failed accept, for example when file descriptors have run out.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The first bytes that an HTTP/2 client sends (RFC 9113, 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Minimum size of an HTTP/2 client greeting: the preface and a SETTINGS frame. A node's hello is longer, and
/// so is an HTTP/1.1 request to the API.
const GREETING_BYTES: usize = HTTP2_PREFACE.len() + 9;
/// Maximum bytes read from a connection before it is authenticated. The first two frames of a link take a few
/// hundred bytes.
const UNAUTHENTICATED_BYTES_MAX: usize = 64 << 10;
/// The first byte that a TLS client sends.
const TLS_HANDSHAKE: u8 = 0x16;

/// The port on which a connection arrived. The ports authenticate connections differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// The client port. Without TLS, a greeting is enough.
    Clients,
    /// The peer port. Without TLS, a connection is authenticated once its link is up.
    Peers,
}

/// State shared by all connections of a port.
pub(crate) struct Gate {
    port: Port,
    tls: Option<Arc<Tls>>,
    slots: Arc<Slots>,
    unauthenticated: Arc<UnauthenticatedConnections>,
    metrics: Arc<Metrics>,
}

/// The remote end of a connection. Every request carries it in its extensions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    /// The remote address.
    pub(crate) address: Option<SocketAddr>,
    /// The identity in the client certificate. `None` if this node uses plaintext or does not require a
    /// certificate.
    pub(crate) identity: Option<Arc<Identity>>,
    /// Whether the caller presented no certificate to a node that uses TLS.
    pub(crate) is_anonymous: bool,
    authenticated: Arc<AtomicBool>,
    slot: Weak<Slot>,
}

impl Caller {
    /// Returns a caller of which only the address is known.
    pub(crate) fn at(address: SocketAddr) -> Caller {
        Caller { address: Some(address), ..Caller::default() }
    }

    /// Returns a caller that has reached a port without certificates, on a node that uses TLS.
    pub(crate) fn anonymous(address: SocketAddr) -> Caller {
        Caller { is_anonymous: true, ..Caller::at(address) }
    }

    /// Counts the connection against `holder`. Returns `false` if the port has no room for it.
    pub(crate) fn claim_slot(&self, holder: Holder) -> bool {
        self.slot.upgrade().is_none_or(|slot| slot.claim(holder))
    }

    /// Returns whether the connection is among those that the port has room for.
    pub(crate) fn has_slot(&self) -> bool {
        self.slot.upgrade().is_none_or(|slot| slot.is_held())
    }

    /// Returns whether the connection counts as one for requests, rather than for watches.
    pub(crate) fn has_carried_requests(&self) -> bool {
        self.slot.upgrade().is_some_and(|slot| slot.has_carried_requests())
    }

    /// Marks the connection as authenticated.
    pub(crate) fn mark_authenticated(&self) {
        self.authenticated.store(true, Ordering::Relaxed);
    }
}

/// Why a connection was closed before it was authenticated.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("connection not authenticated within {} s", AUTH_TIMEOUT.as_secs())]
    Late,
    #[error("too many unauthenticated connections; this one was the oldest")]
    Crowded,
    #[error("connection limit reached")]
    Full,
    #[error("the remote end uses TLS, but this node does not; see `tls.dir`")]
    SpeaksTls,
    #[error("received more than {UNAUTHENTICATED_BYTES_MAX} bytes before authentication")]
    TooManyBytes,
    #[error("the invitation token matches no pending invitation on this node")]
    Uninvited,
    #[error("{0}")]
    Handshake(String),
}

impl Gate {
    pub(crate) fn new(
        port: Port,
        connections_max: usize,
        tls: Option<Arc<Tls>>,
        metrics: Arc<Metrics>,
    ) -> Arc<Gate> {
        let slots = Slots::new(connections_max, Arc::clone(&metrics));
        Arc::new(Gate { port, tls, slots, unauthenticated: Arc::default(), metrics })
    }

    /// Raises the connection limit by `connections`.
    pub(crate) fn raise_limit(&self, connections: usize) {
        self.slots.add(connections);
    }

    fn refuse(&self, caller: &Caller, why: &Refused) -> io::Error {
        let counter = match why {
            Refused::Late | Refused::Crowded | Refused::TooManyBytes | Refused::Uninvited => {
                &self.metrics.connections_refused_stranger
            }
            Refused::Full => &self.metrics.connections_refused_full,
            Refused::SpeaksTls | Refused::Handshake(_) => &self.metrics.connections_refused_tls,
        };
        counter.add(1);
        tracing::warn!(port = ?self.port, from = ?caller.address, reason = %why, "connection_refused");
        io::Error::new(io::ErrorKind::ConnectionAborted, why.to_string())
    }

    /// Handles a new connection until HTTP or a link can start on it. Returns `None` if the connection has
    /// ended.
    async fn receive<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        self: Arc<Gate>,
        mut stream: BufReader<S>,
        caller: Caller,
        mut unauthenticated: UnauthenticatedConnection,
        invitations: Option<&Invitations>,
    ) -> Option<Socket<BufReader<S>>> {
        if let Some(invitations) = invitations {
            let is_served = tokio::select! {
                biased;
                is_served = serve_newcomer(&mut stream, &caller, invitations) => is_served,
                overdue = unauthenticated.overdue() => Err(overdue.into()),
            };
            if is_served.map_err(|why| self.refuse(&caller, &why)).unwrap_or(true) {
                return None;
            }
        }
        match self.tls.clone() {
            Some(tls) => self.tls_handshake(&tls, stream, caller, unauthenticated).await,
            None => Some(Socket::new(Either::Left(stream), self, caller, unauthenticated)),
        }
    }

    /// Performs the TLS handshake, within the deadline for unauthenticated connections.
    async fn tls_handshake<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        self: Arc<Gate>,
        tls: &Tls,
        stream: S,
        mut caller: Caller,
        mut unauthenticated: UnauthenticatedConnection,
    ) -> Option<Socket<S>> {
        let acceptor = match self.port {
            Port::Clients => tls.for_clients(),
            Port::Peers => tls.for_peers(),
        };
        let shaken = tokio::select! {
            biased;
            shaken = tls::offload(acceptor.accept(stream).into_fallible()) => shaken,
            overdue = unauthenticated.overdue() => {
                self.refuse(&caller, &overdue.into());
                return None;
            }
        };
        match shaken {
            Ok(stream) => {
                let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                caller.identity = shown.and_then(|shown| Identity::of(shown)).map(Arc::new);
                caller.is_anonymous = caller.identity.is_none();
                caller.mark_authenticated();
                Some(Socket::new(Either::Right(Box::new(stream)), self, caller, unauthenticated))
            }
            Err((error, stream)) => {
                let why = tls::explain(&error).unwrap_or_else(|| error.to_string());
                self.refuse(&caller, &Refused::Handshake(why));
                tokio::select! {
                    biased;
                    _ = drain(stream) => None,
                    _ = unauthenticated.overdue() => None,
                }
            }
        }
    }
}

/// Reads and discards input from a refused connection until the remote end closes it. Closing a socket with
/// unread bytes resets it, and the remote end's next write would then fail before it has read the reason.
async fn drain(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<u64> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(UNAUTHENTICATED_BYTES_MAX as u64), &mut tokio::io::sink()).await
}

/// Sends an invited node its join bundle. Returns `false`, without consuming input, if the connection is not
/// redeeming an invitation.
async fn serve_newcomer(
    stream: &mut BufReader<impl AsyncRead + AsyncWrite + Unpin>,
    caller: &Caller,
    invitations: &Invitations,
) -> Result<bool, Refused> {
    if !matches!(stream.fill_buf().await, Ok([REDEEM, ..])) {
        return Ok(false);
    }
    let node = invitations.serve_redemption(stream).await.ok().flatten().ok_or(Refused::Uninvited)?;
    tracing::info!(node, from = ?caller.address, "invitation_redeemed");
    Ok(true)
}

impl From<Overdue> for Refused {
    fn from(overdue: Overdue) -> Refused {
        match overdue {
            Overdue::Late => Refused::Late,
            Overdue::Crowded => Refused::Crowded,
        }
    }
}

/// Returns the sockets accepted from `listener`, and serves invited nodes from `invitations`. Accepting stops
/// when the stream is dropped.
pub(crate) fn incoming<N: Network>(
    listener: N::Listener,
    gate: Arc<Gate>,
    invitations: Option<Arc<Invitations>>,
) -> impl Stream<Item = io::Result<Socket<BufReader<N::Socket>>>> {
    let (sockets, stream) = mpsc::channel(1);
    tokio::spawn(async move {
        loop {
            let accepted = tokio::select! {
                biased;
                () = sockets.closed() => return,
                accepted = N::accept(&listener) => accepted,
            };
            let stream = match accepted {
                Ok(stream) => stream,
                Err(error) => {
                    tracing::warn!(%error, "accept failed");
                    tokio::time::sleep(RETRY_AFTER).await;
                    continue;
                }
            };
            gate.metrics.connections.add(1);
            let address = stream.connect_info().remote_addr();
            let from = address.map(|address| address.ip());
            // Peers do not come in bursts, and a pause would delay their links.
            if gate.port == Port::Clients {
                gate.unauthenticated.wait_for_room(from, || gate.slots.free()).await;
            }
            let unauthenticated = gate.unauthenticated.admit(from, gate.slots.free());
            let caller = address.map(Caller::at).unwrap_or_default();
            let (gate, sockets, invitations) = (Arc::clone(&gate), sockets.clone(), invitations.clone());
            tokio::spawn(async move {
                // The buffer allows peeking at one byte. Longer reads bypass it.
                let stream = BufReader::with_capacity(1, stream);
                if let Some(socket) =
                    gate.receive(stream, caller, unauthenticated, invitations.as_deref()).await
                {
                    // Closed only when the node stops.
                    let _ = sockets.send(Ok(socket)).await;
                }
            });
        }
    });
    ReceiverStream::new(stream)
}

/// An accepted connection.
pub(crate) struct Socket<S> {
    stream: Cork<Either<S, Box<TlsStream<S>>>>,
    /// Bytes that [`Socket::speaks_http2`] has read, and that the next reads return.
    peeked: Vec<u8>,
    caller: Caller,
    slot: Arc<Slot>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    /// `None` once the connection is authenticated and has a slot.
    probation: Option<Box<Probation>>,
}

/// An unauthenticated connection, and the number of bytes read from it.
struct Probation {
    gate: Arc<Gate>,
    unauthenticated: UnauthenticatedConnection,
    bytes: usize,
}

impl Probation {
    /// Accounts for the bytes in `new`. Returns whether the connection is authenticated and has a slot.
    fn on_read(
        &mut self,
        new: &[u8],
        caller: &Caller,
        slot: &Slot,
        cx: &mut Context<'_>,
    ) -> Result<bool, Refused> {
        if self.bytes == 0 && new.first() == Some(&TLS_HANDSHAKE) {
            return Err(Refused::SpeaksTls);
        }
        self.bytes += new.len();
        let is_known = self.gate.port == Port::Clients || caller.authenticated.load(Ordering::Relaxed);
        if self.bytes < GREETING_BYTES || !is_known {
            self.check_limits(cx)?;
        } else if slot.take_free() {
            return Ok(true);
        } else if self.gate.port == Port::Peers || self.check_limits(cx).is_err() {
            return Err(Refused::Full);
        }
        Ok(false)
    }

    fn check_limits(&mut self, cx: &mut Context<'_>) -> Result<(), Refused> {
        if self.bytes > UNAUTHENTICATED_BYTES_MAX {
            return Err(Refused::TooManyBytes);
        }
        match self.unauthenticated.poll_overdue(cx) {
            Poll::Ready(overdue) => Err(overdue.into()),
            Poll::Pending => Ok(()),
        }
    }
}

impl<S> Socket<S> {
    fn new(
        stream: Either<S, Box<TlsStream<S>>>,
        gate: Arc<Gate>,
        mut caller: Caller,
        unauthenticated: UnauthenticatedConnection,
    ) -> Socket<S> {
        let slot = Arc::new(Slot::new(&gate.slots));
        caller.slot = Arc::downgrade(&slot);
        let closing = Box::pin(slot.closing.clone().cancelled_owned());
        let probation = Some(Box::new(Probation { gate, unauthenticated, bytes: 0 }));
        Socket { stream: Cork::new(stream), peeked: Vec::new(), caller, slot, closing, probation }
    }

    /// Fails if the connection was refused or evicted. Otherwise, an eviction will wake the task.
    fn check_open(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.closing.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Returns whether a new client speaks HTTP/2 rather than HTTP/1, without consuming its input.
    pub(crate) async fn speaks_http2(&mut self) -> io::Result<bool> {
        let (mut first, mut count) = ([0; HTTP2_PREFACE.len()], 0);
        while count < first.len() && HTTP2_PREFACE.starts_with(&first[..count]) {
            match self.read(&mut first[count..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => count += read,
            }
        }
        self.peeked = first[..count].to_vec();
        let speaks_http2 = self.peeked == HTTP2_PREFACE;
        if !speaks_http2 {
            self.stream.disable();
        }
        Ok(speaks_http2)
    }
}

impl<S> Connected for Socket<S> {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_open(cx)?;
        let this = &mut *self;
        if !this.peeked.is_empty() {
            let count = this.peeked.len().min(buf.remaining());
            buf.put_slice(this.peeked.drain(..count).as_slice());
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(cx, buf);
        let Some(probation) = &mut this.probation else { return read };
        match probation.on_read(&buf.filled()[before..], &this.caller, &this.slot, cx) {
            Ok(false) => {}
            Ok(true) => this.probation = None,
            Err(why) => {
                // A caller that speaks TLS learns from a plain answer that this node does not.
                if !matches!(why, Refused::SpeaksTls) {
                    this.slot.closing.cancel();
                }
                return Poll::Ready(Err(probation.gate.refuse(&this.caller, &why)));
            }
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_open(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_open(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[path = "accept_test.rs"]
mod accept_test;
