//! Lets a retry replace the earlier attempts that its coordinator has never seen (R19).
//!
//! A put can reach only its coordinator's disk before that node crashes. The client's retry is then stored by
//! another node, under another dot. When the first node returns, its version would be concurrent with the retry,
//! and with every write that has replaced the retry since.
//!
//! The retry cannot name that version's dot, so it adds dots to its context that are derived from the request's mark,
//! one for each rank below its own. A context with such a dot covers every version with that mark and rank. Ranks are
//! totally ordered, so two attempts never remove each other. See `docs/decisions/retries.md`.

use super::mark::{RANK_BITS, RANK_MAX};
use super::{DotSet, RequestMark, Siblings, Version};
use crate::base::id::{ActorId, Dot};
use xxhash_rust::xxh3::xxh3_64;

/// The actor of the dots that stand for first attempts. It counts as dead, so tombstone GC retires them. That happens
/// only once all replicas agree on the key's state, when no first attempt is left on any of them.
pub const FIRST_ATTEMPTS: ActorId = ActorId(u64::from_be_bytes(*b"attempts"));

/// A key that covers this many first attempts covers no more, which bounds its context while GC is paused.
const FIRST_ATTEMPTS_MAX: usize = 64;

/// How many ranks there are for each doubling of a retry's age, as a power of two.
const PRECISION_BITS: u32 = 8;

/// Returns the rank of a retry that was sent `ago_ms` after the first attempt, whose rank is 0. Ages that differ by
/// 0.4 % get different ranks, up to two hours.
pub(crate) fn rank_of_retry(ago_ms: u64) -> u32 {
    let age = ago_ms.saturating_add(1);
    let exponent = age.ilog2().saturating_sub(PRECISION_BITS);
    ((exponent << PRECISION_BITS) + (age >> exponent) as u32).min(RANK_MAX)
}

impl RequestMark {
    /// Returns the mark under which protocol 8, which has no ranks, stores a retry that covers the first attempt.
    #[must_use]
    pub fn of_retry(mut self) -> RequestMark {
        self.0[15] ^= 1;
        self
    }

    /// Returns a mark that is equal for all attempts of one request.
    #[must_use]
    pub fn request(mut self) -> RequestMark {
        self.0[15] &= !1;
        self.with_rank(0)
    }

    /// Returns the dot that stands for the versions with this mark.
    pub fn dot(&self) -> Dot {
        // The shifts leave room to add one, because a counter is never zero.
        let before = match self.rank() {
            Some(rank) => ((xxh3_64(&self.with_rank(0).0) >> (RANK_BITS + 2)) << RANK_BITS) + u64::from(rank),
            None => xxh3_64(&self.0) >> 2,
        };
        Dot { actor: FIRST_ATTEMPTS, counter: before + 1 }
    }

    /// Returns the dots that stand for the attempts before the retry with this mark.
    pub fn earlier_attempts(&self) -> DotSet {
        match self.rank() {
            None => DotSet::only(self.of_retry().dot()),
            Some(0) => DotSet::new(),
            Some(rank) => DotSet::single(self.with_rank(rank - 1).dot(), self.with_rank(0).dot().counter - 1),
        }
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

    /// Returns the lowest rank of this request that the set does not cover.
    pub(crate) fn uncovered_rank(&self, mark: RequestMark) -> u32 {
        let first = mark.with_rank(0).dot();
        if !self.contains(first) {
            return 0;
        }
        let index =
            self.spans().partition_point(|span| (span.actor, span.upto) < (first.actor, first.counter));
        (self.spans()[index].upto - first.counter + 1).min(u64::from(RANK_MAX)) as u32
    }

    /// Returns whether the set covers any attempt of the request with this mark.
    pub(crate) fn has_retry_of(&self, mark: RequestMark) -> bool {
        self.uncovered_rank(mark) > 0 || self.contains(mark.dot()) || self.contains(mark.of_retry().dot())
    }

    /// Returns whether the set covers this version as a first attempt. A version with ancestors is never covered,
    /// because it may hold the edits of other clients, or be the base of their merges.
    pub(super) fn covers_first_attempt(&self, version: &Version) -> bool {
        version.ancestry.is_none() && version.request.is_some_and(|mark| self.contains(mark.dot()))
    }
}

impl Version {
    /// Returns whether this version can go once a client has replaced the attempt with this mark. Nodes before protocol
    /// 9 would keep it, and one with ancestors is hidden instead (see `redundant`).
    fn duplicates(&self, mark: RequestMark) -> bool {
        self.ancestry.is_none()
            && self.request.is_some_and(|own| own.rank().is_some() && own.request() == mark.request())
    }
}

impl Siblings {
    /// Returns whether a live version is an attempt of the request with this mark.
    pub(super) fn has_live_attempt(&self, mark: RequestMark) -> bool {
        self.iter().any(|(_, version)| version.duplicates(mark))
    }

    /// Returns the versions of `other` that this state has not seen, but of whose request a write has replaced another
    /// attempt here. For example, Ben deletes Ada's first attempt while her retry is stored across a network partition.
    pub(super) fn replaced_attempts_in(&self, other: &Siblings) -> Vec<Dot> {
        let mut replaced = Vec::new();
        for (dot, version) in other.iter().filter(|(dot, _)| !self.seen().contains(*dot)) {
            // An attempt that only gave way to its retry does not count, because the write would then be lost.
            let was_replaced =
                |mark: RequestMark| !self.seen().contains(mark.dot()) && !self.has_live_attempt(mark);
            if self.done().iter().any(|done| version.duplicates(done.request) && was_replaced(done.request)) {
                replaced.push(*dot);
            }
        }
        replaced
    }

    /// Returns whether the client with this context has seen another attempt of a version's request.
    pub(super) fn has_shown_attempt(&self, context: &DotSet, version: &Version) -> bool {
        let mut live =
            self.iter().filter(|(dot, _)| context.contains(*dot)).filter_map(|(_, seen)| seen.request);
        let mut done = self.done().iter().filter(|done| context.contains(done.dot)).map(|done| done.request);
        let was_retried_since =
            |mark: RequestMark| self.seen().contains(mark.dot()) && !context.contains(mark.dot());
        live.any(|mark| version.duplicates(mark))
            || done.any(|mark| version.duplicates(mark) && was_retried_since(mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::RequestId;

    #[test]
    fn ranks_grow_with_age() {
        let ranks = [0, 1, 510, 511, 513, 3_000, 3_012, 7_200_000, u64::MAX].map(rank_of_retry);
        assert!(ranks.is_sorted_by(|one, next| one < next), "{ranks:?}");
        assert_eq!((ranks[0], ranks[8]), (1, RANK_MAX));
    }

    #[test]
    fn retry_covers_lower_ranks() {
        let mark = RequestMark::new(RequestId([1; 16]), 3);
        for rank in [0, 1, 700, RANK_MAX] {
            let covered = mark.with_rank(rank).earlier_attempts();
            assert_eq!(covered.uncovered_rank(mark), rank);
            for other in 0..=RANK_MAX {
                assert_eq!(covered.contains(mark.with_rank(other).dot()), other < rank);
            }
        }
    }

    #[test]
    fn stored_dots_never_change() {
        let dot = RequestMark::new(RequestId([1; 16]), 3).dot();
        assert_eq!((dot.actor.0, dot.counter), (0x6174_7465_6d70_7473, 3_545_598_679_836_669_024));
    }
}
