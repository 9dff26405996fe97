//! Which slots a node gives to whom. Pure.
//!
//! In: the layout and its ring. Out: for each number of copies, stretches of slots with their receivers, worked out once. Absent: why
//! these receivers suffice (`layout::preview`).

use crate::catalog::KeyspaceEntry;
use crate::id::{KeyspaceId, NodeId};
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::{Arcs, Overlap, SECTORS, Slot};
use crate::storage_key;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why keys are given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Others gain them, and each of those is sent them once, in chunks.
    Copy,
    /// Those must hold all that this node has acknowledged.
    Pass,
    /// The same, before their arc's turn: a pass that is rehearsed is short, and gets through.
    Rehearsal,
    /// This node holds them no more, and removes them afterwards.
    Sweep,
}

/// Slots that follow one another, and who is to have their keys.
pub(super) struct Route {
    pub(super) first: Slot,
    pub(super) last: Slot,
    pub(super) receivers: Vec<NodeId>,
}

/// The routes of one node in some arcs, under one plan.
pub(super) struct Routes {
    pub(super) purpose: Purpose,
    pub(super) arcs: Arcs,
    planted: Option<Mutant>,
    by_copies: BTreeMap<usize, Vec<Route>>,
}

impl Routes {
    pub(super) fn new(purpose: Purpose, arcs: Arcs, planted: Option<Mutant>) -> Routes {
        Routes { purpose, arcs, planted, by_copies: BTreeMap::new() }
    }

    /// The route of `slot`, if it has one, and all routes after that slot.
    pub(super) fn from(&mut self, place: &Placement, copies: usize, slot: Slot) -> &[Route] {
        let Routes { purpose, arcs, planted, .. } = *self;
        let routes = self.by_copies.entry(copies).or_insert_with(|| {
            let mut routes: Vec<Route> = Vec::new();
            for overlap in arcs.cut(SECTORS).flat_map(|arc| place.ring.overlaps(arc, copies)) {
                let (Overlap { first, last, .. }, receivers) =
                    (&overlap, receivers(place, purpose, planted, &overlap));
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
}

/// The keyspaces that have storage keys from `cursor` on, each with the first slot of those.
pub(super) fn keyspaces_from<'a>(
    place: &'a Placement,
    cursor: &Bytes,
) -> impl Iterator<Item = (Arc<KeyspaceEntry>, Slot)> + 'a {
    let (at, slot) = (storage_key::keyspace_of(cursor), storage_key::slot_at(cursor));
    let entries = place.keyspaces.ids_from(at).filter_map(|id| place.keyspaces.by_id(id));
    entries.map(move |entry| (entry.clone(), if entry.id == at { slot } else { Slot(0) }))
}

/// How much of all keys of the slots from `first` to `last` lies before `cursor`, 0 to 1, if keyspaces are alike.
pub(super) fn share_before(place: &Placement, (first, last): (Slot, Slot), cursor: &Bytes) -> f64 {
    let all = place.keyspaces.ids_from(KeyspaceId(0)).count().max(1);
    let left = place.keyspaces.ids_from(storage_key::keyspace_of(cursor)).count();
    let slots = storage_key::slot_at(cursor).clamp(first, last).0 - first.0;
    ((all.saturating_sub(left) as f64 + f64::from(slots) / (f64::from(last.0 - first.0) + 1.0)) / all as f64)
        .min(1.0)
}

fn receivers(place: &Placement, purpose: Purpose, planted: Option<Mutant>, overlap: &Overlap) -> Vec<NodeId> {
    let (layout, Overlap { read, other, .. }) = (place.keyspaces.layout(), overlap);
    match purpose {
        Purpose::Copy | Purpose::Pass | Purpose::Rehearsal if planted == Some(Mutant::PassFromAnyReplica) => {
            let source = read.iter().find(|node| other.contains(node)).or(read.first());
            other.iter().copied().filter(|node| source == Some(&place.own) && !read.contains(node)).collect()
        }
        Purpose::Copy => {
            let source_of = |to| read.iter().find(|node| layout.receivers(**node, read, other).contains(&to));
            let mut receivers = layout.receivers(place.own, read, other);
            receivers.retain(|to| !read.contains(to) && source_of(*to) == Some(&place.own));
            receivers
        }
        Purpose::Pass | Purpose::Rehearsal => layout.receivers(place.own, read, other),
        Purpose::Sweep if read.contains(&place.own) || other.contains(&place.own) => Vec::new(),
        Purpose::Sweep => layout.present_or_all(read),
    }
}
