//! The admin listener: HTTP/1.1 for machines that watch this node.
//!
//! ```text
//!   GET /metrics   all figures, for Prometheus
//!   GET /livez     200 while the node's driver answers
//!   GET /readyz    200 while the node takes requests of clients and is past its start (see `readiness`), else 503 and why not
//! ```
//!
//! In: a bound listener, of this machine alone unless the configuration says otherwise. Out: text. Who asks from this machine proves
//! nothing; from elsewhere figures need the right `metrics`, once the cluster has principals. Absent: anything that changes the node,
//! values, keys, secrets; TLS.

use crate::accept::Caller;
use crate::access::Access;
use crate::config::Config;
use crate::driver::Door;
use crate::error::Error;
use crate::grpc::Directory;
use crate::metrics::exposition::{self, CONTENT_TYPE};
use crate::metrics::{Metrics, machine::Machine};
use crate::readiness::Readiness;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE as CONTENT_TYPE_HEADER, WWW_AUTHENTICATE};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use merganser_core::catalog::Right;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The default port lies this far above that of clients.
const PORT_OFFSET: u16 = 200;
/// Further connections wait to be accepted.
const CONNECTIONS_MAX: usize = 64;
/// A connection that asks nothing for so long is closed; Prometheus asks more often, as a rule.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// Pause after an accept that failed for want of something, such as file descriptors.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// A driver that does not answer for so long is not alive.
const PATIENCE: Duration = Duration::from_secs(10);

/// What the answers come from.
pub(crate) struct Admin {
    pub(crate) door: Door,
    pub(crate) directory: Arc<Directory>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) access: Arc<Access>,
    /// Whether the node has joined, and no other process of its name is heard.
    pub(crate) serving: watch::Receiver<bool>,
    pub(crate) readiness: Arc<Readiness>,
    /// Whether an operator has sent clients elsewhere.
    pub(crate) drained: watch::Receiver<bool>,
    /// True from the beginning of a stop.
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) storage: PathBuf,
}

/// Binds where the configuration says. Where it says nothing: beside the port for clients, or, as nobody has asked for that
/// one, at any that is free.
pub(crate) fn listen(config: &Config, clients: SocketAddr) -> Result<TcpListener, Error> {
    let bind = |address| {
        let bound = TcpListener::bind(address).and_then(|listener| {
            listener.set_nonblocking(true)?;
            Ok(listener)
        });
        bound.map_err(|source| Error::Listen {
            what: "whoever watches this node",
            key: "admin",
            address,
            source,
        })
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
pub(crate) async fn serve(listener: tokio::net::TcpListener, admin: Admin) {
    let (admin, slots) = (Arc::new(admin), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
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
        let admin = Arc::clone(&admin);
        tokio::spawn(async move {
            let answer = service_fn(|request| {
                let admin = Arc::clone(&admin);
                let stranger = (!is_local).then(|| Caller::at(from));
                async move { Ok::<_, Infallible>(admin.answer(&request, stranger.as_ref()).await) }
            });
            let mut http = hyper::server::conn::http1::Builder::new();
            http.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
            if let Err(error) = http.serve_connection(TokioIo::new(stream), answer).await {
                tracing::debug!(%error, "an admin connection ended");
            }
            drop(slot);
        });
    }
}

impl Admin {
    /// `stranger`: somebody who may be on another machine.
    async fn answer(&self, request: &Request<Incoming>, stranger: Option<&Caller>) -> Response<Full<Bytes>> {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered here\n");
            response.headers_mut().insert(ALLOW, "GET, HEAD".parse().expect("is a header"));
            return response;
        }
        match request.uri().path() {
            "/metrics" => {
                let refusal = stranger.and_then(|stranger| {
                    let asker = self.access.asker("GET /metrics", request.headers(), Some(stranger));
                    asker.may(Right::Metrics, "").err()
                });
                let Some(missing) = refusal else { return self.figures().await };
                let mut response = text(StatusCode::UNAUTHORIZED, format!("{missing}\n"));
                response.headers_mut().insert(WWW_AUTHENTICATE, "Bearer".parse().expect("is a header"));
                response
            }
            "/livez" => match tokio::time::timeout(PATIENCE, self.door.now()).await {
                Ok(Some(_)) => text(StatusCode::OK, "live\n"),
                _ => text(StatusCode::SERVICE_UNAVAILABLE, "the driver does not answer\n"),
            },
            "/readyz" => match self.unready() {
                None => text(StatusCode::OK, "ready\n"),
                Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
            },
            _ => text(StatusCode::NOT_FOUND, "there are /metrics, /livez and /readyz\n"),
        }
    }

    /// Why it takes no requests, if so.
    fn unready(&self) -> Option<String> {
        if *self.stopping.borrow() {
            Some("stopping".into())
        } else if *self.drained.borrow() {
            Some("drained: it may be stopped, or take requests again after `cluster drain --undo`".into())
        } else if !*self.serving.borrow() {
            Some("not joined: the log says what it waits for".into())
        } else {
            self.readiness.waits_for()
        }
    }

    async fn figures(&self) -> Response<Full<Bytes>> {
        let Some(snapshot) = self.door.look().await else {
            return text(StatusCode::SERVICE_UNAVAILABLE, "the node has stopped\n");
        };
        let (directory, metrics) = (Arc::clone(&self.directory), Arc::clone(&self.metrics));
        let (storage, ready) = (self.storage.clone(), self.unready().is_none());
        // Not on the node's own thread, which requests wait for.
        let rendered = tokio::task::spawn_blocking(move || {
            exposition::render(&snapshot, &metrics, &directory, &Machine::look(&storage), ready)
        });
        match rendered.await {
            Ok(Ok(figures)) => {
                let mut response = text(StatusCode::OK, figures);
                let header = CONTENT_TYPE.parse().expect("is a header");
                response.headers_mut().insert(CONTENT_TYPE_HEADER, header);
                response
            }
            _ => text(StatusCode::INTERNAL_SERVER_ERROR, "the figures could not be written down\n"),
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
