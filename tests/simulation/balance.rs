//! E36 over 10,000 random clusters of 4 to 20 nodes: how even the shares are, and what the change that led to each one has moved.
//!
//! Each cluster comes of the one before by one change: a node comes, goes, or gets another weight. In: dice. Out: rings of the production
//! code, measured in slots. Absent: keys; the phases of a change.

use merganser_core::id::NodeId;
use merganser_core::ring::{Overlap, Passage, Ring, RingArc, RingNode, VNODES_DEFAULT, balance};
use merganser_tests::sim::dice::Dice;
use std::collections::BTreeMap;

const CHANGES: u64 = 20;
const COPIES: usize = 3;

/// A sort of cluster: how many begin, their zones, and the weights of their nodes.
type Sort = (u64, u64, &'static [f64]);

/// The slots that each node holds before and after, and those that any node gains.
fn measure(before: &[RingNode], after: &[RingNode]) -> (BTreeMap<NodeId, (f64, f64)>, f64) {
    let ring = Ring::new(before.to_vec()).beside(Ring::new(after.to_vec()), Passage::default());
    let (mut held, mut moved) = (BTreeMap::<NodeId, (f64, f64)>::new(), 0.0);
    for Overlap { first, last, read, other, .. } in ring.overlaps(RingArc::WHOLE, COPIES) {
        let slots = f64::from(last.0 - first.0) + 1.0;
        read.iter().for_each(|node| held.entry(*node).or_default().0 += slots);
        other.iter().for_each(|node| held.entry(*node).or_default().1 += slots);
        moved += slots * other.iter().filter(|node| !read.contains(node)).count() as f64;
    }
    (held, moved)
}

/// The worst share in parts of its due, less 1; and the most that a change has moved in parts of the least possible.
fn worst((clusters, zones, weights): Sort) -> (f64, f64) {
    let (mut worst_share, mut worst_move) = (0.0f64, 0.0f64);
    for cluster in 0..clusters {
        let dice = &mut Dice::new(cluster).fork(zones + weights.len() as u64 * 10);
        let weight = |dice: &mut Dice| weights[dice.below(weights.len() as u64) as usize];
        let node = |dice: &mut Dice, zone: u64| {
            RingNode::new(
                NodeId(dice.below(u64::MAX)),
                &format!("z{}", zone % zones),
                weight(dice),
                VNODES_DEFAULT,
            )
        };
        let fewest = if zones == 1 && weights.len() == 1 { 4 } else { 8 };
        let mut nodes: Vec<RingNode> = (0..dice.between(fewest, 20)).map(|zone| node(dice, zone)).collect();
        balance(&mut nodes);
        for _ in 0..CHANGES {
            let (before, count) = (nodes.clone(), nodes.len() as u64);
            let (one, other_weight) = (dice.below(count) as usize, weight(dice));
            let in_zone = |zone: &str| before.iter().filter(|node| node.zone == zone).count();
            let by_size = (0..zones).min_by_key(|zone| in_zone(&format!("z{zone}")));
            if other_weight != nodes[one].weight && dice.chance(400) {
                nodes[one].weight = other_weight;
            } else if count == 20 || (count > fewest && in_zone(&nodes[one].zone) > 2 && dice.chance(500)) {
                nodes.remove(one);
            } else {
                nodes.push(node(dice, by_size.unwrap_or(0)));
            }
            balance(&mut nodes);
            let (held, moved) = measure(&before, &nodes);
            let least: f64 = held.values().map(|(before, after)| (after - before).max(0.0)).sum();
            worst_move = worst_move.max(moved / least);
            let loads = Ring::new(nodes.clone()).loads();
            worst_share = loads.iter().fold(worst_share, |worst, load| worst.max((load - 1.0).abs()));
            if zones == 1 {
                // The due of these is plain, so what the ring says of itself is held against the slots.
                let unit = 65_536.0 * COPIES as f64 / nodes.iter().map(|node| node.weight).sum::<f64>();
                let load = |node: &RingNode| held[&node.id].1 / (unit * node.weight);
                assert!(nodes.iter().zip(loads).all(|(node, told)| (load(node) - told).abs() < 1e-9));
            }
        }
    }
    (worst_share, worst_move)
}

#[test]
fn shares_are_within_five_percent_and_a_change_moves_little_more_than_it_must() {
    let sorts: [Sort; 4] = [(350, 1, &[1.0]), (50, 1, &[1.0, 1.5, 2.0]), (50, 3, &[1.0]), (50, 4, &[1.0])];
    assert_eq!(sorts.iter().map(|sort| sort.0 * CHANGES).sum::<u64>(), 10_000);
    let found = sorts.map(worst);
    println!("{found:?}");
    assert!(found.iter().all(|(share, moved)| *share <= 0.05 && *moved <= 1.15), "{found:?}");
}
