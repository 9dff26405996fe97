//! Connects the anti-entropy component to the node and runs its follow-up actions.

use super::Node;
use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::base::ring::Slot;
use crate::cluster::placement::{Members, Placement};
use crate::model::target::Target;
use crate::protocol::event::Effects;
use crate::request_path::replica::{Completion, Neighbours, Replica};
use crate::runtime::step::StepContext;
use crate::services::anti_entropy::{Action, AntiEntropy, REBUILD_PAUSE_MS, RebuildProgress, RepairView};
use crate::services::change_log::ChangeLogs;

impl Node {
    /// Returns this node's current view of the members.
    pub(super) fn members_now(&self) -> Members {
        let all = || self.node_services.config.members.iter().map(|member| member.ring.id);
        Members {
            reachable: self.membership.linked().filter(|node| self.is_reachable(*node)).collect(),
            forgotten: all().filter(|node| self.is_forgotten(*node)).collect(),
            is_serving: self.membership.is_serving(),
            is_rebuilding: self.membership.is_rebuilding(),
            rebuilt_ranges: self.membership.rebuilt_ranges.clone(),
            is_draining: self.membership.drain.is_on(),
            is_handing_over: self.transfers.is_handing_over(),
            running_ms: self.membership.running_ms(),
        }
    }

    /// Calls an anti-entropy handler, then runs the actions that it queued.
    pub(crate) fn enter_anti_entropy(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut AntiEntropy, &mut StepContext, &Placement),
    ) {
        let members = self.members_now();
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let place =
            Placement { own: self.node_services.config.node, ring, metadata_service, copies, members };
        let mut ctx = self.node_services.step_context(now, effects);
        handler(&mut self.anti_entropy, &mut ctx, &place);
        for action in self.anti_entropy.take_actions() {
            match action {
                Action::Ingest { from, target, state, record, batch } => {
                    let is_unlogged = self.change_logs.skips_repairs(self.log_view())
                        && self.are_local_primaries(from, &target);
                    self.enter_replica(now, effects, |component, ctx, components| {
                        Replica::notify_of_gc_marker(ctx, components.gc_markers(), from, &target, &state);
                        let cluster_view = components.cluster_view();
                        // What only a replaced disk lacks, the other replicas of its datacenter have.
                        let is_news =
                            cluster_view.is_remote(from) && !cluster_view.membership.is_rebuilding();
                        let passed_on = is_news.then(|| (target.clone(), record.clone()));
                        let completions = vec![Completion::AntiEntropy { id: batch, is_unlogged }];
                        component.receive(ctx, components, target, state, record, completions);
                        if let Some((target, record)) = passed_on {
                            component.pass_on(ctx, components, target, record, None);
                        }
                    });
                }
                Action::RangesRebuilt(ranges) => self.membership.rebuilt_ranges = Some(ranges),
                Action::Rebuilt if self.enter_change_logs(now, effects, ChangeLogs::rebuild_proven) => {
                    self.enter_membership(now, effects, |component, ctx| component.rebuilt(ctx))
                }
                // The next round finds the proof again, when the logs may have been copied.
                Action::Rebuilt => self.round_at(now.after(REBUILD_PAUSE_MS)),
            }
        }
    }

    /// Returns whether this node and a peer are both primaries of a key, in the same datacenter.
    fn are_local_primaries(&self, peer: NodeId, target: &Target) -> bool {
        let cluster_view = self.cluster_view();
        let primaries = cluster_view.primaries(target);
        primaries.contains(&peer)
            && primaries.contains(&cluster_view.config.node)
            && !cluster_view.is_remote(peer)
    }

    /// Starts the rounds that are due.
    pub(super) fn begin_repair_rounds(&mut self, now: Millis, effects: &mut Effects) {
        let replaying = self.hints.replaying_to();
        self.enter_anti_entropy(now, effects, |component, ctx, place| {
            component.begin_rounds(ctx, place, &replaying)
        });
    }

    /// Resumes anti-entropy work that was waiting for its actions to run.
    pub(super) fn resume_anti_entropy(&mut self, now: Millis, effects: &mut Effects) {
        while self.anti_entropy.is_waiting() {
            self.enter_anti_entropy(now, effects, AntiEntropy::resume);
        }
    }

    /// Schedules the next anti-entropy round.
    pub(crate) fn round_at(&mut self, at: Millis) {
        self.anti_entropy.begin_round_at(&mut self.node_services.timers, at);
    }

    /// Returns how closely this node is in sync with each peer, and since when.
    pub fn repair_views(&mut self, now: Millis) -> Vec<RepairView> {
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let place = Placement {
            own: self.node_services.config.node,
            ring,
            metadata_service,
            copies,
            members: Members::default(),
        };
        self.anti_entropy.views(now, &place)
    }

    /// Returns how far the rebuild of this node's disk is.
    pub(super) fn rebuild_progress(&self) -> RebuildProgress {
        if !self.membership.is_rebuilding() {
            return RebuildProgress::default();
        }
        self.anti_entropy.rebuild_progress(&self.placement_now())
    }

    /// Returns the current placement, for queries that change nothing.
    pub(super) fn placement_now(&self) -> Placement<'_> {
        let (own, members) = (self.node_services.config.node, self.members_now());
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        Placement { own, ring, metadata_service, copies, members }
    }

    /// Returns the Merkle leaf of a slot, or `None` if it is not currently known. Used by checkers.
    pub fn leaf(&self, keyspace: KeyspaceId, slot: Slot) -> Option<crate::model::leaf::Sum> {
        self.anti_entropy.leaf(keyspace, slot)
    }

    /// Like [`Node::leaf`], but returns the slot's counts.
    pub fn slot_counts(&self, keyspace: KeyspaceId, slot: Slot) -> Option<crate::model::leaf::SlotCounts> {
        self.anti_entropy.slot_counts(keyspace, slot)
    }
}
