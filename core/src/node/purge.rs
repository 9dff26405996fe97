//! Opens the door of the purge.
//!
//! In: time, answers of storage. Out: which keyspaces are gone. Absent: how their keys go.

use super::Node;
use crate::event::Effects;
use crate::id::Millis;
use crate::purge::Purge;
use crate::turn::Turn;

impl Node {
    /// Lets the purge do something.
    pub(super) fn enter_purge(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Purge, &mut Turn),
    ) {
        visit(&mut self.purge, &mut self.desk.turn(now, effects));
    }

    /// Looks which keyspaces are gone by now.
    pub(super) fn purge_due(&mut self, now: Millis, effects: &mut Effects) {
        let turn = self.desk.turn(now, effects);
        let gone = self.keyspaces.gone_keyspaces(&turn, &self.membership);
        gone.iter().for_each(|keyspace| self.anti_entropy.forget(*keyspace));
        self.enter_purge(now, effects, |purge, turn| purge.woken(turn, &gone));
    }
}
