//! A slow background scan (*walk*) of the heads on this node's disk, one page per `collect_period_ms`. It
//! finds the collectable keys that the write path could not note.
//!
//! ```text
//!   a restart, dead actors, a forgotten member ─▶ all keys; a walk in progress finishes, then wraps around
//!   a repaired range                           ─▶ that range, whose keys bypassed the write path
//! ```
//!
//! The walk adds notes to `index`, finds lattices that need merging, and tells `roll_call` which actors the
//! contexts name.

use super::{Action, GcView, Task, TombstoneGc};
use crate::base::id::Millis;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;

/// The maximum size of a page.
pub(super) const PAGE_RECORDS_MAX: usize = 1_024;
const PAGE_BYTES_MAX: usize = 256 << 10;
/// The maximum number of queued ranges. Beyond that, all keys are walked.
const RANGES_MAX: usize = 64;

/// A range of storage keys, with an inclusive start and an exclusive end.
type Range = (Bytes, Bytes);

/// The ranges that remain to be walked.
#[derive(Default)]
pub(super) struct Walk {
    /// The last range is the current one, and starts at the walk's position.
    ranges: Vec<Range>,
    /// Whether a page is being read.
    is_reading: bool,
}

impl Walk {
    pub(super) fn is_in_progress(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Ensures that every key is visited after this call.
    fn add_all(&mut self) {
        let (first, end) = storage_key::objects_all();
        self.ranges = match self.ranges.pop() {
            Some((at, to)) => vec![(first, at.clone()), (to.clone(), end), (at, to)],
            None => vec![(first, end)],
        };
        self.ranges.retain(|(from, to)| from < to);
    }

    /// Ensures that every key of a range is visited after this call, not counting a page that is already
    /// being read.
    fn add(&mut self, range: Range) {
        if self.ranges.len() >= RANGES_MAX {
            self.ranges.drain(..self.ranges.len() - 1);
            self.ranges.insert(0, storage_key::objects_all());
        } else {
            self.ranges.insert(0, range);
        }
    }
}

impl TombstoneGc {
    /// Schedules a walk of all keys, after an event that may have made any key collectable.
    pub(crate) fn walk_all(&mut self, cluster_view: &GcView) {
        self.walked_deaths = Some(cluster_view.membership.deaths());
        match self.walk.is_in_progress() {
            true => {
                self.note_writes_in_flight(cluster_view);
                self.walk.add_all();
            }
            false => self.begin_walk(cluster_view),
        }
    }

    /// Notes the keys with writes in flight. Those passed the write path before the event, and the walk may
    /// read the states that they replace. A candidate scan accounts for writes that it may miss.
    fn note_writes_in_flight(&mut self, cluster_view: &GcView) {
        if cluster_view.config.collect_period_ms > 0 {
            cluster_view.writes.own().iter().for_each(|key| self.index.note(key, Millis(0), None));
        }
    }

    /// Starts a walk from the first key to the last, as roll calls require. No other walk may be in progress.
    pub(super) fn begin_walk(&mut self, cluster_view: &GcView) {
        self.walked_deaths = Some(cluster_view.membership.deaths());
        self.note_writes_in_flight(cluster_view);
        self.walk.ranges = vec![storage_key::objects_all()];
        self.roll_call.walk_begins();
    }

    /// Schedules a walk of a repaired range, whose keys were written without being read.
    pub(crate) fn walk_repaired(&mut self, from: &Bytes, to: &Bytes) {
        self.walk.add((from.clone(), to.clone()));
    }

    /// Reads the walk's next page.
    pub(super) fn continue_walk(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        let walk = &self.walk;
        let Some((at, to)) = walk.ranges.last().filter(|_| !walk.is_reading) else { return };
        let within = |(first, end): Range| (first.max(at.clone()), end.min(to.clone()));
        let keyspaces = cluster_view.place.metadata_service.ids_from(storage_key::keyspace_of(at));
        let mut keyspaces = keyspaces.map(|id| within(storage_key::objects(id)));
        let Some((from, to)) = keyspaces.find(|(from, to)| from < to) else {
            self.walk.ranges.pop();
            return self.walk_ended(cluster_view);
        };
        self.walk.is_reading = true;
        let page = PageSize::heads(PAGE_RECORDS_MAX, PAGE_BYTES_MAX);
        self.tasks.scan(ctx, Task::Walk(to.clone()), (from, to), page);
    }

    /// Handles a page of a scan that ends at `to`.
    pub(super) fn walked(
        &mut self,
        cluster_view: &GcView,
        to: Bytes,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.walk.is_reading = false;
        let Ok(page) = result else { return };
        if !page.damaged.is_empty() {
            self.roll_call.walked(None);
            // The damaged ranges are walked once they are repaired.
            self.actions.push(Action::Damaged(page.damaged));
        }
        for (storage_key, record) in page.entries {
            let parsed = storage_key::parse_object(&storage_key);
            let entry = parsed
                .as_ref()
                .and_then(|(keyspace, _)| cluster_view.place.metadata_service.by_id(*keyspace));
            let (Some((_, key)), Some(entry), Ok(state)) = (parsed, entry, codec::outline(&record.head))
            else {
                self.roll_call.walked(None);
                continue;
            };
            self.roll_call.walked(Some(&state));
            self.actions.push(Action::Found(Target::new(entry, &key), Box::new(state)));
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

    /// Returns the ranges that a walk will visit, in order.
    fn ahead(walk: &Walk) -> Vec<Range> {
        walk.ranges.iter().rev().cloned().collect()
    }

    #[test]
    fn all_keys_are_met_from_now_on_and_what_is_ahead_only_once() {
        let (first, end) = storage_key::objects_all();
        let (at, to) = (key([5, 0, 0, 0]), key([7, 0, 0, 0]));
        for (in_flight, then) in [
            (vec![], vec![(first.clone(), end.clone())]),
            (vec![(first.clone(), end.clone())], vec![(first.clone(), end.clone())]),
            (vec![(at.clone(), end.clone())], vec![(at.clone(), end.clone()), (first.clone(), at.clone())]),
            (
                vec![(first.clone(), at.clone()), (at.clone(), to.clone())],
                vec![(at.clone(), to.clone()), (to, end), (first, at)],
            ),
        ] {
            let mut walk = Walk { ranges: in_flight, is_reading: false };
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
