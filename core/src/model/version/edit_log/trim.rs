//! Keeps a log short.
//!
//! Once all of the key's nodes have some edits, and this node has all of theirs, no other edit or attempt can sort
//! before them. Their result becomes the checkpoint, and only their ids stay.
//!
//! While a node is away the log grows, up to its budget. It then gives up what a join is least likely to need, and a
//! join that does need it is reported as a guess.

use super::ids::Batch;
use super::values::Value;
use super::{Checkpoint, EditLog};
use crate::model::version::{DotSet, EDITS_MAX, Stamp};

/// About how many bytes an attempt, a point and a span take.
const ENTRY_BYTES: usize = 12;
/// The newest deltas may take as many bytes as the document, and at least this many.
const KEPT_BYTES_MIN: usize = 4 << 10;
/// A log is trimmed once it is this many times as long as it has to be.
const SLACK: usize = 3;

/// How long a log may be.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// How many of the newest values stay, as bases for clients that do not send theirs.
    pub(crate) kept: usize,
    /// The size of the document.
    pub(crate) value_bytes: usize,
    /// The budget for a small document.
    pub(crate) budget_bytes: usize,
}

impl Limits {
    fn kept_bytes(self) -> usize {
        self.value_bytes.max(KEPT_BYTES_MIN)
    }

    /// One edit can rewrite a whole document, so the budget has room for a few of those.
    fn budget(self) -> usize {
        self.budget_bytes + 4 * self.value_bytes
    }
}

impl EditLog {
    /// Returns whether the log is worth trimming.
    pub(crate) fn is_long(&self, limits: Limits) -> bool {
        self.attempts.len() > SLACK * limits.kept || self.size_bytes() > SLACK * limits.kept_bytes()
    }

    /// Returns about how large the log is, without its settled ids.
    fn size_bytes(&self) -> usize {
        let points = self.runs.iter().flat_map(|run| &run.points).map(|point| point.value);
        let values = points.chain(self.snapshots.iter().map(|snapshot| snapshot.value));
        let spans: usize = self.runs.iter().map(|run| 2 + run.seen.spans().len()).sum();
        values.map(|value| self.point_bytes(value)).sum::<usize>()
            + (spans + self.attempts.len()) * ENTRY_BYTES
    }

    fn point_bytes(&self, value: Value) -> usize {
        self.values.stored_bytes(value) + ENTRY_BYTES / 2
    }

    /// Moves the checkpoint over the `stable` writes, which all nodes have, and settles their ids. `seen` is the key's
    /// context, which lacks the actors that have been retired.
    pub(crate) fn settle_stable(&mut self, stable: &DotSet, seen: &DotSet, limits: Limits, now: Stamp) {
        let order = self.order();
        let (mut count, mut bytes) = (order.steps.len().saturating_sub(1), 0);
        while count > order.steps.len().saturating_sub(limits.kept) {
            bytes += self.values.stored_bytes(order.steps[count].step.from.value);
            if bytes > limits.kept_bytes() {
                break;
            }
            count -= 1;
        }
        let count = order.steps[..count].iter().take_while(|it| stable.contains(it.step.dot())).count();
        let former = self
            .checkpoint
            .as_ref()
            .map(|it| DotSet::union([&it.dots.intersection(seen), &it.tips].into_iter()));
        let mut settled = self.deleted.intersection(stable);
        if self.move_checkpoint(count, former, now)
            && let Some(checkpoint) = &mut self.checkpoint
        {
            // What no node has by now was lost or collected.
            (checkpoint.awaited, self.unarrived) = Default::default();
            settled.join(&checkpoint.dots);
            self.runs.retain(|run| run.points.len() > 1);
        }
        // No node has an edit of a retired actor any more.
        self.deleted = self.deleted.minus(&stable.minus(seen));
        let ids = Vec::from_iter(self.attempts.extract_if(.., |it| settled.contains(it.dot)).map(|it| it.id));
        if !ids.is_empty() {
            self.settle([Batch::new(settled, now, ids.into_iter())].into_iter());
        }
        if !self.forgotten.intersection(seen).is_empty() {
            self.forgotten = self.forgotten.intersection(seen);
        }
    }

    pub(super) fn settle(&mut self, batches: impl Iterator<Item = Batch>) {
        if let Some(dropped) = self.settled.add(batches) {
            self.forgotten.join(&dropped.dots);
            self.forget_until(dropped.stamp);
        }
    }

    /// Makes the last known result among the first `count` steps the checkpoint, which then also has the `former`
    /// writes. Returns whether there was one.
    fn move_checkpoint(&mut self, count: usize, former: Option<DotSet>, now: Stamp) -> bool {
        let order = self.order();
        let count = order.known(count);
        let Some((tips, Some(value))) = order.steps[..count].last().map(|it| (it.tips.clone(), it.result))
        else {
            return false;
        };
        let (mut dots, awaited) = (order.dots(count), self.awaited());
        dots.join(&former.unwrap_or_default());
        // An abandoned attempt can be a tip, but a checkpoint stands only for writes that it contains.
        if !tips.within(&dots) {
            return false;
        }
        let later = Vec::from_iter(order.steps[count..].iter().map(|placed| placed.tips.clone()));
        self.snapshots.retain(|snapshot| later.contains(&snapshot.tips));
        self.checkpoint = Some(Checkpoint { dots, tips, awaited, edit: None, stamp: now, value });
        self.drop_covered_points();
        true
    }

    /// Halves a log that is over its budget. `value` is the document after all its edits, of which `tips` is the last.
    pub(crate) fn fit(&mut self, limits: Limits, tips: &DotSet, value: &bytes::Bytes, now: Stamp) {
        let half = limits.budget() / 2;
        if self.size_bytes() <= 2 * half {
            return;
        }
        self.thin(half / 4, limits.kept);
        if self.size_bytes() > half {
            self.unlist(half / 4 / ENTRY_BYTES, now);
        }
        // This comes last, because two sides of a network partition that both do it can no longer be joined.
        while self.size_bytes() > half {
            let former = self.checkpoint.as_ref().map(|checkpoint| checkpoint.dots.clone());
            if !self.move_checkpoint(self.steps().counted.len() / 2, former, now) {
                break;
            }
        }
        if self.size_bytes() > 2 * half {
            self.restart(&DotSet::new(), tips.clone(), None, now, value.clone());
        }
    }

    /// Drops the values inside runs, so that their edits are replayed together. Attempts are mostly abandoned when a
    /// failure begins, so the `oldest_bytes` stay. So do the values around retries, and the `newest` of each run.
    fn thin(&mut self, oldest_bytes: usize, newest: usize) {
        let mut runs = std::mem::take(&mut self.runs);
        runs.sort_by_key(|run| run.stamp);
        let is_retry = |dot| {
            self.attempts.binary_search_by_key(&dot, |it| it.dot).is_ok_and(|it| self.attempts[it].rank > 0)
        };
        let mut bytes = 0;
        for run in &mut runs {
            let (points, mut has_unlisted) = (std::mem::take(&mut run.points), false);
            let mut newest_bytes = 0;
            let is_newest = |point: &&super::Point| {
                newest_bytes += self.point_bytes(point.value);
                newest_bytes <= oldest_bytes
            };
            let end = points.len() - points.iter().rev().take(newest).take_while(is_newest).count().max(1);
            for (index, point) in points.iter().enumerate() {
                bytes += self.point_bytes(point.value);
                has_unlisted |= point.has_unlisted;
                let is_beside_retry = points[index..].iter().take(2).any(|it| is_retry(run.dot(it.counter)));
                if index == 0 || index >= end || bytes <= oldest_bytes || is_beside_retry {
                    run.points
                        .push(super::Point { has_unlisted: std::mem::take(&mut has_unlisted), ..*point });
                }
            }
        }
        runs.sort_by_key(|run| run.first);
        self.runs = runs;
    }

    /// Forgets attempts, apart from up to `count` each of the oldest, the retries and the newest.
    fn unlist(&mut self, count: usize, now: Stamp) {
        let run_of = |dot| self.runs[..self.runs.partition_point(|run| run.first <= dot)].last();
        let age =
            |dot| (run_of(dot).filter(|run| dot <= run.dot(run.last().counter)).map(|run| run.stamp), dot);
        let mut attempts = std::mem::take(&mut self.attempts);
        attempts.sort_by_cached_key(|attempt| age(attempt.dot));
        let (end, mut retries) = (attempts.len().saturating_sub(count.min(EDITS_MAX)), 0);
        let unlisted = Vec::from_iter(attempts.extract_if(count.min(end)..end, |attempt| {
            retries += usize::from(attempt.rank > 0);
            attempt.rank == 0 || retries > count
        }));
        attempts.sort();
        self.attempts = attempts;
        for dot in unlisted.iter().map(|attempt| attempt.dot) {
            self.forgotten.join(&DotSet::single(dot, 0));
            self.forget_until(now);
            let index = self.runs.partition_point(|run| run.first <= dot);
            if let Some(run) = self.runs[..index].last_mut().filter(|run| run.first.actor == dot.actor) {
                let index = run.points.partition_point(|point| point.counter < dot.counter);
                run.points.iter_mut().skip(index).take(1).for_each(|point| point.has_unlisted = true);
            }
        }
        if let Some(checkpoint) = self.checkpoint.as_ref().filter(|_| !unlisted.is_empty()) {
            self.forgotten.join(&checkpoint.dots);
        }
    }
}
