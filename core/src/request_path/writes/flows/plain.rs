//! A write that replaces the siblings that its client saw, and leaves the others.
//!
//! ```text
//!   (validate) ─▶ (read) ─▶ load ─▶ commit
//! ```
//!
//! This is every write of a `siblings` or resolver keyspace, except for the puts that `document` merges first.

use super::{AppliedWrite, Change, Commit, CommitContext, FlowContext, Input, Step, Write, seen_after};
use crate::base::id::{Dot, Millis};
use crate::base::limits::CLIENT_STATE_BYTES_MAX;
use crate::base::mutant::mutant;
use crate::model::catalog::DeleteSemantics;
use crate::model::request::Problem;
use crate::model::version::context::SPANS_ALERT;
use crate::model::version::edit_log::EditLog;
use crate::model::version::{
    Context, Deletion, DotSet, FIRST_ATTEMPTS, KeyState, Lineage, Parent, Past, RequestMark, Shown, Siblings,
    Version, filled,
};
use crate::protocol::event::{Effect, Notice};
use crate::request_path::attempt::context_hash;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::ancestors::replaced_by;
use crate::request_path::writes::condition::Condition;
use crate::runtime::draft::{Applied, Draft, Issued};
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// The most spans in the context of a reply to a document's write. The write itself stands for all that it replaced.
const DOCUMENT_SPANS_MAX: usize = 64;

pub(super) fn step(cx: &mut FlowContext, input: Input) -> Result<Step, Problem> {
    if let Input::Start = input
        && cx.cluster_view.merges_at_write(&cx.write.target.entry)
    {
        cx.write.edit = cx.write.edit_id();
    }
    match input {
        Input::Start if needs_current_state(cx) => Ok(cx.catch_up().map_or(Step::Load, Step::Read)),
        Input::Start => {
            Ok(cx.write.read_for_condition(cx.ctx, cx.cluster_view)?.map_or(Step::Load, Step::Read))
        }
        Input::Read(read) if needs_current_state(cx) => Ok(cx.load_after(read)),
        Input::Read(read) => {
            cx.write.check_read(cx.cluster_view, read)?;
            Ok(Step::Load)
        }
        Input::Loaded(state) if cx.write.is_outdated_resolution(cx.cluster_view, state) => {
            Err(Problem::Stale { missing: Vec::new() })
        }
        Input::Loaded(state) => {
            cx.write.cover_by_edits(state, cx.wall());
            if cx.write.checked.is_some() || !cx.write.attempt.is_some_and(|it| it.may_be_retry) {
                return Ok(Step::Commit);
            }
            let earlier = cx.write.earlier_dot(cx.write.find_in_log(state, cx.wall()))?;
            Ok(earlier.map_or(Step::Commit, Step::Resend))
        }
        Input::Repeated(_, issued) => Ok(Step::Resend(issued)),
        _ => unreachable!("a plain write takes no such step"),
    }
}

impl Write {
    /// Lets the context cover a document's version only if it covers all of its edits. For a delete, or a put that follows
    /// one, any attempt of each edit will do.
    pub(super) fn cover_by_edits(&mut self, state: &KeyState, wall: Millis) {
        let is_delete = matches!(self.change, Change::Delete { receipt: None });
        let (KeyState::Causal(siblings), Some(context)) = (state, &mut self.context) else { return };
        let follows_delete = context.parent.as_ref().is_some_and(|parent| parent.shown == Shown::Nothing);
        // A write-back has read whole versions.
        if self.request.is_some() && siblings.has_edit_log() {
            context.seen = context.seen.minus(&siblings.seen_in_part(context, wall));
        }
        if is_delete || follows_delete {
            context.seen.join(&siblings.seen_as_attempts(context));
        }
    }
}

/// Returns whether a write without a condition would go wrong on a copy that has missed writes.
fn needs_current_state(cx: &FlowContext) -> bool {
    // A retry must find its first attempt. A patch reads later in any case. A rerun's client has just read, and a second
    // read would make it lose every race for a busy field.
    let seeks_attempt = cx.write.is_retry() && !cx.write.is_patch() && !cx.write.is_rerun();
    cx.write.condition.is_none() && (seeks_attempt || is_delete_of_document(cx.write, cx.cluster_view))
}

/// Returns whether the write is a merged delete of a document that loses to concurrent edits.
fn is_delete_of_document(write: &Write, cluster_view: &ClusterView) -> bool {
    matches!(write.change, Change::Delete { receipt: None })
        && write.checked.is_none()
        && write.target.entry.settings.delete_semantics == DeleteSemantics::UpdateWins
        && cluster_view.merges_at_write(&write.target.entry)
}

/// Checks the write against the state, issues a dot, and supersedes what the client saw.
pub(super) fn commit(cx: &mut CommitContext) -> Result<Commit<Applied>, Problem> {
    let CommitContext { ctx, issuer, shared, write, draft } = cx;
    let state = draft.state().expect("a write is applied to a loaded draft");
    let wall = issuer.membership.wall_time(ctx.now);
    write.check_is_new(ctx, &issuer.cluster_view(), state)?;
    write.recheck_condition(ctx, &issuer.cluster_view(), state)?;
    write.check_leaves_no_sibling(&issuer.cluster_view(), state, wall)?;
    let KeyState::Causal(stored) = state else { unreachable!("a keyspace has one kind") };
    let (known, mut seen) = (state.seen(), write.seen());
    let has_log = write.has_edit_log(&issuer.cluster_view(), stored);
    let created = created(write, &issuer.cluster_view(), state, wall);
    issuer.observe(ctx, draft, &seen, &known);
    if seen.first_attempts() > 0 && seen.without(&[FIRST_ATTEMPTS]).within(&known) {
        // The key has the client's retries, so GC has retired the dots that it lacks. A client that never reads would
        // otherwise bring them back with every put.
        seen = seen.intersection(&known);
    }
    check_sibling_limit(&issuer.cluster_view(), wall, draft, &seen, &write.change)?;
    let Some(issued) = issuer.issue_for(ctx, write, &mut shared.last_dots, draft, &known) else {
        return Ok(Commit::Needs(Applied::NoDot));
    };
    let (mark, ancestry, log, replaced) = if has_log {
        let recorded = write.record(ctx, &issuer.cluster_view(), &mut shared.full_reads, draft, issued);
        seen = recorded.seen;
        let mark = mark_of(write).zip(write.attempt).map(|(mark, attempt)| mark.with_rank(attempt.rank()));
        (mark, None, Some(Box::new(recorded.log)), Some(recorded.replaced))
    } else {
        let mark = cover_earlier_attempts(write, ctx, &known, &mut seen);
        (
            mark,
            write.ancestry(ctx, &issuer.cluster_view(), &shared.shown_values, stored, (issued, mark)),
            None,
            None,
        )
    };
    let Some(KeyState::Causal(siblings)) = draft.state_mut() else { unreachable!("a keyspace has one kind") };
    let settings = &write.target.entry.settings;
    // A resolver's delete can be undone, so it leaves the log as it is.
    let deletion = match (&write.change, settings.conflict_log_ms) {
        (Change::Delete { receipt: None }, Some(_)) => Deletion::of(siblings, issued.dot, &seen),
        _ => None,
    };
    let delete_wins = settings.delete_semantics == DeleteSemantics::DeleteWins;
    let version = Version { created, ancestry, log, ..write.change.take_version(issued.stamp, mark) };
    let parent = version.has_history().then(|| {
        let shown = Shown::of(version.content.value().map(|value| &value[..]));
        let lineage = Lineage::of_version(issued.dot, &version).for_client(version.defers_era());
        Box::new(Parent { lineage, shown })
    });
    let replaced = if !mutant!(ctx, ContextIgnored) {
        replaced.or_else(|| replaced_by(ctx, &version, siblings, &seen))
    } else {
        Some(DotSet::new())
    };
    let before = is_delete_of_document(write, &issuer.cluster_view()).then(|| siblings.clone());
    siblings.write(replaced.as_ref().unwrap_or(&seen), issued.dot, issued.previous, version);
    if let Some(before) = before.filter(|before| outlasts_delete(before, siblings, write, wall)) {
        *siblings = before.clone();
        return Err(write.changed(&issuer.cluster_view(), &KeyState::Causal(before), wall));
    }
    if let Some(deletion) = deletion
        && (delete_wins || siblings.visible().all(|(_, version)| version.is_gone(wall)))
    {
        let (keyspace, key) = (write.target.entry.name.clone(), write.target.key.clone());
        write.notify_once_chosen(ctx, Notice::Deleted { keyspace, key, deletion: Box::new(deletion) });
    }
    let settled_at = write.settled_at(ctx, issuer.membership);
    if siblings.done().has_surplus(settled_at) && !write.awaits_attempts(ctx, &issuer.cluster_view()) {
        siblings.forget_requests(settled_at);
    }
    let spans = siblings.seen().spans().len();
    if spans >= SPANS_ALERT {
        ctx.counters.large_contexts += 1;
        // Report only the write that crosses the threshold.
        if known.spans().len() < SPANS_ALERT {
            let (keyspace, key) = (write.target.entry.name.clone(), write.target.key.clone());
            ctx.effects.push(Effect::Notice(Notice::LargeContext { keyspace, key, spans }));
        }
    }
    let applied_write =
        AppliedWrite::new(issued, seen_after(ctx, seen, &known, issued), siblings.len_distinct(wall));
    draft.changed(None);
    Ok(Commit::Done(AppliedWrite { parent, created, ..applied_write }))
}

/// Returns whether a delete has left a value that may belong to the document that its client saw. A document cannot be
/// taken apart, so one unseen edit keeps all of it.
fn outlasts_delete(before: &Siblings, after: &Siblings, write: &Write, wall: Millis) -> bool {
    let seen = write.context.as_ref().map(Context::edits).unwrap_or_default();
    let needed = || {
        let deleted = before.iter().filter(|version| before.is_seen_in(&seen, version));
        DotSet::union([&seen, &EditLog::of(deleted).awaited()].into_iter())
    };
    after.visible().filter(|(_, version)| !version.is_gone(wall)).any(|entry @ (dot, version)| {
        if version.log.is_some() {
            // Even a new document may be another attempt of a write that has not arrived.
            let needed = needed();
            return !needed.within(&before.seen_or_inherited())
                || !EditLog::of([entry].into_iter()).is_independent_of(&needed);
        }
        let lineage = Lineage::of_version(*dot, version);
        lineage.era.is_some() || !lineage.dots.intersection(&seen).is_empty()
    })
}

/// Returns when the key of a write to `state` was created.
fn created(write: &Write, cluster_view: &ClusterView, state: &KeyState, wall: Millis) -> Millis {
    let (stored, context) = (state.created(wall), write.context.as_ref());
    if let Some(merged) = &write.merged_context
        && merged.parent.as_ref().is_some_and(|parent| parent.shown != Shown::Nothing)
    {
        return stored;
    }
    let has_ended = |context: &Context| !state.is_live(wall) && context.is_within(state);
    match context {
        Some(context)
            if !context.saw_no_value()
                && !has_ended(context)
                && write.condition != Some(Condition::Absent) =>
        {
            context.created
        }
        _ => cluster_view.creation_after(
            &write.target,
            context.map_or(stored, |it| it.created.max(stored)),
            wall,
        ),
    }
}

/// Shortens the reply's context. A retry gets the context that its earlier attempt would have got.
pub(super) fn prepare_reply(cx: &FlowContext, state: &KeyState, applied_write: &mut AppliedWrite) {
    let KeyState::Causal(siblings) = state else { unreachable!("a keyspace has one kind") };
    if let Some(earlier) = cx.write.earlier {
        applied_write.created = state.created(cx.cluster_view.membership.wall_time(cx.ctx.now));
        if let Some(mark) = siblings
            .mark_of(earlier.dot)
            .filter(|mark| cx.write.mark().is_some_and(|own| own.request() == mark.request()))
            && mark.earlier_attempts().within(siblings.seen())
        {
            applied_write.seen.join(&mark.earlier_attempts());
        }
        applied_write.parent = cx
            .write
            .target
            .if_ancestors(|| {
                written_earlier(siblings, earlier.dot)
                    .or_else(|| deleted_earlier(cx.write, siblings, earlier))
            })
            .flatten();
    }
    let own = siblings.iter().find(|(dot, _)| *dot == applied_write.issued.dot);
    if let Some(log) = own.and_then(|(_, version)| version.log.as_ref()) {
        // The client's next write must replace all that this version stands for, as after a read.
        let seen = DotSet::union([&applied_write.seen, &log.dots].into_iter());
        if seen.spans().len() <= DOCUMENT_SPANS_MAX {
            applied_write.seen = seen;
        }
    }
    if !siblings.has_edit_log() {
        applied_write.seen = filled(&applied_write.seen, siblings);
    } else if applied_write.seen.spans().len() > DOCUMENT_SPANS_MAX {
        // A dead dot may be another client's edit, which a delete with this context would count as seen.
        applied_write.seen = applied_write.issued.claim();
    }
}

fn mark_of(write: &Write) -> Option<RequestMark> {
    Some(write.mark()?.with_context(context_hash(write.request.as_ref()?)))
}

/// Adds the write's earlier attempts to `seen`, if this is a retry, or the key or the client knows of one. Returns
/// the mark to store the write under.
fn cover_earlier_attempts(
    write: &Write,
    ctx: &StepContext,
    known: &DotSet,
    seen: &mut DotSet,
) -> Option<RequestMark> {
    let (attempt, mark) = (write.attempt?, mark_of(write)?);
    let may_cover = write.is_retry() && known.has_room_for_first_attempt();
    // An attempt that arrives after a later one must not be covered at once.
    let lowest = known.uncovered_rank(mark).max(seen.uncovered_rank(mark));
    let stored = mark.with_rank(if may_cover { attempt.rank().max(lowest) } else { lowest });
    if !mutant!(ctx, RetryKeepsFirstAttempt) {
        seen.join(&stored.earlier_attempts());
    }
    Some(stored)
}

/// Returns the parent for the reply to a retry, if the version of the first attempt is live or kept as an
/// ancestor.
fn written_earlier(siblings: &Siblings, dot: Dot) -> Option<Box<Parent>> {
    siblings.iter().find_map(|(live, version)| {
        let mut past = Past::of(*live, version);
        let index = past.ancestors().iter().position(|ancestor| ancestor.dot == Some(dot))?;
        // An expired put is no delete, even if its bytes have been dropped.
        let is_put = if index == 0 { !version.is_delete() } else { past.ancestors()[index].has_value };
        let shown = match past.value(index) {
            None if is_put => Shown::Unknown,
            value => Shown::of(value.as_deref()),
        };
        let lineage = past.ancestors()[index].lineage.clone().for_client(version.defers_era());
        Some(Box::new(Parent { lineage, shown }))
    })
}

/// Like [`written_earlier`], for a delete that has been replaced or collected. Without a parent, the client's next put
/// would begin an era, and could not be joined with the document that replaced the delete.
fn deleted_earlier(write: &Write, siblings: &Siblings, earlier: Issued) -> Option<Box<Parent>> {
    let (Change::Delete { .. }, Some(context)) = (&write.change, &write.context) else { return None };
    let mut lineage = match &context.parent {
        Some(parent) => parent.lineage.clone(),
        None if context.seen.is_empty() => Lineage::default(),
        None => return None,
    };
    let listed = siblings.requests().find(|listed| listed.dot == earlier.dot);
    lineage.dots.join(&listed.map_or_else(|| DotSet::only(earlier.dot), |listed| listed.span()));
    let lineage = lineage.for_client(write.target.entry.settings.merge_at_write);
    Some(Box::new(Parent { lineage, shown: Shown::Nothing }))
}

/// Rejects a write that would exceed a key's sibling or size limit (R12). A write that covers no live sibling
/// counts as blind, whether its context is empty, stale or absent.
fn check_sibling_limit(
    cluster_view: &ClusterView,
    now: Millis,
    draft: &Draft,
    seen: &DotSet,
    change: &Change,
) -> Result<(), Problem> {
    let Some(state @ KeyState::Causal(siblings)) = draft.state() else { return Ok(()) };
    let limit = draft.target.entry.settings.siblings_max;
    let count = siblings.len_distinct(now) as u32;
    let is_blind = !siblings.iter().any(|(dot, _)| seen.contains(*dot));
    let is_one_too_many = is_blind && count >= limit;
    let is_same = |(dot, version): &(Dot, Version), value: &Bytes| {
        !seen.contains(*dot) && version.content.value() == Some(value)
    };
    let put_bytes = match change {
        Change::Put { value, .. } if !siblings.iter().any(|entry| is_same(entry, value)) => value.len(),
        _ => 0,
    };
    let after = siblings.size_bytes(seen) + put_bytes;
    let grows = put_bytes > 0 && after > siblings.size_bytes(&DotSet::new());
    let is_too_large = grows && after > CLIENT_STATE_BYTES_MAX;
    if !is_one_too_many && !is_too_large {
        return Ok(());
    }
    let context = cluster_view.context_token_for_state(&draft.target, state, now);
    let (size_bytes, limit_bytes) = (after as u64, CLIENT_STATE_BYTES_MAX as u64);
    Err(Problem::SiblingLimit { siblings: count, limit, size_bytes, limit_bytes, context })
}
