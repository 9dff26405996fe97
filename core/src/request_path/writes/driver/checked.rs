//! Runs the flows of a round's checked writes, one after another, on a draft that only the round sees (R26).
//!
//! ```text
//!   validate ─▶ the proposer's queue ─▶ an earlier attempt? ─▶ check ─▶ flow ─▶ verdict ─▶ chosen ─▶ replicate
//!                        ▲──────────────────────── the round was outbid ─────────────────┘
//! ```
//!
//! A verdict is only a guess until the replicas have accepted or confirmed the round's state. A write is therefore
//! evaluated from its beginning in each attempt, and first looks for what its earlier proposals have left.

use super::{Action, AppliedWrite, Flow, Pending, Write, Writes};
use crate::base::id::{Dot, Millis, OpId};
use crate::base::mutant::mutant;
use crate::model::request::{Operation, Problem, Request};
use crate::model::version::acceptor::{History, PastWrite};
use crate::model::version::{Ballot, CheckedDots, Consensus, Context, KeyState, SKEW_MS_MAX, Stamp};
use crate::protocol::event::{Effect, Notice};
use crate::request_path::admitted::{Evaluated, Evaluation};
use crate::request_path::attempt::Found;
use crate::request_path::class::FlowKind;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::change::time_to_live;
use crate::request_path::writes::{Change, Condition, DotIssuer, ReplyDetails};
use crate::runtime::draft::{Destination, Draft, Issued};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::VecDeque;

/// What a checked write needs besides what every write has.
pub(in crate::request_path::writes) struct Checked {
    kind: FlowKind,
    /// The change and the context as the client sent them.
    original: (Change, Option<Context>),
    /// For a client's retry, the earliest time at which another clock may have stamped the first attempt.
    first_sent_at: Option<Millis>,
    /// The ballot of the write in the current evaluation.
    ballot: Option<Ballot>,
    /// The ballot in which this node first made it part of a proposal.
    first_ballot: Option<Ballot>,
    /// Its result in the last evaluation that did not refuse it.
    applied: Option<(AppliedWrite, ReplyDetails)>,
    /// What to report once that is chosen.
    notice: Option<Notice>,
    /// Why the last evaluation has refused it.
    refusal: Option<Problem>,
}

/// The evaluation of one round.
pub(in crate::request_path::writes) struct Batch {
    round: OpId,
    /// The key's versions, with the writes so far.
    draft: Draft,
    history: History,
    /// The last ballot that was used.
    last: Option<Ballot>,
    has_new_write: bool,
    must_propose: bool,
    /// The write whose flow is running.
    current: Option<OpId>,
    rest: VecDeque<OpId>,
}

impl Batch {
    pub(super) fn is_at(&self, op: OpId) -> bool {
        self.current == Some(op)
    }

    /// Adds the versions that a flow's own read has found.
    pub(super) fn learn(&mut self, ctx: &mut StepContext, found: &KeyState) {
        let reused = self.draft.state_mut().expect("a batch has a state").sync(found);
        ctx.dots_reused(reused, &self.draft.target.storage_key);
        self.draft.changed(None);
    }

    fn state(&self) -> &KeyState {
        self.draft.state().expect("a batch has a state")
    }

    /// Returns the ballot of a write that the state or the client knows, if the next dot would not lie above it.
    fn outbid_by(&self, write: &Write) -> Option<Ballot> {
        let last = self.last?;
        let actor = CheckedDots::of(&write.target.storage_key).dot(last).actor;
        let number = self.state().seen().last(actor).max(write.seen().last(actor));
        (number > last.number).then_some(Ballot { number, ..last })
    }

    fn into_result(self) -> Evaluated {
        let (Some(last), true) = (self.last, self.must_propose) else { return Evaluated::Refusals };
        let ballot = if self.has_new_write { last } else { last.next() };
        let state = self.state().clone();
        Evaluated::Proposal(Box::new(state.with_consensus(Some(Consensus::closed(ballot, self.history)))))
    }
}

impl Checked {
    /// Returns what a write needs if Paxos is to order it.
    pub(super) fn of(
        ctx: &StepContext,
        cluster_view: &ClusterView,
        write: &Write,
        kind: FlowKind,
    ) -> Option<Box<Checked>> {
        let (request, attempt) = (write.request.as_ref()?, write.attempt?);
        // An earlier attempt that this node knows of was chosen, and needs only its acknowledgements.
        if !request.operation.is_checked()
            || write.earlier.is_some()
            || !cluster_view.metadata_service.runs_paxos(write.target.entry.settings.policy.kind())
        {
            return None;
        }
        let sent_at = cluster_view.sent_at(ctx, request, write.deadline);
        Some(Box::new(Checked {
            kind,
            original: (write.change.clone(), write.context.clone()),
            first_sent_at: attempt.first_sent_at(sent_at).map(|at| Millis(at.0.saturating_sub(SKEW_MS_MAX))),
            ballot: None,
            first_ballot: None,
            applied: None,
            notice: None,
            refusal: None,
        }))
    }
}

impl Writes {
    /// Returns whether a checked write may need a proposal, because it is not simply refused on this state.
    pub(crate) fn may_need_round(&self, op: OpId, state: &KeyState, wall: Millis) -> bool {
        let Some(write) = self.writes.get(&op).map(|running| &running.write) else { return false };
        let is_listed = state.consensus().is_some_and(|it| write.listed_in(&it.history).is_some());
        write.may_have_proposal()
            || is_listed
            || !matches!(write.find_in(state), Found::New)
            || !write.fails_on(state, wall)
    }

    /// Returns whether a checked write of this key is yet to be committed here.
    pub(super) fn has_checked_write(&self, storage_key: &Bytes) -> bool {
        self.writes.values().any(|running| {
            running.write.checked.is_some()
                && running.write.target.storage_key == storage_key
                && running.state.issued().is_none()
        })
    }

    /// Returns the last dot of each evaluation that has issued any.
    pub(crate) fn last_checked_dots(&self) -> impl Iterator<Item = Dot> {
        let with_dots = self.batches.iter().filter(|(_, batch)| batch.has_new_write);
        with_dots.filter_map(|(storage_key, batch)| Some(CheckedDots::of(storage_key).dot(batch.last?)))
    }

    /// Registers the writes of a round. Returns the storage key for [`Writes::evaluate`].
    pub(crate) fn begin_evaluation(&mut self, evaluation: Evaluation) -> Bytes {
        let Evaluation { round, target, base, after, must_propose, writes } = evaluation;
        let history = base.consensus().map(|consensus| consensus.history.clone()).unwrap_or_default();
        let (storage_key, mut draft) =
            (target.storage_key.clone(), Draft::unread(target, Destination::Object));
        draft.begin_reading();
        draft.load(base.without_consensus());
        let batch = Batch {
            round,
            draft,
            history,
            last: after,
            has_new_write: false,
            must_propose,
            current: None,
            rest: writes.into(),
        };
        let other = self.batches.insert(storage_key.clone(), Box::new(batch));
        assert!(other.is_none(), "a key has one round at a time");
        storage_key
    }

    /// Continues an evaluation until a write has to wait, or all have a verdict.
    pub(crate) fn evaluate(&mut self, ctx: &mut StepContext, issuer: &mut DotIssuer, storage_key: &Bytes) {
        loop {
            let Some(mut batch) = self.batches.remove(storage_key) else { return };
            match batch.current.and_then(|op| Some((op, self.pending(op)?))) {
                Some((op, Pending::Evaluation)) => {
                    if let Some(ballot) = self.writes.get(&op).and_then(|it| batch.outbid_by(&it.write)) {
                        self.suspend(ctx, op, None);
                        return self.actions.push(Action::Evaluated(batch.round, Evaluated::Outbid(ballot)));
                    }
                    self.apply_in_batch(ctx, issuer, batch, op);
                    continue;
                }
                Some((_, Pending::Round)) | None => batch.current = batch.rest.pop_front(),
                Some(_) => return drop(self.batches.insert(storage_key.clone(), batch)),
            }
            let Some(op) = batch.current else {
                return self.actions.push(Action::Evaluated(batch.round, batch.into_result()));
            };
            self.begin_in_batch(ctx, &issuer.cluster_view(), &mut batch, op);
            self.batches.insert(storage_key.clone(), batch);
        }
    }

    /// Resets a write to what its client sent, looks for its earlier attempts, and makes its check.
    fn begin_in_batch(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        batch: &mut Batch,
        op: OpId,
    ) {
        let Some((write, preparing)) = self.writes.get_mut(&op).and_then(|it| it.preparing()) else { return };
        let checked = write.checked.as_mut().expect("a round has only checked writes");
        (write.change, write.context) = checked.original.clone();
        (write.merged_context, write.inputs, write.earlier, write.details.merge) = (None, None, None, None);
        (checked.refusal, checked.ballot) = (None, None);
        let kind = checked.kind;
        preparing.flow = Flow::new(kind, write);
        // Only a proposal cancels an earlier one that some replica may still hold.
        batch.must_propose |= write.may_have_proposal();
        let wall = cluster_view.membership.wall_time(ctx.now);
        if write.condition == Some(Condition::Absent) {
            write.start_time_to_live(wall);
        }
        match write.admit_to(ctx, cluster_view, batch, wall) {
            Ok(()) if write.earlier.is_some_and(|earlier| write.has_result_for(earlier.dot)) => {
                batch.must_propose = true
            }
            Ok(()) => {
                write.checked_mut().ballot = batch.last.map(Ballot::next);
                preparing.wait_for(ctx, op, Pending::Evaluation, None);
            }
            Err(problem) => write.checked_mut().refusal = Some(problem),
        }
    }

    /// Gives the batch's draft to the flow of its current write.
    fn apply_in_batch(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        mut batch: Box<Batch>,
        op: OpId,
    ) {
        // The batch stays registered, so that the write's further steps lead back here.
        let (target, storage_key) = (batch.draft.target.clone(), batch.draft.target.storage_key.clone());
        let mut draft = std::mem::replace(&mut batch.draft, Draft::unread(target, Destination::Object));
        self.batches.insert(storage_key.clone(), batch);
        let wall = issuer.membership.wall_time(ctx.now);
        let had_value = draft.state().is_some_and(|state| state.is_live(wall));
        if let Err(problem) = self.try_apply(ctx, issuer, &mut draft, op, None) {
            self.suspend(ctx, op, Some(problem));
        }
        let has_verdict = self.pending(op) == Some(Pending::Round);
        let batch = self.batches.get_mut(&storage_key).expect("only `evaluate` ends a batch");
        batch.draft = draft;
        let Some(write) = self.writes.get_mut(&op).map(|running| &mut running.write).filter(|_| has_verdict)
        else {
            return;
        };
        let (request, is_new) =
            (write.mark().expect("a checked write has a client"), write.earlier.is_none());
        let Checked { refusal: None, applied: Some((applied, _)), ballot, first_ballot, .. } =
            write.checked_mut()
        else {
            return;
        };
        batch.must_propose = true;
        if is_new {
            let revision = ballot.expect("a write whose check holds has a ballot");
            let Stamp { millis, logical } = applied.issued.stamp;
            let past = PastWrite { revision, at: Millis(millis), logical, request };
            batch.history.push(past, ctx.config.atomic_retry_window_ms);
            if !had_value && batch.state().is_live(wall) {
                batch.history.creation = batch.history.writes.last().copied();
            }
            (batch.last, batch.has_new_write) = (Some(revision), true);
            first_ballot.get_or_insert(revision);
        }
    }

    /// Lets a write of a batch wait for its round, after a refusal or without any verdict.
    fn suspend(&mut self, ctx: &mut StepContext, op: OpId, refusal: Option<Problem>) {
        let Some((write, preparing)) = self.writes.get_mut(&op).and_then(|it| it.preparing()) else { return };
        write.checked_mut().refusal = refusal;
        preparing.wait_for(ctx, op, Pending::Round, None);
    }

    /// Handles a flow's refusal. Within a round, it counts only once the replicas have confirmed the round's state.
    pub(super) fn flow_failed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        problem: Problem,
    ) {
        let storage_key = self.writes.get(&op).map(|running| running.write.target.storage_key.clone());
        match storage_key.filter(|key| self.batches.get(key).is_some_and(|batch| batch.is_at(op))) {
            Some(storage_key) => {
                self.suspend(ctx, op, Some(problem));
                self.actions.push(Action::Evaluate(storage_key));
            }
            None => self.refuse(ctx, cluster_view, op, problem),
        }
    }

    /// Answers those writes of a round that were refused, now that its state is known to be the key's.
    pub(crate) fn confirm_refusals(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        writes: &[OpId],
    ) {
        for op in writes {
            let Some(checked) = self.writes.get_mut(op).map(|running| running.write.checked_mut()) else {
                continue;
            };
            if let Some(problem) = checked.refusal.take() {
                checked.first_ballot = None;
                ctx.counters.uncertain += u64::from(matches!(problem, Problem::Uncertain { .. }));
                self.refuse(ctx, cluster_view, *op, problem);
            }
        }
    }

    /// Ends the flows of a round whose proposal is chosen and in the local `draft`.
    pub(crate) fn committed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &mut Draft,
        writes: Vec<OpId>,
    ) {
        self.confirm_refusals(ctx, cluster_view, &writes);
        for op in writes {
            let Some(write) = self.writes.get_mut(&op).map(|running| &mut running.write) else { continue };
            let checked = write.checked_mut();
            ctx.effects.extend(checked.notice.take().map(Effect::Notice));
            let (applied_write, details) =
                checked.applied.take().expect("a write that is not refused is applied");
            write.details = details;
            draft.unsent.push(op);
            self.end_flow(ctx, cluster_view, op, applied_write);
        }
        if draft.unsent.is_empty() {
            // No write waits for the other replicas, but they must close their proposals too.
            draft.unsent.push(ctx.op());
        }
    }
}

/// Returns the write after which a history lists all others.
fn oldest_of(history: &History) -> Option<&PastWrite> {
    history.forgotten.as_ref().or(history.writes.first())
}

impl Write {
    fn checked_mut(&mut self) -> &mut Checked {
        self.checked.as_mut().expect("only a checked write has a round")
    }

    /// Counts a new value's time to live from its evaluation, so that a claim does not expire while it waits for a round.
    fn start_time_to_live(&mut self, wall: Millis) {
        if let (
            Change::Put { expires_at, .. },
            Some(Request { operation: Operation::Put { ttl_ms, .. }, .. }),
        ) = (&mut self.change, &self.request)
        {
            *expires_at = time_to_live(&self.target, *ttl_ms).map(|ttl_ms| wall.after(ttl_ms));
        }
    }

    /// Returns the dot of a checked write in its current evaluation.
    pub(in crate::request_path::writes) fn checked_dot(&self) -> Option<Dot> {
        let ballot = self.checked.as_ref()?.ballot.expect("a write whose check holds has a ballot");
        Some(CheckedDots::of(&self.target.storage_key).dot(ballot))
    }

    /// Returns whether this node has made the write part of a proposal, which any later round may choose.
    pub(super) fn was_proposed(&self) -> bool {
        self.checked.as_ref().is_some_and(|checked| checked.first_ballot.is_some())
    }

    fn may_have_proposal(&self) -> bool {
        self.was_proposed() || self.attempt.is_some_and(|attempt| attempt.may_be_retry)
    }

    /// Keeps the result of the write's flow until its round has ended.
    pub(super) fn await_choice(&mut self, applied_write: AppliedWrite) {
        let details = self.details.clone();
        self.checked_mut().applied = Some((applied_write, details));
    }

    /// Returns whether an earlier evaluation has left the result of the attempt with this dot.
    fn has_result_for(&self, dot: Dot) -> bool {
        let applied = self.checked.as_ref().and_then(|checked| checked.applied.as_ref());
        applied.is_some_and(|(applied_write, _)| applied_write.issued.dot == dot)
    }

    /// Reports something now or, for a checked write, once it is chosen.
    pub(in crate::request_path::writes) fn notify_once_chosen(
        &mut self,
        ctx: &mut StepContext,
        notice: Notice,
    ) {
        match &mut self.checked {
            Some(checked) => checked.notice = Some(notice),
            None => ctx.effects.push(Effect::Notice(notice)),
        }
    }

    fn listed_in<'a>(&self, history: &'a History) -> Option<&'a PastWrite> {
        let mark = self.mark()?;
        history.known().find(|past| past.request.id_hash() == mark.id_hash())
    }

    /// Finds the write's earlier attempt, or else makes its check. Fails if it must not take effect.
    fn admit_to(
        &mut self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        batch: &Batch,
        wall: Millis,
    ) -> Result<(), Problem> {
        let (state, history) = (batch.state(), &batch.history);
        let found =
            if !mutant!(ctx, RetryGetsNewDot) { self.find_checked(state, history) } else { Found::New };
        self.earlier = self.earlier_dot(found)?;
        if self.earlier.is_some() {
            return Ok(());
        }
        let checked = self.check(cluster_view, state, wall);
        // The client has seen all versions, and an earlier attempt would have added one.
        let is_exact = self.condition == Some(Condition::Unchanged) && !self.is_rerun();
        if is_exact && checked.is_ok() {
            return Ok(());
        }
        let is_remembered = self.is_remembered(ctx, history, wall);
        if is_remembered == Some(false) {
            self.earlier = self.earlier_dot(self.find_in_document(state, wall))?;
            if self.earlier.is_some() {
                return Ok(());
            }
        }
        checked.map_err(|mut problem| {
            if let (Problem::Changed { is_conclusive, .. }, Some(context)) = (&mut problem, &self.context) {
                // An attempt that is still on its way fails too, because a replaced version never returns.
                let is_replaced = is_exact
                    && match state {
                        KeyState::Causal(siblings) => {
                            siblings.visible().any(|it| !siblings.is_seen_in(&context.seen, it))
                        }
                        _ => !Condition::Unchanged.holds(wall, context, state),
                    };
                // The history lacks an attempt from before the cluster was finalized, and then begins after it.
                let is_covered = oldest_of(history).is_some_and(|oldest| self.follows(oldest));
                *is_conclusive = is_replaced && is_covered && self.attempt.is_some_and(|it| it.may_be_retry);
            }
            problem
        })
    }

    fn find_checked(&self, state: &KeyState, history: &History) -> Found {
        match self.listed_in(history) {
            Some(past) if Some(past.request) == self.mark() => {
                let dot = CheckedDots::of(&self.target.storage_key).dot(past.revision);
                Found::Applied(Issued { dot, previous: dot.counter - 1, stamp: past.stamp() })
            }
            Some(_) => Found::Reused,
            None => self.find_in(state),
        }
    }

    /// Returns whether the history would list any attempt that has taken effect. That cannot be told for a request id
    /// that was saved without a time.
    fn is_remembered(&self, ctx: &StepContext, history: &History, wall: Millis) -> Option<bool> {
        let (checked, forgotten) = (self.checked.as_ref()?, history.forgotten);
        // The key is not collected while this node has a write proposed.
        if checked.first_ballot.zip(forgotten).is_some_and(|(first, past)| past.revision >= first) {
            return Some(false);
        }
        if !self.attempt?.may_be_retry || oldest_of(history).is_some_and(|oldest| self.has_seen(oldest)) {
            return Some(true);
        }
        let earliest = checked.first_sent_at?;
        let may_be_collected = earliest.after(ctx.config.atomic_retry_window_ms) <= wall;
        Some(!may_be_collected && forgotten.is_none_or(|past| past.at < earliest))
    }

    /// Returns whether the client had seen a checked write before its first attempt. A rerun has read the key again.
    fn has_seen(&self, past: &PastWrite) -> bool {
        let dot = CheckedDots::of(&self.target.storage_key).dot(past.revision);
        let covers = |it: &Context| it.seen.contains(dot) || it.stamp.is_some_and(|seen| seen > past.stamp());
        !self.is_rerun() && self.context.as_ref().is_some_and(covers)
    }

    /// Returns whether the client's first attempt came after a checked write.
    fn follows(&self, past: &PastWrite) -> bool {
        self.has_seen(past)
            || self.checked.as_ref().and_then(|it| it.first_sent_at).is_some_and(|at| past.at < at)
    }

    /// Looks for an attempt that the history has forgotten, and is sure of its absence only if the log is old enough.
    fn find_in_document(&self, state: &KeyState, wall: Millis) -> Found {
        let (KeyState::Causal(siblings), Some(checked), Some(_)) = (state, &self.checked, self.edit) else {
            return Found::Unknown;
        };
        match self.find_in_log(state, wall) {
            Found::New => {
                let (began_at, forgotten_at) = siblings.edit_log(wall).memory();
                let reaches_back = |earliest: Millis| began_at.max(forgotten_at).millis < earliest.0;
                let earliest = checked.first_sent_at.filter(|_| !self.was_proposed() && !siblings.is_empty());
                if earliest.is_some_and(reaches_back) { Found::New } else { Found::Unknown }
            }
            found if self.has_edit_id_of_request() => found,
            // The id of another put's edit is the same if it has the same value and base.
            _ => Found::Unknown,
        }
    }
}
