//! What this node says of itself, and what it keeps of the entries of others.
//!
//! In: a durable identity, another catalog, boots of members. Out: the own entry, told to the members; boots that are kept.
//! Absent: which entry is believed (`life`, `exchange`); what is written (`records`).

use super::{Gossip, Membership};
use crate::catalog::CatalogDigest;
use crate::event::Durability;
use crate::id::{NodeId, PluginHash};
use crate::message::Message;
use crate::turn::{Owner, Turn};

impl Membership {
    /// What of this node's life is durable is another than it told.
    pub(super) fn own_life_changed(&mut self, turn: &mut Turn) {
        let durable = self.identity.durable();
        let life = &mut self.own.life;
        assert!(
            life.boots <= durable.boots && life.tick <= durable.tick,
            "R16: members never hear of a step back"
        );
        life.boots = durable.boots;
        life.tick = durable.tick;
        life.actor = durable.incarnation.actor;
        life.former_actors = durable.former_actors.clone();
        life.former_disks = durable.former_disks.clone();
        self.own.revision += 1;
        self.index_dead_actors();
        self.try_to_join(turn);
    }

    /// What this node says of its catalog and plugins may be another: then every member that is linked hears all of it at once,
    /// the others by gossip.
    pub(crate) fn own_catalog_changed(
        &mut self,
        turn: &mut Turn,
        catalog: CatalogDigest,
        ready: Vec<PluginHash>,
    ) {
        let own = &mut self.own;
        if own.catalog == catalog && own.ready == ready {
            return;
        }
        (own.catalog, own.ready) = (catalog, ready);
        own.revision += 1;
        self.linked().for_each(|peer| self.tell_own(turn, peer));
        self.compare_with_answers(turn);
    }

    /// Tells a member what this node says of itself.
    pub(crate) fn tell_own(&self, turn: &mut Turn, to: NodeId) {
        if self.arrival.has_read() {
            let gossip = Gossip::News { news: vec![self.own.clone()] };
            turn.send(to, Message::Gossip(gossip));
        }
    }

    /// Boots that have been heard of are kept at once: should that member come back with an older image of its disk,
    /// and this node have been started again meanwhile, it is still told.
    pub(super) fn keep_boots(&mut self, turn: &mut Turn) {
        assert!(self.arrival.has_read(), "R16: the records of the members are read before they are replaced");
        let mut boots = Vec::new();
        for (node, peer) in &mut self.peers {
            let session = peer.entry.as_ref().map(|entry| entry.life.session);
            if session.is_some() && session != peer.kept_session && session != peer.keeping {
                peer.keeping = session;
                boots.extend(session.map(|session| (*node, session)));
            }
        }
        if !boots.is_empty() {
            let ticket = turn.ticket(Owner::Membership);
            self.write_records(turn, ticket, boots, Durability::Sync);
        }
    }

    /// Storage is done with boots of members; those that wait for it are told.
    pub(super) fn boots_kept(&mut self, turn: &mut Turn, boots: Vec<(NodeId, u64)>, is_ok: bool) {
        for (node, session) in boots {
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            if peer.keeping == Some(session) {
                peer.keeping = None;
            }
            // If it could not be written, the member asks again.
            if is_ok {
                peer.kept_session = Some(session);
                self.tell_that_it_is_kept(turn, node);
            }
        }
    }
}
