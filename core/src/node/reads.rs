//! Opens the door of the reads, and carries out what they ask of other rooms.
//!
//! In: events for reads. Out: their asks, to whom they concern. Absent: who is asked, and what is shown.

use super::Node;
use crate::event::Effects;
use crate::handoff::Recipient;
use crate::id::Millis;
use crate::placement::Copies;
use crate::reads::{Ask, Reads};
use crate::sight::Sight;
use crate::turn::Turn;

impl Node {
    /// Lets the reads do something, then carries out what they ask.
    pub(super) fn enter_reads(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Reads, &mut Turn, &Sight),
    ) {
        self.enter_reads_with_copies(now, effects, |room, turn, sight, _| visit(room, turn, sight));
    }

    fn enter_reads_with_copies(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Reads, &mut Turn, &Sight, &dyn Copies),
    ) {
        let Node { desk, keyspaces, membership, fence, .. } = self;
        let turn = &mut desk.turn(now, effects);
        let config = turn.config;
        let sight = Sight { config, ring: keyspaces.ring(), keyspaces, membership, graves: &fence.graves };
        visit(&mut self.reads, turn, &sight, &self.replica);
        self.carry_out_of_reads(now, effects);
    }

    fn carry_out_of_reads(&mut self, now: Millis, effects: &mut Effects) {
        for _ in 0..self.reads.asks.hand_over() {
            match self.reads.asks.take() {
                Ask::TakeOff(op) => {
                    self.enter_reads_with_copies(now, effects, |room, turn, sight, copies| {
                        room.take_off(turn, sight, copies, op)
                    })
                }
                Ask::Gather(op, target) => self.enter_hints(now, effects, |room, turn, place| {
                    room.gather(turn, place, &target, Recipient::Read(op))
                }),
                Ask::Repair { op, target, state, record, others } => {
                    self.enter_replica(now, effects, |room, turn, rooms| {
                        room.take_in(turn, rooms, target, state, record.clone(), Vec::new())
                    });
                    self.enter_reads(now, effects, |room, turn, sight| {
                        room.repair_others(turn, sight, op, &record, &others)
                    });
                }
                Ask::Answer(origin, outcome) => self.enter_coordinator(now, effects, |room, turn, sight| {
                    room.answer(turn, sight, origin, outcome)
                }),
                Ask::Looked(write, looked) => self
                    .enter_writes(now, effects, |room, turn, sight| room.looked(turn, sight, write, looked)),
                Ask::Resolved(looked, answer) => self.enter_writes(now, effects, |room, turn, sight| {
                    room.store_resolution(turn, sight, looked, answer)
                }),
                Ask::Conflict(target, latest) => self.conflict_seen(now, &target, latest, effects),
                Ask::Tend(target) => {
                    self.enter_replica(now, effects, |room, turn, _| room.tend_later(turn, &target))
                }
            }
        }
    }
}
