//! C30, read-your-writes sessions: a read that passes contexts returns at least what they cover, regardless
//! of which or how many replicas answer, and no version that one of those writes replaced.
//!
//! Writes that were garbage-collected, or retired with their dead actors, need not be covered. They were deleted
//! or replaced on every replica, so a read that lacks them does not go back.

use super::{Check, violated};
use crate::history::{History, KeyIndex, OpIndex};
use merganser_core::base::id::Dot;
use merganser_core::model::version::Context;

/// Returns what garbage collection has removed from a key, or has agreed to remove.
pub fn removed(history: &History, key: KeyIndex) -> Context {
    let mut removed = history.agreed_deleted.get(&key).cloned().unwrap_or_default();
    if let Some(collected) = history.collected.get(&key) {
        removed.seen.join(&collected.state.seen());
        removed.stamp = removed.stamp.max(Some(collected.state.stamp()));
    }
    if let Some(retired) = history.retired.get(&key) {
        removed.seen.join(retired);
    }
    removed
}

/// Checks that the returned context `shown` covers the context `required` that the read passed.
pub fn on_read(history: &History, op: OpIndex, required: &Context, shown: &Context) -> Check {
    let removed = removed(history, history.ops[op].key);
    if let Some(stamp) = required.stamp {
        return match shown.stamp.max(removed.stamp) >= Some(stamp) {
            true => Ok(()),
            false => {
                violated("C30", format!("op {op} required at least {stamp:?}, but saw {:?}", shown.stamp))
            }
        };
    }
    let mut missing = required.seen.minus(&shown.seen).minus(&removed.seen);
    if let Some(parent) = &shown.parent {
        // A document can contain a write whose own version has yet to arrive.
        missing = missing.minus(&parent.lineage.dots).minus(&shown.shown_early);
    }
    match missing.is_empty() {
        true => Ok(()),
        false => violated("C30", format!("op {op} does not see {missing:?}, which its session had seen")),
    }
}

/// Checks the versions that a read returned: no write within `required` had seen one of them.
pub fn on_versions(history: &History, op: OpIndex, required: &Context, shown: &[Dot]) -> Check {
    // The span of an `lww` context names only its last write. The earlier ones can have later timestamps.
    let has_seen = |write: &Dot| match required.stamp {
        Some(_) => required.seen.last(write.actor) == write.counter,
        None => required.seen.contains(*write),
    };
    for dot in shown {
        let mut known = history.came_after(*dot).into_iter().filter(has_seen);
        if let Some(later) =
            known.find(|later| !super::c4_no_resurrection::has_overtaken(history, *later, *dot))
        {
            let (old, new) = (history.name(*dot), history.name(later));
            return violated("C30", format!("op {op} returns {old}, but its session saw {new} replace it"));
        }
    }
    Ok(())
}
