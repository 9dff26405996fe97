//! Scenario tests of siblings that wait for writes from the other side of a network partition.

use super::document_scene_test::*;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Resolution, Want};
use crate::model::version::KeyState;

const CONNECTED_MS: u64 = 65_000;

/// Lets Ada add `eggs` at `a`, which is cut off, and then `jam` at `b`. Her copy is from before `tea` was removed.
fn leave_waiting_siblings(scene: &mut Scene, [a, b, _]: [usize; 3]) {
    let mut ada = scene.split_at("tea=1");
    scene.heal();
    scene.update(a, "tea= milk=1");
    scene.cut_off(a);
    scene.save(a, &mut ada, "eggs=1");
    scene.save(b, &mut ada, "jam=1");
}

/// Returns a put that replaces the siblings with their union, as an update's conflict callback may send.
fn union_of_siblings(scene: &mut Scene, node: usize) -> Operation {
    let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
    let Outcome::Got(reply) = scene.cluster.request(node, Level::One, get) else { panic!() };
    let mut united = String::new();
    for sibling in &reply.siblings {
        united = patched(united.as_bytes(), sibling.content.as_ref().unwrap());
    }
    scene.put(&united, Basis::Unchanged(reply.context), None, None)
}

fn unite(scene: &mut Scene, node: usize) -> Outcome {
    let put = union_of_siblings(scene, node);
    scene.cluster.request(node, Level::One, put)
}

#[test]
fn waiting_siblings_are_not_resolved() {
    check(merge_at_write(), "eggs=1 jam=1 milk=1", |scene, order| {
        leave_waiting_siblings(scene, order);
        for wait_ms in [0, CONNECTED_MS] {
            scene.cluster.run_for(wait_ms);
            unite(scene, order[1]);
        }
    });
}

#[test]
fn waiting_siblings_say_so() {
    let scene = &mut Scene::new(&merge_at_write());
    leave_waiting_siblings(scene, [0, 1, 2]);
    let resolution = scene.cluster.get(1, Level::One).resolution;
    let Resolution::Unresolved { reason, .. } = &resolution else { panic!("{resolution:?}") };
    assert!(reason.contains("have not arrived"), "{reason}");
    let outcome = unite(scene, 1);
    assert!(matches!(outcome, Outcome::Failed(Problem::Stale { .. })), "{outcome:?}");
}

/// Heals the network partition without the `eggs`, and returns the state that had them.
fn heal_without_eggs(scene: &mut Scene) -> KeyState {
    leave_waiting_siblings(scene, [0, 1, 2]);
    let with_eggs = scene.stored(0).unwrap();
    scene.cluster.crash(0, true);
    scene.cluster.disks[0].clear();
    scene.cluster.boot(0);
    scene.set_links(true);
    scene.cluster.run_for(CONNECTED_MS);
    with_eggs
}

#[test]
fn lost_writes_end_the_wait() {
    let scene = &mut Scene::new(&merge_at_write());
    heal_without_eggs(scene);
    let outcome = unite(scene, 1);
    assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
    assert_eq!(scene.heal(), "eggs=1 jam=1 milk=1 tea=1");
}

#[test]
fn delayed_writes_are_found() {
    for holder in 0..3 {
        let scene = &mut Scene::new(&merge_at_write());
        let with_eggs = heal_without_eggs(scene);
        let put = union_of_siblings(scene, 1);
        scene.receive(holder, &with_eggs);
        let outcome = scene.cluster.request(1, Level::One, put);
        assert!(matches!(outcome, Outcome::Failed(Problem::Changed { .. })), "{holder}: {outcome:?}");
        assert_eq!(scene.heal(), "eggs=1 jam=1 milk=1");
    }
}
