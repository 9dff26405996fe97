//! Opens the door of the coordinator, and carries out what that asks of other rooms.
//!
//! In: requests, outcomes. Out: admitted requests, to `reads`, `writes`, `scan` and `census`. Absent: who coordinates what.

use super::Node;
use crate::coordinator::{Ask, Coordinator};
use crate::event::Effects;
use crate::id::Millis;
use crate::request::Show;
use crate::sight::Sight;
use crate::turn::Turn;

impl Node {
    /// Lets the coordinator do something, then carries out what it asks.
    pub(super) fn enter_coordinator(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Coordinator, &mut Turn, &Sight),
    ) {
        let Node { desk, keyspaces, membership, fence, .. } = self;
        let turn = &mut desk.turn(now, effects);
        let config = turn.config;
        let sight = Sight { config, ring: keyspaces.ring(), keyspaces, membership, graves: &fence.graves };
        visit(&mut self.coordinator, turn, &sight);
        self.carry_out_of_coordinator(now, effects);
    }

    fn carry_out_of_coordinator(&mut self, now: Millis, effects: &mut Effects) {
        for _ in 0..self.coordinator.asks.hand_over() {
            match self.coordinator.asks.take() {
                Ask::Read { admitted, goal, at_least, is_hot } => {
                    self.enter_reads(now, effects, |room, turn, sight| {
                        room.begin(turn, sight, admitted, goal, at_least, is_hot)
                    })
                }
                Ask::Write { admitted, request } => self.enter_writes(now, effects, |room, turn, sight| {
                    room.begin(turn, sight, admitted, request)
                }),
                Ask::Scan(page, wanted) if wanted.show == Show::KeptCounts => {
                    self.enter_census(now, effects, |room, turn, place| room.begin(turn, place, page, wanted))
                }
                Ask::Scan(page, wanted) => {
                    self.enter_scans(now, effects, |room, turn, place| room.begin(turn, place, page, wanted))
                }
                Ask::Get { origin, request, deadline } => {
                    self.enter_coordinator(now, effects, |room, turn, sight| {
                        room.coordinate(turn, sight, origin, request, deadline)
                    })
                }
                Ask::PageGoesOn(page) => self.enter_coordinator(now, effects, |room, turn, sight| {
                    room.page_goes_on(turn, sight, page)
                }),
            }
        }
    }

    /// What the rooms on the path of a request see.
    pub(crate) fn sight(&self) -> Sight<'_> {
        let Node { desk, keyspaces, membership, fence, .. } = self;
        Sight { config: &desk.config, ring: keyspaces.ring(), keyspaces, membership, graves: &fence.graves }
    }
}
