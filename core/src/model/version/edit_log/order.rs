//! Decides which edits of a log count, and in which order.
//!
//! An edit follows all that it has seen. Of the edits that could come next, the one with the first [`RunKind`] and
//! then the lowest actor does. A new edit therefore never changes the order of the others, and so cannot change which
//! of two concurrent ones wins.
//!
//! Of several attempts of one edit, the last counts, because its client was told its result. It also takes the place
//! of the *abandoned* ones: it follows what they had seen, and what has seen one of them follows it. If that is
//! circular, an abandoned attempt counts instead.

use super::values::Value;
use super::{Attempt, EditLog, Point, Run, RunKind};
use crate::base::id::{ActorId, Dot};
use crate::model::version::{DotSet, EditId};
use std::collections::{BTreeMap, BTreeSet};

/// The most tips of a snapshot. Each edit that was logged as sent is one, until a complete edit follows it.
const TIPS_MAX: usize = 64;

/// The edits between two neighboring points of a run. That is one edit, unless the log has been thinned.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) run: &'a Run,
    pub(super) from: Point,
    pub(super) to: Point,
    attempts: &'a [Attempt],
}

/// A step in its place.
pub(super) struct Placed<'a> {
    pub(super) step: Step<'a>,
    /// The edits up to here that no later one of them has seen. Empty if they are too many to name a snapshot.
    pub(super) tips: DotSet,
    /// The document after this step, if the log has it.
    pub(super) result: Option<Value>,
}

/// The steps after the checkpoint.
#[derive(Default)]
pub(super) struct Steps<'a> {
    /// Those that count, in dot order.
    pub(super) counted: Vec<Step<'a>>,
    /// Those that consist of abandoned attempts and of deleted edits.
    pub(super) skipped: Vec<Step<'a>>,
    /// The writes whose place is a guess.
    doubts: Vec<Dot>,
}

/// The steps that count, in order.
pub(super) struct Order<'a> {
    pub(super) steps: Vec<Placed<'a>>,
    /// The writes whose place is a guess.
    pub(super) doubts: Vec<Dot>,
    /// The attempts that do not count in their own place, in dot order.
    pub(super) abandoned: Vec<Dot>,
    /// The abandoned attempts whose arrival has changed the order, so that results from before it are out of date.
    pub(super) decisive: DotSet,
}

impl Step<'_> {
    pub(super) fn dot(&self) -> Dot {
        self.run.dot(self.to.counter)
    }

    pub(super) fn span(&self) -> DotSet {
        DotSet::single(self.dot(), self.from.counter)
    }

    /// Returns whether this step follows a write of `last`'s actor that is above the counter `after`, and at most `last`.
    fn follows(&self, after: u64, last: Dot) -> bool {
        if self.run.kind == RunKind::Successor && self.run.first.actor != last.actor {
            // Its delete may have removed an actor's edit without the earlier ones.
            return !self.run.seen.intersection(&DotSet::single(last, after)).is_empty();
        }
        self.run.last_seen(self.from.counter, last.actor) > after
    }

    /// Returns whether this step follows the first edit of `other`.
    fn has_seen(&self, other: &Step) -> bool {
        self.follows(other.from.counter, other.dot())
    }

    /// Returns whether this step follows one of an actor's `writes`, which ascend, or a write between them.
    pub(super) fn has_seen_any(&self, writes: &[Dot]) -> bool {
        writes.first().zip(writes.last()).is_some_and(|(first, last)| self.follows(first.counter - 1, *last))
    }

    fn is_one_edit(&self) -> bool {
        self.attempts.len() == 1 && !self.to.has_unlisted
    }

    /// Steps of one lane keep the order of their dots.
    fn lane(&self) -> (ActorId, bool) {
        (self.run.first.actor, self.run.kind == RunKind::Retry)
    }

    fn priority(&self) -> impl Ord {
        let Run { kind, stamp, first, .. } = self.run;
        // The newest successor is the document. Unmerged puts continue no history, so the later one wins.
        let newest_first = (*kind == RunKind::Successor).then_some(std::cmp::Reverse(*stamp));
        (*kind, newest_first, (!kind.is_complete()).then_some(*stamp), first.actor)
    }
}

impl EditLog {
    /// Chooses one attempt of each edit.
    pub(super) fn steps(&self) -> Steps<'_> {
        let mut steps = Steps::default();
        for run in &self.runs {
            for [from, to] in run.points.array_windows().copied() {
                let up_to = |counter| self.attempts.partition_point(|it| it.dot <= run.dot(counter));
                if !self.covers(run.dot(to.counter)) {
                    let attempts = &self.attempts[up_to(from.counter)..up_to(to.counter)];
                    steps.counted.push(Step { run, from, to, attempts });
                }
            }
        }
        let (mut winners, deleted) = self.winners(&steps.counted);
        if winners.is_empty() {
            return steps;
        }
        // A thinned step cannot be taken apart. If it has to stay, its attempts count in place of later ones.
        let mut fixed = BTreeSet::new();
        for is_final in [false, true] {
            let is_loser =
                |attempt: &Attempt| winners.get(&attempt.id).is_some_and(|it| *it != Some(attempt.dot));
            let is_skipped = |step: &mut Step| {
                !step.to.has_unlisted && !step.attempts.is_empty() && step.attempts.iter().all(is_loser)
            };
            steps.skipped.extend(steps.counted.extract_if(.., is_skipped));
            let losers =
                Vec::from_iter(steps.counted.iter().flat_map(|it| it.attempts).filter(|it| is_loser(it)));
            steps.doubts.extend(losers.iter().map(|attempt| attempt.dot));
            for Attempt { id, dot, .. } in losers {
                if !is_final && winners[id].is_some() && fixed.insert(*id) {
                    steps.doubts.extend(winners.insert(*id, Some(*dot)).flatten());
                }
            }
        }
        // A retry may have made another change than the attempt that is in the checkpoint.
        let skipped = steps.skipped.iter().flat_map(|step| step.attempts);
        let displaced =
            skipped.filter(|it| it.rank > 0 && winners[&it.id].is_none() && !deleted.contains(&it.id));
        steps.doubts.extend(displaced.map(|attempt| attempt.dot));
        steps
    }

    /// Returns the attempt that counts for each edit that has several, or `None` if none of `steps` has it. Also returns
    /// which of these edits are deleted.
    fn winners(&self, steps: &[Step]) -> (BTreeMap<EditId, Option<Dot>>, BTreeSet<EditId>) {
        let mut by_id = self.attempts.clone();
        by_id.sort_unstable_by_key(|attempt| attempt.id);
        let settled = self.settled.find(|id| by_id.binary_search_by_key(&id, |attempt| attempt.id).is_ok());
        let mut winners = BTreeMap::from_iter(settled.into_iter().map(|id| (id, None)));
        let mut deleted = BTreeSet::new();
        let sent = Vec::from_iter(self.runs.iter().filter(|run| !run.kind.is_complete()));
        for attempts in by_id.chunk_by(|one, other| one.id == other.id).filter(|attempts| attempts.len() > 1)
        {
            if attempts.iter().any(|attempt| self.deleted.contains(attempt.dot)) {
                deleted.insert(attempts[0].id);
            }
            let merit = |own: &&Attempt| {
                let Some(step) = steps.get(steps.partition_point(|step| step.dot() < own.dot)) else {
                    return (true, own.rank, false, own.dot);
                };
                // An attempt comes too late if its coordinator had another, or a client had carried one there.
                let others = Vec::from_iter(attempts.iter().filter(|it| it != own).map(|it| it.dot));
                let has_carried = |run: &&Run| {
                    step.has_seen_any(&[run.first]) && others.iter().any(|dot| run.seen.contains(*dot))
                };
                let is_too_late = others
                    .iter()
                    .any(|dot| step.run.seen.contains(*dot) || step.run.span(own.dot.counter).contains(*dot))
                    || sent.iter().any(has_carried);
                // Leaving out an unmerged attempt takes nothing from under later edits.
                (!is_too_late, own.rank, step.run.kind.is_complete(), own.dot)
            };
            let last = attempts.iter().max_by_key(merit).map(|it| it.dot);
            let is_covered = attempts.iter().any(|attempt| self.covers(attempt.dot));
            winners.entry(attempts[0].id).or_insert(last.filter(|_| !is_covered));
        }
        (winners, deleted)
    }

    /// Sorts the steps that count.
    pub(super) fn order(&self) -> Order<'_> {
        let Steps { counted, skipped, mut doubts } = self.steps();
        let mut sorter = Sorter::new(&counted, &skipped);
        let mut tips = self.checkpoint.as_ref().map(|it| it.tips.clone()).unwrap_or_default();
        let mut steps = Vec::with_capacity(counted.len());
        let mut decisive = DotSet::new();
        while let Some((step, is_in_place)) = sorter.next() {
            let run = step.run;
            if let Some(attempt) = sorter.decisive.take() {
                tips.join(&DotSet::only(attempt.dot()));
                decisive.join(&attempt.span());
            }
            if step.from.counter >= run.first.counter {
                tips = tips.minus(&run.span(step.from.counter));
            }
            if run.kind.is_complete() {
                tips = tips.minus(&run.seen);
            }
            let is_result = run.kind.is_complete() && is_in_place && tips.is_empty();
            tips.join(&DotSet::only(step.dot()));
            let snapshot = self.snapshots.iter().find(|snapshot| snapshot.tips == tips).map(|it| it.value);
            steps.push(Placed {
                step,
                tips: if tips.spans().len() <= TIPS_MAX { tips.clone() } else { DotSet::new() },
                result: is_result.then_some(step.to.value).or(snapshot),
            });
            doubts.extend((!is_in_place).then(|| step.dot()));
        }
        assert_eq!(steps.len(), counted.len(), "every step that counts is replayed once");
        let mut abandoned = Vec::from_iter(skipped.iter().map(Step::dot).chain(sorter.displaced));
        abandoned.sort_unstable();
        Order { steps, doubts, abandoned, decisive }
    }
}

/// A topological sort of steps, in which only the first of each lane can come next.
struct Sorter<'a, 's> {
    steps: &'s [Step<'a>],
    is_done: Vec<bool>,
    /// For each lane, the indexes of its remaining steps. The next is last.
    lanes: Vec<Vec<usize>>,
    /// For each actor, the dots and steps of its abandoned attempts, and the steps that count instead. The first is
    /// last.
    abandoned: BTreeMap<ActorId, Vec<(Dot, Step<'a>, usize)>>,
    /// The steps in whose place an abandoned attempt has counted.
    displaced: Vec<Dot>,
    /// For each step, the skipped ones whose place it takes.
    replaced: BTreeMap<usize, Vec<Step<'a>>>,
    /// The abandoned attempt without which an edit that has overtaken it would have come next.
    decisive: Option<Step<'a>>,
}

impl<'a, 's> Sorter<'a, 's> {
    fn new(steps: &'s [Step<'a>], skipped: &[Step<'a>]) -> Sorter<'a, 's> {
        let (mut lanes, mut by_id) = (BTreeMap::<_, Vec<usize>>::new(), BTreeMap::new());
        for (index, step) in steps.iter().enumerate().rev() {
            lanes.entry(step.lane()).or_default().push(index);
            if !skipped.is_empty() {
                by_id.extend(step.attempts.iter().map(|attempt| (attempt.id, index)));
            }
        }
        let (mut abandoned, mut replaced) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for step in skipped {
            for Attempt { dot, id, .. } in step.attempts {
                let Some(winner) = by_id.get(id).copied() else { continue };
                abandoned.entry(dot.actor).or_default().push((*dot, *step, winner));
                replaced.entry(winner).or_default().push(*step);
            }
        }
        abandoned
            .values_mut()
            .for_each(|attempts| attempts.sort_unstable_by_key(|it| std::cmp::Reverse(it.0)));
        Sorter {
            steps,
            is_done: vec![false; steps.len()],
            lanes: lanes.into_values().collect(),
            abandoned,
            displaced: Vec::new(),
            replaced,
            decisive: None,
        }
    }

    fn heads(&self) -> impl Iterator<Item = usize> {
        self.lanes.iter().filter_map(|lane| lane.last().copied())
    }

    /// Returns whether `viewer` has seen a remaining step, apart from those in the lane of the step at `index`.
    fn waits(&self, index: usize, viewer: &Step) -> bool {
        self.heads().any(|other| other != index && viewer.has_seen(&self.steps[other]))
    }

    /// Returns the first abandoned attempt that a step has seen and whose edit has not come yet, with the step that counts.
    fn awaited_attempt(&self, index: usize) -> Option<(Step<'a>, usize)> {
        let step = &self.steps[index];
        self.abandoned.iter().find_map(|(actor, attempts)| {
            let last_seen = step.run.last_seen(step.from.counter, *actor);
            let candidates = attempts.iter().rev().take_while(|(dot, ..)| dot.counter <= last_seen);
            let mut seen = candidates.filter(|(dot, ..)| step.has_seen_any(&[*dot]));
            let (_, attempt, winner) =
                seen.find(|(.., winner)| *winner != index && !self.is_done[*winner])?;
            Some((*attempt, *winner))
        })
    }

    /// Returns the next step, and false if it comes too early. That happens if two retries have crossed, so that each
    /// has seen the other's abandoned attempt. An edit then still comes before all that has seen any of its attempts.
    fn next(&mut self) -> Option<(Step<'a>, bool)> {
        let urgency = |index: &usize| {
            let waits = self.waits(*index, &self.steps[*index]);
            let winner = self.awaited_attempt(*index).map(|(_, winner)| winner);
            let awaits_attempt = waits || winner.is_some();
            // An edit that could come next in its own lane loses nothing by moving.
            let moves_far = winner.is_some_and(|winner| self.heads().all(|head| head != winner));
            let mut replaced = self.replaced.get(index).into_iter().flatten();
            let is_early = awaits_attempt || replaced.any(|it| self.waits(*index, it));
            (waits, awaits_attempt, is_early, moves_far, self.steps[*index].priority())
        };
        let mut index = self.heads().min_by_key(urgency)?;
        let (mut step, is_early) = (self.steps[index], urgency(&index).2);
        if !self.abandoned.is_empty() {
            let first = self
                .heads()
                .min_by_key(|it| (self.waits(*it, &self.steps[*it]), self.steps[*it].priority()))?;
            let has_overtaken = !self.steps[first].run.kind.is_complete();
            self.decisive = self.awaited_attempt(first).filter(|_| has_overtaken).map(|(attempt, _)| attempt);
        }
        if let Some((attempt, winner)) = self.awaited_attempt(index)
            && attempt.is_one_edit()
            && self.steps[winner].is_one_edit()
        {
            (step, index) = (attempt, winner);
            self.displaced.push(self.steps[winner].dot());
        }
        self.is_done[index] = true;
        self.lanes.retain_mut(|lane| {
            while lane.pop_if(|head| self.is_done[*head]).is_some() {}
            !lane.is_empty()
        });
        for attempts in self.abandoned.values_mut() {
            while attempts.pop_if(|(.., winner)| self.is_done[*winner]).is_some() {}
        }
        Some((step, !is_early))
    }
}

impl Order<'_> {
    /// Returns how many of the first `count` steps a replay can skip, because the log has their result.
    pub(super) fn known(&self, count: usize) -> usize {
        self.steps[..count].iter().rposition(|placed| placed.result.is_some()).map_or(0, |index| index + 1)
    }

    /// Returns whether a replay puts a step after a concurrent one that builds on a `missing` write. It may be a retry of
    /// that write, which only the write's own version can tell.
    pub(super) fn may_misplace_retry(&self, missing: &DotSet) -> bool {
        let (skipped, mut last_waiting) = (self.known(self.steps.len()), BTreeMap::new());
        self.steps.iter().enumerate().any(|(index, Placed { step, .. })| {
            let is_late = last_waiting.values().any(|dot| !step.has_seen_any(&[*dot]));
            if !step.run.seen.intersection(missing).is_empty() {
                last_waiting.insert(step.run.first.actor, step.dot());
            }
            is_late && index >= skipped && step.run.kind != RunKind::Checked
        })
    }

    /// Returns the writes that the document contains or has replaced after `count` steps, apart from the checkpoint's.
    pub(super) fn dots(&self, count: usize) -> DotSet {
        let mut dots = DotSet::new();
        for Placed { step, .. } in &self.steps[..count] {
            dots.join(&step.span());
            if step.run.kind.is_complete() {
                dots.join(&step.run.seen_at(step.from.counter));
            }
        }
        dots
    }
}
