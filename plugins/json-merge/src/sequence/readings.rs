//! Weighs all *readings* of three versions of an array: the ways in which the sides may have come about.
//!
//! Among repeated elements, the versions do not show which copy a side changed. A reading has one of the shortest
//! scripts for each side, and of those pairs only the ones count that share the most edits, so that an equal edit
//! applies once. One reading is chosen for the merge, whose result is a guess unless all of them give it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::slice;

use super::diff::{self, Pairs};
use super::elements::{Element, Elements, Outcome, identities};
use super::scripts::{Fate, Scripts, Step};
use super::work::{TooMuchWork, Work};
use crate::rows::{EARLIER, LATER};

/// Longer arrays are read in windows, which costs less. A move to another window counts as two edits.
const WHOLE_MAX: usize = 64;
/// The cost of a pair of steps, and of each element that they insert.
const EDGE_COST: usize = 2000;
const INSERTION_COST: usize = 100;

/// A stretch of the array between elements that certainly stayed.
pub(super) struct Window {
    pub(super) base: Range<usize>,
    pub(super) sides: [Range<usize>; 2],
    content: Content,
}

enum Content {
    /// Every reading gives this side's elements.
    Side(usize),
    /// The steps of all readings, in the order of the base. The chosen one takes the first from each node.
    Graph(Vec<Edge>),
    TooMuchWork,
}

/// What both sides do at one element of the base. A node stands for a position in each version.
struct Edge {
    nodes: [usize; 2],
    from: usize,
    steps: [Step; 2],
    /// How many elements both steps insert.
    common: usize,
}

pub(super) struct Readings {
    pub(super) windows: Vec<Window>,
}

impl Readings {
    pub(super) fn find(elements: &Elements<'_>, work: &mut Work) -> Readings {
        let Elements { base, sides, .. } = elements;
        let is_whole = elements.has_repeats && base.len() <= WHOLE_MAX;
        let borders = if is_whole { Vec::new() } else { borders(elements) };
        let (mut windows, mut start) = (Vec::new(), [0; 3]);
        for end in borders.into_iter().chain([[base.len(), sides[0].len(), sides[1].len()]]) {
            let [olds, earlier, later] = [0, 1, 2].map(|version| start[version]..end[version]);
            let (old, new) =
                (&base[olds.clone()], [&sides[EARLIER][earlier.clone()], &sides[LATER][later.clone()]]);
            let same = |one, other| identities(one).eq(identities(other));
            let content = if same(old, new[EARLIER]) || same(new[EARLIER], new[LATER]) {
                Content::Side(LATER)
            } else if same(old, new[LATER]) {
                Content::Side(EARLIER)
            } else {
                graph(old, new, work).map_or(Content::TooMuchWork, Content::Graph)
            };
            windows.push(Window { base: olds, sides: [earlier, later], content });
            start = end;
        }
        Readings { windows }
    }

    /// Returns whether every reading gives these elements. What both sides insert at one place may have any order.
    pub(super) fn all_give(&self, result: &[Outcome], elements: &Elements<'_>) -> bool {
        let mut edits = Edits(vec![0; elements.tokens()]);
        let rest = self.windows.iter().try_fold(result, |rest, window| {
            let old = &elements.base[window.base.clone()];
            let new = [EARLIER, LATER].map(|side| &elements.sides[side][window.sides[side].clone()]);
            match &window.content {
                Content::Side(side) => {
                    edits.note_changes(old, new[*side], identities(new[0]).eq(identities(new[1])));
                    let (own, rest) = rest.split_at_checked(new[*side].len())?;
                    identities(new[*side]).map(Outcome::plain).eq(own.iter().copied()).then_some(rest)
                }
                Content::Graph(edges) => {
                    let mut rests = BTreeMap::from([(0, rest)]);
                    for edge in edges {
                        edits.note_steps(edge, old, new, elements);
                        let rest = edge.consume(rests[&edge.nodes[0]], old, new)?;
                        if rests.insert(edge.nodes[1], rest).is_some_and(|other| other.len() != rest.len()) {
                            return None;
                        }
                    }
                    rests.into_values().next_back()
                }
                Content::TooMuchWork => None,
            }
        });
        rest.is_some_and(<[Outcome]>::is_empty) && !edits.may_hide_a_move()
    }
}

impl Window {
    /// Returns for each side the elements that it kept or replaced in the chosen reading, if there was a choice to make.
    pub(super) fn chosen(&self) -> Option<[Pairs; 2]> {
        let Content::Graph(edges) = &self.content else { return None };
        let (mut pairs, mut node) = ([Vec::new(), Vec::new()], 0);
        for edge in edges.iter().filter(|edge| edge.from < self.base.len()) {
            if edge.nodes[0] != node {
                continue;
            }
            node = edge.nodes[1];
            for (side, step) in edge.steps.iter().enumerate().filter(|(_, step)| step.fate != Fate::Removed) {
                pairs[side].push((self.base.start + edge.from, self.sides[side].start + step.inserted.end));
            }
        }
        Some(pairs)
    }
}

/// Returns the positions in all versions between two unique neighbors that both sides left in place. A single
/// element may as well have moved past its neighbors.
fn borders(elements: &Elements<'_>) -> Vec<[usize; 3]> {
    let length = elements.base.len();
    let [earlier, later] = [EARLIER, LATER].map(|side| {
        let mut borders = vec![None; length];
        for pair in diff::ascending(elements.followed(side)).windows(2) {
            if (pair[0].0 + 1, pair[0].1 + 1) == pair[1] {
                borders[pair[1].0] = Some(pair[1].1);
            }
        }
        borders
    });
    (0..length).filter_map(|from| Some([from, earlier[from]?, later[from]?])).collect()
}

/// Returns the edges of all readings of a window.
fn graph(old: &[Element<'_>], new: [&[Element<'_>]; 2], work: &mut Work) -> Result<Vec<Edge>, TooMuchWork> {
    let earlier = Scripts::find(old, new[EARLIER], work)?;
    let later = Scripts::find(old, new[LATER], work)?;
    // The nodes at one element of the base, by the nodes of the scripts.
    let (mut edges, mut layer, mut count) = (Vec::new(), BTreeMap::from([([0, 0], 0)]), 1);
    for from in 0..=old.len() {
        for (at, node) in std::mem::take(&mut layer) {
            for (one, one_next) in earlier.steps(at[EARLIER]) {
                for (other, other_next) in later.steps(at[LATER]) {
                    let steps = [one.clone(), other];
                    let runs = [EARLIER, LATER].map(|side| &new[side][steps[side].inserted.clone()]);
                    let insertions = (runs[0].len() + 1).saturating_mul(runs[1].len() + 1);
                    work.spend_on_readings(1, EDGE_COST)?;
                    work.spend_on_readings(insertions, INSERTION_COST)?;
                    let next = *layer.entry([one_next, other_next]).or_insert(count);
                    count = count.max(next + 1);
                    edges.push(Edge { nodes: [node, next], from, steps, common: common(runs) });
                }
            }
        }
    }

    keep_most_shared(&mut edges, count, old, new);
    Ok(edges)
}

/// Drops the edges whose readings certainly share fewer edits than another, and puts the chosen ones first.
fn keep_most_shared(edges: &mut Vec<Edge>, nodes: usize, old: &[Element<'_>], new: [&[Element<'_>]; 2]) {
    let inserted: BTreeSet<_> =
        edges.iter().flat_map(|edge| edge.runs(new)).flat_map(identities).map(|it| it.0).collect();
    let removals = edges.iter().filter(|edge| edge.count(Fate::Removed) > 0);
    let removed: BTreeSet<_> = removals.map(|edge| old[edge.from].identity.0).collect();
    // Shared edits are counted in halves, because a removal or an insertion may be half of a move.
    let at_most = |edge: &Edge| 2 * (edge.common + usize::from(edge.shares_fate(new)));
    let at_least = |edge: &Edge| {
        let may_leave = edge.count(Fate::Removed) == 2 && inserted.contains(&old[edge.from].identity.0);
        let may_arrive = identities(edge.runs(new)[LATER]).any(|token| removed.contains(&token.0));
        at_most(edge) - usize::from(may_leave) - usize::from(may_arrive) * edge.common
    };
    // Of the readings that share most, the chosen one keeps most elements, so that a wrong guess loses little.
    let score = |edge: &Edge, best: &[[usize; 3]]| {
        let ([shared, kept_by_both, kept], keepers) = (best[edge.nodes[1]], edge.count(Fate::Kept));
        [shared + at_least(edge), kept_by_both + keepers / 2, kept + keepers]
    };
    let (mut before, mut after, mut best) = (vec![0; nodes], vec![0; nodes], vec![[0; 3]; nodes]);
    for edge @ &Edge { nodes: [node, next], .. } in edges.iter() {
        before[next] = before[next].max(before[node] + at_most(edge));
    }
    for edge @ &Edge { nodes: [node, next], .. } in edges.iter().rev() {
        after[node] = after[node].max(after[next] + at_most(edge));
        best[node] = best[node].max(score(edge, &best));
    }
    edges.retain(|edge| before[edge.nodes[0]] + at_most(edge) + after[edge.nodes[1]] >= best[0][0]);
    for choices in edges.chunk_by_mut(|one, other| one.nodes[0] == other.nodes[0]) {
        let chosen = choices.iter().position(|edge| score(edge, &best) == best[edge.nodes[0]]);
        choices.swap(0, chosen.unwrap_or(0));
    }
}

/// Returns the length of the longest common subsequence.
fn common([one, other]: [&[Element<'_>]; 2]) -> usize {
    let mut lengths = vec![0; other.len()];
    for token in identities(one) {
        let (mut diagonal, mut left) = (0, 0);
        for (length, other) in lengths.iter_mut().zip(identities(other)) {
            left = if token == other { diagonal + 1 } else { left.max(*length) };
            diagonal = std::mem::replace(length, left);
        }
    }
    lengths.pop().unwrap_or(0)
}

impl Edge {
    /// Returns what a side has in place of the base's element.
    fn version<'a>(&self, side: usize, new: [&'a [Element<'a>]; 2]) -> Option<&'a Element<'a>> {
        let step = &self.steps[side];
        new[side].get(step.inserted.end).filter(|_| step.fate != Fate::Removed)
    }

    /// Returns what the sides insert.
    fn runs<'a>(&self, new: [&'a [Element<'a>]; 2]) -> [&'a [Element<'a>]; 2] {
        [EARLIER, LATER].map(|side| &new[side][self.steps[side].inserted.clone()])
    }

    fn count(&self, fate: Fate) -> usize {
        self.steps.iter().filter(|step| step.fate == fate).count()
    }

    /// Returns whether both sides remove the base's element, or replace it alike.
    fn shares_fate(&self, new: [&[Element<'_>]; 2]) -> bool {
        let [earlier, later] = [EARLIER, LATER].map(|side| self.version(side, new).map(|it| it.identity));
        self.count(Fate::Kept) == 0 && earlier == later
    }

    /// Returns the rest of a result that begins with what this edge gives.
    fn consume<'a>(
        &self,
        result: &'a [Outcome],
        old: &[Element<'_>],
        new: [&[Element<'_>]; 2],
    ) -> Option<&'a [Outcome]> {
        let runs = self.runs(new);
        let (inserted, rest) = result.split_at_checked(runs[0].len() + runs[1].len() - self.common)?;
        for run in runs {
            let mut inserted = inserted.iter();
            identities(run)
                .all(|token| inserted.any(|&other| other == Outcome::plain(token)))
                .then_some(())?;
        }
        let versions = [old.get(self.from), self.version(EARLIER, new), self.version(LATER, new)];
        rest.strip_prefix(Outcome::of(versions).as_slice())
    }
}

/// For each token, the ways in which it is inserted and removed.
struct Edits(Vec<u8>);

impl Edits {
    /// Each has a flag for an edit of one side, and one for an edit of both.
    const INSERTED: [u8; 2] = [1, 2];
    const REMOVED: [u8; 2] = [4, 8];

    fn note(&mut self, elements: &[Element<'_>], flags: [u8; 2], is_shared: bool) {
        identities(elements).for_each(|token| self.0[token.0 as usize] |= flags[usize::from(is_shared)]);
    }

    fn note_changes(&mut self, old: &[Element<'_>], new: &[Element<'_>], is_shared: bool) {
        let (prefix, suffix) = diff::equal_ends(old, new, |one, other| one.identity == other.identity);
        self.note(&old[prefix..old.len() - suffix], Edits::REMOVED, is_shared);
        self.note(&new[prefix..new.len() - suffix], Edits::INSERTED, is_shared);
    }

    fn note_steps(
        &mut self,
        edge: &Edge,
        old: &[Element<'_>],
        new: [&[Element<'_>]; 2],
        elements: &Elements<'_>,
    ) {
        // A unique element is followed, so it also moves if one replacement takes it away and another brings it.
        let is_followed = |element: &&Element<'_>| elements.is_unique(element.identity);
        for (side, step) in edge.steps.iter().enumerate().filter(|(_, step)| step.fate != Fate::Kept) {
            let old = &old[edge.from];
            if step.fate == Fate::Removed || is_followed(&old) {
                self.note(slice::from_ref(old), Edits::REMOVED, edge.count(Fate::Kept) == 0);
            }
            if let Some(version) = edge.version(side, new).filter(is_followed) {
                self.note(slice::from_ref(version), Edits::INSERTED, edge.shares_fate(new));
            }
        }
        for run in edge.runs(new) {
            // Unless all or none of a run is shared, each of its elements may be either.
            self.note(run, Edits::INSERTED, edge.common > 0);
            self.note(run, Edits::INSERTED, edge.common == run.len());
        }
    }

    /// Returns whether a removal and an insertion of one side may be a move, of which the other shares only half.
    fn may_hide_a_move(&self) -> bool {
        let halves = [0, 1].map(|shared| Edits::INSERTED[shared] | Edits::REMOVED[1 - shared]);
        self.0.iter().any(|flags| halves.iter().any(|half| flags & half == *half))
    }
}
