//! Names of the gRPC headers and trailers that are part of the public API.

/// Request header, with any value: the client fails over by itself, so a drained node rejects the request
/// instead of forwarding it.
pub const FAILOVER: &str = "merganser-failover";
/// Request header: the largest reply to a batch that the client can receive, in bytes.
pub const MAX_REPLY_BYTES: &str = "merganser-max-reply-bytes";
/// Response header: the call succeeded, but the client should change something.
pub const WARNING: &str = "merganser-warning";
/// Trailer: the field name of the `Problem`'s detail, such as `not_enough_replicas`.
pub const PROBLEM: &str = "merganser-problem";
/// Trailer: `none` or `unknown`, as in `Problem.effect`.
pub const EFFECT: &str = "merganser-effect";
/// Trailer: `no`, `same_node` or `other_node`, as in `Problem.retry`.
pub const RETRY: &str = "merganser-retry";
/// Trailer: how many milliseconds to wait before a retry.
pub const RETRY_AFTER_MS: &str = "merganser-retry-after-ms";
