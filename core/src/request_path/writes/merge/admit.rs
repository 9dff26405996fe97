//! Compares a put with its key's state, and decides whether it must be merged.

use super::stages::Work;
use super::{Stage, Write, Writes};
use crate::base::id::{Millis, OpId};
use crate::base::mutant::mutant;
use crate::model::quorum::{Count, Scope};
use crate::model::request::Problem;
use crate::model::version::{Context, KeyState, Lineage, Past, SKEW_MS_MAX, Siblings};
use crate::request_path::admitted::Admitted;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::request_path::writes::Action;
use crate::runtime::draft::Issued;
use crate::runtime::step::StepContext;

/// What happens next to a write whose key's draft is at hand.
pub(in crate::request_path::writes) enum Admission {
    /// It is stored now.
    Store,
    /// It asks for the draft again later.
    Wait,
    /// The version with this dot already contains it.
    Resend(Issued),
}

impl Writes {
    /// Starts the merge of a put, if it needs one.
    pub(in crate::request_path::writes) fn admit_to_merge(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        state: &KeyState,
        op: OpId,
    ) -> Result<Admission, Problem> {
        let (Some(write), KeyState::Causal(siblings)) = (self.writes.get_mut(&op), state) else {
            return Ok(Admission::Store);
        };
        if write.merge.as_ref().is_none_or(|merge| merge.stage == Stage::Ready) {
            return Ok(Admission::Store);
        }
        let storage_key = write.target.storage_key.clone();
        if self.merge_queues.is_idle(&storage_key) && write.is_up_to_date(siblings) {
            return Ok(Admission::Store);
        }
        let is_behind = write.has_seen_more_than(siblings) && !mutant!(ctx, MergesWhenBehind);
        if let Some(read) = write.catch_up(ctx, cluster_view, op, is_behind) {
            self.actions.push(read);
            return Ok(Admission::Wait);
        }
        let wall = cluster_view.membership.wall_time(ctx.now);
        let mut pasts = Vec::new();
        for (dot, version) in siblings.iter().filter(|(_, version)| !version.is_gone(wall)) {
            pasts.push(Past::of(*dot, version));
        }
        // The base is looked up before the put waits, because earlier puts may evict it.
        write.find_base(&mut self.shown_values, &mut pasts);
        if !self.merge_queues.enter(&storage_key, op) {
            write.wait(ctx, op, Stage::Queued { finished: self.merge_queues.finished(&storage_key) });
            return Ok(Admission::Wait);
        }
        write.recheck_condition(ctx, cluster_view, state)?;
        let work = Work::new(ctx, write, state, wall, is_behind);
        if let Some(issued) = write.find_resent(&pasts, wall, work.has_seen_all)? {
            if write.merge.as_ref().is_some_and(|merge| merge.options.refuse_overlap) {
                // Another client made the same change. A retry would have been recognized by its request id.
                return Err(work.changed(cluster_view, write));
            }
            return Ok(Admission::Resend(issued));
        }
        write.inputs = Some(Box::new(siblings.clone()));
        self.begin_merge(ctx, cluster_view, op, work);
        Ok(Admission::Wait)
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
        }
        !context.required().within(siblings.seen())
    }

    /// Returns the read that fetches what this node lacks, if the put needs one and has not had its chance.
    fn catch_up(
        &mut self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        is_behind: bool,
    ) -> Option<Action> {
        let has_read = std::mem::replace(&mut self.merge.as_mut()?.has_read, true);
        // A patch must edit the latest value, and a retry must find its first attempt.
        let needs_latest = self.is_patch() || self.retry_of_ms_ago().is_some();
        if has_read || !(is_behind || needs_latest) {
            return None;
        }
        let need = Count::of_reads(&self.target.entry.settings).within(Scope::Local);
        let required = cluster_view.requirement(&self.target, need);
        if !required.primaries.contains(&ctx.config.node)
            || required.check(cluster_view.reachable(&required.primaries)).is_err()
        {
            return None;
        }
        let deadline = ctx.now.after(self.deadline.since(ctx.now) / 3);
        let (target, origin) = (self.target.clone(), Origin::Owner);
        let admitted = Admitted { origin, target, need, sloppy: false, deadline, required };
        let seen = self.context.as_ref().filter(|_| is_behind).map(Context::required).unwrap_or_default();
        Some(Action::PreRead { write: op, admitted, at_least: Context { seen, ..Context::default() } })
    }

    /// Returns a live version that already contains this edit. Fails for a retry that is too old to tell.
    fn find_resent(
        &self,
        pasts: &[Past],
        wall: Millis,
        has_seen_all: bool,
    ) -> Result<Option<Issued>, Problem> {
        let Some(edit) = self.merge.as_ref().and_then(|merge| merge.edit) else { return Ok(None) };
        if !self.is_patch() && (has_seen_all || self.repeats_base()) {
            return Ok(None);
        }
        for past in pasts.iter().filter(|past| past.edits.contains(edit)) {
            let version = &past.ancestors()[0];
            if let Some(dot) = version.dot {
                return Ok(Some(Issued { dot, previous: dot.counter - 1, stamp: version.stamp }));
            }
        }
        if let Some(ago_ms) = self.retry_of_ms_ago() {
            let first_attempt = Millis(wall.0.saturating_sub(ago_ms).saturating_sub(SKEW_MS_MAX));
            if pasts.iter().any(|past| past.edits.may_have_evicted(first_attempt)) {
                return Err(self.first_attempt_unknown());
            }
        }
        Ok(None)
    }
}
