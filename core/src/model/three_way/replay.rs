//! Joins the concurrent versions of a key that merges at write, by replaying steps (R23).
//!
//! Two coordinators that keep merging each other's writes have no stored common ancestor. So one version is taken
//! as the *trunk*, and the writes that it lacks are applied to it in order. A *step* is a pair of kept values,
//! before and after one or more writes, and is applied as `merge(before, result, after)`.
//!
//! `steps` searches for them. See `docs/decisions/merging-at-write.md`.

use super::steps::{self, Step};
use super::{Place, RESTORED_BYTES_MAX, last_dot};
use crate::base::mutant::{Mutant, mutant};
use crate::model::plugin::{Base, PluginSibling};
use crate::model::version::{Ancestor, EditId, Era, Lineage, Past, Siblings, Version};
use std::cmp::Reverse;

/// Returns the steps that join `shown`, or `None` if bases must be searched among the ancestors instead.
pub(super) fn plan(state: &Siblings, shown: &[PluginSibling], mutant: Option<Mutant>) -> Option<Base> {
    if shown.len() < 2 || shown.iter().any(|sibling| sibling.content.is_none()) {
        return None;
    }
    let mut versions =
        Vec::from_iter(state.values().map(|(dot, version)| (Past::of(*dot, version), version)));
    // The order decides which of two conflicting edits wins. It follows the actors, because an order by time would
    // change with every unrelated write. Blind puts continue no chain, so they follow in the order of time.
    versions.sort_by_key(|(past, version)| {
        let own = &past.ancestors()[0];
        (own.lineage.follows_merge(), is_blind(past, version).then_some(own.stamp), own.dot)
    });
    if mutant!(mutant, NewestIsTrunk) {
        versions.sort_by_key(|(_, version)| Reverse(version.stamp));
    }
    let mut pasts = Vec::from_iter(versions.into_iter().map(|(past, _)| past));
    pasts.extend(state.hidden().map(|(dot, version)| Past::of(*dot, version)));
    let mut found = steps::find(state, &pasts, mutant);
    if found.is_none()
        && state.iter().any(|(_, version)| version.lists_requests())
        && !awaits_merge(state, &pasts)
        && !mutant!(mutant, SuccessorNeedsBase)
    {
        // A delete keeps no base. The document that follows it can still be joined as a concurrent creation. The delete
        // that has seen the most stays in force if possible, so that a stale put does not bring its base back.
        let deepest =
            (0..state.values().count()).max_by_key(|index| pasts[*index].deleted().map(Lineage::depth))?;
        let kept = pasts[deepest].deleted().cloned();
        for past in pasts.iter_mut().filter(|past| past.deleted() != kept.as_ref()) {
            past.begin_at_creation();
        }
        found = steps::find(state, &pasts, mutant);
        if found.is_none() {
            pasts.iter_mut().for_each(Past::begin_at_creation);
            found = steps::find(state, &pasts, mutant);
        }
    }
    let (start, steps) = found?;

    let mut siblings = vec![restore(&mut pasts, start)?];
    let mut bases = Vec::new();
    for Step { before, after } in steps {
        let mut base = Base::None;
        if let Some(before) = before
            && let PluginSibling { content: Some(value), content_type, .. } = restore(&mut pasts, before)?
        {
            base = Base::Value { value, content_type };
        }
        let mut after = restore(&mut pasts, after)?;
        after.stamp = after.stamp.max(siblings.last()?.stamp.next());
        bases.push(base);
        siblings.push(after);
    }
    Some(Base::Replay { siblings, bases })
}

/// Returns whether a version follows a merge that has yet to arrive. A join without that merge would begin an era, and
/// could then never be joined with it.
fn awaits_merge(state: &Siblings, pasts: &[Past]) -> bool {
    let known = state.seen_or_inherited();
    let mut eras = pasts.iter().take(state.values().count()).map(|past| past.ancestors()[0].lineage.era);
    eras.any(|era| matches!(era, Some(Era::Submitted { merge, .. }) if !known.contains(merge)))
}

fn restore(pasts: &mut [Past], (version, index): Place) -> Option<PluginSibling> {
    if pasts.iter().map(Past::restored_bytes).sum::<usize>() > RESTORED_BYTES_MAX {
        return None;
    }
    let Ancestor { lineage, dot, stamp, content_type, has_value, .. } =
        pasts[version].ancestors()[index].clone();
    let content = if has_value { Some(pasts[version].value(index)?) } else { None };
    Some(PluginSibling {
        dots: vec![dot.unwrap_or_else(|| last_dot(&lineage))],
        stamp,
        content,
        content_type,
    })
}

fn is_blind(past: &Past, version: &Version) -> bool {
    let [own] = past.ancestors() else { return false };
    own.edit.is_none_or(|edit| Some(edit.id) == version.request.map(EditId::of_blind_put))
}
