//! Shares within 5 % of their due (E36): a node whose hashed tokens give it too much or too little gets a few tokens fewer or more.
//!
//! Tokens are nested, so a trim moves only the keys of the tokens that come or go. A node within the bound keeps the trim that it has.
//! Trims are worked out once and kept in the layout, so no two releases have to agree on this search. In: nodes. Out: their trims. Absent:
//! when a cluster is balanced (`layout::edits`).

use super::{Ring, RingNode, SLOT_BITS};
use std::collections::BTreeMap;

/// Shares are evened for keyspaces of so many copies.
const COPIES: usize = 3;
/// A node is trimmed if its share is further than this from its due,
const BOUND: f64 = 0.05;
/// and then until it is about so far.
const AIM: f64 = 0.046;
/// Each round builds one ring.
const ROUNDS_MAX: usize = 24;

/// A factor on a node's weight, in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim(u16);

impl Trim {
    /// The weight as it is.
    pub const NONE: Trim = Trim(1_000);
    /// Further trims would even three copies at too high a price for keyspaces of one or two.
    const LEAST: u16 = 500;
    const MOST: u16 = 2_000;

    /// None: no trim is so large or so small.
    pub(crate) fn of_permille(permille: u16) -> Option<Trim> {
        (Trim::LEAST..=Trim::MOST).contains(&permille).then_some(Trim(permille))
    }

    pub(crate) fn permille(self) -> u16 {
        self.0
    }

    pub(super) fn factor(self) -> f64 {
        f64::from(self.0) / 1_000.0
    }

    fn times(self, factor: f64) -> Trim {
        Trim(((f64::from(self.0) * factor).round() as u16).clamp(Trim::LEAST, Trim::MOST))
    }
}

/// Trims these nodes until each holds its due within 5 %. Where that cannot be, they get the trims that come nearest.
pub fn balance(nodes: &mut Vec<RingNode>) {
    let mut ring = Ring::new(nodes.clone());
    let mut least_excess = f64::INFINITY;
    for _ in 0..ROUNDS_MAX {
        let loads = ring.loads();
        let excess: f64 = loads.iter().map(|load| ((load - 1.0).abs() - BOUND).max(0.0)).sum();
        if excess < least_excess {
            least_excess = excess;
            nodes.clone_from(&ring.nodes);
        }
        let trimmed = |(node, load): (&RingNode, f64)| match (load - 1.0).abs() > BOUND {
            true => {
                RingNode { trim: node.trim.times((1.0 + AIM.copysign(load - 1.0)) / load), ..node.clone() }
            }
            false => node.clone(),
        };
        let next: Vec<RingNode> = ring.nodes.iter().zip(loads).map(trimmed).collect();
        if next == ring.nodes {
            return;
        }
        ring = Ring::new(next);
    }
}

impl Ring {
    /// What each of [`Ring::nodes`] holds of a keyspace of three copies, in parts of its due; 1 for a node without weight.
    ///
    /// The rule of zones decides what a zone holds. A node is due its part of that by weight, and one copy of each key at most.
    pub fn loads(&self) -> Vec<f64> {
        let shares = self.shares();
        let mut zones: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.weight > 0.0) {
            zones.entry(&node.zone).or_default().push(index);
        }
        let mut loads = vec![1.0; self.nodes.len()];
        for zone in zones.values() {
            let weights: Vec<f64> = zone.iter().map(|index| self.nodes[*index].weight).collect();
            let dues = divide(zone.iter().map(|index| shares[*index]).sum(), &weights);
            zone.iter()
                .zip(dues)
                .filter(|(_, due)| *due > 0.0)
                .for_each(|(index, due)| loads[*index] = shares[*index] / due);
        }
        loads
    }

    /// Of which part of all slots each node is a primary.
    fn shares(&self) -> Vec<f64> {
        let mut shares = vec![0.0; self.nodes.len()];
        self.walk_back(COPIES, |first, last, walk| {
            let share = (f64::from(last.0 - first.0) + 1.0) / f64::from(1 << SLOT_BITS);
            walk.iter().take(COPIES).for_each(|index| shares[*index as usize] += share);
        });
        shares
    }
}

/// Parts of `total` in proportion to these weights, none above 1: what one cannot take goes to the others.
fn divide(mut total: f64, weights: &[f64]) -> Vec<f64> {
    let mut heaviest_first: Vec<usize> = (0..weights.len()).collect();
    heaviest_first.sort_by(|a, b| weights[*b].total_cmp(&weights[*a]));
    let (mut parts, mut weight_left) = (vec![0.0; weights.len()], weights.iter().sum::<f64>());
    for index in heaviest_first {
        parts[index] = (total * weights[index] / weight_left).min(1.0);
        total -= parts[index];
        weight_left -= weights[index];
    }
    parts
}
