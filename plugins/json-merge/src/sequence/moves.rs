//! Tells the elements that a side moved within an array from those that it left in place.
//!
//! A side's order is explained with the fewest moves. There can be several such explanations: if two neighbors
//! changed places, either may have moved. The one that interferes least with the other side is taken.

use std::cmp::Reverse;

use super::diff::Pairs;
use super::matching::Matching;

/// The weight of leaving one more element in place, which exceeds the sum of all preferences.
const ELEMENT_WEIGHT: u64 = 1 << 32;

/// What a side did with an element of the base. The other side prefers to leave the greater ones in place.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Stayed,
    /// It moved in some explanations.
    Unclear,
    Moved,
    Removed,
}

/// Orders what both sides put at one place. Moved elements stay as close to their origin as they can, so the
/// result is the same whichever of two neighbors is taken to have moved.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Before(Reverse<usize>),
    Other,
    After(Reverse<usize>),
}

/// Where a side has its elements, relative to the base.
pub(super) struct Places {
    /// For each element: 2n + 1 if it is the base's element n and has not moved, or 2n if it was put before that.
    pub(super) of: Vec<(usize, Origin)>,
    /// For each element of the base.
    pub(super) actions: Vec<Action>,
    /// Pairs of the base's elements that changed places, and of which either may have moved, in their new order.
    pub(super) swaps: Pairs,
    pub(super) has_moves: bool,
}

impl Places {
    pub(super) fn of_sides(matchings: &[Matching; 2]) -> [Places; 2] {
        let pairs = matchings.each_ref().map(Matching::pairs);
        let mut places = [0, 1].map(|side| Places::classify(&matchings[side], &pairs[side]));
        for (side, mut staying) in pairs.into_iter().enumerate() {
            if places[side].has_moves {
                staying = in_place(&staying, &places[1 - side].actions);
            }
            places[side].locate(&matchings[side], staying);
        }
        places
    }

    /// Returns whether the side's element at this position is neither new nor moved.
    pub(super) fn stays(&self, at: usize) -> bool {
        self.of[at].0 % 2 == 1
    }

    /// Finds the actions and swaps.
    fn classify(matching: &Matching, pairs: &Pairs) -> Places {
        let action = |to: &Option<usize>| if to.is_some() { Action::Stayed } else { Action::Removed };
        let mut actions: Vec<_> = matching.forward.iter().map(action).collect();
        let (mut swaps, has_moves) = (Vec::new(), !pairs.is_sorted());
        if has_moves {
            let length = actions.len();
            let ending = heaviest(pairs.iter().map(|&(from, _)| (from, 1)), length);
            let starting = heaviest(pairs.iter().rev().map(|&(from, _)| (length - 1 - from, 1)), length);
            let longest = ending.iter().copied().max().unwrap_or(0);
            // For each n, the last element that can be the nth of those that stay.
            let mut candidates = vec![None; longest as usize + 1];
            for (index, &(from, _)) in pairs.iter().enumerate() {
                if ending[index] + starting[pairs.len() - 1 - index] <= longest {
                    actions[from] = Action::Moved;
                } else if let Some(other) = candidates[ending[index] as usize].replace(from) {
                    (actions[other], actions[from]) = (Action::Unclear, Action::Unclear);
                    swaps.push((other, from));
                }
            }
        }
        Places { of: Vec::with_capacity(matching.backward.len()), actions, swaps, has_moves }
    }

    fn locate(&mut self, matching: &Matching, staying: Pairs) {
        for (from, to) in staying {
            if self.of.len() < to {
                self.insert(&matching.backward[self.of.len()..to], from);
            }
            self.of.push((2 * from + 1, Origin::Other));
        }
        self.insert(&matching.backward[self.of.len()..], matching.forward.len());
    }

    /// Places a run of new or moved elements, given by their positions in the base, before the element `next`.
    fn insert(&mut self, run: &[Option<usize>], next: usize) {
        let leading = run.iter().take_while(|from| from.is_some_and(|from| from < next)).count();
        let trailing = run.iter().rev().take_while(|from| from.is_some_and(|from| from > next)).count();
        for at in 0..run.len() {
            let origin = match (run[0], run[run.len() - 1]) {
                (Some(first), _) if at < leading => Origin::Before(Reverse(first)),
                (_, Some(last)) if at >= run.len() - trailing => Origin::After(Reverse(last)),
                _ => Origin::Other,
            };
            self.of.push((2 * next, origin));
        }
    }
}

/// Returns as many pairs as possible that ascend, and prefers the elements on which the other side acted.
fn in_place(pairs: &Pairs, other: &[Action]) -> Pairs {
    let weight = |from: usize| ELEMENT_WEIGHT + other[from] as u64;
    let totals = heaviest(pairs.iter().map(|&(from, _)| (from, weight(from))), other.len());
    let (mut remaining, mut limit) = (totals.iter().copied().max().unwrap_or(0), other.len());
    let mut staying = Vec::new();
    for (&(from, to), total) in pairs.iter().zip(totals).rev() {
        if total == remaining && from < limit {
            staying.push((from, to));
            (remaining, limit) = (remaining - weight(from), from);
        }
    }
    staying.reverse();
    staying
}

/// Takes distinct numbers below `limit` with their weights. Returns for each the greatest weight of an ascending
/// subsequence that ends with it.
fn heaviest(numbers: impl Iterator<Item = (usize, u64)>, limit: usize) -> Vec<u64> {
    // A Fenwick tree of prefix maxima.
    let mut tree = vec![0; limit];
    let mut totals = Vec::new();
    for (number, weight) in numbers {
        let (mut before, mut end) = (0, number);
        while end > 0 {
            before = before.max(tree[end - 1]);
            end &= end - 1;
        }
        let mut at = number;
        while at < limit {
            tree[at] = tree[at].max(before + weight);
            at |= at + 1;
        }
        totals.push(before + weight);
    }
    totals
}
