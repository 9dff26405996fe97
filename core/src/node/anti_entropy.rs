//! Opens the door of anti-entropy, and carries out what that asks of other rooms.
//!
//! In: events for it. Out: what it sees of the cluster, and its asks to whom they concern. Absent: what is compared, and when.

use super::Node;
use crate::anti_entropy::{AntiEntropy, Ask, RepairView};
use crate::catalog::Protocol;
use crate::event::Effects;
use crate::id::{KeyspaceId, Millis, NodeId};
use crate::placement::{Members, Placement};
use crate::replica::{Completion, Neighbours, Replica};
use crate::ring::Slot;
use crate::turn::Turn;

impl Node {
    /// The members as this node takes them to be now.
    pub(super) fn members_now(&self) -> Members {
        let all = || self.desk.config.members.iter().map(|member| member.ring.id);
        let is_earlier =
            |node: &NodeId| self.desk.config.protocol.min(self.membership.protocol_of(*node)) < Protocol::V4;
        Members {
            reachable: self.membership.linked().filter(|node| self.is_reachable(*node)).collect(),
            forgotten: all().filter(|node| self.is_forgotten(*node)).collect(),
            earlier: self.membership.linked().filter(is_earlier).collect(),
            is_serving: self.membership.is_serving(),
            is_refilling: self.membership.is_refilling(),
            is_draining: self.membership.drain.is_on(),
        }
    }

    /// Lets anti-entropy do something, then carries out what it asks.
    pub(crate) fn enter_anti_entropy(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut AntiEntropy, &mut Turn, &Placement),
    ) {
        let members = self.members_now();
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let place = Placement { own: self.desk.config.node, ring, keyspaces, copies, members };
        let mut turn = self.desk.turn(now, effects);
        visit(&mut self.anti_entropy, &mut turn, &place);
        for ask in self.anti_entropy.asks() {
            match ask {
                Ask::TakeIn { from, target, state, record, batch } => {
                    self.enter_replica(now, effects, |room, turn, rooms| {
                        Replica::tell_of_grave(turn, rooms.graves(), from, &target, &state);
                        room.take_in(
                            turn,
                            rooms,
                            target,
                            state,
                            record,
                            vec![Completion::Taken { id: batch }],
                        );
                    });
                }
                Ask::Refilled => self.enter_membership(now, effects, |room, turn| room.refilled(turn)),
            }
        }
    }

    /// Whatever waits for what was asked goes on.
    pub(super) fn anti_entropy_goes_on(&mut self, now: Millis, effects: &mut Effects) {
        while self.anti_entropy.is_waiting() {
            self.enter_anti_entropy(now, effects, AntiEntropy::go_on);
        }
    }

    /// The next round begins then.
    pub(crate) fn round_at(&mut self, at: Millis) {
        self.anti_entropy.begin_round_at(&mut self.desk.timers, at);
    }

    /// How equal this node is with each of its peers, and since when.
    pub fn repair_views(&mut self, now: Millis) -> Vec<RepairView> {
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let place =
            Placement { own: self.desk.config.node, ring, keyspaces, copies, members: Members::default() };
        self.anti_entropy.views(now, &place)
    }

    /// What this node's tree says of a slot; None if it does not know at this moment. For checks.
    pub fn leaf(&self, keyspace: KeyspaceId, slot: Slot) -> Option<crate::leaf::Sum> {
        self.anti_entropy.leaf(keyspace, slot)
    }

    /// As [`Node::leaf`], of what the tree has counted.
    pub fn tally(&self, keyspace: KeyspaceId, slot: Slot) -> Option<crate::leaf::Tally> {
        self.anti_entropy.tally(keyspace, slot)
    }
}
