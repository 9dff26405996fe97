//! What this node knows of other datacenters: whether they are heard from, and how far away they are.

use super::{MemberState, Membership, Peer};
use crate::base::id::NodeId;
use crate::base::mutant::mutant;
use crate::base::ring::Datacenter;
use std::collections::BTreeMap;

impl Membership {
    /// Returns this node's datacenter.
    pub(crate) fn datacenter(&self) -> Datacenter {
        self.datacenter
    }

    /// Returns the latest round-trip time to a member, if one was measured in this boot.
    pub(crate) fn round_trip_ms(&self, node: NodeId) -> Option<u64> {
        self.peers.get(&node)?.round_trip_ms
    }

    /// Returns whether this node is in a datacenter, or any member there is not down.
    pub(crate) fn hears_any_of(&self, datacenter: Datacenter) -> bool {
        let is_there = |peer: &Peer| peer.datacenter == datacenter && !peer.is_invited;
        datacenter == self.datacenter
            || self.peers.iter().any(|(node, peer)| is_there(peer) && !self.is_down(*node))
    }

    /// Returns the other datacenters of which no majority is up. A member that is silent there may be serving
    /// clients beyond a network partition, so its downtime does not count towards forgetting it (R16).
    ///
    /// Suspect members do not count as up, because the members beyond a partition are not all marked down at once.
    /// Nor do they all return at once, so a member counts only after it was heard for a whole failure timeout.
    pub(super) fn partitioned_datacenters(&self) -> Vec<Datacenter> {
        let mut margins: BTreeMap<Datacenter, i32> = BTreeMap::new();
        for peer in self.present().filter(|peer| peer.datacenter != self.datacenter) {
            // A member stays up for a while after its last heartbeat, which says nothing about the network.
            let heard_for_ms = peer.up_ms.saturating_sub(peer.detector.silence_ms(self.time.local_ms()));
            let is_up = peer.detector.state() == MemberState::Up && heard_for_ms >= self.timeout.silence_ms();
            *margins.entry(peer.datacenter).or_default() += if is_up { 1 } else { -1 };
        }
        margins.retain(|_, margin| *margin <= 0 && !mutant!(self, ForgetsAcrossCut));
        margins.into_keys().collect()
    }
}
