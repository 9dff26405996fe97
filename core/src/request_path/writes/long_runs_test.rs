//! Scenario tests of abandoned attempts amid so many other writes that no values around them are kept.

use super::document_scene_test::*;
use super::joins_test::is_guess;
use crate::base::mutant::Mutant;
use crate::model::request::{Level, Operation, UpdateRun};
use rand::{Rng, SeedableRng, rngs::StdRng};

/// After this long, the failover is over, and no values are kept for it.
const FAILOVER_MS: u64 = 15_000;

#[test]
fn write_between_two_retries_keeps_its_place() {
    let expected = "card=2 id=1 n=9 status=shipped";
    for is_new in [false, true] {
        check(merge_at_write(), expected, &[Mutant::ReplaysFirstAttempt], |scene, [a, b, _]| {
            if !is_new {
                scene.split_at("id=1");
            }
            scene.set_links(false);
            scene.cluster.run_for(FAILOVER_MS);
            let patches = ["id=1", "card=1", "status=shipped"].map(|change| scene.patch(change));
            for patch in &patches {
                scene.send(a, patch);
                scene.count(a, "n", 9);
            }
            scene.retry(b, &patches[0]);
            scene.retry(b, &patches[1]);
            scene.update(b, "card=2 status=paid");
            scene.retry(b, &patches[2]);
        });
    }
}

#[test]
fn write_after_a_rerun_beats_its_first_attempt() {
    check(merge_at_write(), "count=12 n=9 status=shipped", &[], |scene, [a, b, _]| {
        scene.split_at("count=0");
        scene.cluster.run_for(FAILOVER_MS);
        let (id, ship) = (scene.request_id(), scene.patch("status=shipped"));
        let run_update = |scene: &mut Scene, node, change, run| {
            let editor = scene.read(node);
            let mut put = scene.edit(&editor, change);
            let Operation::Put { request_id, merge, .. } = &mut put else { panic!() };
            (*request_id, merge.update, merge.refuse_overlap) = (id, Some(run), true);
            scene.attempt(node, &put, (run == UpdateRun::Rerun).then_some(50));
        };
        scene.count(a, "n", 9);
        run_update(scene, a, "count=1", UpdateRun::First);
        scene.send(a, &ship);
        scene.count(a, "n", 9);
        scene.update(b, "count=10");
        run_update(scene, b, "count=11", UpdateRun::Rerun);
        scene.update(b, "count=12");
        scene.retry(b, &ship);
    });
}

#[test]
fn displaced_retry_is_reported() {
    for (later_writes, is_reported) in [(1, false), (9, true)] {
        let scene = &mut Scene::new(&merge_at_write(), None);
        scene.split_at("id=1");
        scene.cluster.run_for(FAILOVER_MS);
        let ship = scene.patch("status=shipped");
        scene.count(0, "m", 9);
        scene.send(0, &ship);
        scene.count(0, "n", later_writes);
        scene.update(1, "status=paid");
        scene.retry(1, &ship);
        assert_eq!(scene.heal(), format!("id=1 m=9 n={later_writes} status=shipped"));
        assert_eq!(is_guess(scene, 0, Level::All), is_reported);
    }
}

/// Both sides keep counting, and some writes of a few shared fields first reach the wrong side. Returns what the healed
/// key reads as, and what it should.
fn random_history(seed: u64) -> (String, String) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let scene = &mut Scene::new(&merge_at_write(), None);
    let mut expected = scene.split_at("id=1").document;
    scene.cluster.run_for(rng.random_range(0..2) * FAILOVER_MS);
    let sides = rng.random_range(1..=2);
    let order = ORDERS[rng.random_range(0..ORDERS.len())];
    for step in 0..rng.random_range(3..12) {
        let side = rng.random_range(0..sides);
        let change = format!("f{side}{}={step}", rng.random_range(0..2));
        if rng.random_bool(0.1) {
            scene.deliver(order[side], order[1 - side]);
        }
        let patch = scene.patch(&change);
        if rng.random_bool(0.5) {
            scene.send(order[1 - side], &patch);
            scene.retry(order[side], &patch);
        } else {
            scene.send(order[side], &patch);
        }
        let (counter, count) = (rng.random_range(0..2), [1, 8][rng.random_range(0..2)]);
        scene.count(order[counter], &format!("n{counter}"), count);
        expected = patched(expected.as_bytes(), format!("{change} n{counter}={count}").as_bytes());
    }
    (scene.heal(), expected)
}

#[test]
fn random_histories_heal() {
    for seed in 0..30 {
        let (shown, expected) = random_history(seed);
        assert_eq!(shown, expected, "seed {seed}");
    }
}
