//! Scenario tests of retries whose first attempt the key may have forgotten.

use super::document_scene_test::{Scene, merge_at_write};
use crate::base::uptime::Uptime;
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{
    ApplyOptions, Basis, Level, Operation, Outcome, Presence, Problem, Request, Sloppiness, UncertainCause,
};
use crate::model::version::KeyState;
use crate::model::version::fragments::{LATEST_WRITES_MAX, RECOGNIZED_MIN};
use crate::protocol::message::Message;
use crate::scenario::{Cluster, named};

/// More writes than any list of requests has.
const WRITES: usize = 70;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Siblings,
    Lww,
    Document,
    Patch,
    LatticePut,
    Operation,
}

const KINDS: [Kind; 6] =
    [Kind::Siblings, Kind::Lww, Kind::Document, Kind::Patch, Kind::LatticePut, Kind::Operation];

struct Key {
    scene: Scene,
    kind: Kind,
}

impl Key {
    fn new(kind: Kind) -> Key {
        let settings = match kind {
            Kind::Siblings => Settings::new(Policy::Siblings),
            Kind::Lww => Settings::new(Policy::Lww),
            Kind::Document | Kind::Patch => merge_at_write(),
            Kind::LatticePut | Kind::Operation => Settings::new(Policy::Lattice(named("join"))),
        };
        Key { scene: Scene::on(Cluster::new(3), &settings), kind }
    }

    /// Returns a write that follows what node 0 holds.
    fn next(&mut self, value: &str) -> Operation {
        let editor = self.scene.read(0);
        match self.kind {
            Kind::Siblings => self.scene.put(value, Basis::Context(editor.context), None, None),
            Kind::Lww | Kind::LatticePut => self.scene.put(value, Basis::Blind, None, None),
            Kind::Document => self.scene.edit(&editor, value),
            Kind::Patch => self.scene.patch(value),
            Kind::Operation => {
                let (request_id, options) = (self.scene.request_id(), ApplyOptions::default());
                Operation::Apply { op: value.to_owned().into(), context: None, request_id, options }
            }
        }
    }

    fn write(&mut self, count: usize) {
        for number in 0..count {
            let write = self.next(&format!("n={number}"));
            self.scene.send(0, &write);
        }
    }

    /// Sends a retry of a write from the time `first_at`.
    fn retry(&mut self, node: usize, write: &Operation, first_at: u64) -> Outcome {
        let cluster = &mut self.scene.cluster;
        let request = Request::strict("k".into(), cluster.key.clone(), Level::Keyspace, write.clone());
        let retry_of_ms_ago = Some(cluster.now.0 - first_at);
        cluster.call(node, Request { retry_of_ms_ago, sloppiness: Sloppiness::Keyspace, ..request })
    }

    fn restart(&mut self) {
        (0..3).for_each(|node| self.scene.cluster.boot(node));
        self.scene.cluster.run_for(300);
    }
}

fn is_forgotten(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(Problem::Uncertain { cause: UncertainCause::Forgotten, .. }))
}

/// Writes a value, overwrites and deletes it, and runs `then`. Checks that a retry does not bring the value back.
fn retry_after_delete(kind: Kind, then: impl Fn(&mut Key)) -> Outcome {
    let mut key = Key::new(kind);
    let (first, first_at) = (key.next("a=first"), key.scene.cluster.now.0);
    key.scene.send(0, &first);
    key.write(WRITES);
    key.scene.delete(0);
    then(&mut key);
    let outcome = key.retry(1, &first, first_at);
    assert_ne!(key.scene.cluster.get(1, Level::Keyspace).presence, Presence::Found, "{kind:?}: {outcome:?}");
    outcome
}

#[test]
fn a_retry_does_not_bring_back_a_key_that_was_often_overwritten_and_then_deleted() {
    for kind in KINDS {
        let outcome = retry_after_delete(kind, Key::restart);
        // An `lww` retry is stored with its first attempt's timestamp, and a document's delete keeps the ids of its edits.
        assert_eq!(is_forgotten(&outcome), !matches!(kind, Kind::Lww | Kind::Patch), "{kind:?}: {outcome:?}");
    }
}

#[test]
fn nor_once_the_key_is_collected_and_its_marker_is_lost_or_has_expired() {
    let ends: [fn(&mut Key); 3] = [|_| {}, Key::restart, |key| key.scene.cluster.run_for(400_000)];
    for kind in KINDS {
        for end in ends {
            let outcome = retry_after_delete(kind, |key| {
                key.scene.await_collection();
                key.scene.cluster.run_for(1_000);
                end(key);
            });
            // The first coordinator may still have the request in its memory.
            let known = match &outcome {
                Outcome::Wrote(reply) => Some(reply.dot),
                Outcome::Failed(Problem::Uncertain { dot, .. }) => *dot,
                _ => None,
            };
            assert!(
                is_forgotten(&outcome) || known.is_some_and(|dot| dot.counter == 1),
                "{kind:?}: {outcome:?}"
            );
        }
    }
}

#[test]
fn nor_once_a_busy_lattice_has_expired() {
    let settings = Settings { ttl_ms: Some(5_000), ..Settings::new(Policy::Lattice(named("join"))) };
    let mut key = Key { scene: Scene::on(Cluster::new(3), &settings), kind: Kind::Operation };
    let (first, first_at) = (key.next("a=first"), key.scene.cluster.now.0);
    key.scene.send(0, &first);
    key.write(WRITES);
    key.restart();
    // A node that is down keeps the key from being collected.
    key.scene.cluster.crash(2, true);
    key.scene.cluster.run_for(6_000);
    assert!(is_forgotten(&key.retry(1, &first, first_at)));
}

#[test]
fn nor_in_a_key_that_was_created_again() {
    for kind in KINDS {
        let mut key = Key::new(kind);
        let (first, first_at) = (key.next("a=first"), key.scene.cluster.now.0);
        key.scene.send(0, &first);
        key.write(WRITES);
        key.scene.delete(0);
        key.write(1);
        key.restart();
        let outcome = key.retry(1, &first, first_at);
        assert!(!key.scene.read(1).document.contains("first"), "{kind:?}: {outcome:?}");
    }
}

#[test]
fn nor_at_a_primary_that_has_missed_all_of_it() {
    for kind in [Kind::Siblings, Kind::Document, Kind::LatticePut] {
        let mut key = Key::new(kind);
        key.scene.cluster.crash(1, true);
        let (first, first_at) = (key.next("a=first"), key.scene.cluster.now.0);
        key.scene.send(0, &first);
        key.write(WRITES);
        key.scene.delete(0);
        key.scene.cluster.boot(1);
        let outcome = key.retry(1, &first, first_at);
        assert!(is_forgotten(&outcome), "{kind:?}: {outcome:?}");
    }
}

#[test]
fn a_retry_whose_first_attempt_never_arrived_takes_effect() {
    for kind in KINDS {
        // The key is new, has just been busy, or has been quiet for longer than GC markers last.
        for (writes, wait_ms) in [(0, 3_000), (WRITES, 0), (WRITES, 400_000)] {
            let mut key = Key::new(kind);
            key.write(writes.min(1));
            key.scene.cluster.run_for(600);
            key.write(writes);
            key.scene.cluster.run_for(if wait_ms > 0 { 600 } else { 0 });
            let (write, first_at) = (key.next("a=retried"), key.scene.cluster.now.0);
            key.scene.cluster.run_for(wait_ms);
            key.restart();
            let outcome = key.retry(1, &write, first_at);
            assert!(matches!(outcome, Outcome::Wrote(_)), "{kind:?}, {writes}, {wait_ms}: {outcome:?}");
            assert!(key.scene.read(1).document.contains("a=retried"), "{kind:?}, {writes}, {wait_ms}");
        }
    }
}

#[test]
fn documents_and_lattices_take_a_retry_however_busy_they_have_been_since() {
    for kind in [Kind::Document, Kind::Patch, Kind::LatticePut, Kind::Operation] {
        let mut key = Key::new(kind);
        key.write(1);
        key.scene.cluster.run_for(600);
        let (write, first_at) = (key.next("a=retried"), key.scene.cluster.now.0);
        key.write(WRITES);
        let outcome = key.retry(1, &write, first_at);
        assert!(matches!(outcome, Outcome::Wrote(_)), "{kind:?}: {outcome:?}");
    }
}

#[test]
fn an_operation_is_not_repeated_once_its_type_may_have_dropped_its_id() {
    let mut key = Key::new(Kind::Operation);
    let mut write = |count| {
        let (unsent, first_at) = (key.next("a=unsent"), key.scene.cluster.now.0);
        for _ in 0..count {
            let write = key.next("n=1");
            key.scene.send(0, &write);
        }
        (unsent, first_at)
    };
    let (early, late) = (write(RECOGNIZED_MIN / 2), write(RECOGNIZED_MIN / 2 + 1));
    key.restart();
    assert!(is_forgotten(&key.retry(1, &early.0, early.1)));
    assert!(matches!(key.retry(1, &late.0, late.1), Outcome::Wrote(_)));
    let Some(KeyState::Lattice(fragments)) = key.scene.stored(1) else { panic!("the key is missing") };
    assert!(fragments.attempts().len() < LATEST_WRITES_MAX + 8);
}

#[test]
fn an_lww_retry_that_waits_for_its_read_still_loses_to_later_writes() {
    let mut key = Key::new(Kind::Lww);
    let (first, first_at) = (key.next("a=first"), key.scene.cluster.now.0);
    key.scene.send(0, &first);
    key.scene.cluster.advance(50);
    key.write(1);
    let cluster = &mut key.scene.cluster;
    cluster.run_for(400_000);
    cluster.holds = |_, message| matches!(message, Message::Read { .. });
    let request = Request::strict("k".into(), cluster.key.clone(), Level::All, first);
    let ticket = cluster.send(1, Request { retry_of_ms_ago: Some(cluster.now.0 - first_at), ..request });
    cluster.run_for(300);
    cluster.release();
    assert!(matches!(cluster.outcomes[&ticket], Outcome::Wrote(_)));
    assert_eq!(key.scene.read(1).document, "n=0");
}

#[test]
fn an_lww_retry_at_a_fast_clock_beats_no_later_write() {
    let mut key = Key::new(Kind::Lww);
    key.scene.cluster.ahead_ms[1] = 300;
    key.scene.cluster.run_for(5_000);
    let (first, first_at) = (key.next("a=first"), key.scene.cluster.now.0);
    key.scene.send(0, &first);
    key.scene.cluster.run_for(100);
    let later = key.next("a=later");
    key.scene.send(0, &later);
    let cluster = &mut key.scene.cluster;
    cluster.run_for(30_000);
    let request = Request::strict("k".into(), cluster.key.clone(), Level::Keyspace, first);
    let outcome = cluster.call(1, Request { retry_of_ms_ago: Some(cluster.now.0 - first_at), ..request });
    assert!(is_forgotten(&outcome), "{outcome:?}");
    assert_eq!(key.scene.read(1).document, "a=later");
}

/// Sends a put's retry, which takes 300 ms to arrive. The key is written `offset_ms` after the first attempt, or
/// before it if that is negative. Returns the retry's outcome, and the value that remains.
fn delayed_lww_retry(has_arrived: bool, offset_ms: i64) -> (Outcome, String) {
    const LEAD_MS: u64 = 5_000;
    let mut key = Key::new(Kind::Lww);
    key.write(usize::from(offset_ms < 0));
    key.scene.cluster.run_for(offset_ms.min(0).unsigned_abs());
    let (first, first_at) = (key.next("a=first"), key.scene.cluster.now.0);
    if has_arrived {
        key.scene.send(0, &first);
    }
    key.scene.cluster.run_for(offset_ms.max(0).unsigned_abs());
    key.write(usize::from(offset_ms > 0));
    let cluster = &mut key.scene.cluster;
    cluster.run_for(1_000);
    let now = cluster.nodes[1].uptime();
    let request = Request {
        until: Some(Uptime { running_ms: now.running_ms + LEAD_MS, ..now }),
        lead_ms: Some(LEAD_MS),
        retry_of_ms_ago: Some(cluster.now.0 - first_at),
        ..Request::strict("k".into(), cluster.key.clone(), Level::Keyspace, first)
    };
    cluster.run_for(300);
    (cluster.call(1, request), key.scene.read(1).document)
}

#[test]
fn a_delayed_lww_retry_beats_earlier_writes_and_no_later_one() {
    for has_arrived in [false, true] {
        for (offset_ms, is_certain, value) in
            [(-100, true, "a=first"), (100, false, "n=0"), (500, true, "n=0")]
        {
            let (outcome, found) = delayed_lww_retry(has_arrived, offset_ms);
            assert_eq!(found, value, "{has_arrived}, {offset_ms}");
            let is_right =
                if is_certain { matches!(outcome, Outcome::Wrote(_)) } else { is_forgotten(&outcome) };
            assert!(is_right, "{has_arrived}, {offset_ms}: {outcome:?}");
        }
    }
}
