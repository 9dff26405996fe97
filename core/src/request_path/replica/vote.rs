//! The acceptor of atomic keys: answers the phases of Paxos from a key's draft (R24).
//!
//! A vote is a job of its key, and leaves as a completion. Whatever it reports is therefore durable.

use super::{ActiveKey, Completion, Job, Neighbours, Replica, jobs};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::ring::PlanVersion;
use crate::model::target::Target;
use crate::model::version::{Ballot, KeyState, Kind, codec};
use crate::protocol::message::Message;
use crate::protocol::message::atomic::{AtomicMessage, Phase, Vote};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Destination, Draft};
use crate::runtime::step::StepContext;

/// Further requests for votes on a key are dropped while it has this many jobs, as when its disk hangs.
const JOBS_MAX: usize = 64;

/// A proposer's request for this node's vote.
pub(crate) struct VoteRequest {
    pub(crate) from: NodeId,
    pub(crate) op: OpId,
    /// The plan under which the proposer counts votes.
    pub(crate) plan: PlanVersion,
    pub(crate) phase: Phase,
}

impl Replica {
    /// Has the proposer begin a round once the local copy is loaded. The proposer's own vote follows at once.
    pub(crate) fn begin_round(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        round: OpId,
    ) {
        self.enqueue(ctx, components, target, Destination::Object, Job::BeginRound(round));
    }

    /// Queues a request for a vote.
    pub(crate) fn request_vote(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        (keyspace, key): (KeyspaceId, &[u8]),
        request: VoteRequest,
    ) {
        let cluster_view = components.cluster_view();
        let target = match cluster_view.metadata_service.by_id(keyspace) {
            Some(entry) if entry.settings.policy.kind() == Kind::Atomic && !key.is_empty() => {
                Target::new(entry, key)
            }
            _ => return request.refuse(ctx),
        };
        if cluster_view.is_foreign(&target) {
            return request.refuse(ctx);
        }
        if self.active.get(&target.storage_key).is_none_or(|active| active.jobs.len() < JOBS_MAX) {
            self.enqueue(ctx, components, target, Destination::Object, Job::Vote(request));
        }
    }
}

impl VoteRequest {
    /// Tells the proposer that this node cannot vote.
    pub(super) fn refuse(self, ctx: &mut StepContext) {
        ctx.send(
            self.from,
            Message::Atomic(ctx.plan, AtomicMessage::Vote { op: self.op, vote: Vote::Unable }),
        );
    }
}

impl ActiveKey {
    /// Shows the local copy to this node's proposer, and votes on the phase that it chooses.
    pub(super) fn begin_round(&mut self, ctx: &mut StepContext, components: &mut impl Neighbours, op: OpId) {
        let Some(KeyState::Atomic(own)) = self.draft.state() else { return };
        if let Some(phase) = components.own_copy_loaded(ctx, op, Some(own)) {
            self.vote(ctx, components, VoteRequest { from: ctx.config.node, op, plan: ctx.plan, phase });
        }
    }

    pub(super) fn vote(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        request: VoteRequest,
    ) {
        let VoteRequest { from: to, op, plan, phase } = request;
        let is_early = match phase {
            Phase::Read { .. } => mutant!(ctx, ReadsUnsynced),
            Phase::Prepare { .. } => mutant!(ctx, PromiseUnsynced),
            Phase::Accept(_) => false,
        };
        let cluster_view = components.cluster_view();
        let vote = match abstention(ctx, &cluster_view, &self.draft.target, plan) {
            // A rebuild ends when the replicas are equal, which a busy key would never be without its new values.
            Some(Vote::Rebuilding) if matches!(phase, Phase::Accept(_)) => {
                cast(ctx, &cluster_view, &mut self.draft, phase);
                Vote::Rebuilding
            }
            Some(abstention) => abstention,
            None => cast(ctx, &cluster_view, &mut self.draft, phase),
        };
        let completions = vec![Completion::Vote { to, op, vote }];
        if is_early {
            return components.complete(ctx, completions, Ok(()));
        }
        jobs::extend(&mut self.completions, completions);
    }
}

/// Returns why this node must not vote on a key under `plan`, if it must not.
fn abstention(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    target: &Target,
    plan: PlanVersion,
) -> Option<Vote> {
    let ClusterView { metadata_service, membership, config, .. } = cluster_view;
    // The key may already have been handed to its next replicas, which would never learn of this vote.
    if plan != ctx.plan || !metadata_service.is_plan_durable() {
        return Some(Vote::Unable);
    }
    if mutant!(ctx, RebuildingVotes) {
        return None;
    }
    if !cluster_view.is_rebuilt((target.entry.id, target.token.slot()), false) {
        return Some(Vote::Rebuilding);
    }
    // The disk may be a replacement or an old image without knowing it yet.
    if !membership.is_verified(config) || !metadata_service.is_listed(config.node) {
        return Some(Vote::Unable);
    }
    None
}

/// Applies a phase to the draft, and returns the vote.
fn cast(ctx: &StepContext, cluster_view: &ClusterView, draft: &mut Draft, phase: Phase) -> Vote {
    let Some(KeyState::Atomic(own)) = draft.state_mut() else { return Vote::Unable };
    // A key that was collected has no promise left, so the node keeps one for all of them.
    let floor = if !mutant!(ctx, NoFloor) { cluster_view.membership.ballot_floor() } else { Ballot::ZERO };
    let highest = own.promised.max(floor);
    let known = match phase {
        Phase::Read { known } => known,
        Phase::Prepare { ballot, .. } if ballot <= highest => return Vote::Outbid(highest),
        Phase::Prepare { ballot, known } => {
            own.promised = ballot;
            draft.promised();
            known
        }
        Phase::Accept(record) => {
            let Ok(KeyState::Atomic(offered)) = codec::state(&record) else { return Vote::Unable };
            let ballot = offered.accepted;
            if ballot < own.promised || ballot <= floor {
                return Vote::Outbid(highest);
            }
            if ballot != own.accepted {
                draft.replace(KeyState::Atomic(offered), Some(record));
            }
            ballot
        }
    };
    let Some(KeyState::Atomic(own)) = draft.state() else { return Vote::Unable };
    let (promised, accepted) = (own.promised, own.accepted);
    Vote::Granted { promised, accepted, state: if accepted == known { None } else { draft.record() } }
}
