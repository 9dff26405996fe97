//! Finds the edits that several coordinators have applied, so that a join does not apply one twice (R23).

use crate::base::id::Dot;
use crate::base::mutant::{Mutant, mutant};
use crate::model::version::{EditId, Lineage, Past};

/// For each edit that more than one write has applied, the dots of those writes.
pub(super) struct Resends(Vec<Vec<Dot>>);

impl Resends {
    pub(super) fn of(pasts: &[Past], mutant: Option<Mutant>) -> Resends {
        let mut writes: Vec<(EditId, Dot)> = Vec::new();
        for past in pasts.iter().filter(|_| !mutant!(mutant, ReplaysResends)) {
            writes.extend(past.edits.iter().map(|edit| (edit.id, edit.dot)));
            // A pinned value can be older than all edits in the list.
            writes.extend(past.ancestors().iter().filter_map(|kept| Some((kept.edit?.id, kept.dot?))));
        }
        writes.sort_unstable();
        writes.dedup();
        let resent = writes.chunk_by(|one, other| one.0 == other.0).filter(|copies| copies.len() > 1);
        Resends(resent.map(|copies| copies.iter().map(|(_, dot)| *dot).collect()).collect())
    }

    /// Returns whether a merge of these values would apply an edit twice: both sides have it, and their base does not.
    pub(super) fn would_repeat(&self, base: &Lineage, left: &Lineage, right: &Lineage) -> bool {
        self.0.iter().any(|copies| {
            let has_edit = |lineage: &Lineage| copies.iter().any(|dot| lineage.dots.contains(*dot));
            has_edit(left) && has_edit(right) && !has_edit(base)
        })
    }
}
