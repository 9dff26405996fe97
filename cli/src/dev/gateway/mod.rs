//! Serves the web console on a loopback port without TLS, so that a browser needs no certificates.
//!
//! ```text
//!   /console/…          the console's files             public
//!   POST /dev/session   a ticket ─▶ the session key     public
//!   GET  /dev/cluster   the nodes and the partition     needs the key
//!   POST /dev/command   a line, such as `cut a`         needs the key
//!   /v1/…               forwarded to a node as the first operator; needs the key
//! ```
//!
//! The port is random, so that no earlier server can have left a script at the page's origin.

mod sessions;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, COOKIE, HOST, HeaderValue, ORIGIN};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use merganser_client::Tls;
use serde::Serialize;
use serde_json::{Value, json};
use sessions::Sessions;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt as _;

/// The header with the session key, or with a ticket.
const KEY: &str = "merganser-dev-key";
/// The header that names the node to forward to.
const NODE: &str = "merganser-dev-node";
const CONNECTIONS_MAX: usize = 128;
const LINE_BYTES_MAX: usize = 256;

/// A command from a browser, and where to send what it did or why it failed.
pub(super) type WebCommand = (String, oneshot::Sender<Result<String, String>>);
type Refusal = (StatusCode, &'static str, String);

pub(super) struct Gateway {
    address: SocketAddr,
    tls: Option<Tls>,
    commands: mpsc::Sender<WebCommand>,
    state: Mutex<State>,
}

struct State {
    sessions: Sessions,
    nodes: Vec<(Target, Option<Channel>)>,
    partition: Option<String>,
}

/// A node to which requests can be forwarded.
#[derive(Serialize)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) datacenter: String,
    pub(super) client: SocketAddr,
    pub(super) condition: &'static str,
    /// If set, any program may listen on the node's port.
    #[serde(skip)]
    pub(super) is_stopped: bool,
    /// Where the node would have written the first operator's access token.
    #[serde(skip)]
    pub(super) token_file: PathBuf,
}

impl Gateway {
    /// Serves until the runtime ends. `tls` has the client certificate.
    pub(super) async fn open(
        tls: Option<Tls>,
    ) -> std::io::Result<(Arc<Gateway>, mpsc::Receiver<WebCommand>)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (commands, received) = mpsc::channel(1);
        let state = Mutex::new(State { sessions: Sessions::new(), nodes: Vec::new(), partition: None });
        let gateway = Arc::new(Gateway { address: listener.local_addr()?, tls, commands, state });
        tokio::spawn(Arc::clone(&gateway).serve(listener));
        Ok((gateway, received))
    }

    /// Returns an address that admits one browser.
    pub(super) fn new_address(&self) -> String {
        format!("http://{}/#ticket={}", self.address, self.state().sessions.issue())
    }

    pub(super) fn publish(&self, nodes: impl Iterator<Item = Target>, partition: Option<String>) {
        let mut state = self.state();
        state.nodes = nodes.map(|node| (node, None)).collect();
        state.partition = partition;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            // If this fails, it only costs latency.
            let _ = stream.set_nodelay(true);
            let gateway = Arc::clone(&self);
            tokio::spawn(async move {
                let answer = hyper::service::service_fn(|request| async {
                    let refused = |(status, problem, detail): Refusal| {
                        reply(status, &json!({ "problem": problem, "detail": detail }))
                    };
                    Ok::<_, Infallible>(gateway.answer(request).await.unwrap_or_else(refused))
                });
                let mut http = hyper::server::conn::http1::Builder::new();
                // With a timer, an idle connection closes after 30 s. A failure concerns only its browser.
                let _ = http.timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), answer).await;
                drop(slot);
            });
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Response<Body>, Refusal> {
        let (method, path) = (request.method(), request.uri().path());
        if path == "/console/mode.json" {
            return Ok(reply(StatusCode::OK, &json!({ "dev": true })));
        }
        if let Some(file) = merganser_server::console_file(method, path) {
            return Ok(file);
        }
        let key = request.headers().get(KEY).map_or(&[][..], HeaderValue::as_bytes);
        let denied = || {
            let detail =
                "this address is incomplete or was already used; `merganser dev console` prints a new one";
            (StatusCode::FORBIDDEN, "dev_session", detail.to_owned())
        };
        let body = match (method.as_str(), path) {
            ("POST", "/dev/session") => {
                json!({ "key": self.state().sessions.redeem(key).ok_or_else(denied)? })
            }
            _ if !self.state().sessions.admits(key) => return Err(denied()),
            ("GET", "/dev/cluster") => {
                let state = self.state();
                let nodes: Vec<_> = state.nodes.iter().map(|(node, _)| node).collect();
                json!({ "nodes": nodes, "partition": state.partition })
            }
            ("POST", "/dev/command") => {
                let done = self.command(request.into_body()).await;
                json!({ "done": done.map_err(|why| (StatusCode::CONFLICT, "dev_command", why))? })
            }
            _ => {
                let failed = |error| (StatusCode::BAD_GATEWAY, "unavailable", format!("{error}"));
                return self.forward(request).await.map_err(failed);
            }
        };
        Ok(reply(StatusCode::OK, &body))
    }

    async fn command(&self, body: Incoming) -> Result<String, String> {
        let line = Limited::new(body, LINE_BYTES_MAX).collect().await.map_err(|error| error.to_string())?;
        let (send, outcome) = oneshot::channel();
        let command = (String::from_utf8_lossy(&line.to_bytes()).into_owned(), send);
        self.commands.try_send(command).map_err(|_| "another command is still running")?;
        outcome.await.map_err(|_| "the cluster is stopping")?
    }

    async fn forward(&self, mut request: Request<Incoming>) -> anyhow::Result<Response<Body>> {
        let headers = request.headers_mut();
        let name = headers.remove(NODE);
        let name = name.as_ref().and_then(|name| name.to_str().ok()).unwrap_or_default();
        // The key has shown that the request comes from the console, whose origin the node does not know.
        for header in [KEY, HOST.as_str(), ORIGIN.as_str(), COOKIE.as_str()] {
            headers.remove(header);
        }
        if self.tls.is_none()
            && !headers.contains_key(AUTHORIZATION)
            && let Some(authorization) = self.operator_authorization()
        {
            headers.insert(AUTHORIZATION, authorization);
        }
        let response = self.channel(name)?.oneshot(request.map(Body::new)).await;
        let mut response = response.map_err(|_| anyhow::anyhow!("node {name} is not responding"))?;
        *response.version_mut() = hyper::Version::HTTP_11;
        Ok(response)
    }

    /// Returns the header that stands in for the client certificate in a plaintext cluster that has users.
    fn operator_authorization(&self) -> Option<HeaderValue> {
        let state = self.state();
        let token =
            state.nodes.iter().find_map(|(node, _)| std::fs::read_to_string(&node.token_file).ok())?;
        HeaderValue::from_str(&format!("Bearer {}", token.trim())).ok()
    }

    fn channel(&self, name: &str) -> anyhow::Result<Channel> {
        let mut state = self.state();
        let Some((node, channel)) = state.nodes.iter_mut().find(|(node, _)| node.name == name) else {
            anyhow::bail!("there is no node `{name}`");
        };
        anyhow::ensure!(!node.is_stopped, "node {name} is not responding");
        if let Some(channel) = channel {
            return Ok(channel.clone());
        }
        let endpoint = match &self.tls {
            Some(tls) => tls.apply(Endpoint::from_shared(format!("https://{}", node.client))?)?,
            None => Endpoint::from_shared(format!("http://{}", node.client))?,
        };
        Ok(channel.insert(endpoint.connect_lazy()).clone())
    }
}

fn reply(status: StatusCode, body: &Value) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body.to_string()))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
