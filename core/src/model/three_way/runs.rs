//! Proves that a step of a replay spans no join with a write that is concurrent with its start.
//!
//! The absence of such a write among the kept values proves nothing, because its value may have been dropped. So each
//! write must belong to a *run*: consecutive writes of one coordinator, of which the first has a known parent.

use super::steps::is_own_edit;
use crate::base::id::Dot;
use crate::model::version::{Ancestor, DotSet, EDITS_MAX, Edits};

/// What a version keeps of its history.
pub(super) struct History<'a> {
    /// Its values, earliest first.
    pub(super) values: Vec<&'a Ancestor>,
    pub(super) edits: &'a Edits,
}

impl History<'_> {
    /// Returns whether all writes that `after` adds to `before` belong to runs that descend from `before`.
    pub(super) fn has_only_runs(&self, before: &Ancestor, after: &Ancestor) -> bool {
        let mut proven = before.lineage.dots.clone();
        for value in &self.values {
            let lineage = &value.lineage;
            if lineage.era != after.lineage.era
                || !lineage.within(&after.lineage)
                || lineage.dots.within(&before.lineage.dots)
            {
                continue;
            }
            if !before.lineage.within(lineage) {
                return false;
            }
            let (common, added) = (lineage.dots.intersection(&proven), lineage.dots.minus(&proven));
            let mut starts = self.values.iter().copied().chain([before]);
            if is_own_edit(value, &added)
                || starts.any(|start| start.lineage.dots == common && self.is_run(start, &added))
            {
                proven.join(&added);
            }
        }
        after.lineage.dots.within(&proven)
    }

    /// Returns whether one coordinator made all these writes, and had `start` before the first.
    fn is_run(&self, start: &Ancestor, writes: &DotSet) -> bool {
        let [span] = writes.spans() else { return false };
        let is_own = start.dot.is_some_and(|dot| dot.actor == span.actor && dot.counter <= span.after);
        // A write pins only values that it descends from.
        is_own || start.pin.is_some_and(|pin| writes.contains(pin.by) && self.is_first(pin.by, writes))
    }

    /// Returns whether the list of edits shows that none of these writes precedes `write`.
    fn is_first(&self, write: Dot, writes: &DotSet) -> bool {
        let dots = self.edits.iter().map(|edit| edit.dot);
        match dots.filter(|dot| dot.actor == write.actor && dot.counter < write.counter).max() {
            Some(previous) => !writes.contains(previous),
            None => self.edits.iter().count() < EDITS_MAX,
        }
    }
}
