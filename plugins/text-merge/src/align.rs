//! Finds the lines that a sibling certainly kept.
//!
//! A *reading* explains a sibling as lines of the base that were kept, removed or changed, and lines that were
//! inserted. Among repeated lines, several readings are equally short. A diff picks one of them, while this module
//! returns only what all of them agree on.

use std::collections::HashMap;
use std::ops::Range;

use crate::outline;
use crate::text::Line;

/// The longest reading that is searched for, which bounds the cost for each line.
const STEPS_MAX: isize = 400;

/// Positions in the base and in the sibling, which ascend in both.
type Pairs = Vec<(usize, usize)>;

/// The lines of the base and of the sibling that lie between two certainly kept ones.
pub(crate) struct Difference {
    pub(crate) old: Range<usize>,
    pub(crate) new: Range<usize>,
    /// Those that occur once in each text, and so have moved from or to here, by a number that the base decides.
    pub(crate) moved: Vec<usize>,
    /// If these lines begin with a block, where the earliest reading begins in the base.
    pub(crate) block: Option<usize>,
}

pub(crate) fn differences(base: &[Line<'_>], sibling: &[Line<'_>]) -> Vec<Difference> {
    // Equal lines get one number, which indexes how often each text has the line.
    let mut numbers = HashMap::with_capacity(base.len());
    let mut counts = vec![[0u32; 2]; base.len() + sibling.len()];
    let [old, new] = [(0, base), (1, sibling)].map(|(text, lines)| {
        Vec::from_iter(lines.iter().map(|line| {
            let next = numbers.len();
            let number = *numbers.entry(line.compared).or_insert(next);
            counts[number][text] += 1;
            number
        }))
    });
    let is_shared = |line: usize| !counts[line].contains(&0);
    let is_unique = |line: usize| counts[line] == [1, 1];

    // A kept line that each text has once is the same line, so the parts between such lines are read separately.
    let mut anchors = kept_among(&old, &new, is_shared).unwrap_or_else(|| in_order(&old, &new, is_unique));
    anchors.retain(|&(at, _)| is_unique(old[at]));
    let mut differences = Vec::new();
    for [before, after] in gaps(anchors, old.len(), new.len()) {
        let (old, new) = (&old[before.clone()], &new[after.clone()]);
        // A unique line here has moved, and nothing shows which of the repeated lines around it went along.
        let has_move = old.iter().chain(new).any(|&line| is_unique(line));
        // A changed line may count as two steps or as one, and the shortest readings of both kinds are plausible.
        let mut pairs =
            if has_move { Vec::new() } else { kept_among(old, new, is_shared).unwrap_or_default() };
        if !pairs.is_empty() {
            pairs = common(pairs, &kept(old, new, true).unwrap_or_default());
        }
        differences.extend(gaps(pairs, old.len(), new.len()).map(|[from, to]| Difference {
            old: before.start + from.start..before.start + from.end,
            new: after.start + to.start..after.start + to.end,
            moved: old[from].iter().chain(&new[to]).copied().filter(|&line| is_unique(line)).collect(),
            block: None,
        }));
    }
    differences.iter_mut().for_each(|difference| difference.begin_at_block([base, sibling]));
    differences
}

impl Difference {
    /// Takes the reading that begins with a block, if there is one. The earlier ones give the same text, but cut
    /// into the paragraph above, of which a block is no part.
    fn begin_at_block(&mut self, [base, sibling]: [&[Line<'_>]; 2]) {
        let (old, new) = (&base[self.old.clone()], &sibling[self.new.clone()]);
        let equal = old.iter().zip(new).take_while(|(old, new)| old == new).count();
        let longer = if old.len() > new.len() { old } else { new };
        let kept = longer.iter().take(equal + 1).position(Line::is_blank).map_or(0, |blank| {
            equal.min(blank + longer[blank..].iter().take_while(|line| line.is_blank()).count())
        });
        let firsts = [(base, &self.old), (sibling, &self.new)].map(|(text, range)| {
            let first = (range.start + kept..range.end).find(|&at| !text[at].is_blank())?;
            // Of two blocks that begin alike, either may be the new or the removed one.
            Some(outline::begins_block(text, first) && !old[..kept].contains(&text[first]))
        });
        if firsts.contains(&Some(true)) && !firsts.contains(&Some(false)) {
            self.block = Some(self.old.start);
            self.old.start += kept;
            self.new.start += kept;
        }
    }
}

/// Returns the ranges before, between and after the pairs in two lists of these lengths, unless both are empty.
fn gaps(
    pairs: impl IntoIterator<Item = (usize, usize)>,
    old: usize,
    new: usize,
) -> impl Iterator<Item = [Range<usize>; 2]> {
    let mut next = (0, 0);
    pairs.into_iter().chain([(old, new)]).filter_map(move |end| {
        let start = std::mem::replace(&mut next, (end.0 + 1, end.1 + 1));
        (start != end).then_some([start.0..end.0, start.1..end.1])
    })
}

fn common(mut pairs: Pairs, others: &Pairs) -> Pairs {
    pairs.retain(|pair| others.binary_search(pair).is_ok());
    pairs
}

/// Returns as many pairs of unique lines as are in the same order in both texts, at a cost that suits any texts.
fn in_order(old: &[usize], new: &[usize], is_unique: impl Fn(usize) -> bool) -> Pairs {
    let mut places = vec![0; old.len() + new.len()];
    new.iter().enumerate().for_each(|(y, &line)| places[line] = y);
    // Patience sorting: `ends[n]` is the old line with the lowest place that ends a sequence of n + 1 lines.
    let (mut ends, mut previous) = (Vec::<usize>::new(), vec![None; old.len()]);
    for x in (0..old.len()).filter(|&x| is_unique(old[x])) {
        let length = ends.partition_point(|&end| places[old[end]] < places[old[x]]);
        previous[x] = ends[..length].last().copied();
        match ends.get_mut(length) {
            Some(end) => *end = x,
            None => ends.push(x),
        }
    }
    let backwards = Vec::from_iter(std::iter::successors(ends.last().copied(), |&x| previous[x]));
    backwards.into_iter().rev().map(|x| (x, places[old[x]])).collect()
}

/// Like [`kept`] with only removals and insertions. Lines that are no candidates cost no step.
fn kept_among(old: &[usize], new: &[usize], is_candidate: impl Fn(usize) -> bool) -> Option<Pairs> {
    let [(old_at, old), (new_at, new)]: [(Vec<_>, Vec<_>); 2] =
        [old, new].map(|lines| lines.iter().copied().enumerate().filter(|line| is_candidate(line.1)).unzip());
    Some(kept(&old, &new, false)?.into_iter().map(|(x, y)| (old_at[x], new_at[y])).collect())
}

/// Returns the pairs that every shortest reading keeps, or `None` if that takes too many steps. A step removes or
/// inserts a line, or changes one if `may_change`.
fn kept(old: &[usize], new: &[usize], may_change: bool) -> Option<Pairs> {
    let reach = Reach::search(old, new, may_change)?;
    // All shortest readings lie between the one that removes as late as it can, and the one that inserts so.
    let [one, other] = [[(1, 0), (1, 1), (0, 1)], [(0, 1), (1, 1), (1, 0)]].map(|preferred| {
        let (mut x, mut y, mut steps) = (old.len(), new.len(), reach.steps());
        let mut pairs = Vec::new();
        while x > 0 && y > 0 {
            let is_equal = old[x - 1] == new[y - 1];
            for (dx, dy) in preferred {
                if dx == dy && is_equal {
                    pairs.push((x - 1, y - 1));
                } else if (dx != dy || may_change) && reach.includes(steps - 1, x - dx, y - dy) {
                    steps -= 1;
                } else {
                    continue;
                }
                (x, y) = (x - dx, y - dy);
                break;
            }
        }
        pairs.reverse();
        pairs
    });
    Some(common(one, &other))
}

/// How far each number of steps gets, as in the algorithms of Ukkonen and Myers. A point `(x, y)` stands for the
/// first `x` old lines and the first `y` new ones. Row `steps` has the greatest `x` of each diagonal `x - y` from
/// `-steps` to `steps`, between two unreached diagonals at each end.
struct Reach(Vec<Vec<isize>>);

impl Reach {
    fn search(old: &[usize], new: &[usize], may_change: bool) -> Option<Reach> {
        let (width, height) = (old.len() as isize, new.len() as isize);
        if (width - height).abs() > STEPS_MAX {
            return None;
        }
        let mut reach = Reach(Vec::new());
        for steps in 0..=STEPS_MAX {
            // The row before the first leads to the point (0, 0).
            let above = reach.0.last().map_or(&[-1; 3][..], Vec::as_slice);
            let mut row = vec![-1; 2 * steps as usize + 5];
            let first = (steps - height).max(0) as usize;
            let cells = above[first..].windows(3).zip(&mut row[first + 2..]);
            for (diagonal, (from, cell)) in (-steps.min(height)..steps.min(width) + 1).zip(cells) {
                let end = width.min(height + diagonal);
                let mut x = (from[0] + 1).max(from[1] + isize::from(may_change)).max(from[2]).min(end);
                while x < end && old[x as usize] == new[(x - diagonal) as usize] {
                    x += 1;
                }
                *cell = x;
            }
            reach.0.push(row);
            if reach.includes(steps, old.len(), new.len()) {
                return Some(reach);
            }
        }
        None
    }

    /// Returns the length of the shortest readings.
    fn steps(&self) -> isize {
        self.0.len() as isize - 1
    }

    fn includes(&self, steps: isize, x: usize, y: usize) -> bool {
        let (row, diagonal) = (self.0.get(steps as usize), x as isize - y as isize);
        row.and_then(|row| row.get((steps + 2 + diagonal) as usize)).is_some_and(|&far| x as isize <= far)
    }
}
