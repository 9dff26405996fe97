//! Opens the door of the keyspaces.
//!
//! In: operators' requests, and what members say of the catalog. Out: the membership, on which the room stands. Absent: what may
//! be changed, and who has to agree.

use super::Node;
use crate::admin::ChainView;
use crate::event::Effects;
use crate::id::{Millis, NodeId};
use crate::keyspaces::Keyspaces;
use crate::layout::{Document, Ledger};
use crate::membership::Membership;
use crate::turn::Turn;

impl Node {
    /// Lets the keyspaces do something. Another catalog may let this node serve: what the membership asks then is carried out.
    pub(crate) fn enter_keyspaces(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Keyspaces, &mut Turn, &mut Membership),
    ) {
        let mut turn = self.desk.turn(now, effects);
        visit(&mut self.keyspaces, &mut turn, &mut self.membership);
        self.anti_entropy.finalized_for(self.keyspaces.catalog().protocol());
        self.follow_plan(now, effects);
        self.carry_out_of_membership(now, effects);
    }

    /// Gives a migrated node the document whose entries it has yet to propose (see [`crate::migrate`]).
    pub fn inherit(&mut self, document: Document) {
        self.keyspaces.inherit(document);
    }

    /// The latest document of the chain that this node knows.
    pub fn document(&self) -> &Document {
        self.keyspaces.document()
    }

    /// That document, and this node's votes on the next one. For checks.
    pub fn ledger(&self) -> &Ledger {
        self.keyspaces.ledger()
    }

    /// The chain as operators see it.
    pub fn chain(&self) -> ChainView {
        self.keyspaces.chain_view(&self.desk.config, &self.membership)
    }

    /// The members without whose report the present phase of a change does not end, as far as this node knows. None: it is no voter,
    /// and is sent no reports.
    pub fn awaited(&self) -> Option<Vec<NodeId>> {
        let is_voter = self.keyspaces.layout().voters.contains(&self.desk.config.node);
        is_voter.then(|| self.keyspaces.unreached(&self.desk.config, &self.membership))
    }

    /// A member is told which document this node has.
    pub(crate) fn tell_head(&mut self, now: Millis, to: NodeId, effects: &mut Effects) {
        self.keyspaces.tell_head(&mut self.desk.turn(now, effects), to);
    }

    /// Members may have said that they know and hold more.
    pub(super) fn members_are_ready(&mut self, now: Millis, effects: &mut Effects) {
        self.enter_keyspaces(now, effects, |room, turn, membership| room.members_are_ready(turn, membership));
    }
}
