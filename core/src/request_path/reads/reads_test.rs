//! Tests of reads with slow replicas and under load, driven through `Node::handle`.

use crate::base::id::{ClientTicket, RequestId};
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{
    Basis, Level, Operation, Outcome, Problem, Request, Sloppiness, Want, WriteEffect, WriteId,
};
use crate::protocol::event::Event;
use crate::scenario::*;
use bytes::Bytes;

fn request(level: Level, operation: Operation) -> Request {
    let (keyspace, key) = ("k".to_owned(), Bytes::from_static(b"key"));
    Request {
        keyspace,
        key,
        level,
        sloppiness: Sloppiness::Keyspace,
        timeout_ms: Some(3_000),
        until: None,
        retry_of_ms_ago: None,
        may_be_retry: false,
        lead_ms: None,
        store_by_ms: None,
        entry: None,
        session: None,
        operation,
    }
}

fn put(bytes: usize) -> Operation {
    Operation::Put {
        value: Bytes::from(vec![7; bytes]),
        content_type: None,
        basis: Basis::Blind,
        request_id: RequestId([9; 16]),
        ttl_ms: None,
        base: None,
        merge: Default::default(),
    }
}

fn submit(cluster: &mut Cluster, node: usize, level: Level, operation: Operation) -> ClientTicket {
    let ticket = ClientTicket(cluster.next_ticket);
    cluster.next_ticket += 1;
    let request = request(level, operation);
    cluster.queue.push_back((node, Event::Client { ticket, request }));
    cluster.run();
    ticket
}

/// Returns how long a quorum read through node 0 takes.
fn read_ms(cluster: &mut Cluster) -> u64 {
    let begun = cluster.now;
    let ticket =
        submit(cluster, 0, Level::Quorum, Operation::Get { want: Want::Resolved, at_least: Vec::new() });
    loop {
        match cluster.outcomes.remove(&ticket) {
            Some(Outcome::Got(_)) => return cluster.now.since(begun),
            Some(other) => panic!("{other:?}"),
            None => cluster.advance(1),
        }
    }
}

/// Returns a cluster in which node 0's preferred peer receives no messages, although its link is up.
fn with_a_silent_replica() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.wrote(0, Level::All, "v", Basis::Blind);
    for silent in [1, 2] {
        cluster.blocked_links = [(0, silent)].into();
        if read_ms(&mut cluster) > 0 {
            break;
        }
    }
    assert_eq!(cluster.blocked_links.len(), 1);
    cluster
}

#[test]
fn a_quorum_that_does_not_need_a_silent_replica_soon_does_not_wait_for_it() {
    let mut cluster = with_a_silent_replica();
    let slow = (0..100).filter(|_| read_ms(&mut cluster) > 0).count();
    assert!(slow <= 1, "{slow} of 100 reads waited");
    let counters = &cluster.nodes[0].node_services.counters;
    assert!((1..=5).contains(&counters.probes), "{counters:?}");
    assert_eq!(counters.hedges_refused, 0);
}

#[test]
fn a_replica_that_recovers_is_asked_again() {
    let mut cluster = with_a_silent_replica();
    let (_, silent) = cluster.blocked_links.pop_first().unwrap();
    (0..2_000).for_each(|_| assert_eq!(read_ms(&mut cluster), 0));
    // Now the other falls silent: reads go to the one that has recovered.
    cluster.blocked_links = [(0, 3 - silent)].into();
    let slow = (0..100).filter(|_| read_ms(&mut cluster) > 0).count();
    assert!(slow <= 2, "{slow} of 100 reads waited");
}

#[test]
fn without_budget_a_read_waits_longer_but_not_until_its_timeout_ends() {
    let mut cluster = with_a_silent_replica();
    let node = &mut cluster.nodes[0];
    node.reads.latencies = Default::default();
    while node.reads.latencies.spend() {}
    let took_ms = read_ms(&mut cluster);
    assert!((900..=1_100).contains(&took_ms), "{took_ms}");
    assert_eq!(cluster.nodes[0].node_services.counters.hedges_refused, 1);
}

#[test]
fn under_load_a_large_put_is_shed_while_reads_pass_and_replication_always_does() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.nodes[0].node_services.config.cost_in_flight_max = 1 << 20;
    cluster.isolate(0);
    let large = put(900 << 10);
    let first = submit(&mut cluster, 0, Level::All, large.clone());
    let second = submit(&mut cluster, 0, Level::All, large);
    match cluster.outcomes.remove(&second) {
        Some(Outcome::Failed(Problem::Overloaded { retry_after_ms })) => assert!(retry_after_ms >= 50),
        other => panic!("{other:?}"),
    }
    let read =
        submit(&mut cluster, 0, Level::One, Operation::Get { want: Want::Resolved, at_least: Vec::new() });
    assert!(matches!(cluster.outcomes.remove(&read), Some(Outcome::Got(_))));
    cluster.blocked_links.clear();
    // A write that another node coordinates is stored here regardless of its cost.
    let from_peer = submit(&mut cluster, 1, Level::All, put(1 << 20));
    assert!(matches!(cluster.outcomes.remove(&from_peer), Some(Outcome::Wrote(_))));
    cluster.advance(10_000);
    assert!(matches!(cluster.outcomes.remove(&first), Some(Outcome::Failed(Problem::Uncertain { .. }))));
    assert!(cluster.nodes.iter().all(|node| node.node_services.load.is_idle()));
}

/// Reads at level one through the lagging node, requiring `at_least`.
fn read_after(cluster: &mut Cluster, at_least: &Bytes) -> Outcome {
    cluster.request(2, Level::One, Operation::Get { want: Want::Resolved, at_least: vec![at_least.clone()] })
}

/// Returns a cluster in which node 2 missed a write, and that write's context.
fn with_one_that_lags(policy: Policy) -> (Cluster, Bytes) {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy);
    let first = cluster.wrote(0, Level::All, "old", Basis::Blind);
    cluster.isolate(2);
    cluster.advance(10);
    let second = cluster.wrote(0, Level::Quorum, "new", Basis::Context(first.context));
    cluster.blocked_links.clear();
    (cluster, second.context)
}

#[test]
fn a_read_at_one_replica_shows_what_its_session_has_seen() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let (mut cluster, context) = with_one_that_lags(policy.clone());
        assert_eq!(values(&cluster.get(2, Level::One)), ["old"], "{policy:?}: no context was required");
        match read_after(&mut cluster, &context) {
            Outcome::Got(reply) => assert_eq!(values(&reply), ["new"], "{policy:?}"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_read_fails_as_stale_if_no_reachable_replica_covers_its_session() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let (mut cluster, context) = with_one_that_lags(policy.clone());
        cluster.crash(0, true);
        cluster.crash(1, true);
        let stale = Problem::Stale { missing: vec![cluster.nodes[0].last_dot()] };
        assert_eq!(read_after(&mut cluster, &context), Outcome::Failed(stale), "{policy:?}");
        assert_eq!(values(&cluster.get(2, Level::One)), ["old"]);
    }
}

#[test]
fn what_was_collected_since_is_missed_by_no_session() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let (mut cluster, context) = with_one_that_lags(policy.clone());
        let basis = Basis::Context(context.clone());
        let delete = Operation::Delete { basis, request_id: RequestId([8; 16]) };
        assert!(matches!(cluster.request(0, Level::All, delete), Outcome::Wrote(_)));
        cluster.run_for(8_000);
        assert!(
            cluster.disks.iter().all(|disk| disk.keys().all(|key| key[..4] == [0; 4])),
            "it is collected"
        );
        let told = read_after(&mut cluster, &context);
        assert!(matches!(&told, Outcome::Got(reply) if values(reply).is_empty()), "{policy:?}: {told:?}");
    }
}

#[test]
fn a_session_with_retired_dots_is_served_by_a_primary_and_not_by_an_empty_fallback_replica() {
    for policy in [Policy::Siblings, Policy::Lattice(named("join"))] {
        let mut cluster = Cluster::new(4);
        cluster.keyspace("k", policy.clone());
        let first = cluster.wrote(0, Level::All, "first", Basis::Blind);
        let primaries = Vec::from_iter(first.acks.replicas.iter().map(|id| cluster.index(*id)));
        let fallback = (0..4).find(|node| !primaries.contains(node)).unwrap();
        for node in &primaries {
            cluster.wrote(*node, Level::All, "other", Basis::Blind);
        }
        primaries.iter().for_each(|node| cluster.boot(*node));
        cluster.run_for(1_000);
        let context = cluster.get(primaries[0], Level::All).context;
        cluster.wrote(primaries[0], Level::All, "later", Basis::Context(context));
        cluster.run_for(60_000);
        let get = Operation::Get { want: Want::Resolved, at_least: vec![first.context] };
        let get = Request { sloppiness: Sloppiness::Sloppy, ..request(Level::One, get) };

        let outcome = cluster.call(fallback, get.clone());
        assert!(
            matches!(&outcome, Outcome::Got(reply) if values(reply)[0].contains("later")),
            "{policy:?}: {outcome:?}"
        );
        primaries.iter().for_each(|node| cluster.crash(*node, true));
        let no_primary = Problem::NotEnoughReplicas { needed: 1, reachable: 0, rebuilding: 0 };
        assert_eq!(cluster.call(fallback, get), Outcome::Failed(no_primary), "{policy:?}");
    }
}

#[test]
fn fallback_replicas_take_writes_but_answer_no_read_without_a_primary() {
    for policy in [Policy::Siblings, Policy::Lww, Policy::Lattice(named("join"))] {
        let mut cluster = Cluster::new(5);
        cluster.keyspace("k", policy.clone());
        let stored = cluster.wrote(0, Level::All, "stored", Basis::Blind);
        let primaries = Vec::from_iter(stored.acks.replicas.iter().map(|id| cluster.index(*id)));
        let fallback = (0..5).find(|node| !primaries.contains(node)).unwrap();
        let sloppy =
            |operation| Request { sloppiness: Sloppiness::Sloppy, ..request(Level::Quorum, operation) };
        let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
        primaries[1..].iter().for_each(|node| cluster.crash(*node, true));
        let outcome = cluster.call(fallback, sloppy(get.clone()));
        assert!(matches!(&outcome, Outcome::Got(reply) if values(reply) == ["stored"]), "{outcome:?}");

        cluster.crash(primaries[0], true);
        let no_primary =
            Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, reachable: 0, rebuilding: 0 });
        for read in [get, Operation::GetOutcome(WriteId::Dot(stored.dot))] {
            assert_eq!(cluster.call(fallback, sloppy(read)), no_primary, "{policy:?}");
        }
        assert!(matches!(cluster.call(fallback, sloppy(put(1))), Outcome::Wrote(_)), "{policy:?}");
    }
}

/// Looks up a write through every node, replica or not, and checks that they agree.
fn effect(cluster: &mut Cluster, write: WriteId) -> Option<WriteEffect> {
    let said = |node| match cluster.request(node, Level::All, Operation::GetOutcome(write)) {
        Outcome::LookedUp(reply) => Some(reply.effect),
        Outcome::Failed(Problem::InvalidArgument { field: "request_id", .. }) => None,
        other => panic!("{other:?}"),
    };
    let all = [0, 1, 2, 3].map(said);
    assert!(all.iter().all(|said| *said == all[0]), "{all:?}");
    all[0]
}

#[test]
fn a_write_is_looked_up_by_its_dot_or_its_request_id() {
    for policy in [Policy::Siblings, Policy::Lww, Policy::Lattice(named("join"))] {
        let mut cluster = Cluster::new(4);
        cluster.keyspace("k", policy.clone());
        cluster.run_for(500);
        let id = RequestId([5; 16]);
        let by_id = |effect| (!matches!(policy, Policy::Lattice(_))).then_some(effect);
        assert_eq!(effect(&mut cluster, WriteId::Request(id)), by_id(WriteEffect::Unknown));
        let Outcome::Wrote(wrote) = cluster.put_as(0, Level::All, "v", Basis::Blind, id) else { panic!() };
        let (dot, next) = (wrote.dot, crate::base::id::Dot { counter: wrote.dot.counter + 1, ..wrote.dot });
        assert_eq!(effect(&mut cluster, WriteId::Dot(dot)), Some(WriteEffect::Live(dot)));
        assert_eq!(effect(&mut cluster, WriteId::Request(id)), by_id(WriteEffect::Live(dot)));
        assert_eq!(effect(&mut cluster, WriteId::Dot(next)), Some(WriteEffect::Unknown));
        let delete =
            Operation::Delete { basis: Basis::Context(wrote.context), request_id: RequestId([6; 16]) };
        assert!(matches!(cluster.request(1, Level::All, delete), Outcome::Wrote(_)));
        let after = if policy == Policy::Lww { WriteEffect::Unknown } else { WriteEffect::Replaced(dot) };
        assert_eq!(effect(&mut cluster, WriteId::Dot(dot)), Some(after), "{policy:?}");
        assert_eq!(effect(&mut cluster, WriteId::Request(id)), by_id(after), "{policy:?}");
    }
}

#[test]
fn a_write_names_its_durability_through_whichever_node() {
    let (mut cluster, durability) = (Cluster::new(4), crate::base::record::Durability::Interval);
    cluster.keyspace_with("k", Settings { durability, ..Settings::new(Policy::Lww) });
    cluster.run_for(500);
    (0..4).for_each(|node| {
        assert_eq!(cluster.wrote(node, Level::All, "v", Basis::Blind).durability, durability)
    });
}

#[test]
fn a_forwarded_read_that_times_out_counts_the_replies() {
    let mut cluster = Cluster::new(4);
    cluster.keyspace_with("k", Settings { sloppy: false, ..Settings::new(Policy::Siblings) });
    cluster.run_for(500);
    let primaries = cluster.wrote(0, Level::All, "v", Basis::Blind).acks.replicas;
    let primaries: Vec<usize> = primaries.into_iter().map(|id| cluster.index(id)).collect();
    let outsider = (0..4).find(|node| !primaries.contains(node)).unwrap();
    for from in &primaries {
        cluster.blocked_links.extend(primaries.iter().map(|to| (*from, *to)));
    }
    let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
    let ticket = cluster.send(
        outsider,
        Request { timeout_ms: Some(1_000), key: cluster.key.clone(), ..request(Level::All, get) },
    );
    cluster.run_for(1_000);
    let too_few = Problem::NotEnoughReplicas { needed: 3, reachable: 1, rebuilding: 0 };
    assert_eq!(cluster.outcomes.remove(&ticket), Some(Outcome::Failed(too_few)));
}
