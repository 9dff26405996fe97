//! Connects the scan component to the node, and passes its finished pages to the coordinator.

use super::Node;
use crate::base::id::{Millis, OpId};
use crate::cluster::placement::Placement;
use crate::protocol::event::Effects;
use crate::runtime::step::StepContext;
use crate::services::anti_entropy::AntiEntropy;
use crate::services::scan::Scans;

impl Node {
    /// Calls a scan handler, then passes finished pages to the coordinator.
    pub(crate) fn enter_scans(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Scans<OpId>, &mut StepContext, &Placement),
    ) {
        self.enter_scans_with_trees(now, effects, |scans, ctx, place, _| handler(scans, ctx, place));
    }

    pub(super) fn enter_scans_with_trees(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Scans<OpId>, &mut StepContext, &Placement, &AntiEntropy),
    ) {
        let members = self.members_now();
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let place =
            Placement { own: self.node_services.config.node, ring, metadata_service, copies, members };
        let mut ctx = self.node_services.step_context(now, effects);
        handler(&mut self.scans, &mut ctx, &place, &self.anti_entropy);
        for (page, ended) in self.scans.ended() {
            self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                component.page_found(ctx, cluster_view, page, ended)
            });
        }
    }
}
