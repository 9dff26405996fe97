//! Removes dead actors from a lattice's claim, behind a checkpoint (R14).
//!
//! ```text
//!   claim       d₁ d₂ a    d: dead actors. If they were simply dropped, the value would be named by `a` alone,
//!                          and a delete that saw `a` but never the d's would delete their writes too.
//!   checkpoint  d₁ d₂ a o  stored again under a new dot `o`, under which nothing is written: `o` is *hollow*
//!   retired     a o        whoever has seen `o` has seen the d's, so `o` stands for them and is no longer hollow
//! ```
//!
//! Until the dead actors are removed, a delete that has seen everything but `o` counts as having seen the
//! whole value, on every replica. Tombstone GC determines when all replicas hold the checkpoint.
//!
//! Once the dead actors are removed, GC markers let such a delete succeed for as long as they last. Deletes that
//! were stored apart from the value, as across a network partition, add up: `o` counts as removed once they have
//! together seen the d's. Until then, the key lists the retired dots that they saw among its attempts, where they
//! lengthen no context.

use crate::base::id::{ActorId, Dot};
use crate::model::version::{DotSet, Fragment, FragmentValue, Fragments, KeyState, Siblings, Stamp};

/// The dots of dead actors that are to be removed from a key's context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departure {
    /// The dots to remove. None of them belongs to a live sibling.
    pub leaves: DotSet,
    /// The checkpoint's dots, which stand for the removed ones in a lattice's claim. If empty, the claim
    /// would lose what only the dead actors identify.
    pub checkpoint: DotSet,
    /// All written dots of the checkpointed value.
    pub checkpointed: DotSet,
    /// The writes that the checkpoint stands for, and that no delete had seen. Deletes that cover them count as
    /// covering the checkpoint.
    pub protected: DotSet,
}

impl Departure {
    /// Returns whether a claim predates the checkpoint and lies within the checkpointed value.
    fn holds(&self, claim: &DotSet) -> bool {
        let is_older = !self.checkpoint.is_empty() && !self.checkpoint.within(claim);
        is_older
            && claim.within(&DotSet::union([&self.checkpointed, &self.leaves, &self.checkpoint].into_iter()))
    }

    /// Returns `seen` plus the checkpoint, if `seen` lacks it but covers the writes that it protects.
    pub fn widened(&self, seen: &DotSet) -> Option<DotSet> {
        let is_of_value = !self.checkpointed.intersection(seen).is_empty();
        let has_seen_all = is_of_value && self.protected.within(seen) && !self.checkpoint.within(seen);
        has_seen_all.then(|| DotSet::union([seen, &self.checkpoint].into_iter()))
    }
}

impl KeyState {
    /// Returns what may be removed from the state for these dead actors, if anything.
    pub fn departure(&self, actors: &[ActorId]) -> Option<Departure> {
        let retire = self.retirable(|actor| actors.contains(&actor));
        let seen = self.seen();
        let leaves = seen.minus(&seen.without(&retire));
        if leaves.is_empty() {
            return None;
        }
        let (checkpoint, checkpointed, protected) = match self {
            KeyState::Lattice(state) => {
                let value = state.iter().next()?;
                let (checkpoint, written) = (value.hollow.without(&retire), value.written().into_owned());
                let mut protected = written.minus(&state.removed);
                // The checkpoint of a second GC coordinator may stand for other actors than these.
                if checkpoint.actors() == 1 {
                    protected = protected.intersection(&leaves);
                }
                (checkpoint, written, protected)
            }
            KeyState::Causal(_) | KeyState::Lww(_) | KeyState::Atomic(_) => Default::default(),
        };
        Some(Departure { leaves, checkpoint, checkpointed, protected })
    }

    /// Returns the state without the departed dots. Returns `None` if it has none of them, or if one belongs
    /// to a live sibling.
    pub fn departed(&self, departure: &Departure) -> Option<KeyState> {
        match self {
            KeyState::Causal(siblings) => {
                let seen = siblings.seen().minus(&departure.leaves);
                if seen == *siblings.seen() {
                    return None;
                }
                let mut short = Siblings::from_parts(seen, siblings.iter().cloned().collect())?;
                short.consensus.clone_from(&siblings.consensus);
                Some(KeyState::Causal(short.with_done(siblings.done().clone())))
            }
            KeyState::Lww(_) | KeyState::Atomic(_) => None,
            KeyState::Lattice(state) => {
                let left = state.departed(departure);
                (left != *state).then_some(KeyState::Lattice(left))
            }
        }
    }

    /// Returns a received state without the fragments that the checkpoint covers, or `None` if it has none.
    /// All primaries held those fragments, so a late copy is already included or was deleted.
    pub fn since(&self, departure: &Departure) -> Option<KeyState> {
        let KeyState::Lattice(state) = self else { return None };
        let left = state.without(|fragment| departure.holds(&fragment.claim));
        (left.len() < state.len()).then_some(KeyState::Lattice(left))
    }
}

impl Fragments {
    /// Stores the value that claimed `base` again, with an additional hollow dot. `value` must be equivalent
    /// to it.
    pub fn checkpoint(&mut self, base: &DotSet, dot: Dot, previous: u64, stamp: Stamp, value: FragmentValue) {
        let own = DotSet::single(dot, previous);
        let claim = DotSet::union([base, &own].into_iter());
        let mut hollow = self.hollow_within(&claim);
        hollow.join(&own);
        self.stamp = self.stamp.max(stamp);
        self.add(value.claiming(claim, hollow));
    }

    /// Removes the departed dots. A fragment that does not include the checkpoint keeps its claim, because
    /// joining it with one that does changes nothing.
    pub(crate) fn departed(&self, departure: &Departure) -> Fragments {
        let removed = departure.widened(&self.removed).unwrap_or_else(|| self.removed.clone());
        self.with(removed.minus(&departure.leaves), |fragment| {
            let claim = fragment.claim.minus(&departure.leaves);
            if claim == fragment.claim || claim.is_empty() || !departure.checkpoint.within(&fragment.claim) {
                return fragment.clone();
            }
            Fragment { claim, hollow: DotSet::new(), ..fragment.clone() }
        })
    }

    /// Returns the state with these dots taken out of `removed`.
    pub(crate) fn forgetting(&self, left: &DotSet) -> Fragments {
        self.with(self.removed.minus(left), Fragment::clone)
    }

    /// Returns the state with these dots added to `removed`.
    pub(crate) fn removing(&self, dead: &DotSet) -> Fragments {
        let mut state = self.clone();
        state.fill(dead);
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::version::{ValidationStatus, codec};
    use bytes::Bytes;

    const STAMP: Stamp = Stamp { millis: 1, logical: 0 };
    const DEAD: [ActorId; 2] = [ActorId(1), ActorId(2)];

    fn dot(actor: u64, counter: u64) -> Dot {
        Dot { actor: ActorId(actor), counter }
    }

    fn dots(all: &[(u64, u64)]) -> DotSet {
        let singles: Vec<DotSet> =
            all.iter().map(|(actor, counter)| DotSet::single(dot(*actor, *counter), counter - 1)).collect();
        DotSet::union(singles.iter())
    }

    /// Returns a value written by two dead actors and a live one, after a delete of an earlier value.
    fn written() -> Fragments {
        let mut state = Fragments::default();
        state.put(
            dot(1, 1),
            0,
            STAMP,
            FragmentValue::new(Bytes::from_static(b"gone"), ValidationStatus::valid(1)),
        );
        state.delete(&state.seen(), dot(2, 1), 0, STAMP, false);
        for (actor, counter) in [(1, 2), (2, 2), (3, 1)] {
            let base = state.iter().next().map(|fragment| fragment.claim.clone());
            let value = Bytes::from(format!("v{actor}"));
            state.applied(
                base.as_ref(),
                dot(actor, counter),
                counter - 1,
                STAMP,
                FragmentValue::new(value, ValidationStatus::valid(1)),
            );
        }
        state
    }

    fn checkpointed() -> Fragments {
        let mut state = written();
        let base = state.iter().next().map(|fragment| fragment.claim.clone()).expect("a value");
        state.checkpoint(
            &base,
            dot(4, 7),
            0,
            STAMP,
            FragmentValue::new(Bytes::from_static(b"v3"), ValidationStatus::valid(1)),
        );
        assert_eq!(state.len(), 1);
        state
    }

    fn left(state: &Fragments, departure: &Departure) -> Fragments {
        match KeyState::Lattice(state.clone()).departed(departure) {
            Some(KeyState::Lattice(left)) => left,
            _ => panic!("something leaves"),
        }
    }

    fn departure() -> Departure {
        KeyState::Lattice(checkpointed()).departure(&DEAD).expect("two dead actors")
    }

    #[test]
    fn a_claim_that_dead_actors_leave_is_named_by_its_checkpoint() {
        let departure = departure();
        let left = left(&checkpointed(), &departure);
        assert_eq!(left.seen(), DotSet::union([&dots(&[(3, 1)]), &DotSet::single(dot(4, 7), 0)].into_iter()));
        assert_eq!((left.len(), left.iter().next().map(|f| f.hollow.is_empty())), (1, Some(true)));
        assert_eq!(KeyState::Lattice(left.clone()).departed(&departure), None);
        let record = codec::record(&KeyState::Lattice(checkpointed()));
        assert_eq!(codec::state(&record), Ok(KeyState::Lattice(checkpointed())));
        assert_ne!(KeyState::Lattice(checkpointed()).digest(), KeyState::Lattice(left).digest());
    }

    #[test]
    fn without_a_checkpoint_nothing_stands_for_the_dead() {
        let unprotected = KeyState::Lattice(written()).departure(&DEAD).expect("they are dead");
        assert!(unprotected.checkpoint.is_empty());
        let own =
            KeyState::Lattice(checkpointed()).departure(&[ActorId(1), ActorId(4)]).expect("they are dead");
        assert!(own.checkpoint.is_empty(), "a checkpoint by a dead actor does not count");
    }

    #[test]
    fn a_delete_that_saw_all_writes_removes_the_value_whenever_it_meets_the_checkpoint() {
        let all = written().seen();
        let delete = |mut state: Fragments| {
            state.delete(&all, dot(5, 1), 0, STAMP, false);
            state
        };
        let mut before = delete(written());
        before.sync(&checkpointed());
        let mut other = checkpointed();
        other.sync(&delete(written()));
        assert!(before.is_empty() && other.is_empty() && before == other);
        assert!(delete(checkpointed()).is_empty());
        // After the dead actors are removed, the GC marker still records what was checkpointed.
        let departure = departure();
        let mut late = left(&checkpointed(), &departure);
        late.sync(&left(&delete(Fragments::default()), &departure));
        assert!(late.is_empty());
        let widened = departure.widened(&all).expect("it saw all");
        assert!(departure.checkpoint.within(&widened) && departure.widened(&widened).is_none());
    }

    #[test]
    fn a_delete_that_never_met_the_dead_takes_nothing_of_theirs() {
        let only = dots(&[(3, 1)]);
        let delete = |mut state: Fragments| {
            state.delete(&only, dot(5, 1), 0, STAMP, false);
            state
        };
        let departure = departure();
        assert_eq!(delete(checkpointed()).len(), 1);
        assert_eq!(delete(left(&checkpointed(), &departure)).len(), 1);
        assert_eq!(left(&delete(checkpointed()), &departure).len(), 1);
        assert_eq!(departure.widened(&only), None);
        let mut at_once = written();
        at_once = at_once.departed(&KeyState::Lattice(written()).departure(&DEAD).expect("dead"));
        assert!(delete(at_once).is_empty(), "which is why retirement needs a checkpoint");
    }

    #[test]
    fn an_old_claim_that_comes_back_is_joined_and_leaves_again() {
        let departure = departure();
        let mut state = left(&checkpointed(), &departure);
        // A checkpointed fragment is already included or was deleted with the value, so it does not return.
        let mut part = Fragments::default();
        part.put(
            dot(2, 2),
            1,
            STAMP,
            FragmentValue::new(Bytes::from_static(b"v2"), ValidationStatus::valid(1)),
        );
        let late = KeyState::Lattice(part.clone());
        assert!(late.since(&departure).is_some_and(|left| left.is_empty()));
        // A replica that holds it as a separate fragment keeps it, because its other fragments may lack it.
        assert_eq!(late.departed(&departure), None);
        // A node that had not seen the checkpoint applied an operation to it.
        let base = DotSet::single(dot(2, 2), 1);
        part.applied(
            Some(&base),
            dot(6, 1),
            0,
            STAMP,
            FragmentValue::new(Bytes::from_static(b"v5"), ValidationStatus::valid(1)),
        );
        let old = KeyState::Lattice(part.clone());
        assert_eq!(old.departed(&departure), None);
        state.sync(&part);
        assert_eq!(state.len(), 2);
        let claims: Vec<DotSet> = state.valid().map(|fragment| fragment.claim.clone()).collect();
        state.joined(&claims, FragmentValue::new(Bytes::from_static(b"v3"), ValidationStatus::valid(1)));
        let again = left(&state, &departure);
        let news = DotSet::single(dot(6, 1), 0);
        assert_eq!(
            again.seen(),
            DotSet::union([&left(&checkpointed(), &departure).seen(), &news].into_iter())
        );
        // A write concurrent with the checkpoint keeps its dot hollow.
        let mut news = written();
        let base = news.iter().next().map(|fragment| fragment.claim.clone());
        news.applied(
            base.as_ref(),
            dot(3, 2),
            1,
            STAMP,
            FragmentValue::new(Bytes::from_static(b"v4"), ValidationStatus::valid(1)),
        );
        news.sync(&checkpointed());
        let claims: Vec<DotSet> = news.valid().map(|fragment| fragment.claim.clone()).collect();
        news.joined(&claims, FragmentValue::new(Bytes::from_static(b"v4"), ValidationStatus::valid(1)));
        assert_eq!(news.iter().next().map(|f| f.hollow.clone()), Some(DotSet::single(dot(4, 7), 0)));
    }
}
