//! The spans of one actor's dots, each with a payload. No span lies within another.
//!
//! ```text
//!   one actor:   (0, 40] sum 71    (80, 81] id, +1    (81, 82] id, -3        a join drops nested spans
//! ```

use std::collections::BTreeMap;

/// Iterates over `(actor, (after, upto), payload)` in order.
pub(crate) fn of_all<P: Ord>(
    actors: &BTreeMap<u64, Spans<P>>,
) -> impl Iterator<Item = (u64, (u64, u64), &P)> + Clone {
    actors
        .iter()
        .flat_map(|(&actor, spans)| spans.iter().map(move |(after, upto, said)| (actor, (after, upto), said)))
}

/// Spans `(after, upto]`. Of two nested spans only the larger is kept, and of two equal spans the one with
/// the greater payload. The join is therefore a lattice on any spans, even forged ones that overlap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Spans<P>(Vec<Span<P>>);

/// One span. Because spans do not nest, sorting by either end gives the same order.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Span<P> {
    after: u64,
    upto: u64,
    said: P,
}

impl<P> Default for Spans<P> {
    fn default() -> Spans<P> {
        Spans(Vec::new())
    }
}

impl<P> Span<P> {
    fn contains<Q>(&self, other: &Span<Q>) -> bool {
        self.after <= other.after && other.upto <= self.upto
    }
}

impl<P: Ord> Spans<P> {
    pub(crate) fn with_capacity(spans: usize) -> Spans<P> {
        Spans(Vec::with_capacity(spans))
    }

    /// Returns the index of the first span that ends at or after `counter`.
    fn reaching(&self, counter: u64) -> usize {
        // Most lookups are for the latest counter.
        match self.0.last() {
            Some(last) if last.upto < counter => self.0.len(),
            _ => self.0.partition_point(|span| span.upto < counter),
        }
    }

    /// Returns whether a span contains the counter.
    pub(crate) fn contains(&self, counter: u64) -> bool {
        self.0.get(self.reaching(counter)).is_some_and(|span| span.after < counter)
    }

    /// Returns whether the spans together contain every counter in `(after, upto]`.
    pub(crate) fn covers(&self, mut after: u64, upto: u64) -> bool {
        for span in &self.0 {
            if span.after <= after {
                after = after.max(span.upto);
            }
        }
        after >= upto
    }

    /// Returns the counter after which the first span begins.
    pub(crate) fn after(&self) -> u64 {
        self.0.first().map_or(0, |span| span.after)
    }

    /// Returns the highest counter.
    pub(crate) fn upto(&self) -> u64 {
        self.0.last().map_or(0, |span| span.upto)
    }

    /// Iterates over `(after, upto, payload)` in order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, u64, &P)> + Clone {
        self.0.iter().map(|span| (span.after, span.upto, &span.said))
    }

    /// Returns the payload of exactly this span.
    pub(crate) fn get(&self, after: u64, upto: u64) -> Option<&P> {
        let span = self.0.get(self.reaching(upto))?;
        ((span.after, span.upto) == (after, upto)).then_some(&span.said)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends a span. Returns false if it is empty, out of order, or nested with the last one.
    pub(crate) fn push(&mut self, after: u64, upto: u64, said: P) -> bool {
        let is_next = after < upto && self.0.last().is_none_or(|last| last.after < after && last.upto < upto);
        if is_next {
            self.0.push(Span { after, upto, said });
        }
        is_next
    }

    /// Adds a span, unless it lies within another, and removes the spans within it.
    pub(crate) fn insert(&mut self, after: u64, upto: u64, said: P) {
        let (at, new) = (self.reaching(upto), Span { after, upto, said });
        let mut end = at;
        if let Some(known) = self.0.get_mut(at) {
            if known.contains(&new) {
                if new.contains(known) && known.said < new.said {
                    known.said = new.said;
                }
                return;
            }
            end += usize::from(new.contains(known));
        }
        let begin = self.0[..at].partition_point(|span| span.after < after);
        self.0.splice(begin..end, [new]);
    }

    pub(crate) fn join(&mut self, other: &Spans<P>)
    where
        P: Clone,
    {
        // Replicas usually share a prefix.
        let mut same = 0;
        for (ours, theirs) in self.0.iter_mut().zip(&other.0) {
            if (ours.after, ours.upto) != (theirs.after, theirs.upto) {
                break;
            }
            if ours.said < theirs.said {
                ours.said = theirs.said.clone();
            }
            same += 1;
        }
        let theirs = &other.0[same..];
        if same == self.0.len() {
            self.0.extend_from_slice(theirs);
        } else if !theirs.is_empty() {
            let ours = self.0.split_off(same);
            self.0.reserve(ours.len() + theirs.len());
            self.join_rest(ours, theirs);
        }
    }

    /// Merges two sorted lists: the span that begins first comes next, unless the other contains it.
    fn join_rest(&mut self, ours: Vec<Span<P>>, theirs: &[Span<P>])
    where
        P: Clone,
    {
        let (mut ours, mut theirs) = (ours.into_iter().peekable(), theirs.iter().peekable());
        while let (Some(our), Some(their)) = (ours.peek(), theirs.peek()) {
            match (our.contains(their), their.contains(our)) {
                (true, true) => {
                    if our.said < their.said {
                        ours.next();
                    } else {
                        theirs.next();
                    }
                }
                (true, false) => _ = theirs.next(),
                (false, true) => _ = ours.next(),
                (false, false) if our.after < their.after => self.0.extend(ours.next()),
                (false, false) => self.0.extend(theirs.next().cloned()),
            }
        }
        self.0.extend(ours);
        self.0.extend(theirs.cloned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_plugin_sdk::testing::Choices;

    /// Returns arbitrary spans, which may overlap.
    fn forged(choices: &mut Choices) -> Spans<u64> {
        let mut spans = Spans::default();
        for _ in 0..choices.below(8) {
            let after = choices.below(12);
            spans.insert(after, after + 1 + choices.below(6), choices.below(3));
        }
        spans
    }

    #[test]
    fn the_join_is_a_lattice_on_any_spans() {
        let mut choices = Choices::new(b"spans");
        let join = |a: &Spans<u64>, b: &Spans<u64>| {
            let mut joined = a.clone();
            joined.join(b);
            joined
        };
        for _ in 0..20_000 {
            let (a, b, c) = (forged(&mut choices), forged(&mut choices), forged(&mut choices));
            assert_eq!(join(&a, &a), a);
            assert_eq!(join(&a, &b), join(&b, &a), "{a:?} {b:?}");
            assert_eq!(join(&join(&a, &b), &c), join(&a, &join(&b, &c)), "{a:?} {b:?} {c:?}");
            for counter in 1..20 {
                let either = a.contains(counter) || b.contains(counter);
                assert_eq!(join(&a, &b).contains(counter), either, "{counter} of {a:?} {b:?}");
            }
        }
    }
}
