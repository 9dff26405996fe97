//! Finds the keys for a GC round by scanning the due ranges of the index, a page at a time and in storage key
//! order.
//!
//! Only heads are read, never values. Each scan adds keys to the batch, and tells the index what remains in
//! its range.

use super::batch::Batch;
use super::gc_coordinator::Stage;
use super::index::{KeyRange, Note};
use super::{Action, GcView, Task, TombstoneGc, to_retire};
use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::base::mutant::mutant;
use crate::base::ring::Scope;
use crate::model::catalog::KeyspaceEntry;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{KeyState, codec};
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::protocol::message::tombstone_gc::{GcAction, GcCandidate, KEYS_MAX};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The maximum size of a page, which lies within one slot.
const PAGE_RECORDS_MAX: usize = 512;
const PAGE_BYTES_MAX: usize = 128 << 10;
/// The maximum number of pages scanned for one batch.
const PAGES_MAX: usize = 128;
/// The maximum number of members in a round, unless a single scope has more. Each member costs two syncs and
/// can block the round.
const MEMBERS_MAX: usize = 32;
/// The maximum number of ranges skipped for one batch because their scope is changing or a member of it is down.
const SKIPPED_MAX: usize = 256;
/// The maximum size of a batch.
const BATCH_BYTES_MAX: usize = 48 << 10;
/// The extra size charged for a key that still has a value, because every replica reads it once.
const VALUE_WEIGHT_BYTES: usize = 2 << 10;
/// The size charged for an atomic key that needs a round, which bounds how many run at once.
const ROUND_WEIGHT_BYTES: usize = 256;
/// The number of periods after which a range that had a round is scanned again.
const RESCAN_PERIODS: u64 = 5;

/// The state of gathering a batch, whose keys all belong to one keyspace.
pub(super) struct Gathering {
    batch: Option<Batch>,
    /// The union of the batch's scopes.
    members: BTreeSet<NodeId>,
    /// The number of ranges skipped.
    skipped: usize,
    bytes: usize,
    /// The range that each scanned page covered.
    ranges: BTreeSet<KeyRange>,
    /// The number of the scan whose page is being read.
    scan: Option<u64>,
    pub(super) until: Millis,
}

impl Gathering {
    pub(super) fn new(until: Millis) -> Gathering {
        let (batch, members, ranges, scan) = Default::default();
        Gathering { batch, members, skipped: 0, bytes: 0, ranges, scan, until }
    }

    fn is_full(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.len() >= KEYS_MAX) || self.bytes >= BATCH_BYTES_MAX
    }

    /// Returns whether the keys of a range may join the batch. No key may be in a batch twice.
    fn accepts(&self, (from, to): &KeyRange) -> bool {
        let has_capacity = !self.is_full() && self.ranges.len() < PAGES_MAX && self.skipped < SKIPPED_MAX;
        has_capacity
            && self.batch.as_ref().is_none_or(|batch| batch.keyspace == storage_key::keyspace_of(from))
            && self.ranges.iter().all(|(first, end)| end <= from || to <= first)
    }

    fn has_capacity_for(&self, scope: &Scope) -> bool {
        let further = scope.iter().filter(|node| !self.members.contains(node)).count();
        self.members.is_empty() || further == 0 || self.members.len() + further <= MEMBERS_MAX
    }

    fn add(&mut self, keyspace: KeyspaceId, subject: GcCandidate, scope: Scope) {
        self.members.extend(&scope);
        self.batch.get_or_insert_with(|| Batch::new(keyspace)).add(subject, scope);
    }
}

impl TombstoneGc {
    /// Scans the next due range, or begins a round with the keys found so far.
    pub(super) fn gather_next(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        let again = self.rescan_time(ctx);
        let Stage::Gathering(gathering) = &mut self.coordinator.stage else { return };
        while let Some(place) =
            self.index.next(ctx.now, PAGE_RECORDS_MAX).filter(|place| gathering.accepts(place))
        {
            let keyspace = storage_key::keyspace_of(&place.0);
            let Some(entry) = cluster_view.place.metadata_service.by_id(keyspace) else {
                self.index.forget(storage_key::objects(keyspace));
                continue;
            };
            let token = storage_key::slot_at(&place.0).first_token();
            let is_paused = entry.settings.is_restoring() || !cluster_view.may_collect(&entry, token);
            let scope = cluster_view.scope(&entry, token);
            let away: Vec<NodeId> =
                scope.iter().copied().filter(|node| !cluster_view.place.is_reachable(*node)).collect();
            if (!away.is_empty() && !mutant!(ctx, ReapByTime)) || is_paused {
                self.coordinator.blocked_by.extend(away);
                self.index.skip(&place, again);
                gathering.skipped += 1;
                continue;
            }
            if !gathering.has_capacity_for(&scope) {
                break;
            }
            let scan = self.index.begin_scan(&place, |from, to| cluster_view.writes.any_within(from, to));
            gathering.scan = Some(scan);
            let page = PageSize::heads(PAGE_RECORDS_MAX, PAGE_BYTES_MAX);
            return self.tasks.scan(ctx, Task::Candidates(scan, place.clone()), place, page);
        }
        self.finish_gathering(ctx, cluster_view);
    }

    /// Begins a round with the gathered batch, if there is one.
    fn finish_gathering(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        let Stage::Gathering(gathering) = std::mem::take(&mut self.coordinator.stage) else { return };
        match gathering.batch {
            Some(batch) => self.begin_round(ctx, cluster_view, batch, gathering.ranges),
            None => {
                self.coordinator.counts.blocked += u64::from(gathering.skipped > 0);
                self.coordinator.silent.clear();
            }
        }
    }

    /// Handles the page of a candidate scan.
    pub(super) fn on_candidates_scanned(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        (scan, (from, to)): (u64, KeyRange),
        result: Result<ScanPage, StorageFailure>,
    ) {
        if !matches!(&self.coordinator.stage, Stage::Gathering(gathering) if gathering.scan == Some(scan)) {
            return;
        }
        let entry = cluster_view.place.metadata_service.by_id(storage_key::keyspace_of(&from));
        let (Some(entry), Ok(page)) = (entry, result) else {
            self.index.postpone(&(from, to), self.rescan_time(ctx));
            return self.gather_next(ctx, cluster_view);
        };
        let Stage::Gathering(mut gathering) = std::mem::take(&mut self.coordinator.stage) else { return };
        let (mut place, mut found) = ((from, page.next.unwrap_or(to)), None::<(Bytes, Note)>);
        for (storage_key, record) in page.entries {
            if gathering.is_full() {
                place.1 = storage_key;
                break;
            }
            match (
                self.consider(ctx, cluster_view, &entry, &storage_key, &record.head, &mut gathering),
                &mut found,
            ) {
                (Some(noted), Some((_, all))) => all.join(noted),
                (Some(noted), None) => found = Some((storage_key, noted)),
                (None, _) => {}
            }
        }
        gathering.ranges.insert(place.clone());
        self.coordinator.stage = Stage::Gathering(gathering);
        self.index.end_scan(scan, place, found, self.rescan_time(ctx));
        self.gather_next(ctx, cluster_view);
    }

    /// Adds a key to the batch if it can be collected now. Returns a note if the key must be scanned again
    /// later.
    fn consider(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        entry: &std::sync::Arc<KeyspaceEntry>,
        storage_key: &Bytes,
        head: &Bytes,
        gathering: &mut Gathering,
    ) -> Option<Note> {
        let target = Target::at(entry.clone(), storage_key.clone())?;
        let state = codec::outline(head).ok()?;
        if state.kind() != entry.settings.policy.kind() || !cluster_view.collects(&target) {
            return None;
        }
        let (action, noted) = match state.collectable_at() {
            Some(at) if at <= ctx.now && matches!(&state, KeyState::Atomic(it) if !it.is_removable()) => {
                gathering.bytes += ROUND_WEIGHT_BYTES;
                self.actions.push(Action::GetAtomic(target));
                return Some(Note::of(storage_key, self.rescan_time(ctx), Some(at)));
            }
            Some(at) if at <= ctx.now => {
                let since = at.max(Millis(state.stamp().millis));
                (GcAction::Remove, Note::of(storage_key, self.rescan_time(ctx), Some(since)))
            }
            later => {
                let due = |due: Millis| Note::of(storage_key, later.map_or(due, |at| at.min(due)), None);
                let dead = to_retire(cluster_view.membership, &state);
                if dead.is_empty() {
                    return later.map(due);
                }
                match self.next_retirement_step(ctx, storage_key, &state, dead) {
                    Ok(action) => (action, due(self.rescan_time(ctx))),
                    Err(not_before) => return Some(due(not_before)),
                }
            }
        };
        let outline = codec::record(&state);
        gathering.bytes += target.key.len() + outline.head.len();
        if state.has_values() {
            gathering.bytes += VALUE_WEIGHT_BYTES;
        }
        let scope = cluster_view.scope(&target.entry, target.token);
        gathering.add(entry.id, GcCandidate { key: target.key, outline, action }, scope);
        Some(noted)
    }

    /// Returns when a range in which something was found is scanned again.
    pub(super) fn rescan_time(&self, ctx: &StepContext) -> Millis {
        ctx.now.after(RESCAN_PERIODS * ctx.config.collect_period_ms)
    }

    pub(super) fn postpone_ranges(&mut self, ctx: &mut StepContext, ranges: &BTreeSet<KeyRange>) {
        let until = self.rescan_time(ctx);
        ranges.iter().for_each(|place| self.index.postpone(place, until));
    }
}
