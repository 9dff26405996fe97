//! Scenario tests of patches and reads that follow what their client has written or seen.

use super::document_scene_test::{Editor, ORDERS, Scene, merge_at_write};
use crate::base::id::RequestId;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, Session, Want};
use crate::scenario::values;
use bytes::Bytes;

/// Patches at one node, after a write with this context that so many primaries have. Returns the new context, or `None`
/// if the patch is stale.
fn patch(scene: &mut Scene, node: usize, change: &str, after: &Bytes, primary_copies: u32) -> Option<Bytes> {
    let operation = scene.patch(change);
    send(scene, node, operation, after, primary_copies)
}

fn send(
    scene: &mut Scene,
    node: usize,
    patch: Operation,
    after: &Bytes,
    primary_copies: u32,
) -> Option<Bytes> {
    let request = Request::strict("k".into(), "key".into(), Level::One, patch);
    let session = Some(Box::new(Session { contexts: vec![after.clone()], primary_copies }));
    match scene.cluster.call(node, Request { session, ..request }) {
        Outcome::Wrote(reply) => Some(reply.context),
        Outcome::Failed(Problem::Stale { .. }) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_patch_never_loses_to_an_earlier_one_of_its_session() {
    for [first, second, third] in ORDERS {
        let mut scene = Scene::new(&merge_at_write());
        let start = scene.split_at("n=0").context;
        let one = patch(&mut scene, first, "n=1", &start, 1).unwrap();
        assert_eq!(patch(&mut scene, second, "n=2", &one, 1), None, "alone");
        scene.cluster.blocked_links.clear();
        scene.cluster.isolate(first);
        scene.cluster.link(second, third, true);
        scene.cluster.run();
        assert_eq!(patch(&mut scene, second, "n=2", &one, 1), None, "with a read quorum");

        scene.set_links(true);
        patch(&mut scene, second, "n=2", &one, 1).unwrap();
        assert_eq!(scene.heal(), "n=2");
    }
}

#[test]
fn a_patch_with_a_test_follows_its_session_too() {
    for [first, second, third] in ORDERS {
        let mut scene = Scene::new(&merge_at_write());
        let start = scene.split_at("n=0").context;
        let one = patch(&mut scene, first, "n=1", &start, 1).unwrap();
        scene.cluster.blocked_links.clear();
        scene.cluster.isolate(first);
        scene.cluster.link(second, third, true);
        scene.cluster.run();
        let checked = |scene: &mut Scene| {
            let mut patch = scene.patch("n=2");
            let Operation::Put { merge, .. } = &mut patch else { unreachable!() };
            merge.has_test = true;
            send(scene, second, patch, &one, 1)
        };
        assert_eq!(checked(&mut scene), None);
        scene.set_links(true);
        checked(&mut scene).unwrap();
        assert_eq!(scene.heal(), "n=2");
    }
}

#[test]
fn a_patch_creates_a_document_that_its_session_has_deleted_long_ago() {
    let mut scene = Scene::new(&merge_at_write());
    let created = scene.cluster.wrote(0, Level::All, "old=1", Basis::Blind).context;
    let delete = Operation::Delete { basis: Basis::Context(created), request_id: RequestId([8; 16]) };
    let Outcome::Wrote(deleted) = scene.cluster.request(0, Level::All, delete) else { panic!("not deleted") };
    scene.cluster.run_for(20_000);
    (0..3).for_each(|node| scene.cluster.boot(node));
    scene.cluster.run_for(1_000);
    assert_eq!(scene.stored(0), None, "it is collected");
    scene.cut_off(2);
    patch(&mut scene, 0, "new=1", &deleted.context, 2).unwrap();
    assert_eq!(scene.heal(), "new=1");
}

/// Returns the document, or `None` if the read is stale.
fn read_after(scene: &mut Scene, node: usize, editor: &Editor) -> Option<String> {
    let get = Operation::Get { want: Want::Resolved, at_least: vec![editor.context.clone()] };
    match scene.cluster.request(node, Level::One, get) {
        Outcome::Got(reply) => Some(values(&reply).join(" | ")),
        Outcome::Failed(Problem::Stale { .. }) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_read_never_lacks_an_edit_that_was_shown_before_it_arrived() {
    let actions: [fn(&mut Scene, usize, &mut Editor); 4] = [
        |_, _, _| {},
        |scene, node, ben| scene.save(node, ben, "ben=1"),
        |scene, node, ben| {
            scene.update(node, "cy=1");
            scene.save(node, ben, "ben=1");
        },
        |scene, node, ben| ben.context = patch(scene, node, "ben=1", &ben.context, 1).unwrap(),
    ];
    for ([a, b, c], act) in ORDERS.into_iter().zip(actions.into_iter().cycle()) {
        let scene = &mut Scene::new(&merge_at_write());
        scene.set_links(false);
        let mut ada = scene.read(a);
        scene.save(a, &mut ada, "id=1");
        scene.deliver(a, c);
        scene.save(a, &mut ada, "tea=1");
        scene.save(b, &mut ada, "jam=1");
        let mut ben = scene.read(b);
        act(scene, b, &mut ben);
        let shown = read_after(scene, b, &ben).unwrap();
        assert!(shown.ends_with("id=1 jam=1 tea=1"));

        // The creation now comes first, and Ada's last save adds only the jam to it.
        scene.cluster.blocked_links.clear();
        scene.cluster.isolate(a);
        scene.cluster.link(b, c, true);
        assert_eq!(patch(scene, b, "tea=", &ben.context, 1), None);
        assert_eq!(read_after(scene, b, &ben), None);
        scene.heal();
        assert_eq!(read_after(scene, b, &ben), Some(shown));
    }
}

#[test]
fn a_document_that_builds_on_collected_writes_is_not_stale() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.update(0, "id=1");
    let (mut ada, mut cy) = (scene.read(0), scene.read(0));
    scene.delete(0);
    scene.await_collection();
    (0..3).for_each(|node| scene.cluster.boot(node));
    scene.cluster.run_for(61_000);
    scene.save(0, &mut ada, "n=1");

    scene.cut_off(2);
    let mut ben = scene.read(0);
    assert_eq!(read_after(scene, 1, &ben).as_deref(), Some("id=1 n=1"));
    scene.save(0, &mut ben, "n=2");
    assert_eq!(read_after(scene, 1, &ben).as_deref(), Some("id=1 n=2"));

    scene.heal();
    scene.count(0, "n", 60);
    scene.save(0, &mut cy, "cy=1");
    scene.cut_off(2);
    assert_eq!(read_after(scene, 1, &ben).as_deref(), Some("cy=1 id=1 n=60"));
}
