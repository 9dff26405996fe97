//! The cluster metadata and its log: the members, the voters, and everything that operators have configured
//! (R18).
//!
//! ```text
//!   version 1 ── decree ─▶ version 2 ── decree ─▶ version 3 …
//!   derived from the       a majority of the voters that a version names
//!   configuration          chooses the decree that leads to the next version
//! ```
//!
//! This file defines members and voters. Read it first, then [`Metadata`] and [`Decree`], [`Proposer`] (how
//! one decree is chosen) and [`Ledger`] (what a node stores). `members`, `edits`, `moving`, `queue`,
//! `losses`, `scopes` and `datacenters` cover membership changes. All of it is pure: timeouts, messages and change requests belong to `MetadataService`.

mod codec;
mod datacenters;
mod delta;
mod document;
mod edits;
mod founders;
mod ledger;
mod losses;
mod members;
mod moving;
mod moving_codec;
mod paxos;
mod preview;
mod queue;
mod scopes;

pub(crate) use datacenters::Holders;
pub use delta::DecreeDelta;
pub use document::{ChangeId, Decree, HISTORY_MAX, Head, InvalidChangeId, Metadata, Relation};
pub use edits::{Edit, PlanDigest, ZONE_BYTES_MAX};
pub use ledger::Ledger;
pub use losses::{LostShares, Remedy};
pub use members::{Admission, Departed, MEMBERS_MAX, Newcomer};
pub use moving::{Move, MoveRecord, Phase};
pub use paxos::{Away, Ballot, Electorate, Offer, Progress, Proposer, Vote, VoteConditions, VoteRequest};
pub use preview::Forecast;
pub(crate) use queue::QUEUED_EDITS_MAX;
pub use queue::Queued;
pub(crate) use scopes::OtherScopes;

use crate::base::id::{DiskId, NodeId};
use crate::base::ring::{Datacenter, PlanVersion, RingNode, TokenFunction};
use crate::model::config::Member;
use std::collections::{BTreeMap, BTreeSet};

/// Five voters tolerate the loss of two; more would only slow down each change.
const VOTERS_MAX: usize = 5;

/// The members of a cluster, its voters, and the state of membership changes.
#[derive(Clone, Debug, PartialEq)]
pub struct Layout {
    /// The function that derives ring tokens from members.
    pub tokens: TokenFunction,
    /// The members, sorted by name.
    pub members: Vec<Member>,
    /// The members that vote. Their number is odd.
    pub voters: BTreeSet<NodeId>,
    /// For each member, the one disk whose votes count. Empty before the first decree.
    pub disks: BTreeMap<NodeId, DiskId>,
    /// For each member, the disk that was most recently given up. Such a disk may not return (R16).
    pub lost: BTreeMap<NodeId, DiskId>,
    /// The version that last changed the members or the phase of an arc.
    pub plan: PlanVersion,
    /// The version that last began, aborted or settled a change. At such a version a member may gain keys, or
    /// become a fallback replica for keys that it gave up.
    pub placed: PlanVersion,
    /// The members that are not founders.
    pub newcomers: BTreeMap<NodeId, Newcomer>,
    /// The membership change in progress.
    pub moving: Option<Move>,
    /// Queued changes, the next one first.
    pub queued: Vec<Queued>,
    /// Members that have left, most recent first.
    pub departed: Vec<Departed>,
    /// Changes that have ended, most recent first.
    pub ended: Vec<MoveRecord>,
}

impl Layout {
    /// Returns the initial layout. Every node derives the same one from the same members, in any order.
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

    /// Returns the ids of the members.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().map(|member| member.ring.id)
    }

    /// Returns whether the layout names this node, even if it is only invited.
    pub fn has(&self, node: NodeId) -> bool {
        self.nodes().any(|member| member == node)
    }

    /// Returns the number of votes that choose a decree: a majority. The first decree of a new cluster needs all
    /// voters, because no disks are listed yet. Otherwise a wiped majority could start a second log while the last
    /// voter of the first one is offline.
    pub fn votes_needed(&self) -> usize {
        let present = self.voters.iter().filter(|node| !self.is_absent(**node)).count();
        let is_new = self.disks.is_empty() && !self.is_freshly_migrated();
        (self.voters.len() / 2 + 1).max(if is_new { present } else { 0 })
    }

    /// Returns whether the migration of a catalog without a log has made this layout, and no decree has listed the
    /// disks yet. Only migrated disks vote then, so a majority of them is enough.
    pub(crate) fn is_freshly_migrated(&self) -> bool {
        self.disks.is_empty() && self.tokens == TokenFunction::EqualParts
    }

    /// Returns whether a member's vote counts when cast from this disk.
    pub fn counts(&self, node: NodeId, disk: DiskId) -> bool {
        let is_listed = match self.disks.is_empty() {
            true => !self.is_absent(node),
            false => self.disks.get(&node) == Some(&disk),
        };
        is_listed && self.voters.contains(&node)
    }

    /// Returns whether a member has lost its disk and has no new one listed yet.
    pub fn is_absent(&self, node: NodeId) -> bool {
        self.lost.contains_key(&node) && !self.disks.contains_key(&node)
    }

    /// Marks a disk as lost. If its member was a voter, a non-voter takes its place where possible.
    pub fn lose(&mut self, node: NodeId, disk: DiskId) {
        self.disks.remove(&node);
        self.lost.insert(node, disk);
        self.renew_voters();
    }

    /// Lists a member's disk. This is also how a former voter becomes a voter again.
    pub fn admit(&mut self, node: NodeId, disk: DiskId) {
        self.disks.insert(node, disk);
        if let Some(newcomer) =
            self.newcomers.get_mut(&node).filter(|newcomer| newcomer.admission == Admission::Invited)
        {
            newcomer.admission = Admission::Candidate;
        }
        self.renew_voters();
    }

    /// Chooses the voters again, unless that would reduce their number. Only a recovery or the end of a
    /// membership change does that.
    fn renew_voters(&mut self) {
        let voters = self.voters_among_listed();
        if voters.len() >= self.voters.len() {
            self.voters = voters;
        }
    }

    /// Chooses voters among the members with a listed disk. Candidates are chosen only if there is no such
    /// full member.
    fn voters_among_listed(&self) -> BTreeSet<NodeId> {
        let listed = self.members.iter().filter(|member| self.disks.contains_key(&member.ring.id));
        let (members, candidates): (Vec<&Member>, _) =
            listed.partition(|member| self.admission(member.ring.id) == Admission::Member);
        choose_voters(if members.is_empty() { candidates } else { members })
    }
}

/// Chooses the largest odd number of voters up to [`VOTERS_MAX`]: one from each datacenter, then a second from
/// each, and so on. Within a datacenter, the zones take turns in the same way.
fn choose_voters(candidates: Vec<&Member>) -> BTreeSet<NodeId> {
    let by_zone = interleaved(candidates, |role| (role.datacenter, &role.zone));
    let ranked = interleaved(by_zone, |role| (role.datacenter, ""));
    let odd = ranked.len().min(VOTERS_MAX).saturating_sub(1) | 1;
    ranked.into_iter().take(odd).map(|member| member.ring.id).collect()
}

/// Orders the members so that the first of each group comes first, then the second of each, and so on.
fn interleaved(members: Vec<&Member>, group: fn(&RingNode) -> (Datacenter, &str)) -> Vec<&Member> {
    let mut counts: BTreeMap<(Datacenter, &str), usize> = BTreeMap::new();
    let mut ranked = Vec::new();
    for member in members {
        let rank = counts.entry(group(&member.ring)).or_default();
        *rank += 1;
        ranked.push((*rank, member));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, member)| member).collect()
}

#[cfg(test)]
mod datacenters_test;
#[cfg(test)]
mod delta_test;
#[cfg(test)]
mod founders_test;
#[cfg(test)]
mod layout_test;
#[cfg(test)]
mod moving_test;
