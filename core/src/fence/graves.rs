//! The graves of a member: dug when it confirms a key, forgotten long after anything older than
//! them could still be on its way.
//!
//! They grow old by the time that this node has *lived*, never faster than its own periods pass: a node that
//! was stopped for an hour comes back with the graves that it had. A grave does not grow old while a
//! member of its key's scope is down, for that member's messages may be on their way for as long as that.
//!
//! In: confirmed keys, periods. Out: the grave of a key. Absent: what it means (`grave`).

use super::grave::Grave;
use crate::id::{NodeId, OpId};
use crate::ring::Scope;
use crate::version::DotSet;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// More keys are not confirmed while so many are remembered: about 100 MB.
const GRAVES_MAX: usize = 250_000;

/// By storage key.
#[derive(Default)]
pub(crate) struct Graves {
    graves: BTreeMap<Bytes, Dug>,
    cohorts: BTreeMap<Arc<[NodeId]>, Cohort>,
    asked: BTreeMap<Bytes, Asked>,
    /// States that came in although they had been collected.
    pub(super) refused: u64,
    /// The bugs of collecting with nothing that remembers it (see `Mutant::NoGrave`).
    pub(super) is_mute: bool,
}

/// A grave, and when it is forgotten.
struct Dug {
    grave: Grave,
    scope: Arc<[NodeId]>,
    /// By the age of the scope's cohort.
    dies_at_ms: u64,
}

/// The graves of one scope: they grow old together.
#[derive(Default)]
struct Cohort {
    age_ms: u64,
    by_death: BTreeSet<(u64, Bytes)>,
}

/// A key that this node was asked about and has not answered for.
struct Asked {
    round: OpId,
    touched: bool,
}

impl Graves {
    /// Neither a grave nor a question.
    pub(crate) fn is_empty(&self) -> bool {
        self.graves.is_empty() && self.asked.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.graves.len()
    }

    /// Whether so many more fit.
    pub(super) fn has_room(&self, keys: usize) -> bool {
        self.graves.len() + self.asked.len() + keys <= GRAVES_MAX
    }

    pub(crate) fn get(&self, storage_key: &Bytes) -> Option<&Grave> {
        self.graves.get(storage_key).map(|dug| &dug.grave)
    }

    /// The grave of a key, where it is asked what comes in and what leaves.
    pub(super) fn in_force(&self, storage_key: &Bytes) -> Option<&Grave> {
        self.get(storage_key).filter(|_| !self.is_mute)
    }

    /// What left a key's context by rounds that are remembered: whoever holds the key has what had it.
    pub(crate) fn left(&self, storage_key: &Bytes) -> Option<DotSet> {
        self.get(storage_key).map(Grave::left)
    }

    /// Something is written under a key.
    pub(crate) fn touch(&mut self, storage_key: &Bytes) {
        if self.is_empty() {
            return;
        }
        if let Some(asked) = self.asked.get_mut(storage_key) {
            asked.touched = true;
        }
        if let Some(dug) = self.graves.get_mut(storage_key) {
            dug.grave.touched = true;
        }
    }

    /// Whatever was written under a key since its grave was dug is done, or has failed: a read from now on finds it.
    pub(super) fn settle(&mut self, storage_key: &Bytes) {
        if let Some(dug) = self.graves.get_mut(storage_key) {
            dug.grave.touched = false;
        }
    }

    /// From now on it is known whether something is written under a key.
    pub(super) fn ask(&mut self, storage_key: Bytes, round: OpId) {
        self.asked.insert(storage_key, Asked { round, touched: false });
    }

    /// Whether nothing was written under a key since it was asked about in `round`.
    pub(super) fn is_untouched(&self, storage_key: &Bytes, round: OpId) -> bool {
        self.asked.get(storage_key).is_some_and(|asked| asked.round == round && !asked.touched)
    }

    /// The question is answered.
    pub(super) fn answered(&mut self, storage_key: &Bytes, round: OpId) {
        if self.asked.get(storage_key).is_some_and(|asked| asked.round == round) {
            self.asked.remove(storage_key);
        }
    }

    /// Digs a grave, in place of the one that was there. It is forgotten once all of `scope` were there for `lasts_ms`.
    pub(super) fn dig(&mut self, storage_key: Bytes, grave: Grave, scope: Scope, lasts_ms: u64) {
        self.forget(&storage_key);
        let cohort = self.cohorts.entry(scope.into());
        let scope = cohort.key().clone();
        let cohort = cohort.or_default();
        let dies_at_ms = cohort.age_ms.saturating_add(lasts_ms);
        cohort.by_death.insert((dies_at_ms, storage_key.clone()));
        self.graves.insert(storage_key, Dug { grave, scope, dies_at_ms });
    }

    fn forget(&mut self, storage_key: &Bytes) {
        if let Some(Dug { scope, dies_at_ms, .. }) = self.graves.remove(storage_key)
            && let Some(cohort) = self.cohorts.get_mut(&scope)
        {
            cohort.by_death.remove(&(dies_at_ms, storage_key.clone()));
        }
    }

    /// Only graves stay of which their whole scope has said that it holds them.
    pub(super) fn forget_unclosed(&mut self) {
        let unclosed = self.graves.iter().filter(|(_, dug)| !dug.grave.closed).map(|(key, _)| key.clone());
        unclosed.collect::<Vec<_>>().iter().for_each(|storage_key| self.forget(storage_key));
    }

    /// Whether a key has the grave of `round`.
    pub(super) fn holds(&self, storage_key: &Bytes, round: OpId) -> bool {
        self.get(storage_key).is_some_and(|grave| grave.round == round)
    }

    /// So much of this node's life has passed, while these members were away.
    pub(super) fn grow_old(&mut self, by_ms: u64, away: &[NodeId]) {
        self.cohorts.retain(|scope, cohort| {
            if !away.iter().any(|node| scope.contains(node)) {
                cohort.age_ms = cohort.age_ms.saturating_add(by_ms);
            }
            while cohort.by_death.first().is_some_and(|(dies_at_ms, _)| *dies_at_ms <= cohort.age_ms)
                && let Some((_, storage_key)) = cohort.by_death.pop_first()
            {
                self.graves.remove(&storage_key);
            }
            !cohort.by_death.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::fence::Fate;
    use crate::version::{KeyState, Kind, codec};

    #[test]
    fn a_grave_grows_old_only_while_its_own_scope_is_there() {
        let (mut graves, state) = (Graves::default(), KeyState::empty(Kind::Causal));
        let grave = Grave::new(OpId(1), state.clone(), codec::record(&state), Fate::Reap, None);
        for (key, scope) in [("near", [1, 2]), ("far", [1, 3])] {
            graves.dig(key.into(), grave.clone(), scope.map(NodeId).to_vec(), 100);
        }
        let rows: [(u64, &[NodeId], _); 4] = [
            (60, &[], [true, true]),
            (1_000, &[NodeId(2)], [true, false]),
            (39, &[], [true, false]),
            (1, &[], [false; 2]),
        ];
        for (by_ms, away, left) in rows {
            graves.grow_old(by_ms, away);
            assert_eq!(["near", "far"].map(|key| graves.get(&key.into()).is_some()), left, "{by_ms}");
        }
        assert!(graves.cohorts.is_empty());
    }
}
