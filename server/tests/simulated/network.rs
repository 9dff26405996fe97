//! Adapts turmoil's sockets for the server and the client.

use hyper_util::rt::TokioIo;
use merganser_server::Network;
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::Uri;
use tonic::transport::server::{Connected, TcpConnectInfo};
use tower::Service;
use turmoil::net::{TcpListener, TcpStream};

/// Turmoil limits the number of segments but not their size. This keeps a connection's buffer at a realistic
/// few megabytes.
const SEGMENT_BYTES_MAX: usize = 4 << 10;

/// An address at which a connection is neither accepted nor refused.
pub(super) const SILENT: &str = "silent:7501";

/// The resolver's response for a name.
pub(super) struct Answer {
    pub(super) after: Duration,
    /// `None`: the lookup fails.
    pub(super) addresses: Option<Vec<String>>,
}

type Resolver = Box<dyn Fn(&str) -> Answer>;

thread_local! {
    /// A simulation runs on the thread of its test.
    static RESOLVER: RefCell<Option<Resolver>> = const { RefCell::new(None) };
}

/// Replaces the resolver of all nodes, which otherwise answers at once and correctly.
pub(super) fn resolve_with(resolver: impl Fn(&str) -> Answer + 'static) {
    RESOLVER.set(Some(Box::new(resolver)));
}

#[derive(Clone)]
pub(super) struct Simulated;

impl Network for Simulated {
    type Listener = TcpListener;
    type Socket = Socket;

    async fn accept(listener: &TcpListener) -> io::Result<Socket> {
        Ok(Socket(listener.accept().await?.0))
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<String>> {
        let Some(answer) = RESOLVER.with_borrow(|resolver| resolver.as_ref().map(|resolve| resolve(name)))
        else {
            return Ok(vec![name.to_owned()]);
        };
        tokio::time::sleep(answer.after).await;
        answer.addresses.ok_or_else(|| io::Error::other("temporary failure in name resolution"))
    }

    async fn connect(&self, address: &str) -> io::Result<Socket> {
        if address == SILENT {
            std::future::pending::<()>().await;
        }
        Ok(Socket(TcpStream::connect(address).await?))
    }
}

type Connecting = Pin<Box<dyn Future<Output = io::Result<TokioIo<TcpStream>>> + Send>>;

pub(super) fn connector()
-> impl Service<Uri, Response = TokioIo<TcpStream>, Error = io::Error, Future = Connecting> + Send + 'static {
    tower::service_fn(|uri: Uri| {
        Box::pin(async move {
            let address = uri.authority().ok_or(io::ErrorKind::InvalidInput)?;
            Ok(TokioIo::new(TcpStream::connect(address.as_str()).await?))
        }) as Connecting
    })
}

pub(crate) struct Socket(TcpStream);

impl Connected for Socket {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        TcpConnectInfo { local_addr: self.0.local_addr().ok(), remote_addr: self.0.peer_addr().ok() }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, &buf[..buf.len().min(SEGMENT_BYTES_MAX)])
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
