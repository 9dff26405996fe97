//! Notices when the database is idle, and then flushes deletes early.
//!
//! Compactions see only tables. A few removes never fill a memtable, so without an early flush the space that
//! they free would never return.
//!
//! A *quiet* database is idle and receives hardly any bodies. It looks up what each flushed key hides, because an
//! estimate could miss a few deleted values that are larger than all others together. Removes are always looked up:
//! their keys were just read, so the blocks are usually cached.
//!
//! A node that only serves reads is quiet too, and may rewrite most of its value files once after 1 % of the values
//! were deleted. Such a compaction is abandoned when puts resume, and never takes the ballast.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use super::Inner;
use super::read_state::ReadState;
use crate::merge::{MemtableSource, Source, SourceItem};
use crate::table::sorted_run::stored_bytes;

/// A poll counts as idle if at most `memtable_bytes >> IDLE_BYTES_SHIFT` bytes were written since the
/// previous poll.
const IDLE_BYTES_SHIFT: u32 = 10;
/// An idle poll also counts as quiet if at most `memtable_bytes >> QUIET_BYTES_SHIFT` of them were bodies.
const QUIET_BYTES_SHIFT: u32 = 14;
/// On a full disk, an early flush is considered after this many polls, even if the database is busy.
const FULL_POLLS: u32 = 5;
/// At most this many keys of the memtable are looked up in the tables.
const MEASURED_KEYS_MAX: usize = 4096;

/// The writes that recent polls have seen.
#[derive(Default)]
pub(super) struct Activity {
    /// The bytes written up to the last poll, in all and in bodies.
    ingested_bytes: u64,
    body_bytes: u64,
    /// The numbers of consecutive idle and quiet polls.
    idle_polls: u32,
    quiet_polls: u32,
    /// The polls since an early flush was last considered.
    unchecked_polls: u32,
    /// The bytes written and the result of `is_thorough` when an early flush was last found unnecessary.
    checked: (u64, bool),
}

impl Inner {
    /// Records a poll that found no work, and freezes the active memtable if an early flush is due. Returns
    /// true if it froze one.
    pub(super) fn on_idle(&self) -> bool {
        self.charge_cache();
        if self.is_thorough() {
            self.delete_recycled_logs();
        }
        self.restore_ballast();
        if !self.count_poll() {
            return false;
        }
        let state = (self.counters.ingested_bytes.load(Ordering::Relaxed), self.is_thorough());
        if self.activity.lock().checked == state {
            return false;
        }
        if !self.is_worth_flushing(&self.read_state()) {
            self.activity.lock().checked = state;
            return false;
        }
        let rotated = self.rotate(&mut self.log.lock());
        rotated.inspect_err(|error| self.record_error(error)).is_ok()
    }

    /// Ends an idle period. Under steady writes, the threads may never time out and poll.
    pub(super) fn end_idle(&self) {
        let mut activity = self.activity.lock();
        (activity.idle_polls, activity.quiet_polls) = (0, 0);
    }

    /// Returns whether little has been written for a while.
    pub(super) fn is_idle(&self) -> bool {
        self.activity.lock().idle_polls >= self.options.idle_polls
    }

    /// Returns whether even little garbage is reclaimed. That may rewrite a hundred bytes to free one, so it
    /// is done only on a full disk, or while hardly any values arrive that would create new garbage.
    pub(super) fn is_thorough(&self) -> bool {
        self.is_full() || self.activity.lock().quiet_polls >= self.options.idle_polls
    }

    /// Counts a poll, and returns whether it is time to consider an early flush.
    fn count_poll(&self) -> bool {
        let mut activity = self.activity.lock();
        let ingested_bytes = self.counters.ingested_bytes.load(Ordering::Relaxed);
        let body_bytes = self.counters.ingested_body_bytes.load(Ordering::Relaxed);
        let memtable_bytes = self.options.memtable_bytes as u64;
        let is_idle = ingested_bytes - activity.ingested_bytes <= memtable_bytes >> IDLE_BYTES_SHIFT;
        let is_quiet = is_idle && body_bytes - activity.body_bytes <= memtable_bytes >> QUIET_BYTES_SHIFT;
        (activity.ingested_bytes, activity.body_bytes) = (ingested_bytes, body_bytes);
        activity.idle_polls = if is_idle { activity.idle_polls.saturating_add(1) } else { 0 };
        activity.quiet_polls = if is_quiet { activity.quiet_polls.saturating_add(1) } else { 0 };
        activity.unchecked_polls = activity.unchecked_polls.saturating_add(1);

        let is_due = if self.is_full() {
            activity.unchecked_polls >= FULL_POLLS
        } else {
            activity.idle_polls.min(activity.unchecked_polls) >= self.options.idle_polls
        };
        if is_due {
            activity.unchecked_polls = 0;
        }
        is_due
    }

    /// Returns whether the active memtable shadows enough data in the tables to justify an early flush.
    fn is_worth_flushing(&self, read_state: &ReadState) -> bool {
        let step = read_state.active.keys().div_ceil(MEASURED_KEYS_MAX).max(1);
        if self.is_thorough() {
            // A sample could miss the few keys with large values.
            return step > 1 || shadowed_bytes(read_state, 1) >= self.thorough_threshold().bytes_min;
        }
        self.idle_threshold().is_reached_in(shadowed_bytes(read_state, step), read_state.data_bytes())
    }

    /// Gives back the space of the logs that are kept for reuse. They only make a busy database faster.
    fn delete_recycled_logs(&self) {
        let logs = std::mem::take(&mut *self.recycled_logs.lock());
        for log in logs {
            self.files.discard(&log);
        }
    }
}

/// Estimates how much the tables hold of the active memtable's keys, by looking up one key in `step`.
fn shadowed_bytes(read_state: &ReadState, step: usize) -> u64 {
    let mut keys = MemtableSource::new(read_state.active.clone(), Bound::Unbounded, Bound::Unbounded);
    let (mut bytes, mut position) = (0, 0usize);
    while let Ok(Some(SourceItem::Group((key, _)))) = keys.next() {
        if position.is_multiple_of(step) {
            bytes += stored_bytes(&read_state.runs, &key);
        }
        position += 1;
    }
    bytes * step as u64
}
