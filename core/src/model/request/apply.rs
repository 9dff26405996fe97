//! The options of an operation on a replicated type, and the answer to its query.

use super::{Presence, Problem, VALUE_BYTES_MAX};
use crate::base::id::{Dot, Millis};
use crate::model::catalog::Protocol;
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

impl ApplyOptions {
    /// Drops or refuses the options that a cluster of this protocol cannot honor on every node.
    pub(crate) fn restrict_to(&mut self, protocol: Protocol) -> Result<(), Problem> {
        if protocol >= Protocol::V9 {
            return Ok(());
        }
        self.observed.clear();
        if self.require_read_quorum {
            let reason = "needs protocol 9; once all nodes are upgraded, run `merganser cluster finalize`";
            return Err(Problem::InvalidArgument { field: "require_read_quorum", reason: reason.into() });
        }
        Ok(())
    }

    /// Returns the oldest protocol in which the options can be forwarded.
    pub fn protocol(&self) -> Protocol {
        if self.require_read_quorum || !self.observed.is_empty() {
            Protocol::V9
        } else if self.ttl_ms.is_some() || self.extend_ttl || self.query.is_some() {
            Protocol::V8
        } else {
            Protocol::OLDEST
        }
    }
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
