//! C30, read-your-writes sessions: a read that passes contexts returns at least what they cover, regardless
//! of which or how many replicas answer, and no version that one of those writes replaced.
//!
//! Writes that were garbage-collected, or retired with their dead actors, need not be covered. They were deleted
//! or replaced on every replica, so a read that lacks them does not go back.

use super::{Check, violated};
use crate::history::{History, OpIndex};
use merganser_core::base::id::Dot;
use merganser_core::model::version::Context;

/// Checks that the returned context `shown` covers the context `required` that the read passed.
pub fn on_read(history: &History, op: OpIndex, required: &Context, shown: &Context) -> Check {
    let key = history.ops[op].key;
    let collected = history.collected.get(&key).map(|collected| &collected.state);
    let agreed = history.agreed_deleted.get(&key).cloned().unwrap_or_default();
    if let Some(stamp) = required.stamp {
        let is_shown = shown.stamp.max(agreed.stamp) >= Some(stamp)
            || collected.is_some_and(|state| state.stamp() >= stamp);
        return match is_shown {
            true => Ok(()),
            false => {
                violated("C30", format!("op {op} required at least {stamp:?}, but saw {:?}", shown.stamp))
            }
        };
    }
    let gone = [history.retired.get(&key).cloned(), Some(agreed.seen), collected.map(|state| state.seen())];
    let missing = gone.iter().flatten().fold(required.seen.minus(&shown.seen), |left, gone| left.minus(gone));
    match missing.is_empty() {
        true => Ok(()),
        false => violated("C30", format!("op {op} does not see {missing:?}, which its session had seen")),
    }
}

/// Checks the versions that a read returned: no write within `required` had seen one of them.
pub fn on_versions(history: &History, op: OpIndex, required: &Context, shown: &[Dot]) -> Check {
    for dot in shown {
        if let Some(later) = history.came_after(*dot).into_iter().find(|later| required.seen.contains(*later))
        {
            let (old, new) = (history.name(*dot), history.name(later));
            return violated("C30", format!("op {op} returns {old}, but its session saw {new} replace it"));
        }
    }
    Ok(())
}
