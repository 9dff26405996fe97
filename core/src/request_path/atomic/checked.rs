//! The steps in which a round of checked writes differs from that of an atomic key (R26).
//!
//! ```text
//!   load ─┬─▶ Prepare ─▶ evaluate ─────────────▶ Accept ─▶ commit
//!         └─▶ evaluate on the local copy ─┬─▶ Accept, if the replica has the same versions ─▶ commit
//!                                         └─▶ Read, if all writes fail ─▶ refusals
//! ```
//!
//! The lower path is taken if this node still owns a run of ballots, or if all conditions fail on its copy. It falls back
//! to the upper one as soon as a replica differs. A round carries all waiting writes, and `writes` evaluates them.
//!
//! The owner of a run needs no `Prepare`, because each acceptance is also the promise for its next ballot. Runs are
//! kept in memory, so a restart makes it prepare again. It sends the digest of its versions with `Accept`, and a
//! replica with other versions refuses, because the check has missed a merged write. The proposer votes last, so any
//! acceptance shows that two replicas had the same versions. That is enough only where two replicas are a majority.

use super::round::{Round, Stage, current_term};
use super::tally::{Majority, Tally};
use super::{Action, Proposer};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::model::request::Problem;
use crate::model::target::Target;
use crate::model::version::{Ballot, Consensus, Digest, KeyState, codec};
use crate::protocol::message::atomic::Phase;
use crate::request_path::admitted::{Evaluated, Evaluation};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;

/// The most writes in one round.
const BATCH_MAX: usize = 256;
/// The most keys whose runs are remembered.
const RUNS_MAX: usize = 10_000;

/// A checked write that waits for a round. The rest of it stays in `writes`.
pub(super) struct Undecided {
    pub(super) storage_key: Bytes,
    deadline: Millis,
    /// The node that its client has called.
    entry: NodeId,
}

/// What a round remembers while its writes are evaluated.
pub(super) struct Attempt {
    term: u64,
    /// The accepted ballot and the digest of the local copy, if the writes are applied to that without a `Prepare`.
    unconfirmed: Option<(Ballot, Digest)>,
}

impl Proposer {
    /// Queues a checked write.
    pub(crate) fn begin_checked(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        target: Target,
        deadline: Millis,
        entry: NodeId,
    ) {
        let needed =
            Majority::of(cluster_view, &target).with_readers(cluster_view, &target, [entry].into_iter());
        if let Err(problem) =
            self.check_room(&target).and_then(|()| needed.check(|node| cluster_view.is_reachable(node)))
        {
            return self.actions.push(Action::Refuse(op, problem));
        }
        // This comes just before the write's own timeout, so that the client gets the specific reason.
        let deadline = Millis(deadline.0.saturating_sub(1)).max(ctx.now);
        ctx.set_timer(deadline, Timer::AtomicRequest(op));
        self.checked.insert(op, Undecided { storage_key: target.storage_key.clone(), deadline, entry });
        self.enqueue(ctx, cluster_view, Round::new(target), Some(op));
    }

    /// Runs a round without writes, which commits or cancels the key's open proposal.
    pub(crate) fn settle(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, target: Target) {
        let mut round = Round::new(target);
        round.settles_until = ctx.now.after(ctx.config.timeout_ms);
        self.enqueue(ctx, cluster_view, round, None);
    }

    /// Forgets a checked write. Returns whether it was waiting.
    pub(super) fn remove_checked(&mut self, ctx: &mut StepContext, op: OpId) -> bool {
        let Some(Undecided { deadline, .. }) = self.checked.remove(&op) else { return false };
        ctx.clear_timer(deadline, Timer::AtomicRequest(op));
        true
    }

    /// Chooses an attempt's path from the local copy. Returns the `Prepare`, if it begins with one.
    pub(super) fn begin_attempt(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, mut round): (OpId, Box<Round>),
        own: Option<&KeyState>,
        may_need_round: impl Fn(OpId, &KeyState) -> bool,
    ) -> Option<(Phase, Option<Digest>)> {
        round.batch = self.take_queue(&round.target);
        let Some(own) = own else {
            let problem = Problem::Storage { reason: "the coordinator cannot read its copy".to_owned() };
            round.batch.drain(..).for_each(|op| self.fail(ctx, op, problem.clone()));
            self.start_afresh(ctx, cluster_view, round);
            return None;
        };
        self.requeue(&round.target, round.batch.split_off(round.batch.len().min(BATCH_MAX)));
        let ((promised, known), versions) = (own.ballots(), own.digest_of_versions());
        let term = current_term(ctx, cluster_view);
        if !round.must_write && own.open_proposal().is_none() && promised == known {
            if round.batch.is_empty() {
                self.start_afresh(ctx, cluster_view, round);
                return None;
            }
            let run = self.own_run(ctx, cluster_view, &round, own);
            let all_fail = || !round.batch.iter().any(|op| may_need_round(*op, own));
            if run.is_some() || all_fail() {
                let attempt = Attempt { term, unconfirmed: Some((known, versions)) };
                self.evaluate(ctx, round, attempt, own.clone(), run);
                return None;
            }
        }
        let above = promised.max(round.outbid_by).max(cluster_view.membership.ballot_floor());
        let ballot = above.next_run(term, cluster_view.membership.wall_time(ctx.now));
        ctx.counters.atomic_rounds += 1;
        let asked = (Phase::Prepare { ballot, known }, Some(versions));
        let mut tally =
            Tally::new(cluster_view, self.checkers(cluster_view, &round), asked.clone(), own.clone());
        tally.expect_own_vote(ctx.config.node, true);
        self.ask_majority(ctx, cluster_view, (op, round), tally);
        Some(asked)
    }

    /// Returns the replicas whose versions the checks of a round must see.
    fn checkers(&self, cluster_view: &ClusterView, round: &Round) -> Majority {
        let entries = round.batch.iter().filter_map(|op| Some(self.checked.get(op)?.entry));
        Majority::of(cluster_view, &round.target).with_readers(cluster_view, &round.target, entries)
    }

    /// Returns the last ballot that this node has used, if it may go on without a `Prepare`.
    ///
    /// A check must also see the merged writes that a majority has. Without a `Prepare`, only the replicas that accept
    /// compare their versions, and a single acceptance can get a proposal chosen later. So the local copy and any one
    /// other must make a majority.
    fn own_run(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        round: &Round,
        own: &KeyState,
    ) -> Option<Ballot> {
        let (target, last) = (&round.target, *self.runs.get(&round.target.storage_key)?);
        let is_usable = own.ballots() == (last, last)
            && last.term == current_term(ctx, cluster_view)
            && last >= cluster_view.membership.ballot_floor()
            && last.left_in_run() >= round.batch.len() as u64
            && self.checkers(cluster_view, round).is_pair()
            && cluster_view.has_all_votes(target);
        is_usable.then_some(last)
    }

    fn evaluate(
        &mut self,
        ctx: &mut StepContext,
        mut round: Box<Round>,
        attempt: Attempt,
        base: KeyState,
        after: Option<Ballot>,
    ) {
        let (op, target, writes) = (ctx.op(), round.target.clone(), round.batch.clone());
        // After a `Prepare`, the proposal completes or cancels every earlier one.
        let must_propose = attempt.unconfirmed.is_none();
        self.actions.push(Action::Evaluate(Box::new(Evaluation {
            round: op,
            target,
            base,
            after,
            must_propose,
            writes,
        })));
        round.stage = Stage::Evaluating(attempt);
        self.wait(ctx, op, round, ctx.config.timeout_ms);
    }

    /// Asks the replicas to accept or confirm the result of an evaluation.
    pub(crate) fn evaluated(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        evaluated: Evaluated,
    ) {
        let mut round = self.take_round(ctx, op).expect("a round outlasts its evaluation");
        let Stage::Evaluating(Attempt { term, unconfirmed }) =
            std::mem::replace(&mut round.stage, Stage::Backoff)
        else {
            unreachable!("each stage has an id of its own");
        };
        if term != current_term(ctx, cluster_view) {
            return self.restart(ctx, cluster_view, round);
        }
        let (target, versions) = (&round.target, unconfirmed.map(|(_, versions)| versions));
        let empty = KeyState::empty(target.entry.settings.policy.kind());
        let tally = match evaluated {
            Evaluated::Outbid(ballot) => {
                (round.outbid_by, round.must_write) = (round.outbid_by.max(ballot), true);
                return self.back_off(ctx, round);
            }
            Evaluated::Refusals => {
                let (known, _) = unconfirmed.expect("a round that has prepared proposes");
                let own = empty.with_consensus(Some(Consensus::closed(known, Default::default())));
                Tally::new(
                    cluster_view,
                    self.checkers(cluster_view, &round),
                    (Phase::Read { known }, versions),
                    own,
                )
            }
            Evaluated::Proposal(state) => {
                // Its ballot must never get another proposal.
                self.runs.remove(&target.storage_key);
                let open = Consensus::open(state.ballots().1, codec::record(&state));
                round.proposal = open.proposal.clone();
                let phase = Phase::Accept(codec::record(&empty.with_consensus(Some(open))));
                let mut tally =
                    Tally::new(cluster_view, Majority::of(cluster_view, target), (phase, versions), *state);
                if versions.is_some() {
                    tally.vote_last(ctx.config.node);
                }
                tally
            }
        };
        let op = ctx.op();
        self.ask_majority(ctx, cluster_view, (op, round), tally);
    }

    /// Continues once a majority has granted a phase.
    pub(super) fn end_phase(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut round: Box<Round>,
        tally: Tally,
    ) {
        let mut states = tally.states.into_iter();
        let mut state = states.next().expect("a tally begins with the proposer's state");
        match tally.phase {
            Phase::Read { .. } if states.len() > 0 && !mutant!(ctx, ConditionOfOwnCopy) => {
                round.must_write = true;
                return self.restart(ctx, cluster_view, round);
            }
            Phase::Read { .. } => {
                let writes = self.take_batch(ctx, &mut round);
                self.actions.push(Action::Confirm(writes));
            }
            Phase::Prepare { ballot, .. } => {
                for other in states {
                    ctx.dots_reused(state.sync(&other), &round.target.storage_key);
                }
                return self.complete_open_proposal(ctx, cluster_view, round, ballot, state);
            }
            Phase::Accept(_) => {
                if self.runs.len() >= RUNS_MAX {
                    self.runs.clear();
                }
                self.runs.insert(round.target.storage_key.clone(), state.ballots().1);
                let record = round.proposal.take().expect("a round that asks to accept has a proposal");
                let (target, writes) = (round.target.clone(), self.take_batch(ctx, &mut round));
                self.actions.push(Action::Commit { target, proposal: Box::new((state, record)), writes });
            }
        }
        round.must_write = false;
        self.start_afresh(ctx, cluster_view, round);
    }

    /// Has the writes evaluated on the join of a majority's states. Its open proposal may have been chosen, so the
    /// round's own includes it.
    fn complete_open_proposal(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut round: Box<Round>,
        ballot: Ballot,
        mut state: KeyState,
    ) {
        match state.open_proposal().filter(|_| !mutant!(ctx, ProposalIgnored)).map(codec::proposal_in) {
            Some(Ok(proposal)) => ctx.dots_reused(state.sync(&proposal), &round.target.storage_key),
            Some(Err(error)) => {
                let problem = Problem::Storage { reason: format!("an open proposal is damaged: {error}") };
                round.batch.drain(..).for_each(|op| self.fail(ctx, op, problem.clone()));
                return self.start_afresh(ctx, cluster_view, round);
            }
            None => {}
        }
        self.evaluate(ctx, round, Attempt { term: ballot.term, unconfirmed: None }, state, Some(ballot));
    }

    /// Takes the writes of an attempt that are still waiting.
    fn take_batch(&mut self, ctx: &mut StepContext, round: &mut Round) -> Vec<OpId> {
        let mut writes = std::mem::take(&mut round.batch);
        writes.retain(|op| self.remove_checked(ctx, *op));
        writes
    }
}
