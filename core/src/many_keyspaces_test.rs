//! Checks the cost of hundreds and thousands of keyspaces against the table in
//! `docs/reference/performance.md`.
//!
//! The cost of repair must depend on what differs, and the cost of a catalog change on what changes, not on
//! the number of keyspaces. The tests run two production nodes with one key in each keyspace, and measure
//! every message and write. They do not measure CPU time or memory.

use crate::base::ring::PlanVersion;
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::storage_key;
use crate::model::version::codec;
use crate::protocol::event::{Effect, Event, WriteOp};
use crate::protocol::message::Message;
use crate::runtime::step::Fixture;
use crate::scenario::Cluster;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The traffic and writes of both nodes during a measurement.
#[derive(Debug, Default)]
struct Cost {
    tree_messages: usize,
    tree_bytes: usize,
    metadata_log_bytes_sent: usize,
    metadata_log_bytes_stored: usize,
}

impl Cost {
    fn see(&mut self, effect: &Effect) {
        let of_metadata_log = |op: &WriteOp| match op {
            WriteOp::Put { key, record } if key.starts_with(&storage_key::metadata()) => record.body.len(),
            _ => 0,
        };
        match effect {
            Effect::Send { message: message @ Message::Tree(..), .. } => {
                self.tree_messages += 1;
                self.tree_bytes += message.encode().len();
            }
            Effect::Send { message: message @ Message::Consensus(_), .. } => {
                self.metadata_log_bytes_sent += message.encode().len()
            }
            Effect::Write { ops, .. } => {
                self.metadata_log_bytes_stored += ops.iter().map(of_metadata_log).sum::<usize>()
            }
            _ => {}
        }
    }
}

fn cost_of(cluster: &mut Cluster, scenario: impl FnOnce(&mut Cluster)) -> Cost {
    let cost = Rc::new(RefCell::new(Cost::default()));
    let shared = Rc::clone(&cost);
    cluster.watcher = Box::new(move |_, effect| shared.borrow_mut().see(effect));
    scenario(cluster);
    cost.take()
}

/// Returns two nodes that hold the same data and have compared it.
fn cluster(keyspaces: usize) -> Cluster {
    let mut cluster = Cluster::new(2);
    cluster.keyspace("k", Policy::Siblings);
    let first = cluster.nodes[0].catalog().keyspaces["k"].clone();
    let entry = |name: String| KeyspaceEntry { id: KeyspaceEntry::id_of(&name), name, ..first.clone() };
    let entries = (1..keyspaces).map(|number| (format!("k{number}"), entry(format!("k{number}"))));
    cluster.decree(0, |decree| decree.entries.keyspaces = entries.collect());
    cluster.run_for(1_000);
    for name in cluster.nodes[1].catalog().keyspaces.keys().cloned().collect::<Vec<_>>() {
        (0..2).for_each(|node| give(&mut cluster, node, &name, "key"));
    }
    round(&mut cluster);
    cluster
}

/// Stores a key on one node only.
fn give(cluster: &mut Cluster, node: usize, keyspace: &str, key: &'static str) {
    let (keyspace, record) = (KeyspaceEntry::id_of(keyspace), codec::record(&Fixture::state()));
    let message =
        Message::Replicate { plan: PlanVersion::FIRST, op: None, keyspace, key: Bytes::from(key), record };
    cluster.queue.push_back((node, Event::Message { from: cluster.id(1 - node), message }));
    cluster.run();
}

/// Runs an anti-entropy round on the first node and returns its cost.
fn round(cluster: &mut Cluster) -> Cost {
    cluster.nodes[0].round_at(cluster.now);
    cost_of(cluster, |cluster| cluster.advance(1))
}

/// Returns the keyspaces that the node has just verified to be in sync.
fn proven(cluster: &mut Cluster, node: usize) -> BTreeSet<String> {
    let node = &cluster.nodes[node];
    let proven = node.anti_entropy.proven_at(cluster.now);
    node.metadata_service
        .all()
        .filter(|entry| proven.contains(&entry.id))
        .map(|entry| entry.name.clone())
        .collect()
}

fn holds(cluster: &Cluster, node: usize, keyspace: &str, key: &str) -> bool {
    cluster.disks[node].contains_key(&storage_key::object(KeyspaceEntry::id_of(keyspace), key.as_bytes()))
}

#[test]
fn a_round_costs_what_differs_however_many_keyspaces_there_are() {
    for keyspaces in [200, 2_000] {
        let mut cluster = cluster(keyspaces);
        let idle = round(&mut cluster);
        assert!(idle.tree_messages == 2 && idle.tree_bytes <= 44, "{idle:?}");
        assert_eq!([0, 1].map(|node| proven(&mut cluster, node).len()), [keyspaces; 2]);
        for (node, key) in [(0, "of the asker"), (1, "of the answerer")] {
            give(&mut cluster, node, "k7", key);
            let cost = round(&mut cluster);
            println!("{keyspaces} keyspaces: {idle:?}, with a key {key} {cost:?}");
            assert!(cost.tree_messages <= 16 && cost.tree_bytes <= 7_500, "{cost:?}");
            assert!(holds(&cluster, 1 - node, "k7", key));
            assert_eq!(proven(&mut cluster, 0).len(), keyspaces);
        }
    }
}

#[test]
fn a_change_of_the_catalog_sends_one_entry_and_stores_a_small_part_of_all() {
    for keyspaces in [200, 2_000] {
        let create = |cluster: &mut Cluster| {
            (0..100).for_each(|number| cluster.keyspace(&format!("new{number}"), Policy::Siblings))
        };
        let cost = cost_of(&mut cluster(keyspaces), create);
        println!("{keyspaces} keyspaces, 100 more: {cost:?}");
        assert!(
            cost.metadata_log_bytes_sent <= 100 * 100 && cost.metadata_log_bytes_stored <= 100 * 10_000,
            "{cost:?}"
        );
    }
}

#[test]
fn one_round_repairs_more_keyspaces_than_one_step_can_hash() {
    let mut cluster = cluster(200);
    let names: Vec<String> = (1..100).map(|number| format!("k{number}")).collect();
    names.iter().enumerate().for_each(|(number, name)| give(&mut cluster, number % 2, name, "another"));
    round(&mut cluster);
    cluster.run_for(500);
    assert!(names.iter().all(|name| (0..2).all(|node| holds(&cluster, node, name, "another"))));
}

#[test]
fn one_key_in_two_keyspaces_of_a_group_is_a_difference() {
    let mut cluster = cluster(200);
    let group = |name: &String| KeyspaceEntry::id_of(name).0 as u8;
    let mut names: Vec<String> = cluster.nodes[0].catalog().keyspaces.keys().cloned().collect();
    names.sort_by_key(group);
    let pair = names.windows(2).find(|pair| group(&pair[0]) == group(&pair[1])).expect("two of a group");
    (0..2).for_each(|node| give(&mut cluster, node, &pair[node], "another"));
    round(&mut cluster);
    assert!((0..2).all(|node| holds(&cluster, 1 - node, &pair[node], "another")));
}

/// The peer's disk may hold keys of the keyspace even though the peer does not know it yet (R17).
#[test]
fn a_keyspace_that_the_peer_does_not_know_is_not_proven_though_it_is_empty_here() {
    let mut cluster = cluster(200);
    let known = cluster.nodes[0].catalog().keyspaces["k"].clone();
    let entry = KeyspaceEntry { id: KeyspaceEntry::id_of("new"), name: "new".into(), ..known };
    cluster.isolate(0);
    cluster.decree(0, |decree| decree.entries.keyspaces = [(entry.name.clone(), entry)].into());
    cluster.blocked_links.clear();
    cluster.now = cluster.now.after(1);
    let mut effects = Vec::new();
    cluster.nodes[0].enter_anti_entropy(cluster.now, &mut effects, |trees, ctx, place| {
        trees.begin_rounds(ctx, place, &[])
    });
    effects.into_iter().for_each(|effect| cluster.perform(0, effect));
    cluster.run();
    let proven = proven(&mut cluster, 0);
    assert!(proven.len() == 200 && !proven.contains("new"), "{}", proven.len());
}
