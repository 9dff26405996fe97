//! Opens the door of the fence, and carries out what that asks of other rooms.
//!
//! In: events for the fence. Out: what it sees of the cluster, and its asks to whom they concern. Absent: what is collected, and when.

use super::Node;
use crate::event::{Effect, Effects};
use crate::fence::{self, Ask, CollectionView, Fence, FenceMessage, Sight};
use crate::id::{Millis, NodeId};
use crate::message::Message;
use crate::placement::Placement;
use crate::replica::Replica;
use crate::turn::Turn;
use crate::writes::Writes;
use bytes::Bytes;
use std::collections::BTreeSet;

/// The rooms that know which keys are being written.
struct UnderWay<'a>(&'a Replica, &'a Writes);

impl fence::Writes for UnderWay<'_> {
    fn among(&self, objects: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        self.0.keys().chain(self.1.keys()).filter(|object| objects.contains(*object)).cloned().collect()
    }

    fn any_within(&self, from: &Bytes, to: &Bytes) -> bool {
        self.0.is_busy_within(from, to)
    }

    fn own(&self) -> Vec<Bytes> {
        self.0.own_keys().cloned().collect()
    }
}

impl Node {
    /// Lets the fence do something, then carries out what it asks.
    pub(crate) fn enter_fence<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Fence, &mut Turn, &Sight) -> T,
    ) -> T {
        let members = self.members_now();
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let writes = UnderWay(&self.replica, &self.writes);
        let mut turn = self.desk.turn(now, effects);
        let sight = Sight {
            config: turn.config,
            place: Placement { own: turn.config.node, ring, keyspaces, copies, members },
            membership: &self.membership,
            identity: self.membership.identity(),
            hints: &self.hints,
            writes: &writes,
            is_settled: keyspaces.layout().moving.is_none() && self.transfers.is_swept(turn.plan),
        };
        let result = visit(&mut self.fence, &mut turn, &sight);
        self.carry_out_of_fence(now, effects);
        result
    }

    fn carry_out_of_fence(&mut self, now: Millis, effects: &mut Effects) {
        for ask in self.fence.asks() {
            match ask {
                Ask::Tell(to, message) if to == self.desk.config.node => {
                    self.fence_message(now, to, message, effects);
                }
                Ask::Tell(to, message) => {
                    effects.push(Effect::Send { to, message: Message::Fence(self.desk.plan, message) })
                }
                Ask::Tick(behind) => {
                    let tick = self.enter_membership(now, effects, |room, turn| room.bump_tick(turn));
                    self.fence.ticked(behind, tick);
                }
                Ask::KeepMembers(ticket) => {
                    self.enter_membership(now, effects, |room, turn| room.keep_members(turn, ticket))
                }
                Ask::Close(target, round) => self
                    .enter_replica(now, effects, |room, turn, rooms| room.close(turn, rooms, target, round)),
                Ask::Seal { target, actors, did } => self.enter_writes(now, effects, |room, turn, sight| {
                    room.seal(turn, sight, target, actors, did)
                }),
                Ask::Damaged(ranges) => self.damage_told(now, ranges, effects),
                Ask::Met(target, state) => self.enter_replica(now, effects, |room, turn, rooms| {
                    room.met_on_disk(turn, rooms, &target, &state)
                }),
                Ask::Forget(actors) => {
                    self.enter_membership(now, effects, |room, turn| room.forget_actors(turn, &actors))
                }
            }
        }
    }

    /// A member says something of a collection.
    pub(super) fn fence_message(
        &mut self,
        now: Millis,
        from: NodeId,
        message: FenceMessage,
        effects: &mut Effects,
    ) {
        self.enter_fence(now, effects, |fence, turn, sight| fence.message(turn, sight, from, message));
    }

    /// A period of collection.
    pub(super) fn collect_period(&mut self, now: Millis, effects: &mut Effects) {
        if self.enter_fence(now, effects, Fence::period) {
            self.enter_fence(now, effects, |fence, _, _| fence.close_again());
            self.enter_fence(now, effects, Fence::own_period);
            self.enter_fence(now, effects, Fence::roll_period);
        }
    }

    #[cfg(test)]
    pub(crate) fn walk_all(&mut self) {
        self.enter_fence(Millis(0), &mut Effects::new(), |fence, _, sight| fence.walk_all(sight));
    }

    #[cfg(test)]
    pub(crate) fn writes_under_way(&self, objects: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        fence::Writes::among(&UnderWay(&self.replica, &self.writes), objects)
    }

    /// How collection goes.
    pub fn collection(&self, now: Millis) -> CollectionView {
        self.fence.view(now, &self.desk.config, &self.keyspaces)
    }
}
