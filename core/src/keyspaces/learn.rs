//! How chosen documents come to this node, and from here to members that lack them.
//!
//! A chosen document holds wherever it is stored, so this node obeys it at once: a right is revoked on a full disk, too. Members
//! hear that this node has a document only once the document is durable (`voting`). In: every message about the chain. Out: decrees or
//! a document for a member that is behind; the notice of a fork. Absent: how a decree is chosen (`proposal`, `voting`).

use super::Keyspaces;
use super::steward::Steward;
use crate::catalog::Catalog;
use crate::config::Config;
use crate::event::{Effect, Notice};
use crate::id::NodeId;
use crate::layout::{Decree, Document, Head, Relation};
use crate::membership::Membership;
use crate::message::{Agreement, Message};
use crate::ring::PlanVersion;
use crate::turn::Turn;
use std::sync::Arc;

/// A member beyond a fork is sent the whole document so often.
const FORK_TOLD_MS: u64 = 60_000;

impl Keyspaces {
    /// A member says something about the chain.
    pub(crate) fn agreement(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        from: NodeId,
        message: Agreement,
    ) {
        let is_member = self.layout().has(from);
        if !is_member && membership.strangers().all(|stranger| stranger != from) {
            return;
        }
        match message {
            Agreement::Ask(question, _) if !is_member => self.compare(turn, from, question.base),
            Agreement::Reached(plan) => self.reached(membership, from, plan),
            Agreement::Copied(plan, copied) => self.has_copied(membership, from, plan, *copied),
            Agreement::Stored(head) => self.stored_at(turn, membership, from, head),
            Agreement::Ask(question, terms) => self.asked(turn, membership, from, &question, terms),
            Agreement::Vote { base, ballot, disk, vote } => {
                if self.proposals.asks(base, ballot) {
                    self.voted(turn, membership, from, disk, vote);
                }
            }
            Agreement::At(head) => self.compare(turn, from, head),
            Agreement::Chosen(decrees) => match decrees.first() {
                Some(first) if self.document().relation(first.base) == Relation::Ahead => {
                    self.tell_head(turn, from)
                }
                _ => self.learn(turn, membership, &decrees),
            },
            Agreement::Document(document) => self.adopt(turn, membership, from, *document),
        }
    }

    /// Tells a member which document this node has. Whichever of the two is behind then gets the other's.
    pub(crate) fn tell_head(&self, turn: &mut Turn, to: NodeId) {
        turn.send(to, Message::Agreement(Agreement::At(self.document().head)));
    }

    /// A member has this document.
    pub(super) fn compare(&mut self, turn: &mut Turn, from: NodeId, theirs: Head) {
        match self.document().relation(theirs) {
            Relation::Same => return,
            Relation::Ahead => return self.tell_head(turn, from),
            Relation::Forked
                if self.forked.get(&from).is_some_and(|at| turn.now.since(*at) < FORK_TOLD_MS) =>
            {
                return;
            }
            // The member needs the later document to see the fork, too.
            Relation::Forked => self.note_fork(turn, from, theirs.version),
            Relation::Behind => {}
        }
        let lacking = match self.ledger.decrees_since(theirs) {
            Some(decrees) => Agreement::Chosen(decrees.to_vec()),
            None => Agreement::Document(Box::new(self.document().clone())),
        };
        turn.send(from, Message::Agreement(lacking));
    }

    fn note_fork(&mut self, turn: &mut Turn, node: NodeId, version: u64) {
        if self.forked.insert(node, turn.now).is_none() {
            turn.effects.push(Effect::Notice(Notice::Forked { node, version }));
        }
    }

    /// Whether this release can obey these entries.
    pub(super) fn can_follow(&self, config: &Config, entries: &Catalog) -> bool {
        entries.protocol() <= config.protocol
    }

    /// Takes in those of the chosen decrees that follow this node's document.
    pub(super) fn learn(&mut self, turn: &mut Turn, membership: &mut Membership, decrees: &[Arc<Decree>]) {
        let (before, had_keyspaces) = (self.document().head, !self.by_id.is_empty());
        for decree in decrees {
            if self.can_follow(turn.config, &decree.entries) && self.ledger.learn(decree) {
                if decree.recovers {
                    // The new generation replaces what is beyond a fork.
                    self.forked.clear();
                }
                self.index(decree.entries.keyspaces.keys().chain(decree.entries.dropped.keys()));
            }
        }
        if self.document().head != before {
            self.document_changed(turn, membership, had_keyspaces);
        }
    }

    fn adopt(&mut self, turn: &mut Turn, membership: &mut Membership, from: NodeId, document: Document) {
        let (own, had_keyspaces) = (self.document().head, !self.by_id.is_empty());
        if document.relation(own) == Relation::Forked {
            return self.note_fork(turn, from, own.version);
        }
        let has_other_tokens = document.layout.tokens != self.layout().tokens;
        // An empty disk takes no document of founders that are not those of its configuration, and none from before its invitation.
        let is_its = match turn.config.invited_at {
            Some(version) => document.head.version >= version || document.head.generation > own.generation,
            None => {
                document.layout.plan != PlanVersion::FIRST || document.layout.members == self.layout().members
            }
        };
        if !is_its || !self.can_follow(turn.config, &document.catalog) || !self.ledger.adopt(document) {
            return;
        }
        if has_other_tokens {
            // An empty disk has derived the layout of a new cluster, and has met an old cluster.
            self.ring = self.layout().ring().with_stand_ins(turn.config.stand_ins_max);
        }
        self.index_all();
        self.document_changed(turn, membership, had_keyspaces);
    }

    /// The ring follows the plan. A new generation may have given one number to another plan.
    fn follow_layout(&mut self, config: &Config) {
        let Document { head, layout, .. } = self.ledger.document();
        let placed = (head.generation, layout.placed);
        let has_other_holders =
            placed != self.placed && (placed.1, self.placed.1) != (PlanVersion::FIRST, PlanVersion::FIRST);
        if has_other_holders || layout.plan != self.ring.version() {
            self.ring = layout.ring_after(&self.ring).with_stand_ins(config.stand_ins_max);
            self.steward = Steward::default();
            self.replanning = Some(has_other_holders || self.replanning == Some(true));
            self.forked.retain(|node, _| layout.has(*node));
        }
        self.placed = placed;
    }

    fn document_changed(&mut self, turn: &mut Turn, membership: &mut Membership, had_keyspaces: bool) {
        self.follow_layout(turn.config);
        membership.follow(turn, self.document());
        if !had_keyspaces && !self.by_id.is_empty() {
            membership.learns_first_keyspaces(turn);
        }
        (self.gone, self.kept) = (self.catalog().gone(), self.catalog().kept());
        self.copies = super::copies_of(self.catalog());
        self.follow_context_keys(turn.config);
        self.forget_modules(turn);
        self.write_ledger(turn, membership);
        turn.effects.push(Effect::Notice(Notice::CatalogChanged));
        self.load_plugins(turn);
        self.version_is_decided(turn, membership);
        membership.try_to_join(turn);
    }
}
