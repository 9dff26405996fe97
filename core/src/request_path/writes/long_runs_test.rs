//! Scenario tests of abandoned attempts amid so many other writes that no values around them are kept.

use super::document_scene_test::*;
use super::joins_test::is_guess;
use crate::base::mutant::Mutant;
use crate::model::request::Level;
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
        let (counter, count) = (rng.random_range(0..2), [1, 1, 8, 8, 8, 70][rng.random_range(0..6)]);
        scene.count(order[counter], &format!("n{counter}"), count);
        expected = patched(expected.as_bytes(), format!("{change} n{counter}={count}").as_bytes());
    }
    (scene.heal(), expected)
}

#[test]
#[ignore = "long: runs many edits"]
fn random_histories_heal() {
    for seed in 0..30 {
        let (shown, expected) = random_history(seed);
        assert_eq!(shown, expected, "seed {seed}");
    }
}
