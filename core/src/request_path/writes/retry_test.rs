//! Scenario tests of retries: through the same node, through another, and after a restart (R19).

use crate::base::id::{ClientTicket, RequestId};
use crate::model::catalog::Policy;
use crate::model::recent::{KEPT_MS, REQUESTS_MAX};
use crate::model::request::{Basis, Level, Operation, Outcome, Presence, Problem, Request, Sloppiness};
use crate::model::storage_key;
use crate::model::version::{DotSet, codec};
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, values};
use bytes::Bytes;

pub(super) const ID: RequestId = RequestId([9; 16]);

/// Retries the put, as first sent `ago_ms` ago.
fn again(cluster: &mut Cluster, node: usize, value: &str, ago_ms: u64) -> Outcome {
    send_retry(cluster, node, Level::All, value, ID, ago_ms)
}

pub(super) fn retry(
    cluster: &mut Cluster,
    node: usize,
    level: Level,
    value: &str,
    request_id: RequestId,
) -> Outcome {
    send_retry(cluster, node, level, value, request_id, 1)
}

pub(super) fn send_retry(
    cluster: &mut Cluster,
    node: usize,
    level: Level,
    value: &str,
    request_id: RequestId,
    ago_ms: u64,
) -> Outcome {
    send(cluster, node, Request { retry_of_ms_ago: Some(ago_ms), ..blind_put(level, value, request_id) })
}

pub(super) fn blind_put(level: Level, value: &str, request_id: RequestId) -> Request {
    let value = Bytes::copy_from_slice(value.as_bytes());
    let operation = Operation::Put {
        value,
        content_type: None,
        basis: Basis::Blind,
        request_id,
        ttl_ms: None,
        base: None,
        merge: Default::default(),
    };
    let request = Request::strict("k".to_owned(), Bytes::from_static(b"key"), level, operation);
    Request { sloppiness: Sloppiness::Keyspace, ..request }
}

pub(super) fn send(cluster: &mut Cluster, node: usize, request: Request) -> Outcome {
    let ticket = ClientTicket(cluster.next_ticket);
    cluster.next_ticket += 1;
    cluster.queue.push_back((node, Event::Client { ticket, request }));
    cluster.run();
    // A retry at a node that is cut off waits for its read.
    for _ in 0..100 {
        if let Some(outcome) = cluster.outcomes.remove(&ticket) {
            return outcome;
        }
        cluster.advance(10);
    }
    panic!("the request is not answered")
}

fn delete(cluster: &mut Cluster, node: usize) {
    let basis = Basis::Context(cluster.get(node, Level::All).context);
    let operation = Operation::Delete { basis, request_id: RequestId([8; 16]) };
    assert!(matches!(cluster.request(node, Level::All, operation), Outcome::Wrote(_)));
}

/// The ways to retry: at which node, and whether the cluster was restarted first.
const WAYS: [(usize, bool); 4] = [(0, false), (1, false), (0, true), (1, true)];

fn begin(policy: &Policy) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy.clone());
    cluster.advance(50);
    assert!(matches!(cluster.put_as(0, Level::All, "v1", Basis::Blind, ID), Outcome::Wrote(_)));
    cluster.advance(50);
    cluster
}

#[test]
fn a_retry_does_not_bring_back_what_was_overwritten_wherever_it_comes() {
    for policy in [Policy::Siblings, Policy::Lww] {
        for (node, is_restarted) in WAYS {
            let mut cluster = begin(&policy);
            let read = cluster.get(0, Level::All);
            cluster.wrote(0, Level::All, "v2", Basis::Context(read.context));
            if is_restarted {
                (0..3).for_each(|node| cluster.boot(node));
                cluster.run_for(300);
            }
            let ago_ms = cluster.now.0 - 1_000_050;
            let outcome = again(&mut cluster, node, "v1", ago_ms);
            assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
            for reader in 0..3 {
                assert_eq!(
                    values(&cluster.get(reader, Level::All)),
                    ["v2"],
                    "{policy:?} {node} {is_restarted}"
                );
            }
        }
    }
}

#[test]
fn a_retry_does_not_bring_back_what_was_deleted_also_once_the_delete_was_collected() {
    for policy in [Policy::Siblings, Policy::Lww] {
        for is_collected in [false, true] {
            for node in 0..3 {
                let mut cluster = begin(&policy);
                delete(&mut cluster, 0);
                if is_collected {
                    cluster.run_for(8_000);
                    assert!(cluster.disks.iter().all(|disk| disk.keys().all(|key| key[..4] == [0; 4])));
                }
                let ago_ms = cluster.now.0 - 1_000_050;
                let outcome = again(&mut cluster, node, "v1", ago_ms);
                let read = cluster.get(1, Level::All);
                // A collected `lww` key leaves only its GC marker, which keeps no request ids.
                let is_known = !(is_collected && policy == Policy::Lww);
                let is_uncertain = matches!(outcome, Outcome::Failed(Problem::Uncertain { .. }));
                assert!(is_uncertain || (is_known && matches!(outcome, Outcome::Wrote(_))), "{outcome:?}");
                assert!(!is_uncertain || !is_known);
                assert_ne!(read.presence, Presence::Found, "{policy:?} {node} {is_collected}");
            }
        }
    }
}

/// Stores a put only on the disk of node 0, which then crashes, and retries it at node 1.
fn retry_after_crash(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy);
    cluster.wrote(0, Level::All, "v0", Basis::Blind);
    cluster.isolate(0);
    let first = cluster.put_as(0, Level::One, "v1", Basis::Blind, ID);
    assert!(matches!(first, Outcome::Wrote(_)), "{first:?}");
    cluster.crash(0, true);
    assert!(matches!(retry(&mut cluster, 1, Level::Quorum, "v1", ID), Outcome::Wrote(_)));
    cluster
}

fn bring_back(cluster: &mut Cluster) {
    cluster.blocked_links.clear();
    cluster.boot(0);
    cluster.run_for(300);
}

#[test]
fn a_first_attempt_does_not_outlive_its_retry() {
    for policy in [Policy::Siblings, Policy::Resolver(crate::scenario::named("union"))] {
        let mut cluster = retry_after_crash(policy);
        // These writes make the key forget the request's mark.
        for _ in 0..10 {
            cluster.run_for(10_000);
            let context = cluster.get(2, Level::Quorum).context;
            cluster.wrote(2, Level::Quorum, "v2", Basis::Context(context));
        }
        bring_back(&mut cluster);
        assert_eq!(values(&cluster.get(0, Level::All)), ["v2"]);
    }
}

#[test]
fn a_first_attempt_does_not_hide_a_delete() {
    let mut cluster = retry_after_crash(Policy::Siblings);
    let basis = Basis::Context(cluster.get(1, Level::Quorum).context);
    let delete = Operation::Delete { basis, request_id: RequestId([8; 16]) };
    assert!(matches!(cluster.request(1, Level::Quorum, delete), Outcome::Wrote(_)));
    bring_back(&mut cluster);
    assert_ne!(cluster.get(0, Level::All).presence, Presence::Found);
}

#[test]
fn a_third_attempt_finds_the_retry() {
    let mut cluster = retry_after_crash(Policy::Siblings);
    let Outcome::Wrote(third) = retry(&mut cluster, 2, Level::Quorum, "v1", ID) else {
        panic!("it succeeds")
    };
    bring_back(&mut cluster);
    let read = cluster.get(0, Level::All);
    let of_v1 = read.siblings.iter().find(|sibling| sibling.content.as_deref() == Some(b"v1"));
    let dots = &of_v1.unwrap().dots;
    assert!(dots.len() == 2 && dots.contains(&third.dot), "only two attempts were stored");
    assert_eq!(retry(&mut cluster, 0, Level::All, "v3", ID), Outcome::Failed(Problem::RequestIdReused));
}

pub(super) fn context_of(outcome: Outcome) -> Basis {
    let Outcome::Wrote(reply) = outcome else { panic!("{outcome:?}") };
    Basis::Context(reply.context)
}

#[test]
fn a_retry_succeeds_after_a_retirement() {
    let mut cluster = begin(&Policy::Siblings);
    let first = cluster.get(0, Level::All).siblings[0].dots[0];
    for _ in 0..3 {
        cluster.crash(0, true);
        bring_back(&mut cluster);
        let context = cluster.get(0, Level::All).context;
        cluster.wrote(0, Level::All, "v2", Basis::Context(context));
    }
    cluster.run_for(20_000);
    assert!(!stored_context(&cluster, 1).contains(first), "the actor is retired");
    let outcome = again(&mut cluster, 1, "v1", 21_000);
    assert!(matches!(&outcome, Outcome::Wrote(reply) if reply.dot == first), "{outcome:?}");
    assert_eq!(values(&cluster.get(2, Level::All)), ["v2"]);
}

#[test]
fn a_saved_id_is_recognized_at_any_node() {
    for policy in [Policy::Siblings, Policy::Lww, Policy::Resolver(crate::scenario::named("union"))] {
        let mut cluster = Cluster::new(5);
        cluster.keyspace("k", policy);
        cluster.run_for(3_000);
        let saved = Request { may_be_retry: true, ..blind_put(Level::All, "v1", ID) };
        let mut basis = context_of(send(&mut cluster, 0, saved.clone()));
        for _ in 0..40 {
            cluster.advance(10);
            basis = context_of(cluster.put(1, Level::All, "v2", basis));
        }
        for node in 0..5 {
            cluster.advance(10);
            context_of(send(&mut cluster, node, saved.clone()));
            assert_eq!(values(&cluster.get(node, Level::All)), ["v2"]);
        }
    }
}

#[test]
fn retries_keep_the_context_small() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.crash(2, true);
    for number in 0..100 {
        assert!(matches!(
            retry(&mut cluster, 0, Level::Quorum, "v", RequestId([number; 16])),
            Outcome::Wrote(_)
        ));
        let context = cluster.get(0, Level::Quorum).context;
        cluster.wrote(0, Level::Quorum, "v", Basis::Context(context));
        // A busier key could not rule out that it has forgotten the next first attempt.
        cluster.run_for(200);
    }
    assert_eq!(stored_context(&cluster, 0).first_attempts(), 64);
    cluster.boot(2);
    cluster.run_for(20_000);
    assert_eq!([0, 1, 2].map(|node| stored_context(&cluster, node).first_attempts()), [0; 3]);
}

#[test]
fn a_busy_key_keeps_room_for_retries() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    let (mut most, mut basis) = (0, Basis::Blind);
    for number in 0..100 {
        // The key is written between the start of each GC round and its arrival.
        cluster.holds = |_, message| matches!(message, Message::TombstoneGc(..));
        cluster.run_for(300);
        let mut request = blind_put(Level::All, "v", RequestId([number; 16]));
        let Operation::Put { basis: sent, .. } = &mut request.operation else { panic!() };
        *sent = basis;
        basis = context_of(send(&mut cluster, 0, Request { retry_of_ms_ago: Some(1), ..request }));
        cluster.release();
        most = most.max(stored_context(&cluster, 0).first_attempts());
    }
    assert!(most < 64, "{most}");
}

/// Returns the key's context on a node's disk.
fn stored_context(cluster: &Cluster, node: usize) -> DotSet {
    let object = cluster.disks[node].iter().find(|(key, _)| storage_key::parse_object(key).is_some());
    codec::state(object.expect("the key is stored").1).unwrap().seen()
}

#[test]
fn a_first_attempt_that_was_never_carried_out_is_made_up_for_by_its_retry() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("k", policy);
        cluster.wrote(0, Level::All, "v0", Basis::Blind);
        cluster.advance(2_000);
        assert!(matches!(again(&mut cluster, 1, "v1", 1_000), Outcome::Wrote(_)));
        assert!(values(&cluster.get(2, Level::All)).contains(&"v1".to_owned()));
    }
}

#[test]
fn an_id_that_comes_with_another_request_is_refused_and_does_nothing() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = begin(&policy);
        let reused = Outcome::Failed(Problem::RequestIdReused);
        assert_eq!(cluster.put_as(0, Level::All, "v2", Basis::Blind, ID), reused);
        let basis = Basis::Context(cluster.get(0, Level::All).context);
        assert_eq!(cluster.request(0, Level::All, Operation::Delete { basis, request_id: ID }), reused);
        assert_eq!(values(&cluster.get(1, Level::All)), ["v1"]);
        if policy == Policy::Siblings {
            assert_eq!(
                cluster.put_as(1, Level::All, "v2", Basis::Blind, ID),
                reused,
                "the stored version has the id"
            );
        }
    }
}

/// Deletes the put, optionally waits for its collection, then reuses its id with another value.
fn reuse(cluster: &mut Cluster, node: usize, is_collected: bool) -> Outcome {
    delete(cluster, 0);
    cluster.run_for(if is_collected { 8_000 } else { 50 });
    cluster.put_as(node, Level::All, "another", Basis::Blind, ID)
}

#[test]
fn an_id_with_another_request_is_refused_by_every_node_after_its_version_has_gone() {
    for (node, is_restarted) in WAYS {
        for is_collected in [false, true] {
            let mut cluster = begin(&Policy::Siblings);
            if is_restarted {
                (0..3).for_each(|node| cluster.boot(node));
                cluster.run_for(300);
            }
            let outcome = reuse(&mut cluster, node, is_collected);
            assert_eq!(
                outcome,
                Outcome::Failed(Problem::RequestIdReused),
                "{node} {is_restarted} {is_collected}"
            );
        }
    }
}

#[test]
fn an_id_survives_that_its_write_was_uncertain() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.wrote(0, Level::All, "before", Basis::Blind);
    cluster.full.insert(0);
    for _ in 0..4 {
        let outcome = cluster.put_as(0, Level::All, "v", Basis::Blind, ID);
        assert!(matches!(outcome, Outcome::Failed(Problem::Uncertain { .. })), "{outcome:?}");
    }
    cluster.full.clear();
    cluster.run_for(1_000);
    let outcome = cluster.put_as(0, Level::All, "v", Basis::Blind, ID);
    assert!(matches!(outcome, Outcome::Wrote(_) | Outcome::Failed(Problem::Uncertain { .. })));
    let read = cluster.get(1, Level::All);
    let of_v = read.siblings.iter().find(|sibling| sibling.content.as_deref() == Some(b"v"));
    assert_eq!(of_v.map(|sibling| sibling.dots.len()), Some(1), "one request, one dot");
}

#[test]
fn a_retry_that_cannot_read_its_key_is_uncertain_and_the_next_one_has_no_second_effect() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Lattice(crate::scenario::named("join")));
    let put = |cluster: &mut Cluster| cluster.put_as(0, Level::All, "v", Basis::Blind, RequestId([3; 16]));
    let Outcome::Wrote(first) = put(&mut cluster) else { panic!("the first put should succeed") };
    cluster.run_for(500);
    cluster.damage[0].push(crate::model::storage_key::objects_all());
    let second = put(&mut cluster);
    assert!(
        matches!(second, Outcome::Failed(Problem::Uncertain { dot, .. }) if dot == Some(first.dot)),
        "{second:?}"
    );
    cluster.damage[0].clear();
    assert!(matches!(put(&mut cluster), Outcome::Wrote(third) if third.dot == first.dot));
}

/// After a burst fills the table of request ids, the node must not reject writes forever.
#[test]
#[ignore = "long: fills the table of request ids"]
fn a_node_with_a_full_id_table_accepts_writes_again_once_the_ids_expire() {
    let mut cluster = Cluster::new(1);
    cluster.keyspace("k", Policy::Lww);
    for _ in 0..REQUESTS_MAX {
        cluster.wrote(0, Level::One, "v", Basis::Blind);
    }
    let refused = cluster.put(0, Level::One, "v", Basis::Blind);
    assert!(matches!(refused, Outcome::Failed(Problem::Overloaded { .. })), "{refused:?}");
    assert_eq!(cluster.nodes[0].node_services.counters.shed_by_ids, 1);
    assert_eq!(cluster.nodes[0].node_services.counters.shed, 1);
    cluster.run_for(KEPT_MS + 100);
    for _ in 0..1_000 {
        cluster.wrote(0, Level::One, "v", Basis::Blind);
    }
}

#[test]
fn one_id_serves_two_sort_keys() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("k", policy);
        for sort_key in [b"1", b"2"] {
            cluster.key = crate::base::key::joined(b"p", sort_key).unwrap();
            let outcome = cluster.put_as(0, Level::All, "v", Basis::Blind, ID);
            assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
            assert_eq!(values(&cluster.get(1, Level::All)), ["v"]);
        }
    }
}
