//! Scenario tests of documents whose editors save without reading, or whose siblings a client resolves.

use super::connectivity::REPLICATION_MS_MAX;
use super::document_scene_test::*;
use crate::model::request::{Basis, Level, Operation, Outcome, Want};
use crate::model::storage_key;
use crate::model::version::SKEW_MS_MAX;
use crate::protocol::message::Message;
use crate::scenario::values;
use std::collections::BTreeSet;

/// Lets a client on node `b` replace the document and a sibling by `id=2`, and gives node `a` the result.
fn resolve(scene: &mut Scene, a: usize, b: usize) {
    scene.update(a, "cy=1");
    scene.update(b, "dan=1");
    scene.deliver(a, b);
    let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
    let Outcome::Got(siblings) = scene.cluster.request(b, Level::One, get) else { panic!() };
    assert_eq!(siblings.siblings.len(), 2);
    let resolution = scene.put("id=2", Basis::Context(siblings.context), None, None);
    scene.send(b, &resolution);
    scene.deliver(b, a);
}

#[test]
#[ignore = "long: runs many edits"]
fn editors_keep_saving_beside_each_other() {
    check(merge_at_write(), "ada=260 ben=260 cy=1 id=1", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        let mut ben = ada.clone();
        scene.update(a, "cy=1");
        scene.save(a, &mut ada, "ada=0");
        for round in 1..=260 {
            scene.save(b, &mut ben, &format!("ben={round}"));
            scene.save(b, &mut ada, &format!("ada={round}"));
        }
    });
}

#[test]
fn creation_after_two_deletes_is_joined() {
    check(merge_at_write(), "a=1 cy=1 new=1 x=1 y=1", |scene, [a, b, _]| {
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
fn attempt_stays_hidden_after_resolutions() {
    check(merge_at_write(), "id=2 n=70", |scene, order @ [a, b, _]| {
        abandon_attempt(scene, order, None);
        resolve(scene, a, b);
        scene.count(a, "n", 70);
    });
    check(merge_at_write(), GONE, |scene, order @ [a, b, _]| {
        abandon_attempt(scene, order, None);
        for _ in 0..25 {
            resolve(scene, a, b);
            scene.update(a, "id=1");
            scene.deliver(a, b);
        }
        scene.delete(a);
    });
}

#[test]
fn delete_covers_the_attempt_of_a_retry_that_it_has_seen() {
    check(merge_at_write(), GONE, |scene, order @ [a, b, c]| {
        abandon_attempt(scene, order, None);
        resolve(scene, a, b);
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
fn merged_save_outlasts_a_delete() {
    // Ada's merged save is concurrent with the delete, and so stays.
    check(merge_at_write(), "ada=1 cy=1 id=1", |scene, order @ [a, b, _]| {
        let mut ada = abandon_attempt_beside_editor(scene, order);
        scene.save(b, &mut ada, "ada=2");
        let reader = scene.read(b);
        scene.delete_beside([b, a], reader);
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
        resolve(scene, a, b);
        scene.deliver(a, c);
        let mut ben = scene.read(a);
        scene.update(a, "cy=2");
        scene.save(a, &mut ben, "ben=2");
        scene.delete_as(c, ben);
        assert_eq!(scene.read(c).document, GONE, "{order:?}");
    }
}

#[test]
fn merged_put_keeps_an_attempt_hidden() {
    check(merge_at_write(), "ben=2 cy=2 id=2", |scene, order @ [a, b, _]| {
        abandon_attempt(scene, order, None);
        resolve(scene, a, b);
        let mut ben = scene.read(a);
        scene.update(a, "cy=2");
        scene.save(a, &mut ben, "ben=2");
    });
}

#[test]
fn hidden_attempt_prevents_no_join() {
    check(merge_at_write(), "cy=2 dan=2 id=2", |scene, order @ [a, b, c]| {
        abandon_attempt(scene, order, None);
        resolve(scene, a, b);
        scene.deliver(c, a);
        scene.update(a, "cy=2");
        scene.update(b, "dan=2");
    });
}

#[test]
fn resolution_hides_no_acknowledged_edit() {
    check(merge_at_write(), "ben=1 eve=1 id=1", |scene, order @ [a, b, _]| {
        abandon_attempt(scene, order, Some("eve=1"));
        resolve(scene, a, b);
        scene.delete(a);
    });
}

#[test]
fn blind_put_is_joined_on_both_sides() {
    check(merge_at_write(), "ben=1 cy=1 id=1", |scene, [a, b, _]| {
        scene.update(a, "id=1");
        let blind = scene.put("ada=1", Basis::Blind, None, None);
        let mut ada = Editor { document: "ada=1".into(), context: scene.send(a, &blind) };
        scene.set_links(false);
        scene.update(b, "ben=1");
        scene.save(a, &mut ada, "ada= cy=1");
    });
}

#[test]
fn removal_follows_the_save_that_it_removes() {
    check(merge_at_write(), "id=1 x=1", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1 tea=0");
        scene.save(a, &mut ada, "id=1");
        scene.update(b, "tea=1");
        scene.save(b, &mut ada, "tea=2");
        scene.save(b, &mut ada, "tea=");
        scene.update(a, "x=1");
    });
}

#[test]
fn retried_resolution_keeps_both_siblings() {
    check(merge_at_write(), "ada=1 cy=1 dan=1 id=1", |scene, [a, b, c]| {
        scene.split_at("id=1");
        scene.update(b, "cy=1");
        scene.update(c, "dan=1");
        scene.deliver(b, a);
        scene.deliver(c, a);
        let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
        let Outcome::Got(siblings) = scene.cluster.request(a, Level::One, get) else { panic!() };
        let (basis, base) = (Basis::Context(siblings.context), Some("cy=1 dan=1 id=1".into()));
        let resolution = scene.put("ada=1 cy=1 dan=1 id=1", basis, base, None);
        scene.send(a, &resolution);
        scene.retry(b, &resolution);
    });
}

#[test]
fn editor_without_a_base_brings_nothing_back() {
    let scene = &mut Scene::new(&merge_at_write());
    let mut ben = scene.split_at("id=1");
    scene.update(0, "ada=1");
    scene.save(0, &mut ben, "eggs=1");
    let removal = scene.put("id=1 tea=1", Basis::Context(ben.context), None, None);
    scene.send(1, &removal);
    assert_eq!(scene.heal(), "ada=1 eggs=1 id=1 | id=1 tea=1");
}

#[test]
fn editor_goes_on_from_a_repeated_blind_put() {
    check(merge_at_write(), "ben=1 cy=1", |scene, [a, ..]| {
        let blind = scene.put("ada=1", Basis::Blind, None, None);
        scene.send(a, &blind);
        scene.update(a, "ben=1");
        let mut ada = Editor { document: "ada=1".into(), context: scene.attempt(a, &blind, Some(50)) };
        scene.save(a, &mut ada, "ada= cy=1");
    });
}

#[test]
fn blind_put_is_recognized_after_it_was_settled() {
    check(merge_at_write(), "ada=1 id=1 n=200", |scene, [a, b, _]| {
        scene.split_at("id=1");
        scene.heal();
        let blind = scene.put("tea=1", Basis::Blind, None, None);
        scene.send(a, &blind);
        scene.update(a, "tea=");
        scene.count(a, "n", 200);
        let mut ada = Editor { document: "tea=1".into(), context: scene.attempt(b, &blind, Some(1_000)) };
        scene.save(b, &mut ada, "ada=1");
    });
}

#[test]
fn resolution_of_a_carried_edit_stays_a_sibling() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.set_links(false);
    let mut ada = scene.read(0);
    scene.save(0, &mut ada, "tea=1");
    scene.save(1, &mut ada, "ada=1");
    let blind = scene.put("ben=1", Basis::Blind, None, None);
    scene.send(1, &blind);
    let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
    let Outcome::Got(siblings) = scene.cluster.request(1, Level::One, get) else { panic!() };
    let in_session = Operation::Get { want: Want::Resolved, at_least: vec![siblings.context.clone()] };
    let Outcome::Got(again) = scene.cluster.request(1, Level::One, in_session) else { panic!() };
    assert_eq!(values(&again), ["ada=1 ben=1 tea=1"]);
    // It removes the tea, which a replay of Ada's first save would bring back.
    let resolution = scene.put("ada=1 ben=1", Basis::Context(siblings.context), None, None);
    scene.send(2, &resolution);
    assert_eq!(scene.heal(), "tea=1 | ada=1 ben=1");
}

#[test]
fn successor_covers_the_attempt_of_a_deleted_retry() {
    check(merge_at_write(), "id=2", |scene, order @ [_, b, c]| {
        abandon_attempt(scene, order, None);
        scene.delete(b);
        let mut ada = scene.read(b);
        scene.save(c, &mut ada, "id=2");
        assert_eq!(scene.read(c).document, "id=2");
    });
}

#[test]
fn resend_overwrites_no_edit_that_builds_on_its_first_attempt() {
    check(merge_at_write(), "id=1 tea=2", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        let resend = scene.edit(&ada, "tea=1");
        scene.save(a, &mut ada, "tea=1");
        scene.save(b, &mut ada, "tea=2");
        scene.send(b, &resend);
        assert_eq!(scene.read(b).document, "id=1 tea=2");
    });
}

#[test]
fn resend_overwrites_no_edit_that_has_overtaken_another_editor() {
    check(merge_at_write(), "ben=2 id=1 tea=2", |scene, [a, b, _]| {
        let mut ada = scene.split_at("id=1");
        let mut ben = ada.clone();
        scene.update(a, "id=2");
        scene.save(a, &mut ben, "ben=1");
        scene.update(a, "id=1");
        let resend = scene.edit(&ada, "tea=1");
        scene.save(a, &mut ada, "tea=1");
        scene.save(b, &mut ben, "ben=2");
        scene.save(b, &mut ada, "tea=2");
        scene.send(b, &resend);
        assert_eq!(scene.read(b).document, "ben=2 id=1 tea=2");
    });
}

#[test]
fn old_puts_stay_writable_while_an_edit_is_missing() {
    let scene = &mut Scene::new(&merge_at_write());
    let old = scene.split_at("id=1");
    let mut ada = old.clone();
    scene.save(0, &mut ada, "tea=1");
    scene.save(1, &mut ada, "tea=2");
    for number in 0..70 {
        scene.save(1, &mut old.clone(), &format!("f{number}=1"));
    }
    assert_eq!(scene.heal().split(' ').count(), 72);
}

/// Reads the siblings at one node, and puts `value` in their place at another.
fn resolve_as(scene: &mut Scene, from: usize, to: usize, value: &str) {
    let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
    let Outcome::Got(siblings) = scene.cluster.request(from, Level::One, get) else { panic!() };
    let resolution = scene.put(value, Basis::Context(siblings.context), None, None);
    scene.send(to, &resolution);
}

#[test]
fn resolution_of_deleted_siblings_copies_nothing_into_a_successor() {
    for [a, b, c] in ORDERS {
        let scene = &mut Scene::new(&merge_at_write());
        scene.split_at("id=1");
        scene.update(a, "cy=1");
        scene.update(b, "dan=1");
        scene.deliver(a, b);
        scene.deliver(b, c);
        scene.delete(c);
        scene.update(c, "id=2");
        resolve_as(scene, b, b, "cy=1 dan=1 id=1");
        let healed = scene.heal();
        assert_eq!(BTreeSet::from_iter(healed.split(" | ")), BTreeSet::from(["cy=1 dan=1 id=1", "id=2"]));
    }
}

#[test]
fn resend_waits_for_the_siblings_of_a_resolution() {
    for is_second_elsewhere in [None, Some(false), Some(true)] {
        check(merge_at_write(), "cy=1 id=1", |scene, [a, b, c]| {
            let ada = scene.split_at("id=1");
            let [put, resend] = [(); 2].map(|()| scene.edit(&ada, "tea=1"));
            scene.send(a, &put);
            scene.update(c, "cy=1");
            scene.deliver(c, a);
            resolve_as(scene, a, b, "cy=1 id=1");
            let last = if is_second_elsewhere == Some(true) { c } else { b };
            if is_second_elsewhere.is_some() {
                scene.save(b, &mut ada.clone(), "jam=1");
                resolve_as(scene, b, last, "cy=1 id=1");
                scene.deliver(b, last);
            }
            scene.send(last, &resend);
            assert_eq!(scene.read(last).document, "cy=1 id=1 | id=1 tea=1");
        });
    }
}

#[test]
fn missing_attempt_is_lost_only_if_no_node_has_it() {
    for (is_resolution, is_lost) in [(false, false), (false, true), (true, false), (true, true)] {
        let expected = if is_lost { "cy=1 id=1 n=1 tea=1" } else { "cy=1 id=1 n=1" };
        check(merge_at_write(), expected, |scene, [a, b, c]| {
            let ada = scene.split_at("id=1");
            let first = scene.stored(b).unwrap();
            let lose_writes = |scene: &mut Scene, node: usize| {
                scene.cluster.disks[node].retain(|key, _| storage_key::parse_object(key).is_none());
                scene.receive(node, &first);
            };
            let [put, resend] = [(); 2].map(|()| scene.edit(&ada, "tea=1"));
            scene.send(b, &put);
            if is_resolution {
                scene.update(c, "cy=1");
                scene.deliver(c, b);
                resolve_as(scene, b, a, "cy=1 id=1");
            } else {
                // A search finds at most one of the two writes that this editor builds on.
                let mut cy = scene.read(b);
                scene.save(c, &mut cy, "jam=1");
                lose_writes(scene, c);
                scene.save(a, &mut cy, "cy=1 tea=");
            }
            if is_lost {
                lose_writes(scene, b);
            }
            // The nodes are connected for long, but their handoff has a backlog.
            scene.cluster.holds = |_, message| {
                matches!(message, Message::Replicate { .. } | Message::Hint { .. } | Message::Tree(..))
            };
            scene.set_links(true);
            scene.cluster.run_for(REPLICATION_MS_MAX + 10_000);
            scene.update(a, "n=1");

            let Outcome::Wrote(reply) = scene.cluster.request(a, Level::One, resend) else { panic!() };
            assert_eq!(reply.merge.map(|merge| merge.is_duplicate), Some(!is_lost));
            scene.cluster.release();
        });
    }
}

#[test]
fn resolution_keeps_the_settled_ids_of_siblings_that_arrive_later() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.update(0, "id=1");
    let ada = scene.read(0);
    let [put, resend] = [(); 2].map(|()| scene.edit(&ada, "tea=1"));
    scene.send(0, &put);
    scene.update(0, "tea=");
    scene.count(0, "jam", 200);
    scene.set_links(false);
    for (node, edit) in [(0, "al=1"), (1, "bo=1"), (2, "cy=1")] {
        scene.update(node, edit);
    }
    scene.deliver(2, 0);
    resolve_as(scene, 0, 1, "id=1");
    assert_eq!(scene.heal(), "bo=1 id=1");
    scene.update(0, "jam=1");
    scene.send(0, &resend);
    assert_eq!(scene.heal(), "bo=1 id=1 jam=1");
}

#[test]
fn later_blind_put_wins() {
    check(merge_at_write(), "id=1 x=2 y=2", |scene, [a, b, _]| {
        scene.split_at("id=1");
        for (node, value) in [(a, "x=1"), (b, "x=2 y=1"), (a, "y=2")] {
            let blind = scene.put(value, Basis::Blind, None, None);
            scene.send(node, &blind);
        }
    });
}

#[test]
fn save_from_the_other_side_blocks_nobody() {
    check(merge_at_write(), "ben=1 jam=1 milk=1", |scene, [a, b, _]| {
        let mut ada = scene.split_at("tea=1");
        scene.heal();
        scene.update(a, "tea= milk=1");
        scene.set_links(false);
        scene.save(a, &mut ada, "eggs=1");
        scene.save(b, &mut ada, "jam=1");
        assert_eq!(scene.read(b).document, "jam=1 milk=1");
        // A patch that is sent this much later cannot be among the missing edits.
        scene.cluster.run_for(2 * SKEW_MS_MAX);
        let patch = scene.patch("ben=1");
        scene.retry(b, &patch);
        // This node has never had the field, and the removal counts all the same.
        scene.save(b, &mut ada, "eggs=");
    });
}
