//! Tests of retries, failover, streams and typed errors over real connections. Each node is an in-process
//! gRPC server that records every request and answers from a script.

mod calls;
mod elsewhere;
mod fake;
