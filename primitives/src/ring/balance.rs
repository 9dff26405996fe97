//! Balances the ring, so that each node's share is within 5% of its fair share.
//!
//! A node whose hashed ring tokens give it too much or too little gets a few tokens fewer or more. Tokens are
//! nested, so a trim moves only the keys of the tokens that are added or removed. A node within the bound
//! keeps its trim. Trims are computed once, by `layout::edits`, and stored in the layout, so releases need
//! not agree on this search.
//!
//! Trims assume three copies in each datacenter, and do not even out zones.

use super::{LocalRing, Ring, RingNode, SLOT_BITS, by_datacenter};
use std::collections::BTreeMap;

/// The replication factor for which shares are balanced.
const COPIES: usize = 3;
/// A node is trimmed if its share differs from its fair share by more than this fraction.
const BOUND: f64 = 0.05;
/// The deviation that trimming aims for.
const AIM: f64 = 0.046;
/// Maximum number of search rounds. Each builds one ring.
const ROUNDS_MAX: usize = 24;

/// A factor on a node's weight, in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim(u16);

impl Trim {
    /// No correction.
    pub const NONE: Trim = Trim(1_000);
    /// The range of trims. Larger ones would balance three copies at too high a cost to keyspaces with one or
    /// two.
    const LEAST: u16 = 500;
    const MOST: u16 = 2_000;

    /// Returns `None` if the trim is out of range.
    pub fn of_permille(permille: u16) -> Option<Trim> {
        (Trim::LEAST..=Trim::MOST).contains(&permille).then_some(Trim(permille))
    }

    /// Returns the factor in thousandths.
    pub fn permille(self) -> u16 {
        self.0
    }

    pub(super) fn factor(self) -> f64 {
        f64::from(self.0) / 1_000.0
    }

    fn times(self, factor: f64) -> Trim {
        Trim(((f64::from(self.0) * factor).round() as u16).clamp(Trim::LEAST, Trim::MOST))
    }
}

/// Trims the nodes until each is within 5% of its fair share of its datacenter's keys. If that is impossible,
/// they get the trims that come closest.
pub fn balance(nodes: &mut Vec<RingNode>) {
    let rings = by_datacenter(nodes).into_iter().map(|(name, nodes)| LocalRing::new(name, nodes));
    *nodes = rings.flat_map(balanced).collect();
}

fn balanced(mut ring: LocalRing) -> Vec<RingNode> {
    let mut nodes = Vec::new();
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
            break;
        }
        ring = LocalRing::new(ring.datacenter, next);
    }
    nodes
}

impl Ring {
    /// Returns, for each node by datacenter and id, its share of a keyspace with three copies there divided by
    /// its fair share. It is 1 for a node without weight.
    ///
    /// Zone-aware placement determines what each zone holds. A node's fair share is its part of that by
    /// weight, but at most one copy of each key.
    pub fn loads(&self) -> Vec<f64> {
        self.locals.iter().flat_map(|local| local.loads()).collect()
    }
}

impl LocalRing {
    fn loads(&self) -> Vec<f64> {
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

    /// Returns, for each node, the fraction of all slots of which it is a primary.
    fn shares(&self) -> Vec<f64> {
        let mut shares = vec![0.0; self.nodes.len()];
        self.walk_back(COPIES, |first, last, walk| {
            let share = (f64::from(last.0 - first.0) + 1.0) / f64::from(1 << SLOT_BITS);
            walk.iter().take(COPIES).for_each(|index| shares[*index as usize] += share);
        });
        shares
    }
}

/// Divides `total` in proportion to the weights. No part exceeds 1; the excess goes to the others.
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
