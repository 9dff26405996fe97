//! A change of members or weights, arc by arc and phase by phase (E15, E16). P and Q are a key's primaries before and after the change.
//!
//! ```text
//!   an arc    reads   a write needs        goes on when each of its holders has
//!   waits     P       w of P               sent its keys to who gains them
//!   Join      P       w of P and w of Q    compared them once more, and sent what came meanwhile
//!   Switch    Q       w of P and w of Q    stored this document: nobody reads P any more
//!   moved     Q       w of Q
//!
//!   the change   Copy ─▶ Join ─▶ Switch ─▶ (Copy) ─▶ Join of the next arc … ─▶ Settled: members remove what they hold no more
//!   abort        Switch ─▶ Back (as Join);  each moved arc: Join (reads Q) ─▶ Back;  then Settled at P
//! ```
//!
//! Each phase is a version of the chain. In: a layout. Out: its ring, and the layout of the next phase. Absent: who reports and who
//! proposes (`keyspaces::steward`); how keys travel (`transfer`).

use super::members::{Admission, DEPARTED_MAX, Departed};
use super::{Layout, PlanDigest};
use crate::id::{ActorId, Millis, NodeId};
use crate::ring::{Arcs, Passage, PlanVersion, Ring, RingArc, RingNode, SECTORS};
use std::collections::{BTreeMap, BTreeSet};

/// Changes that are remembered after their end.
pub(super) const ENDED_MAX: usize = 10;

/// See the head of this file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Keys are copied, and no arc is in another phase. This phase takes the time, and costs no availability.
    Copy = 1,
    /// Writes of one arc need both sets of primaries.
    Join = 2,
    /// Reads of that arc ask the new set.
    Switch = 3,
    /// An aborted change reads the old set of that arc again, and still writes both.
    Back = 4,
    /// One set is left. Members remove what they hold no more.
    Settled = 5,
}

/// A change under way.
#[derive(Clone, Debug, PartialEq)]
pub struct Move {
    /// How far it is.
    pub phase: Phase,
    /// The arc that is in Join, Switch or Back; in other phases, the circle.
    pub arc: RingArc,
    /// Until Settled: the arcs that have been through Switch, and not through Back since.
    pub moved: Arcs,
    /// Of each member that changes, the role that is not in [`Layout::members`]: the future one, and from Settled on the former one.
    pub roles: BTreeMap<NodeId, RingNode>,
    /// Candidates that become members.
    pub joiners: BTreeSet<NodeId>,
    /// Members that are none after the end.
    pub leavers: BTreeSet<NodeId>,
    /// Nothing is copied, and no further arc begins.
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

impl Move {
    /// The arc whose writes need both sets of primaries.
    pub fn joint(&self) -> Option<RingArc> {
        matches!(self.phase, Phase::Join | Phase::Switch | Phase::Back).then_some(self.arc)
    }

    /// The arcs that are where the change leads.
    pub fn arrived(&self) -> Arcs {
        Arcs::ALL.without(self.waiting()).without(self.joint().map_or(Arcs::NONE, Arcs::from))
    }

    /// Whether copies may still be wanted: an arc waits, or may fall back to waiting.
    pub(crate) fn needs_copies(&self) -> bool {
        self.waiting() != Arcs::NONE || self.phase == Phase::Join
    }

    /// The arcs whose turn is yet to come.
    pub fn waiting(&self) -> Arcs {
        let left = match self.phase {
            Phase::Settled => Arcs::NONE,
            _ if self.record.is_aborted => self.moved,
            _ => Arcs::ALL.without(self.moved),
        };
        self.joint().map_or(left, |arc| left.without(arc))
    }

    fn passage(&self) -> Passage {
        let reads_next = match self.phase {
            Phase::Switch => self.moved.with(self.arc),
            Phase::Back => self.moved.without(self.arc),
            Phase::Copy | Phase::Join | Phase::Settled => self.moved,
        };
        Passage { reads_next, joint: self.joint(), leads_back: self.record.is_aborted }
    }
}

impl Layout {
    /// Which members hold which keys.
    pub fn ring(&self) -> Ring {
        self.ring_after(&Ring::new(Vec::new()))
    }

    /// The same, with all that still holds of an earlier ring.
    pub fn ring_after(&self, earlier: &Ring) -> Ring {
        let ring_with = |roles: &BTreeMap<NodeId, RingNode>| {
            let roles = self.members.iter().map(|member| roles.get(&member.ring.id).unwrap_or(&member.ring));
            earlier.anew(roles.map(|role| self.tokens.apply(role)).collect())
        };
        let present = ring_with(&BTreeMap::new());
        let ring = match &self.moving {
            None | Some(Move { phase: Phase::Settled, .. }) => present,
            Some(moving) => present.beside(ring_with(&moving.roles), moving.passage()),
        };
        ring.of_plan(self.plan)
    }

    /// The phase of the change under way.
    pub fn phase(&self) -> Option<Phase> {
        self.moving.as_ref().map(|moving| moving.phase)
    }

    /// The members without whose report the change does not end: those that hold keys before or after, and those that leave. A member that is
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

    /// The members have done their part of the phase. Copy goes on with as much as it can. `actors`: those that a member has been, as
    /// far as they are known.
    pub(crate) fn advance(&mut self, at: Millis, actors: impl Fn(NodeId) -> Vec<ActorId>) {
        let Some(moving) = &mut self.moving else { return };
        match moving.phase {
            Phase::Copy => moving.waiting().cut(SECTORS).take(1).for_each(|arc| self.begin_arc(arc, at)),
            Phase::Join if moving.record.is_aborted => self.enter(Phase::Back, at),
            Phase::Join => self.enter(Phase::Switch, at),
            Phase::Switch | Phase::Back => {
                let next = if moving.waiting() == Arcs::NONE { Phase::Settled } else { Phase::Copy };
                moving.moved = moving.passage().reads_next;
                self.enter(next, at);
            }
            Phase::Settled => self.end(at, actors),
        }
    }

    /// An arc that waits enters Join, if no other arc is under way.
    pub(crate) fn begin_arc(&mut self, arc: RingArc, at: Millis) {
        let may_begin = |it: &&mut Move| it.phase == Phase::Copy && it.waiting().cover(arc);
        if let Some(moving) = self.moving.as_mut().filter(may_begin) {
            moving.arc = arc;
            self.enter(Phase::Join, at);
        }
    }

    /// Turns the change round (E32). False: no change is under way, or it is past its point of no return.
    pub(crate) fn abort(&mut self, at: Millis) -> bool {
        let Some(moving) = &mut self.moving else { return false };
        let next = match moving.phase {
            _ if moving.record.is_aborted => return true,
            Phase::Copy | Phase::Join if moving.moved == Arcs::NONE => Phase::Settled,
            Phase::Copy | Phase::Join => Phase::Copy,
            Phase::Switch => Phase::Back,
            Phase::Back | Phase::Settled => return false,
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
        moving.arc = moving.joint().unwrap_or(RingArc::WHOLE);
        if phase == Phase::Settled {
            moving.moved = Arcs::NONE;
        }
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
        let stage = |layout: &Layout| layout.moving.as_ref().map(|it| (it.phase, it.passage()));
        if stage(self) != stage(before)
            || !self.nodes().eq(before.nodes())
            || (self.moving.is_some() && has_other_disks)
        {
            self.plan = PlanVersion(version);
        }
        // A change begins, is turned round, or is settled.
        let course = |layout: &Layout| {
            layout.moving.as_ref().map(|it| (it.record.is_aborted, it.phase == Phase::Settled))
        };
        if self.moving.is_some() && course(self) != course(before) {
            self.placed = PlanVersion(version);
        }
    }
}
