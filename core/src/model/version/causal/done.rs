//! Remembers the requests whose versions were recently replaced, so that any replica can recognize a retry
//! (R19).
//!
//! A version carries the mark of the request that stored it, and the mark would disappear when the version is
//! replaced. A client that missed its reply and retried on another node, or after a restart, would then
//! resurrect the replaced value. A key therefore keeps the last few such marks in its state, where they are
//! replicated, repaired and collected with it. They are not causal metadata: states that differ only in them
//! have the same digest.
//!
//! The set is bounded in size, and entries older than the retry window are dropped.

use crate::base::id::{Dot, Millis};
use crate::model::version::{DotSet, RequestMark, Stamp, Version};

/// How long a client may keep retrying a write.
pub(crate) const RETRY_WINDOW_MS: u64 = 60_000;
/// How many completed requests a key remembers while its nodes are connected. Protocol 10 allows no more.
pub const DONE_USUAL: usize = 8;

/// How many it remembers while a node that was cut off may return with another attempt.
/// Writes on one side of a network partition could otherwise evict a mark before it meets the attempt that it cancels.
/// Each mark takes 27 to 35 bytes, so always keeping this many would add 800 bytes to every write of a hot key.
pub(crate) const DONE_MAX: usize = 32;

/// A completed request. Entries are ordered by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Done {
    /// When its version was written.
    pub stamp: Stamp,
    /// The dot of its version.
    pub dot: Dot,
    /// The request's mark.
    pub request: RequestMark,
}

impl Done {
    fn is_recent(&self, now: Millis) -> bool {
        self.stamp.millis.saturating_add(RETRY_WINDOW_MS) >= now.0
    }
}

/// A key's most recent completed requests, in ascending order. During a write or merge it can exceed `DONE_MAX`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DoneSet(Vec<Done>);

impl DoneSet {
    /// Builds a set from decoded entries. Returns `None` unless they ascend and are within the limit.
    pub(crate) fn from_parts(entries: Vec<Done>) -> Option<DoneSet> {
        let ascending = entries.windows(2).all(|pair| pair[0] < pair[1]);
        (ascending && entries.len() <= DONE_MAX).then_some(DoneSet(entries))
    }

    /// Returns the entries in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Done> {
        self.0.iter()
    }

    /// Records the request of a version that is being replaced.
    pub(crate) fn note(&mut self, dot: Dot, version: &Version) {
        if let Some(request) = version.request {
            self.insert(Done { stamp: version.stamp, dot, request });
        }
    }

    /// Returns the entries whose dots are in `seen`.
    pub(crate) fn within(&self, seen: &DotSet) -> DoneSet {
        DoneSet(self.0.iter().filter(|done| seen.contains(done.dot)).copied().collect())
    }

    /// Adds the entries of `other`.
    pub(crate) fn join(&mut self, other: &DoneSet) {
        // Replicas, and the parts of one record, usually have the same entries.
        if self.0 != other.0 {
            other.0.iter().for_each(|done| self.insert(*done));
        }
    }

    fn insert(&mut self, done: Done) {
        if let Err(place) = self.0.binary_search(&done) {
            self.0.insert(place, done);
        }
    }

    /// Evicts the oldest entries until at most `count` are left.
    pub(crate) fn keep_newest(&mut self, count: usize) {
        self.0.drain(..self.0.len().saturating_sub(count));
    }

    /// Returns whether [`DoneSet::forget_older`] would drop anything.
    pub(crate) fn has_surplus(&self, now: Millis) -> bool {
        self.0.len() > DONE_USUAL || self.0.first().is_some_and(|done| !done.is_recent(now))
    }

    /// Returns whether the set may have dropped a request from this time or later. `newest` is the key's last write.
    pub(crate) fn may_have_forgotten(&self, since: Millis, newest: Stamp) -> bool {
        // Older entries can have gaps, after a merge with a shorter set.
        let oldest = self.0.iter().nth_back(DONE_USUAL - 1);
        since.after(RETRY_WINDOW_MS).0 <= newest.millis
            || oldest.is_some_and(|done| since.0 <= done.stamp.millis)
    }

    /// Drops the entries that are beyond the usual number, or outside the retry window at `now`.
    pub(crate) fn forget_older(&mut self, now: Millis) {
        self.keep_newest(DONE_USUAL);
        self.0.retain(|done| done.is_recent(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ActorId;
    use crate::base::id::RequestId;

    fn done(millis: u64) -> DoneSet {
        let stamp = Stamp { millis, logical: 0 };
        let dot = Dot { actor: ActorId(1), counter: millis };
        DoneSet(vec![Done {
            stamp,
            dot,
            request: RequestMark::new(RequestId(u128::from(millis).to_be_bytes()), 0),
        }])
    }

    #[test]
    fn the_latest_are_kept_in_whatever_order_they_come() {
        let (mut forward, mut backward) = (DoneSet::default(), DoneSet::default());
        (1..=100).for_each(|millis| forward.join(&done(millis)));
        (1..=100).rev().for_each(|millis| backward.join(&done(millis)));
        forward.keep_newest(DONE_MAX);
        backward.keep_newest(DONE_MAX);
        assert_eq!(forward, backward);
        assert_eq!(forward.iter().len(), DONE_MAX);
        assert!(forward.iter().any(|done| done.stamp.millis == 100));
        assert!(forward.iter().all(|done| done.stamp.millis != 50));
        forward.forget_older(Millis(99 + RETRY_WINDOW_MS));
        assert_eq!(forward.iter().len(), 2);
        assert_eq!(DoneSet::from_parts(backward.0.iter().rev().copied().collect()), None);
    }
}
