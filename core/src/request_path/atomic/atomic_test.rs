//! Scenarios for atomic keys. The simulator checks linearizability under random faults.

use crate::base::id::{ClientTicket, RequestId};
use crate::base::record::Durability;
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{
    Basis, Level, MergeOptions, Operation, Outcome, Presence, Problem, Request, WriteEffect, WriteId,
};
use crate::model::storage_key;
use crate::model::version::acceptor::HISTORY_MAX;
use crate::model::version::{Ballot, KeyState, codec};
use crate::protocol::event::{Effect, Event};
use crate::protocol::message::Message;
use crate::protocol::message::atomic::{AtomicMessage, Vote};
use crate::scenario::{Cluster, values};
use std::cell::Cell;
use std::rc::Rc;

const LEVEL: Level = Level::Keyspace;

fn cluster(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy);
    cluster.run_for(1_000);
    cluster
}

fn put(cluster: &Cluster, value: &'static str, basis: Basis, id: u8, ttl_ms: Option<u64>) -> Request {
    let (value, request_id, merge) = (value.into(), RequestId([id; 16]), MergeOptions::default());
    let operation =
        Operation::Put { value, content_type: None, basis, request_id, ttl_ms, base: None, merge };
    Request::strict("k".into(), cluster.key.clone(), LEVEL, operation)
}

fn stored(cluster: &Cluster, node: usize) -> Option<KeyState> {
    let id = cluster.nodes[node].catalog().keyspaces["k"].id;
    cluster.disks[node]
        .get(&storage_key::object(id, &cluster.key))
        .map(|record| codec::state(record).unwrap())
}

fn is_changed(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(Problem::Changed { .. }))
}

#[test]
fn a_race_has_one_winner() {
    for policy in [Policy::Atomic, Policy::Siblings, Policy::Lww] {
        let mut cluster = cluster(policy);
        for node in 0..3 {
            let request = put(&cluster, "mine", Basis::Absent, node as u8, None);
            cluster.queue.push_back((node, Event::Client { ticket: ClientTicket(node as u64), request }));
        }
        cluster.run();
        let won = cluster.outcomes.values().filter(|outcome| matches!(outcome, Outcome::Wrote(_))).count();
        assert_eq!((won, cluster.outcomes.values().filter(|outcome| is_changed(outcome)).count()), (1, 2));
    }
}

#[test]
fn a_context_is_a_condition() {
    let mut cluster = cluster(Policy::Atomic);
    let missing = cluster.get(0, LEVEL).context;
    let first = cluster.wrote(1, LEVEL, "a", Basis::Context(missing.clone()));
    assert!(is_changed(&cluster.put(2, LEVEL, "b", Basis::Context(missing))));
    let second = cluster.wrote(2, LEVEL, "b", Basis::Context(first.context.clone()));
    assert!(is_changed(&cluster.put(0, LEVEL, "c", Basis::Context(first.context))));
    assert!(first.dot < second.dot);
    assert_eq!(values(&cluster.get(0, LEVEL)), ["b"]);
}

#[test]
fn gets_and_failed_conditions_write_nothing() {
    let mut cluster = cluster(Policy::Atomic);
    cluster.wrote(0, LEVEL, "a", Basis::Absent);
    let writes = Rc::new(Cell::new(0));
    let counter = writes.clone();
    cluster.watcher = Box::new(move |_, effect| {
        counter.set(counter.get() + u32::from(matches!(effect, Effect::Write { .. })))
    });
    for node in 0..3 {
        assert_eq!(values(&cluster.get(node, LEVEL)), ["a"]);
        assert!(is_changed(&cluster.put(node, LEVEL, "b", Basis::Absent)));
    }
    cluster.key = "missing".into();
    assert_eq!(cluster.get(0, LEVEL).presence, Presence::NotFound);
    assert_eq!(writes.get(), 0);
}

#[test]
fn a_majority_serves_and_a_minority_refuses() {
    for down in 0..3 {
        let mut cluster = cluster(Policy::Atomic);
        let (one, other) = ((down + 1) % 3, (down + 2) % 3);
        cluster.crash(down, true);
        let began = cluster.now;
        cluster.wrote(one, LEVEL, "a", Basis::Absent);
        assert_eq!((values(&cluster.get(other, LEVEL)), cluster.now), (vec!["a".to_owned()], began));
        cluster.crash(other, true);
        for outcome in [cluster.get_outcome(one, LEVEL), cluster.put(one, LEVEL, "b", Basis::Blind)] {
            assert!(
                matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, .. })),
                "{outcome:?}"
            );
        }
    }
}

#[test]
fn a_retry_gets_its_first_revision() {
    let mut cluster = cluster(Policy::Atomic);
    let base = cluster.wrote(0, LEVEL, "a", Basis::Absent).context;
    let request = put(&cluster, "b", Basis::Unchanged(base), 200, None);
    let retry = Request { retry_of_ms_ago: Some(1), ..request.clone() };
    let Outcome::Wrote(first) = cluster.call(0, request) else { panic!() };
    cluster.wrote(1, LEVEL, "c", Basis::Blind);
    let Outcome::Wrote(again) = cluster.call(2, retry.clone()) else { panic!() };
    assert_eq!(again.dot, first.dot);
    let look_up = Operation::GetOutcome(WriteId::Request(RequestId([200; 16])));
    let Outcome::LookedUp(found) = cluster.request(1, LEVEL, look_up) else { panic!() };
    assert_eq!(found.effect, WriteEffect::Replaced(first.dot));
    let reused = put(&cluster, "other", Basis::Blind, 200, None);
    assert_eq!(cluster.call(0, reused), Outcome::Failed(Problem::RequestIdReused));

    for _ in 0..HISTORY_MAX {
        cluster.wrote(1, LEVEL, "c", Basis::Blind);
    }
    assert!(matches!(cluster.call(2, retry), Outcome::Failed(Problem::Uncertain { .. })));
}

#[test]
fn a_late_retry_is_never_told_changed() {
    let mut cluster = cluster(Policy::Atomic);
    let saved = |request| Request { may_be_retry: true, ..request };
    let create = saved(put(&cluster, "a", Basis::Absent, 200, None));
    let Outcome::Wrote(created) = cluster.call(0, create.clone()) else { panic!() };
    let swap = saved(put(&cluster, "b", Basis::Unchanged(created.context.clone()), 201, None));
    let Outcome::Wrote(swapped) = cluster.call(0, swap.clone()) else { panic!() };

    const HOUR_MS: u64 = 3_600_000;
    cluster.ahead_ms = vec![HOUR_MS as _; 3];
    cluster.wrote(1, LEVEL, "c", Basis::Blind);
    assert!(matches!(cluster.call(2, swap.clone()), Outcome::Wrote(again) if again.dot == swapped.dot));

    for _ in 0..HISTORY_MAX {
        cluster.wrote(1, LEVEL, "c", Basis::Blind);
    }
    for node in 0..3 {
        assert!(matches!(cluster.call(node, swap.clone()), Outcome::Failed(Problem::Uncertain { .. })));
        assert!(
            matches!(cluster.call(node, create.clone()), Outcome::Wrote(again) if again.dot == created.dot)
        );
    }
    let rival = saved(put(&cluster, "d", Basis::Absent, 202, None));
    assert!(matches!(cluster.call(0, rival), Outcome::Failed(Problem::Changed { .. })));
}

#[test]
fn a_retry_needs_no_history_if_the_key_is_unchanged() {
    let mut cluster = cluster(Policy::Atomic);
    let base = cluster.wrote(0, LEVEL, "a", Basis::Absent).context;
    let key = storage_key::object(cluster.nodes[0].catalog().keyspaces["k"].id, &cluster.key);
    for node in 0..3 {
        let Some(KeyState::Atomic(mut state)) = stored(&cluster, node) else { panic!() };
        *state.history = Default::default();
        cluster.disks[node].insert(key.clone(), codec::record(&KeyState::Atomic(state)));
    }
    let request = put(&cluster, "b", Basis::Unchanged(base), 200, None);
    let outcome = cluster.call(0, Request { retry_of_ms_ago: Some(1), ..request });
    assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
}

#[test]
fn an_expired_lease_does_not_return() {
    let mut cluster = cluster(Policy::Atomic);
    let Outcome::Wrote(lease) = cluster.call(0, put(&cluster, "a", Basis::Absent, 1, Some(100))) else {
        panic!()
    };
    cluster.ahead_ms = vec![200; 3];
    assert_eq!(cluster.get(1, LEVEL).presence, Presence::Deleted);
    cluster.ahead_ms = vec![0; 3];
    assert_eq!(cluster.get(2, LEVEL).presence, Presence::Deleted);
    assert!(is_changed(&cluster.put(0, LEVEL, "renewed", Basis::Context(lease.context))));
    assert!(cluster.wrote(1, LEVEL, "b", Basis::Absent).dot > lease.dot);
}

#[test]
fn a_wrong_clock_hides_no_lease_from_a_scan() {
    for node in 0..3 {
        let mut cluster = cluster(Policy::Atomic);
        cluster.call(0, put(&cluster, "a", Basis::Absent, 1, Some(30_000)));
        cluster.ahead_ms[node] = 10_000;
        cluster.run_for(25_000);
        assert_eq!(cluster.list(node, LEVEL, 10).unwrap().len(), 1);
        assert_eq!(values(&cluster.get(node, LEVEL)), ["a"]);
    }
}

#[test]
fn collection_leaves_only_a_floor() {
    let mut cluster = cluster(Policy::Atomic);
    let Outcome::Wrote(lease) = cluster.call(0, put(&cluster, "a", Basis::Absent, 1, Some(100))) else {
        panic!()
    };
    cluster.run_for(30_000);
    assert!(stored(&cluster, 0).is_some(), "a retry may still come");
    cluster.run_for(35_000);
    for node in 0..3 {
        assert_eq!(stored(&cluster, node), None);
        cluster.boot(node);
        assert!(cluster.nodes[node].membership.ballot_floor() > Ballot::of_dot(lease.dot));
    }
    cluster.ahead_ms = vec![-100_000; 3];
    cluster.run_for(3_000);
    assert!(cluster.wrote(1, LEVEL, "b", Basis::Absent).dot > lease.dot);
}

#[test]
fn a_new_disk_votes_after_a_new_plan() {
    let mut cluster = cluster(Policy::Atomic);
    cluster.wrote(0, LEVEL, "a", Basis::Absent);
    let plan = cluster.nodes[0].ring().version();
    cluster.disks[2].clear();
    cluster.boot(2);
    assert!(cluster.nodes[2].is_rebuilding());
    cluster.run_for(5_000);
    assert!(!cluster.nodes[2].is_rebuilding() && cluster.nodes[0].ring().version() > plan);
    cluster.crash(0, true);
    assert!(is_changed(&cluster.put(2, LEVEL, "b", Basis::Absent)));
    cluster.wrote(2, LEVEL, "b", Basis::Blind);
}

#[test]
fn a_damaged_range_is_rebuilt_after_a_new_plan() {
    let mut cluster = cluster(Policy::Atomic);
    cluster.wrote(0, LEVEL, "a", Basis::Absent);
    let (plan, id) = (cluster.nodes[0].ring().version(), cluster.nodes[0].catalog().keyspaces["k"].id);
    let range = storage_key::objects(id);
    cluster.disks[1].remove(&storage_key::object(id, &cluster.key));
    cluster.damage[1].push(range.clone());
    cluster.queue.push_back((1, Event::Damaged { ranges: vec![range] }));
    assert_eq!(values(&cluster.get(1, LEVEL)), ["a"]);
    cluster.run_for(20_000);
    assert!(cluster.damage[1].is_empty() && cluster.nodes[0].ring().version() > plan);
    assert_eq!(stored(&cluster, 1), stored(&cluster, 0));
}

#[test]
fn weaker_levels_are_refused() {
    let mut cluster = cluster(Policy::Atomic);
    let outcomes = [
        cluster.get_outcome(0, Level::One),
        cluster.get_sloppy(0, LEVEL),
        cluster.put(0, Level::One, "a", Basis::Blind),
        cluster.put(0, Level::All, "a", Basis::Blind),
    ];
    for outcome in outcomes {
        assert!(matches!(outcome, Outcome::Failed(Problem::InvalidArgument { .. })), "{outcome:?}");
    }
    assert_eq!(cluster.get(0, Level::All).presence, Presence::NotFound);
}

#[test]
fn weaker_settings_are_refused() {
    let atomic = || Settings::new(Policy::Atomic);
    assert_eq!(atomic().check(), Ok(()));
    let refused = [
        Settings { r: 1, ..atomic() },
        Settings { sloppy: true, ..atomic() },
        Settings { durability: Durability::Interval, ..atomic() },
    ];
    assert_eq!(refused.map(|settings| settings.check().unwrap_err().0), ["r", "quorums", "durability"]);
}

#[test]
fn a_repeated_prepare_does_not_outbid_its_own_round() {
    for are_promises_lost in [false, true] {
        let mut cluster = cluster(Policy::Atomic);
        cluster.holds = |_, message| {
            matches!(message, Message::Atomic(_, AtomicMessage::Vote { vote: Vote::Granted { .. }, .. }))
        };
        let first_ballot = Ballot::number_at(cluster.now);
        let ticket = cluster.send(0, put(&cluster, "a", Basis::Blind, 1, None));
        // The refusals of the repeated requests overtake the promises.
        cluster.run_for(400);
        if are_promises_lost {
            cluster.held.clear();
        }
        cluster.release();
        cluster.run_for(1_000);
        let Outcome::Wrote(reply) = &cluster.outcomes[&ticket] else { panic!("{:?}", cluster.outcomes) };
        assert_eq!(reply.dot.counter > first_ballot, are_promises_lost);
    }
}
