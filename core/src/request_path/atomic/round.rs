//! Runs the phases of a key's round, and starts it again when it is outbid or its plan changes.

use super::checked::Attempt;
use super::evaluate::{Chosen, Verdict};
use super::tally::{Majority, Tally};
use super::waiting::Intent;
use super::{Action, Proposer};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::record::Record;
use crate::model::request::{Acks, Problem};
use crate::model::target::Target;
use crate::model::version::{Acceptor, Ballot, Digest, KeyState, Kind, codec};
use crate::protocol::message::atomic::{Phase, Vote};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::{StepContext, Timer};

/// The longest backoff after the first failure. It doubles with each further one.
const BACKOFF_MS: u64 = 2;
/// How often the backoff, and the time between two requests to a silent replica, may double.
const DOUBLINGS_MAX: u32 = 7;
/// After this many failures in a row, a backoff also depends on how long an attempt takes, as it does over a WAN.
const QUICK_BACKOFFS: u32 = 3;
/// It then lasts up to this many attempts, so that another proposer has time for both of its phases.
const BACKOFF_ATTEMPTS: u64 = 4;
const BACKOFF_MS_MAX: u64 = 1_000;

/// The work on one key, from its first request until its queue is empty.
pub(super) struct Round {
    pub(super) target: Target,
    pub(super) stage: Stage,
    /// The requests that the current attempt serves.
    pub(super) batch: Vec<OpId>,
    /// The encoded proposal of checked writes, while the replicas are asked to accept it.
    pub(super) proposal: Option<Record>,
    /// Until this time the round goes on without any request, to decide an open proposal.
    pub(super) settles_until: Millis,
    /// The request whose write the current attempt proposes.
    writer: Option<OpId>,
    /// Whether a read has found no quiescent majority, so that the next attempt must write.
    pub(super) must_write: bool,
    /// The highest ballot that has outbid this round.
    pub(super) outbid_by: Ballot,
    /// How many attempts in a row have failed.
    failures: u32,
    /// How often the timer of the current phase has fired.
    pub(super) waits: u32,
    /// When the current attempt began.
    began_at: Millis,
    due: Millis,
}

pub(super) enum Stage {
    /// The round waits for its timer.
    Backoff,
    /// The round waits for the local copy.
    Loading,
    /// The round waits until its checked writes have been applied.
    Evaluating(Attempt),
    Voting(Box<Tally>),
}

impl Round {
    pub(super) fn new(target: Target) -> Box<Round> {
        Box::new(Round {
            target,
            stage: Stage::Backoff,
            batch: Vec::new(),
            proposal: None,
            settles_until: Millis(0),
            writer: None,
            must_write: false,
            outbid_by: Ballot::ZERO,
            failures: 0,
            waits: 0,
            began_at: Millis(0),
            due: Millis(0),
        })
    }

    pub(super) fn is_atomic(&self) -> bool {
        self.target.entry.settings.policy.kind() == Kind::Atomic
    }

    pub(super) fn is_writing(&self) -> bool {
        !self.is_atomic()
            || matches!(&self.stage, Stage::Voting(tally) if !matches!(tally.phase, Phase::Read { .. }))
    }
}

impl Proposer {
    /// Begins an attempt for the requests in the key's queue, or ends the round if there are none.
    pub(super) fn start(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, mut round: Box<Round>) {
        let (mut ops, majority) = (self.take_queue(&round.target), Majority::of(cluster_view, &round.target));
        let exists = cluster_view.metadata_service.by_id(round.target.entry.id).is_some();
        let may_propose = exists && majority.is_primary(ctx.config.node);
        if !may_propose && round.is_atomic() {
            ops.drain(..).for_each(|op| self.hand_back(ctx, op));
        } else if let Err(problem) = majority.check(|node| may_propose && cluster_view.is_reachable(node)) {
            ops.drain(..).for_each(|op| self.fail(ctx, op, problem.clone()));
            round.settles_until = Millis(0);
        } else if round.must_write && round.is_atomic() {
            let for_first_primary: Vec<OpId> =
                ops.extract_if(.., |op| self.requests[op].has_other_proposer).collect();
            for_first_primary.into_iter().for_each(|op| self.hand_back(ctx, op));
        }
        if ops.is_empty() && ctx.now >= round.settles_until {
            self.queues.remove(&round.target.storage_key);
            return;
        }
        self.requeue(&round.target, ops);
        (round.stage, round.began_at) = (Stage::Loading, ctx.now);
        let op = ctx.op();
        self.actions.push(Action::LoadOwnCopy(round.target.clone(), op));
        self.wait(ctx, op, round, ctx.config.timeout_ms);
    }

    /// Chooses the first phase from the local copy, which is `None` if it is unreadable, and asks other replicas.
    /// Returns the phase, if the local replica is to vote on it now. `may_need_round` tells whether a checked write
    /// could need more than a refusal.
    pub(crate) fn own_copy_loaded(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        own: Option<&KeyState>,
        may_need_round: impl Fn(OpId, &KeyState) -> bool,
    ) -> Option<(Phase, Option<Digest>)> {
        let mut round = self.take_round(ctx, op)?;
        if !round.is_atomic() {
            return self.begin_attempt(ctx, cluster_view, (op, round), own, may_need_round);
        }
        let state = if let Some(KeyState::Atomic(own)) = own { own.clone() } else { Acceptor::default() };
        let wall = cluster_view.membership.wall_time(ctx.now);
        round.batch = self.take_queue(&round.target);
        let applies = |op: &OpId| match &self.requests[op].intent {
            Intent::Write(write) => write.verdict(ctx, &state, wall) == Verdict::Applies,
            Intent::Get(_) | Intent::LookUp(_) => false,
        };
        // Gets that have another proposer write nothing here, whatever the local copy says.
        let is_own_work = round.batch.iter().any(|op| !self.requests[op].has_other_proposer);
        let is_unsettled = !state.is_quiescent() || must_expire(ctx, cluster_view, &state);
        let known = state.accepted;
        let phase = if is_own_work && (round.must_write || is_unsettled || round.batch.iter().any(applies)) {
            let above = state.promised.max(round.outbid_by).max(cluster_view.membership.ballot_floor());
            ctx.counters.atomic_rounds += 1;
            Phase::Prepare { ballot: self.next_ballot(ctx, cluster_view, above), known }
        } else {
            Phase::Read { known }
        };
        let mut tally = Tally::new(
            cluster_view,
            Majority::of(cluster_view, &round.target),
            (phase.clone(), None),
            KeyState::Atomic(state),
        );
        tally.expect_own_vote(ctx.config.node, own.is_some());
        self.ask_majority(ctx, cluster_view, (op, round), tally);
        Some((phase, None))
    }

    /// Begins a phase by asking as few replicas as it needs.
    pub(super) fn ask_majority(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, mut round): (OpId, Box<Round>),
        mut tally: Tally,
    ) {
        tally.ask_enough(ctx, cluster_view, (&round.target, op));
        (round.stage, round.waits) = (Stage::Voting(Box::new(tally)), 0);
        self.wait(ctx, op, round, ctx.config.hedge_ms);
    }

    fn next_ballot(&mut self, ctx: &StepContext, cluster_view: &ClusterView, above: Ballot) -> Ballot {
        let term = current_term(ctx, cluster_view);
        let wall = cluster_view.membership.wall_time(ctx.now);
        // A number that a wrong clock left far ahead is not continued, because it would delay garbage collection.
        if self.last_number > Ballot::number_at(wall.after(ctx.config.timeout_ms)) {
            self.last_number = 0;
        }
        self.last_number = Ballot::number_at(wall).max(self.last_number + 1);
        let lowest = if above.term == term { above.number.saturating_add(1) } else { 0 };
        Ballot { term, number: self.last_number.max(lowest) }
    }

    /// Handles a replica's vote.
    pub(crate) fn on_vote(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, from): (OpId, NodeId),
        vote: Vote,
    ) {
        let Some(Round { stage: Stage::Voting(tally), outbid_by, waits, .. }) =
            self.rounds.get_mut(&op).map(Box::as_mut)
        else {
            return;
        };
        let Some(higher) = tally.add(from, vote) else { return self.advance(ctx, cluster_view, op) };
        *outbid_by = higher.max(*outbid_by);
        // A replica promises a ballot only once, so it refuses a repeated `Prepare`. Its promise, or those of the other
        // replicas, may still arrive, and the round gives them until its timer fires.
        let was_repeated = *waits > 1;
        if was_repeated && tally.prepares(higher) {
            return;
        }
        ctx.counters.atomic_outbid += 1;
        if let Some(round) = self.take_round(ctx, op) {
            self.back_off(ctx, round);
        }
    }

    /// Ends the phase if its votes decide it, and otherwise asks further replicas if necessary.
    fn advance(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(Round { stage: Stage::Voting(tally), target, waits, .. }) =
            self.rounds.get_mut(&op).map(Box::as_mut)
        else {
            return;
        };
        let is_decided =
            if tally.is_atomic_read() { tally.quiescent(ctx).is_some() } else { tally.has_majority() };
        if !is_decided && tally.may_succeed(cluster_view) {
            if !tally.has_majority() {
                return tally.ask_enough(ctx, cluster_view, (target, op));
            }
            // The replies to a read differ. The other replicas may still agree with one of them.
            tally.ask_all(ctx, cluster_view, (target, op), false);
            if *waits == 0 && tally.awaits_votes(cluster_view) {
                return;
            }
        }
        let Some(mut round) = self.take_round(ctx, op) else { return };
        let Stage::Voting(tally) = std::mem::replace(&mut round.stage, Stage::Backoff) else { return };
        if !tally.has_majority() {
            return self.lacks_majority(ctx, cluster_view, round, &tally);
        }
        let Some(highest) = tally.highest() else { return self.end_phase(ctx, cluster_view, round, *tally) };
        match tally.phase {
            Phase::Read { .. } => self.end_read(ctx, cluster_view, round, &tally),
            Phase::Prepare { ballot, .. } => {
                self.propose(ctx, cluster_view, round, (ballot, highest.clone()))
            }
            Phase::Accept(_) => self.finish(ctx, cluster_view, round, highest, tally.acks()),
        }
    }

    fn end_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut round: Box<Round>,
        tally: &Tally,
    ) {
        match tally.quiescent(ctx) {
            Some(state) if !must_expire(ctx, cluster_view, state) => {
                self.finish(ctx, cluster_view, round, state, tally.acks())
            }
            _ => {
                round.must_write = true;
                self.requeue(&round.target, std::mem::take(&mut round.batch));
                self.start(ctx, cluster_view, round)
            }
        }
    }

    /// Applies the first write whose condition holds to the highest accepted state, and asks all replicas to accept
    /// the result. An unchanged state is accepted again, which completes or cancels any earlier round.
    fn propose(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut round: Box<Round>,
        (ballot, mut state): (Ballot, Acceptor),
    ) {
        if must_expire(ctx, cluster_view, &state) {
            state.expire();
        }
        let (wall, running_ms) =
            (cluster_view.membership.wall_time(ctx.now), cluster_view.membership.running_ms());
        for op in &round.batch {
            let Some(Intent::Write(write)) = self.requests.get_mut(op).map(|waiting| &mut waiting.intent)
            else {
                continue;
            };
            if write.verdict(ctx, &state, wall) != Verdict::Applies {
                continue;
            }
            if running_ms >= write.until_ms {
                self.fail(ctx, *op, Problem::Late);
            } else if write.ttl_ms.is_some()
                && let Err(problem) = cluster_view.check_clock_for_ttl(ctx)
            {
                // The deadline is set here, and a clock that differs may have become known while the write waited.
                self.fail(ctx, *op, problem);
            } else {
                write.apply(ctx, &mut state, ballot, wall);
                round.writer = Some(*op);
                break;
            }
        }
        (state.promised, state.accepted) = (ballot, ballot);
        let state = KeyState::Atomic(state);
        let phase = Phase::Accept(codec::record(&state));
        let (op, mut tally) = (
            ctx.op(),
            Tally::new(cluster_view, Majority::of(cluster_view, &round.target), (phase, None), state),
        );
        tally.ask_all(ctx, cluster_view, (&round.target, op), false);
        (round.stage, round.waits) = (Stage::Voting(Box::new(tally)), 1);
        self.wait(ctx, op, round, ctx.config.fallback_after_ms);
    }

    /// Answers the batch from a chosen state, and begins the next attempt for the requests that are left.
    fn finish(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut round: Box<Round>,
        state: &Acceptor,
        acks: Acks,
    ) {
        let chosen = Chosen { target: &round.target, state, acks };
        let mut left = Vec::new();
        for op in std::mem::take(&mut round.batch) {
            let Some(waiting) = self.requests.get(&op) else { continue };
            let outcome = match &waiting.intent {
                Intent::Write(write) if round.writer == Some(op) => {
                    Some(chosen.wrote(cluster_view, write, state.accepted))
                }
                _ => chosen.outcome(ctx, cluster_view, waiting),
            };
            match outcome {
                Some(outcome) => {
                    self.actions.push(Action::Answer(waiting.origin, outcome));
                    self.remove(ctx, op);
                }
                None => left.push(op),
            }
        }
        // The local copy may be behind, and would then keep saying that these writes fail.
        round.must_write = !left.is_empty();
        self.requeue(&round.target, left);
        self.start_afresh(ctx, cluster_view, round);
    }

    /// Begins the next attempt after one that has succeeded.
    pub(super) fn start_afresh(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut round: Box<Round>,
    ) {
        (round.writer, round.failures, round.outbid_by) = (None, 0, Ballot::ZERO);
        round.settles_until = Millis(0);
        self.queue(&round.target).shortfall = None;
        self.start(ctx, cluster_view, round);
    }

    fn lacks_majority(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut round: Box<Round>,
        tally: &Tally,
    ) {
        self.queue(&round.target).shortfall = tally.shortfall();
        if let Some(problem) = tally.lasting_shortfall(cluster_view) {
            round.batch.drain(..).for_each(|op| self.fail(ctx, op, problem.clone()));
            round.settles_until = Millis(0);
        }
        self.back_off(ctx, round);
    }

    /// Repeats the attempt after a random time, so that two proposers do not keep outbidding each other.
    pub(super) fn back_off(&mut self, ctx: &mut StepContext, mut round: Box<Round>) {
        self.requeue(&round.target, std::mem::take(&mut round.batch));
        let attempt_ms = ctx.now.since(round.began_at);
        let mut longest_ms = BACKOFF_MS << round.failures.min(DOUBLINGS_MAX);
        if round.failures >= QUICK_BACKOFFS {
            longest_ms = (BACKOFF_ATTEMPTS * attempt_ms).clamp(longest_ms, BACKOFF_MS_MAX);
        }
        // A rival that has outbid an `Accept` may need as long as this attempt took to send its own. A single failure
        // is more often caused by an old promise.
        let has_rival = round.failures > 0
            && matches!(&round.stage, Stage::Voting(tally) if matches!(tally.phase, Phase::Accept(_)));
        let shortest_ms = if has_rival { attempt_ms.min(BACKOFF_MS_MAX) } else { 0 };
        let backoff_ms = ctx.random_below(longest_ms).max(shortest_ms);
        (round.stage, round.writer, round.failures) = (Stage::Backoff, None, round.failures + 1);
        let op = ctx.op();
        self.wait(ctx, op, round, backoff_ms);
    }

    /// Handles the timer of a round.
    pub(crate) fn round_due(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(mut round) = self.take_round(ctx, op) else { return };
        match &mut round.stage {
            Stage::Voting(tally) if tally.prepares(round.outbid_by) => {
                ctx.counters.atomic_outbid += 1;
                self.back_off(ctx, round);
            }
            // Every write has a deadline, so its evaluation ends.
            Stage::Evaluating(_) => self.wait(ctx, op, round, ctx.config.timeout_ms),
            Stage::Voting(tally)
                if ctx.now < round.settles_until || round.batch.iter().any(|op| self.is_waiting(*op)) =>
            {
                self.queue(&round.target).shortfall = tally.shortfall();
                tally.ask_all(ctx, cluster_view, (&round.target, op), round.waits > 0);
                let wait_ms = ctx.config.fallback_after_ms << round.waits.min(DOUBLINGS_MAX);
                round.waits += 1;
                self.wait(ctx, op, round, wait_ms.min(ctx.config.timeout_ms));
                self.advance(ctx, cluster_view, op);
            }
            _ => self.restart(ctx, cluster_view, round),
        }
    }

    /// Stops waiting for a replica whose link has changed, because its vote may be lost.
    pub(crate) fn link_changed(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, peer: NodeId) {
        let ops: Vec<OpId> = self.rounds.keys().copied().collect();
        for op in ops {
            self.on_vote(ctx, cluster_view, (op, peer), Vote::Unable);
        }
    }

    /// Starts all rounds again, because their votes count only under the plan in which they began.
    pub(crate) fn replan(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        // An evaluation runs to its end, and its result is discarded then.
        let is_interrupted = |_: &OpId, round: &mut Box<Round>| !matches!(round.stage, Stage::Evaluating(_));
        for (op, round) in Vec::from_iter(self.rounds.extract_if(.., is_interrupted)) {
            ctx.clear_timer(round.due, Timer::AtomicRound(op));
            self.restart(ctx, cluster_view, round);
        }
    }

    pub(super) fn restart(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut round: Box<Round>,
    ) {
        round.writer = None;
        self.requeue(&round.target, std::mem::take(&mut round.batch));
        self.start(ctx, cluster_view, round);
    }

    pub(super) fn wait(&mut self, ctx: &mut StepContext, op: OpId, mut round: Box<Round>, wait_ms: u64) {
        round.due = ctx.now.after(wait_ms);
        ctx.set_timer(round.due, Timer::AtomicRound(op));
        self.rounds.insert(op, round);
    }

    pub(super) fn take_round(&mut self, ctx: &mut StepContext, op: OpId) -> Option<Box<Round>> {
        let round = self.rounds.remove(&op)?;
        ctx.clear_timer(round.due, Timer::AtomicRound(op));
        Some(round)
    }
}

pub(super) fn current_term(ctx: &StepContext, cluster_view: &ClusterView) -> u64 {
    Ballot::term_of(cluster_view.metadata_service.metadata().head.generation, ctx.plan)
}

/// Returns whether the value has expired by a clock that may be trusted. If one node only hid it, a node with a
/// slower clock would show it again, so its removal must be chosen like a write.
fn must_expire(ctx: &StepContext, cluster_view: &ClusterView, state: &Acceptor) -> bool {
    state.has_expired(cluster_view.membership.wall_time(ctx.now))
        && cluster_view.membership.may_order(ctx.now).is_ok()
}
