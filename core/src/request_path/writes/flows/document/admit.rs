//! Compares a put with its key's state, and decides whether it must be merged.

use super::stages::Work;
use super::{Document, FlowContext, Read, Stage, Step, Write, step_deadline, successor};
use crate::base::id::Millis;
use crate::model::request::Problem;
use crate::model::version::{Context, DotSet, Era, FIRST_ATTEMPTS, KeyState, Lineage, Past, Siblings};
use crate::request_path::attempt::find_edit;
use crate::request_path::writes::pins::REPLICATION_MS_MAX;

impl Document {
    /// Starts the merge of a put, if it needs one.
    pub(super) fn admit(
        &mut self,
        cx: &mut FlowContext,
        state: &KeyState,
        has_read: bool,
    ) -> Result<Step, Problem> {
        let KeyState::Causal(stored) = state else { unreachable!("a keyspace has one kind") };
        let siblings = &*stored.in_common_era(None);
        // A round applies its writes one after another, and has looked for their earlier attempts.
        let is_checked = cx.write.checked.is_some();
        // However current a rerun's base is, it may contain an earlier attempt.
        let is_rerun = cx.write.is_rerun() && !is_checked;
        if !is_rerun
            && (is_checked || cx.shared.turns.is_idle(&cx.write.target.storage_key))
            && cx.write.is_up_to_date(siblings)
        {
            // If the put has to wait for a dot, it is compared again.
            self.stage = Stage::Admitting { has_read };
            return Ok(Step::Commit);
        }
        self.stage = Stage::Admitting { has_read: true };
        let is_unrelated = cx.write.is_unrelated_to(siblings);
        if is_unrelated && (self.has_searched || cx.write.is_seen_by(siblings)) {
            cx.write.follow_successor(siblings);
            self.client_seen = cx.write.seen();
        }
        let is_behind = cx.write.has_seen_more_than(siblings);
        let seeks_session = !std::mem::replace(&mut self.has_sought_session, true);
        if seeks_session {
            self.awaited_session =
                cx.write.session(cx.cluster_view).filter(|session| !session.is_within(state));
        }
        if !has_read && let Some(read) = catch_up(cx, is_behind) {
            return Ok(Step::Read(if is_unrelated && is_behind {
                successor::read_everywhere(cx, read)
            } else {
                read
            }));
        }
        if seeks_session && self.awaited_session.is_some() {
            // Without a read quorum, any node that can be reached may still have the writes.
            return Ok(Step::Read(Read::best_effort(cx.ctx, cx.write, 1)));
        }
        if let Some(read) = self.check_waiting_siblings(cx, state)? {
            return Ok(Step::Read(read));
        }
        let wall = cx.wall();
        let mut pasts = Vec::new();
        for (dot, version) in siblings.iter().filter(|(_, version)| !version.is_gone(wall)) {
            pasts.push(Past::of(*dot, version));
        }
        // The base is looked up before the put waits, because earlier puts may evict it.
        cx.write.find_base(cx.ctx.config, &mut cx.shared.shown_values, &mut pasts);
        if !is_checked && !cx.shared.turns.enter(&cx.write.target.storage_key, cx.op) {
            return Ok(Step::AwaitTurn(step_deadline(cx)));
        }
        cx.write.recheck_condition(cx.ctx, cx.cluster_view, state)?;
        // No node has a document that was deleted and collected, so a patch's tests fail instead of waiting for it.
        let patches_collected =
            cx.write.is_patch() && is_unrelated && self.has_searched && siblings.is_empty();
        let must_wait = (is_behind && !patches_collected)
            || (cx.write.may_be_among_awaited(siblings, &pasts, wall)
                && !cx.write.is_connected(cx.ctx, cx.cluster_view));
        let work = Work::new(cx.write, state, wall, must_wait);
        let may_be_resent =
            cx.write.is_patch() || is_rerun || !(work.has_seen_all || cx.write.repeats_base());
        if may_be_resent && let Some(issued) = cx.write.edit.and_then(|edit| find_edit(edit, &pasts)) {
            let options = cx.write.merge_options();
            if options.refuse_overlap && options.update.is_none() {
                // Another client made the same change. A retry would have been recognized by its request id.
                return Err(work.changed(cx.cluster_view, cx.write));
            }
            return Ok(Step::Resend(issued));
        }
        cx.write.check_is_new(cx.ctx, cx.cluster_view, state)?;
        if is_rerun && must_wait {
            // If a missing write is an earlier attempt, this value has the edit twice, and no join could undo that.
            return Err(Problem::Stale { missing: Vec::new() });
        }
        if self.awaited_session.as_ref().is_some_and(|session| !session.is_within(state)) {
            // The patch would be concurrent with an earlier write of its own client, and could lose to it.
            return Err(Problem::Stale { missing: Vec::new() });
        }
        cx.write.inputs = Some(Box::new(stored.clone()));
        self.run_stage(cx, Box::new(work), |merger, _| merger.join())
    }
}

/// Returns the read that fetches what this node lacks, if the put needs one. A put that cannot catch up is stored as a
/// sibling.
fn catch_up(cx: &FlowContext, is_behind: bool) -> Option<Read> {
    // A patch must edit the latest value.
    if !(is_behind || cx.write.is_patch()) {
        return None;
    }
    let read = Read::of_quorum(cx.write, cx.write.early_deadline(cx.ctx));
    read.check_possible(cx.cluster_view, cx.write).ok()?;
    let at_least = cx.write.context.as_ref().filter(|_| is_behind).map(Context::required).unwrap_or_default();
    Some(Read { at_least, ..read })
}

/// Returns the writes of a lineage since its era began. An editor's era can start with earlier writes.
fn written_in_era(lineage: &Lineage, pasts: &[Past]) -> DotSet {
    let ancestors = pasts.iter().flat_map(Past::ancestors);
    let bases = ancestors.filter(|kept| kept.dot.is_none() && kept.lineage.era == lineage.era);
    match bases.min_by_key(|kept| kept.lineage.depth()) {
        Some(start) => lineage.dots.minus(&start.lineage.dots),
        None => lineage.dots.clone(),
    }
}

impl Write {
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

    /// Returns whether the client's value has edits that these versions lack. A merge would take them for removals.
    fn has_seen_more_than(&self, siblings: &Siblings) -> bool {
        let Some(context) = &self.context else { return false };
        if let Some(parent) = &context.parent {
            let current = Lineage::of_siblings(siblings);
            if parent.lineage.intersection(&current).is_some() {
                return !parent.lineage.within(&current);
            }
            // A collected key has no writes, whatever its context covers. A merge would drop the put's era, which
            // relates it to the puts of other clients.
            if siblings.is_empty() && parent.lineage.hashed_era().is_some() && !self.is_patch() {
                return true;
            }
        }
        !self.is_seen_by(siblings)
    }

    /// Returns whether another attempt of this request may be in the document without its id, because another
    /// client built on it and brought it here. A merge would then apply it twice. A put waits as a sibling. A patch without
    /// a context fails as `Stale` instead, because a sibling would make all later patches fail.
    fn may_be_among_awaited(&self, siblings: &Siblings, pasts: &[Past], wall: Millis) -> bool {
        if !self.has_other_attempt(siblings) {
            return false;
        }
        // What the client read before its first attempt cannot contain that.
        let read = self
            .parent()
            .filter(|_| !self.is_rerun())
            .map(|parent| parent.lineage.clone())
            .unwrap_or_default();
        let (current, mut awaited) = (Lineage::of_siblings(siblings), siblings.awaited());
        // An editor's value also has edits that its lineage does not list, and that arrive with its last merge.
        if current.era != read.era
            && matches!(current.era, Some(Era::Submitted { merge, .. }) if !siblings.received().contains(merge))
        {
            let ago_ms = self.request.as_ref().and_then(|request| request.retry_of_ms_ago).unwrap_or(0);
            let after_merge = written_in_era(&current, pasts);
            let is_merge_older = pasts.iter().flat_map(|past| past.edits.iter()).any(|edit| {
                after_merge.contains(edit.dot)
                    && wall.since(edit.at) > ago_ms.saturating_add(REPLICATION_MS_MAX)
            });
            if !is_merge_older {
                return true;
            }
            // A merge from long before this request cannot have it, and may never arrive. Nor can the writes before it.
            awaited = awaited.minus(&current.dots.minus(&after_merge));
        }
        !awaited.within(&read.dots)
    }

    /// Returns whether the key's context covers all writes that the client knows.
    fn is_seen_by(&self, siblings: &Siblings) -> bool {
        let required = self.context.as_ref().map(Context::required).unwrap_or_default();
        required.without(&[FIRST_ATTEMPTS]).within(siblings.seen())
    }
}
