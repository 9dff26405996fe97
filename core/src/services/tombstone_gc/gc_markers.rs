//! The GC markers of a member. A marker is created when the member confirms a key, and expires long after any
//! older state could still be in flight.
//!
//! Markers age only with the periods that this node actually runs, so a node that was paused for an hour
//! resumes with the markers it had. A marker also does not age while a member of its key's scope is down,
//! because that member's messages may be delayed for just as long.

use super::gc_marker::GcMarker;
use crate::base::id::{NodeId, OpId};
use crate::base::ring::Scope;
use crate::model::version::DotSet;
use crate::model::version::KeyState;
use crate::protocol::message::tombstone_gc::GcAction;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// No more keys are confirmed while this many markers exist. They take about 100 MB.
const GC_MARKERS_MAX: usize = 250_000;
/// The most attempts of lattice writes that all markers remember, in about 60 MB. Further markers remember none, so
/// that collection goes on.
const ATTEMPTS_MAX: usize = 1_000_000;

/// A member's GC markers and the keys that await confirmation, by storage key.
#[derive(Default)]
pub(crate) struct GcMarkers {
    gc_markers: BTreeMap<Bytes, MarkerEntry>,
    cohorts: BTreeMap<Arc<[NodeId]>, Cohort>,
    watched: BTreeMap<Bytes, Watch>,
    /// The sum of the entries' `attempts`.
    attempts: usize,
    /// The number of incoming states that were rejected because they had been collected.
    pub(super) refused: u64,
    /// Disables filtering, for mutants such as `Mutant::NoGcMarker`.
    pub(super) is_disabled: bool,
}

/// A GC marker and its expiry.
struct MarkerEntry {
    gc_marker: GcMarker,
    /// While the marker is not closed, the key's last closed one. It applies again if the marker is dropped.
    last_closed: Option<Box<GcMarker>>,
    scope: Arc<[NodeId]>,
    /// The age of the scope's cohort at which the marker expires.
    expires_at_ms: u64,
    /// How many attempts the two markers remembered when the entry was made.
    attempts: usize,
}

/// The markers of one scope, which age together.
#[derive(Default)]
struct Cohort {
    age_ms: u64,
    by_expiry: BTreeSet<(u64, Bytes)>,
}

/// A key of a `Confirm` request that has not been answered yet.
struct Watch {
    round: OpId,
    touched: bool,
}

impl GcMarkers {
    /// Returns whether there are no markers and no watched keys.
    pub(crate) fn is_empty(&self) -> bool {
        self.gc_markers.is_empty() && self.watched.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.gc_markers.len()
    }

    /// Returns whether `keys` more markers fit.
    pub(super) fn has_capacity(&self, keys: usize) -> bool {
        self.gc_markers.len() + self.watched.len() + keys <= GC_MARKERS_MAX
    }

    pub(crate) fn get(&self, storage_key: &Bytes) -> Option<&GcMarker> {
        self.gc_markers.get(storage_key).map(|entry| &entry.gc_marker)
    }

    /// Returns the marker by which to filter a key's incoming and outgoing states.
    pub(super) fn in_force(&self, storage_key: &Bytes) -> Option<&GcMarker> {
        self.get(storage_key).filter(|_| !self.is_disabled)
    }

    /// Returns the dots that remembered rounds removed from a key's context. Every node that holds the key
    /// has the state that contained them.
    pub(crate) fn collected_dots(&self, storage_key: &Bytes) -> Option<DotSet> {
        self.get(storage_key).map(GcMarker::collected_dots)
    }

    /// Records a write to a key.
    pub(crate) fn touch(&mut self, storage_key: &Bytes) {
        if self.is_empty() {
            return;
        }
        if let Some(asked) = self.watched.get_mut(storage_key) {
            asked.touched = true;
        }
        if let Some(entry) = self.gc_markers.get_mut(storage_key) {
            entry.gc_marker.touched = true;
        }
    }

    /// Records that all writes to a key since its marker was created have completed or failed, so a read sees
    /// their effect.
    pub(super) fn settle(&mut self, storage_key: &Bytes) {
        if let Some(entry) = self.gc_markers.get_mut(storage_key) {
            entry.gc_marker.touched = false;
        }
    }

    /// Starts tracking writes to a key for `round`.
    pub(super) fn watch(&mut self, storage_key: Bytes, round: OpId) {
        self.watched.insert(storage_key, Watch { round, touched: false });
    }

    /// Returns whether a key has not been written since `round` began to watch it.
    pub(super) fn is_untouched(&self, storage_key: &Bytes, round: OpId) -> bool {
        self.watched.get(storage_key).is_some_and(|asked| asked.round == round && !asked.touched)
    }

    /// Stops tracking writes to a key for `round`.
    pub(super) fn unwatch(&mut self, storage_key: &Bytes, round: OpId) {
        if self.watched.get(storage_key).is_some_and(|asked| asked.round == round) {
            self.watched.remove(storage_key);
        }
    }

    /// Inserts a marker, replacing the key's previous one. It expires once all of `scope` have been up for
    /// `lasts_ms`.
    pub(super) fn insert(
        &mut self,
        storage_key: Bytes,
        mut gc_marker: GcMarker,
        scope: Scope,
        lasts_ms: u64,
    ) {
        let last_closed = self.forget(&storage_key).filter(|_| !gc_marker.closed).and_then(|older| {
            if older.gc_marker.closed { Some(Box::new(older.gc_marker)) } else { older.last_closed }
        });
        let older_attempts = last_closed.as_ref().map_or(0, |closed| closed.attempts());
        if self.attempts + older_attempts + gc_marker.attempts() > ATTEMPTS_MAX {
            gc_marker.forget_attempts();
        }
        let attempts = older_attempts + gc_marker.attempts();
        self.attempts += attempts;
        let cohort = self.cohorts.entry(scope.into());
        let scope = cohort.key().clone();
        let cohort = cohort.or_default();
        let expires_at_ms = cohort.age_ms.saturating_add(lasts_ms);
        cohort.by_expiry.insert((expires_at_ms, storage_key.clone()));
        self.gc_markers
            .insert(storage_key, MarkerEntry { gc_marker, last_closed, scope, expires_at_ms, attempts });
    }

    fn forget(&mut self, storage_key: &Bytes) -> Option<MarkerEntry> {
        let entry = self.gc_markers.remove(storage_key)?;
        self.attempts -= entry.attempts;
        if let Some(cohort) = self.cohorts.get_mut(&entry.scope) {
            cohort.by_expiry.remove(&(entry.expires_at_ms, storage_key.clone()));
        }
        Some(entry)
    }

    /// Drops all markers that are not closed. The closed markers that they replaced apply again, because clients'
    /// contexts may still name what those rounds removed.
    pub(super) fn forget_unclosed(&mut self) {
        let mut dropped = Vec::new();
        for (storage_key, entry) in self.gc_markers.iter_mut().filter(|(_, entry)| !entry.gc_marker.closed) {
            match entry.last_closed.take() {
                Some(closed) => {
                    entry.gc_marker = *closed;
                    // Writes since its replacement were not recorded in it.
                    entry.gc_marker.touched = true;
                }
                None => dropped.push(storage_key.clone()),
            }
        }
        for storage_key in dropped {
            self.forget(&storage_key);
        }
    }

    /// Returns whether a key has the marker of `round`.
    pub(super) fn holds(&self, storage_key: &Bytes, round: OpId) -> bool {
        self.get(storage_key).is_some_and(|gc_marker| gc_marker.round == round && !gc_marker.is_withdrawn)
    }

    /// Withdraws this node's confirmation of a key's removal if `state` has gained a hidden version. Only the tombstone
    /// hides that version, so it would return without it.
    pub(super) fn withdraw_if_hiding(&mut self, storage_key: &Bytes, state: &KeyState) {
        if let (Some(entry), KeyState::Causal(siblings)) = (self.gc_markers.get_mut(storage_key), state) {
            entry.gc_marker.is_withdrawn |= entry.gc_marker.fate == GcAction::Remove
                && !siblings.redundant_dots().is_empty()
                && !entry.gc_marker.is_of(state);
        }
    }

    /// Ages the markers by `by_ms`, except those whose scope includes a member in `away`, and drops the
    /// expired ones.
    pub(super) fn age(&mut self, by_ms: u64, away: &[NodeId]) {
        self.cohorts.retain(|scope, cohort| {
            if !away.iter().any(|node| scope.contains(node)) {
                cohort.age_ms = cohort.age_ms.saturating_add(by_ms);
            }
            while cohort.by_expiry.first().is_some_and(|(expires_at_ms, _)| *expires_at_ms <= cohort.age_ms)
                && let Some((_, storage_key)) = cohort.by_expiry.pop_first()
            {
                self.attempts -= self.gc_markers.remove(&storage_key).map_or(0, |entry| entry.attempts);
            }
            !cohort.by_expiry.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Dot};
    use crate::model::version::fragments::StoredAttempt;
    use crate::model::version::{Fragments, KeyState, Kind, codec};
    use crate::protocol::message::tombstone_gc::GcAction;

    #[test]
    fn remembered_attempts_are_bounded() {
        let attempt = StoredAttempt {
            dot: Dot { actor: ActorId(1), counter: 1 },
            previous: 0,
            request: 7,
            expires_at: None,
            is_retry: false,
            missed_read_quorum: false,
        };
        let mut deleted = Fragments::default();
        deleted.fill(&DotSet::only(attempt.dot));
        deleted.remember(attempt);
        let state = KeyState::Lattice(deleted);
        let gc_marker = GcMarker::new(OpId(1), state.clone(), codec::record(&state), GcAction::Remove, None);
        let mut gc_markers = GcMarkers { attempts: ATTEMPTS_MAX - 1, ..GcMarkers::default() };
        for (key, remembered) in [("first", 1), ("first", 1), ("second", 0)] {
            gc_markers.insert(key.into(), gc_marker.clone(), vec![NodeId(1)], 100);
            assert_eq!(gc_markers.get(&key.into()).map(GcMarker::attempts), Some(remembered));
        }
        gc_markers.age(100, &[]);
        assert_eq!(gc_markers.attempts, ATTEMPTS_MAX - 1);
    }

    #[test]
    fn dropping_unclosed_markers_keeps_the_closed_one_that_they_replaced() {
        let (mut gc_markers, state) = (GcMarkers::default(), KeyState::empty(Kind::Causal));
        for (key, round, closed) in
            [("old", 1, true), ("old", 2, false), ("old", 3, false), ("new", 3, false)]
        {
            let mut gc_marker =
                GcMarker::new(OpId(round), state.clone(), codec::record(&state), GcAction::Remove, None);
            gc_marker.closed = closed;
            gc_markers.insert(key.into(), gc_marker, vec![NodeId(1)], 100);
        }
        gc_markers.forget_unclosed();
        assert!(gc_markers.holds(&"old".into(), OpId(1)));
        assert_eq!(gc_markers.len(), 1);
        gc_markers.age(100, &[]);
        assert!(gc_markers.is_empty());
    }

    #[test]
    fn a_gc_marker_grows_old_only_while_its_own_scope_is_there() {
        let (mut gc_markers, state) = (GcMarkers::default(), KeyState::empty(Kind::Causal));
        let gc_marker = GcMarker::new(OpId(1), state.clone(), codec::record(&state), GcAction::Remove, None);
        for (key, scope) in [("near", [1, 2]), ("far", [1, 3])] {
            gc_markers.insert(key.into(), gc_marker.clone(), scope.map(NodeId).to_vec(), 100);
        }
        let rows: [(u64, &[NodeId], _); 4] = [
            (60, &[], [true, true]),
            (1_000, &[NodeId(2)], [true, false]),
            (39, &[], [true, false]),
            (1, &[], [false; 2]),
        ];
        for (by_ms, away, left) in rows {
            gc_markers.age(by_ms, away);
            assert_eq!(["near", "far"].map(|key| gc_markers.get(&key.into()).is_some()), left, "{by_ms}");
        }
        assert!(gc_markers.cohorts.is_empty());
    }
}
