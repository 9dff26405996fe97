//! The options of an operation on a replicated type, and the answer to its query.

use super::{Presence, VALUE_BYTES_MAX};
use crate::base::id::{Dot, Millis};
use bytes::Bytes;

/// The largest answer that an operation returns, in bytes.
pub const ANSWER_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// The most dots in [`ApplyOptions::observed`].
pub const OBSERVED_MAX: usize = 16;

/// The options of an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyOptions {
    /// The time to live of a value that the operation creates. 0 means no expiry, and `None` uses the keyspace's
    /// default.
    pub ttl_ms: Option<u64>,
    /// Whether an existing value, too, lives for at least that time from now.
    pub extend_ttl: bool,
    /// A query of the state that the operation produces. If it fails, the operation has no effect.
    pub query: Option<Bytes>,
    /// Whether the operation fails unless it has read R primaries.
    pub require_read_quorum: bool,
    /// The client's earlier operations on the key. Each dot stands for its actor's writes up to that one. They are
    /// not signed, so they must never become part of a claim or a context.
    pub observed: Vec<Dot>,
    /// Whether the operation's context is a condition, as in [`Basis::UnlessRemoved`](super::Basis::UnlessRemoved).
    pub unless_removed: bool,
}

/// The answer to the query of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryAnswer {
    /// `Deleted` only for a retry, if the value has been deleted or has expired since the first attempt.
    pub presence: Presence,
    /// The result, in a format that the plugin defines.
    pub result: Bytes,
    /// When the queried state expires, if it does.
    pub expires_at: Option<Millis>,
}
