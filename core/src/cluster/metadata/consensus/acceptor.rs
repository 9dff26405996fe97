//! The Paxos acceptor: votes, writes the ledger, and sends each vote only once it is durable.
//!
//! ```text
//!   request ─▶ same metadata, verified disk, conditions met ─▶ vote ─▶ ledger synced ─▶ tick synced ─▶ Vote
//! ```
//!
//! Raising the tick lets the members recognize any image of this disk from before the vote as outdated (R16).
//! Gossip announces only the digest of the durable metadata.

use crate::base::id::NodeId;
use crate::base::mutant::mutant;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::{MetadataService, Task};
use crate::model::layout::{Away, Head, VoteConditions, VoteRequest};
use crate::protocol::event::{Durability, Effect};
use crate::protocol::message::{ConsensusMessage, Message};
use crate::runtime::step::StepContext;
use std::collections::BTreeMap;

/// The latest vote for each proposer.
type Votes = BTreeMap<NodeId, ConsensusMessage>;

/// The ledger's write progress, and the votes that wait for it.
pub(in crate::cluster::metadata) struct Voting {
    /// The head of the metadata that would survive a crash.
    pub(in crate::cluster::metadata) durable: Head,
    /// Votes that wait for the next write.
    unwritten: Votes,
    /// The head and the votes of the write in progress.
    writing: Option<(Head, Votes)>,
    /// Durable votes that wait for `tick` to be durable too.
    written: Votes,
    tick: u64,
}

impl Voting {
    pub(in crate::cluster::metadata) fn new(durable: Head) -> Voting {
        Voting { durable, unwritten: Votes::new(), writing: None, written: Votes::new(), tick: 0 }
    }
}

impl MetadataService {
    /// Handles a Paxos request from a proposer, which may be this node.
    pub(in crate::cluster::metadata) fn on_vote_request(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        from: NodeId,
        question: &VoteRequest,
        terms: VoteConditions,
    ) {
        if question.base != self.metadata().head {
            return self.on_peer_head(ctx, from, question.base);
        }
        let is_verified = membership.is_verified(ctx.config) || (terms.recovers && membership.has_joined());
        let agrees = match &question.decree {
            Some(decree) => self.can_follow(ctx.config, &decree.entries),
            None => {
                terms.protocol <= Some(ctx.config.protocol)
                    && terms.away.is_none_or(|away| match away {
                        Away::Down(node) => membership.is_down(node),
                        Away::Silent(node) => membership.is_silent(ctx.config, node),
                    })
            }
        };
        // A migrated node may not know that its disk was forgotten. Its decree would list that disk again.
        let would_return = self.inherited.is_some() && membership.is_forgotten(from);
        // Any other disk may have replaced one that has voted.
        let is_migrated = self.inherited.is_some() || self.ledger.accepted().is_some();
        let is_replacement = self.layout().is_freshly_migrated() && !is_migrated && !terms.recovers;
        if !is_verified || !agrees || would_return || is_replacement {
            return;
        }
        let Some(vote) = self.ledger.answer(question) else { return };
        self.proposals.record_vote(membership);
        let disk = self.ledger.disk();
        let waiting = match &mut self.voting.writing {
            _ if self.ledger.is_unwritten() && !mutant!(ctx, VoteNotSynced) => &mut self.voting.unwritten,
            Some((_, votes)) => votes,
            None => &mut self.voting.written,
        };
        waiting.insert(
            from,
            ConsensusMessage::Vote { base: question.base, ballot: question.ballot, disk, vote },
        );
        self.write_ledger(ctx, membership);
        self.send_votes(ctx, membership);
    }

    /// Writes the unwritten parts of the ledger. If a write is in progress, its completion starts the next
    /// one.
    pub(in crate::cluster::metadata) fn write_ledger(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
    ) {
        if self.voting.writing.is_some() {
            return;
        }
        let Some(ops) = self.ledger.take_write() else { return };
        let ticket = self.tasks.ticket(ctx, Task::Ledger);
        ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
        let votes = std::mem::take(&mut self.voting.unwritten);
        if !votes.is_empty() && membership.is_boot_stored() {
            self.voting.tick = membership.bump_tick(ctx);
        }
        self.voting.writing = Some((self.metadata().head, votes));
    }

    /// Handles the completion of a ledger write. A failed write is retried in the next period.
    pub(in crate::cluster::metadata) fn on_ledger_written(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        is_ok: bool,
    ) {
        debug_assert!(self.voting.writing.is_some(), "a ledger ticket has a write in progress");
        let Some((head, mut votes)) = self.voting.writing.take() else { return };
        if !is_ok {
            votes.append(&mut self.voting.unwritten);
            self.voting.unwritten = votes;
            return self.ledger.require_full_write();
        }
        self.voting.written.extend(votes);
        if std::mem::replace(&mut self.voting.durable, head) != head {
            self.announce_catalog(ctx, membership);
            self.poll_waiting_operators(ctx, membership);
        }
        self.send_votes(ctx, membership);
        self.write_ledger(ctx, membership);
    }

    /// Sends the durable votes, once their tick is durable too.
    pub(crate) fn send_votes(&mut self, ctx: &mut StepContext, membership: &mut Membership) {
        if self.voting.written.is_empty() || membership.identity().durable().tick < self.voting.tick {
            return;
        }
        membership.linked().for_each(|peer| membership.send_own_entry(ctx, peer));
        for (to, vote) in std::mem::take(&mut self.voting.written) {
            match to == ctx.config.node {
                true => self.on_consensus_message(ctx, membership, to, vote),
                false => ctx.send(to, Message::Consensus(vote)),
            }
        }
    }
}
