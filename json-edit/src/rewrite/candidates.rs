//! Lists the *readings* of a changed object or array: the values that it may have been before the edit.
//!
//! Only equal text or an equal id shows that a value has moved. Weaker signs add a reading beside the value's place,
//! so they never carry data with them, but can get the edit refused.

use super::decoding::{Change, Decoding};
use super::objects::{Hashes, id, index, is_empty, keeps_little, label, namesakes};
use super::origins::Origins;
use crate::{Budget, Error};
use merganser_json::{Kind, Value, identifier};
use std::collections::{HashMap, HashSet};
use xxhash_rust::xxh3::xxh3_64;

/// A member that more changed objects than this have in common says nothing about their identity.
const SHARERS_MAX: usize = 16;
/// What it costs to look at a candidate.
const CANDIDATE_COST: usize = 16;

/// What has happened at the place of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    Edited,
    Gone,
}

/// What is known of the values around a changed one.
#[derive(Clone, Copy, Default)]
pub(super) struct Surroundings {
    /// Its parent is new.
    pub(super) is_new: bool,
    /// Its parent is an array.
    pub(super) is_array: bool,
    /// It lies within a new object with an id.
    pub(super) has_new_owner: bool,
}

/// An object that has not stayed as it was.
struct Object<'a> {
    value: Value<'a>,
    has_id: bool,
    label: Option<u64>,
    values: Hashes,
    names: Hashes,
    /// How many of its values are still at its place.
    kept_values: usize,
    /// It was removed together with an object with an id.
    is_owned: bool,
    /// It has a loss, and appears nowhere after the edit.
    has_vanished: bool,
}

/// The objects and arrays before the edit. The lists other than `twins` hold indexes of `objects`.
#[derive(Default)]
pub(super) struct Candidates<'a> {
    /// The hashes of the changed objects and arrays after the edit.
    written: HashSet<u64>,
    /// By the hash of their text.
    twins: HashMap<u64, Vec<(Value<'a>, Fate)>>,
    objects: Vec<Object<'a>>,
    /// Those with an id that are gone, by that id and by all their other values.
    by_id: HashMap<&'a [u8], Vec<usize>>,
    by_content: HashMap<u64, Vec<usize>>,
    /// Those without an id, by each of their values.
    by_value: HashMap<u64, Vec<usize>>,
    /// Those without an id that have a loss, and appear nowhere after the edit.
    vanished: Vec<usize>,
}

impl<'a> Candidates<'a> {
    /// Collects the candidates, once all values have their places.
    pub(super) fn collect(
        origins: &Origins<'a>,
        edited: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Candidates<'a>, Error> {
        let mut all = Candidates::default();
        all.note_written(origins, edited);
        all.add(
            &origins.decoding,
            &origins.successors(edited),
            origins.decoding.root,
            (false, false),
            budget,
        )?;
        Ok(all)
    }

    fn note_written(&mut self, origins: &Origins<'a>, edited: Value<'a>) {
        if edited.is_container() && origins.of(edited).is_none_or(|place| place.text() != edited.text()) {
            self.written.insert(xxh3_64(edited.text()));
            edited.children().for_each(|child| self.note_written(origins, child));
        }
    }

    fn add(
        &mut self,
        decoding: &Decoding<'a>,
        successors: &[Option<Value<'a>>],
        value: Value<'a>,
        (is_owned, is_element): (bool, bool),
        budget: &mut Budget,
    ) -> Result<(), Error> {
        if !value.is_container() || decoding.stored(value).is_none() {
            return Ok(());
        }
        let successor = successors[index(value)];
        let fate = successor
            .map_or(Fate::Gone, |new| if new.text() == value.text() { Fate::Kept } else { Fate::Edited });
        // A copy is new content, so its original matters only for its loss.
        if fate == Fate::Kept && decoding.loss(decoding.root) == 0 {
            return Ok(());
        }
        budget.read([value])?;
        let (hash, loss) = (xxh3_64(value.text()), decoding.loss(value));
        if self.written.contains(&hash) {
            let twins = self.twins.entry(hash).or_default();
            let alike = twins.iter().filter(|(_, other)| *other == fate);
            if adds_a_loss(alike.map(|&(twin, _)| decoding.loss(twin)), loss) {
                twins.push((value, fate));
            }
        }
        if value.kind() == Kind::Object && fate != Fate::Kept {
            // Another element may have moved to its place.
            let successor = successor.filter(|&new| !(is_element && keeps_little(value, new)));
            self.add_object(decoding, value, successor, is_owned, budget)?;
        }
        let is_owned = is_owned || (fate == Fate::Gone && id(value).is_some());
        let is_array = value.kind() == Kind::Array;
        value
            .children()
            .try_for_each(|child| self.add(decoding, successors, child, (is_owned, is_array), budget))
    }

    fn add_object(
        &mut self,
        decoding: &Decoding<'a>,
        value: Value<'a>,
        successor: Option<Value<'a>>,
        is_owned: bool,
        budget: &mut Budget,
    ) -> Result<(), Error> {
        let (id, loss, number) = (id(value), decoding.loss(value), self.objects.len());
        if decoding.change(value) != Some(Change::None) || (id.is_some() && successor.is_some()) {
            return Ok(());
        }
        let (values, names) = (Hashes::of_values(value), Hashes::of_names(value));
        let has_vanished = successor.is_none() && loss != 0 && !self.written.contains(&xxh3_64(value.text()));
        let mut lists = Vec::new();
        if let Some(id) = id {
            lists.push(self.by_id.entry(id.text()).or_default());
            lists.extend((values.len() > 0).then(|| self.by_content.entry(values.digest()).or_default()));
        } else {
            values.iter().for_each(|hash| self.by_value.entry(hash).or_default().push(number));
            lists.extend(has_vanished.then_some(&mut self.vanished));
        }
        for list in lists {
            budget.spend(list.len() * CANDIDATE_COST)?;
            let others = list.iter().map(|&other| &self.objects[other]);
            let alike = others.filter(|other| other.names == names && other.is_owned == is_owned);
            if adds_a_loss(alike.map(|other| decoding.loss(other.value)), loss) {
                list.push(number);
            }
        }
        let kept_values = successor.map_or(0, |new| values.shared(&Hashes::of_values(new)));
        self.objects.push(Object {
            value,
            has_id: id.is_some(),
            label: label(value).map(xxh3_64),
            values,
            names,
            kept_values,
            is_owned,
            has_vanished,
        });
        Ok(())
    }

    /// Returns the readings of a changed value, the likeliest first. `None` means that it is new.
    pub(super) fn readings(
        &self,
        decoding: &Decoding<'a>,
        edited: Value<'a>,
        place: Option<Value<'a>>,
        around: Surroundings,
        budget: &mut Budget,
    ) -> Result<Vec<Option<Value<'a>>>, Error> {
        let twins = self.twins.get(&xxh3_64(edited.text())).map_or(&[][..], Vec::as_slice);
        // The zeros of a new object were never set, so they do not stand for a null.
        let twins =
            twins.iter().filter(|(twin, _)| !around.is_new || decoding.change(*twin) != Some(Change::Filled));
        let with_fate =
            |fate| Vec::from_iter(twins.clone().filter(|twin| twin.1 == fate).map(|twin| Some(twin.0)));
        let (gone, kept) = (with_fate(Fate::Gone), with_fate(Fate::Kept));
        let moved = [gone.clone(), with_fate(Fate::Edited)].concat();
        if edited.kind() == Kind::Array {
            // Otherwise its elements are followed one by one.
            let is_lossless =
                || moved.iter().chain([&place]).flatten().all(|&array| decoding.loss(array) == 0);
            let has_moved =
                !moved.is_empty() && !is_empty(edited) && (place.is_none_or(is_empty) || is_lossless());
            return Ok(if has_moved { moved } else { vec![place] });
        }

        let values = Hashes::of_values(edited);
        let assigned = values.without(&place.map(Hashes::of_values).unwrap_or_default());
        let in_place = values.len() - assigned.len();
        let query = Query { edited, names: Hashes::of_names(edited), values, assigned, place, in_place };
        let mut readings = vec![place];
        if let Some(new_id) = id(edited) {
            // Ids may be unique only within their array, so one can also name an object of another kind.
            let mut namesakes = self.listed(self.by_id.get(new_id.text()), budget)?;
            namesakes.retain(|other| query.has_shape_of(other));
            let renumbered = self.listed(self.by_content.get(&query.values.digest()), budget)?;
            if place.and_then(id).is_some() {
                namesakes.retain(|other| query.may_come_from(other));
                readings
                    .extend(namesakes.iter().chain(&renumbered).map(|other| Some(other.value)).chain(gone));
                return Ok(readings);
            }
            let namesakes = namesakes.iter().map(|other| Some(other.value)).collect();
            if let Some(found) =
                [moved.clone(), namesakes, kept.clone()].into_iter().find(|found| !found.is_empty())
            {
                return Ok(found);
            }
            readings.extend(renumbered.iter().map(|other| Some(other.value)));
        }

        // An edit can make an object equal another by chance, but hardly by replacing all of several values.
        let is_replaced = in_place == 0 && query.values.len() > 1;
        if !moved.is_empty()
            && (is_replaced || (place.is_none() && moved.len() == gone.len() && query.values.len() > 0))
        {
            return Ok(moved);
        }
        readings.splice(..0, moved);
        // One assignment often makes an object equal another. That is doubtful only if it hides different digits.
        let is_contested = || edited.descendants().any(|value| decoding.is_contested(value));
        if !kept.is_empty() && (query.writes() > 1 || (place.is_some() && is_contested())) {
            readings.extend(kept);
        }
        if edited.serial() > 0 {
            self.add_doubts(decoding, &query, around, &mut readings, budget)?;
        }
        Ok(readings)
    }

    /// Adds the readings in which an object without a known id is new, or was both moved and edited.
    fn add_doubts(
        &self,
        decoding: &Decoding<'a>,
        query: &Query<'a>,
        around: Surroundings,
        readings: &mut Vec<Option<Value<'a>>>,
        budget: &mut Budget,
    ) -> Result<(), Error> {
        let &Query { edited, place, in_place, .. } = query;
        let own_label = label(edited).map(xxh3_64);
        let has_kept_label = own_label.is_some() && place.and_then(label).map(xxh3_64) == own_label;
        let is_displaced = around.is_array && place.is_some_and(|place| keeps_little(place, edited));
        if let Some(place) = place.filter(|&place| decoding.loss(place) != 0) {
            // Only its position says that an element which has kept none of several values is the same one.
            let is_replaced =
                in_place == 0 && (label(place).is_some() || (around.is_array && query.values.len() > 1));
            if is_replaced
                || is_displaced
                || identifier::differ(place, edited)
                || self.written.contains(&xxh3_64(place.text()))
            {
                readings.push(None);
            }
        }

        let sharers = query.values.iter().filter_map(|hash| self.by_value.get(&hash));
        let mut sharers = Vec::from_iter(sharers.filter(|list| list.len() <= SHARERS_MAX).flatten().copied());
        sharers.sort_unstable();
        sharers.dedup();
        let is_place_first = readings[0].map(Value::serial) == place.map(Value::serial);
        let mut most_shared = if is_place_first { in_place } else { usize::MAX };
        for other in self.listed(Some(&sharers), budget)? {
            if query.resembles(other) && (!has_kept_label || other.label == own_label) {
                // If no data is at stake, the object can as well keep the spelling of the closest.
                let shared = query.values.shared(&other.values);
                readings.insert(if shared > most_shared { 0 } else { readings.len() }, Some(other.value));
                most_shared = most_shared.max(shared);
            } else if other.has_vanished
                && !other.is_owned
                && !has_kept_label
                && place.is_some()
                && query.may_come_from(other)
                && query.has_shape_of(other)
            {
                readings.push(Some(other.value));
            }
        }

        if (in_place == 0 && !has_kept_label) || is_displaced {
            let may_be_owned = place.is_none() && !around.has_new_owner;
            let mut vanished = self.listed(Some(&self.vanished), budget)?;
            vanished.retain(|other| (may_be_owned || !other.is_owned) && query.has_shape_of(other));
            readings.extend(vanished.iter().map(|other| Some(other.value)));
        }
        Ok(())
    }

    fn listed(&self, list: Option<&Vec<usize>>, budget: &mut Budget) -> Result<Vec<&Object<'a>>, Error> {
        let objects = Vec::from_iter(list.into_iter().flatten().map(|&number| &self.objects[number]));
        budget.spend(objects.iter().map(|object| (1 + object.names.len()) * CANDIDATE_COST).sum())?;
        Ok(objects)
    }
}

/// A changed object whose readings are wanted.
struct Query<'a> {
    edited: Value<'a>,
    values: Hashes,
    /// Those of its values that were not at its place before.
    assigned: Hashes,
    names: Hashes,
    place: Option<Value<'a>>,
    /// How many of its values were at its place before.
    in_place: usize,
}

impl Query<'_> {
    /// Returns whether it has most of the other's names, or half of them if neither has an id.
    fn has_shape_of(&self, other: &Object<'_>) -> bool {
        let (shared, count) = (self.names.shared(&other.names), other.names.len().min(self.names.len()));
        2 * shared > count || (shared > 0 && 2 * shared == count && !other.has_id)
    }

    /// Counts the members that differ from those at its place. The zeros of a new object were never set.
    fn writes(&self) -> usize {
        let Some(place) = self.place else { return self.values.len() };
        let set =
            namesakes(self.edited, place).filter(|(new, old)| old.is_none_or(|old| old.text() != new.text()));
        set.count() + namesakes(place, self.edited).filter(|(_, new)| new.is_none()).count()
    }

    /// Returns whether it has got one of the other's values, and shares as many with it as with its place.
    fn may_come_from(&self, other: &Object<'_>) -> bool {
        self.assigned.shared(&other.values) > 0 && self.values.shared(&other.values) >= self.in_place
    }

    /// Returns whether it has most of the other's values, and neither of the two has a better counterpart at its place.
    /// Half of them are enough if it has kept none of its own.
    fn resembles(&self, other: &Object<'_>) -> bool {
        let (shared, count) = (self.values.shared(&other.values), other.values.len());
        let has_enough = 2 * shared > count
            || (2 * shared == count && self.in_place == 0 && (self.place.is_some() || !other.is_owned));
        // If each has half, the other may as well have moved here and left its place to a new one.
        let is_tie = 2 * shared == count && shared == other.kept_values && self.place.is_none();
        has_enough && (shared > other.kept_values || is_tie) && shared >= self.in_place
    }
}

/// Returns whether a list of like candidates needs one more. Two with different losses contradict any reading.
fn adds_a_loss(mut listed: impl Iterator<Item = u64>, loss: u64) -> bool {
    listed.next().is_none_or(|first| first != loss && listed.next().is_none())
}
