//! Opens the door of the fence, and carries out what that asks of other rooms.
//!
//! In: events for it, states that are about to be written. Out: what it sees of the cluster, and its asks to whom they concern. Absent: what
//! is collected, and when.

use super::{Node, Purpose};
use crate::coordinator::{Change, Replication, Writing};
use crate::event::{Effect, Effects};
use crate::fence::{Ask, CollectionView, Fence, FenceMessage, LetGo, Sight, Writes, collector};
use crate::id::{Millis, NodeId, OpId, Ticket};
use crate::message::Message;
use crate::placement::Placement;
use crate::replica::{ActiveKey, Completion, Job};
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{Context, KeyState};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// What of a node tells which keys are being written.
struct UnderWay<'a> {
    active: &'a BTreeMap<Bytes, Box<ActiveKey>>,
    writing: &'a BTreeMap<OpId, Box<Writing>>,
    replications: &'a BTreeMap<OpId, Box<Replication>>,
    tickets: &'a BTreeMap<Ticket, Purpose>,
}

impl UnderWay<'_> {
    /// Registers, which are written without becoming active.
    fn registers(&self) -> impl Iterator<Item = &Bytes> {
        self.tickets.values().filter_map(|purpose| match purpose {
            Purpose::Write { register, .. } => register.as_ref(),
            _ => None,
        })
    }
}

impl Writes for UnderWay<'_> {
    fn among(&self, objects: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        let active = self.active.values().map(|active| &active.target.storage_key);
        let writing = self.writing.values().map(|writing| &writing.target.storage_key);
        let replicated = self.replications.values().map(|replication| &replication.target.storage_key);
        let all = active.chain(writing).chain(replicated).chain(self.registers());
        all.filter(|object| objects.contains(*object)).cloned().collect()
    }

    fn any_within(&self, from: &Bytes, to: &Bytes) -> bool {
        let is_active = self.active.range(from.clone()..to.clone()).next().is_some();
        is_active || self.registers().any(|key| from <= key && key < to)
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
        let (ring, keyspaces, copies) = (&self.ring, &self.keyspaces, &self.active);
        let (writing, replications) = (&self.writing, &self.replications);
        let writes = UnderWay { active: copies, writing, replications, tickets: &self.tickets };
        let sight = Sight {
            config: &self.config,
            place: Placement { own: self.config.node, ring, keyspaces, copies, members },
            membership: &self.membership,
            identity: self.membership.identity(),
            hints: &self.hints,
            writes: &writes,
        };
        let mut turn = self.desk.turn(now, &self.config, &mut self.counters, effects);
        let result = visit(&mut self.fence, &mut turn, &sight);
        self.carry_out_of_fence(now, effects);
        result
    }

    fn carry_out_of_fence(&mut self, now: Millis, effects: &mut Effects) {
        for ask in self.fence.asks() {
            match ask {
                Ask::Tell(to, message) if to == self.config.node => {
                    self.fence_message(now, to, message, effects);
                }
                Ask::Tell(to, message) => effects.push(Effect::Send { to, message: Message::Fence(message) }),
                Ask::Tick(behind) => {
                    let tick = self.enter_membership(now, effects, |room, turn| room.bump_tick(turn));
                    self.fence.ticked(behind, tick);
                }
                Ask::Close(target, (owner, round)) => {
                    let completion = Completion::Closed { owner, round };
                    self.enqueue(now, &target, Job::Close { completion }, effects);
                }
                Ask::Seal { target, actors, did } => {
                    let change = Change::Seal { actors, did };
                    self.begin_owner_write(now, target, Context::default(), change, effects);
                }
                Ask::Damaged(ranges) => self.damage_told(now, ranges, effects),
                Ask::Met(target, state) => self.met_on_disk(now, &target, &state),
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

    /// Whether this node collects a key, and folds what dead actors did there.
    pub(crate) fn collects(&self, target: &Target) -> bool {
        collector(&self.ring, &self.membership, target) == Some(self.config.node)
    }

    /// A key's state is about to be written.
    pub(crate) fn note_collectable(&mut self, now: Millis, target: &Target, state: &KeyState) {
        let (config, ring, membership) = (&self.config, &self.ring, &self.membership);
        let collects =
            || config.collect_period_ms > 0 && collector(ring, membership, target) == Some(config.node);
        self.fence.note(now, target, state, membership, collects);
    }

    /// A key is on the disk, and the write path did not see it, or not with what is known now.
    pub(crate) fn met_on_disk(&mut self, now: Millis, target: &Target, state: &KeyState) {
        self.note_collectable(now, target, state);
        // Whoever was to join them may have forgotten that with its process.
        if matches!(state, KeyState::Lattice(fragments) if fragments.len() > 1) {
            self.tend_later(now, target);
        }
    }

    /// A closed grave's key is at hand. Whether anything of it went.
    pub(crate) fn let_go(&mut self, active: &mut ActiveKey) -> bool {
        let Some(state) = &active.state else { return false };
        match self.fence.let_go(self.membership.actor(), &active.target, state) {
            Some(LetGo::Shorter(state)) => active.become_state(state),
            Some(LetGo::Gone { remains, upto }) => {
                self.membership.let_go_upto(upto);
                active.become_nothing(remains);
            }
            None => return false,
        }
        true
    }

    #[cfg(test)]
    pub(crate) fn walk_all(&mut self) {
        self.enter_fence(Millis(0), &mut Effects::new(), |fence, _, sight| fence.walk_all(sight));
    }

    #[cfg(test)]
    pub(crate) fn writes_under_way(&self, objects: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        let (writing, replications) = (&self.writing, &self.replications);
        UnderWay { active: &self.active, writing, replications, tickets: &self.tickets }.among(objects)
    }

    /// How collection goes.
    pub fn collection(&self, now: Millis) -> CollectionView {
        self.fence.view(now, &self.config, &self.keyspaces)
    }
}
