//! Tests ring balance over 10,000 random clusters of 4 to 20 nodes: every node's share is within 5% of its
//! target, and a change moves at most 15% more than necessary.
//!
//! Each cluster follows from the previous one by one change: a node joins, leaves or changes its weight.
//! Shares are measured in slots on the production ring.

use merganser_core::base::id::NodeId;
use merganser_core::base::ring::{
    Overlap, ReplicationFactor, Ring, RingArc, RingNode, Transition, VNODES_DEFAULT, balance,
};
use merganser_tests::sim::rng::SeededRng;
use std::collections::BTreeMap;

const CHANGES: u64 = 20;
const COPIES: usize = 3;

/// A family of clusters: the number of initial clusters, the number of zones, and the possible node weights.
type Family = (u64, u64, &'static [f64]);

/// Returns the slots that each node holds before and after a change, and the total that nodes gain.
fn measure(before: &[RingNode], after: &[RingNode]) -> (BTreeMap<NodeId, (f64, f64)>, f64) {
    let ring = Ring::new(before.to_vec()).with_next(Ring::new(after.to_vec()), Transition::default());
    let (mut held, mut moved) = (BTreeMap::<NodeId, (f64, f64)>::new(), 0.0);
    let replicas = ring.replica_map(ReplicationFactor::of(COPIES as u32), None);
    for Overlap { first, last, read, other, .. } in replicas.overlaps(RingArc::WHOLE) {
        let slots = f64::from(last.0 - first.0) + 1.0;
        read.iter().for_each(|node| held.entry(*node).or_default().0 += slots);
        other.iter().for_each(|node| held.entry(*node).or_default().1 += slots);
        moved += slots * other.iter().filter(|node| !read.contains(node)).count() as f64;
    }
    (held, moved)
}

/// Returns the largest relative deviation of a share from its target, and the largest ratio of moved slots to
/// the minimum.
fn worst((clusters, zones, weights): Family) -> (f64, f64) {
    let (mut worst_share, mut worst_move) = (0.0f64, 0.0f64);
    for cluster in 0..clusters {
        let rng = &mut SeededRng::new(cluster).fork(zones + weights.len() as u64 * 10);
        let weight = |rng: &mut SeededRng| weights[rng.below(weights.len() as u64) as usize];
        let node = |rng: &mut SeededRng, zone: u64| {
            RingNode::new(
                NodeId(rng.below(u64::MAX)),
                &format!("z{}", zone % zones),
                weight(rng),
                VNODES_DEFAULT,
            )
        };
        let fewest = if zones == 1 && weights.len() == 1 { 4 } else { 8 };
        let mut nodes: Vec<RingNode> = (0..rng.between(fewest, 20)).map(|zone| node(rng, zone)).collect();
        balance(&mut nodes);
        for _ in 0..CHANGES {
            let (before, count) = (nodes.clone(), nodes.len() as u64);
            let (one, other_weight) = (rng.below(count) as usize, weight(rng));
            let in_zone = |zone: &str| before.iter().filter(|node| node.zone == zone).count();
            let by_size = (0..zones).min_by_key(|zone| in_zone(&format!("z{zone}")));
            if other_weight != nodes[one].weight && rng.chance(400) {
                nodes[one].weight = other_weight;
            } else if count == 20 || (count > fewest && in_zone(&nodes[one].zone) > 2 && rng.chance(500)) {
                nodes.remove(one);
            } else {
                nodes.push(node(rng, by_size.unwrap_or(0)));
            }
            balance(&mut nodes);
            let (held, moved) = measure(&before, &nodes);
            let least: f64 = held.values().map(|(before, after)| (after - before).max(0.0)).sum();
            worst_move = worst_move.max(moved / least);
            let loads = Ring::new(nodes.clone()).loads();
            worst_share = loads.iter().fold(worst_share, |worst, load| worst.max((load - 1.0).abs()));
            if zones == 1 {
                // With one zone the targets are simple, so compare the ring's reported loads with the slot
                // counts.
                let unit = 65_536.0 * COPIES as f64 / nodes.iter().map(|node| node.weight).sum::<f64>();
                let load = |node: &RingNode| held[&node.id].1 / (unit * node.weight);
                assert!(nodes.iter().zip(loads).all(|(node, reported)| (load(node) - reported).abs() < 1e-9));
            }
        }
    }
    (worst_share, worst_move)
}

#[test]
#[ignore = "exhaustive: builds many rings"]
fn exhaustive_shares_are_within_five_percent_and_a_change_moves_little_more_than_it_must() {
    let sorts: [Family; 4] = [(350, 1, &[1.0]), (50, 1, &[1.0, 1.5, 2.0]), (50, 3, &[1.0]), (50, 4, &[1.0])];
    assert_eq!(sorts.iter().map(|sort| sort.0 * CHANGES).sum::<u64>(), 10_000);
    let found = sorts.map(worst);
    println!("{found:?}");
    assert!(found.iter().all(|(share, moved)| *share <= 0.05 && *moved <= 1.15), "{found:?}");
}
