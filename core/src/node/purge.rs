//! Connects the purge component, which deletes the data of dropped keyspaces, to the node.

use super::Node;
use crate::base::id::Millis;
use crate::cluster::purge::Purge;
use crate::protocol::event::Effects;
use crate::runtime::step::StepContext;

impl Node {
    /// Calls a purge handler.
    pub(super) fn enter_purge(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Purge, &mut StepContext),
    ) {
        handler(&mut self.purge, &mut self.node_services.step_context(now, effects));
    }

    /// Finds the keyspaces that are permanently dropped, and starts purging them.
    pub(super) fn purge_due(&mut self, now: Millis, effects: &mut Effects) {
        let gone = self.metadata_service.keyspaces_to_purge();
        gone.iter().for_each(|keyspace| self.anti_entropy.forget(*keyspace));
        self.enter_purge(now, effects, |purge, ctx| purge.on_timer(ctx, &gone));
    }
}
