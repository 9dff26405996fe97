//! Compares a put with its key's state, and decides whether it must be merged.

use super::stages::{Standing, Work};
use super::{Document, FlowContext, Read, Stage, Step, Write, step_deadline};
use crate::model::quorum::{Count, Scope};
use crate::model::request::Problem;
use crate::model::version::edit_log::EditLog;
use crate::model::version::{Context, DotSet, KeyState, Lineage, Shown, Siblings};
use crate::request_path::attempt::find_edit;

/// A put that may be a resend is merged all the same once its key has this many versions, so that the key stays writable.
const UNMERGED_MAX: usize = 8;

impl Document {
    /// Starts the merge of a put, if it needs one.
    pub(super) fn admit(
        &mut self,
        cx: &mut FlowContext,
        state: &KeyState,
        has_read: bool,
    ) -> Result<Step, Problem> {
        let KeyState::Causal(siblings) = state else { unreachable!("a keyspace has one kind") };
        cx.write.cover_by_edits(state, cx.wall());
        let known = siblings.seen_or_inherited();
        let edits = cx.write.context.as_ref().map(Context::edits).unwrap_or_default();
        let has_log = cx.write.has_edit_log(cx.cluster_view, siblings);
        // A merge would take the edits that these versions lack for the client's own.
        let is_behind =
            if has_log { !edits.within(&known) } else { cx.write.has_seen_more_than(siblings, &edits) };
        cx.write.logged = None;
        // A round applies its writes one after another, and has looked for their earlier attempts.
        let is_checked = cx.write.checked.is_some();
        // However current a rerun's base is, it may contain an earlier attempt.
        let is_rerun = cx.write.is_rerun() && !is_checked;
        if !is_rerun
            && !(is_behind && has_log)
            && (is_checked || cx.shared.turns.is_idle(&cx.write.target.storage_key))
            && cx.write.is_up_to_date(siblings)
        {
            // If the put has to wait for a dot, it is compared again.
            self.stage = Stage::Admitting { has_read };
            return Ok(Step::Commit);
        }
        self.stage = Stage::Admitting { has_read: true };
        let seeks_session = !std::mem::replace(&mut self.has_sought_session, true);
        if seeks_session {
            // The patch's own read may yet hide an edit that was shown early.
            let session = cx.write.session(cx.cluster_view);
            self.awaited_session = session.filter(|it| !it.is_within(state) || it.has_shown_early());
        }
        if !has_read && let Some(read) = catch_up(cx, is_behind) {
            return Ok(Step::Read(read));
        }
        if seeks_session && self.awaited_session.is_some() {
            // Without a read quorum, any node that can be reached may still have the writes.
            return Ok(Step::Read(Read::best_effort(cx.ctx, cx.write, 1)));
        }
        if cx.write.has_only_base() && !self.has_read_quorum {
            // The base may have a checked write that this node lacks, and that a replay would apply after the put.
            return Err(Problem::Stale { missing: Vec::new() });
        }
        if is_behind && !self.are_missing_lost(cx.ctx, cx.cluster_view, cx.write) {
            let collected = cx.cluster_view.gc_markers.collected_dots(&cx.write.target.storage_key);
            let unarrived = edits.minus(&known).minus(&collected.unwrap_or_default());
            let lacks_base = !unarrived.is_empty() && !cx.write.is_up_to_date(siblings);
            if is_checked && lacks_base && cx.write.edits_one_value() {
                return Err(cx.write.changed(cx.cluster_view, state, cx.wall()));
            }
            cx.write.logged.get_or_insert_default().unarrived = unarrived;
        }
        let wall = cx.wall();
        let mut log = siblings.edit_log(wall);
        cx.write.identify_creation(&log, state.is_live(wall));
        // The base is looked up before the put waits, because earlier puts may evict it.
        cx.write.find_base(cx.ctx.config, &mut cx.shared.shown_values, siblings, &mut log, wall);
        if !is_checked && !cx.shared.turns.enter(&cx.write.target.storage_key, cx.op) {
            return Ok(Step::AwaitTurn(step_deadline(cx)));
        }
        cx.write.recheck_condition(cx.ctx, cx.cluster_view, state)?;
        let mut awaited = awaited_attempts(cx, siblings, has_log.then_some(&log), &edits);
        // Only a primary's copy gets what a read finds.
        if !awaited.is_empty() && cx.is_primary() && cx.write.is_connected(cx.ctx, cx.cluster_view) {
            if self.has_searched {
                awaited = DotSet::new();
            } else if !std::mem::replace(&mut self.has_sought_attempts, true) {
                return Ok(Step::Read(search(cx, awaited)));
            }
        }
        let may_be_awaited = !awaited.is_empty();
        // If no node has the client's writes, they were deleted and collected. A patch's tests then fail instead of waiting.
        let is_current = !may_be_awaited && (!is_behind || (self.has_searched && siblings.is_empty()));
        let standing = Standing {
            is_behind,
            is_current,
            must_wait: may_be_awaited || (is_behind && !has_log),
            is_beyond_memory: log.may_have_forgotten(&edits, &known),
            has_log,
        };
        let work = Work::new(cx.write, state, wall, standing);
        let may_be_resent =
            cx.write.is_patch() || is_rerun || is_behind || !(work.has_seen_all || cx.write.repeats_base());
        if may_be_resent
            && let Some(edit) = cx.write.edit.filter(|edit| log.has(*edit))
            && let Some(issued) = find_edit(edit, siblings, wall)
        {
            let options = cx.write.merge_options();
            if options.refuse_overlap && options.update.is_none() {
                // Another client made the same change. A retry would have been recognized by its request id.
                return Err(cx.write.changed(cx.cluster_view, state, wall));
            }
            return Ok(Step::Resend(issued));
        }
        cx.write.check_is_new(cx.ctx, cx.cluster_view, state)?;
        if is_rerun && !is_current {
            // If a missing write is an earlier attempt, this value has the edit twice, and no join could undo that.
            return Err(Problem::Stale { missing: Vec::new() });
        }
        if self
            .awaited_session
            .as_ref()
            .is_some_and(|it| !it.is_within(state) || it.is_hidden_in(state, wall))
        {
            // The patch would be concurrent with an earlier write of its own client, and could lose to it.
            return Err(Problem::Stale { missing: Vec::new() });
        }
        cx.write.inputs = Some(Box::new(siblings.clone()));
        cx.write.logged.get_or_insert_default().follows_only = may_be_awaited.then(|| {
            let mut earlier = log.before_awaiting(&awaited, &known);
            if let Some(context) = &cx.write.context {
                earlier.join(&log.named_in(context));
                earlier.join(&context.saves.intersection(&known));
            }
            earlier
        });
        self.run_stage(cx, Box::new(work), |merger, _| merger.join())
    }
}

/// Returns the missing writes that may be an earlier attempt of a put. Another client may have built on that attempt, and
/// brought its own edit here, which the put must then not overwrite.
fn awaited_attempts(cx: &FlowContext, siblings: &Siblings, log: Option<&EditLog>, edits: &DotSet) -> DotSet {
    let write = &*cx.write;
    let has_room = siblings.len() < UNMERGED_MAX.min(write.target.entry.settings.siblings_max as usize);
    let may_be_resend = has_room && write.checked.is_none() && !write.has_edit_id_of_request();
    let awaited = match log {
        Some(log) if write.is_retry() || may_be_resend => {
            let missing = log.awaited().minus(&siblings.seen_or_inherited());
            let earliest = write.earliest_attempt(cx.ctx, cx.cluster_view);
            let before = earliest.map(|earliest| log.needed_before(earliest)).unwrap_or_default();
            let of_retry = write.is_retry().then(|| missing.minus(&before));
            // A resend can be retried too, and its age then says nothing of the edit's first attempt.
            let of_resend = may_be_resend.then(|| missing.minus(&log.needed_earlier_than(edits)));
            DotSet::union(of_retry.iter().chain(&of_resend))
        }
        // Without a log, the key's context covers the missing writes, so no read could look for them.
        None if write.is_retry() && !write.is_connected(cx.ctx, cx.cluster_view) => siblings.awaited(),
        _ => DotSet::new(),
    };
    if write.is_rerun() {
        awaited
    } else if write.edits_one_value() {
        // Every attempt came after the writes that its client had seen. A creation's context may have gained later ones.
        awaited.after(edits)
    } else {
        awaited.minus(edits)
    }
}

/// Returns the read that fetches what this node lacks, if the put needs one.
fn catch_up(cx: &FlowContext, is_behind: bool) -> Option<Read> {
    // A patch must edit the latest value, which a round has. A base alone does not say which writes it has.
    if !(is_behind || (cx.write.is_patch() && cx.write.checked.is_none()) || cx.write.has_only_base()) {
        return None;
    }
    let read = Read::of_quorum(cx.write, cx.write.early_deadline(cx.ctx));
    read.check_possible(cx.cluster_view, cx.write).ok()?;
    Some(cx.write.context.as_ref().filter(|_| is_behind).map_or(read, |context| search(cx, context.edits())))
}

/// Returns a read that asks all nodes that can be reached, until it has found these writes.
fn search(cx: &FlowContext, writes: DotSet) -> Read {
    let read = Read::of_quorum(cx.write, cx.write.early_deadline(cx.ctx));
    let need =
        Count::Exactly(cx.cluster_view.requirement(&cx.write.target, read.need).needed).within(Scope::Global);
    Read { need, sloppy: true, at_least: writes, ..read }
}

impl Write {
    /// Returns whether the put's base stands in for its context.
    fn has_only_base(&self) -> bool {
        self.edits_one_value() && self.context.as_ref().is_some_and(|context| context.edits().is_empty())
    }

    /// Returns whether the client had a document, and neither siblings nor a missing key.
    pub(super) fn edits_one_value(&self) -> bool {
        let parent = self.context.as_ref().and_then(|context| context.parent.as_ref());
        parent.is_some_and(|parent| matches!(parent.shown, Shown::Value(_)))
    }

    /// Returns whether this is a put whose client had exactly the stored version, which is the usual case.
    fn is_up_to_date(&self, siblings: &Siblings) -> bool {
        let Some(context) = self.context.as_ref().filter(|_| !self.is_patch()) else { return false };
        match (siblings.iter().next(), &context.parent) {
            (None, None) => context.requires.is_none(),
            (Some((dot, version)), Some(parent)) => {
                siblings.len() == 1
                    && context.seen.contains(*dot)
                    && parent.lineage == Lineage::of_version(*dot, version)
            }
            _ => false,
        }
    }

    /// Returns whether the client's value has `edits` that these versions lack, none of which has an edit log.
    fn has_seen_more_than(&self, siblings: &Siblings, edits: &DotSet) -> bool {
        let current = Lineage::of_siblings(siblings);
        match self.parent().filter(|parent| parent.lineage.intersection(&current).is_some()) {
            Some(parent) => !parent.lineage.within(&current),
            None => !edits.within(siblings.seen()),
        }
    }
}
