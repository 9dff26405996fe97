//! Finds the versions of a document that add nothing to their siblings, from their heads alone.
//!
//! For example, a node is cut off and stores Ada's put. She retries it elsewhere, and then deletes the key. The version
//! that returns with the node has only an abandoned attempt, and must not outlast her delete.

use super::EditLog;
use super::union::Part;
use crate::base::id::Dot;
use crate::model::version::{DotSet, Siblings, Version};

impl Siblings {
    /// Returns the dots of the versions whose edits are all deleted, abandoned, or in another version. Those that are
    /// `known` to be redundant are not considered.
    pub(in crate::model::version) fn without_own_edits(&self, known: &[Dot]) -> Vec<Dot> {
        let versions = Vec::from_iter(self.iter().filter(|(dot, _)| !known.contains(dot)));
        let parts = || versions.iter().map(|version| Part::of(version, None));
        let log = EditLog::union(parts().collect());
        let spans = Vec::from_iter(log.steps().skipped.iter().map(|step| step.span()));
        let unneeded = DotSet::union(spans.iter().chain([&log.deleted]));

        let remaining = Vec::from_iter(parts().map(|part| (part.log.contained(), part)));
        let mut order = Vec::from_iter(0..versions.len());
        order.sort_by_key(|index| versions[*index].1.stamp);
        let mut hidden = Vec::new();
        // They go one at a time, so that two versions cannot hide each other.
        for index in order {
            let others = remaining
                .iter()
                .zip(&versions)
                .filter(|(_, (dot, _))| *dot != versions[index].0 && !hidden.contains(dot));
            let others = Vec::from_iter(others.map(|(other, _)| other));
            if adds_nothing(versions[index], &remaining[index].1, &others, &log, &unneeded) {
                hidden.push(versions[index].0);
            }
        }
        hidden
    }

    /// Returns the hidden versions of a reader's view whose abandoned attempts have changed the order of its edits.
    pub(in crate::model::version) fn hidden_but_decisive(&self) -> Vec<Dot> {
        let contained = |version| Part::of(version, None).log.contained();
        let unknown =
            self.iter().fold(self.decisive(), |unknown, version| unknown.minus(&contained(version)));
        let has_one =
            |version: &_| !unknown.is_empty() && !contained(*version).intersection(&unknown).is_empty();
        self.hidden().filter(has_one).map(|(dot, _)| *dot).collect()
    }

    /// Returns, for each version of a reader's view, the index of the first one that counts as the same. Equal values stay
    /// apart if an attempt has changed the order of their edits, because their join may then be another value.
    pub(crate) fn shown_firsts(&self) -> Vec<usize> {
        let firsts = self.firsts();
        let has_equal = firsts.iter().enumerate().any(|(index, first)| *first < index);
        if has_equal && !self.decisive().is_empty() { Vec::from_iter(0..firsts.len()) } else { firsts }
    }

    fn decisive(&self) -> DotSet {
        if !self.has_edit_log() {
            return DotSet::new();
        }
        EditLog::union(self.with_edits().map(|version| Part::of(version, None)).collect()).order().decisive
    }
}

/// Returns whether a version adds nothing to the `others`, each of which comes with the writes that it contains. `all`
/// is the union of all logs, in which the `unneeded` writes do not count.
fn adds_nothing(
    (dot, version): &(Dot, Version),
    own: &Part,
    others: &[&(DotSet, Part)],
    all: &EditLog,
    unneeded: &DotSet,
) -> bool {
    if version.is_delete() {
        let id = own.log.attempts.iter().find(|attempt| attempt.dot == *dot).map(|attempt| attempt.id);
        let mut logs = others.iter().map(|(_, other)| &other.log);
        return logs.any(|log| log.covers(*dot) || log.attempts.iter().any(|attempt| Some(attempt.id) == id));
    }
    let is_elsewhere = |checkpoint| {
        all.is_deleted(checkpoint)
            || others.iter().any(|(dots, other)| other.has_checkpoint(dots, checkpoint))
    };
    let mut steps = own.log.runs.iter().flat_map(|run| run.points[1..].iter().map(|it| run.dot(it.counter)));
    own.log.checkpoint.as_ref().is_none_or(is_elsewhere)
        && steps.all(|dot| unneeded.contains(dot) || others.iter().any(|(dots, _)| dots.contains(dot)))
}
