//! Scenario tests of abandoned attempts amid so many other writes that no ancestors around them are kept.

use super::document_scene_test::*;
use super::joins_test::is_guess;
use super::pins::REPAIR_MS_MAX;
use crate::base::id::RequestId;
use crate::model::request::{Level, Operation, UpdateRun};
use crate::model::version::{EDITS_MAX, KeyState, Past};
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// After this long, the failover is over, and no values are kept for it.
const FAILOVER_MS: u64 = 15_000;
/// From this seed on, the sides of a random history receive each other's states more often.
const MANY_DELIVERIES_FROM: u64 = 10_000;
/// Random histories that once failed.
const REGRESSION_SEEDS: [u64; 2] = [1_086, 10_534];

fn run_update(scene: &mut Scene, node: usize, id: RequestId, change: &str, run: UpdateRun) {
    let editor = scene.read(node);
    let mut put = scene.edit(&editor, change);
    let Operation::Put { request_id, merge, .. } = &mut put else { panic!() };
    (*request_id, merge.update, merge.refuse_overlap) = (id, Some(run), true);
    scene.attempt(node, &put, (run == UpdateRun::Rerun).then_some(50));
}

/// Lets a removal find nothing at node `a`, and remove a new field when it is retried at `b`.
fn retry_removal(scene: &mut Scene, a: usize, b: usize) {
    scene.split_at("id=1");
    scene.cluster.run_for(FAILOVER_MS);
    scene.count(a, "n", 9);
    let remove = scene.patch("tea=");
    scene.send(a, &remove);
    scene.update(b, "tea=1");
    scene.retry(b, &remove);
}

fn log_bytes(scene: &Scene, node: usize) -> usize {
    let Some(KeyState::Causal(siblings)) = scene.stored(node) else { panic!() };
    let logs = siblings.iter().flat_map(|(dot, version)| Past::of(*dot, version).undo_logs);
    logs.map(|log| log.entries.len()).sum()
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
fn silence_starts_a_log() {
    for (silence_ms, may_be_retried) in [(0, false), (500, true)] {
        let scene = &mut Scene::new(&merge_at_write());
        scene.update(0, "id=1");
        let Some(KeyState::Causal(siblings)) = scene.stored(0) else { panic!() };
        let actor = siblings.iter().next().unwrap().0.actor;
        let coordinator = (0..3).find(|node| scene.cluster.nodes[*node].membership.actor() == actor).unwrap();
        // The links stay up, so no node is suspected.
        scene.cluster.isolate(coordinator);
        scene.rewrite(coordinator, 8, 1);
        assert!(log_bytes(scene, coordinator) > 8 << 10);

        scene.cluster.advance(silence_ms);
        scene.count(coordinator, "n", 1);
        scene.cluster.blocked_links.clear();
        scene.cluster.run_for(1_000);
        scene.count(coordinator, "n", 2);
        assert_eq!(log_bytes(scene, coordinator) > 0, may_be_retried);
    }
}

#[test]
fn rerun_counts() {
    check_unfinalized(merge_at_write(), "count=11 n=9", |scene, [a, b, _]| {
        scene.split_at("count=0");
        scene.cluster.run_for(FAILOVER_MS);
        let id = scene.request_id();
        scene.count(a, "n", 9);
        run_update(scene, a, id, "count=1", UpdateRun::First);
        scene.count(a, "n", 9);
        scene.update(b, "count=10");
        run_update(scene, b, id, "count=11", UpdateRun::Rerun);
    });
}

#[test]
fn log_lasts_as_long_as_edit_ids() {
    let scene = &mut Scene::new(&merge_at_write());
    retry_removal(scene, 0, 1);
    scene.count(0, "n", EDITS_MAX - 1);
    assert_eq!(scene.heal(), "id=1 n=1023");
    scene.cluster.run_for(FAILOVER_MS);
    scene.count(0, "n", EDITS_MAX + 20);
    assert_eq!(log_bytes(scene, 0), 0);
}

#[test]
fn only_an_outage_starts_a_log() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.count(0, "n", 20);
    assert_eq!(log_bytes(scene, 0), 0);
    scene.cut_off(2);
    scene.count(0, "n", 20);
    assert!(log_bytes(scene, 0) > 0);
}

#[test]
fn log_outlasts_an_idle_outage() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.cut_off(2);
    scene.count(0, "n", 20);
    let bytes = log_bytes(scene, 0);
    scene.cluster.advance(REPAIR_MS_MAX);
    scene.heal();
    scene.count(0, "n", 1);
    assert!(log_bytes(scene, 0) > bytes);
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
            scene.cluster.run_for(FAILOVER_MS);
            let patches = ["id=1", "card=1", "status=shipped"].map(|change| scene.patch(change));
            for patch in &patches {
                scene.send(a, patch);
                scene.count(a, "n", 9);
            }
            scene.fill_undo_log(a);
            scene.retry(b, &patches[0]);
            scene.retry(b, &patches[1]);
            scene.update(b, "card=2 status=paid");
            scene.retry(b, &patches[2]);
        });
    }
}

#[test]
fn write_after_a_rerun_beats_its_first_attempt() {
    check_unfinalized(merge_at_write(), "count=12 n=9 status=shipped", |scene, [a, b, _]| {
        scene.split_at("count=0");
        scene.cluster.run_for(FAILOVER_MS);
        let (id, ship) = (scene.request_id(), scene.patch("status=shipped"));
        scene.count(a, "n", 9);
        run_update(scene, a, id, "count=1", UpdateRun::First);
        scene.send(a, &ship);
        scene.count(a, "n", 9);
        scene.fill_undo_log(a);
        scene.update(b, "count=10");
        run_update(scene, b, id, "count=11", UpdateRun::Rerun);
        scene.update(b, "count=12");
        scene.retry(b, &ship);
    });
}

#[test]
fn inseparable_resend_is_not_applied_twice() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.split_at("id=1");
    scene.cluster.run_for(FAILOVER_MS);
    let tea = scene.patch("tea=1");
    for node in [0, 1] {
        scene.count(node, "n", 9);
        scene.send(node, &tea);
        scene.fill_undo_log(node);
    }
    scene.update(0, "tea=");
    assert_eq!(scene.heal().split(" | ").count(), 2);
}

#[test]
fn displaced_retry_is_reported() {
    for is_log_full in [false, true] {
        let scene = &mut Scene::new(&merge_at_write());
        scene.split_at("id=1");
        scene.cluster.run_for(FAILOVER_MS);
        let ship = scene.patch("status=shipped");
        scene.count(0, "m", 9);
        scene.send(0, &ship);
        scene.count(0, "n", 9);
        if is_log_full {
            scene.fill_undo_log(0);
        }
        scene.update(1, "status=paid");
        scene.retry(1, &ship);
        assert_eq!(scene.heal(), "id=1 m=9 n=9 status=shipped");
        assert_eq!(is_guess(scene, 0, Level::All), is_log_full);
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
        scene.cluster.run_for(FAILOVER_MS);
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

/// All sides keep counting, and some writes of a few shared fields first reach the wrong side. Their retries may take a few
/// steps, and so can cross. Returns what the healed key reads as, and what it should.
fn random_history(seed: u64) -> (String, String) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let scene = &mut Scene::new(&merge_at_write());
    let mut expected = scene.split_at("id=1").document;
    scene.cluster.run_for(rng.random_range(0..2) * FAILOVER_MS);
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
    for seed in seeds.flat_map(|seed| [seed, MANY_DELIVERIES_FROM + seed]).chain(REGRESSION_SEEDS) {
        let (shown, expected) = random_history(seed);
        if shown != expected {
            wrong.push(format!("seed {seed}: {shown} instead of {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
