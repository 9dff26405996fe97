//! Scenario tests of deletes on a node that lacks the writes on which the deleted edits build.

use super::document_scene_test::*;
use crate::model::request::{Basis, Operation};

fn delete_of(scene: &mut Scene, editor: Editor) -> Operation {
    Operation::Delete { basis: Basis::Context(editor.context), request_id: scene.request_id() }
}

/// Creates a document on one side and edits it on the other, which lacks it. Returns what a reader gets there.
fn edit_before_its_creation(scene: &mut Scene, a: usize, b: usize) -> Editor {
    scene.set_links(false);
    let mut ada = scene.read(a);
    scene.save(a, &mut ada, "tea=1");
    scene.save(b, &mut ada, "jam=1 tea=");
    scene.read(b)
}

#[test]
fn delete_does_not_leave_the_creation_of_its_document() {
    check(merge_at_write(), GONE, |scene, [a, b, _]| {
        let ada = edit_before_its_creation(scene, a, b);
        scene.deliver(a, b);
        scene.refuse_delete(b, ada);
        scene.delete(b);
    });
}

#[test]
fn successor_has_nothing_of_a_creation_that_its_delete_has_missed() {
    for is_retried in [false, true] {
        check(merge_at_write(), "id=2", |scene, [a, b, _]| {
            let reader = edit_before_its_creation(scene, a, b);
            let delete = delete_of(scene, reader);
            let mut ada = Editor { document: GONE.into(), context: scene.send(b, &delete) };
            if is_retried {
                ada.context = scene.attempt(b, &delete, Some(50));
            }
            scene.save(a, &mut ada, "id=2");
        });
    }
}

/// Deletes Ada's edits on `b`, where the version is missing that has the first of them together with Ben's. Returns the
/// delete's reply.
fn delete_half_of_a_version(scene: &mut Scene, a: usize, b: usize) -> Editor {
    let mut ada = scene.split_at("id=1");
    scene.update(a, "ben=1");
    scene.save(a, &mut ada, "tea=1");
    scene.save(b, &mut ada, "jam=1");
    let reader = scene.read(b);
    let delete = delete_of(scene, reader);
    Editor { document: GONE.into(), context: scene.send(b, &delete) }
}

#[test]
fn successor_erases_no_edit_that_its_delete_has_missed() {
    for reads in [false, true] {
        check(merge_at_write(), "ben=1 cy=1 id=1 tea=1", |scene, [a, b, _]| {
            let deleted = delete_half_of_a_version(scene, a, b);
            let mut cy = if reads { scene.read(b) } else { deleted };
            scene.save(a, &mut cy, "cy=1");
        });
    }
}

#[test]
fn successor_precedes_a_retried_edit_that_its_delete_has_missed() {
    check(merge_at_write(), "ben=1 cy=1", |scene, [a, b, c]| {
        let mut ada = scene.split_at("id=1");
        let put = scene.edit(&ada, "ben=1");
        scene.send(a, &put);
        scene.retry(c, &put);
        scene.save(a, &mut ada, "tea=1");
        scene.save(b, &mut ada, "jam=1");
        scene.delete(b);
        scene.update(b, "cy=1");
    });
}

#[test]
fn second_delete_erases_no_edit_that_the_first_has_missed() {
    check(merge_at_write(), "ben=1 cy=1", |scene, [a, b, _]| {
        let mut cy = delete_half_of_a_version(scene, a, b);
        scene.save(b, &mut cy, "cy=1");
        scene.refuse_delete(a, cy);
    });
}

#[test]
fn put_without_a_base_erases_no_edit_that_a_delete_has_missed() {
    for [a, b, _] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        let mut cy = delete_half_of_a_version(scene, a, b);
        scene.save(b, &mut cy, "cy=1");
        let put = scene.put("cy=2", Basis::Context(cy.context), None, None);
        scene.send(a, &put);
        let healed = scene.heal();
        let siblings = Vec::from_iter(healed.split(" | "));
        assert!(siblings.contains(&"ben=1 id=1 tea=1") && siblings.contains(&"cy=2"), "{healed}");
    }
}
