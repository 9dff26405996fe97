//! Keeps the peers, links and failure detectors in step with the members in the cluster metadata.
//!
//! An authenticated peer may not be a member according to this node's metadata, which means that one of the
//! two is behind. Such a link carries only metadata.

use super::detector::Detector;
use super::{Action, Membership, Peer};
use crate::base::id::NodeId;
use crate::base::ring::{PlanVersion, RingNode};
use crate::model::catalog::Protocol;
use crate::model::layout::{Admission, Layout, Metadata};
use crate::protocol::event::Effect;
use crate::runtime::step::StepContext;

/// An authenticated peer that is not a member according to this node's metadata.
#[derive(Default)]
pub(super) struct NonMember {
    pub(super) boot_id: Option<u64>,
    pub(super) protocol: Protocol,
    pub(super) is_linked: bool,
}

impl Membership {
    /// Returns whether the metadata names this node. An invited node is not a member until it has received
    /// the metadata from one.
    pub(crate) fn is_member(&self) -> bool {
        self.is_member
    }

    /// Returns the connected peers that are not members.
    pub(crate) fn linked_non_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peer.iter().filter(|(_, unauthenticated)| unauthenticated.is_linked).map(|(node, _)| *node)
    }

    /// Updates the membership for new metadata.
    pub(crate) fn follow(&mut self, ctx: &mut StepContext, metadata: &Metadata) {
        let (layout, own) = (&metadata.layout, self.own.node);
        let awaits_metadata = ctx.config.invited_at.is_some() && metadata.is_blank();
        self.is_member = layout.has(own) && !awaits_metadata;
        if !self.is_member && self.has_joined() {
            self.join_state.stop_serving();
        }
        self.follow_own_removal(ctx, layout);
        let gone: Vec<NodeId> =
            self.peers.keys().copied().filter(|peer| layout.nodes().all(|node| node != *peer)).collect();
        gone.into_iter().for_each(|node| self.remove_peer(node));
        for role in layout.members.iter().map(|member| &member.ring) {
            match role.id == own {
                true => self.datacenter = role.datacenter,
                false => self.add_peer(ctx, role, layout),
            }
        }
        self.departed_actors =
            layout.departed.iter().flat_map(|departed| departed.actors.iter().copied()).collect();
        let is_listed = layout.disks.get(&own) == Some(&self.identity.now().disk);
        let namesakes = layout.departed.iter().filter(|departed| is_listed && departed.node == own);
        self.namesake_disks = namesakes.filter_map(|departed| departed.disk).collect();
        self.index_dead_actors();
        self.has_single_copies = metadata.catalog.stored().any(|entry| entry.settings.total_copies() == 1);
        self.follow_lost(ctx, &layout.lost);
        if layout.plan != PlanVersion::FIRST {
            // The majority of the clocks depends on the current members.
            self.check_clock_skew(ctx);
        }
    }

    fn add_peer(&mut self, ctx: &mut StepContext, role: &RingNode, layout: &Layout) {
        let (node, admission) = (role.id, layout.admission(role.id));
        // A new member's silence counts from now, not from this node's boot.
        let detector = Detector::since(self.time.local_ms());
        let peer = self.peers.entry(node).or_insert_with(|| Peer { detector, ..Peer::default() });
        peer.datacenter = role.datacenter;
        let was_lost_leaver = std::mem::replace(&mut peer.is_lost_leaver, layout.is_lost_leaver(node));
        if was_lost_leaver && !peer.is_lost_leaver && self.links.contains(&node) {
            self.actions.push(Action::Reachable(node));
        }
        (peer.is_invited, peer.is_candidate) =
            (admission == Admission::Invited, admission != Admission::Member);
        if let Some(NonMember { boot_id, protocol, is_linked }) = self.peer.remove(&node) {
            (peer.admitted_boot_id, peer.protocol) = (boot_id, protocol);
            if is_linked {
                self.link_changed(ctx, node, true);
            }
        }
    }

    fn remove_peer(&mut self, node: NodeId) {
        let Some(peer) = self.peers.remove(&node) else { return };
        if self.links.remove(&node) {
            self.peer.insert(
                node,
                NonMember { boot_id: peer.linked_boot_id, protocol: peer.protocol, is_linked: true },
            );
        }
        self.join_state.forget(node);
        self.records_dirty = true;
    }

    /// Stops this process, once it is no longer a member and the voters know that.
    pub(crate) fn leave_cluster(&mut self, ctx: &mut StepContext) {
        if !self.is_leaving() {
            self.fall_silent(ctx);
            ctx.effects.push(Effect::Left);
        }
    }
}
