//! Scenario tests of expiring values.

use super::document_scene_test::{Editor, Scene, merge_at_read};
use crate::base::id::{Millis, RequestId};
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{
    Basis, GetReply, Level, Operation, Outcome, Presence, Problem, Resolution, Want,
};
use crate::model::version::expiry::EXPIRED_KEPT_MS;
use crate::model::version::{KeyState, Past, codec};
use crate::scenario::{Cluster, named, values};
use bytes::Bytes;

fn put(cluster: &mut Cluster, value: &str, basis: Basis, ttl_ms: Option<u64>) -> Outcome {
    let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
    let value = Bytes::copy_from_slice(value.as_bytes());
    cluster.request(
        0,
        Level::All,
        Operation::Put {
            value,
            content_type: None,
            basis,
            request_id,
            ttl_ms,
            base: None,
            merge: Default::default(),
        },
    )
}

fn siblings(cluster: &mut Cluster) -> GetReply {
    match cluster.request(1, Level::All, Operation::Get { want: Want::Siblings, at_least: Vec::new() }) {
        Outcome::Got(reply) => reply,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_expired_value_reads_as_deleted_and_its_context_covers_it() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("k", policy);
        cluster.nodes.iter_mut().for_each(|node| node.node_services.config.collect_period_ms = 0);
        put(&mut cluster, "v", Basis::Blind, Some(1_000));
        let reply = cluster.get(1, Level::Quorum);
        assert_eq!(values(&reply), ["v"]);
        assert_eq!(reply.siblings[0].expires_at, Some(cluster.now.after(1_000)));
        cluster.advance(1_000);
        let reply = cluster.get(1, Level::Quorum);
        assert_eq!((reply.presence, reply.siblings.len()), (Presence::Deleted, 0));
        let again = cluster.wrote(2, Level::Quorum, "w", Basis::Context(reply.context));
        assert_eq!(again.siblings, 1);
        cluster.advance(100_000);
        assert_eq!(values(&cluster.get(0, Level::All)), ["w"]);
    }
}

#[test]
fn a_keyspace_has_a_default_and_a_put_may_say_otherwise() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings { ttl_ms: Some(500), ..Settings::new(Policy::Siblings) });
    put(&mut cluster, "short", Basis::Blind, None);
    put(&mut cluster, "longer", Basis::Blind, Some(800));
    put(&mut cluster, "for ever", Basis::Blind, Some(0));
    assert_eq!(siblings(&mut cluster).siblings.len(), 3);
    cluster.advance(500);
    assert_eq!(values(&siblings(&mut cluster)), ["longer", "for ever"]);
    cluster.advance(100_000);
    assert_eq!(values(&siblings(&mut cluster)), ["for ever"]);
}

#[test]
fn no_plugin_is_shown_what_has_expired_and_a_resolution_expires_with_its_inputs() {
    let mut cluster = Cluster::new(3);
    let settings = Settings { write_back_delay_ms: None, ..Settings::new(Policy::Resolver(named("union"))) };
    cluster.keyspace_with("k", settings.clone());
    put(&mut cluster, "a", Basis::Blind, Some(500));
    put(&mut cluster, "b", Basis::Blind, Some(900));
    put(&mut cluster, "c", Basis::Blind, Some(2_000));
    let now = cluster.now;
    let reply = cluster.get(1, Level::Quorum);
    assert_eq!(values(&reply), ["a b c"]);
    assert_eq!(reply.siblings[0].expires_at, Some(now.after(2_000)));
    cluster.advance(500);
    assert_eq!(values(&cluster.get(1, Level::Quorum)), ["b c"]);
    cluster.advance(400);
    let reply = cluster.get(1, Level::Quorum);
    assert_eq!((values(&reply), reply.resolution), (vec!["c".to_owned()], Resolution::NoneNeeded));
    put(&mut cluster, "d", Basis::Blind, None);
    let reply = cluster.get(1, Level::Quorum);
    assert_eq!((values(&reply), reply.siblings[0].expires_at), (vec!["c d".to_owned()], None));
}

#[test]
fn an_owner_stores_a_resolution_that_expires_with_the_last_of_its_inputs() {
    let mut cluster = Cluster::new(3);
    let settings =
        Settings { write_back_delay_ms: Some(100), ..Settings::new(Policy::Resolver(named("union"))) };
    cluster.keyspace_with("k", settings);
    put(&mut cluster, "a", Basis::Blind, Some(50_000));
    put(&mut cluster, "b", Basis::Blind, Some(90_000));
    let until = cluster.now.after(90_000);
    (0..20).for_each(|_| cluster.advance(50));
    let reply = siblings(&mut cluster);
    assert_eq!(values(&reply), ["a b"]);
    assert!(reply.siblings[0].receipt.is_some());
    assert_eq!(reply.siblings[0].expires_at, Some(until));
}

#[test]
fn the_next_write_drops_long_expired_bytes_and_replicas_stay_equal() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    put(&mut cluster, "a value of some length", Basis::Blind, Some(1_000));
    cluster.advance(1_000 + EXPIRED_KEPT_MS);
    put(&mut cluster, "w", Basis::Blind, None);
    let states: Vec<KeyState> = cluster
        .disks
        .iter()
        .map(|disk| {
            let (_, record) = disk.iter().find(|(key, _)| key[..4] != [0; 4]).expect("the key is stored");
            assert!(record.body.len() < 4, "the bytes are gone");
            codec::state(record).expect("decodes")
        })
        .collect();
    assert!(states.iter().all(|state| state.digest() == states[0].digest()));
    assert!(states.iter().all(|state| state.live_at(Millis(0)).seen() == states[0].seen()));
    assert_eq!(values(&siblings(&mut cluster)), ["w"]);
}

#[test]
fn retried_put_is_no_delete_once_expired() {
    let scene = &mut Scene::new(&merge_at_read());
    scene.set_links(false);
    let mut expiring = scene.put("a=1", Basis::Blind, None, None);
    let Operation::Put { ttl_ms, .. } = &mut expiring else { panic!() };
    *ttl_ms = Some(1);
    scene.send(0, &expiring);
    scene.cluster.run_for(EXPIRED_KEPT_MS + 1_000);
    // This write drops the expired bytes.
    let other = scene.put("b=1", Basis::Blind, None, None);
    scene.send(0, &other);

    let context = scene.attempt(0, &expiring, Some(EXPIRED_KEPT_MS + 1_000));
    scene.save(0, &mut Editor { document: "a=1".into(), context }, "a=2");
    let Some(KeyState::Causal(siblings)) = scene.stored(0) else { panic!() };
    assert_eq!(siblings.len(), 2);
    for (dot, version) in siblings.iter() {
        assert!(Past::of(*dot, version).ancestors().iter().all(|kept| kept.has_value));
    }
}

#[test]
fn expired_siblings_do_not_count_against_the_limit() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings { siblings_max: 2, ..Settings::new(Policy::Siblings) });
    put(&mut cluster, "a", Basis::Blind, Some(1_000));
    put(&mut cluster, "b", Basis::Blind, Some(1_000));
    let refused = put(&mut cluster, "c", Basis::Blind, None);
    assert!(matches!(refused, Outcome::Failed(Problem::SiblingLimit { .. })), "{refused:?}");
    cluster.advance(1_000);
    assert!(matches!(put(&mut cluster, "c", Basis::Blind, None), Outcome::Wrote(_)));
}

#[test]
fn conditions_do_not_depend_on_collection() {
    for policy in [Policy::Siblings, Policy::Lww] {
        for collects in [false, true] {
            let case = format!("{policy:?}, collects: {collects}");
            let mut cluster = Cluster::new(3);
            cluster.keyspace("k", policy.clone());
            for node in &mut cluster.nodes {
                node.node_services.config.atomic_retry_window_ms = 1_000;
                if !collects {
                    node.node_services.config.collect_period_ms = 0;
                }
            }
            let never_written = cluster.get(1, Level::All).context;
            put(&mut cluster, "login", Basis::Blind, Some(1_000));
            let live = cluster.get(1, Level::All).context;
            cluster.advance(1_000);
            let expired = cluster.get(1, Level::All).context;

            for no_value in [expired, never_written] {
                cluster.run_for(8_000);
                let presence = cluster.get(1, Level::All).presence;
                assert_eq!(presence == Presence::NotFound, collects, "{case}");
                let renewed = put(&mut cluster, "renewed", Basis::Unchanged(live.clone()), None);
                assert!(matches!(renewed, Outcome::Failed(Problem::Changed { .. })), "{case}: {renewed:?}");

                let first = put(&mut cluster, "first", Basis::Unchanged(no_value.clone()), Some(1_000));
                assert!(matches!(first, Outcome::Wrote(_)), "{case}: {first:?}");
                let second = put(&mut cluster, "second", Basis::Unchanged(no_value), None);
                assert!(matches!(second, Outcome::Failed(Problem::Changed { .. })), "{case}: {second:?}");
                assert_eq!(values(&cluster.get(1, Level::All)), ["first"], "{case}");
            }
        }
    }
}
