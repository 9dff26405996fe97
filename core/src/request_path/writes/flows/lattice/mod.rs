//! A write to a lattice key.
//!
//! ```text
//!   a put:         validate ─▶ (`read`) ─▶ load ─▶ commit: add an operand
//!   a delete:      load ─▶ (`read` ─▶ load) ─▶ commit: remove operands, or fail as `Changed`
//!   an operation:  `read` ─▶ (probe) ─▶ load ─▶ the plugin applies it, and answers its query (`operation`)
//! ```
//!
//! Each write leaves its request mark in the state, by which any coordinator recognizes a retry.
//!
//! A new operation is stored only once its query has been answered, so a bad query changes nothing, and the answer
//! shows no later operation. A retry queries the value that contains the first attempt, as it is now.

mod missing;
mod operation;
mod read;
#[cfg(test)]
mod retries_test;
mod unread;

pub(crate) use operation::{release_dot, value_of};

use super::{AppliedWrite, Change, Commit, CommitContext, FlowContext, Input, Read, Step, Write, seen_after};
use crate::base::id::Millis;
use crate::base::limits::CLIENT_STATE_BYTES_MAX;
use crate::base::mutant::mutant;
use crate::model::catalog::{DeleteSemantics, Protocol};
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::{ANSWER_BYTES_MAX, ApplyOptions, Operation, Presence, Problem, QueryAnswer};
use crate::model::version::fragments::StoredAttempt;
use crate::model::version::{Context, DotSet, FragmentValue, Fragments, KeyState, ValidationStatus};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Applied, Applying, Draft, Issued};
use crate::runtime::plugin_calls::{key_info, plugin_failed, result_of_query};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use missing::MissingWrites;
use operation::{may_exceed_limit, put_expiry};
use unread::UnreadWrites;

#[derive(Default)]
pub(in crate::request_path::writes) struct Lattice {
    /// When the value that a retry queries expires.
    queried_expires_at: Option<Millis>,
    /// Whether the write is a delete that has read other replicas.
    has_caught_up: bool,
    missing: MissingWrites,
    /// Set for an operation without a context that has missed its read quorum.
    unread: Option<Box<UnreadWrites>>,
}

impl Lattice {
    pub(super) fn step(&mut self, cx: &mut FlowContext, input: Input) -> Result<Step, Problem> {
        match input {
            Input::Start if matches!(cx.write.change, Change::Op { .. }) => Ok(read::start(cx)),
            Input::Start if cx.write.required_value().is_some() => Ok(read::start(cx)),
            Input::Start if cx.write.is_retry() && matches!(cx.write.change, Change::Put { .. }) => {
                Ok(cx.catch_up().map_or(Step::Load, Step::Read))
            }
            Input::Start => Ok(Step::Load),
            Input::Read(result) if matches!(cx.write.change, Change::Delete { .. }) => {
                self.has_caught_up = true;
                Ok(cx.load_after(result))
            }
            Input::Read(result)
                if matches!(cx.write.change, Change::Put { .. }) && cx.write.required_value().is_none() =>
            {
                Ok(cx.load_after(result))
            }
            Input::Refused(problem) => self.missing.on_refused(cx, problem),
            Input::Read(result) if self.missing.has_searched() => Ok(self.missing.on_read(cx, result)),
            Input::Read(result) => self.finish_read(cx, result),
            Input::Loaded(state)
                if matches!(cx.write.change, Change::Delete { .. }) && !self.has_caught_up =>
            {
                Ok(read::before_delete(cx, state).map_or(Step::Commit, Step::Read))
            }
            Input::Loaded(_) => Ok(Step::Commit),
            Input::Repeated(KeyState::Lattice(fragments), issued) => Ok(self.repeat(cx, fragments, issued)),
            Input::Answered(answer) => {
                cx.write.details.answer =
                    Some(cx.write.answer_of(cx.ctx, answer, self.queried_expires_at)?);
                Ok(Step::Load)
            }
            _ => unreachable!("a lattice write takes no such step"),
        }
    }

    /// Returns the next step of a retry, which is resent once its query has an answer.
    fn repeat(&mut self, cx: &mut FlowContext, fragments: &Fragments, issued: Issued) -> Step {
        let Some(path) = cx.write.unanswered_query().filter(|_| fragments.covers(issued.dot)) else {
            return Step::Resend(issued);
        };
        let live = fragments.live_at(cx.wall());
        let Some(value) = live.valid().find(|fragment| fragment.claim.contains(issued.dot)) else {
            let answer = QueryAnswer { presence: Presence::Deleted, result: Bytes::new(), expires_at: None };
            cx.write.details.answer = Some(Box::new(answer));
            return Step::Load;
        };
        self.queried_expires_at = value.expires_at;
        let call = PluginCall::Query { key: key_info(&cx.write.target), state: value.value.clone(), path };
        Step::Call(Box::new(call), None)
    }
}

/// Applies a write that needs no plugin. A put adds an operand, and a delete removes the operands that its client saw.
pub(super) fn commit(
    cx: &mut CommitContext,
    applying: Option<&Applying>,
) -> Result<Commit<Applied>, Problem> {
    let CommitContext { ctx, issuer, shared, write, draft } = cx;
    let Some(state @ KeyState::Lattice(fragments)) = draft.state() else {
        unreachable!("a keyspace has one kind")
    };
    write.check_is_new(ctx, &issuer.cluster_view(), state)?;
    let (known, seen) = (fragments.seen(), write.seen());
    issuer.observe(ctx, draft, &seen, &known);
    if write.needs_plugin(ctx, &issuer.cluster_view(), draft, fragments, applying.is_some())? {
        return Ok(Commit::Needs(Applied::NeedsPlugin));
    }
    let with_operation =
        applying.map(|applying| DotSet::union([&known, &applying.issued.claim()].into_iter()));
    let Some(issued) =
        issuer.issue(ctx, &mut shared.last_dots, draft, with_operation.as_ref().unwrap_or(&known))
    else {
        return Ok(Commit::Needs(Applied::NoDot));
    };
    write.check_not_removed(&issuer.cluster_view(), draft, Millis(issued.stamp.millis))?;
    let validation_status = match write.details.unvalidated.is_some() && !mutant!(ctx, UnvalidatedJoins) {
        true => ValidationStatus::UNVALIDATED,
        false => ValidationStatus::valid(draft.target.entry.epoch),
    };
    let delete_wins = draft.target.entry.settings.delete_semantics == DeleteSemantics::DeleteWins;
    let Some(KeyState::Lattice(fragments)) = draft.state_mut() else {
        unreachable!("a keyspace has one kind")
    };
    let Issued { dot, previous, stamp } = issued;
    let expires_at = match &mut write.change {
        Change::Put { value, expires_at, .. } => {
            let expires_at = put_expiry(*expires_at, issuer.membership.wall_time(ctx.now), fragments, stamp);
            let value = FragmentValue { value: std::mem::take(value), validation_status, expires_at };
            fragments.put(dot, previous, stamp, value);
            expires_at
        }
        _ => {
            // Deleting only unvalidated or quarantined operands does not reset the rest.
            let reset = delete_wins && !fragments.is_of_unjoined(&seen);
            let deleted = DotSet::union([&seen, &fragments.removed_with_retired()].into_iter());
            let mut covered = seen.clone();
            if let Some(widened) = issuer.gc_markers.widened(&write.target.storage_key, &deleted) {
                covered.join(&widened.minus(&deleted));
            }
            let mut after = fragments.clone();
            after.delete(&covered, dot, previous, stamp, reset);
            if let Some(context) = &write.context {
                // A retirement preserves a partial delete only in a key that has a list of attempts.
                let needs_list = after.attempts().is_empty() && !after.is_empty();
                let unmarked = if needs_list { seen.clone() } else { seen.minus(&known) };
                after.remember_deleted(&unmarked, &context.marks, Millis(stamp.millis));
            }
            let time = after.time(issuer.membership.wall_time(ctx.now));
            if outlasts_delete(&fragments.live_at(time), &after.live_at(time), &seen) {
                let state = KeyState::Lattice(fragments.clone());
                return Err(write.changed(&issuer.cluster_view(), &state, time));
            }
            *fragments = after;
            Some(Millis(stamp.millis))
        }
    };
    write.leave_mark(&issuer.cluster_view(), fragments, issued, expires_at);
    let applied_write = AppliedWrite::new(issued, seen_after(ctx, seen, &known, issued), fragments.len());
    draft.changed(None);
    Ok(Commit::Done(applied_write))
}

/// Returns whether a delete that has `seen` these writes leaves a value that contains one of them, or removes nothing
/// from a key that has a value. A merged value cannot be taken apart, so one unseen write keeps all of it.
fn outlasts_delete(before: &Fragments, after: &Fragments, seen: &DotSet) -> bool {
    let keeps_all = !after.is_empty() && after.len() == before.len();
    keeps_all || after.iter().any(|fragment| !fragment.claim.intersection(seen).is_empty())
}

/// Adds request marks to the reply's context.
pub(super) fn prepare_reply(cx: &FlowContext, state: &KeyState, applied_write: &mut AppliedWrite) {
    let KeyState::Lattice(fragments) = state else { unreachable!("a keyspace has one kind") };
    let earlier = cx.write.context.as_ref().map(|context| &context.marks);
    applied_write.marks = fragments.seen_marks(&applied_write.seen, earlier, cx.wall());
}

/// Completes the reply to a retry whose earlier attempt is in the draft.
pub(super) fn resend(write: &mut Write, draft: &mut Draft, applied_write: &mut AppliedWrite) {
    let Some(KeyState::Lattice(fragments)) = draft.state_mut() else {
        unreachable!("a keyspace has one kind")
    };
    if let Change::Op { .. } = write.change {
        // As after a first attempt, the context covers the whole value. A delete with less would remove nothing.
        applied_write.seen.join(&fragments.seen());
    }
    let dot = applied_write.issued.dot;
    let Some(earlier) = fragments.attempts().iter().find(|attempt| attempt.dot == dot).copied() else {
        return;
    };
    write.details.missed_read_quorum = earlier.missed_read_quorum;
    if !earlier.is_retry {
        // An attempt between the two may be on a node that is cut off, so the mark must last as long as a retry's.
        fragments.remember(StoredAttempt { is_retry: true, ..earlier });
        draft.changed(None);
    }
}

impl Write {
    fn apply_options(&self) -> Option<&ApplyOptions> {
        let Operation::Apply { options, .. } = &self.request.as_ref()?.operation else { return None };
        Some(options)
    }

    /// Returns what a write with `unless_removed` has seen, if that includes a value.
    fn required_value(&self) -> Option<&DotSet> {
        let context = self.context.as_ref()?;
        let is_required = self.request.as_ref()?.operation.is_unless_removed() && !context.saw_no_value();
        is_required.then_some(&context.seen)
    }

    /// Checks `unless_removed`. The write's read has brought the draft up to its context.
    fn check_not_removed(
        &self,
        cluster_view: &ClusterView,
        draft: &Draft,
        time: Millis,
    ) -> Result<(), Problem> {
        let (Some(seen), Some(state)) = (self.required_value(), draft.state()) else { return Ok(()) };
        let KeyState::Lattice(fragments) = state else { unreachable!("a keyspace has one kind") };
        if fragments.live_at(time).holds_any_of(seen) {
            return Ok(());
        }
        Err(self.changed(cluster_view, state, time))
    }

    /// Records the request of a write that has just been added to `fragments`. An assigned id has no retries, but
    /// those of other writes need the time of a delete.
    fn leave_mark(
        &self,
        cluster_view: &ClusterView,
        fragments: &mut Fragments,
        issued: Issued,
        expires_at: Option<Millis>,
    ) {
        let is_delete = matches!(self.change, Change::Delete { .. });
        let Some(attempt) = self.attempt.filter(|attempt| is_delete || !attempt.id.is_assigned()) else {
            return;
        };
        if mutant!(cluster_view.config, LatticeKeepsNoMarks) {
            return;
        }
        let milestone = fragments.next_milestone(issued.dot.actor, Millis(issued.stamp.millis));
        fragments.remember(StoredAttempt {
            dot: issued.dot,
            previous: issued.previous,
            request: attempt.mark().short(),
            expires_at,
            is_retry: attempt.may_be_retry,
            missed_read_quorum: self.details.missed_read_quorum,
            milestone: milestone
                .filter(|_| cluster_view.metadata_service.catalog().protocol() >= Protocol::V11),
        });
    }

    /// Checks a write against a lattice's state. Returns whether it must wait for the plugin.
    fn needs_plugin(
        &self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &Draft,
        fragments: &Fragments,
        is_applying: bool,
    ) -> Result<bool, Problem> {
        // Every write raises the state's timestamp, which can expire its value.
        if fragments.has_expiry() {
            cluster_view.check_clock_for_order(ctx)?;
        }
        match &self.change {
            Change::Op { .. } | Change::Checkpoint { .. } => Ok(true),
            Change::Put { value, .. } => {
                let live = fragments.live_at(cluster_view.membership.wall_time(ctx.now));
                check_operand_limit(cluster_view, draft, &live, value.len())?;
                let entry = &draft.target.entry;
                let has_value = is_applying || live.iter().next().is_some();
                Ok(may_exceed_limit(&live, entry.epoch, value.len())
                    || (has_value
                        && cluster_view.metadata_service.checks_size(ctx.config, &entry.settings.policy)))
            }
            Change::Delete { .. } => Ok(false),
        }
    }

    /// Returns the query of an operation, unless it has been answered.
    fn unanswered_query(&self) -> Option<Bytes> {
        let Change::Op { query, .. } = &self.change else { return None };
        query.clone().filter(|_| self.details.answer.is_none())
    }

    /// Converts the plugin's answer to the query, on a state that `expires_at`.
    fn answer_of(
        &self,
        ctx: &mut StepContext,
        answer: PluginAnswer,
        expires_at: Option<Millis>,
    ) -> Result<Box<QueryAnswer>, Problem> {
        if let PluginAnswer::Failed(reason) | PluginAnswer::Broke(reason) = &answer {
            plugin_failed(ctx, &self.target.entry, format!("query: {reason}"));
        }
        let result = result_of_query("query", answer)?;
        if result.len() > ANSWER_BYTES_MAX {
            let (size_bytes, limit_bytes) = (result.len() as u64, ANSWER_BYTES_MAX as u64);
            return Err(Problem::TooLarge { what: "result", size_bytes, limit_bytes });
        }
        Ok(Box::new(QueryAnswer { presence: Presence::Found, result, expires_at }))
    }
}

/// Rejects a put or operation of `bytes` bytes if the lattice key is full (R12). These limits do not apply to
/// replication, hints or repair.
fn check_operand_limit(
    cluster_view: &ClusterView,
    draft: &Draft,
    live: &Fragments,
    bytes: usize,
) -> Result<(), Problem> {
    let Some(state) = draft.state() else { return Ok(()) };
    let operands_max = draft.target.entry.settings.siblings_max;
    let (operands, size_bytes) = (live.len() as u32, live.size_bytes() + bytes);
    if operands < operands_max.max(2) && size_bytes <= CLIENT_STATE_BYTES_MAX {
        return Ok(());
    }
    let context = cluster_view.context_token(&draft.target, &Context::of(&state.seen(), state));
    let (size_bytes, size_bytes_max) = (size_bytes as u64, CLIENT_STATE_BYTES_MAX as u64);
    Err(Problem::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, context })
}
