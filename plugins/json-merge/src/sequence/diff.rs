//! Finds common subsequences, as pairs of positions that ascend in both lists.

use std::ops::Range;

use gix_imara_diff::{Algorithm, Diff, InternedInput, Token};

use super::work::{TooMuchWork, Work};

/// The worst cost of a diff for each token and each edit that it searches.
const STEP_COST: usize = 40;
/// The diff gives up on a minimal result, so its cost for each token stops growing at about this many edits.
const EDITS_MAX: usize = 1000;

pub(super) type Pairs = Vec<(usize, usize)>;

/// Returns a long common subsequence.
pub(super) fn common(one: &[Token], other: &[Token], work: &mut Work) -> Result<Pairs, TooMuchWork> {
    let (prefix, suffix) = equal_ends(one, other, Token::eq);
    let (end, other_end) = (one.len() - suffix, other.len() - suffix);

    let mut pairs: Pairs = (0..prefix).zip(0..prefix).collect();
    if prefix < end && prefix < other_end {
        let middle = myers(&one[prefix..end], &other[prefix..other_end], work)?;
        pairs.extend(middle.into_iter().map(|(a, b)| (prefix + a, prefix + b)));
    }
    pairs.extend((end..one.len()).zip(other_end..));

    // From [0,1] to [1,1,7], the first element changed. A diff may as well say that the second moved up.
    let in_place = (0..one.len().min(other.len())).filter(|&at| one[at] == other[at]);
    if pairs.len() > prefix && in_place.clone().count() >= pairs.len() {
        return Ok(in_place.map(|at| (at, at)).collect());
    }
    Ok(pairs)
}

/// Returns the lengths of the common prefix, and of the common suffix of the rest.
pub(super) fn equal_ends<T>(one: &[T], other: &[T], same: impl Fn(&T, &T) -> bool) -> (usize, usize) {
    let prefix = one.iter().zip(other).take_while(|(a, b)| same(a, b)).count();
    let ends = one[prefix..].iter().rev().zip(other[prefix..].iter().rev());
    (prefix, ends.take_while(|(a, b)| same(a, b)).count())
}

fn myers(one: &[Token], other: &[Token], work: &mut Work) -> Result<Pairs, TooMuchWork> {
    let mut input = InternedInput::default();
    input.update_before(one.iter().map(|token| token.0));
    let known = input.interner.num_tokens();
    input.update_after(other.iter().map(|token| token.0));
    let shared = input.after.iter().filter(|token| token.0 < known).count();
    if shared == 0 {
        return Ok(Vec::new());
    }
    let tokens = one.len() + shared;
    work.spend(tokens, STEP_COST * tokens.min(EDITS_MAX))?;
    let mut diff = Diff::compute(Algorithm::Myers, &input);
    // Among repeated elements, this puts the same edit at the same place on both sides.
    diff.postprocess_no_heuristic(&input);
    let kept = (0..one.len()).filter(|&at| !diff.is_removed(at as u32));
    Ok(kept.zip((0..other.len()).filter(|&at| !diff.is_added(at as u32))).collect())
}

/// Of pairs whose second positions ascend, returns as many as possible whose first positions ascend too.
pub(super) fn ascending(pairs: Pairs) -> Pairs {
    if pairs.is_sorted() {
        return pairs;
    }
    // Patience sorting: `ends[n]` is the lowest pair that ends a subsequence of n + 1 pairs.
    let mut ends: Vec<usize> = Vec::new();
    let mut previous = Vec::with_capacity(pairs.len());
    for (index, pair) in pairs.iter().enumerate() {
        let length = ends.partition_point(|&end| pairs[end].0 < pair.0);
        previous.push(ends[..length].last().copied());
        if length == ends.len() {
            ends.push(index);
        } else {
            ends[length] = index;
        }
    }
    let indexes = std::iter::successors(ends.last().copied(), |&index| previous[index]);
    let mut longest: Pairs = indexes.map(|index| pairs[index]).collect();
    longest.reverse();
    longest
}

/// Returns the ranges of two lists of these lengths before each pair, and after the last one.
pub(super) fn gaps(
    pairs: &[(usize, usize)],
    lengths: (usize, usize),
) -> impl Iterator<Item = [Range<usize>; 2]> {
    let mut start = (0, 0);
    pairs.iter().copied().chain([lengths]).map(move |end| {
        let gap = [start.0..end.0, start.1..end.1];
        start = (end.0 + 1, end.1 + 1);
        gap
    })
}
