//! The cases of L11: two sides that each make a few edits to one value.
//!
//! They have a random generator of their own and never enter the pool. The other laws therefore get the same cases
//! with and without L11.

use bytes::Bytes;
use serde_json::Value;

use super::edit::{self, Action, Data, containers};
use crate::call::{Answer, Base, Sibling};
use crate::laws::case::Case;
use crate::laws::checker::Checker;
use crate::laws::document::{Format, is_binary};
use crate::laws::mutate::{Rng, nested};
use crate::plugin::World;

/// How often an edit is drawn until `validate` accepts its result.
const ATTEMPTS: usize = 4;
/// A large case gets one member or element for this many bytes of its size.
const ENTRY_BYTES: usize = 16;
/// Larger values are not edited.
const VALUE_BYTES_MAX: usize = 256 << 10;
/// The numbers of levels by which JSON objects are moved down.
const DEPTHS: [usize; 3] = [1, 4, 8];
/// A shorter binary value may be a single number.
const BINARY_BYTES_MIN: usize = 9;

pub(in crate::laws) struct Cases<'a> {
    checker: &'a Checker<'a>,
    rng: Rng,
    /// The values that are edited.
    models: Vec<Bytes>,
    format: Option<Format>,
}

/// A valid value, and its tree.
#[derive(Clone)]
struct Version {
    format: Format,
    bytes: Bytes,
    tree: Value,
}

/// Where an edit happens, and what it does there.
#[derive(Clone)]
struct Place {
    container: String,
    donor: Value,
    action: Action,
    seed: u64,
}

impl<'a> Cases<'a> {
    pub(in crate::laws) fn new(checker: &'a Checker<'a>, seed: u64, mut models: Vec<Bytes>) -> Cases<'a> {
        // An empty value has nothing to edit, and would hide that the others are JSON.
        models.retain(|model| (1..=VALUE_BYTES_MAX).contains(&model.len()));
        Cases { checker, rng: Rng(!seed), format: Format::of(&models), models }
    }

    /// Draws a case, which has about `large` bytes if that is given.
    pub(in crate::laws) fn draw(&mut self, large: Option<usize>) -> Option<Case> {
        let (base, sides) = match self.format {
            Some(format) => self.edited_trees(format, large)?,
            None => self.edited_bytes()?,
        };
        let items = (1..).zip(&sides).map(|(actor, side)| Sibling {
            dots: vec![(actor, 1)],
            millis: 1_700_000_000_000 + self.rng.below(3) as u64,
            logical: 0,
            content: Some(side.clone()),
            content_type: None,
        });
        let base = (self.checker.world == World::ThreeWay).then_some(base);
        let case =
            Case { key: self.checker.default_key.clone(), items: items.collect(), base, ..Case::default() };
        // An edit can remove the last separator, and the case would then be read in another format.
        (sides[0] != sides[1] && Format::of(&case.inputs()) == self.format).then_some(case)
    }

    fn edited_trees(&mut self, format: Format, large: Option<usize>) -> Option<(Base, [Bytes; 2])> {
        let is_three_way = self.checker.world == World::ThreeWay;
        let mut origin = self.model(format)?;
        for _ in 0..self.rng.below(4) {
            let data = match format == Format::Json && self.rng.one_in(4) {
                true => Data::structure(&mut self.rng),
                false => Data::draw(&mut self.rng, format),
            };
            origin = self.edit_somewhere(&origin, &[Action::Add, Action::Add, Action::Change], &data, None);
        }
        let mut focus = self.rng.pick(&containers(&origin.tree));
        if let Some(size) = large.filter(|_| !self.rng.one_in(4)) {
            origin = self.enlarge(&origin, size, focus.as_ref());
        } else if self.rng.one_in(2) {
            focus = None;
        }
        let base = match self.rng.below(10) {
            0 | 1 => Base::None,
            2 => Base::Lost,
            _ => Base::Value { value: origin.bytes.clone(), content_type: None },
        };
        let has_base = is_three_way && matches!(base, Base::Value { .. });
        let actions: &[Action] = match has_base {
            true => &[Action::Add, Action::Add, Action::Change, Action::Change, Action::Remove],
            false => &[Action::Add, Action::Add, Action::Add, Action::Change],
        };
        let mut sides = [origin.clone(), origin.clone()];
        if is_three_way && !has_base && self.rng.one_in(3) {
            sides[1] = self.model(format)?;
        } else if self.rng.one_in(3) {
            sides = self.edit_one_place(&origin, actions).unwrap_or(sides);
        }
        for side in &mut sides {
            if let Some(size) = large.filter(|_| self.rng.one_in(3)) {
                *side = self.enlarge(side, size, focus.as_ref());
            }
            for _ in 0..usize::from(side.bytes == origin.bytes) + self.rng.below(3) / 2 {
                let data = Data::draw(&mut self.rng, format);
                *side = self.edit_somewhere(side, actions, &data, focus.as_ref());
            }
        }
        let mut values = [origin.bytes, sides[0].bytes.clone(), sides[1].bytes.clone()];
        if format == Format::Json && origin.tree.is_object() && self.rng.one_in(8) {
            let depth = self.rng.pick(&DEPTHS)?;
            let deep = values.each_ref().map(|value| nested(value, depth));
            if self.checker.assume_valid(&deep).is_ok() {
                values = deep;
            }
        }
        let [origin, left, right] = values;
        if !has_base {
            return Some((base, [left, right]));
        }
        let sides = [left, right].map(|side| {
            let possible = self.checker.edits.conform(&origin, &side);
            (possible == side || self.is_valid(&possible)).then_some(possible)
        });
        let [Some(left), Some(right)] = sides else { return None };
        Some((Base::Value { value: origin, content_type: None }, [left, right]))
    }

    /// Changes a byte near the start on one side, and one near the end on the other.
    fn edited_bytes(&mut self) -> Option<(Base, [Bytes; 2])> {
        let base =
            self.rng.pick(&self.models).filter(|base| base.len() >= BINARY_BYTES_MIN && is_binary(base))?;
        let half = base.len() / 2;
        let places = [self.rng.below(half), half + self.rng.below(base.len() - half)];
        let flipped = |places: &[usize]| {
            let mut bytes = base.to_vec();
            places.iter().for_each(|at| bytes[*at] ^= 1);
            Bytes::from(bytes)
        };
        let [left, right, both] = [&places[..1], &places[1..], &places].map(flipped);
        let is_usable = self.checker.world == World::ThreeWay
            && [&left, &right, &both].into_iter().all(|value| self.is_valid(value));
        is_usable.then_some((Base::Value { value: base, content_type: None }, [left, right]))
    }

    fn model(&mut self, format: Format) -> Option<Version> {
        // The longer of two has more to edit.
        let bytes = (0..2).filter_map(|_| self.rng.pick(&self.models)).max_by_key(Bytes::len)?;
        Some(Version { format, tree: format.parse(&bytes)?, bytes })
    }

    fn place(&mut self, version: &Version, actions: &[Action], focus: Option<&String>) -> Option<Place> {
        let container = focus.cloned().or_else(|| self.rng.pick(&containers(&version.tree)))?;
        let donor = self.model(version.format)?.tree.pointer(&container).cloned().unwrap_or_default();
        Some(Place { container, donor, action: self.rng.pick(actions)?, seed: self.rng.next() })
    }

    /// Returns the version with one more edit, or as it is if `validate` accepts none.
    fn edit_somewhere(
        &mut self,
        version: &Version,
        actions: &[Action],
        data: &Data,
        focus: Option<&String>,
    ) -> Version {
        let plain = Data::plain(self.rng.next() >> 40);
        for attempt in 0..ATTEMPTS {
            let data = if attempt < ATTEMPTS / 2 { data } else { &plain };
            let place = self.place(version, actions, focus.filter(|_| attempt + 1 < ATTEMPTS));
            if let Some(edited) = place.and_then(|place| self.edit(version, &place, data)) {
                return edited;
            }
        }
        version.clone()
    }

    /// Lets both sides edit one place: alike, differently, or with two spellings.
    fn edit_one_place(&mut self, origin: &Version, actions: &[Action]) -> Option<[Version; 2]> {
        (0..ATTEMPTS).find_map(|_| {
            let place = self.place(origin, actions, None)?;
            let mut data = [(); 2].map(|()| Data::draw(&mut self.rng, origin.format));
            match self.rng.below(4) {
                0 => data[1] = data[0].clone(),
                1 => {}
                _ => data = Data::twins(&mut self.rng),
            }
            Some([self.edit(origin, &place, &data[0])?, self.edit(origin, &place, &data[1])?])
        })
    }

    /// Adds many entries, or one long word.
    fn enlarge(&mut self, version: &Version, size: usize, focus: Option<&String>) -> Version {
        let mut data = Data::plain(self.rng.next() >> 40);
        if self.rng.one_in(4) {
            data.mark = "x".repeat(size);
            return self.edit_somewhere(version, &[Action::Add, Action::Change], &data, None);
        }
        // Each entry is a copy of one that exists, which may be large itself.
        let entry_bytes = ENTRY_BYTES.max(version.bytes.len() / 8);
        self.edit_somewhere(version, &[Action::AddMany(size / entry_bytes + 2)], &data, focus)
    }

    fn edit(&self, version: &Version, place: &Place, data: &Data) -> Option<Version> {
        let (format, mut tree) = (version.format, version.tree.clone());
        edit::apply(tree.pointer_mut(&place.container)?, &place.donor, place.action, place.seed, data)?;
        if tree == version.tree {
            return None;
        }
        let is_usable = |bytes: &Bytes| bytes.len() <= VALUE_BYTES_MAX && self.is_valid(bytes);
        let bytes = format.spellings(&tree, &version.bytes).into_iter().find(is_usable)?;
        Some(Version { format, tree: format.parse(&bytes)?, bytes })
    }

    fn is_valid(&self, value: &Bytes) -> bool {
        self.checker.validate(value) == Ok(Answer::Valid)
    }
}
