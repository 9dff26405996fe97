//! Routes, from which requests are dispatched and the OpenAPI document is built.

mod admin;
mod conflicts;
mod keys;

use super::admin::Action as Admin;
use super::body::Limit;
use super::conflicts::Action as Conflict;
use super::documents::WITH_BASE;
use super::failure;
use super::keys::Action as Key;
use super::params::{Args, Param};
use super::watch::Scope;
use crate::services::sizes::CALL_BYTES_MAX;
use hyper::Method;
use hyper::header::ALLOW;
use tonic::Status;

/// The prefix of all paths of the API.
pub(super) const PREFIX: &str = "/v1/";
/// Maximum size of a JSON body. It fits the largest plugin configuration in hexadecimal.
const JSON_BYTES_MAX: usize = 256 << 10;

pub(super) struct Route {
    /// A `GET` route also answers `HEAD`.
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// The OpenAPI operation id.
    pub(super) id: &'static str,
    pub(super) summary: &'static str,
    /// The gRPC method whose rights the route needs, and under whose name it is audited. `None` if it is public.
    pub(super) rpc: Option<&'static str>,
    pub(super) action: Action,
    /// Those of the path are in its order.
    pub(super) params: &'static [&'static Param],
    pub(super) body: Body,
    pub(super) reply: Reply,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Key(Key),
    Watch(Scope),
    Changes,
    Conflict(Conflict),
    Admin(Admin),
    Describe,
}

/// The body of a request.
#[derive(Clone, Copy)]
pub(super) enum Body {
    None,
    /// Raw bytes, with their name and size limit.
    Raw(&'static str, usize),
    /// A JSON object with the fields of this request message, and its size limit.
    Json(&'static str, usize),
}

/// The body of a successful response.
#[derive(Clone, Copy)]
pub(super) enum Reply {
    /// A key's raw value, or its siblings.
    Value,
    /// The raw result of a query.
    Result,
    /// A `WriteReply`.
    Written,
    /// This message.
    Json(&'static str),
    /// This message, with status 201.
    Created(&'static str),
    /// Server-sent events.
    Events,
    /// A file with this content type.
    File(&'static str),
    /// The OpenAPI document.
    Document,
}

impl Body {
    pub(super) fn limit(self, args: &Args) -> Limit {
        match self {
            Body::Raw(..) if args.flag(WITH_BASE) => Some(("body", CALL_BYTES_MAX)),
            Body::None => None,
            Body::Raw(what, bytes_max) => Some((what, bytes_max)),
            Body::Json(_, bytes_max) => Some(("body", bytes_max)),
        }
    }
}

impl Route {
    pub(super) fn is_read(&self) -> bool {
        self.method == "GET"
            || matches!(self.action, Action::Key(Key::Query) | Action::Conflict(Conflict::DryRun))
    }

    fn matches(&self, path: &str) -> bool {
        let mut given = path.split('/');
        let fits = |expected: &str| {
            given
                .next()
                .is_some_and(|given| given == expected || (expected.starts_with('{') && !given.is_empty()))
        };
        self.path.split('/').all(fits) && given.next().is_none()
    }
}

pub(super) fn all() -> impl Iterator<Item = &'static Route> {
    [keys::ROUTES, conflicts::ROUTES, admin::ROUTES].into_iter().flatten()
}

pub(super) fn find(method: &Method, path: &str) -> Result<&'static Route, Status> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    if let Some(route) = all().find(|route| route.method == method && route.matches(path)) {
        return Ok(route);
    }
    let others = all().filter(|route| route.matches(path));
    let allowed: Vec<_> =
        others.map(|route| if route.method == "GET" { "GET, HEAD" } else { route.method }).collect();
    if allowed.is_empty() {
        let message = if path.starts_with(PREFIX) {
            "no such path; /v1/openapi.json lists them all. In a key, write a slash as %2F, and make sure \
             that no proxy decodes it"
        } else {
            "this is the client port of Merganser, which serves gRPC, the web console at /console/, and the \
             HTTP API that /v1/openapi.json describes. /metrics, /livez and /readyz are on the admin port \
             (`listen.admin`)"
        };
        return Err(failure::refusal(failure::UNKNOWN_PATH, message));
    }
    let allowed = allowed.join(", ");
    let mut status = failure::refusal(failure::UNKNOWN_METHOD, format!("this path takes {allowed}"));
    status.metadata_mut().as_mut().insert(ALLOW, allowed.parse().expect("methods are a valid header"));
    Err(status)
}
