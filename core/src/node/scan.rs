//! Opens the door of the scans.
//!
//! In: questions for pages. Out: what the scans see of the cluster, and what was found to whoever wants to show it. Absent: which keys there are.

use super::Node;
use crate::event::Effects;
use crate::id::{Millis, OpId};
use crate::placement::Placement;
use crate::scan::Scans;
use crate::turn::Turn;

impl Node {
    /// Lets the scans do something, then goes on with what they found.
    pub(crate) fn enter_scans(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Scans<OpId>, &mut Turn, &Placement),
    ) {
        let mut members = self.members_now();
        // Those of the earlier release know nothing of scans, nor does whoever sits at this node while it speaks like them.
        members.reachable.retain(|node| self.sight().speaks_v4(*node));
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let place = Placement { own: self.desk.config.node, ring, keyspaces, copies, members };
        let mut turn = self.desk.turn(now, effects);
        visit(&mut self.scans, &mut turn, &place);
        for (page, ended) in self.scans.ended() {
            self.enter_coordinator(now, effects, |room, turn, sight| {
                room.page_found(turn, sight, page, ended)
            });
        }
    }
}
