//! Lets a new disk pull its keys: each from one peer, and at its own rate.
//!
//! Its first round with a peer copies whatever it still lacks of that peer's keys. Until then it declines the peer's
//! rounds, which would push the same keys at the peer's rate. Several rounds run at once, but never on the same slot.
//!
//! None of this is part of a proof. The states take the write path, so GC markers apply to them.

use super::AntiEntropy;
use crate::base::budget::{Budget, KEY_COST_BYTES};
use crate::base::id::{NodeId, OpId};
use crate::cluster::placement::Placement;
use crate::model::slot_range::RANGE_SLOTS_MAX;
use crate::protocol::event::Record;
use crate::protocol::message::count_and_bytes;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// The number of peers that are pulled from at once. With the default rates, so many can fill the receiver's budget.
const DONORS_MAX: usize = 8;

/// The state of pulling a disk's keys.
#[derive(Default)]
pub(super) struct Pull {
    /// The peers with which a round has ended since the rebuild began. A declined round counts too, or two new disks
    /// would decline each other for ever.
    pub(super) visited: BTreeSet<NodeId>,
    /// This node's uptime when the first states arrived.
    pub(super) began_running_ms: Option<u64>,
    budget: Budget,
    /// The slot works that wait for the budget. Each keeps its place in its round's window, which bounds them.
    waiting: VecDeque<OpId>,
}

impl Pull {
    /// Returns whether this disk has yet to pull from a peer.
    pub(super) fn is_due(&self, place: &Placement, peer: NodeId) -> bool {
        place.members.is_rebuilding && !self.visited.contains(&peer)
    }

    /// Returns how many rounds may run at once with these peers, which are in one datacenter.
    pub(super) fn rounds_max(&self, place: &Placement, peers: &[NodeId]) -> usize {
        let has_donor = peers.iter().any(|peer| self.is_due(place, *peer) && !place.is_remote(*peer));
        if has_donor { DONORS_MAX } else { 1 }
    }

    /// Charges pulled states to the budget.
    pub(super) fn charge(&mut self, place: &Placement, states: &[(Bytes, Record)]) {
        if place.members.is_rebuilding {
            self.began_running_ms.get_or_insert(place.members.running_ms);
            let (_, bytes) = count_and_bytes(states);
            self.budget.spend(bytes as usize + states.len() * KEY_COST_BYTES);
        }
    }
}

impl AntiEntropy {
    /// Continues a slot work that has stored pulled states. In a rebuild, it first waits for the budget.
    pub(super) fn pull_next(&mut self, ctx: &mut StepContext, place: &Placement, id: OpId) {
        if !place.members.is_rebuilding {
            return self.next_run(ctx, id);
        }
        self.pull.waiting.push_back(id);
        self.resume_pulls(ctx);
    }

    /// Continues the slot works that wait, if the budget allows it.
    pub(super) fn resume_pulls(&mut self, ctx: &mut StepContext) {
        if self.pull.waiting.is_empty() {
            return;
        }
        let rate = ctx.background_rate(ctx.config.transfer_bytes_per_s);
        if let Err(at) = self.pull.budget.check(ctx.now, rate) {
            return ctx.set_timer(at, Timer::Budget);
        }
        while let Some(id) = self.pull.waiting.pop_front() {
            self.next_run(ctx, id);
        }
    }

    /// Returns whether another round is working on a slot that the round with `peer` may take next.
    pub(super) fn awaits_other_donor(&self, peer: NodeId) -> bool {
        let Some(pass) = self.rounds.get(&peer).and_then(|round| round.pass.as_ref()) else { return false };
        let others = self.rounds.iter().filter(|(other, _)| **other != peer);
        let passes = others.filter_map(|(_, round)| round.pass.as_ref());
        let mut works =
            passes.filter(|other| other.keyspace == pass.keyspace).flat_map(|it| it.works.values());
        works.any(|work| {
            let mut next = pass.slots.iter().take(usize::from(RANGE_SLOTS_MAX));
            next.any(|slot| (work.slots.first..=work.slots.last).contains(slot))
        })
    }
}
