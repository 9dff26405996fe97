//! Finds the writes that a replay may skip, because a delete has seen them (R23).
//!
//! A delete keeps no earlier values, so the steps that lead to it can be gone. But the result of a join need not contain
//! what was deleted. A replay that finds no step therefore goes on from a later value, as if it had applied the deleted
//! writes before that. If that value is the delete itself, the document that follows is joined as a concurrent creation.

use super::awaited_merges;
use crate::model::version::{DotSet, Era, Lineage, Past, Siblings};

/// What the known deletes of a key have seen.
pub(super) struct Deleted {
    /// The deletes themselves, and the writes before them.
    pub(super) writes: DotSet,
    /// The lineage of each delete.
    deletes: Vec<Lineage>,
    /// The writes of the values to join.
    joined: DotSet,
}

impl Deleted {
    /// Returns `None` if nothing may be skipped. `pasts` are those of the state's values and hidden versions.
    pub(super) fn of(state: &Siblings, pasts: &[Past]) -> Option<Deleted> {
        let values = &pasts[..state.values().count()];
        let joined = DotSet::union(values.iter().map(|past| &past.ancestors()[0].lineage.dots));
        let mut deletes = Vec::new();
        for (dot, version) in state.iter().filter(|(_, version)| version.content.value().is_none()) {
            deletes.push(Lineage::of_version(*dot, version));
        }
        for kept in pasts.iter().flat_map(Past::ancestors) {
            if !kept.has_value && kept.lineage != Lineage::default() {
                deletes.push(kept.lineage.clone());
            }
        }
        // An attempt that an editor's value follows is hidden only if a delete has seen another.
        for hidden in &pasts[values.len()..] {
            let attempt = &hidden.ancestors()[0].lineage;
            let is_followed = |value: &Past| {
                let lineage = &value.ancestors()[0].lineage;
                lineage.starts_within(&attempt.dots) && !lineage.starts_within(&joined)
            };
            if values.iter().any(is_followed) {
                deletes.push(attempt.clone());
            }
        }
        if deletes.is_empty()
            || !awaited_merges(state).is_empty()
            || values.iter().any(|past| may_undo_delete(past, pasts))
        {
            return None;
        }
        Some(Deleted { writes: DotSet::union(deletes.iter().map(|delete| &delete.dots)), deletes, joined })
    }

    pub(super) fn is_delete(&self, lineage: &Lineage) -> bool {
        self.deletes.contains(lineage)
    }

    /// Returns whether a lineage starts from an editor's value that was deleted, and whose merge no step can add.
    pub(super) fn has_merge_of(&self, lineage: &Lineage) -> bool {
        let Some(Era::Submitted { merge, .. }) = lineage.era else { return false };
        !self.joined.contains(merge)
            && (self.writes.contains(merge) || self.deletes.iter().any(|delete| delete.era == lineage.era))
    }

    /// Returns whether a delete shows that the merge which a lineage follows was made after this era began.
    pub(super) fn has_merge_in(&self, era: Option<Era>, lineage: &Lineage) -> bool {
        self.deletes.iter().any(|delete| delete.era == era && lineage.intersection(delete).is_some())
    }
}

/// Returns whether `version` descends from a delete, and lacks a put without a base that has not seen that delete. In
/// such a put, the client's own change cannot be told from the deleted document.
fn may_undo_delete(version: &Past, all: &[Past]) -> bool {
    let writes = &version.ancestors()[0].lineage.dots;
    for delete in
        version.ancestors().iter().filter(|kept| !kept.has_value && kept.lineage != Lineage::default())
    {
        for other in all.iter().filter(|other| !delete.lineage.within(&other.ancestors()[0].lineage)) {
            if other.puts_without_base().any(|dot| !writes.contains(dot)) {
                return true;
            }
        }
    }
    false
}
