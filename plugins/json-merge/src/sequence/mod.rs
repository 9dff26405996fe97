//! Aligns three versions of an array as a sequence, so that insertions, removals, edits and moves all apply.
//!
//! Each side is matched with the base (`matching`), which also relates the sides to each other. The elements that
//! both left in place are *anchors*. Between two anchors, the result has what either side put there.
//!
//! That is one reading of the versions. The result is a guess if others (`readings`, `slots`) give another.

mod diff;
mod elements;
mod guesses;
mod matching;
mod moves;
mod readings;
mod scripts;
mod similarity;
mod slots;
mod work;

use gix_imara_diff::Token;

use merganser_json::{Kind, Value};

use crate::rows::{Aligned, EARLIER, LATER, Mark, Order, Row, Versions};
use diff::Pairs;
use elements::{Element, Elements, Outcome};
use matching::Matching;
use moves::{Action, Places};
use readings::Readings;
use slots::Slots;
pub(crate) use work::{TooMuchWork, Work};

/// Returns whether the array may be a tuple, such as a point or a color, whose parts make sense only together:
/// it holds a number or a boolean, neither side changed its length, and it was not just reordered.
pub(crate) fn is_tuple(Versions { base, earlier, later }: Versions<'_>) -> bool {
    let arrays = [base, earlier, later].map(|array| array.filter(|array| array.kind() == Kind::Array));
    let [old, first, second] = arrays.map(|array| array.map(|array| array.children().count()));
    old == first
        && old == second
        && arrays.into_iter().flatten().flat_map(Value::children).any(is_positional)
        && !is_only_reordered(arrays)
}

/// Returns whether arrays of one length have the same distinct elements, as a list of ids has after moves.
fn is_only_reordered(arrays: [Option<Value<'_>>; 3]) -> bool {
    // A sum of the bytes rules out most tuples without sorting them.
    let [old, first, second] = arrays.map(|array| {
        let bytes = array.map_or(&[][..], Value::text).iter().filter(|&&byte| byte > b' ');
        bytes.map(|&byte| u64::from(byte)).sum::<u64>()
    });
    if old != first || old != second {
        return false;
    }
    let [old, first, second] = arrays.map(|array| {
        let mut texts: Vec<_> = array.into_iter().flat_map(Value::children).map(Value::text).collect();
        texts.sort_unstable();
        texts
    });
    old == first && old == second && old.windows(2).all(|pair| pair[0] != pair[1])
}

/// Returns whether this is a number or a boolean, which often takes its meaning from its position.
fn is_positional(value: Value<'_>) -> bool {
    value.kind() == Kind::Number || matches!(value.text(), b"true" | b"false")
}

/// What the rules say about an array.
#[derive(Clone, Copy)]
pub(crate) enum Layout<'a> {
    /// It is a list, with the field of its elements if it is keyed.
    List(Option<&'a str>),
    /// It may as well be a row of slots. Objects are followed to other arrays only from a list.
    Unknown { has_transfers: bool },
}

/// Returns the versions of every element, in the order of the result.
#[inline(never)]
pub(crate) fn align<'a>(
    versions: Versions<'a>,
    layout: Layout<'_>,
    work: &mut Work,
) -> Result<Aligned<'a>, TooMuchWork> {
    let arrays = [versions.base, versions.earlier, versions.later];
    for array in arrays.into_iter().flatten() {
        work.read(array)?;
    }
    let elements = &Elements::of(arrays, if let Layout::List(field) = layout { field } else { None });
    if let Layout::Unknown { has_transfers } = layout
        && let Some(slots) = Slots::of(elements)
    {
        return slots.align(has_transfers, work);
    }
    Ok(Sequence::of(elements, work)?.aligned(work).0)
}

struct Sequence<'a, 'b> {
    elements: &'b Elements<'a>,
    /// Present if elements repeat.
    readings: Option<Readings>,
    with_base: [Matching; 2],
    /// Relates the earlier side to the later one.
    across: Matching,
    places: [Places; 2],
    /// Positions in the earlier and the later side.
    anchors: Pairs,
    /// The whole array has the later side's order.
    later_decides: bool,
    /// The sides moved an element to different places.
    is_contested: bool,
}

impl<'a, 'b> Sequence<'a, 'b> {
    fn of(elements: &'b Elements<'a>, work: &mut Work) -> Result<Sequence<'a, 'b>, TooMuchWork> {
        let readings = elements.has_repeats.then(|| Readings::find(elements, work));
        let with_base = matching::with_base(elements, readings.as_ref(), work)?;
        let mut across = Matching::new(elements.sides[EARLIER].len(), elements.sides[LATER].len());
        for kept in with_base[EARLIER].forward.iter().zip(&with_base[LATER].forward) {
            if let (&Some(earlier), &Some(later)) = kept {
                across.link(earlier, later);
            }
        }
        let (places, anchors) = (Places::of_sides(&with_base), across.pairs());
        let mut sequence = Sequence {
            elements,
            readings,
            with_base,
            across,
            places,
            anchors,
            later_decides: false,
            is_contested: false,
        };
        sequence.is_contested = sequence.has_moves() && sequence.release_moved();
        sequence.match_additions(work)?;
        Ok(sequence)
    }

    /// Returns the rows, and the elements that they give.
    fn aligned(&self, work: &mut Work) -> (Aligned<'a>, Vec<Outcome>) {
        let positions = self.order();
        let order = if !self.has_moves() {
            Order::Unchanged
        } else if self.is_contested || self.undoes_a_swap(&positions) {
            Order::Competing
        } else if self.may_overlap() {
            Order::Coinciding
        } else {
            Order::Independent
        };
        let result: Vec<_> =
            positions.iter().filter_map(|&(side, at)| Outcome::of(self.versions(side, at))).collect();
        let is_guessed = !self.is_certain(&result, work) || self.may_have_relabeled();
        let has_namesakes = !self.added_by_both(|element| element.identity).is_empty();
        (Aligned { rows: self.rows(&positions), order, has_namesakes, is_guessed }, result)
    }

    fn has_moves(&self) -> bool {
        self.places.iter().any(|places| places.has_moves)
    }

    /// Returns how many insertions, removals and replacements a side made. A move counts as two.
    fn edits(&self, side: usize) -> usize {
        let Elements { base, sides, .. } = self.elements;
        let staying = self.with_base[side].pairs().into_iter().filter(|&(_, to)| self.places[side].stays(to));
        let saved =
            staying.map(|(from, to)| 1 + usize::from(base[from].identity == sides[side][to].identity));
        base.len() + sides[side].len() - saved.sum::<usize>()
    }

    fn is_removed_by_both(&self, from: usize) -> bool {
        self.with_base.iter().all(|side| side.forward[from].is_none())
    }

    /// Returns the base's and both sides' versions of a side's element.
    fn versions(&self, side: usize, at: usize) -> [Option<&Element<'a>>; 3] {
        let Elements { base, sides, .. } = self.elements;
        let old = self.with_base[side].backward[at].map(|from| &base[from]);
        let (own, other) =
            (Some(&sides[side][at]), self.counterpart(side, at).map(|at| &sides[1 - side][at]));
        if side == EARLIER { [old, own, other] } else { [old, other, own] }
    }

    /// Takes the moved elements out of the anchors. Returns whether the sides moved one to different places.
    fn release_moved(&mut self) -> bool {
        if self.anchors.is_sorted() {
            return false;
        }
        let common = std::mem::take(&mut self.anchors);
        let mut moved_by_both = Vec::new();
        for &(earlier, later) in &common {
            match (self.places[EARLIER].stays(earlier), self.places[LATER].stays(later)) {
                (true, true) => self.anchors.push((earlier, later)),
                (false, false) => moved_by_both.push((earlier, later)),
                _ => {}
            }
        }
        let is_in_one_gap = |&(earlier, later): &(usize, usize)| {
            self.anchors.partition_point(|it| it.0 < earlier)
                == self.anchors.partition_point(|it| it.1 < later)
        };
        let agreed = diff::ascending(moved_by_both.iter().copied().filter(is_in_one_gap).collect());
        let is_contested = agreed.len() < moved_by_both.len();
        // If both sides sorted the array, a mix of their orders would serve neither.
        self.later_decides = is_contested && 2 * moved_by_both.len() > common.len();
        if self.later_decides {
            self.anchors = diff::ascending(common);
        } else {
            self.anchors.extend(agreed);
            self.anchors.sort_unstable();
        }
        is_contested
    }

    /// Returns whether two elements that a side swapped have their old order in the result.
    fn undoes_a_swap(&self, order: &[(usize, usize)]) -> bool {
        let mut positions = vec![None; self.elements.base.len()];
        for (position, &(side, at)) in order.iter().enumerate() {
            if let Some(from) = self.counterpart(side, at).and(self.with_base[side].backward[at]) {
                positions[from] = Some(position);
            }
        }
        let mut swaps = self.places.iter().flat_map(|places| &places.swaps);
        swaps.any(|&(first, second)| positions[second].is_some() && positions[first] > positions[second])
    }

    /// Returns whether both sides may have acted on one element, in a way that its row does not show.
    fn may_overlap(&self) -> bool {
        self.places[EARLIER].actions.iter().zip(&self.places[LATER].actions).any(|actions| match actions {
            (Action::Stayed, _) | (_, Action::Stayed) => false,
            (Action::Removed, other) | (other, Action::Removed) => *other == Action::Unclear,
            _ => true,
        })
    }

    /// Returns the position of a side's element in the other side.
    fn counterpart(&self, side: usize, at: usize) -> Option<usize> {
        if side == EARLIER { self.across.forward[at] } else { self.across.backward[at] }
    }

    /// Returns whether an element is matched with none of the base or the other side.
    fn is_unmatched(&self, side: usize, at: usize) -> bool {
        self.with_base[side].backward[at].is_none() && self.counterpart(side, at).is_none()
    }

    /// Returns the unmatched elements of the two sides that share a unique token.
    fn added_by_both(&self, token: fn(&Element<'_>) -> Token) -> Pairs {
        let [earlier, later] = [EARLIER, LATER].map(|side| {
            let elements = self.elements.sides[side].iter().enumerate();
            elements.filter(move |(at, _)| self.is_unmatched(side, *at)).map(move |(at, it)| (at, token(it)))
        });
        self.elements.unique_pairs(earlier, later)
    }

    /// Matches the elements that both sides added, so that the result has them once.
    fn match_additions(&mut self, work: &mut Work) -> Result<(), TooMuchWork> {
        // Two new objects with one `name` may well be different things, such as two messages of one author.
        let token = |element: &Element<'_>| if element.has_id { element.identity } else { element.content };
        let mut added = Vec::new();
        for gap in diff::gaps(&self.anchors, self.across.lengths()) {
            if gap[EARLIER].is_empty() || gap[LATER].is_empty() {
                continue;
            }
            let [(earlier, one), (later, other)] = [EARLIER, LATER].map(|side| -> (Vec<_>, Vec<_>) {
                let new = gap[side].clone().filter(|&at| self.is_unmatched(side, at));
                new.map(|at| (at, token(&self.elements.sides[side][at]))).unzip()
            });
            added.extend(diff::common(&one, &other, work)?.into_iter().map(|(a, b)| (earlier[a], later[b])));
        }
        // At different places, only unique elements are the same: two blank lines are not.
        for &(earlier, later) in added.iter().chain(&self.added_by_both(token)) {
            self.across.link(earlier, later);
        }
        self.anchors.extend(added);
        self.anchors.sort_unstable();
        Ok(())
    }

    /// Returns whether this side decides where its element goes. The element is not an anchor.
    fn positions(&self, side: usize, at: usize) -> bool {
        let Some(counterpart) = self.counterpart(side, at) else { return true };
        let later = if side == LATER { at } else { counterpart };
        let only_earlier_moved = !self.later_decides && self.places[LATER].stays(later);
        side == if only_earlier_moved { EARLIER } else { LATER }
    }

    /// Returns the side and the position of each element, in the order of the result.
    fn order(&self) -> Vec<(usize, usize)> {
        let lengths = self.across.lengths();
        let mut order = Vec::with_capacity(lengths.0 + lengths.1 - self.anchors.len());
        for gap in diff::gaps(&self.anchors, lengths) {
            if gap.iter().any(|range| !range.is_empty()) {
                let start = order.len();
                for side in [EARLIER, LATER] {
                    order.extend(
                        gap[side].clone().filter(|&at| self.positions(side, at)).map(|at| (side, at)),
                    );
                }
                order[start..].sort_unstable_by_key(|&(side, at)| (self.places[side].of[at], side, at));
            }
            if gap[LATER].end < lengths.1 {
                order.push((LATER, gap[LATER].end));
            }
        }
        order
    }

    fn rows(&self, order: &[(usize, usize)]) -> Vec<Row<'a>> {
        let mut rows: Vec<_> = order.iter().map(|&(side, at)| self.row(side, at)).collect();
        for (at, element) in self.elements.base.iter().enumerate() {
            // The first element that both sides removed stands for the others, unless those may be elsewhere now.
            if self.is_removed_by_both(at) && (rows.len() == order.len() || element.value.is_container()) {
                rows.push(Versions { base: Some(element.value), earlier: None, later: None }.into());
            }
        }
        rows
    }

    fn row(&self, side: usize, at: usize) -> Row<'a> {
        let (from, counterpart) = (self.with_base[side].backward[at], self.counterpart(side, at));
        let own = &self.elements.sides[side][at];
        let other = counterpart.map(|at| &self.elements.sides[1 - side][at]);
        let mark = match (from, other) {
            (Some(from), Some(other))
                if own.content != other.content
                    && (self.is_guessed(from, own, other, 1 - side)
                        || self.is_guessed(from, other, own, side)) =>
            {
                Mark::Guessed
            }
            (Some(_), None) if !self.places[side].stays(at) => Mark::MovedAndRemoved,
            // The later side positions what both added.
            (None, Some(_)) if self.anchors.binary_search_by_key(&at, |it| it.1).is_err() => Mark::AddedApart,
            _ => Mark::None,
        };
        let [base, earlier, later] = self.versions(side, at).map(|version| version.map(|it| it.value));
        Row { versions: Versions { base, earlier, later }, mark }
    }
}
