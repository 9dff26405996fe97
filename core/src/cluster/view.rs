//! Computes what a reader sees of a state under its keyspace's policy (R1, R2, R7, R8).
//!
//! The input is a joined state without expired values. The result is a view, or a plugin call whose result
//! completes it. Nothing is stored.

use crate::base::id::{Dot, Millis};
use crate::model::catalog::{DeleteSemantics, KeyspaceEntry, Policy};
use crate::model::plugin::{PluginAnswer, PluginCall, PluginSibling};
use crate::model::request::{
    CONTENT_TYPE_BYTES_MAX, Presence, Resolution, SiblingView, UnresolvedCause, VALUE_BYTES_MAX, Want,
};
use crate::model::target::Target;
use crate::model::version::{
    Acceptor, Content, DotSet, EffectiveStatus, Fragment, Fragments, KeyState, Register, Shown, Siblings,
    Stamp, codec, expiry,
};
use crate::runtime::plugin_calls::{cause, key_info, reason, within_limit};
use bytes::{Bytes, BytesMut};

/// The maximum number of excluded operands that a reason lists.
const NAMED_MAX: usize = 3;
const NOT_VALIDATED: &str = "not validated yet";

/// What a reader sees of a key.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct View {
    pub(crate) presence: Presence,
    pub(crate) siblings: Vec<SiblingView>,
    pub(crate) resolution: Resolution,
}

impl View {
    /// Returns whether the keyspace has a conflict log, and this view of `state` hides one of several versions.
    pub(crate) fn must_be_logged(&self, entry: &KeyspaceEntry, state: &KeyState, now: Millis) -> bool {
        // Such a keyspace shows every value. It hides only deletes, as after each blind put of a deleted key.
        let keeps_all = entry.settings.policy == Policy::Siblings
            && entry.settings.delete_semantics == DeleteSemantics::UpdateWins;
        entry.settings.conflict_log_ms.is_some()
            && !keeps_all
            && distinct(now, state) > self.siblings.len().max(1)
    }

    /// Returns whether a reader may get this view only once it is in the conflict log. The reader's next put would
    /// otherwise make a discard permanent, at a node that may be unable to repeat the join (R23).
    pub(crate) fn must_await_log(&self, entry: &KeyspaceEntry) -> bool {
        let Resolution::Resolved { report, .. } = &self.resolution else { return false };
        entry.settings.merge_at_write
            && entry.settings.conflict_log_ms.is_some()
            && report.as_ref().is_none_or(|report| report.may_have_discarded())
    }

    /// Identifies the one value that the reader gets, if there is at most one.
    pub(crate) fn shown(&self) -> Shown {
        match &self.siblings[..] {
            [] => Shown::Nothing,
            [one] => Shown::of(one.content.as_deref()),
            _ => Shown::Unknown,
        }
    }
}

/// A finished view, or the plugin call that is needed first.
#[expect(clippy::large_enum_variant, reason = "a step is only returned, and never stored")]
pub(crate) enum ViewStep {
    Ready(View),
    CallPlugin(PluginCall),
}

/// Returns the siblings in dot order. Identical ones normally appear once, with all of their dots (R1).
pub(crate) fn canonical_siblings(siblings: &Siblings) -> Vec<SiblingView> {
    let mut shown: Vec<SiblingView> = Vec::with_capacity(siblings.len());
    let mut places: Vec<usize> = Vec::with_capacity(siblings.len());
    for ((dot, version), (place, first)) in
        siblings.iter().zip(siblings.shown_firsts().into_iter().enumerate())
    {
        let content = version.content.value();
        match (first < place).then(|| places[first]) {
            Some(earlier) => {
                places.push(earlier);
                let earlier = &mut shown[earlier];
                earlier.dots.push(*dot);
                earlier.stamp = earlier.stamp.max(version.stamp);
                // The value expires only when the last of its copies does.
                earlier.expires_at = expiry::later_expiry(earlier.expires_at, version.expires_at);
            }
            None => {
                places.push(shown.len());
                shown.push(SiblingView {
                    content: content.cloned(),
                    dots: vec![*dot],
                    stamp: version.stamp,
                    content_type: version.content_type.clone(),
                    receipt: version.receipt.clone(),
                    expires_at: version.expires_at,
                    apart: None,
                    context: Bytes::new(),
                });
            }
        }
    }
    shown
}

/// Returns the view of `state` for a get, or the plugin call that it needs.
pub(crate) fn view(target: &Target, state: &KeyState, want: Want) -> ViewStep {
    match state {
        KeyState::Causal(siblings) => causal(target, siblings, want),
        KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
            ViewStep::Ready(of_register(register))
        }
        KeyState::Lattice(fragments) => lattice(target, fragments, want),
    }
}

/// Returns the view that shows all siblings.
pub(crate) fn of_siblings(target: &Target, state: &KeyState) -> View {
    match view(target, state, Want::Siblings) {
        ViewStep::Ready(view) => view,
        ViewStep::CallPlugin(_) => unreachable!("showing siblings needs no plugin"),
    }
}

/// Returns the view for [`Want::State`]. `state` includes expired versions, so that it keeps its digest.
pub(crate) fn of_state(state: &KeyState, now: Millis) -> View {
    if !state.is_live(now) {
        return nothing();
    }
    let mut encoded = BytesMut::new();
    codec::put_record(&mut encoded, &codec::record(state));
    let siblings = vec![SiblingView::of(encoded.freeze(), Vec::new(), state.stamp())];
    View { presence: Presence::Found, siblings, ..nothing() }
}

/// Returns the view, given the result of the plugin call.
pub(crate) fn with_plugin_result(entry: &KeyspaceEntry, state: &KeyState, answer: PluginAnswer) -> View {
    let Some(plugin) = entry.settings.policy.plugin() else { return nothing() };
    let (plugin, epoch) = (plugin.hash, entry.epoch);
    let candidates = match state {
        KeyState::Causal(siblings) => candidates(entry, siblings),
        KeyState::Lattice(fragments) => return lattice_answered(entry, fragments, answer),
        KeyState::Lww(_) | KeyState::Atomic(_) => Vec::new(),
    };
    let resolution = Resolution::Resolved { plugin, epoch, report: answer.report().cloned().map(Box::new) };
    match resolved_value(answer, &candidates) {
        Ok((value, content_type)) => {
            let mut dots: Vec<_> =
                candidates.iter().flat_map(|sibling| sibling.dots.iter().copied()).collect();
            dots.sort_unstable();
            let stamp = candidates.iter().map(|sibling| sibling.stamp).max().unwrap_or_default();
            let expires_at = match state {
                KeyState::Causal(siblings) => {
                    expiry::of_resolution(siblings.iter().map(|(_, version)| version))
                }
                _ => None,
            };
            let merged = SiblingView { content_type, expires_at, ..SiblingView::of(value, dots, stamp) };
            View { presence: Presence::Found, siblings: vec![merged], resolution }
        }
        Err(PluginAnswer::Delete) => View { presence: Presence::Deleted, siblings: Vec::new(), resolution },
        Err(other) => {
            let (cause, reason) = (cause(&other), reason(other));
            let resolution = Resolution::Unresolved { cause, reason, plugin, epoch };
            View { presence: Presence::Found, siblings: candidates, resolution }
        }
    }
}

/// Returns the value and content type that a resolver chose, or its other result as the error. Reads and
/// write-backs both use this, so that they agree (R4).
pub(crate) fn resolved_value(
    answer: PluginAnswer,
    shown: &[SiblingView],
) -> Result<(Bytes, Option<Bytes>), PluginAnswer> {
    match answer {
        PluginAnswer::Keep { content_type: Some(named), .. } if named.len() > CONTENT_TYPE_BYTES_MAX => {
            let reason =
                format!("its content type has {} bytes, the limit is {CONTENT_TYPE_BYTES_MAX}", named.len());
            Err(PluginAnswer::Failed(reason))
        }
        // A resolution has the same size limit as a client's value.
        PluginAnswer::Keep { value, .. } if value.len() > VALUE_BYTES_MAX => Err(PluginAnswer::TooLarge {
            size_bytes: value.len() as u64,
            limit_bytes: VALUE_BYTES_MAX as u64,
        }),
        PluginAnswer::Keep { value, content_type: Some(named), .. } => Ok((value, Some(named))),
        PluginAnswer::Keep { value, content_type: None, .. } => {
            let mut types = shown.iter().filter(|sibling| sibling.content.is_some());
            let first = types.next().and_then(|sibling| sibling.content_type.clone());
            let agreed = first.filter(|first| types.all(|other| other.content_type.as_ref() == Some(first)));
            Ok((value, agreed))
        }
        other => Err(other),
    }
}

/// Returns the number of distinct siblings that are visible at `now`.
pub(crate) fn distinct(now: Millis, state: &KeyState) -> usize {
    match state {
        KeyState::Causal(siblings) => siblings.len_distinct(now),
        _ => 1,
    }
}

fn nothing() -> View {
    View { presence: Presence::NotFound, siblings: Vec::new(), resolution: Resolution::NoneNeeded }
}

/// Returns the siblings that remain after applying the keyspace's delete semantics (R8).
fn candidates(entry: &KeyspaceEntry, siblings: &Siblings) -> Vec<SiblingView> {
    remaining(entry.settings.delete_semantics, canonical_siblings(siblings))
}

/// Like [`candidates`], for siblings in canonical form.
pub(crate) fn remaining(delete_semantics: DeleteSemantics, all: Vec<SiblingView>) -> Vec<SiblingView> {
    match delete_semantics {
        DeleteSemantics::PluginDecides => all,
        DeleteSemantics::DeleteWins if all.iter().any(|sibling| sibling.content.is_none()) => Vec::new(),
        DeleteSemantics::UpdateWins | DeleteSemantics::DeleteWins => {
            all.into_iter().filter(|sibling| sibling.content.is_some()).collect()
        }
    }
}

fn causal(target: &Target, siblings: &Siblings, want: Want) -> ViewStep {
    let entry = &target.entry;
    if siblings.is_empty() {
        // If the key has seen writes but nothing is live, everything has expired.
        let presence = if siblings.seen().is_empty() { Presence::NotFound } else { Presence::Deleted };
        return ViewStep::Ready(View { presence, ..nothing() });
    }
    let any_value = siblings.values().next().is_some();
    if want == Want::Siblings {
        let presence = if any_value { Presence::Found } else { Presence::Deleted };
        let all = canonical_siblings(siblings);
        let resolution = if all.len() > 1 { Resolution::Siblings } else { Resolution::NoneNeeded };
        return ViewStep::Ready(View { presence, siblings: all, resolution });
    }
    let candidates = candidates(entry, siblings);
    match (&entry.settings.policy, candidates.len()) {
        (_, 0) => ViewStep::Ready(View { presence: Presence::Deleted, ..nothing() }),
        (_, 1) => {
            let deleted = candidates[0].content.is_none();
            let (presence, siblings) =
                if deleted { (Presence::Deleted, Vec::new()) } else { (Presence::Found, candidates) };
            ViewStep::Ready(View { presence, siblings, resolution: Resolution::NoneNeeded })
        }
        (Policy::Resolver(_), _) => {
            let siblings = candidates.into_iter().map(for_plugin).collect();
            ViewStep::CallPlugin(PluginCall::Resolve { key: key_info(target), siblings, bases: Vec::new() })
        }
        _ => ViewStep::Ready(View {
            presence: Presence::Found,
            siblings: candidates,
            resolution: Resolution::Siblings,
        }),
    }
}

pub(crate) fn for_plugin(
    SiblingView { dots, stamp, content, content_type, .. }: SiblingView,
) -> PluginSibling {
    PluginSibling { dots, stamp, content, content_type }
}

/// Returns the view of a key that has at most one version.
pub(crate) fn of_register(register: &Register) -> View {
    match &register.winner {
        None => nothing(),
        Some((_, version)) if version.content == Content::Tombstone => {
            View { presence: Presence::Deleted, ..nothing() }
        }
        Some((dot, version)) => {
            let winner = SiblingView {
                content: version.content.value().cloned(),
                dots: vec![*dot],
                stamp: version.stamp,
                content_type: version.content_type.clone(),
                receipt: None,
                expires_at: version.expires_at,
                apart: None,
                context: Bytes::new(),
            };
            View { presence: Presence::Found, siblings: vec![winner], resolution: Resolution::NoneNeeded }
        }
    }
}

/// Returns fragments as separate siblings.
fn operands<'a>(entry: &KeyspaceEntry, fragments: impl Iterator<Item = &'a Fragment>) -> Vec<SiblingView> {
    fragments.map(|fragment| operand(entry, fragment)).collect()
}

fn operand(entry: &KeyspaceEntry, fragment: &Fragment) -> SiblingView {
    SiblingView {
        content: Some(fragment.value.clone()),
        dots: last_dots(&fragment.claim),
        stamp: Stamp::default(),
        content_type: None,
        receipt: None,
        expires_at: fragment.expires_at,
        apart: match fragment.validation_status.in_epoch(entry.epoch) {
            EffectiveStatus::Valid => None,
            EffectiveStatus::Unvalidated => Some(NOT_VALIDATED.to_owned()),
            EffectiveStatus::Quarantined(reason) => Some(format!("quarantined: {reason}")),
        },
        context: Bytes::new(),
    }
}

/// Returns the last dot of each actor in a claim.
fn last_dots(claim: &DotSet) -> Vec<Dot> {
    let mut dots: Vec<Dot> = Vec::new();
    for span in claim.spans() {
        match dots.last_mut() {
            Some(last) if last.actor == span.actor => last.counter = span.upto,
            _ => dots.push(Dot { actor: span.actor, counter: span.upto }),
        }
    }
    dots
}

fn lattice(target: &Target, fragments: &Fragments, want: Want) -> ViewStep {
    let entry = &target.entry;
    if fragments.is_empty() {
        let presence = if fragments.is_unwritten() { Presence::NotFound } else { Presence::Deleted };
        return ViewStep::Ready(View { presence, ..nothing() });
    }
    if want == Want::Siblings {
        let mut siblings = operands(entry, fragments.iter());
        siblings.iter_mut().for_each(|sibling| sibling.stamp = fragments.stamp);
        let resolution = match siblings.len() > 1 || siblings.iter().any(|sibling| sibling.apart.is_some()) {
            true => Resolution::Siblings,
            false => Resolution::NoneNeeded,
        };
        return ViewStep::Ready(View { presence: Presence::Found, siblings, resolution });
    }
    let states: Vec<_> = fragments.valid().map(|fragment| fragment.value.clone()).collect();
    match states.len() {
        0 | 1 => {
            let mut view = View {
                presence: Presence::Found,
                siblings: operands(entry, fragments.valid()),
                resolution: Resolution::NoneNeeded,
            };
            view.siblings.iter_mut().for_each(|sibling| sibling.stamp = fragments.stamp);
            ViewStep::Ready(with_excluded(entry, fragments, view))
        }
        _ => ViewStep::CallPlugin(PluginCall::Merge { key: key_info(target), states }),
    }
}

/// Returns the view of a lattice, given the result of joining its valid fragments.
fn lattice_answered(entry: &KeyspaceEntry, fragments: &Fragments, answer: PluginAnswer) -> View {
    let Some(plugin) = entry.settings.policy.plugin() else { return nothing() };
    let (plugin, epoch) = (plugin.hash, entry.epoch);
    match within_limit(answer) {
        PluginAnswer::Value(value) => {
            let claims = DotSet::union(fragments.valid().map(|fragment| &fragment.claim));
            let expires_at = Fragments::expiry_of(fragments.valid());
            let merged =
                SiblingView { expires_at, ..SiblingView::of(value, last_dots(&claims), fragments.stamp) };
            let resolution = Resolution::Resolved { plugin, epoch, report: None };
            let view = View { presence: Presence::Found, siblings: vec![merged], resolution };
            with_excluded(entry, fragments, view)
        }
        other => {
            let (cause, reason) = (cause(&other), reason(other));
            let siblings = operands(entry, fragments.iter());
            let resolution = Resolution::Unresolved { cause, reason, plugin, epoch };
            View { presence: Presence::Found, siblings, resolution }
        }
    }
}

/// Returns the resolution for a query, which lists the operands that the queried state excludes.
pub(crate) fn of_query(entry: &KeyspaceEntry, state: &KeyState) -> Resolution {
    match state {
        KeyState::Lattice(fragments) => with_excluded(entry, fragments, nothing()).resolution,
        _ => Resolution::NoneNeeded,
    }
}

/// Adds the unvalidated and quarantined operands to a view, and marks it as unresolved if there are any (R7).
fn with_excluded(entry: &KeyspaceEntry, fragments: &Fragments, mut view: View) -> View {
    let excluded = operands(entry, fragments.unjoined());
    let Some(plugin) = entry.settings.policy.plugin().filter(|_| !excluded.is_empty()) else { return view };
    let named = excluded.iter().take(NAMED_MAX).map(|operand| {
        let dot = operand.dots.last().map(Dot::to_string).unwrap_or_default();
        format!("{dot} ({})", operand.apart.as_deref().unwrap_or_default())
    });
    let named = named.collect::<Vec<_>>().join(", ");
    let more = match excluded.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let reason = format!("not in the value: {named}{more}");
    let is_pending = fragments
        .unjoined()
        .any(|it| it.validation_status.in_epoch(entry.epoch) == EffectiveStatus::Unvalidated);
    let cause = if is_pending { UnresolvedCause::Pending } else { UnresolvedCause::Failed };
    view.resolution = Resolution::Unresolved { cause, reason, plugin: plugin.hash, epoch: entry.epoch };
    // They follow the value, because the read's context covers them and a delete with that context removes
    // them.
    view.siblings.extend(excluded);
    view
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ActorId;

    fn sibling(actor: u64, content: Option<&'static str>, content_type: Option<&'static str>) -> SiblingView {
        SiblingView {
            content: content.map(Bytes::from),
            dots: vec![Dot { actor: ActorId(actor), counter: 1 }],
            stamp: Stamp::default(),
            content_type: content_type.map(Bytes::from),
            receipt: None,
            expires_at: None,
            apart: None,
            context: Bytes::new(),
        }
    }

    fn typed(named: Option<&'static str>, shown: &[SiblingView]) -> Option<Bytes> {
        let answer = PluginAnswer::Keep {
            value: Bytes::from("merged"),
            content_type: named.map(Bytes::from),
            report: None,
        };
        resolved_value(answer, shown).expect("it settles").1
    }

    #[test]
    fn a_resolution_obeys_the_limit_of_clients() {
        let keep =
            |size| PluginAnswer::Keep { value: Bytes::from(vec![1; size]), content_type: None, report: None };
        assert!(resolved_value(keep(VALUE_BYTES_MAX), &[]).is_ok());
        assert!(matches!(resolved_value(keep(VALUE_BYTES_MAX + 1), &[]), Err(PluginAnswer::TooLarge { .. })));
    }

    #[test]
    fn a_resolution_has_the_type_that_its_plugin_names_or_that_all_values_have() {
        let (json, image) = ("application/json", "image/png");
        let alike = [sibling(1, Some("a"), Some(json)), sibling(2, Some("b"), Some(json))];
        let mixed = [sibling(1, Some("a"), Some(image)), sibling(2, Some("b"), Some(json))];
        let bare = [sibling(1, Some("a"), Some(json)), sibling(2, Some("b"), None)];
        let deleted = [sibling(1, None, None), sibling(2, Some("b"), Some(json))];
        assert_eq!(typed(Some(image), &alike), Some(Bytes::from(image)));
        assert_eq!(typed(None, &alike), Some(Bytes::from(json)));
        assert_eq!(typed(None, &mixed), None, "merged JSON is no image");
        assert_eq!(typed(None, &bare), None);
        assert_eq!(typed(None, &deleted), Some(Bytes::from(json)));
    }

    #[test]
    fn a_type_that_no_client_could_have_given_is_no_answer() {
        let content_type = Some(Bytes::from(vec![b'x'; CONTENT_TYPE_BYTES_MAX + 1]));
        let answer = PluginAnswer::Keep { value: Bytes::new(), content_type, report: None };
        let refused = resolved_value(answer, &[sibling(1, Some("a"), None)]);
        assert!(
            matches!(&refused, Err(PluginAnswer::Failed(reason)) if reason.contains("256 bytes")),
            "{refused:?}"
        );
    }
}
