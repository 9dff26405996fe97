//! In-memory bookkeeping of the hints stored for one node: their keys, sizes, ages and replay status.
//!
//! A hint may be removed only if the target holds all of it. A write to the hint that overlaps or follows its
//! last read from disk therefore prevents the removal:
//!
//! ```text
//!          page requested         sent        delivered     removal      removed
//!   ────────────┬─────────────────┬──────────────┬────────────┬────────────┬─────▶
//!    a write in flight or begun here: not sent,  │            │ begun here: follows the removal
//!    kept for the next pass        └ here: kept ──┘            └ in the log, so the hint is a new one
//! ```
//!
//! This module performs no I/O; `keep` and `replay` do.

use crate::base::id::{Millis, NodeId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The memory and disk space that a hint needs in addition to its state.
const OVERHEAD_BYTES: u64 = 96;
const MINUTE_MS: u64 = 60_000;
/// Searches for old hints are a minute apart for every so many bytes of hints.
const SEARCH_BYTES_PER_MINUTE: u64 = 16 << 20;

/// Identifies a hint by a hash of its object's storage key, because millions of full keys would use too much
/// memory. The hash is truncated to 128 bits, at which collisions do not occur in practice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HintId(u128);

impl HintId {
    pub(super) fn of(object: &Bytes) -> HintId {
        let mut first = [0; 16];
        first.copy_from_slice(&blake3::hash(object).as_bytes()[..16]);
        HintId(u128::from_be_bytes(first))
    }
}

#[derive(Clone, Copy)]
struct Held {
    bytes: u32,
    minute: u32,
}

/// The status of a hint that is being replayed.
#[derive(Clone, Copy, Default)]
struct ReplayStatus {
    removing: bool,
    /// Whether the hint was written again in the meantime.
    changed: bool,
}

/// The bookkeeping of the hints for one node.
#[derive(Default)]
pub(super) struct HintStore {
    held: BTreeMap<HintId, Held>,
    bytes: u64,
    /// The number of hints by the minute in which they were first stored.
    minutes: BTreeMap<u32, u64>,
    /// The number of writes in flight for each hint.
    storing: BTreeMap<HintId, u32>,
    /// The hints whose writes began or completed since the current page was requested, or `None` if there is
    /// no current page.
    stored_lately: Option<BTreeSet<HintId>>,
    stored_this_pass: bool,
    /// When a pass last reached the end of the hints.
    pub(super) scanned_at: Millis,
    replaying: BTreeMap<HintId, ReplayStatus>,
    /// The number of hints dropped because of the size limit.
    pub(super) dropped: u64,
}

impl HintStore {
    pub(super) fn count(&self) -> u64 {
        self.held.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Returns when the oldest hint was stored, to the minute.
    pub(super) fn oldest(&self) -> Option<Millis> {
        self.minutes.keys().next().map(|minute| Millis(u64::from(*minute) * MINUTE_MS))
    }

    /// Returns whether to search for hints that are older than `age_ms_max`. A search reads all hints, and the rate
    /// limit counts only those that are sent, so a larger store is searched less often.
    pub(super) fn is_search_due(&self, now: Millis, age_ms_max: u64) -> bool {
        let interval_ms = (self.bytes / SEARCH_BYTES_PER_MINUTE * MINUTE_MS).min(age_ms_max);
        now.since(self.scanned_at) >= interval_ms
            && self.oldest().is_some_and(|oldest| now.since(oldest) > age_ms_max)
    }

    pub(super) fn holds(&self, id: HintId) -> bool {
        self.held.contains_key(&id) || self.storing.contains_key(&id)
    }

    /// Returns whether a state of this size fits within `bytes_max`.
    pub(super) fn has_capacity(&self, id: HintId, size_bytes: u64, bytes_max: u64) -> bool {
        let before = self.held.get(&id).map_or(0, |held| u64::from(held.bytes));
        self.bytes - before + size_bytes + OVERHEAD_BYTES <= bytes_max
    }

    /// Accounts for a hint that is on disk or being written.
    pub(super) fn count_in(&mut self, id: HintId, size_bytes: u64, since: Millis) {
        let bytes = u32::try_from(size_bytes + OVERHEAD_BYTES).unwrap_or(u32::MAX);
        let minute = u32::try_from(since.0 / MINUTE_MS).unwrap_or(u32::MAX);
        // Keep the key's oldest time, as the record on disk does.
        let minute = self.held.get(&id).map_or(minute, |held| held.minute.min(minute));
        self.count_out(id);
        self.held.insert(id, Held { bytes, minute });
        self.bytes += u64::from(bytes);
        *self.minutes.entry(minute).or_default() += 1;
    }

    fn count_out(&mut self, id: HintId) {
        let Some(Held { bytes, minute }) = self.held.remove(&id) else { return };
        self.bytes -= u64::from(bytes);
        if let Some(count) = self.minutes.get_mut(&minute) {
            *count -= 1;
            if *count == 0 {
                self.minutes.remove(&minute);
            }
        }
    }

    /// Records that a write of a hint begins.
    pub(super) fn store(&mut self, id: HintId, size_bytes: u64, since: Millis) {
        self.touch(id);
        self.count_in(id, size_bytes, since);
        *self.storing.entry(id).or_default() += 1;
    }

    /// Records that a write of a hint has completed or failed.
    pub(super) fn stored(&mut self, id: HintId) {
        self.touch(id);
        if let Some(count) = self.storing.get_mut(&id) {
            *count -= 1;
            if *count == 0 {
                self.storing.remove(&id);
            }
        }
    }

    /// Registers the need for a marker hint, and returns whether one must be written. An existing hint
    /// already suffices.
    pub(super) fn wants_marker(&mut self, id: HintId) -> bool {
        self.touch(id);
        !self.held.contains_key(&id) || self.replaying.get(&id).is_some_and(|leaving| leaving.removing)
    }

    fn touch(&mut self, id: HintId) {
        self.stored_this_pass = true;
        if let Some(stored_lately) = &mut self.stored_lately {
            stored_lately.insert(id);
        }
        if let Some(leaving) = self.replaying.get_mut(&id) {
            leaving.changed = true;
        }
    }

    /// Records that a replay pass begins.
    pub(super) fn pass_begins(&mut self) {
        self.stored_this_pass = false;
    }

    /// Records that a page was requested.
    pub(super) fn page_begins(&mut self) {
        self.stored_lately = Some(BTreeSet::new());
    }

    /// Records that every hint of the page was sent or skipped.
    pub(super) fn page_ends(&mut self) {
        self.stored_lately = None;
    }

    /// Starts replaying a hint from the current page. Returns `false` if the hint may have changed since it
    /// was read.
    pub(super) fn begin_replay(&mut self, id: HintId) -> bool {
        // A hint that is not held was removed after the page was read.
        let settled = self.held.contains_key(&id)
            && !self.storing.contains_key(&id)
            && self.stored_lately.as_ref().is_some_and(|stored| !stored.contains(&id))
            && !self.replaying.contains_key(&id);
        if settled {
            self.replaying.insert(id, ReplayStatus::default());
        }
        settled
    }

    /// Returns whether no hint is being sent or removed.
    pub(super) fn is_idle(&self) -> bool {
        self.replaying.is_empty()
    }

    /// Keeps a hint that was not delivered.
    pub(super) fn abort_replay(&mut self, id: HintId) {
        self.replaying.remove(&id);
    }

    /// Starts removing a delivered hint. Returns `false` if it has changed and must be kept.
    pub(super) fn remove(&mut self, id: HintId) -> bool {
        match self.replaying.get_mut(&id) {
            Some(leaving) if !leaving.changed => {
                leaving.removing = true;
                true
            }
            _ => {
                self.replaying.remove(&id);
                false
            }
        }
    }

    /// Records that the removal of a hint is durable or has failed.
    pub(super) fn removed(&mut self, id: HintId, is_durable: bool) {
        if self.replaying.remove(&id).is_some_and(|leaving| is_durable && !leaving.changed) {
            self.count_out(id);
        }
    }

    /// Handles a pass that found nothing on disk. Unless something was written in the meantime, the hints
    /// counted here are failed writes and are dropped.
    pub(super) fn found_empty(&mut self) {
        if !self.stored_this_pass && self.storing.is_empty() && self.replaying.is_empty() {
            self.held.clear();
            self.minutes.clear();
            self.bytes = 0;
        }
    }
}

/// The hint bookkeeping of all targets.
pub(super) type HintStores = BTreeMap<NodeId, HintStore>;
