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
use crate::rows::{Aligned, EARLIER, LATER, Mark, Order, Row, Versions};
use diff::Pairs;
use elements::{Element, Elements};
use matching::Matching;
use moves::{Action, Places};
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

/// Returns the versions of every element, in the order of the result. `field` is that of a keyed list.
#[inline(never)]
pub(crate) fn align<'a>(
    versions: Versions<'a>,
    field: Option<&str>,
    work: &mut Work,
) -> Result<Aligned<'a>, TooMuchWork> {
    let arrays = [versions.base, versions.earlier, versions.later];
    for array in arrays.into_iter().flatten() {
        work.read(array)?;
    }
    let elements = Elements::of(arrays, field);
    let with_base = matching::with_base(&elements, work)?;
    let mut across = Matching::new(elements.sides[EARLIER].len(), elements.sides[LATER].len());
    for kept in with_base[EARLIER].forward.iter().zip(&with_base[LATER].forward) {
        if let (&Some(earlier), &Some(later)) = kept {
            across.link(earlier, later);
        }
    }

    let (places, anchors) = (Places::of_sides(&with_base), across.pairs());
    let mut sequence = Sequence { elements, with_base, across, places, anchors, later_decides: false };
    let has_moves = sequence.places.iter().any(|places| places.has_moves);
    let is_contested = has_moves && sequence.release_moved();
    sequence.match_additions(work)?;
    let has_namesakes = !sequence.added_by_both(|element| element.identity).is_empty();
    let slots = sequence.slots();
    let order = if !has_moves {
        Order::Unchanged
    } else if is_contested || sequence.undoes_a_swap(&slots) {
        Order::Competing
    } else if sequence.may_overlap() {
        Order::Coinciding
    } else {
        Order::Independent
    };
    Ok(Aligned { rows: sequence.rows(&slots), order, has_namesakes })
}

struct Sequence<'a> {
    elements: Elements<'a>,
    with_base: [Matching; 2],
    /// Relates the earlier side to the later one.
    across: Matching,
    places: [Places; 2],
    /// Positions in the earlier and the later side.
    anchors: Pairs,
    /// The whole array has the later side's order.
    later_decides: bool,
}

impl<'a> Sequence<'a> {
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
    fn undoes_a_swap(&self, slots: &[(usize, usize)]) -> bool {
        let mut positions = vec![None; self.elements.base.len()];
        for (position, &(side, at)) in slots.iter().enumerate() {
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
    fn slots(&self) -> Vec<(usize, usize)> {
        let lengths = self.across.lengths();
        let mut slots = Vec::with_capacity(lengths.0 + lengths.1 - self.anchors.len());
        for gap in diff::gaps(&self.anchors, lengths) {
            if gap.iter().any(|range| !range.is_empty()) {
                let start = slots.len();
                for side in [EARLIER, LATER] {
                    slots.extend(
                        gap[side].clone().filter(|&at| self.positions(side, at)).map(|at| (side, at)),
                    );
                }
                slots[start..].sort_unstable_by_key(|&(side, at)| (self.places[side].of[at], side, at));
            }
            if gap[LATER].end < lengths.1 {
                slots.push((LATER, gap[LATER].end));
            }
        }
        slots
    }

    fn rows(&self, slots: &[(usize, usize)]) -> Vec<Row<'a>> {
        let mut rows: Vec<_> = slots.iter().map(|&(side, at)| self.row(side, at)).collect();
        for (at, element) in self.elements.base.iter().enumerate() {
            // The first element that both sides removed stands for the others, unless those may be elsewhere now.
            let is_removed = self.with_base.iter().all(|side| side.forward[at].is_none());
            if is_removed && (rows.len() == slots.len() || element.value.is_container()) {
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
        let (own, other) = (Some(own.value), other.map(|other| other.value));
        let (earlier, later) = if side == EARLIER { (own, other) } else { (other, own) };
        let base = from.map(|from| self.elements.base[from].value);
        Row { versions: Versions { base, earlier, later }, mark }
    }

    /// Returns whether `own` may be a replacement of the base's element, and gets the other side's edit or move.
    fn is_guessed(&self, from: usize, own: &Element<'_>, other: &Element<'_>, other_side: usize) -> bool {
        let old = &self.elements.base[from];
        let is_mixed = own.value.is_container() && other.content != old.content;
        own.identity != old.identity
            && (is_mixed || self.places[other_side].actions[from] == Action::Moved)
            && !similarity::is_same_list(old.value, own.value)
    }
}
