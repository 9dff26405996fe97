//! Connects the replica to the node: implements [`Neighbours`] for it and runs its follow-up actions.

use super::Node;
use crate::base::id::{Millis, NodeId, OpId, Ticket};
use crate::base::mutant::mutant;
use crate::base::ring::Ring;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::config::Config;
use crate::model::leaf::Share;
use crate::model::plugin::PluginAnswer;
use crate::model::request::Problem;
use crate::model::target::Target;
use crate::model::version::{Digest, KeyState, Siblings};
use crate::protocol::event::{Effects, Record, WriteOp};
use crate::protocol::message::atomic::{AtomicMessage, Phase, Vote};
use crate::protocol::message::{Message, Refusal};
use crate::request_path::atomic::Proposer;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::replica::{Action, Completion, Neighbours, Replica};
use crate::request_path::writes::{DotIssuer, Writes};
use crate::runtime::draft::{Applied, Applying, Draft, OperationStep, SentDraft};
use crate::runtime::step::StepContext;
use crate::services::anti_entropy::{AntiEntropy, TreeWrite};
use crate::services::change_log::{ChangeLogs, LogView};
use crate::services::handoff::{Hints, Kept};
use crate::services::tombstone_gc::{CloseOutcome, GcMarkers, TombstoneGc, TombstoneGcMessage, collector};
use crate::services::transfer::Transfers;

/// The components behind [`Neighbours`]. The replica sees only the trait, not these fields.
pub(super) struct ReplicaNeighbours<'a> {
    config: &'a Config,
    ring: &'a Ring,
    metadata_service: &'a MetadataService,
    membership: &'a mut Membership,
    writes: &'a mut Writes,
    proposer: &'a mut Proposer,
    tombstone_gc: &'a mut TombstoneGc,
    anti_entropy: &'a mut AntiEntropy,
    hints: &'a mut Hints,
    transfers: &'a mut Transfers,
    change_logs: &'a mut ChangeLogs,
}

impl Node {
    /// Calls a replica handler, then runs the actions that it queued.
    pub(super) fn enter_replica(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Replica, &mut StepContext, &mut ReplicaNeighbours),
    ) {
        let Node {
            node_services,
            metadata_service,
            membership,
            writes,
            proposer,
            tombstone_gc,
            anti_entropy,
            hints,
            transfers,
            change_logs,
            ..
        } = self;
        let ctx = &mut node_services.step_context(now, effects);
        let config = ctx.config;
        let mut components = ReplicaNeighbours {
            config,
            ring: metadata_service.ring(),
            metadata_service,
            membership,
            writes,
            proposer,
            tombstone_gc,
            anti_entropy,
            hints,
            transfers,
            change_logs,
        };
        handler(&mut self.replica, ctx, &mut components);
        self.run_replica_actions(now, effects);
    }

    fn run_replica_actions(&mut self, now: Millis, effects: &mut Effects) {
        // The replica's calls to these components may have queued actions.
        let (write_action_count, proposer_action_count) =
            (self.writes.actions.commit(), self.proposer.actions.commit());
        for _ in 0..self.replica.actions.commit() {
            match self.replica.actions.take() {
                Action::Gather(target, wanted) => self.enter_hints(now, effects, |component, ctx, place| {
                    component.gather(ctx, place, &target, wanted)
                }),
                Action::Stored(_) if self.coordinator.watches.is_unused() => {}
                Action::Stored(storage_key) => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.key_changed(ctx, cluster_view, &storage_key)
                    })
                }
                Action::Settle(target) => {
                    self.enter_proposer(now, effects, |component, ctx, cluster_view| {
                        component.settle(ctx, cluster_view, target)
                    })
                }
                Action::Conflict(target, latest) => self.conflict_seen(now, &target, latest, effects),
            }
        }
        self.run_write_actions(now, write_action_count, effects);
        self.run_proposer_actions(now, proposer_action_count, effects);
    }
}

impl ReplicaNeighbours<'_> {
    fn enter_writes<T>(&mut self, handler: impl FnOnce(&mut Writes, &mut DotIssuer) -> T) -> T {
        let ReplicaNeighbours {
            config,
            ring,
            metadata_service,
            membership,
            tombstone_gc: TombstoneGc { gc_markers, checkpoints, .. },
            ..
        } = self;
        handler(
            self.writes,
            &mut DotIssuer { config, ring, metadata_service, gc_markers, membership, checkpoints },
        )
    }
}

impl Neighbours for ReplicaNeighbours<'_> {
    fn cluster_view(&self) -> ClusterView<'_> {
        let ReplicaNeighbours { config, ring, metadata_service, membership, tombstone_gc, .. } = self;
        ClusterView { config, ring, metadata_service, membership, gc_markers: &tombstone_gc.gc_markers }
    }

    fn membership(&mut self) -> &mut Membership {
        self.membership
    }

    fn complete(&mut self, ctx: &mut StepContext, completions: Vec<Completion>, result: Result<(), Refusal>) {
        let own = self.config.node;
        for completion in completions {
            match completion {
                Completion::Peer { to, op } => {
                    ctx.send(to, Message::Replicated { plan: ctx.plan, op, result })
                }
                Completion::Vote { to, op, vote } => {
                    let vote = if result.is_ok() { vote } else { Vote::Unable };
                    ctx.send(to, Message::Atomic(ctx.plan, AtomicMessage::Vote { op, vote }))
                }
                Completion::Own { replication, .. } if result.is_ok() => {
                    self.enter_writes(|component, issuer| {
                        component.acknowledged(ctx, &issuer.cluster_view(), replication, own)
                    });
                }
                // The other replicas may still meet the quorum.
                Completion::Own { .. } => {}
                Completion::HintStored(kept) => self.hints.stored(kept),
                Completion::AntiEntropy { id, .. } => self.anti_entropy.on_ingested(id, result.is_ok()),
                Completion::Transfer { intake } => self.transfers.on_ingested(ctx, intake, result.is_ok()),
                Completion::Closed { coordinator, round } => {
                    if self.tombstone_gc.on_key_closed(own, coordinator, round, result.is_ok()) {
                        ctx.send(
                            coordinator,
                            Message::TombstoneGc(ctx.plan, TombstoneGcMessage::Closed { round }),
                        );
                    }
                }
            }
        }
    }

    fn apply(
        &mut self,
        ctx: &mut StepContext,
        draft: &mut Draft,
        op: OpId,
        applying: Option<&Applying>,
    ) -> Applied {
        self.enter_writes(|component, issuer| component.apply(ctx, issuer, draft, op, applying))
    }

    fn replaces_all(&self, op: OpId, siblings: &Siblings) -> bool {
        !mutant!(self.config, ContextIgnored) && self.writes.replaces_all(op, siblings)
    }

    fn start_operation(&mut self, ctx: &mut StepContext, draft: &mut Draft, op: OpId) -> OperationStep {
        self.enter_writes(|component, issuer| component.start_operation(ctx, issuer, draft, op))
    }

    fn on_operation_result(
        &mut self,
        ctx: &mut StepContext,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        answer: PluginAnswer,
    ) -> OperationStep {
        self.enter_writes(|component, issuer| {
            component.on_operation_result(ctx, issuer, draft, applying, epoch, answer)
        })
    }

    fn replicate(&mut self, ctx: &mut StepContext, draft: &Draft, record: &Record) -> SentDraft {
        self.enter_writes(|component, issuer| component.replicate(ctx, &issuer.cluster_view(), draft, record))
    }

    fn pass_on(
        &mut self,
        ctx: &mut StepContext,
        target: &Target,
        record: &Record,
        coordinator: Option<(NodeId, OpId)>,
    ) -> Vec<NodeId> {
        self.enter_writes(|component, issuer| {
            component.pass_on(ctx, &issuer.cluster_view(), (target, record), coordinator)
        })
    }

    fn refuse(&mut self, ctx: &mut StepContext, op: OpId, problem: Problem) {
        self.enter_writes(|component, issuer| component.refuse(ctx, &issuer.cluster_view(), op, problem));
    }

    fn give_up(&mut self, ctx: &mut StepContext, op: OpId) {
        self.enter_writes(|component, issuer| component.give_up(ctx, &issuer.cluster_view(), op));
    }

    fn committed(&mut self, ctx: &mut StepContext, draft: &mut Draft, writes: Vec<OpId>) {
        self.enter_writes(|component, issuer| {
            component.committed(ctx, &issuer.cluster_view(), draft, writes)
        });
    }

    fn own_copy_loaded(
        &mut self,
        ctx: &mut StepContext,
        round: OpId,
        own: Option<&KeyState>,
    ) -> Option<(Phase, Option<Digest>)> {
        let ReplicaNeighbours {
            config,
            ring,
            metadata_service,
            membership,
            tombstone_gc,
            proposer,
            writes,
            ..
        } = self;
        let cluster_view =
            ClusterView { config, ring, metadata_service, membership, gc_markers: &tombstone_gc.gc_markers };
        let wall = membership.wall_time(ctx.now);
        proposer
            .own_copy_loaded(ctx, &cluster_view, round, own, |op, own| writes.may_need_round(op, own, wall))
    }

    fn gc_markers(&mut self) -> &mut GcMarkers {
        &mut self.tombstone_gc.gc_markers
    }

    fn note_collectable(&mut self, now: Millis, target: &Target, state: &KeyState) {
        let (config, metadata_service, membership) = (self.config, self.metadata_service, &*self.membership);
        let collects = || {
            config.collect_period_ms > 0
                && collector(metadata_service, membership, target) == Some(config.node)
        };
        self.tombstone_gc.note(now, target, state, membership, collects);
    }

    fn collect(&mut self, target: &Target, state: &KeyState, is_stored: bool) -> Option<CloseOutcome> {
        self.tombstone_gc.close_key(self.membership.actor(), target, state, is_stored)
    }

    fn change_leaf(
        &mut self,
        target: &Target,
        shares: Option<(Share, Share)>,
    ) -> (Option<WriteOp>, TreeWrite) {
        match shares {
            Some((before, after)) => self.anti_entropy.change(target, before, after),
            None => self.anti_entropy.change_unread(target),
        }
    }

    fn large_leaf_generation(&self, target: &Target) -> Option<u8> {
        self.anti_entropy.large_leaf_generation(self.config, target)
    }

    fn leaf_written(&mut self, leaf: TreeWrite, is_ok: bool) {
        self.anti_entropy.written(self.config, leaf, is_ok);
    }

    fn log_skips_repairs(&self) -> bool {
        self.change_logs
            .skips_repairs(LogView { metadata_service: self.metadata_service, membership: self.membership })
    }

    fn log_change(
        &mut self,
        ctx: &mut StepContext,
        ticket: Ticket,
        target: &Target,
        state: Option<&KeyState>,
    ) -> Option<WriteOp> {
        // `target` may have been made before the feed began, so its settings do not tell.
        if !self.change_logs.has_feed(target.entry.id) {
            return None;
        }
        let time =
            state.map_or_else(|| self.membership.wall_time(ctx.now), |state| Millis(state.stamp().millis));
        self.change_logs.log_change(ctx, ticket, target, state, time)
    }

    fn keep_hints(
        &mut self,
        ctx: &mut StepContext,
        of: &Target,
        primaries: &[NodeId],
        record: &Record,
    ) -> Option<(Vec<WriteOp>, Vec<Kept>)> {
        let accepted = self.hints.with_capacity_for(ctx, of, primaries, record);
        (!accepted.is_empty()).then(|| self.hints.keep(ctx, of, &accepted, Some(record)))
    }

    fn keep_markers(
        &mut self,
        ctx: &mut StepContext,
        of: &Target,
        primaries: &[NodeId],
    ) -> (Vec<WriteOp>, Vec<Kept>) {
        if primaries.is_empty() {
            return (Vec::new(), Vec::new());
        }
        self.hints.keep_markers(ctx, of, primaries)
    }
}
