//! Change logs: for each keyspace with a change feed, the keys that changed on this node's disk, in order (R25).
//!
//! ```text
//!   a key's batch ─ append ─▶ log ─ `serve` ─▶ pages, for consumers and for new replicas
//!   other logs ─── `copy` ──▶  └─── `trim`: by age, by size, or after damage
//! ```
//!
//! An entry is in the same batch as its key's state, so neither is ever stored without the other. Keys that arrive
//! in bulk are not logged, because consumers would get them all again. The entries of the nodes that supplied them
//! are copied instead. Nothing is stored about consumers; `coordinator::feed` serves them.
//!
//! Every change that a reader could see is logged, whether a put, a hint, a repair, a write-back or a Paxos accept
//! brought it. Promises and most steps of garbage collection are not. A read repair is logged even during a rebuild,
//! because it may carry a state that no other disk has yet.
//!
//! An entry has no value, and adds no sync or message to a put. Logging values would double the bytes of a put, keep
//! deleted data on disk, and still need a read to resolve siblings. Indexing keys by their last change would bound the
//! log, but add a read and a delete to each put, and need tombstones for as long as any cursor lives.

mod copy;
mod repeats;
mod rollback;
mod serve;
mod sources;
mod state;
mod trim;

use crate::base::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::base::mutant::mutant;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::change_log::{LogEntry, Position};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::KeyState;
use crate::protocol::event::{Durability, Effect, Record, ScanPage, StorageFailure, WriteOp};
use crate::protocol::message::change_log::LogRequest;
use crate::runtime::step::{self, Component, StepContext, Tasks};
use bytes::BytesMut;
use copy::Copying;
use repeats::{Fingerprint, Repeats};
use state::{Loading, LogState};
use std::collections::{BTreeMap, VecDeque};

/// This node's change logs.
#[derive(Default)]
pub(crate) struct ChangeLogs {
    /// The logs of the keyspaces that have a feed, and those that are being removed.
    logs: BTreeMap<KeyspaceId, Log>,
    /// The position of the latest entry of any log.
    latest: Position,
    /// The batches in flight that have entries, oldest first.
    unfinished: VecDeque<Batch>,
    loading: Loading,
    /// This node's uptime at the last period.
    period_ms: u64,
    /// The number of pages that are being read.
    serving: usize,
    copying: Copying,
    /// It is emptied whenever keys may have left the disk, because their return is then a change.
    repeats: Repeats,
    tasks: Tasks<Task>,
}

/// A storage write with entries of one log.
struct Batch {
    ticket: Ticket,
    keyspace: KeyspaceId,
    /// The position before its first entry.
    before: Position,
    /// The position of its last entry.
    last: Position,
    /// The `lww` state that it stores.
    state: Option<Fingerprint>,
}

/// The log of one keyspace.
#[derive(Default)]
struct Log {
    /// `None` if the keyspace has no feed any more.
    retention_ms: Option<u64>,
    /// No entry follows this position.
    last: Position,
    /// The newest entry that this process has written successfully.
    last_durable: Option<Position>,
    /// The size of the entries that are in no block of `state` yet.
    new_bytes: u64,
    state: LogState,
    /// The log's clock when `state` was last written, or `None` if it must be written now.
    saved_at_ms: Option<u64>,
    /// The trim position that is durable.
    durably_trimmed: Position,
    /// Whether the stored state may list suppliers.
    has_stored_suppliers: bool,
    /// The position up to which storage has removed the entries.
    removed: Position,
    is_removing: bool,
    gap: Gap,
    /// Whether some range has lost a majority of its disks in this datacenter.
    has_lost_range: bool,
}

/// Whether a gap must be appended to a log.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Gap {
    #[default]
    None,
    Due,
    Writing,
}

/// The purpose of a pending storage operation.
enum Task {
    /// Reads the states of the logs.
    Load,
    /// Writes a log's state.
    Save {
        keyspace: KeyspaceId,
        trimmed: Position,
        has_suppliers: bool,
    },
    /// Removes a log's entries up to this position.
    Remove(KeyspaceId, Position),
    Gap(KeyspaceId),
    /// Reads a page for a node, up to `end` at most.
    Page {
        to: NodeId,
        op: OpId,
        request: LogRequest,
        end: Position,
    },
    /// Looks for the entry that a request names as its `last_seen`.
    FindLastSeen((NodeId, OpId), LogRequest),
    /// Writes a placeholder, for which a request waits.
    Placeholder((NodeId, OpId), LogRequest),
    /// Writes the copies of the page with this id.
    Copies(OpId),
}

impl step::Task for Task {
    const COMPONENT: Component = Component::ChangeLogs;
}

/// The cluster state that the logs depend on.
#[derive(Clone, Copy)]
pub(crate) struct LogView<'a> {
    pub(crate) metadata_service: &'a MetadataService,
    pub(crate) membership: &'a Membership,
}

impl ChangeLogs {
    /// Starts and stops logs as the metadata says. Call this at startup, and whenever the metadata changes.
    pub(crate) fn follow_metadata(&mut self, ctx: &mut StepContext, view: LogView) {
        self.follow_boots(ctx, view.membership);
        self.repeats = Repeats::default();
        for log in self.logs.values_mut() {
            log.retention_ms = None;
        }
        let mut has_had_feed = false;
        for entry in view.metadata_service.all() {
            has_had_feed |= entry.settings.feed_history.epoch != 0;
            if !entry.settings.is_logged() {
                continue;
            }
            let log = self.log(entry.id);
            log.retention_ms = entry.settings.change_feed_ms;
            let has_lost_range = sources::has_lost_range(view, ctx.config.node, &entry);
            if has_lost_range && !log.has_lost_range {
                log.gap = Gap::Due;
            }
            log.has_lost_range = has_lost_range;
        }
        let mut dropped = view.metadata_service.catalog().dropped.values();
        if has_had_feed || dropped.any(|dropped| dropped.entry.settings.feed_history.epoch != 0) {
            self.begin_loading(ctx);
        }
        self.write_gaps(ctx);
    }

    /// Keeps positions above those of all earlier boots. The count also rises when this disk succeeds another.
    fn follow_boots(&mut self, ctx: &StepContext, membership: &Membership) {
        self.latest.boots =
            if !mutant!(ctx, LogPositionRestarts) { membership.identity().durable().boots } else { 1 };
        self.latest.sequence = self.latest.sequence.max(Position::first_sequence(membership.boot_id()));
    }

    fn log(&mut self, keyspace: KeyspaceId) -> &mut Log {
        // The disk may have entries from before.
        self.logs.entry(keyspace).or_insert_with(|| Log { last: self.latest, ..Log::default() })
    }

    /// Returns whether this node logs the changes of a keyspace.
    pub(crate) fn has_feed(&self, keyspace: KeyspaceId) -> bool {
        self.logs.get(&keyspace).is_some_and(|log| log.retention_ms.is_some())
    }

    /// Returns the entry of a changed key, which the batch `ticket` must include, unless this state has been logged.
    /// Its keyspace must have a feed.
    pub(crate) fn log_change(
        &mut self,
        ctx: &mut StepContext,
        ticket: Ticket,
        target: &Target,
        state: Option<&KeyState>,
        time: Millis,
    ) -> Option<WriteOp> {
        if state.is_none() {
            self.repeats = Repeats::default();
        }
        let state = state.and_then(|state| repeats::fingerprint(target, state));
        if state.is_some_and(|state| self.repeats.contains(state)) {
            return None;
        }
        ctx.counters.log_entries += 1;
        let entry =
            LogEntry { key: target.key.clone(), slot: target.token.slot(), time, sources: Vec::new() };
        let op = self.append(ticket, target.entry.id, &entry);
        if let Some(batch) = self.unfinished.back_mut() {
            batch.state = state;
        }
        Some(op)
    }

    fn append(&mut self, ticket: Ticket, keyspace: KeyspaceId, entry: &LogEntry) -> WriteOp {
        let before = self.latest;
        self.latest.sequence += 1;
        match self.unfinished.back_mut() {
            Some(batch) if batch.ticket == ticket => {
                debug_assert_eq!(batch.keyspace, keyspace, "a batch has entries of one log");
                batch.last = self.latest;
            }
            _ => {
                self.unfinished.push_back(Batch { ticket, keyspace, before, last: self.latest, state: None })
            }
        }
        let (position, mut head) = (self.latest, BytesMut::with_capacity(entry.key.len() + 16));
        entry.put(&mut head);
        let (key, log) = (storage_key::log_entry(keyspace, position), self.log(keyspace));
        log.last = position;
        log.new_bytes += (key.len() + head.len()) as u64;
        WriteOp::Put { key, record: Record::of_head(head.freeze()) }
    }

    /// Notes that a batch has completed or failed. Call this for every batch.
    pub(crate) fn batch_finished(&mut self, ticket: Ticket, is_ok: bool) {
        let Ok(at) = self.unfinished.binary_search_by_key(&ticket, |batch| batch.ticket) else { return };
        let Some(batch) = self.unfinished.remove(at) else { return };
        if is_ok && let Some(log) = self.logs.get_mut(&batch.keyspace) {
            log.last_durable = log.last_durable.max(Some(batch.last));
            if let Some(state) = batch.state {
                self.repeats.insert(state);
            }
        }
    }

    /// Returns the position up to which all batches have finished. A reader that went further could pass an entry
    /// that is yet to appear.
    fn end(&self) -> Position {
        let unfinished = self.unfinished.front();
        unfinished.map_or(self.latest, |batch| batch.before)
    }

    /// Resets all consumers of a keyspace, because keys or entries may have been lost.
    pub(crate) fn append_gap(&mut self, ctx: &mut StepContext, keyspace: KeyspaceId) {
        if self.has_feed(keyspace) {
            self.log(keyspace).gap = Gap::Due;
            self.write_gaps(ctx);
        }
    }

    fn write_gaps(&mut self, ctx: &mut StepContext) {
        let due = self.logs.iter().filter(|(_, log)| log.gap == Gap::Due && log.retention_ms.is_some());
        for keyspace in due.map(|(keyspace, _)| *keyspace).collect::<Vec<_>>() {
            self.log(keyspace).gap = Gap::Writing;
            let ticket = self.tasks.ticket(ctx, Task::Gap(keyspace));
            let ops = vec![self.append(ticket, keyspace, &LogEntry::gap())];
            ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
        }
    }

    /// Runs once per gossip period. `limit_bytes` is the maximum size of all logs, or 0 if it is unknown.
    pub(crate) fn period(&mut self, ctx: &mut StepContext, view: LogView, limit_bytes: u64) {
        self.follow_boots(ctx, view.membership);
        let running_ms = view.membership.running_ms();
        // A process that was paused, or is still joining, has served nobody meanwhile.
        let passed_ms_max = if view.membership.is_serving() { 2 * ctx.config.gossip_period_ms } else { 0 };
        let passed_ms = running_ms.saturating_sub(self.period_ms).min(passed_ms_max);
        self.period_ms = running_ms;
        self.write_gaps(ctx);
        if self.continue_loading(ctx) {
            self.trim(ctx, passed_ms, limit_bytes);
            self.continue_copying(ctx, view);
        }
    }

    /// Handles the result of a scan that this component started.
    pub(crate) fn scanned(
        &mut self,
        ctx: &mut StepContext,
        view: LogView,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Load) => self.states_read(ctx, result),
            Some(Task::Page { to, op, request, end }) => {
                self.page_read(ctx, view, (to, op), &request, end, result)
            }
            Some(Task::FindLastSeen(requester, request)) => {
                self.last_seen_read(ctx, view, requester, request, result)
            }
            Some(
                Task::Save { .. } | Task::Remove(..) | Task::Gap(_) | Task::Placeholder(..) | Task::Copies(_),
            )
            | None => {}
        }
    }

    /// Handles the completion of a write that this component submitted. The next period repeats one that failed.
    pub(crate) fn written(&mut self, ctx: &mut StepContext, view: LogView, ticket: Ticket, is_ok: bool) {
        match self.tasks.remove(ticket) {
            Some(Task::Save { keyspace, trimmed, has_suppliers }) => {
                let Some(log) = self.logs.get_mut(&keyspace) else { return };
                if is_ok {
                    log.durably_trimmed = log.durably_trimmed.max(trimmed);
                    log.has_stored_suppliers = has_suppliers || !log.state.suppliers.is_empty();
                } else {
                    log.saved_at_ms = None;
                }
            }
            Some(Task::Remove(keyspace, upto)) => self.entries_removed(keyspace, upto, is_ok),
            Some(Task::Gap(keyspace)) => {
                ctx.counters.log_gaps += u64::from(is_ok);
                if let Some(log) = self.logs.get_mut(&keyspace).filter(|log| log.gap == Gap::Writing) {
                    log.gap = if is_ok { Gap::None } else { Gap::Due };
                }
            }
            Some(Task::Copies(op)) => self.copies_written(ctx, view, op, is_ok),
            Some(Task::Placeholder(requester, request)) => {
                self.placeholder_written(ctx, view, requester, request, is_ok)
            }
            Some(Task::Load | Task::Page { .. } | Task::FindLastSeen(..)) | None => {}
        }
    }

    /// Returns the size of all logs.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.logs.values().map(Log::size_bytes).sum()
    }
}
