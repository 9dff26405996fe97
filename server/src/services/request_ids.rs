//! Request ids: those that clients choose, and those that the node assigns to writes without one.
//!
//! Two users may choose the same id, such as `order-17`, and core would take the second write for a retry. So
//! core gets an id whose prefix also depends on the user. The counter stays, to keep a client's ids consecutive.

use bytes::Bytes;
use merganser_core::base::id::RequestId;
use merganser_core::model::request::{Operation, Problem, Request};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::atomic::{AtomicU64, Ordering};

/// No client counts this far, and all but one in 65,536 random ids are above it.
const SEQUENCE_MAX: u64 = 1 << 48;

/// The part of an id before its counter.
const PREFIX_BYTES: usize = 8;

/// The warning for a client whose operations carry random ids.
pub(super) const RANDOM_ID_WARNING: &str = "the request id looks random; each such id adds 20 bytes to the key's state, and only the last 4,096 \
    or fewer are protected against retries; use an 8-byte client prefix and an 8-byte big-endian \
    counter";

/// The source of the ids that core gets.
#[cfg_attr(test, derive(Default))]
pub(crate) struct RequestIds {
    /// Assigned ids are in sequence from a random start.
    next: AtomicU64,
}

/// The ids of one user, or those that all callers without a user share.
pub(crate) struct UserIds<'a> {
    next: &'a AtomicU64,
    user: Option<String>,
}

impl RequestIds {
    pub(crate) fn new(seed: [u8; 32]) -> RequestIds {
        RequestIds { next: AtomicU64::new(StdRng::from_seed(seed).random()) }
    }

    pub(super) fn of_user(&self, user: Option<String>) -> UserIds<'_> {
        UserIds { next: &self.next, user }
    }
}

impl UserIds<'_> {
    /// Like [`UserIds::chosen`], but assigns a new id if the given one is empty.
    pub(super) fn of(&self, given: &Bytes) -> Result<RequestId, Problem> {
        if given.is_empty() {
            return Ok(RequestId::assigned(self.next.fetch_add(1, Ordering::Relaxed)));
        }
        self.chosen(given)
    }

    /// Returns core's id for one that the user chose. All nodes and later releases must agree on it.
    pub(super) fn chosen(&self, given: &Bytes) -> Result<RequestId, Problem> {
        let mut id = parse(given)?;
        if let Some(user) = &self.user {
            let prefix = &mut id.0[..PREFIX_BYTES];
            let hash = blake3::Hasher::new().update(prefix).update(user.as_bytes()).finalize();
            prefix.copy_from_slice(&hash.as_bytes()[..PREFIX_BYTES]);
        }
        Ok(id)
    }
}

fn parse(given: &Bytes) -> Result<RequestId, Problem> {
    given[..].try_into().map(RequestId).map_err(|_| Problem::InvalidArgument {
        field: "request_id",
        reason: format!(
            "must have 16 bytes, has {}; use an 8-byte client prefix and an 8-byte big-endian \
             counter, not text",
            given.len()
        ),
    })
}

/// Returns whether this is an operation whose id a replicated type cannot store compactly.
pub(super) fn has_random_id(request: &Request) -> bool {
    let Operation::Apply { request_id, .. } = request.operation else { return false };
    !request_id.is_assigned() && u128::from_be_bytes(request_id.0) as u64 > SEQUENCE_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_depends_on_the_user() {
        let ids = RequestIds::default();
        let given = Bytes::from("prefix--counter-");
        let id = |user: Option<&str>| ids.of_user(user.map(String::from)).of(&given).unwrap().0;
        assert_eq!(id(None), given[..]);
        assert_eq!(id(Some("ada"))[..PREFIX_BYTES], blake3::hash(b"prefix--ada").as_bytes()[..PREFIX_BYTES]);
        assert_eq!(id(Some("ada"))[PREFIX_BYTES..], given[PREFIX_BYTES..]);
    }
}
