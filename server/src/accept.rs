//! Accepting connections: who comes in, and how little a stranger may cost until then.
//!
//! ```text
//!   accepted ──▶ TLS, if there is any ──▶ a first greeting ──▶ (plain peer port: a proof) ──▶ known, one of `connections_max`
//!      └───────────────── a stranger: see `strangers`; 64 KiB at most ─────────────────┘
//! ```
//!
//! A stranger at the peer port may also be a newcomer that fetches its charter (`invitations`); its first byte tells. A keepalive begins once both sides have greeted, so that a silent socket would hold its place for ever. In: a bound
//! listener. Out: a stream of sockets for tonic or for links, each with its [`Caller`], which every request on it carries in its extensions.
//! Absent: what a caller may do.

use crate::cork::Cork;
use crate::invitations::{Invitations, REDEEM};
use crate::metrics::Metrics;
use crate::strangers::{Overdue, PROOF_WITHIN, Stranger, Strangers};
use crate::surroundings::Network;
use crate::tls::{self, Identity, Tls};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, ReadBuf,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_rustls::server::TlsStream;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::either::Either;
use tonic::transport::server::Connected;

/// Pause after an accept that failed for want of something, such as file descriptors.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// An HTTP/2 client greets with so many bytes at least (RFC 9113, 3.4): a preface of 24, and a frame of settings. A node's hello is longer.
const GREETING_BYTES: usize = 24 + 9;
/// What a stranger may say before he has proven who he is: the first two frames of a link have some hundred bytes.
const STRANGER_BYTES_MAX: usize = 64 << 10;
/// How a TLS client begins.
const TLS_HANDSHAKE: u8 = 0x16;

/// Which port; each has its own proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// Without TLS a greeting is all that there is.
    Clients,
    /// Without TLS a stranger is known once his link is up.
    Peers,
}

/// What all connections of a port share.
pub(crate) struct Gate {
    port: Port,
    tls: Option<Arc<Tls>>,
    slots: Arc<Semaphore>,
    strangers: Arc<Strangers>,
    metrics: Arc<Metrics>,
}

/// Who is at the other end of a connection: among the extensions of each request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    /// Where from.
    pub(crate) address: Option<SocketAddr>,
    /// What the certificate says; None: there is none, because this node speaks plaintext or lets anybody in.
    pub(crate) identity: Option<Arc<Identity>>,
    known: Arc<AtomicBool>,
}

impl Caller {
    /// Of whom nothing else is known.
    pub(crate) fn at(address: SocketAddr) -> Caller {
        Caller { address: Some(address), ..Caller::default() }
    }

    /// He has proven himself by what he said.
    pub(crate) fn is_known(&self) {
        self.known.store(true, Ordering::Relaxed);
    }
}

/// Why a connection was closed before anybody was known at its other end.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("nobody proved who he is within {} s", PROOF_WITHIN.as_secs())]
    Late,
    #[error("others came, and this one had been silent for longest")]
    Crowded,
    #[error("all places are taken")]
    Full,
    #[error("it speaks TLS, and this node does not; see `tls.dir`")]
    SpeaksTls,
    #[error("it said more than {STRANGER_BYTES_MAX} bytes before it proved who it is")]
    Talkative,
    #[error("it shows the token of no invitation that waits here")]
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
        let slots = Arc::new(Semaphore::new(connections_max));
        Arc::new(Gate { port, tls, slots, strangers: Arc::default(), metrics })
    }

    /// So many more connections may be open.
    pub(crate) fn widen(&self, connections: usize) {
        self.slots.add_permits(connections);
    }

    fn refuse(&self, caller: &Caller, why: &Refused) -> io::Error {
        let counter = match why {
            Refused::Late | Refused::Crowded | Refused::Talkative | Refused::Uninvited => {
                &self.metrics.connections_refused_stranger
            }
            Refused::Full => &self.metrics.connections_refused_full,
            Refused::SpeaksTls | Refused::Handshake(_) => &self.metrics.connections_refused_tls,
        };
        counter.add(1);
        tracing::warn!(port = ?self.port, from = ?caller.address, reason = %why, "connection_refused");
        io::Error::new(io::ErrorKind::ConnectionAborted, why.to_string())
    }

    /// What becomes of a stranger before HTTP/2 or a link begins. None: the connection is over.
    async fn receive<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        self: Arc<Gate>,
        mut stream: BufReader<S>,
        caller: Caller,
        mut stranger: Stranger,
        invitations: Option<&Invitations>,
    ) -> Option<Socket<BufReader<S>>> {
        if let Some(invitations) = invitations {
            let is_served = tokio::select! {
                biased;
                is_served = serve_newcomer(&mut stream, &caller, invitations) => is_served,
                overdue = stranger.overdue() => Err(overdue.into()),
            };
            if is_served.map_err(|why| self.refuse(&caller, &why)).unwrap_or(true) {
                return None;
            }
        }
        match self.tls.clone() {
            Some(tls) => self.shake_hands(&tls, stream, caller, stranger).await,
            None => Some(Socket::new(Either::Left(stream), self, caller, stranger)),
        }
    }

    /// The handshake of a connection, within the time of a stranger.
    async fn shake_hands<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        self: Arc<Gate>,
        tls: &Tls,
        stream: S,
        mut caller: Caller,
        mut stranger: Stranger,
    ) -> Option<Socket<S>> {
        let acceptor = match self.port {
            Port::Clients => tls.for_clients(),
            Port::Peers => tls.for_peers(),
        };
        let shaken = tokio::select! {
            biased;
            shaken = tls::aside(acceptor.accept(stream).into_fallible()) => shaken,
            overdue = stranger.overdue() => {
                self.refuse(&caller, &overdue.into());
                return None;
            }
        };
        match shaken {
            Ok(stream) => {
                let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                caller.identity = shown.and_then(|shown| Identity::of(shown)).map(Arc::new);
                caller.is_known();
                Some(Socket::new(Either::Right(Box::new(stream)), self, caller, stranger))
            }
            Err((error, stream)) => {
                let why = tls::explain(&error).unwrap_or_else(|| error.to_string());
                self.refuse(&caller, &Refused::Handshake(why));
                tokio::select! {
                    biased;
                    _ = hear_out(stream) => None,
                    _ = stranger.overdue() => None,
                }
            }
        }
    }
}

/// Reads what a refused stranger still says, until the stranger hangs up. A socket that is closed with unread bytes is reset; the
/// stranger's next write would then fail before the stranger has read the reason.
async fn hear_out(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<u64> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(STRANGER_BYTES_MAX as u64), &mut tokio::io::sink()).await
}

/// Hands a newcomer its charter. False: the stranger is no newcomer, and nothing of what it has said is gone.
async fn serve_newcomer(
    stream: &mut BufReader<impl AsyncRead + AsyncWrite + Unpin>,
    caller: &Caller,
    invitations: &Invitations,
) -> Result<bool, Refused> {
    if !matches!(stream.fill_buf().await, Ok([REDEEM, ..])) {
        return Ok(false);
    }
    let node = invitations.hand_out(stream).await.ok().flatten().ok_or(Refused::Uninvited)?;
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

/// Sockets from `listener`; newcomers are served from `invitations`. Ends when the stream is dropped.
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
            let stranger = gate.strangers.admit(address.map(|address| address.ip()));
            let caller = address.map(Caller::at).unwrap_or_default();
            let (gate, sockets, invitations) = (Arc::clone(&gate), sockets.clone(), invitations.clone());
            tokio::spawn(async move {
                // One byte can be looked at; all longer reads go past the buffer.
                let stream = BufReader::with_capacity(1, stream);
                if let Some(socket) = gate.receive(stream, caller, stranger, invitations.as_deref()).await {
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
    caller: Caller,
    place: Place,
}

enum Place {
    /// One of those that may be open.
    Known {
        _slot: OwnedSemaphorePermit,
    },
    OnProbation(Box<Probation>),
}

/// A stranger's connection, and what he has said so far.
struct Probation {
    gate: Arc<Gate>,
    stranger: Stranger,
    bytes: usize,
}

impl Probation {
    /// After a read of `new` bytes: his place, if there is a proof now.
    fn look(
        &mut self,
        new: &[u8],
        caller: &Caller,
        cx: &mut Context<'_>,
    ) -> Result<Option<OwnedSemaphorePermit>, Refused> {
        if self.bytes == 0 && new.first() == Some(&TLS_HANDSHAKE) {
            return Err(Refused::SpeaksTls);
        }
        self.bytes += new.len();
        let is_known = self.gate.port == Port::Clients || caller.known.load(Ordering::Relaxed);
        if self.bytes >= GREETING_BYTES && is_known {
            return Arc::clone(&self.gate.slots).try_acquire_owned().map(Some).map_err(|_| Refused::Full);
        }
        if self.bytes > STRANGER_BYTES_MAX {
            return Err(Refused::Talkative);
        }
        match self.stranger.poll_overdue(cx) {
            Poll::Ready(overdue) => Err(overdue.into()),
            Poll::Pending => Ok(None),
        }
    }
}

impl<S> Socket<S> {
    fn new(
        stream: Either<S, Box<TlsStream<S>>>,
        gate: Arc<Gate>,
        caller: Caller,
        stranger: Stranger,
    ) -> Socket<S> {
        let place = Place::OnProbation(Box::new(Probation { gate, stranger, bytes: 0 }));
        Socket { stream: Cork::new(stream), caller, place }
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
        let this = &mut *self;
        let before = buf.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(cx, buf);
        let Place::OnProbation(probation) = &mut this.place else { return read };
        match probation.look(&buf.filled()[before..], &this.caller, cx) {
            Ok(None) => {}
            Ok(Some(slot)) => this.place = Place::Known { _slot: slot },
            Err(why) => return Poll::Ready(Err(probation.gate.refuse(&this.caller, &why))),
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[path = "accept_test.rs"]
mod accept_test;
