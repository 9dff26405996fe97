//! Computes which slots this node sends to which receivers. This module is pure.
//!
//! Routes are derived from the layout and its ring, and cached per replication factor. `layout::preview` explains
//! why these receivers are sufficient.

use crate::base::id::{KeyspaceId, NodeId};
use crate::base::ring::{Arcs, Factors, Overlap, ReplicaMap, SECTORS, Slot};
use crate::cluster::placement::Placement;
use crate::model::catalog::KeyspaceEntry;
use crate::model::storage_key;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why keys are being sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Other nodes gain the keys. Each of them is sent the keys once, in chunks, from its own
    /// datacenter if possible.
    Copy,
    /// The gaining nodes must hold everything that this node has acknowledged.
    Pass,
    /// Like `Pass`, but ahead of the arc's `Join` phase, so that the real pass is short and succeeds. It also
    /// covers the keys of `Copy`, whose chunks may have failed.
    Rehearsal,
    /// This node no longer holds the keys, and removes them afterwards.
    Sweep,
}

/// Consecutive slots, and the nodes that must receive their keys.
pub(super) struct Route {
    pub(super) first: Slot,
    pub(super) last: Slot,
    pub(super) receivers: Vec<NodeId>,
}

/// The routes of one node in some arcs, under one plan.
pub(super) struct Routes {
    pub(super) purpose: Purpose,
    pub(super) arcs: Arcs,
    by_copies: BTreeMap<Factors, Vec<Route>>,
}

impl Routes {
    pub(super) fn new(purpose: Purpose, arcs: Arcs) -> Routes {
        Routes { purpose, arcs, by_copies: BTreeMap::new() }
    }

    /// Returns the route of `slot`, if it has one, and all routes after that slot.
    pub(super) fn from(&mut self, place: &Placement, replica_map: &ReplicaMap, slot: Slot) -> &[Route] {
        let Routes { purpose, arcs, .. } = *self;
        let routes = self.by_copies.entry(replica_map.factors().clone()).or_insert_with(|| {
            let mut routes: Vec<Route> = Vec::new();
            for overlap in arcs.split(SECTORS).flat_map(|arc| replica_map.overlaps(arc)) {
                let (Overlap { first, last, .. }, receivers) =
                    (&overlap, receivers(place, replica_map, purpose, &overlap));
                match routes.last_mut() {
                    Some(before) if before.last.0 + 1 == first.0 && before.receivers == receivers => {
                        before.last = *last
                    }
                    _ if receivers.is_empty() => {}
                    _ => routes.push(Route { first: *first, last: *last, receivers }),
                }
            }
            routes
        });
        &routes[routes.partition_point(|route| route.last < slot)..]
    }

    /// Returns whether none of the slots that have a route is still being rebuilt.
    pub(super) fn are_rebuilt(&mut self, place: &Placement) -> bool {
        if !place.members.is_rebuilding {
            return true;
        }
        let Some(ranges) = &place.members.rebuilt_ranges else { return false };
        place.metadata_service.all().all(|entry| {
            let map = place.replica_map(&entry);
            self.from(place, map, Slot(0)).iter().all(|it| ranges.cover(entry.id, map, it.first, it.last))
        })
    }
}

/// Returns the keyspaces with storage keys at or after `cursor`, each with the first such slot.
pub(super) fn keyspaces_from<'a>(
    place: &'a Placement,
    cursor: &Bytes,
) -> impl Iterator<Item = (Arc<KeyspaceEntry>, Slot)> + 'a {
    let (at, slot) = (storage_key::keyspace_of(cursor), storage_key::slot_at(cursor));
    let entries = place.metadata_service.ids_from(at).filter_map(|id| place.metadata_service.by_id(id));
    entries.map(move |entry| (entry.clone(), if entry.id == at { slot } else { Slot(0) }))
}

/// Returns the fraction of the keys in the slots from `first` to `last` that lies before `cursor`, assuming
/// equally large keyspaces.
pub(super) fn share_before(place: &Placement, (first, last): (Slot, Slot), cursor: &Bytes) -> f64 {
    let all = place.metadata_service.ids_from(KeyspaceId(0)).count().max(1);
    let left = place.metadata_service.ids_from(storage_key::keyspace_of(cursor)).count();
    let slots = storage_key::slot_at(cursor).clamp(first, last).0 - first.0;
    ((all.saturating_sub(left) as f64 + f64::from(slots) / (f64::from(last.0 - first.0) + 1.0)) / all as f64)
        .min(1.0)
}

fn receivers(
    place: &Placement,
    replica_map: &ReplicaMap,
    purpose: Purpose,
    overlap: &Overlap,
) -> Vec<NodeId> {
    let (layout, Overlap { read, other, .. }) = (place.metadata_service.layout(), overlap);
    let datacenter_of = |node| place.ring.datacenter_of(node);
    let receivers_of = |source| layout.receivers(source, (read, other), datacenter_of);
    let copies_to = |to: &NodeId| {
        if read.contains(to) || !read.contains(&place.own) {
            return false;
        }
        let sources = read.iter().filter(|node| receivers_of(**node).contains(to));
        let source = sources.min_by_key(|node| place.ring.are_remote(**node, *to));
        source.is_some_and(|source| layout.donor(place.ring, replica_map, overlap, *source) == place.own)
    };
    match purpose {
        Purpose::Copy => other.iter().copied().filter(copies_to).collect(),
        Purpose::Pass => receivers_of(place.own),
        Purpose::Rehearsal => {
            let of_pass = receivers_of(place.own);
            other.iter().copied().filter(|to| of_pass.contains(to) || copies_to(to)).collect()
        }
        Purpose::Sweep if read.contains(&place.own) || other.contains(&place.own) => Vec::new(),
        Purpose::Sweep => layout.present_or_all(read),
    }
}
