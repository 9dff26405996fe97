//! Expiry of a lattice's fragments. See `docs/decisions/lattices.md`.
//!
//! A join has the latest deadline of its operands, so an expired fragment must never be joined: its contents would
//! return. Clocks differ, so a fragment has expired once the local clock *or the state's timestamp* has reached its
//! deadline. A write that found a value expired has such a timestamp, and every replica that receives the write
//! therefore treats that value as expired too.
//!
//! A TTL counts from the later of the clock and that timestamp, so a timestamp from the future never makes a new
//! value expire at once. A checkpoint inherits its value's deadline.
//!
//! A state's digest includes the claim and deadline of each expiring fragment. One replica may have joined a
//! fragment in time while it expired on another, and repair must notice that they now show different values.

use super::{Fragment, Fragments};
use crate::base::id::Millis;
use crate::model::version::expiry::later_expiry;
use crate::model::version::{DotSet, Stamp};
use std::borrow::Cow;

impl Fragment {
    /// Returns whether the fragment has expired at `time`, which comes from [`Fragments::time`].
    pub fn is_expired(&self, time: Millis) -> bool {
        self.expires_at.is_some_and(|at| at <= time)
    }
}

impl Fragments {
    /// Returns the time against which deadlines are compared while the local clock shows `now`.
    pub fn time(&self, now: Millis) -> Millis {
        now.max(Millis(self.stamp.millis))
    }

    /// Returns whether any fragment has a deadline.
    pub fn has_expiry(&self) -> bool {
        self.iter().any(|fragment| fragment.expires_at.is_some())
    }

    /// Returns the state in which the fragments that have expired at `now` are deleted.
    pub fn live_at(&self, now: Millis) -> Cow<'_, Fragments> {
        self.without_expired(self.time(now))
    }

    /// Like [`Fragments::live_at`], but ignores the state's timestamp.
    pub(crate) fn without_expired(&self, time: Millis) -> Cow<'_, Fragments> {
        if !self.iter().any(|fragment| fragment.is_expired(time)) {
            return Cow::Borrowed(self);
        }
        let expired = self.iter().filter(|fragment| fragment.is_expired(time));
        let mut live = self.without(|fragment| fragment.is_expired(time));
        live.fill(&DotSet::union(expired.map(|fragment| &fragment.claim)));
        Cow::Owned(live)
    }

    /// Records the timestamp of a write, and deletes what has expired by then. The epoch stays, so that concurrent
    /// writes survive even under delete-wins.
    pub(super) fn advance_to(&mut self, stamp: Stamp) {
        self.stamp = self.stamp.max(stamp);
        if let Cow::Owned(live) = self.without_expired(Millis(self.stamp.millis)) {
            *self = live;
        }
    }

    /// Returns the state without its fragments, which every replica has found expired.
    pub(crate) fn all_expired(&self) -> Fragments {
        let mut state = self.removing(&self.seen());
        // Only the timestamp shows that the attempts have expired, and were not deleted.
        if let Some(at) = Fragments::expiry_of(self.iter()).filter(|_| !self.attempts.is_empty()) {
            state.stamp = state.stamp.max(Stamp { millis: at.0, logical: 0 });
        }
        state
    }

    /// Returns the state with every deadline later by `by_ms`. What its own timestamp has expired stays expired.
    pub fn with_later_expiry(&self, by_ms: u64) -> Fragments {
        let live = self.live_at(Millis(0));
        live.with(live.removed.clone(), |fragment| Fragment {
            expires_at: fragment.expires_at.map(|at| at.after(by_ms)),
            ..fragment.clone()
        })
    }

    /// Returns when the join of these fragments expires. `None` means never, or that there are none.
    pub fn expiry_of<'a>(fragments: impl Iterator<Item = &'a Fragment>) -> Option<Millis> {
        fragments.map(|fragment| fragment.expires_at).reduce(later_expiry)?
    }
}
