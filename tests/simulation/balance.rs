//! E36 over 10,000 clusters of 4 to 20 equal nodes without zones: what a change moves, and how even the shares are.
//!
//! In: names. Out: rings of the production code, measured in slots. Absent: keys; the phases of a change. The design asks for every share
//! within 5 % of its due. Hashed tokens do not reach that, and the bounds here are what `docs/members.md` says instead.

use merganser_core::id::NodeId;
use merganser_core::ring::{Ring, RingNode, SLOT_BITS, Territory, VNODES_DEFAULT};

const CLUSTERS: u64 = 10_000;
const COPIES: usize = 3;

/// The share of all keys that a node holds, in parts of its due.
fn held(ring: &Ring, node: NodeId) -> f64 {
    let own = ring.territories(COPIES).iter().filter(|territory| territory.primaries.contains(&node));
    let slots: u32 = own.map(|Territory { first, last, .. }| u32::from(last.0 - first.0) + 1).sum();
    f64::from(slots) / f64::from(1u32 << SLOT_BITS) * ring.nodes().len() as f64 / COPIES as f64
}

#[test]
fn a_node_that_comes_or_goes_moves_little_more_than_its_due_and_most_shares_are_even() {
    let mut shares = Vec::new();
    for cluster in 0..CLUSTERS {
        let node = |number| {
            RingNode::new(NodeId::from_name(&format!("host-{cluster}-{number}")), "", 1.0, VNODES_DEFAULT)
        };
        let nodes: Vec<RingNode> = (0..4 + cluster % 17).map(node).collect();
        let (last, others) = nodes.split_last().expect("there are four at least");
        let (without, with) = (Ring::new(others.to_vec()), Ring::new(nodes.clone()));
        // Both rings change their primaries only where a territory of one of them begins.
        for territory in without.territories(COPIES).iter().chain(with.territories(COPIES)) {
            let [before, after] =
                [&without, &with].map(|ring| ring.primaries(territory.first.first_token(), COPIES));
            assert!(after.iter().all(|node| *node == last.id || before.contains(node)), "cluster {cluster}");
        }
        // So what the last node holds is all that moves.
        assert!(held(&with, last.id) <= 1.15, "cluster {cluster}");
        shares.extend(nodes.iter().map(|node| held(&with, node.id)));
    }
    let within = |bound: f64| shares.iter().filter(|share| (*share - 1.0).abs() <= bound).count();
    assert!(within(0.05) * 10 >= shares.len() * 9, "{} of {}", within(0.05), shares.len());
    assert_eq!(within(0.15), shares.len());
}
