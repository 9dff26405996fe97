//! Scenario tests of documents that are deleted and created again.

use super::document_scene_test::*;
use crate::model::catalog::Settings;
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::{Basis, Level, Operation};
use crate::scenario::MockReply;

#[test]
fn stale_editor_changes_sides() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    check(settings, "note=2 title=new", |scene, [a, b, c]| {
        scene.update(a, "item=old title=old");
        let mut ada = scene.read(a);
        scene.delete(b);
        scene.await_collection();
        scene.set_links(false);
        scene.update(b, "title=new");
        scene.save(a, &mut ada, "note=1");
        scene.save(c, &mut ada, "note=2");
        scene.set_links(true);
        scene.cluster.get(b, Level::All);
        scene.cluster.run_for(5_000);
    });
}

#[test]
fn shared_delete_copies_nothing_into_a_successor() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    for is_cut_off in [false, true] {
        check(settings.clone(), "note=1 title=new", |scene, [a, b, _]| {
            scene.update(a, "id=1");
            scene.delete(a);
            let mut ben = scene.read(a);
            scene.update(a, "item=old title=old");
            let mut ada = scene.read(a);
            scene.delete(b);
            scene.await_collection();
            if is_cut_off {
                scene.cut_off(a);
            }
            scene.save(b, &mut ben, "title=new");
            scene.save(a, &mut ada, "note=1");
            scene.set_links(true);
            scene.cluster.get(b, Level::All);
            scene.cluster.run_for(5_000);
        });
    }
}

/// Cuts all links, merges a put on one node, and deletes with its context on another. Returns a reader of that delete.
fn delete_without_merge(scene: &mut Scene, [merger, deleter, _]: [usize; 3]) -> Editor {
    let mut eve = scene.split_at("id=1");
    scene.update(merger, "cy=1");
    scene.save(merger, &mut eve, "eve=1");
    scene.delete_as(deleter, eve);
    scene.read(deleter)
}

#[test]
fn editors_delete_copies_nothing_into_a_successor() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    for reads_merge in [false, true] {
        check(settings.clone(), "note=1 title=new", |scene, nodes @ [a, b, _]| {
            let mut ben = delete_without_merge(scene, nodes);
            scene.update(b, "item=old title=old");
            let mut ada = scene.read(b);
            scene.heal();
            scene.cluster.run_for(61_000);
            if reads_merge {
                ada = scene.read(b);
            }
            scene.delete(b);
            scene.await_collection();
            scene.cut_off(a);
            scene.save(b, &mut ben, "title=new");
            scene.save(a, &mut ada, "note=1");
            scene.set_links(true);
            scene.cluster.get(b, Level::All);
            scene.cluster.run_for(5_000);
        });
    }
}

#[test]
fn stale_put_joins_a_successor_of_a_stale_delete() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    check(settings, "note=1 title=new", |scene, [a, b, _]| {
        scene.update(a, "item=old title=old");
        let (mut ada, mut eve) = (scene.read(a), scene.read(a));
        scene.update(a, "cy=1");
        scene.save(a, &mut eve, "eve=1");
        scene.delete(b);
        scene.await_collection();
        scene.cut_off(a);
        scene.save(a, &mut ada, "note=1");
        // Eve's context follows a merge that no node has any more.
        let delete = Operation::Delete { basis: Basis::Context(eve.context), request_id: scene.request_id() };
        scene.send(b, &delete);
        scene.update(b, "title=new");
        scene.set_links(true);
        scene.cluster.get(b, Level::All);
        scene.cluster.run_for(5_000);
    });
}

#[test]
fn creations_after_one_delete_await_no_merge() {
    check(merge_at_write(), "ada=1 ben=1 cy=1 eve=1", |scene, nodes @ [_, b, c]| {
        let mut ben = delete_without_merge(scene, nodes);
        scene.update(b, "ada=1");
        scene.save(c, &mut ben, "ben=1");
        scene.deliver(c, b);
        assert_eq!(scene.read(b).document, "ada=1 ben=1");
    });
}

#[test]
fn editor_outlives_a_deleted_merge() {
    check(merge_at_write(), "b=1 ben=1 id=1", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "a=1");
        scene.delete(a);
        scene.update(b, "ben=1");
        scene.save(b, &mut ada, "b=1");
    });
}

#[test]
fn successor_of_an_editors_delete_is_joined() {
    check(merge_at_write(), "a=1 cy=1 n=9", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "a=1");
        // She has not seen the merged version, so that survives.
        let delete = Operation::Delete { basis: Basis::Context(ada.context), request_id: scene.request_id() };
        scene.send(b, &delete);
        scene.count(b, "n", 9);
    });
}

#[test]
fn successor_waits_for_its_editors_merge() {
    check(merge_at_write(), "a=1 ben=2 cy=1 id=1 new=1", |scene, [a, b, c]| {
        let mut ada = scene.split_at("id=1");
        let mut ben = ada.clone();
        scene.update(a, "cy=1");
        scene.save(b, &mut ben, "ben=1");
        scene.save(a, &mut ada, "a=1");
        let delete = Operation::Delete { basis: Basis::Context(ada.context), request_id: scene.request_id() };
        let mut ada = Editor { document: String::new(), context: scene.send(c, &delete) };
        scene.deliver(c, a);
        scene.save(b, &mut ada, "new=1");
        scene.save(b, &mut ben, "ben=2");
    });
}

#[test]
fn edit_beside_a_delete_is_joined() {
    check(merge_at_write(), "a=1 b=1 ben=1 cy=1 id=1", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "a=1");
        scene.delete(b);
        scene.save(b, &mut ada, "b=1");
        scene.update(b, "ben=1");
    });
}

#[test]
fn stale_put_copies_nothing_into_a_successor() {
    // After restarts, no node remembers the old writes, and another actor creates the key.
    for restarts in [false, true] {
        check(merge_at_write(), "note=1 title=new", |scene, [a, b, _]| {
            scene.update(a, "item=old title=old");
            let mut ada = scene.read(a);
            scene.delete(b);
            scene.await_collection();
            for node in (0..3).filter(|_| restarts) {
                scene.cluster.boot(node);
                scene.cluster.run_for(3_000);
            }
            scene.update(b, "title=new");
            scene.save(a, &mut ada, "note=1");
        });
    }
}

#[test]
fn stale_put_waits_for_a_search_of_all_nodes() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    for (restarts, has_successor, was_merged) in
        [(true, true, false), (true, false, false), (false, false, false), (true, true, true)]
    {
        check(settings.clone(), "note=9 title=new", |scene, [a, b, _]| {
            scene.update(a, "item=old title=old");
            let mut ada = scene.read(a);
            if was_merged {
                scene.update(a, "ben=1");
                scene.save(a, &mut ada, "ada=1");
            }
            scene.delete(b);
            scene.await_collection();
            for node in (0..3).filter(|_| restarts) {
                scene.cluster.boot(node);
                scene.cluster.run_for(3_000);
            }
            scene.cut_off(a);
            scene.update(b, "title=new");
            if has_successor {
                scene.deliver(b, a);
            }
            scene.save(a, &mut ada, "note=1");
            scene.save(a, &mut ada, "note=2");
            scene.set_links(true);
            scene.cluster.get(b, Level::All);
            // She saves more often than the delay of a write-back.
            for note in 3..=9 {
                scene.cluster.run_for(700);
                scene.save(a, &mut ada, &format!("note={note}"));
            }
        });
    }
}

#[test]
fn stale_editor_with_hidden_writes_is_joined() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    let scene = &mut Scene::new(&settings);
    let mut ada = scene.split_at("id=1");
    scene.save(0, &mut ada, "ada=1");
    scene.save(1, &mut ada, "ada=2");
    let mut ben = scene.read(1);
    scene.update(1, "cy=1");
    // Ben's lineage now follows a merge, and also lists Ada's first write, which node 1 has not received.
    scene.save(1, &mut ben, "ben=1");
    scene.heal();
    scene.delete(1);
    scene.await_collection();
    scene.cut_off(0);
    scene.update(1, "title=new");
    scene.save(0, &mut ben, "note=1");
    scene.heal();
    scene.cluster.run_for(5_000);
    assert_eq!(scene.heal(), "note=1 title=new");
}

#[test]
fn stale_put_copies_nothing_into_two_successors() {
    check(merge_at_write(), "b=1 c=1 note=1", |scene, [a, b, c]| {
        scene.split_at("id=1");
        scene.count(b, "n", 9);
        let mut ada = scene.read(b);
        for (node, creation) in [(b, "b=1"), (c, "c=1")] {
            scene.delete(node);
            scene.update(node, creation);
        }
        scene.deliver(b, a);
        scene.deliver(c, a);
        scene.cluster.plugin_override = |call| match call {
            PluginCall::Resolve { .. } => Some(MockReply::Answer(PluginAnswer::Unresolved("busy".into()))),
            _ => None,
        };
        scene.save(a, &mut ada, "note=1");
        scene.cluster.plugin_override = plugin;
    });
}

#[test]
fn unreachable_document_is_not_taken_for_collected() {
    check(merge_at_write(), "a=2 b=1 c=1", |scene, [a, b, _]| {
        scene.cluster.run_for(10_000);
        scene.cut_off(a);
        scene.update(a, "a=1 c=1");
        scene.update(b, "b=1");
        let mut ada = scene.read(a);
        scene.save(b, &mut ada, "a=2");
    });
}

#[test]
fn stale_editor_keeps_editing_the_successor() {
    let scene = &mut Scene::new(&Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() });
    scene.count(0, "n", 20);
    let mut ada = scene.read(0);
    scene.delete(1);
    scene.await_collection();
    scene.cut_off(0);
    scene.update(1, "title=new");
    let mut ben = scene.read(1);
    scene.save(0, &mut ada, "note=1");
    scene.heal();
    scene.cluster.run_for(5_000);
    assert_eq!(scene.heal(), "note=1 title=new");
    scene.save(0, &mut ada, "note=2");
    scene.save(1, &mut ben, "ben=1");
    assert_eq!(scene.heal(), "ben=1 note=2 title=new");
}

/// Stores a stale put of a collected document at `a`, which is cut off, and retries it beside a successor at `b`.
fn retry_stale_put(scene: &mut Scene, [a, b, _]: [usize; 3], was_merged: bool, restarts: bool) {
    scene.update(a, "item=old title=old");
    let mut ada = scene.read(a);
    if was_merged {
        scene.update(a, "ben=1");
        scene.save(a, &mut ada, "cy=1");
    }
    scene.delete(b);
    scene.await_collection();
    for node in (0..3).filter(|_| restarts) {
        scene.cluster.boot(node);
        scene.cluster.run_for(3_000);
    }
    scene.cut_off(a);
    scene.update(b, "title=new");
    let put = scene.edit(&ada, "note=1");
    scene.send(a, &put);
    scene.retry(b, &put);
}

#[test]
fn retried_stale_put_edits_the_successor() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    for (was_merged, restarts) in [(false, false), (true, false), (false, true), (true, true)] {
        check(settings.clone(), "note=1 title=new", |scene, nodes| {
            retry_stale_put(scene, nodes, was_merged, restarts);
            scene.heal();
            scene.cluster.run_for(5_000);
        });
    }
}

#[test]
fn abandoned_stale_put_undoes_no_delete() {
    for (was_merged, restarts) in [(false, false), (true, false), (false, true), (true, true)] {
        check(merge_at_write(), GONE, |scene, nodes| {
            retry_stale_put(scene, nodes, was_merged, restarts);
            scene.delete(nodes[1]);
        });
    }
}

#[test]
fn hidden_stale_put_is_not_replayed() {
    for was_merged in [false, true] {
        check(merge_at_write(), "note=1 title=new x=1 y=1", |scene, nodes @ [a, b, _]| {
            retry_stale_put(scene, nodes, was_merged, false);
            scene.deliver(b, a);
            scene.update(a, "x=1");
            scene.update(b, "y=1");
        });
    }
}

#[test]
fn original_is_not_replayed_after_its_write_back() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    check(settings, "ben=1 note=1 title=new", |scene, [a, b, c]| {
        scene.update(a, "item=old title=old");
        let mut ada = scene.read(a);
        scene.delete(b);
        scene.await_collection();
        scene.cut_off(a);
        scene.update(b, "title=new");
        let mut ben = scene.read(b);
        scene.save(a, &mut ada, "note=1");
        scene.heal();
        scene.cluster.run_for(5_000);
        // Ben's put is stored unmerged, like one that was concurrent with the write-back.
        scene.cut_off(c);
        scene.cluster.plugin_override = |call| match call {
            PluginCall::Resolve { .. } => Some(MockReply::Answer(PluginAnswer::Unresolved("busy".into()))),
            _ => None,
        };
        scene.save(c, &mut ben, "ben=1");
        scene.cluster.plugin_override = plugin;
    });
}

#[test]
fn creation_beside_a_delete_is_joined() {
    check(merge_at_write(), "ben=2 n=30", |scene, [a, b, c]| {
        scene.set_links(false);
        scene.count(a, "n", 9);
        let ada = scene.read(a);
        scene.count(a, "n", 30);
        scene.update(b, "ben=1");
        scene.refuse_delete(b, ada.clone());
        scene.delete_beside([c, b], ada);
        scene.update(b, "ben=2");
    });
}

#[test]
fn editors_delete_hides_an_attempt_without_its_merge() {
    check(merge_at_write(), "ada=1 ben=1 cy=1 id=1", |scene, [a, b, _]| {
        scene.split_at("id=1");
        let patch = scene.patch("cy=1");
        scene.send(a, &patch);
        scene.retry(b, &patch);
        let mut ada = scene.read(b);
        scene.update(b, "ben=1");
        scene.save(b, &mut ada, "ada=1");
        scene.delete_as(a, ada);
        assert_eq!(scene.read(a).document, GONE);
    });
}

#[test]
fn overtaken_attempt_undoes_no_delete() {
    check(merge_at_write(), GONE, |scene, [a, b, _]| {
        scene.split_at("id=1");
        let patch = scene.patch("ada=1");
        scene.retry(a, &patch);
        let basis = Basis::Context(scene.read(a).context);
        let delete = Operation::Delete { basis, request_id: scene.request_id() };
        scene.send(b, &delete);
        scene.send(b, &patch);
    });
}
