//! Connects the census (key counts) to the node, and passes its finished pages to the coordinator.

use super::Node;
use crate::base::id::Millis;
use crate::cluster::placement::Placement;
use crate::protocol::event::Effects;
use crate::runtime::step::StepContext;
use crate::services::census::Census;

impl Node {
    /// Calls a census handler, then passes finished pages to the coordinator.
    pub(super) fn enter_census(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Census, &mut StepContext, &Placement),
    ) {
        let members = self.members_now();
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let place =
            Placement { own: self.node_services.config.node, ring, metadata_service, copies, members };
        handler(&mut self.census, &mut self.node_services.step_context(now, effects), &place);
        for (page, ended) in self.census.ended() {
            self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                component.page_found(ctx, cluster_view, page, ended)
            });
        }
    }
}
