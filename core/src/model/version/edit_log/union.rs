//! Unites the logs of several versions. Runs, attempts and deletes are sets. Of the checkpoints, the newest is kept
//! from which the edits lead to all the others.

use super::ids::Batch;
use super::values::{Value, Values};
use super::{Attempt, Checkpoint, EditLog, Run};
use crate::base::id::{Dot, Millis};
use crate::model::version::{DotSet, EDITS_MAX, Lineage, Past, Siblings, Stamp, Version};

/// The log of one version.
pub(super) struct Part {
    pub(super) log: EditLog,
    /// The version's own value.
    pub(super) value: Value,
    /// Whether its checkpoint may contain more writes than it lists.
    is_inexact: bool,
}

impl Part {
    /// Decodes a version's log. Without `values`, only its head is needed.
    pub(super) fn of((dot, version): &(Dot, Version), values: Option<&mut Values>) -> Part {
        let (mut unused, has_values) = (Values::default(), values.is_some());
        let values = values.unwrap_or(&mut unused);
        let own = has_values.then(|| values.add_version(version));
        let value = own.map_or(Value::Lost, Value::At);
        match version.log.as_ref().map(|stored| EditLog::decode(stored, values, own)) {
            Some(Ok(log)) => Part { log, value, is_inexact: false },
            _ => Part::without_log(*dot, version, value),
        }
    }

    /// Makes a checkpoint of a version that was written without a log. It keeps the version's edit ids.
    fn without_log(dot: Dot, version: &Version, value: Value) -> Part {
        let Lineage { era, mut dots } = Lineage::of_version(dot, version);
        dots.join(&DotSet::only(dot));
        let mut log = EditLog { began_at: version.stamp, forgotten_at: version.stamp, ..EditLog::default() };
        if version.is_delete() {
            log.deleted = dots;
            return Part { log, value, is_inexact: false };
        }
        let edits =
            if value == Value::Lost { Vec::new() } else { Past::of(dot, version).edits.iter().collect() };
        if let Some(oldest) = edits.first() {
            log.began_at = Stamp { millis: oldest.at.0, logical: 0 };
            log.forgotten_at = log.began_at;
            if edits.len() == EDITS_MAX {
                log.began_at = Stamp::default().next();
                log.forgotten = edits.iter().fold(dots.clone(), |older, edit| older.before(edit.dot));
            }
            log.settled
                .add([Batch::new(dots.clone(), version.stamp, edits.iter().map(|it| it.id))].into_iter());
        }
        let (tips, awaited) = (DotSet::only(dot), DotSet::new());
        log.checkpoint = Some(Checkpoint { dots, tips, awaited, edit: None, stamp: version.stamp, value });
        Part { log, value, is_inexact: era.is_some() }
    }

    /// Returns whether the part has all that is in another's checkpoint.
    pub(super) fn has_checkpoint(&self, contained: &DotSet, other: &Checkpoint) -> bool {
        other.tips.within(contained) || self.log.has_other_attempt(other, contained)
    }
}

impl Siblings {
    /// Returns whether any version has an edit log.
    pub(crate) fn has_edit_log(&self) -> bool {
        self.iter().chain(self.hidden()).any(|(_, version)| version.log.is_some())
    }

    /// Returns the united logs of the versions that have not expired at `now`.
    pub(crate) fn edit_log(&self, now: Millis) -> EditLog {
        EditLog::unexpired(self.iter(), now)
    }

    /// Returns the versions of a reader's view whose edits make up the document.
    pub(crate) fn with_edits(&self) -> impl Iterator<Item = &(Dot, Version)> {
        self.iter().chain(self.hidden().filter(|(_, version)| version.log.is_some()))
    }
}

impl EditLog {
    /// Returns the united logs of these versions.
    pub(crate) fn of<'a>(versions: impl Iterator<Item = &'a (Dot, Version)>) -> EditLog {
        let mut values = Values::default();
        let parts = Vec::from_iter(versions.map(|version| Part::of(version, Some(&mut values))));
        EditLog { values, ..EditLog::union(parts) }
    }

    /// Like [`EditLog::of`], without the versions that have expired at `now`.
    pub(crate) fn unexpired<'a>(versions: impl Iterator<Item = &'a (Dot, Version)>, now: Millis) -> EditLog {
        let (expired, live): (Vec<_>, Vec<_>) = versions.partition(|(_, version)| version.is_expired(now));
        let mut log = EditLog::of(live.into_iter());
        let kept = if expired.is_empty() { DotSet::new() } else { log.contained() };
        for entry @ (_, version) in expired {
            log.forget_until(version.stamp);
            if !kept.is_empty() {
                log.forgotten.join(&Part::of(entry, None).log.contained().minus(&kept));
            }
        }
        log
    }

    pub(super) fn union(mut parts: Vec<Part>) -> EditLog {
        if parts.len() <= 1 {
            return parts.pop().map(|part| part.log).unwrap_or_default();
        }
        let mut log = EditLog::default();
        for Part { log: part, .. } in &parts {
            log.attempts.extend(&part.attempts);
            log.deleted.join(&part.deleted);
            log.forgotten.join(&part.forgotten);
            log.unarrived.join(&part.unarrived);
            log.forgotten_at = log.forgotten_at.max(part.forgotten_at);
        }
        log.began_at = parts.iter().map(|part| part.log.began_at).min().unwrap_or_default();
        log.attempts.sort();
        log.attempts.dedup_by_key(|attempt| attempt.dot);
        for part in &mut parts {
            if let Some(deleted) = part.log.checkpoint.take_if(|checkpoint| log.is_deleted(checkpoint)) {
                log.deleted.join(&deleted.dots);
            }
        }
        log.choose_checkpoint(&parts);

        for part in parts {
            log.runs.extend(part.log.runs);
            log.snapshots.extend(part.log.snapshots);
        }
        log.runs.sort_by_key(|run| run.first);
        log.runs.dedup_by(|other, run| run.first == other.first && run.add_points(other));
        log.snapshots.sort_by(|one, other| one.tips.cmp(&other.tips));
        log.snapshots.dedup_by(|one, other| one.tips == other.tips);
        log.drop_covered_points();
        if let Some(Batch { dots, .. }) = log.settled.batches().next() {
            log.attempts.retain(|attempt| !dots.contains(attempt.dot));
        }
        log
    }

    /// Returns whether deletes have seen all of a checkpoint, or another attempt of the put that it comes from.
    pub(super) fn is_deleted(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.tips.within(&self.deleted) || self.has_other_attempt(checkpoint, &self.deleted)
    }

    /// Returns whether these writes have an attempt of the put that a checkpoint comes from, and all that it replaces.
    fn has_other_attempt(&self, checkpoint: &Checkpoint, writes: &DotSet) -> bool {
        let is_attempt =
            |attempt: &Attempt| Some(attempt.id) == checkpoint.edit && writes.contains(attempt.dot);
        checkpoint.edit.is_some()
            && self.attempts.iter().any(is_attempt)
            && checkpoint.dots.minus(&checkpoint.tips).minus(&self.deleted).within(writes)
    }

    /// Takes the checkpoint and the settled ids of one of the parts.
    fn choose_checkpoint(&mut self, parts: &[Part]) {
        let mut candidates =
            Vec::from_iter(parts.iter().filter_map(|it| Some((it, it.log.checkpoint.as_ref()?))));
        candidates.sort_by_key(|(_, checkpoint)| std::cmp::Reverse((checkpoint.stamp, &checkpoint.tips)));
        let leads_to_all = |(own, checkpoint): &&(&Part, &Checkpoint)| {
            let contained = own.log.contained();
            parts.iter().all(|other| match &other.log.checkpoint {
                Some(theirs) => own.has_checkpoint(&contained, theirs),
                None => !own.is_inexact || other.log.runs.iter().all(|run| checkpoint.tips.within(&run.seen)),
            })
        };
        let source = match candidates.iter().find(leads_to_all) {
            Some((part, _)) => Some(*part),
            None if candidates.is_empty() => {
                parts.iter().max_by_key(|part| part.log.settled.batches().next().map(|batch| batch.stamp))
            }
            None => None,
        };
        if let Some(Part { log, .. }) = source {
            (self.checkpoint, self.settled) = (log.checkpoint.clone(), log.settled.clone());
            // A client's resolution has the edits of siblings whose logs its coordinator may have lacked.
            let own = log.settled.batches().next().map(|batch| batch.dots).unwrap_or_default();
            if own.is_empty() || log.checkpoint.as_ref().is_some_and(|it| it.edit.is_some()) {
                let batches = parts.iter().flat_map(|part| part.log.settled.batches());
                self.settle(batches.filter(|batch| !batch.dots.within(&own)));
            }
            return;
        }
        // Only `restart` can follow, which needs all that the checkpoints contain.
        let dots = DotSet::union(candidates.iter().map(|(_, checkpoint)| &checkpoint.dots));
        (self.checkpoint, self.is_forked) = (Some(Checkpoint { dots, ..candidates[0].1.clone() }), true);
        self.settle(parts.iter().flat_map(|part| part.log.settled.batches()));
    }
}

impl Run {
    /// Adds the points of another copy of the run. Always returns true.
    fn add_points(&mut self, other: &mut Run) -> bool {
        self.points.append(&mut other.points);
        self.points.sort_by_key(|point| point.counter);
        self.points.dedup_by(|other, point| {
            point.has_unlisted |= point.counter == other.counter && other.has_unlisted;
            point.counter == other.counter
        });
        true
    }
}
