//! This node as a proposer: it carries wishes to the voters, one wish at a time (R18).
//!
//! ```text
//!   wish ─▶ plan on the latest document ─▶ promises ─▶ acceptances ─▶ chosen ─▶ members are ready ─▶ reply
//!              ▲                              │ outbid: rest a little
//!              └── another decree was chosen ─┘
//! ```
//!
//! A decree fits one document only, so a wish never takes effect twice. A wish whose time ends before its decree was offered has no
//! effect at all; after the offer it is uncertain. In: wishes, votes, the period. Out: questions, chosen decrees, refusals. Absent: the
//! rules of Paxos (`layout`); what a wish comes to (`wish`).

use super::Keyspaces;
use super::wish::{Plan, Wish};
use crate::admin::{AdminProblem, AdminReply};
use crate::catalog::Revision;
use crate::event::Effect;
use crate::id::{ClientTicket, DiskId, NodeId, PluginHash};
use crate::layout::{Ballot, Decree, Electorate, Head, Progress, Proposer, Terms, Vote};
use crate::membership::Membership;
use crate::message::{Agreement, Message};
use crate::mutant::Mutant;
use crate::turn::Turn;
use crate::version::Stamp;
use std::collections::VecDeque;
use std::sync::Arc;

/// How long an operator's wish may look for a majority.
const PATIENCE_MS: u64 = 8_000;
/// The same of a wish of the node's own, which comes again by itself.
const OWN_PATIENCE_MS: u64 = 2_000;
/// A proposer that was outbid leaves the other one so long, and up to four times as long besides.
const REST_MS: u64 = 100;
/// For so long a wish without a majority is a reason to recover the chain.
const STUCK_MS: u64 = 120_000;
/// Wishes that wait at one node.
const PROPOSALS_MAX: usize = 128;

/// The wishes of this node. All times are the node's running time.
#[derive(Default)]
pub(super) struct Proposals {
    /// The first one is under way.
    queue: VecDeque<Proposal>,
    attempt: Option<Bid>,
    /// The highest number of a ballot that was used or heard of for the next version.
    highest: u64,
    rests_until_ms: u64,
    /// When this node last voted.
    voted_ms: u64,
    /// When an operator's wish last asked the voters in vain for all of its time.
    stuck_ms: Option<u64>,
}

struct Proposal {
    /// Of the operator. None: the node's own wish.
    ticket: Option<ClientTicket>,
    wish: Wish,
    /// Nobody was a principal when an operator wished it, so nobody has judged whether he may.
    unjudged: bool,
    attempts: u64,
    until_ms: u64,
    /// The decree that voters may have accepted for this wish.
    offered: Option<Arc<Decree>>,
}

struct Bid {
    proposer: Proposer,
    terms: Terms,
}

impl Bid {
    /// Whether the survivors are offered a decree that one of them had accepted before the recovery began.
    fn clears_way_for_recovery(&self) -> bool {
        self.terms.recovers && self.proposer.question().decree.as_ref().is_some_and(|decree| !decree.recovers)
    }
}

impl Proposals {
    /// Whether a vote answers the attempt under way.
    pub(super) fn asks(&self, base: Head, ballot: Ballot) -> bool {
        let question = self.attempt.as_ref().map(|attempt| attempt.proposer.question());
        question.is_some_and(|question| (question.base, question.ballot) == (base, ballot))
    }

    pub(super) fn somebody_is_at_work(&mut self, membership: &Membership) {
        self.voted_ms = membership.running_ms();
    }

    /// For how long no proposer has asked this node. None: a wish is under way here.
    pub(super) fn idle_ms(&self, membership: &Membership) -> Option<u64> {
        self.queue.is_empty().then(|| membership.running_ms().saturating_sub(self.voted_ms))
    }

    /// Whether too few voters have agreed just now, however many are linked.
    pub(super) fn is_stuck(&self, membership: &Membership) -> bool {
        self.stuck_ms.is_some_and(|at_ms| membership.running_ms() < at_ms + STUCK_MS)
    }

    /// Modules that are being pushed.
    pub(super) fn pushes(&self) -> impl Iterator<Item = PluginHash> + '_ {
        self.queue.iter().filter_map(|proposal| match proposal.wish {
            Wish::Push { hash, .. } => Some(hash),
            _ => None,
        })
    }
}

impl Keyspaces {
    /// Takes on a wish.
    pub(super) fn propose(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        ticket: Option<ClientTicket>,
        wish: Wish,
    ) {
        if self.proposals.queue.len() >= PROPOSALS_MAX {
            let (what, limit) = ("changes at a time", PROPOSALS_MAX as u64);
            return failed(turn, ticket, AdminProblem::LimitReached { what, limit, unused: Vec::new() });
        }
        let until_ms = membership.running_ms() + if ticket.is_some() { PATIENCE_MS } else { OWN_PATIENCE_MS };
        let unjudged = ticket.is_some() && self.catalog().principals.is_none();
        self.proposals.queue.push_back(Proposal {
            ticket,
            wish,
            unjudged,
            attempts: 0,
            until_ms,
            offered: None,
        });
        self.go_on_proposing(turn, membership);
    }

    /// In each period: wishes whose time is over end, and members that have not agreed are asked again.
    pub(super) fn look_at_proposals(&mut self, turn: &mut Turn, membership: &mut Membership) {
        while self.proposals.queue.front().is_some_and(|first| first.until_ms <= membership.running_ms()) {
            let problem = self.why_not_chosen(membership);
            if self.proposals.queue[0].ticket.is_some() && matches!(problem, AdminProblem::NoMajority { .. })
            {
                self.proposals.stuck_ms = Some(membership.running_ms());
            }
            self.give_up(turn, problem);
        }
        self.ask_members(turn, membership);
        self.go_on_proposing(turn, membership);
    }

    /// Begins an attempt for the first wish that can be.
    fn go_on_proposing(&mut self, turn: &mut Turn, membership: &mut Membership) {
        while self.proposals.attempt.is_none()
            && self.proposals.rests_until_ms <= membership.running_ms()
            && let Some(first) = self.proposals.queue.front()
        {
            let stamp = Stamp { millis: membership.wall_time(turn.now).0, logical: 0 };
            let revision =
                Revision { counter: self.document().head.version + 1, stamp, node: turn.config.node };
            let plan = match first.unjudged && self.catalog().principals.is_some() {
                true => Err(AdminProblem::Unjudged),
                false => self.plan(turn.config, membership, &first.wish, revision),
            };
            if let Err(problem) = plan.and_then(|plan| self.attempt(turn, membership, plan)) {
                self.give_up(turn, problem);
            }
        }
    }

    fn attempt(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        plan: Plan,
    ) -> Result<(), AdminProblem> {
        let Plan { entries, layout, electorate, terms } = plan;
        let asks_nobody = turn.mutant(match terms.away {
            Some(_) => Mutant::MinorityForgets,
            None => Mutant::BothCreatesSayOk,
        });
        let reachable = self.reachable_voters(turn.config, membership);
        if reachable < self.layout().votes_needed() && !terms.recovers && !asks_nobody {
            return Err(self.no_majority(reachable));
        }
        let (base, by, at) = (self.document().head, turn.config.node, membership.wall_time(turn.now));
        let Proposals { queue, attempt, highest, .. } = &mut self.proposals;
        let first = queue.front_mut().expect("an attempt is for a wish");
        let decree = Decree { base, by, at, nonce: turn.random(), recovers: terms.recovers, layout, entries };
        if asks_nobody {
            let decree = first.offered.insert(Arc::new(decree)).clone();
            self.chosen(turn, membership, decree);
            return Ok(());
        }
        // A wish that has lost often bids higher than a new one.
        first.attempts += 1;
        *highest = self.ledger.promised().max(*highest) + first.attempts;
        let ballot = Ballot { number: *highest, session: membership.session() };
        let proposer = Proposer::new(ballot, Arc::new(decree), electorate, turn.config.planted());
        let proposer = proposer.after(first.offered.clone());
        *attempt = Some(Bid { proposer, terms });
        self.ask_members(turn, membership);
        Ok(())
    }

    /// Asks those that have not agreed yet. This node asks itself though it may be no voter: so it ends after a crash what it began.
    fn ask_members(&mut self, turn: &mut Turn, membership: &mut Membership) {
        let Some(Bid { proposer, terms }) = &self.proposals.attempt else { return };
        let (question, terms, own) = (proposer.question().clone(), *terms, turn.config.node);
        for to in proposer.electorate().members(self.layout()) {
            if membership.is_linked(to) && !proposer.has_agreed(to) {
                turn.send(to, Message::Agreement(Agreement::Ask(question.clone(), terms)));
            }
        }
        if !proposer.has_agreed(own) {
            self.asked(turn, membership, own, &question, terms);
        }
    }

    /// A member has voted on the attempt under way.
    pub(super) fn voted(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        from: NodeId,
        disk: DiskId,
        vote: Vote,
    ) {
        let Proposals { queue, attempt: Some(Bid { proposer, .. }), .. } = &mut self.proposals else {
            return;
        };
        let document = self.ledger.document();
        assert_eq!(proposer.question().base, document.head, "R18: an attempt ends with its version");
        match proposer.add_vote(&document.layout, from, disk, vote) {
            Progress::Wait => {}
            Progress::Offers { is_own } => {
                if let Some(first) = queue.front_mut().filter(|_| is_own) {
                    assert!(first.offered.is_none(), "R18: a wish has one decree for each version");
                    first.offered.clone_from(&proposer.question().decree);
                }
                self.ask_members(turn, membership);
            }
            Progress::Chosen(decree) => self.chosen(turn, membership, decree),
            Progress::Outbid(number) => {
                let proposals = &mut self.proposals;
                (proposals.attempt, proposals.highest) = (None, proposals.highest.max(number));
                proposals.rests_until_ms = membership.running_ms() + REST_MS + turn.random_below(4 * REST_MS);
            }
        }
    }

    fn chosen(&mut self, turn: &mut Turn, membership: &mut Membership, decree: Arc<Decree>) {
        for to in membership.linked() {
            turn.send(to, Message::Agreement(Agreement::Chosen(vec![decree.clone()])));
        }
        self.learn(turn, membership, &[decree]);
    }

    /// This node has a later document: the first wish is done, or is planned anew.
    pub(super) fn version_is_decided(&mut self, turn: &mut Turn, membership: &mut Membership) {
        let queue = std::mem::take(&mut self.proposals.queue);
        // What a recovery ends on its way was chosen without the voters, who are as stuck as before.
        let stuck_ms = self
            .proposals
            .stuck_ms
            .filter(|_| self.proposals.attempt.as_ref().is_some_and(Bid::clears_way_for_recovery));
        self.proposals =
            Proposals { queue, voted_ms: self.proposals.voted_ms, stuck_ms, ..Proposals::default() };
        if let Some(mut first) = self.proposals.queue.pop_front() {
            let offered = first.offered.take();
            match offered.map(|decree| (self.document().holds(decree.id()), decree)) {
                Some((Some(true), decree)) => {
                    self.agreed(turn, membership, first.ticket, &first.wish, &decree.entries)
                }
                Some((None, decree)) => failed(turn, first.ticket, uncertain(&first.wish, &decree)),
                Some((Some(false), _)) | None => self.proposals.queue.push_front(first),
            }
        }
        self.go_on_proposing(turn, membership);
    }

    /// Ends the first wish. `problem` is told only if nothing can come of the wish any more.
    fn give_up(&mut self, turn: &mut Turn, problem: AdminProblem) {
        self.proposals.attempt = None;
        let Some(Proposal { ticket, offered, wish, .. }) = self.proposals.queue.pop_front() else { return };
        failed(turn, ticket, offered.map_or(problem, |decree| uncertain(&wish, &decree)));
    }

    fn why_not_chosen(&self, membership: &Membership) -> AdminProblem {
        let Some(Bid { proposer, .. }) = &self.proposals.attempt else {
            return match self.proposals.is_stuck(membership) {
                true => self.no_majority(0),
                false => AdminProblem::Refused(
                    "other changes came first again and again; nothing was done, try again".into(),
                ),
            };
        };
        let electorate = proposer.electorate();
        let silent = electorate.members(self.layout()).into_iter().filter(|node| !proposer.has_agreed(*node));
        match self.names(silent) {
            silent if silent.is_empty() || *electorate == Electorate::Majority => {
                self.no_majority(proposer.counted(self.layout()))
            }
            silent => {
                AdminProblem::Refused(format!("this needs every node, and {silent} did not agree in time"))
            }
        }
    }

    fn no_majority(&self, reachable: usize) -> AdminProblem {
        AdminProblem::NoMajority { reachable: reachable as u32, needed: self.layout().votes_needed() as u32 }
    }
}

/// Whoever asks for the outcome of a change is told of that change again, and not of the empty decree that was to exclude it.
fn uncertain(wish: &Wish, offered: &Decree) -> AdminProblem {
    AdminProblem::Uncertain { change: if let Wish::Decide(change) = wish { *change } else { offered.id() } }
}

fn failed(turn: &mut Turn, ticket: Option<ClientTicket>, problem: AdminProblem) {
    if let Some(ticket) = ticket {
        turn.effects.push(Effect::AdminReply { ticket, reply: AdminReply::Failed(problem) });
    }
}
