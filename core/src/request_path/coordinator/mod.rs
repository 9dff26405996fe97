//! Entry point for client requests: validation, admission control and routing.
//!
//! ```text
//!   begin ─▶ checks ─▶ a primary of the key? ── no ─▶ forward, once, to a reachable primary
//!                         │ yes                          └ none: a fallback replica coordinates, if sloppy
//!                         ▼
//!          `Action::Read`, `Action::Write`
//! ```
//!
//! A request is always coordinated by a primary of its key, or by a fallback replica that uses its own actor.
//! `reads`, `writes` and `atomic` execute admitted requests. This component also builds on their results: it assembles
//! the pages of scans, serves watches and change feeds, and writes conflict logs.

mod all_copies;
mod atomic;
mod check;
mod conflict_log;
#[cfg(test)]
mod conflicts_test;
mod feed;
mod forward;
mod items;
mod ranking;
#[cfg(test)]
mod restore_test;
mod scan;
mod watch;

use crate::base::id::{Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::ring::{Datacenter, ReplicationFactor};
use crate::cluster::conflict::EntryId;
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::hot_keys::{HotKeyView, HotKeys};
use crate::model::plugin::{PluginAnswer, World};
use crate::model::quorum::{Count, Need, Scope};
use crate::model::recent::ForwardedHere;
use crate::model::request::{
    Basis, Changes, Level, MergeOptions, Operation, Outcome, Problem, Request, Scan, Show, Sloppiness,
    UpdateRun, Want, Watch, WriteId,
};
use crate::model::target::Target;
use crate::model::version::Context;
use crate::request_path::admitted::{Admitted, Goal, PreReadResult};
use crate::request_path::class::{Class, FlowKind};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coverage::{self, Coverage, SessionWrites};
use crate::request_path::origin::Origin;
use crate::runtime::step::load;
use crate::runtime::step::{Actions, StepContext};
use crate::services::scan::ScanRequest;
use forward::Forwarding;
use ranking::{Routing, SlowNodes, best_coordinator};
use std::collections::BTreeMap;

/// The retry delay for a request that cannot be served just now.
const RETRY_AFTER_MS: u32 = 100;

/// Follow-up actions that the node performs for the coordinator.
pub(crate) enum Action {
    /// Read a key until its state has this coverage. Reads of a hot key may share a result.
    Read { admitted: Admitted, goal: Goal, coverage: Coverage, is_hot: bool },
    /// Read a key for the change feed, including these of its primaries.
    ReadDurable { admitted: Admitted, goal: Goal, loggers: Vec<NodeId> },
    /// Write a key.
    Write { admitted: Admitted, request: Request, flow: FlowKind },
    /// Read or write an atomic key. A get that `has_other_proposer` comes back if it needs a round.
    Propose { admitted: Admitted, request: Request, has_other_proposer: bool },
    /// Find out whether a member hangs, unless it was heard from within this time.
    Probe { node: NodeId, within_ms: u64 },
    /// Find the keys of a page, for [`Coordinator::page_found`].
    Scan(OpId, ScanRequest),
    /// Call [`Coordinator::coordinate`] for an internal request, after the earlier ones have started.
    Coordinate { origin: Origin, request: Request, deadline: Millis },
    /// Call [`Coordinator::poll_page`] after all gets of the page have started.
    PollPage(OpId),
    /// Store a resolution that has been logged.
    WriteBack(PreReadResult, PluginAnswer),
    /// A resolution could not be logged, so its conflict stays for now.
    WriteBackPostponed,
    /// The entry that a put waits for has been logged under this id, or could not be.
    MergeLogged(OpId, Option<EntryId>),
    /// The join that a get waits for has been logged, or could not be. The get continues with this answer.
    JoinLogged(OpId, PluginAnswer),
}

/// Admits and routes client requests, and tracks forwarded requests and scan pages.
#[derive(Default)]
pub(crate) struct Coordinator {
    forwarding: BTreeMap<OpId, Forwarding>,
    forwarded_here: ForwardedHere,
    slow_nodes: SlowNodes,
    hot_keys: HotKeys,
    pages: scan::ScanPages,
    all_copies: BTreeMap<OpId, all_copies::Gathering>,
    conflict_log: conflict_log::LogWriter,
    pub(crate) watches: watch::Watches,
    pub(crate) feeds: feed::Feeds,
    pub(crate) actions: Actions<Action>,
}

impl Coordinator {
    /// Handles a new request: admits and routes it, or rejects it.
    pub(crate) fn begin(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        mut request: Request,
    ) {
        match check_admission(ctx, cluster_view, &mut request) {
            // A long poll mostly waits, so it must not make other work yield. It has limits of its own.
            Ok((cost, deadline)) if request.operation.is_long_poll() => {
                ctx.load().release(cost);
                self.coordinate(ctx, cluster_view, origin, request, deadline)
            }
            Ok((cost, deadline)) => {
                self.coordinate(ctx, cluster_view, origin.with_cost(cost), request, deadline)
            }
            Err(problem) => self.refuse(ctx, cluster_view, origin, problem),
        }
    }

    /// Routes a request that has passed admission control, or is part of one that has.
    pub(crate) fn coordinate(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        request: Request,
        deadline: Millis,
    ) {
        if let Err(problem) = self.route(ctx, cluster_view, origin, request, deadline, Routing::FirstPrimary)
        {
            self.refuse(ctx, cluster_view, origin, problem);
        }
    }

    fn route(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        mut request: Request,
        deadline: Millis,
        routing: Routing,
    ) -> Result<(), Problem> {
        let Some(entry) = cluster_view.metadata_service.by_name(&request.keyspace) else {
            return Err(cluster_view.metadata_service.unknown_keyspace_problem(
                cluster_view.config,
                cluster_view.membership,
                request.keyspace,
            ));
        };
        check_restore(ctx, &entry, origin, &request.operation)?;
        check_answers_queries(cluster_view, &entry, &request.operation)?;
        check_unless_removed(&entry.settings.policy, &request.operation)?;
        if let Operation::Changes(changes) = request.operation {
            return self.follow_feed(ctx, cluster_view, origin, entry, changes, deadline);
        }
        if let (Operation::Put { base, .. }, 0) = (&mut request.operation, entry.settings.ancestors) {
            *base = None;
        }
        if let Operation::Put { merge, basis, .. } = &mut request.operation
            && !cluster_view.merges_at_write(&entry)
        {
            if merge.patch.is_some() {
                let reason = "a patch needs a keyspace that merges at write, such as a new one with the policy json-merge";
                return Err(Problem::InvalidArgument { field: "keyspace", reason: reason.into() });
            }
            if merge.update == Some(UpdateRun::Rerun) {
                let reason = "a rerun needs a keyspace that merges at write";
                return Err(Problem::InvalidArgument { field: "update_run", reason: reason.into() });
            }
            // Only a merge shows which parts overlap, so without one every concurrent write counts.
            if merge.refuse_overlap
                && let Basis::Context(context) = basis
            {
                *basis = Basis::Unchanged(std::mem::take(context));
            }
            *merge = MergeOptions::default();
        }
        if let Operation::Put { merge, .. } = &mut request.operation {
            // A node of the last release could not decode this.
            merge.has_test &= cluster_view.metadata_service.runs_paxos(entry.settings.policy.kind());
        }
        let class = Class::of(cluster_view, &entry, &request);
        if let (true, Origin::Peer { node, .. }) = (class.is_checked(), origin) {
            request.entry.get_or_insert(node);
        }
        // The proposer of a checked write may be in another datacenter, even if the client's has copies.
        let home = request.entry.and_then(|node| cluster_view.ring.datacenter_of(node));
        check_local_level(cluster_view, &entry, request.level, home)?;
        let mut need = Need::of_level(&entry.settings, request.level, request.operation.is_write())?;
        if entry.settings.policy == Policy::Atomic {
            need = atomic::need(&entry.settings, &request, need)?;
        }
        if let (Scope::Local, true, Origin::Peer { node, .. }) =
            (need.scope, request.operation.is_write(), origin)
        {
            let (present, next) = cluster_view.metadata_service.replica_map(&entry).factors();
            let lacks_copies = match home {
                Some(home) => next.iter().chain([present]).any(|factor| factor.copies_in(home) == 0),
                None => cluster_view.is_remote(node),
            };
            if lacks_copies && next.is_some() {
                // The change may hand this client to another datacenter, where its next read must find the write.
                need.scope = Scope::Each;
            } else if let Some(entry) = request.entry {
                need.scope = Scope::LocalTo(entry);
            }
        }
        if let Operation::Scan(scan) = request.operation {
            if matches!(origin, Origin::Feed { .. }) && entry.settings.policy != Policy::Atomic {
                // The consumer is past the entries of all replicas, so it must see a state that only one holds.
                need.count = Count::All;
            }
            let asked = scan::ValidatedScan {
                entry,
                partition: request.key,
                scan,
                level: request.level,
                need,
                deadline,
            };
            self.scan(ctx, cluster_view, origin, asked);
            return Ok(());
        }
        let target = Target::new(entry, &request.key);
        let (required, replica_map) =
            (cluster_view.requirement(&target, need), cluster_view.replica_map(&target));
        let wanted = replica_map.next_factor().into_iter().map(ReplicationFactor::total);
        let wanted = wanted.fold(replica_map.factor().total(), u32::min);
        let origin = origin.with_copies(replica_map.primaries(target.token).len(), wanted as usize);
        let sloppy = match request.sloppiness {
            _ if matches!(request.operation, Operation::Watch(_)) => false,
            Sloppiness::Keyspace => target.entry.settings.sloppy,
            Sloppiness::Strict => false,
            Sloppiness::Sloppy => true,
        };
        let admitted = Admitted { origin, target, need, sloppy, deadline, required };
        match request.operation {
            Operation::Watch(_) => return self.watch(ctx, cluster_view, admitted, request),
            Operation::Inspect => return self.inspect(ctx, cluster_view, admitted),
            Operation::Import { record } => return self.import(ctx, cluster_view, admitted, record),
            _ => {}
        }
        let of_round =
            if class.is_checked() { Some(ranking::for_round(cluster_view, &admitted)?) } else { None };
        let routed = of_round.as_ref().unwrap_or(&admitted);
        match best_coordinator(ctx, cluster_view, &self.slow_nodes, routed, &request, class, routing)? {
            Some(peer)
                if !peer.is_optional
                    || request.operation.is_write()
                    || routing == Routing::ToProposer
                    || ranking::only_others_can_merge(cluster_view, &admitted) =>
            {
                self.forward(ctx, cluster_view, routed, request, class, peer);
                Ok(())
            }
            peer => self.admit(ctx, cluster_view, admitted, request, class, peer.is_some()),
        }
    }

    /// Starts coordinating the request on this node, unless its key exceeds the rate limit.
    fn admit(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        mut request: Request,
        class: Class,
        has_other_proposer: bool,
    ) -> Result<(), Problem> {
        let target = &admitted.target;
        debug_assert!(
            admitted.sloppy || class.is_checked() || admitted.required.primaries.contains(&ctx.config.node),
            "only a primary coordinates a strict request"
        );
        let is_internal = matches!(admitted.origin, Origin::Watch { .. } | Origin::Collection)
            || !target.entry.is_visible()
            || matches!(
                request.operation,
                Operation::Get { want: Want::State, .. } | Operation::FeedRead { .. }
            );
        if !is_internal {
            self.hot_keys
                .note(ctx.now, target, request.operation.is_write())
                .inspect_err(|_| ctx.counters.too_hot += 1)?;
        }
        let Some(flow) = class.flow else {
            if let Operation::FeedRead { .. } = request.operation {
                // A get returns only what is chosen, and decides every write that a replica has accepted.
                request.operation = scan::read_of_item(None);
            }
            self.actions.push(Action::Propose { admitted, request, has_other_proposer });
            return Ok(());
        };
        let (goal, tokens) = match request.operation {
            Operation::Get { want, at_least } => (Goal::Get(want), at_least),
            Operation::Query { path, at_least } => (Goal::Query { path }, at_least),
            Operation::FeedRead { query, loggers } => {
                let goal = query.map_or(Goal::Get(Want::Resolved), |path| Goal::Query { path });
                self.actions.push(Action::ReadDurable { admitted, goal, loggers });
                return Ok(());
            }
            Operation::GetOutcome(WriteId::Request(_)) if flow == FlowKind::Lattice => {
                let reason = "in a lattice keyspace, look up a write by its dot, or resend the write, which \
                    is idempotent"
                    .to_owned();
                return Err(Problem::InvalidArgument { field: "request_id", reason });
            }
            Operation::GetOutcome(write) => (Goal::Outcome(write), Vec::new()),
            _ => {
                self.actions.push(Action::Write { admitted, request, flow });
                return Ok(());
            }
        };
        let mut at_least = Context::default();
        let mut session = request.session.map(|session| SessionWrites::of(cluster_view, target, &session));
        for token in tokens.iter().filter(|_| !mutant!(ctx, SessionIgnored)) {
            let context = cluster_view.verify_context_token(target, token)?;
            coverage::require(&mut at_least, &context);
            if !context.shown_early.is_empty() {
                session.get_or_insert_default().add_shown_early(&context);
            }
        }
        if matches!(goal, Goal::Query { .. }) && flow != FlowKind::Lattice {
            let reason = "queries need a lattice keyspace with a replicated type".to_owned();
            return Err(Problem::InvalidArgument { field: "path", reason });
        }
        let is_hot =
            !is_internal && self.hot_keys.is_read_often(ctx.now, target, ctx.config.shared_reads_per_s);
        self.actions.push(Action::Read { admitted, goal, coverage: Coverage { at_least, session }, is_hot });
        Ok(())
    }

    /// Delivers the outcome to the request's origin, which may be a scan page, a watch or a feed.
    pub(crate) fn answer(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        outcome: Outcome,
    ) {
        if let Origin::Watch { poll, place } = origin {
            return self.on_watch_read(ctx, cluster_view, poll, place, outcome);
        }
        if let Origin::Feed { request, place } = origin {
            return self.on_feed_read(ctx, cluster_view, request, place, outcome);
        }
        let Origin::Scan { page, place } = origin else { return origin.answer(ctx, outcome) };
        ctx.counters.refused += u64::from(matches!(outcome, Outcome::Failed(_)));
        self.on_item_outcome(ctx, cluster_view, page, place, outcome);
    }

    fn refuse(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        problem: Problem,
    ) {
        self.answer(ctx, cluster_view, origin, Outcome::Failed(problem));
    }

    /// Returns the most requested keys, hottest first.
    pub(crate) fn hot_keys(&self, now: Millis) -> Vec<HotKeyView> {
        self.hot_keys.top(now)
    }
}

/// Admits a request if it is valid, has not expired and the node has capacity. Returns its cost and deadline.
fn check_admission(
    ctx: &mut StepContext,
    cluster_view: &ClusterView,
    request: &mut Request,
) -> Result<(u32, Millis), Problem> {
    check::check(request)?;
    let (now, config) = (ctx.now, ctx.config);
    let timeout = request.timeout_ms.unwrap_or(config.timeout_ms).clamp(1, config.timeout_ms_max);
    let timeout =
        cluster_view.membership.adopt_deadlines(request, timeout).inspect_err(|_| ctx.counters.late += 1)?;
    let cost = load::cost(&request.operation);
    ctx.load().admit(now, cost, config).inspect_err(|_| ctx.counters.shed += 1)?;
    Ok((cost, now.after(timeout)))
}

fn check_unless_removed(policy: &Policy, operation: &Operation) -> Result<(), Problem> {
    if operation.is_unless_removed() && !matches!(policy, Policy::Lattice(_)) {
        let reason = "needs a lattice keyspace".to_owned();
        return Err(Problem::InvalidArgument { field: "unless_removed", reason });
    }
    Ok(())
}

/// Refuses a scan, watch or feed with a query, unless the keyspace has a replicated type.
fn check_answers_queries(
    cluster_view: &ClusterView,
    entry: &KeyspaceEntry,
    operation: &Operation,
) -> Result<(), Problem> {
    let (Operation::Scan(Scan { query: Some(_), .. })
    | Operation::Watch(Watch { query: Some(_), .. })
    | Operation::Changes(Changes { query: Some(_), .. })) = operation
    else {
        return Ok(());
    };
    let plugin = entry.settings.policy.plugin();
    if plugin.and_then(|plugin| cluster_view.metadata_service.world_of(plugin.hash))
        == Some(World::ReplicatedType)
    {
        return Ok(());
    }
    let reason = "needs a keyspace with a replicated type, such as a counter or set".to_owned();
    Err(Problem::InvalidArgument { field: "query", reason })
}

/// Refuses an explicit local level unless this node's datacenter has copies of the keyspace, and keeps them.
fn check_local_level(
    cluster_view: &ClusterView,
    entry: &KeyspaceEntry,
    level: Level,
    home: Option<Datacenter>,
) -> Result<(), Problem> {
    if !matches!(level, Level::LocalOne | Level::LocalQuorum) {
        return Ok(());
    }
    let own = home.unwrap_or_else(|| cluster_view.membership.datacenter());
    let (present, next) = cluster_view.metadata_service.replica_map(entry).factors();
    let Some(lacking) = next.iter().chain([present]).find(|factor| factor.copies_in(own) == 0) else {
        return Ok(());
    };
    let name = &entry.name;
    let reason = match next {
        Some(next) => format!("the copies of {name} are changing from {present} to {next}"),
        None => format!("the copies of {name} are {present}"),
    };
    let reason = format!(
        "a local level needs a copy in this node's datacenter, {own}, but {reason}; connect to a node in {}, use \
         the keyspace's default level, or add copies with `merganser cluster preview --copies {name}:{lacking},{own}=N`",
        lacking.first()
    );
    Err(Problem::InvalidArgument { field: "level", reason })
}

/// Refuses imports outside a restore, and all but imports and their verification during one.
fn check_restore(
    ctx: &StepContext,
    entry: &KeyspaceEntry,
    origin: Origin,
    operation: &Operation,
) -> Result<(), Problem> {
    match (entry.settings.is_restoring(), operation) {
        (false, Operation::Import { .. }) if !mutant!(ctx, ImportAfterOpen) => {
            let reason = "is not being restored; a restore always creates a new keyspace".to_owned();
            Err(Problem::InvalidArgument { field: "keyspace", reason })
        }
        (false, _) | (true, Operation::Import { .. } | Operation::Scan(Scan { show: Show::Digests, .. })) => {
            Ok(())
        }
        // The peer already knows that the restore is complete.
        (true, _) if matches!(origin, Origin::Peer { .. }) => {
            Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS })
        }
        (true, _) => Err(Problem::UnknownKeyspace { keyspace: entry.name.clone() }),
    }
}
