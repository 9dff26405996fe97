//! A slow background scan (*walk*) of the heads on this node's disk, a few pages per `collect_period_ms`.
//! It finds the collectable keys that the write path could not note.
//!
//! ```text
//!   a restart                       ─▶ all keys, from the stored position and then wrapping around
//!   dead actors, a forgotten member ─▶ all keys; a walk in progress finishes, then wraps around
//!   a repaired range                ─▶ that range, whose keys bypassed the write path
//! ```
//!
//! The walk adds notes to `index`, finds open proposals and lattices that need merging, and tells `roll_call` which
//! actors the contexts name.
//!
//! The stored position lets a node that restarts often still reach every key. Treating every slot as due after a
//! restart would read the keys twice, because the walk is needed for dead actors and lattices anyway.

use super::index::Note;
use super::{Action, GcView, Task, TombstoneGc};
use crate::base::id::Millis;
use crate::model::pass::Pass;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::acceptor::UNFINISHED_MS;
use crate::model::version::codec;
use crate::protocol::event::{Durability, Effect, Record, ScanPage, StorageFailure};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;

/// The maximum size of a page.
pub(super) const PAGE_RECORDS_MAX: usize = 1_024;
const PAGE_BYTES_MAX: usize = 256 << 10;
/// The walk's budget for one period.
pub(super) const HEADS_PER_PERIOD: usize = 4 * PAGE_RECORDS_MAX;
/// A page is charged at least this many heads, which bounds the scans of empty keyspaces in a period.
const PAGE_CHARGE_MIN: usize = 64;
/// The maximum number of queued ranges. Beyond that, all keys are walked.
const RANGES_MAX: usize = 64;

/// A range of storage keys, with an inclusive start and an exclusive end.
type Range = (Bytes, Bytes);

/// The ranges that remain to be walked.
#[derive(Default)]
pub(super) struct Walk {
    /// The last range is the current one, and starts at the walk's position.
    ranges: Vec<Range>,
    /// Whether a page or the stored position is being read.
    is_reading: bool,
    /// The number of heads that may still be read in this period.
    budget: usize,
    /// The position to store. It is not cleared on disk, because a walk of all keys may begin anywhere.
    pass: Pass,
    /// The number of heads read since startup.
    heads: u64,
}

impl Walk {
    pub(super) fn is_in_progress(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Moves the start of the first walk to the stored position. The keys before it are still visited, because
    /// their notes were lost in the restart.
    pub(super) fn resume(&mut self, now: Millis, stored: Option<Record>) {
        self.is_reading = false;
        if let Some(at) = Pass::load(stored, now).position {
            self.ranges = vec![(at, storage_key::objects_all().1)];
            self.add_all();
        }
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
    /// Schedules the first walk, and reads its position. That walk is in progress from now on, so a roll call
    /// waits for the next one.
    pub(super) fn load_walk(&mut self, ctx: &mut StepContext) {
        self.walk.add_all();
        self.walk.is_reading = true;
        let ticket = self.tasks.ticket(ctx, Task::WalkPosition);
        ctx.effects.push(Effect::Read { ticket, key: storage_key::walk_pass() });
    }

    /// Returns the number of heads that walks have read since startup.
    pub(crate) fn heads_walked(&self) -> u64 {
        self.walk.heads
    }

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
            cluster_view.writes.own().iter().for_each(|key| self.index.note(key, Note::of(key, Millis(0))));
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

    /// Continues the walk with the budget of a new period.
    pub(super) fn continue_walk(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        self.walk.budget = HEADS_PER_PERIOD;
        self.read_walk_page(ctx, cluster_view);
    }

    fn read_walk_page(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        let walk = &self.walk;
        let Some((at, to)) = walk.ranges.last().filter(|_| !walk.is_reading && walk.budget > 0) else {
            return;
        };
        let within = |(first, end): Range| (first.max(at.clone()), end.min(to.clone()));
        let keyspaces = cluster_view.place.metadata_service.ids_from(storage_key::keyspace_of(at));
        let mut keyspaces = keyspaces.map(|id| within(storage_key::objects(id)));
        let Some((from, to)) = keyspaces.find(|(from, to)| from < to) else {
            self.walk.ranges.pop();
            self.walk.pass.position = None;
            return self.walk_ended(cluster_view);
        };
        if self.walk.pass.position.is_none() {
            self.walk.pass.begin(ctx.now, from.clone());
        }
        self.walk.is_reading = true;
        let page = PageSize::heads(PAGE_RECORDS_MAX, PAGE_BYTES_MAX);
        self.tasks.scan(ctx, Task::Walk(to.clone()), (from, to), page);
    }

    /// Handles a page of a scan that ends at `to`.
    pub(super) fn walked(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        to: Bytes,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.walk.is_reading = false;
        let Ok(page) = result else { return };
        // A page that ended at its size limit counts as full.
        let charge = if page.next.is_some() { PAGE_RECORDS_MAX } else { page.entries.len() };
        self.walk.budget = self.walk.budget.saturating_sub(charge.max(PAGE_CHARGE_MIN));
        self.walk.heads += page.entries.len() as u64;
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
            let target = Target::new(entry, &key);
            // The timer that would have closed the proposal may have been lost in a restart.
            if state.open_proposal().is_some() && cluster_view.collects(&target) {
                self.index.note(&storage_key, Note::of(&storage_key, ctx.now.after(UNFINISHED_MS)));
            }
            self.actions.push(Action::Found(target, Box::new(state)));
        }
        if let Some((at, _)) = self.walk.ranges.last_mut() {
            *at = page.next.unwrap_or(to);
            self.walk.pass.position = Some(at.clone());
            if let Some(op) = self.walk.pass.save(storage_key::walk_pass(), ctx.now) {
                ctx.write(vec![op], Durability::None);
            }
        }
        self.read_walk_page(ctx, cluster_view);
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
            let mut walk = Walk { ranges: in_flight, ..Walk::default() };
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
