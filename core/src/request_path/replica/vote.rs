//! The acceptor of atomic keys and checked writes: answers the phases of Paxos from a key's draft (R24, R26).
//!
//! A vote is a job of its key, and leaves as a completion. Whatever it reports is therefore durable.

use super::{ActiveKey, Completion, Job, Neighbours, Replica, jobs};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::limits::RECORD_BYTES_MAX;
use crate::base::mutant::mutant;
use crate::base::record::Record;
use crate::base::ring::PlanVersion;
use crate::model::target::Target;
use crate::model::version::{Digest, KeyState, Kind, codec};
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
    /// For checked writes, the digest of the proposer's versions.
    pub(crate) versions: Option<Digest>,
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

    /// Merges a chosen proposal into the local copy, and replicates that for the checked writes of its round.
    pub(crate) fn commit(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        (state, record): (KeyState, Record),
        writes: Vec<OpId>,
    ) {
        self.enqueue(ctx, components, target, Destination::Object, Job::Commit { state, record, writes });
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
            Some(entry) if entry.settings.policy.kind() != Kind::Lattice && !key.is_empty() => {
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
        let Some(own) = self.draft.state() else { return };
        if let Some((phase, versions)) = components.own_copy_loaded(ctx, op, Some(own)) {
            self.vote(
                ctx,
                components,
                VoteRequest { from: ctx.config.node, op, plan: ctx.plan, phase, versions },
            );
        }
    }

    pub(super) fn commit(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        (state, record): (KeyState, Record),
        writes: Vec<OpId>,
    ) {
        let chosen = state.ballots().1;
        self.sync(ctx, components, state, Some(record), Vec::new());
        // The merge is refused if the key would be too large.
        if self.draft.state().and_then(KeyState::consensus).is_none_or(|own| own.progress() < (chosen, true))
        {
            return writes.into_iter().for_each(|op| components.give_up(ctx, op));
        }
        components.committed(ctx, &mut self.draft, writes);
    }

    pub(super) fn vote(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        request: VoteRequest,
    ) {
        let VoteRequest { from: to, op, plan, phase, versions } = request;
        let is_early = matches!(phase, Phase::Prepare { .. }) && mutant!(ctx, PromiseUnsynced);
        let cluster_view = components.cluster_view();
        let vote = match abstention(ctx, &cluster_view, &self.draft.target, plan) {
            // A rebuild ends when the replicas are equal, which a busy key would never be without its new values.
            Some(Vote::Rebuilding) if matches!(phase, Phase::Accept(_)) => {
                cast(&cluster_view, &mut self.draft, phase, versions);
                Vote::Rebuilding
            }
            Some(abstention) => abstention,
            None => cast(&cluster_view, &mut self.draft, phase, versions),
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
    if !cluster_view.has_all_votes(target) {
        return Some(Vote::Rebuilding);
    }
    // The disk may be a replacement or an old image without knowing it yet.
    if !membership.is_verified(config) || !metadata_service.is_listed(config.node) {
        return Some(Vote::Unable);
    }
    None
}

/// Applies a phase to the draft, and returns the vote.
fn cast(cluster_view: &ClusterView, draft: &mut Draft, phase: Phase, versions: Option<Digest>) -> Vote {
    let Some(own) = draft.state() else { return Vote::Unable };
    let (kind, (promised, accepted)) = (own.kind(), own.ballots());
    let has_other_versions = versions.is_some_and(|versions| versions != own.digest_of_versions());
    // A key that was collected has no promise left, so the node keeps one for all of them.
    let floor = cluster_view.membership.ballot_floor();
    let highest = promised.max(floor);
    let is_known = match phase {
        Phase::Read { known } => accepted == known && !has_other_versions,
        Phase::Prepare { ballot, .. } if ballot <= highest => return Vote::Outbid(highest),
        Phase::Prepare { ballot, known } => {
            draft.vote(&KeyState::of_promise(kind, ballot));
            accepted == known && !has_other_versions
        }
        Phase::Accept(record) => {
            let Some(offered) = codec::state(&record).ok().filter(|it| it.kind() == kind) else {
                return Vote::Unable;
            };
            let ballot = offered.ballots().1;
            let missed_write = has_other_versions && !mutant!(cluster_view.config, ConditionOfOwnCopy);
            if ballot < promised || ballot <= floor || (missed_write && ballot != accepted) {
                return Vote::Outbid(highest);
            }
            let size_bytes = |record: &Record| record.head.len() + record.body.len();
            if own.may_be_too_large() || size_bytes(&record) > RECORD_BYTES_MAX / 4 {
                let versions = codec::record(&own.clone().without_consensus());
                if size_bytes(&versions) + size_bytes(&record) > RECORD_BYTES_MAX {
                    return Vote::Unable;
                }
            }
            if kind != Kind::Atomic {
                // Repair may have brought the proposal already, but need not have synced it.
                draft.vote(&offered);
            } else if ballot != accepted {
                draft.replace(offered, Some(record));
            }
            true
        }
    };
    let Some((promised, accepted)) = draft.state().map(KeyState::ballots) else { return Vote::Unable };
    Vote::Granted { promised, accepted, state: if is_known { None } else { draft.record() } }
}
