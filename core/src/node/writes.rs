//! Connects the write component to the node and runs its follow-up actions.

use super::Node;
use crate::base::id::{Millis, NodeId, OpId};
use crate::model::target::Target;
use crate::model::version::Stamp;
use crate::protocol::event::Effects;
use crate::protocol::message::Refusal;
use crate::request_path::admitted::Goal;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coverage::Coverage;
use crate::request_path::writes::{Action, DotIssuer, Writes};
use crate::runtime::step::StepContext;
use crate::services::anti_entropy::AntiEntropy;
use crate::services::tombstone_gc::TombstoneGc;
use bytes::Bytes;

impl Node {
    /// Calls a write handler, then runs the actions that it queued.
    pub(super) fn enter_writes<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Writes, &mut StepContext, &ClusterView) -> T,
    ) -> T {
        self.enter_writes_with_trees(now, effects, |component, ctx, cluster_view, _| {
            handler(component, ctx, cluster_view)
        })
    }

    pub(super) fn enter_writes_with_trees<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Writes, &mut StepContext, &ClusterView, &AntiEntropy) -> T,
    ) -> T {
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
        let result = handler(&mut self.writes, ctx, &cluster_view, &self.anti_entropy);
        let count = self.writes.actions.commit();
        self.run_write_actions(now, count, effects);
        result
    }

    /// Runs the `count` actions that the last handler queued.
    pub(super) fn run_write_actions(&mut self, now: Millis, count: usize, effects: &mut Effects) {
        for _ in 0..count {
            match self.writes.actions.take() {
                Action::PreRead { write, admitted, coverage } => {
                    self.enter_reads(now, effects, |component, ctx, cluster_view| {
                        component.begin(ctx, cluster_view, admitted, Goal::PreRead { write }, coverage, false)
                    })
                }
                Action::Learn { target, destination, state } => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.learn(ctx, components, target, destination, state)
                    })
                }
                Action::Store { write, target, destination, needs_state } => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.write(ctx, components, write, target, destination, needs_state)
                    })
                }
                Action::Log { write, keyspace, level, ttl_ms, entry } => {
                    self.enter_coordinator(now, effects, |component, ctx, _| {
                        component.log_merge(ctx, write, &keyspace, level, ttl_ms, &entry)
                    })
                }
                Action::Propose { write, target, deadline, entry } => {
                    self.enter_proposer(now, effects, |component, ctx, cluster_view| {
                        component.begin_checked(ctx, cluster_view, write, target, deadline, entry)
                    })
                }
                Action::Evaluate(storage_key) => self.evaluate(now, &storage_key, effects),
                Action::Evaluated(round, evaluated) => {
                    self.enter_proposer(now, effects, |component, ctx, cluster_view| {
                        component.evaluated(ctx, cluster_view, round, evaluated)
                    })
                }
                Action::Mark(target, primaries) => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.mark(ctx, components, &target, &primaries)
                    })
                }
            }
        }
    }

    /// Applies the checked writes of a key's round, until one has to wait.
    pub(super) fn evaluate(&mut self, now: Millis, storage_key: &Bytes, effects: &mut Effects) {
        let Node { node_services, metadata_service, membership, tombstone_gc, .. } = self;
        let ctx = &mut node_services.step_context(now, effects);
        let TombstoneGc { gc_markers, checkpoints, .. } = tombstone_gc;
        let (config, ring) = (ctx.config, metadata_service.ring());
        let issuer = &mut DotIssuer { config, ring, metadata_service, gc_markers, membership, checkpoints };
        self.writes.evaluate(ctx, issuer, storage_key);
        let count = self.writes.actions.commit();
        self.run_write_actions(now, count, effects);
    }

    /// Handles a peer's acknowledgement or rejection of a replayed hint or a replicated state.
    pub(super) fn on_replicated(
        &mut self,
        now: Millis,
        from: NodeId,
        op: OpId,
        result: Result<(), Refusal>,
        effects: &mut Effects,
    ) {
        if self.coordinator.is_gathering(op) {
            return self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                component.on_imported(ctx, cluster_view, (op, from), result.is_ok())
            });
        }
        if self.reads.awaits_repairs(op) {
            return self.enter_reads(now, effects, |component, ctx, cluster_view| {
                component.on_repaired(ctx, cluster_view, (op, from), result)
            });
        }
        if self.hints.is_replaying(op) {
            return self.enter_hints(now, effects, |component, ctx, place| {
                component.answered(ctx, place, from, op, result)
            });
        }
        self.enter_writes(now, effects, |component, ctx, cluster_view| {
            let Err(refusal) = result else { return component.acknowledged(ctx, cluster_view, op, from) };
            if refusal == Refusal::UnknownKeyspace {
                // Announce the metadata, so that the peer knows the keyspace by the next write.
                cluster_view.metadata_service.send_head(ctx, from);
            }
            component.refused_by(ctx, cluster_view, op, from);
        });
    }

    /// Reports that a key has siblings, so that its owner can schedule a write-back.
    pub(super) fn conflict_seen(
        &mut self,
        now: Millis,
        target: &Target,
        latest: Stamp,
        effects: &mut Effects,
    ) {
        self.enter_writes(now, effects, |component, ctx, cluster_view| {
            component.write_backs.conflict_seen(ctx, cluster_view, target, latest)
        });
    }

    /// Asks for a search for conflicts that have no write-back scheduled.
    pub(super) fn request_conflict_sweep(&mut self, now: Millis, effects: &mut Effects) {
        self.writes.write_backs.sweep.request(&mut self.node_services.step_context(now, effects));
    }

    /// Starts the reads for keys whose write-backs are due.
    pub(super) fn write_backs_due(&mut self, now: Millis, effects: &mut Effects) {
        let in_flight = self.in_flight();
        if !self.enter_writes(now, effects, |component, ctx, _| component.write_backs.woken(ctx, in_flight)) {
            return;
        }
        while let Some(admitted) = self.enter_writes(now, effects, |component, ctx, cluster_view| {
            component.write_backs.next_read(ctx, cluster_view)
        }) {
            self.enter_reads(now, effects, |component, ctx, cluster_view| {
                component.begin(ctx, cluster_view, admitted, Goal::WriteBack, Coverage::default(), false)
            });
        }
    }

    /// Returns how many keys of a keyspace have their write-backs stopped, as far as this node remembers.
    pub fn stopped_resolutions(&self, keyspace: &str) -> usize {
        self.writes.write_backs.stopped_in(&self.metadata_service, keyspace).len()
    }

    /// Resumes the stopped write-backs of a keyspace, after an operator has fixed the cause.
    pub(super) fn resume_resolutions(&mut self, now: Millis, keyspace: &str) {
        self.writes.write_backs.resume(now, &mut self.node_services.timers, &self.metadata_service, keyspace);
    }
}
