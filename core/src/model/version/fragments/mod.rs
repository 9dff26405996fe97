//! The state of a key in a lattice keyspace: joined values, each with the dots that it contains (R5).
//!
//! Normally there is one fragment, the join of every put. While the plugin fails there are several concurrent
//! ones, which are replicated and merged as a set until a join succeeds. A fragment is dropped when another's
//! claim contains its own. Only fragments whose [`ValidationStatus`] is valid are joined.
//!
//! `removed` covers what deletes have seen. Under update-wins, a fragment is dropped once all of its dots are
//! removed, and otherwise survives whole (R8). Under delete-wins, a delete starts a new `epoch`, which
//! discards everything older. A claim may contain *hollow* dots, under which nothing was written: see
//! `checkpoint`.
//!
//! A fragment may have a deadline: see `expiry`. A delete also removes the other attempts of the requests that it
//! has seen: see `attempts`.
//!
//! This module never calls the plugin. [`Fragments::joined`] takes its result.

mod antichain;
mod attempts;
pub(super) mod checkpoint;
mod expiry;
mod milestones;
mod seen_marks;
pub(super) mod validation;

pub use attempts::{LATEST_WRITES_MAX, RETRIES_MAX, StoredAttempt};
pub use milestones::{Milestone, RECOGNIZED_MIN};
pub use seen_marks::SeenMarks;

use super::expiry::later_expiry;
use super::{DotSet, Stamp, ValidationStatus};
use crate::base::id::{Dot, Millis};
use antichain::within_another;
use bytes::Bytes;
use std::borrow::Cow;

/// A joined value and exactly the dots whose values it contains.
#[derive(Clone, Debug, Eq)]
pub struct Fragment {
    /// The dots whose values the fragment contains.
    pub claim: DotSet,
    /// The dots of the claim under which nothing was written. The claim also contains the state that they
    /// were issued on, so a context that covers the rest of the claim counts as covering them.
    pub hollow: DotSet,
    /// The value, in the plugin's encoding.
    pub value: Bytes,
    /// Whether the plugin has validated the value.
    pub validation_status: ValidationStatus,
    /// When the value expires, if it does.
    pub expires_at: Option<Millis>,
}

impl PartialEq for Fragment {
    fn eq(&self, other: &Fragment) -> bool {
        let Fragment { claim, hollow, value, validation_status, expires_at } = self;
        // A replica compares each merged state with its inputs, which share their large values with it.
        let is_shared = value.as_ptr() == other.value.as_ptr() && value.len() == other.value.len();
        *claim == other.claim
            && *hollow == other.hollow
            && *validation_status == other.validation_status
            && *expires_at == other.expires_at
            && (is_shared || *value == other.value)
    }
}

/// What a write or a join stores in a fragment. The fields are those of [`Fragment`].
#[derive(Clone, Debug)]
pub struct FragmentValue {
    /// The value, in the plugin's encoding.
    pub value: Bytes,
    /// Whether the plugin has validated the value.
    pub validation_status: ValidationStatus,
    /// When the value expires, if it does.
    pub expires_at: Option<Millis>,
}

impl FragmentValue {
    /// Creates a value that never expires.
    pub fn new(value: Bytes, validation_status: ValidationStatus) -> FragmentValue {
        FragmentValue { value, validation_status, expires_at: None }
    }

    pub(super) fn claiming(self, claim: DotSet, hollow: DotSet) -> Fragment {
        let FragmentValue { value, validation_status, expires_at } = self;
        Fragment { claim, hollow, value, validation_status, expires_at }
    }
}

impl Fragment {
    /// Creates a fragment that has no hollow dots and never expires.
    pub fn new(claim: DotSet, value: Bytes, validation_status: ValidationStatus) -> Fragment {
        FragmentValue::new(value, validation_status).claiming(claim, DotSet::new())
    }

    /// Returns the claim without its hollow dots.
    pub(crate) fn written(&self) -> Cow<'_, DotSet> {
        if self.hollow.is_empty() {
            return Cow::Borrowed(&self.claim);
        }
        Cow::Owned(self.claim.minus(&self.hollow))
    }
}

/// The state of a lattice key: fragments sorted by claim, with no claim contained in another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fragments {
    /// Incremented by each delete under delete-wins. Only the highest epoch's fragments survive.
    pub epoch: u64,
    /// The dots that deletes have seen, and the deletes' own dots.
    pub removed: DotSet,
    /// The highest stamp of any put or delete.
    pub stamp: Stamp,
    fragments: Vec<Fragment>,
    attempts: Vec<StoredAttempt>,
}

impl Fragments {
    /// Builds a state from decoded parts. Returns `None` unless they are in canonical form.
    pub fn from_parts(
        epoch: u64,
        removed: DotSet,
        stamp: Stamp,
        fragments: Vec<Fragment>,
    ) -> Option<Fragments> {
        let ascending = fragments.windows(2).all(|pair| pair[0].claim < pair[1].claim);
        let is_live = |fragment: &Fragment| {
            fragment.hollow.within(&fragment.claim) && !fragment.written().within(&removed)
        };
        let live = fragments.iter().all(is_live);
        if !(ascending && live) {
            return None;
        }
        let claims: Vec<&DotSet> = fragments.iter().map(|fragment| &fragment.claim).collect();
        let is_antichain = !within_another(&claims).contains(&true);
        is_antichain.then_some(Fragments { epoch, removed, stamp, fragments, attempts: Vec::new() })
    }

    /// Returns the fragments, sorted by claim.
    pub fn iter(&self) -> impl Iterator<Item = &Fragment> {
        self.fragments.iter()
    }

    /// Returns the validated fragments, which are the ones that get joined.
    pub fn valid(&self) -> impl Iterator<Item = &Fragment> {
        self.fragments.iter().filter(|fragment| fragment.validation_status.is_valid())
    }

    /// Returns the fragments that are excluded from joins: unvalidated or quarantined ones.
    pub fn unjoined(&self) -> impl Iterator<Item = &Fragment> {
        self.fragments.iter().filter(|fragment| !fragment.validation_status.is_valid())
    }

    /// Returns whether `context` overlaps at least one excluded fragment and no valid one.
    pub fn is_of_unjoined(&self, context: &DotSet) -> bool {
        let touches = |fragment: &Fragment| fragment.claim.minus(context) != fragment.claim;
        self.unjoined().any(touches) && !self.valid().any(touches)
    }

    /// Returns whether `context` has seen a write that a fragment is known to contain: an actor's last one, or one with
    /// a mark. Other claimed dots show nothing, because after a key is collected, an actor's next span starts at zero.
    pub(crate) fn holds_any_of(&self, context: &DotSet) -> bool {
        let claimed = DotSet::union(self.iter().map(|fragment| &fragment.claim));
        let last = claimed.spans().iter().map(|span| Dot { actor: span.actor, counter: span.upto });
        let marked = self.attempts.iter().filter(|it| !it.is_unreceived()).map(|attempt| attempt.dot);
        last.chain(marked).any(|dot| claimed.contains(dot) && context.contains(dot))
    }

    /// Returns the total size of the values.
    pub fn size_bytes(&self) -> usize {
        self.fragments.iter().map(|fragment| fragment.value.len()).sum()
    }

    /// Returns the number of fragments, which is 1 if every join has succeeded.
    pub fn len(&self) -> usize {
        self.fragments.len()
    }

    /// Returns whether there is no value, because the key was deleted or never written.
    pub fn is_empty(&self) -> bool {
        self.fragments.is_empty()
    }

    /// Returns whether the key was never written.
    pub fn is_unwritten(&self) -> bool {
        self.fragments.is_empty() && self.removed.is_empty()
    }

    /// Returns all dots that the state has seen.
    pub fn seen(&self) -> DotSet {
        let claims = self.fragments.iter().map(|fragment| &fragment.claim);
        DotSet::union(std::iter::once(&self.removed).chain(claims))
    }

    /// Returns whether `dot` is in a fragment, or was deleted or reset.
    pub fn covers(&self, dot: Dot) -> bool {
        self.removed.contains(dot) || self.fragments.iter().any(|fragment| fragment.claim.contains(dot))
    }

    /// Adds a put as a separate operand. Its dot's span starts after `previous`.
    pub fn put(&mut self, dot: Dot, previous: u64, stamp: Stamp, value: FragmentValue) {
        self.add(value.claiming(DotSet::single(dot, previous), DotSet::new()));
        self.advance_to(stamp);
    }

    /// Adds the result of an operation on the fragment that claimed `base`, or on no state. The result claims
    /// `base` and the operation's dot. Fragments that arrived meanwhile are kept.
    pub fn applied(
        &mut self,
        base: Option<&DotSet>,
        dot: Dot,
        previous: u64,
        stamp: Stamp,
        value: FragmentValue,
    ) {
        let mut claim = DotSet::single(dot, previous);
        if let Some(base) = base {
            claim.join(base);
        }
        let hollow = self.hollow_within(&claim);
        self.add(value.claiming(claim, hollow));
        self.advance_to(stamp);
    }

    /// Applies a delete that has seen `context`. With `reset`, it also wins against all concurrent writes.
    pub fn delete(&mut self, context: &DotSet, dot: Dot, previous: u64, stamp: Stamp, reset: bool) {
        self.note_deleted_attempts(context, Millis(stamp.millis));
        if reset {
            self.epoch += 1;
            self.removed.join(&self.seen());
            self.fragments.clear();
        }
        self.removed.join(context);
        self.removed.join(&DotSet::single(dot, previous));
        self.remove_deleted_requests();
        self.normalize();
        self.advance_to(stamp);
    }

    /// Merges `other` into this state. If equal claims have different bytes, the local ones are kept.
    pub fn sync(&mut self, other: &Fragments) {
        let (mine, theirs) = (self.seen(), other.seen());
        let mut of_lower_epoch = Vec::new();
        if other.epoch > self.epoch {
            self.fragments.clone_from(&other.fragments);
            of_lower_epoch = std::mem::take(&mut self.attempts);
            self.removed.join(&mine);
            self.epoch = other.epoch;
        } else if other.epoch == self.epoch {
            self.fragments.extend(other.fragments.iter().cloned());
        } else {
            self.removed.join(&theirs);
            of_lower_epoch.clone_from(&other.attempts);
        }
        self.removed.join(&other.removed);
        self.stamp = self.stamp.max(other.stamp);
        self.join_attempts(if other.epoch == self.epoch { &other.attempts } else { &[] }, &of_lower_epoch);
        self.normalize();
    }

    /// Adds the plugin's join of `operands`, which replaces those that are still present.
    pub fn joined(&mut self, operands: &[DotSet], value: FragmentValue) {
        let claim = DotSet::union(operands.iter());
        let hollow = self.hollow_within(&claim);
        self.add(value.claiming(claim, hollow));
    }

    /// Adds a fragment and drops those that it contains.
    pub(super) fn add(&mut self, fragment: Fragment) {
        self.fragments.push(fragment);
        self.normalize();
    }

    /// Returns the hollow dots of the fragments that `claim` contains.
    pub(super) fn hollow_within(&self, claim: &DotSet) -> DotSet {
        let hollow = self.fragments.iter().filter(|fragment| !fragment.hollow.is_empty());
        DotSet::union(hollow.filter(|fragment| fragment.claim.within(claim)).map(|fragment| &fragment.hollow))
    }

    /// Returns the state without the matching fragments, and does not mark them as removed.
    pub(super) fn without(&self, mut goes: impl FnMut(&Fragment) -> bool) -> Fragments {
        let left = self.fragments.iter().filter(|fragment| !goes(fragment)).cloned().collect();
        Fragments { removed: self.removed.clone(), fragments: left, attempts: self.attempts.clone(), ..*self }
    }

    /// Returns the state with each fragment mapped by `each` and with a new `removed` set.
    pub(super) fn with(&self, removed: DotSet, each: impl FnMut(&Fragment) -> Fragment) -> Fragments {
        let fragments = self.fragments.iter().map(each).collect();
        let mut with = Fragments { removed, fragments, attempts: self.attempts.clone(), ..*self };
        with.normalize();
        with.forget_retired_attempts();
        with
    }

    /// Raises the validation status of the fragment whose claim is exactly `claim`. Returns whether it
    /// changed.
    pub fn set_validation_status(&mut self, claim: &DotSet, validation_status: ValidationStatus) -> bool {
        let Ok(at) = self.fragments.binary_search_by(|fragment| fragment.claim.cmp(claim)) else {
            return false;
        };
        let changes = self.fragments[at].validation_status < validation_status;
        if changes {
            self.fragments[at].validation_status = validation_status;
        }
        changes
    }

    /// Marks issued but unused dots as removed, so that nothing waits for them and contexts have no gaps.
    pub fn fill(&mut self, dots: &DotSet) {
        self.removed.join(dots);
        self.normalize();
    }

    /// Restores canonical form: sorted by claim, with no fragment removed or contained in another. Of two
    /// equal claims, keeps the earlier bytes, the greater validation status and the later deadline.
    fn normalize(&mut self) {
        loop {
            let mut hollow = DotSet::new();
            let removed = &self.removed;
            self.fragments.retain(|fragment| {
                let is_removed = fragment.written().within(removed);
                if is_removed {
                    hollow.join(&fragment.hollow);
                }
                !is_removed
            });
            if hollow.within(&self.removed) {
                break;
            }
            // Removing all written dots of a fragment also removes its hollow ones.
            self.removed.join(&hollow);
        }
        // The sort is stable, so the earlier of two equal claims stays first.
        self.fragments.sort_by(|a, b| a.claim.cmp(&b.claim));
        self.fragments.dedup_by(|later, earlier| {
            let equal = later.claim == earlier.claim;
            if equal && later.validation_status > earlier.validation_status {
                std::mem::swap(&mut earlier.validation_status, &mut later.validation_status);
            }
            if equal {
                earlier.hollow.join(&later.hollow);
                earlier.expires_at = later_expiry(earlier.expires_at, later.expires_at);
            }
            equal
        });
        let claims: Vec<&DotSet> = self.fragments.iter().map(|fragment| &fragment.claim).collect();
        let mut within = within_another(&claims).into_iter();
        self.fragments.retain(|_| !within.next().unwrap_or(false));
    }
}

#[cfg(test)]
mod attempts_test;
#[cfg(test)]
mod fragments_test;
