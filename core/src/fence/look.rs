//! Looking for what is to be collected: heads only, a page at a time, in the order of slots.
//!
//! In: slots that are due, pages of heads. Out: a batch of keys for a round, and what is left in the
//! slots that were looked at. Absent: values; they are never read for this.

use super::index::{Noted, Place};
use super::owner::Stage;
use super::{Fence, Sight, Task, to_retire};
use crate::catalog::KeyspaceEntry;
use crate::event::{ScanPage, StorageFailure};
use crate::id::{KeyspaceId, Millis};
use crate::message::fence::{Fate, KEYS_MAX, Subject};
use crate::storage_key;
use crate::target::Target;
use crate::turn::{PageSize, Turn};
use crate::version::codec;
use bytes::Bytes;
use std::collections::BTreeSet;

/// A page of one slot.
const PAGE_RECORDS_MAX: usize = 512;
const PAGE_BYTES_MAX: usize = 128 << 10;
/// Pages looked at for one batch.
const PAGES_MAX: u32 = 128;
/// Bytes of a batch.
const BATCH_BYTES_MAX: usize = 48 << 10;
/// What a key that still has a value weighs in a batch: every replica reads it once.
const VALUE_WEIGHT_BYTES: usize = 2 << 10;
/// When a slot that a round was held for is looked at again, in periods.
const REST_PERIODS: u64 = 5;

/// A batch being gathered, all of one keyspace.
pub(super) struct Looking {
    keyspace: Option<KeyspaceId>,
    subjects: Vec<Subject>,
    bytes: usize,
    places: BTreeSet<Place>,
    pages: u32,
    /// The slot being looked at: what it holds so far.
    found: Noted,
    /// Something of that slot was being written, which the look may not have met.
    under_way: bool,
    pub(super) until: Millis,
}

impl Looking {
    pub(super) fn new(until: Millis) -> Looking {
        Looking {
            keyspace: None,
            subjects: Vec::new(),
            bytes: 0,
            places: BTreeSet::new(),
            pages: 0,
            found: nothing(),
            under_way: false,
            until,
        }
    }

    fn is_full(&self) -> bool {
        self.subjects.len() >= KEYS_MAX || self.bytes >= BATCH_BYTES_MAX
    }
}

fn nothing() -> Noted {
    Noted { due: Millis(u64::MAX), keys: 0, since: None, notes: 0 }
}

impl Fence {
    /// Looks at the next slot that is due, or begins a round with what was found.
    pub(super) fn look_on(&mut self, turn: &mut Turn, sight: &Sight) {
        loop {
            let Stage::Looking(looking) = &mut self.owner.stage else { return };
            let done = looking.is_full() || looking.pages >= PAGES_MAX;
            let next = if done { None } else { self.index.next(turn.now) };
            let Stage::Looking(looking) = &mut self.owner.stage else { return };
            let again = next.is_some_and(|place| looking.places.contains(&place));
            let other =
                next.is_some_and(|(keyspace, _)| looking.keyspace.is_some_and(|mine| mine != keyspace));
            let Some(place) = next.filter(|_| !again && !other) else {
                return self.looked(turn, sight);
            };
            if sight.place.keyspaces.by_id(place.0).is_none() {
                self.index.looked_at(place, Noted { notes: self.index.notes(place), ..nothing() });
                continue;
            }
            looking.found = Noted { notes: self.index.notes(place), ..nothing() };
            looking.under_way = false;
            looking.places.insert(place);
            let from = storage_key::object_range(place.0, place.1).0;
            return self.look_at(turn, sight, place, from);
        }
    }

    fn look_at(&mut self, turn: &mut Turn, sight: &Sight, place: Place, from: Bytes) {
        let to = storage_key::object_range(place.0, place.1).1;
        let under_way = sight.writes.any_within(&from, &to);
        if let Stage::Looking(looking) = &mut self.owner.stage {
            looking.pages += 1;
            looking.under_way |= under_way;
        }
        let page = PageSize::heads(PAGE_RECORDS_MAX, PAGE_BYTES_MAX);
        self.tasks.scan(turn, Task::Slot(place), (from, to), page);
    }

    /// The batch is as large as it gets.
    fn looked(&mut self, turn: &mut Turn, sight: &Sight) {
        let Stage::Looking(looking) = std::mem::take(&mut self.owner.stage) else { return };
        match looking.keyspace {
            Some(keyspace) => self.begin_fence_round(turn, sight, keyspace, looking.subjects, looking.places),
            None => self.owner.waiting_for.clear(),
        }
    }

    /// A page of a slot's heads has come.
    pub(super) fn slot_scanned(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        place: Place,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let (Some(entry), Ok(page)) = (sight.place.keyspaces.by_id(place.0), result) else {
            self.rest_places(turn, &BTreeSet::from([place]));
            return self.look_on(turn, sight);
        };
        let Stage::Looking(mut looking) = std::mem::take(&mut self.owner.stage) else { return };
        let mut unseen = page.next;
        for (storage_key, record) in page.entries {
            if looking.is_full() {
                unseen = Some(storage_key);
                break;
            }
            self.consider(turn, sight, &entry, &storage_key, &record.head, &mut looking);
        }
        let more = unseen.filter(|_| !looking.is_full() && looking.pages < PAGES_MAX);
        if let Some(from) = more {
            self.owner.stage = Stage::Looking(looking);
            return self.look_at(turn, sight, place, from);
        }
        let (mut found, under_way) = (looking.found, looking.under_way);
        self.owner.stage = Stage::Looking(looking);
        let cut_short = page_was_cut(&self.owner.stage);
        // A slot not looked at to its end is due again; so is one with something in it, or on its way to the disk.
        if found.keys > 0 || cut_short || under_way {
            found.due = found.due.min(self.rested(turn));
        }
        self.index.looked_at(place, found);
        self.look_on(turn, sight);
    }

    /// Is a key to be collected, now or later?
    fn consider(
        &self,
        turn: &mut Turn,
        sight: &Sight,
        entry: &std::sync::Arc<KeyspaceEntry>,
        storage_key: &Bytes,
        head: &Bytes,
        looking: &mut Looking,
    ) {
        let Some((keyspace, key)) = storage_key::parse_object(storage_key) else { return };
        let Ok(state) = codec::outline(head) else { return };
        let target = Target::new(entry.clone(), &key);
        if state.kind() != entry.settings.policy.kind() || !sight.collects(&target) {
            return;
        }
        let fate = match state.gone_at() {
            Some(at) if at <= turn.now => {
                looking.found.keys += 1;
                let since = at.max(Millis(state.stamp().millis));
                looking.found.since = looking.found.since.min(Some(since)).or(Some(since));
                Fate::Reap
            }
            later => {
                if let Some(at) = later {
                    looking.found.due = looking.found.due.min(at);
                }
                let dead = to_retire(sight.membership, &state);
                if dead.is_empty() {
                    return;
                }
                match self.next_of_retirement(turn, storage_key, &state, dead) {
                    Ok(fate) => {
                        looking.found.due = looking.found.due.min(self.rested(turn));
                        fate
                    }
                    Err(not_before) => {
                        looking.found.due = looking.found.due.min(not_before);
                        return;
                    }
                }
            }
        };
        looking.keyspace = Some(keyspace);
        let outline = codec::record(&state);
        looking.bytes += key.len() + outline.head.len();
        if state.has_values() {
            looking.bytes += VALUE_WEIGHT_BYTES;
        }
        looking.subjects.push(Subject { key, outline, fate });
    }

    /// When a slot that something was found in is looked at again.
    pub(super) fn rested(&self, turn: &Turn) -> Millis {
        turn.now.after(REST_PERIODS * turn.config.collect_period_ms)
    }

    pub(super) fn rest_places(&mut self, turn: &mut Turn, places: &BTreeSet<Place>) {
        let until = self.rested(turn);
        places.iter().for_each(|place| self.index.rest(*place, until));
    }
}

/// Whether a batch was full before its last slot was looked at to the end.
fn page_was_cut(stage: &Stage) -> bool {
    matches!(stage, Stage::Looking(looking) if looking.is_full() || looking.pages >= PAGES_MAX)
}
