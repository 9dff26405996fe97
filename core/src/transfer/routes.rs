//! Which slots a node gives to whom. Pure.
//!
//! In: the layout and its ring. Out: for each number of copies, stretches of slots with their receivers, worked out once. Absent: why
//! these receivers suffice (`layout::preview`).

use crate::id::NodeId;
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::{Overlap, Slot};
use std::collections::BTreeMap;

/// Why keys are given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Others gain them.
    Hand,
    /// This node holds them no more, and removes them afterwards.
    Sweep,
}

/// Slots that follow one another, and who is to have their keys.
pub(super) struct Route {
    pub(super) first: Slot,
    last: Slot,
    pub(super) receivers: Vec<NodeId>,
}

/// The routes of one node under one plan.
pub(super) struct Routes {
    pub(super) purpose: Purpose,
    planted: Option<Mutant>,
    by_copies: BTreeMap<usize, Vec<Route>>,
}

impl Routes {
    pub(super) fn new(purpose: Purpose, planted: Option<Mutant>) -> Routes {
        Routes { purpose, planted, by_copies: BTreeMap::new() }
    }

    /// The route of `slot`, or else the next route after that slot.
    pub(super) fn from(&mut self, place: &Placement, copies: usize, slot: Slot) -> Option<&Route> {
        let (purpose, planted) = (self.purpose, self.planted);
        let route = |overlap: Overlap| {
            let receivers = receivers(place, purpose, planted, &overlap);
            (!receivers.is_empty()).then_some(Route { first: overlap.first, last: overlap.last, receivers })
        };
        let routes = self
            .by_copies
            .entry(copies)
            .or_insert_with(|| place.ring.overlaps(copies).filter_map(route).collect());
        routes.get(routes.partition_point(|route| route.last < slot))
    }
}

fn receivers(place: &Placement, purpose: Purpose, planted: Option<Mutant>, overlap: &Overlap) -> Vec<NodeId> {
    let (layout, Overlap { read, other, .. }) = (place.keyspaces.layout(), overlap);
    match purpose {
        Purpose::Hand if planted == Some(Mutant::PassFromAnyReplica) => {
            let source = read.iter().find(|node| other.contains(node)).or(read.first());
            other.iter().copied().filter(|node| source == Some(&place.own) && !read.contains(node)).collect()
        }
        Purpose::Hand => layout.receivers(place.own, read, other),
        Purpose::Sweep if read.contains(&place.own) => Vec::new(),
        Purpose::Sweep => {
            let present: Vec<NodeId> = read.iter().copied().filter(|node| !layout.is_absent(*node)).collect();
            // The last copy of a key is never removed: a lost primary is waited for if there is no other.
            if present.is_empty() { read.to_vec() } else { present }
        }
    }
}
