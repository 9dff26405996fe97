//! Connects the membership component to the node, runs its follow-up actions, and exposes its state to the
//! driver.

use super::Node;
use crate::base::id::{ActorId, Dot, Millis, NodeId};
use crate::base::uptime::Uptime;
use crate::cluster::membership::{Action, BootInfo, MemberState, MemberView, Membership};
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{KeyspaceEntry, Protocol};
use crate::protocol::event::{Effect, Effects, Notice, WriteOp};
use crate::protocol::message::Message;
use crate::runtime::step::StepContext;
use crate::services::tombstone_gc::TombstoneGc;
use std::collections::BTreeSet;

/// The maximum number of keyspaces that one notice lists.
const KEYSPACES_NAMED_MAX: usize = 16;

impl Node {
    /// Calls a membership handler, then runs the actions that it queued.
    pub(crate) fn enter_membership<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Membership, &mut StepContext) -> T,
    ) -> T {
        let result = handler(&mut self.membership, &mut self.node_services.step_context(now, effects));
        self.run_membership_actions(now, effects);
        result
    }

    pub(super) fn run_membership_actions(&mut self, now: Millis, effects: &mut Effects) {
        for action in self.membership.take_actions() {
            match action {
                Action::Reachable(peer) => {
                    self.hints.on_peer_connected(now, &mut self.node_services.timers, peer)
                }
                Action::DiskIsNew(peer) => {
                    self.anti_entropy.forget_proofs_of(peer);
                    effects.extend(self.all_replicas_empty(peer).map(Effect::Notice));
                }
                Action::OwnDiskIsNew => {
                    self.anti_entropy.rebuild_begins();
                    self.change_logs.rebuild_begins();
                    self.fence_rebuild();
                }
                Action::Rebuild => self.round_at(now),
                Action::EntriesChanged => self.members_are_ready(now, effects),
                Action::SendHead(to) => self.send_head(now, to, effects),
                Action::IdentityIsDurable => {
                    self.enter_tombstone_gc(now, effects, TombstoneGc::tick_is_durable);
                    self.enter_metadata(now, effects, MetadataService::send_votes);
                    for active in self.membership.release_held() {
                        self.enter_replica(now, effects, |component, ctx, components| {
                            component.work(ctx, components, &active)
                        });
                    }
                }
                Action::FinishAnswer(rest) => {
                    self.enter_membership(now, effects, |component, ctx| component.finish_answer(ctx, rest))
                }
            }
        }
    }

    /// Has the plan raised if the disk is being rebuilt, because it may have lost votes on keys.
    pub(super) fn fence_rebuild(&mut self) {
        if self.membership.is_rebuilding() {
            self.metadata_service.request_fence();
        }
    }

    /// Returns a notice if the new disk of `peer` leaves some range with no replica that kept its keys.
    fn all_replicas_empty(&self, peer: NodeId) -> Option<Notice> {
        let empty = self.membership.began_empty();
        let (mut nodes, mut factors) = (BTreeSet::new(), BTreeSet::new());
        for replica_map in self.metadata_service.replica_maps() {
            for replicas in replica_map.territories().iter().map(|range| &range.primaries) {
                if replicas.contains(&peer) && replicas.iter().all(|node| empty.contains(node)) {
                    nodes.extend(replicas.iter());
                    factors.insert(replica_map.factors());
                }
            }
        }
        let affected =
            self.metadata_service.all().filter(|entry| factors.contains(self.replica_map(entry).factors()));
        let names = affected.map(|entry| entry.name.clone()).filter(|name| !KeyspaceEntry::is_log_name(name));
        let keyspaces = names.take(KEYSPACES_NAMED_MAX).collect();
        (!nodes.is_empty()).then_some(Notice::AllReplicasEmpty { nodes, keyspaces })
    }

    /// Runs the work of one gossip period.
    pub(super) fn gossip_period(&mut self, now: Millis, effects: &mut Effects) {
        let may_forget = self.enter_membership(now, effects, Membership::begin_period);
        self.enter_membership(now, effects, Membership::check_self);
        self.change_log_period(now, effects);
        self.transfer_period(now, effects);
        self.enter_metadata(now, effects, |component, ctx, membership| {
            component.on_period(ctx, membership, may_forget)
        });
        self.members_are_ready(now, effects);
        let ready = self.metadata_service.ready();
        self.enter_membership(now, effects, |component, ctx| component.end_period(ctx, ready));
    }

    /// Returns the write that marks a clean shutdown, which must be the last write. Returns `None` while work
    /// is in flight, or if the node never served: no member has then confirmed that this disk is the newest,
    /// and another boot from the same image may be using its actor.
    pub fn clean_marker(&self) -> Option<WriteOp> {
        let idle = self.replica.in_flight() == 0 && self.writes.in_flight() == 0;
        assert!(
            self.in_flight() > 0 || self.node_services.load.is_idle(),
            "every admitted request was answered"
        );
        // The actor belongs to the plan in memory. A boot that finds an earlier plan on disk must use a new
        // actor.
        self.membership.clean_marker().filter(|_| idle && self.metadata_service.is_plan_durable())
    }

    /// Sets the process's monotonic uptime and the wall clock time, which may go backwards. The driver calls
    /// this before each batch of events.
    pub fn set_time(&mut self, running_ms: u64, wall: Millis) {
        self.membership.set_time(running_ms, wall)
    }

    /// Sets the members whose disks finish nothing. They coordinate requests only if no other primary can.
    pub fn set_stalled_disks(&mut self, nodes: BTreeSet<NodeId>) {
        self.membership.stalled_disks = nodes;
    }

    /// Returns this node's uptime.
    pub fn uptime(&self) -> Uptime {
        self.membership.uptime()
    }

    /// Reports that the catalog could not be read from disk. The node does not serve until it gets the
    /// catalog from a member, however long that takes. Otherwise it would treat hints and damaged ranges as
    /// belonging to no keyspace.
    pub fn lacks_catalog(&mut self) {
        self.membership.lacks_catalog()
    }

    /// Decides whether to accept a link from a process that authenticated as `peer`. Call this before sending
    /// [`crate::protocol::event::Event::Link`]. On error, send the returned message, close the new connection and keep
    /// any existing link.
    pub fn may_link(&mut self, peer: NodeId, boot_id: u64, protocol: Protocol) -> Result<(), Box<Message>> {
        self.membership.may_link(peer, boot_id, protocol)
    }

    /// Returns the last dot issued. Its counter is 0 if there was none.
    pub fn last_dot(&self) -> Dot {
        self.membership.last_dot()
    }

    #[cfg(test)]
    pub(crate) fn avoid_as_coordinator(
        &mut self,
        node: crate::base::id::NodeId,
        now: crate::base::id::Millis,
    ) {
        self.coordinator.avoid(node, now);
    }

    /// Returns the last dot of each round of checked writes that is being evaluated.
    pub fn last_checked_dots(&self) -> impl Iterator<Item = Dot> {
        self.writes.last_checked_dots()
    }

    /// Returns whether this disk replaced another and has not yet been verified to match the other replicas
    /// (R17).
    pub fn is_rebuilding(&self) -> bool {
        self.membership.is_rebuilding()
    }

    /// Returns this node's view of a member's state.
    pub fn state_of(&self, node: NodeId) -> MemberState {
        self.membership.state_of(node)
    }

    /// Returns whether data messages can currently reach `node`. Always false while this node does not serve.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.membership.is_reachable(node)
    }

    /// Returns whether data from `node` is accepted, which requires its disk and boot to be verified (R16).
    pub fn accepts_data_from(&self, node: NodeId) -> bool {
        self.membership.may_send_data(node)
    }

    /// Returns all members, including this node, sorted by name.
    pub fn members(&self, now: Millis) -> Vec<MemberView> {
        self.membership.views(&self.node_services.config, now)
    }

    /// Returns the boot info that a member last reported or, for this node, the durable boot info.
    pub fn boot_info_of(&self, node: NodeId) -> Option<&BootInfo> {
        self.membership.boot_info_of(node)
    }

    /// Returns whether the actor's node has declared that it will never use the actor again.
    pub fn is_dead_actor(&self, actor: ActorId) -> bool {
        self.membership.is_dead_actor(actor)
    }

    /// Returns whether a member was offline for so long that its disk is no longer accepted.
    pub fn is_forgotten(&self, node: NodeId) -> bool {
        self.membership.is_forgotten(node)
    }
}
