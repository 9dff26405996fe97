//! Lets a retry replace a first attempt that its coordinator has never seen (R19).
//!
//! A put can reach only its coordinator's disk before that node crashes. The client's retry is then stored by
//! another node, under another dot. When the first node returns, its version would be concurrent with the retry,
//! and with every write that has replaced the retry since.
//!
//! The retry cannot name that version's dot, so it adds a dot to its context that is derived from the request's mark.
//! A context with this dot covers every version with that mark. The retry is stored under a different mark, which no
//! context ever covers. See `docs/decisions/retries.md`.

use super::{DotSet, RequestMark, Version};
use crate::base::id::{ActorId, Dot};
use xxhash_rust::xxh3::xxh3_64;

/// The actor of the dots that stand for first attempts. It counts as dead, so tombstone GC retires them. That happens
/// only once all replicas agree on the key's state, when no first attempt is left on any of them.
pub const FIRST_ATTEMPTS: ActorId = ActorId(u64::from_be_bytes(*b"attempts"));

/// A key that covers this many first attempts covers no more, which bounds its context while GC is paused.
const FIRST_ATTEMPTS_MAX: usize = 64;

impl RequestMark {
    /// Returns the mark under which a retry is stored if it covers the first attempt.
    #[must_use]
    pub fn of_retry(mut self) -> RequestMark {
        self.0[15] ^= 1;
        self
    }

    /// Returns a mark that is equal for all attempts of one request.
    #[must_use]
    pub fn request(mut self) -> RequestMark {
        self.0[15] &= !1;
        self
    }

    /// Returns the dot that stands for the versions with this mark.
    pub fn dot(&self) -> Dot {
        // The shift leaves room to add one, because a counter is never zero.
        Dot { actor: FIRST_ATTEMPTS, counter: (xxh3_64(&self.0) >> 2) + 1 }
    }
}

impl DotSet {
    /// Returns about how many first attempts the set covers.
    pub(crate) fn first_attempts(&self) -> usize {
        self.spans().iter().filter(|span| span.actor == FIRST_ATTEMPTS).count()
    }

    /// Returns whether the set may cover another first attempt.
    pub(crate) fn has_room_for_first_attempt(&self) -> bool {
        self.first_attempts() < FIRST_ATTEMPTS_MAX
    }

    /// Covers the first attempt of the request with this mark.
    pub(crate) fn add_first_attempt(&mut self, mark: RequestMark) {
        self.join(&DotSet::only(mark.dot()));
    }

    /// Returns whether the set covers any attempt of the request with this mark.
    pub(crate) fn has_retry_of(&self, mark: RequestMark) -> bool {
        self.contains(mark.dot()) || self.contains(mark.of_retry().dot())
    }

    /// Returns whether the set covers this version as a first attempt. A version with ancestors is never covered,
    /// because it may hold the edits of other clients, or be the base of their merges.
    pub(super) fn covers_first_attempt(&self, version: &Version) -> bool {
        version.ancestry.is_none() && version.request.is_some_and(|mark| self.contains(mark.dot()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::RequestId;

    #[test]
    fn stored_dots_never_change() {
        let dot = RequestMark::new(RequestId([1; 16]), 3).dot();
        assert_eq!((dot.actor.0, dot.counter), (0x6174_7465_6d70_7473, 3_545_598_679_836_669_024));
    }
}
