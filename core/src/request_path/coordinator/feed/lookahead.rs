//! Looks for the other replicas' entries of a reply's keys, before those keys are read.
//!
//! Such an entry may lie beyond the first page of its log, or its replica may still be writing it. Each one that is
//! not found delivers its key again later. The search is therefore only an optimization, and can end at any time.

use super::merge::{self, Merged, Polled};
use super::{FeedRequest, Stage};
use crate::base::id::{Millis, NodeId};
use crate::model::target::Target;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coordinator::Coordinator;
use crate::runtime::step::{StepContext, Timer};
use std::collections::BTreeSet;

/// The longest that the search delays a reply.
const DELAY_MS_MAX: u64 = 250;
/// The pause before logs that were read to their ends are asked again.
const PAUSE_MS: u64 = 10;
/// A replica that lacks an older change has probably missed it, and is not waited for.
const RECENT_MS: u64 = 2_000;
/// A log is not read further once this many of its entries are in memory.
const ENTRIES_MAX: usize = 4_096;
/// The number of entries in each further page.
const PAGE_ENTRIES: u32 = 1_024;

/// A search in progress.
pub(super) struct Lookahead {
    merged: Merged,
    until: Millis,
    /// The nodes whose logs may be read further.
    readable: BTreeSet<NodeId>,
}

impl Lookahead {
    pub(super) fn new(now: Millis, request: &FeedRequest, merged: Merged) -> Lookahead {
        let until = now.after(DELAY_MS_MAX.min(request.timeout_ms / 4));
        Lookahead { readable: merged.logs.iter().map(|log| log.node).collect(), merged, until }
    }

    /// Adds further pages. One that calls for a reset is left for a later request to find.
    pub(super) fn add(&mut self, request: &FeedRequest, pages: Vec<Polled>) {
        for mut polled in pages {
            if merge::skip_delivered(&request.cursor, std::slice::from_mut(&mut polled)).is_ok() {
                self.readable.insert(polled.node);
                self.merged.add(polled);
            }
        }
    }

    /// Returns the indexes of the logs in which an entry may yet be found.
    fn lacking(&self, now: Millis, cluster_view: &ClusterView, request: &FeedRequest) -> BTreeSet<usize> {
        let (wall, mut lacking) = (cluster_view.membership.wall_time(now), BTreeSet::new());
        for changed in &self.merged.keys {
            let is_recent = wall.0.abs_diff(changed.time.0) < RECENT_MS;
            let target = Target::new(request.entry.clone(), &changed.key);
            let primaries = cluster_view.primaries(&target);
            for (index, Polled { node, page, .. }) in self.merged.logs.iter().enumerate() {
                let is_missing = primaries.contains(node) && !changed.loggers.contains(node);
                let may_follow = page.entries.len() < ENTRIES_MAX && (is_recent || page.upto < page.end);
                if is_missing && may_follow && self.readable.contains(node) {
                    lacking.insert(index);
                }
            }
        }
        lacking
    }
}

impl Coordinator {
    /// Takes the next step of a search: it asks for further pages, pauses, or ends by reading the keys.
    pub(super) fn look_ahead(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut request: Box<FeedRequest>,
        mut lookahead: Lookahead,
        has_paused: bool,
    ) {
        let (op, lacking) = (ctx.op(), lookahead.lacking(ctx.now, cluster_view, &request));
        if lacking.is_empty() || ctx.now >= lookahead.until {
            return self.read_changes(ctx, op, request, lookahead.merged);
        }
        let mut awaited = Vec::new();
        for index in lacking {
            let Polled { node, disk, page } = &lookahead.merged.logs[index];
            if has_paused || page.upto < page.end {
                request.ask(ctx, op, (*node, *disk), page.upto, PAGE_ENTRIES);
                awaited.push((*node, *disk));
                // It is asked again only if it answers.
                lookahead.readable.remove(node);
            }
        }
        if awaited.is_empty() {
            request.due = ctx.now.after(PAUSE_MS);
            request.stage = Stage::Pausing(lookahead);
        } else {
            request.due = lookahead.until;
            request.stage = Stage::Polling { awaited, logs: Vec::new(), lookahead: Some(lookahead) };
        }
        ctx.set_timer(request.due, Timer::Feed(op));
        self.feeds.requests.insert(op, request);
    }
}
