//! Tests that a rebuild ends although leaves are never equal, and that it does not end without a key.

use super::Exchange;
use super::unproven::Unproven;
use crate::base::id::Millis;
use crate::base::key;
use crate::base::ring::Slot;
use crate::model::catalog::Policy;
use crate::model::request::Level;
use crate::model::storage_key;
use crate::protocol::admin::AdminRequest;
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::scenario::Cluster;
use bytes::Bytes;

const KEYS: usize = 100;
const STEPS_MAX: usize = 1_200;

fn item(index: usize) -> Bytes {
    key::joined(b"partition", format!("{index:06}").as_bytes()).expect("a key")
}

fn stored_item(cluster: &Cluster, index: usize) -> Bytes {
    storage_key::object(cluster.nodes[0].catalog().keyspaces["k"].id, &item(index))
}

/// Fills one slot on two nodes, and replaces the second node's disk.
fn rebuilding(mut cluster: Cluster, policy: Policy) -> Cluster {
    cluster.keyspace("k", policy);
    cluster.run_for(1_000);
    (0..KEYS).for_each(|index| cluster.write(index % 2, Level::One, &item(index), "v"));
    cluster.nodes[0].node_services.config.hint_bytes_max = 0;
    cluster.disks[1].clear();
    cluster.boot(1);
    assert!(cluster.nodes[1].is_rebuilding());
    cluster
}

#[track_caller]
fn advance_until(cluster: &mut Cluster, condition: impl Fn(&Cluster) -> bool) {
    for _ in 0..STEPS_MAX {
        if condition(cluster) {
            return;
        }
        cluster.advance(50);
    }
    panic!("the condition never held");
}

/// Makes one key unreadable on the first node, as soon as a message is held. The rebuild must wait for that key.
fn assert_waits_for_damage(mut cluster: Cluster, holds: fn(usize, &Message) -> bool) {
    cluster.holds = holds;
    advance_until(&mut cluster, |it| !it.held.is_empty());
    let lost = stored_item(&cluster, 1);
    cluster.damage[0].push((lost.clone(), storage_key::after(&lost)));
    // The scrub would otherwise give the key up, because no other replica has it.
    cluster.holds = |_, message| matches!(message, Message::Scrub(..));
    cluster.queue.extend(cluster.held.drain(..));
    cluster.run_for(2_000);
    assert!(cluster.nodes[1].is_rebuilding() && !cluster.disks[1].contains_key(&lost));
    cluster.damage[0].clear();
    cluster.release();
    advance_until(&mut cluster, |it| !it.nodes[1].is_rebuilding());
    cluster.assert_equal(KEYS);
}

fn lists_keys(_: usize, message: &Message) -> bool {
    matches!(message, Message::Tree(_, Exchange::Keys { .. }))
}

fn asks_for_states(_: usize, message: &Message) -> bool {
    matches!(message, Message::Tree(_, Exchange::AskStates { .. }))
}

#[test]
fn a_leaf_counts_in_either_reply() {
    let mut unproven = Unproven::new(false);
    assert_eq!(unproven.compared(Millis(1), 0, &[Slot(1)]), None);
    assert_eq!(unproven.repaired(Slot(1)), None);
    assert_eq!(unproven.compared(Millis(2), 0, &[Slot(1), Slot(2)]), None);
    assert_eq!(unproven.compared(Millis(3), 0, &[Slot(2)]), Some(Millis(1)));
}

#[test]
fn a_rebuild_ends_under_steady_writes() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = rebuilding(Cluster::new(2), policy);
        cluster.nodes.iter_mut().for_each(|node| node.node_services.config.large_slot_keys = 32);
        cluster.holds = |_, message| matches!(message, Message::Tree(..) | Message::Replicate { .. });
        // During each hop of an exchange, the peer takes a write that the new disk does not get.
        let mut next = KEYS;
        while cluster.nodes[1].is_rebuilding() {
            cluster.write(0, Level::One, &item(next), "v");
            assert!(cluster.disks[0].contains_key(&stored_item(&cluster, next)));
            cluster.held.retain(|(_, it)| matches!(it, Event::Message { message: Message::Tree(..), .. }));
            cluster.queue.extend(cluster.held.drain(..));
            cluster.advance(10);
            next += 1;
            assert!(next < KEYS + STEPS_MAX);
        }
        assert!((0..KEYS).all(|index| cluster.disks[1].contains_key(&stored_item(&cluster, index))));
    }
}

#[test]
fn a_rebuild_waits_for_an_unreadable_key() {
    assert_waits_for_damage(rebuilding(Cluster::new(2), Policy::Siblings), lists_keys);
    assert_waits_for_damage(rebuilding(Cluster::new(2), Policy::Siblings), asks_for_states);
}

#[test]
fn a_rebuild_does_not_wait_for_slow_rescans() {
    let mut cluster = rebuilding(Cluster::new(2), Policy::Lww);
    // The peer has just rescanned large slots, and may not start another scan for minutes.
    cluster.nodes[0].anti_entropy.scan_budget.spend(2 << 30);
    assert!(cluster.nodes[0].anti_entropy.stale_leaves() > 0);
    advance_until(&mut cluster, |it| !it.nodes[1].is_rebuilding());
    cluster.assert_equal(KEYS);
}

#[test]
fn a_remote_round_is_incomplete_without_a_state() {
    let cluster = Cluster::in_datacenters(&["eu", "us"].map(|name| name.parse().unwrap()));
    assert_waits_for_damage(rebuilding(cluster, Policy::Siblings), asks_for_states);
}

#[test]
fn a_remote_round_is_incomplete_without_a_head() {
    let cluster = Cluster::in_datacenters(&["eu", "us"].map(|name| name.parse().unwrap()));
    let mut cluster = rebuilding(cluster, Policy::Siblings);
    cluster.holds = lists_keys;
    advance_until(&mut cluster, |it| !it.held.is_empty());
    let key = stored_item(&cluster, 1);
    let intact = cluster.disks[0][&key].clone();
    cluster.disks[0].get_mut(&key).expect("a record").head = Bytes::from_static(b"?");
    cluster.release();
    cluster.run_for(2_000);
    assert!(cluster.nodes[1].is_rebuilding());
    cluster.disks[0].insert(key, intact);
    advance_until(&mut cluster, |it| !it.nodes[1].is_rebuilding());
    cluster.assert_equal(KEYS);
}

#[test]
fn a_round_ends_if_its_keyspace_is_dropped() {
    let mut cluster = rebuilding(Cluster::new(2), Policy::Siblings);
    advance_until(&mut cluster, |it| !it.nodes[1].is_rebuilding());
    cluster.exchanges.clear();
    cluster.isolate(0);
    cluster.write(0, Level::One, &item(KEYS), "v");
    cluster.blocked_links.clear();
    cluster.holds = |_, it| matches!(it, Message::Tree(_, Exchange::States { .. } | Exchange::Take { .. }));
    advance_until(&mut cluster, |it| it.exchanges.iter().any(|it| matches!(it, Exchange::States { .. })));
    cluster.admin_request(0, AdminRequest::DropKeyspace { name: "k".into(), keep_ms: 0, force: true });
    cluster.release();
    advance_until(&mut cluster, |it| it.nodes[1].anti_entropy.rounds.is_empty());
}
