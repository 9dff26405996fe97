//! Tests that repair and tombstone GC read only a small part of a large partition when one of its keys
//! differs or is deleted.

use crate::base::id::RequestId;
use crate::base::key;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome};
use crate::scenario::Cluster;
use bytes::Bytes;

const KEYS: usize = 1_200;

fn item(index: usize) -> Bytes {
    key::joined(b"partition", format!("{index:06}").as_bytes()).expect("a key")
}

fn filled(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(2);
    cluster.keyspace("k", policy);
    cluster.rounds(1);
    (0..KEYS).for_each(|index| cluster.write(0, Level::Count(2), &item(2 * index), "v"));
    cluster.rounds(1);
    cluster
}

/// Writes a key on one node only, without a hint. Returns how many heads all nodes read until they are equal
/// again.
fn heads_read_for(cluster: &mut Cluster, node: usize, index: usize) -> usize {
    cluster.nodes[node].node_services.config.hint_bytes_max = 0;
    cluster.heads_read.clear();
    cluster.isolate(node);
    cluster.write(node, Level::One, &item(index), "late");
    cluster.blocked_links.clear();
    cluster.rounds(2);
    cluster.heads_read.values().sum()
}

#[test]
fn a_large_partition_is_read_once_and_then_only_where_it_was_written() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = filled(policy);
        let read: Vec<usize> =
            (0..12).map(|nth| heads_read_for(&mut cluster, nth % 2, 1 + 190 * nth)).collect();
        cluster.assert_equal(KEYS + read.len());
        // Each node compares all keys once, when one of its own rounds first finds a difference.
        assert!(read.iter().filter(|heads| **heads > KEYS / 4).count() <= 2, "{read:?}");
    }
}

#[test]
fn a_replica_that_lost_a_large_partition_gets_it_back_whatever_its_peer_remembers() {
    let mut cluster = filled(Policy::Siblings);
    (0..4).for_each(|nth| _ = heads_read_for(&mut cluster, nth % 2, 1 + 2 * nth));
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.rounds(2);
    cluster.assert_equal(KEYS + 4);
}

#[test]
fn a_deleted_key_of_a_large_partition_is_collected_by_reading_that_key() {
    let mut cluster = filled(Policy::Siblings);
    cluster.heads_read.clear();
    cluster.key = item(2 * KEYS - 10);
    let basis = Basis::Context(cluster.get(0, Level::Count(2)).context);
    let deleted =
        cluster.request(0, Level::Count(2), Operation::Delete { basis, request_id: RequestId([7; 16]) });
    assert!(matches!(deleted, Outcome::Wrote(_)), "{deleted:?}");
    cluster.rounds(1);
    cluster.assert_equal(KEYS - 1);
    assert!(cluster.heads_read.values().sum::<usize>() < 10, "{:?}", cluster.heads_read);
}
