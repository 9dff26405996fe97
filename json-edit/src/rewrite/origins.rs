//! Finds what each value after an edit was before it.
//!
//! At first, a value comes from its *place*: the member of the same name, or the element that it is aligned with. Each
//! changed object and array is then compared with the [`Candidates`] elsewhere in the document, because it may have
//! moved.

use super::alignment;
use super::candidates::{Candidates, Surroundings};
use super::decoding::{Change, Decoding};
use super::objects::{Hashes, id, index, label, may_become, namesakes};
use crate::{Budget, Error};
use merganser_json::{Kind, Value};

pub(super) struct Origins<'a> {
    pub(super) decoding: Decoding<'a>,
    /// For each value after the edit. A scalar has an origin only if it is unchanged.
    origins: Vec<Option<Value<'a>>>,
}

impl<'a> Origins<'a> {
    /// Finds the origins in each source.
    pub(super) fn find(
        decodings: Vec<Decoding<'a>>,
        edited: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Vec<Origins<'a>>, Error> {
        let count = edited.descendants().len() + 1;
        let mut all = Vec::from_iter(
            decodings.into_iter().map(|decoding| Origins { decoding, origins: vec![None; count] }),
        );
        let mut closest = (all.len() > 1).then(|| vec![0; count]);
        for source in &mut all {
            source.follow(source.decoding.root, edited, budget)?;
            closest.iter_mut().for_each(|closest| source.note_closeness(edited, closest));
        }
        for source in &mut all {
            let candidates = Candidates::collect(source, edited, budget)?;
            source.review(edited, Surroundings::default(), &candidates, closest.as_deref(), budget)?;
        }
        Ok(all)
    }

    /// Raises the entries of a value and of those inside it to their [`closeness`] in this source.
    fn note_closeness(&self, edited: Value<'a>, closest: &mut [usize]) {
        let Some(place) = self.of(edited) else { return };
        match closeness(place, edited) {
            usize::MAX => closest[index(edited)..edited.inner_serials().end as usize].fill(usize::MAX),
            own => {
                closest[index(edited)] = closest[index(edited)].max(own);
                edited.children().for_each(|child| self.note_closeness(child, closest));
            }
        }
    }

    fn forget(&mut self, edited: Value<'a>) {
        self.origins[index(edited)..edited.inner_serials().end as usize].fill(None);
    }

    pub(super) fn of(&self, edited: Value<'a>) -> Option<Value<'a>> {
        self.origins[index(edited)]
    }

    /// Returns for each value before the edit what has become of it. An unchanged copy goes before a changed one.
    pub(super) fn successors(&self, edited: Value<'a>) -> Vec<Option<Value<'a>>> {
        let mut successors = vec![None; self.decoding.root.descendants().len() + 1];
        for value in [edited].into_iter().chain(edited.descendants()) {
            if let Some(origin) = self.of(value)
                && (successors[index(origin)].is_none() || origin.text() == value.text())
            {
                successors[index(origin)] = Some(value);
            }
        }
        successors
    }

    /// Records that a value has become `edited`, and gives the values inside it their places.
    fn follow(&mut self, before: Value<'a>, edited: Value<'a>, budget: &mut Budget) -> Result<(), Error> {
        budget.read([edited, before].into_iter().chain(self.decoding.stored(before)))?;
        if before.text() == edited.text() {
            self.origins[index(edited)] = Some(before);
            edited
                .descendants()
                .zip(before.descendants())
                .for_each(|(new, old)| self.origins[index(new)] = Some(old));
            return Ok(());
        }
        let is_traceable = self.decoding.change(before) == Some(Change::None);
        let pairs = match (before.kind(), edited.kind()) {
            (Kind::Object, Kind::Object) if is_traceable => {
                namesakes(before, edited).filter_map(|(old, new)| Some((old, new?))).collect()
            }
            (Kind::Array, Kind::Array) if is_traceable => alignment::pairs(&self.decoding, before, edited)
                .ok_or_else(|| self.decoding.refusal(before))?,
            _ => return Ok(()),
        };
        self.origins[index(edited)] = Some(before);
        pairs
            .into_iter()
            .filter(|&(old, new)| may_become(old, new))
            .try_for_each(|(old, new)| self.follow(old, new, budget))
    }

    /// Gives each changed object and array its likeliest origin, and fails if another possible one has another loss.
    /// Among siblings, `closest` has each value's greatest closeness to its place in any of them.
    fn review(
        &mut self,
        edited: Value<'a>,
        around: Surroundings,
        candidates: &Candidates<'a>,
        closest: Option<&[usize]>,
        budget: &mut Budget,
    ) -> Result<(), Error> {
        let place = self.of(edited);
        if !edited.is_container() || place.is_some_and(|place| place.text() == edited.text()) {
            return Ok(());
        }
        budget.read([edited].into_iter().chain(place))?;
        let is_outdone = closest
            .is_some_and(|closest| closest[index(edited)] > place.map_or(0, |it| closeness(it, edited)));
        let readings = if is_outdone {
            // The value comes from another sibling. A position alone does not make it this one's too.
            let has_label = |place| label(place).is_some() && label(place) == label(edited);
            let Some(place) =
                place.filter(|&it| may_become(it, edited) && (!around.is_array || has_label(it)))
            else {
                self.forget(edited);
                return Ok(());
            };
            vec![Some(place)]
        } else {
            candidates.readings(&self.decoding, edited, place, around, budget)?
        };
        let (origin, loss) =
            (readings[0], |reading: Option<Value<'a>>| reading.map_or(0, |it| self.decoding.loss(it)));
        if let Some(&rival) = readings.iter().find(|&&reading| loss(reading) != loss(origin)) {
            let at_stake = if loss(rival) == 0 { origin } else { rival };
            return Err(self.decoding.refusal(at_stake.expect("a new value has no loss")));
        }
        if let Some(origin) = origin.filter(|origin| Some(origin.serial()) != place.map(Value::serial)) {
            self.forget(edited);
            self.follow(origin, edited, budget)?;
        }
        let is_new = origin.is_none();
        let around = Surroundings {
            is_new,
            is_array: edited.kind() == Kind::Array,
            has_new_owner: around.has_new_owner || (is_new && id(edited).is_some()),
        };
        edited.children().try_for_each(|child| self.review(child, around, candidates, closest, budget))
    }
}

/// Returns how many values two objects share, or the maximum for an unchanged value.
fn closeness(before: Value<'_>, edited: Value<'_>) -> usize {
    match edited.kind() {
        _ if before.text() == edited.text() => usize::MAX,
        Kind::Object => Hashes::of_values(before).shared(&Hashes::of_values(edited)),
        _ => 0,
    }
}
