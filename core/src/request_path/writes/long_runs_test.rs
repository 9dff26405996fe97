//! Scenario tests of abandoned attempts amid many other writes.

use super::document_scene_test::*;
use super::joins_test::is_guess;
use crate::model::request::{Level, Operation};
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// From this seed on, the sides of a random history receive each other's states more often.
const MANY_DELIVERIES_FROM: u64 = 10_000;

/// Lets a removal find nothing at node `a`, and remove a new field when it is retried at `b`.
fn retry_removal(scene: &mut Scene, a: usize, b: usize) {
    scene.split_at("id=1");
    scene.count(a, "n", 9);
    let remove = scene.patch("tea=");
    scene.send(a, &remove);
    scene.update(b, "tea=1");
    scene.retry(b, &remove);
}

#[test]
fn retried_removal_counts() {
    check(merge_at_write(), "id=1 n=70", |scene, [a, b, _]| {
        retry_removal(scene, a, b);
        scene.count(a, "n", 70);
    });
}

#[test]
fn log_outlasts_takeovers_and_joins() {
    check(merge_at_write(), "id=1 m=9 n=9", |scene, [a, b, c]| {
        retry_removal(scene, a, b);
        for _ in 0..3 {
            scene.count(a, "n", 9);
            scene.deliver(a, c);
            scene.count(a, "n", 9);
            scene.count(c, "m", 9);
            scene.deliver(c, a);
        }
    });
}

#[test]
fn inherited_log_outlasts_large_edits() {
    check(merge_at_write(), "id=1 m=2 n=9", |scene, [a, b, c]| {
        retry_removal(scene, a, b);
        scene.count(a, "n", 9);
        scene.count(c, "m", 1);
        scene.deliver(c, a);
        scene.count(a, "n", 9);
        scene.deliver(a, c);
        scene.count(c, "m", 2);
        scene.deliver(c, a);
        scene.rewrite(a, 20, 1);
    });
}

#[test]
fn write_between_two_retries_keeps_its_place() {
    let expected = "card=2 id=1 n=9 status=shipped";
    for is_new in [false, true] {
        check(merge_at_write(), expected, |scene, [a, b, _]| {
            if !is_new {
                scene.split_at("id=1");
            }
            scene.set_links(false);
            let patches = ["id=1", "card=1", "status=shipped"].map(|change| scene.patch(change));
            for patch in &patches {
                scene.send(a, patch);
                scene.count(a, "n", 9);
            }
            scene.rewrite_much(a);
            scene.retry(b, &patches[0]);
            scene.retry(b, &patches[1]);
            scene.update(b, "card=2 status=paid");
            scene.retry(b, &patches[2]);
        });
    }
}

#[test]
fn resend_amid_large_edits_is_not_applied_twice() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.split_at("id=1");
    let tea = scene.patch("tea=1");
    for node in [0, 1] {
        scene.count(node, "n", 9);
        scene.send(node, &tea);
        scene.rewrite_much(node);
    }
    scene.update(0, "tea=");
    assert_eq!(scene.heal(), "id=1 n=9");
}

#[test]
fn retry_amid_large_edits_needs_no_guess() {
    for has_large_edits in [false, true] {
        let scene = &mut Scene::new(&merge_at_write());
        scene.split_at("id=1");
        let ship = scene.patch("status=shipped");
        scene.count(0, "m", 9);
        scene.send(0, &ship);
        scene.count(0, "n", 9);
        if has_large_edits {
            scene.rewrite_much(0);
        }
        scene.update(1, "status=paid");
        scene.retry(1, &ship);
        assert_eq!(scene.heal(), "id=1 m=9 n=9 status=shipped");
        assert!(!is_guess(scene, 0, Level::All));
    }
}

#[test]
fn replay_starts_before_a_joined_attempt() {
    check(merge_at_write(), "id=1 m=1 n=1", |scene, [a, b, c]| {
        scene.split_at("id=1");
        for (node, change) in [(a, "tea=1"), (b, "tea=")] {
            let patch = scene.patch(change);
            scene.send(node, &patch);
            scene.retry(c, &patch);
        }
        scene.deliver(c, b);
        scene.count(a, "m", 1);
        scene.count(b, "n", 1);
    });
}

#[test]
fn shared_attempt_is_separated() {
    check(merge_at_write(), "id=1 m=1 n=9", |scene, [a, b, _]| {
        retry_removal(scene, a, b);
        scene.count(a, "n", 9);
        scene.deliver(a, b);
        scene.count(b, "m", 1);
        scene.count(a, "n", 9);
    });
}

#[test]
fn fork_point_before_an_attempt_is_restored() {
    check(merge_at_write(), "id=1 m=2 n=3", |scene, [a, b, c]| {
        scene.split_at("id=1");
        scene.update(c, "tea=1");
        scene.count(b, "n", 4);
        scene.deliver(b, a);
        scene.count(a, "m", 1);
        scene.count(b, "n", 3);
        let remove = scene.patch("tea=");
        scene.send(b, &remove);
        scene.retry(c, &remove);
        scene.deliver(b, a);
        scene.count(a, "m", 2);
        scene.count(b, "n", 3);
    });
}

/// Lets each of two nodes set a field, and then store the other's attempt to change it before its own retry.
fn cross_retries(scene: &mut Scene, a: usize, b: usize, changes: [&str; 2]) {
    scene.update(a, "milk=1");
    scene.update(b, "tea=1");
    let [milk, tea] = changes.map(|change| scene.patch(change));
    scene.send(b, &milk);
    scene.send(a, &tea);
    scene.retry(a, &milk);
    scene.retry(b, &tea);
}

#[test]
fn crossed_removals_count() {
    check(merge_at_write(), "id=1", |scene, [a, b, _]| {
        scene.split_at("id=1 milk=0 tea=0");
        cross_retries(scene, a, b, ["milk=", "tea="]);
    });
}

#[test]
fn crossed_retries_undo_no_later_write() {
    check(merge_at_write(), "id=1 milk=3", |scene, [a, b, _]| {
        scene.split_at("id=1 milk=0 tea=0");
        cross_retries(scene, a, b, ["milk=2", "tea=2"]);
        scene.update(a, "tea=");
        scene.update(b, "milk=3");
    });
}

#[test]
fn joined_write_waits_for_a_crossed_retry() {
    check(merge_at_write(), "id=1 k=1 m=1 milk=2 n=3 tea=3", |scene, [a, b, _]| {
        scene.split_at("id=1 milk=0 tea=0");
        scene.count(b, "n", 3);
        cross_retries(scene, a, b, ["milk=2", "tea=2"]);
        scene.update(a, "tea=3");
        scene.deliver(a, b);
        scene.count(b, "m", 1);
        scene.count(a, "k", 1);
    });
}

#[test]
fn edits_after_an_abandoned_removal_do_not_cancel_out() {
    check(merge_at_write(), "id=1", |scene, [a, b, _]| {
        scene.split_at("id=1");
        let removal = scene.patch("tea=");
        scene.update(a, "tea=1");
        scene.send(a, &removal);
        scene.update(a, "tea=2");
        scene.update(a, "tea=");
        scene.retry(b, &removal);
    });
}

#[test]
fn crossed_retries_keep_the_removal_that_has_found_something() {
    check(merge_at_write(), "id=1 milk=1", |scene, [a, b, _]| {
        scene.split_at("id=1");
        let [removal, milk] = ["tea=", "milk=1"].map(|change| scene.patch(change));
        scene.send(a, &removal);
        scene.send(b, &milk);
        scene.retry(a, &milk);
        scene.update(b, "tea=1");
        scene.retry(b, &removal);
    });
}

#[test]
fn crossed_retries_are_reported() {
    for [a, b, c] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        scene.split_at("id=1");
        let [removal, milk] = ["tea=", "milk=1"].map(|change| scene.patch(change));
        scene.send(a, &milk);
        scene.update(a, "tea=1");
        scene.send(a, &removal);
        scene.update(a, "tea=2");
        scene.update(a, "tea=");
        scene.retry(b, &removal);
        scene.retry(b, &milk);
        scene.update(b, "n=1");
        assert_eq!(scene.heal(), "id=1 milk=1 n=1");
        assert!(is_guess(scene, c, Level::All));
    }
}

/// All sides keep counting, and some writes of a few shared fields first reach the wrong side. Their retries may take a few
/// steps, and so can cross. Returns what the healed key reads as, and what it should.
fn random_history(seed: u64) -> (String, String) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let scene = &mut Scene::new(&merge_at_write());
    let mut expected = scene.split_at("id=1").document;
    let sides = rng.random_range(2..=3);
    let order = ORDERS[rng.random_range(0..ORDERS.len())];
    let counts = [[1, 1, 2], [1, 8, 20]][usize::from(rng.random_bool(0.3))];
    let mut retries: Vec<(String, usize, Operation)> = Vec::new();
    for step in 0..rng.random_range(3..20) {
        let side = rng.random_range(0..sides);
        let other = (side + rng.random_range(1..sides)) % sides;
        let field = format!("f{side}{}", rng.random_range(0..2));
        let value = if rng.random_bool(0.3) { String::new() } else { step.to_string() };
        // An attempt that arrives before its retry is the one that counts, and is concurrent with the earlier writes.
        let is_delivered = rng.random_bool(if seed < MANY_DELIVERIES_FROM { 0.2 } else { 0.5 });
        let is_due = |retry: &mut (String, _, _)| is_delivered || retry.0 == field || rng.random_bool(0.5);
        for (_, node, patch) in retries.extract_if(.., is_due) {
            scene.retry(node, &patch);
        }
        if is_delivered {
            scene.deliver(order[side], order[other]);
        }
        let patch = scene.patch(&format!("{field}={value}"));
        if rng.random_bool(0.5) {
            scene.send(order[other], &patch);
            retries.push((field.clone(), order[side], patch));
        } else {
            scene.send(order[side], &patch);
        }
        let (counter, count) = (rng.random_range(0..sides), counts[rng.random_range(0..3)]);
        scene.count(order[counter], &format!("n{counter}"), count);
        expected = patched(expected.as_bytes(), format!("{field}={value} n{counter}={count}").as_bytes());
    }
    for (_, node, patch) in retries {
        scene.retry(node, &patch);
    }
    (scene.heal(), expected)
}

#[test]
fn random_histories_heal() {
    let mut wrong = Vec::new();
    let seeds = 0..merganser_long_tests::reduced_unless_exhaustive(15, 2_000);
    for seed in seeds.flat_map(|seed| [seed, MANY_DELIVERIES_FROM + seed]) {
        let (shown, expected) = random_history(seed);
        if shown != expected {
            wrong.push(format!("seed {seed}: {shown} instead of {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
