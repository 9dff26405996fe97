//! What other rooms ask about the members. No question changes anything.
//!
//! In: a member, or an actor. Out: what this node knows at this moment. Absent: how the node came to know (`exchange`, `period`);
//! questions about time (`deadlines`, `clocks`).

use super::{Life, MemberState, Membership};
use crate::catalog::{CatalogDigest, Protocol};
use crate::config::Config;
use crate::id::{ActorId, DiskId, NodeId, PluginHash};

/// A member is silent after so many periods without a heartbeat. With one period until the steward looks, that is within E33's 3 s.
const SILENT_PERIODS: u64 = 10;

impl Membership {
    /// What this node takes a member to be.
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

    /// Whether messages of keys to `node` have a chance now; none has while this node does not serve.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        let is_heard =
            || self.peers.get(&node).is_some_and(|peer| peer.detector.state() != MemberState::Down);
        node == self.own.node || (self.is_serving() && self.is_linked(node) && is_heard())
    }

    /// Which boot of this node this is.
    pub(crate) fn session(&self) -> u64 {
        self.own.life.session
    }

    /// Whether a link to `node` is up.
    pub(crate) fn is_linked(&self, node: NodeId) -> bool {
        self.links.contains(&node)
    }

    /// Peers to which a link is up.
    pub(crate) fn linked(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.links.iter().copied()
    }

    /// Whether what a peer says of keys counts: the process at the other end of the link was judged here, speaks for the disk
    /// that this node knows as the member's, and was not forgotten (R16).
    pub(crate) fn may_speak_of_keys(&self, node: NodeId) -> bool {
        let Some(peer) = self.peers.get(&node) else { return false };
        let Some(entry) = &peer.entry else { return false };
        peer.speaks == Some(entry.life.session) && self.lost.get(&node) != Some(&entry.life.disk)
    }

    /// The newest protocol of a peer, as it said when its link came up.
    pub(crate) fn protocol_of(&self, node: NodeId) -> Protocol {
        self.peers.get(&node).map_or(Protocol::OLDEST, |peer| peer.protocol)
    }

    /// What a member last said of itself; of this node, what is durable.
    pub(crate) fn life_of(&self, node: NodeId) -> Option<&Life> {
        self.entry(node).map(|entry| &entry.life)
    }

    /// Whether an actor will never issue a dot again.
    pub(crate) fn is_dead_actor(&self, actor: ActorId) -> bool {
        self.dead_actors.contains(&actor)
    }

    /// Grows whenever this node learns of actors that will never issue a dot again.
    pub(crate) fn deaths(&self) -> u64 {
        self.deaths
    }

    /// Whether a member was away for so long that what it has on its disk may not come back.
    pub(crate) fn is_forgotten(&self, node: NodeId) -> bool {
        self.lost
            .get(&node)
            .is_some_and(|lost| self.entry(node).is_some_and(|entry| entry.life.disk == *lost))
    }

    /// Whether a member has come with another disk since it lost one.
    pub(crate) fn has_replaced(&self, node: NodeId, lost: DiskId) -> bool {
        self.entry(node).is_some_and(|entry| entry.life.disk != lost)
    }

    /// Whether a member is not there, as far as this node hears; itself always is.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.detector.state() == MemberState::Down)
    }

    /// Whether a member is down, or has been silent for so long that a change of members should wait for it no longer.
    pub(crate) fn is_silent(&self, config: &Config, node: NodeId) -> bool {
        let silence_ms = self.peers.get(&node).map(|peer| peer.detector.silence_ms(self.time.lived_ms()));
        self.is_down(node) || silence_ms > Some(SILENT_PERIODS * config.gossip_period_ms)
    }

    /// Members that were away for so long, with the disks that they had.
    pub(crate) fn away_for(&self, window_ms: u64) -> impl Iterator<Item = (NodeId, DiskId)> {
        let away = self.peers.iter().filter(move |(_, peer)| peer.down_ms >= window_ms);
        away.filter_map(|(node, peer)| Some((*node, peer.entry.as_ref()?.life.disk)))
    }

    /// Whether another member came with a new disk not long ago: what that is to hold may still be elsewhere alone.
    pub(crate) fn has_new_disk_beside(&self, node: NodeId) -> bool {
        self.peers.iter().any(|(other, peer)| *other != node && peer.unfilled_ms > 0)
    }

    /// Of the members that are there, one asks for what all of them want.
    pub(crate) fn comes_first(&self) -> bool {
        self.peers.range(..self.own.node).all(|(node, _)| self.is_down(*node))
    }

    /// What a member's catalog came to when it last said so.
    pub(crate) fn catalog_of(&self, node: NodeId) -> Option<CatalogDigest> {
        self.entry(node).map(|entry| entry.catalog)
    }

    /// Whether a member has said that it holds a plugin, compiled.
    pub(crate) fn has_ready(&self, node: NodeId, plugin: PluginHash) -> bool {
        self.entry(node).is_some_and(|entry| entry.ready.contains(&plugin))
    }
}
