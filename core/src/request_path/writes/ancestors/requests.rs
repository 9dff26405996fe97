//! Lists the requests behind a new version, and the writes that its coordinator has not received (R19).

use super::Sources;
use crate::base::id::Dot;
use crate::base::mutant::mutant;
use crate::model::catalog::DeleteSemantics;
use crate::model::version::{
    DotSet, Era, FIRST_ATTEMPTS, Lineage, REQUESTS_MAX, Requests, StoredRequest, Version, WriteKind,
    is_document_missing,
};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::{Change, Write};
use crate::runtime::step::StepContext;

impl Write {
    /// Returns the list of requests for a new version.
    pub(super) fn requests(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        sources: Sources,
        era_starts: &[Lineage],
        own: Option<StoredRequest>,
    ) -> Requests {
        let Sources { siblings, read, .. } = sources;
        let (seen, settled_at) = (self.seen(), self.settled_at(ctx, cluster_view.membership));
        let is_last = siblings.iter().all(|(dot, _)| seen.contains(*dot));
        // A key that is rarely written keeps a short head, because all primaries have its earlier writes.
        let is_settled = |version: &Version| is_last && version.stamp.millis < settled_at.0;
        let descends_from =
            |dot| read.dots.contains(dot) || era_starts.iter().any(|it| it.dots.contains(dot));
        // Under the other settings, a delete still counts against the concurrent writes that have yet to arrive.
        let update_wins = self.target.entry.settings.delete_semantics == DeleteSemantics::UpdateWins;
        let mut lists = vec![Vec::from_iter(own)];
        for (dot, version) in siblings.iter().chain(self.inputs.iter().flat_map(|inputs| inputs.iter())) {
            if !is_settled(version) {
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
        let limit = if !mutant!(ctx, ShowsAbandonedAttempt) { REQUESTS_MAX } else { 0 };
        let mut requests = Requests {
            unreceived: self.unreceived(ctx, cluster_view, sources),
            ..Requests::join(&lists, limit)
        };
        let is_settled_parent = |(dot, version): &(Dot, Version)| {
            is_settled(version) && Lineage::of_version(*dot, version) == *read
        };
        let replaced_eras = match self.stored_context().and_then(|context| context.parent.as_deref()) {
            Some(parent) if !siblings.iter().any(is_settled_parent) => &parent.replaced_eras[..],
            _ => &[],
        };
        requests.add_eras(era_starts, replaced_eras);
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
        // An editor's lineage may not list the writes from before its merge.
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
}
