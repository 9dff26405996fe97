//! Sets of dots, which represent what a replica or client has seen of a key, and what a value contains.
//!
//! An actor has one counter for all keys, so its dots for one key have gaps. A set stores spans `(after,
//! upto]` between consecutive dots *of this key*: a coordinator knows its last dot of the key, and starts a
//! new dot's span there. Normally that gives one span `(0, n]` per actor, which is a version vector.
//!
//! Unlike a version vector, a set never claims a dot that it has not seen (R13). That matters when a client
//! saw its own put but not the sibling before it, or when a fragment could not be joined with an earlier one
//! (R5). See `docs/decisions/retries.md`.

use crate::base::id::{ActorId, Dot};

/// Dots `actor:n` with `after < n ≤ upto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    /// The actor.
    pub actor: ActorId,
    /// The lower bound, exclusive.
    pub after: u64,
    /// The upper bound, inclusive.
    pub upto: u64,
}

/// A set of dots, stored as spans that are sorted by actor and counter and neither overlap nor touch.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DotSet {
    spans: Vec<Span>,
}

impl std::fmt::Debug for DotSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut set = f.debug_set();
        for Span { actor, after, upto } in &self.spans {
            set.entry(&format_args!("{actor:?}:{}-{upto}", after + 1));
        }
        set.finish()
    }
}

impl DotSet {
    /// Returns the empty set.
    pub fn new() -> DotSet {
        DotSet::default()
    }

    /// Returns the set of one dot. `previous` is its actor's previous counter for this key, or 0.
    pub fn single(dot: Dot, previous: u64) -> DotSet {
        assert!(previous < dot.counter, "a dot follows the one before it");
        DotSet { spans: vec![Span { actor: dot.actor, after: previous, upto: dot.counter }] }
    }

    /// Returns the set of exactly this dot.
    pub(crate) fn only(dot: Dot) -> DotSet {
        DotSet::single(dot, dot.counter - 1)
    }

    /// Returns the union of any number of sets, with a single sort of their spans.
    pub fn union<'a>(sets: impl Iterator<Item = &'a DotSet>) -> DotSet {
        let mut all = DotSet { spans: sets.flat_map(|set| set.spans.iter().copied()).collect() };
        all.merge();
        all
    }

    /// Builds a set from decoded spans. Returns `None` unless they are in canonical form.
    pub fn from_spans(spans: Vec<Span>) -> Option<DotSet> {
        let forward = spans.iter().all(|span| span.after < span.upto);
        let disjoint = spans.windows(2).all(|pair| {
            pair[0].actor < pair[1].actor || (pair[0].actor == pair[1].actor && pair[0].upto < pair[1].after)
        });
        (forward && disjoint).then_some(DotSet { spans })
    }

    /// Returns the spans, sorted by actor and counter.
    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// Returns whether the set contains `dot`.
    pub fn contains(&self, dot: Dot) -> bool {
        let at = self.spans.partition_point(|span| (span.actor, span.upto) < (dot.actor, dot.counter));
        self.spans.get(at).is_some_and(|span| span.actor == dot.actor && span.after < dot.counter)
    }

    /// Returns the highest counter of `actor`, or 0 if it has none.
    pub fn last(&self, actor: ActorId) -> u64 {
        let after = self.spans.partition_point(|span| span.actor <= actor);
        match after.checked_sub(1).map(|index| self.spans[index]) {
            Some(span) if span.actor == actor => span.upto,
            _ => 0,
        }
    }

    /// Adds a newly issued dot, whose span starts at its actor's last dot in this set.
    pub fn issue(&mut self, dot: Dot) {
        self.join(&DotSet::single(dot, self.last(dot.actor)));
    }

    /// Adds all dots of `other`.
    pub fn join(&mut self, other: &DotSet) {
        if let Some(first) = other.spans.iter().position(|span| !self.widen(span)) {
            self.spans.extend_from_slice(&other.spans[first..]);
            self.merge();
        }
    }

    /// Adds a span that touches exactly one existing span, which is the common case. Otherwise changes
    /// nothing and returns false.
    fn widen(&mut self, span: &Span) -> bool {
        let at = self.spans.partition_point(|own| (own.actor, own.upto) < (span.actor, span.after));
        let meets = |own: &Span| own.actor == span.actor && own.after <= span.upto;
        match &mut self.spans[at..] {
            [_, next, ..] if meets(next) => false,
            [own, ..] if meets(own) => {
                (own.after, own.upto) = (own.after.min(span.after), own.upto.max(span.upto));
                true
            }
            _ => false,
        }
    }

    /// Restores canonical form.
    fn merge(&mut self) {
        self.spans.sort_unstable();
        self.spans.dedup_by(|span, last| {
            let meets = last.actor == span.actor && span.after <= last.upto;
            if meets {
                last.upto = last.upto.max(span.upto);
            }
            meets
        });
    }

    /// Returns whether this is a subset of `other`.
    pub fn within(&self, other: &DotSet) -> bool {
        #[cfg(test)]
        COMPARISONS.set(COMPARISONS.get() + 1);
        self.spans.iter().all(|span| {
            let at =
                other.spans.partition_point(|theirs| (theirs.actor, theirs.upto) < (span.actor, span.upto));
            other.spans.get(at).is_some_and(|theirs| theirs.actor == span.actor && theirs.after <= span.after)
        })
    }

    /// Returns the dots that are not in `other`.
    pub fn minus(&self, other: &DotSet) -> DotSet {
        let mut left = DotSet::new();
        for span in &self.spans {
            let mut after = span.after;
            let meets =
                |hole: &&Span| hole.actor == span.actor && hole.after < span.upto && span.after < hole.upto;
            for hole in other.spans.iter().filter(meets) {
                if after < hole.after {
                    left.push(Span { after, upto: hole.after, ..*span });
                }
                after = hole.upto;
            }
            if after < span.upto {
                left.push(Span { after, ..*span });
            }
        }
        left
    }

    /// Returns the dots that both sets have.
    pub(crate) fn intersection(&self, other: &DotSet) -> DotSet {
        self.minus(&self.minus(other))
    }

    /// Returns the highest dot.
    pub(crate) fn last_dot(&self) -> Option<Dot> {
        self.spans.last().map(|span| Dot { actor: span.actor, counter: span.upto })
    }

    /// Returns the set without `dot` and its actor's later dots.
    pub(crate) fn before(&self, dot: Dot) -> DotSet {
        self.minus(&DotSet::single(Dot { counter: u64::MAX, ..dot }, dot.counter - 1))
    }

    /// Returns the dots that are above all of their actors' dots in `other`.
    pub(crate) fn after(&self, other: &DotSet) -> DotSet {
        let earlier =
            other.spans.iter().map(|span| DotSet::single(Dot { actor: span.actor, counter: span.upto }, 0));
        earlier.fold(self.clone(), |later, earlier| later.minus(&earlier))
    }

    /// Returns the highest dot of each actor.
    pub(crate) fn last_of_each_actor(&self) -> DotSet {
        let lasts = self.spans.chunk_by(|one, next| one.actor == next.actor).filter_map(<[Span]>::last);
        let mut dots = DotSet::new();
        lasts.for_each(|span| dots.push(Span { after: span.upto - 1, ..*span }));
        dots
    }

    /// Returns the number of distinct actors.
    pub fn actors(&self) -> usize {
        let first = |index: &usize| *index == 0 || self.spans[index - 1].actor != self.spans[*index].actor;
        (0..self.spans.len()).filter(first).count()
    }

    /// Appends a span, which must sort after all existing ones.
    pub(super) fn push(&mut self, span: Span) {
        self.spans.push(span);
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }
}

#[cfg(test)]
thread_local! {
    static COMPARISONS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Returns how many subset checks this thread has made. Tests use it instead of measuring time.
#[cfg(test)]
pub(crate) fn comparisons() -> u64 {
    COMPARISONS.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dot(actor: u64, counter: u64) -> Dot {
        Dot { actor: ActorId(actor), counter }
    }

    #[test]
    fn consecutive_dots_of_a_key_become_one_span() {
        let mut seen = DotSet::new();
        for counter in [3, 9, 40] {
            seen.issue(dot(1, counter));
        }
        assert_eq!(seen.spans(), [Span { actor: ActorId(1), after: 0, upto: 40 }]);
        assert_eq!((seen.last(ActorId(1)), seen.last(ActorId(2)), seen.actors()), (40, 0, 1));
    }

    #[test]
    fn a_dot_without_the_one_before_it_does_not_claim_it() {
        let own = DotSet::single(dot(1, 9), 3);
        assert!(own.contains(dot(1, 9)));
        assert!(!own.contains(dot(1, 3)));
        let mut joined = DotSet::single(dot(1, 3), 0);
        assert!(!own.within(&joined));
        joined.join(&own);
        assert_eq!(joined, DotSet::single(dot(1, 9), 0));
        assert!(own.within(&joined));
    }

    #[test]
    fn what_is_left_of_a_set_is_each_dot_that_the_other_lacks() {
        let spans = |spans: &[(u64, u64, u64)]| {
            let spans = spans.iter().map(|(actor, after, upto)| Span {
                actor: ActorId(*actor),
                after: *after,
                upto: *upto,
            });
            DotSet::from_spans(spans.collect()).unwrap()
        };
        let all = spans(&[(1, 0, 10), (2, 5, 6), (3, 0, 2), (3, 4, 8)]);
        for (less, left) in [
            (spans(&[]), all.clone()),
            (all.clone(), spans(&[])),
            (
                spans(&[(1, 0, 3), (1, 4, 6), (1, 9, 12)]),
                spans(&[(1, 3, 4), (1, 6, 9), (2, 5, 6), (3, 0, 2), (3, 4, 8)]),
            ),
            (spans(&[(2, 0, 5), (2, 6, 9)]), all.clone()),
            (spans(&[(1, 0, 10), (2, 0, 9), (3, 1, 5)]), spans(&[(3, 0, 1), (3, 5, 8)])),
        ] {
            assert_eq!(all.minus(&less), left);
            assert!(DotSet::from_spans(left.spans().to_vec()).is_some());
        }
    }

    #[test]
    fn only_canonical_spans_decode() {
        let span = |actor, after, upto| Span { actor: ActorId(actor), after, upto };
        assert!(DotSet::from_spans(vec![span(1, 0, 3), span(1, 4, 5), span(2, 0, 1)]).is_some());
        for bad in [
            vec![span(1, 3, 3)],
            vec![span(2, 0, 1), span(1, 0, 1)],
            vec![span(1, 0, 3), span(1, 3, 5)],
            vec![span(1, 4, 5), span(1, 0, 3)],
        ] {
            assert!(DotSet::from_spans(bad.clone()).is_none(), "{bad:?}");
        }
    }
}
