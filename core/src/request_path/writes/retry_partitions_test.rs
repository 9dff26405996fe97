//! Scenario tests of a request whose attempts are stored on different sides of a network partition (R19).

use super::retry_test::{ID, blind_put, context_of, retry, send, send_retry};
use crate::base::id::RequestId;
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::request::{Basis, Level, Operation, Request};
use crate::model::storage_key;
use crate::model::version::{KeyState, codec};
use crate::scenario::{Cluster, values};
use crate::services::fold::fold;

fn isolated_nodes() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.isolate(0);
    cluster.isolate(1);
    cluster
}

fn heal(cluster: &mut Cluster) {
    heal_except(cluster, None);
}

fn heal_except(cluster: &mut Cluster, isolated: Option<usize>) {
    cluster.blocked_links.clear();
    isolated.into_iter().for_each(|node| cluster.isolate(node));
    for node in 0..3 {
        cluster.boot(node);
    }
    cluster.run_for(300);
}

#[test]
fn a_retry_replaces_earlier_retries() {
    let mut cluster = isolated_nodes();
    context_of(cluster.put_as(0, Level::One, "v1", Basis::Blind, ID));
    context_of(send_retry(&mut cluster, 1, Level::One, "v1", ID, 3_000));
    let mut basis = context_of(send_retry(&mut cluster, 2, Level::One, "v1", ID, 6_000));
    for _ in 0..20 {
        basis = context_of(cluster.put(2, Level::One, "v2", basis));
    }
    heal(&mut cluster);
    assert_eq!(values(&cluster.get(0, Level::All)), ["v2"]);
}

/// Stores a put at the isolated nodes 0 and 1, and returns the contexts of their replies.
fn store_twice(is_marked: bool) -> (Cluster, [Basis; 2]) {
    let mut cluster = isolated_nodes();
    let first = cluster.put_as(0, Level::One, "v1", Basis::Blind, ID);
    let second = match is_marked {
        true => retry(&mut cluster, 1, Level::One, "v1", ID),
        false => cluster.put_as(1, Level::One, "v1", Basis::Blind, ID),
    };
    (cluster, [first, second].map(context_of))
}

#[test]
fn replacing_any_attempt_replaces_all() {
    for (is_marked, heals_first) in [(true, false), (true, true), (false, false), (false, true)] {
        for (seen, node) in [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1), (1, 2)] {
            let (mut cluster, contexts) = store_twice(is_marked);
            cluster.run_for(61_000);
            if heals_first {
                heal(&mut cluster);
                assert_eq!(values(&cluster.get(node, Level::All)), ["v1"]);
            }
            cluster.wrote(node, Level::One, "v2", contexts[seen].clone());
            heal(&mut cluster);
            assert_eq!(
                values(&cluster.get(2, Level::All)),
                ["v2"],
                "{is_marked} {heals_first} {seen} {node}"
            );
        }
    }
}

#[test]
fn a_key_lists_more_requests_only_while_a_node_is_away() {
    let mut cluster = isolated_nodes();
    let mut basis = Basis::Blind;
    let mut listed_after_writes = |cluster: &mut Cluster| {
        for _ in 0..40 {
            basis = context_of(cluster.put(0, Level::One, "v", basis.clone()));
        }
        let key = storage_key::object(KeyspaceEntry::id_of("k"), b"key");
        [0, 1, 2].map(|node| match cluster.disks[node].get(&key).map(codec::state) {
            Some(Ok(KeyState::Causal(siblings))) => siblings.done().iter().len(),
            _ => 0,
        })
    };
    assert_eq!(listed_after_writes(&mut cluster), [32, 0, 0]);
    heal(&mut cluster);
    assert_eq!(listed_after_writes(&mut cluster), [32; 3]);
    cluster.run_for(11_000);
    assert_eq!(listed_after_writes(&mut cluster), [8; 3]);
}

#[test]
fn a_third_side_does_not_shorten_the_list() {
    let (mut cluster, [mut basis, _]) = store_twice(false);
    for _ in 0..20 {
        basis = context_of(cluster.put(0, Level::One, "v2", basis));
    }
    cluster.advance(5);
    let third = context_of(cluster.put(2, Level::One, "old", Basis::Blind));
    cluster.wrote(2, Level::One, "other", third);
    heal_except(&mut cluster, Some(1));
    assert_eq!(cluster.get(0, Level::Quorum).siblings.len(), 2);
    heal(&mut cluster);
    let mut shown = values(&cluster.get(0, Level::All));
    shown.sort();
    assert_eq!(shown, ["other", "v2"]);
}

#[test]
fn each_side_remembers_its_replaced_requests() {
    for (seen, writer) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let (mut cluster, contexts) = store_twice(false);
        let mut basis = contexts[seen].clone();
        for _ in 0..32 {
            basis = context_of(cluster.put(writer, Level::One, "v2", basis));
        }
        // The other side keeps its attempt, and replaces 32 newer versions beside it.
        let mut basis = Basis::Blind;
        for _ in 0..33 {
            cluster.advance(5);
            basis = context_of(cluster.put(1 - writer, Level::One, "other", basis));
        }
        heal(&mut cluster);
        let mut shown = values(&cluster.get(2, Level::All));
        shown.sort();
        assert_eq!(shown, ["other", "v2"], "{seen} {writer}");
    }
}

#[test]
fn old_attempts_go_together() {
    let (mut cluster, [first, _]) = store_twice(true);
    heal(&mut cluster);
    cluster.get(2, Level::All);
    // These fill the list of replaced requests with newer ones.
    let mut basis = Basis::Blind;
    for _ in 0..10 {
        basis = context_of(cluster.put(2, Level::All, "v2", basis));
    }
    cluster.wrote(2, Level::All, "v2", first);
    assert_eq!(values(&cluster.get(2, Level::All)), ["v2"]);
}

#[test]
fn a_second_attempt_fails_no_condition() {
    for (is_marked, seen) in [(true, 0), (true, 1), (false, 0)] {
        let (mut cluster, contexts) = store_twice(is_marked);
        heal(&mut cluster);
        cluster.run_for(3_000);
        cluster.get(2, Level::All);
        let Basis::Context(token) = contexts[seen].clone() else { panic!() };
        assert_eq!(cluster.wrote(2, Level::All, "v2", Basis::Unchanged(token)).siblings, 1);
    }
}

#[test]
fn a_retry_with_a_newer_context_survives() {
    for retry_of_ms_ago in [None, Some(5)] {
        let mut cluster = isolated_nodes();
        let mut request = blind_put(Level::One, "v1", ID);
        let newer = context_of(send(&mut cluster, 0, request.clone()));
        context_of(retry(&mut cluster, 2, Level::One, "v1", ID));
        let Operation::Put { basis, .. } = &mut request.operation else { panic!() };
        *basis = newer;
        context_of(send(&mut cluster, 1, Request { retry_of_ms_ago, ..request }));
        heal(&mut cluster);
        assert_eq!(values(&cluster.get(2, Level::All)), ["v1"]);
    }
}

#[test]
fn a_retry_with_another_context_covers_its_attempt() {
    let mut cluster = isolated_nodes();
    let mut request = blind_put(Level::One, "v1", ID);
    context_of(send(&mut cluster, 0, request.clone()));
    let Operation::Put { basis, .. } = &mut request.operation else { panic!() };
    *basis = context_of(send(&mut cluster, 1, blind_put(Level::One, "other", RequestId([99; 16]))));
    let retried = context_of(send(&mut cluster, 1, Request { retry_of_ms_ago: Some(5), ..request }));
    cluster.wrote(1, Level::One, "v2", retried);
    heal(&mut cluster);
    assert_eq!(values(&cluster.get(2, Level::All)), ["v2"]);
}

#[test]
fn a_disk_that_folds_two_copies_drops_a_replaced_attempt() {
    let (mut cluster, [_, second]) = store_twice(true);
    context_of(cluster.put(1, Level::One, "v2", second));
    let key = cluster.disks[0].keys().find(|key| storage_key::parse_object(key).is_some()).unwrap().clone();
    let folded = fold(&key, &[1, 0].map(|node| cluster.disks[node][&key].clone())).unwrap();
    assert_eq!(codec::state(&folded).unwrap().versions().0, 1);
    cluster.disks[0].insert(key, folded);
    assert_eq!(values(&cluster.get(0, Level::One)), ["v2"]);
}
