//! Connects the metadata service to the node, and gives it the membership state that it depends on.

use super::Node;
use crate::base::id::{Millis, NodeId};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::layout::{Ledger, Metadata};
use crate::protocol::admin::MetadataLogView;
use crate::protocol::event::Effects;
use crate::request_path::coordinator::Coordinator;
use crate::runtime::step::StepContext;
use crate::services::change_log::ChangeLogs;

impl Node {
    /// Calls a metadata handler. New metadata may change the plan or allow this node to serve, so this then
    /// applies the plan and runs the membership actions.
    pub(crate) fn enter_metadata(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut MetadataService, &mut StepContext, &mut Membership),
    ) {
        let before = self.metadata().head;
        let mut ctx = self.node_services.step_context(now, effects);
        handler(&mut self.metadata_service, &mut ctx, &mut self.membership);
        if self.metadata().head != before {
            self.enter_change_logs(now, effects, ChangeLogs::follow_metadata);
            self.enter_coordinator(now, effects, Coordinator::watches_follow_catalog);
            self.request_conflict_sweep(now, effects);
        }
        self.follow_plan(now, effects);
        self.run_membership_actions(now, effects);
    }

    /// Gives a migrated node the metadata whose entries it has yet to propose (see [`crate::protocol::migrate`]).
    pub fn inherit(&mut self, metadata: Metadata) {
        self.metadata_service.inherit(metadata);
    }

    /// Returns the latest cluster metadata that this node knows.
    pub fn metadata(&self) -> &Metadata {
        self.metadata_service.metadata()
    }

    /// Returns the latest metadata and this node's votes on the next version. Used by checkers.
    pub fn ledger(&self) -> &Ledger {
        self.metadata_service.ledger()
    }

    /// Returns the status of the metadata log.
    pub fn metadata_log(&self) -> MetadataLogView {
        self.metadata_service.metadata_log_view(&self.node_services.config, &self.membership)
    }

    /// Returns the members whose reports the current phase of a membership change still awaits. Returns
    /// `None` if this node is not a voter, because only voters receive reports.
    pub fn awaited(&self) -> Option<Vec<NodeId>> {
        let is_voter = self.metadata_service.layout().voters.contains(&self.node_services.config.node);
        is_voter.then(|| {
            self.metadata_service.members_without_report(&self.node_services.config, &self.membership)
        })
    }

    /// Sends a member the head of this node's metadata log.
    pub(crate) fn send_head(&mut self, now: Millis, to: NodeId, effects: &mut Effects) {
        self.metadata_service.send_head(&mut self.node_services.step_context(now, effects), to);
    }

    /// Rechecks the work that waits for members to report readiness.
    pub(super) fn members_are_ready(&mut self, now: Millis, effects: &mut Effects) {
        self.enter_metadata(now, effects, |component, ctx, membership| {
            component.on_member_reports(ctx, membership)
        });
    }
}
