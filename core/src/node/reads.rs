//! Connects the read component to the node and runs its follow-up actions.

use super::Node;
use crate::base::id::Millis;
use crate::cluster::placement::Copies;
use crate::protocol::event::Effects;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::reads::{Action, Reads};
use crate::runtime::step::StepContext;
use crate::services::handoff::Recipient;

impl Node {
    /// Calls a read handler, then runs the actions that it queued.
    pub(super) fn enter_reads(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Reads, &mut StepContext, &ClusterView),
    ) {
        self.enter_reads_with_copies(now, effects, |component, ctx, cluster_view, _| {
            handler(component, ctx, cluster_view)
        });
    }

    fn enter_reads_with_copies(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Reads, &mut StepContext, &ClusterView, &dyn Copies),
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
        handler(&mut self.reads, ctx, &cluster_view, &self.replica);
        self.run_read_actions(now, effects);
    }

    fn run_read_actions(&mut self, now: Millis, effects: &mut Effects) {
        for _ in 0..self.reads.actions.commit() {
            match self.reads.actions.take() {
                Action::Start(op) => {
                    self.enter_reads_with_copies(now, effects, |component, ctx, cluster_view, copies| {
                        component.start(ctx, cluster_view, copies, op)
                    })
                }
                Action::Gather(op, target) => self.enter_hints(now, effects, |component, ctx, place| {
                    component.gather(ctx, place, &target, Recipient::Read(op))
                }),
                Action::Repair { op, target, state, record, others } => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.receive(ctx, components, target, state, record.clone(), Vec::new())
                    });
                    self.enter_reads(now, effects, |component, ctx, cluster_view| {
                        component.repair_others(ctx, cluster_view, op, &record, &others)
                    });
                }
                Action::Answer(origin, outcome) => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.answer(ctx, cluster_view, origin, outcome)
                    })
                }
                Action::PreReadDone(write, looked) => {
                    self.enter_writes(now, effects, |component, ctx, cluster_view| {
                        component.on_pre_read(ctx, cluster_view, write, looked)
                    })
                }
                Action::Resolved(looked, answer) => {
                    self.enter_writes(now, effects, |component, ctx, cluster_view| {
                        component.store_resolution(ctx, cluster_view, looked, answer)
                    })
                }
                Action::Log(resolved) => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.log_resolution(ctx, cluster_view, resolved)
                    })
                }
                Action::Recheck(storage_key, at) => self.coordinator.watches.recheck(&storage_key, at),
                Action::Shown(shown, value) => {
                    self.writes.shared.shown_values.insert(&self.node_services.config, shown, &value)
                }
                Action::Conflict(target, latest) => self.conflict_seen(now, &target, latest, effects),
                Action::ProcessOperands(target) => self.enter_replica(now, effects, |component, ctx, _| {
                    component.schedule_operands(ctx, &target)
                }),
            }
        }
    }
}
