//! Handles a replay that cannot wait for a retry before it passes the abandoned attempt (R19).
//!
//! That happens if two retries have crossed, so that each follows the other's attempt. An attempt that has made the same
//! change as its retry is then applied in its place. Any other is left out, and only the writes from before its retry
//! may be applied until that has been.
//!
//! An attempt that has left its version's undo log must be applied too. A write that precedes the retry may then come
//! after the attempt. It is applied as the earlier side of its merge, so that it does not undo the attempt.

use super::kept::Kept;
use super::resends::{Resends, has_any};
use super::steps::{Before, Plan};
use crate::base::id::Dot;
use crate::model::version::{Ancestor, DotSet, Stamp};

/// An abandoned attempt, and the retry that a replay has yet to reach.
#[derive(Clone, Copy)]
pub(super) struct Retried {
    pub(super) attempt: Dot,
    pub(super) retry: Dot,
    pub(super) retried_at: Stamp,
}

impl Retried {
    /// Returns `None` unless a version to join has the retry of this attempt.
    pub(super) fn of(kept: &Kept, attempts: &Resends, attempt: Dot) -> Option<Retried> {
        let (retry, value) = last_copy(kept, attempts.iter().find(|copies| copies.contains(&attempt))?)?;
        let is_joined = (0..kept.chains.len()).any(|it| kept.at((it, 0)).lineage.dots.contains(retry));
        is_joined.then_some(Retried { attempt, retry, retried_at: value.stamp })
    }

    /// Returns whether the kept values show that the two have made different changes.
    pub(super) fn differs(&self, kept: &Kept) -> bool {
        match (kept.values_around(self.attempt), kept.values_around(self.retry)) {
            (Some(attempt), Some(retry)) => change(&attempt.0, &attempt.1) != change(&retry.0, &retry.1),
            _ => false,
        }
    }
}

/// Returns the bytes that a write has removed, and those that it has put in their place. Both are whole words, so that a
/// change from 1 to 2 differs from one from 11 to 12.
fn change<'a>(mut before: &'a [u8], mut after: &'a [u8]) -> (&'a [u8], &'a [u8]) {
    let is_boundary = |byte: &u8| !byte.is_ascii_alphanumeric();
    let prefix = before.iter().zip(after).take_while(|(old, new)| old == new).count();
    let start = before[..prefix].iter().rposition(is_boundary).map_or(0, |index| index + 1);
    (before, after) = (&before[start..], &after[start..]);
    let suffix = before.iter().rev().zip(after.iter().rev()).take_while(|(old, new)| old == new).count();
    let end = before[before.len() - suffix..].iter().position(is_boundary).map_or(0, |index| suffix - index);
    (&before[..before.len() - end], &after[..after.len() - end])
}

/// Marks the steps that come after an attempt, although its retry had seen them.
pub(super) fn mark_late_steps(plan: &mut Plan, kept: &Kept, attempts: &Resends) {
    let start = &kept.at(plan.start).lineage;
    let mut reruns = Vec::new();
    for copies in attempts.iter().filter(|copies| !copies.iter().any(|dot| plan.left_out.contains(dot))) {
        let Some((retry, Ancestor { lineage: seen_by_retry, .. })) = last_copy(kept, copies) else {
            continue;
        };
        let values = [start].into_iter().chain(plan.steps.iter().map(|step| &kept.at(step.after).lineage));
        let Some((next_step, applied)) = values.enumerate().find(|(_, value)| has_any(value, copies)) else {
            continue;
        };
        if applied.dots.contains(retry) {
            continue;
        }
        if !kept.requests.iter().any(|write| copies.contains(&write.dot) && !write.mark.is_of_update()) {
            reruns.push(retry);
        }
        let unseen = seen_by_retry.dots.minus(&applied.dots);
        let adds_unseen = |writes: &DotSet| !writes.intersection(&unseen).is_empty();
        plan.displaces_retry |= adds_unseen(&start.dots);
        for (index, step) in plan.steps.iter_mut().enumerate() {
            let after = &kept.at(step.after).lineage;
            step.is_earlier |= index >= next_step && after.within(seen_by_retry);
            plan.displaces_retry |= match step.before {
                Before::Kept(before) => adds_unseen(&after.dots.minus(&kept.at(before).lineage.dots)),
                _ => adds_unseen(&after.dots),
            };
        }
    }
    // The first attempt of an update may have stored another value than its rerun, and must not beat a write after that.
    for step in &mut plan.steps {
        step.is_earlier &= !reruns.iter().any(|rerun| kept.at(step.after).lineage.dots.contains(*rerun));
    }
}

/// Returns the dot and value of an edit's last kept copy.
fn last_copy<'a>(kept: &Kept<'a>, copies: &[Dot]) -> Option<(Dot, &'a Ancestor)> {
    let is_candidate = |dot: Dot| copies.contains(&dot) && !kept.abandoned.contains(&dot);
    let mut values = kept.pasts.iter().flat_map(|past| past.ancestors()).filter(|value| value.has_value);
    let last = values.find(|value| value.dot.is_some_and(is_candidate))?;
    Some((last.dot?, last))
}
