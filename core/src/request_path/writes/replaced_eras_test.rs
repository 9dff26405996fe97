//! Scenario tests of attempts that return after a client has begun an era, which cannot be undone.

use super::document_scene_test::*;
use super::eras_test::{first_edit, race_with_era};
use crate::model::catalog::Settings;
use crate::model::request::Basis;

/// Lets a client on node `b` begin an era, by resolving siblings that wait for Ada's save on node `a`. It then joins
/// the two sides, and a client resolves their versions to `id=2`.
pub(super) fn resolve_across_eras(scene: &mut Scene, a: usize, b: usize) {
    let mut ada = scene.read(a);
    scene.update(a, "cy=1");
    scene.save(a, &mut ada, "ada=1");
    scene.update(b, "dan=1");
    scene.save(b, &mut ada, "ada=2");
    for _ in 0..2 {
        let siblings = scene.read(b);
        assert!(siblings.document.contains(" | "), "{}", siblings.document);
        let resolution = scene.put("id=2", Basis::Context(siblings.context), None, None);
        scene.send(b, &resolution);
        scene.deliver(a, b);
    }
    scene.deliver(b, a);
}

/// Leaves an attempt on node `c` alone, which may build on an `acknowledged` edit there.
fn abandon_attempt(scene: &mut Scene, [a, b, c]: [usize; 3], acknowledged: Option<&str>) {
    scene.split_at("id=1");
    if let Some(change) = acknowledged {
        scene.update(c, change);
    }
    let patch = scene.patch("ben=1");
    scene.send(c, &patch);
    scene.retry(b, &patch);
    scene.deliver(b, a);
}

#[test]
fn attempt_stays_hidden_in_later_eras() {
    check(merge_at_write(), "id=2 n=70", |scene, order @ [a, b, _]| {
        abandon_attempt(scene, order, None);
        resolve_across_eras(scene, a, b);
        scene.count(a, "n", 70);
    });
    check(merge_at_write(), GONE, |scene, order @ [a, b, _]| {
        abandon_attempt(scene, order, None);
        for _ in 0..25 {
            resolve_across_eras(scene, a, b);
            scene.update(a, "id=1");
            scene.deliver(a, b);
        }
        scene.delete(a);
    });
}

#[test]
fn attempt_stays_hidden_beside_a_lagging_write() {
    check(merge_at_write(), GONE, |scene, order @ [a, b, c]| {
        abandon_attempt(scene, order, None);
        resolve_across_eras(scene, a, b);
        let reader = scene.read(a);
        scene.delete_as(c, reader);
    });
}

/// Merges a save of Ada's on node `a`. Then leaves an attempt on node `c`, and its retry on `b`. Only these two build on
/// the write `dan=1`.
fn abandon_attempt_beside_editor(scene: &mut Scene, [a, b, c]: [usize; 3]) -> Editor {
    let mut ada = scene.split_at("id=1");
    scene.update(a, "cy=1");
    scene.save(a, &mut ada, "ada=1");
    scene.update(b, "dan=1");
    scene.deliver(b, c);
    let patch = scene.patch("ben=1");
    scene.send(c, &patch);
    scene.retry(b, &patch);
    ada
}

#[test]
fn era_may_begin_at_a_lagging_node() {
    // Ada's merged save is concurrent with the delete, and so stays.
    check(merge_at_write(), "ada=1 cy=1 id=1", |scene, order @ [a, b, _]| {
        let mut ada = abandon_attempt_beside_editor(scene, order);
        scene.save(b, &mut ada, "ada=2");
        let reader = scene.read(b);
        scene.delete_beside([b, a], reader);
    });
}

#[test]
fn lagging_writes_pass_replaced_eras_on() {
    check(merge_at_write(), GONE, |scene, order @ [a, b, _]| {
        let mut ada = abandon_attempt_beside_editor(scene, order);
        scene.save(b, &mut ada, "ada=2");
        let siblings = scene.read(b);
        let resolution = scene.put("id=2", Basis::Context(siblings.context), None, None);
        let mut eve = Editor { document: "id=2".into(), context: scene.send(b, &resolution) };
        scene.save(a, &mut eve, "eve=1");
        scene.delete(a);
    });
}

#[test]
fn delete_beside_an_editor_is_remembered() {
    check(merge_at_write(), "ada=2 cy=1 eve=1 id=1", |scene, order @ [a, b, _]| {
        let mut ada = abandon_attempt_beside_editor(scene, order);
        scene.delete(b);
        scene.save(b, &mut ada, "ada=2");
        scene.update(b, "eve=0");
        scene.deliver(a, b);
        scene.update(b, "eve=1");
    });
}

#[test]
fn attempt_stays_hidden_beside_an_editor() {
    for order @ [a, b, c] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        abandon_attempt(scene, order, None);
        resolve_across_eras(scene, a, b);
        scene.deliver(a, c);
        let mut ben = scene.read(a);
        scene.update(a, "cy=2");
        scene.save(a, &mut ben, "ben=2");
        scene.delete_as(c, ben);
        assert_eq!(scene.read(c).document, GONE, "{order:?}");
    }
}

#[test]
#[ignore = "long: restarts a node many times"]
fn both_sides_begin_an_era() {
    race_with_era(GONE, |scene| {
        let put = first_edit(scene, "ben=1");
        scene.retry(1, &put);
        scene.deliver(1, 2);
        resolve_across_eras(scene, 2, 1);
        scene.delete(2);
    });
}

#[test]
fn put_if_absent_keeps_replaced_eras() {
    let settings = Settings { r: 1, ..merge_at_write() };
    for has_read in [false, true] {
        check_unfinalized(settings.clone(), "id=3", |scene, order @ [a, b, _]| {
            let basis = if has_read { Basis::Unchanged(scene.read(a).context) } else { Basis::Absent };
            abandon_attempt(scene, order, None);
            resolve_across_eras(scene, a, b);
            scene.delete(a);
            let creation = scene.put("id=3", basis, None, None);
            scene.send(a, &creation);
        });
    }
}

#[test]
fn merged_put_keeps_replaced_eras() {
    check(merge_at_write(), "ben=2 cy=2 id=2", |scene, order @ [a, b, _]| {
        abandon_attempt(scene, order, None);
        resolve_across_eras(scene, a, b);
        let mut ben = scene.read(a);
        scene.update(a, "cy=2");
        scene.save(a, &mut ben, "ben=2");
    });
}

#[test]
fn hidden_attempt_begins_no_era() {
    check(merge_at_write(), "cy=2 dan=2 id=2", |scene, order @ [a, b, c]| {
        abandon_attempt(scene, order, None);
        resolve_across_eras(scene, a, b);
        scene.deliver(c, a);
        scene.update(a, "cy=2");
        scene.update(b, "dan=2");
    });
}

#[test]
fn later_era_hides_no_acknowledged_edit() {
    check(merge_at_write(), "ben=1 eve=1 id=1", |scene, order @ [a, b, _]| {
        abandon_attempt(scene, order, Some("eve=1"));
        resolve_across_eras(scene, a, b);
        scene.delete(a);
    });
}
