//! What this node says of itself, and what it keeps of the entries of others.
//!
//! In: a durable identity, another catalog, boots of members. Out: the own entry, told to the members; the record of the members.
//! Absent: which entry is believed (`life`, `exchange`).

use super::{Gossip, Membership, Peer, Task};
use crate::catalog::CatalogDigest;
use crate::event::{Durability, Effect, Record, WriteOp};
use crate::id::{NodeId, PluginHash};
use crate::life::{KeptMember, Remembered};
use crate::message::Message;
use crate::storage_key;
use crate::turn::Turn;
use bytes::Bytes;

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
        assert!(self.arrival.has_read(), "R16: the record of the members is read before it is replaced");
        let mut boots = Vec::new();
        for (node, peer) in &mut self.peers {
            let session = peer.entry.as_ref().map(|entry| entry.life.session);
            if session.is_some() && session != peer.kept_session && session != peer.keeping {
                peer.keeping = session;
                boots.extend(session.map(|session| (*node, session)));
            }
        }
        if !boots.is_empty() {
            let op = self.op();
            let ticket = self.tasks.ticket(turn, Task::Boots(boots));
            turn.effects.push(Effect::Write { ticket, ops: vec![op], durability: Durability::Sync });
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

    /// The write that keeps what is known of the members: for a room that must be sure of it, in its own batch.
    pub(crate) fn op(&self) -> WriteOp {
        let record = Record { head: Bytes::new(), body: self.remembered().encode() };
        WriteOp::Put { key: storage_key::members(), record }
    }

    fn remembered(&self) -> Remembered {
        let known = |(node, peer): (&NodeId, &Peer)| {
            let (entry, down_ms, unfilled_ms) = (peer.entry.clone()?, peer.down_ms, peer.unfilled_ms);
            Some((*node, KeptMember { entry, down_ms, unfilled_ms }))
        };
        Remembered {
            members: self.peers.iter().filter_map(known).collect(),
            stamped_ms: self.stamp_bound.until_ms,
        }
    }
}
