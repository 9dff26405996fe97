//! How one decree is chosen: single-decree Paxos (Lamport, *Paxos Made Simple*, 2001), once for each version.
//!
//! ```text
//!   proposer   ballot           ─▶ voters   promise: no lower ballot from now on; tell what was accepted before
//!              ballot, decree   ─▶ voters   accept
//!                         └ the decree of the highest ballot that any promise told of; else the proposer's own
//! ```
//!
//! A vote counts only from the disk that the document lists: a voter on another disk has forgotten its promises. In: questions and
//! votes, in any order and any number of times. Out: votes, and the chosen decree. Absent: a leader, a log, time, and the disk (`ledger`).

use super::{Decree, Head, Layout};
use crate::catalog::Protocol;
use crate::id::{DiskId, NodeId};
use crate::mutant::Mutant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Orders the attempts at one version. No two attempts have the same ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// Above all that the proposer has used or heard of.
    pub number: u64,
    /// The proposer's boot, which is random: a proposer that starts again has forgotten its numbers.
    pub session: u64,
}

/// A decree under a ballot.
pub type Offer = (Ballot, Arc<Decree>);

/// How long a voter must have missed a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Away {
    /// Its detector calls the node down.
    Down(NodeId),
    /// Writes should wait for the node no longer (E33).
    Silent(NodeId),
}

/// What a member checks for itself before it votes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// The member speaks this protocol.
    pub protocol: Option<Protocol>,
    /// The member does not hear this node either.
    pub away: Option<Away>,
    /// An operator recovers the chain: the member votes although nobody may be left to judge its disk.
    pub recovers: bool,
}

/// What a proposer asks.
#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    /// The document whose successor is being chosen.
    pub base: Head,
    /// Of the attempt.
    pub ballot: Ballot,
    /// None: promise. Otherwise: accept this.
    pub decree: Option<Arc<Decree>>,
}

/// What an acceptor answers.
#[derive(Clone, Debug, PartialEq)]
pub enum Vote {
    /// With what the acceptor has accepted last.
    Promised(Option<Offer>),
    /// The decree is on the acceptor's disk.
    Accepted,
    /// The acceptor has promised a higher ballot, of this number.
    Outbid(u64),
}

/// What a member has said about the next version.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Acceptor {
    pub(super) promised: Ballot,
    pub(super) accepted: Option<Offer>,
}

impl Acceptor {
    pub(super) fn answer(&mut self, question: &Question) -> Vote {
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
    /// A majority of the voters, and every member besides.
    Everybody,
    /// Each of these members, on whatever disk. An operator has said that all others are gone for good.
    Survivors(BTreeSet<NodeId>),
}

impl Electorate {
    /// The members that are asked.
    pub fn members(&self, layout: &Layout) -> BTreeSet<NodeId> {
        match self {
            Electorate::Majority => layout.voters.clone(),
            Electorate::Everybody => layout.nodes().collect(),
            Electorate::Survivors(survivors) => survivors.clone(),
        }
    }
}

/// What a vote has led to.
#[derive(Clone, Debug, PartialEq)]
pub enum Progress {
    /// More votes are needed.
    Wait,
    /// Enough members have promised: [`Proposer::question`] now offers a decree.
    Offers {
        /// The proposer's own decree, which nobody has offered before.
        is_own: bool,
    },
    /// This decree leads to the next version, for ever.
    Chosen(Arc<Decree>),
    /// Another attempt needs a ballot above this number.
    Outbid(u64),
}

/// One attempt to have a decree chosen.
#[derive(Clone, Debug)]
pub struct Proposer {
    question: Question,
    own: Arc<Decree>,
    offered: Option<Arc<Decree>>,
    electorate: Electorate,
    /// Who has agreed to the present question, and on which disk.
    ayes: BTreeMap<NodeId, DiskId>,
    /// What the promises have told of.
    found: BTreeMap<Ballot, Arc<Decree>>,
    planted: Option<Mutant>,
}

impl Proposer {
    /// An attempt that has asked nobody yet. `planted`: a bug, for tests.
    pub fn new(
        ballot: Ballot,
        own: Arc<Decree>,
        electorate: Electorate,
        planted: Option<Mutant>,
    ) -> Proposer {
        let question = Question { base: own.base, ballot, decree: None };
        Proposer {
            question,
            own,
            offered: None,
            electorate,
            ayes: BTreeMap::new(),
            found: BTreeMap::new(),
            planted,
        }
    }

    /// An earlier attempt has offered a decree for the same wish: that decree takes the place of the own one.
    pub(crate) fn after(self, offered: Option<Arc<Decree>>) -> Proposer {
        Proposer { offered, ..self }
    }

    /// What members are asked now.
    pub fn question(&self) -> &Question {
        &self.question
    }

    /// Whose votes this attempt needs.
    pub(crate) fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Whether a member has agreed to the present question.
    pub fn has_agreed(&self, node: NodeId) -> bool {
        self.ayes.contains_key(&node)
    }

    /// How many voters have agreed to the present question, each on the disk that counts.
    pub fn counted(&self, layout: &Layout) -> usize {
        let any_disk = self.planted == Some(Mutant::NewDiskVotes);
        let counts = |(node, disk): &(&NodeId, &DiskId)| {
            let is_lost = self.planted == Some(Mutant::LostNodeVotes) && layout.lost.get(node) == Some(disk);
            layout.counts(**node, **disk) || ((any_disk || is_lost) && layout.voters.contains(node))
        };
        self.ayes.iter().filter(counts).count()
    }

    /// Counts a vote on this attempt's ballot. `layout`: that of the base.
    pub fn add_vote(&mut self, layout: &Layout, from: NodeId, disk: DiskId, vote: Vote) -> Progress {
        match (vote, &self.question.decree) {
            (Vote::Outbid(number), _) => return Progress::Outbid(number),
            (Vote::Promised(offer), None) => self.found.extend(offer),
            (Vote::Accepted, Some(_)) => {}
            (Vote::Promised(_), Some(_)) | (Vote::Accepted, None) => return Progress::Wait,
        }
        self.ayes.insert(from, disk);
        match &self.question.decree {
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
        let mut found =
            std::mem::take(&mut self.found).into_values().rfind(|decree| !self.refutes(layout, decree));
        if self.planted == Some(Mutant::TieBreakByClock) {
            found = found.filter(|found| found.at >= self.own.at);
        }
        let found = found.or(self.offered.take());
        let is_own = found.is_none();
        let decree = found.unwrap_or_else(|| self.own_with_disks(layout));
        assert_eq!(decree.base, self.question.base, "R18: all decrees of one instance have one base");
        self.question.decree = Some(decree);
        self.ayes.clear();
        Progress::Offers { is_own }
    }

    /// Whether a decree is an unfinished recovery that gives up a disk which has just promised. Such a recovery is not finished: it rests
    /// on a wrong word, and has not asked that disk what was chosen. It hides no earlier acceptance, for it was offered after none was found.
    fn refutes(&self, layout: &Layout, decree: &Decree) -> bool {
        let Some(next) = decree.layout.as_ref().filter(|_| decree.recovers) else { return false };
        self.ayes.iter().any(|(node, disk)| layout.counts(*node, *disk) && next.is_absent(*node))
    }

    /// The first decree of a chain or of a generation lists the disks that have promised, so that the next version has a majority.
    fn own_with_disks(&self, layout: &Layout) -> Arc<Decree> {
        if !layout.disks.is_empty() && !self.own.recovers {
            return self.own.clone();
        }
        let mut next = self.own.layout.as_ref().unwrap_or(layout).clone();
        next.disks.extend(&self.ayes);
        if self.own.recovers {
            next.voters = next.voters_among_listed();
        }
        Arc::new(Decree { layout: Some(next), ..Decree::clone(&self.own) })
    }
}
