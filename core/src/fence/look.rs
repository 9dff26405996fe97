//! Looking for what is to be collected: heads only, a page at a time, in the order of storage keys.
//!
//! In: ranges that are due, pages of heads. Out: a batch of keys for a round, and what is left in the
//! ranges that were looked at. Absent: values; they are never read for this.

use super::batch::Batch;
use super::index::{Noted, Place};
use super::owner::Stage;
use super::{Fence, Sight, Task, to_retire};
use crate::catalog::KeyspaceEntry;
use crate::event::{ScanPage, StorageFailure};
use crate::id::{KeyspaceId, Millis, NodeId};
use crate::message::fence::{Fate, KEYS_MAX, Subject};
use crate::mutant::Mutant;
use crate::ring::Scope;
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
const PAGES_MAX: usize = 128;
/// Members of a round, unless one scope alone has more: each costs two syncs, and each can hold the round up.
const MEMBERS_MAX: usize = 32;
/// Ranges that are passed over at once, since a member of their scope is away.
const PASSED_MAX: usize = 256;
/// Bytes of a batch.
const BATCH_BYTES_MAX: usize = 48 << 10;
/// What a key that still has a value weighs in a batch: every replica reads it once.
const VALUE_WEIGHT_BYTES: usize = 2 << 10;
/// When a range that a round was held for is looked at again, in periods.
const REST_PERIODS: u64 = 5;

/// A batch being gathered, all of one keyspace.
pub(super) struct Looking {
    batch: Option<Batch>,
    /// Those of the batch.
    members: BTreeSet<NodeId>,
    /// Ranges that were passed over.
    passed: usize,
    bytes: usize,
    /// What each of its pages has covered.
    places: BTreeSet<Place>,
    /// The look whose page is being read.
    look: Option<u64>,
    pub(super) until: Millis,
}

impl Looking {
    pub(super) fn new(until: Millis) -> Looking {
        let (batch, members, places, look) = Default::default();
        Looking { batch, members, passed: 0, bytes: 0, places, look, until }
    }

    fn is_full(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.len() >= KEYS_MAX) || self.bytes >= BATCH_BYTES_MAX
    }

    /// Whether the keys of a range may join the batch: no key is in a batch twice.
    fn takes(&self, (from, to): &Place) -> bool {
        let has_room = !self.is_full() && self.places.len() < PAGES_MAX && self.passed < PASSED_MAX;
        has_room
            && self.batch.as_ref().is_none_or(|batch| batch.keyspace == storage_key::keyspace_of(from))
            && self.places.iter().all(|(first, end)| end <= from || to <= first)
    }

    fn has_room_for(&self, scope: &Scope) -> bool {
        let further = scope.iter().filter(|node| !self.members.contains(node)).count();
        self.members.is_empty() || further == 0 || self.members.len() + further <= MEMBERS_MAX
    }

    fn add(&mut self, keyspace: KeyspaceId, subject: Subject, scope: Scope) {
        self.members.extend(&scope);
        self.batch.get_or_insert_with(|| Batch::new(keyspace)).add(subject, scope);
    }
}

impl Fence {
    /// Looks at the next range that is due, or begins a round with what was found.
    pub(super) fn look_on(&mut self, turn: &mut Turn, sight: &Sight) {
        let again = self.rested(turn);
        let Stage::Looking(looking) = &mut self.owner.stage else { return };
        while let Some(place) =
            self.index.next(turn.now, PAGE_RECORDS_MAX).filter(|place| looking.takes(place))
        {
            let keyspace = storage_key::keyspace_of(&place.0);
            let Some(entry) = sight.place.keyspaces.by_id(keyspace) else {
                self.index.forget(storage_key::objects(keyspace));
                continue;
            };
            let scope = sight.scope(storage_key::slot_at(&place.0).first_token(), entry.settings.n as usize);
            let away: Vec<NodeId> =
                scope.iter().copied().filter(|node| !sight.place.is_reachable(*node)).collect();
            if !away.is_empty() && !turn.mutant(Mutant::ReapByTime) {
                self.owner.held_up_by.extend(away);
                self.index.pass_over(&place, again);
                looking.passed += 1;
                continue;
            }
            if !looking.has_room_for(&scope) {
                break;
            }
            let look = self.index.begin_look(&place, |from, to| sight.writes.any_within(from, to));
            looking.look = Some(look);
            let page = PageSize::heads(PAGE_RECORDS_MAX, PAGE_BYTES_MAX);
            return self.tasks.scan(turn, Task::Look(look, place.clone()), place, page);
        }
        self.looked(turn, sight);
    }

    /// The batch is as large as it gets.
    fn looked(&mut self, turn: &mut Turn, sight: &Sight) {
        let Stage::Looking(looking) = std::mem::take(&mut self.owner.stage) else { return };
        match looking.batch {
            Some(batch) => self.begin_fence_round(turn, sight, batch, looking.places),
            None => {
                self.owner.counts.blocked += u64::from(looking.passed > 0);
                self.owner.silent.clear();
            }
        }
    }

    /// The page of a look has come.
    pub(super) fn look_scanned(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        (look, (from, to)): (u64, Place),
        result: Result<ScanPage, StorageFailure>,
    ) {
        if !matches!(&self.owner.stage, Stage::Looking(looking) if looking.look == Some(look)) {
            return;
        }
        let entry = sight.place.keyspaces.by_id(storage_key::keyspace_of(&from));
        let (Some(entry), Ok(page)) = (entry, result) else {
            self.index.rest(&(from, to), self.rested(turn));
            return self.look_on(turn, sight);
        };
        let Stage::Looking(mut looking) = std::mem::take(&mut self.owner.stage) else { return };
        let (mut place, mut found) = ((from, page.next.unwrap_or(to)), None::<(Bytes, Noted)>);
        for (storage_key, record) in page.entries {
            if looking.is_full() {
                place.1 = storage_key;
                break;
            }
            match (self.consider(turn, sight, &entry, &storage_key, &record.head, &mut looking), &mut found) {
                (Some(noted), Some((_, all))) => all.join(noted),
                (Some(noted), None) => found = Some((storage_key, noted)),
                (None, _) => {}
            }
        }
        looking.places.insert(place.clone());
        self.owner.stage = Stage::Looking(looking);
        self.index.looked_at(look, place, found, self.rested(turn));
        self.look_on(turn, sight);
    }

    /// A key that is to be collected now joins the batch. Answers when the key is to be looked at again, if ever.
    fn consider(
        &self,
        turn: &mut Turn,
        sight: &Sight,
        entry: &std::sync::Arc<KeyspaceEntry>,
        storage_key: &Bytes,
        head: &Bytes,
        looking: &mut Looking,
    ) -> Option<Noted> {
        let target = Target::at(entry.clone(), storage_key.clone())?;
        let state = codec::outline(head).ok()?;
        if state.kind() != entry.settings.policy.kind() || !sight.collects(&target) {
            return None;
        }
        let (fate, noted) = match state.collectable_at() {
            Some(at) if at <= turn.now => {
                let since = at.max(Millis(state.stamp().millis));
                (Fate::Reap, Noted::of(storage_key, self.rested(turn), Some(since)))
            }
            later => {
                let due = |due: Millis| Noted::of(storage_key, later.map_or(due, |at| at.min(due)), None);
                let dead = to_retire(sight.membership, &state);
                if dead.is_empty() {
                    return later.map(due);
                }
                match self.next_of_retirement(turn, storage_key, &state, dead) {
                    Ok(fate) => (fate, due(self.rested(turn))),
                    Err(not_before) => return Some(due(not_before)),
                }
            }
        };
        let outline = codec::record(&state);
        looking.bytes += target.key.len() + outline.head.len();
        if state.has_values() {
            looking.bytes += VALUE_WEIGHT_BYTES;
        }
        let scope = sight.scope(target.token, target.n());
        looking.add(entry.id, Subject { key: target.key, outline, fate }, scope);
        Some(noted)
    }

    /// When a range that something was found in is looked at again.
    pub(super) fn rested(&self, turn: &Turn) -> Millis {
        turn.now.after(REST_PERIODS * turn.config.collect_period_ms)
    }

    pub(super) fn rest_places(&mut self, turn: &mut Turn, places: &BTreeSet<Place>) {
        let until = self.rested(turn);
        places.iter().for_each(|place| self.index.rest(place, until));
    }
}
