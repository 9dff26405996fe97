//! Searches the kept values for the steps of a replay, and puts them in order (R23).
//!
//! A step is used only if the lineage of `before` is exactly what `after` shares with the result so far. No write is
//! therefore skipped or applied twice. Two further rules hold as long as the values that they need are kept:
//!
//! - A step spans no join. Two joins can choose different winners, and that difference is nobody's edit. A put
//!   without a base may contain such a choice too, so it belongs in the trunk. If several versions have one, its step
//!   starts from a merge of the siblings that its client saw.
//! - An edit with several copies is applied after the writes that precede any of them, so none of those undoes it.

use super::resends::may_count_twice;
use super::runs::History;
use super::work::Work;
use super::{Place, Resends, winners_can_differ};
use crate::base::id::Dot;
use crate::base::mutant::{Mutant, mutant};
use crate::model::version::{Ancestor, DotSet, Era, Lineage, Past, Siblings, StoredRequest};
use std::collections::BTreeMap;

/// How many versions are tried as the trunk. Another one helps if only its own steps are no longer kept.
const TRUNKS_MAX: usize = 3;
/// How many versions are tried as the trunk before a guess is accepted.
const EXACT_TRUNKS_MAX: usize = 16;
/// How many of a trunk's earlier values are tried as the start.
const STARTS_MAX: usize = 3;
/// How often the versions are gone through. A step may depend on one that comes later in the order, and each edit with
/// several copies takes up to two passes.
const PASSES_MAX: usize = 256;
/// The maximum number of plugin calls that compute the value before one step.
const MERGES_MAX: usize = 16;

/// The value to start from, and the steps that add all other writes.
pub(super) struct Plan {
    pub(super) start: Place,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    pub(super) fn is_guess(&self) -> bool {
        self.steps.iter().any(|step| step.is_guess)
    }
}

/// The values before and after one or more writes.
pub(super) struct Step {
    pub(super) before: Before,
    pub(super) after: Place,
    /// Whether the two may also differ in something that none of the writes has changed.
    pub(super) is_guess: bool,
}

/// The value from which a step starts.
#[derive(PartialEq)]
pub(super) enum Before {
    Nothing,
    Kept(Place),
    /// The merge of these versions, with a base for each after the first.
    Merged(Vec<Place>, Vec<Before>),
}

/// Which steps a search accepts.
#[derive(Clone, Copy, PartialEq)]
enum Accepts {
    /// Those that are shown to consist of runs of edits with a known base.
    Runs,
    /// Also those in which a missing value may hide a join.
    Edits,
    /// Also those with a client's own merge of siblings.
    Resolutions,
    /// Also those that span a join.
    Joins,
}

/// Returns the ways to join the versions, best first. A guess can follow an exact plan, whose values may be too large to
/// restore. `pasts` are those of the state's values, in the order in which they are joined, followed by those of its
/// hidden versions. The `deleted` writes are not replayed.
pub(super) fn find(state: &Siblings, pasts: &[Past], deleted: &DotSet, mutant: Option<Mutant>) -> Vec<Plan> {
    let mut kept = Kept::of(state, pasts);
    kept.deleted.join(deleted);
    let resends = Resends::of(pasts, mutant);
    let attempts = resends.with_attempts(state, mutant);
    let versions = Vec::from_iter((0..kept.chains.len()).map(|version| &kept.at((version, 0)).lineage));
    // A hidden retry is not replayed, but its other attempt must still follow what the retry overwrote.
    let mut holders = versions.clone();
    for ((dot, _), past) in state.hidden().zip(&pasts[versions.len()..]) {
        if !kept.abandoned.contains(dot) && !versions.iter().any(|version| version.dots.contains(*dot)) {
            holders.push(&past.ancestors()[0].lineage);
        }
    }
    let (copies, joined) = (attempts.unjoined(&holders), attempts.joined(&versions));

    let basic = Rules { resends: &resends, postponed: &[], joined: &[], accepts: Accepts::Joins };
    let mut preferred = Vec::new();
    let mut trunks = Vec::from_iter(0..versions.len().min(TRUNKS_MAX));
    // Nodes of earlier protocols know only the basic rule, and all nodes must get the same result.
    if state.iter().any(|(_, version)| version.lists_requests()) {
        let mut strict = vec![if !mutant!(mutant, StepSpansJoin) { Accepts::Edits } else { Accepts::Joins }];
        if !kept.without_base.is_empty() && winners_can_differ(state) {
            strict.push(Accepts::Resolutions);
        }
        // An attempt that is already joined still counts, because its value may be kept as a step.
        if !attempts.is_empty() && !mutant!(mutant, ReplaysFirstAttempt) {
            let ordered = Rules { resends: &attempts, postponed: &copies, joined: &joined, ..basic };
            preferred.extend(strict.iter().map(|&accepts| Rules { accepts, ..ordered }));
            preferred.push(ordered);
        }
        preferred.extend(strict.iter().map(|&accepts| Rules { accepts, ..basic }));
        // The version with the most writes needs the fewest steps.
        trunks.extend((TRUNKS_MAX..versions.len()).max_by_key(|version| versions[*version].depth()));
        trunks.extend((TRUNKS_MAX..versions.len()).find(|version| {
            kept.without_base
                .iter()
                .any(|dot| versions[*version].dots.contains(*dot) && !versions[0].dots.contains(*dot))
        }));
    }
    let needs_proof = winners_can_differ(state);
    let mut plans = Vec::new();
    for rules in preferred.into_iter().chain([basic]) {
        let mut found = trunks.iter().find_map(|trunk| Replay::onto(&kept, rules, *trunk));
        if let Some(plan) = &mut found {
            for step in &mut plan.steps {
                step.is_guess = needs_proof && (step.is_guess || !kept.proves(step, rules));
            }
        }
        // Shorter steps or another trunk may avoid the guess.
        let lacks_exact_plan = plans.is_empty() && found.as_ref().is_none_or(Plan::is_guess);
        if needs_proof && rules.accepts == Accepts::Edits && lacks_exact_plan {
            let exact = Rules { accepts: Accepts::Runs, ..rules };
            let mut candidates =
                (0..versions.len()).filter(|trunk| *trunk < EXACT_TRUNKS_MAX || trunks.contains(trunk));
            let plan = candidates.find_map(|trunk| Replay::onto(&kept, exact, trunk));
            // A search that was cut short may have overlooked the copy of an edit that it should have chosen.
            plans.extend(plan.filter(|_| !kept.work.is_exhausted()));
        }
        if let Some(plan) = found {
            plans.push(plan);
            break;
        }
    }
    plans
}

/// The values that the live versions keep, including their own.
struct Kept<'a> {
    state: &'a Siblings,
    pasts: &'a [Past],
    by_lineage: BTreeMap<&'a Lineage, Vec<Place>>,
    /// For each version to join, its value and those that it descends from, earliest first.
    chains: Vec<Vec<Place>>,
    /// The writes that the versions list.
    requests: Vec<StoredRequest>,
    /// The attempts that a retry has replaced.
    abandoned: Vec<Dot>,
    /// The puts whose base is unknown.
    without_base: Vec<Dot>,
    /// The deleted versions that an unmerged put requires. Its step must not wait for them.
    deleted: DotSet,
    /// The work of all proofs, and of the search for proven steps.
    work: Work,
}

impl<'a> Kept<'a> {
    fn of(state: &'a Siblings, pasts: &'a [Past]) -> Kept<'a> {
        let mut by_lineage: BTreeMap<&Lineage, Vec<Place>> = BTreeMap::new();
        for (version, past) in pasts.iter().enumerate() {
            for (index, ancestor) in past.ancestors().iter().enumerate() {
                by_lineage.entry(&ancestor.lineage).or_default().push((version, index));
            }
        }
        let count = state.values().count();
        let chains = (0..count).map(|version| chain(pasts, version, count)).collect();
        let requests = Vec::from_iter(state.requests());
        let abandoned = requests.iter().filter(|write| state.seen().contains(write.mark.dot()));
        let abandoned = abandoned.map(|write| write.dot).collect();
        let without_base = pasts.iter().flat_map(Past::puts_without_base).collect();
        let work = Work::new(by_lineage.keys().map(|lineage| lineage.dots.spans().len()).max().unwrap_or(0));
        Kept {
            state,
            pasts,
            by_lineage,
            chains,
            requests,
            abandoned,
            without_base,
            deleted: deleted_merges(state),
            work,
        }
    }

    fn at(&self, (version, index): Place) -> &'a Ancestor {
        &self.pasts[version].ancestors()[index]
    }

    /// Finds the value with this lineage. It prefers the copy from which `version` was made, because copies differ
    /// if they were merged under different policies.
    fn find(&self, lineage: &Lineage, version: usize) -> Option<Place> {
        let places = self.by_lineage.get(lineage)?;
        places.iter().find(|place| place.0 == version).or(places.first()).copied()
    }

    /// Returns the values from which a replay can start: the trunk or, if it has `postponed` writes, its last values
    /// before them. There are several if it has joined them since, and the steps of only one may be kept.
    fn starts(&self, trunk: usize, Rules { postponed, resends, .. }: Rules) -> Vec<Place> {
        let is_early = |place| !postponed.iter().any(|dot| self.at(place).lineage.dots.contains(*dot));
        let mut earliest = (trunk, 0);
        if is_early(earliest) {
            return vec![earliest];
        }
        let era = self.at(earliest).lineage.era;
        let mut starts: Vec<Place> = Vec::new();
        for &place in self.chains[trunk].iter().rev().filter(|place| self.at(**place).lineage.era == era) {
            earliest = place;
            let is_last =
                || !starts.iter().any(|later| self.at(place).lineage.within(&self.at(*later).lineage));
            if starts.len() < STARTS_MAX && is_early(place) && is_last() {
                starts.push(place);
            }
        }
        // An abandoned attempt in the start would take the place of its retry.
        starts.sort_by_key(|start| resends.has_only_copies_among(&self.at(*start).lineage, &self.abandoned));
        if starts.is_empty() { vec![earliest] } else { starts }
    }

    /// Returns whether what is kept indicates that the ends of a step differ only by the edits of its writes.
    fn proves(&self, step: &Step, rules: Rules) -> bool {
        let start = match step.before {
            Before::Nothing => return true,
            Before::Kept(start) => start,
            Before::Merged(..) => return false,
        };
        let (before, after, version) = (self.at(start), self.at(step.after), step.after.0);
        let places = match self.chains.get(version) {
            Some(places) => places.clone(),
            None => chain(self.pasts, version, self.chains.len()),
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
        let mut replay =
            Replay { kept: self, rules, start, steps: Vec::new(), lineage: before.lineage.clone() };
        for place in [input].into_iter().chain(places) {
            if self.at(place).lineage.within(&other.lineage)
                && let Some(ready) = replay.step_to(version, place)
            {
                replay.take(ready);
            }
        }
        replay.has(input)
    }

    /// Returns the merge of the latest versions within a lineage, like a virtual base in Git. Unlike their replay, it
    /// has no other winner where they all agree.
    fn merge_of(&self, lineage: &Lineage, resends: &Resends, merges_left: &mut usize) -> Option<Before> {
        let is_version = |place: &Place| self.at(*place).dot.is_some() && self.at(*place).has_value;
        let versions = Vec::from_iter(
            self.by_lineage.values().filter_map(|places| places.iter().copied().find(is_version)),
        );
        let lineages = Vec::from_iter(versions.iter().map(|place| &self.at(*place).lineage));
        let mut inputs =
            Vec::from_iter(lineage.latest_within(&lineages).into_iter().map(|index| versions[index]));
        // An editor's value can be compared only with a lineage that has its merge.
        inputs.sort_by_key(|place| self.at(*place).lineage.follows_merge());
        let (first, others) = inputs.split_first()?;
        *merges_left = merges_left.checked_sub(others.len())?;

        let mut left = self.at(*first).lineage.clone();
        let mut bases = Vec::new();
        for input in others {
            let right = &self.at(*input).lineage;
            let common = left.intersection(right)?;
            if resends.would_repeat(&common, &left, right) || may_count_twice(self.state, &[&left, right]) {
                return None;
            }
            bases.push(match self.find(&common, input.0) {
                Some(place) => Before::Kept(place),
                None if common == Lineage::default() => Before::Nothing,
                None => self.merge_of(&common, resends, merges_left)?,
            });
            left = Lineage::union(vec![left, right.clone()]);
        }
        if left != *lineage {
            return None;
        }
        Some(if bases.is_empty() { Before::Kept(*first) } else { Before::Merged(inputs, bases) })
    }
}

/// Returns the values that lead to a version, from its own past and from those of the hidden versions.
fn chain(pasts: &[Past], version: usize, first_hidden: usize) -> Vec<Place> {
    let lineage = &pasts[version].ancestors()[0].lineage;
    let mut chain = Vec::new();
    for source in (first_hidden..pasts.len()).chain([version]) {
        for (index, ancestor) in pasts[source].ancestors().iter().enumerate() {
            if ancestor.has_value && (source == version || ancestor.lineage.within(lineage)) {
                chain.push((source, index));
            }
        }
    }
    chain.sort_by_cached_key(|(source, index)| pasts[*source].ancestors()[*index].lineage.depth());
    chain
}

/// Returns the merged versions that an unmerged put follows, and that are left only in the lineage of a delete.
fn deleted_merges(state: &Siblings) -> DotSet {
    let mut deleted = DotSet::new();
    for (dot, version) in state.values().filter(|(_, version)| version.lists_requests()) {
        let Some(Era::Submitted { merge, .. }) = Lineage::of_version(*dot, version).era else { continue };
        let contains_merge =
            |(dot, version): &(Dot, _)| Lineage::of_version(*dot, version).dots.contains(merge);
        if state.iter().any(contains_merge) && !state.values().any(contains_merge) {
            deleted.join(&DotSet::only(merge));
        }
    }
    deleted
}

#[derive(Clone, Copy)]
struct Rules<'a> {
    resends: &'a Resends,
    /// The copies that are applied only when no other step is possible.
    postponed: &'a [Dot],
    /// The same, for copies that a join has already put in order. They may stay in the trunk.
    joined: &'a [Dot],
    accepts: Accepts,
}

/// A step that the result is ready for.
struct Ready {
    step: Step,
    /// Whether it consists of a single edit.
    is_one_edit: bool,
    /// Whether the result has all its edits from other writes.
    is_duplicate: bool,
    is_postponed: bool,
}

/// The search for the steps that one trunk lacks.
struct Replay<'a> {
    kept: &'a Kept<'a>,
    rules: Rules<'a>,
    start: Place,
    steps: Vec<Step>,
    /// The writes that the result contains after `steps`.
    lineage: Lineage,
}

impl<'a> Replay<'a> {
    /// Returns the steps that add all other versions to this trunk, if they are kept.
    fn onto(kept: &'a Kept<'a>, rules: Rules<'a>, trunk: usize) -> Option<Plan> {
        kept.starts(trunk, rules).into_iter().find_map(|start| {
            let mut lineage = kept.at(start).lineage.clone();
            lineage.dots.join(&kept.deleted);
            Replay { kept, rules, start, steps: Vec::new(), lineage }.into_plan()
        })
    }

    /// Adds the steps of all versions. Returns `None` if one of them is no longer kept.
    fn into_plan(mut self) -> Option<Plan> {
        let mut unjoined = Vec::from_iter(0..self.kept.chains.len());
        for _ in 0..PASSES_MAX {
            let before = self.lineage.clone();
            unjoined.retain(|version| !self.join(*version));
            if unjoined.is_empty() {
                return Some(Plan { start: self.start, steps: self.steps });
            }
            if self.lineage == before {
                let postponed = self.best_postponed(&unjoined)?;
                self.take(postponed);
            }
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

    /// Chooses among the next steps of these versions. A copy that cannot be separated from other writes must be the
    /// one that is applied. Otherwise it is the retry, whose result its client was told.
    fn best_postponed(&self, versions: &[usize]) -> Option<Ready> {
        versions.iter().filter_map(|version| self.next_postponed(*version)).max_by_key(|ready| {
            (!ready.is_one_edit, !self.is_abandoned(ready), self.kept.at(ready.step.after).stamp)
        })
    }

    /// Returns a version's next step. If it has joined several copies, an abandoned one gives way to the others.
    fn next_postponed(&self, version: usize) -> Option<Ready> {
        let mut steps = self.kept.chains[version].iter().filter_map(|after| self.step_to(version, *after));
        let first = steps.next()?;
        if first.is_one_edit
            && self.is_abandoned(&first)
            && let Some(retry) = steps.find(|ready| ready.is_one_edit && !self.is_abandoned(ready))
        {
            return Some(retry);
        }
        Some(first)
    }

    fn is_abandoned(&self, ready: &Ready) -> bool {
        self.kept.at(ready.step.after).dot.is_some_and(|dot| self.kept.abandoned.contains(&dot))
    }

    fn has(&self, place: Place) -> bool {
        self.kept.at(place).lineage.within(&self.lineage)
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
        let common = ancestor.lineage.intersection(&self.lineage)?;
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
        let is_duplicate = self.rules.resends.would_repeat(&common, &self.lineage, &ancestor.lineage);
        if is_duplicate && !is_one_edit && !self.has_copies_of(&added) {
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
            Step { before, after, is_guess: true }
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
            Step { before, after, is_guess: is_inexact || starts_at_other_join }
        };
        if accepts == Accepts::Runs
            && !is_duplicate
            && (step.is_guess || !self.kept.proves(&step, self.rules))
        {
            return None;
        }
        let is_postponed = !is_duplicate
            && self.rules.postponed.iter().chain(self.rules.joined).any(|dot| added.contains(*dot));
        Some(Ready { step, is_one_edit, is_duplicate, is_postponed })
    }

    /// Returns whether the result has another copy of each of these writes, as when a node that was cut off has stored
    /// several attempts in a row.
    fn has_copies_of(&self, writes: &DotSet) -> bool {
        let mut rest = writes.clone();
        for write in &self.kept.requests {
            if rest.contains(write.dot) && self.rules.resends.has_copy(&self.lineage, write.dot) {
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
        let added = self.kept.at(step.after).lineage.clone();
        self.lineage = Lineage::union(vec![std::mem::take(&mut self.lineage), added]);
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

/// Returns whether `added` is only the edit that `ancestor` itself stored.
pub(super) fn is_own_edit(ancestor: &Ancestor, added: &DotSet) -> bool {
    let (Some(dot), Some(edit)) = (ancestor.dot, ancestor.edit) else { return false };
    edit.previous < dot.counter && added.within(&DotSet::single(dot, edit.previous))
}

#[cfg(test)]
mod tests {
    use super::super::runs::tests::version;
    use super::*;
    use crate::model::version::PAST_ENTRIES_MAX;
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
        let (state, resends) = (Siblings::default(), Resends::of(&[], None));
        let chains = vec![chain(&pasts, 0, pasts.len()), chain(&pasts, 1, pasts.len())];
        let kept = Kept { chains, ..Kept::of(&state, &pasts) };
        let rules = Rules { resends: &resends, postponed: &[], joined: &[], accepts: Accepts::Runs };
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
