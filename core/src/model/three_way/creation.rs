//! Recognizes a document that was created independently of one in a hashed era (R20).
//!
//! A hash does not show which writes it stands for. But it cannot stand for a write that was made after its era began.

use crate::model::version::{DotSet, Lineage, Past, SKEW_MS_MAX, Siblings};

/// Returns whether `created` shares no write with `hashed`. Both are lineages of versions in `state`, which have these
/// `pasts`.
pub(super) fn is_independent(state: &Siblings, pasts: &[Past], created: &Lineage, hashed: &Lineage) -> bool {
    if created.era.is_some() || hashed.hashed_era().is_none() {
        return false;
    }
    let mut era_began_by = u64::MAX;
    let mut later_edits = Vec::new();
    for past in pasts {
        let own = &past.ancestors()[0];
        if own.lineage.within(hashed) {
            era_began_by = era_began_by.min(own.stamp.millis);
            for edit in past.edits.iter().filter(|edit| hashed.dots.contains(edit.dot)) {
                era_began_by = era_began_by.min(edit.at.0);
            }
        } else if own.lineage.within(created) {
            later_edits.extend(past.edits.iter());
        }
    }
    // An edit that was sent to both sides is shared, whatever its time.
    for past in pasts.iter().filter(|past| past.ancestors()[0].lineage.within(hashed)) {
        later_edits.retain(|edit| {
            edit.at.0.saturating_sub(SKEW_MS_MAX) > era_began_by && !past.edits.contains(edit.id)
        });
    }

    let mut later = DotSet::new();
    for write in state.requests().filter(|write| later_edits.iter().any(|edit| edit.dot == write.dot)) {
        later.join(&write.span());
    }
    era_began_by < u64::MAX && created.dots.within(&later.minus(&hashed.dots))
}
