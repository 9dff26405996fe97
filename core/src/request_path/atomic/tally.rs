//! Asks a key's replicas for their votes in one phase, and counts them.
//!
//! A phase needs a majority of the key's primaries in all datacenters together. While the key moves, it needs one
//! of the old primaries and one of the new.

use crate::base::id::{NodeId, OpId};
use crate::base::mutant::mutant;
use crate::model::quorum::{Count, Requirement, Scope};
use crate::model::request::{Acks, Problem};
use crate::model::target::Target;
use crate::model::version::{Acceptor, Ballot, KeyState, codec};
use crate::protocol::message::Message;
use crate::protocol::message::atomic::{AtomicMessage, Phase, Vote};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;

/// The majorities that a round needs under the current plan.
pub(super) struct Majority {
    first: Requirement,
    second: Option<Requirement>,
}

impl Majority {
    pub(super) fn of(cluster_view: &ClusterView, target: &Target) -> Majority {
        let scope = if !mutant!(cluster_view.config, LocalMajority) { Scope::Global } else { Scope::Local };
        let need = Count::Majority.within(scope);
        Majority {
            first: cluster_view.requirement(target, need),
            second: cluster_view.second_requirement(target, need),
        }
    }

    fn sets(&self) -> impl Iterator<Item = &Requirement> {
        std::iter::once(&self.first).chain(&self.second)
    }

    /// Returns whether a node is one of the primaries that may propose.
    pub(super) fn is_primary(&self, node: NodeId) -> bool {
        self.first.primaries.contains(&node)
    }

    /// Returns how many votes are missing if those replicas vote for which `votes` is true.
    fn missing(&self, votes: impl Fn(NodeId) -> bool + Copy) -> u32 {
        self.sets().map(|set| set.missing(set.primaries.iter().copied().filter(|node| votes(*node)))).sum()
    }

    /// Fails unless those replicas are enough for which `votes` is true.
    pub(super) fn check(&self, votes: impl Fn(NodeId) -> bool + Copy) -> Result<(), Problem> {
        self.sets().try_for_each(|set| set.check(set.primaries.iter().copied().filter(|node| votes(*node))))
    }
}

/// What is known of one replica in a phase.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Unasked,
    Asked,
    Granted { promised: Ballot, accepted: Ballot },
    Rebuilding,
    Unable,
}

/// One phase in progress.
pub(super) struct Tally {
    pub(super) phase: Phase,
    majority: Majority,
    /// The replicas in the order in which they are asked.
    replicas: Vec<(NodeId, Status)>,
    /// The proposer's own state, and the different ones that votes have brought.
    states: Vec<Acceptor>,
}

impl Tally {
    pub(super) fn new(cluster_view: &ClusterView, target: &Target, phase: Phase, own: Acceptor) -> Tally {
        let (config, mut majority) = (cluster_view.config, Majority::of(cluster_view, target));
        match phase {
            Phase::Read { .. } if mutant!(config, ReadsOneSet) => majority.second = None,
            Phase::Accept(_) if mutant!(config, AcceptsOneSet) => majority.second = None,
            _ => {}
        }
        let mut replicas: Vec<(NodeId, Status)> = Vec::new();
        for node in majority.sets().flat_map(|set| set.primaries.iter()) {
            if replicas.iter().all(|(other, _)| other != node) {
                replicas.push((*node, Status::Unasked));
            }
        }
        // Each primary asks the next one first, which spreads the gets of a key.
        let own_index = replicas.iter().position(|(node, _)| *node == config.node);
        replicas.rotate_left(own_index.unwrap_or(0));
        let is_full = |node| cluster_view.membership.full_disks.contains(&node);
        replicas.sort_by_key(|(node, _)| {
            (
                *node != config.node,
                !cluster_view.is_responsive(*node),
                cluster_view.is_remote(*node),
                is_full(*node),
            )
        });
        Tally { phase, majority, replicas, states: vec![own] }
    }

    /// Returns whether this phase asks for promises of this ballot.
    pub(super) fn prepares(&self, ballot: Ballot) -> bool {
        matches!(self.phase, Phase::Prepare { ballot: own, .. } if own == ballot)
    }

    fn status(&self, node: NodeId) -> Status {
        self.replicas.iter().find(|(other, _)| *other == node).map_or(Status::Unable, |(_, status)| *status)
    }

    fn set_status(&mut self, node: NodeId, status: Status) {
        if let Some(replica) = self.replicas.iter_mut().find(|(other, _)| *other == node) {
            replica.1 = status;
        }
    }

    fn has_granted(&self, node: NodeId) -> bool {
        matches!(self.status(node), Status::Granted { .. })
    }

    /// Records that this node votes without a message, or cannot because its copy is unreadable.
    pub(super) fn expect_own_vote(&mut self, own: NodeId, is_readable: bool) {
        self.set_status(own, if is_readable { Status::Asked } else { Status::Unable });
    }

    /// Asks as few further replicas as can complete the majority.
    pub(super) fn ask_enough(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        round: (&Target, OpId),
    ) {
        for index in 0..self.replicas.len() {
            let (node, status) = self.replicas[index];
            let is_expected = |other| self.status(other) == Status::Asked || self.has_granted(other);
            if status == Status::Unasked
                && cluster_view.is_reachable(node)
                && self.majority.missing(|other| other == node || is_expected(other))
                    < self.majority.missing(is_expected)
            {
                self.ask(ctx, round, index);
            }
        }
    }

    /// Asks all reachable replicas that were not asked, and with `again` also those that have not answered.
    pub(super) fn ask_all(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        round: (&Target, OpId),
        again: bool,
    ) {
        for index in 0..self.replicas.len() {
            let (node, status) = self.replicas[index];
            if (status == Status::Unasked || (again && status == Status::Asked))
                && cluster_view.is_reachable(node)
            {
                self.ask(ctx, round, index);
            }
        }
    }

    fn ask(&mut self, ctx: &mut StepContext, (target, op): (&Target, OpId), index: usize) {
        self.replicas[index].1 = Status::Asked;
        let (keyspace, key, phase) = (target.entry.id, target.key.clone(), self.phase.clone());
        let request = AtomicMessage::Request { op, keyspace, key, phase };
        ctx.send(self.replicas[index].0, Message::Atomic(ctx.plan, request));
    }

    /// Counts a replica's first vote. Returns the higher ballot if the vote says that this one was outbid.
    pub(super) fn add(&mut self, from: NodeId, vote: Vote) -> Option<Ballot> {
        if self.status(from) != Status::Asked {
            return None;
        }
        let status = match vote {
            Vote::Outbid(ballot) => return Some(ballot),
            Vote::Rebuilding => Status::Rebuilding,
            Vote::Unable => Status::Unable,
            Vote::Granted { promised, accepted, state } => {
                if let Some(Ok(KeyState::Atomic(state))) = state.as_ref().map(codec::state) {
                    self.states.push(state);
                }
                if self.state(accepted).is_some() {
                    Status::Granted { promised, accepted }
                } else {
                    Status::Unable
                }
            }
        };
        self.set_status(from, status);
        None
    }

    /// Returns the state that was accepted in this ballot, if it is known.
    fn state(&self, accepted: Ballot) -> Option<&Acceptor> {
        self.states.iter().find(|state| state.accepted == accepted)
    }

    fn accepted_ballots(&self) -> impl Iterator<Item = Ballot> {
        self.replicas.iter().filter_map(|(_, status)| match status {
            Status::Granted { accepted, .. } => Some(*accepted),
            _ => None,
        })
    }

    /// Returns the highest accepted state among the votes, once they are a majority.
    pub(super) fn highest(&self) -> Option<&Acceptor> {
        self.majority.check(|node| self.has_granted(node)).ok()?;
        self.state(self.accepted_ballots().max()?)
    }

    /// Returns the state that a majority has accepted without promising more. No write can be under way behind
    /// it, because that would have needed a promise from one of them.
    pub(super) fn quiescent(&self, ctx: &StepContext) -> Option<&Acceptor> {
        if mutant!(ctx, ReadsHighest) {
            return self.highest();
        }
        let holds = |node, ballot| match self.status(node) {
            Status::Granted { promised, accepted } => {
                accepted == ballot && (promised == ballot || mutant!(ctx, ReadIgnoresPromise))
            }
            _ => false,
        };
        let ballot =
            self.accepted_ballots().find(|ballot| self.majority.missing(|node| holds(node, *ballot)) == 0)?;
        self.state(ballot)
    }

    /// Returns whether a reachable replica was asked and has not answered.
    pub(super) fn awaits_votes(&self, cluster_view: &ClusterView) -> bool {
        self.replicas.iter().any(|(node, status)| {
            *status == Status::Asked
                && cluster_view.is_reachable(*node)
                && !cluster_view.membership.is_hung(*node)
        })
    }

    /// Returns whether the replicas that have not refused could still be a majority.
    pub(super) fn may_succeed(&self, cluster_view: &ClusterView) -> bool {
        let may_grant = |node| match self.status(node) {
            Status::Unasked | Status::Asked => cluster_view.is_reachable(node),
            Status::Granted { .. } => true,
            Status::Rebuilding | Status::Unable => false,
        };
        self.majority.missing(may_grant) == 0
    }

    /// Returns whether a majority is reachable without the replicas that are being rebuilt.
    pub(super) fn is_worth_repeating(&self, cluster_view: &ClusterView) -> bool {
        self.majority
            .missing(|node| cluster_view.is_reachable(node) && self.status(node) != Status::Rebuilding)
            == 0
    }

    /// Returns the error for the votes so far, if they are too few.
    pub(super) fn shortfall(&self) -> Option<Problem> {
        let mut problem = self.majority.check(|node| self.has_granted(node)).err()?;
        if let Problem::NotEnoughReplicas { rebuilding, .. } = &mut problem {
            *rebuilding =
                self.replicas.iter().filter(|(_, status)| *status == Status::Rebuilding).count() as u32;
        }
        Some(problem)
    }

    pub(super) fn acks(&self) -> Acks {
        let replicas = self.replicas.iter().map(|(node, _)| *node).filter(|node| self.has_granted(*node));
        Acks { replicas: replicas.collect(), needed: self.majority.first.needed, ..Acks::default() }
    }
}
