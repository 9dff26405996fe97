//! Decides which versions of a document a context covers: those whose edits its client has seen, in any attempt.
//!
//! Ada's put is stored on a node that is cut off, and her retry elsewhere. She deletes the document, and then reaches the
//! first node again. Only her context can tell it that she has seen the edit that it still shows.
//!
//! A creation is named by its request. Its edit id would also fit an equal document that was created after this one had
//! been collected.

use super::union::Part;
use super::values::Value;
use super::{Attempt, EditLog};
use crate::base::id::{Dot, Millis};
use crate::model::version::{Context, DotSet, EditId, Lineage, Siblings};

impl EditLog {
    /// Returns the writes whose edits a context names.
    pub(crate) fn named_in(&self, context: &Context) -> DotSet {
        let named = self.attempts.iter().filter(|attempt| context.requests.contains_edit(attempt.id));
        DotSet::union(Vec::from_iter(named.map(|attempt| DotSet::only(attempt.dot))).iter())
    }

    fn is_creation(&self, dot: Dot) -> bool {
        self.runs.iter().any(|run| run.first == dot && run.points[0].value == Value::Nothing)
    }
}

impl Siblings {
    /// Returns the ids of the last `count` edits of each actor that a client has `seen`. With each come its age in edits
    /// and, if it may be a creation, the id of its request.
    pub(in crate::model::version) fn newest_edits(
        &self,
        seen: &DotSet,
        count: usize,
    ) -> Vec<(usize, EditId, Option<EditId>)> {
        let mut newest = Vec::new();
        for version in self.iter().filter(|(_, version)| version.log.is_some()) {
            let log = Part::of(version, None).log;
            for attempts in log.attempts.chunk_by(|one, next| one.dot.actor == next.dot.actor) {
                let attempts = attempts.iter().rev().filter(|attempt| seen.contains(attempt.dot));
                for (age, Attempt { dot, id, .. }) in attempts.take(count).enumerate() {
                    let may_be_creation = log.deleted.contains(*dot) || log.is_creation(*dot);
                    newest.push((age, *id, may_be_creation.then(|| self.id_of_request(*dot)).flatten()));
                }
            }
        }
        newest
    }

    /// Returns the missing writes on which the checkpoint or the `seen` edits build: first those whose edits the document
    /// shows, and then the others.
    ///
    /// Without a checkpoint, the first edit supplies a whole value, which has all that its client had seen. Another first
    /// edit can arrive before those writes, and hide them.
    pub(crate) fn missing_writes(&self, seen: &DotSet, now: Millis) -> (DotSet, DotSet) {
        let live = self.iter().filter(|(_, version)| self.has_edit_log() && !version.is_expired(now));
        let log = EditLog::union(live.map(|version| Part::of(version, None)).collect());
        let is_later = |dot| log.checkpoint.as_ref().is_none_or(|it| !it.dots.contains(dot));
        let runs = log.runs.iter().filter(|run| !run.kind.is_complete() && is_later(run.first));
        let of_runs = runs.filter(|run| seen.contains(run.first)).map(|run| &run.seen);
        let needed = DotSet::union(of_runs.chain(log.checkpoint.iter().map(|it| &it.awaited)));
        if needed.is_empty() {
            return Default::default();
        }
        let missing = needed.intersection(&log.awaited()).minus(&self.seen_or_inherited());
        let first =
            log.checkpoint.is_none().then(|| log.order().steps.first().map(|it| it.step.run)).flatten();
        let shown = first.map(|run| missing.intersection(&run.seen)).unwrap_or_default();
        let others = missing.minus(&shown);
        (shown, others)
    }

    /// Returns whether the version with this dot has a log, and was written for another edit.
    pub(crate) fn is_of_other_edit(&self, dot: Dot, id: EditId) -> bool {
        let found = self.iter().find(|(other, version)| *other == dot && version.log.is_some());
        found.is_some_and(|it| !Part::of(it, None).log.attempts.iter().any(|it| (it.dot, it.id) == (dot, id)))
    }

    fn id_of_request(&self, dot: Dot) -> Option<EditId> {
        self.mark_of(dot).map(EditId::of_mark)
    }

    /// Returns the dots of the versions that a context names, although its client has not seen all of their edits. A dot
    /// stands for both an edit and its version, and a delete can remove an edit without the others in that version.
    pub(crate) fn seen_in_part(&self, context: &Context, now: Millis) -> DotSet {
        // Only a context with a parent names the edits in logs.
        let Some(parent) = &context.parent else { return DotSet::new() };
        let mut versions = DotSet::new();
        for entry @ (dot, version) in self.values().filter(|(dot, _)| context.seen.contains(*dot)) {
            if let Some(log) = version.log.as_ref().filter(|log| !log.dots.within(&context.seen))
                && !version.is_expired(now)
                // A long context is shortened to the version that its client has written.
                && parent.lineage != Lineage::unknown(*dot)
                && !log.dots.minus(&context.seen).within(&Part::of(entry, None).log.deleted)
            {
                versions.join(&DotSet::only(*dot));
            }
        }
        versions
    }

    /// Returns the dots of the versions of whose edits a client has seen this or another attempt.
    pub(crate) fn seen_as_attempts(&self, context: &Context) -> DotSet {
        let mut versions = DotSet::new();
        for entry @ (dot, version) in self.iter().filter(|(dot, _)| !context.seen.contains(*dot)) {
            if version.log.is_none() || version.receipt.is_some() || context.requests.is_empty() {
                continue;
            }
            let log = Part::of(entry, None).log;
            let is_seen = |dot, id| {
                let name = if log.is_creation(dot) { self.id_of_request(dot) } else { Some(id) };
                context.seen.contains(dot) || name.is_some_and(|name| context.requests.contains_edit(name))
            };
            let mut points = log.runs.iter().flat_map(|run| &run.points);
            if log.checkpoint.as_ref().is_none_or(|checkpoint| checkpoint.tips.within(&context.seen))
                && points.all(|point| !point.has_unlisted)
                && log
                    .attempts
                    .iter()
                    .all(|it| log.covers(it.dot) && it.dot != *dot || is_seen(it.dot, it.id))
            {
                versions.join(&DotSet::only(*dot));
            }
        }
        versions
    }
}
