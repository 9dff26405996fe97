//! Single-decree Paxos (Lamport, *Paxos Made Simple*, 2001), run once for each metadata version.
//!
//! ```text
//!   proposer   ballot           ─▶ voters   promise: reject lower ballots; report what was accepted before
//!              ballot, decree   ─▶ voters   accept
//!                         └ the decree of the highest ballot in any promise; otherwise the proposer's own
//! ```
//!
//! A vote counts only from the disk that the metadata lists, because a voter on another disk has forgotten
//! its promises. Requests and votes may be reordered and duplicated. There is no leader and no clock;
//! `ledger` makes votes durable.

use super::{Decree, Head, Layout};
use crate::base::id::{DiskId, NodeId};
use crate::model::catalog::Protocol;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A Paxos ballot, which orders the attempts at one version. No two attempts have the same ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// Higher than any number that the proposer has used or seen.
    pub number: u64,
    /// The proposer's random boot id, which keeps ballots unique although a restarted proposer has forgotten
    /// its numbers.
    pub boot_id: u64,
}

/// A decree and the ballot under which it was offered.
pub type Offer = (Ballot, Arc<Decree>);

/// A node that a voter must also have lost contact with, and to what degree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Away {
    /// The voter's failure detector considers the node down.
    Down(NodeId),
    /// The node has been silent for so long that writes should no longer wait for it.
    Silent(NodeId),
}

/// Conditions that each member checks for itself before it votes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VoteConditions {
    /// The member must speak this protocol.
    pub protocol: Option<Protocol>,
    /// The member must have lost contact with this node too.
    pub away: Option<Away>,
    /// Whether this is a recovery of the metadata log. The member then votes although nobody may be left to
    /// verify its disk.
    pub recovers: bool,
}

/// A Paxos prepare or accept request.
#[derive(Clone, Debug, PartialEq)]
pub struct VoteRequest {
    /// The metadata version whose successor is being chosen.
    pub base: Head,
    /// The attempt's ballot.
    pub ballot: Ballot,
    /// The decree to accept, or `None` for a prepare request.
    pub decree: Option<Arc<Decree>>,
}

/// An acceptor's reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Vote {
    /// A promise, with the offer that the acceptor accepted last.
    Promised(Option<Offer>),
    /// The decree is on the acceptor's disk.
    Accepted,
    /// The acceptor has promised a higher ballot, with this number.
    Outbid(u64),
}

/// A member's Paxos acceptor state for the next version.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Acceptor {
    pub(super) promised: Ballot,
    pub(super) accepted: Option<Offer>,
}

impl Acceptor {
    pub(super) fn answer(&mut self, question: &VoteRequest) -> Vote {
        if question.ballot < self.promised {
            return Vote::Outbid(self.promised.number);
        }
        self.promised = question.ballot;
        let Some(decree) = &question.decree else { return Vote::Promised(self.accepted.clone()) };
        self.accepted = Some((question.ballot, decree.clone()));
        Vote::Accepted
    }
}

/// Whose votes choose a decree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Electorate {
    /// A majority of the voters.
    Majority,
    /// A majority of the voters, and also every member.
    Everybody,
    /// All of these members, on any disk. An operator has declared all others permanently lost.
    Survivors(BTreeSet<NodeId>),
}

impl Electorate {
    /// Returns the members whose votes are requested.
    pub fn members(&self, layout: &Layout) -> BTreeSet<NodeId> {
        match self {
            Electorate::Majority => layout.voters.clone(),
            Electorate::Everybody => layout.nodes().collect(),
            Electorate::Survivors(survivors) => survivors.clone(),
        }
    }
}

/// The result of counting a vote.
#[derive(Clone, Debug, PartialEq)]
pub enum Progress {
    /// More votes are needed.
    Wait,
    /// Enough members have promised: [`Proposer::request`] now offers a decree.
    Offers {
        /// Whether this is the proposer's own decree, offered for the first time.
        is_own: bool,
    },
    /// This decree is chosen, irrevocably, as the next version.
    Chosen(Arc<Decree>),
    /// Another attempt needs a ballot above this number.
    Outbid(u64),
}

/// One attempt to have a decree chosen.
#[derive(Clone, Debug)]
pub struct Proposer {
    request: VoteRequest,
    own: Arc<Decree>,
    offered: Option<Arc<Decree>>,
    electorate: Electorate,
    /// The members that have agreed to the current request, with their disks.
    agreed: BTreeMap<NodeId, DiskId>,
    /// The previously accepted decrees that the promises reported.
    found: BTreeMap<Ballot, Arc<Decree>>,
}

impl Proposer {
    /// Creates an attempt.
    pub fn new(ballot: Ballot, own: Arc<Decree>, electorate: Electorate) -> Proposer {
        let request = VoteRequest { base: own.base, ballot, decree: None };
        Proposer { request, own, offered: None, electorate, agreed: BTreeMap::new(), found: BTreeMap::new() }
    }

    /// Sets the decree that an earlier attempt offered for the same change request. It replaces the
    /// proposer's own decree.
    pub(crate) fn with_earlier_offer(self, offered: Option<Arc<Decree>>) -> Proposer {
        Proposer { offered, ..self }
    }

    /// Returns the request to send to the members in the current phase.
    pub fn request(&self) -> &VoteRequest {
        &self.request
    }

    /// Returns whose votes this attempt needs.
    pub(crate) fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Returns whether a member has agreed to the current request.
    pub fn has_agreed(&self, node: NodeId) -> bool {
        self.agreed.contains_key(&node)
    }

    /// Counts the voters that have agreed to the current request from their listed disks.
    pub fn counted(&self, layout: &Layout) -> usize {
        self.agreed.iter().filter(|(node, disk)| layout.counts(**node, **disk)).count()
    }

    /// Counts a vote on this attempt's ballot. `layout` is the layout of the base version.
    pub fn add_vote(&mut self, layout: &Layout, from: NodeId, disk: DiskId, vote: Vote) -> Progress {
        match (vote, &self.request.decree) {
            (Vote::Outbid(number), _) => return Progress::Outbid(number),
            (Vote::Promised(offer), None) => self.found.extend(offer),
            (Vote::Accepted, Some(_)) => {}
            (Vote::Promised(_), Some(_)) | (Vote::Accepted, None) => return Progress::Wait,
        }
        self.agreed.insert(from, disk);
        match &self.request.decree {
            _ if !self.has_quorum(layout) => Progress::Wait,
            Some(decree) => Progress::Chosen(decree.clone()),
            None => self.offer(layout),
        }
    }

    fn has_quorum(&self, layout: &Layout) -> bool {
        let has_majority = self.counted(layout) >= layout.votes_needed();
        let has_all = || self.electorate.members(layout).into_iter().all(|node| self.has_agreed(node));
        match self.electorate {
            Electorate::Majority => has_majority,
            Electorate::Everybody => has_majority && has_all(),
            Electorate::Survivors(_) => has_all(),
        }
    }

    fn offer(&mut self, layout: &Layout) -> Progress {
        let found =
            std::mem::take(&mut self.found).into_values().rfind(|decree| !self.refutes(layout, decree));
        let found = found.or(self.offered.take());
        let is_own = found.is_none();
        let decree = found.unwrap_or_else(|| self.own_with_disks(layout));
        assert_eq!(decree.base, self.request.base, "R18: all decrees of one instance have one base");
        self.request.decree = Some(decree);
        self.agreed.clear();
        Progress::Offers { is_own }
    }

    /// Returns whether a decree is an unfinished recovery that gives up a disk which has just promised. Such
    /// a recovery must not be completed: it rests on a false claim, and never asked that disk what was
    /// chosen. Skipping it hides no earlier acceptance, because it was only offered after none was found.
    fn refutes(&self, layout: &Layout, decree: &Decree) -> bool {
        let Some(next) = decree.layout.as_ref().filter(|_| decree.recovers) else { return false };
        self.agreed.iter().any(|(node, disk)| layout.counts(*node, *disk) && next.is_absent(*node))
    }

    /// Returns the proposer's own decree. The first decree of a log or generation also lists the disks that
    /// promised, so that the next version has a majority.
    fn own_with_disks(&self, layout: &Layout) -> Arc<Decree> {
        if !layout.disks.is_empty() && !self.own.recovers {
            return self.own.clone();
        }
        let mut next = self.own.layout.as_ref().unwrap_or(layout).clone();
        next.disks.extend(&self.agreed);
        if self.own.recovers {
            next.voters = next.voters_among_listed();
        }
        Arc::new(Decree { layout: Some(next), ..Decree::clone(&self.own) })
    }
}
