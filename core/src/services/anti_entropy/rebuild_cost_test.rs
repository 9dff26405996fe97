//! Tests the cost of rebuilding a lost table or disk: each key is sent about once, by one of the other
//! replicas.

use super::anti_entropy_test::{POLICIES, key};
use crate::base::budget::KEY_COST_BYTES;
use crate::model::catalog::Policy;
use crate::model::request::Level;
use crate::model::storage_key;
use crate::protocol::event::{Effect, Event};
use crate::protocol::message::Message;
use crate::scenario::Cluster;
use crate::services::scrub::Check;
use bytes::Bytes;
use std::cell::Cell;
use std::rc::Rc;

const KEYS: usize = 2_000;

/// Returns three nodes that are proven to hold the same keys. The second repairs so slowly that rounds start
/// in the meantime.
fn equal_cluster(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy);
    (0..KEYS).for_each(|i| cluster.write(i % 3, Level::All, &key(i), "v"));
    cluster.run_for(30_000);
    cluster.assert_equal(KEYS);
    cluster.nodes[1].node_services.config.repair_bytes_per_s = 64 << 10;
    cluster.exchanges.clear();
    cluster.checks.clear();
    cluster
}

/// Makes the second node lose all tables of the keyspace.
fn lose_tables(cluster: &mut Cluster) {
    let (from, to) = storage_key::objects(cluster.nodes[0].catalog().keyspaces["k"].id);
    cluster.disks[1].retain(|key, _| !(from <= *key && *key < to));
    cluster.damage[1].push((from.clone(), to.clone()));
    cluster.queue.push_back((1, Event::Damaged { ranges: vec![(from, to)] }));
}

/// Runs until the damaged range is repaired, and returns how long that took.
fn until_repaired(cluster: &mut Cluster) -> u64 {
    let begun = cluster.now;
    while !cluster.damage[1].is_empty() {
        cluster.run_for(1_000);
        assert!(cluster.now.since(begun) < 200_000, "{:?}", cluster.nodes[1].scrub());
    }
    cluster.now.since(begun)
}

/// Returns the number of states sent by anti-entropy, and of records sent to rebuild a range.
fn sent(cluster: &Cluster) -> (usize, usize) {
    let records = |check: &Check| match check {
        Check::Fetched { records, .. } => records.len(),
        _ => 0,
    };
    (cluster.states_sent(), cluster.checks.iter().map(records).sum())
}

#[test]
#[ignore = "long: repairs many keys"]
fn a_lost_table_is_taken_once_from_the_others_together() {
    for policy in POLICIES {
        let mut cluster = equal_cluster(policy());
        lose_tables(&mut cluster);
        let took_ms = until_repaired(&mut cluster);
        assert!((25_000..50_000).contains(&took_ms), "as fast as the rate limit allows: {took_ms} ms");
        cluster.run_for(60_000);
        assert_eq!(sent(&cluster), (0, KEYS), "{:?}", policy());
        cluster.assert_equal(KEYS);
        let counted: u64 =
            [0, 2].map(|node| cluster.nodes[node].node_services.counters.exchange_keys_sent).iter().sum();
        assert_eq!(counted, KEYS as u64, "the metric counts the rebuilt keys");
    }
}

#[test]
fn a_repair_that_had_to_stop_goes_on_where_it_was() {
    let mut cluster = equal_cluster(Policy::Siblings);
    lose_tables(&mut cluster);
    cluster.run_for(15_000);
    let (_, before) = sent(&cluster);
    assert!((KEYS / 4..KEYS).contains(&before), "{before}");
    cluster.isolate(2);
    cluster.link(1, 2, false);
    cluster.run_for(60_000);
    assert!(!cluster.damage[1].is_empty(), "an unreachable replica may hold the only copy of a key");
    cluster.blocked_links.clear();
    cluster.link(1, 2, true);
    until_repaired(&mut cluster);
    cluster.run_for(60_000);
    cluster.assert_equal(KEYS);
    let (by_exchanges, by_rebuild) = sent(&cluster);
    assert!(
        by_exchanges == 0 && by_rebuild <= KEYS + 256,
        "{by_exchanges} {by_rebuild}: a page more at most"
    );
}

#[test]
fn what_only_one_of_the_others_holds_is_there_when_the_range_is_given_up() {
    for policy in POLICIES {
        let mut cluster = equal_cluster(policy());
        cluster.nodes.iter_mut().for_each(|node| node.node_services.config.hint_bytes_max = 0);
        // Each of the other two nodes gets new keys and new versions.
        let newer: Vec<(usize, usize)> =
            (0..40).map(|i| (if i % 2 == 0 { 0 } else { 2 }, KEYS - 20 + i)).collect();
        for (node, i) in &newer {
            cluster.isolate(*node);
            cluster.write(*node, Level::One, &key(*i), "newer");
            cluster.blocked_links.clear();
        }
        let keyspace = cluster.nodes[0].catalog().keyspaces["k"].id;
        let storage_key = |i: &usize| -> Bytes { storage_key::object(keyspace, &key(*i)) };
        let held: Vec<_> =
            newer.iter().map(|(node, i)| cluster.disks[*node][&storage_key(i)].clone()).collect();
        lose_tables(&mut cluster);
        until_repaired(&mut cluster);
        for ((_, i), held) in newer.iter().zip(held) {
            assert_eq!(cluster.disks[1].get(&storage_key(i)), Some(&held), "{:?} {i}", policy());
        }
        cluster.run_for(60_000);
        cluster.assert_equal(KEYS + 20);
    }
}

#[test]
#[ignore = "long: repairs many keys"]
fn a_replaced_disk_is_rebuilt_with_each_key_about_once() {
    for policy in POLICIES {
        let mut cluster = equal_cluster(policy());
        cluster.crash(1, true);
        cluster.disks[1].clear();
        cluster.boot(1);
        let begun = cluster.now;
        while cluster.nodes[1].is_rebuilding() {
            cluster.run_for(1_000);
            assert!(cluster.now.since(begun) < 60_000);
        }
        cluster.run_for(60_000);
        cluster.assert_equal(KEYS);
        let (by_exchanges, by_rebuild) = sent(&cluster);
        assert!(
            (KEYS..KEYS * 11 / 10).contains(&by_exchanges) && by_rebuild == 0,
            "{by_exchanges} {by_rebuild}"
        );
    }
}

/// Large enough that the hashes, which cost 2 KB for each branch however few keys it has, are a small part.
const VALUE_BYTES: usize = 60_000;
/// At this rate the rebuild lasts longer than a period, so the peers begin rounds of their own.
const PULL_BYTES_PER_S: u64 = 768 << 10;

/// Returns a cluster whose second node has just lost about 240 values.
fn slow_rebuild(nodes: usize) -> Cluster {
    let (mut cluster, value) = (Cluster::new(nodes), "v".repeat(VALUE_BYTES));
    cluster.keyspace("k", Policy::Siblings);
    (0..80 * nodes).for_each(|i| cluster.write(0, Level::All, &key(i), &value));
    cluster.run_for(1_000);
    cluster.crash(1, true);
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.nodes[1].node_services.config.transfer_bytes_per_s = PULL_BYTES_PER_S;
    cluster
}

#[test]
fn a_new_disk_pulls_each_byte_once_at_its_own_rate() {
    let many = if merganser_long_tests::exhaustive() { 12 } else { 6 };
    for nodes in [3, many] {
        let mut cluster = slow_rebuild(nodes);
        let (begun, receiver, received) = (cluster.now, cluster.id(1), Rc::new(Cell::new(0_usize)));
        let counted = Rc::clone(&received);
        cluster.watcher = Box::new(move |_, effect| {
            if let Effect::Send { to, message: message @ Message::Tree(..) } = effect
                && *to == receiver
            {
                counted.set(counted.get() + message.encode().len());
            }
        });
        while cluster.nodes[1].is_rebuilding() {
            cluster.run_for(50);
            assert!(cluster.now.since(begun) < 60_000);
        }
        let keys = cluster.disks[1].keys().filter_map(storage_key::parse_object).count();
        let (sent, stored, took_ms) = (received.get(), keys * VALUE_BYTES, cluster.now.since(begun));
        let due_ms = (stored + keys * KEY_COST_BYTES) as u64 * 1_000 / PULL_BYTES_PER_S;
        println!(
            "{nodes} nodes: {sent} bytes sent for {stored}, in {took_ms} ms; the rate needs {due_ms} ms"
        );
        assert!((stored..stored * 11 / 10).contains(&sent));
        assert!((due_ms * 7 / 10..due_ms * 3 / 2).contains(&took_ms));
    }
}

#[test]
fn a_rebuild_reports_its_progress() {
    let progress = |cluster: &Cluster| {
        let metrics = cluster.nodes[1].status(cluster.now).metrics;
        ["rebuild_copied_percent", "rebuild_left_ms"]
            .map(|name| metrics.iter().find(|metric| metric.0 == name).unwrap().2 as u64)
    };
    let mut cluster = slow_rebuild(3);
    // With one peer, the rebuild copies everything but cannot end.
    cluster.crash(2, true);
    cluster.run_for(5_000);
    let [copied, left_ms] = progress(&cluster);
    assert!((20..95).contains(&copied) && (1..30_000).contains(&left_ms), "{copied} %, {left_ms} ms");
    cluster.run_for(25_000);
    assert_eq!(progress(&cluster), [100, 0]);
}
