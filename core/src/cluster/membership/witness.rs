//! Tells a restart of this node from a restore of the whole cluster.
//!
//! On disk the two are equal: every copy has its clean-shutdown marker, and no member remembers the boots that
//! followed, which may have issued further dots. Only memory is not restored. A node therefore keeps its actor only if
//! a process that is still running was linked to the boot that wrote the marker. That evidence must never be stored or
//! relayed.
//!
//! A rolling restart thus keeps all actors. A stop of all nodes, or any restart of a cluster of one, renews them.

use super::{Beat, Gossip, Membership};
use crate::base::id::ActorId;
use crate::protocol::message::Message;
use crate::runtime::step::StepContext;

/// A boot of another member with which this process has exchanged gossip.
#[derive(Clone, Copy)]
pub(super) struct WitnessedBoot {
    boots: u64,
    actor: ActorId,
}

impl Membership {
    /// Handles the heartbeat that a member has sent of itself. If it has just restarted, it is told what this process
    /// saw of its previous boot. The message is not acknowledged, because its loss only costs a new actor.
    pub(super) fn witness(&mut self, ctx: &mut StepContext, sender: &Beat) {
        let Some(peer) = self.peers.get_mut(&sender.node) else { return };
        if let Some(WitnessedBoot { boots, actor }) = peer.witnessed
            && boots.checked_add(1) == Some(sender.boots)
        {
            ctx.send(sender.node, Message::Gossip(Gossip::Witnessed { boot_id: sender.boot_id, actor }));
        }
        if let Some(entry) = &peer.entry
            && entry.boot_info.boot_id == sender.boot_id
        {
            peer.witnessed =
                Some(WitnessedBoot { boots: entry.boot_info.boots, actor: entry.boot_info.actor });
        }
    }

    /// Handles a member's report that it was linked to this node's previous boot, which had this actor.
    pub(super) fn on_witnessed(&mut self, boot_id: u64, actor: ActorId) {
        if boot_id == self.boot_id() && actor == self.actor() {
            self.join_state.has_witness = true;
        }
    }
}
