//! A change of members goes on by itself: members report, and a voter proposes the next phase (E7, E33).
//!
//! ```text
//!   each member, each period ─ Copied{arcs}, Reached{plan} ─▶ voters ─ an arc's holders have ─▶ the first voter proposes; the others later
//!   no change is under way, and one waits ─▶ the same voters begin it
//!   in Join a holder is silent or stuck ─▶ back to Copy, where no write needs that member; arcs without that member go on
//!   a member that has left ─ waits until most voters have stored that ─▶ Effect::Left
//! ```
//!
//! In: reports, the period. Out: wishes; the end of a node that has left. Absent: what a member does before it reports (`transfer`); what
//! the phases are (`layout`).

use super::Keyspaces;
use super::wish::{Plan, Wish};
use crate::admin::AdminProblem;
use crate::config::Config;
use crate::id::{ActorId, DiskId, Millis, NodeId};
use crate::layout::{Away, Head, Layout, Move, Phase, Relation, Terms};
use crate::membership::Membership;
use crate::message::{Agreement, Copied, Message};
use crate::mutant::Mutant;
use crate::ring::{Arcs, PlanVersion, RingArc};
use crate::turn::Turn;
use std::collections::{BTreeMap, BTreeSet};

/// A report counts for so many periods: a member that has died since holds the next phase up.
const REPORT_PERIODS: u64 = 8;
/// Each voter leaves the one before it so many periods to propose.
const RANK_PERIODS: u64 = 6;

/// What this node has heard under the present plan. All times are the node's running time.
#[derive(Default)]
pub(super) struct Steward {
    /// When each member last said that it has done its part.
    reached: BTreeMap<NodeId, u64>,
    /// When each member last said what it has copied, and that.
    copied: BTreeMap<NodeId, (u64, Copied)>,
    /// Since when the change may go on.
    complete_ms: Option<u64>,
    /// Of a node that has left: who has stored that.
    witnesses: BTreeSet<NodeId>,
}

fn is_fresh(config: &Config, membership: &Membership, report_ms: u64) -> bool {
    membership.running_ms() <= report_ms + REPORT_PERIODS * config.gossip_period_ms
}

impl Keyspaces {
    /// Whether this node finds its plan again after a crash.
    pub(crate) fn is_plan_durable(&self) -> bool {
        self.is_durable(self.layout().plan)
    }

    /// Whether this node finds the change under way again after a crash, in whatever phase.
    pub(crate) fn is_placed_durably(&self) -> bool {
        self.is_durable(self.layout().placed)
    }

    fn is_durable(&self, plan: PlanVersion) -> bool {
        let durable = self.voting.durable;
        durable.generation == self.document().head.generation && durable.version >= plan.0
    }

    /// This node has done its part of the present phase.
    pub(crate) fn report(&mut self, turn: &mut Turn, membership: &Membership) {
        let plan = self.layout().plan;
        if self.tell_voters(turn, membership, Agreement::Reached(plan)) {
            self.reached(membership, turn.config.node, plan);
        }
    }

    /// This node has sent so much. No arc begins while one of its holders lacks a module.
    pub(crate) fn report_copied(&mut self, turn: &mut Turn, membership: &Membership, copied: Copied) {
        let plan = self.layout().plan;
        if !self.lacks_module()
            && self.tell_voters(turn, membership, Agreement::Copied(plan, Box::new(copied)))
        {
            self.has_copied(membership, turn.config.node, plan, copied);
        }
    }

    /// A node reports only for the disk that the document lists: a report of another disk says nothing of what was sent to that one.
    fn tell_voters(&self, turn: &mut Turn, membership: &Membership, report: Agreement) -> bool {
        let counts =
            self.is_plan_durable() && self.is_listed(turn.config.node) && membership.is_judged(turn.config);
        for voter in self.layout().voters.iter().filter(|voter| counts && membership.is_linked(**voter)) {
            turn.send(*voter, Message::Agreement(report.clone()));
        }
        counts
    }

    /// Whether the document lists this node's disk as that of `own`.
    pub(crate) fn is_listed(&self, own: NodeId) -> bool {
        self.layout().disks.get(&own) == Some(&self.ledger.disk())
    }

    pub(super) fn reached(&mut self, membership: &Membership, from: NodeId, plan: PlanVersion) {
        if plan == self.layout().plan {
            self.steward.reached.insert(from, membership.running_ms());
        }
    }

    pub(super) fn has_copied(
        &mut self,
        membership: &Membership,
        from: NodeId,
        plan: PlanVersion,
        copied: Copied,
    ) {
        if plan == self.layout().plan {
            self.steward.copied.insert(from, (membership.running_ms(), copied));
        }
    }

    /// Another process may speak for a member from now on.
    pub(crate) fn link_changed(&mut self, peer: NodeId) {
        self.steward.reached.remove(&peer);
        self.steward.copied.remove(&peer);
    }

    /// The members that are not lost and hold a key of this arc that moves, by either ring.
    fn holders(&self, arc: RingArc) -> impl Iterator<Item = NodeId> + '_ {
        let mut seen = BTreeSet::new();
        let overlaps = self.copies.iter().flat_map(move |copies| self.ring.overlaps(arc, *copies));
        let nodes =
            overlaps.filter(|it| it.moves()).flat_map(|it| it.read.iter().chain(it.other.iter()).copied());
        nodes.filter(move |node| seen.insert(*node) && !self.layout().is_absent(*node))
    }

    /// What a member has lately said of its copying.
    fn copied_by(&self, config: &Config, membership: &Membership, node: NodeId) -> Option<&Copied> {
        let (at_ms, copied) = self.steward.copied.get(&node)?;
        (is_fresh(config, membership, *at_ms) && !membership.is_down(node)).then_some(copied)
    }

    /// The first arc that waits and that all its holders have copied. The member that stores most says how wide an arc is (E15).
    fn next_arc(&self, config: &Config, membership: &Membership, moving: &Move) -> Option<RingArc> {
        let sectors = self.steward.copied.values().map(|(_, copied)| copied.arc_sectors).min()?;
        moving.waiting().cut(sectors).filter(|_| !moving.is_paused).find(|arc| {
            let (arcs, mut holders) = (Arcs::from(*arc), self.holders(*arc));
            holders.all(|node| self.copied_by(config, membership, node).is_some_and(|it| it.arcs.cover(arcs)))
        })
    }

    /// The members whose report of the present phase this node lacks. Only a voter is sent reports.
    pub(crate) fn unreached(&self, config: &Config, membership: &Membership) -> Vec<NodeId> {
        let (layout, mut members) = (self.layout(), self.layout().involved());
        let Some(moving) = &layout.moving else { return members };
        match moving.phase {
            Phase::Copy => {
                let has_all = |copied: &Copied| copied.arcs.cover(moving.waiting());
                members.retain(|node| !self.copied_by(config, membership, *node).is_some_and(has_all));
                return members;
            }
            // Settled has other stand-ins. By then every member that could begin a collection knows of the change.
            Phase::Switch | Phase::Back if moving.waiting() == Arcs::NONE => {}
            Phase::Join | Phase::Switch | Phase::Back => {
                members = self.holders(moving.arc).collect::<BTreeSet<_>>().into_iter().collect();
            }
            Phase::Settled => {}
        }
        // A lost member's next disk is sent keys before it is listed. No collection asks that member of keys beyond its new scopes.
        let is_back = |(node, lost): &(&NodeId, &DiskId)| {
            layout.is_absent(**node) && !layout.is_leaving(**node) && membership.has_replaced(**node, **lost)
        };
        if layout.phase() == Some(Phase::Settled) {
            members.extend(layout.lost.iter().filter(is_back).map(|(node, _)| *node));
        }
        members.retain(|node| {
            !self.steward.reached.get(node).is_some_and(|at_ms| is_fresh(config, membership, *at_ms))
        });
        members
    }

    /// The wish for another phase or for the next change, if it is this node's turn to have one.
    pub(super) fn stewardship(&mut self, config: &Config, membership: &Membership) -> Option<Wish> {
        let layout = &self.ledger.document().layout;
        let next = layout.pending().next().filter(|_| self.forked.is_empty())?.digest;
        let is_silent = |node: &NodeId| membership.is_silent(config, *node);
        let mut voters = layout.voters.iter().filter(|voter| !is_silent(voter) && !layout.is_absent(**voter));
        let rank = voters.position(|voter| *voter == config.node)? as u64;
        if let Some(moving) = layout.moving.as_ref().filter(|it| it.phase == Phase::Join && rank == 0) {
            let away = self.holders(moving.arc).find(is_silent);
            let lacks =
                |node| self.copied_by(config, membership, node).is_some_and(|it| !it.arcs.cover(moving.arc));
            if away.is_some() || self.holders(moving.arc).any(lacks) {
                return Some(Wish::FallBack { plan: layout.plan, away });
            }
        }
        let between_arcs = layout.moving.as_ref().filter(|moving| moving.phase != Phase::Join);
        let is_reached = match layout.phase() {
            Some(Phase::Copy) => true,
            Some(Phase::Switch) if config.has(Mutant::SettleBeforeHolders) => true,
            _ => self.unreached(config, membership).is_empty(),
        };
        let arc =
            between_arcs.filter(|_| is_reached).and_then(|moving| self.next_arc(config, membership, moving));
        if !is_reached || (layout.phase() == Some(Phase::Copy) && arc.is_none()) {
            self.steward.complete_ms = None;
            return None;
        }
        let is_gossiped = layout.phase() == Some(Phase::Switch) && config.has(Mutant::SettleByGossip);
        if is_gossiped {
            let mut settled = layout.clone();
            settled.advance(Millis(0), |_| Vec::new());
            self.ring = settled.ring_after(&self.ring).with_stand_ins(config.stand_ins_max);
        }
        let since_ms = *self.steward.complete_ms.get_or_insert(membership.running_ms());
        let periods = (rank + u64::from(is_gossiped)) * RANK_PERIODS;
        let is_due = membership.running_ms() >= since_ms + periods * config.gossip_period_ms;
        is_due.then_some(if layout.moving.is_some() {
            Wish::Advance { plan: layout.plan, next: arc }
        } else {
            Wish::BeginQueued(next)
        })
    }

    /// The layout, if it is still that of `plan` and may go on.
    fn layout_at(&self, plan: PlanVersion) -> Result<Layout, AdminProblem> {
        let rests = |moving: &Move| moving.is_paused && moving.phase == Phase::Copy;
        match self.layout() {
            layout if layout.plan == plan && !layout.moving.as_ref().is_none_or(rests) => Ok(layout.clone()),
            _ => Err(AdminProblem::Refused("the change is in another phase by now".to_owned())),
        }
    }

    /// The arc that is in Join by `plan` waits again: a member is `away`, or cannot finish its pass.
    pub(super) fn plan_fall_back(
        &self,
        plan: PlanVersion,
        away: Option<NodeId>,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let mut layout = self.layout_at(plan)?;
        layout.enter(Phase::Copy, at);
        Ok(Plan::of_layout(layout, Terms { away: away.map(Away::Silent), ..Terms::default() }))
    }

    /// The phase after that of `plan`. If that leaves no arc under way, `next` begins.
    pub(super) fn plan_phase(
        &self,
        membership: &Membership,
        plan: PlanVersion,
        next: Option<RingArc>,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let mut layout = self.layout_at(plan)?;
        let actors = |node| -> Vec<ActorId> {
            let life = membership.life_of(node);
            life.iter()
                .flat_map(|life| [life.actor].into_iter().chain(life.former_actors.iter().copied()))
                .collect()
        };
        if layout.phase() != Some(Phase::Copy) {
            layout.advance(at, actors);
        }
        if let Some(arc) = next.filter(|_| layout.moving.as_ref().is_some_and(|moving| !moving.is_paused)) {
            layout.begin_arc(arc, at);
        }
        Ok(Plan::of_layout(layout, Terms::default()))
    }

    /// Gossip is among members. Where one end of a link takes the other for none, one of the two lacks a document.
    pub(super) fn greet_strangers(&self, turn: &mut Turn, membership: &Membership) {
        let peers = membership.linked().filter(|_| !membership.is_member());
        for to in membership.strangers().chain(peers) {
            turn.send(to, Message::Agreement(Agreement::Stored(self.voting.durable)));
        }
    }

    /// A node has this document on its disk. A node that has left may be the only one to know that, so it ends only after most voters.
    pub(super) fn stored_at(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        from: NodeId,
        head: Head,
    ) {
        self.compare(turn, from, head);
        let layout = &self.ledger.document().layout;
        let is_named = layout.has(turn.config.node);
        if is_named || self.document().relation(head) == Relation::Forked || head.version < layout.plan.0 {
            return;
        }
        self.steward.witnesses.insert(from);
        if self.steward.witnesses.intersection(&layout.voters).count() >= layout.votes_needed() {
            membership.leave_cluster(turn);
        }
    }
}
