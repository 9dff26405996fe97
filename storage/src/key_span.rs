//! Half-open key spans, which describe damage, exports and removals, and set operations on them.
//!
//! Unlike a `KeyRange`, a span is always bounded at both ends.

use std::ops::Bound;

use bytes::Bytes;

use crate::limits::KEY_BYTES_MAX;

/// The keys from `from` (included) to `to` (excluded).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeySpan {
    /// The start of the span, inclusive.
    pub from: Bytes,
    /// The end of the span, exclusive.
    pub to: Bytes,
}

impl KeySpan {
    /// Returns the span of all possible keys.
    pub(crate) fn all() -> KeySpan {
        KeySpan { from: Bytes::new(), to: Bytes::from_static(&[0xff; KEY_BYTES_MAX + 1]) }
    }

    pub(crate) fn overlaps(&self, other: &KeySpan) -> bool {
        self.from < other.to && other.from < self.to
    }

    /// Returns the span that contains only `key`.
    pub fn of_key(key: &[u8]) -> KeySpan {
        KeySpan { from: Bytes::copy_from_slice(key), to: successor(key) }
    }

    /// Returns whether the span contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from <= key && key < self.to.as_ref()
    }

    /// Returns the intersection of two spans, or `None` if it is empty.
    pub fn intersection(&self, other: &KeySpan) -> Option<KeySpan> {
        let (from, to) = ((&self.from).max(&other.from).clone(), (&self.to).min(&other.to).clone());
        (from < to).then_some(KeySpan { from, to })
    }

    /// Returns the part of the span within the given bounds.
    pub(crate) fn within(self, from: &Bound<Vec<u8>>, to: &Bound<Vec<u8>>) -> Option<KeySpan> {
        let first = match from {
            Bound::Included(key) => Bytes::copy_from_slice(key),
            Bound::Excluded(key) => successor(key),
            Bound::Unbounded => Bytes::new(),
        };
        let end = match to {
            Bound::Included(key) => successor(key),
            Bound::Excluded(key) => Bytes::copy_from_slice(key),
            Bound::Unbounded => self.to.clone(),
        };
        self.intersection(&KeySpan { from: first, to: end })
    }

    /// Returns the parts of the span outside `others`, which must be sorted and disjoint.
    pub(crate) fn without(&self, others: &[KeySpan]) -> Vec<KeySpan> {
        let mut left = Vec::new();
        let mut from = self.from.clone();
        let first = others.partition_point(|other| other.to <= self.from);
        for other in others[first..].iter().map_while(|other| self.intersection(other)) {
            if from < other.from {
                left.push(KeySpan { from, to: other.from });
            }
            from = other.to;
        }
        if from < self.to {
            left.push(KeySpan { from, to: self.to.clone() });
        }
        left
    }
}

/// Returns the smallest key that is greater than `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

/// Returns whether any of `spans`, which must be sorted and disjoint, contains `key`.
pub(crate) fn any_contains(spans: &[KeySpan], key: &[u8]) -> bool {
    let after = spans.partition_point(|span| span.from <= key);
    after.checked_sub(1).is_some_and(|at| spans[at].contains(key))
}

/// Adds a span to a sorted, disjoint list, coalescing spans that overlap or touch.
pub(crate) fn add(spans: &mut Vec<KeySpan>, mut span: KeySpan) {
    let first = spans.partition_point(|held| held.to < span.from);
    let end = spans.partition_point(|held| held.from <= span.to);
    if first < end {
        span.from = span.from.min(spans[first].from.clone());
        span.to = span.to.max(spans[end - 1].to.clone());
    }
    spans.splice(first..end.max(first), [span]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(text: &str) -> KeySpan {
        let (from, to) = text.split_once('-').expect("a dash");
        KeySpan { from: Bytes::from(from.to_owned()), to: Bytes::from(to.to_owned()) }
    }

    fn spans(text: &str) -> Vec<KeySpan> {
        text.split_whitespace().map(span).collect()
    }

    #[test]
    fn spans_that_touch_become_one_and_others_stay_in_order() {
        for (held, added, expected) in [
            ("", "c-d", "c-d"),
            ("a-b e-f", "c-d", "a-b c-d e-f"),
            ("a-b e-f", "b-e", "a-f"),
            ("a-b e-f", "a-c", "a-c e-f"),
            ("a-f", "b-c", "a-f"),
            ("b-c d-e f-g", "a-z", "a-z"),
            ("b-c", "a-b", "a-c"),
        ] {
            let mut held = spans(held);
            add(&mut held, span(added));
            assert_eq!(held, spans(expected), "{added}");
        }
    }

    #[test]
    fn what_is_left_without_others_is_what_they_do_not_hold() {
        for (whole, others, expected) in [
            ("b-f", "", "b-f"),
            ("b-f", "a-z", ""),
            ("b-f", "a-c", "c-f"),
            ("b-f", "c-d e-z", "b-c d-e"),
            ("b-f", "a-b f-z", "b-f"),
        ] {
            assert_eq!(span(whole).without(&spans(others)), spans(expected), "{whole} without {others}");
        }
        let held = spans("b-c e-g");
        let inside = |key: &str| any_contains(&held, key.as_bytes());
        assert!(inside("b") && inside("ba") && inside("f") && !inside("c") && !inside("a") && !inside("g"));
    }
}
