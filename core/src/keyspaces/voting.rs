//! This node as an acceptor: it votes, writes its ledger, and says a vote only once the vote is durable.
//!
//! ```text
//!   Ask ─▶ the same document, a judged disk, the terms hold ─▶ vote ─▶ ledger synced ─▶ tick synced ─▶ Vote
//! ```
//!
//! The tick makes every image of this disk from before the vote an old one to the members (R16). In: questions, answers of storage.
//! Out: votes; the digest that gossip tells, which is that of the durable document. Absent: what a vote is (`layout`).

use super::{Keyspaces, Task};
use crate::event::{Durability, Effect};
use crate::id::NodeId;
use crate::layout::{Away, Head, Question, Terms};
use crate::membership::Membership;
use crate::message::{Agreement, Message};
use crate::turn::Turn;
use std::collections::BTreeMap;

/// The latest vote for each proposer.
type Votes = BTreeMap<NodeId, Agreement>;

/// How far the ledger is on the disk, and the votes that wait for it.
pub(super) struct Voting {
    /// The document that this node finds again after a crash.
    pub(super) durable: Head,
    /// Votes that wait for the next write.
    unwritten: Votes,
    /// The document of the write under way, and the votes in it.
    writing: Option<(Head, Votes)>,
    /// Durable votes that wait for `tick`.
    written: Votes,
    tick: u64,
}

impl Voting {
    pub(super) fn new(durable: Head) -> Voting {
        Voting { durable, unwritten: Votes::new(), writing: None, written: Votes::new(), tick: 0 }
    }
}

impl Keyspaces {
    /// A proposer asks, which may be this node.
    pub(super) fn asked(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        from: NodeId,
        question: &Question,
        terms: Terms,
    ) {
        if question.base != self.document().head {
            return self.compare(turn, from, question.base);
        }
        let is_judged = membership.is_judged(turn.config) || (terms.recovers && membership.is_serving());
        let agrees = match &question.decree {
            Some(decree) => self.can_follow(turn.config, &decree.entries),
            None => {
                terms.protocol <= Some(turn.config.protocol)
                    && terms.away.is_none_or(|away| match away {
                        Away::Down(node) => membership.is_down(node),
                        Away::Silent(node) => membership.is_silent(turn.config, node),
                    })
            }
        };
        // A migrated node may not know that its disk was forgotten. Its decree would list that disk again.
        let would_return = self.inherited.is_some() && membership.is_forgotten(from);
        if !is_judged || !agrees || would_return {
            return;
        }
        let Some(vote) = self.ledger.answer(question, turn.config.planted()) else { return };
        self.proposals.somebody_is_at_work(membership);
        let disk = self.ledger.disk();
        let waiting = match &mut self.voting.writing {
            _ if self.ledger.is_unwritten() => &mut self.voting.unwritten,
            Some((_, votes)) => votes,
            None => &mut self.voting.written,
        };
        waiting.insert(from, Agreement::Vote { base: question.base, ballot: question.ballot, disk, vote });
        self.write_ledger(turn, membership);
        self.say_votes(turn, membership);
    }

    /// Writes what the disk lacks, unless a write is under way: its end begins the next one.
    pub(super) fn write_ledger(&mut self, turn: &mut Turn, membership: &mut Membership) {
        if self.voting.writing.is_some() {
            return;
        }
        let Some(ops) = self.ledger.take_write() else { return };
        let ticket = self.tasks.ticket(turn, Task::Ledger);
        turn.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
        let votes = std::mem::take(&mut self.voting.unwritten);
        if !votes.is_empty() && membership.is_kept() {
            self.voting.tick = membership.bump_tick(turn);
        }
        self.voting.writing = Some((self.document().head, votes));
    }

    /// Storage is done with the ledger. What it has refused is written again in the next period.
    pub(super) fn ledger_written(&mut self, turn: &mut Turn, membership: &mut Membership, is_ok: bool) {
        debug_assert!(self.voting.writing.is_some(), "a ticket of the ledger has its write");
        let Some((head, mut votes)) = self.voting.writing.take() else { return };
        if !is_ok {
            votes.append(&mut self.voting.unwritten);
            self.voting.unwritten = votes;
            return self.ledger.doubt_disk();
        }
        self.voting.written.extend(votes);
        if std::mem::replace(&mut self.voting.durable, head) != head {
            self.own_catalog_changed(turn, membership);
            self.end_waits(turn, membership);
        }
        self.say_votes(turn, membership);
        self.write_ledger(turn, membership);
    }

    /// Says the votes that are durable, if their tick is.
    pub(crate) fn say_votes(&mut self, turn: &mut Turn, membership: &mut Membership) {
        if self.voting.written.is_empty() || membership.identity().durable().tick < self.voting.tick {
            return;
        }
        membership.linked().for_each(|peer| membership.tell_own(turn, peer));
        for (to, vote) in std::mem::take(&mut self.voting.written) {
            match to == turn.config.node {
                true => self.agreement(turn, membership, to, vote),
                false => turn.send(to, Message::Agreement(vote)),
            }
        }
    }
}
