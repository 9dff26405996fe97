//! Joins the concurrent versions of a key that merges at write, by replaying steps (R23).
//!
//! Two coordinators that keep merging each other's writes have no stored common ancestor. So one version is taken
//! as the *trunk*, and the writes that it lacks are applied to it in order. A *step* is a pair of kept values,
//! before and after one or more writes, and is applied as `merge(before, result, after)`.
//!
//! `steps` searches for them. See `docs/decisions/merging-at-write.md`.

use super::steps::{self, Before, Plan, Step};
use super::{Place, RESTORED_BYTES_MAX, Resends, last_dot};
use crate::base::id::Dot;
use crate::model::plugin::{Base, PluginSibling};
use crate::model::version::{Ancestor, DotSet, EditId, Era, Extent, Lineage, Past, Siblings, Version};
use std::collections::BTreeSet;

/// The total size of the values through which one join may go back in undo logs. It does so on the event loop.
const UNDONE_BYTES_MAX: usize = 64 << 20;

/// Returns the steps that join `shown`, or `None` if bases must be searched among the ancestors instead.
pub(super) fn plan(state: &Siblings, shown: &[PluginSibling]) -> Option<Base> {
    if shown.len() < 2 || shown.iter().any(|sibling| sibling.content.is_none()) {
        return None;
    }
    let mut versions =
        Vec::from_iter(state.values().map(|(dot, version)| (Past::of(*dot, version), version)));
    // The order decides which of two conflicting edits wins. It follows the actors, because an order by time would
    // change with every unrelated write. Blind puts continue no chain, so they follow in the order of time.
    versions.sort_by_key(|(past, version)| {
        let own = &past.ancestors()[0];
        let is_blind = is_blind(past, version);
        (own.lineage.follows_merge() && !is_blind, is_blind.then_some(own.stamp), own.dot)
    });
    let mut pasts = Vec::from_iter(versions.into_iter().map(|(past, _)| past));
    pasts.extend(state.hidden().map(|(dot, version)| Past::of(*dot, version)));
    let resends = Resends::of(&pasts);
    restore_copies(&mut pasts, state.values().count(), &resends);
    let mut plans = steps::find(state, &pasts, &resends);
    let last = plans.pop()?;
    // Each plan has its own budget of restored bytes.
    let better = plans.into_iter().find_map(|plan| restore_plan(&mut pasts.clone(), plan));
    better.or_else(|| restore_plan(&mut pasts, last))
}

/// Makes each copy of an edit a step of its own, so that replay can leave it out. The first `count` pasts are those of
/// the versions to join.
fn restore_copies(pasts: &mut [Past], count: usize, resends: &Resends) {
    let copies = Vec::from_iter(resends.iter().flatten().copied());
    // A replay that goes back before one copy may pass any other, even one that all versions have.
    let is_shared =
        |copy: &Dot| pasts[..count].iter().all(|past| past.ancestors()[0].lineage.dots.contains(*copy));
    if copies.iter().all(is_shared) || pasts.iter().all(|past| past.undo_logs.is_empty()) {
        return;
    }
    let mut bytes_left = UNDONE_BYTES_MAX;
    for past in pasts.iter_mut() {
        past.restore(&copies, Extent::Around, &mut bytes_left);
    }
    // Going back before a copy undoes the joins that followed it, and their fork points may no longer be pinned.
    let fork_points = missing_fork_points(pasts, &copies);
    for past in pasts {
        past.restore(&fork_points, Extent::Own, &mut bytes_left);
    }
}

/// Returns the last writes of each lineage that a copy shares with another kept value, if no value has that lineage.
fn missing_fork_points(pasts: &[Past], copies: &[Dot]) -> Vec<Dot> {
    let values = || pasts.iter().flat_map(Past::ancestors);
    let kept = BTreeSet::from_iter(values().map(|value| &value.lineage));
    let of_copies = values().filter(|value| value.dot.is_some_and(|dot| copies.contains(&dot)));
    let mut writes = BTreeSet::new();
    for copy in BTreeSet::from_iter(of_copies.map(|value| &value.lineage)) {
        for other in kept.iter().filter(|other| !other.within(copy) && !copy.within(other)) {
            if let Some(fork) = copy.intersection(other).filter(|fork| !kept.contains(fork)) {
                writes.extend(
                    fork.dots.spans().iter().map(|span| Dot { actor: span.actor, counter: span.upto }),
                );
            }
        }
    }
    Vec::from_iter(writes)
}

fn restore_plan(pasts: &mut [Past], plan: Plan) -> Option<Base> {
    let mut siblings = vec![restore(pasts, plan.start)?];
    let mut bases = Vec::new();
    let is_guess = plan.is_guess();
    let mut latest = siblings[0].stamp;
    for Step { before, after, is_earlier, .. } in plan.steps {
        let base = restore_base(pasts, before)?;
        let mut after = restore(pasts, after)?;
        if is_earlier {
            after.stamp.millis = after.stamp.millis.min(latest.millis.saturating_sub(1));
        } else {
            after.stamp = after.stamp.max(latest.next());
            latest = after.stamp;
        }
        bases.push(base);
        siblings.push(after);
    }
    Some(Base::Replay { siblings, bases, is_guess })
}

/// Returns the merges that a version follows, and that have yet to arrive. A join without them would begin an era, and
/// could then never be joined with them.
pub(crate) fn awaited_merges(state: &Siblings) -> DotSet {
    let mut merges = DotSet::new();
    for (dot, version) in state.values() {
        if let Some(Era::Submitted { merge, .. }) = Lineage::of_version(*dot, version).era {
            merges.join(&DotSet::only(merge));
        }
    }
    merges.minus(&state.seen_or_inherited())
}

fn restore_base(pasts: &mut [Past], before: Before) -> Option<Base> {
    Some(match before {
        Before::Nothing => Base::None,
        Before::Kept(place) => {
            let PluginSibling { content, content_type, .. } = restore(pasts, place)?;
            content.map_or(Base::None, |value| Base::Value { value, content_type })
        }
        Before::Merged(inputs, bases) => Base::Merged {
            siblings: inputs.into_iter().map(|input| restore(pasts, input)).collect::<Option<_>>()?,
            bases: bases.into_iter().map(|base| restore_base(pasts, base)).collect::<Option<_>>()?,
        },
    })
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
    match past.ancestors()[0].edit {
        Some(edit) => Some(edit.id) == version.request.map(EditId::of_blind_put),
        None => past.ancestors().len() == 1,
    }
}
