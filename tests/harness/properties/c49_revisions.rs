//! C49, revisions and retries (P9, R24): the revisions of an atomic key grow with each write, also across deletes
//! and garbage collection. A write takes effect at most once, and never after a conclusive `Changed`.

use super::{Check, violated};
use crate::atomic_history::{Answer, AtomicHistory, Condition, Write};
use crate::exemptions::Exemption;

/// Returns whether a retry is sure to notice an earlier attempt that took effect.
///
/// Without a base revision, that depends on clocks (limitations.md, P9).
pub(super) fn retry_finds_first_attempt(history: &AtomicHistory, write: &Write) -> bool {
    matches!(write.condition, Condition::Revision(_)) || history.tolerated_skew_ms().is_some()
}

/// Returns how often a write may take effect.
pub(super) fn effects_max(history: &AtomicHistory, write: &Write) -> usize {
    let attempts = Vec::from_iter(write.effective_attempts());
    if write.attempts.iter().any(|attempt| attempt.answer == Answer::Changed { is_conclusive: true }) {
        return 0;
    }
    if !retry_finds_first_attempt(history, write) {
        return attempts.len();
    }
    match attempts[..] {
        [] => 0,
        // An abandoned blind or `if_absent` attempt can apply after its retry (limitations.md, P9).
        [first, retry, ..]
            if retry.begun_us <= first.ended_us && !matches!(write.condition, Condition::Revision(_)) =>
        {
            2
        }
        _ => 1,
    }
}

/// Checks the writes of a key.
pub fn on_history(history: &AtomicHistory, key: usize) -> Check {
    let (mut applied, mut acknowledged) = (Vec::new(), Vec::new());
    for (index, write) in history.writes.iter().enumerate().filter(|(_, write)| write.key == key) {
        let revisions = history.revisions_of(index);
        if revisions.len() > effects_max(history, write) {
            return violated("C49", format!("write {index} took effect as {revisions:?}: {write:?}"));
        }
        if revisions.len() > 1 {
            Exemption::AtomicWriteRepeated.count();
        }
        applied.extend(revisions.into_iter().map(|revision| (index, write.attempts[0].begun_us, revision)));
        for attempt in &write.attempts {
            if let Answer::Wrote(revision) = attempt.answer {
                acknowledged.push((index, attempt.ended_us, revision));
            }
        }
    }
    for (earlier, ended_us, high) in acknowledged {
        let fell = applied.iter().find(|(_, begun_us, revision)| ended_us < *begun_us && *revision <= high);
        if let Some((later, _, low)) = fell {
            return violated(
                "C49",
                format!("write {earlier} got {high:?}, and then write {later} got {low:?}"),
            );
        }
    }
    Ok(())
}
