//! The Paxos proposer: takes this node's change requests to the voters, one at a time (R18).
//!
//! ```text
//!   request ─▶ plan on the latest metadata ─▶ promises ─▶ acceptances ─▶ chosen ─▶ members are ready ─▶ reply
//!                 ▲                              │ outbid: back off
//!                 └── another decree was chosen ─┘
//! ```
//!
//! A decree applies to exactly one metadata version, so a request never takes effect twice. A request that
//! times out before its decree was offered has no effect; after the offer, its outcome is uncertain. The
//! rules of Paxos are in `model::layout::paxos`.

use crate::base::id::{ClientTicket, DiskId, NodeId, PluginHash};
use crate::base::mutant::mutant;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::catalog_edits::change_request::{ChangeRequest, Plan};
use crate::model::catalog::Revision;
use crate::model::layout::{
    Ballot, Decree, DecreeDelta, Electorate, Head, Progress, Proposer, Vote, VoteConditions,
};
use crate::model::version::Stamp;
use crate::protocol::admin::{AdminProblem, AdminReply};
use crate::protocol::event::Effect;
use crate::protocol::message::{ConsensusMessage, Message};
use crate::runtime::step::StepContext;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

/// How long an operator's change request may take to find a majority.
const TIMEOUT_MS: u64 = 8_000;
/// The timeout of an automatic change request, which the node retries by itself.
const AUTOMATIC_TIMEOUT_MS: u64 = 2_000;
/// How long the members have to answer the probe before a drop or truncation.
const PROBE_MS: u64 = 3_000;
/// Minimum backoff of a proposer that was outbid. Up to four times as much is added at random.
const BACKOFF_MS: u64 = 100;
/// How long a request that found no majority justifies a recovery of the metadata log.
const STUCK_MS: u64 = 120_000;
/// Maximum number of change requests queued on one node.
const PROPOSALS_MAX: usize = 128;

/// This node's pending change requests. All times are the node's running time.
#[derive(Default)]
pub(in crate::cluster::metadata) struct Proposals {
    /// The first request is in progress.
    queue: VecDeque<Proposal>,
    attempt: Option<Attempt>,
    /// The highest ballot number used or seen for the next version.
    highest: u64,
    backoff_until_ms: u64,
    /// When this node last voted.
    voted_ms: u64,
    /// When an operator's request last timed out without a majority.
    stuck_ms: Option<u64>,
}

struct Proposal {
    /// The operator's ticket, or `None` for an automatic request.
    ticket: Option<ClientTicket>,
    change_request: ChangeRequest,
    /// Whether the request arrived while there were no users, and so was never authorized.
    unverified: bool,
    attempts: u64,
    until_ms: u64,
    /// The decree that voters may have accepted for this request.
    offered: Option<Arc<Decree>>,
    /// When the members were first probed for a drop or truncation.
    probed_ms: Option<u64>,
}

struct Attempt {
    proposer: Proposer,
    terms: VoteConditions,
}

impl Attempt {
    /// Returns whether a recovery is first completing a decree that a survivor had accepted earlier.
    fn clears_way_for_recovery(&self) -> bool {
        self.terms.recovers && self.proposer.request().decree.as_ref().is_some_and(|decree| !decree.recovers)
    }
}

impl Proposals {
    /// Returns whether a vote belongs to the current attempt.
    pub(in crate::cluster::metadata) fn is_current_attempt(&self, base: Head, ballot: Ballot) -> bool {
        let question = self.attempt.as_ref().map(|attempt| attempt.proposer.request());
        question.is_some_and(|question| (question.base, question.ballot) == (base, ballot))
    }

    pub(in crate::cluster::metadata) fn record_vote(&mut self, membership: &Membership) {
        self.voted_ms = membership.running_ms();
    }

    /// Returns the time since this node last voted, or `None` if it has a pending request.
    pub(in crate::cluster::metadata) fn idle_ms(&self, membership: &Membership) -> Option<u64> {
        self.queue.is_empty().then(|| membership.running_ms().saturating_sub(self.voted_ms))
    }

    /// Returns whether a request recently failed for lack of votes, regardless of how many voters are
    /// connected.
    pub(in crate::cluster::metadata) fn is_stuck(&self, membership: &Membership) -> bool {
        self.stuck_ms.is_some_and(|at_ms| membership.running_ms() < at_ms + STUCK_MS)
    }

    /// Returns the modules that are being pushed.
    pub(in crate::cluster::metadata) fn pushes(&self) -> impl Iterator<Item = PluginHash> + '_ {
        self.queue.iter().filter_map(|proposal| match proposal.change_request {
            ChangeRequest::Push { hash, .. } => Some(hash),
            _ => None,
        })
    }
}

impl MetadataService {
    /// Queues a change request, and proposes it if none is ahead of it.
    pub(in crate::cluster::metadata) fn propose(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        ticket: Option<ClientTicket>,
        change_request: ChangeRequest,
    ) {
        if self.proposals.queue.len() >= PROPOSALS_MAX {
            let (what, limit) = ("changes at a time", PROPOSALS_MAX as u64);
            return failed(ctx, ticket, AdminProblem::LimitReached { what, limit, unused: Vec::new() });
        }
        let until_ms =
            membership.running_ms() + if ticket.is_some() { TIMEOUT_MS } else { AUTOMATIC_TIMEOUT_MS };
        let unverified = ticket.is_some() && self.catalog().principals.is_none();
        self.proposals.queue.push_back(Proposal {
            ticket,
            change_request,
            unverified,
            attempts: 0,
            until_ms,
            offered: None,
            probed_ms: None,
        });
        self.propose_next(ctx, membership);
    }

    /// Fails requests that have timed out, and asks members that have not agreed again. Runs once per period.
    pub(in crate::cluster::metadata) fn poll_proposals(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
    ) {
        while self.proposals.queue.front().is_some_and(|first| first.until_ms <= membership.running_ms()) {
            let mut problem = self.why_not_chosen(membership);
            if matches!(problem, AdminProblem::NoMajority { .. }) {
                problem = self.full_voters(ctx, membership).unwrap_or(problem);
            }
            if self.proposals.queue[0].ticket.is_some() && matches!(problem, AdminProblem::NoMajority { .. })
            {
                self.proposals.stuck_ms = Some(membership.running_ms());
            }
            self.give_up(ctx, problem);
        }
        self.request_votes(ctx, membership);
        self.propose_next(ctx, membership);
    }

    /// Starts an attempt for the first valid request, and fails the invalid ones ahead of it.
    fn propose_next(&mut self, ctx: &mut StepContext, membership: &mut Membership) {
        while self.proposals.attempt.is_none()
            && self.proposals.backoff_until_ms <= membership.running_ms()
            && !self.proposals.queue.is_empty()
        {
            let Poll::Ready(probed) = self.probe_for_first(ctx, membership) else { return };
            let first = &self.proposals.queue[0];
            let stamp = Stamp { millis: membership.wall_time(ctx.now).0, logical: 0 };
            let revision =
                Revision { counter: self.metadata().head.version + 1, stamp, node: ctx.config.node };
            let plan = match first.unverified && self.catalog().principals.is_some() {
                true => Err(AdminProblem::Unverified),
                false => self.plan(ctx.config, membership, &first.change_request, revision),
            };
            if let Err(problem) = probed.and(plan).and_then(|plan| self.attempt(ctx, membership, plan)) {
                self.give_up(ctx, problem);
            }
        }
    }

    /// Probes the members if the first request would delete the keys of a keyspace.
    fn probe_for_first(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
    ) -> Poll<Result<(), AdminProblem>> {
        // Without a majority, the request fails anyway, and with a better reason.
        let has_majority = self.reachable_voters(ctx.config, membership) >= self.layout().votes_needed();
        let Some(entry) =
            self.guarded_keyspace(&self.proposals.queue[0].change_request).filter(|_| has_majority)
        else {
            return Poll::Ready(Ok(()));
        };
        let first = &mut self.proposals.queue[0];
        // Answers count from the request's arrival, so that one probe serves all that were queued.
        let since_ms = first.until_ms - TIMEOUT_MS;
        let probed_ms = *first.probed_ms.get_or_insert(membership.running_ms());
        let until_ms = (since_ms + PROBE_MS).max(probed_ms + 2 * ctx.config.gossip_period_ms);
        self.probe_writers(ctx, membership, &entry, since_ms..until_ms)
    }

    fn attempt(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        plan: Plan,
    ) -> Result<(), AdminProblem> {
        let Plan { entries, layout, electorate, terms } = plan;
        let asks_nobody = terms.away.is_none() && mutant!(ctx, BothCreatesSayOk);
        let reachable = self.reachable_voters(ctx.config, membership);
        if reachable < self.layout().votes_needed() && !terms.recovers && !asks_nobody {
            return Err(self.no_majority(reachable));
        }
        let (base, by, at) = (self.metadata().head, ctx.config.node, membership.wall_time(ctx.now));
        let Proposals { queue, attempt, highest, .. } = &mut self.proposals;
        let first = queue.front_mut().expect("an attempt has a change request");
        let decree = Decree { base, by, at, nonce: ctx.random(), recovers: terms.recovers, layout, entries };
        if asks_nobody {
            let decree = first.offered.insert(Arc::new(decree)).clone();
            self.on_decree_chosen(ctx, membership, decree);
            return Ok(());
        }
        // A request that has often been outbid uses a higher ballot than a new one.
        first.attempts += 1;
        *highest = self.ledger.promised().max(*highest) + first.attempts;
        let ballot = Ballot { number: *highest, boot_id: membership.boot_id() };
        let proposer = Proposer::new(ballot, Arc::new(decree), electorate);
        let proposer = proposer.with_earlier_offer(first.offered.clone());
        *attempt = Some(Attempt { proposer, terms });
        self.request_votes(ctx, membership);
        Ok(())
    }

    /// Sends the current Paxos request to the members that have not agreed yet. This node votes too, even if
    /// it is not a voter, so that it can complete the decree after a crash.
    fn request_votes(&mut self, ctx: &mut StepContext, membership: &mut Membership) {
        let Some(Attempt { proposer, terms }) = &self.proposals.attempt else { return };
        let (question, terms, own) = (proposer.request().clone(), *terms, ctx.config.node);
        for to in proposer.electorate().members(self.layout()) {
            if membership.is_linked(to) && !proposer.has_agreed(to) {
                ctx.send(to, Message::Consensus(ConsensusMessage::Request(question.clone(), terms)));
            }
        }
        if !proposer.has_agreed(own) {
            self.on_vote_request(ctx, membership, own, &question, terms);
        }
    }

    /// Handles a member's vote on the current attempt.
    pub(in crate::cluster::metadata) fn on_vote(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        from: NodeId,
        disk: DiskId,
        vote: Vote,
    ) {
        let Proposals { queue, attempt: Some(Attempt { proposer, .. }), .. } = &mut self.proposals else {
            return;
        };
        let metadata = self.ledger.metadata();
        assert_eq!(proposer.request().base, metadata.head, "R18: an attempt ends with its version");
        match proposer.add_vote(&metadata.layout, from, disk, vote) {
            Progress::Wait => {}
            Progress::Offers { is_own } => {
                if let Some(first) = queue.front_mut().filter(|_| is_own) {
                    assert!(first.offered.is_none(), "R18: a change request has one decree for each version");
                    first.offered.clone_from(&proposer.request().decree);
                }
                self.request_votes(ctx, membership);
            }
            Progress::Chosen(decree) => self.on_decree_chosen(ctx, membership, decree),
            Progress::Outbid(number) => {
                let proposals = &mut self.proposals;
                (proposals.attempt, proposals.highest) = (None, proposals.highest.max(number));
                proposals.backoff_until_ms =
                    membership.running_ms() + BACKOFF_MS + ctx.random_below(4 * BACKOFF_MS);
            }
        }
    }

    fn on_decree_chosen(&mut self, ctx: &mut StepContext, membership: &mut Membership, decree: Arc<Decree>) {
        let chosen = if decree.layout.is_some() {
            ConsensusMessage::ChosenDelta(Box::new(DecreeDelta::new(&decree, self.layout())))
        } else {
            ConsensusMessage::Chosen(vec![decree.clone()])
        };
        for to in membership.linked() {
            ctx.send(to, Message::Consensus(chosen.clone()));
        }
        self.learn(ctx, membership, &[decree]);
    }

    /// Handles a new metadata version: completes the first request if its decree was chosen, and otherwise
    /// plans it again.
    pub(in crate::cluster::metadata) fn on_version_decided(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
    ) {
        let queue = std::mem::take(&mut self.proposals.queue);
        // A decree that a recovery completed was chosen without a majority of the voters, so they are still
        // stuck.
        let stuck_ms = self
            .proposals
            .stuck_ms
            .filter(|_| self.proposals.attempt.as_ref().is_some_and(Attempt::clears_way_for_recovery));
        self.proposals =
            Proposals { queue, voted_ms: self.proposals.voted_ms, stuck_ms, ..Proposals::default() };
        if let Some(mut first) = self.proposals.queue.pop_front() {
            let offered = first.offered.take();
            match offered.map(|decree| (self.metadata().contains(decree.id()), decree)) {
                Some((Some(true), decree)) => self.on_change_chosen(
                    ctx,
                    membership,
                    first.ticket,
                    &first.change_request,
                    &decree.entries,
                    first.probed_ms.map(|_| decree.id()),
                ),
                Some((None, decree)) => failed(ctx, first.ticket, uncertain(&first.change_request, &decree)),
                Some((Some(false), _)) | None => self.proposals.queue.push_front(first),
            }
        }
        self.propose_next(ctx, membership);
    }

    /// Fails the first request with `problem`, or as uncertain if its decree may still be chosen.
    fn give_up(&mut self, ctx: &mut StepContext, problem: AdminProblem) {
        self.proposals.attempt = None;
        let Some(Proposal { ticket, offered, change_request, .. }) = self.proposals.queue.pop_front() else {
            return;
        };
        failed(ctx, ticket, offered.map_or(problem, |decree| uncertain(&change_request, &decree)));
    }

    fn why_not_chosen(&self, membership: &Membership) -> AdminProblem {
        let Some(Attempt { proposer, .. }) = &self.proposals.attempt else {
            return match self.proposals.is_stuck(membership) {
                true => self.no_majority(0),
                false => AdminProblem::Refused(
                    "concurrent changes kept taking precedence; nothing was changed, try again".into(),
                ),
            };
        };
        let electorate = proposer.electorate();
        let silent = electorate.members(self.layout()).into_iter().filter(|node| !proposer.has_agreed(*node));
        match self.names(silent) {
            silent if silent.is_empty() || *electorate == Electorate::Majority => {
                self.no_majority(proposer.counted(self.layout()))
            }
            silent => AdminProblem::Refused(format!(
                "this change needs every node, and {silent} did not agree in time"
            )),
        }
    }

    /// Returns the error for a change that enough voters were there for, if some of them have full disks. Such
    /// a voter fails only once its reserve is used up too.
    fn full_voters(&self, ctx: &StepContext, membership: &Membership) -> Option<AdminProblem> {
        let voters = self.layout().voters.iter().copied();
        let full = self.names(voters.filter(|node| membership.full_disks.contains(node)));
        if full.is_empty() || self.reachable_voters(ctx.config, membership) < self.layout().votes_needed() {
            return None;
        }
        Some(AdminProblem::Refused(format!(
            "disk full on {full}: even the reserve is used up, so the change could not be stored; nothing was \
             changed. Free some disk space there, and try again"
        )))
    }

    pub(in crate::cluster::metadata) fn no_majority(&self, reachable: usize) -> AdminProblem {
        AdminProblem::NoMajority { reachable: reachable as u32, needed: self.layout().votes_needed() as u32 }
    }
}

/// Builds the error for an uncertain outcome. For an outcome query it names the queried change, not the empty
/// decree that was proposed to decide it.
fn uncertain(change_request: &ChangeRequest, offered: &Decree) -> AdminProblem {
    AdminProblem::Uncertain {
        change: if let ChangeRequest::Decide(change) = change_request { *change } else { offered.id() },
    }
}

fn failed(ctx: &mut StepContext, ticket: Option<ClientTicket>, problem: AdminProblem) {
    if let Some(ticket) = ticket {
        ctx.effects.push(Effect::AdminReply { ticket, reply: AdminReply::Failed(problem) });
    }
}
