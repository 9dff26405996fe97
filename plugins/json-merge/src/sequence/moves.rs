//! Tells the elements that a side moved from those that it left in place.

use super::diff;
use super::matching::Matching;

/// Where a side has its elements, relative to the base.
pub(super) struct Places {
    /// For each element: 2n + 1 if it is the base's element n and has not moved, or 2n if it was put before that.
    pub(super) of: Vec<usize>,
    /// For each element of the base, whether it moved, or another one moved past it.
    is_disturbed: Vec<bool>,
}

impl Places {
    /// Explains a side's order with the fewest moves.
    pub(super) fn new(matching: &Matching) -> Places {
        let pairs = matching.pairs();
        let mut is_disturbed = vec![false; matching.forward.len()];
        let mut highest = 0;
        for &(from, _) in &pairs {
            is_disturbed[from] |= from < highest;
            highest = highest.max(from);
        }
        let mut lowest = usize::MAX;
        for &(from, _) in pairs.iter().rev() {
            is_disturbed[from] |= from > lowest;
            lowest = lowest.min(from);
        }

        let mut of = Vec::with_capacity(matching.backward.len());
        for (from, to) in diff::ascending(pairs) {
            of.resize(to, 2 * from);
            of.push(2 * from + 1);
        }
        of.resize(matching.backward.len(), 2 * matching.forward.len());
        Places { of, is_disturbed }
    }

    /// Returns whether the side's element at this position is neither new nor moved.
    pub(super) fn stays(&self, at: usize) -> bool {
        self.of[at] % 2 == 1
    }

    /// Returns whether the moves of both sides concern a common element.
    pub(super) fn overlaps(&self, other: &Places) -> bool {
        self.is_disturbed.iter().zip(&other.is_disturbed).any(|(one, other)| *one && *other)
    }
}
