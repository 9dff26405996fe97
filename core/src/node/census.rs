//! Opens the door of the census.
//!
//! In: questions for kept counts, answers of replicas. Out: pages, to whoever wants to show them. Absent: who is asked.

use super::Node;
use crate::census::Census;
use crate::event::Effects;
use crate::id::Millis;
use crate::placement::Placement;
use crate::turn::Turn;

impl Node {
    /// Lets the census do something, then goes on with the pages that it has ended.
    pub(super) fn enter_census(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Census, &mut Turn, &Placement),
    ) {
        let mut members = self.members_now();
        // Those of the earlier release keep no counts.
        members.reachable.retain(|node| self.sight().speaks_v4(*node));
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let place = Placement { own: self.desk.config.node, ring, keyspaces, copies, members };
        visit(&mut self.census, &mut self.desk.turn(now, effects), &place);
        for (page, ended) in self.census.ended() {
            self.enter_coordinator(now, effects, |room, turn, sight| {
                room.page_found(turn, sight, page, ended)
            });
        }
    }
}
