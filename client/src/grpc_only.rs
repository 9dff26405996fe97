//! Recognizes a server that is not a node. tonic would turn its HTTP status into a gRPC code that a node could also
//! have sent.

use futures::{FutureExt as _, future::Map};
use std::task::{Context, Poll};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{Request, Response, StatusCode, header::CONTENT_TYPE},
    },
    transport::{self, channel::ResponseFuture},
};

pub(crate) const NOT_A_NODE: &str =
    "the server at that address is not a Merganser node, or runs a different version";

type Check = fn(Result<Response<Body>, transport::Error>) -> Result<Response<Body>, Status>;

/// A channel on which every response that is not gRPC is an error.
#[derive(Clone, Debug)]
pub(crate) struct GrpcOnly(pub(crate) transport::Channel);

impl Service<Request<Body>> for GrpcOnly {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Map<ResponseFuture, Check>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.0.poll_ready(context).map_err(|error| Status::from_error(error.into()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.0.call(request).map(check as Check)
    }
}

fn check(response: Result<Response<Body>, transport::Error>) -> Result<Response<Body>, Status> {
    let response = response.map_err(|error| Status::from_error(error.into()))?;
    let content_type = response.headers().get(CONTENT_TYPE);
    let is_grpc = content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
    if (is_grpc && response.status() == StatusCode::OK) || response.headers().contains_key("grpc-status") {
        return Ok(response);
    }
    // It may be a proxy that lost its backend, so only an unknown path proves that the request had no effect.
    match response.status() {
        StatusCode::NOT_FOUND => Err(Status::unimplemented(NOT_A_NODE)),
        status => Err(Status::unavailable(format!("{NOT_A_NODE} (HTTP status {status})"))),
    }
}
