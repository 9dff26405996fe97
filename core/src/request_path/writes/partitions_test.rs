//! Scenario tests of documents across network partitions: retries, and editors that change sides.

use super::connectivity::REPLICATION_MS_MAX;
use super::document_scene_test::*;
use crate::model::catalog::{DeleteSemantics, Settings};
use crate::model::leaf::SlotCounts;
use crate::model::plugin::PluginCall;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request};
use crate::model::storage_key;
use crate::model::version::codec;
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::protocol::message::tombstone_gc::TombstoneGcMessage;
use crate::scenario::MockReply;

/// Sends each change to one node, and retries it at another.
fn retry_elsewhere(scene: &mut Scene, [cut_off, other, _]: [usize; 3], changes: &[&str]) {
    let editor = scene.split_at("id=1");
    for change in changes {
        let put = scene.edit(&editor, change);
        scene.send(cut_off, &put);
        scene.retry(other, &put);
    }
}

#[test]
fn abandoned_attempt_undoes_no_delete() {
    for settings in [merge_at_write(), merge_at_read()] {
        check(settings, GONE, |scene, nodes| {
            retry_elsewhere(scene, nodes, &["tea=1"]);
            scene.delete(nodes[1]);
        });
    }
}

#[test]
fn stacked_attempts_undo_no_delete() {
    check(merge_at_write(), GONE, |scene, nodes| {
        retry_elsewhere(scene, nodes, &["tea=1", "milk=1", "eggs=1"]);
        // Only the key's context still knows of the retries.
        scene.count(nodes[1], "n", 65);
        scene.delete(nodes[1]);
    });
}

#[test]
fn attempt_after_a_delete_undoes_no_later_one() {
    for is_retry in [false, true] {
        check(merge_at_write(), GONE, |scene, [a, b, _]| {
            scene.split_at("id=1");
            scene.update(a, "old=1");
            scene.delete(a);
            let patch = scene.patch("tea=1");
            let (first, second) = if is_retry { (b, a) } else { (a, b) };
            scene.send(first, &patch);
            scene.retry(second, &patch);
            scene.delete(b);
        });
    }
}

/// Returns the settings of both kinds of merge, with write-backs.
fn with_write_backs() -> [Settings; 2] {
    [merge_at_write(), merge_at_read()]
        .map(|settings| Settings { write_back_delay_ms: Some(2_000), ..settings })
}

/// Gives the nodes `a` and `b` the same two siblings, and cuts `b` off.
fn split_with_siblings(scene: &mut Scene, a: usize, b: usize) {
    scene.split_at("id=1");
    scene.update(a, "ada=1");
    scene.update(b, "ben=1");
    scene.deliver(a, b);
    scene.deliver(b, a);
    scene.set_links(true);
    scene.cut_off(b);
}

/// Reads at two nodes for several write-back delays.
fn keep_reading(scene: &mut Scene, a: usize, c: usize) {
    for _ in 0..10 {
        scene.cluster.get(a, Level::Quorum);
        scene.cluster.get(c, Level::Quorum);
        scene.cluster.run_for(2_000);
    }
}

fn await_write_back(scene: &mut Scene, a: usize, c: usize) {
    keep_reading(scene, a, c);
    assert_eq!(scene.stored(a).unwrap().live_dots().len(), 1, "the join was written back");
}

#[test]
fn write_back_undoes_no_delete() {
    for settings in with_write_backs() {
        check(settings, GONE, |scene, [a, b, c]| {
            split_with_siblings(scene, a, b);
            scene.delete(b);
            await_write_back(scene, a, c);
            let written = [a, b].map(|node| scene.stored(node).unwrap().live_dots()).concat();
            assert_eq!(scene.heal(), GONE);
            keep_reading(scene, a, c);
            let left = scene.stored(a).map(|state| state.live_dots()).unwrap_or_default();
            assert!(left.iter().all(|dot| written.contains(dot)), "no further write-back follows");
        });
    }
}

#[test]
fn write_back_adds_nothing_to_a_successor() {
    for settings in with_write_backs() {
        check(settings, "id=2", |scene, [a, b, c]| {
            split_with_siblings(scene, a, b);
            scene.delete(b);
            scene.update(b, "id=2");
            await_write_back(scene, a, c);
        });
    }
}

#[test]
fn attempt_after_a_write_back_undoes_no_delete() {
    for settings in with_write_backs() {
        check(settings, GONE, |scene, [a, b, c]| {
            split_with_siblings(scene, a, b);
            let editor = scene.read(b);
            let put = scene.edit(&editor, "tea=1");
            scene.retry(b, &put);
            scene.delete(b);
            await_write_back(scene, a, c);
            scene.send(a, &put);
        });
    }
}

#[test]
fn abandoned_retry_undoes_no_delete() {
    check(merge_at_write(), GONE, |scene, [a, b, c]| {
        scene.set_links(false);
        let create = scene.put("id=1", Basis::Blind, None, None);
        scene.send(a, &create);
        scene.retry(b, &create);
        scene.attempt(c, &create, Some(3_000));
        scene.delete(c);
    });
}

#[test]
fn retry_undoes_no_delete_of_its_first_attempt() {
    check(merge_at_write(), GONE, |scene, nodes| {
        retry_elsewhere(scene, nodes, &["tea=1"]);
        scene.delete(nodes[0]);
    });
}

#[test]
fn delete_covers_attempts_that_its_node_lacks() {
    for settings in [merge_at_write(), merge_at_read()] {
        for receiver in [1, 2] {
            check(settings.clone(), GONE, |scene, nodes| {
                // These are more than a context names.
                retry_elsewhere(
                    scene,
                    nodes,
                    &["a=1", "b=1", "c=1", "d=1", "e=1", "f=1", "g=1", "h=1", "i=1"],
                );
                let reader = scene.read(nodes[0]);
                scene.delete_beside([nodes[2], nodes[receiver]], reader);
            });
        }
    }
}

#[test]
fn a_delete_that_would_leave_the_document_is_refused() {
    let mut scene = Scene::new(&merge_at_write());
    let mut ada = scene.split_at("id=1");
    scene.heal();
    let stale = ada.clone();
    scene.update(0, "ben=1");
    scene.save(0, &mut ada, "ada=1");
    let patch = scene.patch("cy=1");
    let of_patch = scene.send(0, &patch);
    for context in [stale.context, ada.context, of_patch] {
        let (basis, before) = (Basis::Context(context), scene.stored(0));
        let delete = Operation::Delete { basis, request_id: scene.request_id() };
        let outcome = scene.cluster.request(0, Level::Keyspace, delete);
        assert!(matches!(outcome, Outcome::Failed(Problem::Changed { .. })), "{outcome:?}");
        assert_eq!(scene.stored(0), before);
    }
    scene.delete(0);
    assert_eq!(scene.heal(), GONE);
}

#[test]
fn delete_hides_retries_during_the_partition() {
    for (deleter, saves_first) in [(1, false), (1, true), (2, false), (2, true)] {
        check(merge_at_read(), "id=2", |scene, nodes @ [a, b, c]| {
            retry_elsewhere(scene, nodes, &["tea=1", "milk=1"]);
            let mut ada = scene.read(a);
            if saves_first {
                scene.save(nodes[deleter], &mut ada, "ada=1");
            }
            let delete =
                Operation::Delete { basis: Basis::Context(ada.context), request_id: scene.request_id() };
            scene.send(nodes[deleter], &delete);
            scene.deliver(c, b);
            assert_eq!(scene.read(b).document, GONE);
            scene.update(b, "id=2");
        });
    }
}

#[test]
fn delete_of_first_attempts_outlasts_their_retries() {
    check(merge_at_write(), GONE, |scene, nodes @ [a, b, _]| {
        retry_elsewhere(scene, nodes, &["tea=1", "milk=1"]);
        let ada = scene.read(a);
        scene.delete_as(b, ada);
        assert_eq!(scene.read(b).document, GONE);
    });
}

#[test]
fn put_hides_a_retry_during_the_partition() {
    for settings in [merge_at_write(), merge_at_read()] {
        check(settings, "ben=1 id=1", |scene, nodes @ [a, b, _]| {
            retry_elsewhere(scene, nodes, &["tea=1"]);
            let mut ada = scene.read(a);
            scene.save(b, &mut ada, "tea=");
            assert_eq!(scene.read(b).document, "id=1");
            scene.update(b, "ben=1");
        });
    }
}

#[test]
fn named_attempt_is_not_replayed_onto_its_retry() {
    check(merge_at_write(), "ada=1 ben=1 cy=1 id=1", |scene, nodes @ [a, b, c]| {
        retry_elsewhere(scene, nodes, &["tea=1"]);
        scene.deliver(b, c);
        let (mut ada, mut cy) = (scene.read(a), scene.read(c));
        scene.save(b, &mut ada, "ada=1");
        scene.update(b, "ben=1");
        scene.save(c, &mut cy, "tea=");
        scene.deliver(b, c);
        scene.save(c, &mut cy, "cy=1");
    });
}

#[test]
fn put_and_get_name_the_same_requests() {
    let scene = &mut Scene::new(&merge_at_write());
    let mut ada = scene.split_at("id=1");
    for number in 0..12 {
        scene.save(0, &mut ada, &format!("n={number}"));
        assert_eq!(ada.context, scene.read(0).context);
    }
}

#[test]
fn attempt_without_its_value_is_not_merged_twice() {
    let scene = &mut Scene::new(&merge_at_read());
    scene.set_links(false);
    // A failover is long over, so no value is kept for it.
    scene.cluster.run_for(15_000);
    scene.count(0, "id", 5);
    scene.deliver(0, 1);
    let create = scene.put("tea=1", Basis::Blind, None, None);
    scene.send(0, &create);
    scene.retry(2, &create);
    scene.update(2, "m=0 tea=");
    scene.count(0, "n", 9);
    scene.count(2, "m", 9);
    let healed = scene.heal();
    assert!(healed.split(" | ").any(|document| !document.contains("tea")), "{healed}");
}

#[test]
fn abandoned_delete_hides_no_successor() {
    let settings = Settings { delete_semantics: DeleteSemantics::DeleteWins, ..merge_at_write() };
    check(settings, "id=2", |scene, [a, b, _]| {
        scene.split_at("id=1");
        let delete = scene.delete(a);
        scene.retry(b, &delete);
        scene.update(b, "id=2");
    });
}

#[test]
fn put_after_a_repeated_delete_is_joined() {
    check(merge_at_write(), "ada=1 ben=1", |scene, [a, b, _]| {
        scene.split_at("id=1");
        let delete = scene.delete(a);
        scene.update(a, "ben=1");
        let mut ada = Editor { document: String::new(), context: scene.attempt(a, &delete, Some(50)) };
        scene.save(b, &mut ada, "ada=1");
    });
}

#[test]
fn retry_of_a_collected_delete_has_its_lineage() {
    let scene = &mut Scene::new(&merge_at_read());
    let create = scene.put("id=1", Basis::Blind, None, None);
    let basis = Basis::Context(scene.send(0, &create));
    let delete = Operation::Delete { basis, request_id: scene.request_id() };
    let first = scene.send(0, &delete);
    scene.await_collection();
    let repeated = scene.attempt(0, &delete, Some(20_000));
    let metadata_service = scene.cluster.nodes[0].cluster_view().metadata_service;
    let keyspace = metadata_service.by_name("k").unwrap().id;
    let [first, repeated] = [first, repeated]
        .map(|token| metadata_service.token_signer().open(keyspace, &scene.cluster.key, &token).unwrap());
    assert!(first.parent.is_some());
    assert_eq!(repeated.parent, first.parent);
}

#[test]
fn creations_after_a_repeated_delete_are_joined() {
    check(merge_at_write(), "ada=1 ben=1", |scene, [a, b, _]| {
        scene.split_at("id=1");
        let delete = scene.delete(a);
        let mut ada = Editor { document: String::new(), context: scene.attempt(a, &delete, Some(50)) };
        scene.save(b, &mut ada.clone(), "ben=1");
        scene.delete(a);
        scene.save(a, &mut ada, "ada=1");
    });
}

#[test]
fn edit_beneath_an_attempt_survives() {
    check(merge_at_write(), "id=1 milk=1 tea=1", |scene, [a, b, _]| {
        scene.split_at("id=1");
        scene.update(a, "milk=1");
        let patch = scene.patch("tea=1");
        scene.send(a, &patch);
        scene.retry(b, &patch);
    });
}

#[test]
fn edit_beneath_an_attempt_survives_a_delete() {
    check(merge_at_write(), "id=1 milk=1 tea=1", |scene, [a, b, _]| {
        let ada = scene.split_at("id=1");
        // The delete has not seen this edit, so `update-wins` keeps the whole document.
        scene.update(a, "milk=1");
        let put = scene.edit(&ada, "tea=1");
        scene.send(a, &put);
        scene.retry(b, &put);
        scene.delete(b);
    });
}

#[test]
fn hidden_attempt_is_gone_for_everyone() {
    let scene = &mut Scene::new(&merge_at_write());
    retry_elsewhere(scene, [0, 1, 2], &["tea=1"]);
    scene.delete(1);
    scene.deliver(0, 1);
    let state = scene.stored(1).unwrap();
    assert_eq!(state.live_dots().len(), 2);
    assert_eq!(SlotCounts::of(&codec::outline(&codec::record(&state).head).unwrap(), 0), SlotCounts::NONE);
    assert_eq!(scene.cluster.list(1, Level::One, 10), Ok(Vec::new()));
    assert_eq!(scene.heal(), GONE);
    scene.await_collection();
}

#[test]
fn attempt_that_arrives_during_collection_stays_hidden() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.set_links(false);
    let create = scene.put("id=1", Basis::Blind, None, None);
    scene.send(0, &create);
    // This copy stands for a hint that a fallback replica hands off just before it confirms.
    let hint = scene.stored(0).unwrap();
    scene.cluster.disks[0].retain(|key, _| storage_key::parse_object(key).is_none());
    scene.retry(1, &create);
    scene.delete(1);
    scene.cluster.holds =
        |_, message| matches!(message, Message::TombstoneGc(_, TombstoneGcMessage::Hold { .. }));
    scene.heal();
    assert!((0..400).any(|_| {
        scene.cluster.run_for(50);
        !scene.cluster.held.is_empty()
    }));
    for node in 0..3 {
        scene.receive(node, &hint);
    }
    scene.cluster.release();
    assert_eq!(scene.heal(), GONE);
    scene.await_collection();
}

#[test]
fn hidden_attempt_fails_no_condition() {
    check(merge_at_write(), "id=2", |scene, nodes| {
        // So many retries would have the context forget them, if nothing depended on it.
        retry_elsewhere(scene, nodes, &["a=1", "b=1", "c=1", "d=1", "e=1", "f=1", "g=1", "h=1"]);
        scene.count(nodes[1], "n", 65);
        let editor = scene.read(nodes[1]);
        scene.heal();
        scene.cluster.run_for(10_000);
        let put = scene.put("id=2", Basis::Unchanged(editor.context), None, None);
        scene.send(nodes[1], &put);
        assert_eq!(scene.stored(0).unwrap().live_dots().len(), 1);
    });
}

/// Ships an order at `a`, pays for it at `b`, and retries the shipment there.
fn retry_after_payment(scene: &mut Scene, a: usize, b: usize) {
    scene.split_at("id=1 status=new");
    let ship = scene.patch("status=shipped");
    scene.send(a, &ship);
    scene.update(b, "card=1 status=paid");
    scene.retry(b, &ship);
}

#[test]
fn abandoned_attempt_reverts_nothing() {
    check(merge_at_write(), "card=1 id=1 status=shipped", |scene, [a, b, _]| {
        retry_after_payment(scene, a, b)
    });
    check(merge_at_write(), "card=1 id=1", |scene, [a, b, _]| {
        retry_after_payment(scene, a, b);
        scene.update(b, "status=");
    });
}

#[test]
fn retry_keeps_its_place_among_other_edits() {
    check(merge_at_write(), "card=1 id=1 n=9 status=shipped", |scene, [a, b, _]| {
        retry_after_payment(scene, a, b);
        scene.count(a, "n", 9);
    });
}

#[test]
fn joined_retries_keep_their_order() {
    let settings = Settings { ancestors: 16, ..merge_at_write() };
    check(settings, "b=2 c=1 id=1 status=shipped", |scene, [a, b, c]| {
        scene.split_at("id=1");
        let (pay, ship) = (scene.patch("status=paid"), scene.patch("status=shipped"));
        scene.send(a, &ship);
        scene.send(a, &pay);
        // This makes the retries deeper than the first abandoned attempt.
        scene.update(b, "b=1");
        scene.retry(b, &pay);
        scene.retry(b, &ship);
        scene.deliver(a, b);
        scene.update(b, "b=2");
        scene.update(c, "c=1");
    });
}

#[test]
fn joined_attempts_are_left_out_together() {
    check(merge_at_write(), "id=1 n=6 status=shipped tea=1 x=1 y=1 z=1", |scene, [a, b, c]| {
        scene.split_at("id=1");
        // A failover is long over, so the value between the two attempts is not pinned.
        scene.cluster.run_for(15_000);
        let [tea, ship, third] = ["tea=1", "status=shipped", "x=1"].map(|change| scene.patch(change));
        scene.send(c, &tea);
        scene.send(c, &ship);
        scene.retry(a, &tea);
        scene.update(a, "status=paid");
        scene.retry(a, &ship);
        scene.count(a, "n", 6);
        scene.deliver(a, b);

        // A third retry makes the last join start from a value before the join with those attempts.
        scene.send(a, &third);
        scene.retry(b, &third);
        scene.deliver(c, a);
        scene.update(a, "y=1");
        scene.update(b, "z=1");
    });
}

#[test]
fn attempt_outlasts_large_rewrites() {
    check(merge_at_write(), "card=1 id=1", |scene, [a, b, _]| {
        retry_after_payment(scene, a, b);
        scene.rewrite_much(a);
        scene.update(a, "status=");
    });
}

#[test]
fn retries_cross_in_both_directions() {
    check(merge_at_write(), "id=1 m=9 n=9", |scene, [a, b, _]| {
        scene.split_at("id=1");
        let (tea, milk) = (scene.patch("tea=1"), scene.patch("milk=1"));
        scene.send(a, &tea);
        scene.send(b, &milk);
        scene.retry(b, &tea);
        scene.retry(a, &milk);
        for (node, removal, field) in [(a, "milk=", "m"), (b, "tea=", "n")] {
            scene.update(node, removal);
            scene.count(node, field, 9);
        }
    });
}

#[test]
fn both_sides_build_on_one_creation() {
    for settings in [merge_at_write(), merge_at_read()] {
        check(settings, "a=2 b=2", |scene, [a, b, _]| {
            scene.set_links(false);
            let create = scene.put("a=1 b=1 c=1", Basis::Blind, None, None);
            scene.send(a, &create);
            scene.retry(b, &create);
            scene.update(a, "a=2");
            scene.update(b, "b=2 c=");
        });
    }
}

#[test]
fn creation_beside_a_delete_is_joined() {
    check(merge_at_write(), "ben=2 id=1 m=20 n=6", |scene, [a, b, _]| {
        scene.split_at("id=1");
        // A failover is long over, so node `a` does not keep the value that is deleted.
        scene.cluster.run_for(15_000);
        scene.count(a, "n", 6);
        let basis = Basis::Context(scene.read(a).context);
        scene.deliver(a, b);
        scene.count(a, "m", 20);

        let creation = scene.put("ben=1", Basis::Blind, None, None);
        let delete = Operation::Delete { basis, request_id: scene.request_id() };
        scene.send(b, &creation);
        scene.send(b, &delete);
        scene.update(b, "ben=2");
    });
}

#[test]
fn attempt_stays_out_of_a_successor() {
    check(merge_at_write(), "id=2 note=1", |scene, nodes @ [a, b, _]| {
        retry_elsewhere(scene, nodes, &["tea=1"]);
        scene.update(a, "note=1");
        scene.delete(b);
        scene.update(b, "id=2");
    });
}

#[test]
fn joined_attempt_stays_out_of_a_successor() {
    check(merge_at_write(), "a=1 b=1 id=2", |scene, [a, b, _]| {
        scene.set_links(false);
        let create = scene.put("tea=1", Basis::Blind, None, None);
        scene.send(a, &create);
        scene.retry(b, &create);
        scene.delete(b);
        scene.update(b, "id=2");
        let mut ada = scene.read(b);
        scene.deliver(a, b);
        scene.update(b, "b=1");
        scene.save(a, &mut ada, "a=1");
    });
}

#[test]
fn editor_changes_sides() {
    check(merge_at_write(), "a=1 b=1 ben=1 c=1 id=1", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        scene.update(a, "ben=1");
        for (node, change) in [(a, "a=1"), (b, "b=1"), (a, "c=1")] {
            scene.save(node, &mut ada, change);
        }
    });
}

#[test]
fn unreceived_version_undoes_no_delete() {
    check(merge_at_write(), GONE, |scene, [a, b, c]| {
        let mut ada = scene.split_at("id=1");
        scene.save(a, &mut ada, "a=1");
        scene.save(b, &mut ada, "b=1");
        scene.deliver(b, c);
        scene.delete(c);
    });
}

#[test]
fn editor_brings_a_retry_to_its_first_attempt() {
    check(merge_at_write(), "ben=2 id=1", |scene, nodes @ [a, b, _]| {
        retry_elsewhere(scene, nodes, &["tea=1"]);
        let (mut ada, mut ben) = (scene.read(b), scene.read(a));
        scene.save(a, &mut ben, "ben=1");
        scene.save(a, &mut ada, "tea=");
        scene.save(a, &mut ben, "ben=2");
    });
}

#[test]
fn editor_brings_a_first_attempt_before_its_retry() {
    check(merge_at_write(), "id=1", |scene, [a, b, _]| {
        let ada = scene.split_at("id=1");
        let put = scene.edit(&ada, "tea=1");
        scene.send(a, &put);
        let mut ben = scene.read(a);
        scene.save(b, &mut ben, "tea=");
        scene.retry(b, &put);
    });
}

#[test]
fn editors_bring_both_attempts_to_a_third_node() {
    check(merge_at_write(), "ben=2 id=1", |scene, nodes @ [a, b, c]| {
        retry_elsewhere(scene, nodes, &["tea=1"]);
        let (mut ada, mut ben) = (scene.read(a), scene.read(b));
        scene.save(c, &mut ada, "tea=");
        scene.save(c, &mut ben, "ben=1");
        scene.save(c, &mut ben, "ben=2");
    });
}

#[test]
fn merged_editor_brings_a_first_attempt() {
    check(merge_at_write(), "ben=1 cy=1 id=1", |scene, [a, b, _]| {
        let ada = scene.split_at("id=1");
        let put = scene.edit(&ada, "tea=1");
        scene.send(a, &put);
        let mut ben = scene.read(a);
        scene.update(a, "cy=1");
        scene.save(a, &mut ben, "ben=1");
        scene.save(b, &mut ben, "tea=");
        scene.retry(b, &put);
    });
}

#[test]
fn write_before_a_merge_ends_no_wait() {
    check(merge_at_write(), "ben=3 cy=1 id=1", |scene, [a, b, _]| {
        let ada = scene.split_at("id=1");
        let mut ben = ada.clone();
        scene.save(b, &mut ben, "ben=1");
        scene.cluster.run_for(REPLICATION_MS_MAX + 1_000);
        scene.save(a, &mut ben, "ben=2");
        let put = scene.edit(&ada, "tea=1");
        scene.send(a, &put);
        ben = scene.read(a);
        scene.update(a, "cy=1");
        scene.save(a, &mut ben, "ben=3");
        scene.save(b, &mut ben, "tea=");
        scene.retry(b, &put);
    });
}

#[test]
fn editor_brings_a_patch_before_its_retry() {
    for (was_stored, expected) in [(true, "ben=1 cy=1 id=1"), (false, "ben=1 cy=1 id=1 tea=1")] {
        check(merge_at_write(), expected, |scene, [a, b, _]| {
            scene.split_at("id=1");
            scene.update(a, "cy=1");
            let patch = scene.patch("tea=1");
            if was_stored {
                scene.send(a, &patch);
            }
            let mut ben = scene.read(a);
            scene.save(b, &mut ben, "ben=1 tea=");
            let request = Request::strict("k".into(), scene.cluster.key.clone(), Level::One, patch.clone());
            let refused = scene.cluster.call(b, Request { retry_of_ms_ago: Some(50), ..request });
            assert!(matches!(refused, Outcome::Failed(Problem::Stale { .. })), "{refused:?}");
            let other = scene.patch("id=1");
            scene.send(b, &other);
            scene.retry(a, &patch);
        });
    }
}

#[test]
fn attempt_that_arrives_during_a_merge_erases_nothing() {
    check(merge_at_write(), "ben=1 id=1 tea=2", |scene, [a, b, c]| {
        let editor = scene.split_at("id=1");
        let (put, other) = (scene.edit(&editor, "tea=1"), scene.edit(&editor, "ben=1"));
        scene.send(c, &other);
        scene.retry(b, &other);
        scene.send(a, &put);

        scene.cluster.plugin_override =
            |call| matches!(call, PluginCall::Resolve { .. }).then_some(MockReply::Hang);
        let request = Request::strict("k".into(), scene.cluster.key.clone(), Level::One, put);
        let retry = scene.cluster.send(b, Request { retry_of_ms_ago: Some(50), ..request });
        let (node, ticket, call) = scene.cluster.unanswered.pop().expect("the retry is being merged");
        scene.cluster.plugin_override = plugin;
        scene.deliver(a, b);
        let Some(MockReply::Answer(answer)) = plugin(&call) else { panic!() };
        scene.cluster.queue.push_back((node, Event::PluginDone { ticket, answer }));
        scene.cluster.run();
        let Some(Outcome::Wrote(reply)) = scene.cluster.outcomes.remove(&retry) else { panic!() };

        // This node has only Ben's first attempt, which Ada's context must not hide.
        let mut ada = Editor { document: "id=1 tea=1".into(), context: reply.context };
        scene.save(c, &mut ada, "tea=2");
        assert_eq!(scene.read(c).document, "ben=1 id=1 tea=2");
    });
}

#[test]
fn merged_editor_adds_only_its_change() {
    let scene = &mut Scene::new(&merge_at_write());
    let mut ada = scene.split_at("id=1");
    scene.save(0, &mut ada, "ada=1");
    scene.save(1, &mut ada, "ada=2");
    let mut ben = scene.read(1);
    scene.update(1, "cy=1");
    scene.save(1, &mut ben, "ben=1");
    scene.save(0, &mut ben, "ben=2");
    assert_eq!(scene.read(0).document, "ada=1 ben=2 id=1");
    assert_eq!(scene.heal(), "ada=2 ben=2 cy=1 id=1");
}

#[test]
fn merged_editor_keeps_a_first_attempt_known() {
    check(merge_at_write(), "ben=2 cy=1 id=1", |scene, [a, b, c]| {
        retry_elsewhere(scene, [a, c, b], &["tea=1"]);
        let mut ada = scene.read(a);
        scene.save(b, &mut ada, "tea=");
        let mut ben = scene.read(b);
        scene.update(b, "cy=1");
        scene.save(b, &mut ben, "ben=1");
        scene.save(c, &mut ben, "ben=2");
    });
}

#[test]
fn retired_writes_are_not_awaited() {
    let settings = Settings { write_back_delay_ms: Some(1), ..merge_at_write() };
    let scene = &mut Scene::new(&settings);
    // Each actor's last write is a write-back, which has no edit id.
    for round in 0..3 {
        for node in 0..3 {
            scene.cluster.boot(node);
            scene.cluster.run_for(3_000);
        }
        for field in ["a", "b"] {
            let create = scene.put(&format!("{field}={round}"), Basis::Blind, None, None);
            scene.send(0, &create);
        }
        scene.cluster.run_for(10_000);
    }
    assert_eq!(scene.stored(0).unwrap().seen().actors(), 1);
    let create = scene.put("c=1", Basis::Blind, None, None);
    scene.retry(0, &create);
    assert_eq!(scene.heal(), "a=2 b=2 c=1");
}
