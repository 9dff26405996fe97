//! The Paxos learner: applies chosen decrees, and helps members that are behind to catch up.
//!
//! Chosen metadata is valid whether or not this node has stored it, so it takes effect immediately: a right
//! can be revoked even on a full disk. A version is announced to the members only once it is durable. This
//! module also dispatches all consensus messages and detects forks.

use crate::base::id::NodeId;
use crate::base::ring::PlanVersion;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::rebalancing::rebalancer::Rebalancer;
use crate::model::catalog::Catalog;
use crate::model::config::Config;
use crate::model::layout::{Decree, Head, Metadata, Relation};
use crate::protocol::event::{Effect, Notice};
use crate::protocol::message::{ConsensusMessage, Message};
use crate::runtime::step::StepContext;
use std::sync::Arc;

/// How often the whole metadata is sent to a member on the other side of a fork.
const FORK_RESEND_MS: u64 = 60_000;

impl MetadataService {
    /// Handles a consensus message from a peer.
    pub(crate) fn on_consensus_message(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        from: NodeId,
        message: ConsensusMessage,
    ) {
        let is_member = self.layout().has(from);
        if !is_member && membership.linked_non_members().all(|unauthenticated| unauthenticated != from) {
            return;
        }
        match message {
            ConsensusMessage::Request(question, _) if !is_member => {
                self.on_peer_head(ctx, from, question.base)
            }
            ConsensusMessage::Reached(plan) => self.on_reached(membership, from, plan),
            ConsensusMessage::Copied(plan, copied) => self.on_copied(membership, from, plan, *copied),
            ConsensusMessage::Stored(head) => self.on_peer_stored(ctx, membership, from, head),
            ConsensusMessage::Request(question, terms) => {
                self.on_vote_request(ctx, membership, from, &question, terms)
            }
            ConsensusMessage::Vote { base, ballot, disk, vote } => {
                if self.proposals.is_current_attempt(base, ballot) {
                    self.on_vote(ctx, membership, from, disk, vote);
                }
            }
            ConsensusMessage::At(head) => self.on_peer_head(ctx, from, head),
            ConsensusMessage::Chosen(decrees) => match decrees.first() {
                Some(first) if self.metadata().relation(first.base) == Relation::Ahead => {
                    self.send_head(ctx, from)
                }
                _ => self.learn(ctx, membership, &decrees),
            },
            ConsensusMessage::ChosenDelta(delta) => match self.metadata().relation(delta.base) {
                Relation::Same => match delta.expand(self.layout()) {
                    Ok(decree) => self.learn(ctx, membership, &[decree]),
                    // Catching up uses no deltas, so it cannot fail in the same way.
                    Err(_) => self.send_head(ctx, from),
                },
                Relation::Ahead => self.send_head(ctx, from),
                Relation::Behind | Relation::Forked => {}
            },
            ConsensusMessage::Metadata(metadata) => self.adopt(ctx, membership, from, *metadata),
        }
    }

    /// Sends this node's metadata head to a member. Whichever of the two is behind then catches up.
    pub(crate) fn send_head(&self, ctx: &mut StepContext, to: NodeId) {
        ctx.send(to, Message::Consensus(ConsensusMessage::At(self.metadata().head)));
    }

    /// Compares a member's head with this node's, and starts the catch-up of whichever is behind.
    pub(in crate::cluster::metadata) fn on_peer_head(
        &mut self,
        ctx: &mut StepContext,
        from: NodeId,
        theirs: Head,
    ) {
        match self.metadata().relation(theirs) {
            Relation::Same => return,
            Relation::Ahead => return self.send_head(ctx, from),
            Relation::Forked if self.has_just_noted_fork(ctx, from) => return,
            // A member that is known to have forked from before the history would refuse the metadata again.
            Relation::Behind
                if self.has_just_noted_fork(ctx, from)
                    && theirs.generation == self.metadata().head.generation
                    && theirs.version > 1 =>
            {
                return;
            }
            // The member needs the later metadata to detect the fork too.
            Relation::Forked => self.note_fork(ctx, from, theirs.version),
            Relation::Behind => {}
        }
        let lacking = match self.ledger.decrees_since(theirs) {
            Some(decrees) => ConsensusMessage::Chosen(decrees.to_vec()),
            None => ConsensusMessage::Metadata(Box::new(self.metadata().clone())),
        };
        ctx.send(from, Message::Consensus(lacking));
    }

    fn has_just_noted_fork(&self, ctx: &StepContext, node: NodeId) -> bool {
        self.forked.get(&node).is_some_and(|at| ctx.now.since(*at) < FORK_RESEND_MS)
    }

    fn note_fork(&mut self, ctx: &mut StepContext, node: NodeId, version: u64) {
        if self.forked.insert(node, ctx.now).is_none() {
            ctx.effects.push(Effect::Notice(Notice::Forked { node, version }));
        }
    }

    /// Returns whether this release supports the protocol of these entries.
    pub(in crate::cluster::metadata) fn can_follow(&self, config: &Config, entries: &Catalog) -> bool {
        entries.protocol() <= config.protocol
    }

    /// Applies those of the chosen decrees that extend this node's metadata.
    pub(in crate::cluster::metadata) fn learn(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        decrees: &[Arc<Decree>],
    ) {
        let (before, had_keyspaces) = (self.metadata().head, !self.by_id.is_empty());
        for decree in decrees {
            if self.can_follow(ctx.config, &decree.entries) && self.ledger.learn(decree) {
                if decree.recovers {
                    // The new generation supersedes both sides of a fork.
                    self.forked.clear();
                }
                self.index(decree.entries.keyspaces.keys().chain(decree.entries.dropped.keys()));
            }
        }
        if self.metadata().head != before {
            self.on_metadata_changed(ctx, membership, had_keyspaces);
        }
    }

    fn adopt(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        from: NodeId,
        metadata: Metadata,
    ) {
        let (own, had_keyspaces) = (self.metadata().head, !self.by_id.is_empty());
        if metadata.lacks_a_change_of(self.metadata()) {
            if self.has_just_noted_fork(ctx, from) {
                return;
            }
            // Beyond its history, the member needs this node's entries to detect the fork too.
            if metadata.relation(own) != Relation::Forked {
                ctx.send(
                    from,
                    Message::Consensus(ConsensusMessage::Metadata(Box::new(self.metadata().clone()))),
                );
            }
            return self.note_fork(ctx, from, own.version);
        }
        if self.metadata().lacks_a_change_of(&metadata) {
            return self.note_fork(ctx, from, metadata.head.version);
        }
        let has_other_tokens = metadata.layout.tokens != self.layout().tokens;
        // A node with an empty disk rejects metadata whose founders differ from its configuration, or that
        // predates its invitation.
        let is_its = match ctx.config.invited_at {
            Some(version) => metadata.head.version >= version || metadata.head.generation > own.generation,
            None => {
                metadata.layout.plan != PlanVersion::FIRST || metadata.layout.members == self.layout().members
            }
        };
        if !is_its || !self.can_follow(ctx.config, &metadata.catalog) || !self.ledger.adopt(metadata) {
            return;
        }
        if has_other_tokens {
            // The empty disk had derived the layout of a new cluster, but the existing cluster uses another
            // token function.
            self.set_ring(self.layout().ring(), ctx.config);
        }
        self.index_all();
        self.on_metadata_changed(ctx, membership, had_keyspaces);
    }

    /// Rebuilds the ring if the plan has changed. A new generation may reuse a plan number for a different
    /// plan.
    fn follow_layout(&mut self, config: &Config) {
        let Metadata { head, layout, .. } = self.ledger.metadata();
        let placed = (head.generation, layout.placed);
        let has_other_holders =
            placed != self.placed && (placed.1, self.placed.1) != (PlanVersion::FIRST, PlanVersion::FIRST);
        if has_other_holders || layout.plan != self.ring.version() {
            self.rebalancer = Rebalancer::default();
            self.replanning = Some(has_other_holders || self.replanning == Some(true));
            self.forked.retain(|node, _| layout.has(*node));
            self.set_ring(layout.ring_after(&self.ring), config);
        } else {
            self.replica_maps.follow_catalog(self.ledger.metadata(), &self.ring);
        }
        self.placed = placed;
    }

    fn on_metadata_changed(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        had_keyspaces: bool,
    ) {
        self.follow_layout(ctx.config);
        membership.follow(ctx, self.metadata());
        self.follow_restores(ctx, membership);
        if !had_keyspaces && !self.by_id.is_empty() {
            membership.learns_first_keyspaces(ctx);
        }
        (self.ids_to_purge, self.retained_modules) =
            (self.catalog().ids_to_purge(), self.catalog().retained_modules());
        self.follow_context_keys(ctx.config);
        self.remove_unused_modules(ctx);
        self.write_ledger(ctx, membership);
        ctx.effects.push(Effect::Notice(Notice::CatalogChanged));
        self.load_plugins(ctx);
        self.on_version_decided(ctx, membership);
        membership.try_to_join(ctx);
    }
}
