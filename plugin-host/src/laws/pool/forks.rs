//! The cases of a three-way merge: a base, and siblings that are edits of it.

use bytes::Bytes;

use super::{CONTENT_TYPES, ITEMS_MAX, MUTATION_ATTEMPTS, Pool, Shape};
use crate::call::Base;
use crate::laws::case::Case;
use crate::laws::edit::edited;
use crate::laws::law::Law;

impl Pool<'_> {
    /// Draws a case for `law`, or returns `None` if the pool lacks the inputs.
    pub(super) fn fork(&mut self, law: Law, shape: Shape) -> Option<Case> {
        let base = match shape {
            Shape::Large(size) => self.large(size)?,
            _ => self.any()?,
        };
        let is_single = matches!(law, Law::Idempotent | Law::OneSided);
        let count = match (law, shape) {
            _ if is_single => 1,
            (Law::Deterministic | Law::Resources, _) | (_, Shape::Large(_)) => 2,
            (_, Shape::Many) if self.rng.one_in(4) => ITEMS_MAX,
            (_, Shape::Many) => 4 + self.rng.below(16),
            (_, Shape::Few) => 2 + usize::from(self.rng.one_in(6)),
        };
        let mut sides: Vec<Bytes> = Vec::new();
        for _ in 0..2 * count + 2 {
            if sides.len() == count {
                break;
            }
            let side = match (self.rng.below(12), sides.last()) {
                // L9 counts how many conflicts are merged, so it gets those that are easiest to merge.
                _ if law == Law::Merges => self.edit(&base),
                (0..=2, Some(other)) => self.near(other),
                (3, Some(other)) => self.edit(other),
                (4, Some(_)) => Some(base.clone()),
                (0..=2, None) if is_single && shape == Shape::Few => None,
                (5, _) => None,
                (6..=8, _) => self.edit(&base).map(|once| self.edit(&once).unwrap_or(once)),
                _ => self.edit(&base),
            };
            // An unrelated value is the only edit of a format that mutations break.
            let side = side.or_else(|| self.any()).and_then(|side| self.possible(&base, side));
            sides.extend(side.filter(|side| !sides.contains(side)));
        }
        if sides.is_empty() {
            return None;
        }
        let mut case = self.case_of(sides);
        case.base = Some(Base::Value { value: base, content_type: None });
        if law != Law::Merges {
            self.vary(&mut case, law);
            self.vary_base(&mut case, law);
        }
        Some(case)
    }

    /// Undoes the edits that clients never make.
    fn possible(&mut self, base: &Bytes, side: Bytes) -> Option<Bytes> {
        let possible = self.checker.edits.conform(base, &side);
        if possible == side { Some(side) } else { self.add_derived(possible) }
    }

    fn edit(&mut self, value: &Bytes) -> Option<Bytes> {
        (0..MUTATION_ATTEMPTS).find_map(|_| {
            let donor = self.any()?;
            let copy = edited(&mut self.rng, value, &donor);
            if copy == value { None } else { self.add_derived(copy) }
        })
    }

    fn vary_base(&mut self, case: &mut Case, law: Law) {
        let is_typed = case.items.iter().any(|item| item.content_type.is_some());
        match (self.rng.below(6), &mut case.base) {
            (0, base) if law != Law::OneSided => *base = Some(Base::None),
            (1, base) if law != Law::OneSided => *base = Some(Base::Lost),
            (_, Some(Base::Value { content_type, .. })) if is_typed => {
                *content_type = self.rng.pick(&CONTENT_TYPES).map(String::from);
            }
            _ => {}
        }
    }
}
