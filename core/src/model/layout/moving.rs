//! The phases of a change of the members, their weights or a replication factor.
//!
//! The ring is divided into arcs, which move one at a time. P and Q are a key's primaries before and after
//! the change.
//!
//! ```text
//!   an arc    reads   a write needs        advances when each of its holders has
//!   waiting   P       w of P               sent its keys to the nodes that gain them
//!   Join      P       w of P and w of Q    compared them once more, and sent what was written meanwhile
//!   Switch    Q       w of P and w of Q    stored this version, so that nobody reads P any more
//!   moved     Q       w of Q
//!
//!   the change   Copy ─▶ Join ─▶ Switch ─▶ (Copy) ─▶ Join of the next arc … ─▶ Settled: members remove keys they gave up
//!   abort        Switch ─▶ Back (as Join);  each moved arc: Join (reads Q) ─▶ Back;  then Settled at P
//! ```
//!
//! Each phase is a metadata version. This module computes a layout's ring and its next phase. The rebalancer
//! collects reports and proposes phases, and `transfer` moves the keys.

use super::members::{Admission, DEPARTED_MAX, Departed};
use super::{Layout, PlanDigest};
use crate::base::id::{ActorId, Millis, NodeId};
use crate::base::ring::{Arcs, PlanVersion, ReplicationFactor, Ring, RingArc, RingNode, SECTORS, Transition};
use std::collections::{BTreeMap, BTreeSet};

/// The number of ended changes that are remembered.
pub(super) const ENDED_MAX: usize = 10;

/// The phase of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Keys are being copied, and no arc is in another phase. This phase takes most of the time, and does not
    /// affect availability.
    Copy = 1,
    /// Writes to one arc need a quorum of both the old and the new primaries.
    Join = 2,
    /// Reads of that arc use the new primaries.
    Switch = 3,
    /// After an abort, reads of that arc use the old primaries again, while writes still need both.
    Back = 4,
    /// Only one set of primaries is left. Members remove the keys that they gave up.
    Settled = 5,
}

/// A membership change in progress.
#[derive(Clone, Debug, PartialEq)]
pub struct Move {
    /// The current phase.
    pub phase: Phase,
    /// The arc that is in Join, Switch or Back. In other phases, the whole ring.
    pub arc: RingArc,
    /// Until Settled: the arcs that have been through Switch, and not through Back since.
    pub moved: Arcs,
    /// For each member that changes, the role that is not in [`Layout::members`]: the future one or, from
    /// Settled on, the former one. A member whose role stays the same is listed if it may hold former copies.
    pub roles: BTreeMap<NodeId, RingNode>,
    /// The replication factors that keyspaces get, by name. From Settled on, the catalog has them.
    pub copies: BTreeMap<String, ReplicationFactor>,
    /// Candidates that become members.
    pub joiners: BTreeSet<NodeId>,
    /// Members that leave the cluster when the change ends.
    pub leavers: BTreeSet<NodeId>,
    /// While paused, nothing is copied and no further arc begins.
    pub is_paused: bool,
    /// The description and status of the change.
    pub record: MoveRecord,
}

/// What operators see of a change, even after it has ended. The times order nothing, but a change that
/// replaces another begins exactly when that one ends, and tombstone GC relies on that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveRecord {
    /// The digest from the preview.
    pub digest: PlanDigest,
    /// The edits as text.
    pub summary: String,
    /// Whether the change was aborted, and so leads back to the original members.
    pub is_aborted: bool,
    /// Why a queued change never began. Such a change counts as aborted.
    pub refusal: Option<String>,
    /// When the change was committed or, if it was queued, when it began.
    pub began: Millis,
    /// When the current phase began, or when the change ended.
    pub since: Millis,
}

impl Move {
    /// Returns the arc whose writes need both sets of primaries.
    pub fn joint(&self) -> Option<RingArc> {
        matches!(self.phase, Phase::Join | Phase::Switch | Phase::Back).then_some(self.arc)
    }

    /// Returns the arcs that have reached their final placement.
    pub fn arrived(&self) -> Arcs {
        Arcs::ALL.without(self.waiting()).without(self.joint().map_or(Arcs::NONE, Arcs::from))
    }

    /// Returns whether copying may still be needed, because an arc is waiting or may fall back to waiting.
    pub(crate) fn needs_copies(&self) -> bool {
        self.waiting() != Arcs::NONE || self.phase == Phase::Join
    }

    /// Returns the arcs that have yet to move.
    pub fn waiting(&self) -> Arcs {
        let left = match self.phase {
            Phase::Settled => Arcs::NONE,
            _ if self.record.is_aborted => self.moved,
            _ => Arcs::ALL.without(self.moved),
        };
        self.joint().map_or(left, |arc| left.without(arc))
    }

    fn passage(&self) -> Transition {
        let reads_next = match self.phase {
            Phase::Switch => self.moved.with(self.arc),
            Phase::Back => self.moved.without(self.arc),
            Phase::Copy | Phase::Join | Phase::Settled => self.moved,
        };
        Transition { reads_next, joint: self.joint(), leads_back: self.record.is_aborted }
    }
}

impl Layout {
    /// Builds the ring, which assigns keys to members.
    pub fn ring(&self) -> Ring {
        self.ring_after(&Ring::new(Vec::new()))
    }

    /// Builds the ring, reusing the parts of an earlier one that are still valid.
    pub fn ring_after(&self, earlier: &Ring) -> Ring {
        let present = self.ring_with(&BTreeMap::new(), earlier);
        let ring = match &self.moving {
            None | Some(Move { phase: Phase::Settled, .. }) => present,
            Some(moving) => present.with_next(self.ring_with(&moving.roles, earlier), moving.passage()),
        };
        ring.with_version(self.plan)
    }

    pub(super) fn ring_with(&self, roles: &BTreeMap<NodeId, RingNode>, earlier: &Ring) -> Ring {
        let roles = self.members.iter().map(|member| roles.get(&member.ring.id).unwrap_or(&member.ring));
        earlier.rebuild(roles.map(|role| self.tokens.apply(role)).collect())
    }

    /// Returns the change in progress, if it has moved all keys to their new replicas.
    pub(crate) fn completed_move(&self) -> Option<&Move> {
        self.moving.as_ref().filter(|moving| moving.phase == Phase::Settled && !moving.record.is_aborted)
    }

    /// Builds the ring from before a [completed move](Layout::completed_move), reusing parts of the `present` one.
    pub(crate) fn former_ring(&self, present: &Ring) -> Option<Ring> {
        Some(self.ring_with(&self.completed_move()?.roles, present))
    }

    /// Returns the phase of the change in progress.
    pub fn phase(&self) -> Option<Phase> {
        self.moving.as_ref().map(|moving| moving.phase)
    }

    /// Returns the members that must report before the change can end: those that hold keys before or after
    /// it, and those that leave. A member that is down is waited for, unless its disk is declared lost.
    /// Otherwise it could return with old metadata and give answers that are no longer right.
    pub fn involved(&self) -> Vec<NodeId> {
        let Some(moving) = &self.moving else { return Vec::new() };
        let is_involved = |role: &&RingNode| {
            role.weight > 0.0
                || moving.roles.get(&role.id).is_some_and(|other| other.weight > 0.0 || other == *role)
                || moving.leavers.contains(&role.id)
        };
        let involved = self.members.iter().map(|member| &member.ring).filter(is_involved).map(|role| role.id);
        involved.filter(|node| !self.is_absent(*node) && !self.is_invited(*node)).collect()
    }

    /// Returns whether a member has no share of the ring any more, and departs once it has handed over its
    /// data.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.moving
            .as_ref()
            .is_some_and(|moving| moving.phase == Phase::Settled && moving.leavers.contains(&node))
    }

    /// Advances to the next phase. From Copy, the widest possible arc begins. `actors` returns a member's
    /// known actors, current and former.
    pub(crate) fn advance(&mut self, at: Millis, actors: impl Fn(NodeId) -> Vec<ActorId>) {
        let Some(moving) = &mut self.moving else { return };
        match moving.phase {
            Phase::Copy => moving.waiting().split(SECTORS).take(1).for_each(|arc| self.begin_arc(arc, at)),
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

    /// Moves a waiting arc to Join, unless another arc is in progress.
    pub(crate) fn begin_arc(&mut self, arc: RingArc, at: Millis) {
        let may_begin = |it: &&mut Move| it.phase == Phase::Copy && it.waiting().cover(arc);
        if let Some(moving) = self.moving.as_mut().filter(may_begin) {
            moving.arc = arc;
            self.enter(Phase::Join, at);
        }
    }

    /// Reverses the change, which then runs through the same phases back to the original members. Returns
    /// false if there is no change or it is past the point of no return.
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

    /// Turns an aborted change forward again, as the mirror image of [`Layout::abort`]. Members that were to leave
    /// hand over their keys but stay, because the abort has forgotten them.
    pub(super) fn undo_abort(&mut self, at: Millis) {
        let candidates: BTreeSet<NodeId> =
            self.nodes().filter(|node| self.admission(*node) == Admission::Candidate).collect();
        let Some(moving) = &mut self.moving else { return };
        let next = match moving.phase {
            Phase::Copy | Phase::Join => Phase::Copy,
            Phase::Back => Phase::Switch,
            Phase::Switch | Phase::Settled => return,
        };
        (moving.record.is_aborted, moving.is_paused) = (false, false);
        let gains_keys = |node: &NodeId| moving.roles.get(node).is_some_and(|role| role.weight > 0.0);
        moving.joiners = candidates.into_iter().filter(gains_keys).collect();
        self.enter(next, at);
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

    /// Ends the change: leavers are removed, joiners become members, and the voters are chosen again.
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
            // Every remaining member has lost its disk. The metadata log needs a recovery.
            self.voters.extend(self.members.first().map(|member| member.ring.id));
        }
        self.remember(MoveRecord { since: at, ..record });
    }

    /// Records a change that has ended.
    pub(super) fn remember(&mut self, record: MoveRecord) {
        self.ended.insert(0, record);
        self.ended.truncate(ENDED_MAX);
    }

    /// Updates `plan` and `placed` for this layout, which follows `before` as `version`. The plan version
    /// changes whenever earlier messages must no longer count.
    pub(crate) fn assign_versions(&mut self, before: &Layout, version: u64) {
        let has_other_disks = (&self.disks, &self.lost) != (&before.disks, &before.lost);
        let stage = |layout: &Layout| layout.moving.as_ref().map(|it| (it.phase, it.passage()));
        if stage(self) != stage(before)
            || !self.nodes().eq(before.nodes())
            || (self.moving.is_some() && has_other_disks)
        {
            self.plan = PlanVersion(version);
        }
        // `placed` changes when a change begins, is aborted, or is settled.
        let course = |layout: &Layout| {
            layout.moving.as_ref().map(|it| (it.record.is_aborted, it.phase == Phase::Settled))
        };
        if self.moving.is_some() && course(self) != course(before) {
            self.placed = PlanVersion(version);
        }
    }
}
