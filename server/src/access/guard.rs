//! The guard in front of all services: nothing gets in that the table does not let in.
//!
//! In: calls. Out: the same with their [`Asker`](super::Asker), or a typed refusal before anything of the message is read. Absent: rights of
//! keyspaces, whose names stand in messages.

use super::table::{self, Needs};
use super::{Access, Asker};
use crate::accept::Caller;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio_util::either::Either;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tower::Layer;

/// Puts a guard in front of what is served.
#[derive(Clone)]
pub(crate) struct Guards(pub(crate) Arc<Access>);

impl<S> Layer<S> for Guards {
    type Service = Guard<S>;

    fn layer(&self, service: S) -> Guard<S> {
        Guard { access: Arc::clone(&self.0), service }
    }
}

/// See the head of this file.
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
        let judged = match table::row(request.uri().path()) {
            None => Err(Status::unimplemented("there is no such call here")),
            Some((call, needs)) => {
                let asker = self.access.asker(call, request.headers(), request.extensions().get::<Caller>());
                judge(&asker, needs).map(|()| asker)
            }
        };
        match judged {
            Ok(asker) => {
                request.extensions_mut().insert(asker);
                Either::Left(self.service.call(request))
            }
            Err(status) => Either::Right(ready(Ok(status.into_http()))),
        }
    }
}

fn judge(asker: &Asker, needs: Needs) -> Result<(), Status> {
    match needs {
        Needs::Nothing => Ok(()),
        Needs::Right(right) => {
            asker.must_be_somebody(Some(right))?;
            asker.must(right, "")
        }
        Needs::InKeyspace(rights) => asker.must_be_somebody(rights.first().copied()),
        Needs::Principal => asker.must_be_somebody(None),
    }
}
