//! The admin listener: HTTP/1.1 endpoints for monitoring.
//!
//! ```text
//!   GET /metrics   all metrics, in Prometheus format
//!   GET /livez     200 while the event loop responds
//!   GET /readyz    200 while the node is ready for clients (see `readiness`), otherwise 503 and the reason
//!                  With `?peers=N`, it must also be linked with N other members of its datacenter.
//! ```
//!
//! The listener binds to loopback by default, where it needs no authentication. On any other address,
//! `/metrics` requires the `metrics` right, unless the client port is open to everyone too. The endpoints are read-only,
//! expose no keys, values or secrets, and do not use TLS.

use crate::base::config::Config;
use crate::base::error::Error;
use crate::net::accept::Caller;
use crate::services::monitoring::Monitoring;
use crate::services::monitoring::exposition::CONTENT_TYPE;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE as CONTENT_TYPE_HEADER, WWW_AUTHENTICATE};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use merganser_core::model::catalog::Right;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The default admin port is the client port plus this offset.
const PORT_OFFSET: u16 = 200;
/// Maximum number of open connections. Further connections wait to be accepted.
const CONNECTIONS_MAX: usize = 64;
/// Idle connections are closed after this long. Prometheus usually scrapes more often.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// Delay after a failed accept, for example when file descriptors have run out.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// `/livez` fails if the event loop does not respond within this time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Binds the configured admin address. If there is none, binds loopback at the client port plus
/// [`PORT_OFFSET`], or at any free port if that is taken.
pub(crate) fn listen(config: &Config, clients: SocketAddr) -> Result<TcpListener, Error> {
    let bind = |address| {
        let bound = TcpListener::bind(address).and_then(|listener| {
            listener.set_nonblocking(true)?;
            Ok(listener)
        });
        bound.map_err(|source| Error::Listen { what: "monitoring", key: "admin", address, source })
    };
    if let Some(address) = config.admin_address()? {
        return bind(address);
    }
    let own = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let Some(port) = clients.port().checked_add(PORT_OFFSET) else { return bind(own(0)) };
    bind(own(port)).or_else(|error| {
        tracing::warn!(%error, "admin_port_taken");
        bind(own(0))
    })
}

/// Serves until the runtime ends.
pub(crate) async fn serve(listener: tokio::net::TcpListener, monitoring: Arc<Monitoring>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let is_local = listener.local_addr().is_ok_and(|address| address.ip().is_loopback());
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "accept failed");
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            }
        };
        let monitoring = Arc::clone(&monitoring);
        let caller = if monitoring.directory.tls.is_some() { Caller::anonymous } else { Caller::at };
        tokio::spawn(async move {
            let answer = service_fn(|request| {
                let monitoring = Arc::clone(&monitoring);
                let unauthenticated = (!is_local).then(|| caller(from));
                async move { Ok::<_, Infallible>(monitoring.answer(&request, unauthenticated.as_ref()).await) }
            });
            let mut http = hyper::server::conn::http1::Builder::new();
            http.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
            if let Err(error) = http.serve_connection(TokioIo::new(stream), answer).await {
                tracing::debug!(%error, "admin connection failed");
            }
            drop(slot);
        });
    }
}

impl Monitoring {
    /// Answers one request. `remote` is set if the caller may be on another machine.
    async fn answer(&self, request: &Request<Incoming>, remote: Option<&Caller>) -> Response<Full<Bytes>> {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are supported\n");
            response.headers_mut().insert(ALLOW, "GET, HEAD".parse().expect("is a header"));
            return response;
        }
        match request.uri().path() {
            "/metrics" => {
                let refusal = remote.and_then(|remote| {
                    let requester = self.access.requester("GET /metrics", request.headers(), Some(remote));
                    requester.may(Right::Metrics, "").err()
                });
                let Some(missing) = refusal else { return self.metrics().await };
                let mut response = text(StatusCode::UNAUTHORIZED, format!("{missing}\n"));
                response.headers_mut().insert(WWW_AUTHENTICATE, "Bearer".parse().expect("is a header"));
                response
            }
            "/livez" => match tokio::time::timeout(TIMEOUT, self.driver.now()).await {
                Ok(Some(_)) => text(StatusCode::OK, "live\n"),
                _ => text(StatusCode::SERVICE_UNAVAILABLE, "the event loop is not responding\n"),
            },
            "/readyz" => self.readyz(request.uri().query().unwrap_or_default()),
            _ => text(StatusCode::NOT_FOUND, "not found; try /metrics, /livez or /readyz\n"),
        }
    }

    fn readyz(&self, query: &str) -> Response<Full<Bytes>> {
        let peers = query.split('&').find_map(|pair| pair.strip_prefix("peers="));
        let Ok(peers) = peers.map(str::parse::<usize>).transpose() else {
            return text(StatusCode::BAD_REQUEST, "`peers` must be a number, as in /readyz?peers=1\n");
        };
        match self.unready().or_else(|| self.readiness.lacks_peers(peers?)) {
            None => text(StatusCode::OK, "ready\n"),
            Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
        }
    }

    async fn metrics(&self) -> Response<Full<Bytes>> {
        match self.render_metrics().await {
            Ok(body) => {
                let mut response = text(StatusCode::OK, body);
                let header = CONTENT_TYPE.parse().expect("is a header");
                response.headers_mut().insert(CONTENT_TYPE_HEADER, header);
                response
            }
            Err(status) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", status.message())),
        }
    }
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE_HEADER, "text/plain; charset=utf-8".parse().expect("is a header"));
    response
}
