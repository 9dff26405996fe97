//! Looks for evidence that a step of a replay spans no join with a write that is concurrent with its start.
//!
//! The absence of such a write among the kept values proves nothing, because its value may have been dropped, or may
//! never have arrived. So each write must belong to a *run*: consecutive writes of one coordinator, of which the first
//! has a known parent and the last is a kept version.

use super::trunk::is_own_edit;
use super::work::Work;
use crate::base::id::Dot;
use crate::model::version::{Ancestor, DotSet, EDITS_MAX, Edits, Lineage, Stamp};

/// What a version keeps of its history.
pub(super) struct History<'a> {
    /// Its values, earliest first.
    pub(super) values: Vec<&'a Ancestor>,
    pub(super) edits: &'a Edits,
    /// All its joins from after this stamp are among the values.
    pub(super) dropped_join: Stamp,
    pub(super) work: &'a Work,
}

impl<'a> History<'a> {
    /// Returns whether all writes that `after` adds to `before` belong to runs that descend from `before`. Nothing is
    /// proven once the work budget is exhausted.
    pub(super) fn has_only_runs(&self, before: &'a Ancestor, after: &Ancestor) -> bool {
        let mut proven = before.lineage.dots.clone();
        for value in &self.values {
            if self.work.is_exhausted() {
                return false;
            }
            self.work.add_comparisons(1);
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
            if value.dot.is_none() {
                // A value that no version has stored may be a join, so all its inputs must be accounted for.
                if !lineage.dots.within(&proven) && !self.is_stored(lineage) {
                    return false;
                }
                continue;
            }
            self.work.add_intersection();
            let (common, added) = (lineage.dots.intersection(&proven), lineage.dots.minus(&proven));
            let mut starts = self.scan().chain([before]);
            if is_own_edit(value, &added)
                || starts.any(|start| start.lineage.dots == common && self.is_run(start, &added))
            {
                proven.join(&added);
            }
        }
        after.lineage.dots.within(&proven)
    }

    /// Returns the values, and counts a comparison for each that is visited.
    fn scan(&self) -> impl Iterator<Item = &'a Ancestor> {
        self.values.iter().copied().inspect(|_| self.work.add_comparisons(1))
    }

    fn is_stored(&self, lineage: &Lineage) -> bool {
        self.scan().any(|value| value.dot.is_some() && value.lineage == *lineage)
    }

    /// Returns whether one coordinator made all these writes, and had `start` before the first.
    ///
    /// One of them could still be a blind or unmerged put. Its join with the others is then among the values, unless that
    /// has been dropped too.
    fn is_run(&self, start: &Ancestor, writes: &DotSet) -> bool {
        let [span] = writes.spans() else { return false };
        if self.dropped_join > start.stamp {
            return false;
        }
        let is_own = start.dot.is_some_and(|dot| dot.actor == span.actor && dot.counter <= span.after);
        // A write pins only values that it descends from.
        is_own || start.pin.is_some_and(|pin| writes.contains(pin.by) && self.is_first(pin.by, writes))
    }

    /// Returns whether the list of edits shows that none of these writes precedes `write`.
    fn is_first(&self, write: Dot, writes: &DotSet) -> bool {
        let dots = self.edits.iter().inspect(|_| self.work.add(1)).map(|edit| edit.dot);
        match dots.filter(|dot| dot.actor == write.actor && dot.counter < write.counter).max() {
            Some(previous) => !writes.contains(previous),
            None => self.edits.iter().count() < EDITS_MAX,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::base::id::{ActorId, Millis};
    use crate::model::version::{AppliedEdit, EditId, Pin, StoredEdit};

    fn dot((actor, counter): (u64, u64)) -> Dot {
        Dot { actor: ActorId(actor), counter }
    }

    /// Returns a version that has each actor's writes up to a counter. The last is its own.
    pub(crate) fn version(writes: &[(u64, u64)]) -> Ancestor {
        let own = dot(*writes.last().unwrap());
        let mut dots = DotSet::new();
        for write in writes {
            dots.join(&DotSet::single(dot(*write), 0));
        }
        Ancestor {
            lineage: Lineage { era: None, dots },
            dot: Some(own),
            stamp: Stamp::default(),
            content_type: None,
            has_value: true,
            edit: Some(StoredEdit {
                id: EditId::of_put(None, 0),
                previous: own.counter - 1,
                lacks_base: false,
            }),
            pin: None,
        }
    }

    /// Returns whether the step from the first value to the last is proven, if actor 2 has made all listed edits.
    fn is_proven(values: &[&Ancestor]) -> bool {
        is_proven_after(Stamp::default(), values)
    }

    fn is_proven_after(dropped_join: Stamp, values: &[&Ancestor]) -> bool {
        let after = values[values.len() - 1];
        let edit = |counter| AppliedEdit {
            at: Millis(0),
            dot: dot((2, counter)),
            id: EditId::of_put(None, counter),
        };
        let edits =
            Edits::join((1..=after.lineage.dots.last(ActorId(2))).map(edit).collect(), None, EDITS_MAX);
        History { values: values.to_vec(), edits: &edits, dropped_join, work: &Work::new(2) }
            .has_only_runs(values[0], after)
    }

    #[test]
    fn dropped_values_prove_nothing() {
        let (before, after) = (version(&[(1, 1)]), version(&[(1, 1), (2, 9)]));
        assert!(!is_proven(&[&before, &after]));
        assert!(!is_proven(&[&before, &version(&[(1, 1), (2, 2)]), &after]));
        assert!(!is_proven(&[&before, &version(&[(2, 1)]), &after]));
        assert!(is_proven(&[&before, &version(&[(1, 1), (2, 1)]), &after]));
    }

    #[test]
    fn unreceived_input_proves_nothing() {
        let [before, input, after] = [1, 2, 3].map(|counter| version(&[(2, counter)]));
        let read = Ancestor { dot: None, edit: None, ..input.clone() };
        assert!(!is_proven(&[&before, &read]));
        assert!(!is_proven(&[&before, &read, &after]));
        assert!(is_proven(&[&before, &read, &input, &after]));
    }

    #[test]
    fn dropped_join_may_hide_a_blind_put() {
        let [before, middle, last] = [1, 2, 3].map(|counter| version(&[(2, counter)]));
        let later = before.stamp.next();
        assert!(is_proven(&[&before, &last]));
        assert!(!is_proven_after(later, &[&before, &last]));
        assert!(is_proven_after(later, &[&before, &middle, &last]));
    }

    #[test]
    fn only_the_first_pin_proves_a_run() {
        let evicted = 5;
        for (by, last, expected) in
            [(1, 9, true), (2, 9, false), (evicted + 1, evicted + EDITS_MAX as u64, false)]
        {
            let before =
                Ancestor { pin: Some(Pin { at: Millis(0), by: dot((2, by)) }), ..version(&[(1, 1)]) };
            assert_eq!(is_proven(&[&before, &version(&[(1, 1), (2, last)])]), expected, "pinned by {by}");
        }
    }
}
