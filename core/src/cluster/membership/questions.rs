//! Read-only queries about the members, for other components. Queries about time are in `deadlines` and
//! `clocks`.

use super::{BootInfo, MemberState, Membership};
use crate::base::id::{ActorId, DiskId, Millis, NodeId, PluginHash};
use crate::model::catalog::{CatalogDigest, Protocol};
use crate::model::config::Config;
use crate::model::version::FIRST_ATTEMPTS;

/// A member counts as silent after this many periods without a heartbeat. With one more period until the
/// rebalancer checks, writes in Join wait for it at most about 3 s.
const SILENT_PERIODS: u64 = 10;

/// A longer gap between two messages of a peer may have been a network partition.
const SILENCE_MS_MIN: u64 = 30_000;

impl Membership {
    /// Returns a member's state, as this node sees it.
    pub(crate) fn state_of(&self, node: NodeId) -> MemberState {
        if node == self.own.node {
            return MemberState::Up;
        }
        match self.peers.get(&node).map(|peer| peer.detector.state()) {
            Some(MemberState::Up) if !self.is_linked(node) => MemberState::Suspect,
            Some(state) => state,
            None => MemberState::Down,
        }
    }

    /// Returns whether data messages can reach `node`. No other node is reachable while this one does not
    /// serve.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        let serves = || self.peers.get(&node).is_some_and(|peer| !peer.is_lost_leaver);
        node == self.own.node || (self.is_serving() && self.is_in_contact(node) && serves())
    }

    /// Like [`Membership::is_reachable`], but for the metadata log, in which a lost leaver takes part too.
    pub(crate) fn is_in_contact(&self, node: NodeId) -> bool {
        let is_heard =
            || self.peers.get(&node).is_some_and(|peer| peer.detector.state() != MemberState::Down);
        node == self.own.node || (self.has_joined() && self.is_linked(node) && is_heard())
    }

    /// Records that a message from a member has arrived.
    pub(crate) fn note_message(&mut self, from: NodeId, now: Millis) {
        if let Some(peer) = self.peers.get_mut(&from) {
            if peer.last_message.is_none_or(|last| now.since(last) > SILENCE_MS_MIN) {
                peer.heard_since = now;
            }
            peer.last_message = Some(now);
            peer.unanswered_since_ms = None;
        }
    }

    /// Returns the wall clock time of the last message from a member, or 0 if there was none in this boot.
    pub(crate) fn last_message_at(&self, node: NodeId, now: Millis) -> Millis {
        let at = self.peers.get(&node).and_then(|peer| peer.last_message);
        at.map_or(Millis(0), |at| Millis(self.wall_time(now).0.saturating_sub(now.since(at))))
    }

    /// Returns for how long a peer had been sending messages without a long silence, as of its last one.
    pub(crate) fn heard_for_ms(&self, node: NodeId) -> u64 {
        self.peers.get(&node).and_then(|peer| Some(peer.last_message?.since(peer.heard_since))).unwrap_or(0)
    }

    /// Returns for how long a peer has been up and linked. Even a network partition of seconds restarts this time.
    pub(crate) fn up_for_ms(&self, node: NodeId) -> u64 {
        self.peers.get(&node).filter(|_| self.state_of(node) == MemberState::Up).map_or(0, |peer| peer.up_ms)
    }

    /// Returns this node's boot id.
    pub(crate) fn boot_id(&self) -> u64 {
        self.own.boot_info.boot_id
    }

    /// Returns whether a link to `node` is up.
    pub(crate) fn is_linked(&self, node: NodeId) -> bool {
        self.links.contains(&node)
    }

    /// Returns the members to which a link is up.
    pub(crate) fn linked(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.links.iter().copied()
    }

    /// Returns whether a peer's data messages count: the process on the link was verified, runs on the disk
    /// that this node knows for the member, and was not forgotten (R16). Those of a lost leaver never count,
    /// because it may serve without knowing of its removal.
    pub(crate) fn may_send_data(&self, node: NodeId) -> bool {
        let Some(peer) = self.peers.get(&node) else { return false };
        let Some(entry) = &peer.entry else { return false };
        peer.verified_boot_id == Some(entry.boot_info.boot_id)
            && self.lost.get(&node) != Some(&entry.boot_info.disk)
            && !peer.is_lost_leaver
    }

    /// Returns the newest protocol that a peer announced in its handshake.
    pub(crate) fn protocol_of(&self, node: NodeId) -> Protocol {
        self.peers.get(&node).map_or(Protocol::OLDEST, |peer| peer.protocol)
    }

    /// Returns a member's latest boot info. For this node, it is the durable one.
    pub(crate) fn boot_info_of(&self, node: NodeId) -> Option<&BootInfo> {
        self.entry(node).map(|entry| &entry.boot_info)
    }

    /// Returns whether an actor will never issue a dot again.
    pub(crate) fn is_dead_actor(&self, actor: ActorId) -> bool {
        actor == FIRST_ATTEMPTS || self.dead_actors.contains(&actor)
    }

    /// Returns a counter that grows whenever this node learns of new dead actors.
    pub(crate) fn deaths(&self) -> u64 {
        self.deaths
    }

    /// Returns whether a member's last known disk has been given up, and may not return.
    pub(crate) fn is_forgotten(&self, node: NodeId) -> bool {
        self.lost
            .get(&node)
            .is_some_and(|lost| self.entry(node).is_some_and(|entry| entry.boot_info.disk == *lost))
    }

    /// Returns whether a member last announced another disk than `disk`. The announcement may be older than the
    /// metadata.
    pub(crate) fn has_replaced(&self, node: NodeId, disk: DiskId) -> bool {
        self.entry(node).is_some_and(|entry| entry.boot_info.disk != disk)
    }

    /// Returns whether the failure detector considers a member down. This node never is.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.detector.state() == MemberState::Down)
    }

    /// Returns whether a member is down, or has been silent for so long that a membership change should no
    /// longer wait for it.
    pub(crate) fn is_silent(&self, config: &Config, node: NodeId) -> bool {
        let silence_ms = self.peers.get(&node).map(|peer| peer.detector.silence_ms(self.time.local_ms()));
        self.is_down(node) || silence_ms > Some(SILENT_PERIODS * config.gossip_period_ms)
    }

    /// Returns the members that have been down for at least `window_ms`, with their last disks.
    pub(crate) fn away_for(&self, window_ms: u64) -> impl Iterator<Item = (NodeId, DiskId)> {
        let away = self.peers.iter().filter(move |(_, peer)| peer.down_ms >= window_ms);
        away.filter_map(|(node, peer)| Some((*node, peer.entry.as_ref()?.boot_info.disk)))
    }

    /// Returns whether a member other than `node` recently got a new disk, whose data may still exist only
    /// elsewhere.
    pub(crate) fn other_member_has_new_disk(&self, node: NodeId) -> bool {
        self.peers.iter().any(|(other, peer)| *other != node && peer.unfilled_ms > 0)
    }

    /// Returns whether this node has the lowest id among the members that are not down. That member proposes
    /// the changes that any of them could.
    pub(crate) fn is_first_live_member(&self) -> bool {
        self.peers.range(..self.own.node).all(|(node, _)| self.is_down(*node))
    }

    /// Returns the metadata digest that a member last announced.
    pub(crate) fn catalog_of(&self, node: NodeId) -> Option<CatalogDigest> {
        self.entry(node).map(|entry| entry.catalog)
    }

    /// Returns whether a member has announced a plugin as compiled.
    pub(crate) fn has_ready(&self, node: NodeId, plugin: PluginHash) -> bool {
        self.entry(node).is_some_and(|entry| entry.ready.contains(&plugin))
    }
}
