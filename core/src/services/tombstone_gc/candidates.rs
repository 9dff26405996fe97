//! Finds the keys for a GC round by reading the due ranges of the index, several at once.
//!
//! Only heads are read, never values. Each scan adds keys to the batch, and tells the index what remains in
//! its range.

use super::batch::Batch;
use super::gc_coordinator::Stage;
use super::index::{KeyRange, Note, Scan, is_one_key};
use super::pace::proposal_bytes_max;
use super::{Action, GcView, Task, TombstoneGc, to_retire};
use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::base::ring::Scope;
use crate::model::catalog::KeyspaceEntry;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{KeyState, codec};
use crate::protocol::event::{Effect, ScanPage, StorageFailure};
use crate::protocol::message::tombstone_gc::{GcAction, GcCandidate, KEYS_MAX};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// The maximum size of a page, which lies within one slot.
const PAGE_RECORDS_MAX: usize = KEYS_MAX;
const PAGE_BYTES_MAX: usize = 128 << 10;
/// The maximum number of ranges read for one batch.
const RANGES_MAX: usize = 1_024;
/// The maximum number of ranges that are read at once.
const READS_MAX: usize = 16;
/// Beginning a scan takes about as long as reading this many heads.
const SCAN_COST_HEADS: usize = 8;
/// The maximum number of members in a round, unless a single scope has more. Each member costs two syncs and
/// can block the round.
const MEMBERS_MAX: usize = 32;
/// The maximum number of slots skipped for one batch because their scope is changing or a member of it is down.
const SKIPPED_MAX: usize = 256;
/// The maximum size of a batch.
const BATCH_BYTES_MAX: usize = 48 << 10;
/// The extra size charged for a key whose value every replica has to read.
const VALUE_WEIGHT_BYTES: usize = 2 << 10;
/// The size charged for an atomic key that needs a round, which bounds how many run at once.
const ROUND_WEIGHT_BYTES: usize = 256;
/// The number of periods after which a range that had a round is scanned again.
pub(super) const RESCAN_PERIODS: u64 = 5;
/// How often in a marker's lifetime a key is read that waits for memory.
const CHECKS_PER_MARKER_LIFETIME: u64 = 30;

/// The state of gathering a batch, whose keys all belong to one keyspace.
#[derive(Default)]
pub(super) struct Gathering {
    /// The first keyspace is being searched. The others follow if it has nothing to collect.
    keyspaces: VecDeque<KeyspaceId>,
    /// Whether the search of that keyspace has no further note to offer.
    is_exhausted: bool,
    batch: Option<Batch>,
    /// The union of the scopes of the batch and of the ranges that were read for it.
    members: BTreeSet<NodeId>,
    /// The number of slots skipped.
    skipped: usize,
    /// Whether a key was left out because its marker would not fit.
    lacks_memory: bool,
    bytes: usize,
    /// The ranges that were read or are being read.
    ranges: BTreeSet<KeyRange>,
    /// The numbers of the scans in progress.
    scans: BTreeSet<u64>,
    /// The number of keys that the last page added, or `None` before the first.
    last_yield: Option<usize>,
    pub(super) until: Millis,
}

impl Gathering {
    pub(super) fn new(keyspaces: VecDeque<KeyspaceId>, until: Millis) -> Gathering {
        Gathering { keyspaces, until, ..Gathering::default() }
    }

    fn keys(&self) -> usize {
        self.batch.as_ref().map_or(0, Batch::len)
    }

    fn is_batch_full(&self) -> bool {
        self.keys() >= KEYS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    fn is_full(&self) -> bool {
        self.is_batch_full() || self.ranges.len() >= RANGES_MAX
    }

    /// Returns whether to start another read. Those in progress may be enough to fill the batch.
    fn wants_more(&self) -> bool {
        let expected = self.keys() + self.scans.len() * self.last_yield.unwrap_or(KEYS_MAX);
        !self.is_full() && self.skipped < SKIPPED_MAX && self.scans.len() < READS_MAX && expected < KEYS_MAX
    }

    /// Returns whether a part of a range was read already. No key may be in a batch twice.
    fn overlaps(&self, (from, to): &KeyRange) -> bool {
        self.ranges.range(..(to.clone(), Bytes::new())).next_back().is_some_and(|(_, end)| end > from)
    }

    fn has_capacity_for(&self, scope: &Scope) -> bool {
        let further = scope.iter().filter(|node| !self.members.contains(node)).count();
        self.members.is_empty() || further == 0 || self.members.len() + further <= MEMBERS_MAX
    }
}

impl TombstoneGc {
    /// Reads further due ranges, or begins a round with the keys found so far.
    pub(super) fn gather_next(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        mut gathering: Gathering,
    ) {
        while gathering.wants_more()
            && self.coordinator.pace.may_search()
            && let Some(&keyspace) = gathering.keyspaces.front()
        {
            if gathering.batch.is_none() && gathering.scans.is_empty() {
                gathering.members.clear();
            }
            if self.read_next(ctx, cluster_view, keyspace, &mut gathering) {
                continue;
            }
            if gathering.batch.is_some() || !gathering.scans.is_empty() {
                break;
            }
            gathering.keyspaces.pop_front();
            gathering.is_exhausted = false;
        }
        if gathering.scans.is_empty() {
            self.finish_gathering(ctx, cluster_view, gathering);
        } else {
            self.coordinator.stage = Stage::Gathering(gathering);
        }
    }

    /// Reads or skips the keyspace's next due range. Returns `false` if the batch can take none.
    fn read_next(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        keyspace: KeyspaceId,
        gathering: &mut Gathering,
    ) -> bool {
        let Some(entry) = cluster_view.place.metadata_service.by_id(keyspace) else { return false };
        let mut range = self.index.unfinished(keyspace);
        if range.is_none() && !gathering.is_exhausted {
            range = self.index.next(keyspace, ctx.now);
        }
        let Some(range) = range.filter(|range| !gathering.overlaps(range)) else {
            gathering.is_exhausted = true;
            return false;
        };
        let token = storage_key::slot_at(&range.0).first_token();
        let is_paused = entry.settings.is_restoring() || !cluster_view.may_collect(&entry, token);
        let scope = cluster_view.scope(&entry, token);
        let away: Vec<NodeId> =
            scope.iter().copied().filter(|node| !cluster_view.place.is_reachable(*node)).collect();
        if !away.is_empty() || is_paused {
            self.coordinator.blocked_by.extend(away);
            self.index.skip_slot(range.0, self.rescan_time(ctx));
            gathering.skipped += 1;
            return true;
        }
        if !gathering.has_capacity_for(&scope) {
            return false;
        }
        let scan = self.index.begin_scan(range.clone(), |from, to| cluster_view.writes.any_within(from, to));
        gathering.members.extend(scope);
        gathering.scans.insert(scan.number);
        gathering.ranges.insert(range.clone());
        let ticket = self.tasks.ticket(ctx, Task::Candidates(scan));
        if is_one_key(&range.0, &range.1) {
            self.coordinator.pace.searched(1);
            ctx.effects.push(Effect::ReadHead { ticket, key: range.0 });
        } else {
            self.coordinator.pace.searched(SCAN_COST_HEADS);
            ctx.effects.push(PageSize::heads(PAGE_RECORDS_MAX, PAGE_BYTES_MAX).of(ticket, range));
        }
        true
    }

    /// Begins a round with the gathered batch, if there is one.
    pub(super) fn finish_gathering(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        gathering: Gathering,
    ) {
        self.member.counts.refusals += u64::from(gathering.lacks_memory);
        let is_full = gathering.is_full();
        let mut has_backlog = false;
        if let Some(&keyspace) = gathering.keyspaces.front() {
            has_backlog = self.coordinator.pace.gathered(keyspace, is_full, gathering.keyspaces.len() - 1);
        }
        if let Some(batch) = gathering.batch {
            return self.begin_round(ctx, batch, gathering.ranges, has_backlog);
        }
        self.coordinator.counts.blocked += u64::from(gathering.skipped > 0 || gathering.lacks_memory);
        self.coordinator.silent.clear();
        if is_full {
            self.begin_gathering(ctx, cluster_view);
        }
    }

    /// Handles the heads that were read from a range.
    pub(super) fn on_candidates_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        scan: Scan,
        result: Result<ScanPage, StorageFailure>,
    ) {
        // The notes of a scan that comes too late are still due.
        if !matches!(&self.coordinator.stage, Stage::Gathering(it) if it.scans.contains(&scan.number)) {
            return;
        }
        let Stage::Gathering(mut gathering) = std::mem::take(&mut self.coordinator.stage) else { return };
        gathering.scans.remove(&scan.number);
        let entry = cluster_view.place.metadata_service.by_id(storage_key::keyspace_of(&scan.range.0));
        let (Some(entry), Ok(page)) = (entry, result) else {
            self.index.postpone(&scan.range, self.rescan_time(ctx));
            return self.gather_next(ctx, cluster_view, gathering);
        };
        let mut end = page.next.unwrap_or_else(|| scan.range.1.clone());
        let mut found = None::<(Bytes, Note)>;
        let (keys_before, mut heads) = (gathering.keys(), 0);
        for (storage_key, record) in page.entries {
            if gathering.is_batch_full() {
                end = storage_key;
                break;
            }
            heads += 1;
            let noted = self.consider(ctx, cluster_view, &entry, &storage_key, &record.head, &mut gathering);
            match (noted, &mut found) {
                (Some(noted), Some((_, all))) => all.join(noted),
                (Some(noted), None) => found = Some((storage_key, noted)),
                (None, _) => {}
            }
        }
        let added = gathering.keys() - keys_before;
        self.coordinator.pace.searched(heads - added);
        gathering.last_yield = Some(added);
        gathering.ranges.remove(&scan.range);
        gathering.ranges.insert((scan.range.0.clone(), end.clone()));
        self.index.end_scan(scan, end, found, self.rescan_time(ctx));
        self.gather_next(ctx, cluster_view, gathering);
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
        let (now, again) = (ctx.now, self.rescan_time(ctx));
        let gone_at = state.collectable_at();
        let later = gone_at.filter(|at| *at > now);
        let note =
            |due: Millis| Note::of(storage_key, later.map_or(due, |at| at.min(due))).counting(&state, now);
        if state.open_proposal().is_some() {
            gathering.bytes += ROUND_WEIGHT_BYTES;
            self.coordinator.pace.began_atomic_round(entry.id);
            self.actions.push(Action::Settle(target));
            return Some(note(again));
        }
        let action = if let Some(gone_at) = gone_at.filter(|at| *at <= now) {
            if matches!(&state, KeyState::Atomic(it) if !it.is_removable()) {
                gathering.bytes += ROUND_WEIGHT_BYTES;
                self.coordinator.pace.began_atomic_round(entry.id);
                self.actions.push(Action::GetAtomic(target));
                return Some(note(again));
            }
            // A delete may not have reached all replicas yet, and a read that follows it should find it.
            let period_ms = ctx.config.collect_period_ms;
            if now.0.abs_diff(gone_at.0.max(state.stamp().millis)) < period_ms {
                return Some(note(now.after(period_ms)));
            }
            // The previous round may be removing the key at this moment.
            if cluster_view.place.copies.is_busy(storage_key) {
                return Some(note(again));
            }
            GcAction::Remove
        } else {
            let dead = to_retire(cluster_view.membership, storage_key, &state);
            if dead.is_empty() {
                return later.map(note);
            }
            match self.next_retirement_step(ctx, storage_key, &state, dead) {
                Ok(action) => action,
                Err(not_before) => return Some(note(not_before)),
            }
        };
        if !self.gc_markers.has_room_for(&action, proposal_bytes_max(ctx.config)) {
            gathering.lacks_memory = true;
            return Some(note(now.after(ctx.config.gc_marker_ms / CHECKS_PER_MARKER_LIFETIME).max(again)));
        }
        let outline = codec::record(&state);
        gathering.bytes += target.key.len() + outline.head.len();
        if state.has_values() && action != GcAction::Remove {
            gathering.bytes += VALUE_WEIGHT_BYTES;
        }
        let scope = cluster_view.scope(&target.entry, target.token);
        let batch = gathering.batch.get_or_insert_with(|| Batch::new(entry.id));
        batch.add(GcCandidate { key: target.key, outline, action }, scope);
        Some(note(again))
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
