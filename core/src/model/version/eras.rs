//! Undoes the start of an era if another write was concurrent with it (R20).
//!
//! A document's coordinator replaces a long lineage by its hash. It cannot know that no other node is writing at that
//! moment, and a lineage from before the era cannot be compared with the hash. So the versions of the era keep the
//! lineage that it stands for, its *start*. Beside a version from before the era, they are read as if it had not begun.
//!
//! They also keep the start of the era before. A node that was cut off when one era began can otherwise return just as
//! the next begins, if the coordinators have crashed often meanwhile.
//!
//! Other eras cannot be undone, such as one that a client begins by resolving siblings. The lineages of the *replaced* eras
//! then pass from each token to its write, and from each version to its tokens. They only show that a returning version
//! adds nothing (see `redundant`).

use super::lineage::LINEAGE_SPANS_MAX;
use super::{Lineage, Past, Siblings, Version};
use crate::base::id::Dot;
use std::borrow::Cow;

impl Siblings {
    /// Returns the state without the eras that keep its versions from being compared, with each other or with the
    /// lineage of a `client`. The client's own era stays, because its write continues that.
    ///
    /// The result must not be stored, because all replicas have to hold the same versions.
    pub(crate) fn in_common_era(&self, client: Option<&Lineage>) -> Cow<'_, Siblings> {
        let lineages =
            || self.iter().filter_map(|(_, version)| Some(&version.ancestry.as_ref()?.lineage)).chain(client);
        let hashed = lineages().find_map(Lineage::hashed_era);
        if hashed.is_none() || lineages().all(|lineage| lineage.era == hashed) {
            return Cow::Borrowed(self);
        }
        let mut starts = self.era_starts();
        starts.retain(|start| !client.is_some_and(|client| client.begins_after(start)));
        let mut current = starts.clone();
        current.retain(|start| lineages().any(|lineage| lineage.begins_after(start)));
        starts.retain(|start| current.iter().any(|later| later == start || later.begins_after(start)));

        let mut state = Cow::Borrowed(self);
        for start in &starts {
            // Both sides may have begun an era of their own.
            let mut others = lineages().chain(starts.iter().filter(|other| *other != start));
            if others.any(|other| other.intersection(start).is_some()) {
                undo_era(&mut state, start, &starts);
            }
        }
        state
    }

    /// Returns the starts, at most two, that a new version keeps if its client had this lineage. They include those of
    /// eras which were undone, because clients may still have contexts of those eras.
    pub(crate) fn inherited_era_starts(&self, lineage: &Lineage, begins_era: bool) -> Vec<Lineage> {
        let starts = self.era_starts();
        let undone = starts.iter().find(|start| start.within(lineage));
        let inherited = undone.or_else(|| starts.iter().find(|start| lineage.begins_after(start)));
        let Some(first) = (if begins_era { Some(lineage) } else { inherited }) else { return Vec::new() };

        let also_undone =
            starts.iter().find(|start| start.begins_after(first) && start.dots.within(&lineage.dots));
        let second = also_undone.or_else(|| starts.iter().find(|start| first.begins_after(start)));
        [first].into_iter().chain(second).cloned().collect()
    }

    /// Returns the replaced eras of a client that reads all these versions and gets this `lineage`: those that the
    /// versions keep, and their own if the lineage leaves them out.
    pub(super) fn replaced_eras_for(&self, lineage: &Lineage) -> Vec<Lineage> {
        let state = self.in_common_era(None);
        let versions = || state.iter().chain(state.hidden());
        let mut replaced = Vec::new();
        if versions().nth(1).is_some() && state.lists_requests() {
            let lineages =
                Vec::from_iter(versions().map(|(dot, version)| Lineage::of_version(*dot, version)));
            // A lineage that is merely too long would make its token just as long.
            if lineages.iter().any(|other| other.era != lineages[0].era) {
                for (own, (_, version)) in lineages.into_iter().zip(versions()) {
                    if !own.within(lineage) {
                        replaced.push(own);
                        replaced.extend(version.era_starts());
                    }
                }
            }
        }
        for (_, version) in versions() {
            replaced.extend(version.replaced_eras());
        }
        replaced
    }

    fn era_starts(&self) -> Vec<Lineage> {
        let mut starts = Vec::from_iter(self.iter().flat_map(|(_, version)| version.era_starts()));
        starts.sort();
        starts.dedup();
        starts
    }
}

/// Returns one lineage for each `replaced` era that a client's own `lineage` lacks. Together with that, they fit into a
/// token. Each era counts as one more span, and the first ones are preferred.
pub(super) fn eras_to_keep(replaced: Vec<Lineage>, lineage: &Lineage) -> Vec<Lineage> {
    let mut eras: Vec<Lineage> = Vec::new();
    for other in replaced.into_iter().filter(|other| !other.within(lineage)) {
        match eras.iter_mut().find(|kept| kept.era == other.era) {
            Some(kept) => kept.dots.join(&other.dots),
            None => eras.push(other),
        }
    }
    let mut room = LINEAGE_SPANS_MAX.saturating_sub(lineage.dots.spans().len());
    eras.retain(|era| {
        let left = room.checked_sub(era.dots.spans().len() + 1);
        room = left.unwrap_or(room);
        left.is_some()
    });
    eras
}

/// Undoes the era that replaced `start`. The eras that began within it go first, because their versions return to it.
fn undo_era(state: &mut Cow<'_, Siblings>, start: &Lineage, starts: &[Lineage]) {
    for later in starts.iter().filter(|later| later.begins_after(start)) {
        undo_era(state, later, starts);
    }
    let versions = state.iter().map(|(dot, version)| (*dot, without_era(*dot, version, start))).collect();
    *state = Cow::Owned(state.with_versions(versions));
}

/// Returns a version as it would be if no era had replaced the lineage `start`.
fn without_era(dot: Dot, version: &Version, start: &Lineage) -> Version {
    let mut past = Past::of(dot, version);
    let era = start.clone().shortened().era;
    for lineage in past.lineages_mut().filter(|lineage| lineage.era == era) {
        lineage.era = start.era;
        lineage.dots.join(&start.dots);
    }
    let mut version = version.clone();
    if let Some(ancestry) = &mut version.ancestry {
        ancestry.lineage = past.ancestors()[0].lineage.clone();
        ancestry.past = past.encode();
    }
    version
}
