//! A change of members goes on by itself: members report, and a voter proposes the next phase (E7, E33).
//!
//! ```text
//!   each involved member, each period ─ Reached{plan} ─▶ voters ─ all have ─▶ the first voter proposes; the others a little later
//!   no change is under way, and one waits ─▶ the same voters begin it
//!   in Join a member is down ─▶ back to Copy, where no write needs that member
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
use crate::layout::{Head, Phase, Relation, Terms};
use crate::membership::Membership;
use crate::message::{Agreement, Message};
use crate::mutant::Mutant;
use crate::ring::PlanVersion;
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
    /// Since when all have.
    complete_ms: Option<u64>,
    /// Of a node that has left: who has stored that.
    witnesses: BTreeSet<NodeId>,
}

impl Keyspaces {
    /// Whether this node finds its plan again after a crash.
    pub(crate) fn is_plan_durable(&self) -> bool {
        let durable = self.voting.durable;
        durable.generation == self.document().head.generation && durable.version >= self.layout().plan.0
    }

    /// This node has done its part of the present phase. It says so only for the disk that the document lists: a report of another
    /// disk says nothing of what was sent to that one.
    pub(crate) fn report(&mut self, turn: &mut Turn, membership: &Membership) {
        let (own, plan) = (turn.config.node, self.layout().plan);
        let waits_for_modules = self.layout().phase() == Some(Phase::Copy) && self.is_loading();
        if !self.is_plan_durable()
            || !self.is_listed(own)
            || !membership.is_judged(turn.config)
            || waits_for_modules
        {
            return;
        }
        self.reached(membership, own, plan);
        for voter in self.layout().voters.iter().filter(|voter| membership.is_linked(**voter)) {
            turn.send(*voter, Message::Agreement(Agreement::Reached(plan)));
        }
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

    /// Another process may speak for a member from now on.
    pub(crate) fn link_changed(&mut self, peer: NodeId) {
        self.steward.reached.remove(&peer);
    }

    /// The involved members whose report this node lacks. Only a voter is sent reports.
    pub(crate) fn unreached(&self, config: &Config, membership: &Membership) -> Vec<NodeId> {
        let is_fresh =
            |at_ms: &u64| membership.running_ms() <= at_ms + REPORT_PERIODS * config.gossip_period_ms;
        let (layout, mut members) = (self.layout(), self.layout().involved());
        // A lost member's next disk is sent keys before it is listed. No collection asks that member of keys beyond its new scopes.
        let is_back = |(node, lost): &(&NodeId, &DiskId)| {
            layout.is_absent(**node) && !layout.is_leaving(**node) && membership.has_replaced(**node, **lost)
        };
        if layout.phase() == Some(Phase::Settled) {
            members.extend(layout.lost.iter().filter(is_back).map(|(node, _)| *node));
        }
        members.retain(|node| !self.steward.reached.get(node).is_some_and(is_fresh));
        members
    }

    /// The wish for another phase or for the next change, if it is this node's turn to have one.
    pub(super) fn stewardship(&mut self, config: &Config, membership: &Membership) -> Option<Wish> {
        let layout = &self.ledger.document().layout;
        let next = layout.pending().next().filter(|_| self.forked.is_empty())?.digest;
        if layout.moving.as_ref().is_some_and(|moving| moving.is_paused) {
            return None;
        }
        let mut voters =
            layout.voters.iter().filter(|voter| !membership.is_down(**voter) && !layout.is_absent(**voter));
        let rank = voters.position(|voter| *voter == config.node)? as u64;
        let away = layout.involved().into_iter().find(|node| membership.is_down(*node));
        if let Some(away) = away.filter(|_| layout.phase() == Some(Phase::Join) && rank == 0) {
            return Some(Wish::FallBack { plan: layout.plan, away });
        }
        let is_hasty = layout.phase() == Some(Phase::Switch) && config.has(Mutant::SettleBeforeHolders);
        if !self.unreached(config, membership).is_empty() && !is_hasty {
            self.steward.complete_ms = None;
            return None;
        }
        let since_ms = *self.steward.complete_ms.get_or_insert(membership.running_ms());
        let is_due = membership.running_ms() >= since_ms + rank * RANK_PERIODS * config.gossip_period_ms;
        is_due.then_some(if layout.moving.is_some() {
            Wish::Advance { plan: layout.plan }
        } else {
            Wish::BeginQueued(next)
        })
    }

    /// The phase after that of `plan`; or Copy again, while a member is `away`.
    pub(super) fn plan_phase(
        &self,
        membership: &Membership,
        plan: PlanVersion,
        away: Option<NodeId>,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let mut layout = self.layout().clone();
        if layout.plan != plan || layout.moving.as_ref().is_none_or(|moving| moving.is_paused) {
            return Err(AdminProblem::Refused("the change is in another phase by now".to_owned()));
        }
        let actors = |node| -> Vec<ActorId> {
            let life = membership.life_of(node);
            life.iter()
                .flat_map(|life| [life.actor].into_iter().chain(life.former_actors.iter().copied()))
                .collect()
        };
        match away {
            Some(_) => layout.enter(Phase::Copy, at),
            None => layout.advance(at, actors),
        }
        Ok(Plan::of_layout(layout, Terms { away, ..Terms::default() }))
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
