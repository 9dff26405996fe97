//! Aligns three versions of an array as a sequence, so that insertions, removals, edits and moves all apply.
//!
//! Each side is matched with the base (`matching`), which also relates the sides to each other. The elements that
//! both left in place are *anchors*. Between two anchors, the result has what either side put there.

mod diff;
mod elements;
mod matching;
mod moves;
mod similarity;
mod work;

use gix_imara_diff::Token;

use crate::document::{Kind, Value};
use crate::merge::{Aligned, Order, Versions};
use diff::Pairs;
use elements::{Element, Elements};
use matching::Matching;
use moves::Places;
use work::TooMuchWork;
pub(crate) use work::Work;

/// The indexes of the sides.
const EARLIER: usize = 0;
const LATER: usize = 1;

/// Returns whether the array may be a tuple, such as a point or a color, whose parts make sense only together:
/// it holds a number or a boolean, and neither side changed its length.
pub(crate) fn is_tuple(Versions { base, earlier, later }: Versions<'_>) -> bool {
    let arrays = [base, earlier, later].map(|array| array.filter(|array| array.kind() == Kind::Array));
    let [old, first, second] = arrays.map(|array| array.map(|array| array.children().count()));
    old == first && old == second && arrays.into_iter().flatten().flat_map(Value::children).any(is_positional)
}

/// Returns whether this is a number or a boolean, which often takes its meaning from its position.
fn is_positional(value: Value<'_>) -> bool {
    value.kind() == Kind::Number || matches!(value.text(), b"true" | b"false")
}

/// Returns the versions of every element, in the order of the result.
#[inline(never)]
pub(crate) fn align<'a>(versions: Versions<'a>, work: &mut Work) -> Result<Aligned<'a>, TooMuchWork> {
    let arrays = [versions.base, versions.earlier, versions.later];
    for array in arrays.into_iter().flatten() {
        work.read(array)?;
    }
    let elements = Elements::of(arrays);
    let with_base = matching::with_base(&elements, work)?;
    let mut across = Matching::new(elements.sides[EARLIER].len(), elements.sides[LATER].len());
    for kept in with_base[EARLIER].forward.iter().zip(&with_base[LATER].forward) {
        if let (&Some(earlier), &Some(later)) = kept {
            across.link(earlier, later);
        }
    }

    let places = with_base.each_ref().map(Places::new);
    let mut anchors = across.pairs();
    let order = if places[EARLIER].overlaps(&places[LATER]) {
        let order = if anchors.is_sorted() { Order::Coinciding } else { Order::Competing };
        anchors = diff::ascending(anchors);
        order
    } else {
        anchors.retain(|&(earlier, later)| places[EARLIER].stays(earlier) && places[LATER].stays(later));
        Order::Independent
    };

    let mut sequence = Sequence { elements, with_base, across, places, anchors, order };
    sequence.match_additions(work)?;
    let has_namesakes = !sequence.added_by_both(|element| element.identity).is_empty();
    Ok(Aligned { rows: sequence.rows(), order, has_namesakes })
}

struct Sequence<'a> {
    elements: Elements<'a>,
    with_base: [Matching; 2],
    /// Relates the earlier side to the later one.
    across: Matching,
    places: [Places; 2],
    /// Positions in the earlier and the later side.
    anchors: Pairs,
    order: Order,
}

impl<'a> Sequence<'a> {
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
        let only_earlier_moved = self.order == Order::Independent && self.places[LATER].stays(later);
        side == if only_earlier_moved { EARLIER } else { LATER }
    }

    fn row(&self, side: usize, at: usize) -> Versions<'a> {
        let base = self.with_base[side].backward[at].map(|from| self.elements.base[from].value);
        let own = Some(self.elements.sides[side][at].value);
        let other = self.counterpart(side, at).map(|at| self.elements.sides[1 - side][at].value);
        let (earlier, later) = if side == EARLIER { (own, other) } else { (other, own) };
        Versions { base, earlier, later }
    }

    fn rows(&self) -> Vec<Versions<'a>> {
        let lengths = self.across.lengths();
        let mut rows = Vec::with_capacity(lengths.0 + lengths.1 - self.anchors.len());
        let mut between = Vec::new();
        for gap in diff::gaps(&self.anchors, lengths) {
            for side in [EARLIER, LATER] {
                for at in gap[side].clone().filter(|&at| self.positions(side, at)) {
                    between.push((self.places[side].of[at], side, at));
                }
            }
            between.sort_unstable();
            for (_, side, at) in between.drain(..) {
                rows.push(self.row(side, at));
            }
            if gap[LATER].end < lengths.1 {
                rows.push(self.row(LATER, gap[LATER].end));
            }
        }
        // All elements that both sides removed are reported as one path, so the first stands for them.
        let is_removed = |&at: &usize| self.with_base.iter().all(|side| side.forward[at].is_none());
        if let Some(at) = (0..self.elements.base.len()).find(is_removed) {
            rows.push(Versions { base: Some(self.elements.base[at].value), earlier: None, later: None });
        }
        rows
    }
}
