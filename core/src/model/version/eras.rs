//! Undoes the start of an era if another write was concurrent with it (R20).
//!
//! A document's coordinator replaces a long lineage by its hash. It cannot know that no other node is writing at that
//! moment, and a lineage from before the era cannot be compared with the hash. So the versions of the era keep the
//! lineage that it stands for, its *start*. Beside a version from before the era, they are read as if it had not begun.
//!
//! They also keep the start of the era before. A node that was cut off when one era began can otherwise return just as
//! the next begins, if the coordinators have crashed often meanwhile.
//!
//! Other eras cannot be undone, such as one that a client begins by resolving siblings. Their versions keep the lineages
//! of the *replaced* eras only to show that a returning version adds nothing (see `redundant`).

use super::{DotSet, Lineage, Past, Siblings, Version};
use crate::base::id::Dot;
use std::borrow::Cow;

/// How many spans of replaced eras a version keeps. Each era counts as one more.
const REPLACED_SPANS_MAX: usize = 512;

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

    /// Returns the versions that a client with the lineage `read` has read, or that its value contains. Its context alone
    /// does not show them, because that may also cover dead writes which the client has never `seen`.
    pub(crate) fn versions_behind(&self, seen: &DotSet, read: &Lineage) -> Vec<&(Dot, Version)> {
        let mut covered = Vec::from_iter(self.iter().filter(|(dot, _)| seen.contains(*dot)));
        let resolves_all = read.dots.is_empty()
            && !read.follows_merge()
            && Lineage::of_siblings(&self.with_versions(covered.iter().copied().cloned().collect())) == *read;
        if !resolves_all {
            covered.retain(|(dot, version)| {
                read.dots.contains(*dot) || read.begins_after(&Lineage::of_version(*dot, version))
            });
        }
        covered
    }

    fn era_starts(&self) -> Vec<Lineage> {
        let mut starts = Vec::from_iter(self.iter().flat_map(|(_, version)| version.era_starts()));
        starts.sort();
        starts.dedup();
        starts
    }
}

/// Returns one lineage for each `replaced` era, as far as they fit, in the same order. It leaves out what the new version
/// lists anyway: the lineage that its client has `read`, and its `starts`.
pub(crate) fn eras_to_keep(replaced: Vec<Lineage>, read: &Lineage, starts: &[Lineage]) -> Vec<Lineage> {
    let mut eras: Vec<Lineage> = Vec::new();
    for lineage in replaced {
        if lineage.within(read) || starts.iter().any(|start| lineage.within(start)) {
            continue;
        }
        match eras.iter_mut().find(|kept| kept.era == lineage.era) {
            Some(kept) => kept.dots.join(&lineage.dots),
            None => eras.push(lineage),
        }
    }
    let mut spans = 0;
    eras.retain(|era| {
        spans += era.dots.spans().len() + 1;
        spans <= REPLACED_SPANS_MAX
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ActorId;
    use crate::model::version::{Content, Stamp};

    #[test]
    fn a_context_alone_makes_no_ancestor() {
        let [ada, ben] = [1, 2].map(|actor| Dot { actor: ActorId(actor), counter: 1 });
        let mut state = Siblings::default();
        for dot in [ada, ben] {
            let version = Version {
                content: Content::Tombstone,
                stamp: Stamp::default(),
                content_type: None,
                request: None,
                receipt: None,
                expires_at: None,
                ancestry: None,
            };
            state.write(&DotSet::new(), dot, 0, version);
        }
        let behind = |read: &Lineage| {
            Vec::from_iter(state.versions_behind(state.seen(), read).iter().map(|(dot, _)| *dot))
        };
        assert_eq!(behind(&Lineage::of_siblings(&state)), [ada, ben]);
        assert_eq!(behind(&Lineage { dots: DotSet::only(ada), ..Lineage::unknown(ada) }), [ada]);
        assert_eq!(behind(&Lineage::unknown(Dot { counter: 2, ..ada })), []);
    }
}
