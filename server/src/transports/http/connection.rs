//! Sorts the connections of the client port by protocol, and serves those that speak HTTP/1.
//!
//! tonic serves HTTP/2, where keepalives detect a stalled client. HTTP/1 has none, so its connections have
//! deadlines instead.

use super::Api;
use super::body::{LINGER, LINGER_BYTES_MAX};
use crate::net::accept::{Caller, Socket};
use crate::observability::metrics::Metrics;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_stream::{Stream, StreamExt as _};
use tonic::body::Body;
use tonic::transport::server::Connected as _;

/// Maximum size of the request line and headers. HTTP/2 has the same limit.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// Maximum size of a connection's read buffer, and of its write buffer.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// The time within which the headers must arrive, from their first byte.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection stays open while its client neither sends a request nor reads a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// [`LINGER`] for a connection that the port has no room for, and for whose place others may be waiting.
const LINGER_WITHOUT_SLOT: Duration = Duration::from_millis(50);

/// Serves the HTTP/1 connections of `incoming`, and sends the others to `http2`. Once `stopping` is true, it
/// stops accepting, and returns when the requests in flight are answered.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    api: Arc<Api>,
    incoming: impl Stream<Item = io::Result<Socket<S>>>,
    http2: mpsc::Sender<io::Result<Socket<S>>>,
    metrics: Arc<Metrics>,
    stopping: watch::Receiver<bool>,
) {
    let serve_one = |mut socket: Socket<S>| {
        let (api, http2, metrics) = (Arc::clone(&api), http2.clone(), Arc::clone(&metrics));
        let stopping = stopping.clone();
        async move {
            let speaks_http2 = tokio::select! {
                biased;
                () = stopped(stopping.clone()) => return,
                speaks_http2 = socket.speaks_http2() => speaks_http2,
            };
            match speaks_http2 {
                // The receiver is closed only when the node stops.
                Ok(true) => drop(http2.send(Ok(socket)).await),
                Ok(false) => {
                    let caller = socket.connect_info();
                    let answer = |request| answer(Arc::clone(&api), caller.clone(), request);
                    let linger = || if caller.has_slot() { LINGER } else { LINGER_WITHOUT_SLOT };
                    serve_http1(socket, answer, linger, &metrics, stopping).await;
                }
                Err(error) => tracing::debug!(%error, "connection closed before its first request"),
            }
        }
    };
    let mut connections = JoinSet::new();
    let mut incoming = Box::pin(incoming);
    loop {
        tokio::select! {
            biased;
            () = stopped(stopping.clone()) => break,
            Some(_) = connections.join_next() => {}
            Some(Ok(socket)) = incoming.next() => drop(connections.spawn(serve_one(socket))),
        }
    }
    drop(incoming);
    while connections.join_next().await.is_some() {}
}

pub(super) async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the node has ended.
    let _ = stopping.wait_for(|stopping| *stopping).await;
}

async fn answer(
    api: Arc<Api>,
    caller: Caller,
    mut request: hyper::Request<Incoming>,
) -> hyper::Response<Body> {
    request.extensions_mut().insert(caller.clone());
    let mut response = api.answer(request.map(Body::new)).await;
    // This makes room for the connections that wait to be accepted.
    if !caller.has_slot() {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// What a connection is waiting for.
#[derive(Clone, Copy)]
enum Phase {
    /// For the client to read the response or send a request. It last made progress at this time.
    Idle(Instant),
    /// For the rest of the headers, which began at this time.
    Head(Instant),
    /// For the node. A request's body has its own deadline.
    Serving,
}

async fn serve_http1<F: Future<Output = hyper::Response<Body>>>(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    answer: impl Fn(hyper::Request<Incoming>) -> F,
    linger: impl FnOnce() -> Duration,
    metrics: &Metrics,
    stopping: watch::Receiver<bool>,
) {
    let phase = Arc::new(Mutex::new(Phase::Head(Instant::now())));
    let served = Arc::clone(&phase);
    let service = service_fn(move |request| {
        *served.lock() = Phase::Serving;
        let (response, served) = (answer(request), Arc::clone(&served));
        async move {
            let response = response.await;
            *served.lock() = Phase::Idle(Instant::now());
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = http1::Builder::new();
    builder.header_read_timeout(None).max_header_size(HEAD_BYTES_MAX).max_buf_size(BUFFER_BYTES_MAX);
    let socket = TokioIo::new(Watched { socket, phase: Arc::clone(&phase) });
    let mut connection = builder.serve_connection(socket, service);
    let (mut stop, mut is_stopping) = (pin!(stopped(stopping)), false);
    let mut timer = pin!(tokio::time::sleep(HEAD_TIMEOUT));
    let is_in_time = std::future::poll_fn(|cx| {
        if !is_stopping && stop.as_mut().poll(cx).is_ready() {
            is_stopping = true;
            Pin::new(&mut connection).graceful_shutdown();
        }
        if let Poll::Ready(ended) = Pin::new(&mut connection).poll(cx) {
            if let Err(error) = ended {
                tracing::debug!(%error, "HTTP connection failed");
            }
            return Poll::Ready(true);
        }
        let phase = *phase.lock();
        let deadline = match phase {
            Phase::Idle(since) => since + IDLE_TIMEOUT,
            Phase::Head(since) => since + HEAD_TIMEOUT,
            Phase::Serving => return Poll::Pending,
        };
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        ready!(timer.as_mut().poll(cx));
        metrics.requests_refused_slow.add(matches!(phase, Phase::Head(_)).into());
        Poll::Ready(false)
    })
    .await;
    if is_in_time && !is_stopping {
        let mut rest = connection.into_parts().io.into_inner().socket.take(LINGER_BYTES_MAX as u64);
        // Closing a socket with unread bytes resets it, and the client would not learn why it was refused.
        let _ = tokio::time::timeout(linger(), tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
    }
}

/// A socket that records its client's progress in a [`Phase`].
struct Watched<S> {
    socket: S,
    phase: Arc<Mutex<Phase>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_read(cx, buf))?;
        let mut phase = self.phase.lock();
        if let Phase::Idle(_) = *phase {
            *phase = Phase::Head(Instant::now());
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write_vectored(cx, bufs))?;
        let mut phase = self.phase.lock();
        if !matches!(*phase, Phase::Serving) {
            *phase = Phase::Idle(Instant::now());
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    const REQUEST: &str = "GET / HTTP/1.1\r\n\r\n";

    /// Sends each text after its delay in seconds, and reads nothing. The node takes `serving_s` for a response
    /// of `bytes`. Returns after how many seconds the connection was closed, and the count of slow requests.
    async fn closed_after(script: &[(u64, &str)], serving_s: u64, bytes: usize) -> (u64, u64) {
        let (mut client, socket) = tokio::io::duplex(1 << 10);
        let (metrics, began, running) = (Metrics::default(), Instant::now(), watch::Sender::new(false));
        let answer = |_| async move {
            tokio::time::sleep(Duration::from_secs(serving_s)).await;
            hyper::Response::new(Body::new("x".repeat(bytes)))
        };
        let send = async {
            for (delay_s, text) in script {
                tokio::time::sleep(Duration::from_secs(*delay_s)).await;
                client.write_all(text.as_bytes()).await.unwrap();
            }
            std::future::pending().await
        };
        tokio::select! {
            () = serve_http1(socket, answer, || LINGER, &metrics, running.subscribe()) => {}
            () = send => {}
        }
        (began.elapsed().as_secs(), metrics.requests_refused_slow.get())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_and_idle_clients_are_disconnected() {
        let trickle = [(0, "GET / HT"), (4, "T"), (4, "P"), (4, "/")];
        assert_eq!(closed_after(&trickle, 0, 1).await, (10, 1));
        assert_eq!(closed_after(&[(0, REQUEST), (70, "GET"), (9, " /")], 0, 1).await, (80, 1));
        assert_eq!(closed_after(&[(0, REQUEST), (70, REQUEST)], 0, 1).await, (145, 0));
        assert_eq!(closed_after(&[(0, REQUEST)], 100, 1).await, (175, 0), "the node's time is not counted");
        assert_eq!(closed_after(&[(0, REQUEST)], 0, 1 << 20).await, (75, 0), "the response is never read");
    }
}
