//! Tests the balance of a new cluster's founders.

use super::{Layout, Metadata};
use crate::base::id::NodeId;
use crate::base::ring::{PlanVersion, Ring, RingNode, Slot, TokenFunction, VNODES_DEFAULT};
use crate::base::wire::Reader;
use crate::model::catalog::{Catalog, ClusterSettings, ContextKey, Policy, Protocol, Revision};
use crate::model::config::Member;
use crate::model::request::{Basis, Level};
use crate::model::version::Stamp;
use crate::scenario::{Cluster, values};

const PLAN: PlanVersion = PlanVersion(2);
const BOUND: f64 = 0.05;
/// The fewest founders named n0, n1 and so on whose shares are uneven.
const UNEVEN: usize = 5;

fn founders(count: usize, zones: usize) -> Layout {
    let mut members = Vec::new();
    for index in 0..count {
        let name = format!("n{index}");
        let zone = index.checked_rem(zones).map_or_else(String::new, |zone| format!("z{zone}"));
        let ring = RingNode::new(NodeId::from_name(&name), &zone, 1.0, VNODES_DEFAULT);
        members.push(Member { name, ring });
    }
    Layout::first(&members, TokenFunction::Nested)
}

/// Returns the largest deviation of a node from its fair share.
fn deviation(ring: &Ring) -> f64 {
    ring.loads().iter().map(|load| (load - 1.0).abs()).fold(0.0, f64::max)
}

#[test]
fn many_founders_are_within_five_percent() {
    for zones in [0, 3] {
        let first = founders(140, zones);
        let balanced = first.with_balanced_founders(PLAN).unwrap();
        let (before, after) = (deviation(&first.ring()), deviation(&balanced.ring()));
        println!("140 founders, {zones} zones: {:.2} % off, then {:.2} %", before * 100.0, after * 100.0);
        assert!(before > BOUND && after <= BOUND);
        let bytes = Metadata::first(balanced.clone(), Catalog::default()).encode();
        assert_eq!(Metadata::read(&mut Reader::new(bytes)).unwrap().layout, balanced);
    }
}

#[test]
fn clients_derive_the_same_ring_from_weights() {
    let ring = founders(14, 0).with_balanced_founders(PLAN).unwrap().ring();
    let reported = |node: &RingNode| RingNode::new(node.id, &node.zone, node.trimmed_weight(), node.vnodes);
    let derived = Ring::new(ring.nodes().iter().map(reported).collect());
    for token in Slot::all().map(Slot::first_token) {
        assert_eq!(derived.primaries(token, 3), ring.primaries(token, 3));
    }
}

#[test]
fn other_layouts_stay_as_they_are() {
    let equal_parts = Layout { tokens: TokenFunction::EqualParts, ..founders(UNEVEN, 0) };
    let changed = Layout { plan: PLAN, ..founders(UNEVEN, 0) };
    for layout in [founders(1, 0), founders(3, 0), founders(3, 3), founders(257, 0), equal_parts, changed] {
        assert_eq!(layout.with_balanced_founders(PlanVersion(3)), None);
    }
}

#[test]
fn the_first_keyspace_balances_the_founders() {
    let mut cluster = Cluster::new(UNEVEN);
    assert!(deviation(cluster.nodes[0].ring()) > BOUND);
    cluster.keyspace("k", Policy::Siblings);
    cluster.wrote(0, Level::All, "v", Basis::Blind);
    cluster.boot(1);
    cluster.run_for(3_000);
    // An empty disk begins with the untrimmed ring of its configuration.
    cluster.crash(2, true);
    cluster.disks[2].clear();
    cluster.boot(2);
    cluster.run_for(5_000);
    for node in &cluster.nodes {
        assert!(deviation(node.ring()) <= BOUND && node.metadata().layout.moving.is_none());
    }
    assert_eq!(values(&cluster.get(2, Level::Keyspace)), ["v"]);
}

#[test]
fn an_existing_cluster_keeps_its_placement() {
    let mut cluster = Cluster::new(UNEVEN);
    let settings = ClusterSettings {
        revision: Revision { counter: 2, stamp: Stamp::default(), node: cluster.id(0) },
        protocol: Protocol::NEWEST,
        context_keys: vec![ContextKey::of_secret(b"secret")],
    };
    // This first change has no trims.
    cluster.decree(0, |decree| decree.entries.cluster_settings = Some(settings));
    cluster.run_for(3_000);
    cluster.keyspace("k", Policy::Siblings);
    for node in &cluster.nodes {
        assert_eq!(node.metadata().layout.members, founders(UNEVEN, 0).members);
        assert_eq!(node.ring().version(), PlanVersion::FIRST);
    }
}
