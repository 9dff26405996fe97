//! Tests that zones keep the copies of every slot on different hosts when each host runs several members.

use merganser_core::base::id::NodeId;
use merganser_core::base::ring::{
    Overlap, ReplicationFactor, Ring, RingArc, RingNode, VNODES_DEFAULT, balance,
};
use std::collections::{BTreeMap, BTreeSet};

const COPIES: usize = 3;

/// Returns the number of slots that have all their copies on different hosts.
fn spread_slots(nodes: &[RingNode], host_of: &BTreeMap<NodeId, &str>) -> u64 {
    let ring = Ring::new(nodes.to_vec());
    let replicas = ring.replica_map(ReplicationFactor::of(COPIES as u32), None);
    let mut slots = 0;
    for Overlap { first, last, read, .. } in replicas.overlaps(RingArc::WHOLE) {
        let hosts: BTreeSet<&str> = read.iter().map(|node| host_of[node]).collect();
        if hosts.len() == COPIES {
            slots += u64::from(last.0 - first.0) + 1;
        }
    }
    slots
}

#[test]
fn no_host_has_two_copies() {
    let (mut host_of, mut zoned, mut plain) = (BTreeMap::new(), Vec::new(), Vec::new());
    for host in ["a", "b", "c"] {
        for member in 1..=4 {
            let id = NodeId::from_name(&format!("{host}{member}"));
            host_of.insert(id, host);
            zoned.push(RingNode::new(id, host, 1.0, VNODES_DEFAULT));
            plain.push(RingNode::new(id, "", 1.0, VNODES_DEFAULT));
        }
    }
    let founded = spread_slots(&zoned, &host_of);
    balance(&mut zoned);
    let (balanced, unzoned) = (spread_slots(&zoned, &host_of), spread_slots(&plain, &host_of));
    println!("slots on three hosts: {founded} as founded, {balanced} balanced, {unzoned} without zones");
    assert_eq!((founded, balanced), (65_536, 65_536));
    assert!(unzoned < founded / 2);
}
