//! Gives a new version its lineage, and chooses the earlier values that it keeps (R20).
//!
//! The candidates are the value that the client had, and all values that lie within the client's lineage, from the
//! coordinator's state and from the inputs of a merge. They are kept in this order until the space is used up:
//!
//! 1. The parent.
//! 2. The common ancestor with each sibling that the write leaves live.
//! 3. For each primary that has been silent, the values from when it was last heard. It may be accepting writes
//!    that descend from one of them.
//! 4. The newest values.
//! 5. The first values from after a primary was last heard. Their clients may have retried them on its side.
//!
//! For example, node c is cut off at version 10, and the others go on to version 60. Their newest values are 44 to
//! 59, but c's edits descend from 10. Waiting for the failure detector would take seconds, in which a busy key has
//! already dropped version 10. In a healthy cluster, groups 3 and 4 largely coincide, and so cost little.
//!
//! A put never waits or fails for lack of an ancestor. A document has an edit log instead, once its cluster's upgrade
//! is finalized.

mod past;
mod requests;

use super::shown_values::ShownValues;
use super::{Change, Write};
use crate::base::id::{Dot, Millis};
use crate::base::limits::CLIENT_STATE_BYTES_MAX;
use crate::base::mutant::mutant;
use crate::cluster::membership::Membership;
use crate::model::version::{
    Ancestor, Ancestry, AppliedEdit, DotSet, EDITS_MAX, Edits, Lineage, Parent, Past, RequestMark, Requests,
    Shown, Siblings, StoredEdit, StoredRequest, Version, WriteKind,
};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::Issued;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use past::{during_failover, edits_after, keep, within};

/// How many writes may have reached a primary after its last message.
const IN_FLIGHT: usize = 2;

/// The index of a [`Past`], and of an ancestor in it.
type Place = (usize, usize);

/// What a new version is made from.
#[derive(Clone, Copy)]
struct Sources<'a> {
    /// The coordinator's state.
    siblings: &'a Siblings,
    /// The versions that the write's merge has read.
    inputs: Option<&'a Siblings>,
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
        let Parent { mut lineage, shown } = match self.stored_context().and_then(|it| it.parent.as_deref()) {
            Some(parent) => parent.clone(),
            None if seen.is_empty() => Parent { lineage: Lineage::default(), shown: Shown::Unknown },
            None => Parent { lineage: Lineage::unknown(issued.dot), shown: Shown::Unknown },
        };
        let read = lineage.clone();
        let unexpired = || siblings.iter().filter(|(_, version)| !version.is_expired(wall));
        let mut pasts: Vec<Past> = unexpired().map(|(dot, version)| Past::of(*dot, version)).collect();
        let inputs = self.inputs.as_deref();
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
        let sources = Sources { siblings, inputs, read: &read };
        let requests = Some(Requests { defers_era, ..self.requests(ctx, cluster_view, sources, request) });
        if mutant!(ctx, LineageIsContext) {
            lineage.dots.join(&seen);
        }
        let Change::Put { value, base, .. } = &self.change else {
            return Some(Box::new(Ancestry { lineage, past: Bytes::new(), requests }));
        };

        // A value that was deleted keeps none of its ancestors.
        let mut candidates = if shown == Shown::Nothing { Vec::new() } else { within(&pasts, &read) };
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
        };
        let mut edits = Edits::default();
        if self.target.entry.settings.merge_at_write {
            let new = self.edit.map(|id| AppliedEdit { at: wall, dot: issued.dot, id });
            edits = edits_after(&pasts, &seen, &read, new, EDITS_MAX);
            own.edit = self.edit.map(|id| StoredEdit { id, previous: issued.previous, lacks_base });
        }

        let lineages: Vec<&Lineage> = candidates.iter().map(|(ancestor, _)| &ancestor.lineage).collect();
        let mut order = read.latest_within(&lineages);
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
/// inherits those (see `model::version::ancestry::redundant`).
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

/// Returns where the span starts by which a write extends its client's lineage. It must cover no other write of the key.
///
/// The state may lack dots that this node issued before the key was garbage collected, and an old context can
/// bring an earlier one back. The span therefore starts at the previous dot only if no collection can have
/// followed that dot. A node knows that only of its own actor.
fn span_start(membership: &Membership, pasts: &[Past], issued: Issued) -> u64 {
    let previous = Dot { counter: issued.previous, ..issued.dot };
    let is_exact = (issued.dot.actor == membership.actor()
        && issued.previous >= membership.collected_counter())
        || pasts.iter().flat_map(Past::ancestors).any(|ancestor| ancestor.dot == Some(previous))
        || pasts.iter().flat_map(|past| past.edits.iter()).any(|edit| edit.dot == previous);
    if is_exact { issued.previous } else { issued.dot.counter - 1 }
}
