//! Corrects a replay that has to apply an abandoned attempt in place of its retry (R19).
//!
//! A coordinator cannot know that a write will be retried elsewhere, so it may keep no values around it. A step with two
//! such attempts leaves no room for a write that lies between their retries. That write is applied afterwards, but as
//! the earlier side of its merge, so that it does not undo the second attempt.

use super::Resends;
use super::kept::Kept;
use super::steps::{Before, Plan};
use crate::base::id::Dot;
use crate::model::version::{DotSet, Lineage};

/// Marks the steps that come after an attempt, although its retry had seen them.
pub(super) fn mark_late_steps(plan: &mut Plan, kept: &Kept, attempts: &Resends) {
    let start = &kept.at(plan.start).lineage;
    let mut reruns = Vec::new();
    for copies in attempts.iter() {
        let Some((retry, seen_by_retry)) = last_copy(kept, copies) else { continue };
        let has_copy = |value: &Lineage| copies.iter().any(|dot| value.dots.contains(*dot));
        let values = [start].into_iter().chain(plan.steps.iter().map(|step| &kept.at(step.after).lineage));
        let Some((next_step, applied)) = values.enumerate().find(|(_, value)| has_copy(value)) else {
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

/// Returns the dot and lineage of an edit's last kept copy. Only recent attempts are known to be abandoned, so the
/// timestamps decide among the others.
fn last_copy<'a>(kept: &Kept<'a>, copies: &[Dot]) -> Option<(Dot, &'a Lineage)> {
    let is_candidate = |dot: Dot| copies.contains(&dot) && !kept.abandoned.contains(&dot);
    let values = kept.pasts.iter().flat_map(|past| past.ancestors()).filter(|value| value.has_value);
    let last = values.filter(|value| value.dot.is_some_and(is_candidate)).max_by_key(|value| value.stamp)?;
    Some((last.dot?, &last.lineage))
}
