//! The rebalancer, which drives a membership change through its phases without an operator.
//!
//! - In each period, members send their progress (`Copied`, `Reached`) to the voters. Once all holders of an
//!   arc have reported, the first voter proposes the next phase; the others do so after a delay.
//! - If no change is in progress and one is queued, the voters start it in the same way.
//! - If a holder is silent or stuck in Join, the arc falls back to Copy, where no write needs that member.
//!   Arcs without that member proceed.
//! - A member that has left stops (`Effect::Left`) only after a majority of the voters has stored its
//!   departure.
//!
//! `layout` defines the phases, and `transfer` does the work that members report.
//!
//! An arc in which nothing moves still goes through its phases, which takes about a second.

use crate::base::id::{ActorId, DiskId, Millis, NodeId};
use crate::base::ring::{Arcs, PlanVersion, RingArc};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::catalog_edits::change_request::{ChangeRequest, Plan};
use crate::model::catalog::KeyspaceEntry;
use crate::model::config::Config;
use crate::model::layout::{Away, Head, Layout, Move, Phase, Relation, VoteConditions};
use crate::protocol::admin::AdminProblem;
use crate::protocol::message::{ConsensusMessage, Copied, Message};
use crate::runtime::step::StepContext;
use std::collections::{BTreeMap, BTreeSet};

/// How many periods a report stays valid, so that a member that has died since blocks the next phase.
const REPORT_PERIODS: u64 = 8;
/// How many periods each voter waits for the voter before it to propose.
const RANK_PERIODS: u64 = 6;

/// The reports received under the current plan. All times are the node's running time.
#[derive(Default)]
pub(in crate::cluster::metadata) struct Rebalancer {
    /// When each member last reported that it has completed the current phase.
    reached: BTreeMap<NodeId, u64>,
    /// Each member's latest report of copy progress, with its time.
    copied: BTreeMap<NodeId, (u64, Copied)>,
    /// Since when the change has been ready to advance.
    complete_ms: Option<u64>,
    /// If this node has left the cluster, the members that have stored its departure.
    departure_stored_by: BTreeSet<NodeId>,
}

fn is_fresh(config: &Config, membership: &Membership, report_ms: u64) -> bool {
    membership.running_ms() <= report_ms + REPORT_PERIODS * config.gossip_period_ms
}

impl MetadataService {
    /// Returns whether the current plan would survive a crash of this node.
    pub(crate) fn is_plan_durable(&self) -> bool {
        self.is_durable(self.layout().plan)
    }

    /// Returns whether the change in progress, in some phase, would survive a crash of this node.
    pub(crate) fn is_placed_durably(&self) -> bool {
        self.is_durable(self.layout().placed)
    }

    /// Returns whether a keyspace's present settings would survive a crash of this node.
    pub(crate) fn is_entry_durable(&self, entry: &KeyspaceEntry) -> bool {
        self.is_durable(PlanVersion(entry.revision.counter))
    }

    pub(in crate::cluster::metadata) fn is_durable(&self, plan: PlanVersion) -> bool {
        let durable = self.voting.durable;
        durable.generation == self.metadata().head.generation && durable.version >= plan.0
    }

    /// Reports that this node has completed the current phase.
    pub(crate) fn report(&mut self, ctx: &mut StepContext, membership: &Membership) {
        let plan = self.layout().plan;
        if self.send_report(ctx, membership, ConsensusMessage::Reached(plan)) {
            self.on_reached(membership, ctx.config.node, plan);
        }
    }

    /// Reports copy progress. Nothing is reported while a module is missing, so that no arc begins before its
    /// holders have all modules.
    pub(crate) fn report_copied(&mut self, ctx: &mut StepContext, membership: &Membership, copied: Copied) {
        let plan = self.layout().plan;
        if !self.lacks_module()
            && self.send_report(ctx, membership, ConsensusMessage::Copied(plan, Box::new(copied)))
        {
            self.on_copied(membership, ctx.config.node, plan, copied);
        }
    }

    /// Sends a report to the voters, and returns whether it counts. A node reports only for the disk that the
    /// metadata lists, because another disk proves nothing about the data that was sent to the listed one.
    fn send_report(&self, ctx: &mut StepContext, membership: &Membership, report: ConsensusMessage) -> bool {
        let counts =
            self.is_plan_durable() && self.is_listed(ctx.config.node) && membership.is_verified(ctx.config);
        for voter in self.layout().voters.iter().filter(|voter| counts && membership.is_linked(**voter)) {
            ctx.send(*voter, Message::Consensus(report.clone()));
        }
        counts
    }

    /// Returns whether the metadata lists this node's disk as the disk of `own`.
    pub(crate) fn is_listed(&self, own: NodeId) -> bool {
        self.layout().disks.get(&own) == Some(&self.ledger.disk())
    }

    pub(in crate::cluster::metadata) fn on_reached(
        &mut self,
        membership: &Membership,
        from: NodeId,
        plan: PlanVersion,
    ) {
        if plan == self.layout().plan {
            self.rebalancer.reached.insert(from, membership.running_ms());
        }
    }

    pub(in crate::cluster::metadata) fn on_copied(
        &mut self,
        membership: &Membership,
        from: NodeId,
        plan: PlanVersion,
        copied: Copied,
    ) {
        if plan == self.layout().plan {
            self.rebalancer.copied.insert(from, (membership.running_ms(), copied));
        }
    }

    /// Discards a member's reports, because a new connection may come from another process.
    pub(crate) fn link_changed(&mut self, peer: NodeId) {
        self.rebalancer.reached.remove(&peer);
        self.rebalancer.copied.remove(&peer);
    }

    /// Returns the members, except lost ones, that hold a moving key of this arc in the old or the new ring.
    fn holders(&self, arc: RingArc) -> impl Iterator<Item = NodeId> + '_ {
        let mut seen = BTreeSet::new();
        let overlaps = self.replica_maps().flat_map(move |replica_map| replica_map.overlaps(arc));
        let nodes =
            overlaps.filter(|it| it.moves()).flat_map(|it| it.read.iter().chain(it.other.iter()).copied());
        nodes.filter(move |node| seen.insert(*node) && !self.layout().is_absent(*node))
    }

    /// Returns a member's copy progress, if its report is recent.
    fn copied_by(&self, config: &Config, membership: &Membership, node: NodeId) -> Option<&Copied> {
        let (at_ms, copied) = self.rebalancer.copied.get(&node)?;
        (is_fresh(config, membership, *at_ms) && !membership.is_down(node)).then_some(copied)
    }

    /// Returns the first waiting arc that all its holders have copied. The member that stores the most data
    /// determines the width, which bounds the data that one arc moves.
    fn next_arc(&self, config: &Config, membership: &Membership, moving: &Move) -> Option<RingArc> {
        let sectors = self.rebalancer.copied.values().map(|(_, copied)| copied.arc_sectors).min()?;
        moving.waiting().split(sectors).filter(|_| !moving.is_paused).find(|arc| {
            let (arcs, mut holders) = (Arcs::from(*arc), self.holders(*arc));
            holders.all(|node| self.copied_by(config, membership, node).is_some_and(|it| it.arcs.cover(arcs)))
        })
    }

    /// Returns the members that have not reported completing the current phase. Only voters receive reports.
    pub(crate) fn members_without_report(&self, config: &Config, membership: &Membership) -> Vec<NodeId> {
        let (layout, mut members) = (self.layout(), self.layout().involved());
        let Some(moving) = &layout.moving else { return members };
        match moving.phase {
            Phase::Copy => {
                let has_all = |copied: &Copied| copied.arcs.cover(moving.waiting());
                members.retain(|node| !self.copied_by(config, membership, *node).is_some_and(has_all));
                return members;
            }
            // Settled changes the fallback replicas, so by then every member that could start tombstone GC
            // must know of the change.
            Phase::Switch | Phase::Back if moving.waiting() == Arcs::NONE => {}
            Phase::Join | Phase::Switch | Phase::Back => {
                members = self.holders(moving.arc).collect::<BTreeSet<_>>().into_iter().collect();
            }
            Phase::Settled => {}
        }
        // A lost member's new disk is sent keys before it is listed. Tombstone GC does not ask that member about keys
        // outside its new scopes. A node that is invited under a former name is sent none, and cannot be declared
        // lost. A leaver hands its keys over if it runs, but its removal must not depend on it.
        let is_back = |(node, lost): &(&NodeId, &DiskId)| {
            layout.is_absent(**node)
                && !layout.is_invited(**node)
                && !(layout.is_leaving(**node) && membership.is_down(**node))
                && membership.has_replaced(**node, **lost)
        };
        if layout.phase() == Some(Phase::Settled) {
            members.extend(layout.lost.iter().filter(is_back).map(|(node, _)| *node));
        }
        members.retain(|node| {
            !self.rebalancer.reached.get(node).is_some_and(|at_ms| is_fresh(config, membership, *at_ms))
        });
        members
    }

    /// Returns the request to advance the change or to start the next one, if this node is due to propose it.
    pub(in crate::cluster::metadata) fn rebalancing_request(
        &mut self,
        config: &Config,
        membership: &Membership,
    ) -> Option<ChangeRequest> {
        let layout = &self.ledger.metadata().layout;
        let next = layout.pending().next().filter(|_| self.forked.is_empty())?.digest;
        let is_silent = |node: &NodeId| membership.is_silent(config, *node);
        let mut voters = layout.voters.iter().filter(|voter| !is_silent(voter) && !layout.is_absent(**voter));
        let rank = voters.position(|voter| *voter == config.node)? as u64;
        if let Some(moving) = layout.moving.as_ref().filter(|it| it.phase == Phase::Join && rank == 0) {
            let away = self.holders(moving.arc).find(is_silent);
            let lacks =
                |node| self.copied_by(config, membership, node).is_some_and(|it| !it.arcs.cover(moving.arc));
            if away.is_some() || self.holders(moving.arc).any(lacks) {
                return Some(ChangeRequest::FallBack { plan: layout.plan, away });
            }
        }
        let between_arcs = layout.moving.as_ref().filter(|moving| moving.phase != Phase::Join);
        let is_reached =
            layout.phase() == Some(Phase::Copy) || self.members_without_report(config, membership).is_empty();
        let arc =
            between_arcs.filter(|_| is_reached).and_then(|moving| self.next_arc(config, membership, moving));
        if !is_reached || (layout.phase() == Some(Phase::Copy) && arc.is_none()) {
            self.rebalancer.complete_ms = None;
            return None;
        }
        let since_ms = *self.rebalancer.complete_ms.get_or_insert(membership.running_ms());
        let periods = rank * RANK_PERIODS;
        let is_due = membership.running_ms() >= since_ms + periods * config.gossip_period_ms;
        is_due.then_some(if layout.moving.is_some() {
            ChangeRequest::Advance { plan: layout.plan, next: arc }
        } else {
            ChangeRequest::BeginQueued(next)
        })
    }

    /// Returns the layout if `plan` is still current and the change is not paused.
    fn layout_at(&self, plan: PlanVersion) -> Result<Layout, AdminProblem> {
        let is_paused = |moving: &Move| moving.is_paused && moving.phase == Phase::Copy;
        match self.layout() {
            layout if layout.plan == plan && !layout.moving.as_ref().is_none_or(is_paused) => {
                Ok(layout.clone())
            }
            _ => Err(AdminProblem::Refused("the change has moved to another phase".to_owned())),
        }
    }

    /// Plans moving the arc from Join back to Copy, because a member is `away` or cannot finish its pass.
    pub(in crate::cluster::metadata) fn plan_fall_back(
        &self,
        plan: PlanVersion,
        away: Option<NodeId>,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let mut layout = self.layout_at(plan)?;
        layout.enter(Phase::Copy, at);
        Ok(Plan::of_layout(
            layout,
            VoteConditions { away: away.map(Away::Silent), ..VoteConditions::default() },
        ))
    }

    /// Plans the phase that follows `plan`. If no arc is then in progress, `next` begins.
    pub(in crate::cluster::metadata) fn plan_phase(
        &self,
        membership: &Membership,
        plan: PlanVersion,
        next: Option<RingArc>,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let mut layout = self.layout_at(plan)?;
        let actors = |node| -> Vec<ActorId> {
            let boot_info = membership.boot_info_of(node);
            boot_info
                .iter()
                .flat_map(|boot_info| {
                    [boot_info.actor].into_iter().chain(boot_info.former_actors.iter().copied())
                })
                .collect()
        };
        if layout.phase() != Some(Phase::Copy) {
            layout.advance(at, actors);
        }
        if let Some(arc) = next.filter(|_| layout.moving.as_ref().is_some_and(|moving| !moving.is_paused)) {
            layout.begin_arc(arc, at);
        }
        Ok(Plan::of_layout(layout, VoteConditions::default()))
    }

    /// Sends the durable metadata head over links that gossip does not cover. If one end of a link does not
    /// consider the other a member, one of the two has outdated metadata.
    pub(in crate::cluster::metadata) fn send_head_to_non_members(
        &self,
        ctx: &mut StepContext,
        membership: &Membership,
    ) {
        let peers = membership.linked().filter(|_| !membership.is_member());
        for to in membership.linked_non_members().chain(peers) {
            ctx.send(to, Message::Consensus(ConsensusMessage::Stored(self.voting.durable)));
        }
    }

    /// Handles a peer's report of its durable metadata. A node that has left may be the only one that knows
    /// it, so it stops only after a majority of the voters has stored its departure.
    pub(in crate::cluster::metadata) fn on_peer_stored(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        from: NodeId,
        head: Head,
    ) {
        self.on_peer_head(ctx, from, head);
        let layout = &self.ledger.metadata().layout;
        let is_named = layout.has(ctx.config.node);
        if is_named || self.metadata().relation(head) == Relation::Forked || head.version < layout.plan.0 {
            return;
        }
        self.rebalancer.departure_stored_by.insert(from);
        if self.rebalancer.departure_stored_by.intersection(&layout.voters).count() >= layout.votes_needed() {
            membership.leave_cluster(ctx);
        }
    }
}
