//! Notices members that hang, seconds before the failure detector marks them down.
//!
//! So short a silence proves little. It only decides which replica is asked first, and never excludes one.
//!
//! A retry could instead name the node to avoid, but a client knows only addresses, and that would not help HTTP or
//! generated stubs. A pause of half a second can give a key two coordinators for a moment, as any failure can.

use super::Membership;
use crate::base::id::{Millis, NodeId};
use crate::runtime::step::StepContext;

/// A member hangs if it has not answered a digest, or its disk has not finished any work, for this long.
pub const HUNG_AFTER_MS: u64 = 350;

impl Membership {
    /// Returns whether a member, which may be this node, is silent or has a stalled disk.
    pub(crate) fn is_hung(&self, node: NodeId) -> bool {
        if self.stalled_disks.contains(&node) {
            return true;
        }
        let Some(peer) = self.peers.get(&node) else { return false };
        // A longer round trip was measured across a pause.
        let allowed_ms = HUNG_AFTER_MS + peer.round_trip_ms.unwrap_or(0).min(HUNG_AFTER_MS);
        peer.unanswered_since_ms.is_some_and(|since_ms| self.running_ms >= since_ms + allowed_ms)
    }

    /// Returns whether a member has sent nothing for so long that it may hang, even if it was not asked.
    pub(crate) fn is_quiet(&self, node: NodeId, now: Millis) -> bool {
        let Some(peer) = self.peers.get(&node) else { return false };
        peer.last_message.is_none_or(|at| now.since(at) >= HUNG_AFTER_MS)
    }

    /// Makes a member prove that it is responsive, unless it has done so in the last `within_ms`, or has been asked.
    /// In a large cluster, its turn to gossip may be seconds away.
    pub(crate) fn probe(&mut self, ctx: &mut StepContext, node: NodeId, within_ms: u64) {
        if let Some(peer) = self.peers.get(&node)
            && peer.unanswered_since_ms.is_none()
            && peer.last_message.is_none_or(|at| ctx.now.since(at) >= within_ms)
        {
            self.gossip_with(ctx, node);
        }
    }
}
