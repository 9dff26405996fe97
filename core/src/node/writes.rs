//! Opens the door of the writes, and carries out what they ask of other rooms.
//!
//! In: events for writes. Out: their asks, to whom they concern. Absent: what a write does, and when it is acknowledged.

use super::Node;
use crate::admitted::Goal;
use crate::event::Effects;
use crate::id::{Millis, NodeId, OpId};
use crate::message::Refusal;
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{Context, Stamp};
use crate::writes::{Ask, Writes};

impl Node {
    /// Lets the writes do something, then carries out what they ask.
    pub(super) fn enter_writes<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Writes, &mut Turn, &Sight) -> T,
    ) -> T {
        let Node { desk, keyspaces, membership, fence, .. } = self;
        let turn = &mut desk.turn(now, effects);
        let config = turn.config;
        let sight = Sight { config, ring: keyspaces.ring(), keyspaces, membership, graves: &fence.graves };
        let result = visit(&mut self.writes, turn, &sight);
        let asks = self.writes.asks.hand_over();
        self.carry_out_of_writes(now, asks, effects);
        result
    }

    /// Carries out the `count` asks that the last visit has handed over.
    pub(super) fn carry_out_of_writes(&mut self, now: Millis, count: usize, effects: &mut Effects) {
        for _ in 0..count {
            match self.writes.asks.take() {
                Ask::Look { write, admitted, at_least } => {
                    self.enter_reads(now, effects, |room, turn, sight| {
                        room.begin(turn, sight, admitted, Goal::Look { write }, at_least, false)
                    })
                }
                Ask::Learn { target, home, state } => {
                    self.enter_replica(now, effects, |room, turn, rooms| {
                        room.learn(turn, rooms, target, home, state)
                    })
                }
                Ask::Store { write, target, home, needs_state } => {
                    self.enter_replica(now, effects, |room, turn, rooms| {
                        room.write(turn, rooms, write, target, home, needs_state)
                    })
                }
                Ask::Mark(target, primaries) => self.enter_replica(now, effects, |room, turn, rooms| {
                    room.mark(turn, rooms, &target, &primaries)
                }),
            }
        }
    }

    /// A peer says what became of a state that it was sent: a hint on its way home, or a replication.
    pub(super) fn replicated(
        &mut self,
        now: Millis,
        from: NodeId,
        op: OpId,
        result: Result<(), Refusal>,
        effects: &mut Effects,
    ) {
        if self.hints.is_leaving(op) {
            return self
                .enter_hints(now, effects, |room, turn, place| room.answered(turn, place, from, op, result));
        }
        self.enter_writes(now, effects, |room, turn, sight| {
            let Err(refusal) = result else { return room.acknowledged(turn, sight, op, from) };
            if refusal == Refusal::UnknownKeyspace {
                // The peer is told of the keyspace, so that the next write finds it there.
                sight.keyspaces.tell_head(turn, from);
            }
            room.refused_by(turn, sight, op, from);
        });
    }

    /// A key holds siblings, which its owner may have to settle.
    pub(super) fn conflict_seen(
        &mut self,
        now: Millis,
        target: &Target,
        latest: Stamp,
        effects: &mut Effects,
    ) {
        self.enter_writes(now, effects, |room, turn, sight| {
            room.write_backs.conflict_seen(turn, sight, target, latest)
        });
    }

    /// Begins the reads of the keys whose resolutions are due.
    pub(super) fn write_backs_due(&mut self, now: Millis, effects: &mut Effects) {
        let under_way = self.in_flight();
        if !self.enter_writes(now, effects, |room, turn, _| room.write_backs.woken(turn, under_way)) {
            return;
        }
        while let Some(admitted) =
            self.enter_writes(now, effects, |room, turn, sight| room.write_backs.next_read(turn, sight))
        {
            self.enter_reads(now, effects, |room, turn, sight| {
                room.begin(turn, sight, admitted, Goal::WriteBack, Context::default(), false)
            });
        }
    }

    /// Keys of a keyspace whose resolutions have stopped, as far as this node remembers them.
    pub fn stopped_resolutions(&self, keyspace: &str) -> usize {
        self.writes.write_backs.stopped_in(&self.keyspaces, keyspace).len()
    }

    /// An operator has mended whatever kept these keys from being settled.
    pub(super) fn resume_resolutions(&mut self, now: Millis, keyspace: &str) {
        self.writes.write_backs.resume(now, &mut self.desk.timers, &self.keyspaces, keyspace);
    }
}
