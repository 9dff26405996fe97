//! Lists the requests behind a new version, and the writes that its coordinator has not received (R19).

use super::Sources;
use crate::base::mutant::mutant;
use crate::model::catalog::DeleteSemantics;
use crate::model::version::{DotSet, REQUESTS_MAX, Requests, StoredRequest, Version, WriteKind};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::Write;
use crate::runtime::step::StepContext;

impl Write {
    /// Returns the list of requests for a new version.
    pub(super) fn requests(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        sources: Sources,
        own: Option<StoredRequest>,
    ) -> Requests {
        let Sources { siblings, read, .. } = sources;
        let (seen, settled_at) = (self.seen(), self.settled_at(ctx, cluster_view.membership));
        let is_last = siblings.iter().all(|(dot, _)| seen.contains(*dot));
        // A key that is rarely written keeps a short head, because all primaries have its earlier writes.
        let is_settled = |version: &Version| is_last && version.stamp.millis < settled_at.0;
        let descends_from = |dot| read.dots.contains(dot);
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
        let Sources { siblings, inputs, read } = sources;
        // What earlier versions still lack after so long was lost or collected, and must not be awaited forever.
        let is_healed = self.is_connected(ctx, cluster_view);
        let mut unreceived = read.dots.clone();
        // A version that was merged is not awaited either, even if this node's disk has since failed to store it.
        for state in [siblings].into_iter().chain(inputs) {
            unreceived =
                unreceived.minus(&if is_healed { state.seen_or_inherited() } else { state.received() });
        }
        unreceived
    }
}
