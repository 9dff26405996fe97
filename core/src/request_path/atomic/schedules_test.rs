//! Schedules that random search rarely finds.

use crate::base::id::{ClientTicket, RequestId};
use crate::base::uptime::Uptime;
use crate::model::catalog::{Change, Policy, Restore, Settings};
use crate::model::layout::{Edit, Phase};
use crate::model::request::{
    Basis, Level, MergeOptions, Operation, Outcome, Problem, Request, Scan, Show, Want,
};
use crate::model::storage_key;
use crate::model::version::acceptor::HISTORY_MAX;
use crate::model::version::{KeyState, codec};
use crate::protocol::admin::{AdminRequest, When};
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::protocol::message::atomic::{self, AtomicMessage};
use crate::scenario::{Cluster, values};
use bytes::Bytes;

const LEVEL: Level = Level::Keyspace;
/// Long enough for a rebuild.
const TIMEOUT_MS: u64 = 60_000;

fn cluster(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy);
    cluster.run_for(1_000);
    cluster
}

fn put(cluster: &Cluster, basis: Basis, id: u8) -> Request {
    let (value, request_id, merge) = ("mine".into(), RequestId([id; 16]), MergeOptions::default());
    let put =
        Operation::Put { value, content_type: None, basis, request_id, ttl_ms: None, base: None, merge };
    Request::strict("k".into(), cluster.key.clone(), LEVEL, put)
}

/// Has a node propose a put itself, as it does once the other primaries have timed out.
fn propose(cluster: &mut Cluster, node: usize, timeout_ms: u64) {
    let retry_of_ms_ago = Some(cluster.nodes[node].node_services.config.timeout_ms);
    let request = put(cluster, Basis::Absent, node as u8);
    for other in 0..cluster.nodes.len() {
        let (other, now) = (cluster.id(other), cluster.now);
        cluster.nodes[node].avoid_as_coordinator(other, now);
    }
    cluster.send(node, Request { retry_of_ms_ago, timeout_ms: Some(timeout_ms), ..request });
}

fn winners(cluster: &Cluster) -> usize {
    cluster.outcomes.values().filter(|outcome| matches!(outcome, Outcome::Wrote(_))).count()
}

fn object(cluster: &Cluster) -> Bytes {
    storage_key::object(cluster.nodes[0].catalog().keyspaces["k"].id, &cluster.key)
}

fn run_until(cluster: &mut Cluster, is_so: impl Fn(&Cluster) -> bool) {
    for _ in 0..2_000 {
        if is_so(cluster) {
            return;
        }
        cluster.advance(50);
    }
    panic!("the condition never holds");
}

fn turn_clocks_back(cluster: &mut Cluster) {
    cluster.ahead_ms.fill(-200_000);
    cluster.run_for(3_000);
}

fn replace_disk(cluster: &mut Cluster, node: usize) {
    cluster.disks[node].clear();
    cluster.boot(node);
    assert!(cluster.nodes[node].is_rebuilding());
    run_until(cluster, |cluster| !cluster.nodes[node].is_rebuilding());
}

fn damage_disk(cluster: &mut Cluster, node: usize) {
    let (object, range) =
        (object(cluster), storage_key::objects(cluster.nodes[0].catalog().keyspaces["k"].id));
    cluster.disks[node].remove(&object);
    cluster.damage[node].push(range.clone());
    cluster.queue.push_back((node, Event::Damaged { ranges: vec![range] }));
    run_until(cluster, |cluster| cluster.damage[node].is_empty());
}

/// Begins a change in which the new node 3 replaces a member.
fn replace_member(cluster: &mut Cluster, leaver: usize) {
    cluster.invite(0);
    let edits = vec![Edit::Replace(format!("n{leaver}"), "n3".into())];
    let digest = cluster.nodes[0].metadata().layout.digest_of(&edits);
    cluster.admin_request(0, AdminRequest::Commit { edits, digest, when: When::Now });
}

fn phase(cluster: &Cluster) -> Option<Phase> {
    cluster.nodes[3].metadata().layout.phase()
}

fn is_accept(message: &Message) -> bool {
    matches!(message, Message::Atomic(_, AtomicMessage::Request { phase: atomic::Phase::Accept(_), .. }))
}

fn delete(cluster: &mut Cluster) -> Outcome {
    cluster.request(0, LEVEL, Operation::Delete { basis: Basis::Blind, request_id: RequestId([9; 16]) })
}

fn is_collected(cluster: &Cluster) -> bool {
    cluster.disks.iter().all(|disk| !disk.contains_key(&object(cluster)))
}

#[test]
fn conditions_meet_at_one_node() {
    let mut cluster = cluster(Policy::Siblings);
    for node in 0..3 {
        let request = put(&cluster, Basis::Absent, node as u8);
        cluster.queue.push_back((node, Event::Client { ticket: ClientTicket(node as u64), request }));
    }
    cluster.run();
    assert_eq!(winners(&cluster), 1);
}

/// Returns how many of two puts win, if node 1 loses the only copy of a promise in between.
fn winners_after_loss(lose: fn(&mut Cluster, usize)) -> usize {
    let mut cluster = cluster(Policy::Atomic);
    // Node 2 cannot store its own promise, and its request to node 0 is slow.
    cluster.holds = |to, message| to == 0 && matches!(message, Message::Atomic(..));
    cluster.full.insert(2);
    propose(&mut cluster, 2, TIMEOUT_MS);
    cluster.run_for(200);
    cluster.full.clear();
    assert_eq!(
        [0, 1, 2].map(|node| cluster.disks[node].contains_key(&object(&cluster))),
        [false, true, false]
    );
    lose(&mut cluster, 1);
    // The second put gets a lower ballot, unless the plan has changed.
    turn_clocks_back(&mut cluster);
    cluster.holds = |to, message| to == 0 && matches!(message, Message::Atomic(..) | Message::Tree(..));
    propose(&mut cluster, 1, TIMEOUT_MS);
    cluster.run_for(500);
    cluster.release();
    run_until(&mut cluster, |cluster| cluster.outcomes.len() == 2);
    winners(&cluster)
}

#[test]
fn a_lost_disk_cancels_its_rounds() {
    assert_eq!(winners_after_loss(replace_disk), 1);
}

#[test]
fn a_damaged_range_cancels_its_rounds() {
    assert_eq!(winners_after_loss(damage_disk), 1);
}

#[test]
fn a_rebuilding_replica_stores_new_values() {
    let mut cluster = cluster(Policy::Atomic);
    cluster.holds = |_, message| matches!(message, Message::Tree(..));
    cluster.disks[2].clear();
    cluster.boot(2);
    cluster.run_for(3_000);
    let reply = cluster.wrote(0, LEVEL, "a", Basis::Blind);
    assert!(cluster.nodes[2].is_rebuilding() && !reply.acks.replicas.contains(&cluster.id(2)));
    let state = |node: usize| -> KeyState { codec::state(&cluster.disks[node][&object(&cluster)]).unwrap() };
    assert_eq!(state(2), state(0));
}

#[test]
fn revisions_grow_when_the_floors_are_lost() {
    let mut cluster = cluster(Policy::Atomic);
    let Outcome::Wrote(deleted) = delete(&mut cluster) else { panic!() };
    run_until(&mut cluster, is_collected);
    for node in 0..3 {
        replace_disk(&mut cluster, node);
        cluster.run_for(3_000);
    }
    turn_clocks_back(&mut cluster);
    assert!(cluster.wrote(0, LEVEL, "a", Basis::Absent).dot > deleted.dot);
}

#[test]
fn a_younger_cluster_writes_a_restored_key() {
    let mut source = cluster(Policy::Atomic);
    replace_disk(&mut source, 2);
    source.wrote(0, LEVEL, "a", Basis::Blind);
    let scan = Scan { limit: 1, show: Show::States { bytes_max: 1_000 }, ..Scan::default() };
    let request = Request::strict("k".into(), Bytes::new(), Level::All, Operation::Scan(scan));
    let Outcome::Scanned(mut page) = source.call(0, request) else { panic!() };
    let record = page.states.remove(0).record.expect("the key is quiescent");

    let mut target = Cluster::new(3);
    let restore = Some(Restore { source: "backup".into(), epoch: 1, is_complete: false });
    target.keyspace_with("k", Settings { restore, ..Settings::new(Policy::Atomic) });
    assert!(matches!(target.request(0, Level::All, Operation::Import { record }), Outcome::Imported(_)));
    target.update(Change { finish_restore: true, ..Change::default() });
    target.run_for(1_000);
    // Even a retry succeeds, although the key has no history.
    let base = Basis::Unchanged(target.get(0, LEVEL).context);
    let outcome = target.call(0, Request { retry_of_ms_ago: Some(1), ..put(&target, base, 1) });
    assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
}

#[test]
fn a_late_accept_revives_nothing() {
    let mut cluster = cluster(Policy::Atomic);
    cluster.holds = |to, message| to == 2 && is_accept(message);
    propose(&mut cluster, 0, TIMEOUT_MS);
    cluster.holds = |_, _| false;
    assert!(matches!(delete(&mut cluster), Outcome::Wrote(_)));
    run_until(&mut cluster, is_collected);
    cluster.release();
    cluster.crash(0, true);
    assert!(values(&cluster.get(2, LEVEL)).is_empty());
}

/// Returns whether a client sees a value that is then lost, while node 3 replaces node 1.
fn move_loses_value() -> bool {
    let mut cluster = cluster(Policy::Atomic);
    replace_member(&mut cluster, 1);
    run_until(&mut cluster, |cluster| phase(cluster) == Some(Phase::Join));
    // The keys are verified, but the phase does not end. A put then reaches only a majority of the old primaries.
    cluster.holds = |to, message| {
        matches!(message, Message::Consensus(_) | Message::Tree(..)) || (to >= 2 && is_accept(message))
    };
    cluster.run_for(3_000);
    propose(&mut cluster, 0, 100);
    cluster.run_for(200);
    let is_read = matches!(cluster.get_outcome(1, LEVEL), Outcome::Got(reply) if !values(&reply).is_empty());
    let was_seen = is_read || winners(&cluster) > 0;
    assert_eq!(phase(&cluster), Some(Phase::Join));
    // The new primaries take over before any repair.
    cluster.holds = |_, message| matches!(message, Message::Transfer(..) | Message::Tree(..));
    run_until(&mut cluster, |cluster| phase(cluster) == Some(Phase::Settled));
    cluster.crash(0, true);
    was_seen && values(&cluster.get(2, LEVEL)).is_empty()
}

#[test]
fn a_moving_key_needs_both_majorities() {
    assert!(!move_loses_value());
}

#[test]
fn a_delayed_retry_is_not_applied_again() {
    let mut cluster = cluster(Policy::Atomic);
    // A key never forgets its creation, so the retried write must be a later one.
    cluster.wrote(0, LEVEL, "created", Basis::Blind);
    let first = put(&cluster, Basis::Blind, 200);
    assert!(matches!(cluster.call(0, first.clone()), Outcome::Wrote(_)));
    for _ in 0..HISTORY_MAX {
        cluster.wrote(0, LEVEL, "later", Basis::Blind);
    }
    // The retry was sent at once with a timeout of 5 s, and arrives after 3 s.
    cluster.run_for(3_000);
    let now = cluster.nodes[0].uptime();
    let until = Some(Uptime { running_ms: now.running_ms + 2_000, ..now });
    let outcome =
        cluster.call(0, Request { retry_of_ms_ago: Some(1), timeout_ms: Some(5_000), until, ..first });
    assert!(matches!(outcome, Outcome::Failed(Problem::Uncertain { .. })), "{outcome:?}");
}

/// Has a put time out that only node 0 has accepted, and stops anti-entropy. Returns the other node that has promised.
fn leave_put_unfinished(cluster: &mut Cluster) -> usize {
    cluster.holds = |to, message| {
        matches!(message, Message::Consensus(_) | Message::Tree(..)) || (to != 0 && is_accept(message))
    };
    propose(cluster, 0, 100);
    cluster.run_for(200);
    assert_eq!((cluster.outcomes.len(), winners(cluster)), (1, 0));
    cluster.holds = |_, message| matches!(message, Message::Tree(..));
    let promised = Vec::from_iter((1..3).filter(|node| cluster.disks[*node].contains_key(&object(cluster))));
    assert_eq!(promised.len(), 1);
    promised[0]
}

/// Returns whether node 0's unfinished put appears after `reader` has denied it.
fn appears_after_denial(cluster: &mut Cluster, reader: usize) -> bool {
    cluster.crash(0, true);
    assert!(values(&cluster.get(reader, LEVEL)).is_empty());
    cluster.boot(0);
    cluster.run_for(3_000);
    cluster.crash(reader, true);
    !values(&cluster.get(0, LEVEL)).is_empty()
}

#[test]
fn a_denied_put_never_appears() {
    let mut cluster = cluster(Policy::Atomic);
    let unaware = 3 - leave_put_unfinished(&mut cluster);
    assert!(!appears_after_denial(&mut cluster, unaware));
}

#[test]
fn a_checked_write_is_decided_although_all_its_replicas_restart() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = cluster(policy);
        leave_put_unfinished(&mut cluster);
        let (object, accepted) = (object(&cluster), cluster.disks[0][&object(&cluster)].clone());
        for node in 0..3 {
            // Anti-entropy spreads an open proposal.
            cluster.disks[node].insert(object.clone(), accepted.clone());
            cluster.boot(node);
        }
        cluster.run_for(10_000);
        assert_eq!(values(&cluster.get(0, LEVEL)), ["mine"]);
    }
}

#[test]
fn a_promise_moves_with_its_key() {
    let leaver = leave_put_unfinished(&mut cluster(Policy::Atomic));
    let mut cluster = cluster(Policy::Atomic);
    replace_member(&mut cluster, leaver);
    // The promise comes after the bulk of the keys was copied.
    cluster.holds = |_, message| matches!(message, Message::Consensus(_));
    cluster.run_for(1_000);
    assert_eq!((phase(&cluster), leave_put_unfinished(&mut cluster)), (Some(Phase::Copy), leaver));
    run_until(&mut cluster, |cluster| phase(cluster) == Some(Phase::Settled));
    assert!(!appears_after_denial(&mut cluster, 3 - leaver));
}

#[test]
fn a_scanned_value_stays() {
    let mut cluster = cluster(Policy::Atomic);
    leave_put_unfinished(&mut cluster);
    cluster.crash(1, true);
    // No round can finish, not even the repair that follows a scan.
    cluster.holds = |_, message| matches!(message, Message::Tree(..) | Message::Atomic(..));
    let items = cluster.scan(0, LEVEL, "", Scan { limit: 1, ..Scan::default() }).unwrap();
    let was_listed = items.iter().any(|item| item.got.is_none());
    cluster.crash(0, true);
    cluster.holds = |_, message| matches!(message, Message::Tree(..));
    cluster.boot(1);
    cluster.run_for(3_000);
    assert!(!was_listed || !values(&cluster.get(1, LEVEL)).is_empty());
}

#[test]
fn an_empty_disk_does_not_vote() {
    let mut cluster = cluster(Policy::Atomic);
    cluster.holds = |to, message| matches!(message, Message::Tree(..)) || (to == 2 && is_accept(message));
    propose(&mut cluster, 0, TIMEOUT_MS);
    assert_eq!(winners(&cluster), 1);
    cluster.holds = |_, message| matches!(message, Message::Tree(..));
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.run_for(3_000);
    cluster.crash(0, true);
    let outcome = cluster.get_outcome(2, LEVEL);
    let is_lost = matches!(&outcome, Outcome::Got(reply) if values(reply).is_empty());
    assert!(!is_lost, "{outcome:?}");
}

#[test]
fn a_slower_clock_revives_no_lease() {
    let returns = |reader| {
        let mut cluster = cluster(Policy::Atomic);
        cluster.update(Change { ttl_ms: Some(Some(100)), ..Change::default() });
        cluster.wrote(0, LEVEL, "a", Basis::Absent);
        cluster.ahead_ms.fill(200);
        assert!(values(&cluster.get(reader, LEVEL)).is_empty());
        cluster.ahead_ms.fill(0);
        !values(&cluster.get(reader, LEVEL)).is_empty()
    };
    assert!(!(0..3).any(returns));
}

#[test]
fn a_get_joins_no_earlier_round() {
    let mut cluster = cluster(Policy::Atomic);
    let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
    let get = Request::strict("k".into(), cluster.key.clone(), LEVEL, get);
    cluster.holds = |to, message| to == 2 && matches!(message, Message::Atomic(..));
    cluster.send(2, get.clone());
    propose(&mut cluster, 0, TIMEOUT_MS);
    run_until(&mut cluster, |cluster| winners(cluster) == 1);
    let later = cluster.send(2, get);
    cluster.release();
    run_until(&mut cluster, |cluster| cluster.outcomes.contains_key(&later));
    let Outcome::Got(reply) = &cluster.outcomes[&later] else { panic!() };
    assert!(!values(reply).is_empty());
}
