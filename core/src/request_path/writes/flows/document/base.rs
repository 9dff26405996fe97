//! Finds a put's base: the value that its client had before the edit.

use super::{Change, Write};
use crate::base::id::{Dot, Millis};
use crate::model::config::Config;
use crate::model::plugin::Base;
use crate::model::version::edit_log::EditLog;
use crate::model::version::{Ancestor, Lineage, Parent, Past, Shown, Siblings};
use crate::request_path::writes::shown_values::ShownValues;
use bytes::Bytes;

impl Write {
    /// Looks for the base in this node's cache and among the kept values, unless the put has it already.
    pub(super) fn find_base(
        &mut self,
        config: &Config,
        shown_values: &mut ShownValues,
        siblings: &Siblings,
        log: &mut EditLog,
        wall: Millis,
    ) {
        // Neither of these overwrites a later value with one that its client has merely left as it was.
        let accepts_join = self.is_patch() || self.merge_options().refuse_overlap;
        let (Change::Put { base, .. }, Some(context)) = (&mut self.change, &self.context) else { return };
        let Some(parent) = context.parent.as_deref().filter(|parent| parent.shown != Shown::Nothing) else {
            return;
        };
        if base.is_none() {
            let versions = siblings.iter().filter(|(_, version)| !version.is_gone(wall));
            let is_base = |(dot, value): &(Option<Dot>, Bytes)| match parent.shown {
                Shown::Unknown => dot.is_some_and(|dot| parent.lineage == Lineage::unknown(dot)),
                shown => shown == Shown::of(Some(value)),
            };
            *base = (shown_values.get(parent.shown).cloned())
                .or_else(|| {
                    kept_value(versions.map(|(dot, version)| Past::of(*dot, version)), parent, accepts_join)
                })
                .or_else(|| Some(log.values_seen(&context.required()).find(is_base)?.1));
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

/// Returns the kept value that a client had. The join of the siblings that it has merged itself is not that value: a
/// join can have another winner than all its siblings, so the client would seem to edit a field that it has left alone.
fn kept_value(pasts: impl Iterator<Item = Past>, parent: &Parent, accepts_join: bool) -> Option<Bytes> {
    // An era may have begun at this very value.
    let lineages = [parent.lineage.clone(), parent.lineage.clone().shortened()];
    for mut past in pasts {
        if let Some(index) = past.ancestors().iter().position(|kept| lineages.contains(&kept.lineage))
            && let Some(value) = past.value(index)
            && ((parent.shown == Shown::Unknown && (accepts_join || !may_be_join(&past.ancestors()[index])))
                || parent.shown == Shown::of(Some(&value)))
        {
            return Some(value);
        }
    }
    None
}

/// Any value without a dot may be a join, except the one at which an era has begun.
fn may_be_join(kept: &Ancestor) -> bool {
    kept.dot.is_none() && !kept.lineage.dots.is_empty()
}
