//! Requests whose versions were replaced lately: a retry of one is told from a new write wherever it comes (R19).
//!
//! A version carries the mark of the request that stored it. Once another write has replaced the version, the mark would be gone with it, and a
//! client that had not heard of its success and asked another node, or the same after a restart, would bring the replaced value
//! back. So a key remembers the last few of such marks, as part of its state: they are replicated, repaired and buried with it. They are no
//! part of its causality: two states that differ in nothing else are equal.
//!
//! In: versions that go. Out: the dot of a request. Bounded in number and by the age at which a version was
//! replaced: what is older than any retry is not kept.

use super::{RequestMark, Stamp, Version};
use crate::id::Dot;

/// How long a client may go on retrying.
pub const RETRY_WINDOW_MS: u64 = 60_000;
/// Requests that a key remembers.
pub(crate) const DONE_MAX: usize = 8;

/// One of them; the order is that of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Done {
    /// When its version was written.
    pub stamp: Stamp,
    /// Its dot.
    pub dot: Dot,
    /// Its mark.
    pub request: RequestMark,
}

/// The latest, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DoneSet(Vec<Done>);

impl DoneSet {
    /// From decoded parts; None unless they ascend and are no more than are kept.
    pub(crate) fn from_parts(entries: Vec<Done>) -> Option<DoneSet> {
        let ascending = entries.windows(2).all(|pair| pair[0] < pair[1]);
        (ascending && entries.len() <= DONE_MAX).then_some(DoneSet(entries))
    }

    /// In ascending order.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Done> {
        self.0.iter()
    }

    /// A version goes.
    pub(crate) fn note(&mut self, dot: Dot, version: &Version) {
        if let Some(request) = version.request {
            self.insert(Done { stamp: version.stamp, dot, request });
        }
    }

    /// Also what `other` remembers.
    pub(crate) fn join(&mut self, other: &DoneSet) {
        other.0.iter().for_each(|done| self.insert(*done));
    }

    /// The oldest one makes room.
    fn insert(&mut self, done: Done) {
        match self.0.binary_search(&done) {
            Err(place) if self.0.len() < DONE_MAX => self.0.insert(place, done),
            Ok(_) | Err(0) => {}
            Err(place) => {
                self.0.copy_within(1..place, 0);
                self.0[place - 1] = done;
            }
        }
    }

    /// Without those that nobody retries at `now` any more.
    pub(crate) fn forget_older(&mut self, now: Stamp) {
        self.0.retain(|done| done.stamp.millis.saturating_add(RETRY_WINDOW_MS) >= now.millis);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::ActorId;
    use crate::id::RequestId;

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
        assert_eq!(forward, backward);
        assert_eq!(forward.iter().len(), DONE_MAX);
        assert!(forward.iter().any(|done| done.stamp.millis == 100));
        assert!(forward.iter().all(|done| done.stamp.millis != 50));
        forward.forget_older(Stamp { millis: 99 + RETRY_WINDOW_MS, logical: 0 });
        assert_eq!(forward.iter().len(), 2);
        assert_eq!(DoneSet::from_parts(backward.0.iter().rev().copied().collect()), None);
    }
}
