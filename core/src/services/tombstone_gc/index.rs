//! An index of the key ranges that may have something to collect, and of when each is due to be scanned.
//!
//! The write path adds a *note* for each key that stores a tombstone, an expiring value or a long context.
//! The slow `walk` adds those that the write path could not know about. A candidate scan replaces the notes
//! of one page with what the page actually holds. One deleted key in a huge partition therefore costs one
//! short read, and no key is missed.

use crate::base::id::Millis;
use crate::model::storage_key;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Once there are this many notes, a new key widens a neighbouring note in its slot, if there is one.
const SEPARATE_NOTES_MAX: usize = if cfg!(test) { 16 } else { 16_384 };

/// A range of storage keys within one slot, with an inclusive start and an exclusive end.
pub(super) type KeyRange = (Bytes, Bytes);

/// A note about a range of keys that may have something to collect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Note {
    /// The exclusive end of the range.
    to: Bytes,
    /// The range is not scanned before this time.
    due: Millis,
    /// The approximate number of keys with nothing live.
    pub(super) keys: u64,
    /// Since when the oldest of those keys has had nothing live.
    pub(super) since: Option<Millis>,
    /// Scans up to this number may have missed the noted write.
    missed_by: u64,
}

impl Note {
    /// Creates a note for a key that has something to collect at `due`. `since` is the time from which the
    /// key has had nothing live.
    pub(super) fn of(storage_key: &Bytes, due: Millis, since: Option<Millis>) -> Note {
        let (to, keys) = (storage_key::after(storage_key), u64::from(since.is_some()));
        Note { to, due, keys, since, missed_by: 0 }
    }

    /// Merges another note into this one.
    pub(super) fn join(&mut self, other: Note) {
        self.to = std::mem::take(&mut self.to).max(other.to);
        self.due = self.due.min(other.due);
        self.keys += other.keys;
        self.since = self.since.into_iter().chain(other.since).min();
        self.missed_by = self.missed_by.max(other.missed_by);
    }
}

/// The notes of all keyspaces.
#[derive(Default)]
pub(super) struct Index {
    /// The notes by their first storage key. No two overlap, and each lies within one slot.
    notes: BTreeMap<Bytes, Note>,
    /// Where the next scan continues.
    cursor: Bytes,
    /// The number of scans started.
    scans: u64,
}

impl Index {
    /// Adds a note for a key. See [`Note::of`].
    pub(super) fn note(&mut self, key: &Bytes, due: Millis, since: Option<Millis>) {
        let mut new = Note { missed_by: self.scans, ..Note::of(key, due, since) };
        let is_full = self.notes.len() >= SEPARATE_NOTES_MAX;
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

    /// Returns the next range to scan. It starts at the next due note after the cursor, wrapping around, and
    /// spans at most `notes_max` notes of one slot.
    pub(super) fn next(&self, now: Millis, notes_max: usize) -> Option<KeyRange> {
        let ahead = self.notes.range::<Bytes, _>(&self.cursor..);
        let mut all = ahead.chain(self.notes.range::<Bytes, _>(..&self.cursor));
        let (from, _) = all.find(|(_, noted)| noted.due <= now)?;
        let near = self.notes.range::<Bytes, _>(from..).take(notes_max);
        let near = near.take_while(|(first, _)| storage_key::share_slot(first, from));
        near.filter(|(_, noted)| noted.due <= now).last().map(|(_, last)| (from.clone(), last.to.clone()))
    }

    /// Starts a scan and returns its number. The scan may miss the writes that `is_written` reports as in
    /// flight.
    pub(super) fn begin_scan(
        &mut self,
        place: &KeyRange,
        is_written: impl Fn(&Bytes, &Bytes) -> bool,
    ) -> u64 {
        self.scans += 1;
        if is_written(&place.0, &place.1) {
            let notes = self.notes.range_mut::<Bytes, _>(&place.0..&place.1);
            let unmet = notes.filter(|(first, noted)| is_written(first, &noted.to));
            unmet.for_each(|(_, noted)| noted.missed_by = self.scans);
        }
        self.scans
    }

    /// Ends a scan, replacing the notes of its range with `found`, which comes with its first key. Notes that
    /// the scan may have missed stay, and are due at `again`.
    pub(super) fn end_scan(
        &mut self,
        scan: u64,
        place: KeyRange,
        found: Option<(Bytes, Note)>,
        again: Millis,
    ) {
        let found_keys = found.as_ref().map_or(0, |(_, found)| found.keys);
        self.split_at(&place.0, 0);
        self.split_at(&place.1, found_keys);
        self.cursor = place.1.clone();
        let notes = self.notes.extract_if(place.0..place.1, |_, _| true);
        let unmet = notes.filter(|(_, noted)| noted.missed_by >= scan);
        let unmet = unmet.map(|(first, noted)| (first, Note { due: noted.due.max(again), keys: 0, ..noted }));
        let left = unmet.chain(found).reduce(|(first, mut all), (from, noted)| {
            all.join(noted);
            (first.min(from), all)
        });
        self.notes.extend(left.map(|(first, noted)| (Bytes::copy_from_slice(&first), noted)));
    }

    /// Splits the note that spans `edge`, if any. `keys_before` of its keys are attributed to the part before
    /// the edge.
    fn split_at(&mut self, edge: &Bytes, keys_before: u64) {
        let before = self.notes.range_mut::<Bytes, _>(..edge).next_back();
        let Some((_, before)) = before.filter(|(_, noted)| noted.to > *edge) else { return };
        let behind = Note { keys: before.keys.saturating_sub(keys_before), ..before.clone() };
        let edge = Bytes::copy_from_slice(edge);
        (before.to, before.keys) = (edge.clone(), before.keys - behind.keys);
        self.notes.insert(edge, behind);
    }

    /// Records that a key was reaped.
    pub(super) fn collected(&mut self, key: &Bytes) {
        let before = self.notes.range_mut::<Bytes, _>(..=key).next_back();
        if let Some((_, noted)) = before.filter(|(_, noted)| *key < noted.to) {
            noted.keys = noted.keys.saturating_sub(1);
        }
    }

    /// Postpones the scan of a range until `until`.
    pub(super) fn postpone(&mut self, (from, to): &KeyRange, until: Millis) {
        self.notes.range_mut::<Bytes, _>(from..to).for_each(|(_, noted)| noted.due = noted.due.max(until));
    }

    /// Postpones a range and moves the cursor past it.
    pub(super) fn skip(&mut self, place: &KeyRange, until: Millis) {
        self.postpone(place, until);
        self.cursor = place.1.clone();
    }

    /// Moves the cursor back, so that the next scan begins with the note of `key`.
    pub(super) fn rewind(&mut self, key: &Bytes) {
        let before = self.notes.range::<Bytes, _>(..=key).next_back();
        self.cursor = before.map_or(key, |(first, _)| first).clone();
    }

    /// Drops the notes of a keyspace that no longer exists.
    pub(super) fn forget(&mut self, (from, to): (Bytes, Bytes)) {
        self.notes.extract_if(from..to, |_, _| true).for_each(drop);
    }

    /// Returns whether any note is due.
    pub(super) fn any_due(&self, now: Millis) -> bool {
        self.notes.values().any(|noted| noted.due <= now)
    }

    /// Returns each note with its first storage key, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, &Note)> {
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

    fn place(slot: u8, first: u8, last: u8) -> KeyRange {
        (key(slot, first), storage_key::after(&key(slot, last)))
    }

    /// Scans the next due range and finds nothing.
    fn scan(index: &mut Index) -> Option<KeyRange> {
        let place = index.next(NOW, 100)?;
        let scan = index.begin_scan(&place, |_, _| false);
        index.end_scan(scan, place.clone(), None, NOW);
        Some(place)
    }

    #[test]
    fn what_is_due_is_looked_at_slot_by_slot_and_round_again() {
        let mut index = Index::default();
        for (slot, name, due) in [(7, 5, 0), (2, 1, 0), (2, 4, 0), (2, 9, 50), (8, 1, 0)] {
            index.note(&key(slot, name), Millis(due), None);
        }
        index.postpone(&place(8, 1, 1), Millis(60));
        assert_eq!(scan(&mut index), Some(place(2, 1, 4)));
        index.note(&key(1, 1), NOW, None);
        assert_eq!([(); 3].map(|()| scan(&mut index)), [Some(place(7, 5, 5)), Some(place(1, 1, 1)), None]);
        assert_eq!(index.next(Millis(50), 100), Some(place(2, 9, 9)));
    }

    #[test]
    fn what_is_noted_while_a_slot_is_looked_at_stays_noted() {
        for is_written in [false, true] {
            let mut index = Index::default();
            index.note(&key(7, 1), NOW, None);
            let number = index.begin_scan(&place(7, 1, 1), |_, _| is_written);
            if !is_written {
                index.note(&key(7, 1), NOW, Some(NOW));
            }
            index.end_scan(number, place(7, 1, 1), None, NOW);
            assert_eq!([(); 2].map(|()| scan(&mut index)), [Some(place(7, 1, 1)), None]);
        }
    }

    #[test]
    fn notes_are_bounded_in_either_order_and_a_short_page_leaves_the_rest_noted() {
        for names in [(0..100).collect::<Vec<u8>>(), (0..100).rev().collect()] {
            let mut index = Index::default();
            names.iter().for_each(|name| index.note(&key(7, *name), NOW, Some(Millis(u64::from(*name)))));
            assert_eq!(index.iter().count(), SEPARATE_NOTES_MAX);
            assert_eq!(index.iter().map(|(_, noted)| noted.keys).sum::<u64>(), 100);
            assert_eq!(index.iter().filter_map(|(_, noted)| noted.since).min(), Some(Millis(0)));
            let number = index.begin_scan(&place(7, 0, 99), |_, _| false);
            index.end_scan(number, (key(7, 0), key(7, 50)), None, NOW);
            assert_eq!(scan(&mut index), Some(place(7, 50, 99)));
        }
    }
}
