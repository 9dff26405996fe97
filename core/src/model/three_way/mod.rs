//! Three-way merges: finds the common ancestors of siblings, and merges the siblings two at a time.
//!
//! [`bases`] depends only on the live versions, so every replica finds the same ones. It accepts a value only if
//! its lineage *equals* the intersection of the two sides' lineages, so a base may be missing but is never wrong
//! (R20). [`fold`] runs wherever plugins are called.

mod replay;
mod resends;

use crate::base::id::{ActorId, Dot};
use crate::model::catalog::Settings;
use crate::model::plugin::{Base, MergeReport, PluginAnswer, PluginSibling};
use crate::model::version::edit_log::RESTORED_BYTES_MAX;
use crate::model::version::{Ancestor, DotSet, Lineage, Past, Siblings};
use bytes::Bytes;
pub(crate) use replay::of_replay;
use resends::Resends;
use std::collections::BTreeMap;

/// The maximum number of plugin calls that one read spends on merging ancestors.
const INNER_CALLS_MAX: usize = 64;

/// Returns the base for merging in each of `shown` after the first. `shown` must be siblings of `state`.
/// For a document with an edit log, the result is usually a single [`Base::Replay`] instead.
pub(crate) fn bases(settings: &Settings, state: &Siblings, shown: &[PluginSibling]) -> Vec<Base> {
    if shown.len() > 1 && state.has_edit_log() {
        return replay::bases(state, shown);
    }
    // A write that has not arrived may be another attempt of an edit that one side has.
    if settings.merge_at_write && !state.awaited().is_empty() {
        return vec![Base::Lost; shown.len().saturating_sub(1)];
    }
    let pasts =
        Vec::from_iter(state.iter().chain(state.hidden()).map(|(dot, version)| Past::of(*dot, version)));
    let lineage_of = |sibling: &PluginSibling| {
        let versions = state.iter().zip(&pasts).filter(|((dot, _), _)| sibling.dots.contains(dot));
        Lineage::union(versions.map(|(_, past)| past.ancestors()[0].lineage.clone()).collect())
    };
    // An editor's value has a base only once the version with its last save has been merged in.
    let mut ordered = shown.to_vec();
    ordered.sort_by_cached_key(|sibling| settings.merge_at_write && lineage_of(sibling).follows_merge());
    let lineages = ordered.iter().map(lineage_of).collect();
    let mut places: BTreeMap<Lineage, Vec<Place>> = BTreeMap::new();
    for (version, past) in pasts.iter().enumerate() {
        // Of the versions themselves, only a hidden one can be a base.
        for (index, ancestor) in past.ancestors().iter().enumerate().skip(usize::from(version < state.len()))
        {
            places.entry(ancestor.lineage.clone()).or_default().push((version, index));
        }
    }
    let edits = Resends::of(&pasts);
    let attempts = edits.with_attempts(state);
    // A keyspace that merges at read has no edit ids.
    let resends = if settings.merge_at_write { edits } else { attempts.clone() };
    let mut search = Search { state, pasts, resends, attempts, places: &places, calls_left: INNER_CALLS_MAX };
    let bases = search.bases(lineages);
    // A merge by common ancestors spans all joins since then. A conflict with a delete is logged in any case.
    let joins_values = shown.len() > 1 && shown.iter().all(|sibling| sibling.content.is_some());
    let is_guess = settings.merge_at_write && joins_values && winners_can_differ(state);
    if (is_guess || ordered != shown) && !bases.iter().any(Base::is_lost) {
        return vec![Base::Replay { siblings: ordered, bases, is_guess }];
    }
    if ordered != shown {
        return vec![Base::Lost; bases.len()];
    }
    bases
}

/// Returns whether two joins may have chosen different winners among the same edits. That takes a third coordinator.
fn winners_can_differ(state: &Siblings) -> bool {
    let ancestries = state.iter().filter_map(|(_, version)| version.ancestry.as_ref());
    DotSet::union(ancestries.map(|ancestry| &ancestry.lineage.dots)).actors() > 2
}

/// The index of a version, and of an ancestor in its past.
type Place = (usize, usize);

struct Search<'a> {
    state: &'a Siblings,
    pasts: Vec<Past>,
    /// The writes that a merge must not apply twice.
    resends: Resends,
    /// `resends`, and the attempts from before a delete.
    attempts: Resends,
    /// Where the value of each lineage is kept.
    places: &'a BTreeMap<Lineage, Vec<Place>>,
    calls_left: usize,
}

impl Search<'_> {
    fn bases(&mut self, lineages: Vec<Lineage>) -> Vec<Base> {
        let mut lineages = lineages.into_iter();
        let mut left = lineages.next().unwrap_or_default();
        let mut bases = Vec::new();
        for right in lineages {
            bases.push(self.base_of(&left, &right).unwrap_or(Base::Lost));
            left = Lineage::union(vec![left, right]);
        }
        bases
    }

    /// Returns the base of two values, or `None` if it is lost.
    fn base_of(&mut self, left: &Lineage, right: &Lineage) -> Option<Base> {
        let common = left.intersection(right)?;
        // If each side has an attempt of one put, that put is part of what they share.
        let repeated = Vec::from_iter(self.attempts.repeated_in(&common, left, right));
        // Writes that have not arrived are listed nowhere, and may be attempts of further requests that both sides have.
        let is_awaited =
            |side: &Lineage| !side.dots.minus(&common.dots).intersection(&self.state.awaited()).is_empty();
        if !repeated.is_empty() && (is_awaited(left) || is_awaited(right)) {
            return None;
        }
        let sides = if repeated.is_empty() { &[][..] } else { &[left, right] };
        for side in sides {
            let mut shared = common.clone();
            for write in self.state.requests() {
                if repeated.contains(&write.dot) && side.dots.contains(write.dot) {
                    shared.dots.join(&write.span());
                }
            }
            if !self.attempts.would_repeat(&shared, left, right)
                && let Some(base) = self.base(&shared)
            {
                return Some(base);
            }
        }
        // Applying a resent edit twice could undo what followed it.
        if self.resends.would_repeat(&common, left, right) { None } else { self.base(&common) }
    }

    /// Returns the value with this lineage, or `None` if it is lost.
    fn base(&mut self, common: &Lineage) -> Option<Base> {
        if *common == Lineage::default() {
            return Some(Base::None);
        }
        let kept: Vec<&Lineage> = self.places.keys().collect();
        let latest: Vec<&Lineage> = match self.places.get_key_value(common) {
            Some((exact, _)) => vec![exact],
            None => common.latest_within(&kept).into_iter().map(|index| kept[index]).collect(),
        };
        let is_complete = Lineage::union(latest.iter().copied().cloned().collect()) == *common;
        if latest.is_empty() || !is_complete {
            return None;
        }
        if resends::may_count_twice(self.state, &latest) {
            return None;
        }
        self.calls_left = self.calls_left.checked_sub(latest.len() - 1)?;
        let mut found: Vec<_> =
            latest.into_iter().map(|lineage| self.sibling(lineage)).collect::<Option<_>>()?;
        found.sort_by(|(one, _), (other, _)| one.dots.cmp(&other.dots));
        let (siblings, lineages): (Vec<PluginSibling>, _) = found.into_iter().unzip();
        let deletes = siblings.iter().filter(|sibling| sibling.content.is_none()).count();
        match &siblings[..] {
            _ if deletes == siblings.len() => Some(Base::None),
            // What a client saw of a delete and a concurrent value depends on the settings at the time.
            _ if deletes > 0 => None,
            [one] => {
                Some(Base::Value { value: one.content.clone()?, content_type: one.content_type.clone() })
            }
            _ => Some(Base::Merged { siblings, bases: self.bases(lineages) }),
        }
    }

    /// Restores the ancestor with this lineage. Returns `None` if its copies differ, as when two clients read the
    /// same siblings under different policies.
    fn sibling(&mut self, lineage: &Lineage) -> Option<(PluginSibling, Lineage)> {
        let mut found: Option<PluginSibling> = None;
        for &(version, index) in self.places.get(lineage)? {
            if self.pasts.iter().map(Past::restored_bytes).sum::<usize>() > RESTORED_BYTES_MAX {
                return None;
            }
            let Ancestor { dot, stamp, content_type, has_value, .. } =
                self.pasts[version].ancestors()[index].clone();
            let content = if has_value { Some(self.pasts[version].value(index)?) } else { None };
            if found.as_ref().is_some_and(|first| first.content != content) {
                return None;
            }
            let dots = vec![dot.unwrap_or_else(|| last_dot(lineage))];
            found.get_or_insert(PluginSibling { dots, stamp, content, content_type });
        }
        Some((found?, lineage.clone()))
    }
}

/// Returns a dot to show for a value that no single write stored.
fn last_dot(lineage: &Lineage) -> Dot {
    lineage.dots.last_dot().unwrap_or(Dot { actor: ActorId(0), counter: 1 })
}

/// Merges siblings in order, two at a time, and returns the last answer or the first that settles nothing.
/// `merge` calls the plugin. A base that is missing from `bases` is lost.
pub fn fold<E>(
    siblings: &[PluginSibling],
    bases: &[Base],
    merge: &mut impl FnMut(Base, &PluginSibling, &PluginSibling) -> Result<PluginAnswer, E>,
) -> Result<PluginAnswer, E> {
    if let [Base::Replay { siblings, bases, is_guess }] = bases {
        let mut answer = fold(siblings, bases, merge)?;
        if let PluginAnswer::Keep { report: Some(report), .. } = &mut answer {
            // The plugin cannot tell what a wrong base has undone, so the join must be logged whatever it reports.
            report.is_unknown |= *is_guess && report.discarded.is_empty();
        }
        return Ok(answer);
    }
    let Some((first, others)) = siblings.split_first() else { return Ok(PluginAnswer::Delete) };
    let mut left = first.clone();
    let mut total = MergeReport::default();
    for (index, right) in others.iter().enumerate() {
        let base = match bases.get(index).unwrap_or(&Base::Lost) {
            Base::Merged { siblings, bases } => match fold(siblings, bases, merge)? {
                PluginAnswer::Keep { value, content_type, .. } => Base::Value { value, content_type },
                PluginAnswer::Delete => Base::None,
                _ => Base::Lost,
            },
            base => base.clone(),
        };
        (left.content, left.content_type) = match merge(base, &left, right)? {
            PluginAnswer::Keep { value, content_type, report } => {
                total.add(report.map_or_else(MergeReport::unknown, |report| *report));
                (Some(value), content_type.or_else(|| agreed_type(&left, right)))
            }
            PluginAnswer::Delete => {
                total.is_unknown = true;
                (None, None)
            }
            other => return Ok(other),
        };
        left.dots.extend(&right.dots);
        left.dots.sort_unstable();
        left.stamp = left.stamp.max(right.stamp);
    }
    Ok(left.content.map_or(PluginAnswer::Delete, |value| PluginAnswer::Keep {
        value,
        content_type: left.content_type,
        report: Some(Box::new(total)),
    }))
}

/// Returns the content type of the sides that have a value, if it is the same.
fn agreed_type(left: &PluginSibling, right: &PluginSibling) -> Option<Bytes> {
    match (&left.content, &right.content) {
        (None, _) => right.content_type.clone(),
        (_, None) => left.content_type.clone(),
        _ => left.content_type.clone().filter(|_| left.content_type == right.content_type),
    }
}
