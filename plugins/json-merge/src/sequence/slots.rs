//! Reads an array whose length neither side changed as a row of slots, such as the seats at a table.
//!
//! It may still be a list, in which a side removed one element and inserted another. The result is a guess if that
//! reading gives another.

use std::collections::BTreeSet;

use super::Sequence;
use super::elements::{Element, Elements, Outcome, identities};
use super::readings::Readings;
use super::work::{TooMuchWork, Work};
use crate::rows::{Aligned, EARLIER, LATER, Mark, Order, Row, Versions};

pub(super) struct Slots<'a, 'b> {
    elements: &'b Elements<'a>,
    result: Vec<Outcome>,
    /// For each token, whether it is an identity in the base.
    is_old: Vec<bool>,
}

/// Returns for each slot the base's element and those of the sides.
fn slots<'a, 'b>(elements: &'b Elements<'a>) -> impl Iterator<Item = [&'b Element<'a>; 3]> {
    let Elements { base, sides: [earlier, later], .. } = elements;
    base.iter().zip(earlier).zip(later).map(|((base, earlier), later)| [base, earlier, later])
}

/// Returns whether both sides changed a slot, and differently.
fn is_contested([old, one, other]: [&Element<'_>; 3]) -> bool {
    old.content != one.content && old.content != other.content && one.content != other.content
}

impl<'a, 'b> Slots<'a, 'b> {
    /// Returns `None` if a side changed the length.
    pub(super) fn of(elements: &'b Elements<'a>) -> Option<Slots<'a, 'b>> {
        elements.sides.iter().all(|side| side.len() == elements.base.len()).then(|| {
            let mut is_old = vec![false; elements.tokens()];
            identities(&elements.base).for_each(|identity| is_old[identity.0 as usize] = true);
            let result = slots(elements).filter_map(|slot| Outcome::of(slot.map(Some))).collect();
            Slots { elements, result, is_old }
        })
    }

    /// Keeps the slots where that is safe, and otherwise aligns the array as a sequence.
    pub(super) fn align(&self, has_transfers: bool, work: &mut Work) -> Result<Aligned<'a>, TooMuchWork> {
        let (elements, clashes, doubled) = (self.elements, self.clashes(), self.doubled());
        // Objects with labels are more often a list than seats, unless something looks like a free one.
        let is_list = !elements.has_repeats
            && elements.all().any(Element::is_identified)
            && !elements.all().any(Element::is_plain);
        // Merging the slots must neither mix two objects nor copy one.
        let can_keep = !has_transfers
            && !is_list
            && !clashes.iter().flatten().any(|element| element.value.is_container())
            && !doubled.iter().any(|element| element.has_id);
        if can_keep && clashes.is_empty() {
            // In an array that may be a set, a value that both sides added would appear once.
            let may_be_one = !elements.has_repeats && !doubled.is_empty();
            let is_certain = !may_be_one && Readings::find(elements, work).all_give(&self.result, elements);
            return Ok(self.aligned(!is_certain));
        }
        let sequence = Sequence::of(elements, work)?;
        let (mut aligned, result) = sequence.aligned(work);
        if result != self.result {
            let are_as_short = [EARLIER, LATER].into_iter().all(|side| {
                let changed = slots(elements).filter(|slot| slot[0].identity != slot[1 + side].identity);
                changed.count() <= sequence.edits(side)
            });
            let values = |result: &[Outcome]| result.iter().map(|it| it.identity.0).collect::<BTreeSet<_>>();
            // If the array is a list after all, a clash must not cost it a value or bring one back.
            if can_keep && are_as_short && values(&result) == values(&self.result) {
                return Ok(self.aligned(true));
            }
            // Drags in a list are too common to report, although a rota that turned has the same versions.
            let are_drags = !are_as_short
                && !clashes.is_empty()
                && [EARLIER, LATER].iter().all(|&side| elements.followed(side).len() == elements.base.len());
            aligned.is_guessed |= !are_drags;
        }
        Ok(aligned)
    }

    fn aligned(&self, is_guessed: bool) -> Aligned<'a> {
        let rows = slots(self.elements).map(|slot| {
            let [base, earlier, later] = slot.map(|element| Some(element.value));
            Row { versions: Versions { base, earlier, later }, mark: self.mark(slot) }
        });
        Aligned { rows: rows.collect(), order: Order::Unchanged, has_namesakes: false, is_guessed }
    }

    fn mark(&self, [old, one, other]: [&Element<'_>; 3]) -> Mark {
        let is_newcomer = |it: &Element<'_>| it.is_identified() && !self.is_old[it.identity.0 as usize];
        if !is_contested([old, one, other]) {
            Mark::None
        } else if old.is_plain() && is_newcomer(one) && is_newcomer(other) && one.identity != other.identity {
            Mark::Rivals
        } else if one.may_replace(old) || other.may_replace(old) {
            Mark::Guessed
        } else {
            Mark::None
        }
    }

    /// Returns the slots that the sides filled differently, apart from those that the rules decide.
    fn clashes(&self) -> Vec<[&'b Element<'a>; 3]> {
        let clashes = slots(self.elements).filter(|&slot @ [old, one, other]| {
            let is_one_object = old.identity == one.identity && old.identity == other.identity;
            !is_one_object && is_contested(slot) && self.mark(slot) != Mark::Rivals
        });
        clashes.collect()
    }

    /// Returns the elements that the result has twice, although no version does.
    fn doubled(&self) -> Vec<&'b Element<'a>> {
        let mut counts = vec![0; self.elements.tokens()];
        self.result.iter().for_each(|it| counts[it.identity.0 as usize] += 1);
        let doubled = self.elements.all().filter(|it| counts[it.identity.0 as usize] > 1);
        doubled.filter(|it| self.elements.is_unique(it.identity)).collect()
    }
}
