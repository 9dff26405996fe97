//! Reads the items of one reply: either changed keys, or a page of the listing.
//!
//! Pages of a listing alternate with changes, so that the cursor does not fall behind the retention during a long one.

use super::merge::Merged;
use super::{FeedRequest, Stage};
use crate::base::id::{Millis, OpId};
use crate::model::catalog::Policy;
use crate::model::request::{
    Changes, ChangesReply, Item, Level, Operation, Outcome, Problem, Request, SCAN_BYTES_MAX,
    SCAN_PAGE_BYTES_MAX, Scan, ScanReply, Show,
};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coordinator::{Action, Coordinator, items, scan};
use crate::request_path::origin::Origin;
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// The most keys that all requests together read at a time, apart from one for each.
const READS_MAX: usize = 256;

/// The changed keys of a reply in progress.
pub(super) struct Reading {
    merged: Merged,
    /// The keys whose reads have been started, in the order of `merged`.
    items: Vec<Item>,
    awaited: usize,
    /// Why a key could not be read. The reply ends before it.
    problem: Option<Problem>,
    /// After this time, no further reads are started.
    enough_at: Millis,
    deadline: Millis,
}

impl FeedRequest {
    /// Returns the action that reads the key at a place of the reply or, without a place, a page of the listing.
    fn read(
        &self,
        op: OpId,
        place: Option<u32>,
        key: Bytes,
        operation: Operation,
        deadline: Millis,
    ) -> Action {
        let level =
            if self.entry.settings.policy == Policy::Atomic { Level::Keyspace } else { Level::LocalQuorum };
        let request = Request::strict(self.entry.name.clone(), key, level, operation);
        Action::Coordinate { origin: Origin::Feed { request: op, place }, request, deadline }
    }

    /// Returns the items of a page of the listing, and moves the cursor past them.
    fn listed(&mut self, cluster_view: &ClusterView, page: &ScanReply) -> Result<Vec<Item>, Problem> {
        let items = page.items();
        for item in &items {
            if let Some(Err(problem)) = item.got.as_deref() {
                return Err(problem.clone());
            }
            if self.changes.query.is_some() {
                items::check_answer(item)?;
            }
        }
        let signer = cluster_view.metadata_service.token_signer();
        let next = page.next.as_ref().map(|token| signer.verify_page_token(self.entry.id, token)).transpose();
        // The keyspace was truncated meanwhile.
        self.cursor.listing = next.map_err(|_| super::overloaded())?;
        self.cursor.lists_next = false;
        Ok(items)
    }
}

impl Coordinator {
    /// Starts reading the next page of a listing.
    pub(super) fn list(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        mut request: Box<FeedRequest>,
    ) {
        let Changes { segment, limit, ref query, .. } = request.changes;
        // The cursor may come from a larger segment.
        let (first, end) = scan::objects_of(&request.entry, segment);
        let from = request.cursor.listing.clone().unwrap_or_default().max(first);
        if from >= end {
            (request.cursor.listing, request.cursor.lists_next) = (None, false);
            return request.reply(
                ctx,
                cluster_view,
                ChangesReply { listing_done: true, ..ChangesReply::default() },
            );
        }
        let page =
            Some(cluster_view.metadata_service.token_signer().sign_page_token(request.entry.id, &from));
        let show = Show::Values { bytes_max: SCAN_BYTES_MAX };
        let scan = Scan { segment, limit, show, query: query.clone(), page, ..Scan::default() };
        let deadline = ctx.now.after(request.timeout_ms);
        self.actions.push(request.read(op, None, Bytes::new(), Operation::Scan(scan), deadline));
        request.stage = Stage::Listing;
        self.feeds.requests.insert(op, request);
    }

    /// Starts reading changed keys.
    pub(super) fn read_changes(
        &mut self,
        ctx: &mut StepContext,
        op: OpId,
        mut request: Box<FeedRequest>,
        merged: Merged,
    ) {
        let (enough_at, deadline) =
            (ctx.now.after(request.timeout_ms / 2), ctx.now.after(request.timeout_ms));
        request.stage = Stage::Reading(Reading {
            merged,
            items: Vec::new(),
            awaited: 0,
            problem: None,
            enough_at,
            deadline,
        });
        self.feeds.requests.insert(op, request);
        self.read_more(ctx, op);
    }

    /// Starts reading as many further keys as are likely to fit in the reply. Returns whether there were any.
    fn read_more(&mut self, ctx: &StepContext, op: OpId) -> bool {
        let Some(request) = self.feeds.requests.get_mut(&op) else { return false };
        let Stage::Reading(reading) = &mut request.stage else { return false };
        if reading.problem.is_some() || (ctx.now >= reading.enough_at && !reading.items.is_empty()) {
            return false;
        }
        let room = READS_MAX.saturating_sub(self.feeds.reads).max(1);
        let (first, count) = (reading.items.len(), items::next_reads(reading.items.iter()).min(room));
        let mut reads = Vec::new();
        for changed in reading.merged.keys.iter_mut().skip(first).take(count) {
            reading.items.push(Item { key: changed.key.clone(), got: None });
            let (query, loggers) = (request.changes.query.clone(), std::mem::take(&mut changed.loggers));
            reads.push((changed.key.clone(), Operation::FeedRead { query, loggers }));
        }
        let (count, deadline) = (reads.len(), reading.deadline);
        reading.awaited = count;
        self.feeds.reads += count;
        for (place, (key, operation)) in (first as u32..).zip(reads) {
            self.actions.push(request.read(op, Some(place), key, operation, deadline));
        }
        count > 0
    }

    /// Handles the outcome of a read or scan for a feed, and replies after the last.
    pub(in crate::request_path::coordinator) fn on_feed_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        place: Option<u32>,
        outcome: Outcome,
    ) {
        let Some(place) = place else { return self.on_listed(ctx, cluster_view, op, outcome) };
        self.feeds.reads -= 1;
        let Some(Stage::Reading(reading)) =
            self.feeds.requests.get_mut(&op).map(|request| &mut request.stage)
        else {
            return;
        };
        if let Err(problem) = items::fill(&mut reading.items[place as usize], outcome) {
            reading.problem.get_or_insert(problem);
        }
        reading.awaited -= 1;
        if reading.awaited == 0 && !self.read_more(ctx, op) {
            self.end_reading(ctx, cluster_view, op);
        }
    }

    fn on_listed(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId, outcome: Outcome) {
        let Some(mut request) = self.feeds.requests.remove(&op) else { return };
        let Outcome::Scanned(page) = outcome else {
            return request.origin.answer(ctx, outcome);
        };
        match request.listed(cluster_view, &page) {
            Ok(items) => {
                let listing_done = request.cursor.listing.is_none();
                request.reply(
                    ctx,
                    cluster_view,
                    ChangesReply { items, listing_done, ..ChangesReply::default() },
                )
            }
            Err(problem) => request.origin.refuse(ctx, problem),
        }
    }

    /// Replies with the first keys that were read and fit, or fails if there are none.
    fn end_reading(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(mut request) = self.feeds.requests.remove(&op) else { return };
        let Stage::Reading(Reading { merged, mut items, problem, .. }) =
            std::mem::replace(&mut request.stage, Stage::Waiting)
        else {
            return;
        };
        let (mut delivered, mut bytes) = (0, 0);
        for item in items.iter().take_while(|item| item.got.is_some()) {
            bytes += item.size_bytes();
            if delivered > 0 && bytes > SCAN_PAGE_BYTES_MAX {
                break;
            }
            delivered += 1;
        }
        if let Some(problem) = problem.filter(|_| delivered == 0) {
            return request.origin.refuse(ctx, problem);
        }
        items.truncate(delivered);
        request.oldest = merged.advance(&mut request.cursor, delivered);
        request.cursor.lists_next = request.cursor.listing.is_some();
        request.reply(ctx, cluster_view, ChangesReply { items, ..ChangesReply::default() });
    }
}
