//! Collects the earlier values and edit ids that a new version may keep, and fits them into its past.

use super::Place;
use crate::base::id::Millis;
use crate::model::version::{Ancestor, AppliedEdit, DotSet, Edits, Lineage, Past};
use std::collections::BTreeMap;
use std::ops::Range;

/// The deltas of a version may take as many bytes as its value, and at least this many. The first is kept even
/// if it is larger.
const DELTA_BYTES_MIN: usize = 4 << 10;
/// The maximum number of ancestors.
const ANCESTORS_MAX: usize = 100;
/// No more deltas are computed once this many have not fitted.
const MISFITS_MAX: usize = 2;
/// For how long after a primary's last message writes may fail, before they are routed around it.
const FAILOVER_MS_MAX: u64 = 10_000;

/// Returns the indexes of the first `count` values that were written just after a primary was last heard, and of the
/// value before them. A merge needs the values before and after an abandoned attempt.
pub(super) fn during_failover(
    candidates: &[(Ancestor, Place)],
    heard_at: Millis,
    count: usize,
) -> Range<usize> {
    let written_by = |at: Millis| candidates.partition_point(|(ancestor, _)| ancestor.stamp.millis <= at.0);
    let (first, end) = (written_by(heard_at), written_by(heard_at.after(FAILOVER_MS_MAX)));
    if first < end { first.saturating_sub(1)..end.min(first + count) } else { 0..0 }
}

/// Returns the edits of a new version. Before `new` come the known edits that its client's value contains: those of
/// the versions that it has `seen`, and those that other versions share with its lineage.
pub(super) fn edits_after(
    pasts: &[Past],
    seen: &DotSet,
    lineage: &Lineage,
    new: Option<AppliedEdit>,
    limit: usize,
) -> Edits {
    let is_seen = |past: &Past| past.ancestors()[0].dot.is_some_and(|dot| seen.contains(dot));
    let mut inherited = Vec::new();
    for past in pasts {
        // A lineage does not list the writes from before its era.
        let is_replaced = is_seen(past);
        inherited.extend(past.edits.iter().filter(|edit| is_replaced || lineage.dots.contains(edit.dot)));
    }
    Edits::join(inherited, new, limit)
}

/// Returns the values that lie within `lineage`, once each and oldest first.
pub(super) fn within(pasts: &[Past], lineage: &Lineage) -> Vec<(Ancestor, Place)> {
    let mut found: BTreeMap<&Lineage, (&Ancestor, Place)> = BTreeMap::new();
    for (version, past) in pasts.iter().enumerate() {
        for (index, ancestor) in past.ancestors().iter().enumerate() {
            let begins_era = || lineage.dots.is_empty() && ancestor.lineage.clone().shortened() == *lineage;
            if ancestor.lineage.within(lineage) {
                found.entry(&ancestor.lineage).or_insert((ancestor, (version, index)));
            } else if begins_era() {
                found.entry(lineage).or_insert((ancestor, (version, index)));
            }
        }
    }
    let labelled = |(lineage, (ancestor, place)): (&Lineage, (&Ancestor, Place))| {
        (
            Ancestor { lineage: lineage.clone(), content_type: ancestor.content_type.clone(), ..*ancestor },
            place,
        )
    };
    let mut found: Vec<_> = found.into_iter().map(labelled).collect();
    found.sort_by_key(|(ancestor, _)| (ancestor.stamp, ancestor.dot.is_none()));
    found
}

/// Appends the candidates to `past` in this order, as far as they fit.
pub(super) fn keep(
    mut past: Past,
    pasts: &mut [Past],
    candidates: &[(Ancestor, Place)],
    order: Vec<usize>,
    value_bytes: usize,
) -> Past {
    let (mut bytes_left, mut misfits) = (value_bytes.max(DELTA_BYTES_MIN), 0);
    // Where each ancestor in `past` came from.
    let mut places: Vec<Option<Place>> = vec![None];
    places.reserve(candidates.len());
    past.reserve(candidates.len());
    let mut is_tried = vec![false; candidates.len()];
    for candidate in order {
        let (ancestor, place @ (version, index)) = &candidates[candidate];
        if std::mem::replace(&mut is_tried[candidate], true) || places.len() > ANCESTORS_MAX {
            continue;
        }
        let reused = pasts[*version].delta(*index).and_then(|(reference, delta)| {
            let reference = places.iter().position(|place| *place == Some((*version, *reference)))?;
            Some((reference, delta.clone()))
        });
        let (delta, value) = match reused {
            Some(delta) => (Some(delta), None),
            None if !ancestor.has_value => (None, None),
            None if misfits >= MISFITS_MAX || bytes_left == 0 => continue,
            None => {
                let Some(value) = pasts[*version].value(*index) else { continue };
                let Some(delta) = past.delta_to(nearest(&past, ancestor), &value) else { continue };
                (Some(delta), Some(value))
            }
        };
        let bytes = delta.as_ref().map_or(0, |(_, delta)| delta.len());
        if bytes > bytes_left && places.len() > 1 {
            misfits += 1;
            continue;
        }
        bytes_left = bytes_left.saturating_sub(bytes);
        past.push(ancestor.clone(), delta, value);
        places.push(Some(*place));
    }
    past
}

/// Returns the index of the value in `past` that was written soonest after `ancestor`, and so is likely to
/// differ least from it.
fn nearest(past: &Past, ancestor: &Ancestor) -> usize {
    let values = past.ancestors().iter().enumerate();
    let later = values.filter(|(_, other)| other.has_value && other.stamp >= ancestor.stamp);
    later.min_by_key(|(_, other)| other.stamp).map_or(0, |(index, _)| index)
}
