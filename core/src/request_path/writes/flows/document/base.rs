//! Finds a put's base: the value that its client had before the edit.

use super::{Change, Write};
use crate::model::config::Config;
use crate::model::plugin::Base;
use crate::model::version::{DotSet, Parent, Past, Shown};
use crate::request_path::writes::shown_values::ShownValues;
use bytes::Bytes;

impl Write {
    /// Looks for the base in this node's cache and among the kept values, unless the put has it already.
    pub(super) fn find_base(&mut self, config: &Config, shown_values: &mut ShownValues, pasts: &mut [Past]) {
        // Neither of these overwrites a later value with one that its client has merely left as it was.
        let accepts_any_join = self.is_patch() || self.merge_options().refuse_overlap;
        let parent = self.context.as_ref().and_then(|context| context.parent.as_deref());
        let (Change::Put { base, .. }, Some(parent)) = (&mut self.change, parent) else { return };
        if base.is_none() {
            *base = shown_values
                .get(parent.shown)
                .cloned()
                .or_else(|| kept_value(pasts, parent, accepts_any_join));
        }
        // Other clients may have read the same value.
        if let (Some(base), Shown::Value(_)) = (base, parent.shown) {
            shown_values.insert(config, parent.shown, base);
        }
    }

    /// Takes this value as the base, if it is the one that the client's context names.
    pub(super) fn offer_base(&mut self, shown: Shown, value: Option<&Bytes>) {
        let is_named = self.parent().is_some_and(|parent| parent.shown == shown);
        if let (Change::Put { base: base @ None, .. }, true) = (&mut self.change, is_named) {
            *base = value.cloned();
        }
    }

    pub(super) fn base(&self) -> Base {
        if let Change::Put { base: Some(base), .. } = &self.change {
            return Base::Value { value: base.clone(), content_type: None };
        }
        match self.parent() {
            Some(Parent { shown: Shown::Nothing, .. }) => Base::None,
            None if self.seen().is_empty() => Base::None,
            _ => Base::Lost,
        }
    }

    /// Returns whether the base is missing, and the client should be asked for it.
    pub(super) fn must_ask_for_base(&self) -> bool {
        let can_send = self.merge_options().can_send_base;
        let has_one = matches!(self.parent(), Some(Parent { shown: Shown::Value(_), .. }));
        self.base() == Base::Lost && (self.is_patch() || (can_send && has_one))
    }

    /// Returns whether the put stores its base again, for example to renew its expiry.
    pub(super) fn repeats_base(&self) -> bool {
        matches!(&self.change, Change::Put { value, base: Some(base), .. } if value == base)
    }
}

fn kept_value(pasts: &mut [Past], parent: &Parent, accepts_any_join: bool) -> Option<Bytes> {
    // An era may have begun at this very value.
    let lineages = [parent.lineage.clone(), parent.lineage.clone().shortened()];
    for past in pasts {
        if let Some(index) = past.ancestors().iter().position(|kept| lineages.contains(&kept.lineage))
            && let Some(value) = past.value(index)
            && ((parent.shown == Shown::Unknown && (accepts_any_join || !is_join_of_three(past, index)))
                || parent.shown == Shown::of(Some(&value)))
        {
            return Some(value);
        }
    }
    None
}

/// Returns whether a kept value may join concurrent writes of three or more coordinators. It can then have another
/// winner than all its siblings, so a client's own merge of those would seem to edit a field that it has left alone.
fn is_join_of_three(past: &Past, index: usize) -> bool {
    let join = &past.ancestors()[index];
    if join.dot.is_some() {
        return false;
    }
    let others =
        Vec::from_iter(past.ancestors().iter().map(|kept| &kept.lineage).filter(|it| **it != join.lineage));
    let (mut concurrent, mut covered) = (DotSet::new(), DotSet::new());
    for input in join.lineage.latest_within(&others) {
        concurrent.join(&join.lineage.dots.minus(&others[input].dots));
        covered.join(&others[input].dots);
    }
    if !join.lineage.dots.within(&covered) {
        // An input is no longer kept, so any of the writes may have been concurrent.
        concurrent.join(&join.lineage.dots);
    }
    concurrent.actors() >= 3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Dot};
    use crate::model::version::{Ancestor, Lineage, Stamp};

    /// Returns a past in which each lineage has one write of each listed actor.
    fn past(join: &[u64], inputs: &[[u64; 2]]) -> Past {
        let ancestor = |actors: &[u64]| {
            let mut lineage = Lineage::default();
            for actor in actors {
                lineage.dots.join(&DotSet::only(Dot { actor: ActorId(*actor), counter: 1 }));
            }
            let stamp = Stamp::default();
            Ancestor {
                lineage,
                dot: None,
                stamp,
                content_type: None,
                has_value: false,
                edit: None,
                pin: None,
            }
        };
        let mut past = Past::alone(ancestor(join), None);
        for input in inputs {
            past.push(ancestor(input.as_slice()), None, None);
        }
        past
    }

    #[test]
    fn join_of_three_outlasts_its_inputs() {
        let inputs = [[1, 2], [1, 3], [1, 4]];
        for kept in 0..=inputs.len() {
            assert!(is_join_of_three(&past(&[1, 2, 3, 4], &inputs[..kept]), 0), "{kept} inputs");
        }
    }

    #[test]
    fn join_of_two_is_a_base() {
        assert!(!is_join_of_three(&past(&[1, 2, 3], &[[1, 2], [1, 3]]), 0));
        assert!(!is_join_of_three(&past(&[1, 2], &[]), 0));
    }
}
