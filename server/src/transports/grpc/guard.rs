//! The middleware that checks every gRPC call against the table of required rights.
//!
//! It attaches a [`Requester`](crate::cluster::access::Requester) to the call, or refuses the call before reading its message.
//! Per-keyspace rights are checked by the services, because keyspace names are inside the messages.

use crate::cluster::access::Access;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio_util::either::Either;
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
        let method = request.uri().path();
        match self.access.admit(method, request.version(), request.headers(), request.extensions().get()) {
            Ok(requester) => {
                request.extensions_mut().insert(requester);
                Either::Left(self.service.call(request))
            }
            Err(status) => Either::Right(ready(Ok(status.into_http()))),
        }
    }
}
