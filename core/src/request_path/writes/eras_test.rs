//! Scenario tests of documents whose lineage is replaced by a hash.

use super::document_scene_test::*;
use crate::base::mutant::Mutant;
use crate::model::request::{Basis, Operation};
use crate::model::storage_key;
use crate::model::version::{Era, KeyState, Lineage};

#[test]
#[ignore = "long: runs many edits"]
fn editors_keep_saving_beside_each_other() {
    check(merge_at_write(), "ada=130 ben=130 cy=1 id=1", &[Mutant::EditorBeginsEra], |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        let mut ben = ada.clone();
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "ada=0");
        for round in 1..=130 {
            scene.save(b, &mut ben, &format!("ben={round}"));
            scene.save(b, &mut ada, &format!("ada={round}"));
        }
    });
}

#[test]
fn a_new_era_waits_until_the_partition_heals() {
    for mutant in [None, Some(Mutant::EraDuringPartition)] {
        let scene = &mut Scene::new(&merge_at_write(), mutant);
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
        assert_eq!(scene.heal() == "ben=1 id=1 n=70", mutant.is_none());
        if mutant.is_none() {
            scene.cluster.run_for(61_000);
            let mut ada = scene.read(0);
            scene.count(0, "n", 20);
            scene.save(0, &mut ada, "ada=1");
            assert_eq!(scene.heal(), "ada=1 ben=1 id=1 n=20");
            let Some(KeyState::Causal(siblings)) = scene.stored(0) else { panic!() };
            assert!(!Lineage::of_siblings(&siblings).is_long());
        }
    }
}

fn era(scene: &Scene) -> Option<Era> {
    let Some(KeyState::Causal(siblings)) = scene.stored(0) else { panic!() };
    Lineage::of_siblings(&siblings).era
}

/// Stores `id=1 n=20` on all nodes, in a hashed era.
pub(super) fn begin_era(scene: &mut Scene) {
    scene.split_at("id=1");
    // Each crash adds an actor to the lineage.
    for number in 1..=70 {
        scene.cluster.crash(0, true);
        scene.cluster.boot(0);
        scene.set_links(false);
        scene.cluster.run_for(3_000);
        scene.update(0, &format!("n={number}"));
    }
    scene.heal();
    scene.cluster.run_for(61_000);
    scene.count(0, "n", 20);
    assert!(era(scene).is_some());
}

#[test]
fn concurrent_deletes_begin_no_era() {
    check(merge_at_write(), "a=1 cy=1 id=1 new=1 x=1 y=1", &[], |scene, [a, b, _]| {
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
    let scene = &mut Scene::new(&merge_at_write(), None);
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
    let scene = &mut Scene::new(&merge_at_write(), None);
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
    begin_era(scene);
    scene.update(0, "id=2 n=");
    scene.cut_off(2);
    scene.cluster.run_for(1_000);
    scene.cluster.disks[2].retain(|key, _| storage_key::parse_object(key).is_none());
    assert_eq!(scene.read(2).document, GONE);
}

#[test]
fn creation_is_joined_with_an_era() {
    let scene = &mut Scene::new(&merge_at_write(), None);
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
    let scene = &mut Scene::new(&merge_at_write(), None);
    begin_era_without_node(scene);
    let blind = scene.put("ben=1", Basis::Blind, None, None);
    scene.send(2, &blind);
    scene.retry(0, &blind);
    scene.update(0, "ben=");
    assert_eq!(scene.heal(), "id=2");
}
