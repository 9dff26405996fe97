//! Tells where a sequence rests on a guess about what the sides did, which the merge must report.

use gix_imara_diff::Interner;

use merganser_json::identifier;

use super::elements::{Element, Elements, Outcome, identities};
use super::moves::Action;
use super::readings::Readings;
use super::work::Work;
use super::{Sequence, similarity};
use crate::rows::{EARLIER, LATER};

impl Sequence<'_, '_> {
    /// Returns whether no other reading gives another result.
    pub(super) fn is_certain(&self, result: &[Outcome], work: &mut Work) -> bool {
        let Elements { base, sides, .. } = self.elements;
        if let Some(readings) = &self.readings {
            // If both sides only lengthened the array at its end, they appended.
            let appends = |side: &Vec<_>| identities(side).take(base.len()).eq(identities(base));
            let is_in_order = self.anchors.len() == self.across.backward.iter().flatten().count();
            return (sides.iter().all(appends) && is_in_order) || readings.all_give(result, self.elements);
        }
        // Distinct elements show what was kept, moved or added twice, but not which scalar a new one replaces.
        let replaces = |side: usize| {
            let mut pairs = identities(&sides[side]).zip(&self.with_base[side].backward);
            pairs.any(|(new, from)| {
                from.is_some_and(|from| base[from].identity != new && !base[from].value.is_container())
            })
        };
        let is_added_twice =
            |at: usize| self.with_base[LATER].backward[at].is_none() && self.counterpart(LATER, at).is_some();
        !(replaces(EARLIER) || replaces(LATER))
            || self.has_moves()
            || (0..sides[LATER].len()).any(is_added_twice)
            || Readings::find(self.elements, work).all_give(result, self.elements)
    }

    /// Returns whether an object that both sides seem to have removed may be one that seems to be new.
    pub(super) fn may_have_relabeled(&self) -> bool {
        let Elements { base, sides, .. } = self.elements;
        let mut ids = Interner::new(0);
        for at in (0..base.len()).filter(|&at| self.is_removed_by_both(at)) {
            for member in identifier::candidates(base[at].value) {
                ids.intern(member.named_meaning());
            }
        }
        let removed = ids.num_tokens();
        removed > 0
            && [EARLIER, LATER].into_iter().any(|side| {
                let added = (0..sides[side].len()).filter(|&at| self.is_unmatched(side, at));
                let mut members = added.flat_map(|at| identifier::candidates(sides[side][at].value));
                members.any(|member| ids.intern(member.named_meaning()).0 < removed)
            })
    }

    /// Returns whether `own` may be a replacement of the base's element, and gets the other side's edit or move.
    pub(super) fn is_guessed(
        &self,
        from: usize,
        own: &Element<'_>,
        other: &Element<'_>,
        other_side: usize,
    ) -> bool {
        let old = &self.elements.base[from];
        let is_mixed = own.value.is_container() && other.content != old.content;
        if own.identity == old.identity {
            return is_mixed && own.may_replace(old);
        }
        (is_mixed || self.places[other_side].actions[from] == Action::Moved)
            && !similarity::is_same_list(old.value, own.value)
    }
}
