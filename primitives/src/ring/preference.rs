//! The preference list: the distinct nodes that a clockwise walk from a ring token meets.
//!
//! The first N are the primaries, and the rest are the fallback replicas, in order. With zones, the primaries
//! prefer nodes of zones that are not represented yet, so N copies lie in min(N, zones) zones. The ring is
//! walked once for each N, and a request finds its nodes by binary search.

use super::arc::SECTOR_SLOTS;
use super::{LocalRing, Ring, RingToken, Slot};
use crate::id::NodeId;
use std::collections::BTreeSet;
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

/// Maximum number of fallback replicas of a key in one datacenter. No node beyond them ever stores a copy of it (P2).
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

impl Territories {
    /// Indexes territories and runs of fallback replicas, both in ring order.
    fn new(by_primaries: Vec<Territory>, fallbacks: Vec<(Slot, Box<[NodeId]>)>) -> Territories {
        let place = |slot: Slot| by_primaries.partition_point(|territory| territory.last < slot) as u16;
        let by_sector = Slot::all().step_by(SECTOR_SLOTS.into()).chain([Slot(u16::MAX)]).map(place).collect();
        Territories { by_primaries, by_sector, fallbacks }
    }

    /// Concatenates the replicas of several datacenters, with at most `fallbacks_max` fallback replicas from each.
    pub(super) fn combine(parts: &[&Territories], fallbacks_max: usize) -> Territories {
        let ends = |of: &dyn Fn(&Territories) -> Vec<Slot>| -> BTreeSet<Slot> {
            parts.iter().flat_map(|part| of(part)).collect()
        };
        let mut territories: Vec<Territory> = Vec::new();
        for last in ends(&|part| part.by_primaries.iter().map(|territory| territory.last).collect()) {
            let first = territories.last().map_or(Slot(0), |before| Slot(before.last.0 + 1));
            let primaries = parts.iter().flat_map(|part| part.at(last).primaries.iter().copied()).collect();
            territories.push(Territory { first, last, primaries });
        }
        let fallbacks =
            ends(&|part| part.fallbacks.iter().map(|(last, _)| *last).collect()).into_iter().map(|last| {
                (
                    last,
                    parts
                        .iter()
                        .flat_map(|part| part.fallbacks(last).iter().take(fallbacks_max))
                        .copied()
                        .collect(),
                )
            });
        Territories::new(territories, fallbacks.collect())
    }

    pub(super) fn all(&self) -> &[Territory] {
        &self.by_primaries
    }

    /// Returns the territory of a slot. It exists, because the last territory ends with the last slot.
    pub(super) fn at(&self, slot: Slot) -> &Territory {
        let Territories { by_primaries, by_sector, .. } = self;
        let sector = usize::from(slot.0 / SECTOR_SLOTS);
        let (first, last) = (usize::from(by_sector[sector]), usize::from(by_sector[sector + 1]));
        &by_primaries[first + by_primaries[first..last].partition_point(|territory| territory.last < slot)]
    }

    pub(super) fn fallbacks(&self, slot: Slot) -> &[NodeId] {
        &self.fallbacks[self.fallbacks.partition_point(|(last, _)| *last < slot)].1
    }
}

/// Lookups in a ring of one datacenter, which is what a client sees. Nodes use a
/// [`ReplicaMap`](super::ReplicaMap).
impl Ring {
    /// Returns the `n` primaries of `token` that are read, or all nodes if there are fewer.
    pub fn primaries(&self, token: RingToken, n: usize) -> &Primaries {
        let moved = self.next().filter(|(_, passage)| passage.reads_next.contains(token.slot()));
        &moved.map_or(self, |(next, _)| next).locals[0].walked(n).at(token.slot()).primaries
    }

    /// Returns the fallback replicas of `token`, nearest first.
    pub fn fallbacks(&self, token: RingToken, n: usize) -> &[NodeId] {
        let nodes = self.locals[0].walked(n).fallbacks(token.slot());
        &nodes[..nodes.len().min(self.fallbacks_max)]
    }

    /// Returns the first `count` nodes of the walk from the slot of `token`. This is the naive reference
    /// implementation, which tests compare the precomputed lists with.
    pub fn preference(&self, token: RingToken, n: usize, count: usize) -> Vec<NodeId> {
        let ring = &self.locals[0];
        let start = ring.points.partition_point(|(point, _)| *point < token.slot().first_token().0);
        let mut walk = Vec::new();
        for (_, index) in ring.points[start..].iter().chain(&ring.points[..start]) {
            if walk.len() == ring.holders {
                break;
            } else if !walk.contains(index) {
                walk.push(*index);
            }
        }
        ring.spread(&mut walk, n);
        walk.into_iter().take(count).map(|index| ring.ids[index as usize]).collect()
    }
}

impl LocalRing {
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

    /// Returns the placement of `n` copies.
    pub(super) fn walked(&self, n: usize) -> &Territories {
        self.by_copies[n.min(self.holders)].get_or_init(|| self.walk_all(n))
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
        Territories::new(territories, fallbacks)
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
