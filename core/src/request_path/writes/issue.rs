//! Issues a write's dot and timestamp, and checks that it may still take effect.
//!
//! `membership` owns the actor and its counter, and tracks when the actor is durable.

use super::{Write, write_back};
use crate::base::id::Dot;
use crate::base::mutant::mutant;
use crate::base::ring::Ring;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::config::Config;
use crate::model::request::Problem;
use crate::model::version::{DotSet, Stamp};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::draft::{Destination, Draft, Issued};
use crate::runtime::step::StepContext;
use crate::services::tombstone_gc::{Checkpoints, GcMarkers, collector};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The maximum number of keys in [`LastDots`].
const LAST_DOTS_MAX: usize = 10_000;

/// Like a [`ClusterView`], but with mutable access to the membership for issuing dots and timestamps.
pub(crate) struct DotIssuer<'a> {
    pub(crate) config: &'a Config,
    pub(crate) ring: &'a Ring,
    pub(crate) metadata_service: &'a MetadataService,
    pub(crate) gc_markers: &'a GcMarkers,
    pub(crate) membership: &'a mut Membership,
    /// Records the dots of checkpoints.
    pub(crate) checkpoints: &'a mut Checkpoints,
}

/// The last dots that this node issued as a fallback replica, by storage key.
#[derive(Default)]
pub(super) struct LastDots(BTreeMap<Bytes, u64>);

impl DotIssuer<'_> {
    pub(crate) fn cluster_view(&self) -> ClusterView<'_> {
        let DotIssuer { config, ring, metadata_service, gc_markers, .. } = *self;
        ClusterView { config, ring, metadata_service, gc_markers, membership: self.membership }
    }

    /// Issues a dot and timestamp for a draft that has seen `known`. Returns `None` if the actor is not
    /// durable yet.
    pub(super) fn issue(
        &mut self,
        ctx: &mut StepContext,
        last_dots: &mut LastDots,
        draft: &Draft,
        known: &DotSet,
    ) -> Option<Issued> {
        let dot = self.membership.issue_dot(ctx)?;
        let stamp = self.membership.issue_stamp(self.membership.wall_time(ctx.now), Stamp::default());
        let previous = match draft.destination {
            Destination::Object => known.last(dot.actor),
            Destination::Hints(_) => last_dots.previous(&draft.target.storage_key, known, dot),
        };
        Some(Issued { dot, previous, stamp })
    }

    /// Like [`DotIssuer::issue`], for a write that may be checked, and then has a dot from its round.
    pub(super) fn issue_for(
        &mut self,
        ctx: &mut StepContext,
        write: &Write,
        last_dots: &mut LastDots,
        draft: &Draft,
        known: &DotSet,
    ) -> Option<Issued> {
        let Some(dot) = write.checked_dot() else { return self.issue(ctx, last_dots, draft, known) };
        let stamp = self.membership.issue_stamp(self.membership.wall_time(ctx.now), Stamp::default());
        Some(Issued { dot, previous: known.last(dot.actor), stamp })
    }

    /// Lets the membership learn from a client's context, which may name dots that the draft does not know.
    pub(super) fn observe(&mut self, ctx: &mut StepContext, draft: &Draft, seen: &DotSet, known: &DotSet) {
        match draft.destination {
            Destination::Object => self.membership.observe(ctx, seen, known),
            Destination::Hints(_) => self.membership.observe_all(ctx, seen),
        }
    }
}

impl LastDots {
    /// Returns where the span of a fallback replica's new `dot` starts.
    ///
    /// A fallback replica forgets a key once its hints are replayed. A span that started at the last dot it
    /// still holds would claim its own replayed dots, and a merge would treat those as overwritten (R13). The
    /// span therefore starts there only if the key's last dot is both remembered and held. Otherwise it
    /// covers just the new dot.
    fn previous(&mut self, object: &Bytes, known: &DotSet, dot: Dot) -> u64 {
        let held = known.last(dot.actor);
        if self.0.len() >= LAST_DOTS_MAX {
            self.0.clear();
        }
        match self.0.insert(object.clone(), dot.counter) {
            Some(last) if held >= last && held < dot.counter => held,
            _ => dot.counter - 1,
        }
    }
}

impl Write {
    /// Checks that the write may still get a dot: its deadline has not passed and, for an internal write,
    /// this node is still responsible for the key.
    pub(super) fn may_take_effect(
        &self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
    ) -> Result<(), Problem> {
        if cluster_view.membership.is_late(self.until_ms) {
            ctx.counters.late += 1;
            return Err(Problem::Late);
        }
        let is_entitled = match self.origins.first() {
            Some(Origin::Owner) => write_back::owns(cluster_view, &self.target, &self.primaries),
            Some(Origin::Collection) => {
                collector(cluster_view.metadata_service, cluster_view.membership, &self.target)
                    == Some(ctx.config.node)
            }
            _ => true,
        };
        if is_entitled { Ok(()) } else { Err(Problem::Stale { missing: Vec::new() }) }
    }
}

/// Returns what a client has seen after its write: its earlier context plus the write, but not what else the
/// coordinator holds.
pub(super) fn seen_after(ctx: &StepContext, mut seen: DotSet, known: &DotSet, issued: Issued) -> DotSet {
    if mutant!(ctx, ContextClaimsUnseen) {
        seen.join(known);
    }
    seen.join(&issued.claim());
    seen
}
