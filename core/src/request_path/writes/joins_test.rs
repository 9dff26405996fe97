//! Scenario tests of joins among several coordinators.

use super::document_scene_test::*;
use crate::model::catalog::Settings;
use crate::model::request::{Basis, Level, Operation, Outcome, Resolution, Want};
use crate::scenario::values;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// Lets `y` and `z` join the titles `a` and `b` in different orders.
fn join_differently(scene: &mut Scene, [x, y, z]: [usize; 3]) {
    scene.split_at("title=none");
    scene.update(x, "title=a");
    scene.update(y, "title=b");
    for (from, to, change) in [(x, z, "z=1"), (y, z, "z=2"), (x, y, "y=1")] {
        scene.deliver(from, to);
        scene.update(to, change);
    }
}

/// The same, while `x` replaces `a`.
fn choose_different_titles(scene: &mut Scene, order @ [x, ..]: [usize; 3]) {
    join_differently(scene, order);
    scene.update(x, "title=new");
}

pub(super) fn is_guess(scene: &mut Scene, node: usize, level: Level) -> bool {
    let resolution = scene.cluster.get(node, level).resolution;
    let Resolution::Resolved { report: Some(report), .. } = &resolution else { panic!("{resolution:?}") };
    report.is_unknown
}

#[test]
fn unreceived_input_brings_nothing_back() {
    for order @ [_, y, z] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        join_differently(scene, order);
        scene.deliver(z, y);
        let mut editor = scene.read(y);
        scene.update(z, "title=new");
        // The editor has read a join with a version that `z` lacks.
        scene.save(z, &mut editor, "ada=1");
        assert_eq!(scene.read(z).document, "ada=1 title=new z=2", "{order:?}");
        assert_eq!(scene.heal(), "ada=1 title=new y=1 z=2", "{order:?}");
    }
}

#[test]
fn two_writers_need_no_guess() {
    // In some orders, a third coordinator has created the document.
    for order @ [x, y, _] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        scene.split_at("id=1");
        for round in 1..=3 {
            scene.update(x, &format!("x={round}"));
            scene.update(y, &format!("y={round}"));
            scene.deliver(x, y);
            scene.deliver(y, x);
            assert!(!is_guess(scene, x, Level::One), "{order:?}, round {round}");
        }
        assert_eq!(scene.heal(), "id=1 x=3 y=3");
    }
}

#[test]
fn three_coordinators_bring_nothing_back() {
    // `b` and `new` are concurrent, so either may win.
    for order in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        choose_different_titles(scene, order);
        let shown = scene.heal();
        assert!(["title=b y=1 z=2", "title=new y=1 z=2"].contains(&shown.as_str()), "{order:?}: {shown}");
    }
}

/// Adds a field as a sibling, and lets a client merge the two.
fn resolve_by_hand(scene: &mut Scene, node: usize, field: &str) {
    let merged = patched(scene.read(node).document.as_bytes(), field.as_bytes());
    let blind = scene.put(field, Basis::Blind, None, None);
    scene.send(node, &blind);
    let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
    let Outcome::Got(reply) = scene.cluster.request(node, Level::One, get) else { panic!() };
    assert_eq!(reply.siblings.len(), 2);
    let resolution = scene.put(&merged, Basis::Context(reply.context), None, None);
    scene.send(node, &resolution);
}

#[test]
fn one_resolution_is_joined() {
    check(merge_at_write(), "ada=1 ben=1 id=1", |scene, [a, b, _]| {
        scene.split_at("id=1 tea=1");
        resolve_by_hand(scene, a, "ada=1");
        scene.update(b, "ben=1 tea=");
    });
}

#[test]
fn two_resolutions_stay_siblings() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.split_at("id=1");
    resolve_by_hand(scene, 0, "ada=1");
    resolve_by_hand(scene, 1, "ben=1");
    assert_eq!(scene.heal(), "ada=1 id=1 | ben=1 id=1");
}

#[test]
fn long_partition_needs_no_guess() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.split_at("id=1");
    // A failover is long over, so no value is kept for it.
    scene.cluster.run_for(15_000);
    for node in 0..3 {
        scene.count(node, &format!("n{node}"), 20);
    }
    assert_eq!(scene.heal(), "id=1 n0=20 n1=20 n2=20");
    assert!(!is_guess(scene, 0, Level::All));
}

/// Lets three editors add, change and remove fields of their own at random nodes, which exchange states only now and
/// then. Returns what the healed key reads as, and what it should.
fn random_history(seed: u64, steps: usize) -> (String, String) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let scene = &mut Scene::new(&Settings { ancestors: 16, ..merge_at_write() });
    let mut editors = vec![(scene.split_at("id=1"), 0); 3];
    let mut expected = "id=1".to_owned();
    let sides = rng.random_range(2..=3);
    for step in 0..steps {
        let who = rng.random_range(0..editors.len());
        let (editor, node) = &mut editors[who];
        let other = (*node + rng.random_range(1..sides)) % sides;
        let dice = rng.random_range(0..10);
        match dice {
            0 => scene.deliver(*node, other),
            1 => *node = other,
            2 | 3 => {
                let get = Operation::Get { want: Want::Resolved, at_least: vec![editor.context.clone()] };
                if let Outcome::Got(reply) = scene.cluster.request(*node, Level::One, get)
                    && let [document] = &values(&reply)[..]
                {
                    *editor = Editor { document: document.clone(), context: reply.context };
                }
            }
            _ => {
                let field = format!("f{who}{}", rng.random_range(0..3));
                let change =
                    if rng.random_bool(0.4) { format!("{field}=") } else { format!("{field}={step}") };
                let change = format!("{change} last{who}={step}");
                let put = scene.edit(editor, &change);
                editor.context = scene.send(*node, &put);
                if dice == 4 {
                    *node = other;
                    editor.context = scene.attempt(other, &put, Some(50));
                }
                editor.document = patched(editor.document.as_bytes(), change.as_bytes());
                expected = patched(expected.as_bytes(), change.as_bytes());
            }
        }
    }
    let shown = scene.heal();
    (shown, expected)
}

#[test]
fn random_histories_heal() {
    for seed in 0..merganser_long_tests::reduced_unless_exhaustive(10, 2_000) {
        let (shown, expected) = random_history(seed, 60);
        assert_eq!(shown, expected, "seed {seed}");
    }
}
