//! Maintains and announces this node's own entry, and stores the boots of other members.

use super::{Gossip, Membership};
use crate::base::id::{NodeId, PluginHash};
use crate::model::catalog::CatalogDigest;
use crate::protocol::event::Durability;
use crate::protocol::message::Message;
use crate::runtime::step::{Component, StepContext};

impl Membership {
    /// Updates the own entry after the durable identity has changed.
    pub(super) fn own_boot_info_changed(&mut self, ctx: &mut StepContext) {
        let durable = self.identity.durable();
        let boot_info = &mut self.own.boot_info;
        assert!(
            boot_info.boots <= durable.boots && boot_info.tick <= durable.tick,
            "R16: the announced boots and tick never decrease"
        );
        boot_info.boots = durable.boots;
        boot_info.tick = durable.tick;
        boot_info.actor = durable.incarnation.actor;
        boot_info.former_actors = durable.former_actors.clone();
        boot_info.former_disks = durable.former_disks.clone();
        self.own.revision += 1;
        self.index_dead_actors();
        self.try_to_join(ctx);
    }

    /// Updates the metadata digest and plugins in the own entry. If they changed, connected members are sent
    /// the entry immediately, and the others learn it by gossip.
    pub(crate) fn announce_catalog(
        &mut self,
        ctx: &mut StepContext,
        catalog: CatalogDigest,
        ready: Vec<PluginHash>,
    ) {
        let own = &mut self.own;
        if own.catalog == catalog && own.ready == ready {
            return;
        }
        (own.catalog, own.ready) = (catalog, ready);
        own.revision += 1;
        self.linked().for_each(|peer| self.send_own_entry(ctx, peer));
        self.compare_with_answers(ctx);
    }

    /// Sends this node's entry to a member.
    pub(crate) fn send_own_entry(&self, ctx: &mut StepContext, to: NodeId) {
        self.send_entries(ctx, to, &[self.own.node]);
    }

    /// Sends another member the entries of these members, except its own.
    pub(crate) fn send_entries(&self, ctx: &mut StepContext, to: NodeId, members: &[NodeId]) {
        if to != self.own.node && self.join_state.has_read_records() {
            let others = members.iter().filter(|node| **node != to);
            let news = others.filter_map(|node| self.entry(*node)).cloned().collect();
            ctx.send(to, Message::Gossip(Gossip::News { news }));
        }
    }

    /// Durably stores newly learned boots of members. If a member later returns with an older disk image,
    /// this node then detects it even after its own restart.
    pub(super) fn store_boots(&mut self, ctx: &mut StepContext) {
        assert!(
            self.join_state.has_read_records(),
            "R16: the records of the members are read before they are replaced"
        );
        let mut boots = Vec::new();
        for (node, peer) in &mut self.peers {
            let boot_id = peer.entry.as_ref().map(|entry| entry.boot_info.boot_id);
            if boot_id.is_some() && boot_id != peer.stored_boot_id && boot_id != peer.storing_boot_id {
                peer.storing_boot_id = boot_id;
                boots.extend(boot_id.map(|boot_id| (*node, boot_id)));
            }
        }
        if !boots.is_empty() {
            let ticket = ctx.ticket(Component::Membership);
            self.write_records(ctx, ticket, boots, Durability::Sync);
        }
    }

    /// Handles the completed write of members' boots, and confirms it to those members.
    pub(super) fn on_boots_stored(&mut self, ctx: &mut StepContext, boots: Vec<(NodeId, u64)>, is_ok: bool) {
        for (node, boot_id) in boots {
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            if peer.storing_boot_id == Some(boot_id) {
                peer.storing_boot_id = None;
            }
            // If it could not be written, the member asks again.
            if is_ok {
                peer.stored_boot_id = Some(boot_id);
                self.confirm_boot_stored(ctx, node);
            }
        }
    }
}
