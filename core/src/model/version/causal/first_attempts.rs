//! Once a write has replaced one attempt of a request, removes its other attempts (R19).
//!
//! A put can reach only its coordinator's disk before that node is cut off. The client's retry is then stored by
//! another node, under another dot. While both versions are live, readers get their value once. But if a client
//! replaces one of them, the other must not return as a concurrent write.
//!
//! The key's list of replaced requests shows that, but is short. So a retry also adds dots to its context that are
//! derived from the request's mark, one for each rank below its own. They last through any number of writes. See
//! `docs/decisions/retries.md`.
//!
//! Those dots form one span, which adds about 20 bytes to the key's context. A dropped attempt's dot stays in the
//! context, so replicas converge even if some have forgotten its mark.

use crate::base::id::{ActorId, Dot, Millis};
use crate::model::version::causal::done::RETRY_WINDOW_MS;
use crate::model::version::mark::{RANK_BITS, RANK_MAX};
use crate::model::version::{DotSet, RequestMark, Siblings, Version};
use xxhash_rust::xxh3::xxh3_64;

/// The actor of the dots that stand for first attempts. It counts as dead, so tombstone GC retires them. That happens
/// only once all replicas have them, when no first attempt is left that they would remove.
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
    /// For a mark without a rank, returns that of the retry that covers its first attempt, or the reverse.
    #[must_use]
    pub fn of_retry(mut self) -> RequestMark {
        self.0[15] ^= 1;
        self
    }

    /// Returns a mark that is equal for all attempts of one request.
    #[must_use]
    pub fn request(mut self) -> RequestMark {
        self.0[15] &= !1;
        self.with_rank(0).with_context(0)
    }

    /// Returns the dot that stands for this attempt. It does not depend on the context, which an HTTP write with
    /// `If-Match: *` takes anew for each attempt.
    pub fn dot(&self) -> Dot {
        // The shifts leave room to add one, because a counter is never zero.
        let before = match self.rank() {
            Some(rank) => ((xxh3_64(&self.request().0) >> (RANK_BITS + 2)) << RANK_BITS) + u64::from(rank),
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

    /// Returns whether the set covers this version as a first attempt. One with a history never is.
    pub(in crate::model::version) fn covers_first_attempt(&self, version: &Version) -> bool {
        !version.has_history() && version.request.is_some_and(|mark| self.contains(mark.dot()))
    }
}

impl Version {
    /// Returns whether this version goes together with the attempt that has this mark. Their contexts must be equal,
    /// because an attempt with a newer context may itself be the write that replaced the other.
    fn duplicates(&self, mark: RequestMark) -> bool {
        // Each merge of states asks this for many pairs, and the id rules out nearly all of them.
        self.request
            .is_some_and(|own| own.id_hash() == mark.id_hash() && own.with_rank(0) == mark.with_rank(0))
            && !self.has_history()
            && self.has_rank()
    }

    /// Returns whether the version has a mark with a rank.
    pub(in crate::model::version) fn has_rank(&self) -> bool {
        self.request.is_some_and(|mark| mark.rank().is_some())
    }
}

impl Siblings {
    /// Returns whether the client with this context has seen a version, or another attempt of its request.
    pub(crate) fn is_seen_in(&self, context: &DotSet, (dot, version): &(Dot, Version)) -> bool {
        let is_duplicate = |other: &Version| other.request.is_some_and(|mark| version.duplicates(mark));
        context.contains(*dot)
            || context.covers_first_attempt(version)
            || (!context.is_empty()
                && self.iter().any(|(dot, other)| is_duplicate(other) && context.contains(*dot)))
    }

    /// Returns the dots that a resolution of the values at `now` replaces. They leave out the attempts that have only
    /// just expired, because replacing one would also remove a retry that expires later and was not merged.
    pub(crate) fn resolved_at(&self, now: Millis) -> DotSet {
        let mut dots = self.seen().clone();
        for (dot, version) in self.iter() {
            if let (Some(mark), Some(expires_at)) = (version.request, version.expires_at)
                && version.duplicates(mark)
                && version.is_expired(now)
                && now < expires_at.after(RETRY_WINDOW_MS)
            {
                dots = dots.minus(&DotSet::only(*dot)).minus(&mark.earlier_attempts());
            }
        }
        dots
    }

    /// Returns the live versions of whose request a write has replaced another attempt.
    pub(in crate::model::version) fn replaced_attempts(&self) -> Vec<Dot> {
        let has_retries = self.seen().last(FIRST_ATTEMPTS) > 0;
        let mut replaced = Vec::new();
        for (dot, version) in self.iter() {
            // If an attempt with another context is live, that may be what replaced the listed one.
            let is_listed =
                self.done().iter().any(|done| done.dot != *dot && version.duplicates(done.request))
                    && self.live_attempts(version).all(|mark| version.duplicates(mark));
            if is_listed
                || (has_retries && self.seen().covers_first_attempt(version) && !self.has_live_retry(version))
            {
                replaced.push(*dot);
            }
        }
        replaced
    }

    /// Returns whether the latest known attempt of this version's request is live.
    fn has_live_retry(&self, version: &Version) -> bool {
        self.live_attempts(version).any(|mark| !self.seen().contains(mark.dot()))
    }

    /// Returns the marks of the live attempts of this version's request, including its own.
    fn live_attempts(&self, version: &Version) -> impl Iterator<Item = RequestMark> {
        let request = version.request.map(RequestMark::request);
        self.iter().filter_map(|(_, live)| live.request).filter(move |mark| Some(mark.request()) == request)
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
