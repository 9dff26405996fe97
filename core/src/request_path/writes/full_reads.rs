//! Reads *all* copies of a key in the background, and merges them into the local one. That proves that no write is
//! stored where this node cannot see it, which two decisions need:
//!
//! - A replicated type may forget the ids of old operations. The operation after a full read has `may_forget`.
//! - A document may move its checkpoint over the edits that all primaries have (see `model::version::edit_log`).
//!
//! The fallback replicas are read before the primaries. A hint is dropped only once its primary has it, so it cannot
//! slip between the two steps.
//!
//! No id expires while a primary or fallback replica of its key is down.

use crate::base::id::{Dot, Millis, NodeId, OpId};
use crate::base::ring::PlanVersion;
use crate::model::target::Target;
use crate::model::version::{Digest, DotSet, Fragments, KeyState};
use crate::protocol::message::ReadAnswer;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::Action;
use crate::request_path::writes::peer_reads::{ask, state_in};
use crate::runtime::draft::{Destination, Draft};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// A key has at most one full read in this time. One is outdated once the key has a write that is this much later.
const PERIOD_MS: u64 = 60_000;
/// One operation in this many may start a full read, so that a key that is rarely written does not pay for one each time.
const STARTS_ONE_IN: u64 = 16;
/// The same for the writes of a document whose log is long.
const TRIMS_ONE_IN: u64 = 4;
/// How many keys have their latest full read remembered. Losing one only makes its key keep its ids for longer.
const KEYS_MAX: usize = 20_000;

/// The latest full read of each key.
#[derive(Default)]
pub(crate) struct FullReads {
    /// Ids ascend, so the first read is the oldest.
    reads: BTreeMap<OpId, FullRead>,
    by_storage_key: BTreeMap<Bytes, OpId>,
}

struct FullRead {
    target: Target,
    plan: PlanVersion,
    started_at: Millis,
    /// The state's timestamp and digest at the start.
    written_at: Millis,
    digest: Digest,
    /// What the copies have seen.
    seen: DotSet,
    /// What each of the primaries has seen.
    shared: DotSet,
    /// The nodes that were asked and have not answered. A read for which one never does is replaced by the next.
    awaited: Vec<NodeId>,
    /// The other primaries, while the fallback replicas are being read.
    unasked: Vec<NodeId>,
    is_used: bool,
}

impl FullRead {
    fn ask_all(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId, nodes: Vec<NodeId>) {
        for node in &nodes {
            ask(ctx, cluster_view, *node, op, &self.target, self.digest);
        }
        self.awaited = nodes;
    }

    fn ask_primaries_if_due(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        if self.awaited.is_empty() {
            let primaries = std::mem::take(&mut self.unasked);
            self.ask_all(ctx, cluster_view, op, primaries);
        }
    }
}

fn seen_or_inherited(state: &KeyState) -> DotSet {
    match state {
        KeyState::Causal(siblings) => siblings.seen_or_inherited(),
        other => other.seen(),
    }
}

/// The counter itself could miss a key that is written in turn with others.
fn is_sampled(dot: Dot, one_in: u64) -> bool {
    xxh3_64(&dot.counter.to_le_bytes()).is_multiple_of(one_in)
}

impl FullReads {
    /// Starts a full read after the operation `dot`, if one is due and can succeed.
    pub(super) fn start_if_due(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &Draft,
        dot: Dot,
    ) {
        let (target, Some(state)) = (&draft.target, draft.state()) else { return };
        if !is_sampled(dot, STARTS_ONE_IN) {
            return;
        }
        let is_recent = |read: &FullRead| ctx.now.since(read.started_at) < PERIOD_MS;
        if draft.destination == Destination::Object && !self.latest(target).is_some_and(is_recent) {
            self.start(ctx, cluster_view, target, state);
        }
    }

    /// Starts a full read at the write `dot` of a document whose log is long, unless one may still finish.
    pub(super) fn start_for_log(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &Draft,
        dot: Dot,
    ) {
        let (target, Some(state)) = (&draft.target, draft.state()) else { return };
        let is_running = |read: &FullRead| {
            !read.awaited.is_empty() && ctx.now.since(read.started_at) < ctx.config.timeout_ms
        };
        if draft.destination == Destination::Object
            && is_sampled(dot, TRIMS_ONE_IN)
            && !self.latest(target).is_some_and(is_running)
        {
            self.start(ctx, cluster_view, target, state);
        }
    }

    /// Returns the writes that all primaries have, once a write has `seen` all that the key's full read has found. A
    /// read tells that once.
    pub(super) fn take_shared(&mut self, storage_key: &Bytes, seen: &DotSet) -> Option<DotSet> {
        let read = self.reads.get_mut(self.by_storage_key.get(storage_key)?)?;
        let is_ready = !read.is_used && read.awaited.is_empty() && read.seen.within(seen);
        read.is_used |= is_ready;
        is_ready.then(|| std::mem::take(&mut read.shared))
    }

    fn latest(&self, target: &Target) -> Option<&FullRead> {
        self.by_storage_key.get(&target.storage_key).map(|op| &self.reads[op])
    }

    /// Starts a full read, if it can succeed.
    fn start(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        target: &Target,
        state: &KeyState,
    ) {
        let replica_map = cluster_view.replica_map(target);
        let scope = replica_map.scope(target.token);
        let is_moving = replica_map.other_primaries(target.token).is_some();
        let are_all_reachable = scope.iter().all(|node| cluster_view.is_reachable(*node));
        if is_moving || !are_all_reachable {
            return;
        }
        let others = scope.into_iter().filter(|node| *node != ctx.config.node);
        let (primaries, fallbacks) = others.partition(|node| cluster_view.primaries(target).contains(node));
        let mut read = FullRead {
            target: target.clone(),
            plan: ctx.plan,
            started_at: ctx.now,
            written_at: Millis(state.stamp().millis),
            digest: state.digest_of_versions(),
            seen: state.seen(),
            shared: seen_or_inherited(state),
            awaited: Vec::new(),
            unasked: primaries,
            is_used: false,
        };
        let op = ctx.op();
        read.ask_all(ctx, cluster_view, op, fallbacks);
        read.ask_primaries_if_due(ctx, cluster_view, op);
        self.insert(op, read);
    }

    fn insert(&mut self, op: OpId, mut read: FullRead) {
        // The key may be a slice of a request's buffer, which must not be kept alive.
        read.target.key = Bytes::copy_from_slice(&read.target.key);
        if let Some(former) = self.by_storage_key.insert(read.target.storage_key.clone(), op) {
            self.reads.remove(&former);
        }
        self.reads.insert(op, read);
        if self.reads.len() > KEYS_MAX
            && let Some((_, oldest)) = self.reads.pop_first()
        {
            self.by_storage_key.remove(&oldest.target.storage_key);
        }
    }

    pub(crate) fn is_running(&self, op: OpId) -> bool {
        self.reads.get(&op).is_some_and(|read| !read.awaited.is_empty())
    }

    /// Handles a reply. Returns the action that merges its state into the local copy.
    pub(crate) fn on_reply(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        from: NodeId,
        op: OpId,
        answer: &ReadAnswer,
    ) -> Option<Action> {
        let read = self.reads.get_mut(&op)?;
        let is_dropped = cluster_view.metadata_service.by_id(read.target.entry.id).is_none();
        if is_dropped || read.plan != ctx.plan || !read.awaited.contains(&from) {
            return None;
        }
        let state = match answer {
            ReadAnswer::Same | ReadAnswer::State(None) => None,
            ReadAnswer::State(Some(_)) => Some(state_in(answer, &read.target)?),
            ReadAnswer::Rebuilding(_) | ReadAnswer::Refused(_) => return None,
        };
        read.awaited.retain(|node| *node != from);
        read.ask_primaries_if_due(ctx, cluster_view, op);
        if *answer != ReadAnswer::Same && cluster_view.primaries(&read.target).contains(&from) {
            read.shared =
                read.shared.intersection(&state.as_ref().map(seen_or_inherited).unwrap_or_default());
        }
        let state = state?;
        read.seen.join(&state.seen());
        Some(Action::Learn { target: read.target.clone(), destination: Destination::Object, state })
    }

    /// Returns whether an operation on `state` may forget old ids. A full read allows that once.
    pub(super) fn take(&mut self, storage_key: &Bytes, state: &Fragments) -> bool {
        let Some(read) = self.by_storage_key.get(storage_key).and_then(|op| self.reads.get_mut(op)) else {
            return false;
        };
        let is_fresh = Millis(state.stamp.millis) <= read.written_at.after(PERIOD_MS);
        let may_forget =
            !read.is_used && read.awaited.is_empty() && is_fresh && read.seen.within(&state.seen());
        read.is_used |= may_forget;
        may_forget
    }
}
