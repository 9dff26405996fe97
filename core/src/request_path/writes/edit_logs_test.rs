//! Scenario tests of the size of edit logs, of what happens beyond their budget, and of documents that have none yet.

use super::connectivity::REPAIR_MS_MAX;
use super::document_scene_test::*;
use super::joins_test::is_guess;
use crate::model::catalog::Protocol;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, WriteReply};
use crate::model::version::{EDITS_MAX, KeyState, codec};
use crate::protocol::admin::AdminRequest;
use crate::scenario::Cluster;
use merganser_long_tests::reduced_unless_exhaustive;

const BURST: usize = 1_000;

fn stored_bytes(scene: &Scene, node: usize) -> usize {
    let record = codec::record(&scene.stored(node).unwrap());
    record.head.len() + record.body.len()
}

fn with_budget(bytes: usize) -> Scene {
    let mut scene = Scene::new(&merge_at_write());
    scene.cluster.nodes.iter_mut().for_each(|node| node.node_services.config.edit_log_bytes = bytes);
    scene
}

fn reply_to(scene: &mut Scene, node: usize, put: Operation) -> WriteReply {
    let outcome = scene.cluster.request(node, Level::One, put);
    let Outcome::Wrote(reply) = outcome else { panic!("{outcome:?}") };
    reply
}

#[test]
#[ignore = "long: runs many edits"]
fn burst_of_attempts_undoes_no_delete() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.split_at("id=1");
    let patches = Vec::from_iter((0..BURST).map(|number| scene.patch(&format!("f{}={number}", number % 7))));
    patches.iter().for_each(|patch| drop(scene.send(0, patch)));
    patches.iter().for_each(|patch| scene.retry(1, patch));
    scene.delete(1);
    assert_eq!(scene.heal(), GONE);
    scene.await_collection();
}

#[test]
fn resend_without_an_id_undoes_no_removal() {
    for remover in 0..2 {
        check(merge_at_write(), "id=1 n=70", |scene, nodes| {
            let ada = scene.split_at("id=1");
            for node in &nodes[..2] {
                let put = scene.edit(&ada, "tea=1");
                scene.send(*node, &put);
            }
            scene.update(nodes[remover], "tea=");
            scene.count(nodes[1 - remover], "n", 70);
        });
    }
}

#[test]
#[ignore = "long: runs many edits"]
fn size_stays_flat() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.count(0, "n", EDITS_MAX + 100);
    let mut largest = 0;
    for number in 0..reduced_unless_exhaustive(500, 1_000_000) {
        scene.update(number as usize % 3, &format!("n={number}"));
        largest = largest.max(stored_bytes(scene, 0));
    }
    assert!(largest < 16 << 10, "{largest} bytes");
}

#[test]
fn log_shrinks_after_an_outage() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.update(0, "id=1");
    scene.cut_off(2);
    scene.rewrite(0, 40, 1);
    assert!(stored_bytes(scene, 0) > 40 << 10);
    scene.heal();
    scene.count(0, "n", 40);
    assert!(stored_bytes(scene, 0) < 4 << 10);
}

#[test]
#[ignore = "exhaustive: runs for an hour of simulated time"]
fn exhaustive_rarely_written_log_is_trimmed() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.update(0, "id=1");
    scene.cut_off(2);
    scene.rewrite(0, 40, 1);
    scene.heal();
    scene.cluster.run_for(REPAIR_MS_MAX + 10_000);
    scene.count(0, "n", 1);
    assert!(stored_bytes(scene, 0) < 12 << 10, "{}", stored_bytes(scene, 0));
}

#[test]
fn partition_beyond_the_budget_is_joined() {
    let scene = &mut with_budget(4 << 10);
    scene.split_at("id=1 tea=1");
    scene.update(0, "tea=");
    for (node, field) in [(0, "m"), (1, "n")] {
        scene.count(node, field, 600);
        assert!(stored_bytes(scene, node) < 8 << 10);
    }
    assert_eq!(scene.heal(), "id=1 m=600 n=600");
}

#[test]
fn attempt_beyond_the_budget_is_reported() {
    let scene = &mut with_budget(4 << 10);
    scene.split_at("id=1");
    let tea = scene.patch("tea=1");
    for node in [0, 1] {
        scene.count(node, "n", 300);
        scene.send(node, &tea);
        scene.count(node, "n", 300);
    }
    scene.update(0, "tea=");
    scene.heal();
    assert!(is_guess(scene, 0, Level::All));
}

#[test]
#[ignore = "long: runs many edits"]
fn resend_is_recognized_or_reported() {
    for later in [EDITS_MAX - 1, 2 * EDITS_MAX] {
        let scene = &mut Scene::new(&merge_at_write());
        scene.update(0, "id=1");
        let ada = scene.read(0);
        let [put, resend] = [(); 2].map(|()| scene.edit(&ada, "tea=1"));
        scene.send(0, &put);
        scene.count(0, "n", later);
        let merge = reply_to(scene, 0, resend).merge.unwrap();
        assert_eq!((merge.is_duplicate, merge.report.is_unknown), (later < EDITS_MAX, later > EDITS_MAX));
    }
}

#[test]
fn equal_creation_after_a_delete_counts() {
    for basis in [Basis::Absent, Basis::Context(bytes::Bytes::new())] {
        let scene = &mut Scene::new(&merge_at_write());
        let basis = if basis == Basis::Absent { basis } else { Basis::Context(scene.read(0).context) };
        for _ in 0..2 {
            let creation = scene.put("id=1", basis.clone(), None, None);
            scene.send(0, &creation);
            assert_eq!(scene.heal(), "id=1");
            scene.delete(0);
        }
    }
}

#[test]
fn base_stands_in_for_a_context() {
    let other = &mut Scene::new(&merge_at_write());
    other.cluster.key = "other".into();
    other.update(0, "id=1 tea=1");
    let ada = other.read(0);
    for basis in [Basis::Context(ada.context), Basis::Unsaid] {
        let scene = &mut Scene::new(&merge_at_write());
        scene.update(0, "ben=1 id=1 tea=1");
        let without_base = scene.put("ada=1 id=1", basis.clone(), None, None);
        let refused = scene.cluster.request(0, Level::One, without_base);
        assert!(matches!(
            refused,
            Outcome::Failed(Problem::InvalidContext { .. } | Problem::ContextRequired)
        ));
        let put = scene.put("ada=1 id=1", basis, Some(ada.document.clone().into()), None);
        let mut ada = Editor { document: "ada=1 id=1".into(), context: scene.send(0, &put) };
        assert_eq!(scene.heal(), "ada=1 ben=1 id=1");
        scene.save(1, &mut ada, "ada=2");
        assert_eq!(scene.heal(), "ada=2 ben=1 id=1");
    }
}

#[test]
fn puts_with_one_invalid_context_differ_by_their_bases() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.update(0, "n=1");
    for (base, value) in [("n=1", "n=9"), ("n=9", "n=2"), ("n=2", "n=9")] {
        let put = scene.put(value, Basis::Context("junk".into()), Some(base.into()), None);
        scene.send(0, &put);
        assert_eq!(scene.heal(), value);
    }
}

#[test]
fn editor_far_from_the_document_takes_little_space() {
    let scene = &mut Scene::new(&merge_at_write());
    let mut ada = scene.split_at("id=1");
    let text = String::from_iter((0..64_u8).map(|part| blake3::hash(&[part]).to_string()));
    scene.save(0, &mut ada, &format!("tea=1 text={text}"));
    scene.save(1, &mut ada, "tea=");
    scene.update(1, &format!("copy={}", text.to_uppercase()));
    scene.update(0, "m=1");
    for round in 0..100 {
        scene.save(1, &mut ada, &format!("ada={round}"));
        scene.update(1, &format!("n={round}"));
    }
    assert!(stored_bytes(scene, 1) < 64 << 10, "{}", stored_bytes(scene, 1));
    scene.heal();
    assert!(!scene.read(0).document.contains("tea") && !is_guess(scene, 0, Level::All));
}

#[test]
#[ignore = "long: runs many edits"]
fn long_session_on_the_other_side_needs_no_guess() {
    let scene = &mut Scene::new(&merge_at_write());
    let mut ada = scene.split_at("id=1");
    scene.save(0, &mut ada, "tea=1");
    scene.update(0, "m=1");
    scene.save(1, &mut ada, "tea=");
    for round in 1..=600 {
        scene.save(1, &mut ada, &format!("ada={round}"));
        scene.update(1, &format!("n={round}"));
    }
    assert_eq!(scene.heal(), "ada=600 id=1 m=1 n=600");
    assert!(!is_guess(scene, 0, Level::All));
}

#[test]
fn resend_with_an_invalid_context_is_recognized() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.update(0, "id=1");
    let mut ada = scene.read(0);
    scene.save(0, &mut ada.clone(), "tea=1");
    scene.update(0, "tea=");
    let mut token = ada.context.to_vec();
    *token.last_mut().unwrap() ^= 1;
    ada.context = token.into();
    scene.save(0, &mut ada, "tea=1");
    assert_eq!(scene.heal(), "id=1");
}

#[test]
fn base_alone_follows_the_writes_that_its_coordinator_has_missed() {
    check(merge_at_write(), "id=1", |scene, [a, b, _]| {
        scene.update(a, "id=1");
        scene.cut_off(a);
        let context = scene.read(b).context;
        let checked = scene.put("id=1 tea=1", Basis::Unchanged(context), None, None);
        scene.send(b, &checked);
        let removal = scene.put("id=1", Basis::Unsaid, Some("id=1 tea=1".into()), None);
        scene.refuse_as_stale(a, &removal);
        scene.set_links(true);
        scene.send(a, &removal);
    });
}

#[test]
fn old_context_leaves_an_equal_new_document() {
    let scene = &mut Scene::new(&merge_at_write());
    scene.update(0, "id=1");
    let ben = scene.read(0);
    scene.delete(0);
    scene.await_collection();
    scene.update(0, "id=1");
    let delete = Operation::Delete { basis: Basis::Context(ben.context), request_id: scene.request_id() };
    scene.cluster.request(0, Level::One, delete);
    assert_eq!(scene.heal(), "id=1");
}

#[test]
fn longer_renewal_counts() {
    check(merge_at_write(), "id=1", |scene, [a, b, _]| {
        let ada = scene.split_at("id=1");
        scene.save_for(a, &ada, "", 3_000);
        scene.save_for(b, &ada, "", 600_000);
        scene.heal();
        scene.cluster.run_for(3_000);
    });
}

#[test]
fn edit_that_has_expired_on_one_side_is_kept() {
    for has_seen_tea in [false, true] {
        check(merge_at_write(), "eggs=1 id=1 jam=2 milk=1 tea=1", |scene, [a, b, _]| {
            let ada = scene.split_at("id=1");
            scene.save_for(a, &ada, "eggs=1", 2_000);
            scene.update(b, "tea=1");
            scene.deliver(a, b);
            if has_seen_tea {
                scene.deliver(b, a);
            }
            scene.update(a, "milk=1");
            scene.cluster.run_for(3_000);
            scene.count(b, "jam", 2);
        });
    }
}

fn has_log(scene: &Scene) -> bool {
    matches!(scene.stored(0), Some(KeyState::Causal(siblings)) if siblings.has_edit_log())
}

#[test]
fn document_gets_its_log_after_the_upgrade() {
    let scene = &mut Scene::on(Cluster::unfinalized(), &merge_at_write());
    scene.update(0, "id=1");
    let mut ada = scene.read(0);
    let [put, resend] = [(); 2].map(|()| scene.edit(&ada, "tea=1"));
    scene.send(0, &put);
    scene.set_links(false);
    scene.update(0, "tea=");
    scene.update(1, "ben=1");
    assert_eq!(scene.heal(), "ben=1 id=1");
    assert!(!has_log(scene));

    scene.cluster.speaks(2, Protocol::NEWEST);
    scene.cluster.admin_request(0, AdminRequest::Finalize);
    // Both sides make a checkpoint of the same two siblings.
    scene.set_links(false);
    scene.update(0, "cy=1");
    scene.update(1, "ben=");
    assert!(has_log(scene));
    assert!(reply_to(scene, 0, resend).merge.unwrap().is_duplicate);
    scene.save(1, &mut ada, "ada=1");
    assert_eq!(scene.heal(), "ada=1 cy=1 id=1");
}
