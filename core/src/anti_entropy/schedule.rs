//! When a round begins and with whom; how fast states go; what is known to be equal.
//!
//! A round begins every period, jittered and more often among many partners, with the peer that was asked longest ago, unless one is under way: a round goes on for as
//! long as it finds much to repair. In: time, links. Out: rounds, paced messages, the view of operators. Absent: what a round does.

use super::round::{RepairRound, send};
use super::shared::SlotSet;
use super::{AntiEntropy, Ask};
use crate::budget::KEY_COST_BYTES;
use crate::counters::Counters;
use crate::event::Record;
use crate::id::{KeyspaceId, Millis, NodeId};
use crate::message::exchange::Exchange;
use crate::placement::Placement;
use crate::turn::{Timer, Timers, Turn};
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A node meets all its partners in so many periods, however many they are (E69).
const PERIODS_FOR_ALL: u64 = 6;
/// Messages that wait for the budget.
const OUTBOX_MAX: usize = 256;
/// Between two rounds of a node whose disk is being refilled, or whose operator waits.
const REFILL_PAUSE_MS: u64 = 250;
/// An operator's wish is forgotten after so long: under a stream of writes something may always differ.
const WISH_MS: u64 = 3_600_000;

/// What is known of a keyspace and a peer.
#[derive(Default)]
pub(crate) struct Known {
    /// When all branches were last found equal at once.
    all_proven: Option<Millis>,
    /// By branch, when it was last found equal since then.
    proven: BTreeMap<u8, Millis>,
    differing: BTreeSet<u8>,
    keys_sent: u64,
    bytes_sent: u64,
}

impl Known {
    /// Since when each of the shared branches was found equal at least once.
    fn equal_since(&self, shared: &SlotSet) -> Option<Millis> {
        if self.proven.is_empty() {
            return self.all_proven;
        }
        shared.branches().map(|branch| self.proven.get(&branch).copied().or(self.all_proven)).min().flatten()
    }
}

/// By keyspace and peer.
pub(crate) type Proofs = BTreeMap<(KeyspaceId, NodeId), Known>;

/// How equal this node and a peer are, in all keyspaces of one number of replicas (E70).
#[derive(Clone, Debug, PartialEq)]
pub struct RepairView {
    /// The number of replicas.
    pub replicas: usize,
    /// How many keyspaces have it.
    pub keyspaces: usize,
    /// The name of the keyspace that was proven equal longest ago; among equals, of the one in which most differs.
    pub keyspace: String,
    /// The other node.
    pub peer: NodeId,
    /// How long ago all that both hold was last found equal: the oldest of all ranges. None: some never since
    /// this node's start.
    pub proven_equal_ms_ago: Option<u64>,
    /// Of 256 ranges, those that differed, or were being written to, when they were last compared: in the keyspace with most.
    pub branches_differing: usize,
    /// Of 256 ranges, those that the two share.
    pub branches: usize,
    /// States sent to it to repair what it lacked or lost.
    pub keys_sent: u64,
    /// Their bytes.
    pub bytes_sent: u64,
}

/// How many states these are, and what they weigh.
pub(super) fn weight(states: &[(Bytes, Record)]) -> (u64, u64) {
    let bytes = |(key, record): &(Bytes, Record)| key.len() + record.head.len() + record.body.len();
    (states.len() as u64, states.iter().map(bytes).sum::<usize>() as u64)
}

impl AntiEntropy {
    /// How equal this node is with each of its peers, and since when.
    pub(crate) fn views(&mut self, now: Millis, place: &Placement) -> Vec<RepairView> {
        let mut classes = BTreeMap::<usize, Vec<_>>::new();
        for entry in place.keyspaces.all() {
            classes.entry(entry.settings.n as usize).or_default().push(entry);
        }
        let (mut views, unknown) = (Vec::new(), Known::default());
        for (replicas, entries) in classes {
            for peer in self.shared.peers(place.ring, place.own, replicas) {
                let Some(shared) = self.shared.with(place.ring, place.own, peer, replicas) else { continue };
                let of = |id| self.proofs.get(&(id, peer)).unwrap_or(&unknown);
                let known: Vec<_> = entries.iter().map(|entry| (&entry.name, of(entry.id))).collect();
                let lags = known
                    .iter()
                    .map(|(name, known)| (known.equal_since(&shared), Reverse(known.differing.len()), *name));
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

    /// The keyspaces of which all was found equal with some peer at that time.
    #[cfg(test)]
    pub(crate) fn proven_at(&self, at: Millis) -> BTreeSet<KeyspaceId> {
        let is_proven = |known: &Known| {
            known.all_proven == Some(at) || known.proven.values().filter(|then| **then == at).count() == 256
        };
        self.proofs.iter().filter(|(_, known)| is_proven(known)).map(|((id, _), _)| *id).collect()
    }

    /// Whether the result of any comparison of a keyspace is remembered.
    #[cfg(test)]
    pub(crate) fn has_proofs_of(&self, keyspace: KeyspaceId) -> bool {
        self.proofs.keys().any(|(id, _)| *id == keyspace)
    }

    /// When the next round begins, in place of when it would have.
    pub(crate) fn begin_round_at(&mut self, timers: &mut Timers, at: Millis) {
        timers.clear(self.round_at, Timer::AntiEntropy);
        self.round_at = at;
        timers.set(at, Timer::AntiEntropy);
    }

    /// A round is over: the next one begins with its period, or soon while this disk is being refilled.
    pub(super) fn after_round(&mut self, turn: &mut Turn, place: &Placement) {
        if !self.end_refill(place) || self.is_wanted_equal(turn, place) {
            let at = turn.now.after(REFILL_PAUSE_MS);
            self.begin_round_at(turn.timers(), at);
        }
    }

    /// Ends a refill that has nothing left to prove. False: this disk is still being refilled.
    fn end_refill(&mut self, place: &Placement) -> bool {
        if !place.members.is_refilling {
            return true;
        }
        // The listing of this disk begins the phase again, so that what went to the former disk is given once more.
        let awaits_listing =
            place.keyspaces.layout().moving.is_some() && !place.keyspaces.is_listed(place.own);
        let is_proven = !awaits_listing && self.is_proven(place, Millis(0), |peer| place.is_forgotten(peer));
        self.asks.extend(is_proven.then_some(Ask::Refilled));
        is_proven
    }

    /// An operator wants to know that all copies are equal.
    pub(crate) fn repair_at_once(&mut self, now: Millis, timers: &mut Timers) {
        self.wanted_since = Some(now);
        self.begin_round_at(timers, now);
    }

    /// Whether an operator still waits for that.
    fn is_wanted_equal(&mut self, turn: &mut Turn, place: &Placement) -> bool {
        let Some(since) = self.wanted_since else { return false };
        if turn.now.since(since) > WISH_MS || self.is_proven(place, since, |peer| !place.is_reachable(peer)) {
            self.wanted_since = None;
        }
        self.wanted_since.is_some()
    }

    /// Whether this node was found equal, in every range since then, to everybody that holds something of what it holds, but for
    /// those who need not be asked.
    fn is_proven(&mut self, place: &Placement, since: Millis, is_excused: impl Fn(NodeId) -> bool) -> bool {
        if !self.loaded {
            return false;
        }
        let entries: Vec<_> = place.keyspaces.all().collect();
        entries.iter().all(|entry| {
            let n = entry.settings.n as usize;
            let peers: Vec<NodeId> = self.shared.peers(place.ring, place.own, n);
            peers.into_iter().all(|peer| {
                let Some(shared) = self.shared_with(place, peer, entry.id) else { return false };
                let proven = self.proofs.get(&(entry.id, peer)).and_then(|known| known.equal_since(&shared));
                is_excused(peer) || proven >= Some(since)
            })
        })
    }

    /// This node's disk is a new one: what was proven was proven of nothing.
    pub(crate) fn refill_begins(&mut self) {
        self.proofs.clear();
        self.asked.clear();
    }

    /// The plan is another: other slots may be shared, and the round's questions are answered no more.
    pub(crate) fn replan(&mut self) {
        (self.shared, self.roots, self.round) = Default::default();
        self.outbox.clear();
        self.proofs
            .values_mut()
            .for_each(|known| (known.all_proven, known.proven, known.differing) = Default::default());
    }

    /// A member's disk is a new one: what was proven was proven of another.
    pub(crate) fn forget_proofs_of(&mut self, peer: NodeId) {
        self.proofs.retain(|(_, of), _| *of != peer);
        self.asked.remove(&peer);
    }

    /// The period is over.
    pub(crate) fn begin_round(&mut self, turn: &mut Turn, place: &Placement) {
        let period = turn.config.anti_entropy_period_ms;
        let period = (period.saturating_mul(PERIODS_FOR_ALL) / self.shared.partners().max(1) as u64)
            .min(period)
            .max(4);
        let jitter = turn.random_below(period / 2);
        let at = turn.now.after(period * 3 / 4 + jitter);
        self.begin_round_at(turn.timers(), at);
        // What an old disk holds is compared with nobody.
        if self.round.is_some() || !self.loaded || !place.members.is_serving {
            return;
        }
        let copies: BTreeSet<usize> = place.keyspaces.all().map(|entry| entry.settings.n as usize).collect();
        let peers: BTreeSet<NodeId> =
            copies.into_iter().flat_map(|n| self.shared.peers(place.ring, place.own, n)).collect();
        let reachable = peers.into_iter().filter(|peer| place.is_reachable(*peer));
        // Each node begins behind its own id, or all would ask the same partner at once.
        let longest_ago = reachable.min_by_key(|peer| (self.asked.get(peer).copied(), *peer < place.own));
        let Some(peer) = longest_ago else {
            // A disk that shares no key with anybody has nobody to wait for. One that knows no keyspace yet cannot say.
            if place.keyspaces.all().next().is_some() {
                self.end_refill(place);
            }
            return;
        };
        self.asked.insert(peer, turn.now);
        self.round = Some(RepairRound::new(peer, self.keyspaces_with(place, peer)));
        self.ask_all(turn, place);
        self.check_round(turn, place);
    }

    /// The keyspaces of which this node and a peer both hold any slot.
    pub(super) fn keyspaces_with(&mut self, place: &Placement, peer: NodeId) -> Vec<KeyspaceId> {
        let mut is_shared = |n: u32| self.shared.with(place.ring, place.own, peer, n as usize).is_some();
        place.keyspaces.all().filter(|entry| is_shared(entry.settings.n)).map(|entry| entry.id).collect()
    }

    /// The slots that this node and a peer both hold of a keyspace.
    pub(super) fn shared_with(
        &mut self,
        place: &Placement,
        peer: NodeId,
        keyspace: KeyspaceId,
    ) -> Option<Arc<SlotSet>> {
        let n = place.keyspaces.by_id(keyspace)?.settings.n as usize;
        self.shared.with(place.ring, place.own, peer, n)
    }

    /// As [`AntiEntropy::shared_with`], once this node knows its own trees.
    pub(super) fn shared_if_loaded(
        &mut self,
        place: &Placement,
        peer: NodeId,
        keyspace: KeyspaceId,
    ) -> Option<Arc<SlotSet>> {
        if self.loaded { self.shared_with(place, peer, keyspace) } else { None }
    }

    /// There is something in the budget again.
    pub(crate) fn go_on_sending(&mut self, turn: &mut Turn, place: &Placement) {
        self.empty_outbox(turn);
        self.advance_round(turn, place);
    }

    /// Sends states when the budget allows.
    pub(super) fn send_paced(&mut self, turn: &mut Turn, to: NodeId, exchange: Exchange) {
        if self.outbox.len() < OUTBOX_MAX {
            self.outbox.push_back((to, exchange));
            self.empty_outbox(turn);
        }
    }

    /// Sends what the budget allows.
    fn empty_outbox(&mut self, turn: &mut Turn) {
        let rate = turn.repair_rate();
        while !self.outbox.is_empty() {
            if let Err(at) = self.budget.ask(turn.now, rate) {
                return turn.set_timer(at, Timer::Budget);
            }
            if let Some((to, exchange)) = self.outbox.pop_front() {
                let keys = exchange.states().map_or(0, |(_, states)| states.len());
                self.budget.spend(exchange.size_bytes() + keys * KEY_COST_BYTES);
                send(turn, to, exchange);
            }
        }
    }

    /// So many states go to a peer, with so many bytes.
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

    /// All branches of a keyspace were found equal.
    pub(super) fn all_proven(&mut self, now: Millis, peer: NodeId, keyspace: KeyspaceId) {
        let known = self.proofs.entry((keyspace, peer)).or_default();
        known.all_proven = Some(now);
        known.proven.clear();
        known.differing.clear();
    }

    /// A branch was found equal.
    pub(super) fn proven(&mut self, now: Millis, peer: NodeId, keyspace: KeyspaceId, branch: u8) {
        let known = self.proofs.entry((keyspace, peer)).or_default();
        known.proven.insert(branch, now);
        known.differing.remove(&branch);
    }

    /// These branches, and no others, were found to differ.
    pub(super) fn differing(&mut self, peer: NodeId, keyspace: KeyspaceId, branches: &[u8]) {
        let known = self.proofs.entry((keyspace, peer)).or_default();
        known.differing = branches.iter().copied().collect();
    }
}
