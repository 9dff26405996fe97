//! Gives the new version of a document its edit log (see `model::version::edit_log`).
//!
//! A write replaces exactly the versions whose logs it inherits: the inputs of its merge, or else those that its client
//! has seen. It leaves the versions that its client has read elsewhere, and that have not arrived here, because only
//! they have the ids of their edits.

use super::{Change, Write};
use crate::base::id::{Dot, Millis};
use crate::base::mutant::mutant;
use crate::model::catalog::Protocol;
use crate::model::version::edit_log::{Attempt, Before, Edit, EditLog, Limits, RunKind};
use crate::model::version::{
    Context, DotSet, EditId, FIRST_ATTEMPTS, KeyState, Shown, Siblings, Stamp, StoredLog, Version,
};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::full_reads::FullReads;
use crate::runtime::draft::{Draft, Issued};
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// What a put's merge leaves for the log.
#[derive(Default)]
pub(in crate::request_path::writes) struct Logged {
    /// The client's own base and value, if the merged value may show less than the client has changed. Only a merged put
    /// uses them.
    pub(super) as_sent: Option<(Before, Bytes)>,
    /// The result of the first edits of its inputs.
    pub(super) snapshot: Option<(DotSet, Bytes)>,
    /// Set if it stays unmerged, because its first attempt may be among the writes that other edits wait for. It then
    /// follows only these writes, and those that its client has seen.
    pub(super) follows_only: Option<DotSet>,
    /// The writes that its client has seen, and that some node out of reach may have.
    pub(super) unarrived: DotSet,
}

/// The log of a new version, and how that version is stored.
pub(in crate::request_path::writes) struct Recorded {
    pub(in crate::request_path::writes) log: StoredLog,
    /// The writes that it replaces.
    pub(in crate::request_path::writes) replaced: DotSet,
    /// What its client has seen, if the version's value is the one that the client sent.
    pub(in crate::request_path::writes) seen: DotSet,
}

/// What a put's value follows from.
enum Previous {
    /// The key's document.
    Document(Bytes),
    /// The key has none.
    Absent,
    /// Not from what the key has, so the put becomes a sibling or overrules that.
    Unrelated,
}

/// The versions from which a write is made.
struct Source<'a> {
    siblings: &'a Siblings,
    /// Whether the write has joined them.
    is_joined: bool,
    /// The writes that they have or name.
    known: DotSet,
    /// The writes that the client has seen.
    seen: DotSet,
    wall: Millis,
}

impl Source<'_> {
    fn is_replaced(&self, version: &(Dot, Version)) -> bool {
        self.is_joined || self.siblings.is_seen_in(&self.seen, version)
    }

    fn replaced(&self) -> impl Iterator<Item = &(Dot, Version)> {
        self.siblings.iter().filter(|version| self.is_replaced(version))
    }

    fn replaced_dots(&self) -> DotSet {
        DotSet::union(Vec::from_iter(self.replaced().map(|(dot, _)| DotSet::only(*dot))).iter())
    }

    /// Makes the join of the versions the checkpoint, if their logs had no common start.
    fn add_join(&self, log: &mut EditLog, joined: &Bytes, stamp: Stamp) {
        if log.is_forked() {
            log.restart(&self.known, self.replaced_dots(), None, stamp, joined.clone());
        }
    }

    /// Returns whether the write replaces every value that readers get.
    fn replaces_values(&self) -> bool {
        self.siblings.visible().all(|entry| entry.1.is_gone(self.wall) || self.is_replaced(entry))
    }
}

impl Write {
    /// Returns whether the write's version gets an edit log. Nodes of protocol 10 could not read one.
    pub(in crate::request_path::writes) fn has_edit_log(
        &self,
        cluster_view: &ClusterView,
        stored: &Siblings,
    ) -> bool {
        cluster_view.merges_at_write(&self.target.entry)
            && (cluster_view.metadata_service.catalog().protocol() >= Protocol::V11 || stored.has_edit_log())
    }

    /// Returns the log of the version that the write adds to `draft`.
    pub(in crate::request_path::writes) fn record(
        &self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        full_reads: &mut FullReads,
        draft: &Draft,
        issued: Issued,
    ) -> Recorded {
        let Some(KeyState::Causal(stored)) = draft.state() else { unreachable!("a keyspace has one kind") };
        let inputs =
            self.inputs.as_deref().filter(|_| self.merged_context.is_some() || self.attempt.is_none());
        let siblings = inputs.unwrap_or(stored);
        let source = Source {
            siblings,
            is_joined: inputs.is_some(),
            known: siblings.seen_or_inherited().without(&[FIRST_ATTEMPTS]),
            seen: self.context.as_ref().map(|it| it.seen.without(&[FIRST_ATTEMPTS])).unwrap_or_default(),
            wall: cluster_view.membership.wall_time(ctx.now),
        };
        let id =
            self.edit.filter(|_| !mutant!(ctx, ShowsAbandonedAttempt)).unwrap_or(EditId::of_dot(issued.dot));
        let attempt = Attempt { dot: issued.dot, id, rank: self.attempt.map_or(0, |it| it.rank()) };
        let mut log = EditLog::unexpired(source.replaced(), source.wall);
        log.end_waits(&source.known);
        let value = match &self.change {
            Change::Put { value, receipt: Some(_), .. } => {
                source.add_join(&mut log, value, issued.stamp);
                log.add_result(value.clone());
                Some(value)
            }
            Change::Put { value, .. } => {
                self.append(&mut log, &source, attempt, issued, value);
                Some(value)
            }
            _ => {
                log.list(attempt, issued.stamp);
                // What a deleted edit builds on goes with it, even if that has not arrived.
                let awaited = log.awaited().minus(&source.known);
                log.delete_all(&DotSet::union(
                    [&source.seen, &awaited, &DotSet::only(issued.dot)].into_iter(),
                ));
                None
            }
        };

        let limits = Limits {
            kept: self.target.entry.settings.ancestors as usize,
            value_bytes: value.map_or(0, Bytes::len),
            budget_bytes: ctx.config.edit_log_bytes,
        };
        if log.is_long(limits) && siblings.iter().all(|version| source.is_replaced(version)) {
            // A key that is rarely written needs no read, which this node would have forgotten by its next write.
            let newest = siblings.iter().map(|(_, version)| version.stamp).max().unwrap_or_default();
            let is_settled = self.is_everywhere(ctx, cluster_view, newest);
            let shared = full_reads.take_shared(&self.target.storage_key, &siblings.seen_or_inherited());
            match if is_settled { Some(source.known.clone()) } else { shared } {
                Some(stable) => log.settle_stable(&stable, siblings.seen(), limits, issued.stamp),
                None => full_reads.start_for_log(ctx, cluster_view, draft, issued.dot),
            }
        }
        log.fit(limits, &DotSet::only(issued.dot), value.unwrap_or(&Bytes::new()), issued.stamp);

        let mut replaced = if source.is_joined { siblings.seen().clone() } else { source.replaced_dots() };
        if mutant!(ctx, ReplacesUnreceived) {
            replaced.join(&source.seen);
        }
        let Source { is_joined, known, mut seen, .. } = source;
        if is_joined {
            seen.join(&known);
        }
        Recorded { log: log.encode(value), replaced, seen }
    }

    /// Adds a put of `value` to the log.
    fn append(&self, log: &mut EditLog, source: &Source, attempt: Attempt, issued: Issued, value: &Bytes) {
        let Issued { dot, previous, stamp } = issued;
        let edits = self.context.as_ref().map(Context::edits).unwrap_or_default();
        let mut early = self.shown_early();
        if !early.is_empty() && source.is_joined && edits.within(&source.known) {
            // The log has the edits that showed them, and so knows whether they may still arrive.
            early = early.intersection(&log.awaited());
        }
        let as_sent = || DotSet::union([&source.known, &edits, &early].into_iter());
        let edit = |kind, seen, before, after| Edit { attempt, previous, kind, stamp, seen, before, after };
        let kind = if self.checked.is_some() { RunKind::Checked } else { RunKind::Merged };
        let logged = self.logged.as_deref();

        match self.previous(source, &edits) {
            Previous::Document(before) => {
                source.add_join(log, &before, stamp);
                if let Some((tips, value)) = logged.and_then(|it| it.snapshot.clone()) {
                    log.add_snapshot(tips, value);
                }
                log.append(match logged.and_then(|it| it.as_sent.clone()).filter(|_| source.is_joined) {
                    Some((base, sent)) => edit(RunKind::AsSent, as_sent(), base, sent),
                    None => edit(kind, source.known.clone(), Before::Value(before), value.clone()),
                });
            }
            Previous::Absent => {
                let deleted = if source.is_joined { &source.known } else { &source.seen };
                log.delete_all(deleted);
                let seen = DotSet::union([&source.known, &edits].into_iter());
                let kind = if seen.is_empty() { kind } else { RunKind::Successor };
                log.append(edit(kind, seen, Before::Nothing, value.clone()));
            }
            Previous::Unrelated => {
                let (base, shown) = (self.base().into(), self.parent().map(|parent| parent.shown));
                if shown == Some(Shown::Nothing) {
                    log.delete_all(&source.seen);
                }
                // No replay could compute a value that a client has made of siblings, or of an unknown document.
                let is_resolution = shown == Some(Shown::Unknown)
                    || (base == Before::Lost && source.replaces_values() && edits.within(&source.seen));
                if is_resolution || log.is_forked() {
                    let seen = DotSet::union([&edits, &early].into_iter());
                    log.append(edit(RunKind::AsSent, seen, Before::Lost, value.clone()));
                    log.restart(&source.seen, DotSet::only(dot), Some(attempt.id), stamp, value.clone());
                    logged.into_iter().for_each(|it| log.await_ids(&it.unarrived.intersection(&source.seen)));
                } else if let Some(earlier) = logged.and_then(|it| it.follows_only.as_ref()) {
                    let seen = DotSet::union([earlier, &edits, &early].into_iter());
                    log.append(edit(RunKind::Retry, seen, base, value.clone()));
                } else {
                    log.append(edit(RunKind::AsSent, as_sent(), base, value.clone()));
                }
            }
        }
    }

    /// Returns what a put follows from, if its client's value has these `edits`.
    fn previous(&self, source: &Source, edits: &DotSet) -> Previous {
        let of = |value: Option<&Bytes>| value.cloned().map_or(Previous::Absent, Previous::Document);
        if let (Change::Put { base, .. }, true) = (&self.change, source.is_joined) {
            return of(base.as_ref());
        }
        if Before::from(self.base()) == Before::Nothing {
            return if source.replaces_values() { Previous::Absent } else { Previous::Unrelated };
        }
        let mut versions = source.siblings.iter();
        match (versions.next(), versions.next()) {
            (Some(only @ (_, version)), None) if source.is_replaced(only) && edits.within(&source.known) => {
                of(version.content.value().filter(|_| !version.is_expired(source.wall)))
            }
            _ => Previous::Unrelated,
        }
    }
}
