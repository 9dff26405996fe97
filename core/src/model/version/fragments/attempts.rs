//! Remembers which request each recent write of a lattice key belongs to (R19).
//!
//! Across a network partition, two attempts of one request can be stored under different dots. A delete that has
//! seen one of them must remove the other too, or that would bring the value back. See `docs/decisions/lattices.md`.
//!
//! The list is not part of a state's digest. Its only effect on a merge is to add dots to `removed`, which is.
//!
//! The list also lets any coordinator recognize a retry. It travels with every copy of the state, and an entry
//! takes about 11 bytes, or 17 with a deadline. A busy key thus grows by 0.7 KB for each actor, and by 11 KB if all
//! its writes have saved ids.

use super::{Fragments, Milestone, milestones};
use crate::base::id::{Dot, Millis};
use crate::model::version::expiry::later_expiry;
use crate::model::version::{DotSet, RequestMark};

/// How many of each actor's latest writes a key remembers. An abandoned attempt is among the last that its actor
/// stored, because a node that is cut off soon stops storing writes.
pub const LATEST_WRITES_MAX: usize = 64;
/// How many of each actor's latest retries a key remembers, however many other writes follow them.
pub const RETRIES_MAX: usize = 1_024;

/// The request of an entry that stands for a span of writes which a delete has removed before they arrived, or
/// that have been retired. Its `expires_at` is the time of that delete.
const UNRECEIVED: u64 = 0;

/// An attempt of a client's write that was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredAttempt {
    /// The write's dot.
    pub dot: Dot,
    /// The counter after which the dot's span starts.
    pub previous: u64,
    /// The [`RequestMark::short`] of the request.
    pub request: u64,
    /// The deadline with which the write was stored. Merges and later writes can only postpone it. A delete clears
    /// it, so that the removal is not later taken for an expiry, and has its own time here.
    pub expires_at: Option<Millis>,
    /// Whether the request may have been sent more than once.
    pub is_retry: bool,
    /// Whether the write is an operation that was applied without a read quorum. The reply to a retry repeats that.
    pub missed_read_quorum: bool,
    /// Set for a few of the writes of a busy key.
    pub milestone: Option<Milestone>,
}

impl StoredAttempt {
    /// Returns whether the entry stands for deleted writes whose requests are not known yet.
    pub fn is_unreceived(&self) -> bool {
        self.request == UNRECEIVED
    }

    /// Returns whether this is such an entry, and its delete has removed `attempt` before that expired.
    fn has_deleted(&self, attempt: &StoredAttempt) -> bool {
        !attempt.is_unreceived()
            && DotSet::single(self.dot, self.previous).contains(attempt.dot)
            && (attempt.expires_at.is_none() || attempt.expires_at > self.expires_at)
    }
}

impl Fragments {
    /// Returns the remembered attempts, sorted by dot.
    pub fn attempts(&self) -> &[StoredAttempt] {
        &self.attempts
    }

    /// Returns the state with these attempts, which must be sorted by dot, in place of its own.
    #[must_use]
    pub(crate) fn with_attempts(self, attempts: Vec<StoredAttempt>) -> Fragments {
        Fragments { attempts, ..self }
    }

    /// Returns an attempt of this request that the state contains or has removed.
    pub fn attempt_of(&self, mark: RequestMark) -> Option<StoredAttempt> {
        let request = mark.short();
        self.attempts.iter().find(|attempt| attempt.request == request && self.covers(attempt.dot)).copied()
    }

    /// Returns whether the key may have removed a write from this time or later that it no longer lists. While a write
    /// is in the value, repeating it is harmless, because merges and operations are idempotent.
    pub(crate) fn may_have_removed_unlisted(&self, since: Millis, now: Millis) -> bool {
        let mut of_actors = self.attempts.chunk_by(|one, other| one.dot.actor == other.dot.actor);
        of_actors.any(|listed| listed.len() >= LATEST_WRITES_MAX)
            && (self.attempts.iter().any(|attempt| self.time_of_removal(attempt) >= Some(since))
                || self.iter().any(|it| it.is_expired(self.time(now)) && it.expires_at >= Some(since)))
    }

    /// Returns when the attempt has deleted writes, or has itself expired.
    fn time_of_removal(&self, attempt: &StoredAttempt) -> Option<Millis> {
        attempt.expires_at.filter(|at| at.0 <= self.stamp.millis && self.removed.contains(attempt.dot))
    }

    /// Remembers the request of a write that the state covers.
    pub fn remember(&mut self, attempt: StoredAttempt) {
        self.join_attempts(&[attempt], &[]);
        self.normalize();
    }

    /// Remembers that a delete at this time has removed writes that had not arrived. `removed` cannot show that,
    /// because it also has the writes that have expired, or that were concurrent with a reset.
    pub fn remember_unreceived(&mut self, deleted: &DotSet, at: Millis) {
        let entries = Vec::from_iter(deleted.spans().iter().map(|span| StoredAttempt {
            dot: Dot { actor: span.actor, counter: span.upto },
            previous: span.after,
            request: UNRECEIVED,
            expires_at: Some(at),
            is_retry: true,
            missed_read_quorum: false,
            milestone: None,
        }));
        self.join_attempts(&entries, &[]);
        self.normalize();
    }

    /// Returns `removed`, and the retired dots that deletes are remembered to have seen.
    pub(crate) fn removed_with_retired(&self) -> DotSet {
        let mut removed = self.removed.clone();
        for entry in self.attempts.iter().filter(|attempt| attempt.is_unreceived()) {
            removed.join(&DotSet::single(entry.dot, entry.previous));
        }
        removed
    }

    /// Adds attempts, removes those that a delete has made obsolete, and then forgets the oldest beyond the limits.
    /// The caller must normalize the state.
    ///
    /// Of the attempts from a lower epoch, only those that a delete has seen are added. The others must not remove a
    /// retry that came after it.
    pub(super) fn join_attempts(&mut self, others: &[StoredAttempt], of_lower_epoch: &[StoredAttempt]) {
        self.attempts.extend_from_slice(others);
        for deleted in Vec::from_iter(self.attempts.iter().copied().filter(StoredAttempt::is_unreceived)) {
            // The entry may come from a replica that has retired these dots before this one.
            let span = DotSet::single(deleted.dot, deleted.previous);
            if !span.within(&self.removed) {
                self.removed.join(&span.intersection(&self.seen()));
            }
            self.attempts.extend(of_lower_epoch.iter().filter(|attempt| deleted.has_deleted(attempt)));
            for attempt in self.attempts.iter_mut().filter(|attempt| deleted.has_deleted(attempt)) {
                attempt.expires_at = None;
            }
        }
        self.attempts.sort_by_key(|attempt| (attempt.dot, attempt.is_unreceived(), attempt.previous));
        self.attempts.dedup_by(|later, earlier| {
            if (later.dot, later.request) == (earlier.dot, earlier.request) {
                earlier.is_retry |= later.is_retry;
                earlier.missed_read_quorum |= later.missed_read_quorum;
                earlier.milestone = earlier.milestone.or(later.milestone);
                earlier.expires_at = if earlier.is_unreceived() {
                    // The earlier delete came before more expiries.
                    earlier.expires_at.min(later.expires_at)
                } else {
                    later_expiry(earlier.expires_at, later.expires_at)
                };
            }
            later.dot == earlier.dot
        });
        self.remove_deleted_requests();
        self.forget_oldest_attempts();
    }

    /// Records that a delete at this time has seen `context`. A context also covers the values that had expired.
    pub(super) fn note_deleted_attempts(&mut self, context: &DotSet, now: Millis) {
        let live = DotSet::union(self.live_at(now).iter().map(|fragment| &fragment.claim));
        for attempt in &mut self.attempts {
            if context.contains(attempt.dot) && live.contains(attempt.dot) && !attempt.is_unreceived() {
                attempt.expires_at = None;
            }
        }
    }

    /// Adds to `removed` every attempt of a request of which one attempt was deleted. The caller must normalize the
    /// state.
    pub(super) fn remove_deleted_requests(&mut self) {
        let mut deleted = Vec::new();
        for attempt in &self.attempts {
            // Expiry removes dots too, but must not shorten the life of an attempt that has a later deadline.
            let may_have_expired = attempt.expires_at.is_some_and(|at| at.0 <= self.stamp.millis);
            if self.removed.contains(attempt.dot) && !may_have_expired && !attempt.is_unreceived() {
                deleted.push(attempt.request);
            }
        }
        deleted.sort_unstable();
        for attempt in &self.attempts {
            if deleted.binary_search(&attempt.request).is_ok() && !self.removed.contains(attempt.dot) {
                self.removed.join(&DotSet::single(attempt.dot, attempt.previous));
            }
        }
    }

    fn forget_oldest_attempts(&mut self) {
        if self.attempts.len() <= LATEST_WRITES_MAX {
            return;
        }
        let last_removal =
            self.attempts.iter().filter_map(|it| Some((self.time_of_removal(it)?, it.dot))).max();
        let mut kept = Vec::with_capacity(self.attempts.len());
        for of_actor in self.attempts.chunk_by(|one, other| one.dot.actor == other.dot.actor).rev() {
            let (mut retries, newest) = (0, milestones::newest(of_actor));
            for (later_writes, attempt) in of_actor.iter().rev().enumerate() {
                retries += usize::from(attempt.is_retry);
                if later_writes < LATEST_WRITES_MAX
                    || (attempt.is_retry && retries <= RETRIES_MAX)
                    || attempt.milestone.zip(newest).is_some_and(|(own, newest)| own.lasts_until(newest))
                    || last_removal.is_some_and(|(_, dot)| dot == attempt.dot)
                {
                    kept.push(*attempt);
                }
            }
        }
        kept.reverse();
        self.attempts = kept;
    }

    /// Forgets the attempts whose dots have been retired.
    pub(super) fn forget_retired_attempts(&mut self) {
        if !self.attempts.is_empty() {
            let seen = self.seen();
            self.attempts.retain(|attempt| seen.contains(attempt.dot));
        }
    }
}
