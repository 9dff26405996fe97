//! Scenario tests of documents across network partitions: retries, editors that change sides, and collected keys.

use super::document_scene_test::*;
use super::pins::REPLICATION_MS_MAX;
use crate::base::mutant::Mutant;
use crate::model::catalog::{DeleteSemantics, Settings};
use crate::model::leaf::SlotCounts;
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, Resolution, Want};
use crate::model::storage_key;
use crate::model::version::{Era, KeyState, Lineage, codec};
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::protocol::message::tombstone_gc::TombstoneGcMessage;
use crate::scenario::{MockReply, values};
use rand::{Rng, SeedableRng, rngs::StdRng};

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
        check(settings, GONE, &[Mutant::ShowsAbandonedAttempt], |scene, nodes| {
            retry_elsewhere(scene, nodes, &["tea=1"]);
            scene.delete(nodes[1]);
        });
    }
}

#[test]
fn stacked_attempts_undo_no_delete() {
    let mutants = [Mutant::ShowsStackedAttempts, Mutant::RetryKeepsFirstAttempt];
    check(merge_at_write(), GONE, &mutants, |scene, nodes| {
        retry_elsewhere(scene, nodes, &["tea=1", "milk=1", "eggs=1"]);
        // Only the key's context still knows of the retries.
        scene.count(nodes[1], "n", 65);
        scene.delete(nodes[1]);
    });
}

#[test]
fn abandoned_retry_undoes_no_delete() {
    check(merge_at_write(), GONE, &[Mutant::ShowsAbandonedAttempt], |scene, [a, b, c]| {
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
    check(merge_at_write(), GONE, &[Mutant::ShowsAbandonedAttempt], |scene, nodes| {
        retry_elsewhere(scene, nodes, &["tea=1"]);
        scene.delete(nodes[0]);
    });
}

#[test]
fn delete_covers_attempts_that_its_node_lacks() {
    for settings in [merge_at_write(), merge_at_read()] {
        for deleter in [1, 2] {
            check(settings.clone(), GONE, &[Mutant::ReplacesUnreceived], |scene, nodes| {
                // These are more than a context names.
                retry_elsewhere(
                    scene,
                    nodes,
                    &["a=1", "b=1", "c=1", "d=1", "e=1", "f=1", "g=1", "h=1", "i=1"],
                );
                let basis = Basis::Context(scene.read(nodes[0]).context);
                let delete = Operation::Delete { basis, request_id: scene.request_id() };
                scene.send(nodes[deleter], &delete);
            });
        }
    }
}

#[test]
fn delete_hides_retries_during_the_partition() {
    for settings in [merge_at_write(), merge_at_read()] {
        for (deleter, saves_first) in [(1, false), (1, true), (2, false), (2, true)] {
            check(settings.clone(), "id=2", &[], |scene, nodes @ [a, b, c]| {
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
}

#[test]
fn put_hides_a_retry_during_the_partition() {
    for settings in [merge_at_write(), merge_at_read()] {
        check(settings, "ben=1 id=1", &[], |scene, nodes @ [a, b, _]| {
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
    check(merge_at_write(), "ada=1 ben=1 cy=1 id=1", &[], |scene, nodes @ [a, b, c]| {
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
    let scene = &mut Scene::new(&merge_at_write(), None);
    let mut ada = scene.split_at("id=1");
    for number in 0..12 {
        scene.save(0, &mut ada, &format!("n={number}"));
        assert_eq!(ada.context, scene.read(0).context);
    }
}

#[test]
fn attempt_without_its_value_is_not_merged_twice() {
    let scene = &mut Scene::new(&merge_at_read(), None);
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
    check(settings, "id=2", &[Mutant::ShowsAbandonedAttempt], |scene, [a, b, _]| {
        scene.split_at("id=1");
        let delete = scene.delete(a);
        scene.retry(b, &delete);
        scene.update(b, "id=2");
    });
}

#[test]
fn put_after_a_repeated_delete_is_joined() {
    check(merge_at_write(), "ada=1 ben=1", &[], |scene, [a, b, _]| {
        scene.split_at("id=1");
        let delete = scene.delete(a);
        scene.update(a, "ben=1");
        let mut ada = Editor { document: String::new(), context: scene.attempt(a, &delete, Some(50)) };
        scene.save(b, &mut ada, "ada=1");
    });
}

#[test]
fn retry_of_a_collected_delete_has_its_lineage() {
    let scene = &mut Scene::new(&merge_at_write(), None);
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
    check(merge_at_write(), "ada=1 ben=1", &[], |scene, [a, b, _]| {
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
    check(merge_at_write(), "id=1 milk=1 tea=1", &[], |scene, [a, b, _]| {
        scene.split_at("id=1");
        scene.update(a, "milk=1");
        let patch = scene.patch("tea=1");
        scene.send(a, &patch);
        scene.retry(b, &patch);
    });
}

#[test]
fn edit_beneath_an_attempt_survives_a_delete() {
    check(merge_at_write(), "id=1 milk=1 tea=1", &[], |scene, [a, b, _]| {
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
    let scene = &mut Scene::new(&merge_at_write(), None);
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
    let scene = &mut Scene::new(&merge_at_write(), None);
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
    check(merge_at_write(), "id=2", &[], |scene, nodes| {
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
    check(merge_at_write(), "card=1 id=1 status=shipped", &[], |scene, [a, b, _]| {
        retry_after_payment(scene, a, b)
    });
    check(merge_at_write(), "card=1 id=1", &[], |scene, [a, b, _]| {
        retry_after_payment(scene, a, b);
        scene.update(b, "status=");
    });
}

#[test]
fn retry_keeps_its_place_among_other_edits() {
    check(
        merge_at_write(),
        "card=1 id=1 n=9 status=shipped",
        &[Mutant::ReplaysFirstAttempt],
        |scene, [a, b, _]| {
            retry_after_payment(scene, a, b);
            scene.count(a, "n", 9);
        },
    );
}

#[test]
fn joined_retries_keep_their_order() {
    let settings = Settings { ancestors: 16, ..merge_at_write() };
    check(settings, "b=2 c=1 id=1 status=shipped", &[], |scene, [a, b, c]| {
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
fn attempt_outlasts_large_rewrites() {
    check(merge_at_write(), "card=1 id=1", &[Mutant::AttemptsUnpinned], |scene, [a, b, _]| {
        retry_after_payment(scene, a, b);
        for round in 0..4u8 {
            let text = String::from_iter((0..80).map(|part| blake3::hash(&[round, part]).to_string()));
            scene.update(a, &format!("text={text}"));
        }
        scene.update(a, "status= text=");
    });
}

#[test]
fn retries_cross_in_both_directions() {
    check(merge_at_write(), "id=1 m=9 n=9", &[Mutant::ReplaysResends], |scene, [a, b, _]| {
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
        check(settings, "a=2 b=2", &[Mutant::ReplaysResends], |scene, [a, b, _]| {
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
fn attempt_stays_out_of_a_successor() {
    check(merge_at_write(), "id=2 note=1", &[Mutant::ReplaysResends], |scene, nodes @ [a, b, _]| {
        retry_elsewhere(scene, nodes, &["tea=1"]);
        scene.update(a, "note=1");
        scene.delete(b);
        scene.update(b, "id=2");
    });
}

#[test]
fn joined_attempt_stays_out_of_a_successor() {
    check(merge_at_write(), "a=1 b=1 id=2", &[Mutant::ReplaysFirstAttempt], |scene, [a, b, _]| {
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
    check(merge_at_write(), "a=1 b=1 ben=1 c=1 id=1", &[Mutant::ReplacesUnreceived], |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        scene.update(a, "ben=1");
        for (node, change) in [(a, "a=1"), (b, "b=1"), (a, "c=1")] {
            scene.save(node, &mut ada, change);
        }
    });
}

#[test]
fn unreceived_version_undoes_no_delete() {
    check(merge_at_write(), GONE, &[], |scene, [a, b, c]| {
        let mut ada = scene.split_at("id=1");
        scene.save(a, &mut ada, "a=1");
        scene.save(b, &mut ada, "b=1");
        scene.deliver(b, c);
        scene.delete(c);
    });
}

#[test]
fn editor_brings_a_retry_to_its_first_attempt() {
    let mutants = [Mutant::JoinsUnreceivedAttempt, Mutant::ReplacesUnreceived];
    check(merge_at_write(), "ben=2 id=1", &mutants, |scene, nodes @ [a, b, _]| {
        retry_elsewhere(scene, nodes, &["tea=1"]);
        let (mut ada, mut ben) = (scene.read(b), scene.read(a));
        scene.save(a, &mut ben, "ben=1");
        scene.save(a, &mut ada, "tea=");
        scene.save(a, &mut ben, "ben=2");
    });
}

#[test]
fn editor_brings_a_first_attempt_before_its_retry() {
    check(merge_at_write(), "id=1", &[], |scene, [a, b, _]| {
        let ada = scene.split_at("id=1");
        let put = scene.edit(&ada, "tea=1");
        scene.send(a, &put);
        let mut ben = scene.read(a);
        scene.save(b, &mut ben, "tea=");
        scene.retry(b, &put);
    });
}

#[test]
fn merged_editor_brings_a_first_attempt() {
    check(merge_at_write(), "ben=1 cy=1 id=1", &[], |scene, [a, b, _]| {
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
    check(merge_at_write(), "ben=3 cy=1 id=1", &[], |scene, [a, b, _]| {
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
        check(merge_at_write(), expected, &[], |scene, [a, b, _]| {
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
    check(merge_at_write(), "ben=1 id=1 tea=2", &[], |scene, [a, b, c]| {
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
fn merged_editor_uncovers_nothing() {
    let scene = &mut Scene::new(&merge_at_write(), None);
    let mut ada = scene.split_at("id=1");
    scene.save(0, &mut ada, "ada=1");
    scene.save(1, &mut ada, "ada=2");
    let mut ben = scene.read(1);
    scene.update(1, "cy=1");
    scene.save(1, &mut ben, "ben=1");
    scene.save(0, &mut ben, "ben=2");
    assert_eq!(scene.read(0).document, "ada=2 ben=2 id=1");
    assert_eq!(scene.heal(), "ada=2 ben=2 cy=1 id=1");
}

#[test]
fn merged_editor_keeps_a_first_attempt_known() {
    check(merge_at_write(), "ben=2 cy=1 id=1", &[], |scene, [a, b, c]| {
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
fn stale_editor_changes_sides() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    check(settings, "note=2 title=new", &[], |scene, [a, b, c]| {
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
fn retired_writes_are_not_awaited() {
    let settings = Settings { write_back_delay_ms: Some(1), ..merge_at_write() };
    let scene = &mut Scene::new(&settings, None);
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

#[test]
#[ignore = "long: runs many edits"]
fn editors_keep_saving_beside_each_other() {
    check(merge_at_write(), "ada=130 ben=130 cy=1 id=1", &[Mutant::EditorBeginsEra], |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        let mut ben = ada.clone();
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "ada=0");
        for round in 1..=130 {
            scene.save(b, &mut ben, &format!("ben={round}"));
            scene.save(b, &mut ada, &format!("ada={round}"));
        }
    });
}

#[test]
fn a_new_era_waits_until_the_partition_heals() {
    for mutant in [None, Some(Mutant::EraDuringPartition)] {
        let scene = &mut Scene::new(&merge_at_write(), mutant);
        let crash_and_count = |scene: &mut Scene, number| {
            scene.cluster.crash(0, true);
            scene.cluster.boot(0);
            scene.set_links(false);
            scene.cluster.run_for(3_000);
            scene.update(0, &format!("n={number}"));
        };
        scene.split_at("id=1");
        scene.update(1, "ben=1");
        for number in 1..=70 {
            crash_and_count(scene, number);
        }
        assert_eq!(scene.heal() == "ben=1 id=1 n=70", mutant.is_none());
        if mutant.is_none() {
            scene.cluster.run_for(61_000);
            let mut ada = scene.read(0);
            scene.count(0, "n", 20);
            scene.save(0, &mut ada, "ada=1");
            assert_eq!(scene.heal(), "ada=1 ben=1 id=1 n=20");
            let Some(KeyState::Causal(siblings)) = scene.stored(0) else { panic!() };
            assert!(!Lineage::of_siblings(&siblings).is_long());
        }
    }
}

fn era(scene: &Scene) -> Option<Era> {
    let Some(KeyState::Causal(siblings)) = scene.stored(0) else { panic!() };
    Lineage::of_siblings(&siblings).era
}

/// Stores `id=1 n=20` on all nodes, in a hashed era.
fn begin_era(scene: &mut Scene) {
    scene.split_at("id=1");
    // Each crash adds an actor to the lineage.
    for number in 1..=70 {
        scene.cluster.crash(0, true);
        scene.cluster.boot(0);
        scene.set_links(false);
        scene.cluster.run_for(3_000);
        scene.update(0, &format!("n={number}"));
    }
    scene.heal();
    scene.cluster.run_for(61_000);
    scene.count(0, "n", 20);
    assert!(era(scene).is_some());
}

#[test]
fn stale_put_of_an_era_is_no_creation() {
    let scene = &mut Scene::new(&merge_at_write(), None);
    begin_era(scene);
    let mut ada = scene.read(0);
    scene.delete(1);
    scene.await_collection();
    scene.cut_off(0);
    scene.update(1, "title=new");
    scene.save(0, &mut ada, "note=1");
    let healed = scene.heal();
    assert!(healed.contains("note=1"), "{healed}");
    assert!(healed.split(" | ").any(|it| it.contains("title=new") && !it.contains("id=1")), "{healed}");
}

#[test]
fn concurrent_deletes_begin_no_era() {
    check(merge_at_write(), "a=1 cy=1 id=1 new=1 x=1 y=1", &[], |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "a=1");
        scene.delete(b);
        let delete = Operation::Delete { basis: Basis::Context(ada.context), request_id: scene.request_id() };
        scene.send(b, &delete);
        scene.update(b, "new=1");
        scene.deliver(b, a);
        scene.update(a, "x=1");
        scene.update(b, "y=1");
    });
}

#[test]
#[ignore = "long: runs many edits"]
fn shared_delete_copies_nothing_into_a_successor() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    for (is_cut_off, has_era) in [(false, false), (true, false), (true, true)] {
        check(settings.clone(), "note=1 title=new", &[], |scene, [a, b, _]| {
            if has_era {
                begin_era(scene);
            } else {
                scene.update(a, "id=1");
            }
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
    let delete = Operation::Delete { basis: Basis::Context(eve.context), request_id: scene.request_id() };
    scene.send(deleter, &delete);
    scene.read(deleter)
}

#[test]
fn editors_delete_copies_nothing_into_a_successor() {
    let settings = Settings { write_back_delay_ms: Some(2_000), ..merge_at_write() };
    let mutants = [Mutant::AwaitsCollectedWrites];
    for reads_merge in [false, true] {
        check(settings.clone(), "note=1 title=new", &mutants, |scene, nodes @ [a, b, _]| {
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
fn creations_after_one_delete_await_no_merge() {
    check(merge_at_write(), "ada=1 ben=1 cy=1 eve=1 id=1", &[], |scene, nodes @ [_, b, c]| {
        let mut ben = delete_without_merge(scene, nodes);
        scene.update(b, "ada=1");
        scene.save(c, &mut ben, "ben=1");
        scene.deliver(c, b);
        assert_eq!(scene.read(b).document, "ada=1 ben=1");
    });
}

#[test]
fn editor_outlives_a_deleted_merge() {
    check(merge_at_write(), "b=1 ben=1 id=1", &[], |scene, [a, b, _]| {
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
    check(merge_at_write(), "a=1 cy=1 id=1 n=9", &[Mutant::SuccessorNeedsBase], |scene, [a, b, _]| {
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
    check(merge_at_write(), "a=1 ben=2 cy=1 id=1 new=1", &[], |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        let mut ben = ada.clone();
        scene.update(a, "cy=1");
        scene.save(b, &mut ben, "ben=1");
        scene.save(a, &mut ada, "a=1");
        let delete = Operation::Delete { basis: Basis::Context(ada.context), request_id: scene.request_id() };
        let mut ada = Editor { document: String::new(), context: scene.send(a, &delete) };
        scene.save(b, &mut ada, "new=1");
        scene.save(b, &mut ben, "ben=2");
    });
}

#[test]
fn edit_beside_a_delete_is_joined() {
    check(merge_at_write(), "a=1 b=1 ben=1 cy=1 id=1", &[], |scene, [a, b, _]| {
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
        check(merge_at_write(), "note=1 title=new", &[Mutant::AwaitsCollectedWrites], |scene, [a, b, _]| {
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
        check(settings.clone(), "note=9 title=new", &[Mutant::AwaitsCollectedWrites], |scene, [a, b, _]| {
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
    let scene = &mut Scene::new(&settings, None);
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
    check(merge_at_write(), "b=1 c=1 note=1", &[], |scene, [a, b, c]| {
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
    check(merge_at_write(), "a=2 b=1 c=1", &[], |scene, [a, b, _]| {
        scene.cluster.run_for(10_000);
        scene.cut_off(a);
        scene.update(a, "a=1 c=1");
        scene.update(b, "b=1");
        let mut ada = scene.read(a);
        scene.save(b, &mut ada, "a=2");
    });
}

/// Lets `y` and `z` join the titles `a` and `b` in different orders, while `x` replaces `a`.
fn choose_different_titles(scene: &mut Scene, [x, y, z]: [usize; 3]) {
    scene.split_at("title=none");
    scene.update(x, "title=a");
    scene.update(y, "title=b");
    for (from, to, change) in [(x, z, "z=1"), (y, z, "z=2"), (x, y, "y=1")] {
        scene.deliver(from, to);
        scene.update(to, change);
    }
    scene.update(x, "title=new");
}

#[test]
fn three_coordinators_bring_nothing_back() {
    let title = |nodes, mutant| {
        let scene = &mut Scene::new(&merge_at_write(), mutant);
        choose_different_titles(scene, nodes);
        scene.heal()
    };
    // `b` and `new` are concurrent, so either may win.
    for order in ORDERS {
        let shown = title(order, None);
        assert!(["title=b y=1 z=2", "title=new y=1 z=2"].contains(&shown.as_str()), "{order:?}: {shown}");
    }
    assert!(ORDERS.iter().any(|order| title(*order, Some(Mutant::StepSpansJoin)) == "title=a y=1 z=2"));
}

/// Adds a field as a sibling, and lets a client merge the two.
fn resolve_by_hand(scene: &mut Scene, node: usize, field: &str) {
    let merged = patched(scene.read(node).document.as_bytes(), field.as_bytes());
    let blind = scene.put(field, Basis::Blind, None, None);
    scene.send(node, &blind);
    let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
    let Outcome::Got(reply) = scene.cluster.request(node, Level::One, get) else { panic!() };
    assert_eq!(reply.siblings.len(), 2);
    let resolution = scene.put(&merged, Basis::Context(reply.context), None, None);
    scene.send(node, &resolution);
}

#[test]
fn two_resolutions_bring_nothing_back() {
    for order @ [x, _, z] in ORDERS {
        let scene = &mut Scene::new(&Settings { ancestors: 16, ..merge_at_write() }, None);
        choose_different_titles(scene, order);
        resolve_by_hand(scene, x, "ada=1");
        resolve_by_hand(scene, z, "ben=1");
        let shown = scene.heal();
        let allowed = ["b", "new"].map(|title| format!("ada=1 ben=1 title={title} y=1 z=2"));
        assert!(allowed.contains(&shown), "{order:?}: {shown}");
    }
}

#[test]
fn only_a_guess_is_reported() {
    for resolutions in 0..=2 {
        let scene = &mut Scene::new(&Settings { ancestors: 16, ..merge_at_write() }, None);
        scene.split_at("id=1");
        for node in 0..3 {
            scene.update(node, &format!("n{node}=1"));
        }
        scene.deliver(2, 1);
        scene.update(1, "n1=2");
        // One resolution can be the trunk, and so needs no base.
        for node in 0..resolutions {
            resolve_by_hand(scene, node, &format!("r{node}=1"));
        }
        scene.heal();
        let resolution = scene.cluster.get(0, Level::All).resolution;
        let Resolution::Resolved { report: Some(report), .. } = resolution else { panic!("{resolution:?}") };
        assert_eq!(report.is_unknown, resolutions == 2);
    }
}

#[test]
fn long_partition_needs_no_guess() {
    let scene = &mut Scene::new(&merge_at_write(), None);
    scene.split_at("id=1");
    // A failover is long over, so no value is kept for it.
    scene.cluster.run_for(15_000);
    for node in 0..3 {
        scene.count(node, &format!("n{node}"), 20);
    }
    assert_eq!(scene.heal(), "id=1 n0=20 n1=20 n2=20");
    let resolution = scene.cluster.get(0, Level::All).resolution;
    let Resolution::Resolved { report: Some(report), .. } = &resolution else { panic!("{resolution:?}") };
    assert!(!report.is_unknown);
}

/// Lets three editors add, change and remove fields of their own at random nodes, which exchange states only now and
/// then. Returns what the healed key reads as, and what it should.
fn random_history(seed: u64, steps: usize) -> (String, String) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let scene = &mut Scene::new(&Settings { ancestors: 16, ..merge_at_write() }, None);
    let mut editors = vec![(scene.split_at("id=1"), 0); 3];
    let mut expected = "id=1".to_owned();
    let sides = rng.random_range(2..=3);
    for step in 0..steps {
        let who = rng.random_range(0..editors.len());
        let (editor, node) = &mut editors[who];
        let other = (*node + rng.random_range(1..sides)) % sides;
        let dice = rng.random_range(0..10);
        match dice {
            0 => scene.deliver(*node, other),
            1 => *node = other,
            2 | 3 => {
                let get = Operation::Get { want: Want::Resolved, at_least: vec![editor.context.clone()] };
                if let Outcome::Got(reply) = scene.cluster.request(*node, Level::One, get)
                    && let [document] = &values(&reply)[..]
                {
                    *editor = Editor { document: document.clone(), context: reply.context };
                }
            }
            _ => {
                let field = format!("f{who}{}", rng.random_range(0..3));
                let change =
                    if rng.random_bool(0.4) { format!("{field}=") } else { format!("{field}={step}") };
                let change = format!("{change} last{who}={step}");
                let put = scene.edit(editor, &change);
                editor.context = scene.send(*node, &put);
                if dice == 4 {
                    *node = other;
                    editor.context = scene.attempt(other, &put, Some(50));
                }
                editor.document = patched(editor.document.as_bytes(), change.as_bytes());
                expected = patched(expected.as_bytes(), change.as_bytes());
            }
        }
    }
    let shown = scene.heal();
    (shown, expected)
}

#[test]
fn random_histories_heal() {
    for seed in 0..10 {
        let (shown, expected) = random_history(seed, 60);
        assert_eq!(shown, expected, "seed {seed}");
    }
}
