//! The walk over the keys of this node's disk, heads only, a page a period: it finds what nobody could note when it was written.
//!
//! ```text
//!   a boot, actors that died, a member forgotten ─▶ all keys: those still ahead of a walk under way are met by it, the others after it
//!   a range that was repaired                    ─▶ the range: its keys came beneath the write path
//! ```
//!
//! In: reasons to walk, pages of heads. Out: notes (`index`), lattices to be joined, whom contexts name (`roll`). Absent: what is
//! done with a key that was noted (`look`).

use super::{Ask, Fence, Sight, Task};
use crate::event::{ScanPage, StorageFailure};
use crate::id::Millis;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{PageSize, Turn};
use crate::version::codec;
use bytes::Bytes;

/// A page.
pub(super) const PAGE_RECORDS_MAX: usize = 1_024;
const PAGE_BYTES_MAX: usize = 256 << 10;
/// Ranges that wait at most; with more, all keys are walked.
const RANGES_MAX: usize = 64;

/// From a storage key, inclusive, to another, exclusive.
type Range = (Bytes, Bytes);

/// What is still to be walked.
#[derive(Default)]
pub(super) struct Walk {
    /// The present range last, from where the walk is.
    ranges: Vec<Range>,
    /// A page of it is being read.
    is_reading: bool,
}

impl Walk {
    pub(super) fn is_under_way(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Every key is to be met from now on.
    fn add_all(&mut self) {
        let (first, end) = storage_key::objects_all();
        self.ranges = match self.ranges.pop() {
            Some((at, to)) => vec![(first, at.clone()), (to.clone(), end), (at, to)],
            None => vec![(first, end)],
        };
        self.ranges.retain(|(from, to)| from < to);
    }

    /// Every key of a range is to be met from now on, a page that is being read not counted.
    fn add(&mut self, range: Range) {
        if self.ranges.len() >= RANGES_MAX {
            self.ranges.drain(..self.ranges.len() - 1);
            self.ranges.insert(0, storage_key::objects_all());
        } else {
            self.ranges.insert(0, range);
        }
    }
}

impl Fence {
    /// Something is news that any key may be collected by.
    pub(crate) fn walk_all(&mut self, sight: &Sight) {
        self.walked_deaths = Some(sight.membership.deaths());
        match self.walk.is_under_way() {
            true => {
                self.note_under_way(sight);
                self.walk.add_all();
            }
            false => self.begin_walk(sight),
        }
    }

    /// What is on its way to the disk has passed the write path before the news came, and the walk may read what it replaces. A look
    /// knows of writes that it may miss.
    fn note_under_way(&mut self, sight: &Sight) {
        if sight.config.collect_period_ms > 0 {
            sight.writes.own().iter().for_each(|key| self.index.note(key, Millis(0), None));
        }
    }

    /// A walk from the first key to the last, which roll calls need. None is under way, or has just ended.
    pub(super) fn begin_walk(&mut self, sight: &Sight) {
        self.walked_deaths = Some(sight.membership.deaths());
        self.note_under_way(sight);
        self.walk.ranges = vec![storage_key::objects_all()];
        self.roll.walk_begins();
    }

    /// A range of the disk was repaired: its keys were written unread.
    pub(crate) fn walk_repaired(&mut self, from: &Bytes, to: &Bytes) {
        self.walk.add((from.clone(), to.clone()));
    }

    /// One more page.
    pub(super) fn walk_on(&mut self, turn: &mut Turn, sight: &Sight) {
        let walk = &self.walk;
        let Some((at, to)) = walk.ranges.last().filter(|_| !walk.is_reading) else { return };
        let within = |(first, end): Range| (first.max(at.clone()), end.min(to.clone()));
        let keyspaces = sight.place.keyspaces.ids_from(storage_key::keyspace_of(at));
        let mut keyspaces = keyspaces.map(|id| within(storage_key::objects(id)));
        let Some((from, to)) = keyspaces.find(|(from, to)| from < to) else {
            self.walk.ranges.pop();
            return self.walk_ended(sight);
        };
        self.walk.is_reading = true;
        let page = PageSize::heads(PAGE_RECORDS_MAX, PAGE_BYTES_MAX);
        self.tasks.scan(turn, Task::Walk(to.clone()), (from, to), page);
    }

    /// A page has come, of a scan up to `to`.
    pub(super) fn walked(&mut self, sight: &Sight, to: Bytes, result: Result<ScanPage, StorageFailure>) {
        self.walk.is_reading = false;
        let Ok(page) = result else { return };
        if !page.damaged.is_empty() {
            self.roll.walked(None);
            // They are walked once they are repaired.
            self.asks.push(Ask::Damaged(page.damaged));
        }
        for (storage_key, record) in page.entries {
            let parsed = storage_key::parse_object(&storage_key);
            let entry = parsed.as_ref().and_then(|(keyspace, _)| sight.place.keyspaces.by_id(*keyspace));
            let (Some((_, key)), Some(entry), Ok(state)) = (parsed, entry, codec::outline(&record.head))
            else {
                self.roll.walked(None);
                continue;
            };
            self.roll.walked(Some(&state));
            self.asks.push(Ask::Met(Target::new(entry, &key), state));
        }
        if let Some((at, _)) = self.walk.ranges.last_mut() {
            *at = page.next.unwrap_or(to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(bytes: [u8; 4]) -> Bytes {
        Bytes::copy_from_slice(&bytes)
    }

    /// What a walk meets from now on, in its order.
    fn ahead(walk: &Walk) -> Vec<Range> {
        walk.ranges.iter().rev().cloned().collect()
    }

    #[test]
    fn all_keys_are_met_from_now_on_and_what_is_ahead_only_once() {
        let (first, end) = storage_key::objects_all();
        let (at, to) = (key([5, 0, 0, 0]), key([7, 0, 0, 0]));
        for (under_way, then) in [
            (vec![], vec![(first.clone(), end.clone())]),
            (vec![(first.clone(), end.clone())], vec![(first.clone(), end.clone())]),
            (vec![(at.clone(), end.clone())], vec![(at.clone(), end.clone()), (first.clone(), at.clone())]),
            (
                vec![(first.clone(), at.clone()), (at.clone(), to.clone())],
                vec![(at.clone(), to.clone()), (to, end), (first, at)],
            ),
        ] {
            let mut walk = Walk { ranges: under_way, is_reading: false };
            walk.add_all();
            assert_eq!(ahead(&walk), then);
        }
    }

    #[test]
    fn of_more_ranges_than_are_remembered_all_keys_are_walked() {
        let mut walk = Walk::default();
        let range = |i: u8| (key([1, 0, 0, i]), key([1, 0, 0, i + 1]));
        (0..=RANGES_MAX as u8).for_each(|i| walk.add(range(i)));
        assert_eq!(ahead(&walk), [range(0), storage_key::objects_all()]);
    }
}
