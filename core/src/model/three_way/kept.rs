//! Indexes the values from which the steps of a replay are made.

use super::resends::may_count_twice;
use super::steps::{Before, Rules};
use super::work::Work;
use super::{Place, RESTORED_BYTES_MAX, Resends};
use crate::base::id::Dot;
use crate::model::version::{Ancestor, Lineage, Past, Siblings, StoredRequest};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// How many of a trunk's earlier values are tried as the start.
const STARTS_MAX: usize = 3;

/// The values that the live versions keep, including their own.
pub(super) struct Kept<'a> {
    pub(super) state: &'a Siblings,
    pub(super) pasts: &'a [Past],
    pub(super) by_lineage: BTreeMap<&'a Lineage, Vec<Place>>,
    /// For each version to join, its value and those that it descends from, earliest first.
    pub(super) chains: Vec<Vec<Place>>,
    /// The writes that the versions list.
    pub(super) requests: Vec<StoredRequest>,
    /// The attempts that a retry has replaced.
    pub(super) abandoned: Vec<Dot>,
    /// The puts whose base is unknown.
    pub(super) without_base: Vec<Dot>,
    /// The work of all proofs, and of the search for proven steps.
    pub(super) work: Work,
    /// Copies of those `pasts` whose values the search has had to restore.
    pub(super) restored: RefCell<BTreeMap<usize, Past>>,
}

impl<'a> Kept<'a> {
    pub(super) fn of(state: &'a Siblings, pasts: &'a [Past], attempts: &Resends) -> Kept<'a> {
        let mut by_lineage: BTreeMap<&Lineage, Vec<Place>> = BTreeMap::new();
        for (version, past) in pasts.iter().enumerate() {
            for (index, ancestor) in past.ancestors().iter().enumerate() {
                by_lineage.entry(&ancestor.lineage).or_default().push((version, index));
            }
        }
        let count = state.values().count();
        let chains = (0..count).map(|version| chain(state, pasts, version, count, attempts)).collect();
        let requests = Vec::from_iter(state.requests());
        let abandoned = requests.iter().filter(|write| state.seen().contains(write.mark.dot()));
        let mut abandoned = Vec::from_iter(abandoned.map(|write| write.dot));
        // Only recent attempts are listed, so the timestamps decide among the others.
        let stored =
            pasts.iter().flat_map(Past::ancestors).filter(|_| !attempts.is_empty() && state.lists_requests());
        let stamps = BTreeMap::from_iter(stored.filter_map(|value| Some((value.dot?, value.stamp))));
        for copies in attempts.iter() {
            let open = copies.iter().filter(|dot| !abandoned.contains(dot));
            let mut earlier = BTreeSet::from_iter(open.filter_map(|dot| Some((*stamps.get(dot)?, *dot))));
            earlier.pop_last();
            abandoned.extend(earlier.into_iter().map(|(_, dot)| dot));
        }
        let without_base = pasts.iter().flat_map(Past::puts_without_base).collect();
        let work = Work::new(by_lineage.keys().map(|lineage| lineage.dots.spans().len()).max().unwrap_or(0));
        Kept {
            state,
            pasts,
            by_lineage,
            chains,
            requests,
            abandoned,
            without_base,
            work,
            restored: RefCell::default(),
        }
    }

    pub(super) fn at(&self, (version, index): Place) -> &'a Ancestor {
        &self.pasts[version].ancestors()[index]
    }

    /// Returns the values before and after a write, if they are kept and within the budget of restored bytes.
    pub(super) fn values_around(&self, write: Dot) -> Option<(Bytes, Bytes)> {
        let version = self.pasts.iter().position(|past| past.indexes_around(write).is_some())?;
        let mut restored = self.restored.borrow_mut();
        if restored.values().map(Past::restored_bytes).sum::<usize>() > RESTORED_BYTES_MAX {
            return None;
        }
        let past = restored.entry(version).or_insert_with(|| self.pasts[version].clone());
        let (before, after) = past.indexes_around(write)?;
        Some((past.value(before)?, past.value(after)?))
    }

    /// Finds the value with this lineage. It prefers the copy from which `version` was made, because copies differ
    /// if they were merged under different policies.
    pub(super) fn find(&self, lineage: &Lineage, version: usize) -> Option<Place> {
        let places = self.by_lineage.get(lineage)?;
        places.iter().find(|place| place.0 == version).or(places.first()).copied()
    }

    /// Returns the values from which a replay can start, best first: the trunk or, if it has `postponed` writes, its last
    /// values before them. There are several if it has joined them since, and the steps of only one may be kept.
    pub(super) fn starts(&self, trunk: usize, rules: Rules) -> Vec<Place> {
        let deleted = self.pasts[trunk].deleted();
        let is_early = |value: &Lineage| !rules.postponed.iter().any(|dot| has_live(value, *dot, deleted));
        let mut starts =
            self.last_values(trunk, |value| is_early(value) && !self.has_lone_attempt(value, deleted, rules));
        for start in self.last_values(trunk, is_early) {
            if !starts.contains(&start) {
                starts.push(start);
            }
        }
        if starts.is_empty() {
            let era = self.at((trunk, 0)).lineage.era;
            let earliest = self.chains[trunk].iter().find(|place| self.at(**place).lineage.era == era);
            starts.push(earliest.copied().unwrap_or((trunk, 0)));
        }
        starts
    }

    /// Returns whether a value has an abandoned attempt, but not the retry with which a version has `joined` it since. In
    /// the start of a replay, such an attempt takes the place of the retry.
    pub(super) fn has_lone_attempt(&self, value: &Lineage, deleted: Option<&Lineage>, rules: Rules) -> bool {
        let mut attempts = rules.resends.only_copies_among(value, &self.abandoned);
        attempts.any(|dot| rules.joined.contains(&dot) && has_live(value, dot, deleted))
    }

    /// Returns the latest of a trunk's values in its own era that meet a condition.
    fn last_values(&self, trunk: usize, condition: impl Fn(&Lineage) -> bool) -> Vec<Place> {
        let own = &self.at((trunk, 0)).lineage;
        if condition(own) {
            return vec![(trunk, 0)];
        }
        let mut found: Vec<Place> = Vec::new();
        for &place in self.chains[trunk].iter().rev() {
            let value = &self.at(place).lineage;
            if found.len() < STARTS_MAX
                && value.era == own.era
                && !found.iter().any(|later| value.within(&self.at(*later).lineage))
                && condition(value)
            {
                found.push(place);
            }
        }
        found
    }

    /// Returns the merge of the latest versions within a lineage, like a virtual base in Git. Unlike their replay, it
    /// has no other winner where they all agree.
    pub(super) fn merge_of(
        &self,
        lineage: &Lineage,
        resends: &Resends,
        merges_left: &mut usize,
    ) -> Option<Before> {
        let is_version = |place: &Place| self.at(*place).dot.is_some() && self.at(*place).has_value;
        let versions = Vec::from_iter(
            self.by_lineage.values().filter_map(|places| places.iter().copied().find(is_version)),
        );
        let lineages = Vec::from_iter(versions.iter().map(|place| &self.at(*place).lineage));
        let mut inputs =
            Vec::from_iter(lineage.latest_within(&lineages).into_iter().map(|index| versions[index]));
        // An editor's value can be compared only with a lineage that has its merge.
        inputs.sort_by_key(|place| self.at(*place).lineage.follows_merge());
        let (first, others) = inputs.split_first()?;
        *merges_left = merges_left.checked_sub(others.len())?;

        let mut left = self.at(*first).lineage.clone();
        let mut bases = Vec::new();
        for input in others {
            let right = &self.at(*input).lineage;
            let common = left.intersection(right)?;
            if resends.would_repeat(&common, &left, right) || may_count_twice(self.state, &[&left, right]) {
                return None;
            }
            bases.push(match self.find(&common, input.0) {
                Some(place) => Before::Kept(place),
                None if common == Lineage::default() => Before::Nothing,
                None => self.merge_of(&common, resends, merges_left)?,
            });
            left = Lineage::union(vec![left, right.clone()]);
        }
        if left != *lineage {
            return None;
        }
        Some(if bases.is_empty() { Before::Kept(*first) } else { Before::Merged(inputs, bases) })
    }
}

/// Returns whether a value has a write that `deleted` does not. Deleted writes are ignored, because their order does
/// not matter.
fn has_live(value: &Lineage, write: Dot, deleted: Option<&Lineage>) -> bool {
    value.dots.contains(write) && !deleted.is_some_and(|delete| delete.dots.contains(write))
}

/// Returns the values that lead to a version, from its own past and from those of the hidden versions.
///
/// A deleted value leads to it only through a write that was concurrent with the delete. A step to any other would bring
/// back content that the version does not have.
pub(super) fn chain(
    state: &Siblings,
    pasts: &[Past],
    version: usize,
    first_hidden: usize,
    attempts: &Resends,
) -> Vec<Place> {
    let at = |(source, index): Place| &pasts[source].ancestors()[index];
    let (mut values, mut deletes) = (Vec::new(), Vec::new());
    for source in (first_hidden..pasts.len()).chain([version]) {
        for (index, ancestor) in pasts[source].ancestors().iter().enumerate() {
            if source != version && !ancestor.lineage.within(&at((version, 0)).lineage) {
                continue;
            }
            if ancestor.has_value {
                values.push((source, index));
            } else {
                deletes.push(&ancestor.lineage);
            }
        }
    }
    values.sort_by_cached_key(|place| at(*place).lineage.depth());
    // Stored versions without lists of requests are joined from all their values.
    if !state.lists_requests() {
        return values;
    }

    let mut chain: Vec<Place> = Vec::new();
    for place in values.into_iter().rev() {
        let value = at(place);
        let has_seen_it = |delete: &&Lineage| {
            value.lineage.within(delete) || value.dot.is_some_and(|dot| attempts.has_copy(delete, dot))
        };
        let deleted_by = Vec::from_iter(deletes.iter().copied().filter(has_seen_it));
        let keeps_it = |later: &Place| {
            let later = &at(*later).lineage;
            value.lineage.within(later) && !deleted_by.iter().any(|delete| delete.within(later))
        };
        if deleted_by.is_empty() || place == (version, 0) || chain.iter().rev().any(keeps_it) {
            chain.push(place);
        }
    }
    chain.reverse();
    chain
}
