//! The change feed: long polls that follow the change logs of all members of this datacenter (R25).
//!
//! ```text
//!   request ─▶ poll all logs ─▶ cursor too old? ─ yes ─▶ poll their ends ─▶ a page of the listing ─┐
//!                 ▲                 ▼                                                              ▼
//!                 └─ wait ◀─ no ─ entries? ─ yes ─▶ `merge` ─▶ `lookahead` ─▶ `reading` ────────▶ reply
//! ```
//!
//! Any node serves any request, because the cursor has all the state. Every replica logs each change, so a log that
//! cannot be reached delays nothing. Its position stays as it is, and its entries are delivered when it is back.
//!
//! Polling needs no subscriptions, which would have to survive restarts and broken links. In return, each consumer
//! costs every local member a read of its log, and an idle one ten small messages a second.

mod backup;
mod cursor;
#[cfg(test)]
mod feed_test;
mod log_ends;
mod lookahead;
mod merge;
mod reading;

use super::{Coordinator, RETRY_AFTER_MS};
use crate::base::id::{DiskId, Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::model::catalog::KeyspaceEntry;
use crate::model::change_log::Position;
use crate::model::request::{Changes, ChangesReply, Outcome, Problem, ResetCause};
use crate::protocol::message::Message;
use crate::protocol::message::change_log::{LogMessage, LogPage, LogRequest};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::{StepContext, Timer};
use backup::BackupPoll;
use cursor::Cursor;
use log_ends::LogEnds;
use lookahead::Lookahead;
use merge::{Merged, Polled};
use reading::Reading;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of requests that one node serves.
const REQUESTS_MAX: usize = 256;
/// How many more it serves for users who have few.
const REQUESTS_RESERVE: usize = 256;
/// How long a request waits between two polls that find nothing.
const POLL_MS: u64 = 100;
/// The fewest entries that a poll asks of each log.
const ENTRIES_MIN: u32 = 256;

/// The requests to change feeds that this node serves.
#[derive(Default)]
pub(crate) struct Feeds {
    /// Each poll gives its request a new id, so that late pages are ignored.
    requests: BTreeMap<OpId, Box<FeedRequest>>,
    backups: BTreeMap<OpId, BackupPoll>,
    /// The number of keys that are being read.
    reads: usize,
    log_ends: LogEnds,
}

/// One request to a change feed.
struct FeedRequest {
    origin: Origin,
    entry: Arc<KeyspaceEntry>,
    changes: Changes,
    cursor: Cursor,
    /// Set if the reply starts the feed anew.
    reset: Option<ResetCause>,
    /// The timestamp of the oldest change that is known to be waiting.
    oldest: Option<Millis>,
    timeout_ms: u64,
    /// When the request stops waiting for a change.
    wait_until: Millis,
    /// When its timer fires, while it waits or polls.
    due: Millis,
    stage: Stage,
}

enum Stage {
    Waiting,
    Polling { awaited: Vec<(NodeId, DiskId)>, logs: Vec<Polled>, lookahead: Option<Lookahead> },
    Pausing(Lookahead),
    Listing,
    Reading(Reading),
}

impl Feeds {
    /// Returns the number of requests.
    pub(crate) fn len(&self) -> usize {
        self.requests.len() + self.backups.len()
    }
}

fn overloaded() -> Problem {
    Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS }
}

/// Refuses a keyspace that has no feed in this node's datacenter.
fn check_feed(cluster_view: &ClusterView, entry: &KeyspaceEntry) -> Result<(), Problem> {
    let (name, own) = (&entry.name, cluster_view.membership.datacenter());
    let (present, next) = cluster_view.metadata_service.replica_map(entry).factors();
    let reason = if !entry.settings.is_logged() {
        format!(
            "{name:?} has no change feed; start one with `merganser keyspace set {name} --change-feed 24h`"
        )
    } else if let Some(lacking) = next.iter().chain([present]).find(|factor| factor.copies_in(own) == 0) {
        format!(
            "a change feed needs a copy of {name:?} in this node's datacenter, {own}; connect to a node in {}",
            lacking.first()
        )
    } else {
        return Ok(());
    };
    Err(Problem::InvalidArgument { field: "keyspace", reason })
}

/// Returns the members of this datacenter that have a disk.
fn local_members<'a>(cluster_view: &'a ClusterView) -> impl Iterator<Item = NodeId> + 'a {
    let layout = cluster_view.metadata_service.layout();
    layout.nodes().filter(|node| {
        !cluster_view.is_remote(*node) && !layout.is_absent(*node) && !layout.is_invited(*node)
    })
}

impl FeedRequest {
    /// Discards the cursor, so that the next poll starts the feed anew.
    fn reset(&mut self, cluster_view: &ClusterView, cause: ResetCause) {
        self.cursor = Cursor::new(cluster_view, &self.entry, self.changes.segment);
        self.reset = Some(cause);
    }

    /// Fails unless these logs are enough. A listing needs the end of each, and otherwise silence must mean that
    /// nothing has changed, which it does not on a node that is cut off.
    fn check_logs(&self, cluster_view: &ClusterView, logs: &[Polled]) -> Result<(), Problem> {
        let count = |nodes: &mut dyn Iterator<Item = NodeId>| {
            nodes.filter(|node| logs.iter().any(|log| log.node == *node)).count() as u32
        };
        let unmet = |needed, reachable| Err(Problem::NotEnoughReplicas { needed, reachable, rebuilding: 0 });
        if self.reset.is_some() && !self.changes.from_now {
            let holders = || local_members(cluster_view).filter(|node| cluster_view.ring.holds_any(*node));
            let (needed, reachable) = (holders().count() as u32, count(&mut holders()));
            return if reachable < needed { unmet(needed, reachable) } else { Ok(()) };
        }
        if cluster_view.config.members.iter().filter(|it| !cluster_view.is_remote(it.ring.id)).count()
            == logs.len()
        {
            return Ok(());
        }
        let (first, last) = self.cursor.slots;
        for overlap in cluster_view.metadata_service.replica_map(&self.entry).overlaps_between(first, last) {
            let local = || overlap.read.iter().copied().filter(|node| !cluster_view.is_remote(*node));
            let (needed, reachable) = (local().count() as u32 / 2 + 1, count(&mut local()));
            if reachable < needed {
                return unmet(needed, reachable);
            }
        }
        Ok(())
    }

    /// Asks a member for the page of its log that follows a position.
    fn ask(
        &self,
        ctx: &mut StepContext,
        op: OpId,
        (node, disk): (NodeId, DiskId),
        after: Position,
        entries_max: u32,
    ) {
        let (keyspace, epoch, slots) = (self.entry.id, self.cursor.epoch, vec![self.cursor.slots]);
        let last_seen = Some(self.cursor.last_seen(disk));
        let read = LogRequest { keyspace, epoch, disk, after, slots, entries_max, last_seen };
        ctx.send(node, Message::Log(ctx.plan, LogMessage::Read(op, read)));
    }

    /// Delivers a reply, after completing it with the cursor and what follows from it.
    fn reply(mut self, ctx: &mut StepContext, cluster_view: &ClusterView, reply: ChangesReply) {
        self.cursor.more |= self.cursor.listing.is_some();
        ctx.counters.feed_items += reply.items.len() as u64;
        ctx.counters.feed_resets += u64::from(self.reset.is_some_and(|cause| cause != ResetCause::NoCursor));
        let reply = ChangesReply {
            cursor: self.cursor.sign(cluster_view.metadata_service.token_signer(), ctx.config.members.len()),
            reset: self.reset,
            more: self.cursor.more,
            lag_ms: self.oldest.map_or(0, |time| cluster_view.membership.wall_time(ctx.now).since(time)),
            ..reply
        };
        self.origin.answer(ctx, Outcome::Changes(reply));
    }
}

impl Coordinator {
    /// Begins a request to a change feed.
    pub(super) fn follow_feed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        entry: Arc<KeyspaceEntry>,
        changes: Changes,
        deadline: Millis,
    ) -> Result<(), Problem> {
        if let Some(scope) = changes.backup {
            self.poll_for_backup(ctx, cluster_view, origin, entry, (&changes, scope), deadline);
            return Ok(());
        }
        check_feed(cluster_view, &entry)?;
        let (mut cursor, mut reset) =
            (Cursor::new(cluster_view, &entry, changes.segment), Some(ResetCause::NoCursor));
        if !changes.cursor.is_empty() {
            match Cursor::open(cluster_view, &changes.cursor, &cursor)? {
                None => reset = Some(ResetCause::Unverifiable),
                Some(sent) => {
                    reset = sent.outdated_by(&cursor);
                    if reset.is_none() {
                        cursor = sent;
                    }
                }
            }
        }
        let reserve = if changes.may_use_reserve { REQUESTS_RESERVE } else { 0 };
        if self.feeds.requests.len() >= REQUESTS_MAX + reserve {
            return Err(overloaded());
        }
        // A consumer that was told of more learns at once that it has caught up.
        let wait_until = ctx.now.after(if cursor.more { 0 } else { u64::from(changes.wait_ms) });
        let (timeout_ms, due, stage) = (deadline.since(ctx.now), ctx.now, Stage::Waiting);
        let request = FeedRequest {
            origin,
            entry,
            changes,
            cursor,
            reset,
            oldest: None,
            timeout_ms,
            wait_until,
            due,
            stage,
        };
        self.poll_logs(ctx, cluster_view, Box::new(request));
        Ok(())
    }

    /// Asks each member that is up for the next page of its log.
    fn poll_logs(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut request: Box<FeedRequest>,
    ) {
        let (op, mut awaited) = (ctx.op(), Vec::new());
        for node in local_members(cluster_view).filter(|node| cluster_view.is_up(*node)) {
            awaited
                .extend(cluster_view.membership.boot_info_of(node).map(|boot_info| (node, boot_info.disk)));
        }
        // Each log has its node's share of the changes, and a segment is only a part of those.
        let Changes { limit, segment, .. } = request.changes;
        let copies = request.entry.settings.n.min(awaited.len() as u32);
        let entries_max = (limit * segment.count * copies / awaited.len().max(1) as u32).max(ENTRIES_MIN);
        for &(node, disk) in &awaited {
            let after = if request.reset.is_some() { Position::END } else { request.cursor.position(disk) };
            request.ask(ctx, op, (node, disk), after, entries_max);
        }
        request.due = ctx.now.after(request.timeout_ms / 2);
        request.stage = Stage::Polling { awaited, logs: Vec::new(), lookahead: None };
        ctx.set_timer(request.due, Timer::Feed(op));
        self.feeds.requests.insert(op, request);
    }

    /// Handles a member's page, or its failure to read one.
    pub(crate) fn on_log_page(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, from): (OpId, NodeId),
        page: Option<LogPage>,
    ) {
        if self.feeds.backups.contains_key(&op) {
            return self.on_backup_page(ctx, cluster_view, (op, from), page);
        }
        if let Some(page) = &page {
            self.feeds.log_ends.on_page(op, page);
        }
        let Some(request) = self.feeds.requests.get_mut(&op) else { return };
        let Stage::Polling { awaited, logs, .. } = &mut request.stage else { return };
        let Some(at) = awaited.iter().position(|(node, _)| *node == from) else { return };
        let (node, disk) = awaited.swap_remove(at);
        logs.extend(page.map(|page| Polled { node, disk, page }));
        if awaited.is_empty() {
            self.feed_due(ctx, cluster_view, op);
        }
    }

    /// Ends the wait of a request, or its poll.
    pub(crate) fn feed_due(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(mut request) = self.feeds.requests.remove(&op) else {
            return self.end_backup_poll(ctx, cluster_view, op);
        };
        ctx.clear_timer(request.due, Timer::Feed(op));
        let mut logs = match std::mem::replace(&mut request.stage, Stage::Waiting) {
            Stage::Polling { logs, lookahead: None, .. } => logs,
            Stage::Polling { logs, lookahead: Some(mut lookahead), .. } => {
                lookahead.add(&request, logs);
                return self.look_ahead(ctx, cluster_view, request, lookahead, false);
            }
            Stage::Pausing(lookahead) => return self.look_ahead(ctx, cluster_view, request, lookahead, true),
            _ => return self.poll_logs(ctx, cluster_view, request),
        };
        if let Err(problem) = request.check_logs(cluster_view, &logs) {
            return request.origin.refuse(ctx, problem);
        }
        if request.reset.is_some() {
            return self.start_feed(ctx, cluster_view, op, request, &logs);
        }
        misread_pages(ctx, &mut logs);
        if let Err(cause) = merge::skip_delivered(&request.cursor, &mut logs) {
            request.reset(cluster_view, cause);
            return self.poll_logs(ctx, cluster_view, request);
        }
        let merged = Merged::of(logs, request.changes.limit as usize);
        if !merged.keys.is_empty() && !request.cursor.lists_next {
            let lookahead = Lookahead::new(ctx.now, &request, merged);
            return self.look_ahead(ctx, cluster_view, request, lookahead, false);
        }
        request.oldest = merged.advance(&mut request.cursor, 0);
        if request.cursor.listing.is_some() {
            self.list(ctx, cluster_view, op, request);
        } else if ctx.now >= request.wait_until {
            request.reply(ctx, cluster_view, ChangesReply::default());
        } else if request.cursor.more {
            self.poll_logs(ctx, cluster_view, request);
        } else {
            request.due = ctx.now.after(POLL_MS).min(request.wait_until);
            ctx.set_timer(request.due, Timer::Feed(op));
            self.feeds.requests.insert(op, request);
        }
    }

    /// Starts a feed at the ends of the logs. They have every change from here on, and a listing sees all before.
    fn start_feed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        mut request: Box<FeedRequest>,
        logs: &[Polled],
    ) {
        if request.changes.from_now {
            for (disk, end) in self.feeds.log_ends.known.values() {
                request.cursor.advance(*disk, *end, Vec::new());
            }
        }
        for log in logs {
            request.cursor.note_page(log.disk, &log.page);
            request.cursor.advance(log.disk, log.page.end, Vec::new());
        }
        if request.changes.from_now {
            return request.reply(ctx, cluster_view, ChangesReply::default());
        }
        request.cursor.listing = Some(Default::default());
        self.list(ctx, cluster_view, op, request);
    }

    /// Stops waiting for the pages of a member whose link has changed, because they may be lost.
    pub(crate) fn feed_link_changed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        peer: NodeId,
    ) {
        for op in self.feeds.requests.keys().chain(self.feeds.backups.keys()).copied().collect::<Vec<_>>() {
            self.on_log_page(ctx, cluster_view, (op, peer), None);
        }
    }

    /// Makes the consumers that wait or poll send their requests again, so that they are authorized and checked anew.
    pub(super) fn release_consumers(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        let is_released = |request: &FeedRequest| {
            let entry = cluster_view.metadata_service.by_id(request.entry.id);
            // A request that begins a listing has no cursor to return, so it goes on if it can.
            let goes_on =
                request.reset.is_some() && entry.is_some_and(|it| it.revision == request.entry.revision);
            matches!(request.stage, Stage::Waiting | Stage::Polling { lookahead: None, .. }) && !goes_on
        };
        for (op, mut request) in self.feeds.requests.extract_if(.., |_, request| is_released(request)) {
            ctx.clear_timer(request.due, Timer::Feed(op));
            if request.reset.is_some() {
                request.origin.refuse(ctx, overloaded());
                continue;
            }
            // Only a request that waits is known to have caught up.
            request.cursor.more = !matches!(request.stage, Stage::Waiting);
            request.reply(ctx, cluster_view, ChangesReply::default());
        }
    }
}

/// Implements the mutants that misread entries.
fn misread_pages(ctx: &StepContext, logs: &mut [Polled]) {
    for Polled { node, page, .. } in logs {
        if mutant!(ctx, FeedReadsOneLog) && *node != ctx.config.node {
            page.entries.clear();
        }
        if mutant!(ctx, FeedRepeatsCopies) {
            page.entries.iter_mut().for_each(|(_, entry)| entry.sources.clear());
        }
    }
}
