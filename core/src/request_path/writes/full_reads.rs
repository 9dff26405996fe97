//! Reads *all* copies of a key in the background, and merges them into the local one. That proves that no write is
//! stored where this node cannot see it, which two decisions need:
//!
//! - A replicated type may forget the ids of old operations. The operation after a full read has `may_forget`.
//! - A write-back may take a missing document for deleted (see `model::version::original`).
//!
//! The fallback replicas are read before the primaries. A hint is dropped only once its primary has it, so it cannot
//! slip between the two steps.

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
    /// The writes of a missing document, as far as no copy has had them.
    missing: DotSet,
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
        // The counter itself could miss a key that is written in turn with others.
        if !xxh3_64(&dot.counter.to_le_bytes()).is_multiple_of(STARTS_ONE_IN) {
            return;
        }
        let is_recent = |read: &FullRead| ctx.now.since(read.started_at) < PERIOD_MS;
        if draft.destination == Destination::Object && !self.latest(target).is_some_and(is_recent) {
            self.start(ctx, cluster_view, target, state, DotSet::new());
        }
    }

    /// Starts a full read that looks for the `missing` writes, unless one may still finish.
    pub(super) fn search(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        target: &Target,
        state: &KeyState,
        missing: DotSet,
    ) {
        let is_running = |read: &FullRead| {
            !read.awaited.is_empty() && ctx.now.since(read.started_at) < ctx.config.timeout_ms
        };
        if !self.latest(target).is_some_and(is_running) {
            self.start(ctx, cluster_view, target, state, missing);
        }
    }

    /// Returns the writes that the key's latest search has found on no other node.
    pub(super) fn not_found(&self, target: &Target) -> DotSet {
        self.latest(target)
            .filter(|read| read.awaited.is_empty())
            .map(|read| read.missing.clone())
            .unwrap_or_default()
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
        missing: DotSet,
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
            missing,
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
        let state = state?;
        read.seen.join(&state.seen());
        if let KeyState::Causal(live) = &*state.live_at(cluster_view.membership.wall_time(ctx.now)) {
            read.missing = read.missing.minus(&live.received_by_versions());
        }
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
