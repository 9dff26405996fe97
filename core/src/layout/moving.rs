//! A change of members or weights, phase by phase (E16). P and Q are a key's primaries before and after the change.
//!
//! ```text
//!   phase     reads   a write needs        ends when every involved member has
//!   Copy      P       w of P               sent its keys to who gains them
//!   Join      P       w of P and w of Q    compared them once more, and sent what came meanwhile
//!   Switch    Q       w of P and w of Q    stored this document: nobody reads P any more
//!   Settled   Q       w of Q               given away and removed what it holds no more
//!
//!   abort:    Copy, Join ─▶ Settled at P        Switch ─▶ Back (as Join) ─▶ Settled at P
//! ```
//!
//! Each phase is a version of the chain. In: a layout. Out: its ring, and the layout of the next phase. Absent: who reports and who
//! proposes (`keyspaces::steward`); how keys travel (`transfer`).

use super::members::{Admission, DEPARTED_MAX, Departed};
use super::{Layout, PlanDigest};
use crate::id::{ActorId, Millis, NodeId};
use crate::ring::{Duty, PlanVersion, Ring, RingNode};
use std::collections::{BTreeMap, BTreeSet};

/// Changes that are remembered after their end.
pub(super) const ENDED_MAX: usize = 10;

/// See the head of this file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Keys are copied. This phase takes the time, and costs no availability.
    Copy = 1,
    /// Writes need both sets of primaries.
    Join = 2,
    /// Reads ask the new set.
    Switch = 3,
    /// An aborted change reads the old set again, and still writes both.
    Back = 4,
    /// One set is left. Members remove what they hold no more.
    Settled = 5,
}

/// A change under way.
#[derive(Clone, Debug, PartialEq)]
pub struct Move {
    /// How far it is.
    pub phase: Phase,
    /// Of each member that changes, the role that is not in [`Layout::members`]: the future one, and from Settled on the former one.
    pub roles: BTreeMap<NodeId, RingNode>,
    /// Candidates that become members.
    pub joiners: BTreeSet<NodeId>,
    /// Members that are none after the end.
    pub leavers: BTreeSet<NodeId>,
    /// Nothing is copied, and Copy does not end.
    pub is_paused: bool,
    /// What was committed, and what became of it so far.
    pub record: MoveRecord,
}

/// What operators are told of a change, also after its end. Times are for people: they order nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveRecord {
    /// Of the preview.
    pub digest: PlanDigest,
    /// The edits in words.
    pub summary: String,
    /// The change leads back to where it began.
    pub is_aborted: bool,
    /// Why a change that has waited never began. Such a change counts as aborted.
    pub refusal: Option<String>,
    /// When it was committed; of one that has waited, when it began.
    pub began: Millis,
    /// When its phase began; of a change that has ended, when it did.
    pub since: Millis,
}

impl Layout {
    /// Which members hold which keys.
    pub fn ring(&self) -> Ring {
        let present = self.ring_with(&BTreeMap::new());
        let ring = match &self.moving {
            None | Some(Move { phase: Phase::Settled, .. }) => present,
            Some(Move { phase: Phase::Copy, roles, .. }) => present.beside(self.ring_with(roles), Duty::Copy),
            Some(Move { phase: Phase::Join | Phase::Back, roles, .. }) => {
                present.beside(self.ring_with(roles), Duty::Quorum)
            }
            Some(Move { phase: Phase::Switch, roles, .. }) => {
                self.ring_with(roles).beside(present, Duty::Quorum)
            }
        };
        ring.of_plan(self.plan)
    }

    /// The ring of the members, of whom some have these roles.
    pub(super) fn ring_with(&self, roles: &BTreeMap<NodeId, RingNode>) -> Ring {
        let roles = self.members.iter().map(|member| roles.get(&member.ring.id).unwrap_or(&member.ring));
        Ring::new(roles.map(|role| self.tokens.apply(role)).collect())
    }

    /// The phase of the change under way.
    pub fn phase(&self) -> Option<Phase> {
        self.moving.as_ref().map(|moving| moving.phase)
    }

    /// The members without whose report no phase ends: those that hold keys before or after, and those that leave. A member that is
    /// down is waited for, and only a lost disk is an excuse (E19).
    pub fn involved(&self) -> Vec<NodeId> {
        let Some(moving) = &self.moving else { return Vec::new() };
        let is_involved = |role: &&RingNode| {
            role.weight > 0.0
                || moving.roles.get(&role.id).is_some_and(|other| other.weight > 0.0)
                || moving.leavers.contains(&role.id)
        };
        let involved = self.members.iter().map(|member| &member.ring).filter(is_involved).map(|role| role.id);
        involved.filter(|node| !self.is_absent(*node) && !self.is_invited(*node)).collect()
    }

    /// Whether a member holds no keys any more, and will be none once it has given away what it has.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.moving
            .as_ref()
            .is_some_and(|moving| moving.phase == Phase::Settled && moving.leavers.contains(&node))
    }

    /// Every involved member has done its part. `actors`: those that a member has been, as far as they are known.
    pub(crate) fn advance(&mut self, at: Millis, actors: impl Fn(NodeId) -> Vec<ActorId>) {
        match self.phase() {
            Some(Phase::Copy) => self.enter(Phase::Join, at),
            Some(Phase::Join) => self.enter(Phase::Switch, at),
            Some(Phase::Switch | Phase::Back) => self.enter(Phase::Settled, at),
            Some(Phase::Settled) => self.end(at, actors),
            None => {}
        }
    }

    /// Turns the change round (E32). False: no change is under way, or it is past its point of no return.
    pub(crate) fn abort(&mut self, at: Millis) -> bool {
        let Some(moving) = &mut self.moving else { return false };
        let next = match moving.phase {
            Phase::Copy | Phase::Join => Phase::Settled,
            Phase::Switch => Phase::Back,
            Phase::Back | Phase::Settled => return moving.record.is_aborted,
        };
        (moving.record.is_aborted, moving.is_paused) = (true, false);
        moving.joiners.clear();
        moving.leavers.clear();
        self.enter(next, at);
        true
    }

    pub(crate) fn enter(&mut self, phase: Phase, at: Millis) {
        let Some(moving) = &mut self.moving else { return };
        (moving.phase, moving.record.since) = (phase, at);
        if phase != Phase::Settled || moving.record.is_aborted {
            return;
        }
        for member in &mut self.members {
            if let Some(role) = moving.roles.get_mut(&member.ring.id) {
                std::mem::swap(role, &mut member.ring);
            }
        }
    }

    /// Leavers go, joiners may vote (E3).
    fn end(&mut self, at: Millis, actors: impl Fn(NodeId) -> Vec<ActorId>) {
        let Some(Move { joiners, leavers, record, .. }) = self.moving.take() else { return };
        for (_, newcomer) in self.newcomers.iter_mut().filter(|(node, _)| joiners.contains(node)) {
            newcomer.admission = Admission::Member;
        }
        for member in self.members.extract_if(.., |member| leavers.contains(&member.ring.id)) {
            let node = member.ring.id;
            self.newcomers.remove(&node);
            let disk = self.disks.remove(&node).or(self.lost.get(&node).copied());
            self.lost.remove(&node);
            self.departed.insert(0, Departed::new(member.name, node, disk, actors(node)));
        }
        self.departed.truncate(DEPARTED_MAX);
        self.voters = self.voters_among_listed();
        if self.voters.is_empty() {
            // Every member that stays has lost its disk. The chain waits for a recovery.
            self.voters.extend(self.members.first().map(|member| member.ring.id));
        }
        self.remember(MoveRecord { since: at, ..record });
    }

    /// A change has ended.
    pub(super) fn remember(&mut self, record: MoveRecord) {
        self.ended.insert(0, record);
        self.ended.truncate(ENDED_MAX);
    }

    /// This layout follows `before` as `version`. The plan is another whenever a message of before must not count.
    pub(crate) fn number(&mut self, before: &Layout, version: u64) {
        let has_other_disks = (&self.disks, &self.lost) != (&before.disks, &before.lost);
        let has_other_phase = self.phase() != before.phase();
        if has_other_phase || !self.nodes().eq(before.nodes()) || (self.moving.is_some() && has_other_disks) {
            self.plan = PlanVersion(version);
        }
        if has_other_phase && (before.moving.is_none() || self.phase() == Some(Phase::Settled)) {
            self.placed = PlanVersion(version);
        }
    }
}
