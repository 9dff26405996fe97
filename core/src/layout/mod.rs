//! One chain of documents: who the members are, who of them votes, and all that operators have set (R18).
//!
//! ```text
//!   version 1 ── decree ─▶ version 2 ── decree ─▶ version 3 …
//!   follows from the       a majority of the voters that a version names
//!   configuration          chooses the decree that leads to the next version
//! ```
//!
//! Read in this order: this file (members and voters), `document` (versions and decrees), `chain` (how one decree is chosen), `ledger`
//! (what a node keeps of both); then `members`, `edits`, `moving` and `queue` (how members change). All of it is pure. Absent: time, messages and wishes, which are `keyspaces`'.

mod chain;
mod codec;
mod document;
mod edits;
mod ledger;
mod members;
mod moving;
mod moving_codec;
mod preview;
mod queue;

pub use chain::{Away, Ballot, Electorate, Offer, Progress, Proposer, Question, Terms, Vote};
pub use document::{ChangeId, Decree, Document, HISTORY_MAX, Head, NoChangeId, Relation};
pub use edits::{Edit, PlanDigest, ZONE_BYTES_MAX};
pub use ledger::Ledger;
pub use members::{Admission, Departed, MEMBERS_MAX, Newcomer};
pub use moving::{Move, MoveRecord, Phase};
pub use preview::Forecast;
pub use queue::Queued;

use crate::config::Member;
use crate::id::{DiskId, NodeId};
use crate::ring::{PlanVersion, TokenFunction};
use std::collections::{BTreeMap, BTreeSet};

/// Five voters outlast the loss of two; more would only make each change slower.
const VOTERS_MAX: usize = 5;

/// The members of a cluster, and who of them decides.
#[derive(Clone, Debug, PartialEq)]
pub struct Layout {
    /// How tokens follow from members.
    pub tokens: TokenFunction,
    /// By name.
    pub members: Vec<Member>,
    /// An odd number of members.
    pub voters: BTreeSet<NodeId>,
    /// The one disk of each member whose votes count. Empty before the first decree.
    pub disks: BTreeMap<NodeId, DiskId>,
    /// The disk of each member that was given up last. Such a disk may not come back (R16).
    pub lost: BTreeMap<NodeId, DiskId>,
    /// The version that last changed the members, or the phase of an arc.
    pub plan: PlanVersion,
    /// The version that last began, aborted or settled a change: a member may gain keys, or stand in for those that it has lost.
    pub placed: PlanVersion,
    /// The members that are no founders.
    pub newcomers: BTreeMap<NodeId, Newcomer>,
    /// The change under way.
    pub moving: Option<Move>,
    /// Changes that wait for it, the next one first.
    pub queued: Vec<Queued>,
    /// Members that have left, the last one first.
    pub departed: Vec<Departed>,
    /// Changes that have ended, the last one first.
    pub ended: Vec<MoveRecord>,
}

impl Layout {
    /// The layout that every node derives from the same members, in whatever order they are given.
    pub fn first(members: &[Member], tokens: TokenFunction) -> Layout {
        let mut members = members.to_vec();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let voters = choose_voters(members.iter().collect());
        let (disks, lost, newcomers, moving, queued, departed, ended) = Default::default();
        let (plan, placed) = (PlanVersion::FIRST, PlanVersion::FIRST);
        Layout {
            tokens,
            members,
            voters,
            disks,
            lost,
            plan,
            placed,
            newcomers,
            moving,
            queued,
            departed,
            ended,
        }
    }

    /// The ids of the members.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().map(|member| member.ring.id)
    }

    /// Whether the layout names this node, also as one that is only invited.
    pub fn has(&self, node: NodeId) -> bool {
        self.nodes().any(|member| member == node)
    }

    /// How many voters choose a decree: a majority. The first decree needs all, since it lists no disks yet: otherwise a majority that
    /// was wiped would begin a second chain while the last voter of the first one is away.
    pub fn votes_needed(&self) -> usize {
        let present = self.voters.iter().filter(|node| !self.is_absent(**node)).count();
        (self.voters.len() / 2 + 1).max(if self.disks.is_empty() { present } else { 0 })
    }

    /// Whether a vote counts that a member has on this disk.
    pub fn counts(&self, node: NodeId, disk: DiskId) -> bool {
        let is_listed = match self.disks.is_empty() {
            true => !self.is_absent(node),
            false => self.disks.get(&node) == Some(&disk),
        };
        is_listed && self.voters.contains(&node)
    }

    /// Whether a member has lost its disk, and no other disk of the member was listed since.
    pub fn is_absent(&self, node: NodeId) -> bool {
        self.lost.contains_key(&node) && !self.disks.contains_key(&node)
    }

    /// Gives a disk up. A member that was no voter takes the place of a voter.
    pub fn lose(&mut self, node: NodeId, disk: DiskId) {
        self.disks.remove(&node);
        self.lost.insert(node, disk);
        self.renew_voters();
    }

    /// Lists a member's disk. Voters that were left out come back this way.
    pub fn admit(&mut self, node: NodeId, disk: DiskId) {
        self.disks.insert(node, disk);
        if let Some(newcomer) =
            self.newcomers.get_mut(&node).filter(|newcomer| newcomer.admission == Admission::Invited)
        {
            newcomer.admission = Admission::Candidate;
        }
        self.renew_voters();
    }

    /// Only a recovery, or the end of a change of members, makes the voters fewer.
    fn renew_voters(&mut self) {
        let voters = self.voters_among_listed();
        if voters.len() >= self.voters.len() {
            self.voters = voters;
        }
    }

    /// The voters of a layout that has only the members with a listed disk. A candidate votes only where nobody else can.
    fn voters_among_listed(&self) -> BTreeSet<NodeId> {
        let listed = self.members.iter().filter(|member| self.disks.contains_key(&member.ring.id));
        let (members, candidates): (Vec<&Member>, _) =
            listed.partition(|member| self.admission(member.ring.id) == Admission::Member);
        choose_voters(if members.is_empty() { candidates } else { members })
    }
}

/// The largest odd number of candidates up to [`VOTERS_MAX`]: one of each zone, then a second one of each, and so on.
fn choose_voters(candidates: Vec<&Member>) -> BTreeSet<NodeId> {
    let mut of_zone: BTreeMap<&str, usize> = BTreeMap::new();
    let mut ranked = Vec::new();
    for member in candidates {
        let rank = of_zone.entry(&member.ring.zone).or_default();
        *rank += 1;
        ranked.push((*rank, member.ring.id));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let odd = ranked.len().min(VOTERS_MAX).saturating_sub(1) | 1;
    ranked.into_iter().take(odd).map(|(_, node)| node).collect()
}

#[cfg(test)]
mod layout_test;
#[cfg(test)]
mod moving_test;
