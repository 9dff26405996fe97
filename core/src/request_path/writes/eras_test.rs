//! Scenario tests of documents whose lineage is replaced by a hash.

use super::document_scene_test::*;
use crate::base::id::Millis;
use crate::base::ring::token;
use crate::model::request::{Basis, Operation};
use crate::model::storage_key;
use crate::model::version::{Context, Era, KeyState, Lineage, Shown};

#[test]
#[ignore = "long: runs many edits"]
fn editors_keep_saving_beside_each_other() {
    check(merge_at_write(), "ada=260 ben=260 cy=1 id=1", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        let mut ben = ada.clone();
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "ada=0");
        for round in 1..=260 {
            scene.save(b, &mut ben, &format!("ben={round}"));
            scene.save(b, &mut ada, &format!("ada={round}"));
        }
    });
}

#[test]
fn a_new_era_waits_until_the_partition_heals() {
    let scene = &mut Scene::new(&merge_at_write());
    choose_key_of_node_0(scene);
    let crash_and_count = |scene: &mut Scene, number| {
        scene.cluster.crash(0, true);
        scene.cluster.boot(0);
        scene.set_links(false);
        scene.cluster.run_for(3_000);
        scene.update(0, &format!("n={number}"));
    };
    scene.split_at("id=1");
    scene.update(1, "ben=1");
    for number in 1..=70 {
        crash_and_count(scene, number);
    }
    assert_eq!(scene.heal(), "ben=1 id=1 n=70");
    // This write stores the join. An era waits until the other nodes have been heard since.
    scene.update(0, "n=0");
    scene.cluster.run_for(61_000);
    let mut ada = scene.read(0);
    scene.count(0, "n", 20);
    scene.save(0, &mut ada, "ada=1");
    assert_eq!(scene.heal(), "ada=1 ben=1 id=1 n=20");
    let Some(KeyState::Causal(siblings)) = scene.stored(0) else { panic!() };
    assert!(!Lineage::of_siblings(&siblings).is_long());
}

fn era(scene: &Scene) -> Option<Era> {
    let Some(KeyState::Causal(siblings)) = scene.stored(0) else { panic!() };
    Lineage::of_siblings(&siblings).era
}

/// Stores `id=1 n=20` on all nodes, so that the next write at node 0 begins an era.
fn lengthen_lineage(scene: &mut Scene) {
    choose_key_of_node_0(scene);
    // Each crash adds an actor to the lineage.
    for number in 1..=70 {
        scene.cluster.crash(0, true);
        scene.cluster.boot(0);
        scene.set_links(false);
        scene.cluster.run_for(3_000);
        scene.update(0, &format!("id=1 n={number}"));
    }
    scene.count(0, "n", 20);
    scene.heal();
    scene.cluster.run_for(61_000);
}

/// Stores `id=1 n=20` on all nodes, in a new hashed era.
pub(super) fn begin_era(scene: &mut Scene) {
    lengthen_lineage(scene);
    let before = era(scene);
    scene.count(0, "n", 20);
    assert_ne!(era(scene), before);
}

/// Makes node 0 the first primary, so that it also coordinates while all links are up.
fn choose_key_of_node_0(scene: &mut Scene) {
    let cluster = &mut scene.cluster;
    let entry = cluster.nodes[0].catalog().stored().find(|entry| entry.name == "k").unwrap().clone();
    while cluster.nodes[0].replica_map(&entry).primaries(token(entry.id, &cluster.key))[0] != cluster.id(0) {
        cluster.key = [&cluster.key[..], b"x"].concat().into();
    }
}

/// Cuts node 0 off, unnoticed, just before it begins the document's first era, and again before its second.
pub(super) fn race_with_era(expected: &str, scenario: impl Fn(&mut Scene)) {
    for has_era in [false, true] {
        let scene = &mut Scene::new(&merge_at_write());
        if has_era {
            begin_era(scene);
        }
        lengthen_lineage(scene);
        scene.cluster.isolate(0);
        scenario(scene);
        assert_eq!(scene.heal(), expected, "has_era: {has_era}");
    }
}

/// Makes the edit that begins an era.
pub(super) fn first_edit(scene: &mut Scene, change: &str) -> Operation {
    let (before, editor) = (era(scene), scene.read(0));
    let put = scene.edit(&editor, change);
    scene.send(0, &put);
    assert_ne!(era(scene), before);
    scene.set_links(false);
    put
}

#[test]
#[ignore = "long: restarts a node many times"]
fn context_names_requests_from_before_its_era() {
    race_with_era("ada=1 id=1 n=20", |scene| {
        first_edit(scene, "ada=1");
        let state = scene.stored(0).unwrap();
        let named = Context::of_state(&state, Millis(0), Some(Shown::Unknown)).requests;
        let KeyState::Causal(siblings) = state else { panic!() };
        assert_eq!(siblings.requests().take_while(|write| named.contains(write.mark)).count(), 8);
    });
}

#[test]
#[ignore = "long: restarts a node many times"]
fn edits_race_with_an_era() {
    race_with_era("a=9 b=9 cy=1 id=1 x=1 y=1", |scene| {
        first_edit(scene, "n= ada=1");
        let mut cy = scene.read(0);
        scene.count(0, "a", 9);
        scene.count(1, "b", 9);
        // Node 1 undoes the era, while node 0 and a client go on in it.
        scene.deliver(0, 1);
        scene.update(1, "ada= x=1");
        scene.update(0, "y=1");
        scene.save(2, &mut cy, "cy=1");
    });
}

#[test]
#[ignore = "long: restarts a node many times"]
fn undone_era_is_remembered() {
    race_with_era("ben=2 cy=1 id=1 n=20", |scene| {
        first_edit(scene, "ada=1");
        let mut cy = scene.read(0);
        scene.update(1, "ben=1");
        scene.deliver(0, 1);
        scene.update(1, "ada= ben=2");
        scene.save(2, &mut cy, "cy=1");
    });
}

#[test]
#[ignore = "long: restarts a node many times"]
fn blind_put_races_with_an_era() {
    race_with_era("ada=1 ben=1 id=1 n=20", |scene| {
        first_edit(scene, "ada=1");
        let blind = scene.put("ben=1", Basis::Blind, None, None);
        scene.send(1, &blind);
    });
}

#[test]
#[ignore = "long: restarts a node many times"]
fn abandoned_attempt_begins_an_era() {
    race_with_era(GONE, |scene| {
        let put = first_edit(scene, "ada=1");
        scene.retry(1, &put);
        scene.delete(1);
    });
}

/// Removes a node's copy and returns it, as if it were a hint that is delivered much later.
fn take_copy(scene: &mut Scene, node: usize) -> KeyState {
    let state = scene.stored(node).unwrap();
    scene.cluster.disks[node].retain(|key, _| storage_key::parse_object(key).is_none());
    state
}

#[test]
#[ignore = "long: restarts a node many times"]
fn three_eras_are_joined() {
    let scene = &mut Scene::new(&merge_at_write());
    lengthen_lineage(scene);
    scene.cluster.isolate(0);
    first_edit(scene, "ada=1");
    scene.update(2, "cy=1");
    let delayed = take_copy(scene, 2);
    lengthen_lineage(scene);
    scene.cluster.isolate(0);
    first_edit(scene, "ada= n=21");
    scene.update(1, "ben=1");
    scene.receive(1, &delayed);
    assert_eq!(scene.heal(), "ben=1 cy=1 id=1 n=21");
    scene.update(1, "cy=");
    assert_eq!(scene.heal(), "ben=1 id=1 n=21");
}

#[test]
#[ignore = "long: restarts a node many times"]
fn version_is_delayed_through_two_eras() {
    let scene = &mut Scene::new(&merge_at_write());
    lengthen_lineage(scene);
    scene.cluster.isolate(0);
    first_edit(scene, "ada=1");
    scene.update(2, "cy=1");
    let delayed = take_copy(scene, 2);
    begin_era(scene);
    let mut ben = scene.read(0);
    scene.receive(1, &delayed);
    assert_eq!(scene.heal(), "ada=1 cy=1 id=1 n=20");
    // Both sides undo the two eras, while an editor goes on in the second.
    scene.set_links(false);
    scene.update(1, "ada= cy=2");
    scene.update(0, "x=1");
    scene.save(2, &mut ben, "ben=1");
    assert_eq!(scene.heal(), "ben=1 cy=2 id=1 n=20 x=1");
}

#[test]
fn concurrent_deletes_begin_no_era() {
    check(merge_at_write(), "a=1 cy=1 id=1 new=1 x=1 y=1", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "a=1");
        scene.delete(b);
        let delete = Operation::Delete { basis: Basis::Context(ada.context), request_id: scene.request_id() };
        scene.send(b, &delete);
        scene.update(b, "new=1");
        scene.deliver(b, a);
        scene.update(a, "x=1");
        scene.update(b, "y=1");
    });
}

#[test]
fn blind_put_continues_the_era() {
    let scene = &mut Scene::new(&merge_at_write());
    begin_era(scene);
    let before = era(scene);
    let blind = scene.put("ada=1", Basis::Blind, None, None);
    let mut ada = Editor { document: "ada=1".into(), context: scene.send(0, &blind) };
    scene.set_links(false);
    // Both sides join it, and one then removes what it added.
    scene.update(1, "ben=1");
    scene.save(0, &mut ada, "ada= cy=1");
    assert_eq!(scene.heal(), "ben=1 cy=1 id=1 n=20");
    assert_eq!(era(scene), before);
}

#[test]
fn later_blind_put_wins_in_an_era() {
    let scene = &mut Scene::new(&merge_at_write());
    begin_era(scene);
    scene.set_links(false);
    for (node, value) in [(1, "x=1"), (2, "x=2 y=1"), (1, "y=2")] {
        let blind = scene.put(value, Basis::Blind, None, None);
        scene.send(node, &blind);
    }
    assert_eq!(scene.heal(), "id=1 n=20 x=2 y=2");
}

/// Like [`begin_era`], but node 2 is cut off and lacks the document.
fn begin_era_without_node(scene: &mut Scene) {
    // The first two eras could be undone, because the start of the first has no era either.
    for _ in 0..3 {
        begin_era(scene);
    }
    scene.update(0, "id=2 n=");
    scene.cut_off(2);
    scene.cluster.run_for(1_000);
    scene.cluster.disks[2].retain(|key, _| storage_key::parse_object(key).is_none());
    assert_eq!(scene.read(2).document, GONE);
}

#[test]
fn creation_is_joined_with_an_era() {
    let scene = &mut Scene::new(&merge_at_write());
    begin_era_without_node(scene);
    let blind = scene.put("ben=1", Basis::Blind, None, None);
    scene.send(2, &blind);
    scene.count(2, "m", 9);
    scene.update(0, "cy=1");
    assert_eq!(scene.heal(), "ben=1 cy=1 id=2 m=9");
    scene.update(1, "ben=");
    assert_eq!(scene.heal(), "cy=1 id=2 m=9");
}

#[test]
fn abandoned_creation_is_hidden_beside_an_era() {
    let scene = &mut Scene::new(&merge_at_write());
    begin_era_without_node(scene);
    let blind = scene.put("ben=1", Basis::Blind, None, None);
    scene.send(2, &blind);
    scene.retry(0, &blind);
    scene.update(0, "ben=");
    assert_eq!(scene.heal(), "id=2");
}

/// Adds and removes `x` before a network partition, and again on side `a`. Ada makes one of the additions and sees
/// neither removal. She then saves on side `b`, where a client resolves the siblings and keeps `x`.
fn resolve_waiting_siblings(scene: &mut Scene, [a, b, _]: [usize; 3], round_of_ada: usize) {
    let mut ada = scene.split_at("id=1");
    scene.update(a, "cy=1");
    for round in 0..2 {
        scene.deliver(a, b);
        if round == round_of_ada {
            scene.save(a, &mut ada, "x=1");
        } else {
            scene.update(a, "x=1");
        }
        scene.update(a, "x=");
    }
    scene.save(a, &mut ada, "ada=1");
    scene.save(b, &mut ada, "ada=2");
    let siblings = scene.read(b);
    let resolution = scene.put("ada=2 cy=1 id=1 x=1", Basis::Context(siblings.context), None, None);
    scene.send(b, &resolution);
}

#[test]
fn resolution_is_not_joined_by_a_guess() {
    // Both histories store the same values and lineages. In the first, the resolution overrides the removal of Ada's `x`.
    // In the second, it has not seen that removal.
    for (round_of_ada, joined) in [(0, "ada=2 cy=1 id=1 x=1"), (1, "ada=2 cy=1 id=1")] {
        for order in ORDERS {
            let scene = &mut Scene::new(&merge_at_write());
            resolve_waiting_siblings(scene, order, round_of_ada);
            let shown = scene.heal();
            let mut values = Vec::from_iter(shown.split(" | "));
            values.sort_unstable();
            let keeps_both = values == ["ada=1 cy=1 id=1", "ada=2 cy=1 id=1 x=1"];
            assert!(shown == joined || keeps_both, "round {round_of_ada}, {order:?}: {shown}");
        }
    }
}
