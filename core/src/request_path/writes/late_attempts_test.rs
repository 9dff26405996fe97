//! Scenario tests of a document's first attempt that arrives after its retry was joined with edits that build on it.

use super::document_scene_test::*;
use super::joins_test::is_guess;
use crate::model::catalog::Settings;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem};
use crate::model::version::KeyState;

/// Has two clients build on Ada's two puts at `a`, and save at `b`. Returns those puts.
fn overtake_two_puts(scene: &mut Scene, a: usize, b: usize) -> [Operation; 2] {
    let ada = scene.split_at("id=1");
    let puts = ["tea=1", "ben=1"].map(|change| scene.edit(&ada, change));
    let [mut cy, mut dan] = [0, 1].map(|index| {
        scene.send(a, &puts[index]);
        scene.read(a)
    });
    scene.save(b, &mut dan, "ben=2");
    scene.save(b, &mut cy, "tea=");
    puts
}

#[test]
fn first_attempt_corrects_a_join_that_was_made_without_it() {
    for is_marked in [false, true] {
        check(merge_at_write(), "ben=2 eve=1 id=1", |scene, [a, b, _]| {
            for put in overtake_two_puts(scene, a, b) {
                scene.attempt(b, &put, is_marked.then_some(50));
            }
            scene.update(b, "eve=1");
        });
    }
}

/// Has Cy remove on `b` the tea that Ada has added on `a`. Ada's retry on `c` then reaches `b`, which shows the tea again.
fn join_without_first_attempt(scene: &mut Scene, order: [usize; 3]) {
    join_without_attempt_that_lasts(scene, order, None);
}

fn join_without_attempt_that_lasts(scene: &mut Scene, [a, b, c]: [usize; 3], millis: Option<u64>) {
    let mut ada = scene.split_at("id=1");
    scene.save(a, &mut ada, "jam=1");
    scene.deliver(a, b);
    let mut put = scene.edit(&ada, "tea=1");
    if let Operation::Put { ttl_ms, .. } = &mut put {
        *ttl_ms = millis;
    }
    scene.send(a, &put);
    let mut cy = scene.read(a);
    scene.save(b, &mut cy, "tea=");
    scene.retry(c, &put);
    if millis.is_some() {
        scene.update(c, "dan=1");
    }
    scene.deliver(c, b);
}

#[test]
fn first_attempt_corrects_the_join_of_two_other_sides() {
    check(merge_at_write(), "eve=1 id=1 jam=1", |scene, order @ [_, b, _]| {
        join_without_first_attempt(scene, order);
        scene.update(b, "eve=1");
    });
}

#[test]
fn first_attempt_corrects_a_join_that_equals_its_value() {
    check(merge_at_write(), "id=1 jam=1", |scene, order @ [_, b, _]| {
        join_without_first_attempt(scene, order);
        scene.update(b, "eve=1");
        scene.update(b, "eve=");
    });
}

#[test]
fn first_attempt_does_not_outlast_its_document() {
    check(merge_at_write(), GONE, |scene, order @ [_, b, c]| {
        join_without_first_attempt(scene, order);
        let ben = scene.read(c);
        let put = scene.edit(&ben, "ben=1");
        scene.send(c, &put);
        scene.retry(b, &put);
        let eve = scene.read(b);
        scene.save_for(b, &eve, "eve=1", 2_000);
        scene.cluster.run_for(3_000);
    });
}

#[test]
fn corrected_join_outlasts_new_checkpoints() {
    check(merge_at_write(), "id=1 jam=1 n=60", |scene, order @ [_, b, _]| {
        join_without_first_attempt(scene, order);
        scene.count(b, "n", 30);
        scene.heal();
        scene.count(b, "n", 60);
    });
}

#[test]
fn corrected_join_keeps_its_time_to_live() {
    for order @ [_, b, _] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        join_without_first_attempt(scene, order);
        let eve = scene.read(b);
        scene.save_for(b, &eve, "eve=1", 5_000);
        assert_eq!(scene.heal(), "eve=1 id=1 jam=1");
        scene.cluster.run_for(5_000);
        assert_eq!(scene.heal(), GONE);
    }
}

#[test]
fn corrected_join_is_stored() {
    let scene = &mut Scene::new(&Settings { write_back_delay_ms: Some(100), ..merge_at_write() });
    join_without_first_attempt(scene, [0, 1, 2]);
    scene.update(1, "eve=1");
    assert_eq!(scene.heal(), "eve=1 id=1 jam=1");
    let Some(KeyState::Causal(stored)) = scene.stored(0) else { panic!() };
    assert_eq!(stored.len(), 1);
}

#[test]
fn corrected_join_counts_as_a_change() {
    let scene = &mut Scene::new(&merge_at_write());
    join_without_first_attempt(scene, [0, 1, 2]);
    let eve = scene.read(1);
    assert_ne!(scene.heal(), eve.document);
    let delete = Operation::Delete { basis: Basis::Unchanged(eve.context), request_id: scene.request_id() };
    let outcome = scene.cluster.request(1, Level::One, delete);
    assert!(matches!(outcome, Outcome::Failed(Problem::Changed { .. })), "{outcome:?}");
}

#[test]
fn join_that_lacks_a_first_attempt_is_reported() {
    for order @ [_, b, _] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        join_without_first_attempt(scene, order);
        assert!(is_guess(scene, b, Level::One), "{order:?}");
        assert_eq!(scene.heal(), "id=1 jam=1");
        assert!(!is_guess(scene, b, Level::All), "{order:?}");
    }
}

#[test]
fn join_is_reported_if_the_first_attempt_has_expired() {
    for order @ [_, b, _] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        join_without_attempt_that_lasts(scene, order, Some(2_000));
        scene.cluster.run_for(3_000);
        scene.heal();
        assert!(is_guess(scene, b, Level::All), "{order:?}");
    }
}

#[test]
fn join_of_editors_who_have_changed_sides_is_no_guess() {
    for [a, b, c] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        let mut ada = scene.split_at("id=1");
        scene.save(a, &mut ada, "tea=1");
        let mut ben = scene.read(a);
        // Writes of another key leave gaps between this key's dots.
        let key = std::mem::replace(&mut scene.cluster.key, "other".into());
        [b, c].into_iter().for_each(|node| scene.update(node, "id=2"));
        scene.cluster.key = key;
        scene.save(b, &mut ada, "ada=1");
        scene.save(c, &mut ben, "ben=1");
        assert_eq!(scene.heal(), "ada=1 ben=1 id=1 tea=1");
        assert!(!is_guess(scene, a, Level::All));
    }
}
