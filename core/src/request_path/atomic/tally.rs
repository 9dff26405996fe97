//! Asks a key's replicas for their votes in one phase, and counts them.
//!
//! A phase needs a majority of the key's primaries in all datacenters together. While the key moves, it needs one
//! of the old primaries and one of the new.
//!
//! `Read` and `Prepare` go to a majority first. With three copies, that saves a message for each get and a sync for
//! each write.

use crate::base::id::{NodeId, OpId};
use crate::base::mutant::mutant;
use crate::model::quorum::{Count, Requirement, Scope};
use crate::model::request::{Acks, Problem};
use crate::model::target::Target;
use crate::model::version::{Acceptor, Ballot, Digest, KeyState, Kind, codec};
use crate::protocol::message::Message;
use crate::protocol::message::atomic::{AtomicMessage, Phase, Vote};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;

/// The majorities that a round needs under the current plan.
pub(super) struct Majority {
    first: Requirement,
    second: Option<Requirement>,
    /// For checks, the read quorum in the datacenter of each client. It has the merged writes that a get would find.
    readers: Vec<Requirement>,
}

impl Majority {
    pub(super) fn of(cluster_view: &ClusterView, target: &Target) -> Majority {
        let scope = if !mutant!(cluster_view.config, LocalMajority) { Scope::Global } else { Scope::Local };
        let need = Count::Majority.within(scope);
        Majority {
            first: cluster_view.requirement(target, need),
            second: cluster_view.second_requirement(target, need),
            readers: Vec::new(),
        }
    }

    /// Adds the read quorum of the clients that have called these nodes.
    pub(super) fn with_readers(
        mut self,
        cluster_view: &ClusterView,
        target: &Target,
        entries: impl Iterator<Item = NodeId>,
    ) -> Majority {
        for entry in entries {
            let need = Count::of_reads(&target.entry.settings).within(Scope::LocalTo(entry));
            let readers = cluster_view.requirement(target, need);
            if !self.sets().any(|set| set.primaries == readers.primaries && set.needed >= readers.needed) {
                self.readers.push(readers);
            }
        }
        self
    }

    fn sets(&self) -> impl Iterator<Item = &Requirement> {
        std::iter::once(&self.first).chain(&self.second).chain(&self.readers)
    }

    /// Returns whether a node is one of the primaries that may propose.
    pub(super) fn is_primary(&self, node: NodeId) -> bool {
        self.first.primaries.contains(&node)
    }

    /// Returns whether any other primary is enough together with the proposer.
    pub(super) fn is_pair(&self) -> bool {
        let is_met_by_two =
            |set: &Requirement| set.needed <= 1 || (set.needed == 2 && set.primaries == self.first.primaries);
        self.second.is_none() && self.sets().all(is_met_by_two)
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
    /// The proposer itself, which is asked once another replica has granted.
    Last,
    Asked,
    Granted {
        promised: Ballot,
        accepted: Ballot,
    },
    Rebuilding,
    Unable,
}

/// One phase in progress.
pub(super) struct Tally {
    pub(super) phase: Phase,
    /// For checked writes, the digest that the requests carry.
    versions: Option<Digest>,
    majority: Majority,
    /// The replicas in the order in which they are asked.
    replicas: Vec<(NodeId, Status)>,
    /// The proposer's own state or its proposal, and then the different states that votes have brought.
    pub(super) states: Vec<KeyState>,
}

impl Tally {
    pub(super) fn new(
        cluster_view: &ClusterView,
        majority: Majority,
        (phase, versions): (Phase, Option<Digest>),
        own: KeyState,
    ) -> Tally {
        let config = cluster_view.config;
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
        Tally { phase, versions, majority, replicas, states: vec![own] }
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

    /// Has this node vote only after another replica, unless it is the only one.
    pub(super) fn vote_last(&mut self, own: NodeId) {
        if self.replicas.len() > 1 {
            self.set_status(own, Status::Last);
        }
    }

    pub(super) fn is_atomic_read(&self) -> bool {
        matches!(self.phase, Phase::Read { .. }) && self.states[0].kind() == Kind::Atomic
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
            let is_expected =
                |other| matches!(self.status(other), Status::Last | Status::Asked | Status::Granted { .. });
            let is_needed = match status {
                Status::Last => self.accepted_ballots().next().is_some(),
                Status::Unasked => {
                    cluster_view.is_reachable(node)
                        && self.majority.missing(|other| other == node || is_expected(other))
                            < self.majority.missing(is_expected)
                }
                _ => false,
            };
            if is_needed {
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
        let request = AtomicMessage::Request { op, keyspace, key, phase, versions: self.versions };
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
                let kind = self.states[0].kind();
                let is_usable = match state.as_ref().map(codec::state) {
                    Some(Ok(state)) if state.kind() == kind => {
                        self.states.push(state);
                        true
                    }
                    Some(_) => false,
                    None => true,
                };
                if is_usable && self.states.iter().any(|state| state.ballots().1 == accepted) {
                    Status::Granted { promised, accepted }
                } else {
                    Status::Unable
                }
            }
        };
        self.set_status(from, status);
        None
    }

    /// Returns the state that an atomic key accepted in this ballot, if it is known.
    fn state(&self, accepted: Ballot) -> Option<&Acceptor> {
        self.states.iter().find_map(|state| match state {
            KeyState::Atomic(state) if state.accepted == accepted => Some(state),
            _ => None,
        })
    }

    fn accepted_ballots(&self) -> impl Iterator<Item = Ballot> {
        self.replicas.iter().filter_map(|(_, status)| match status {
            Status::Granted { accepted, .. } => Some(*accepted),
            _ => None,
        })
    }

    pub(super) fn has_majority(&self) -> bool {
        self.majority.missing(|node| self.has_granted(node)) == 0
    }

    /// Returns the highest accepted state of an atomic key among the votes, once they are a majority.
    pub(super) fn highest(&self) -> Option<&Acceptor> {
        self.state(self.accepted_ballots().max().filter(|_| self.has_majority())?)
    }

    /// Returns the state that a majority has accepted without promising more. No write can be under way behind
    /// it, because that would have needed a promise from one of them.
    pub(super) fn quiescent(&self, ctx: &StepContext) -> Option<&Acceptor> {
        if mutant!(ctx, ReadsHighest) {
            return self.highest();
        }
        let holds = |node, ballot| match self.status(node) {
            Status::Granted { promised, accepted } => accepted == ballot && promised == ballot,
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
            Status::Unasked | Status::Last | Status::Asked => cluster_view.is_reachable(node),
            Status::Granted { .. } => true,
            Status::Rebuilding | Status::Unable => false,
        };
        self.majority.missing(may_grant) == 0
    }

    /// Returns the error if no majority is reachable without the replicas that are being rebuilt.
    pub(super) fn lasting_shortfall(&self, cluster_view: &ClusterView) -> Option<Problem> {
        self.shortfall()?;
        self.shortfall_of(|node| cluster_view.is_reachable(node) && self.status(node) != Status::Rebuilding)
    }

    /// Returns the error for the votes so far, if they are too few.
    pub(super) fn shortfall(&self) -> Option<Problem> {
        self.shortfall_of(|node| self.has_granted(node))
    }

    fn shortfall_of(&self, votes: impl Fn(NodeId) -> bool + Copy) -> Option<Problem> {
        let mut problem = self.majority.check(votes).err()?;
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
