//! The reads that this node coordinates: gets, queries, and internal reads before a write.
//!
//! ```text
//!   begin ─▶ a flight (`waiters`) ─▶ local copy, R-1 others (`gather`) ─▶ `repair` ─▶ view, reply (`reply`)
//! ```
//!
//! `quorum` decides which replies count, and `view` computes what the client sees. `replica` serves the reads
//! that other nodes coordinate.

mod durable;
mod effect;
mod flights;
mod gather;
mod latency;
#[cfg(test)]
mod reads_test;
#[cfg(test)]
mod recheck_test;
mod repair;
mod reply;
mod session;
#[cfg(test)]
mod session_test;
mod view_cache;
mod waiters;

use crate::base::id::{Dot, Millis, NodeId, OpId};
use crate::model::plugin::PluginAnswer;
use crate::model::quorum::read::ReadQuorum;
use crate::model::quorum::{Need, QuorumTracker, Requirement};
use crate::model::request::{Outcome, Problem};
use crate::model::target::Target;
use crate::model::version::{Context, FIRST_ATTEMPTS, KeyState, Stamp};
use crate::protocol::event::Record;
use crate::request_path::admitted::{Admitted, Goal, PreReadResult, Resolved};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coverage::{Coverage, SessionWrites};
use crate::request_path::origin::Origin;
use crate::request_path::recheck::Recheck;
use crate::runtime::step::{Actions, Component, StepContext, Tasks, Timer};
use flights::Flights;
use latency::Latencies;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use view_cache::{CallId, ViewCache};
use waiters::{Route, Waiter};

/// The maximum number of writes that a `Stale` error lists. gRPC carries errors in headers, which are small.
const MISSING_NAMED_MAX: usize = 16;

/// Follow-up actions that the node performs for the read component.
pub(crate) enum Action {
    /// Call [`Reads::start`] with the copies that are in memory at that point.
    Start(OpId),
    /// This node is a fallback replica: read its hints for the key, and pass them to
    /// [`Reads::on_local_copy`].
    Gather(OpId, Target),
    /// The local copy lags: merge this state into it, then call [`Reads::repair_others`].
    Repair { op: OpId, target: Target, state: KeyState, record: Record, others: Vec<NodeId> },
    /// Deliver the outcome to the request's origin.
    Answer(Origin, Outcome),
    /// Deliver the result of a pre-read to the write that waits for it.
    PreReadDone(OpId, PreReadResult),
    /// The resolver has answered for the siblings that the owner's write-back read found (R3).
    Resolved(PreReadResult, PluginAnswer),
    /// Write a resolution to its keyspace's conflict log.
    Log(Box<Resolved>),
    /// What a watch read of this storage key may change at this wall-clock time, without a write.
    Recheck(bytes::Bytes, Millis),
    /// A key has siblings, the latest of which has this timestamp.
    Conflict(Target, Stamp),
    /// A client was given a plugin's result, which its next put will descend from.
    Shown(crate::model::version::Shown, bytes::Bytes),
    /// A key has operands that still need to be validated or joined.
    ProcessOperands(Target),
}

/// The read that a storage or plugin result belongs to.
struct Task(OpId);

impl crate::runtime::step::Task for Task {
    const COMPONENT: Component = Component::Reads;
}

/// The state of all reads that this node coordinates.
#[derive(Default)]
pub(crate) struct Reads {
    // Boxed, because a read is large and the map moves its values on insertion and removal.
    reads: BTreeMap<OpId, Box<Read>>,
    flights: Flights<Route>,
    latencies: Latencies,
    view_cache: ViewCache,
    tasks: Tasks<Task>,
    pub(crate) actions: Actions<Action>,
}

/// A read in progress.
#[derive(Clone)]
struct Read {
    waiters: Vec<Waiter>,
    /// Set if the read may be shared.
    route: Option<Route>,
    target: Target,
    goal: Goal,
    /// The context that the merged state must cover.
    at_least: Context,
    session: Option<Box<SessionWrites>>,
    /// How often all replicas, including fallback replicas, have answered without the session's writes.
    full_searches: u8,
    quorum: ReadQuorum,
    need: Need,
    /// Whether the keyspace spans datacenters, and the read counts only one of them. Set when the read starts.
    is_local: bool,
    /// Whether the key's slot was not yet rebuilt when the local copy was requested from the disk.
    began_incomplete: bool,
    /// Whether the request began under an earlier plan, and this node is no longer a primary of the key. Its own
    /// copy then does not count.
    is_orphaned: bool,
    recheck: Recheck<ReadQuorum>,
    /// The join of all replies so far.
    merged: KeyState,
    /// The cache key of the plugin call in flight, if its result is cacheable.
    call: Option<CallId>,
    /// The time against which expiry is evaluated.
    viewed_at: Millis,
    /// The earliest deadline among the waiters.
    deadline: Millis,
    hedge_at: Option<Millis>,
    /// Whether the budget denied a hedge once. The next hedge is then sent regardless of the budget.
    hedge_was_refused: bool,
    awaits: Awaits,
    /// Set if the read is for the change feed.
    durable: Option<Box<durable::Durable>>,
}

/// What a read is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaits {
    /// The read has not started. It may have to wait for the running flight of its route.
    Start,
    Replicas,
    /// The acknowledgements of its repairs.
    Repairs,
    /// The plugin's join of a query's fragments.
    Join,
    /// The final result for the client.
    View,
    /// The conflict log's entry for that result.
    Log,
}

impl Read {
    fn new(ctx: &mut StepContext, cluster_view: &ClusterView, admitted: Admitted, goal: Goal) -> Read {
        let Admitted { origin, target, need, sloppy, deadline, required } = admitted;
        let is_orphaned = !sloppy && !required.primaries.contains(&ctx.config.node);
        debug_assert!(
            !is_orphaned || matches!(goal, Goal::PreRead { .. }),
            "only a primary begins a strict read, except for a write whose key has moved meanwhile"
        );
        ctx.counters.reads += 1;
        Read {
            waiters: vec![Waiter { origin, deadline }],
            route: None,
            merged: KeyState::empty(target.entry.settings.policy.kind()),
            target,
            quorum: quorum_of(ctx.config.node, &goal, required, sloppy),
            goal,
            at_least: Context::default(),
            session: None,
            full_searches: 0,
            is_local: false,
            began_incomplete: false,
            need,
            is_orphaned,
            recheck: Recheck::new(),
            call: None,
            viewed_at: cluster_view.membership.wall_time(ctx.now),
            deadline,
            hedge_at: None,
            hedge_was_refused: false,
            awaits: Awaits::Start,
            durable: None,
        }
    }

    /// Returns whether the merged state covers `at_least`, and what still exists of the session's writes.
    fn is_caught_up(&self) -> bool {
        self.at_least.is_within(&self.merged) && self.awaited_session().is_none()
    }

    /// Returns the error that lists the required writes that were not found.
    fn stale(&self) -> Problem {
        let mut required = self.at_least.seen.clone();
        if let Some(session) = self.awaited_session() {
            required.join(&session.context.seen);
        }
        let missing = required.minus(&self.merged.seen()).without(&[FIRST_ATTEMPTS]);
        let last = missing.spans().iter().map(|span| Dot { actor: span.actor, counter: span.upto });
        Problem::Stale { missing: last.take(MISSING_NAMED_MAX).collect() }
    }

    /// Returns whether a watch waits for this read. Such a read is never shared.
    fn is_for_watch(&self) -> bool {
        matches!(self.waiters[..], [Waiter { origin: Origin::Watch { .. }, .. }])
    }

    /// Returns the merged state without expired values.
    fn live(&self) -> Cow<'_, KeyState> {
        self.merged.live_at(self.viewed_at)
    }

    fn into_pre_read_result(self) -> PreReadResult {
        let quorum = self.quorum.result();
        let caught_up = if self.is_caught_up() { Ok(()) } else { Err(self.stale()) };
        PreReadResult {
            target: self.target,
            state: self.merged,
            viewed_at: self.viewed_at,
            replied: self.quorum.replied().collect(),
            quorum,
            complete_copies: self.quorum.complete_copies,
            caught_up,
        }
    }
}

fn quorum_of(own: NodeId, goal: &Goal, required: Requirement, sloppy: bool) -> ReadQuorum {
    let (primaries, tracker) = (required.primaries.clone(), QuorumTracker::of(required, None, sloppy));
    // A write decides for itself what it needs of its read.
    let tracker = if matches!(goal, Goal::PreRead { .. }) { tracker } else { tracker.with_primary() };
    ReadQuorum::new(own, primaries, tracker)
}

impl Reads {
    /// Begins a read. Reads of a hot key may share a result.
    pub(crate) fn begin(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        goal: Goal,
        coverage: Coverage,
        is_hot: bool,
    ) {
        debug_assert!(
            !is_hot || !matches!(admitted.origin, Origin::Owner | Origin::Write),
            "only clients share a read"
        );
        let mut read = Read::new(ctx, cluster_view, admitted, goal);
        (read.at_least, read.session) = (coverage.at_least, coverage.session);
        self.start_or_coalesce(ctx, read, is_hot);
    }

    /// Restarts every read that is still gathering replies after a plan change.
    pub(crate) fn replan(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        let is_gathering =
            |read: &Read| matches!(read.awaits, Awaits::Start | Awaits::Replicas | Awaits::Repairs);
        let gathering: Vec<_> = self.reads.extract_if(.., |_, read| is_gathering(read)).collect();
        for (op, mut read) in gathering {
            let required = cluster_view.requirement(&read.target, read.need);
            read.recheck = Recheck::new();
            read.is_orphaned = !required.primaries.contains(&ctx.config.node);
            self.restart(ctx, op, read, required);
        }
    }

    /// Restarts the reads of these storage keys that are still gathering replies.
    pub(crate) fn restart_among(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        objects: &BTreeSet<bytes::Bytes>,
    ) {
        let is_affected =
            |read: &Read| read.awaits == Awaits::Replicas && objects.contains(&read.target.storage_key);
        let affected: Vec<_> = self.reads.extract_if(.., |_, read| is_affected(read)).collect();
        for (op, read) in affected {
            let required = cluster_view.requirement(&read.target, read.need);
            self.restart(ctx, op, read, required);
        }
    }

    /// Discards a read's replies. It keeps its deadline but gets a new id, so that replies in flight are ignored.
    fn restart(&mut self, ctx: &mut StepContext, mut op: OpId, mut read: Box<Read>, required: Requirement) {
        read.quorum = quorum_of(ctx.config.node, &read.goal, required, read.quorum.tracker.is_sloppy());
        if std::mem::replace(&mut read.awaits, Awaits::Start) != Awaits::Start {
            let former = std::mem::replace(&mut op, ctx.op());
            read.hedge_at.take().into_iter().for_each(|at| ctx.clear_timer(at, Timer::Hedge(former)));
            ctx.clear_timer(read.deadline, Timer::Read(former));
            ctx.set_timer(read.deadline, Timer::Read(op));
            read.route.iter().for_each(|route| self.flights.restarted(route, op));
            read.merged = KeyState::empty(read.merged.kind());
            self.actions.push(Action::Start(op));
        }
        self.reads.insert(op, read);
    }

    /// Discards a peer's latency history when its link is re-established.
    pub(crate) fn on_link_up(&mut self, peer: NodeId) {
        self.latencies.forget(peer);
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.reads.len()
    }

    /// Returns the size of the cached plugin results.
    pub(crate) fn view_cache_bytes(&self) -> usize {
        self.view_cache.bytes()
    }
}
