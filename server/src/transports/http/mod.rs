//! The HTTP/JSON API on the client port (`docs/reference/http.md`).
//!
//! ```text
//!   connection ─┬─ HTTP/1.1 ─────────────────────────▶ browser ─▶ routes ─▶ access ─▶ params, body
//!               └─ HTTP/2 ─▶ tonic ─▶ split ── other ──┘                                   │
//!                                       └── gRPC ─────▶ the services ◀──── keys, admin ◀───┘
//! ```
//!
//! Each route calls one method of a service, so rights, deadlines, limits, metrics and the audit log are
//! those of that method. Every failure is a [`Status`], which `failure` turns into `application/problem+json`.
//! JSON bodies and the OpenAPI document are derived from the `.proto` files. `console` serves the web console.

mod admin;
mod body;
mod browser;
mod changes;
mod conditions;
mod conflicts;
mod connection;
mod console;
mod cors;
mod documents;
mod failure;
mod first_poll;
mod ids;
mod json;
mod keys;
mod openapi;
mod params;
mod routes;
mod split;
mod watch;

pub(crate) use connection::serve;
pub use console::console_file;
pub(crate) use split::SplitLayer;

use crate::base::config::Config;
use crate::cluster::access::Access;
use crate::services::all::Services;
use crate::services::monitoring::Monitoring;
use crate::services::shared::Shared;
use body::Buffers;
use browser::Hosts;
use bytes::Bytes;
use cors::AllowedOrigins;
use hyper::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Version};
use ids::Ids;
use params::Args;
use routes::Action;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

/// The HTTP API of a node.
pub(crate) struct Api {
    services: Services,
    monitoring: Arc<Monitoring>,
    access: Arc<Access>,
    hosts: Hosts,
    origins: AllowedOrigins,
    buffers: Buffers,
    ids: Ids,
}

/// A request that was admitted and completely received.
struct Call {
    head: Parts,
    args: Args,
    body: Bytes,
}

/// Returns the service request that carries `message` with the headers and the requester of an HTTP request.
fn service_request<T>(head: Parts, message: T) -> tonic::Request<T> {
    tonic::Request::from_parts(MetadataMap::from_headers(head.headers), head.extensions, message)
}

fn response(content_type: &'static str, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    // Reserved at once, because every response gets several more headers.
    response.headers_mut().reserve(10);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

impl Api {
    /// `seed` seeds the ids of writes that arrive without one.
    pub(crate) fn new(
        config: &Config,
        shared: &Shared,
        services: Services,
        monitoring: Arc<Monitoring>,
        seed: [u8; 32],
    ) -> Arc<Api> {
        Arc::new(Api {
            services,
            monitoring,
            access: Arc::clone(&shared.access),
            hosts: Hosts::new(config, Arc::clone(&shared.directory)),
            origins: AllowedOrigins::new(config),
            buffers: Buffers::new((config.limits.in_flight_mb << 20) as usize, Arc::clone(&shared.metrics)),
            ids: Ids::new(seed),
        })
    }

    /// Answers a request, whose extensions hold its [`Caller`](crate::net::accept::Caller).
    async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let is_head = request.method() == Method::HEAD;
        let mut response = match console_file(request.method(), request.uri().path()) {
            Some(file) => file,
            None => self.answer_api(request).await,
        };
        if is_head
            && response.status() != StatusCode::NOT_MODIFIED
            && let Some(length) = http_body::Body::size_hint(&std::mem::take(response.body_mut())).exact()
        {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        response
    }

    async fn answer_api(&self, request: Request<Body>) -> Response<Body> {
        let (head, mut body) = request.into_parts();
        let is_http2 = head.version == Version::HTTP_2;
        let allowed_origin = self.origins.find(&head.headers).cloned();
        let mut response = match self.try_answer(head, &mut body).await {
            Ok(response) => response,
            Err(status) => {
                if is_http2 {
                    body::discard(body).await;
                }
                failure::response(&status).map(body::whole)
            }
        };
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        browser::confine(response.headers_mut());
        if let Some(origin) = allowed_origin {
            cors::share(response.headers_mut(), origin);
        }
        response
    }

    async fn try_answer(&self, mut head: Parts, body: &mut Body) -> Result<Response<Body>, Status> {
        self.hosts.check(&head)?;
        let is_allowed_origin = self.origins.find(&head.headers).is_some();
        if is_allowed_origin && let Some(response) = cors::preflight(&head) {
            return Ok(response);
        }
        let route = routes::find(&head.method, head.uri.path())?;
        if !is_allowed_origin {
            browser::check_origin(&head)?;
        }
        browser::check_destination(&head)?;
        if let Some(method) = route.rpc {
            let requester =
                match self.access.admit(method, head.version, &head.headers, head.extensions.get()) {
                    Err(status) if matches!(route.action, Action::Watch(_)) => {
                        return watch::refuse(&head, status);
                    }
                    admitted => admitted?,
                };
            head.extensions.insert(requester);
        }
        let args = Args::parse(route.path, route.params, &head)?;
        let (body, _reserved) = self.buffers.receive(&head.headers, body, route.body.limit(&args)).await?;
        let call = Call { head, args, body };
        let response = match route.action {
            Action::Key(action) => keys::run(action, &self.services.kv, &self.ids, call).await?,
            // Boxed, so that their sizes do not add to the cost of a get.
            Action::Admin(action) => Box::pin(admin::run(action, self, call)).await?,
            Action::Conflict(action) => Box::pin(conflicts::run(action, self, call)).await?,
            Action::Changes => Box::pin(changes::run(self, call)).await?,
            Action::Watch(scope) => return Box::pin(watch::run(scope, self, call)).await,
            Action::Describe => response(json::CONTENT_TYPE, openapi::document()),
        };
        // The reply to a write is small, and must not be refused once the write is done.
        if route.is_read() { self.buffers.send(response) } else { Ok(response.map(body::whole)) }
    }
}
