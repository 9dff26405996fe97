//! Scenario tests of the pace of tombstone GC, and of its memory limit.

use super::CollectionView;
use crate::base::ring::PlanVersion;
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{Basis, Level};
use crate::model::storage_key;
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::protocol::message::tombstone_gc::TombstoneGcMessage;
use crate::scenario::Cluster;
use crate::sizes_test::{leave_tombstones, stored};

const TTL_MS: u64 = 10_000;
const PERIOD_MS: u64 = 200;

/// Returns three nodes with this many keys that expire after `TTL_MS`.
fn sessions(policy: Policy, keys: usize) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings { ttl_ms: Some(TTL_MS), ..Settings::new(policy) });
    cluster.run_for(2_000);
    for key in 0..keys {
        cluster.key = format!("session {key}").into();
        cluster.wrote(0, Level::All, "v", Basis::Blind);
    }
    cluster
}

fn sum(cluster: &Cluster, part: fn(CollectionView) -> u64) -> u64 {
    cluster.nodes.iter().map(|node| part(node.collection(cluster.now))).sum()
}

#[test]
fn a_backlog_is_collected_without_pauses() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = sessions(policy, 2_000);
        cluster.run_for(TTL_MS + 2 * PERIOD_MS);
        assert_eq!(stored(&cluster).len(), 0);
        assert!(sum(&cluster, |view| view.rounds) <= 11);
        assert_eq!(sum(&cluster, |view| view.tombstones_known), 0);
    }
}

#[test]
fn a_repeated_close_counts_once() {
    let mut cluster = sessions(Policy::Siblings, 10);
    cluster.holds =
        |_, message| matches!(message, Message::TombstoneGc(_, TombstoneGcMessage::Closed { .. }));
    cluster.run_for(TTL_MS + 10 * PERIOD_MS);
    assert_eq!(sum(&cluster, |view| view.reaped), 30);
}

#[test]
fn expired_keys_count_while_collection_is_blocked() {
    let mut cluster = sessions(Policy::Siblings, 100);
    cluster.isolate(2);
    assert_eq!(sum(&cluster, |view| view.tombstones_known), 0);
    cluster.run_for(TTL_MS + 5_000);
    let metrics = cluster.nodes.iter().flat_map(|node| node.status(cluster.now).metrics);
    let gauges = metrics.filter(|(name, ..)| *name == "tombstones");
    assert_eq!(gauges.map(|(_, _, keys)| keys as u64).sum::<u64>(), 100);
    assert_eq!(cluster.nodes[0].collection(cluster.now).oldest_ms, Some(5_000));
}

#[test]
fn a_full_node_keeps_its_markers_and_waits() {
    let mut cluster = sessions(Policy::Siblings, 1);
    let config = &mut cluster.nodes[1].node_services.config;
    (config.gc_marker_bytes, config.gc_marker_ms) = (1, 20_000);
    let (keyspace, key) = (cluster.nodes[0].catalog().keyspaces["k"].id, cluster.key.clone());
    let record = cluster.disks[0][&storage_key::object(keyspace, &key)].clone();
    cluster.run_for(TTL_MS + 2 * PERIOD_MS);
    assert_eq!(stored(&cluster).len(), 0);

    leave_tombstones(&mut cluster, 10);
    cluster.run_for(2_000);
    let message =
        Message::Replicate { plan: PlanVersion::FIRST, op: None, keyspace, key: key.clone(), record };
    cluster.queue.push_back((1, Event::Message { from: cluster.id(0), message }));
    cluster.run();
    assert!(!stored(&cluster).contains(&key));
    assert_eq!(stored(&cluster).len(), 10);
    assert!(cluster.nodes[1].collection(cluster.now).gc_marker_refusals > 0);
    cluster.run_for(25_000);
    assert!(stored(&cluster).len() < 10, "the first marker has expired");
}
