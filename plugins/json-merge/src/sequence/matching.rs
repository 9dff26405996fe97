//! Finds out which element of the base each element of a side is a version of.

use std::ops::Range;

use super::diff::{self, Pairs};
use super::elements::{Element, Elements, identities};
use super::readings::Readings;
use super::work::{TooMuchWork, Work};
use super::{is_positional, similarity};

/// Longer arrays are first split at their unique elements, because a diff of all of them may cost too much.
const UNSPLIT_MAX: usize = 500;

/// A one-to-one relation between some positions of two lists, such as the base and a side.
pub(super) struct Matching {
    /// For each position of the first list, that in the second.
    pub(super) forward: Vec<Option<usize>>,
    pub(super) backward: Vec<Option<usize>>,
}

impl Matching {
    pub(super) fn new(first: usize, second: usize) -> Matching {
        Matching { forward: vec![None; first], backward: vec![None; second] }
    }

    /// Relates two positions, unless one of them is taken.
    pub(super) fn link(&mut self, from: usize, to: usize) {
        if self.forward[from].is_none() && self.backward[to].is_none() {
            self.forward[from] = Some(to);
            self.backward[to] = Some(from);
        }
    }

    /// Returns the related positions, in the order of the second list.
    pub(super) fn pairs(&self) -> Pairs {
        let mut pairs = Vec::with_capacity(self.backward.len());
        pairs.extend(self.backward.iter().enumerate().filter_map(|(to, from)| Some(((*from)?, to))));
        pairs
    }

    pub(super) fn lengths(&self) -> (usize, usize) {
        (self.forward.len(), self.backward.len())
    }
}

/// Matches the base with each side. The readings are needed if elements repeat.
pub(super) fn with_base(
    elements: &Elements<'_>,
    readings: Option<&Readings>,
    work: &mut Work,
) -> Result<[Matching; 2], TooMuchWork> {
    let mut matchings = [0, 1].map(|side| {
        let mut matching = Matching::new(elements.base.len(), elements.sides[side].len());
        elements.followed(side).into_iter().for_each(|(from, to)| matching.link(from, to));
        matching
    });
    for window in readings.iter().flat_map(|readings| &readings.windows) {
        let chosen = window.chosen();
        for (side, matching) in matchings.iter_mut().enumerate() {
            let Some(chosen) = &chosen else {
                link_equal(elements, side, [&window.base, &window.sides[side]], matching, work)?;
                continue;
            };
            for &(from, to) in &chosen[side] {
                let (old, new) = (&elements.base[from], &elements.sides[side][to]);
                // What a container replaces is left to its similarity.
                if old.identity == new.identity || !(old.value.is_container() || new.value.is_container()) {
                    matching.link(from, to);
                }
            }
        }
    }
    let mut edits = [edited(elements, &matchings, 0, work)?, edited(elements, &matchings, 1, work)?];
    if edits.iter().any(|edits| !edits.is_empty()) {
        drop_common_additions(elements, &matchings, &mut edits);
    }
    for (matching, edits) in matchings.iter_mut().zip(edits) {
        for (from, to) in edits {
            matching.link(from, to);
        }
    }
    Ok(matchings)
}

/// Drops the edits that are better explained as an element that both sides added, which would else appear twice.
fn drop_common_additions(elements: &Elements<'_>, matchings: &[Matching; 2], edits: &mut [Pairs; 2]) {
    let content = |side: usize, at: usize| elements.sides[side][at].content.0;
    // From ["a","b"] to ["x"] and to ["y","x"], "x" is not an edit of both "a" and "b".
    let results = [0, 1].map(|side| {
        let mut results = vec![None; elements.base.len()];
        for &(from, to) in &edits[side] {
            results[from] = Some(content(side, to));
        }
        results
    });
    for (side, other) in [(0, 1), (1, 0)] {
        let new = added(&elements.sides[other], &matchings[other], &[]);
        edits[side].retain(|&(from, to)| {
            let is_uncontested =
                matchings[other].forward[from].is_some() || results[0][from] == results[1][from];
            is_uncontested || new.binary_search(&content(side, to)).is_err()
        });
    }
    // From ["a"] to ["b"] and to ["a","b"], both sides added "b".
    let new = [0, 1].map(|side| added(&elements.sides[side], &matchings[side], &edits[side]));
    for (side, other) in [(0, 1), (1, 0)] {
        edits[side].retain(|&(from, to)| {
            // From [5,0] to [6,0] and to [5,0,6], that reading would shift the numbers that follow.
            let holds_a_position = is_positional(elements.sides[side][to].value)
                && matchings.iter().all(|matching| matches!(matching.forward.get(from + 1), Some(Some(_))))
                && matchings[other].forward[from].is_some();
            holds_a_position
                || results[0][from] == results[1][from]
                || new[other].binary_search(&content(side, to)).is_err()
        });
    }
}

/// Matches the equal elements in a stretch of the base and of a side by a diff.
fn link_equal(
    elements: &Elements<'_>,
    side: usize,
    [olds, news]: [&Range<usize>; 2],
    matching: &mut Matching,
    work: &mut Work,
) -> Result<(), TooMuchWork> {
    let mut splits = Vec::new();
    if olds.len() > UNSPLIT_MAX {
        let inside = |to: usize| {
            Some((matching.backward[to].filter(|from| olds.contains(from))? - olds.start, to - news.start))
        };
        splits = diff::ascending(news.clone().filter_map(inside).collect());
    }
    for [old, new] in diff::gaps(&splits, (olds.len(), news.len())) {
        let old = olds.start + old.start..olds.start + old.end;
        let new = news.start + new.start..news.start + new.end;
        if matching.forward[old.clone()].contains(&None) && matching.backward[new.clone()].contains(&None) {
            let [one, other] = [&elements.base[old.clone()], &elements.sides[side][new.clone()]]
                .map(|list| identities(list).collect::<Vec<_>>());
            for (from, to) in diff::common(&one, &other, work)? {
                matching.link(old.start + from, new.start + to);
            }
        }
    }
    Ok(())
}

/// Pairs a side's remaining elements with those of the base that were between the same neighbors.
fn edited(
    elements: &Elements<'_>,
    matchings: &[Matching; 2],
    side: usize,
    work: &mut Work,
) -> Result<Pairs, TooMuchWork> {
    let (own, other) = (&matchings[side], &matchings[1 - side]);
    let mut edits = Vec::new();
    if !own.forward.contains(&None) {
        return Ok(edits);
    }
    for [olds, news] in diff::gaps(&diff::ascending(own.pairs()), own.lengths()) {
        let olds: Vec<_> = olds.filter(|&at| own.forward[at].is_none()).collect();
        let news: Vec<_> = news.filter(|&at| own.backward[at].is_none()).collect();
        if olds.is_empty() || news.is_empty() {
            continue;
        }
        let old: Vec<_> = olds.iter().map(|&at| elements.base[at]).collect();
        let new: Vec<_> = news.iter().map(|&at| elements.sides[side][at]).collect();
        // Elements with different labels are never versions of each other.
        if old.iter().chain(&new).all(Element::is_identified) {
            continue;
        }
        let is_untouched = |at: usize| {
            other.forward[olds[at]].is_some_and(|to| elements.sides[1 - side][to].content == old[at].content)
        };
        match similarity::edited(&old, &new, is_untouched, work) {
            Ok(pairs) => edits.extend(pairs.into_iter().map(|(from, to)| (olds[from], news[to]))),
            // If the other side changed none of these elements, replacing them has the same effect as editing them.
            Err(TooMuchWork) if (0..old.len()).all(is_untouched) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(edits)
}

/// Returns the sorted contents of a side's elements that are neither matched nor edited.
fn added(side: &[Element<'_>], matching: &Matching, edits: &[(usize, usize)]) -> Vec<u32> {
    let mut is_new: Vec<_> = matching.backward.iter().map(Option::is_none).collect();
    for &(_, to) in edits {
        is_new[to] = false;
    }
    let mut contents: Vec<_> =
        (0..side.len()).filter(|&at| is_new[at]).map(|at| side[at].content.0).collect();
    contents.sort_unstable();
    contents
}
