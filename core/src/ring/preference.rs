//! The preference list: the nodes that a walk clockwise from a token meets, each once.
//!
//! In: a ring and a token. Out: node ids; the first N are the primaries, the rest the stand-ins
//! in their order. Zones: the primaries take a node of a zone not yet present while there is
//! one, so that N copies lie in min(N, zones) zones. The ring is walked once for each N; a request
//! looks its nodes up by binary search. Absent: who is up.

use super::arc::SECTOR_SLOTS;
use super::{Ring, Slot, Token};
use crate::id::NodeId;
use std::sync::Arc;

/// The nodes that are to hold a key, in the order of the walk. Cloning one copies a pointer.
pub type Primaries = Arc<[NodeId]>;

/// The primaries and stand-ins of a slot, by id. While no members change, no other node stores or sends a state of the slot (E14).
pub type Scope = Vec<NodeId>;

/// Slots that follow one another and have the same primaries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Territory {
    /// The first of them.
    pub first: Slot,
    /// The last, included.
    pub last: Slot,
    /// Of all its slots.
    pub primaries: Primaries,
}

/// A key has so many stand-ins at most: no other node ever keeps a copy of it (P2).
pub const STAND_INS_MAX: usize = 8;

/// The placement of all slots for one number of copies.
#[derive(Clone, Debug)]
pub(super) struct Territories {
    by_primaries: Vec<Territory>,
    /// The place of the territory in which each sector begins, and then that of the last one: a request looks at two or three.
    by_sector: Box<[u16]>,
    /// The last slot of each run of slots that have the same stand-ins, and those.
    stand_ins: Vec<(Slot, Box<[NodeId]>)>,
}

impl Ring {
    /// Shows each stretch of slots, from the last one to the first, with the nodes that a walk from there meets, as indices. Of those the
    /// first `n` are spread over zones; stand-ins follow in plain walk order.
    ///
    /// The walk from a point is the walk from the next point with the point's own node put first. So no weights make this quadratic.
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
            // By slot, so that a slot has one list.
            let slot = Token(*token).slot();
            if slot < last {
                show(Slot(slot.0 + 1), last, &walk);
                last = slot;
            }
            let place = walk.iter().position(|met| met == index).expect("the first walk has met every point");
            walk[..=place].rotate_right(1);
        }
        show(Slot(0), last, &walk);
    }

    /// The first `count` nodes of the walk from the slot of `token`, found the plain way.
    #[cfg(test)]
    pub(crate) fn preference(&self, token: Token, n: usize, count: usize) -> Vec<NodeId> {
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

    /// The primaries of `token`: as many as there are to be copies, or all nodes.
    pub fn primaries(&self, token: Token, n: usize) -> &Primaries {
        &self.sides(token.slot()).0.territory(token.slot(), n).primaries
    }

    /// The territory of `slot` by this ring alone. There is one, since the last territory ends with the last slot.
    pub(super) fn territory(&self, slot: Slot, n: usize) -> &Territory {
        let Territories { by_primaries, by_sector, .. } = self.walked(n);
        let sector = usize::from(slot.0 / SECTOR_SLOTS);
        let (first, last) = (usize::from(by_sector[sector]), usize::from(by_sector[sector + 1]));
        &by_primaries[first + by_primaries[first..last].partition_point(|territory| territory.last < slot)]
    }

    /// All slots, in order, in territories that have the same primaries by this ring alone where there are `n` copies of a key.
    pub fn territories(&self, n: usize) -> &[Territory] {
        &self.walked(n).by_primaries
    }

    /// The nodes that stand in for the primaries of `token`, nearest first.
    pub fn stand_ins(&self, token: Token, n: usize) -> &[NodeId] {
        let runs = &self.walked(n).stand_ins;
        let nodes = &runs[runs.partition_point(|(last, _)| *last < token.slot())].1;
        &nodes[..nodes.len().min(self.stand_ins_max)]
    }

    /// The scope of `token` while no members change.
    pub fn scope(&self, token: Token, n: usize) -> Scope {
        let mut scope = [self.primaries(token, n), self.stand_ins(token, n)].concat();
        scope.sort_unstable();
        scope
    }

    /// Whether `node` holds `token` by either ring, or may stand in for those who do.
    pub fn is_in_scope(&self, node: NodeId, token: Token, n: usize) -> bool {
        self.holds(node, token, n) || self.stand_ins(token, n).contains(&node)
    }

    fn walked(&self, n: usize) -> &Territories {
        self.by_copies[self.copies(n)].get_or_init(|| self.walk_all(n))
    }

    fn walk_all(&self, n: usize) -> Territories {
        let mut stand_ins: Vec<(Slot, Box<[NodeId]>)> = Vec::new();
        let mut territories: Vec<Territory> = Vec::new();
        self.walk_back(n, |first, last, walk| {
            let ids = walk.iter().map(|index| self.nodes[*index as usize].id);
            let (primaries, further) = (ids.clone().take(n), ids.skip(n).take(STAND_INS_MAX));
            if stand_ins.last().is_none_or(|(_, nodes)| !further.clone().eq(nodes.iter().copied())) {
                stand_ins.push((last, further.collect()));
            }
            match territories.last_mut() {
                Some(behind) if primaries.clone().eq(behind.primaries.iter().copied()) => {
                    behind.first = first
                }
                _ => territories.push(Territory { first, last, primaries: primaries.collect() }),
            }
        });
        territories.reverse();
        stand_ins.reverse();
        let place = |slot: Slot| territories.partition_point(|territory| territory.last < slot) as u16;
        let by_sector = Slot::all().step_by(SECTOR_SLOTS.into()).chain([Slot(u16::MAX)]).map(place).collect();
        Territories { by_primaries: territories, by_sector, stand_ins }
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
