//! A write to an `lww` key. Unless it is checked, it needs no stored state, because storage keeps the maximum (R15).
//!
//! ```text
//!   (read for a timestamp or a late retry) ─▶ commit to an empty draft
//! ```

use super::{AppliedWrite, CommitContext, FlowContext, Input, Read, Step};
use crate::base::mutant::mutant;
use crate::model::catalog::KeyspaceEntry;
use crate::model::quorum::Count;
use crate::model::request::Problem;
use crate::model::version::{KeyState, Register, Stamp};
use crate::request_path::writes::change::Change;
use crate::runtime::draft::Issued;

pub(super) fn step(cx: &mut FlowContext, input: Input) -> Result<Step, Problem> {
    match input {
        Input::Start if cx.write.checked.is_some() => Ok(Step::Load),
        Input::Start => {
            let read = cx.write.read_for_condition(cx.ctx, cx.cluster_view)?;
            let read = read.or_else(|| read_for_timestamp(cx)).or_else(|| read_for_late_retry(cx));
            Ok(read.map_or(Step::LoadEmpty, Step::Read))
        }
        Input::Read(read) => {
            cx.write.check_read(cx.cluster_view, read)?;
            cx.write.earlier = cx.write.earlier_dot(cx.write.find_in(&read.state))?;
            if cx.write.earlier.is_some() {
                return Ok(Step::Load);
            }
            cx.write.check_is_new(cx.ctx, cx.cluster_view, &read.state)?;
            order_after(cx, &read.state)?;
            Ok(if cx.write.condition.is_some() { Step::Load } else { Step::LoadEmpty })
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

/// Returns the read of a retry whose timestamp may not lose to what has replaced its first attempt: a delete that no
/// longer exists, or a write that followed within the retry's delay.
fn read_for_late_retry(cx: &FlowContext) -> Option<Read> {
    let is_late = cx.write.may_be_collected(cx.ctx, cx.cluster_view)
        || cx.write.unordered_times(cx.ctx, cx.cluster_view).is_some();
    is_late.then(|| Read::of_reachable(cx.ctx, cx.cluster_view, cx.write))
}

/// Continues as if the client had seen the version that was found.
fn order_after(cx: &mut FlowContext, found: &KeyState) -> Result<(), Problem> {
    let KeyState::Lww(Register { winner: Some((_, version)), .. }) = found else { return Ok(()) };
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
    let CommitContext { ctx, issuer, write, draft, .. } = cx;
    let state = draft.state_mut().expect("a write is applied to a loaded draft");
    write.recheck_condition(ctx, &issuer.cluster_view(), state)?;
    let wall = issuer.membership.wall_time(ctx.now);
    let seen = write.context.as_ref().and_then(|context| context.stamp);
    let after = seen.filter(|_| !mutant!(ctx, ClockAlone)).unwrap_or_default();
    let collected = issuer.gc_markers.collected_stamp(&write.target);
    // A retry is timestamped as of its first attempt, so that later writes still win over it. Of the possible times it
    // takes the last, so that it beats the writes that preceded its call.
    let first_sent = write.first_sent(ctx, &issuer.cluster_view());
    let backdated = first_sent.map(|sent| Stamp { millis: sent.end().0, logical: 0 }.max(after.next()));
    if backdated.is_some_and(|stamp| stamp <= collected) {
        // The first attempt may have taken effect and been deleted since.
        return Err(write.first_attempt_unknown());
    }
    let dot = write.checked_dot().unwrap_or_else(|| issuer.membership.issue_register_dot(ctx));
    // The timestamp must also exceed that of a collected delete, which is no longer stored.
    let stamp = issuer.membership.issue_stamp(wall, after.max(collected));
    let issued = Issued { dot, previous: 0, stamp: backdated.map_or(stamp, |first| stamp.min(first)) };
    let register = Register::of(dot, write.change.take_version(issued.stamp, write.mark()));
    let reused = state.sync(&KeyState::Lww(register));
    debug_assert!(reused.is_empty(), "a register reports no dots");
    draft.changed(None);
    Ok(AppliedWrite::new(issued, issued.claim(), 1))
}
