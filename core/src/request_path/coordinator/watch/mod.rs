//! Watches: long polls that return the current states of changed keys (R22).
//!
//! ```text
//!   poll ─▶ a primary? ── no ─▶ forwarded
//!              ▼
//!   cursor valid? ── no ─▶ subscribe, then list ─┐
//!              ▼                                 ▼
//!   changes since? ── yes ─────────────────▶ quorum gets (`reading`) ─▶ reply
//!              └ no ─▶ parked until the local copy of a watched key is written
//! ```
//!
//! Every write reaches every primary eventually, so one primary's own writes are enough to notice all changes. No
//! final state is missed because the subscription exists before the listing, a change is recorded only once it can
//! be read, every read includes the local copy, and a cursor covers only the changes from before its reads.
//!
//! The node also reports expiry, so that clients need no timers.

mod cursor;
mod reading;
mod subscriptions;
#[cfg(test)]
mod watch_test;

use super::ranking::{own_role, ranked_primaries};
use super::{Coordinator, RETRY_AFTER_MS};
use crate::base::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::base::ring::Slot;
use crate::model::catalog::KeyspaceEntry;
use crate::model::request::{Level, Operation, Outcome, Problem, Request, Watch, WatchReply};
use crate::model::storage_key;
use crate::protocol::message::Message;
use crate::request_path::admitted::Admitted;
use crate::request_path::class::Class;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;
use cursor::Cursor;
use reading::Reading;
use std::collections::{BTreeMap, BTreeSet};
use subscriptions::{Subscription, Subscriptions, Watched};

/// The maximum number of requests that one node serves or forwards.
const POLLS_MAX: usize = 65_536;
/// How many more requests, and how many more ranges, it serves for users who have few.
const RESERVE: usize = 16_384;
/// Further requests are queued while this many keys are being read.
const READS_MAX: usize = 512;
/// How often expiry and the health of replicas are checked.
const PERIOD_MS: u64 = 500;
/// Waits of at least this length end at the start of a period, so that their replies are sent together.
const LONG_WAIT_MS: u64 = 10_000;

/// The watches that this node serves or forwards.
#[derive(Default)]
pub(crate) struct Watches {
    polls: BTreeMap<OpId, Box<Poll>>,
    subscriptions: Subscriptions,
    /// The requests that have something to read, oldest first.
    queued: BTreeSet<OpId>,
    /// The number of reads that the requests in progress have reserved.
    reads: usize,
    is_timer_set: bool,
    /// The latest wall-clock time against which a watched value may have expired.
    viewed_at: Millis,
}

/// One request of a watch.
struct Poll {
    admitted: Admitted,
    level: Level,
    watch: Watch,
    watched: Watched,
    cursor: Option<Cursor>,
    timeout_ms: u64,
    /// When the request stops waiting for a change.
    wait_until: Millis,
    /// When its timer fires.
    due: Millis,
    stage: Stage,
}

enum Stage {
    Forwarded(NodeId),
    Parked,
    Queued,
    Reading(Box<Reading>),
}

impl Poll {
    fn enter(&mut self, ctx: &mut StepContext, op: OpId, stage: Stage) {
        ctx.clear_timer(self.due, Timer::Watch(op));
        self.due = match stage {
            Stage::Parked => self.wait_until,
            // The reads time out first, with a more specific error.
            Stage::Queued | Stage::Reading(_) => ctx.now.after(self.timeout_ms + 1),
            Stage::Forwarded(_) => self.wait_until.after(self.timeout_ms + PERIOD_MS),
        };
        ctx.set_timer(self.due, Timer::Watch(op));
        self.stage = stage;
    }

    /// Fails if silence would not mean that nothing has changed, as on a node that is cut off.
    fn check_replicas(&self, cluster_view: &ClusterView) -> Result<(), Problem> {
        let required = &self.admitted.required;
        match self.stage {
            Stage::Forwarded(to) if cluster_view.is_up(to) => Ok(()),
            Stage::Forwarded(_) => Err(required.unmet(0)),
            _ => required.check(cluster_view.reachable(&required.primaries)),
        }
    }

    /// Returns whether the request waits at a node that hangs, and so would not learn of changes.
    fn is_stuck(&self, cluster_view: &ClusterView) -> bool {
        let node = match (&self.stage, self.admitted.origin) {
            (Stage::Forwarded(to), _) => *to,
            (_, Origin::Client { .. }) => cluster_view.config.node,
            _ => return false,
        };
        cluster_view.should_leave(node, &self.admitted.required.primaries)
    }

    /// Returns a reply that makes the watcher repeat its request.
    fn empty_reply(&self, cluster_view: &ClusterView) -> Outcome {
        let Some(cursor) = self.cursor.clone() else { return Outcome::Failed(overloaded()) };
        // Only a parked request is known to have no backlog.
        let more = !matches!(self.stage, Stage::Parked);
        let cursor = Cursor { more, ..cursor }
            .sign(cluster_view.metadata_service.token_signer(), self.admitted.target.entry.id);
        Outcome::Watched(WatchReply { cursor, more, ..WatchReply::default() })
    }
}

impl Watches {
    /// Returns the number of requests.
    pub(crate) fn len(&self) -> usize {
        self.polls.len()
    }

    /// Returns whether no key is watched at this node.
    pub(crate) fn is_unused(&self) -> bool {
        self.subscriptions.all.is_empty()
    }

    /// Arranges for a watched key to be delivered again at the wall-clock time `at`.
    pub(crate) fn recheck(&mut self, storage_key: &Bytes, at: Millis) {
        self.subscriptions.recheck(storage_key, at);
    }

    fn note_clock(&mut self, ctx: &StepContext, cluster_view: &ClusterView) {
        self.viewed_at = self.viewed_at.max(cluster_view.membership.wall_time(ctx.now));
    }

    fn set_timer(&mut self, ctx: &mut StepContext) {
        if !std::mem::replace(&mut self.is_timer_set, true) {
            ctx.set_timer(period_start(ctx.now).after(PERIOD_MS), Timer::Subscriptions);
        }
    }
}

fn period_start(time: Millis) -> Millis {
    Millis(time.0 - time.0 % PERIOD_MS)
}

fn reserve_for(watch: &Watch) -> usize {
    if watch.may_use_reserve { RESERVE } else { 0 }
}

fn overloaded() -> Problem {
    Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS }
}

/// Returns the other node that should serve a watch, or `None` if this one should. The cursor's node comes first,
/// so that a load balancer does not cause a listing with each request.
fn serving_node(
    cluster_view: &ClusterView,
    admitted: &Admitted,
    cursor: Option<&Cursor>,
    request: &Request,
) -> Result<Option<NodeId>, Problem> {
    let (is_able, _) = own_role(cluster_view, admitted, false)?;
    let class = Class::of(cluster_view, &admitted.target.entry, request);
    let own = cluster_view.config.node;
    let should_leave = |node| cluster_view.should_leave(node, &admitted.required.primaries);
    let candidates =
        (!is_able || should_leave(own)).then(|| ranked_primaries(cluster_view, &[], admitted, class, false));
    let can_serve = |node: &NodeId| {
        matches!(admitted.origin, Origin::Client { .. })
            && *node != own
            && admitted.required.primaries.contains(node)
            && cluster_view.is_up(*node)
            && !should_leave(*node)
    };
    match cursor.map(|cursor| cursor.node).into_iter().chain(candidates.into_iter().flatten()).find(can_serve)
    {
        None if !admitted.required.primaries.contains(&own) => Err(admitted.required.unmet(0)),
        other => Ok(other),
    }
}

impl Coordinator {
    /// Serves or forwards one request of a watch.
    pub(super) fn watch(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        request: Request,
    ) -> Result<(), Problem> {
        let Operation::Watch(watch) = request.operation.clone() else {
            unreachable!("only watches are routed here")
        };
        if self.watches.polls.len() >= POLLS_MAX + reserve_for(&watch) {
            return Err(overloaded());
        }
        let cursor = Cursor::open(
            cluster_view.metadata_service.token_signer(),
            admitted.target.entry.id,
            &watch.cursor,
        );
        let other = serving_node(cluster_view, &admitted, cursor.as_ref(), &request)?;
        let (op, wait_ms) = (ctx.op(), u64::from(watch.wait_ms));
        let mut poll = Box::new(Poll {
            watched: Watched::new(&admitted.target.storage_key, &watch.sort),
            timeout_ms: admitted.deadline.since(ctx.now),
            wait_until: if wait_ms < LONG_WAIT_MS {
                ctx.now.after(wait_ms)
            } else {
                period_start(ctx.now.after(wait_ms))
            },
            level: request.level,
            admitted,
            watch,
            cursor,
            due: ctx.now,
            stage: Stage::Queued,
        });
        if let Some(to) = other {
            poll.enter(ctx, op, Stage::Forwarded(to));
            ctx.counters.forwards += 1;
            ctx.send(to, Message::Forward { plan: ctx.plan, op, request });
        }
        self.watches.polls.insert(op, poll);
        self.watches.set_timer(ctx);
        if other.is_none() {
            self.continue_poll(ctx, cluster_view, op);
        }
        Ok(())
    }

    /// Starts reading what a watcher has not been sent, or parks its request if there is nothing.
    fn continue_poll(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Watches { polls, subscriptions, queued, reads, .. } = &mut self.watches;
        let Some(poll) = polls.get_mut(&op) else { return };
        let (target, reserve) = (&poll.admitted.target, reserve_for(&poll.watch));
        let Some(subscription) = subscriptions.open(ctx.now, &poll.watched, target, ctx.op(), reserve) else {
            return self.end_poll(ctx, cluster_view, op, Outcome::Failed(overloaded()));
        };
        let id = (cluster_view.membership.uptime().boot_id, subscription.id);
        let valid = poll.cursor.clone().filter(|cursor| {
            cursor.node == ctx.config.node
                && cursor.subscription == id
                && cursor.delivered >= subscription.forgotten
        });
        if valid
            .as_ref()
            .is_some_and(|cursor| cursor.listing.is_none() && cursor.delivered >= subscription.latest)
        {
            subscription.parked.insert(op);
            return poll.enter(ctx, op, Stage::Parked);
        }
        if *reads >= READS_MAX {
            queued.insert(op);
            return poll.enter(ctx, op, Stage::Queued);
        }
        let reset = valid.is_none();
        ctx.counters.watch_resets += u64::from(reset && !poll.watch.cursor.is_empty());
        let cursor = valid.unwrap_or_else(|| Cursor {
            node: ctx.config.node,
            subscription: id,
            delivered: subscription.latest,
            listing: Some(poll.watch.sort.from.clone()),
            more: true,
        });
        let reading = Reading::start(ctx, &mut self.actions, (op, poll), subscription, (cursor, reset));
        *reads += reading.reserved;
        poll.enter(ctx, op, Stage::Reading(Box::new(reading)));
        self.watches.note_clock(ctx, cluster_view);
    }

    /// Handles a completed write of a local copy.
    pub(crate) fn key_changed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        storage_key: &Bytes,
    ) {
        for op in self.watches.subscriptions.changed(storage_key) {
            self.continue_poll(ctx, cluster_view, op);
        }
    }

    /// Continues queued requests while there is capacity for their reads.
    pub(crate) fn continue_queued_polls(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        while self.watches.reads < READS_MAX
            && let Some(op) = self.watches.queued.pop_first()
        {
            self.continue_poll(ctx, cluster_view, op);
        }
    }

    /// Replies to a request, in whatever stage it is.
    pub(super) fn end_poll(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        mut outcome: Outcome,
    ) {
        let Watches { polls, subscriptions, queued, reads, .. } = &mut self.watches;
        let Some(poll) = polls.remove(&op) else { return };
        ctx.clear_timer(poll.due, Timer::Watch(op));
        queued.remove(&op);
        if let Some(subscription) = subscriptions.all.get_mut(&poll.watched) {
            subscription.parked.remove(&op);
            subscription.used_at = ctx.now;
        }
        if let Stage::Reading(reading) = &poll.stage {
            *reads -= reading.reserved;
        }
        if !queued.is_empty() {
            // A direct call would recurse once for each queued request whose reads fail at once.
            ctx.set_timer(ctx.now, Timer::WatchQueue);
        }
        if let (Stage::Forwarded(_), Outcome::Watched(reply)) = (&poll.stage, &mut outcome) {
            let signer = cluster_view.metadata_service.token_signer();
            let cursor = Cursor::open(signer, poll.admitted.target.entry.id, &reply.cursor);
            reply.more = cursor.is_none_or(|cursor| cursor.more);
        }
        poll.admitted.origin.answer(ctx, outcome);
    }

    /// Handles the timer of a request.
    pub(crate) fn poll_timed_out(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(poll) = self.watches.polls.get(&op) else { return };
        let outcome = match (poll.check_replicas(cluster_view), &poll.stage) {
            (Err(problem), _) => Outcome::Failed(problem),
            (Ok(()), Stage::Parked) => poll.empty_reply(cluster_view),
            (Ok(()), _) => Outcome::Failed(overloaded()),
        };
        self.end_poll(ctx, cluster_view, op, outcome);
    }

    /// Runs once per period while there are watches.
    pub(crate) fn check_watches(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        let (wall, Watches { subscriptions, viewed_at, .. }) =
            (cluster_view.membership.wall_time(ctx.now), &mut self.watches);
        // If the clock was set back, values that were delivered as expired may be live again.
        let woken = if wall < std::mem::replace(viewed_at, wall) {
            subscriptions.remove(|_| true)
        } else {
            subscriptions.expire(ctx.now, wall)
        };
        for op in woken {
            self.continue_poll(ctx, cluster_view, op);
        }
        if !ctx.config.members.iter().all(|member| cluster_view.is_responsive(member.ring.id)) {
            self.end_polls(ctx, cluster_view, |poll| match poll.check_replicas(cluster_view) {
                Err(problem) => Some(Outcome::Failed(problem)),
                Ok(()) => poll.is_stuck(cluster_view).then(|| poll.empty_reply(cluster_view)),
            });
        }
        self.watches.is_timer_set = false;
        if !self.watches.polls.is_empty() || !self.watches.is_unused() {
            self.watches.set_timer(ctx);
        }
    }

    /// Fails the requests that were forwarded over a link that has changed, because their replies may be lost.
    pub(crate) fn watch_link_changed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        peer: NodeId,
    ) {
        self.end_polls(ctx, cluster_view, |poll| {
            matches!(poll.stage, Stage::Forwarded(to) if to == peer).then(|| Outcome::Failed(overloaded()))
        });
    }

    /// Makes all watchers and consumers send their requests again, so that they are authorized and routed anew.
    pub(crate) fn release_polls(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        self.end_polls(ctx, cluster_view, |poll| Some(poll.empty_reply(cluster_view)));
        self.release_consumers(ctx, cluster_view);
    }

    /// Makes the watchers of these slots list their keys again, because the local copies were changed in bulk.
    pub(crate) fn reset_watches(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        slots: &[(KeyspaceId, Slot)],
    ) {
        if self.watches.is_unused() {
            return;
        }
        let slots: BTreeSet<_> = slots.iter().collect();
        let is_changed = |Subscription { target, .. }: &Subscription| {
            slots.contains(&(target.entry.id, storage_key::slot_at(&target.storage_key)))
        };
        for op in self.watches.subscriptions.remove(is_changed) {
            self.continue_poll(ctx, cluster_view, op);
        }
    }

    /// Handles new metadata, which may have revoked rights, moved keys or changed what readers see.
    pub(crate) fn watches_follow_catalog(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        self.release_polls(ctx, cluster_view);
        let view_of = |entry: &KeyspaceEntry| (entry.id, entry.epoch, entry.settings.delete_semantics);
        self.watches.subscriptions.remove(|Subscription { target, .. }| {
            let current = cluster_view.metadata_service.by_name(&target.entry.name);
            current.is_none_or(|entry| view_of(&entry) != view_of(&target.entry))
                || !cluster_view.primaries(target).contains(&ctx.config.node)
        });
    }

    fn end_polls(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        outcome_of: impl Fn(&Poll) -> Option<Outcome>,
    ) {
        let ended: Vec<_> =
            self.watches.polls.iter().filter_map(|(op, poll)| Some((*op, outcome_of(poll)?))).collect();
        ended.into_iter().for_each(|(op, outcome)| self.end_poll(ctx, cluster_view, op, outcome));
    }
}
