//! The preference list: the distinct nodes that a clockwise walk from a ring token meets.
//!
//! The first N are the primaries, and the rest are the fallback replicas, in order. With zones, the primaries
//! prefer nodes of zones that are not represented yet, so N copies lie in min(N, zones) zones. The ring is
//! walked once for each N, and a request finds its nodes by binary search.

use super::arc::SECTOR_SLOTS;
use super::{Ring, RingToken, Slot};
use crate::id::NodeId;
use std::sync::Arc;

/// The nodes that should hold a key, in walk order. Cloning copies only a pointer.
pub type Primaries = Arc<[NodeId]>;

/// The primaries and fallback replicas of a slot, sorted by id. Outside of membership changes, no other node
/// stores or sends a state of the slot.
pub type Scope = Vec<NodeId>;

/// Consecutive slots that have the same primaries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Territory {
    /// The first slot.
    pub first: Slot,
    /// The last slot, inclusive.
    pub last: Slot,
    /// The primaries of all these slots.
    pub primaries: Primaries,
}

/// Maximum number of fallback replicas of a key. No node beyond them ever stores a copy of it (P2).
pub const FALLBACKS_MAX: usize = 8;

/// The placement of all slots for one replication factor.
#[derive(Clone, Debug)]
pub(super) struct Territories {
    by_primaries: Vec<Territory>,
    /// For each sector, the index of the territory in which it begins, followed by the index of the last one.
    /// A lookup then examines only two or three.
    by_sector: Box<[u16]>,
    /// For each run of slots with the same fallback replicas, its last slot and those replicas.
    fallbacks: Vec<(Slot, Box<[NodeId]>)>,
}

impl Ring {
    /// Visits each slot range, from last to first, with the indices of the nodes that a walk from there
    /// meets. The first `n` are spread over zones, and fallback replicas follow in walk order.
    ///
    /// The walk from a point is the walk from the next point with the point's own node moved to the front, so
    /// this is not quadratic for any weights.
    pub(super) fn walk_back(&self, n: usize, mut visit: impl FnMut(Slot, Slot, &[u32])) {
        let mut is_met = vec![false; self.nodes.len()];
        let nodes = self.points.iter().map(|(_, index)| *index);
        let mut walk: Vec<u32> =
            nodes.filter(|index| !std::mem::replace(&mut is_met[*index as usize], true)).collect();
        let (has_zones, mut spread) =
            (self.nodes.iter().any(|node| node.zone != self.nodes[0].zone), Vec::new());
        let mut show = |first: Slot, last: Slot, walk: &Vec<u32>| {
            spread.clone_from(walk);
            self.spread(&mut spread, if has_zones { n } else { 0 });
            visit(first, last, &spread);
        };
        let mut last = Slot(u16::MAX);
        for (token, index) in self.points.iter().rev() {
            // Work by slot, so that each slot has exactly one list.
            let slot = RingToken(*token).slot();
            if slot < last {
                show(Slot(slot.0 + 1), last, &walk);
                last = slot;
            }
            let place = walk.iter().position(|met| met == index).expect("the first walk has met every point");
            walk[..=place].rotate_right(1);
        }
        show(Slot(0), last, &walk);
    }

    /// Returns the first `count` nodes of the walk from the slot of `token`. This is the naive reference
    /// implementation, which tests compare the precomputed lists with.
    pub fn preference(&self, token: RingToken, n: usize, count: usize) -> Vec<NodeId> {
        let start = self.points.partition_point(|(point, _)| *point < token.slot().first_token().0);
        let mut walk = Vec::new();
        for (_, index) in self.points[start..].iter().chain(&self.points[..start]) {
            if walk.len() == self.holders {
                break;
            } else if !walk.contains(index) {
                walk.push(*index);
            }
        }
        self.spread(&mut walk, n);
        walk.into_iter().take(count).map(|index| self.nodes[index as usize].id).collect()
    }

    /// Returns the `n` primaries of `token`, or all nodes if there are fewer.
    pub fn primaries(&self, token: RingToken, n: usize) -> &Primaries {
        &self.sides(token.slot()).0.territory(token.slot(), n).primaries
    }

    /// Returns the territory of `slot` in this ring alone. It exists, because the last territory ends with
    /// the last slot.
    pub(super) fn territory(&self, slot: Slot, n: usize) -> &Territory {
        let Territories { by_primaries, by_sector, .. } = self.walked(n);
        let sector = usize::from(slot.0 / SECTOR_SLOTS);
        let (first, last) = (usize::from(by_sector[sector]), usize::from(by_sector[sector + 1]));
        &by_primaries[first + by_primaries[first..last].partition_point(|territory| territory.last < slot)]
    }

    /// Returns the territories of this ring alone in order, for the replication factor `n`.
    pub fn territories(&self, n: usize) -> &[Territory] {
        &self.walked(n).by_primaries
    }

    /// Returns the fallback replicas of `token`, nearest first.
    pub fn fallbacks(&self, token: RingToken, n: usize) -> &[NodeId] {
        let runs = &self.walked(n).fallbacks;
        let nodes = &runs[runs.partition_point(|(last, _)| *last < token.slot())].1;
        &nodes[..nodes.len().min(self.fallbacks_max)]
    }

    /// Returns the scope of `token` outside of membership changes.
    pub fn scope(&self, token: RingToken, n: usize) -> Scope {
        let mut scope = [self.primaries(token, n), self.fallbacks(token, n)].concat();
        scope.sort_unstable();
        scope
    }

    /// Returns whether `node` is a primary of `token` in either ring, or one of its fallback replicas.
    pub fn is_in_scope(&self, node: NodeId, token: RingToken, n: usize) -> bool {
        self.holds(node, token, n) || self.fallbacks(token, n).contains(&node)
    }

    fn walked(&self, n: usize) -> &Territories {
        self.by_copies[self.copies(n)].get_or_init(|| self.walk_all(n))
    }

    fn walk_all(&self, n: usize) -> Territories {
        let mut fallbacks: Vec<(Slot, Box<[NodeId]>)> = Vec::new();
        let mut territories: Vec<Territory> = Vec::new();
        self.walk_back(n, |first, last, walk| {
            let ids = walk.iter().map(|index| self.nodes[*index as usize].id);
            let (primaries, further) = (ids.clone().take(n), ids.skip(n).take(FALLBACKS_MAX));
            if fallbacks.last().is_none_or(|(_, nodes)| !further.clone().eq(nodes.iter().copied())) {
                fallbacks.push((last, further.collect()));
            }
            match territories.last_mut() {
                Some(behind) if primaries.clone().eq(behind.primaries.iter().copied()) => {
                    behind.first = first
                }
                _ => territories.push(Territory { first, last, primaries: primaries.collect() }),
            }
        });
        territories.reverse();
        fallbacks.reverse();
        let place = |slot: Slot| territories.partition_point(|territory| territory.last < slot) as u16;
        let by_sector = Slot::all().step_by(SECTOR_SLOTS.into()).chain([Slot(u16::MAX)]).map(place).collect();
        Territories { by_primaries: territories, by_sector, fallbacks }
    }

    /// Moves nodes of zones not yet present to the front, among the first `n`, keeping the walk
    /// order otherwise.
    fn spread(&self, walk: &mut Vec<u32>, n: usize) {
        let zone = |index: u32| self.nodes[index as usize].zone.as_str();
        for place in 1..n.min(walk.len()) {
            let fresh = walk[place..]
                .iter()
                .position(|&candidate| walk[..place].iter().all(|&taken| zone(taken) != zone(candidate)));
            match fresh {
                Some(0) => {}
                Some(further) => {
                    let moved = walk.remove(place + further);
                    walk.insert(place, moved);
                }
                None => break,
            }
        }
    }
}
