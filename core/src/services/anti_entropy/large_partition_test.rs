//! Tests that repair and tombstone GC read only a small part of a large partition when one of its keys
//! differs or is deleted.

use super::Exchange;
use crate::base::id::{ClientTicket, RequestId};
use crate::base::key;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome, Request};
use crate::model::storage_key;
use crate::protocol::event::{Effect, Event};
use crate::protocol::message::Message;
use crate::scenario::Cluster;
use bytes::Bytes;
use std::cell::Cell;
use std::rc::Rc;

const KEYS: usize = 1_200;
const LARGE_SLOT_KEYS: u64 = 32;

fn item(index: usize) -> Bytes {
    key::joined(b"partition", format!("{index:06}").as_bytes()).expect("a key")
}

fn filled(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(2);
    for node in &mut cluster.nodes {
        node.node_services.config.large_slot_keys = LARGE_SLOT_KEYS;
    }
    cluster.keyspace("k", policy);
    // The scrub reads heads too, so its first pass must be over.
    cluster.rounds(8);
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
        // Each node reads all keys once, when the slot first differs.
        assert!(read.iter().filter(|heads| **heads > KEYS / 4).count() <= 2, "{read:?}");
    }
}

/// Counts the reads of single heads on all nodes from now on.
fn count_head_reads(cluster: &mut Cluster) -> Rc<Cell<usize>> {
    let count = Rc::new(Cell::new(0));
    let shared = count.clone();
    cluster.watcher = Box::new(move |_, effect| {
        shared.set(shared.get() + usize::from(matches!(effect, Effect::ReadHead { .. })));
    });
    count
}

#[test]
fn steady_lww_writes_read_one_head_each() {
    const WRITES: usize = 100;
    let mut cluster = filled(Policy::Lww);
    cluster.heads_read.clear();
    cluster.exchanges.clear();
    let single = count_head_reads(&mut cluster);
    for nth in 0..WRITES {
        // Every other key is new.
        cluster.write(nth / 2 % 2, Level::Count(2), &item(23 * nth), "longer");
        assert!(cluster.nodes.iter().all(|node| node.anti_entropy.stale_leaves() == 0));
        cluster.advance(300);
    }
    let scanned: usize = cluster.heads_read.values().sum();
    println!("{WRITES} writes to 2 replicas: {} heads read, {scanned} scanned", single.get());
    assert_eq!((single.get(), scanned), (2 * WRITES, 0));
    assert!(cluster.exchanges.iter().any(|it| matches!(it, Exchange::Same { .. })));
    cluster.assert_equal(KEYS + WRITES / 2);

    cluster.write(0, Level::Count(2), b"in a small slot", "v");
    cluster.rounds(1);
    cluster.write(0, Level::Count(2), b"in a small slot", "w");
    assert_eq!(single.get(), 2 * WRITES);
}

#[test]
fn overlapping_lww_writes_share_a_head() {
    let mut cluster = filled(Policy::Lww);
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
    for value in ["a", "bb", "ccc"] {
        cluster.write(0, Level::One, &item(0), value);
    }
    let single = count_head_reads(&mut cluster);
    // The oldest write arrives last, and loses.
    cluster.held.rotate_left(1);
    cluster.release();
    cluster.advance(1);
    assert_eq!((single.get(), cluster.nodes[1].anti_entropy.stale_leaves()), (1, 0));
    cluster.assert_equal(KEYS);
}

#[test]
fn a_marker_hint_waits_for_its_lww_write() {
    let mut cluster = filled(Policy::Lww);
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
    let delete = Operation::Delete { basis: Basis::Blind, request_id: RequestId([9; 16]) };
    let request = Request::strict("k".into(), item(0), Level::One, delete);
    cluster.queue.push_back((0, Event::Client { ticket: ClientTicket(u64::MAX), request }));
    cluster.run_until(|it| matches!(it.queue.front(), Some((0, Event::ReadDone { .. }))));
    let head = cluster.queue.pop_front().expect("the head was read");
    let fallback_after_ms = cluster.nodes[0].node_services.config.fallback_after_ms;
    cluster.advance(fallback_after_ms + 1);
    assert!(!cluster.nodes[0].hints.keeps_any());
    cluster.queue.push_back(head);
    cluster.run();
    assert!(cluster.nodes[0].hints.keeps_any());
    assert_eq!(cluster.nodes[0].anti_entropy.stale_leaves(), 0);
}

#[test]
fn an_unreadable_head_does_not_stop_an_lww_write() {
    let mut cluster = filled(Policy::Lww);
    let key = storage_key::object(cluster.nodes[0].catalog().keyspaces["k"].id, &item(1));
    cluster.damage[1].push((key.clone(), storage_key::after(&key)));
    cluster.write(0, Level::Count(2), &item(1), "v");
    assert_eq!(cluster.nodes[1].anti_entropy.stale_leaves(), 1);
    cluster.assert_equal(KEYS + 1);
}

#[test]
fn a_write_in_flight_causes_no_reads() {
    let mut cluster = filled(Policy::Siblings);
    cluster.nodes.iter_mut().for_each(|node| node.node_services.config.hint_bytes_max = 0);
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
    cluster.exchanges.clear();
    cluster.write(0, Level::One, &item(1), "late");
    let begun = cluster.now;
    while !cluster.exchanges.iter().any(|it| matches!(it, Exchange::Leaves { .. })) {
        cluster.advance(50);
        assert!(cluster.now.since(begun) < 30_000);
    }
    cluster.release();
    cluster.rounds(1);
    cluster.assert_equal(KEYS + 1);
    assert!(
        !cluster.exchanges.iter().any(|it| matches!(it, Exchange::AskParts { .. } | Exchange::Keys { .. }))
    );
}

#[test]
fn slow_reads_are_answered_in_pieces() {
    let mut cluster = filled(Policy::Siblings);
    // One page of heads takes longer than a responder may wait.
    let keyspace = cluster.nodes[0].catalog().keyspaces["k"].id;
    let first = storage_key::object(keyspace, &item(0));
    let page_bytes = super::upkeep::PAGE_RECORDS * (first.len() + cluster.disks[0][&first].head.len());
    cluster
        .nodes
        .iter_mut()
        .for_each(|node| node.node_services.config.repair_bytes_per_s = page_bytes as u64 / 5);
    heads_read_for(&mut cluster, 0, 2 * KEYS - 1);
    cluster.rounds(6);
    cluster.assert_equal(KEYS + 1);
    let first_reply = cluster.exchanges.iter().find_map(|it| match it {
        Exchange::Parts { parts, .. } => Some(parts.iter().map(|part| part.keys).sum::<u64>()),
        _ => None,
    });
    assert!(first_reply.is_some_and(|keys| (1..KEYS as u64).contains(&keys)), "{first_reply:?}");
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
