//! Gives a new version its lineage, and chooses the earlier values that it keeps (R20).
//!
//! The candidates are the value that the client had, and all values that lie within the client's lineage, from the
//! coordinator's state and from the inputs of a merge. They are kept in this order until the space is used up:
//!
//! 1. The parent and, if the keyspace merges at write, the values that replay needs (see `pins`).
//! 2. The common ancestor with each sibling that the write leaves live.
//! 3. For each primary that has been silent, the values from when it was last heard. It may be accepting writes
//!    that descend from one of them.
//! 4. The newest values.
//! 5. The first values from after a primary was last heard. Their clients may have retried them on its side.
//!
//! A put never waits or fails for lack of an ancestor.

use super::pins::{self, PINNED_BYTES_MAX, REPAIR_MS_MAX, REPLICATION_MS_MAX};
use super::shown_values::ShownValues;
use super::{Change, Write};
use crate::base::id::{Dot, Millis};
use crate::base::limits::CLIENT_STATE_BYTES_MAX;
use crate::base::mutant::mutant;
use crate::cluster::membership::{MemberState, Membership};
use crate::model::catalog::{DeleteSemantics, Protocol};
use crate::model::version::{
    Ancestor, Ancestry, AppliedEdit, DotSet, EDITS_MAX, EditId, Edits, Era, FIRST_ATTEMPTS, Lineage,
    PAST_ENTRIES_MAX, Parent, Past, Pin, REQUESTS_MAX, RequestMark, Requests, SKEW_MS_MAX, Shown, Siblings,
    StoredEdit, StoredRequest, Version, WriteKind, delete_before_all, is_document_missing,
};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::Issued;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

/// The deltas of a version may take as many bytes as its value, and at least this many. The first is kept even
/// if it is larger.
const DELTA_BYTES_MIN: usize = 4 << 10;
/// The maximum number of ancestors, apart from pinned ones. Releases before 0.1.3 read no more.
const UNPINNED_MAX: usize = 100;
/// No more deltas are computed once this many have not fitted.
const MISFITS_MAX: usize = 2;
/// How many writes may have reached a primary after its last message.
const IN_FLIGHT: usize = 2;
/// For how long after a primary's last message writes may fail, before they are routed around it.
const FAILOVER_MS_MAX: u64 = 10_000;
/// After this many writes in a row, a coordinator counts as the only one.
const SOLE_WRITES: usize = 16;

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
        let Parent { mut lineage, shown } = match self.stored_context().and_then(|it| it.parent.as_deref()) {
            Some(parent) => parent.clone(),
            None if seen.is_empty() => self.parent_of_creation(siblings, wall),
            None => Parent { lineage: Lineage::unknown(issued.dot), shown: Shown::Unknown },
        };
        let siblings = &*siblings.in_common_era(Some(&lineage));
        let mut era_start = siblings.inherited_era_start(&lineage);
        if self.begins_era(ctx, cluster_view, siblings, &lineage, issued) {
            era_start = Some(lineage.clone());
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
        let previous = span_start(ctx, membership, &pasts, issued);
        lineage.dots.join(&DotSet::single(issued.dot, previous));
        let request = match (&self.change, mark) {
            (_, Some(mark)) => Some(StoredRequest { dot: issued.dot, previous, mark, kind: WriteKind::Edit }),
            (Change::Put { receipt: Some(_), .. } | Change::Delete { receipt: Some(_) }, None) => {
                Some(StoredRequest::write_back(issued.dot, previous))
            }
            _ => None,
        };
        let defers_era = self.target.entry.settings.merge_at_write && !mutant!(ctx, EraDuringPartition);
        let sources = Sources { siblings, inputs: inputs.as_deref(), pasts: &pasts, read: &read };
        let requests = lists_requests(cluster_view).then(|| Requests {
            defers_era,
            ..self.requests(ctx, cluster_view, sources, era_start.as_ref(), request)
        });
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
            candidates.retain(|(kept, _)| kept.lineage.dots.intersection(&original.writes).is_empty());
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
            dot: None,
            stamp: issued.stamp,
            content_type: None,
            has_value: true,
            edit: None,
            pin: None,
        };
        let mut edits = Edits::default();
        if self.target.entry.settings.merge_at_write {
            let is_blind = self.stored_context().is_none() && requests.is_some();
            let id = self.edit.or(mark.filter(|_| is_blind).map(EditId::of_blind_put));
            let new = id.map(|id| AppliedEdit { at: wall, dot: issued.dot, id });
            let limit = if !mutant!(ctx, EightEdits) { EDITS_MAX } else { 8 };
            edits = edits_after(&pasts, &seen, &read, new, limit);
            own.edit = id.map(|id| StoredEdit { id, previous: issued.previous, lacks_base });
            let is_last = unexpired().all(|(dot, _)| seen.contains(*dot)) && !read.follows_merge();
            let settled_at = is_last.then(|| self.settled_at(ctx, membership));
            let pin = Pin { at: wall, by: issued.dot };
            // Another coordinator may have applied the first attempt, and replay must then leave this one out. It must
            // also recognize a put without a base.
            own.pin = (self.is_retry() || lacks_base).then_some(pin);
            pins::set(&mut candidates, &pasts, &read, (pin, own.pin.is_some()), settled_at);
            let silent = self.primaries.iter().filter(|node| membership.state_of(**node) != MemberState::Up);
            for node in silent.filter(|_| !mutant!(ctx, AttemptsUnpinned)) {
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
        let encoded = past.encode();
        let fits = siblings.size_bytes(&seen) + value.len() + encoded.len() <= CLIENT_STATE_BYTES_MAX;
        let lineage = past.ancestors()[0].lineage.clone();
        Some(Box::new(Ancestry { lineage, past: if fits { encoded } else { Bytes::new() }, requests }))
    }

    /// Returns the parent of a write whose client has read nothing. An empty lineage cannot be compared with a hashed
    /// era. Beside a document that has one, a put therefore counts as an edit of nothing that follows that document.
    fn parent_of_creation(&self, siblings: &Siblings, wall: Millis) -> Parent {
        if self.target.entry.settings.merge_at_write && matches!(self.change, Change::Put { .. }) {
            for (dot, version) in siblings.visible().filter(|(_, version)| !version.is_expired(wall)) {
                if version.lists_requests() && Lineage::of_version(*dot, version).hashed_era().is_some() {
                    return Parent { lineage: Lineage::after_merge(*dot, 0), shown: Shown::Nothing };
                }
            }
        }
        Parent { lineage: Lineage::default(), shown: Shown::Unknown }
    }

    /// Returns the list of requests for a new version.
    fn requests(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        sources: Sources,
        era_start: Option<&Lineage>,
        own: Option<StoredRequest>,
    ) -> Requests {
        let Sources { siblings, read, .. } = sources;
        let (seen, settled_at) = (self.seen(), self.settled_at(ctx, cluster_view.membership));
        let is_last = siblings.iter().all(|(dot, _)| seen.contains(*dot));
        let descends_from =
            |dot| read.dots.contains(dot) || era_start.is_some_and(|it| it.dots.contains(dot));
        // Under the other settings, a delete still counts against the concurrent writes that have yet to arrive.
        let update_wins = self.target.entry.settings.delete_semantics == DeleteSemantics::UpdateWins;
        let mut lists = vec![Vec::from_iter(own)];
        for (dot, version) in siblings.iter().chain(self.inputs.iter().flat_map(|inputs| inputs.iter())) {
            // A key that is rarely written keeps a short head, because all primaries have its earlier writes.
            let is_replicated = version.stamp.millis < settled_at.0;
            if !(is_last && is_replicated) {
                let mut list = Vec::with_capacity(REQUESTS_MAX);
                let is_deleted = update_wins && version.is_delete() && descends_from(*dot);
                for mut write in version.writes().filter(|write| descends_from(write.dot)) {
                    if is_deleted && write.kind == WriteKind::Edit {
                        write.kind = WriteKind::Deleted;
                    }
                    list.push(write);
                }
                lists.push(list);
            }
        }
        let limit = if !mutant!(ctx, ShowsStackedAttempts) { REQUESTS_MAX } else { 1 };
        let limit = if !mutant!(ctx, ShowsAbandonedAttempt) { limit } else { 0 };
        let mut requests = Requests {
            unreceived: self.unreceived(ctx, cluster_view, sources),
            ..Requests::join(&lists, limit)
        };
        if let Some(start) = era_start {
            requests.add_era_start(start);
        }
        if !requests.unreceived.intersection(&read.dots).is_empty()
            && let Some(context) = self.stored_context()
        {
            let versions = siblings.iter().chain(self.inputs.iter().flat_map(|inputs| inputs.iter()));
            let earlier = versions.filter(|(dot, _)| read.dots.contains(*dot)).map(|(_, version)| version);
            requests.add_named(context.requests.clone(), earlier);
        }
        requests
    }

    /// Returns the writes in the client's lineage whose versions this node has not received.
    fn unreceived(&self, ctx: &StepContext, cluster_view: &ClusterView, sources: Sources) -> DotSet {
        let Sources { siblings, inputs, read, .. } = sources;
        // What earlier versions still lack after so long was lost or collected, and must not be awaited forever.
        let is_healed = self.is_connected(ctx, cluster_view);
        let mut unreceived = read.dots.clone();
        // A version that was merged is not awaited either, even if this node's disk has since failed to store it.
        for state in [siblings].into_iter().chain(inputs) {
            unreceived =
                unreceived.minus(&if is_healed { state.seen_or_inherited() } else { state.received() });
        }
        if self.target.entry.settings.merge_at_write
            && !matches!(self.change, Change::Put { receipt: Some(_), .. })
        {
            unreceived.join(&self.unknown_original(sources, is_healed));
        }
        unreceived
    }

    /// Returns the writes of the client's document that may have been deleted (see `model::version::original`). The
    /// key's context can cover those although no version has them, so it does not count here.
    fn unknown_original(&self, sources: Sources, is_healed: bool) -> DotSet {
        let Sources { siblings, inputs, pasts, read } = sources;
        let mut original = read.dots.clone();
        if let Some(Era::Submitted { merge, .. }) = read.era {
            original.join(&DotSet::only(merge));
        }
        let mut received = siblings.received_by_versions();
        if let Some(inputs) = inputs {
            received.join(&inputs.received_by_versions());
        }
        // An editor's lineage does not list the writes from before its merge.
        if read.follows_merge() && !original.within(&received) {
            original.join(&self.seen().without(&[FIRST_ATTEMPTS]));
        }
        if is_document_missing(&original, &received, pasts) {
            return original.minus(&received);
        }
        // Beside a successor, only a write-back may give them up, because it has to leave their content out.
        if is_healed && !siblings.awaits_original() {
            return DotSet::new();
        }
        let earlier = siblings.iter().filter(|(dot, _)| read.dots.contains(*dot));
        let inherited = DotSet::union(earlier.filter_map(|(_, version)| version.unreceived()));
        if is_document_missing(&inherited, &received, pasts) {
            inherited.minus(&received)
        } else {
            DotSet::new()
        }
    }

    /// Returns whether all nodes that may hold the key have been reachable for long enough to have exchanged their
    /// writes.
    pub(super) fn is_connected(&self, ctx: &StepContext, cluster_view: &ClusterView) -> bool {
        let scope = cluster_view.replica_map(&self.target).scope(self.target.token);
        let mut others = scope.into_iter().filter(|node| *node != ctx.config.node);
        others.all(|node| cluster_view.membership.up_for_ms(node) >= REPLICATION_MS_MAX)
    }

    /// Returns whether this write replaces a document's long lineage by a hash. That also ends its earlier values, which
    /// only a sole coordinator can do without: a node that takes over pins the value from which it continues.
    fn begins_era(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        siblings: &Siblings,
        read: &Lineage,
        issued: Issued,
    ) -> bool {
        // A primary that was cut off just after its own write would go on without a pin.
        let is_recent =
            |pin: Pin| self.all_heard_at(ctx, cluster_view.membership) < pin.at.after(SKEW_MS_MAX);
        let is_own = |(dot, version): &(Dot, Version)| {
            self.seen().contains(*dot)
                && version.defers_era()
                && Lineage::of_version(*dot, version) == *read
                && dot.actor == issued.dot.actor
                && version.requests().take(SOLE_WRITES).all(|write| write.dot.actor == dot.actor)
                && !Past::of(*dot, version).ancestors().iter().any(|kept| kept.pin.is_some_and(is_recent))
        };
        read.is_long()
            && !self.is_retry()
            && siblings.len() == 1
            && siblings.iter().all(is_own)
            && self.is_connected(ctx, cluster_view)
    }

    /// Returns the latest time since which every other primary has sent a message.
    fn all_heard_at(&self, ctx: &StepContext, membership: &Membership) -> Millis {
        let mut heard_at = membership.wall_time(ctx.now);
        for node in self.primaries.iter().filter(|node| **node != ctx.config.node) {
            heard_at = heard_at.min(membership.last_message_at(*node, ctx.now));
        }
        heard_at
    }

    /// Returns a time before which all primaries must have received the key's writes. A message alone does not
    /// show that: after a network partition, heartbeats arrive long before the data.
    pub(super) fn settled_at(&self, ctx: &StepContext, membership: &Membership) -> Millis {
        let heard_at = self.all_heard_at(ctx, membership);
        let mut others = self.primaries.iter().filter(|node| **node != ctx.config.node);
        let is_repaired = others.all(|node| membership.heard_for_ms(*node) >= REPAIR_MS_MAX);
        if mutant!(ctx, UnpinsOnHeartbeat) {
            return heard_at;
        }
        if is_repaired { Millis(heard_at.0.saturating_sub(REPLICATION_MS_MAX)) } else { Millis(0) }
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

/// Returns whether new versions with ancestors list their requests, so that a retry can replace earlier attempts.
pub(super) fn lists_requests(cluster_view: &ClusterView) -> bool {
    cluster_view.metadata_service.catalog().protocol() >= Protocol::V9
}

/// Returns the indexes of the first `count` values that were written just after a primary was last heard, and of the
/// value before them. Replay can leave out an abandoned attempt only if it has the values before and after it.
fn during_failover(candidates: &[(Ancestor, Place)], heard_at: Millis, count: usize) -> Range<usize> {
    let written_by = |at: Millis| candidates.partition_point(|(ancestor, _)| ancestor.stamp.millis <= at.0);
    let (first, end) = (written_by(heard_at), written_by(heard_at.after(FAILOVER_MS_MAX)));
    if first < end { first.saturating_sub(1)..end.min(first + count) } else { 0..0 }
}

/// Returns where the span starts by which a write extends its client's lineage. It must cover no other write of the key.
///
/// The state may lack dots that this node issued before the key was garbage collected, and an old context can
/// bring an earlier one back. The span therefore starts at the previous dot only if no collection can have
/// followed that dot.
fn span_start(ctx: &StepContext, membership: &Membership, pasts: &[Past], issued: Issued) -> u64 {
    let previous = Dot { counter: issued.previous, ..issued.dot };
    let is_exact = issued.previous >= membership.collected_counter()
        || pasts.iter().flat_map(Past::ancestors).any(|ancestor| ancestor.dot == Some(previous))
        || pasts.iter().flat_map(|past| past.edits.iter()).any(|edit| edit.dot == previous);
    if is_exact || mutant!(ctx, LineageSpansCollection) { issued.previous } else { issued.dot.counter - 1 }
}

/// Returns the edits of a new version. Before `new` come the known edits that its client's value contains: those of
/// the versions that it has `seen`, and those that other versions share with its lineage.
fn edits_after(
    pasts: &[Past],
    seen: &DotSet,
    lineage: &Lineage,
    new: Option<AppliedEdit>,
    limit: usize,
) -> Edits {
    let is_seen = |past: &Past| past.ancestors()[0].dot.is_some_and(|dot| seen.contains(dot));
    if let ([only], Some(new)) = (pasts, new)
        && is_seen(only)
        && let Some(edits) = only.edits.appended(new, limit)
    {
        return edits;
    }
    let mut inherited = Vec::new();
    for past in pasts {
        // A lineage does not list the writes from before its era.
        let is_replaced = is_seen(past);
        inherited.extend(past.edits.iter().filter(|edit| is_replaced || lineage.dots.contains(edit.dot)));
    }
    Edits::join(inherited, new, limit)
}

/// Returns the values that lie within `lineage`, once each and oldest first.
fn within(pasts: &[Past], lineage: &Lineage) -> Vec<(Ancestor, Place)> {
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
            Ancestor {
                lineage: lineage.clone(),
                content_type: ancestor.content_type.clone(),
                pin: None,
                ..*ancestor
            },
            place,
        )
    };
    let mut found: Vec<_> = found.into_iter().map(labelled).collect();
    found.sort_by_key(|(ancestor, _)| (ancestor.stamp, ancestor.dot.is_none()));
    found
}

/// Appends the candidates to `past` in this order, as far as they fit.
fn keep(
    mut past: Past,
    pasts: &mut [Past],
    candidates: &[(Ancestor, Place)],
    order: Vec<usize>,
    value_bytes: usize,
) -> Past {
    let (mut bytes_left, mut misfits) = (value_bytes.max(DELTA_BYTES_MIN), 0);
    let (mut pinned_bytes_left, mut unpinned) = (PINNED_BYTES_MAX, 0);
    // Where each ancestor in `past` came from.
    let mut places: Vec<Option<Place>> = vec![None];
    places.reserve(candidates.len());
    past.reserve(candidates.len());
    let mut is_tried = vec![false; candidates.len()];
    for candidate in order {
        let (ancestor, place @ (version, index)) = &candidates[candidate];
        let is_pinned = ancestor.pin.is_some();
        let bytes_left = if is_pinned { &mut pinned_bytes_left } else { &mut bytes_left };
        // Pins must not crowd out the newest values. Another coordinator may just have merged any of those.
        let is_full = places.len() > PAST_ENTRIES_MAX || (!is_pinned && unpinned >= UNPINNED_MAX);
        if std::mem::replace(&mut is_tried[candidate], true) || is_full {
            continue;
        }
        let reused = pasts[*version].delta(*index).and_then(|(reference, delta)| {
            let reference = places.iter().position(|place| *place == Some((*version, *reference)))?;
            Some((reference, delta.clone()))
        });
        let (delta, value) = match reused {
            Some(delta) => (Some(delta), None),
            None if !ancestor.has_value => (None, None),
            None if misfits >= MISFITS_MAX || *bytes_left == 0 => continue,
            None => {
                let Some(value) = pasts[*version].value(*index) else { continue };
                let Some(delta) = past.delta_to(nearest(&past, ancestor), &value) else { continue };
                (Some(delta), Some(value))
            }
        };
        let bytes = delta.as_ref().map_or(0, |(_, delta)| delta.len());
        if bytes > *bytes_left && places.len() > 1 {
            misfits += 1;
            continue;
        }
        *bytes_left = bytes_left.saturating_sub(bytes);
        past.push(ancestor.clone(), delta, value);
        places.push(Some(*place));
        unpinned += usize::from(!is_pinned);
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
