//! The writes that a plugin applies: operations on a replicated type, checkpoints, and puts to a large lattice.
//!
//! Puts continue during the plugin call, so the state may have changed when the result arrives. The result
//! replaces the fragment that the plugin received, and newer fragments are kept. If a delete removed that
//! fragment, the plugin is called again.
//!
//! A put that may take its key over the size limit is merged before it is stored, so that it can be refused. If
//! its validation was late, that is awaited too.
//!
//! A checkpoint stores a lattice's value again under a hollow dot, before dead actors are removed from its
//! claim (R14). For a replicated type, the plugin first folds in the data that it kept per dead actor. A
//! failed checkpoint stores nothing, and the GC coordinator retries it.

use super::{AppliedWrite, Change, Commit, CommitContext, Lattice, Write, check_operand_limit};
use crate::base::id::{Millis, OpId};
use crate::base::mutant::mutant;
use crate::cluster::metadata::MetadataService;
use crate::model::plugin::{PluginAnswer, PluginCall, PluginOperation, World};
use crate::model::request::{MERGED_BYTES_MAX, Problem, UnresolvedCause};
use crate::model::target::Target;
use crate::model::version::expiry::later_expiry;
use crate::model::version::{
    DotSet, EffectiveStatus, Fragment, FragmentValue, Fragments, KeyState, Stamp, ValidationStatus,
};
use crate::request_path::writes::DotIssuer;
use crate::runtime::draft::{Applying, Draft, Issued, OperationStep};
use crate::runtime::plugin_calls::{cause, key_info, plugin_failed, reason, within_limit};
use crate::runtime::step::StepContext;
use bytes::Bytes;

impl Lattice {
    /// Issues the write's dot, and returns its plugin call.
    pub(crate) fn start_call(
        &mut self,
        cx: &mut CommitContext,
        op: OpId,
    ) -> Result<Commit<OperationStep>, Problem> {
        let CommitContext { ctx, issuer, shared, write, draft } = cx;
        write.may_take_effect(ctx, &issuer.cluster_view())?;
        if write.change.has_ttl() {
            // The deadline is set here, and a clock that differs may have become known while the write waited.
            issuer.cluster_view().check_clock_for_ttl(ctx)?;
        }
        let wall = issuer.membership.wall_time(ctx.now);
        let Some(live) = draft.live_fragments(wall, ctx) else {
            return Ok(Commit::Needs(OperationStep::Over));
        };
        let (known, epoch) = (live.seen(), draft.target.entry.epoch);
        match &write.change {
            Change::Op { body, query, .. } => {
                check_operand_limit(&issuer.cluster_view(), draft, &live, body.len())?;
                if query.is_some() {
                    check_whole(&live, epoch)?;
                }
            }
            Change::Checkpoint { actors, did } => {
                // The state that all replicas agreed on may have changed.
                if live.valid().count() != 1 || live.len() != 1 || known.minus(&known.without(actors)) != *did
                {
                    return Err(Problem::Stale { missing: Vec::new() });
                }
            }
            Change::Put { .. } => {
                if live.iter().any(|it| it.validation_status.in_epoch(epoch) == EffectiveStatus::Unvalidated)
                {
                    return Ok(Commit::Needs(OperationStep::JoinFirst));
                }
            }
            Change::Delete { .. } => return Ok(Commit::Needs(OperationStep::Over)),
        }
        if live.valid().count() > 1 {
            return Ok(Commit::Needs(OperationStep::JoinFirst));
        }
        let Some(issued) = issuer.issue(ctx, &mut shared.last_dots, draft, &known) else {
            return Ok(Commit::Needs(OperationStep::NoDot));
        };
        // The write's timestamp may be ahead of the clock, and will be the state's.
        let time = live.time(wall).max(Millis(issued.stamp.millis));
        write.check_not_removed(&issuer.cluster_view(), draft, time)?;
        let is_checkpoint = matches!(write.change, Change::Checkpoint { .. });
        let shown = live.valid().find(|fragment| is_checkpoint || !fragment.is_expired(time));
        let applying = Applying {
            op,
            issued,
            base: shown.map(|fragment| fragment.claim.clone()),
            resets: live.epoch,
            deadline: write.deadline,
            expires_at: write.change.expiry_of_result(shown, wall, time),
            result: None,
        };
        let key = key_info(&draft.target);
        let call = match (&write.change, shown.map(|fragment| fragment.value.clone())) {
            (Change::Op { body, .. }, state) => {
                let operation = PluginOperation {
                    missing: self.missing.update(&issuer.cluster_view(), write, &known),
                    is_retry: write.attempt.is_some_and(|attempt| attempt.may_be_retry)
                        && !mutant!(ctx, OperationRetryUnmarked),
                    may_forget: shared.full_reads.take(&draft.target.storage_key, &live),
                    ..write.operation(body, issued, shown)
                };
                PluginCall::Apply { key, state, operation }
            }
            (Change::Put { value, .. }, _) if write.details.unvalidated.is_some() => {
                PluginCall::Validate { key, value: value.clone() }
            }
            (Change::Put { value, .. }, Some(state)) => {
                PluginCall::Merge { key, states: vec![state, value.clone()] }
            }
            (Change::Checkpoint { actors, .. }, Some(state))
                if is_replicated_type(issuer.metadata_service, &draft.target) =>
            {
                PluginCall::Retire { key, state, actors: actors.clone() }
            }
            // A put to a key without a value needs no merge. Other lattices keep no per-actor data, so their value is
            // checkpointed unchanged.
            (change, state) => {
                let value = if let Change::Put { value, .. } = change { Some(value.clone()) } else { state };
                let Some(value) = value else { return Ok(Commit::Needs(OperationStep::Over)) };
                return Ok(Commit::Done(write.put_result(
                    issuer,
                    draft,
                    &applying,
                    applying.result_of(value, epoch),
                )));
            }
        };
        if let Some(unread) = &mut self.unread {
            unread.start(&call);
        }
        Ok(Commit::Needs(OperationStep::Call(Box::new(applying), Box::new(call))))
    }

    /// Applies the plugin's answer, which was computed under policy `epoch`.
    pub(crate) fn end_call(
        &mut self,
        cx: &mut CommitContext,
        applying: &Applying,
        epoch: u64,
        answer: PluginAnswer,
    ) -> Result<Commit<OperationStep>, Problem> {
        let CommitContext { ctx, issuer, shared, write, draft } = cx;
        if matches!(answer, PluginAnswer::Valid) && write.details.unvalidated.take().is_some() {
            return Ok(Commit::Needs(OperationStep::Again));
        }
        if let (Some(unread), None) = (&mut self.unread, &applying.result)
            && let Some(trial) = unread.on_answer(&answer)?
        {
            return Ok(Commit::Needs(OperationStep::Call(Box::new(applying.clone()), trial)));
        }
        let (result, query_answer) = match &applying.result {
            Some(result) => (result.clone(), Some(answer)),
            None => (applying.result_of(value_of(ctx, &draft.target, answer)?, epoch), None),
        };
        write.may_take_effect(ctx, &issuer.cluster_view())?;
        let is_put = matches!(write.change, Change::Put { .. });
        let query_answer = match query_answer {
            Some(PluginAnswer::Valid) if is_put => None,
            Some(refusal) if is_put => value_of(ctx, &draft.target, refusal).map(|_| None)?,
            Some(answer) => Some(write.answer_of(ctx, answer, result.expires_at)?),
            None => None,
        };
        let Some(live) = draft.live_fragments(issuer.membership.wall_time(ctx.now), ctx) else {
            return Ok(Commit::Needs(OperationStep::Again));
        };
        if write.change.is_outdated(&live, applying, &result, epoch) {
            if let Change::Checkpoint { .. } = write.change {
                return Err(Problem::Stale { missing: Vec::new() });
            }
            return Ok(Commit::Needs(OperationStep::Again));
        }
        write.details.answer = query_answer;
        let checks_size =
            issuer.metadata_service.checks_size(ctx.config, &draft.target.entry.settings.policy);
        let path = write.unanswered_query();
        if path.is_some() || (is_put && checks_size && applying.result.is_none()) {
            let (key, state) = (key_info(&draft.target), result.value.clone());
            let call = match path {
                Some(path) => PluginCall::Query { key, state, path },
                None => PluginCall::Fits { key, state },
            };
            let applying = Applying { result: Some(result), ..applying.clone() };
            return Ok(Commit::Needs(OperationStep::Call(Box::new(applying), Box::new(call))));
        }
        let applied_write = write.put_result(issuer, draft, applying, result);
        if let Change::Op { .. } = write.change {
            shared.full_reads.start_if_due(ctx, &issuer.cluster_view(), draft, applying.issued.dot);
        }
        Ok(Commit::Done(applied_write))
    }
}

impl Applying {
    fn result_of(&self, value: Bytes, epoch: u64) -> FragmentValue {
        FragmentValue {
            value,
            validation_status: ValidationStatus::valid(epoch),
            expires_at: self.expires_at,
        }
    }
}

impl Change {
    /// Returns when the result of applying the change to `base` expires. A deadline never moves earlier, because a join
    /// with an older copy would move it back.
    fn expiry_of_result(&self, base: Option<&Fragment>, wall: Millis, time: Millis) -> Option<Millis> {
        let (own, extends) = match *self {
            Change::Op { ttl_ms, extend_ttl, .. } => (ttl_ms.map(|ttl_ms| time.after(ttl_ms)), extend_ttl),
            Change::Put { expires_at, .. } => (expires_at.map(|at| at.after(time.since(wall))), true),
            Change::Checkpoint { .. } | Change::Delete { .. } => (None, false),
        };
        match base {
            None => own,
            Some(base) if extends => later_expiry(base.expires_at, own),
            Some(base) => base.expires_at,
        }
    }

    /// Returns whether the state has changed so much during the plugin call that its result must not be stored.
    fn is_outdated(&self, live: &Fragments, applying: &Applying, result: &FragmentValue, epoch: u64) -> bool {
        let is_gone = |base: &DotSet| !live.iter().any(|fragment| base.within(&fragment.claim));
        if live.epoch != applying.resets || applying.base.as_ref().is_some_and(is_gone) {
            return true;
        }
        let arrived = live.iter().filter(|fragment| Some(&fragment.claim) != applying.base.as_ref());
        matches!(self, Change::Put { .. })
            && bytes_to_join(arrived, epoch) + result.value.len() > MERGED_BYTES_MAX
    }
}

impl Write {
    /// Returns an operation as the plugin receives it.
    fn operation(&self, body: &Bytes, issued: Issued, base: Option<&Fragment>) -> PluginOperation {
        let Issued { dot, previous, stamp } = issued;
        // A replicated type stores ids to recognise retries, and an assigned id has none.
        let retried_by = self.attempt.map(|attempt| attempt.id).filter(|id| !id.is_assigned());
        let op_id = retried_by.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default();
        // A value can hold dots that no context names: those of an imported state, and of retired
        // actors. A client that has read the whole value has seen them too, which `None` tells the plugin.
        let is_partial = |seen: &&DotSet| base.is_none_or(|it| !it.written().within(seen));
        let seen = self.context.as_ref().map(|context| &context.seen).filter(is_partial).cloned();
        // Otherwise the plugin can tell from the writes that the client has missed.
        let unseen = match (&seen, base) {
            (Some(seen), Some(base)) if !seen.is_empty() => base.claim.minus(seen),
            _ => DotSet::new(),
        };
        let (body, missing, is_retry, may_forget) = (body.clone(), DotSet::new(), false, false);
        PluginOperation { body, dot, previous, stamp, op_id, seen, unseen, missing, is_retry, may_forget }
    }

    /// Replaces the fragment that the plugin received with its result.
    fn put_result(
        &mut self,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        applying: &Applying,
        value: FragmentValue,
    ) -> AppliedWrite {
        let Some(KeyState::Lattice(fragments)) = draft.state_mut() else {
            unreachable!("a keyspace has one kind")
        };
        let issued @ Issued { dot, previous, stamp } = applying.issued;
        // The client of a put has not seen the value that it was merged into.
        let mut seen = if let Change::Put { .. } = self.change { self.seen() } else { fragments.seen() };
        seen.join(&issued.claim());
        match (&self.change, applying.base.as_ref()) {
            (Change::Checkpoint { actors, did }, Some(base)) => {
                fragments.checkpoint(base, dot, previous, stamp, value);
                issuer.checkpoints.set(self.target.storage_key.clone(), dot, actors.clone(), did.clone());
            }
            (_, base) => fragments.applied(base, dot, previous, stamp, value),
        }
        self.leave_mark(&issuer.cluster_view(), fragments, issued, applying.expires_at);
        let siblings = fragments.len();
        draft.changed(None);
        AppliedWrite::new(issued, seen, siblings)
    }
}

/// Fails if a query would answer from a value that lacks some of its operands.
fn check_whole(live: &Fragments, epoch: u64) -> Result<(), Problem> {
    let Some(fragment) = live.unjoined().next() else { return Ok(()) };
    Err(match fragment.validation_status.in_epoch(epoch) {
        EffectiveStatus::Quarantined(reason) => Problem::Unresolved {
            cause: UnresolvedCause::Failed,
            reason: format!("an operand of the key is quarantined: {reason}"),
        },
        EffectiveStatus::Unvalidated | EffectiveStatus::Valid => Problem::Unresolved {
            cause: UnresolvedCause::Pending,
            reason: "an operand of the key has not been validated yet".into(),
        },
    })
}

/// Returns whether a put of `bytes` bytes may make the join of a key's fragments too large. A join is assumed to be no
/// larger than its operands together.
pub(super) fn may_exceed_limit(live: &Fragments, epoch: u64, bytes: usize) -> bool {
    bytes_to_join(live.iter(), epoch) + bytes > MERGED_BYTES_MAX
}

/// Returns the total size of the fragments that are not quarantined.
fn bytes_to_join<'a>(fragments: impl Iterator<Item = &'a Fragment>, epoch: u64) -> usize {
    let is_quarantined = |fragment: &Fragment| {
        matches!(fragment.validation_status.in_epoch(epoch), EffectiveStatus::Quarantined(_))
    };
    fragments.filter(|fragment| !is_quarantined(fragment)).map(|fragment| fragment.value.len()).sum()
}

/// Returns the deadline of a put's operand. It is later than `expires_at` by as much as the state's time is ahead of the
/// clock, because the operand would otherwise expire early.
pub(super) fn put_expiry(
    expires_at: Option<Millis>,
    wall: Millis,
    fragments: &Fragments,
    stamp: Stamp,
) -> Option<Millis> {
    let time = fragments.time(wall).max(Millis(stamp.millis));
    Some(expires_at?.after(time.since(wall)))
}

fn is_replicated_type(metadata_service: &MetadataService, target: &Target) -> bool {
    let plugin = target.entry.settings.policy.plugin();
    plugin.and_then(|plugin| metadata_service.world_of(plugin.hash)) == Some(World::ReplicatedType)
}

/// Returns the state after an operation, or the error for the client.
pub(crate) fn value_of(
    ctx: &mut StepContext,
    target: &Target,
    answer: PluginAnswer,
) -> Result<Bytes, Problem> {
    match within_limit(answer) {
        PluginAnswer::Value(value) => Ok(value),
        PluginAnswer::Rejected { kind, message } => Err(Problem::InvalidValue { kind, reason: message }),
        PluginAnswer::TooLarge { size_bytes, limit_bytes } => {
            Err(Problem::TooLarge { what: "state", size_bytes, limit_bytes })
        }
        other => {
            let (cause, reason) = (cause(&other), reason(other));
            plugin_failed(ctx, &target.entry, format!("apply: {reason}"));
            Err(Problem::Unresolved { cause, reason })
        }
    }
}

/// Marks the dot of an abandoned operation as removed if later dots were issued. Otherwise it would remain a
/// gap in every context.
pub(crate) fn release_dot(draft: &mut Draft, issued: &Issued) {
    if let Some(KeyState::Lattice(fragments)) = draft.state_mut()
        && fragments.seen().last(issued.dot.actor) > issued.dot.counter
    {
        fragments.fill(&issued.claim());
        draft.changed(None);
    }
}
