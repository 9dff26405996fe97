//! Scenario tests of retiring dead actors from lattices (R14). No acknowledged write may be lost with them.

use crate::base::id::{ActorId, RequestId};
use crate::base::ring::PlanVersion;
use crate::model::catalog::{Policy, Settings};
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::{Basis, Level, Operation, Outcome, Presence, Problem, WriteReply};
use crate::model::target::Target;
use crate::model::version::{Fragments, KeyState, codec};
use crate::protocol::event::{Event, Record};
use crate::protocol::message::Message;
use crate::scenario::{Cluster, MockReply, named, values};
use bytes::Bytes;
use std::collections::BTreeSet;

fn cluster() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings::new(Policy::Lattice(named("join"))));
    cluster
}

fn apply(cluster: &mut Cluster, node: usize, op: &str, context: Option<Bytes>) -> Outcome {
    let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
    let op = Bytes::copy_from_slice(op.as_bytes());
    cluster.request_at(
        node,
        Level::Quorum,
        Operation::Apply { op, context, request_id, options: Default::default() },
    )
}

fn applied(cluster: &mut Cluster, node: usize, op: &str) -> WriteReply {
    match apply(cluster, node, op, None) {
        Outcome::Wrote(reply) => reply,
        other => panic!("{op}: {other:?}"),
    }
}

fn try_delete(cluster: &mut Cluster, node: usize, level: Level, context: Bytes) -> Outcome {
    let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
    cluster.request(node, level, Operation::Delete { basis: Basis::Context(context), request_id })
}

fn delete(cluster: &mut Cluster, node: usize, context: Bytes) {
    let outcome = try_delete(cluster, node, Level::All, context);
    assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
}

fn delete_in_vain(cluster: &mut Cluster, node: usize, context: Bytes) {
    let outcome = try_delete(cluster, node, Level::All, context);
    assert!(matches!(outcome, Outcome::Failed(Problem::Changed { .. })), "{outcome:?}");
}

/// Deletes at a fallback replica while that is cut off, and so cannot see that the value has further writes.
fn delete_apart(cluster: &mut Cluster, fallback: usize, context: Bytes) {
    let set_links = |cluster: &mut Cluster, up| {
        for other in (0..cluster.nodes.len()).filter(|other| *other != fallback) {
            cluster.link(fallback, other, up);
        }
        cluster.run();
    };
    cluster.isolate(fallback);
    set_links(cluster, false);
    let outcome = try_delete(cluster, fallback, Level::One, context);
    assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
    cluster.blocked_links.clear();
    set_links(cluster, true);
    cluster.run_for(3_000);
}

/// Crashes a node after each of `boots` operations, and returns the words written.
fn crash_loop(cluster: &mut Cluster, node: usize, boots: usize) -> Vec<String> {
    let mut words = Vec::new();
    for i in 0..boots {
        let word = format!("w{node}.{i:02}");
        applied(cluster, node, &word);
        words.push(word);
        cluster.boot(node);
        cluster.run_for(100);
    }
    words
}

fn held(cluster: &Cluster) -> Vec<Fragments> {
    let object = |disk: &std::collections::BTreeMap<Bytes, Record>| {
        let record = disk.iter().find(|(key, _)| key[..4] != [0; 4]).map(|(_, record)| record.clone());
        match record.map(|record| codec::state(&record).expect("what is stored decodes")) {
            Some(KeyState::Lattice(fragments)) => fragments,
            None => Fragments::default(),
            other => panic!("{other:?}"),
        }
    };
    cluster.disks.iter().map(object).collect()
}

/// Returns how many actors each replica's state names.
fn named_actors(cluster: &Cluster) -> Vec<usize> {
    held(cluster).iter().map(|state| state.seen().actors()).collect()
}

fn dead_and_named(cluster: &Cluster) -> BTreeSet<ActorId> {
    let seen = held(cluster)[0].seen();
    let actors = seen.spans().iter().map(|span| span.actor);
    actors.filter(|actor| cluster.nodes[1].is_dead_actor(*actor)).collect()
}

fn words(cluster: &mut Cluster, node: usize) -> Vec<String> {
    let read = values(&cluster.get(node, Level::All));
    assert!(read.len() <= 1, "{read:?}");
    read.iter().flat_map(|value| value.split(' ').map(str::to_owned)).collect()
}

fn retire_calls(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(|node| node.node_services.counters.plugin_failures).sum()
}

fn owner(cluster: &Cluster) -> usize {
    let entry = cluster.nodes[0].metadata_service.by_name("k").expect("the keyspace is there");
    let target = Target::new(entry, b"key");
    cluster
        .nodes
        .iter()
        .position(|node| {
            super::collector(&node.metadata_service, &node.membership, &target)
                == Some(node.node_services.config.node)
        })
        .expect("the key has a GC coordinator")
}

/// Advances time until a replica holds a checkpoint.
fn until_checkpointed(cluster: &mut Cluster) {
    for _ in 0..400 {
        let has_checkpoint = |state: &Fragments| state.iter().any(|fragment| !fragment.hollow.is_empty());
        if held(cluster).iter().any(has_checkpoint) {
            return;
        }
        cluster.run_for(50);
    }
    panic!("no checkpoint was written: {:?}", held(cluster));
}

#[test]
fn a_key_of_a_node_in_a_crash_loop_names_few_actors_and_keeps_every_operation() {
    let mut cluster = cluster();
    let mut expected = crash_loop(&mut cluster, 0, 20);
    expected.push("other".into());
    applied(&mut cluster, 1, "other");
    cluster.run_for(60_000);
    expected.sort();
    for node in 0..3 {
        assert_eq!(words(&mut cluster, node), expected);
    }
    let states = held(&cluster);
    assert!(states.iter().all(|state| state == &states[0]), "{states:?}");
    assert!(named_actors(&cluster).iter().all(|actors| *actors <= 4), "{:?}", named_actors(&cluster));
    let context = cluster.get(0, Level::All).context;
    assert!(context.len() < 128, "{} bytes of context", context.len());
}

#[test]
fn actors_that_die_after_the_last_write_of_a_key_leave_it_too() {
    let mut cluster = cluster();
    let owner = owner(&cluster);
    let others = [(owner + 1) % 3, (owner + 2) % 3];
    for (node, word) in [(others[0], "a"), (others[1], "b"), (owner, "c")] {
        applied(&mut cluster, node, word);
    }
    cluster.run_for(10_000);
    others.iter().for_each(|node| cluster.boot(*node));
    cluster.run_for(60_000);
    assert!(dead_and_named(&cluster).is_empty(), "{:?}", held(&cluster));
    assert_eq!(words(&mut cluster, owner), ["a", "b", "c"]);
}

#[test]
fn a_lattice_without_operations_is_checkpointed_without_a_plugin_call() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings::new(Policy::Lattice(named("plain"))));
    cluster.plugin_override = never_retires;
    let mut expected = Vec::new();
    for i in 0..12 {
        let word = format!("w{i:02}");
        cluster.wrote(0, Level::Quorum, &word, Basis::Unsaid);
        expected.push(word);
        cluster.boot(0);
        cluster.run_for(100);
    }
    cluster.run_for(60_000);
    assert_eq!(words(&mut cluster, 1), expected);
    assert!(dead_and_named(&cluster).is_empty(), "{:?}", held(&cluster));
    assert_eq!(retire_calls(&cluster), 0);
}

#[test]
fn a_delete_that_never_met_the_dead_leaves_what_they_did() {
    let mut cluster = cluster();
    // This context has seen only its own put.
    let only_own = cluster.wrote(1, Level::All, "mine", Basis::Unsaid).context;
    let mut expected = crash_loop(&mut cluster, 0, 4);
    until_checkpointed(&mut cluster);
    delete_in_vain(&mut cluster, 1, only_own.clone());
    cluster.run_for(30_000);
    assert!(dead_and_named(&cluster).len() < 2, "{:?}", held(&cluster));
    delete_in_vain(&mut cluster, 2, only_own);
    expected.push("mine".into());
    expected.sort();
    assert_eq!(words(&mut cluster, 0), expected, "update wins: the whole value stays");
}

#[test]
fn a_delete_that_had_seen_all_takes_all_before_and_after_the_dead_have_left() {
    for waits_for_all in [false, true] {
        let mut cluster = cluster();
        crash_loop(&mut cluster, 0, 4);
        let context = cluster.get(2, Level::All).context;
        until_checkpointed(&mut cluster);
        if waits_for_all {
            cluster.run_for(30_000);
            assert!(dead_and_named(&cluster).is_empty(), "{:?}", held(&cluster));
        }
        delete(&mut cluster, 1, context);
        assert_eq!(cluster.get(0, Level::All).presence, Presence::Deleted);
        cluster.run_for(60_000);
        assert_eq!(cluster.get(0, Level::All).presence, Presence::NotFound, "and it is collected");
    }
}

#[test]
fn partial_deletes_add_up() {
    // The last put is by an actor that stays alive.
    for order in [[0, 1, 2], [0, 2, 1], [2, 0, 1]] {
        for retires_before in 0..3 {
            let mut cluster = Cluster::new(4);
            cluster.keyspace_with("k", Settings::new(Policy::Lattice(named("join"))));
            let cluster_view = cluster.nodes[0].cluster_view();
            let target = Target::new(cluster_view.metadata_service.by_name("k").unwrap(), &cluster.key);
            let primaries = [0, 1, 2].map(|place| cluster.index(cluster_view.primaries(&target)[place]));
            let fallback = (0..4).find(|node| !primaries.contains(node)).unwrap();
            let contexts = [0, 1, 2].map(|put| {
                cluster.wrote(primaries[put], Level::All, &format!("w{put}"), Basis::Unsaid).context
            });
            cluster.run_for(1_000);
            for (step, put) in order.into_iter().enumerate() {
                if step == retires_before {
                    for node in &primaries[..2] {
                        cluster.boot(*node);
                        cluster.run_for(100);
                    }
                    cluster.run_for(60_000);
                    assert!(named_actors(&cluster).iter().all(|actors| *actors <= 3), "{:?}", held(&cluster));
                }
                assert_eq!(words(&mut cluster, 0), ["w0", "w1", "w2"]);
                if step < 2 {
                    delete_apart(&mut cluster, fallback, contexts[put].clone());
                } else {
                    delete(&mut cluster, primaries[2], contexts[put].clone());
                }
            }
            assert!(held(&cluster).iter().all(Fragments::is_empty), "{order:?}, {retires_before}");
        }
    }
}

#[test]
fn an_operation_with_a_context_from_before_is_not_told_that_its_context_is_unknown() {
    let mut cluster = cluster();
    crash_loop(&mut cluster, 0, 4);
    let context = cluster.get(2, Level::All).context;
    cluster.run_for(60_000);
    assert!(dead_and_named(&cluster).is_empty(), "{:?}", held(&cluster));
    let outcome = apply(&mut cluster, 1, "later", Some(context));
    assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
}

#[test]
fn a_replica_that_was_away_and_one_that_says_what_was_long_ago_change_nothing() {
    let mut cluster = cluster();
    let mut expected = crash_loop(&mut cluster, 0, 3);
    let old = held(&cluster)[1].clone();
    cluster.isolate(2);
    expected.extend(crash_loop(&mut cluster, 1, 3));
    cluster.run_for(20_000);
    assert!(dead_and_named(&cluster).len() >= 4, "no actor is retired while a member is down");
    cluster.blocked_links.clear();
    for (a, b) in [(0, 2), (1, 2)] {
        cluster.link(a, b, true);
    }
    cluster.run_for(120_000);
    assert!(named_actors(&cluster).iter().all(|actors| *actors <= 4), "{:?}", held(&cluster));
    // Deliver a long-delayed message.
    let target = Target::new(cluster.nodes[0].metadata_service.by_name("k").expect("there"), b"key");
    for to in 0..3 {
        let record = codec::record(&KeyState::Lattice(old.clone()));
        let (keyspace, key) = (target.entry.id, target.key.clone());
        let message = Message::Replicate { plan: PlanVersion::FIRST, op: None, keyspace, key, record };
        let from = cluster.id((to + 1) % 3);
        cluster.queue.push_back((to, Event::Message { from, message }));
        cluster.run();
    }
    cluster.run_for(60_000);
    expected.sort();
    assert_eq!(words(&mut cluster, 2), expected);
    assert!(named_actors(&cluster).iter().all(|actors| *actors <= 4), "{:?}", held(&cluster));
}

#[test]
fn a_coordinator_that_forgets_its_checkpoint_or_restarts_writes_another() {
    for dies in [false, true] {
        let mut cluster = cluster();
        let node = (owner(&cluster) + 1) % 3;
        let mut expected = crash_loop(&mut cluster, node, 4);
        until_checkpointed(&mut cluster);
        let owner = owner(&cluster);
        match dies {
            true => cluster.boot(owner),
            // As if another node had become the GC coordinator.
            false => {
                cluster.nodes[owner].tombstone_gc.checkpoints = super::checkpoints::Checkpoints::default()
            }
        }
        applied(&mut cluster, owner, "later");
        cluster.run_for(120_000);
        expected.push("later".into());
        expected.sort();
        assert_eq!(words(&mut cluster, 0), expected);
        assert!(named_actors(&cluster).iter().all(|actors| *actors <= 4), "{:?}", held(&cluster));
    }
}

fn never_retires(call: &PluginCall) -> Option<MockReply> {
    let broke = || MockReply::Answer(PluginAnswer::Broke("plugin trapped".into()));
    matches!(call, PluginCall::Retire { .. }).then(broke)
}

#[test]
fn where_the_plugin_fails_nothing_leaves_and_it_is_asked_now_and_then() {
    let mut cluster = cluster();
    cluster.plugin_override = never_retires;
    let expected = crash_loop(&mut cluster, 0, 5);
    cluster.run_for(300_000);
    assert_eq!(dead_and_named(&cluster).len(), 5, "{:?}", held(&cluster));
    assert!(held(&cluster).iter().all(|state| state.iter().all(|fragment| fragment.hollow.is_empty())));
    let calls = retire_calls(&cluster);
    assert!((2..=12).contains(&calls), "{calls} calls in five minutes");
    cluster.plugin_override = |_| None;
    cluster.run_for(600_000);
    assert!(dead_and_named(&cluster).is_empty(), "{:?}", held(&cluster));
    assert_eq!(words(&mut cluster, 1), expected);
}

#[test]
fn an_operation_and_a_put_that_race_with_a_checkpoint_are_kept() {
    let mut cluster = cluster();
    let mut expected = crash_loop(&mut cluster, 0, 4);
    for step in 0..60 {
        let node = step % 3;
        applied(&mut cluster, node, &format!("o{step:02}"));
        cluster.wrote(node, Level::One, &format!("p{step:02}"), Basis::Unsaid);
        expected.extend([format!("o{step:02}"), format!("p{step:02}")]);
        cluster.run_for(50);
    }
    cluster.run_for(60_000);
    expected.sort();
    assert_eq!(words(&mut cluster, 1), expected);
    assert!(dead_and_named(&cluster).is_empty(), "{:?}", held(&cluster));
}
