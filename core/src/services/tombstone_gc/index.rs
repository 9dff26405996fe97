//! An index of the key ranges that may have something to collect, and of when each is due to be scanned.
//!
//! The write path adds a *note* for each key that stores a tombstone, an expiring value or a long context.
//! The slow `walk` adds those that the write path could not know about. A candidate scan replaces the notes
//! of one page with what the page actually holds. One deleted key in a huge partition therefore costs one
//! short read, and no key is missed.

use super::backlog::Backlog;
use crate::base::id::{KeyspaceId, Millis};
use crate::model::storage_key;
use crate::model::version::KeyState;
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
    pub(super) backlog: Backlog,
    /// Scans up to this number may have missed the noted write.
    missed_by: u64,
}

impl Note {
    /// Creates a note for a key that may have something to collect at `due`.
    pub(super) fn of(storage_key: &Bytes, due: Millis) -> Note {
        Note { to: storage_key::after(storage_key), due, backlog: Backlog::default(), missed_by: 0 }
    }

    /// Counts the key, which has this state, in the backlog.
    pub(super) fn counting(self, state: &KeyState, now: Millis) -> Note {
        Note { backlog: Backlog::of(state.collectable_at(), Millis(state.stamp().millis), now), ..self }
    }

    /// Merges another note into this one.
    pub(super) fn join(&mut self, other: Note) {
        self.to = std::mem::take(&mut self.to).max(other.to);
        self.due = self.due.min(other.due);
        self.backlog.join(other.backlog);
        self.missed_by = self.missed_by.max(other.missed_by);
    }
}

/// The notes of all keyspaces.
#[derive(Default)]
pub(super) struct Index {
    /// The notes by their first storage key. No two overlap, and each lies within one slot.
    notes: BTreeMap<Bytes, Note>,
    /// Each keyspace is searched on its own, so that a queue does not wait for a pass over many sessions.
    searches: BTreeMap<KeyspaceId, Search>,
    /// The number of scans started.
    scans: u64,
}

/// The progress through the notes of one keyspace.
#[derive(Default)]
struct Search {
    /// Where the search continues.
    cursor: Bytes,
    /// What scans have left of their ranges. These come first, so there are no more than scans run at once.
    unfinished: Vec<KeyRange>,
    /// No note is due before this time.
    idle_until: Millis,
}

/// A scan of a range that is in progress.
pub(super) struct Scan {
    pub(super) number: u64,
    pub(super) range: KeyRange,
    /// Whether an earlier scan has ended where this one begins.
    is_continued: bool,
}

/// Returns whether `from..to` has room for only one key.
pub(super) fn is_one_key(from: &Bytes, to: &Bytes) -> bool {
    to.strip_prefix(&from[..]) == Some(&[0])
}

impl Index {
    /// Adds the note of a key.
    pub(super) fn note(&mut self, key: &Bytes, note: Note) {
        let mut new = Note { missed_by: self.scans, ..note };
        self.wake(key, new.due);
        let is_full = self.notes.len() >= SEPARATE_NOTES_MAX;
        let widens = |first: &Bytes| is_full && storage_key::share_slot(first, key);
        if let Some((first, before)) = self.notes.range_mut::<Bytes, _>(..=key).next_back()
            && (*key < before.to || widens(first))
        {
            if first == key && before.to == new.to {
                // The note is of this key alone, whose earlier state no longer counts.
                before.backlog = Backlog::default();
            }
            return before.join(new);
        }
        let behind = self.notes.range::<Bytes, _>(key..).next().map(|(first, _)| first.clone());
        if let Some(behind) = behind.filter(widens).and_then(|first| self.notes.remove(&first)) {
            new.join(behind);
        }
        self.notes.insert(Bytes::copy_from_slice(key), new);
    }

    fn search_of(&mut self, key: &Bytes) -> &mut Search {
        self.searches.entry(storage_key::keyspace_of(key)).or_default()
    }

    fn wake(&mut self, key: &Bytes, due: Millis) {
        let search = self.search_of(key);
        search.idle_until = search.idle_until.min(due);
    }

    /// Returns the keyspaces in which something may be due, beginning at `first` and wrapping around.
    pub(super) fn due_keyspaces(&self, now: Millis, first: KeyspaceId) -> impl Iterator<Item = KeyspaceId> {
        let all = self.searches.range(first..).chain(self.searches.range(..first));
        all.filter(move |(_, search)| search.idle_until <= now || !search.unfinished.is_empty())
            .map(|(id, _)| *id)
    }

    /// Returns a range of the keyspace whose scan was cut short.
    pub(super) fn unfinished(&self, keyspace: KeyspaceId) -> Option<KeyRange> {
        self.searches.get(&keyspace)?.unfinished.last().cloned()
    }

    /// Returns the range of the keyspace's next due note after the cursor, wrapping around.
    pub(super) fn next(&mut self, keyspace: KeyspaceId, now: Millis) -> Option<KeyRange> {
        let search = self.searches.get_mut(&keyspace)?;
        let (first, end) = storage_key::objects(keyspace);
        let cursor = (&search.cursor).max(&first);
        let ahead = self.notes.range::<Bytes, _>(cursor..&end);
        let mut earliest = Millis(u64::MAX);
        for (from, noted) in ahead.chain(self.notes.range::<Bytes, _>(&first..cursor)) {
            if noted.due <= now {
                return Some((from.clone(), noted.to.clone()));
            }
            earliest = earliest.min(noted.due);
        }
        search.idle_until = earliest;
        None
    }

    /// Moves the search past a range that it has returned. Returns whether that was an unfinished one.
    fn pass(&mut self, range: &KeyRange) -> bool {
        let search = self.search_of(&range.0);
        let was_unfinished = search.unfinished.pop_if(|last| last.0 == range.0).is_some();
        if !was_unfinished {
            search.cursor = range.1.clone();
        }
        was_unfinished
    }

    /// Starts a scan, which may miss the writes that `is_written` reports as in flight.
    pub(super) fn begin_scan(
        &mut self,
        range: KeyRange,
        is_written: impl Fn(&Bytes, &Bytes) -> bool,
    ) -> Scan {
        self.scans += 1;
        self.split_at(&range.0, 0);
        for (first, noted) in self.notes.range_mut::<Bytes, _>(&range.0..&range.1) {
            if is_written(first, &noted.to) {
                noted.missed_by = self.scans;
            }
        }
        Scan { number: self.scans, is_continued: self.pass(&range), range }
    }

    /// Ends a scan that has read up to `end`, replacing the notes up to there with `found`, which comes with its first
    /// key. Notes that the scan may have missed stay, and are due at `again`.
    pub(super) fn end_scan(&mut self, scan: Scan, end: Bytes, found: Option<(Bytes, Note)>, again: Millis) {
        let (from, to) = scan.range;
        if end < to {
            self.search_of(&from).unfinished.push((Bytes::copy_from_slice(&end), to.clone()));
        }
        self.split_at(&from, 0);
        let rest = self.split_at(&end, found.as_ref().map_or(0, |(_, found)| found.backlog.total()));
        if let Some(added) = rest.filter(|_| end == to) {
            // Writes have widened the note during the scan. They wait for the next pass, or a busy queue would keep the
            // search in its slot.
            added.backlog.forget_times_before(again);
            let next = added.to.clone();
            let search = self.search_of(&from);
            if search.cursor == to {
                search.cursor = next;
            }
        }
        let notes = self.notes.extract_if(from..end, |_, _| true);
        let unmet = notes.filter(|(_, noted)| noted.missed_by >= scan.number).map(|(first, noted)| {
            (first, Note { due: noted.due.max(again), backlog: Backlog::default(), ..noted })
        });
        let left = unmet.chain(found).reduce(|(first, mut all), (from, noted)| {
            all.join(noted);
            (first.min(from), all)
        });
        let Some((first, noted)) = left else { return };
        self.wake(&first, noted.due);
        // Each page would otherwise add a note, and that of a slot with expiring keys never goes away.
        if scan.is_continued
            && self.notes.len() >= SEPARATE_NOTES_MAX
            && let Some((start, before)) = self.notes.range_mut::<Bytes, _>(..&first).next_back()
            && storage_key::share_slot(start, &first)
        {
            return before.join(noted);
        }
        self.notes.insert(Bytes::copy_from_slice(&first), noted);
    }

    /// Splits the note that spans `edge`, if any, and returns its second part. `keys_before` of its keys are attributed
    /// to the first.
    fn split_at(&mut self, edge: &Bytes, keys_before: u64) -> Option<&mut Note> {
        let before = self.notes.range_mut::<Bytes, _>(..edge).next_back();
        let (_, before) = before.filter(|(_, noted)| noted.to > *edge)?;
        let mut behind = before.clone();
        behind.backlog.subtract(keys_before);
        before.backlog.subtract(behind.backlog.total());
        let edge = Bytes::copy_from_slice(edge);
        before.to = edge.clone();
        Some(self.notes.entry(edge).or_insert(behind))
    }

    /// Records that a key was reaped.
    pub(super) fn collected(&mut self, key: &Bytes) {
        let before = self.notes.range_mut::<Bytes, _>(..=key).next_back();
        if let Some((_, noted)) = before.filter(|(_, noted)| *key < noted.to) {
            noted.backlog.subtract(1);
        }
    }

    /// Postpones the scan of a range until `until`.
    pub(super) fn postpone(&mut self, (from, to): &KeyRange, until: Millis) {
        self.notes.range_mut::<Bytes, _>(from..to).for_each(|(_, noted)| noted.due = noted.due.max(until));
    }

    /// Postpones a slot from this key on, and moves the search past it.
    pub(super) fn skip_slot(&mut self, from: Bytes, until: Millis) {
        let (_, end) =
            storage_key::object_range(storage_key::keyspace_of(&from), storage_key::slot_at(&from));
        let rest = (from, end);
        self.postpone(&rest, until);
        self.pass(&rest);
    }

    /// Moves the cursor back, so that the search continues with the note of `key`.
    pub(super) fn rewind(&mut self, key: &Bytes) {
        let before = self.notes.range::<Bytes, _>(..=key).next_back();
        self.search_of(key).cursor = before.map_or(key, |(first, _)| first).clone();
    }

    /// Drops the notes of the keyspaces that no longer exist.
    pub(super) fn retain_keyspaces(&mut self, exists: impl Fn(KeyspaceId) -> bool) {
        for (keyspace, _) in self.searches.extract_if(.., |keyspace, _| !exists(*keyspace)) {
            let (from, to) = storage_key::objects(keyspace);
            self.notes.extract_if(from..to, |_, _| true).for_each(drop);
        }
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
    const KEYSPACE: KeyspaceId = KeyspaceId(1);

    fn key(slot: u8, name: u8) -> Bytes {
        Bytes::from(vec![0, 0, 0, 1, 0, slot, 0, 0, 0, 0, 0, 0, name])
    }

    fn place(slot: u8, first: u8, last: u8) -> KeyRange {
        (key(slot, first), storage_key::after(&key(slot, last)))
    }

    fn note(index: &mut Index, slot: u8, name: u8, due: u64) {
        index.note(&key(slot, name), Note::of(&key(slot, name), Millis(due)));
    }

    /// Scans the next due range and finds nothing.
    fn scan(index: &mut Index) -> Option<KeyRange> {
        let place = index.next(KEYSPACE, NOW)?;
        let scan = index.begin_scan(place.clone(), |_, _| false);
        index.end_scan(scan, place.1.clone(), None, NOW);
        Some(place)
    }

    #[test]
    fn due_notes_are_scanned_in_order_and_wrap_around() {
        let mut index = Index::default();
        for (slot, name, due) in [(7, 5, 0), (2, 1, 0), (2, 9, 50), (8, 1, 0)] {
            note(&mut index, slot, name, due);
        }
        index.postpone(&place(8, 1, 1), Millis(60));
        assert_eq!(scan(&mut index), Some(place(2, 1, 1)));
        note(&mut index, 1, 1, 0);
        assert_eq!([(); 3].map(|()| scan(&mut index)), [Some(place(7, 5, 5)), Some(place(1, 1, 1)), None]);
        assert_eq!([49, 50].map(|now| index.due_keyspaces(Millis(now), KEYSPACE).count()), [0, 1]);
        assert_eq!(index.next(KEYSPACE, Millis(50)), Some(place(2, 9, 9)));
    }

    #[test]
    fn what_is_noted_while_a_slot_is_looked_at_stays_noted() {
        for is_written in [false, true] {
            let mut index = Index::default();
            note(&mut index, 7, 1, 0);
            let first = index.begin_scan(place(7, 1, 1), |_, _| is_written);
            if !is_written {
                note(&mut index, 7, 1, 0);
            }
            index.end_scan(first, place(7, 1, 1).1, None, NOW);
            assert_eq!([(); 2].map(|()| scan(&mut index)), [Some(place(7, 1, 1)), None]);
        }
    }

    #[test]
    fn a_growing_queue_lets_other_slots_go_first() {
        let mut index = Index::default();
        for slot in 0..SEPARATE_NOTES_MAX as u8 {
            note(&mut index, slot, 1, 0);
        }
        let first = index.begin_scan(place(0, 1, 1), |_, _| false);
        note(&mut index, 0, 2, 0);
        index.end_scan(first, place(0, 1, 1).1, None, NOW);
        assert_eq!(scan(&mut index), Some(place(1, 1, 1)));
    }

    #[test]
    fn notes_stay_bounded() {
        for names in [(0..100).collect::<Vec<u8>>(), (0..100).rev().collect()] {
            let mut index = Index::default();
            for name in names {
                note(&mut index, 7, name, 0);
            }
            assert_eq!(index.iter().count(), SEPARATE_NOTES_MAX);
            // Scan pages of one key, each of which expires later.
            let mut pages = 0;
            while let Some((from, to)) = index.unfinished(KEYSPACE).or_else(|| index.next(KEYSPACE, NOW)) {
                let end = key(7, from[12] + 1).min(to.clone());
                let scan = index.begin_scan((from.clone(), to), |_, _| false);
                index.end_scan(scan, end, Some((from.clone(), Note::of(&from, Millis(50)))), NOW);
                pages += 1;
            }
            assert_eq!((pages, index.iter().count()), (100, SEPARATE_NOTES_MAX));
        }
    }
}
