//! Joins the concurrent versions of a key that merges at write, by replaying steps (R23).
//!
//! Two coordinators that keep merging each other's writes have no stored common ancestor. So one version is taken
//! as the *trunk*, and the writes that it lacks are applied to it in order. A *step* is a pair of kept values,
//! before and after one or more writes, and is applied as `merge(before, result, after)`.
//!
//! A step is used only if the lineage of `before` is exactly what `after` shares with the result so far. No write
//! is therefore skipped or applied twice. See `docs/decisions/merging-at-write.md`.

use super::{Place, RESTORED_BYTES_MAX, Resends, last_dot};
use crate::base::mutant::{Mutant, mutant};
use crate::model::plugin::{Base, PluginSibling};
use crate::model::version::{Ancestor, DotSet, Lineage, Past, Siblings};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How many versions are tried as the trunk. Another one helps if only its own steps are no longer kept.
const TRUNKS_MAX: usize = 3;
/// How often the versions are gone through. A step may depend on one that comes later in the order.
const PASSES_MAX: usize = 4;

/// Returns the steps that join `shown`, or `None` if bases must be searched among the ancestors instead.
pub(super) fn plan(state: &Siblings, shown: &[PluginSibling], mutant: Option<Mutant>) -> Option<Base> {
    if shown.len() < 2 || shown.iter().any(|sibling| sibling.content.is_none()) {
        return None;
    }
    let mut pasts: Vec<Past> = state.values().map(|(dot, version)| Past::of(*dot, version)).collect();
    // The order decides which of two conflicting edits wins. It follows the actors, because an order by time would
    // change with every unrelated write. Blind puts continue no chain, so they follow in the order of time.
    pasts.sort_by_key(|past| {
        let own = &past.ancestors()[0];
        let is_blind = own.edit.is_none() && past.ancestors().len() == 1;
        (own.lineage.follows_merge(), is_blind.then_some(own.stamp), own.dot)
    });
    if mutant!(mutant, NewestIsTrunk) {
        pasts.sort_by_key(|past| Reverse(past.ancestors()[0].stamp));
    }
    let kept = Kept::of(&pasts, mutant);
    let (trunk, steps) =
        (0..pasts.len().min(TRUNKS_MAX)).find_map(|trunk| Some((trunk, Replay::onto(&kept, trunk)?)))?;

    let mut siblings = vec![restore(&mut pasts, (trunk, 0))?];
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

/// The values that the live versions keep, including their own.
struct Kept<'a> {
    pasts: &'a [Past],
    by_lineage: BTreeMap<&'a Lineage, Vec<Place>>,
    resends: Resends,
}

impl<'a> Kept<'a> {
    fn of(pasts: &'a [Past], mutant: Option<Mutant>) -> Kept<'a> {
        let mut by_lineage: BTreeMap<&Lineage, Vec<Place>> = BTreeMap::new();
        for (version, past) in pasts.iter().enumerate() {
            for (index, ancestor) in past.ancestors().iter().enumerate() {
                by_lineage.entry(&ancestor.lineage).or_default().push((version, index));
            }
        }
        Kept { pasts, by_lineage, resends: Resends::of(pasts, mutant) }
    }

    fn at(&self, (version, index): Place) -> &'a Ancestor {
        &self.pasts[version].ancestors()[index]
    }

    /// Finds the value with this lineage. It prefers the copy from which `version` was made, because copies differ
    /// if they were merged under different policies.
    fn find(&self, lineage: &Lineage, version: usize) -> Option<Place> {
        let places = self.by_lineage.get(lineage)?;
        places.iter().find(|place| place.0 == version).or(places.first()).copied()
    }
}

struct Step {
    /// `None` if the step starts from nothing.
    before: Option<Place>,
    after: Place,
}

/// The search for the steps that one trunk lacks.
struct Replay<'a> {
    kept: &'a Kept<'a>,
    steps: Vec<Step>,
    /// The writes that the result contains after `steps`.
    lineage: Lineage,
}

impl<'a> Replay<'a> {
    /// Returns the steps, or `None` if one of them is no longer kept.
    fn onto(kept: &'a Kept<'a>, trunk: usize) -> Option<Vec<Step>> {
        let mut replay = Replay { kept, steps: Vec::new(), lineage: kept.at((trunk, 0)).lineage.clone() };
        let mut unjoined = Vec::from_iter(0..kept.pasts.len());
        for _ in 0..PASSES_MAX {
            unjoined.retain(|version| !replay.join(*version));
        }
        unjoined.is_empty().then_some(replay.steps)
    }

    /// Applies as many of a version's writes as possible. Returns whether the result then has them all.
    fn join(&mut self, version: usize) -> bool {
        if self.step_to((version, 0)) {
            return true;
        }
        let mut missing = Vec::new();
        for (index, ancestor) in self.kept.pasts[version].ancestors().iter().enumerate() {
            if ancestor.has_value && !ancestor.lineage.within(&self.lineage) {
                missing.push((ancestor, (version, index)));
            }
        }
        missing.sort_by_cached_key(|(ancestor, _)| ancestor.lineage.depth());
        for (_, place) in missing {
            self.step_to(place);
        }
        self.kept.at((version, 0)).lineage.within(&self.lineage)
    }

    /// Adds the step that ends at this value. Returns false if the value at which it would start is not kept, or if
    /// it has a resent edit among other writes.
    fn step_to(&mut self, after: Place) -> bool {
        let ancestor = self.kept.at(after);
        if ancestor.lineage.within(&self.lineage) {
            return true;
        }
        let Some(common) = ancestor.lineage.intersection(&self.lineage) else { return false };
        let before = self.kept.find(&common, after.0);
        if before.is_none() && common != Lineage::default() {
            return false;
        }
        if self.kept.resends.would_repeat(&common, &self.lineage, &ancestor.lineage) {
            // The result already has the edit, so a step that consists of it is left out.
            if !is_one_edit(ancestor, &common) {
                return false;
            }
        } else {
            match self.steps.last_mut() {
                Some(last) if Some(last.after) == before => last.after = after,
                _ => self.steps.push(Step { before, after }),
            }
        }
        self.lineage = Lineage::union(vec![std::mem::take(&mut self.lineage), ancestor.lineage.clone()]);
        true
    }
}

/// Returns whether all that `ancestor` adds to `common` is its own edit.
fn is_one_edit(ancestor: &Ancestor, common: &Lineage) -> bool {
    let (Some(dot), Some(edit)) = (ancestor.dot, ancestor.edit) else { return false };
    edit.previous < dot.counter
        && ancestor.lineage.dots.minus(&common.dots).within(&DotSet::single(dot, edit.previous))
}
