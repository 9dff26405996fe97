//! Connects the coordinator to the node, and passes admitted requests to `reads`, `writes`, `scan` and
//! `census`.

use super::Node;
use crate::base::id::Millis;
use crate::model::request::Show;
use crate::protocol::event::Effects;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coordinator::{Action, Coordinator};
use crate::runtime::step::StepContext;

impl Node {
    /// Calls a coordinator handler, then runs the actions that it queued.
    pub(super) fn enter_coordinator(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Coordinator, &mut StepContext, &ClusterView),
    ) {
        let Node { node_services, metadata_service, membership, tombstone_gc, .. } = self;
        let ctx = &mut node_services.step_context(now, effects);
        let config = ctx.config;
        let cluster_view = ClusterView {
            config,
            ring: metadata_service.ring(),
            metadata_service,
            membership,
            gc_markers: &tombstone_gc.gc_markers,
        };
        handler(&mut self.coordinator, ctx, &cluster_view);
        self.run_coordinator_actions(now, effects);
    }

    fn run_coordinator_actions(&mut self, now: Millis, effects: &mut Effects) {
        for _ in 0..self.coordinator.actions.commit() {
            match self.coordinator.actions.take() {
                Action::Read { admitted, goal, coverage, is_hot } => {
                    self.enter_reads(now, effects, |component, ctx, cluster_view| {
                        component.begin(ctx, cluster_view, admitted, goal, coverage, is_hot)
                    })
                }
                Action::ReadDurable { admitted, goal, loggers } => {
                    self.enter_reads(now, effects, |component, ctx, cluster_view| {
                        component.begin_durable(ctx, cluster_view, admitted, goal, loggers)
                    })
                }
                Action::Write { admitted, request, flow } => {
                    self.enter_writes(now, effects, |component, ctx, cluster_view| {
                        component.begin(ctx, cluster_view, admitted, request, flow)
                    })
                }
                Action::Propose { admitted, request, has_other_proposer } => {
                    self.enter_proposer(now, effects, |component, ctx, cluster_view| {
                        component.begin(ctx, cluster_view, admitted, request, has_other_proposer)
                    })
                }
                Action::Scan(page, wanted) if wanted.show == Show::KeptCounts => {
                    self.enter_census(now, effects, |component, ctx, place| {
                        component.begin(ctx, place, page, wanted)
                    })
                }
                Action::Scan(page, wanted) => self.enter_scans(now, effects, |component, ctx, place| {
                    component.begin(ctx, place, page, wanted)
                }),
                Action::Coordinate { origin, request, deadline } => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.coordinate(ctx, cluster_view, origin, request, deadline)
                    })
                }
                Action::WriteBack(read, answer) => {
                    self.enter_writes(now, effects, |component, ctx, cluster_view| {
                        component.store_resolution(ctx, cluster_view, read, answer)
                    })
                }
                Action::MergeLogged(write, id) => {
                    self.enter_writes(now, effects, |component, ctx, cluster_view| {
                        component.on_logged(ctx, cluster_view, write, id)
                    })
                }
                Action::JoinLogged(read, answer) => {
                    self.enter_reads(now, effects, |component, ctx, cluster_view| {
                        component.view_done(ctx, cluster_view, read, answer)
                    })
                }
                Action::WriteBackPostponed => self.request_conflict_sweep(now, effects),
                Action::Probe { node, within_ms } => self
                    .enter_membership(now, effects, |component, ctx| component.probe(ctx, node, within_ms)),
                Action::PollPage(page) => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.poll_page(ctx, cluster_view, page)
                    })
                }
            }
        }
    }

    /// Returns the read-only cluster state that the request path uses.
    pub(crate) fn cluster_view(&self) -> ClusterView<'_> {
        let Node { node_services, metadata_service, membership, tombstone_gc, .. } = self;
        ClusterView {
            config: &node_services.config,
            ring: metadata_service.ring(),
            metadata_service,
            membership,
            gc_markers: &tombstone_gc.gc_markers,
        }
    }
}
