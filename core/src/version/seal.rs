//! How dead actors leave the claim of a lattice's value (R14). Pure.
//!
//! ```text
//!   claim  d₁ d₂ a      d: actors that are dead. Dropped at once, the value would be named by `a` alone, and a delete
//!                       whose context covers `a` and never met the d's would take them with it.
//!   sealed d₁ d₂ a o    stored once more, under a new dot `o` with which nothing is written: `o` is *hollow*
//!   left   a o          whoever has seen `o` has seen the d's. `o` stands for them, and is hollow no more
//! ```
//!
//! Until the d's leave, a delete that has seen all but `o` has seen all of the value, wherever it meets `o`. In: a state, dead
//! actors. Out: the sealed state, what is to leave, the state without that. Absent: when all replicas hold a seal (`fence`).

use super::{DotSet, Fragment, Fragments, KeyState, Siblings, Stamp, Standing};
use crate::id::{ActorId, Dot};
use bytes::Bytes;

/// What is to leave a key's context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departure {
    /// What dead actors had done, and nothing of that live.
    pub leaves: DotSet,
    /// What stands for it in a lattice's claim. Empty: a claim would lose what only the dead name.
    pub seal: DotSet,
    /// All that was written to the value: whoever has seen it has seen the seal.
    pub sealed: DotSet,
}

impl Departure {
    /// Whether a claim from before the seal lies within what was sealed.
    fn holds(&self, claim: &DotSet) -> bool {
        let is_older = !self.seal.is_empty() && !self.seal.within(claim);
        is_older && claim.within(&DotSet::union([&self.sealed, &self.leaves, &self.seal].into_iter()))
    }

    /// What somebody had seen, with the seal if that was all of the value. None: it was not.
    pub fn widened(&self, seen: &DotSet) -> Option<DotSet> {
        let has_seen_all = !self.sealed.is_empty() && self.sealed.within(seen) && !self.seal.within(seen);
        has_seen_all.then(|| DotSet::union([seen, &self.seal].into_iter()))
    }
}

impl KeyState {
    /// What of these dead actors may leave the state. None: nothing.
    pub fn departure(&self, actors: &[ActorId]) -> Option<Departure> {
        let retire = self.retirable(|actor| actors.contains(&actor));
        let seen = self.seen();
        let leaves = seen.minus(&seen.without(&retire));
        if leaves.is_empty() {
            return None;
        }
        let (seal, sealed) = match self {
            KeyState::Lattice(state) => {
                let value = state.iter().next()?;
                (value.hollow.without(&retire), value.written().into_owned())
            }
            KeyState::Causal(_) | KeyState::Lww(_) => (DotSet::new(), DotSet::new()),
        };
        Some(Departure { leaves, seal, sealed })
    }

    /// Without what left. None: it has nothing of that, or holds as live what was not.
    pub fn departed(&self, departure: &Departure) -> Option<KeyState> {
        match self {
            KeyState::Causal(siblings) => {
                let seen = siblings.seen().minus(&departure.leaves);
                if seen == *siblings.seen() {
                    return None;
                }
                let short = Siblings::from_parts(seen, siblings.iter().cloned().collect())?;
                Some(KeyState::Causal(short.with_done(siblings.done().clone())))
            }
            KeyState::Lww(_) => None,
            KeyState::Lattice(state) => {
                let left = state.departed(departure);
                (left != *state).then_some(KeyState::Lattice(left))
            }
        }
    }

    /// A state from elsewhere without what was sealed. All primaries held that, joined or in fragments: what comes late is there, or was
    /// deleted. None: it has nothing of that.
    pub fn since(&self, departure: &Departure) -> Option<KeyState> {
        let KeyState::Lattice(state) = self else { return None };
        let left = state.without(|fragment| departure.holds(&fragment.claim));
        (left.len() < state.len()).then_some(KeyState::Lattice(left))
    }
}

impl Fragments {
    /// The value that claimed `base`, under a hollow dot besides. `value` says the same.
    pub fn seal(
        &mut self,
        base: &DotSet,
        dot: Dot,
        previous: u64,
        stamp: Stamp,
        value: Bytes,
        standing: Standing,
    ) {
        let own = DotSet::single(dot, previous);
        let claim = DotSet::union([base, &own].into_iter());
        let mut hollow = self.hollow_within(&claim);
        hollow.join(&own);
        self.stamp = self.stamp.max(stamp);
        self.add(Fragment { claim, hollow, value, standing });
    }

    /// A value that has not met the seal keeps its claim: to join it with one that has changes nothing.
    fn departed(&self, departure: &Departure) -> Fragments {
        let removed = departure.widened(&self.removed).unwrap_or_else(|| self.removed.clone());
        self.with(removed.minus(&departure.leaves), |fragment| {
            let claim = fragment.claim.minus(&departure.leaves);
            if claim == fragment.claim || claim.is_empty() || !departure.seal.within(&fragment.claim) {
                return fragment.clone();
            }
            Fragment { claim, hollow: DotSet::new(), ..fragment.clone() }
        })
    }

    /// Without these dots among those that count as removed.
    pub(crate) fn forgetting(&self, left: &DotSet) -> Fragments {
        self.with(self.removed.minus(left), Fragment::clone)
    }

    /// With all of this counted as removed besides.
    pub(crate) fn removing(&self, dead: &DotSet) -> Fragments {
        self.with(DotSet::union([&self.removed, dead].into_iter()), Fragment::clone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::codec;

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

    /// A value of two dead actors and one that lives; a delete of something before.
    fn written() -> Fragments {
        let mut state = Fragments::default();
        state.put(dot(1, 1), 0, STAMP, Bytes::from_static(b"gone"), Standing::valid(1));
        state.delete(&state.seen(), dot(2, 1), 0, STAMP, false);
        for (actor, counter) in [(1, 2), (2, 2), (3, 1)] {
            let base = state.iter().next().map(|fragment| fragment.claim.clone());
            let value = Bytes::from(format!("v{actor}"));
            state.applied(base.as_ref(), dot(actor, counter), counter - 1, STAMP, value, Standing::valid(1));
        }
        state
    }

    fn sealed() -> Fragments {
        let mut state = written();
        let base = state.iter().next().map(|fragment| fragment.claim.clone()).expect("a value");
        state.seal(&base, dot(4, 7), 0, STAMP, Bytes::from_static(b"v3"), Standing::valid(1));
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
        KeyState::Lattice(sealed()).departure(&DEAD).expect("two dead actors")
    }

    #[test]
    fn a_claim_that_dead_actors_leave_is_named_by_its_seal() {
        let departure = departure();
        let left = left(&sealed(), &departure);
        assert_eq!(left.seen(), DotSet::union([&dots(&[(3, 1)]), &DotSet::single(dot(4, 7), 0)].into_iter()));
        assert_eq!((left.len(), left.iter().next().map(|f| f.hollow.is_empty())), (1, Some(true)));
        assert_eq!(KeyState::Lattice(left.clone()).departed(&departure), None);
        let record = codec::record(&KeyState::Lattice(sealed()));
        assert_eq!(codec::state(&record), Ok(KeyState::Lattice(sealed())));
        assert_ne!(KeyState::Lattice(sealed()).digest(), KeyState::Lattice(left).digest());
    }

    #[test]
    fn without_a_seal_nothing_stands_for_the_dead() {
        let unsealed = KeyState::Lattice(written()).departure(&DEAD).expect("they are dead");
        assert!(unsealed.seal.is_empty());
        let own = KeyState::Lattice(sealed()).departure(&[ActorId(1), ActorId(4)]).expect("they are dead");
        assert!(own.seal.is_empty(), "a seal of the dead holds nothing together");
    }

    #[test]
    fn a_delete_that_saw_all_that_was_written_takes_the_value_whenever_it_meets_the_seal() {
        let all = written().seen();
        let delete = |mut state: Fragments| {
            state.delete(&all, dot(5, 1), 0, STAMP, false);
            state
        };
        let mut before = delete(written());
        before.sync(&sealed());
        let mut other = sealed();
        other.sync(&delete(written()));
        assert!(before.is_empty() && other.is_empty() && before == other);
        assert!(delete(sealed()).is_empty());
        // After the dead have left it is known what had been sealed, for as long as the grave is.
        let departure = departure();
        let mut late = left(&sealed(), &departure);
        late.sync(&left(&delete(Fragments::default()), &departure));
        assert!(late.is_empty());
        let widened = departure.widened(&all).expect("it saw all");
        assert!(departure.seal.within(&widened) && departure.widened(&widened).is_none());
    }

    #[test]
    fn a_delete_that_never_met_the_dead_takes_nothing_of_theirs() {
        let only = dots(&[(3, 1)]);
        let delete = |mut state: Fragments| {
            state.delete(&only, dot(5, 1), 0, STAMP, false);
            state
        };
        let departure = departure();
        assert_eq!(delete(sealed()).len(), 1);
        assert_eq!(delete(left(&sealed(), &departure)).len(), 1);
        assert_eq!(left(&delete(sealed()), &departure).len(), 1);
        assert_eq!(departure.widened(&only), None);
        let mut at_once = written();
        at_once = at_once.departed(&KeyState::Lattice(written()).departure(&DEAD).expect("dead"));
        assert!(delete(at_once).is_empty(), "which is why nothing leaves without a seal");
    }

    #[test]
    fn an_old_claim_that_comes_back_is_joined_and_leaves_again() {
        let departure = departure();
        let mut state = left(&sealed(), &departure);
        // What was sealed is there, or was deleted with the value: it does not come back.
        let mut part = Fragments::default();
        part.put(dot(2, 2), 1, STAMP, Bytes::from_static(b"v2"), Standing::valid(1));
        let late = KeyState::Lattice(part.clone());
        assert!(late.since(&departure).is_some_and(|left| left.is_empty()));
        // A replica that holds it apart keeps it: its other fragments may lack it.
        assert_eq!(late.departed(&departure), None);
        // Something new was made of it by whoever had not met the seal.
        let base = DotSet::single(dot(2, 2), 1);
        part.applied(Some(&base), dot(6, 1), 0, STAMP, Bytes::from_static(b"v5"), Standing::valid(1));
        let old = KeyState::Lattice(part.clone());
        assert_eq!(old.departed(&departure), None);
        state.sync(&part);
        assert_eq!(state.len(), 2);
        let claims: Vec<DotSet> = state.valid().map(|fragment| fragment.claim.clone()).collect();
        state.joined(&claims, Bytes::from_static(b"v3"), Standing::valid(1));
        let again = left(&state, &departure);
        let news = DotSet::single(dot(6, 1), 0);
        assert_eq!(again.seen(), DotSet::union([&left(&sealed(), &departure).seen(), &news].into_iter()));
        // And what was written beside the seal meanwhile keeps it hollow.
        let mut news = written();
        let base = news.iter().next().map(|fragment| fragment.claim.clone());
        news.applied(base.as_ref(), dot(3, 2), 1, STAMP, Bytes::from_static(b"v4"), Standing::valid(1));
        news.sync(&sealed());
        let claims: Vec<DotSet> = news.valid().map(|fragment| fragment.claim.clone()).collect();
        news.joined(&claims, Bytes::from_static(b"v4"), Standing::valid(1));
        assert_eq!(news.iter().next().map(|f| f.hollow.clone()), Some(DotSet::single(dot(4, 7), 0)));
    }
}
