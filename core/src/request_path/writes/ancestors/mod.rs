//! Gives a new version its lineage, and chooses the earlier values that it keeps (R20).
//!
//! The candidates are the value that the client had, and all values that lie within the client's lineage, from the
//! coordinator's state and from the inputs of a merge. They are kept in this order until the space is used up:
//!
//! 1. The parent and, if the keyspace merges at write, the values that replay needs (see `pins` and `undo`).
//! 2. The common ancestor with each sibling that the write leaves live.
//! 3. For each primary that has been silent, the values from when it was last heard. It may be accepting writes
//!    that descend from one of them.
//! 4. The newest values.
//! 5. The first values from after a primary was last heard. Their clients may have retried them on its side.
//!
//! A put never waits or fails for lack of an ancestor.

mod lineage;
mod past;
mod requests;
mod undo;

use super::shown_values::ShownValues;
use super::{Change, Write, pins};
use crate::base::id::Millis;
use crate::base::limits::CLIENT_STATE_BYTES_MAX;
use crate::base::mutant::mutant;
use crate::cluster::membership::MemberState;
use crate::model::version::{
    Ancestor, Ancestry, AppliedEdit, DotSet, EDITS_MAX, EditId, Edits, Lineage, Parent, Past, Pin,
    RequestMark, Requests, Shown, Siblings, StoredEdit, StoredRequest, Version, WriteKind, delete_before_all,
};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::Issued;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use lineage::span_start;
use past::{dropped_join, during_failover, edits_after, keep, within};

/// How many writes may have reached a primary after its last message.
const IN_FLIGHT: usize = 2;

/// The index of a [`Past`], and of an ancestor in it.
pub(super) type Place = (usize, usize);

/// What a new version is made from, in an era that can be compared with its client's.
#[derive(Clone, Copy)]
struct Sources<'a> {
    /// The coordinator's state.
    siblings: &'a Siblings,
    /// The versions that the write's merge has read.
    inputs: Option<&'a Siblings>,
    /// The pasts of the unexpired versions of both.
    pasts: &'a [Past],
    /// The lineage that the client had.
    read: &'a Lineage,
}

impl Write {
    /// Returns the ancestry of the version that this write adds to `siblings`, if the keyspace keeps ancestors.
    /// The version is stored under `mark`.
    pub(super) fn ancestry(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        shown_values: &ShownValues,
        siblings: &Siblings,
        (issued, mark): (Issued, Option<RequestMark>),
    ) -> Option<Box<Ancestry>> {
        let membership = cluster_view.membership;
        let count = self.target.if_ancestors(|| self.target.entry.settings.ancestors as usize)?;
        let (seen, wall) = (self.seen(), membership.wall_time(ctx.now));
        let Parent { mut lineage, shown, .. } =
            match self.stored_context().and_then(|it| it.parent.as_deref()) {
                Some(parent) => parent.clone(),
                None if seen.is_empty() => self.parent_of_creation(siblings, wall),
                None => Parent::new(Lineage::unknown(issued.dot), Shown::Unknown),
            };
        let siblings = &*siblings.in_common_era(Some(&lineage));
        let begins_era = self.begins_era(ctx, cluster_view, siblings, &lineage, issued);
        let era_starts = siblings.inherited_era_starts(&lineage, begins_era);
        if begins_era {
            lineage = lineage.shortened();
        }
        let read = lineage.clone();
        let unexpired = || siblings.iter().filter(|(_, version)| !version.is_expired(wall));
        let mut pasts: Vec<Past> = unexpired().map(|(dot, version)| Past::of(*dot, version)).collect();
        let inputs = self.inputs.as_ref().map(|inputs| inputs.in_common_era(Some(&read)));
        for (dot, version) in inputs.iter().flat_map(|inputs| inputs.iter()) {
            if !version.is_expired(wall) && siblings.iter().all(|(live, _)| live != dot) {
                pasts.push(Past::of(*dot, version));
            }
        }
        let previous = span_start(membership, &pasts, issued);
        lineage.dots.join(&DotSet::single(issued.dot, previous));
        let request = match (&self.change, mark) {
            (_, Some(mark)) => Some(StoredRequest { dot: issued.dot, previous, mark, kind: WriteKind::Edit }),
            (Change::Put { receipt: Some(_), .. } | Change::Delete { receipt: Some(_) }, None) => {
                Some(StoredRequest::write_back(issued.dot, previous))
            }
            _ => None,
        };
        let defers_era = self.target.entry.settings.merge_at_write;
        let sources = Sources { siblings, inputs: inputs.as_deref(), pasts: &pasts, read: &read };
        let requests =
            Some(Requests { defers_era, ..self.requests(ctx, cluster_view, sources, &era_starts, request) });
        if mutant!(ctx, LineageIsContext) {
            lineage.dots.join(&seen);
        }
        let Change::Put { value, base, receipt, .. } = &self.change else {
            return Some(Box::new(Ancestry { lineage, past: Bytes::new(), requests }));
        };

        // A value that was deleted keeps none of its ancestors.
        let mut candidates = if shown == Shown::Nothing { Vec::new() } else { within(&pasts, &read) };
        if receipt.is_some()
            && self.target.entry.settings.merge_at_write
            && let Some(original) = siblings.missing_original().filter(|it| it.successor.is_some())
        {
            // This write-back has left the original out. Replay would take a value of it for a concurrent creation.
            candidates.retain(|(kept, _)| kept.lineage.dots.intersection(&original.left_out).is_empty());
        }
        let is_stored = candidates.iter().any(|(it, _)| it.lineage == read && it.dot.is_some());
        let parent_value = || {
            let live = siblings.values().filter(|(dot, _)| seen.contains(*dot));
            // A write-back stores the very value that it descends from.
            let mut near = [value].into_iter().chain(live.filter_map(|(_, version)| version.content.value()));
            let known = base.as_ref().or_else(|| shown_values.get(shown));
            known.or_else(|| near.find(|value| Shown::of(Some(value)) == shown)).cloned()
        };
        let parent = match shown {
            Shown::Nothing => Some(None),
            Shown::Value(_) if !is_stored => parent_value().map(Some),
            Shown::Value(_) | Shown::Unknown => None,
        };
        let lacks_base = requests.is_some() && !is_stored && parent.is_none() && read != Lineage::default();
        if let Some(parent) = parent {
            let newest = candidates.last().map(|(newest, _)| newest);
            let ancestor = Ancestor {
                lineage: read.clone(),
                dot: None,
                stamp: newest.map_or(issued.stamp, |newest| newest.stamp),
                content_type: newest.and_then(|newest| newest.content_type.clone()),
                has_value: parent.is_some(),
                edit: None,
                pin: None,
            };
            candidates.retain(|(other, _)| other.lineage != read);
            candidates.push((ancestor.clone(), (pasts.len(), 0)));
            pasts.push(Past::alone(ancestor, parent));
        }

        let mut own = Ancestor {
            lineage,
            dot: Some(issued.dot),
            stamp: issued.stamp,
            content_type: None,
            has_value: true,
            edit: None,
            pin: None,
        };
        let mut edits = Edits::default();
        let logs = undo::inherited(&pasts, &read);
        if self.target.entry.settings.merge_at_write {
            let is_blind = self.stored_context().is_none() && requests.is_some();
            let id = self.edit.or(mark.filter(|_| is_blind).map(EditId::of_blind_put));
            let new = id.map(|id| AppliedEdit { at: wall, dot: issued.dot, id });
            edits = edits_after(&pasts, &seen, &read, new, EDITS_MAX);
            own.edit = id.map(|id| StoredEdit { id, previous: issued.previous, lacks_base });
            let is_last = unexpired().all(|(dot, _)| seen.contains(*dot)) && !read.follows_merge();
            let settled_at = is_last.then(|| self.settled_at(ctx, membership));
            let pin = Pin { at: wall, by: issued.dot };
            // Another coordinator may have applied the first attempt, and replay must then leave this one out. It must
            // also recognize a put without a base.
            own.pin = (self.has_other_attempt(siblings) || lacks_base).then_some(pin);
            pins::set(&mut candidates, &pasts, &read, (pin, own.pin.is_some()), settled_at);
            // The new version takes over the log of its parent. Any other is lost with the value at which it starts.
            for (candidate, _) in candidates.iter_mut().filter(|(it, _)| it.lineage != read) {
                if logs.iter().any(|log| candidate.dot == Some(log.start)) {
                    candidate.pin.get_or_insert(pin);
                }
            }
            let silent = self.primaries.iter().filter(|node| membership.state_of(**node) != MemberState::Up);
            for node in silent {
                for index in during_failover(&candidates, membership.last_message_at(*node, ctx.now), count) {
                    candidates[index].0.pin.get_or_insert(pin);
                }
            }
        }

        let lineages: Vec<&Lineage> = candidates.iter().map(|(ancestor, _)| &ancestor.lineage).collect();
        let mut order = read.latest_within(&lineages);
        if self.target.entry.settings.merge_at_write {
            // It shows replay that the document owes nothing to the writes before it.
            order.extend(delete_before_all(candidates.iter().map(|(ancestor, _)| ancestor)));
        }
        order.extend(pins::kept(candidates.iter().map(|(ancestor, _)| ancestor)));
        for ((dot, _), past) in unexpired().zip(&pasts) {
            if !seen.contains(*dot)
                && let Some(common) = read.intersection(&past.ancestors()[0].lineage)
            {
                order.extend(common.latest_within(&lineages));
            }
        }
        let others = self.primaries.iter().filter(|node| **node != ctx.config.node);
        let heard = others.map(|node| membership.last_message_at(*node, ctx.now));
        for until in heard.clone().chain([Millis(u64::MAX)]) {
            let before = candidates.partition_point(|(ancestor, _)| ancestor.stamp.millis <= until.0);
            let end = (before + IN_FLIGHT.min(count / 2)).max(count).min(candidates.len());
            order.extend((end.saturating_sub(count)..end).rev());
        }
        for until in heard {
            order.extend(during_failover(&candidates, until, count).rev());
        }

        let mut past =
            keep(Past::alone(own, Some(value.clone())), &mut pasts, &candidates, order, value.len());
        past.edits = edits;
        if self.target.entry.settings.merge_at_write && requests.is_some() {
            // A client's own merge of siblings is a join that no version keeps.
            past.recorded_join =
                Some(if lacks_base { issued.stamp } else { dropped_join(&past, &pasts, &seen, &read) });
            undo::keep(&mut past, &mut pasts, logs, value.len(), self.reach(ctx, cluster_view));
        }
        let encoded = past.encode();
        let fits = siblings.size_bytes(&seen) + value.len() + encoded.len() <= CLIENT_STATE_BYTES_MAX;
        let lineage = past.ancestors()[0].lineage.clone();
        Some(Box::new(Ancestry { lineage, past: if fits { encoded } else { Bytes::new() }, requests }))
    }
}

/// Returns the dots that a new version replaces, if they can differ from those that its client has `seen`.
///
/// It does not replace the versions that its client built on, but that this node has not received. Only they have
/// their requests, and the earlier values and edit ids that a join needs. Its lineage hides them until a later write
/// inherits those (see `model::version::redundant`).
pub(super) fn replaced_by(
    ctx: &StepContext,
    version: &Version,
    siblings: &Siblings,
    seen: &DotSet,
) -> Option<DotSet> {
    let lineage = version.ancestry.as_ref().filter(|_| version.lists_requests()).map(|it| &it.lineage.dots);
    let mut replaced = None;
    for (dot, earlier) in
        siblings.iter().filter(|(dot, earlier)| earlier.lists_requests() && seen.contains(*dot))
    {
        // A lineage of a new era cannot hide what the replaced one did.
        if !lineage.is_some_and(|lineage| lineage.contains(*dot)) {
            replaced.get_or_insert_with(|| seen.clone()).join(&Lineage::of_version(*dot, earlier).dots);
        }
    }
    match lineage {
        Some(lineage) if version.receipt.is_none() && !mutant!(ctx, ReplacesUnreceived) => {
            let mut replaced = replaced.as_ref().unwrap_or(seen).minus(&lineage.minus(siblings.seen()));
            // Nor does it replace what it does not inherit, while a sibling goes on hiding that.
            let unseen = Vec::from_iter(siblings.iter().filter(|(dot, _)| !replaced.contains(*dot)));
            for (dot, sibling) in unseen.into_iter().filter(|(_, sibling)| sibling.lists_requests()) {
                replaced = replaced.minus(&Lineage::of_version(*dot, sibling).dots.minus(lineage));
            }
            Some(replaced)
        }
        _ => replaced,
    }
}
