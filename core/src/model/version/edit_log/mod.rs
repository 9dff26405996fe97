//! The edit log of a document: a checkpoint, and the edits that have followed it (R23).
//!
//! Every version of a document has a log that explains its value. Concurrent versions are joined in three steps:
//!
//! 1. `union` unites their logs.
//! 2. `order` leaves out deleted edits and abandoned attempts, and sorts the others.
//! 3. `replay` has the plugin apply each as `merge(before, document, after)`.
//!
//! A write appends to the united logs of the versions that it replaces, and `trim` then moves the checkpoint forward.
//! See `docs/decisions/edit-log.md`.

mod codec;
mod hidden;
mod history;
mod ids;
mod named;
mod order;
mod replay;
mod trim;
mod union;
mod values;

pub use codec::StoredLog;
pub use history::ancestors;
pub(crate) use replay::{RESTORED_BYTES_MAX, Replay, Replayed};
pub(crate) use trim::Limits;

use super::{DotSet, EditId, Stamp};
use crate::base::id::{ActorId, Dot, Millis};
use bytes::Bytes;
use ids::SettledIds;
use values::{Value, Values};

/// How many of the newest values are compared with a put's base.
const TRIED_MAX: usize = 8;

/// The decoded logs of one or more versions.
#[derive(Clone, Debug, Default)]
pub(crate) struct EditLog {
    checkpoint: Option<Checkpoint>,
    /// Whether the versions had checkpoints of which none leads to the others. They can then not be joined.
    is_forked: bool,
    /// Ordered by their first dots.
    runs: Vec<Run>,
    snapshots: Vec<Snapshot>,
    /// The writes that are not yet settled, including deletes, in dot order.
    attempts: Vec<Attempt>,
    /// The deletes, and the writes that they had seen.
    deleted: DotSet,
    settled: SettledIds,
    /// Writes of which some are no longer listed, as attempts or as settled ids.
    forgotten: DotSet,
    /// No such write is later than this.
    forgotten_at: Stamp,
    /// Writes whose edits a client's resolution has, and whose ids may not have arrived.
    unarrived: DotSet,
    /// When the first write in the log was made.
    began_at: Stamp,
    values: Values,
}

/// The value from which a replay starts, unless a later one is known.
#[derive(Clone, Debug)]
struct Checkpoint {
    /// The writes that the value contains or has replaced.
    dots: DotSet,
    /// Those of them that no other had seen. A state that has these has them all.
    tips: DotSet,
    /// Writes that should have preceded some of them, and had not arrived.
    awaited: DotSet,
    /// The edit whose client has supplied the value, if one has.
    edit: Option<EditId>,
    stamp: Stamp,
    value: Value,
}

/// The value after the edits with these tips. It saves a replay its first steps.
#[derive(Clone, Debug)]
struct Snapshot {
    tips: DotSet,
    value: Value,
}

/// Consecutive edits of one coordinator, each of which starts from the result of the one before.
#[derive(Clone, Debug)]
struct Run {
    first: Dot,
    kind: RunKind,
    /// The timestamp of the first edit.
    stamp: Stamp,
    /// The writes that precede the run.
    seen: DotSet,
    /// The values that are kept, in ascending order. Each two neighbors are one step.
    points: Vec<Point>,
}

/// How the edits of a run were stored. Of two concurrent edits, that of the earlier kind is replayed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RunKind {
    /// Like `Merged`, and the run creates a deleted document again. Edits of the old one then apply to the new one.
    Successor,
    /// The values are the coordinator's document before and after each edit.
    Merged,
    /// Like `AsSent`, for a retry or a resend whose first attempt other edits may build on, although it has not arrived.
    Retry,
    /// The values are the client's base, and the value that it sent.
    AsSent,
    /// Like `Merged`, for checked writes. They come last, because a checkpoint cannot wait for an open proposal.
    Checked,
}

impl RunKind {
    /// Returns whether the value after each edit contains all the writes that precede it.
    fn is_complete(self) -> bool {
        !matches!(self, RunKind::Retry | RunKind::AsSent)
    }
}

/// The value after the edits of a run up to this counter.
#[derive(Clone, Copy, Debug)]
struct Point {
    counter: u64,
    value: Value,
    /// Whether the step that ends here has an edit whose attempt is no longer listed.
    has_unlisted: bool,
}

/// One write of an edit. A retry or a resend at another coordinator is a second attempt with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Attempt {
    pub(crate) dot: Dot,
    pub(crate) id: EditId,
    /// Grows with each retry of a request. It is 0 unless the client has marked the write as one.
    pub(crate) rank: u32,
}

/// A put, as the log records it.
pub(crate) struct Edit {
    pub(crate) attempt: Attempt,
    /// The counter of the actor's previous write of the key.
    pub(crate) previous: u64,
    pub(crate) kind: RunKind,
    pub(crate) stamp: Stamp,
    pub(crate) seen: DotSet,
    pub(crate) before: Before,
    pub(crate) after: Bytes,
}

/// The value that an edit has changed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Before {
    Nothing,
    Lost,
    Value(Bytes),
}

impl Run {
    fn dot(&self, counter: u64) -> Dot {
        Dot { counter, ..self.first }
    }

    fn last(&self) -> &Point {
        self.points.last().expect("a run has a point")
    }

    /// Returns the run's own dots up to this counter.
    fn span(&self, counter: u64) -> DotSet {
        if counter < self.first.counter {
            return DotSet::new();
        }
        DotSet::single(self.dot(counter), self.first.counter - 1)
    }

    /// Returns the writes that precede the edits after this counter.
    fn seen_at(&self, counter: u64) -> DotSet {
        let mut seen = self.span(counter);
        seen.join(&self.seen);
        seen
    }

    /// Returns the last write of `actor` that precedes the edits after this counter, or 0.
    fn last_seen(&self, counter: u64, actor: ActorId) -> u64 {
        if actor == self.first.actor && counter >= self.first.counter {
            counter
        } else {
            self.seen.last(actor)
        }
    }
}

impl EditLog {
    /// Appends a put. It continues the last run of its actor if nothing else has happened since.
    pub(crate) fn append(&mut self, edit: Edit) {
        let Edit { attempt, previous, kind, stamp, mut seen, before, after } = edit;
        let dot = attempt.dot;
        if kind.is_complete() && before != Before::Nothing {
            seen = seen.minus(&self.expired());
        }
        self.list(attempt, stamp);
        let index = self.runs.partition_point(|run| run.first < dot);
        let continued = self.runs[..index].last_mut().filter(|run| {
            let is_same_kind = run.kind == kind || (run.kind, kind) == (RunKind::Successor, RunKind::Merged);
            is_same_kind
                && run.dot(run.last().counter) == Dot { counter: previous, ..dot }
                && seen.within(&run.seen_at(previous))
                && self.values.restore(run.last().value).map(Before::Value).as_ref() == Some(&before)
        });
        let point = |counter, value| Point { counter, value, has_unlisted: false };
        if let Some(run) = continued {
            self.values.renew(run.last().value);
            return run.points.push(point(dot.counter, self.values.add(Some(after))));
        }
        // The next edit has seen the counters between the two writes, and should still continue the run.
        if kind != RunKind::Retry && previous + 1 < dot.counter {
            seen.join(&DotSet::single(Dot { counter: dot.counter - 1, ..dot }, previous));
        }
        let before = match before {
            Before::Nothing => Value::Nothing,
            Before::Lost => Value::Lost,
            Before::Value(value) if kind.is_complete() => self.values.add(Some(value)),
            Before::Value(value) => self.sent_earlier(&value).unwrap_or_else(|| self.values.add(Some(value))),
        };
        let points = vec![point(dot.counter - 1, before), point(dot.counter, self.values.add(Some(after)))];
        self.runs.insert(index, Run { first: dot, kind, stamp, seen, points });
    }

    /// Returns the edits that the key names, but that have expired before a put could merge them. Another side may have
    /// renewed them, so later edits must not claim to have them.
    fn expired(&self) -> DotSet {
        if self.forgotten.is_empty() {
            return DotSet::new();
        }
        let lacking = self.forgotten.minus(&self.contained()).minus(&self.deleted);
        let complete = self.runs.iter().filter(|run| run.kind.is_complete());
        complete.fold(lacking, |lacking, run| lacking.minus(&run.seen))
    }

    /// Returns an editor's last save, if that is the `base` of its next. An editor's values differ little from each other,
    /// however far the document has moved from them, so each becomes a delta against the next.
    fn sent_earlier(&mut self, base: &[u8]) -> Option<Value> {
        let mut runs = Vec::from_iter(self.runs.iter().filter(|run| !run.kind.is_complete()));
        runs.sort_by_key(|run| std::cmp::Reverse(run.stamp));
        let mut values = runs.into_iter().take(TRIED_MAX).map(|run| run.last().value);
        let value = values.find(|value| self.values.restore(*value).is_some_and(|it| it == base))?;
        self.values.renew(value);
        Some(value)
    }

    /// Records the id of a write.
    pub(crate) fn list(&mut self, attempt: Attempt, stamp: Stamp) {
        if self.began_at == Stamp::default() {
            self.began_at = stamp;
        }
        let index = self.attempts.partition_point(|other| other.dot < attempt.dot);
        self.attempts.insert(index, attempt);
    }

    /// Deletes these writes, and all that the log has.
    pub(crate) fn delete_all(&mut self, seen: &DotSet) {
        self.deleted.join(&self.contained());
        self.deleted.join(seen);
        (self.checkpoint, self.is_forked) = (None, false);
        self.runs.clear();
        self.snapshots.clear();
    }

    /// Makes `value` the checkpoint, in place of these writes and all that the log has. That is how a value enters the
    /// log which no replay could compute, such as a client's resolution of siblings.
    pub(crate) fn restart(
        &mut self,
        seen: &DotSet,
        tips: DotSet,
        edit: Option<EditId>,
        stamp: Stamp,
        value: Bytes,
    ) {
        let dots = DotSet::union([seen, &tips, &self.contained()].into_iter());
        let (awaited, value) = (self.awaited().minus(&dots), self.values.add(Some(value)));
        self.checkpoint = Some(Checkpoint { dots, tips, awaited, edit, stamp, value });
        self.is_forked = false;
        self.snapshots.clear();
        self.drop_covered_points();
    }

    /// Records that a client's resolution has the edits of these writes, which have not arrived with their ids.
    pub(crate) fn await_ids(&mut self, writes: &DotSet) {
        self.unarrived.join(writes);
    }

    /// Stops waiting for the ids of these writes.
    pub(crate) fn end_waits(&mut self, arrived: &DotSet) {
        self.unarrived = self.without_ids().minus(arrived);
    }

    /// Returns the writes that [`EditLog::await_ids`] has recorded, and that no delete has seen.
    fn without_ids(&self) -> DotSet {
        self.unarrived.minus(&self.deleted)
    }

    /// Remembers the value that [`EditLog::snapshot_due`] has asked for.
    pub(crate) fn add_snapshot(&mut self, tips: DotSet, value: Bytes) {
        let value = self.values.add(Some(value));
        self.snapshots.push(Snapshot { tips, value });
    }

    /// Remembers the result of all edits. A write-back does only that, so it cannot outlast a delete of them.
    pub(crate) fn add_result(&mut self, value: Bytes) {
        if let Some(last) =
            self.order().steps.pop().filter(|last| last.result.is_none() && !last.tips.is_empty())
        {
            self.add_snapshot(last.tips, value);
        }
    }

    /// Records that the log lacks the ids of writes up to this time.
    fn forget_until(&mut self, stamp: Stamp) {
        self.forgotten_at = self.forgotten_at.max(stamp);
    }

    pub(crate) fn is_forked(&self) -> bool {
        self.is_forked
    }

    /// Returns whether the log has an attempt of this edit.
    pub(crate) fn has(&self, id: EditId) -> bool {
        self.attempts.iter().any(|attempt| attempt.id == id) || !self.settled.find(|it| it == id).is_empty()
    }

    /// Returns the dot of an attempt of this edit, unless it is settled.
    pub(crate) fn dot_of(&self, id: EditId) -> Option<Dot> {
        self.attempts.iter().find(|attempt| attempt.id == id).map(|attempt| attempt.dot)
    }

    /// Returns the deletes, and the writes that they had seen.
    pub(crate) fn deleted(&self) -> &DotSet {
        &self.deleted
    }

    /// Returns whether the document is known to owe nothing to these writes.
    pub(crate) fn is_independent_of(&self, writes: &DotSet) -> bool {
        self.checkpoint.is_none()
            && self.runs.iter().all(|run| run.points[0].value == Value::Nothing)
            && self.contained().intersection(writes).is_empty()
    }

    /// Returns when the log began, and a time after which it has the ids of all its writes.
    pub(crate) fn memory(&self) -> (Stamp, Stamp) {
        (self.began_at, self.forgotten_at)
    }

    /// Returns whether the log may have forgotten an edit of a client that has `seen` these writes, and no later ones.
    /// `known` has the writes that the key still names.
    pub(crate) fn may_have_forgotten(&self, seen: &DotSet, known: &DotSet) -> bool {
        !self.forgotten.is_empty() && known.minus(&self.forgotten).intersection(seen).is_empty()
    }

    /// Returns the writes that some edit builds on, and that have not arrived.
    pub(crate) fn awaited(&self) -> DotSet {
        let sent = self.runs.iter().filter(|run| !run.kind.is_complete()).map(|run| &run.seen);
        let needed = DotSet::union(sent.chain(self.checkpoint.iter().map(|it| &it.awaited)));
        let seen = DotSet::union(self.runs.iter().filter(|run| run.kind.is_complete()).map(|run| &run.seen));
        let mut awaited = needed.minus(&self.contained()).minus(&self.deleted).minus(&seen);
        awaited.join(&self.without_ids());
        awaited
    }

    /// Returns which of the `known` writes precede every edit that builds on one of the `awaited`.
    pub(crate) fn before_awaiting(&self, awaited: &DotSet, known: &DotSet) -> DotSet {
        let runs = self.runs.iter().filter(|run| !run.seen.intersection(awaited).is_empty());
        runs.fold(known.clone(), |earlier, run| earlier.intersection(&run.seen))
    }

    /// Returns writes that cannot follow these `edits`, because an edit builds on them that came here before one of those.
    pub(crate) fn needed_earlier_than(&self, edits: &DotSet) -> DotSet {
        let edits = edits.intersection(&self.contained());
        let runs = self.runs.iter().filter(|run| !run.kind.is_complete() && !edits.within(&run.seen));
        let checkpoint = self.checkpoint.iter().filter(|it| !edits.within(&it.dots.minus(&it.tips)));
        DotSet::union(
            runs.map(|run| &run.seen).chain(checkpoint.flat_map(|it| [&it.awaited, &self.unarrived])),
        )
    }

    /// Returns writes that were made before this time, because edits from before it build on them.
    pub(crate) fn needed_before(&self, time: Millis) -> DotSet {
        let runs = self.runs.iter().filter(|run| run.stamp.millis < time.0).map(|run| &run.seen);
        let checkpoint = self.checkpoint.iter().filter(|it| it.stamp.millis < time.0);
        DotSet::union(runs.chain(checkpoint.flat_map(|it| [&it.awaited, &self.unarrived])))
    }

    /// Returns the writes that are in the checkpoint or in a run.
    fn contained(&self) -> DotSet {
        let spans = Vec::from_iter(self.runs.iter().map(|run| run.span(run.last().counter)));
        DotSet::union(spans.iter().chain(self.checkpoint.iter().map(|checkpoint| &checkpoint.dots)))
    }

    /// Returns whether a write needs no replay, because it was deleted or is in the checkpoint.
    fn covers(&self, dot: Dot) -> bool {
        self.deleted.contains(dot) || self.checkpoint.as_ref().is_some_and(|it| it.dots.contains(dot))
    }

    /// Drops the values that only covered edits need.
    fn drop_covered_points(&mut self) {
        let mut runs = std::mem::take(&mut self.runs);
        let mut next_actor = None;
        for run in runs.iter_mut().rev() {
            let covered = run.points[1..].iter().take_while(|it| self.covers(run.dot(it.counter))).count();
            run.points.drain(..covered);
            // An actor's last run may go on elsewhere. Its next step starts from this value, unless that is deleted.
            let may_go_on = next_actor.replace(run.first.actor) != Some(run.first.actor)
                && !self.deleted.contains(run.dot(run.last().counter));
            if run.points.len() == 1 && !may_go_on {
                run.points.clear();
            }
        }
        runs.retain(|run| !run.points.is_empty());
        self.runs = runs;
    }

    /// Returns the newest kept values that a client may have read, if it has `seen` these writes. With each comes the
    /// dot of the version that had this value, if one had.
    pub(crate) fn values_seen(&mut self, seen: &DotSet) -> impl Iterator<Item = (Option<Dot>, Bytes)> {
        let mut found = Vec::new();
        for run in &self.runs {
            match run
                .points
                .iter()
                .rfind(|it| it.counter >= run.first.counter && seen.contains(run.dot(it.counter)))
            {
                Some(point) => found.push((
                    run.stamp,
                    run.kind.is_complete().then(|| run.dot(point.counter)),
                    point.value,
                )),
                // The run may have begun with a join that its coordinator has also shown to this client.
                None if run.seen.within(seen) => found.push((run.stamp, None, run.points[0].value)),
                None => {}
            }
        }
        found.extend(self.checkpoint.iter().map(|it| (it.stamp, None, it.value)));
        found.sort_by_key(|(stamp, ..)| std::cmp::Reverse(*stamp));
        found.truncate(TRIED_MAX);
        found.into_iter().filter_map(|(_, dot, value)| Some((dot, self.values.restore(value)?)))
    }
}
