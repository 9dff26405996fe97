//! Schedules anti-entropy rounds, rate-limits outgoing states, and records which ranges were proven equal.
//!
//! A round starts once per jittered period, or more often if the node has many partners. It goes to the peer
//! whose last round was longest ago. No round starts while another with the same datacenter is running,
//! except in `pull`. The recorded proofs end a
//! rebuild and an operator's repair, and operators see them as [`RepairView`]s.

use super::AntiEntropy;
use super::range_sums::Summing;
use super::round::{RepairRound, send};
use super::shared::SlotSet;
use crate::base::budget::KEY_COST_BYTES;
use crate::base::counters::Counters;
use crate::base::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::base::ring::{Datacenter, Factors};
use crate::cluster::placement::Placement;
use crate::model::rebuilt::Branches;
use crate::protocol::message::exchange::Exchange;
use crate::runtime::step::{StepContext, Timer, Timers};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A node has a round with each of its partners within this many periods, however many partners it has.
const PERIODS_FOR_ALL: u64 = 6;
/// The maximum number of messages that wait for the rate limit.
const OUTBOX_MAX: usize = 256;
/// The pause between rounds during a rebuild or a repair that an operator requested.
pub(crate) const REBUILD_PAUSE_MS: u64 = 250;
/// An operator's repair request expires after this long, because under a steady stream of writes something
/// may always differ.
const REPAIR_REQUEST_TIMEOUT_MS: u64 = 3_600_000;

/// Work that waits for the rate limit. Messages and reads share one queue, so that neither starves the other.
pub(super) enum Paced {
    Send(NodeId, Box<Exchange>),
    /// Reads the next keys that a slot work lists.
    Heads(OpId),
    /// Reads the next page of a range that is being added up.
    Sum(Box<Summing>),
}

/// The results of comparing one keyspace with one peer.
#[derive(Default)]
pub(crate) struct RepairStatus {
    /// When all branches were last found equal at once.
    all_proven: Option<Millis>,
    /// When each branch was last found equal, if that was after `all_proven`.
    proven: BTreeMap<u8, Millis>,
    differing: BTreeSet<u8>,
    keys_sent: u64,
    bytes_sent: u64,
}

impl RepairStatus {
    /// Returns the branches that have been found equal at least once.
    pub(super) fn proven_branches(&self) -> Branches {
        let mut branches = if self.all_proven.is_some() { Branches::ALL } else { Branches::default() };
        self.proven.keys().for_each(|branch| branches.insert(*branch));
        branches
    }

    /// Returns the time since which every shared branch has been found equal at least once.
    fn equal_since(&self, shared: &SlotSet) -> Option<Millis> {
        if self.proven.is_empty() {
            return self.all_proven;
        }
        shared.branches().map(|branch| self.proven.get(&branch).copied().or(self.all_proven)).min().flatten()
    }
}

/// Comparison results by keyspace and peer.
pub(crate) type Proofs = BTreeMap<(KeyspaceId, NodeId), RepairStatus>;

/// The repair status between this node and a peer, summarized over all keyspaces with the same replication factor.
#[derive(Clone, Debug, PartialEq)]
pub struct RepairView {
    /// The number of replicas, in all datacenters together.
    pub replicas: usize,
    /// The number of keyspaces with that replication factor.
    pub keyspaces: usize,
    /// The name of the keyspace that was proven equal longest ago. Ties go to the one with the most differing
    /// branches.
    pub keyspace: String,
    /// The other node.
    pub peer: NodeId,
    /// How long ago the shared data was last found equal, taking the oldest of all ranges. `None` if some
    /// range has not been found equal since this node started.
    pub proven_equal_ms_ago: Option<u64>,
    /// How many of the 256 ranges differed, or were being written to, when last compared. This is the maximum
    /// over the keyspaces.
    pub branches_differing: usize,
    /// How many of the 256 ranges the two nodes share.
    pub branches: usize,
    /// The number of states sent to the peer to repair missing or lost data.
    pub keys_sent: u64,
    /// The total size of those states, in bytes.
    pub bytes_sent: u64,
}

impl AntiEntropy {
    /// Returns the repair status for each peer and replication factor.
    pub(crate) fn views(&mut self, now: Millis, place: &Placement) -> Vec<RepairView> {
        let mut classes = BTreeMap::<&Factors, Vec<_>>::new();
        for entry in place.metadata_service.all() {
            classes.entry(place.replica_map(&entry).factors()).or_default().push(entry);
        }
        let (mut views, unknown) = (Vec::new(), RepairStatus::default());
        for ((factor, _), entries) in classes {
            let replicas = factor.total() as usize;
            for (&peer, shared) in self.shared.sets(place.replica_map(&entries[0]), place.own) {
                let of = |id| self.proofs.get(&(id, peer)).unwrap_or(&unknown);
                let known: Vec<_> = entries.iter().map(|entry| (&entry.name, of(entry.id))).collect();
                let lags = known
                    .iter()
                    .map(|(name, known)| (known.equal_since(shared), Reverse(known.differing.len()), *name));
                let Some((equal_since, _, keyspace)) = lags.min() else { continue };
                let known = || known.iter().map(|(_, known)| known);
                views.push(RepairView {
                    replicas,
                    keyspaces: entries.len(),
                    keyspace: keyspace.clone(),
                    peer,
                    proven_equal_ms_ago: equal_since.map(|at| now.since(at)),
                    branches_differing: known().map(|known| known.differing.len()).max().unwrap_or(0),
                    branches: shared.branches().count(),
                    keys_sent: known().map(|known| known.keys_sent).sum(),
                    bytes_sent: known().map(|known| known.bytes_sent).sum(),
                });
            }
        }
        views
    }

    /// Returns the keyspaces that were found entirely equal with some peer at time `at`.
    #[cfg(test)]
    pub(crate) fn proven_at(&self, at: Millis) -> BTreeSet<KeyspaceId> {
        let is_proven = |known: &RepairStatus| {
            known.all_proven == Some(at) || known.proven.values().filter(|then| **then == at).count() == 256
        };
        self.proofs.iter().filter(|(_, known)| is_proven(known)).map(|((id, _), _)| *id).collect()
    }

    /// Returns whether any comparison result is recorded for a keyspace.
    #[cfg(test)]
    pub(crate) fn has_proofs_of(&self, keyspace: KeyspaceId) -> bool {
        self.proofs.keys().any(|(id, _)| *id == keyspace)
    }

    /// Reschedules the next round to `at`.
    pub(crate) fn begin_round_at(&mut self, timers: &mut Timers, at: Millis) {
        timers.clear(self.round_at, Timer::AntiEntropy);
        self.round_at = at;
        timers.set(at, Timer::AntiEntropy);
    }

    /// Schedules the next round early if a rebuild or a requested repair is unfinished. Otherwise the next
    /// round starts with its period.
    pub(super) fn after_round(&mut self, ctx: &mut StepContext, place: &Placement) {
        if !self.end_rebuild(place) || self.is_repair_pending(ctx, place) {
            let at = ctx.now.after(REBUILD_PAUSE_MS);
            self.begin_round_at(ctx.timers(), at);
        }
    }

    /// Starts a full repair at an operator's request.
    pub(crate) fn repair_now(&mut self, now: Millis, timers: &mut Timers) {
        self.repair_requested_at = Some(now);
        self.begin_round_at(timers, now);
    }

    /// Returns whether an operator's repair request is still unfinished, and clears it if not.
    fn is_repair_pending(&mut self, ctx: &mut StepContext, place: &Placement) -> bool {
        let Some(since) = self.repair_requested_at else { return false };
        if ctx.now.since(since) > REPAIR_REQUEST_TIMEOUT_MS
            || self.is_proven(place, since, |peer| !place.is_reachable(peer))
        {
            self.repair_requested_at = None;
        }
        self.repair_requested_at.is_some()
    }

    /// Returns whether every shared range has been found equal since `since`, with every peer except those
    /// that `is_excused` accepts. With another datacenter, a complete round is enough.
    pub(super) fn is_proven(
        &mut self,
        place: &Placement,
        since: Millis,
        is_excused: impl Fn(NodeId) -> bool,
    ) -> bool {
        if !self.loaded {
            return false;
        }
        let entries: Vec<_> = place.metadata_service.all().collect();
        entries.iter().all(|entry| {
            let peers = self.shared.peers(place.replica_map(entry), place.own);
            peers.into_iter().all(|peer| {
                let Some(shared) = self.shared_with(place, peer, entry.id) else { return false };
                let proven = self.proofs.get(&(entry.id, peer)).and_then(|known| known.equal_since(&shared));
                is_excused(peer) || proven.max(self.compared_at(peer, entry.id)) >= Some(since)
            })
        })
    }

    /// Discards all proofs, because this node's disk is new.
    pub(crate) fn rebuild_begins(&mut self) {
        self.proofs.clear();
        self.pull.visited.clear();
        self.pull.began_running_ms = None;
        self.rounds.values_mut().for_each(RepairRound::forget_progress);
        self.last_round_with.clear();
        self.compared.clear();
    }

    /// Handles a plan change: the shared slots may differ, and the rounds' requests will no longer be
    /// answered.
    pub(crate) fn replan(&mut self, keeps_proofs: bool) {
        self.rounds.clear();
        // A sum for a peer counts in `serving` until it ends.
        self.outbox.retain(|paced| matches!(paced, Paced::Sum(_)));
        if keeps_proofs {
            return;
        }
        (self.shared, self.roots, self.compared) = Default::default();
        self.proofs
            .values_mut()
            .for_each(|known| (known.all_proven, known.proven, known.differing) = Default::default());
    }

    /// Discards the proofs for a peer whose disk was replaced.
    pub(crate) fn forget_proofs_of(&mut self, peer: NodeId) {
        self.proofs.retain(|(_, of), _| *of != peer);
        self.last_round_with.remove(&peer);
        self.compared.remove(&peer);
        self.rounds.get_mut(&peer).into_iter().for_each(RepairRound::forget_progress);
    }

    /// Handles the period timer: schedules the next one, and starts a round with each datacenter if possible.
    /// `replaying` lists the nodes to which hints are being delivered.
    pub(crate) fn begin_rounds(&mut self, ctx: &mut StepContext, place: &Placement, replaying: &[NodeId]) {
        let period = ctx.config.anti_entropy_period_ms;
        let period = (period.saturating_mul(PERIODS_FOR_ALL) / self.shared.partners().max(1) as u64)
            .min(period)
            .max(4);
        let jitter = ctx.random_below(period / 2);
        let at = ctx.now.after(period * 3 / 4 + jitter);
        self.begin_round_at(ctx.timers(), at);
        // A disk that is not known to be current is not compared with any peer.
        if !self.loaded || !place.members.is_serving {
            return;
        }
        let mut reachable = BTreeMap::<Option<Datacenter>, Vec<NodeId>>::new();
        let peers: BTreeSet<NodeId> = place
            .metadata_service
            .replica_maps()
            .flat_map(|replica_map| self.shared.peers(replica_map, place.own))
            .collect();
        for peer in peers.into_iter().filter(|peer| place.is_reachable(*peer)) {
            reachable.entry(place.ring.datacenter_of(peer)).or_default().push(peer);
        }
        // A disk that shares no keys has no peer to wait for. That cannot be decided until a keyspace is known.
        if reachable.is_empty() && self.rounds.is_empty() && place.metadata_service.all().next().is_some() {
            self.end_rebuild(place);
        }
        // A round can take hours, and proves ranges as it goes.
        if !self.rounds.is_empty() {
            self.report_rebuilt_ranges(place);
        }
        for (datacenter, peers) in reachable {
            let idle = peers.iter().filter(|peer| !self.rounds.contains_key(*peer));
            // Each node starts after its own id. Otherwise all nodes would pick the same partner at once.
            let longest_ago =
                idle.min_by_key(|peer| (self.last_round_with.get(peer).copied(), **peer < place.own));
            let Some(&peer) = longest_ago else { continue };
            let running =
                self.rounds.keys().filter(|busy| place.ring.datacenter_of(**busy) == datacenter).count();
            let rounds_max = self.pull.rounds_max(place, &peers);
            if running >= rounds_max
                || (place.is_remote(peer) && !self.is_remote_round_due(ctx, place, &peers, replaying))
            {
                continue;
            }
            if running + 1 < rounds_max {
                let at = ctx.now.after(REBUILD_PAUSE_MS);
                self.begin_round_at(ctx.timers(), at);
            }
            self.last_round_with.insert(peer, ctx.now);
            let round = RepairRound::new(ctx.now, place, peer, self.keyspaces_with(place, peer));
            self.rounds.insert(peer, round);
            self.ask_all(ctx, place, peer);
            self.check_round(ctx, place, peer);
        }
    }

    /// Returns the keyspaces in which this node and a peer share at least one slot.
    pub(super) fn keyspaces_with(&mut self, place: &Placement, peer: NodeId) -> Vec<KeyspaceId> {
        let shared = place
            .metadata_service
            .all()
            .filter(|entry| self.shared.sets(place.replica_map(entry), place.own).contains_key(&peer));
        shared.map(|entry| entry.id).collect()
    }

    /// Returns the slots of a keyspace that this node and a peer both hold.
    pub(super) fn shared_with(
        &mut self,
        place: &Placement,
        peer: NodeId,
        keyspace: KeyspaceId,
    ) -> Option<Arc<SlotSet>> {
        let entry = place.metadata_service.by_id(keyspace)?;
        self.shared.with(place.replica_map(&entry), place.own, peer)
    }

    /// Like [`AntiEntropy::shared_with`], but returns `None` until the trees are loaded.
    pub(super) fn shared_if_loaded(
        &mut self,
        place: &Placement,
        peer: NodeId,
        keyspace: KeyspaceId,
    ) -> Option<Arc<SlotSet>> {
        if self.loaded { self.shared_with(place, peer, keyspace) } else { None }
    }

    /// Resumes sending and the rounds, once the rate limit allows it again.
    pub(crate) fn resume_sending(&mut self, ctx: &mut StepContext, place: &Placement) {
        self.resume_pulls(ctx);
        self.flush_outbox(ctx);
        self.advance_rounds(ctx, place);
    }

    /// Queues a message with heads or states behind the rate limit. Drops it if the outbox is full.
    pub(super) fn send_paced(&mut self, ctx: &mut StepContext, to: NodeId, exchange: Exchange) {
        if self.outbox.len() < OUTBOX_MAX {
            self.pace(ctx, Paced::Send(to, Box::new(exchange)));
        }
    }

    /// Queues work behind the rate limit. Each slot work and each request being served has at most one read here.
    pub(super) fn pace(&mut self, ctx: &mut StepContext, paced: Paced) {
        self.outbox.push_back(paced);
        self.flush_outbox(ctx);
    }

    /// Sends a message at once, and charges it to the rate limit.
    pub(super) fn send_charged(&mut self, ctx: &mut StepContext, to: NodeId, exchange: Exchange) {
        let keys = exchange.states().map_or(0, |(_, states)| states.len());
        self.budget.spend(exchange.size_bytes() + keys * KEY_COST_BYTES);
        send(ctx, to, exchange);
    }

    /// Starts as much queued work as the rate limit allows.
    fn flush_outbox(&mut self, ctx: &mut StepContext) {
        let rate = ctx.repair_rate();
        while !self.outbox.is_empty() {
            if let Err(at) = self.budget.check(ctx.now, rate) {
                return ctx.set_timer(at, Timer::Budget);
            }
            match self.outbox.pop_front() {
                Some(Paced::Send(to, exchange)) => self.send_charged(ctx, to, *exchange),
                Some(Paced::Heads(id)) => self.read_heads(ctx, id),
                Some(Paced::Sum(summing)) => self.read_to_sum(ctx, summing),
                None => {}
            }
        }
    }

    /// Records the number and size of states sent to a peer.
    pub(crate) fn count_sent(
        &mut self,
        counters: &mut Counters,
        peer: NodeId,
        keyspace: KeyspaceId,
        keys: u64,
        bytes: u64,
    ) {
        let known = self.proofs.entry((keyspace, peer)).or_default();
        known.keys_sent += keys;
        known.bytes_sent += bytes;
        counters.exchange_keys_sent += keys;
    }

    /// Records that all branches of a keyspace were found equal.
    pub(super) fn all_proven(&mut self, now: Millis, peer: NodeId, keyspace: KeyspaceId) {
        let known = self.proofs.entry((keyspace, peer)).or_default();
        known.all_proven = Some(now);
        known.proven.clear();
        known.differing.clear();
    }

    /// Records that a branch was found equal.
    pub(super) fn proven(&mut self, now: Millis, peer: NodeId, keyspace: KeyspaceId, branch: u8) {
        let known = self.proofs.entry((keyspace, peer)).or_default();
        known.proven.insert(branch, now);
        known.differing.remove(&branch);
    }

    /// Records that exactly these branches were found to differ.
    pub(super) fn differing(&mut self, peer: NodeId, keyspace: KeyspaceId, branches: &[u8]) {
        let known = self.proofs.entry((keyspace, peer)).or_default();
        known.differing = branches.iter().copied().collect();
    }
}
