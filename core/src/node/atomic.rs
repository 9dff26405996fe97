//! Connects the proposer to the node and runs its follow-up actions.

use super::Node;
use crate::base::id::{Millis, NodeId};
use crate::base::ring::PlanVersion;
use crate::protocol::event::Effects;
use crate::protocol::message::atomic::AtomicMessage;
use crate::request_path::atomic::{Action, Proposer};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::replica::VoteRequest;
use crate::runtime::step::StepContext;

impl Node {
    /// Calls a proposer handler, then runs the actions that it queued.
    pub(super) fn enter_proposer(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Proposer, &mut StepContext, &ClusterView),
    ) {
        let Node { node_services, metadata_service, membership, tombstone_gc, .. } = self;
        let ctx = &mut node_services.step_context(now, effects);
        let cluster_view = ClusterView {
            config: ctx.config,
            ring: metadata_service.ring(),
            metadata_service,
            membership,
            gc_markers: &tombstone_gc.gc_markers,
        };
        handler(&mut self.proposer, ctx, &cluster_view);
        let count = self.proposer.actions.commit();
        self.run_proposer_actions(now, count, effects);
    }

    pub(super) fn run_proposer_actions(&mut self, now: Millis, count: usize, effects: &mut Effects) {
        for _ in 0..count {
            match self.proposer.actions.take() {
                Action::LoadOwnCopy(target, round) => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.begin_round(ctx, components, target, round)
                    })
                }
                Action::Answer(origin, outcome) => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.answer(ctx, cluster_view, origin, outcome)
                    })
                }
                Action::Evaluate(evaluation) => {
                    let storage_key = self.writes.begin_evaluation(*evaluation);
                    self.evaluate(now, &storage_key, effects)
                }
                Action::Commit { target, proposal, writes } => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.commit(ctx, components, target, *proposal, writes)
                    })
                }
                Action::Confirm(writes) => self.enter_writes(now, effects, |component, ctx, cluster_view| {
                    component.confirm_refusals(ctx, cluster_view, &writes)
                }),
                Action::Refuse(write, problem) => {
                    self.enter_writes(now, effects, |component, ctx, cluster_view| {
                        component.refuse(ctx, cluster_view, write, problem)
                    })
                }
                Action::Route { origin, request, deadline } => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.route_to_proposer(ctx, cluster_view, origin, request, deadline)
                    })
                }
            }
        }
    }

    /// Handles a proposer's request or a replica's vote.
    pub(super) fn on_atomic_message(
        &mut self,
        now: Millis,
        (from, plan): (NodeId, PlanVersion),
        message: AtomicMessage,
        effects: &mut Effects,
    ) {
        match message {
            AtomicMessage::Request { op, keyspace, key, phase, versions } => {
                self.node_services.client_work.note(now);
                self.enter_replica(now, effects, |component, ctx, components| {
                    let request = VoteRequest { from, op, plan, phase, versions };
                    component.request_vote(ctx, components, (keyspace, &key), request)
                })
            }
            AtomicMessage::Vote { op, vote } => {
                self.enter_proposer(now, effects, |component, ctx, cluster_view| {
                    component.on_vote(ctx, cluster_view, (op, from), vote)
                })
            }
        }
    }
}
