//! Refuses a marked retry of a merged write if its key may have forgotten the first attempt (R19).
//!
//! A key lists only its latest requests, and none once it is collected. So a retry that is not listed counts as new only
//! if the key's memory reaches back to when the first attempt was sent. See `docs/decisions/retries.md`.
//!
//! A coordinator may have been away, so it first reads R primaries if it can. How far the memory reaches depends on the
//! policy. A full list of replaced marks reaches back to its eighth newest. An edit log records when it began, and the
//! time of the newest id that it has dropped. A lattice recognizes a write while that is in its value, so it keeps the
//! time of its last delete, and `milestones` bounds how many ids a replicated type has dropped. A collected key leaves
//! only a GC marker, which a restart loses, so the identity record keeps the time of the latest removed write.
//!
//! An `lww` key lists nothing, so the timestamp must order the retry. If the key's last write falls between the bounds
//! on when the first attempt was sent, neither order is known. A blind retry can also lose to a slightly earlier write
//! from a node whose clock is ahead.

use super::{Change, Write};
use crate::base::id::Millis;
use crate::base::mutant::mutant;
use crate::model::recent::KEPT_MS;
use crate::model::request::Problem;
use crate::model::version::{Fragments, KeyState, SKEW_MS_MAX, Siblings};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;
use std::ops::RangeInclusive;

/// A key that was written meanwhile recognizes no older retry, because a replicated type may drop the ids.
const AGE_MS_MAX: u64 = 300_000;
/// A retry that arrives within this time is dated about as precisely as clocks agree.
const PROMPT_MS: u64 = 20;

impl Write {
    /// For a marked retry, returns when the first attempt was sent. The age dates from the sending of the retry, which
    /// lies between the start of its timeout and its arrival.
    pub(super) fn first_sent(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
    ) -> Option<RangeInclusive<Millis>> {
        let attempt = self.attempt.filter(|_| self.is_retry())?;
        let sent_at = cluster_view.sent_at(ctx, self.request.as_ref()?, self.deadline);
        let wall = cluster_view.membership.wall_time(ctx.now);
        let arrived_at = Millis(wall.0.saturating_sub(ctx.now.since(self.began_at)));
        Some(attempt.first_sent_at(sent_at)?..=attempt.first_sent_at(arrived_at)?)
    }

    /// Returns [`Self::first_sent`] by this clock and any slower one, if that is too wide to order an `lww` retry against
    /// the writes of that time.
    pub(super) fn unordered_times(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
    ) -> Option<RangeInclusive<Millis>> {
        let (start, end) = self.first_sent(ctx, cluster_view)?.into_inner();
        let start = Millis(start.0.saturating_sub(cluster_view.membership.lead_over_slowest_ms(ctx.now)));
        (end.since(start) > PROMPT_MS).then_some(start..=end)
    }

    /// For a marked retry, returns the earliest time at which another clock may have stamped the first attempt.
    pub(super) fn earliest_attempt(&self, ctx: &StepContext, cluster_view: &ClusterView) -> Option<Millis> {
        let sent = self.first_sent(ctx, cluster_view).filter(|_| !mutant!(ctx, ForgottenRetryApplied))?;
        Some(Millis(sent.start().0.saturating_sub(SKEW_MS_MAX)))
    }

    /// Returns whether this is a retry whose key may have been collected together with the first attempt.
    pub(super) fn may_be_collected(&self, ctx: &StepContext, cluster_view: &ClusterView) -> bool {
        let Some(earliest) = self.earliest_attempt(ctx, cluster_view) else { return false };
        // The key's GC marker would show that, unless it has expired or a restart has lost it.
        let membership = cluster_view.membership;
        // A stored time from a wrong clock must not count for ever.
        let before_start =
            membership.collected_before_start().filter(|_| membership.running_ms() < AGE_MS_MAX);
        membership.wall_time(ctx.now).since(earliest) >= ctx.config.gc_marker_ms.min(AGE_MS_MAX)
            || before_start >= Some(earliest)
            || cluster_view.gc_markers.last_collected_write(&self.target).is_some_and(|at| earliest <= at)
    }

    /// Fails unless a write that `state` does not list may take effect.
    pub(super) fn check_is_new(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        state: &KeyState,
    ) -> Result<(), Problem> {
        let Some(earliest) = self.earliest_attempt(ctx, cluster_view) else { return Ok(()) };
        let may_be_collected = self.may_be_collected(ctx, cluster_view);
        let wall = cluster_view.membership.wall_time(ctx.now);
        let may_have_forgotten = match state {
            _ if state.is_unwritten() => may_be_collected,
            _ if self.has_seen_all(state) => false,
            KeyState::Causal(siblings) => {
                let is_written_since = siblings.is_empty() || earliest.0 <= state.stamp().millis;
                ((may_be_collected && is_written_since)
                    || siblings.done().may_have_forgotten(earliest, state.stamp()))
                    && !self.is_within_edits(siblings, state.created(wall), may_be_collected, earliest, wall)
            }
            KeyState::Lattice(fragments) => {
                (may_be_collected && earliest.0 <= fragments.stamp.millis)
                    || fragments.may_have_removed_unlisted(earliest, wall)
                    || self.is_beyond_ids(ctx, cluster_view, fragments, earliest)
            }
            // An `lww` retry loses to whatever has replaced its first attempt, if the times show what came first.
            KeyState::Lww(register) => self
                .unordered_times(ctx, cluster_view)
                .is_some_and(|times| times.contains(&Millis(register.stamp().millis))),
            KeyState::Atomic(_) => false,
        };
        if may_have_forgotten { Err(self.first_attempt_unknown()) } else { Ok(()) }
    }

    /// Returns whether the client had seen all that the key holds before its first attempt. That attempt would have
    /// added a version, whatever the clocks say.
    fn has_seen_all(&self, state: &KeyState) -> bool {
        let Some(context) = self.context.as_ref().filter(|_| !self.is_rerun()) else { return false };
        match state {
            KeyState::Causal(siblings) if !siblings.is_empty() => {
                siblings.iter().all(|(dot, _)| context.seen.contains(*dot))
            }
            _ => state.seen().within(&context.seen),
        }
    }

    /// Returns whether this is an operation whose id the replicated type may have dropped.
    fn is_beyond_ids(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        fragments: &Fragments,
        earliest: Millis,
    ) -> bool {
        let membership = cluster_view.membership;
        // However busy this node has been, it knows which requests it has coordinated lately.
        let age_ms = membership.wall_time(ctx.now).since(earliest);
        let known_actor = (age_ms < KEPT_MS.min(membership.running_ms())).then(|| membership.actor());
        matches!(self.change, Change::Op { .. })
            && fragments.too_busy_since(earliest).any(|actor| Some(actor) != known_actor)
    }

    /// Returns whether the key is a document whose edits would include the first attempt. They reach much further back
    /// than its requests.
    fn is_within_edits(
        &self,
        siblings: &Siblings,
        created: Millis,
        may_be_collected: bool,
        earliest: Millis,
        wall: Millis,
    ) -> bool {
        if self.edit.is_none() || siblings.is_empty() {
            return false;
        }
        let log = siblings.edit_log(wall);
        let (began_at, forgotten_at) = log.memory();
        // Without a conflict log, keys have no time of creation.
        let has_lasted = created > Millis(0)
            && (created < earliest || self.context.as_ref().is_some_and(|it| it.created == created));
        // The first attempt of a creation may have had another id, if a delete has followed it.
        (!self.is_creation() || log.deleted().is_empty())
            && (has_lasted || !may_be_collected || began_at.millis < earliest.0)
            && (forgotten_at.millis < earliest.0 || (has_lasted && forgotten_at <= began_at))
    }
}
