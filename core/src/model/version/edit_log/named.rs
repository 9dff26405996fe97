//! Lets a context stand for the other attempts of its newest edits.
//!
//! Ada's put is stored on a node that is cut off, and her retry elsewhere. She deletes the document, and then reaches the
//! first node again. Only her context can tell it that she has seen the edit that it still shows.

use super::union::Part;
use crate::model::version::{Context, DotSet, EditId, Siblings};

impl Siblings {
    /// Returns the ids of the last `count` edits of each actor that a client has `seen`, each with its age in edits.
    pub(in crate::model::version) fn newest_edits(
        &self,
        seen: &DotSet,
        count: usize,
    ) -> impl Iterator<Item = (usize, EditId)> {
        let mut newest = Vec::new();
        for version in self.iter().filter(|(_, version)| version.log.is_some()) {
            for attempts in
                Part::of(version, None).log.attempts.chunk_by(|one, next| one.dot.actor == next.dot.actor)
            {
                let ids = attempts
                    .iter()
                    .rev()
                    .filter(|attempt| seen.contains(attempt.dot))
                    .map(|attempt| attempt.id);
                newest.extend(ids.take(count).enumerate());
            }
        }
        newest.into_iter()
    }

    /// Returns the dots of the versions of whose edits a client has seen this or another attempt.
    pub(crate) fn seen_as_attempts(&self, context: &Context) -> DotSet {
        let mut versions = DotSet::new();
        for entry @ (dot, version) in self.iter().filter(|(dot, _)| !context.seen.contains(*dot)) {
            if version.log.is_none() || version.receipt.is_some() || context.requests.is_empty() {
                continue;
            }
            let log = Part::of(entry, None).log;
            let is_seen = |dot, id| context.seen.contains(dot) || context.requests.contains_edit(id);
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
