//! Finds all shortest scripts of insertions, removals, replacements and moves that turn one list into another.
//!
//! A move is a removal and an insertion of one value, which together count as one edit. So what an edit costs
//! depends on the others, and a table of edit distances can only give a lower bound. That bound guides a search.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use super::elements::{Element, identities};
use super::work::{TooMuchWork, Work};

/// The length that an edit adds to a script.
const EDIT: u32 = 2;
const UNREACHABLE: u32 = u32::MAX / 2;
/// The cost of an entry of the table, of a state of the search, and of each value in its balance.
const CELL_COST: usize = 100;
const STATE_COST: usize = 2000;
const BALANCE_COST: usize = 200;

/// What a script does with an old element.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Kept,
    Replaced,
    Removed,
}

/// The part of a script that concerns one old element. The last step has none, and counts as keeping it.
#[derive(Clone)]
pub(super) struct Step {
    /// The new elements before it. Unless it is removed, the next one is its version.
    pub(super) inserted: Range<usize>,
    pub(super) fate: Fate,
}

/// A graph whose paths from node 0 are the scripts.
pub(super) struct Scripts(Vec<Node>);

#[derive(Default)]
struct Node {
    /// The position in the new list.
    to: usize,
    /// The node after each of the `CHOICES`.
    next: [Option<u32>; 4],
}

/// `None` is an insertion.
const CHOICES: [Option<Fate>; 4] = [Some(Fate::Kept), Some(Fate::Replaced), Some(Fate::Removed), None];

impl Scripts {
    pub(super) fn find(
        old: &[Element<'_>],
        new: &[Element<'_>],
        work: &mut Work,
    ) -> Result<Scripts, TooMuchWork> {
        let (mut bounds, mut length) = (Bounds::new(old, new), 0);
        let (difference, mut margin) = (old.len().abs_diff(new.len()), 1);
        loop {
            bounds.fill(margin, work)?;
            // A script that leaves the band has at least this many insertions and removals.
            let outside = (difference + 2 * (margin + 1)) as u32;
            while length < outside || margin >= old.len().min(new.len()) {
                if length >= bounds.rest(0, 0)
                    && let Some(scripts) = search(&bounds, length, work)?
                {
                    return Ok(scripts);
                }
                length += EDIT;
            }
            margin *= 3;
        }
    }

    /// Returns the steps with which the scripts continue from a node, each with the node after it.
    pub(super) fn steps(&self, start: u32) -> impl Iterator<Item = (Step, u32)> {
        let node = |index: u32| &self.0[index as usize];
        let first = node(start);
        std::iter::successors(Some(first), move |last| last.next[3].map(node)).flat_map(move |last| {
            let fates = CHOICES.into_iter().zip(last.next);
            fates.filter_map(move |(fate, next)| {
                Some((Step { inserted: first.to..last.to, fate: fate? }, next?))
            })
        })
    }
}

/// The beginning of a script.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct State {
    from: usize,
    to: usize,
    /// The sum of the weights of its edits.
    weight: u32,
    /// For the values that both lists have, how many more it inserts than it removes, unless that is 0.
    balance: Vec<(u32, i32)>,
}

/// Returns the scripts of this length, if there are any. There must be no shorter ones.
fn search(bounds: &Bounds, length: u32, work: &mut Work) -> Result<Option<Scripts>, TooMuchWork> {
    // Node 1 is the end of all scripts.
    let (mut nodes, mut visited) = (vec![Node::default(), Node::default()], Vec::new());
    let mut pending = BTreeMap::from([(State { from: 0, to: 0, weight: 0, balance: Vec::new() }, 0)]);
    while let Some((state, index)) = pending.pop_first() {
        work.spend_on_readings(1, STATE_COST + BALANCE_COST * state.balance.len())?;
        visited.push(index as usize);
        if (state.from, state.to) == (bounds.old.len(), bounds.new.len()) {
            let unpaid = state.balance.iter().map(|&(value, net)| bounds.unpaid(value, net));
            nodes[index as usize].next[0] = (state.weight + unpaid.sum::<u32>() == length).then_some(1);
        }
        for (at, choice) in CHOICES.into_iter().enumerate() {
            let Some((weight, from, to)) = bounds.edit(choice, state.from, state.to) else { continue };
            if state.weight + weight + bounds.rest(from, to) > length {
                continue;
            }
            let mut next = State { from, to, weight: state.weight + weight, balance: state.balance.clone() };
            match choice {
                None => next.count(&bounds.new[state.to], 1),
                Some(Fate::Removed) => next.count(&bounds.old[state.from], -1),
                Some(Fate::Kept | Fate::Replaced) => {}
            }
            let next = *pending.entry(next).or_insert_with(|| {
                nodes.push(Node { to, next: [None; 4] });
                nodes.len() as u32 - 1
            });
            nodes[index as usize].next[at] = Some(next);
        }
    }
    let is_dead_end = |node: &Node| node.next == [None; 4];
    for index in visited.into_iter().rev() {
        let leads_on = |&next: &u32| next == 1 || !is_dead_end(&nodes[next as usize]);
        nodes[index].next = nodes[index].next.map(|next| next.filter(leads_on));
    }
    Ok((!is_dead_end(&nodes[0])).then_some(Scripts(nodes)))
}

impl State {
    fn count(&mut self, item: &Item, change: i32) {
        match self.balance.binary_search_by_key(&item.value, |&(value, _)| value) {
            _ if !item.can_move => {}
            Ok(at) if self.balance[at].1 == -change => _ = self.balance.remove(at),
            Ok(at) => self.balance[at].1 += change,
            Err(at) => self.balance.insert(at, (item.value, change)),
        }
    }
}

/// An element of either list.
struct Item {
    value: u32,
    label: Option<u32>,
    /// Both lists have the value.
    can_move: bool,
    /// The weight of removing it from the old list, or of inserting it into the new one.
    weight: u32,
}

/// Lower bounds for the length of a script from each pair of positions on.
///
/// Each edit has a fixed *weight*, such that a move weighs as much as one edit. If the new list has more of a
/// value, the insertion has all of that weight; if it has fewer, the removal; and otherwise each has half.
struct Bounds {
    old: Vec<Item>,
    new: Vec<Item>,
    /// How often each value occurs in the old list and in the new one.
    counts: BTreeMap<u32, [usize; 2]>,
    /// It covers only a band around the diagonal, which begins `behind` positions before it.
    table: Vec<u32>,
    behind: usize,
    width: usize,
}

/// Returns the weights of removing and of inserting a value that the lists have so often.
fn weights([old, new]: [usize; 2]) -> [u32; 2] {
    match old.cmp(&new) {
        Ordering::Less => [0, EDIT],
        Ordering::Equal => [EDIT / 2; 2],
        Ordering::Greater => [EDIT, 0],
    }
}

impl Bounds {
    fn new(old: &[Element<'_>], new: &[Element<'_>]) -> Bounds {
        let mut counts = BTreeMap::<u32, [usize; 2]>::new();
        for (at, list) in [old, new].into_iter().enumerate() {
            identities(list).for_each(|token| counts.entry(token.0).or_default()[at] += 1);
        }
        let [old, new] = [(0, old), (1, new)].map(|(at, list)| {
            let item = |element: &Element<'_>| {
                let (value, label) = (element.identity.0, element.label.map(|label| label.0));
                let counts = counts[&value];
                Item { value, label, can_move: !counts.contains(&0), weight: weights(counts)[at] }
            };
            list.iter().map(item).collect()
        });
        Bounds { old, new, counts, table: Vec::new(), behind: 0, width: 0 }
    }

    fn fill(&mut self, margin: usize, work: &mut Work) -> Result<(), TooMuchWork> {
        let (old, new) = (self.old.len(), self.new.len());
        (self.behind, self.width) = (old.saturating_sub(new) + margin, old.abs_diff(new) + 2 * margin + 1);
        work.spend_on_readings(old + 1, CELL_COST * self.width)?;
        self.table = vec![UNREACHABLE; (old + 1) * self.width];
        for from in (0..=old).rev() {
            for to in (from.saturating_sub(self.behind)..(from + self.width - self.behind).min(new + 1)).rev()
            {
                let mut least = if (from, to) == (old, new) { 0 } else { UNREACHABLE };
                for choice in CHOICES {
                    if let Some((weight, from, to)) = self.edit(choice, from, to) {
                        least = least.min(weight + self.rest(from, to));
                    }
                }
                self.table[from * self.width + to + self.behind - from] = least;
            }
        }
        Ok(())
    }

    fn rest(&self, from: usize, to: usize) -> u32 {
        let column = (to + self.behind).wrapping_sub(from);
        if column < self.width { self.table[from * self.width + column] } else { UNREACHABLE }
    }

    /// Returns the weight of a choice and the positions after it, if it is possible.
    #[inline]
    fn edit(&self, choice: Option<Fate>, from: usize, to: usize) -> Option<(u32, usize, usize)> {
        match choice {
            None => Some((self.new.get(to)?.weight, from, to + 1)),
            Some(Fate::Removed) => Some((self.old.get(from)?.weight, from + 1, to)),
            Some(Fate::Kept) => {
                (self.old.get(from)?.value == self.new.get(to)?.value).then_some((0, from + 1, to + 1))
            }
            Some(Fate::Replaced) => {
                let (old, new) = (self.old.get(from)?, self.new.get(to)?);
                let labels_differ = old.label.zip(new.label).is_some_and(|(one, other)| one != other);
                (old.value != new.value && !labels_differ).then_some((EDIT, from + 1, to + 1))
            }
        }
    }

    /// Returns what the weights lack of the length of the insertions, or removals, that are no part of a move.
    fn unpaid(&self, value: u32, net: i32) -> u32 {
        net.unsigned_abs() * (EDIT - weights(self.counts[&value])[usize::from(net > 0)])
    }
}
