//! Where there may be something to collect: ranges of keys, and when to look at them.
//!
//! The write path notes each key under which a tombstone, an expiring value or a long context was stored; a slow `walk` notes what the
//! write path could not know. A look replaces the notes of one page by what the page holds. So one deleted key of a huge partition costs one
//! short read, and nothing is forgotten. In: notes, looks. Out: the next range to look at. Absent: the looking.

use crate::id::Millis;
use crate::storage_key;
use bytes::Bytes;
use std::collections::BTreeMap;

/// From so many notes on a key widens the note beside it, if its slot has one.
const APART_MAX: usize = if cfg!(test) { 16 } else { 16_384 };

/// Storage keys of one slot: from, inclusive, and to, exclusive.
pub(super) type Place = (Bytes, Bytes);

/// What is known of a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Noted {
    /// Where the range ends; exclusive.
    to: Bytes,
    /// Not looked at before.
    due: Millis,
    /// Keys of which nothing is live, about.
    pub(super) keys: u64,
    /// When the oldest of them was.
    pub(super) since: Option<Millis>,
    /// Looks up to this one may have missed what was noted.
    unmet_by: u64,
}

impl Noted {
    /// Something is, or at `due` will be, to be collected of a key. `since`: from then on nothing of the key is live.
    pub(super) fn of(storage_key: &Bytes, due: Millis, since: Option<Millis>) -> Noted {
        let (to, keys) = (storage_key::after(storage_key), u64::from(since.is_some()));
        Noted { to, due, keys, since, unmet_by: 0 }
    }

    /// Also what another note says.
    pub(super) fn join(&mut self, other: Noted) {
        self.to = std::mem::take(&mut self.to).max(other.to);
        self.due = self.due.min(other.due);
        self.keys += other.keys;
        self.since = self.since.into_iter().chain(other.since).min();
        self.unmet_by = self.unmet_by.max(other.unmet_by);
    }
}

/// All that is noted.
#[derive(Default)]
pub(super) struct Index {
    /// By their first storage key. No two overlap, and each lies within one slot.
    notes: BTreeMap<Bytes, Noted>,
    /// The next look goes on from here.
    cursor: Bytes,
    /// Looks that have begun.
    looks: u64,
}

impl Index {
    /// See [`Noted::of`].
    pub(super) fn note(&mut self, key: &Bytes, due: Millis, since: Option<Millis>) {
        let mut new = Noted { unmet_by: self.looks, ..Noted::of(key, due, since) };
        let is_full = self.notes.len() >= APART_MAX;
        let widens = |first: &Bytes| is_full && storage_key::share_slot(first, key);
        if let Some((first, before)) = self.notes.range_mut::<Bytes, _>(..=key).next_back()
            && (*key < before.to || widens(first))
        {
            return before.join(new);
        }
        let behind = self.notes.range::<Bytes, _>(key..).next().map(|(first, _)| first.clone());
        if let Some(behind) = behind.filter(widens).and_then(|first| self.notes.remove(&first)) {
            new.join(behind);
        }
        self.notes.insert(Bytes::copy_from_slice(key), new);
    }

    /// From the next note that is due, in their order and round again, to the end of at most `notes_max` notes of its slot.
    pub(super) fn next(&self, now: Millis, notes_max: usize) -> Option<Place> {
        let ahead = self.notes.range::<Bytes, _>(&self.cursor..);
        let mut all = ahead.chain(self.notes.range::<Bytes, _>(..&self.cursor));
        let (from, _) = all.find(|(_, noted)| noted.due <= now)?;
        let near = self.notes.range::<Bytes, _>(from..).take(notes_max);
        let near = near.take_while(|(first, _)| storage_key::share_slot(first, from));
        near.filter(|(_, noted)| noted.due <= now).last().map(|(_, last)| (from.clone(), last.to.clone()))
    }

    /// A look begins; answers its number. The look may miss what `is_written` says is on its way to the disk.
    pub(super) fn begin_look(&mut self, place: &Place, is_written: impl Fn(&Bytes, &Bytes) -> bool) -> u64 {
        self.looks += 1;
        if is_written(&place.0, &place.1) {
            let notes = self.notes.range_mut::<Bytes, _>(&place.0..&place.1);
            let unmet = notes.filter(|(first, noted)| is_written(first, &noted.to));
            unmet.for_each(|(_, noted)| noted.unmet_by = self.looks);
        }
        self.looks
    }

    /// A look has read a range, and has `found` this from some key on. What the look may have missed is due `again`.
    pub(super) fn looked_at(
        &mut self,
        look: u64,
        place: Place,
        found: Option<(Bytes, Noted)>,
        again: Millis,
    ) {
        let found_keys = found.as_ref().map_or(0, |(_, found)| found.keys);
        self.split_at(&place.0, 0);
        self.split_at(&place.1, found_keys);
        self.cursor = place.1.clone();
        let notes = self.notes.extract_if(place.0..place.1, |_, _| true);
        let unmet = notes.filter(|(_, noted)| noted.unmet_by >= look);
        let unmet =
            unmet.map(|(first, noted)| (first, Noted { due: noted.due.max(again), keys: 0, ..noted }));
        let left = unmet.chain(found).reduce(|(first, mut all), (from, noted)| {
            all.join(noted);
            (first.min(from), all)
        });
        self.notes.extend(left.map(|(first, noted)| (Bytes::copy_from_slice(&first), noted)));
    }

    /// No note reaches across `edge` any more. So many of the keys that such a note counts lie before the edge.
    fn split_at(&mut self, edge: &Bytes, keys_before: u64) {
        let before = self.notes.range_mut::<Bytes, _>(..edge).next_back();
        let Some((_, before)) = before.filter(|(_, noted)| noted.to > *edge) else { return };
        let behind = Noted { keys: before.keys.saturating_sub(keys_before), ..before.clone() };
        let edge = Bytes::copy_from_slice(edge);
        (before.to, before.keys) = (edge.clone(), before.keys - behind.keys);
        self.notes.insert(edge, behind);
    }

    /// A key is no more.
    pub(super) fn collected(&mut self, key: &Bytes) {
        let before = self.notes.range_mut::<Bytes, _>(..=key).next_back();
        if let Some((_, noted)) = before.filter(|(_, noted)| *key < noted.to) {
            noted.keys = noted.keys.saturating_sub(1);
        }
    }

    /// A range is not looked at before.
    pub(super) fn rest(&mut self, (from, to): &Place, until: Millis) {
        self.notes.range_mut::<Bytes, _>(from..to).for_each(|(_, noted)| noted.due = noted.due.max(until));
    }

    /// The same, and the next look goes on behind the range.
    pub(super) fn pass_over(&mut self, place: &Place, until: Millis) {
        self.rest(place, until);
        self.cursor = place.1.clone();
    }

    /// The keys of a keyspace are gone.
    pub(super) fn forget(&mut self, (from, to): (Bytes, Bytes)) {
        self.notes.extract_if(from..to, |_, _| true).for_each(drop);
    }

    /// Whether any note is due.
    pub(super) fn any_due(&self, now: Millis) -> bool {
        self.notes.values().any(|noted| noted.due <= now)
    }

    /// Each note with its first storage key, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, &Noted)> {
        self.notes.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(10);

    fn key(slot: u8, name: u8) -> Bytes {
        Bytes::from(vec![0, 0, 0, 1, 0, slot, 0, 0, 0, 0, 0, 0, name])
    }

    fn place(slot: u8, first: u8, last: u8) -> Place {
        (key(slot, first), storage_key::after(&key(slot, last)))
    }

    /// Looks at what is due, and finds nothing.
    fn look(index: &mut Index) -> Option<Place> {
        let place = index.next(NOW, 100)?;
        let look = index.begin_look(&place, |_, _| false);
        index.looked_at(look, place.clone(), None, NOW);
        Some(place)
    }

    #[test]
    fn what_is_due_is_looked_at_slot_by_slot_and_round_again() {
        let mut index = Index::default();
        for (slot, name, due) in [(7, 5, 0), (2, 1, 0), (2, 4, 0), (2, 9, 50), (8, 1, 0)] {
            index.note(&key(slot, name), Millis(due), None);
        }
        index.rest(&place(8, 1, 1), Millis(60));
        assert_eq!(look(&mut index), Some(place(2, 1, 4)));
        index.note(&key(1, 1), NOW, None);
        assert_eq!([(); 3].map(|()| look(&mut index)), [Some(place(7, 5, 5)), Some(place(1, 1, 1)), None]);
        assert_eq!(index.next(Millis(50), 100), Some(place(2, 9, 9)));
    }

    #[test]
    fn what_is_noted_while_a_slot_is_looked_at_stays_noted() {
        for is_written in [false, true] {
            let mut index = Index::default();
            index.note(&key(7, 1), NOW, None);
            let number = index.begin_look(&place(7, 1, 1), |_, _| is_written);
            if !is_written {
                index.note(&key(7, 1), NOW, Some(NOW));
            }
            index.looked_at(number, place(7, 1, 1), None, NOW);
            assert_eq!([(); 2].map(|()| look(&mut index)), [Some(place(7, 1, 1)), None]);
        }
    }

    #[test]
    fn notes_are_bounded_in_either_order_and_a_short_page_leaves_the_rest_noted() {
        for names in [(0..100).collect::<Vec<u8>>(), (0..100).rev().collect()] {
            let mut index = Index::default();
            names.iter().for_each(|name| index.note(&key(7, *name), NOW, Some(Millis(u64::from(*name)))));
            assert_eq!(index.iter().count(), APART_MAX);
            assert_eq!(index.iter().map(|(_, noted)| noted.keys).sum::<u64>(), 100);
            assert_eq!(index.iter().filter_map(|(_, noted)| noted.since).min(), Some(Millis(0)));
            let number = index.begin_look(&place(7, 0, 99), |_, _| false);
            index.looked_at(number, (key(7, 0), key(7, 50)), None, NOW);
            assert_eq!(look(&mut index), Some(place(7, 50, 99)));
        }
    }
}
