//! The middleware that checks every gRPC call against the table of required rights.
//!
//! It attaches a [`Requester`](super::Requester) to the call, or refuses the call before reading its message.
//! Per-keyspace rights are checked by the services, because keyspace names are inside the messages.

use super::table::{self, Needs};
use super::{Access, Requester};
use crate::accept::Caller;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio_util::either::Either;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tower::Layer;

/// A layer that wraps each service in a [`Guard`].
#[derive(Clone)]
pub(crate) struct Guards(pub(crate) Arc<Access>);

impl<S> Layer<S> for Guards {
    type Service = Guard<S>;

    fn layer(&self, service: S) -> Guard<S> {
        Guard { access: Arc::clone(&self.0), service }
    }
}

/// Authenticates and authorizes calls before passing them to the inner service.
#[derive(Clone)]
pub(crate) struct Guard<S> {
    access: Arc<Access>,
    service: S,
}

impl<S> Service<http::Request<Body>> for Guard<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match self.access.admit(request.uri().path(), request.headers(), request.extensions().get()) {
            Ok(requester) => {
                request.extensions_mut().insert(requester);
                Either::Left(self.service.call(request))
            }
            Err(status) => Either::Right(ready(Ok(status.into_http()))),
        }
    }
}

impl Access {
    /// Returns the requester of a call to `method` (`/package.Service/Method`), or refuses the call.
    pub(crate) fn admit(
        self: &Arc<Access>,
        method: &str,
        headers: &http::HeaderMap,
        caller: Option<&Caller>,
    ) -> Result<Requester, Status> {
        let (call, needs) = table::row(method).ok_or_else(|| Status::unimplemented("unknown gRPC method"))?;
        let requester = self.requester(call, headers, caller);
        authorize(&requester, needs).map(|()| requester)
    }
}

fn authorize(requester: &Requester, needs: Needs) -> Result<(), Status> {
    match needs {
        Needs::Nothing => Ok(()),
        Needs::Right(right) => {
            requester.require_authentication(Some(right))?;
            requester.must(right, "")
        }
        Needs::InKeyspace(rights) => requester.require_authentication(rights.first().copied()),
        Needs::Principal => requester.require_authentication(None),
    }
}
