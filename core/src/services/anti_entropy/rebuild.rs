//! Derives from the comparisons which ranges of a new disk are rebuilt, and when all of it is (R17).
//!
//! The disk stays marked as rebuilding while any other replica is down, but each range counts as soon as its own
//! replicas were compared. These proofs are kept only in memory. They are discarded at a restart, when this node
//! has the plan raised, and when a membership change begins, is aborted or settles. A range then counts again once
//! its hashes have been compared again, which copies nothing.

use super::{Action, AntiEntropy};
use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::cluster::placement::Placement;
use crate::model::rebuilt::{Branches, RebuiltRanges};
use std::collections::BTreeMap;
use std::sync::Arc;

impl AntiEntropy {
    /// Ends the rebuild if every range is proven equal. Returns `false` if the disk is still being rebuilt.
    pub(super) fn end_rebuild(&mut self, place: &Placement) -> bool {
        if !place.members.is_rebuilding {
            return true;
        }
        // Even with all proofs, the end waits for the change logs. The ranges count meanwhile.
        self.report_rebuilt_ranges(place);
        let is_proven = !awaits_listing(place)
            && place.metadata_service.is_fenced()
            && self.is_proven(place, Millis(0), |peer| place.is_forgotten(peer));
        if is_proven {
            self.actions.push(Action::Rebuilt);
        }
        is_proven
    }

    /// Passes the proofs so far on to the components that serve reads and votes.
    pub(super) fn report_rebuilt_ranges(&mut self, place: &Placement) {
        if !place.members.is_rebuilding || !self.loaded || awaits_listing(place) {
            return;
        }
        let mut ranges = RebuiltRanges {
            own: place.own,
            fence: place.metadata_service.fence(),
            is_filled: true,
            forgotten: place.members.forgotten.clone(),
            proven: BTreeMap::new(),
        };
        for entry in place.metadata_service.all() {
            let peers = self.shared.peers(place.replica_map(&entry), place.own);
            ranges.is_filled &=
                !peers.iter().any(|peer| place.is_reachable(*peer) && self.pull.is_due(place, *peer));
            let proven = peers.into_iter().map(|peer| (peer, self.proven_with(peer, entry.id)));
            ranges.proven.insert(entry.id, proven.collect());
        }
        self.actions.push(Action::RangesRebuilt(Arc::new(ranges)));
    }

    /// Returns whether a rebuild's proofs hold under a new plan: this node shares the same slots with the same peers,
    /// and has not asked for the plan as a fence. None of its arcs moves during a rebuild, so that is the usual case.
    pub(crate) fn can_keep_proofs(&self, place: &Placement) -> bool {
        let Some(ranges) = &place.members.rebuilt_ranges else { return false };
        ranges.fence.is_some()
            && ranges.fence == place.metadata_service.fence()
            && !awaits_listing(place)
            && self.shared.is_unchanged(place.metadata_service.replica_maps(), place.own)
    }

    /// Returns the branches in which this disk has everything that a peer had.
    pub(super) fn proven_with(&self, peer: NodeId, keyspace: KeyspaceId) -> Branches {
        if self.compared_at(peer, keyspace).is_some() {
            return Branches::ALL;
        }
        self.proofs.get(&(keyspace, peer)).map(|known| known.proven_branches()).unwrap_or_default()
    }
}

/// Listing this disk in the metadata restarts the rebalancing phase, so that data sent to the previous disk is sent
/// again. Returns whether that has yet to happen.
fn awaits_listing(place: &Placement) -> bool {
    place.metadata_service.layout().moving.is_some() && !place.metadata_service.is_listed(place.own)
}
