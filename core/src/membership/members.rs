//! Who the members are: the document says so, and peers, links and the detector follow it.
//!
//! A process that has proven itself and is no member here is a *stranger*: one of the two lacks a document. Only documents pass on
//! such a link. In: documents, links. Out: peers that come and go; whether this node is a member at all. Absent: how members are
//! chosen (`layout`).

use super::detector::Detector;
use super::{Membership, Peer};
use crate::catalog::Protocol;
use crate::event::Effect;
use crate::id::NodeId;
use crate::layout::{Admission, Document};
use crate::ring::PlanVersion;
use crate::turn::Turn;

/// A process that is no member here.
#[derive(Default)]
pub(super) struct Stranger {
    pub(super) session: Option<u64>,
    pub(super) protocol: Protocol,
    pub(super) is_linked: bool,
}

impl Membership {
    /// Whether the document names this node. A node that was invited has no document until a member has given it one (E11).
    pub(crate) fn is_member(&self) -> bool {
        self.is_member
    }

    /// Linked processes that are no members here.
    pub(crate) fn strangers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.strangers.iter().filter(|(_, stranger)| stranger.is_linked).map(|(node, _)| *node)
    }

    /// This node has another document.
    pub(crate) fn follow(&mut self, turn: &mut Turn, document: &Document) {
        let (layout, own) = (&document.layout, self.own.node);
        let awaits_document = turn.config.invited_at.is_some() && document.is_blank();
        self.is_member = layout.has(own) && !awaits_document;
        if !self.is_member && self.is_serving() {
            self.arrival.serves_no_more();
        }
        let gone: Vec<NodeId> =
            self.peers.keys().copied().filter(|peer| layout.nodes().all(|node| node != *peer)).collect();
        gone.into_iter().for_each(|node| self.remove_peer(node));
        for node in layout.nodes().filter(|node| *node != own) {
            self.add_peer(turn, node, layout.admission(node));
        }
        let are_apart = document.catalog.protocol() >= Protocol::V4;
        self.unkept |= std::mem::replace(&mut self.records.are_apart, are_apart) != are_apart;
        self.departed_actors =
            layout.departed.iter().flat_map(|departed| departed.actors.iter().copied()).collect();
        self.index_dead_actors();
        self.has_single_copies = document.catalog.stored().any(|entry| entry.settings.n == 1);
        self.follow_lost(turn, &layout.lost);
        if layout.plan != PlanVersion::FIRST {
            // The majority is one of the present members.
            self.judge_clocks(turn);
        }
    }

    fn add_peer(&mut self, turn: &mut Turn, node: NodeId, admission: Admission) {
        // A new member has not been silent for as long as this node has run.
        let detector = Detector::since(self.time.lived_ms());
        let peer = self.peers.entry(node).or_insert_with(|| Peer { detector, ..Peer::default() });
        (peer.is_invited, peer.is_candidate) =
            (admission == Admission::Invited, admission != Admission::Member);
        if let Some(Stranger { session, protocol, is_linked }) = self.strangers.remove(&node) {
            (peer.let_in, peer.protocol) = (session, protocol);
            if is_linked {
                self.link_changed(turn, node, true);
            }
        }
    }

    fn remove_peer(&mut self, node: NodeId) {
        let Some(peer) = self.peers.remove(&node) else { return };
        if self.links.remove(&node) {
            self.strangers
                .insert(node, Stranger { session: peer.linked, protocol: peer.protocol, is_linked: true });
        }
        self.arrival.forget(node);
        self.unkept = true;
    }

    /// This node is no member any more, and the voters know that: from now on it says nothing.
    pub(crate) fn leave_cluster(&mut self, turn: &mut Turn) {
        if !self.is_leaving() {
            self.fall_silent(turn);
            turn.effects.push(Effect::Left);
        }
    }
}
