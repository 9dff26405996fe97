//! The preference list: the nodes that a walk clockwise from a token meets, each once.
//!
//! In: a ring and a token. Out: node ids; the first N are the primaries, the rest the stand-ins
//! in their order. Zones: the primaries take a node of a zone not yet present while there is
//! one, so that N copies lie in min(N, zones) zones. The ring is walked once for each N; a request
//! looks its nodes up by binary search. Absent: who is up.

use super::{Ring, Slot, Token};
use crate::id::NodeId;
use std::sync::Arc;

/// The nodes that are to hold a key, in the order of the walk. Cloning one copies a pointer.
pub type Primaries = Arc<[NodeId]>;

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
    /// The last slot of each run of slots that have the same stand-ins, and those.
    stand_ins: Vec<(Slot, Box<[NodeId]>)>,
}

impl Ring {
    /// The first `count` nodes of the walk from the slot of `token`, fewer if the ring has fewer. Of them,
    /// the first `n` are spread over zones; stand-ins follow in plain walk order.
    pub(crate) fn preference(&self, token: Token, n: usize, count: usize) -> Vec<NodeId> {
        let count = count.min(self.holders);
        let mut walk: Vec<u32> = Vec::with_capacity(count);
        let zoned = self.nodes.iter().any(|node| !node.zone.is_empty());
        let wanted = if zoned { self.holders } else { count };
        // By slot, so that a slot has one list.
        let from = token.slot().first_token().0;
        let start = self.points.partition_point(|(point, _)| *point < from);
        for step in 0..self.points.len() {
            if walk.len() == wanted {
                break;
            }
            let (_, index) = self.points[(start + step) % self.points.len()];
            if !walk.contains(&index) {
                walk.push(index);
            }
        }
        if zoned {
            self.spread(&mut walk, n);
        }
        walk.truncate(count);
        walk.into_iter().map(|index| self.nodes[index as usize].id).collect()
    }

    /// The primaries of `token`: as many as there are to be copies, or all nodes.
    pub fn primaries(&self, token: Token, n: usize) -> &Primaries {
        &self.territories_from(token.slot(), n)[0].primaries
    }

    /// The territory of `slot`, and those behind it. The list is never empty, since the last territory ends with the last slot.
    pub(crate) fn territories_from(&self, slot: Slot, n: usize) -> &[Territory] {
        let territories = self.territories(n);
        &territories[territories.partition_point(|territory| territory.last < slot)..]
    }

    /// All slots, in order, in territories that have the same primaries where there are `n` copies of a key.
    pub fn territories(&self, n: usize) -> &[Territory] {
        &self.walked(n).by_primaries
    }

    /// The nodes that stand in for the primaries of `token`, nearest first.
    pub fn stand_ins(&self, token: Token, n: usize) -> &[NodeId] {
        let runs = &self.walked(n).stand_ins;
        &runs[runs.partition_point(|(last, _)| *last < token.slot())].1
    }

    fn walked(&self, n: usize) -> &Territories {
        self.by_copies[self.copies(n)].get_or_init(|| self.walk_all(n))
    }

    fn walk_all(&self, n: usize) -> Territories {
        let mut stand_ins: Vec<(Slot, Box<[NodeId]>)> = Vec::new();
        let mut territories: Vec<Territory> = Vec::new();
        let mut next = Some(Slot(0));
        while let Some(first) = next {
            let from = first.first_token().0;
            // Slots up to that of the first point not before them begin their walk at it.
            let point = self.points.get(self.points.partition_point(|(point, _)| *point < from));
            let last = point.map_or(Slot(u16::MAX), |(point, _)| Token(*point).slot());
            let mut primaries = self.preference(first.first_token(), n, n + STAND_INS_MAX);
            let further = primaries.split_off(n.min(primaries.len()));
            match stand_ins.last_mut() {
                Some((end, nodes)) if nodes[..] == further => *end = last,
                _ => stand_ins.push((last, further.into())),
            }
            match territories.last_mut() {
                Some(territory) if territory.primaries[..] == primaries => territory.last = last,
                _ => territories.push(Territory { first, last, primaries: primaries.into() }),
            }
            next = last.0.checked_add(1).map(Slot);
        }
        Territories { by_primaries: territories, stand_ins }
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
