//! Cluster tests of maintenance orders.

use super::*;
use crate::base::id::Dot;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level};
use crate::model::storage_key;
use crate::model::version::{KeyState, Receipt, Siblings, Version, codec};
use crate::protocol::event::{Event, Notice};
use crate::scenario::*;
use crate::services::handoff::handoff_test::Scene;

fn order(cluster: &mut Cluster, node: usize, order: Order) {
    cluster.queue.push_back((node, Event::Order(order)));
    cluster.run();
}

#[test]
fn a_drained_node_forwards_requests_and_stays_a_replica() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    assert_eq!(cluster.nodes[0].drain(cluster.now), None);
    order(&mut cluster, 0, Order::Drain);
    assert!(cluster.nodes[0].is_drained() && !cluster.nodes[0].accepts_requests());
    // Writes are only forwarded once gossip has reported the other nodes' uptime.
    cluster.run_for(2_000);
    let wrote = cluster.wrote(0, Level::All, "v", Basis::Blind);
    assert_eq!(wrote.acks.replicas.len(), 3);
    assert_ne!(wrote.dot.actor, cluster.nodes[0].last_dot().actor);
    assert_eq!(values(&cluster.get(0, Level::One)), ["v"]);
    let drain = cluster.nodes[0].drain(cluster.now);
    assert_eq!(drain, Some(DrainView { hints: 0, hints_for: Vec::new(), settled: true }));
    order(&mut cluster, 0, Order::Serve);
    assert_eq!(values(&cluster.get(0, Level::All)), ["v"]);
}

#[test]
fn a_drained_node_coordinates_where_no_other_primary_can() {
    let mut cluster = Cluster::new(1);
    cluster.keyspace("k", Policy::Siblings);
    order(&mut cluster, 0, Order::Drain);
    cluster.wrote(0, Level::One, "v", Basis::Blind);
    assert_eq!(values(&cluster.get(0, Level::One)), ["v"]);
}

#[test]
fn what_a_drained_node_keeps_for_one_that_is_away_goes_to_the_other_primaries() {
    let mut scene = Scene::new(5, Policy::Siblings);
    scene.down(2);
    scene.wrote(0, Level::All, "v", Basis::Blind);
    let (fallback, now) = (scene.walk[3], scene.cluster.now);
    assert_eq!(scene.cluster.nodes[fallback].hints(now)[0].count, 1);
    order(&mut scene.cluster, fallback, Order::Drain);
    scene.time();
    let drain = scene.cluster.nodes[fallback].drain(scene.cluster.now);
    assert_eq!(drain, Some(DrainView { hints: 0, hints_for: Vec::new(), settled: true }));
    assert_eq!((scene.hints_on_disk(), scene.values(1)), (0, vec!["v".to_owned()]));
}

#[test]
fn hints_that_nobody_can_take_are_replayed_after_the_next_start() {
    let mut scene = Scene::new(5, Policy::Siblings);
    scene.down(2);
    scene.wrote(0, Level::All, "v", Basis::Blind);
    scene.down(1);
    let fallback = scene.walk[3];
    order(&mut scene.cluster, fallback, Order::Drain);
    scene.time();
    let drain = scene.cluster.nodes[fallback].drain(scene.cluster.now);
    assert_eq!(drain, Some(DrainView { hints: 1, hints_for: vec![scene.id(2)], settled: true }));
    scene.restart(3);
    scene.up(1);
    scene.up(2);
    (0..3).for_each(|_| scene.time());
    assert_eq!((scene.hints_on_disk(), scene.values(2)), (0, vec!["v".to_owned()]));
}

#[test]
fn all_replicas_are_compared_at_once_when_an_operator_wants_it() {
    let mut cluster = Cluster::new(4);
    cluster.keyspace("k", Policy::Siblings);
    cluster.wrote(0, Level::All, "v", Basis::Blind);
    let proven_within = |cluster: &mut Cluster, ms: u64| {
        let now = cluster.now;
        let views = cluster.nodes[0].repair_views(now);
        views.iter().filter(|view| view.proven_equal_ms_ago.is_some_and(|ago_ms| ago_ms <= ms)).count()
    };
    // Normally the node compares with one of the three others every ten seconds.
    cluster.run_for(4_000);
    assert!(proven_within(&mut cluster, 4_000) < 3);
    order(&mut cluster, 0, Order::Repair);
    cluster.run_for(2_000);
    assert_eq!(proven_within(&mut cluster, 2_000), 3);
    // Afterwards it returns to the normal pace.
    cluster.run_for(5_000);
    assert!(proven_within(&mut cluster, 2_000) < 3);
}

/// R11: a resolver that never converged was stopped, and has been fixed.
#[test]
fn conflicts_that_were_given_up_are_settled_after_an_operator_says_so() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Resolver(named("union")));
    cluster.plugin_works = false;
    cluster.wrote(0, Level::All, "milk", Basis::Blind);
    cluster.wrote(1, Level::All, "eggs", Basis::Blind);
    let key = storage_key::object(crate::model::catalog::KeyspaceEntry::id_of("k"), b"key");
    for disk in &mut cluster.disks {
        let Ok(KeyState::Causal(siblings)) = codec::state(&disk[&key]) else { panic!("siblings") };
        let last = |(dot, version): &(Dot, Version)| {
            let receipt = Receipt { merged_from: vec![*dot], plugin: UNION, epoch: 1, generation: 8 };
            (*dot, Version { receipt: Some(receipt), ..version.clone() })
        };
        let versions = siblings.iter().map(last).collect();
        let state = KeyState::Causal(Siblings::from_parts(siblings.seen().clone(), versions).unwrap());
        disk.insert(key.clone(), codec::record(&state));
    }
    (0..3).for_each(|node| cluster.boot(node));
    cluster.run_for(3_000);
    cluster.plugin_works = true;
    (0..3).for_each(|node| drop(cluster.get(node, Level::All)));
    cluster.run_for(20_000);
    let stopped =
        cluster.notices.iter().filter(|notice| matches!(notice, Notice::BreakerTripped { .. })).count();
    let is_stored =
        |cluster: &Cluster| cluster.notices.iter().any(|notice| matches!(notice, Notice::WroteBack { .. }));
    assert!(stopped == 1 && !is_stored(&cluster));
    assert_eq!((0..3).map(|node| cluster.nodes[node].stopped_resolutions("k")).sum::<usize>(), 1);
    (0..3).for_each(|node| order(&mut cluster, node, Order::Rearm { keyspace: "k".into() }));
    cluster.run_for(1_000);
    assert!(is_stored(&cluster));
    assert_eq!(values(&cluster.get(0, Level::All)), ["eggs milk"]);
}
