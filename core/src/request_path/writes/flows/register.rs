//! A write to an `lww` key. The new state is the write alone, because storage keeps the maximum (R15).
//!
//! ```text
//!   (read for a condition, or for a timestamp) ─▶ commit to an empty draft
//! ```

use super::{AppliedWrite, CommitContext, FlowContext, Input, Read, Step, Write};
use crate::base::id::Millis;
use crate::base::mutant::mutant;
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::quorum::Count;
use crate::model::request::Problem;
use crate::model::version::{KeyState, Register, Stamp};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::Condition;
use crate::request_path::writes::change::Change;
use crate::runtime::draft::Issued;
use bytes::Bytes;
use std::collections::BTreeMap;

pub(super) fn step(cx: &mut FlowContext, input: Input) -> Result<Step, Problem> {
    match input {
        Input::Start => {
            let read =
                cx.write.read_for_condition(cx.ctx, cx.cluster_view)?.or_else(|| read_for_timestamp(cx));
            Ok(read.map_or(Step::LoadEmpty, Step::Read))
        }
        Input::Read(read) => {
            cx.write.check_condition(cx.cluster_view, read)?;
            cx.write.earlier = cx.write.earlier_dot(cx.write.find_in(&read.state))?;
            if cx.write.earlier.is_some() {
                return Ok(Step::Load);
            }
            order_after(cx, &read.state)?;
            Ok(Step::LoadEmpty)
        }
        Input::Loaded(_) => Ok(Step::Commit),
        Input::Repeated(_, issued) => Ok(Step::Resend(issued)),
        _ => unreachable!("an `lww` write takes no such step"),
    }
}

/// Returns the read that a write needs while any timestamp in the cluster is far ahead. Without it, the write could be
/// acknowledged and have no effect, and a briefly skewed clock could make a key unwritable.
fn read_for_timestamp(cx: &FlowContext) -> Option<Read> {
    if !cx.cluster_view.membership.knows_stamp_ahead(cx.wall()) || mutant!(cx.ctx, BlindBelow) {
        return None;
    }
    let (target, settings) = (&cx.write.target, &cx.write.target.entry.settings);
    let primaries = cx.cluster_view.requirement(target, Count::All.within(cx.write.read_scope())).primaries;
    let copies = settings.n.max(primaries.len() as u32);
    // So many primaries overlap every quorum of W.
    let overlapping = copies + 1 - settings.w.min(copies);
    Some(Read::best_effort(cx.ctx, cx.write, overlapping.min(cx.cluster_view.count_reachable(&primaries))))
}

/// Continues as if the client had seen the version that was found.
fn order_after(cx: &mut FlowContext, found: &KeyState) -> Result<(), Problem> {
    let KeyState::Lww(Register { winner: Some((_, version)) }) = found else { return Ok(()) };
    if KeyspaceEntry::is_log_name(&cx.write.target.entry.name)
        && let Change::Put { expires_at, .. } = &mut cx.write.change
    {
        // A row of a conflict log is written again only to keep it, so a slow clock must not shorten its life.
        *expires_at = (*expires_at).max(version.expires_at);
    }
    if !cx.write.is_retry() {
        let context = cx.write.context.get_or_insert_default();
        context.stamp = context.stamp.max(Some(version.stamp));
    } else if version.stamp.is_far_ahead(cx.wall()) {
        // Such a timestamp does not show whether its version came before or after the first attempt.
        return Err(cx.write.first_attempt_unknown());
    }
    Ok(())
}

/// Stores the write with a timestamp above everything that its client saw.
pub(super) fn commit(cx: &mut CommitContext) -> Result<AppliedWrite, Problem> {
    let CommitContext { ctx, issuer, shared, write, draft } = cx;
    debug_assert!(
        draft.state().is_some_and(KeyState::is_empty),
        "R15: an `lww` key is written without a read"
    );
    let wall = issuer.membership.wall_time(ctx.now);
    if !mutant!(ctx, ConditionReadOnce) {
        shared.local_registers.check(&issuer.cluster_view(), wall, write)?;
    }
    let seen = write.context.as_ref().and_then(|context| context.stamp);
    let after = seen.filter(|_| !mutant!(ctx, ClockAlone)).unwrap_or_default();
    let collected = issuer.gc_markers.collected_stamp(&write.target);
    let attempt = write.attempt.filter(|_| !mutant!(ctx, RetryElsewhereTakesEffect));
    // A retry is timestamped as of its first attempt, so that later writes still win over it.
    let first_sent_at = attempt.and_then(|attempt| attempt.first_sent_at(wall));
    let backdated = first_sent_at.map(|at| Stamp { millis: at.0, logical: 0 }.max(after.next()));
    if backdated.is_some_and(|stamp| stamp <= collected) {
        // The first attempt may have taken effect and been deleted since.
        return Err(write.first_attempt_unknown());
    }
    let dot = issuer.membership.issue_register_dot(ctx);
    // The timestamp must also exceed that of a collected delete, which is no longer stored.
    let stamp = issuer.membership.issue_stamp(wall, after.max(collected));
    let issued = Issued { dot, previous: 0, stamp: backdated.map_or(stamp, |first| stamp.min(first)) };
    let register = Register::of(dot, write.change.take_version(issued.stamp, write.mark()));
    shared.local_registers.record(&write.target.storage_key, &register);
    draft.replace(KeyState::Lww(register), None);
    Ok(AppliedWrite::new(issued, issued.claim(), 1))
}

/// The newest register that this node has written, for each `lww` key with a conditional write in progress.
/// No loaded state orders two writes of a register, so both could otherwise pass their condition.
#[derive(Default)]
pub(in crate::request_path::writes) struct LocalRegisters(BTreeMap<Bytes, LocalRegister>);

#[derive(Default)]
struct LocalRegister {
    conditional_writes: usize,
    newest: Register,
}

impl LocalRegisters {
    /// Starts to track the key of `write`, if it is a conditional write of a register.
    pub(crate) fn track(&mut self, write: &Write) {
        if write.is_conditional_register() {
            self.0.entry(write.target.storage_key.clone()).or_default().conditional_writes += 1;
        }
    }

    /// Undoes [`LocalRegisters::track`] when the write ends.
    pub(crate) fn release(&mut self, write: &Write) {
        let key = &write.target.storage_key;
        if let Some(local) = self.0.get_mut(key).filter(|_| write.is_conditional_register()) {
            local.conditional_writes -= 1;
            if local.conditional_writes == 0 {
                self.0.remove(key);
            }
        }
    }

    /// Records a register that this node has just written.
    fn record(&mut self, storage_key: &Bytes, register: &Register) {
        if let Some(local) = self.0.get_mut(storage_key) {
            local.newest.sync(register);
        }
    }

    /// Refuses `write` if this node has written a register that its read did not see and that breaks its condition.
    fn check(&self, cluster_view: &ClusterView, now: Millis, write: &Write) -> Result<(), Problem> {
        let (Some(condition), Some(context), Some(local)) =
            (write.condition, &write.context, self.0.get(&write.target.storage_key))
        else {
            return Ok(());
        };
        let newest = KeyState::Lww(local.newest.clone());
        if Condition::Unchanged.holds(now, context, &newest) || condition.holds(now, context, &newest) {
            return Ok(());
        }
        Err(Problem::Changed {
            is_conclusive: false,
            context: cluster_view.context_token_for_state(&write.target, &newest, now),
        })
    }
}

impl Write {
    pub(crate) fn is_conditional_register(&self) -> bool {
        self.condition.is_some() && self.target.entry.settings.policy == Policy::Lww
    }
}
