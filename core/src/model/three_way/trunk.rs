//! Searches for the steps that one trunk lacks, under one set of rules (see `steps`).

use super::Place;
use super::deleted::Deleted;
use super::kept::{Kept, chain};
use super::retries::Retried;
use super::runs::History;
use super::steps::{Accepts, Before, Plan, Rules, Step};
use super::work::Work;
use crate::model::version::{Ancestor, DotSet, Era, Lineage};
use std::borrow::Cow;

/// How often the versions are gone through. A step may depend on one that comes later in the order, and each edit with
/// several copies takes up to two passes.
const PASSES_MAX: usize = 256;
/// The maximum number of plugin calls that compute the value before one step.
const MERGES_MAX: usize = 16;

/// A step that the result is ready for.
struct Ready {
    step: Step,
    /// Whether it consists of a single edit.
    is_one_edit: bool,
    /// Whether the result has all its edits from other writes.
    is_duplicate: bool,
    is_postponed: bool,
    /// Whether it follows an attempt that was left out, and must wait because the retry is the earlier write.
    awaits_retry: bool,
}

/// The search for the steps that one trunk lacks.
pub(super) struct Replay<'a> {
    kept: &'a Kept<'a>,
    rules: Rules<'a>,
    start: Place,
    steps: Vec<Step>,
    /// The writes that the result contains after `steps`.
    lineage: Lineage,
    /// The other eras that count as part of the result, because their history was deleted.
    skipped_eras: Vec<Option<Era>>,
    /// The attempts in `lineage` that were not applied, so that their retries must be.
    left_out: Vec<Retried>,
}

impl<'a> Replay<'a> {
    fn new(kept: &'a Kept<'a>, rules: Rules<'a>, start: Place) -> Replay<'a> {
        let lineage = kept.at(start).lineage.clone();
        Replay {
            kept,
            rules,
            start,
            steps: Vec::new(),
            lineage,
            skipped_eras: Vec::new(),
            left_out: Vec::new(),
        }
    }

    /// Returns the steps that add all other versions to this trunk, if they are kept.
    pub(super) fn onto(kept: &'a Kept<'a>, rules: Rules<'a>, trunk: usize) -> Option<Plan> {
        kept.starts(trunk, rules).into_iter().find_map(|start| Replay::new(kept, rules, start).into_plan())
    }

    /// Adds the steps of all versions. Returns `None` if one of them is no longer kept.
    fn into_plan(mut self) -> Option<Plan> {
        let mut unjoined = Vec::from_iter(0..self.kept.chains.len());
        for _ in 0..PASSES_MAX {
            let before = self.lineage.clone();
            unjoined.retain(|version| !self.join(*version));
            if unjoined.is_empty() {
                let left_out = Vec::from_iter(self.left_out.iter().map(|it| it.attempt));
                return Some(Plan { start: self.start, steps: self.steps, displaces_retry: false, left_out });
            }
            if self.lineage != before {
                continue;
            }
            // The writes after a delete may precede a postponed copy too.
            let postponed = self.best_postponed(&unjoined);
            if let Some(lineage) = self.next_skip(&unjoined, postponed.as_ref().map(|(ready, _)| ready)) {
                self.skip_to(lineage);
                continue;
            }
            let (ready, left_out) = postponed?;
            self.left_out.extend(left_out);
            self.take(Ready { is_duplicate: ready.is_duplicate || left_out.is_some(), ..ready });
        }
        None
    }

    /// Applies as many of a version's writes as possible. Returns whether the result then has them all.
    fn join(&mut self, version: usize) -> bool {
        // One step for all of them is the cheapest.
        for after in [(version, 0)].iter().chain(&self.kept.chains[version]) {
            if let Some(ready) = self.step_to(version, *after).filter(|ready| !ready.is_postponed) {
                self.take(ready);
            }
            if self.has((version, 0)) {
                return true;
            }
        }
        false
    }

    /// Chooses among the next steps of these versions, and returns its attempt too if that is to be left out.
    ///
    /// A copy that cannot be separated from other writes must be the one that is applied. Otherwise it is the retry, whose
    /// result its client was told. If only abandoned attempts are ready, their retries have crossed (see `retries`).
    fn best_postponed(&self, versions: &[usize]) -> Option<(Ready, Option<Retried>)> {
        let mut steps = Vec::from_iter(versions.iter().filter_map(|version| self.next_postponed(*version)));
        let rank = |ready: &Ready| (!ready.awaits_retry, !ready.is_one_edit, !self.is_abandoned(ready));
        let best = steps.iter().map(rank).max()?;
        steps.retain(|ready| rank(ready) == best);
        steps.sort_by_key(|ready| self.kept.at(ready.step.after).stamp);

        let mut attempts = Vec::new();
        while let Some(ready) = steps.pop() {
            let dot =
                self.kept.at(ready.step.after).dot.filter(|_| ready.is_one_edit && self.is_abandoned(&ready));
            match dot.and_then(|dot| Retried::of(self.kept, self.rules.resends, dot)) {
                Some(retried) => attempts.push((ready, retried)),
                None => return Some((ready, None)),
            }
        }
        // The other attempts can wait for the earliest retry. The latest retry lets the most writes pass its attempt.
        attempts.sort_by_key(|(_, retried)| retried.retried_at);
        match attempts.iter().position(|(_, retried)| !retried.differs(self.kept)) {
            Some(index) => Some((attempts.swap_remove(index).0, None)),
            None => attempts.pop().map(|(ready, retried)| (ready, Some(retried))),
        }
    }

    /// Returns a version's next step. If it has joined several copies, an abandoned one gives way to the others, and a
    /// write that awaits a retry to all.
    fn next_postponed(&self, version: usize) -> Option<Ready> {
        let (mut abandoned, mut waiting) = (None, None);
        for ready in self.kept.chains[version].iter().filter_map(|after| self.step_to(version, *after)) {
            if ready.awaits_retry {
                waiting.get_or_insert(ready);
            } else if ready.is_one_edit && self.is_abandoned(&ready) {
                abandoned.get_or_insert(ready);
            } else if ready.is_one_edit || abandoned.is_none() {
                return Some(ready);
            }
        }
        abandoned.or(waiting)
    }

    fn is_abandoned(&self, ready: &Ready) -> bool {
        self.kept.at(ready.step.after).dot.is_some_and(|dot| self.kept.abandoned.contains(&dot))
    }

    /// Returns the earliest kept lineage on the way to these versions that adds only deleted writes to the result, and
    /// not those of a step that is `ready`.
    fn next_skip(&self, versions: &[usize], ready: Option<&Ready>) -> Option<&'a Lineage> {
        let (kept, deleted) = (self.kept, self.rules.deleted?);
        let candidates = kept.by_lineage.keys().copied().filter(|lineage| {
            !self.contains(lineage)
                && !ready.is_some_and(|ready| kept.at(ready.step.after).lineage.within(lineage))
                && versions.iter().any(|version| lineage.within(&kept.at((*version, 0)).lineage))
                && lineage.dots.minus(&self.lineage.dots).within(&deleted.writes)
                && (self.common_with(lineage).is_some() || self.may_skip_era(deleted, lineage))
        });
        candidates.min_by_key(|lineage| lineage.depth())
    }

    /// Returns whether the era of a kept lineage was deleted, and the result has none of the writes that follow it.
    fn may_skip_era(&self, deleted: &Deleted, lineage: &Lineage) -> bool {
        let (kept, own) = (self.kept, &self.lineage);
        // The result's own era could stand for those writes, unless it was deleted too.
        let lists_content = own.era.is_none() || kept.pasts[self.start.0].deleted().is_some();
        if lineage.follows_merge() {
            return deleted.has_merge_of(lineage)
                && (lists_content || deleted.has_merge_of(own) || deleted.has_merge_in(own.era, lineage));
        }
        // Any other era holds a whole document, which a concurrent edit keeps.
        lists_content && deleted.is_delete(lineage)
    }

    fn skip_to(&mut self, lineage: &Lineage) {
        if self.common_with(lineage).is_none() {
            self.skipped_eras.push(lineage.era);
        }
        self.add(lineage);
    }

    fn add(&mut self, lineage: &Lineage) {
        if self.skipped_eras.contains(&lineage.era) {
            self.lineage.dots.join(&lineage.dots);
        } else {
            self.lineage = Lineage::union(vec![std::mem::take(&mut self.lineage), lineage.clone()]);
        }
    }

    /// Returns what the result shares with a lineage, or `None` if their eras cannot be compared.
    fn common_with(&self, lineage: &Lineage) -> Option<Lineage> {
        if self.skipped_eras.contains(&lineage.era) {
            return Some(Lineage { era: lineage.era, dots: lineage.dots.intersection(&self.lineage.dots) });
        }
        lineage.intersection(&self.lineage)
    }

    fn contains(&self, lineage: &Lineage) -> bool {
        lineage.within(&self.lineage)
            || (self.skipped_eras.contains(&lineage.era) && lineage.dots.within(&self.lineage.dots))
    }

    fn has(&self, place: Place) -> bool {
        self.contains(&self.kept.at(place).lineage)
    }

    /// Returns the step that ends at this value of a version's chain, if the result lacks it and the rules allow it.
    fn step_to(&self, version: usize, after: Place) -> Option<Ready> {
        // The other searches go on without a budget, because they provide the guess.
        let work = (self.rules.accepts == Accepts::Runs).then_some(&self.kept.work);
        if let Some(work) = work {
            work.add_comparisons(1);
        }
        if work.is_some_and(Work::is_exhausted) || self.has(after) {
            return None;
        }
        if let Some(work) = work {
            work.add_intersection();
        }
        let ancestor = self.kept.at(after);
        let common = self.common_with(&ancestor.lineage)?;
        let before = self.kept.find(&common, after.0);
        let is_lost = before.is_none() && common != Lineage::default();
        let accepts = self.rules.accepts;
        if is_lost && accepts != Accepts::Resolutions {
            return None;
        }
        if let Some(work) = work {
            work.add_comparisons(self.kept.chains[version].len() + self.rules.resends.len());
        }
        let added = ancestor.lineage.dots.minus(&common.dots);
        let is_one_edit = is_own_edit(ancestor, &added);
        let mut applied = Cow::Borrowed(&self.lineage);
        let mut awaits_retry = false;
        for Retried { attempt, retry, retried_at } in &self.left_out {
            applied.to_mut().dots = applied.dots.minus(&DotSet::only(*attempt));
            awaits_retry |= !self.lineage.dots.contains(*retry)
                && ancestor.lineage.dots.contains(*attempt)
                && ancestor.stamp >= *retried_at;
        }
        let is_duplicate = self.rules.resends.would_repeat(&common, &applied, &ancestor.lineage);
        if is_duplicate && !is_one_edit && !self.has_copies_of(&applied, &added) {
            return None;
        }
        let lacks_base = !is_duplicate && self.kept.without_base.iter().any(|dot| added.contains(*dot));
        // Only a version that was stored is certain to be what its client saw.
        let starts_at_version = before.is_some_and(|before| self.kept.at(before).dot.is_some());
        if lacks_base
            && matches!(accepts, Accepts::Runs | Accepts::Edits)
            && !(is_one_edit && starts_at_version)
        {
            return None;
        }
        let needs_base = lacks_base && !starts_at_version && common != Lineage::default();
        let step = if needs_base && is_one_edit && accepts == Accepts::Resolutions {
            let mut merges_left = MERGES_MAX;
            let before = self.kept.merge_of(&common, self.rules.resends, &mut merges_left)?;
            // The client may instead have read a join, and not have sent it as its base.
            Step { before, after, is_guess: true, is_earlier: false }
        } else {
            let is_inexact = needs_base || (!is_one_edit && self.spans_join(version, before, after, &added));
            if is_lost || (is_inexact && accepts != Accepts::Joins) {
                return None;
            }
            // A join that only another version keeps need not be the one from which these writes were made.
            let starts_at_other_join = !starts_at_version
                && !common.follows_merge()
                && before.is_some_and(|before| before.0 != after.0 && self.kept.at(before).has_value);
            let before = before.map_or(Before::Nothing, Before::Kept);
            Step { before, after, is_guess: is_inexact || starts_at_other_join, is_earlier: false }
        };
        if accepts == Accepts::Runs
            && !is_duplicate
            && (step.is_guess || !self.kept.proves(&step, self.rules))
        {
            return None;
        }
        let is_copy = self.rules.postponed.iter().chain(self.rules.joined).any(|dot| added.contains(*dot));
        let is_postponed = !is_duplicate && (is_copy || awaits_retry);
        Some(Ready { step, is_one_edit, is_duplicate, is_postponed, awaits_retry })
    }

    /// Returns whether the result has another copy of each of these writes, as when a node that was cut off has stored
    /// several attempts in a row.
    fn has_copies_of(&self, result: &Lineage, writes: &DotSet) -> bool {
        let mut rest = writes.clone();
        for write in &self.kept.requests {
            if rest.contains(write.dot) && self.rules.resends.has_copy(result, write.dot) {
                rest = rest.minus(&write.span());
            }
        }
        rest.is_empty()
    }

    /// Returns whether a kept value shows that one of a step's writes is concurrent with the value at which it starts.
    fn spans_join(&self, version: usize, before: Option<Place>, after: Place, added: &DotSet) -> bool {
        let Some(before) = before.map(|before| self.kept.at(before)) else { return false };
        // If `before` was itself the trunk of the join, that join has added only edits to it. This keeps it to one
        // step if a coordinator receives another's writes, but cannot send its own.
        if added.actors() == 1 && before.dot.is_some_and(|dot| dot.actor < added.spans()[0].actor) {
            return false;
        }
        let after = &self.kept.at(after).lineage;
        self.kept.chains[version].iter().any(|place| {
            let inner = &self.kept.at(*place).lineage;
            inner.era == after.era
                && inner.within(after)
                && !self.has(*place)
                && !before.lineage.within(inner)
        })
    }

    fn take(&mut self, Ready { step, is_duplicate, .. }: Ready) {
        self.add(&self.kept.at(step.after).lineage);
        match self.steps.last_mut() {
            _ if is_duplicate => {}
            Some(last) if Before::Kept(last.after) == step.before => {
                last.after = step.after;
                last.is_guess |= step.is_guess;
            }
            _ => self.steps.push(step),
        }
    }
}

impl Kept<'_> {
    /// Returns whether what is kept indicates that the ends of a step differ only by the edits of its writes.
    pub(super) fn proves(&self, step: &Step, rules: Rules) -> bool {
        let start = match step.before {
            Before::Nothing => return true,
            Before::Kept(start) => start,
            Before::Merged(..) => return false,
        };
        let (before, after, version) = (self.at(start), self.at(step.after), step.after.0);
        let places = match self.chains.get(version) {
            Some(places) => places.clone(),
            None => chain(self.state, self.pasts, version, self.chains.len(), rules.resends),
        };
        let values = places.iter().map(|place| self.at(*place)).collect();
        let dropped_join =
            places.iter().map(|place| self.pasts[place.0].dropped_join()).max().unwrap_or_default();
        let history = History { values, edits: &self.pasts[version].edits, dropped_join, work: &self.work };
        if !before.has_value || history.has_only_runs(before, after) {
            return true;
        }
        if rules.accepts == Accepts::Runs {
            return false;
        }

        // A join whose trunk was `before` has added only edits to it. It was the trunk if it comes first, and the other
        // input can be replayed onto it without a guess.
        let Some(&input) = places.iter().rfind(|place| {
            let lineage = &self.at(**place).lineage;
            lineage.within(&after.lineage)
                && !before.lineage.within(lineage)
                && !lineage.within(&before.lineage)
        }) else {
            return false;
        };
        let other = self.at(input);
        let joined = Lineage::union(vec![before.lineage.clone(), other.lineage.clone()]);
        let Some(join) = self.find(&joined, version) else { return false };
        let comes_first = before.dot.is_some() && before.dot < other.dot;
        if !comes_first || version >= self.chains.len() || !history.has_only_runs(self.at(join), after) {
            return false;
        }
        let rules = Rules { accepts: Accepts::Runs, ..rules };
        let mut replay = Replay::new(self, rules, start);
        for place in [input].into_iter().chain(places) {
            if self.at(place).lineage.within(&other.lineage)
                && let Some(ready) = replay.step_to(version, place)
            {
                replay.take(ready);
            }
        }
        replay.has(input)
    }
}

/// Returns whether `added` is only the edit that `ancestor` itself stored.
pub(super) fn is_own_edit(ancestor: &Ancestor, added: &DotSet) -> bool {
    let (Some(dot), Some(edit)) = (ancestor.dot, ancestor.edit) else { return false };
    edit.previous < dot.counter && added.within(&DotSet::single(dot, edit.previous))
}

#[cfg(test)]
mod tests {
    use super::super::runs::tests::version;
    use super::*;
    use crate::model::three_way::Resends;
    use crate::model::version::{PAST_ENTRIES_MAX, Past, Siblings};
    use bytes::Bytes;

    /// Returns whether one of the trunks has proven steps. Actor 1 has written once since the fork point, and actor 2
    /// keeps its writes from `first` to `last`.
    fn has_exact_plan(first: u64, last: u64, trunks: &[usize]) -> bool {
        let mut pasts = [version(&[(1, 2)]), version(&[(1, 1), (2, last)])].map(|own| Past::alone(own, None));
        for counter in first..last {
            pasts[1].push(version(&[(1, 1), (2, counter)]), Some((0, Bytes::new())), None);
        }
        for past in &mut pasts {
            past.push(version(&[(1, 1)]), Some((0, Bytes::new())), None);
        }
        let (state, resends) = (Siblings::default(), Resends::of(&[]));
        let chains = vec![
            chain(&state, &pasts, 0, pasts.len(), &resends),
            chain(&state, &pasts, 1, pasts.len(), &resends),
        ];
        let kept = Kept { chains, ..Kept::of(&state, &pasts, &resends) };
        let rules =
            Rules { resends: &resends, postponed: &[], joined: &[], accepts: Accepts::Runs, deleted: None };
        trunks.iter().any(|trunk| Replay::onto(&kept, rules, *trunk).is_some())
    }

    #[test]
    fn a_full_past_fits_the_budget() {
        assert!(has_exact_plan(1, PAST_ENTRIES_MAX as u64, &[0]));
    }

    #[test]
    fn trunks_share_one_budget() {
        // Without its first value, no step of actor 2 is proven, so its version must be the trunk.
        assert!(!has_exact_plan(2, 100, &[0]));
        assert!(has_exact_plan(2, 100, &[0, 1]));
        assert!(has_exact_plan(2, PAST_ENTRIES_MAX as u64, &[1]));
        assert!(!has_exact_plan(2, PAST_ENTRIES_MAX as u64, &[0, 1]));
    }
}
