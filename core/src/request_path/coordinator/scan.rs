//! Builds the pages that a scan returns to the client.
//!
//! ```text
//!   request ─▶ checks ─▶ a range of storage keys ─▶ (scan) ─▶ states ─▶ views ────────────────────────▶ a page
//!                                                                └ replicas differ, or a plugin is needed ─▶ a get of that key
//! ```
//!
//! The `scan` component finds the keys. A page starts at most `GETS_MAX` gets, and ends before the next key
//! that would need another. In a scan with a query, each key needs a query instead. Keys on which replicas differ
//! are repaired in the background.

use super::{Action, Coordinator};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::key::{self};
use crate::base::mutant::mutant;
use crate::base::wire::Reader;
use crate::cluster::view::{self, View, ViewStep};
use crate::model::catalog::KeyspaceEntry;
use crate::model::quorum::Need;
use crate::model::request::{
    Acks, GetReply, Item, KEY_BYTES_MAX, Level, LoneValues, Operation, Outcome, Piece, Problem, Request,
    SCAN_BYTES_MAX, SCAN_KEYS_MAX, SCAN_PAGE_BYTES_MAX, SCAN_SEGMENTS_MAX, Scan, ScanReply, Segment, Show,
    Want,
};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::Context;
use crate::model::version::{BadToken, KeyState, codec};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::StepContext;
use crate::services::scan::{Copies, Ended, Found, GETS_MAX, Held, Range, ScanRequest};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A validated scan request.
pub(super) struct ValidatedScan {
    pub(super) entry: Arc<KeyspaceEntry>,
    /// The partition key, or empty to scan the whole keyspace.
    pub(super) partition: Bytes,
    pub(super) scan: Scan,
    pub(super) level: Level,
    pub(super) need: Need,
    pub(super) deadline: Millis,
}

/// The pages in progress.
pub(crate) type ScanPages = BTreeMap<OpId, Page>;

/// A scan page in progress.
pub(crate) struct Page {
    origin: Origin,
    entry: Arc<KeyspaceEntry>,
    /// The storage key of the bare partition key, or `None` when scanning the whole keyspace.
    partition_start: Option<Bytes>,
    /// The part of the scan that remained when this page started.
    range: Range,
    is_bare: bool,
    show: Show,
    /// The query whose answers take the place of values, and the size at which they end the page.
    query: Option<(Bytes, usize)>,
    level: Level,
    wall: Millis,
    deadline: Millis,
    /// The part of the range that follows this page, if any.
    rest: Option<Range>,
    /// The page's contents. An item has no result while its get is in flight.
    pieces: Vec<Piece>,
    /// The number of gets in flight, plus one for the page itself.
    awaited: usize,
    /// The parts of the reply that need no get.
    reply: ScanReply,
}

impl Page {
    /// Ends the page before this key.
    fn end_before(&mut self, storage_key: &Bytes) {
        let mut rest = self.range.clone();
        rest.advance_to(if rest.backwards { storage_key::after(storage_key) } else { storage_key.clone() });
        self.rest = Some(rest);
    }

    /// Turns the items, whose gets have returned states, into counts or conflicts. Neither can report the
    /// failure of one key, so that fails the page.
    fn summarize_items(&mut self) -> Result<(), Problem> {
        for piece in std::mem::take(&mut self.pieces) {
            let Piece::Item(Item { key, got: Some(got) }) = piece else { continue };
            let mut reply = (*got)?;
            let Some(state) = reply.siblings.pop().and_then(|sibling| sibling.content) else { continue };
            let Ok(record) = codec::read_record(&mut Reader::new(state)) else {
                return Err(Problem::Storage { reason: "a replica sent a malformed state".into() });
            };
            let (copies, position) = (Copies::of(record), storage_key::object(self.entry.id, &key));
            if self.show == Show::Counts {
                copies.count(self.wall, &mut self.reply.counts);
            } else if let Some(conflict) = copies.conflict(&position, self.wall) {
                let at = self.reply.conflicts.partition_point(|other| {
                    let other = storage_key::object(self.entry.id, &other.key);
                    if self.range.backwards { other > position } else { other < position }
                });
                self.reply.conflicts.insert(at, conflict);
            }
        }
        Ok(())
    }
}

/// Validates the parts of a scan that do not depend on the keyspace.
pub(super) fn check(partition: &[u8], scan: &Scan) -> Result<(), Problem> {
    let invalid = |field, reason: String| Err(Problem::InvalidArgument { field, reason });
    if !(1..=SCAN_KEYS_MAX).contains(&scan.limit) {
        return invalid("limit", format!("must be 1 to {SCAN_KEYS_MAX}, got {}", scan.limit));
    }
    if let Some(bytes_max) = scan.show.bytes_max()
        && !(1..=SCAN_BYTES_MAX).contains(&bytes_max)
    {
        return invalid("values_bytes", format!("must be 1 to {SCAN_BYTES_MAX}, got {bytes_max}"));
    }
    super::check::check_query(scan.query.as_ref())?;
    if scan.query.is_some() && !matches!(scan.show, Show::Values { .. }) {
        return invalid("query", "needs a scan that shows values".into());
    }
    check_segment(scan.segment, SCAN_SEGMENTS_MAX)?;
    if scan.segment.count > 1 && !partition.is_empty() {
        return invalid(
            "segments",
            "only a whole-keyspace scan can be segmented; split a partition by sort key instead".into(),
        );
    }
    if scan.backwards && scan.show == Show::KeptCounts {
        return invalid("backwards", "stored counts have no order".into());
    }
    let is_whole = scan.sort == Default::default() && !scan.backwards;
    if partition.is_empty() && !is_whole {
        return invalid("key", "sort keys and backward scans require a partition key".into());
    }
    if !key::parts(partition).1.is_empty() {
        return invalid(
            "key",
            "must be a partition key without a sort key; give the sort key range separately".into(),
        );
    }
    if scan.sort.is_empty() && scan.sort.from != scan.sort.to {
        return invalid("sort_to", "the range ends before it begins".into());
    }
    super::check::limit("sort key", scan.sort.from.len().max(scan.sort.to.len()), KEY_BYTES_MAX)
}

/// Returns the read that produces an item of a scan or watch.
pub(super) fn read_of_item(query: Option<&Bytes>) -> Operation {
    match query {
        Some(path) => Operation::Query { path: path.clone(), at_least: Vec::new() },
        None => Operation::Get { want: Want::Resolved, at_least: Vec::new() },
    }
}

/// Returns the replicas whose log entries for a key a feed's listing stands for.
fn possible_loggers(cluster_view: &ClusterView, target: &Target) -> Vec<NodeId> {
    let mut loggers = cluster_view.primaries(target).to_vec();
    if let Some((others, _)) = cluster_view.replica_map(target).other_primaries(target.token) {
        let local = others.iter().copied().filter(|node| !cluster_view.is_remote(*node));
        // A primary that stays will log the repair of whatever only an unreachable replica has.
        let one_stays = local.clone().any(|node| loggers.contains(&node));
        for node in local.filter(|node| !cluster_view.metadata_service.layout().is_absent(*node)) {
            if !loggers.contains(&node) && (!one_stays || cluster_view.is_reachable(node)) {
                loggers.push(node);
            }
        }
    }
    loggers
}

pub(super) fn check_segment(Segment { index, count }: Segment, count_max: u32) -> Result<(), Problem> {
    if index >= count || count > count_max {
        let reason = format!(
            "got segment {index} of {count}; segments are numbered from 0, and there can be at most {count_max}"
        );
        return Err(Problem::InvalidArgument { field: "segment", reason });
    }
    Ok(())
}

/// Returns the half-open range of storage keys for a validated segment.
pub(super) fn objects_of(entry: &KeyspaceEntry, segment: Segment) -> (Bytes, Bytes) {
    let (first, last) = segment.slots();
    storage_key::slots(entry.id, first, last)
}

impl Coordinator {
    /// Starts a page of a validated scan.
    pub(super) fn scan(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        asked: ValidatedScan,
    ) {
        let ValidatedScan { entry, partition, scan, level, need, deadline } = asked;
        if scan.sort.is_empty() {
            let reply = ScanReply { sort: scan.sort, ..ScanReply::default() };
            return self.answer(ctx, cluster_view, origin, Outcome::Scanned(reply));
        }
        let partition_start = (!partition.is_empty()).then(|| storage_key::object(entry.id, &partition));
        let (from, to) = match &partition_start {
            Some(partition_start) => storage_key::of_sort_range(&scan.sort, partition_start),
            None => {
                let (first, last) = scan.slots.unwrap_or_else(|| scan.segment.slots());
                storage_key::slots(entry.id, first, last)
            }
        };
        let mut range = Range { from, to, backwards: scan.backwards };
        if let Some(token) = &scan.page {
            match cluster_view.metadata_service.token_signer().verify_page_token(entry.id, token) {
                Ok(place) if range.reaches(&place) => range.advance_to(place),
                Err(BadToken::UnknownKey) => {
                    return self.refuse(ctx, cluster_view, origin, Problem::UnknownSeal);
                }
                Ok(_) | Err(_) => {
                    let reason =
                        "not a page token of this scan; pass the token that the previous page returned"
                            .to_owned();
                    let problem = Problem::InvalidArgument { field: "page", reason };
                    return self.refuse(ctx, cluster_view, origin, problem);
                }
            }
        }
        let (wall, page) = (cluster_view.membership.wall_time(ctx.now), ctx.op());
        let query = scan.query.zip(scan.show.bytes_max().map(|bytes_max| bytes_max as usize));
        // Each query reads its key itself, so the page needs only the keys.
        let (show, limit) = match query {
            Some(_) => (Show::Keys, GETS_MAX.min(scan.limit as usize)),
            None => (scan.show, scan.limit as usize),
        };
        let wanted = ScanRequest {
            entry: entry.clone(),
            range: range.clone(),
            limit,
            show,
            need,
            needs_own_copy: matches!(origin, Origin::Watch { .. }) && !mutant!(ctx, WatchSkipsOwnCopy),
            gets_differing: matches!(origin, Origin::Feed { .. }),
            wall,
            deadline,
        };
        let (rest, pieces, reply) = (None, Vec::new(), ScanReply::default());
        let made = Page {
            origin,
            entry,
            partition_start,
            range,
            is_bare: scan.is_bare,
            show: scan.show,
            query,
            level,
            wall,
            deadline,
            rest,
            pieces,
            awaited: 1,
            reply,
        };
        self.pages.insert(page, made);
        self.actions.push(Action::Scan(page, wanted));
    }

    /// Handles the keys found for a page, and starts gets for those that need one.
    pub(crate) fn page_found(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        ended: Ended,
    ) {
        let Some(mut page) = self.pages.remove(&op) else { return };
        let (found, differing) = match ended {
            Ended::Page { found, counts, differing, rest } => {
                (page.rest, page.reply.counts) = (rest, counts);
                (found, differing)
            }
            Ended::Failed(problem) => return self.refuse(ctx, cluster_view, page.origin, problem),
        };
        let mut gets = Vec::new();
        page.pieces.reserve(found.len());
        for found in found {
            let (storage_key, held) = match found {
                Found::Key(storage_key, held) => (storage_key, held),
                Found::Conflict(conflict) => {
                    page.reply.conflicts.push(conflict);
                    continue;
                }
                Found::Export(state) => {
                    page.reply.states.push(state);
                    continue;
                }
                Found::Values(rows) => {
                    let (keyspace, signing_key) =
                        (page.entry.id, cluster_view.metadata_service.token_signer().key());
                    page.pieces.push(Piece::Values(LoneValues {
                        rows,
                        keyspace,
                        signing_key,
                        is_bare: page.is_bare,
                    }));
                    continue;
                }
            };
            let Some(key) = storage_key::into_key(storage_key) else { continue };
            let target = || Target::new(page.entry.clone(), &key);
            let reply = match &held {
                Held::State(state) => Self::immediate_reply(cluster_view, &target(), state, page.wall),
                Held::NotRequested | Held::NeedsGet => None,
            };
            if page.query.is_some() || (reply.is_none() && !matches!(held, Held::NotRequested)) {
                if gets.len() >= GETS_MAX {
                    page.end_before(&target().storage_key);
                    break;
                }
                gets.push((page.pieces.len(), key.clone()));
            }
            page.pieces.push(Piece::Item(Item { key, got: reply.map(|reply| Ok(reply).into()) }));
        }
        page.awaited += gets.len();
        for (place, key) in &gets {
            let query = page.query.as_ref().map(|(path, _)| path);
            let read = match page.origin {
                Origin::Feed { .. } => {
                    let loggers = possible_loggers(cluster_view, &Target::new(page.entry.clone(), key));
                    Operation::FeedRead { query: query.cloned(), loggers }
                }
                _ if matches!(page.show, Show::Values { .. }) => read_of_item(query),
                // This calls no plugin, and is exempt from the key's rate limit.
                _ => Operation::Get { want: Want::State, at_least: Vec::new() },
            };
            self.read(&page, Origin::Scan { page: op, place: *place }, key.clone(), page.level, read);
        }
        self.actions.push(Action::PollPage(op));
        for target in
            differing.into_iter().filter_map(|storage_key| Target::at(page.entry.clone(), storage_key))
        {
            if gets.iter().all(|(_, key)| *key != target.key) {
                self.repair(ctx, cluster_view, &page, target);
            }
        }
        self.pages.insert(op, page);
    }

    /// Triggers read repair with a get at all reachable replicas or, across datacenters, at the scan's own level.
    /// The get belongs to no page, so its result is discarded.
    fn repair(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, page: &Page, target: Target) {
        let level = match cluster_view.replica_map(&target).spans_datacenters() {
            true => page.level,
            false => Level::Count(cluster_view.count_reachable(cluster_view.primaries(&target)).max(1)),
        };
        let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
        self.read(page, Origin::Scan { page: ctx.op(), place: 0 }, target.key, level, get);
    }

    fn read(&mut self, page: &Page, origin: Origin, key: Bytes, level: Level, operation: Operation) {
        let request = Request::strict(page.entry.name.clone(), key, level, operation);
        self.actions.push(Action::Coordinate { origin, request, deadline: page.deadline });
    }

    /// Returns the reply that a get would give for this state, or `None` if it needs a plugin call or other
    /// work.
    fn immediate_reply(
        cluster_view: &ClusterView,
        target: &Target,
        state: &KeyState,
        wall: Millis,
    ) -> Option<GetReply> {
        if matches!(state, KeyState::Lattice(fragments) if fragments.unjoined().next().is_some()) {
            return None;
        }
        let ViewStep::Ready(view) = view::view(target, &state.live_at(wall), Want::Resolved) else {
            return None;
        };
        if view.must_be_logged(&target.entry, state, wall) {
            return None;
        }
        let context = Context::of_state(state, wall, target.if_ancestors(|| view.shown()));
        let (context, View { presence, siblings, resolution }) =
            (cluster_view.context_token(target, &context), view);
        Some(GetReply { presence, siblings, context, resolution, acks: Acks::default() })
    }

    /// Records the outcome of a get that a page started.
    pub(super) fn on_item_outcome(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        place: usize,
        outcome: Outcome,
    ) {
        let Some(page) = self.pages.get_mut(&op) else { return };
        if let (Some(_), Outcome::Failed(Problem::InvalidArgument { reason, .. })) = (&page.query, &outcome) {
            // The plugin has rejected the query, which is no fault of this key.
            let (origin, problem) =
                (page.origin, Problem::InvalidArgument { field: "query", reason: reason.clone() });
            self.pages.remove(&op);
            return self.refuse(ctx, cluster_view, origin, problem);
        }
        let Piece::Item(item) = &mut page.pieces[place] else {
            unreachable!("gets are started only for items")
        };
        item.got = match outcome {
            Outcome::Got(reply) => Some(Ok(GetReply { acks: Acks::default(), ..reply }).into()),
            Outcome::Queried(reply) => Some(Ok(reply.into_item()).into()),
            Outcome::Failed(problem) => Some(Err(problem).into()),
            // A read has no other outcomes.
            _ => None,
        };
        self.poll_page(ctx, cluster_view, op);
    }

    /// Counts one pending step of the page as done, and replies after the last.
    pub(crate) fn poll_page(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(page) = self.pages.get_mut(&op) else { return };
        page.awaited -= 1;
        if page.awaited > 0 {
            return;
        }
        let Some(mut page) = self.pages.remove(&op) else { return };
        if matches!(page.show, Show::Counts | Show::Conflicts)
            && let Err(problem) = page.summarize_items()
        {
            return self.refuse(ctx, cluster_view, page.origin, problem);
        }
        let mut pieces = std::mem::take(&mut page.pieces);
        pieces.retain(|piece| !matches!(piece, Piece::Item(item) if item.is_gone()));
        if page.show == Show::Keys {
            // A get was only needed to learn whether the key exists.
            for piece in &mut pieces {
                if let Piece::Item(item) = piece {
                    item.got.take_if(|got| got.is_ok());
                }
            }
        }
        let (mut bytes, mut fitting) = (0, 0);
        let answers_bytes_max = page.query.as_ref().map_or(usize::MAX, |(_, bytes_max)| *bytes_max);
        for piece in &mut pieces {
            let size = piece.size_bytes();
            if fitting > 0 && (bytes + size > SCAN_PAGE_BYTES_MAX || bytes >= answers_bytes_max) {
                page.end_before(&storage_key::object(page.entry.id, piece.first_key()));
                break;
            }
            // A feed keeps the context of an item that is too large, which only the server can pass on.
            if let Piece::Item(item) = piece
                && !matches!(page.origin, Origin::Feed { .. })
            {
                item.fit_to_page();
            }
            (bytes, fitting) = (bytes + piece.size_bytes(), fitting + 1);
        }
        pieces.truncate(fitting);
        let mut reply = ScanReply { pieces, ..page.reply };
        if let Some(alone) = &page.partition_start {
            let (first, end) =
                (page.range.beginning(), page.rest.as_ref().map_or(page.range.end(), Range::beginning));
            reply.sort = storage_key::sort_range(alone, (first.min(end), first.max(end)));
        }
        reply.next = page.rest.map(|rest| {
            cluster_view.metadata_service.token_signer().sign_page_token(page.entry.id, rest.beginning())
        });
        self.answer(ctx, cluster_view, page.origin, Outcome::Scanned(reply));
    }
}
