//! Opens the door of the transfers, and carries out what they ask of other rooms.
//!
//! In: events for them, the period. Out: their asks, to whom they concern; this node's report to the voters. Absent: which keys go where.

use super::Node;
use crate::chunk::{DiskUse, StagedChunk};
use crate::event::Effects;
use crate::id::Millis;
use crate::layout::Phase;
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::replica::{Completion, Replica};
use crate::transfer::{Ask, TransferView, Transfers};
use crate::turn::Turn;
use bytes::Bytes;

impl Node {
    /// Lets the transfers do something, then carries out what they ask.
    pub(super) fn enter_transfers<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Transfers, &mut Turn, &Placement, &Replica) -> T,
    ) -> T {
        let members = self.members_now();
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let place = Placement { own: self.desk.config.node, ring, keyspaces, copies, members };
        let result = visit(&mut self.transfers, &mut self.desk.turn(now, effects), &place, &self.replica);
        for ask in self.transfers.asks() {
            match ask {
                Ask::TakeIn { target, state, record, intake } => {
                    self.enter_replica(now, effects, |room, turn, rooms| {
                        room.take_in(turn, rooms, target, state, record, vec![Completion::Given { intake }])
                    })
                }
                Ask::Doubt { id, slots, stamp } => {
                    let (mut ops, leaves) = self.anti_entropy.change_slots(&slots);
                    ops.extend(stamp.and_then(|stamp| self.membership.register_stamped(stamp)));
                    self.transfers.doubted(&mut self.desk.turn(now, effects), id, ops, leaves);
                }
                Ask::HoldBack(id, slots) => {
                    self.replica.hold_back(id, slots);
                    self.import_on(now, effects);
                }
                Ask::Release { id, slots, leaves, are_marked, is_emptied } => {
                    let turn = &mut self.desk.turn(now, effects);
                    self.anti_entropy.slots_changed(turn, &slots, leaves, are_marked);
                    if is_emptied {
                        self.anti_entropy.slots_emptied(turn, &slots);
                    }
                    self.enter_replica(now, effects, |room, turn, rooms| room.let_through(turn, rooms, id));
                }
                Ask::Damaged(ranges) => self.damage_told(now, ranges, effects),
                Ask::Removed(ranges) => {
                    self.enter_scrub(now, effects, |room, turn, _| room.ranges_removed(turn, &ranges))
                }
            }
        }
        result
    }

    /// Says what this node's disk holds. A change of members goes by the last word.
    pub fn disk_is(&mut self, disk: DiskUse) {
        self.transfers.disk = disk;
    }

    /// A chunk counts as far as a message about keys would.
    pub(super) fn chunk_staged(&mut self, now: Millis, chunk: StagedChunk, effects: &mut Effects) {
        let counts =
            self.membership.may_speak_of_keys(chunk.from) && !self.keyspaces.is_forked_from(chunk.from);
        self.enter_transfers(now, effects, |room, turn, place, _| {
            room.chunk_staged(turn, place, chunk, counts)
        });
    }

    pub(super) fn import_on(&mut self, now: Millis, effects: &mut Effects) {
        self.enter_transfers(now, effects, |room, turn, place, replica| {
            room.import_on(turn, place, |import| replica.is_at_rest(import))
        });
    }

    /// Once in each period of gossip: this node's part of a change goes on, or is reported.
    pub(super) fn transfer_period(&mut self, now: Millis, effects: &mut Effects) {
        let (layout, own) = (self.keyspaces.layout(), self.desk.config.node);
        let (is_moving, is_leaving) = (layout.moving.is_some(), layout.is_leaving(own));
        let is_copy = layout.phase() == Some(Phase::Copy);
        // A leaver may be invited again before it has ended.
        if !is_leaving && layout.has(own) {
            self.membership.drain.stay();
        }
        if !is_moving && self.transfers.is_swept(layout.plan) {
            return;
        }
        if is_leaving && self.membership.drain.leave() {
            self.hints.hand_over(now, &mut self.desk.timers);
        }
        self.seek_strays(now, effects);
        let (is_done, copied) = self.enter_transfers(now, effects, |room, turn, place, replica| {
            room.period(turn, place, || replica.own_keys().all(|storage_key| place.holds(storage_key)));
            (room.is_done(place), room.copied(place))
        });
        if let Some(copied) = copied {
            self.keyspaces.report_copied(&mut self.desk.turn(now, effects), &self.membership, copied);
        }
        if is_moving
            && !is_copy
            && is_done
            && (!is_leaving || self.is_empty_handed())
            && self.tell_tick(now, effects)
        {
            self.keyspaces.report(&mut self.desk.turn(now, effects), &self.membership);
        }
    }

    /// In Settled the members hear of a tick behind all removals, so that they refuse an image of this disk from before: no round of
    /// collection raises the tick of a node that has left the key's scope. In Join they hear of one behind all imports (E18). False: that tick is
    /// not durable yet.
    fn tell_tick(&mut self, now: Millis, effects: &mut Effects) -> bool {
        let layout = self.keyspaces.layout();
        let has_imported = layout.phase() == Some(Phase::Join) && self.desk.counters.chunks_imported > 0;
        if layout.phase() != Some(Phase::Settled) && !has_imported {
            return true;
        }
        let (turn, membership) = (&mut self.desk.turn(now, effects), &mut self.membership);
        let tick = *self.transfers.phase_tick.get_or_insert_with(|| membership.bump_tick(turn));
        let is_durable = membership.identity().durable().tick >= tick;
        let voters = layout.voters.iter().filter(|voter| is_durable && membership.is_linked(**voter));
        voters.for_each(|voter| membership.tell_own(turn, *voter));
        is_durable
    }

    /// In Settled: whether anything is here of a key whose scope this node has left.
    fn seek_strays(&mut self, now: Millis, effects: &mut Effects) {
        if self.keyspaces.layout().phase() != Some(Phase::Settled) {
            return;
        }
        let written: Vec<Bytes> = self.replica.keys().chain(self.writes.keys()).cloned().collect();
        let is_blind =
            [Mutant::HintOutlivesScope, Mutant::HintDiesWithLeaver].map(|bug| self.desk.config.has(bug));
        let keeps_hints = self.hints.keeps_any() && !is_blind.contains(&true);
        self.enter_transfers(now, effects, |room, turn, place, _| {
            if written.iter().all(|storage_key| place.is_in_scope(storage_key)) {
                room.seek_stray_hints(turn, place, keeps_hints);
            }
        });
    }

    /// Whether nothing is here that another node may need: no hint, and no request (E23).
    fn is_empty_handed(&self) -> bool {
        let keeps_hints = self.hints.keeps_any() && !self.desk.config.has(Mutant::HintDiesWithLeaver);
        !keeps_hints && self.in_flight() == 0 && self.replica.under_way() == 0
    }

    /// How far this node is with its part of a change of members.
    pub fn transfer(&self, now: Millis) -> TransferView {
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let place =
            Placement { own: self.desk.config.node, ring, keyspaces, copies, members: self.members_now() };
        let (view, counters) = (self.transfers.view(now, &place), &self.desk.counters);
        let is_done = view.is_done && (!keyspaces.layout().is_leaving(place.own) || self.is_empty_handed());
        TransferView {
            is_done,
            keys_sent: counters.transfer_keys,
            bytes_sent: counters.transfer_bytes,
            ..view
        }
    }
}
