//! Tests that a replaced disk is rebuilt at once, and does not count for reads until then (R17).

use super::shared::Shared;
use crate::base::id::{ClientTicket, RequestId};
use crate::base::ring::{ReplicationFactor, token};
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, Scan, Want};
use crate::protocol::event::{Event, Notice};
use crate::protocol::message::Message;
use crate::scenario::*;

/// Returns three nodes. The first two acknowledged a value, and then the second's disk was replaced.
fn second_disk_is_lost() -> Cluster {
    lose_second_disk(Cluster::new(3))
}

fn lose_second_disk(mut cluster: Cluster) -> Cluster {
    let settings = Settings { sloppy: false, ..Settings::new(Policy::Siblings) };
    cluster.keyspace_with("k", settings);
    cluster.run_for(1_000);
    cluster.crash(2, true);
    cluster.wrote(1, Level::Quorum, "v", Basis::Blind);
    cluster.crash(1, true);
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.boot(2);
    assert!(cluster.nodes[1].is_rebuilding());
    cluster
}

#[test]
fn a_replaced_disk_does_not_count_in_strict_reads_until_it_was_proven_equal_and_the_error_says_why() {
    let mut cluster = second_disk_is_lost();
    cluster.isolate(0);
    for at in [1, 2] {
        match cluster.get_outcome(at, Level::Quorum) {
            Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, reachable: 1, rebuilding: 1 }) => {}
            other => panic!("{other:?}"),
        }
    }
    // The rebuilding state survives a restart.
    cluster.blocked_links.clear();
    cluster.boot(1);
    assert!(cluster.nodes[1].is_rebuilding());
    cluster.run_for(4_000);
    assert!(!cluster.nodes[1].is_rebuilding(), "the rebuild does not wait for the anti-entropy period");
    assert!(cluster.notices.contains(&Notice::Rebuilt));
    cluster.isolate(0);
    assert_eq!(values(&cluster.get(2, Level::Quorum)), ["v"]);
}

/// Asserts that a request fails with these counts before any time passes.
#[track_caller]
fn fails_at_once(cluster: &mut Cluster, request: impl Fn(&mut Cluster) -> Outcome, counts: [u32; 3]) {
    let (begun, [needed, reachable, rebuilding]) = (cluster.now, counts);
    assert_eq!(
        request(cluster),
        Outcome::Failed(Problem::NotEnoughReplicas { needed, reachable, rebuilding })
    );
    assert_eq!(cluster.now, begun);
}

fn scan(cluster: &mut Cluster, at: usize, level: Level) -> Outcome {
    cluster.request(at, level, Operation::Scan(Scan { limit: 1, ..Scan::default() }))
}

#[test]
fn reads_at_all_fail_at_once() {
    let mut cluster = second_disk_is_lost();
    for at in 0..3 {
        fails_at_once(&mut cluster, |it| it.get_outcome(at, Level::All), [3, 2, 1]);
        fails_at_once(&mut cluster, |it| scan(it, at, Level::All), [3, 2, 1]);
    }
}

#[test]
fn reads_do_not_wait_for_a_replica_that_is_down() {
    let mut cluster = second_disk_is_lost();
    cluster.crash(0, true);
    for at in [1, 2] {
        fails_at_once(&mut cluster, |it| it.get_outcome(at, Level::Quorum), [2, 1, 1]);
        fails_at_once(&mut cluster, |it| it.get_sloppy(at, Level::Quorum), [2, 1, 1]);
        fails_at_once(&mut cluster, |it| scan(it, at, Level::Quorum), [2, 1, 1]);
        // A round may have to back off, but does not wait for a timeout either.
        let claim = Operation::Put {
            value: "w".into(),
            content_type: None,
            basis: Basis::Absent,
            request_id: RequestId([at as u8; 16]),
            ttl_ms: None,
            base: None,
            merge: Default::default(),
        };
        let ticket = cluster.send(at, Request::strict("k".into(), "key".into(), Level::One, claim));
        (0..10).for_each(|_| cluster.advance(5));
        let problem = Problem::NotEnoughReplicas { needed: 2, reachable: 1, rebuilding: 1 };
        assert_eq!(cluster.outcomes.remove(&ticket), Some(Outcome::Failed(problem)));
    }
    cluster.crash(2, true);
    fails_at_once(&mut cluster, |it| it.get_outcome(1, Level::One), [1, 0, 1]);
}

#[test]
fn a_sloppy_read_counts_a_replaced_disk_for_a_value_and_never_for_not_found() {
    let mut cluster = second_disk_is_lost();
    cluster.isolate(0);
    for at in [1, 2] {
        let outcome = cluster.get_sloppy(at, Level::Quorum);
        assert!(
            matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { rebuilding: 1, .. })),
            "{outcome:?}"
        );
    }
    cluster.wrote(2, Level::Quorum, "later", Basis::Blind);
    for at in [1, 2] {
        match cluster.get_sloppy(at, Level::Quorum) {
            Outcome::Got(reply) => {
                assert!(reply.acks.is_sloppy() && values(&reply) == ["later"], "{reply:?}")
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn what_was_proven_of_a_disk_says_nothing_of_the_one_that_replaced_it() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.wrote(0, Level::All, "v", Basis::Blind);
    cluster.run_for(40_000);
    let peer = cluster.id(1);
    let proven = |cluster: &mut Cluster| {
        let now = cluster.now;
        let views = cluster.nodes[0].repair_views(now);
        views.into_iter().find(|view| view.peer == peer).expect("they share keys").proven_equal_ms_ago
    };
    assert!(proven(&mut cluster).is_some());
    cluster.crash(1, true);
    cluster.disks[1].clear();
    cluster.boot(1);
    assert_eq!(proven(&mut cluster), None);
}

/// Seed 500000249.
#[test]
fn a_new_disk_does_not_vote_where_the_only_member_in_reach_never_knew_the_disk_before() {
    let mut cluster = second_disk_is_lost();
    cluster.isolate(0);
    (1..3).for_each(|node| cluster.crash(node, true));
    cluster.disks[1].clear();
    cluster.disks[2].retain(|key, _| !key.starts_with(&crate::model::storage_key::members()));
    (1..3).for_each(|node| cluster.boot(node));
    cluster.run_for(3_000);
    let outcome = cluster.get_outcome(2, Level::Quorum);
    assert!(
        matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { rebuilding: 1, .. })),
        "{outcome:?}"
    );
}

#[test]
fn a_new_disk_denies_no_keyspace_before_it_has_the_metadata() {
    let mut cluster = Cluster::new(3);
    cluster.run_for(1_000);
    let outcome = cluster.get_outcome(1, Level::One);
    assert!(matches!(outcome, Outcome::Failed(Problem::UnknownKeyspace { .. })), "{outcome:?}");
    cluster.keyspace("k", Policy::Siblings);
    cluster.disks[1].clear();
    // It reaches no member, and so begins to serve alone. Then its links come up, but nothing arrives yet.
    cluster.isolate(1);
    cluster.boot(1);
    for up in [false, true] {
        cluster.link(1, 0, up);
        cluster.link(1, 2, up);
        cluster.run_for(if up { 50 } else { 3_000 });
    }
    let outcome = cluster.get_outcome(1, Level::One);
    assert!(matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { .. })), "{outcome:?}");
}

#[test]
fn a_new_disk_whose_keys_have_no_other_replica_waits_for_nobody() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings { n: 1, r: 1, w: 1, ..Settings::new(Policy::Siblings) });
    cluster.disks[0].clear();
    cluster.boot(0);
    assert!(cluster.nodes[0].is_rebuilding());
    cluster.run_for(15_000);
    assert!(!cluster.nodes[0].is_rebuilding());
}

#[test]
fn a_range_waits_only_for_its_own_replicas() {
    const KEYS: usize = 60;
    let (emptied, down, later) = (1, 5, 2);
    for policy in [Policy::Siblings, Policy::Atomic] {
        let mut cluster = Cluster::new(6);
        cluster.keyspace_with("k", Settings { sloppy: false, ..Settings::new(policy) });
        cluster.run_for(3_000);
        for key in 0..KEYS {
            cluster.key = key.to_string().into();
            cluster.wrote(0, Level::Keyspace, "v", Basis::Blind);
        }
        cluster.crash(down, true);
        cluster.crash(emptied, true);
        cluster.disks[emptied].clear();
        cluster.boot(emptied);
        cluster.run_for(15_000);
        assert!(cluster.nodes[emptied].is_rebuilding());
        // The keys of this node now have no quorum without the new disk.
        cluster.crash(later, true);
        let (mut served, mut refused) = (0, 0);
        for key in 0..KEYS {
            cluster.key = key.to_string().into();
            let entry = &cluster.nodes[0].catalog().keyspaces["k"];
            let (map, at) = (cluster.nodes[0].replica_map(entry), token(entry.id, &cluster.key));
            let holders = [emptied, down, later].map(|node| map.holds(cluster.id(node), at));
            if holders == [true, false, true] {
                for via in [0, emptied] {
                    assert_eq!(values(&cluster.get(via, Level::Keyspace)), ["v"]);
                }
                served += 1;
            } else if holders == [true, true, false] {
                let outcome = cluster.get_outcome(emptied, Level::Keyspace);
                assert!(matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
                refused += 1;
            }
        }
        println!("the new disk serves {served} keys, and {refused} wait for a replica");
        assert!(served > 0 && refused > 0);
    }
}

/// Returns the outcome of a request that reads the new disk before its rebuild, and gets the result afterwards.
fn with_slow_disk(via: usize, request: Request) -> Outcome {
    // In a finalized cluster, the rebuild raises the plan, which would restart the read.
    let (mut cluster, ticket) = (lose_second_disk(Cluster::unfinalized()), ClientTicket(u64::MAX));
    cluster.queue.push_back((via, Event::Client { ticket, request }));
    cluster.run_until(|it| {
        matches!(it.queue.front(), Some((1, Event::ReadDone { .. } | Event::ScanDone { .. })))
    });
    let result = cluster.queue.pop_front().unwrap();
    while cluster.nodes[1].is_rebuilding() {
        cluster.advance(50);
        assert!(!cluster.outcomes.contains_key(&ticket));
    }
    cluster.queue.push_back(result);
    cluster.run_for(100);
    cluster.outcomes.remove(&ticket).unwrap()
}

#[test]
fn a_read_from_before_the_rebuild_does_not_count() {
    let get = || Operation::Get { want: Want::Resolved, at_least: Vec::new() };
    let outcome = with_slow_disk(1, Request::strict("k".into(), "key".into(), Level::One, get()));
    assert!(matches!(&outcome, Outcome::Got(reply) if values(reply) == ["v"]), "{outcome:?}");
    for via in [1, 2] {
        for (key, operation) in [("key", get()), ("", Operation::Scan(Scan { limit: 10, ..Scan::default() }))]
        {
            let outcome = with_slow_disk(via, Request::strict("k".into(), key.into(), Level::All, operation));
            assert!(
                matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { rebuilding: 1, .. })),
                "{outcome:?}"
            );
        }
    }
}

#[test]
fn proofs_outlast_a_plan_but_not_an_own_fence() {
    let mut cluster = Cluster::new(6);
    cluster.keyspace_with("k", Settings { sloppy: false, ..Settings::new(Policy::Atomic) });
    cluster.run_for(3_000);
    cluster.crash(5, true);
    cluster.crash(1, true);
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.run_for(15_000);
    let serving = |cluster: &Cluster| {
        let metrics = cluster.nodes[1].status(cluster.now).metrics;
        metrics.iter().find(|metric| metric.0 == "rebuild_serving_percent").unwrap().2 as u64
    };
    let before = serving(&cluster);
    assert!(before > 0);
    // Nothing can be proven again.
    cluster.holds = |_, message| matches!(message, Message::Tree(..));
    for (node, expected) in [(0, before), (0, before), (1, 0)] {
        let plan = cluster.nodes[1].ring().version();
        cluster.nodes[node].metadata_service.request_fence();
        cluster.run_for(3_000);
        assert!(cluster.nodes[1].ring().version() > plan);
        assert_eq!(serving(&cluster), expected);
    }
}

#[test]
fn proofs_do_not_outlast_other_replicas() {
    let clusters = [3, 4].map(Cluster::new);
    let [before, after] =
        clusters.each_ref().map(|it| it.nodes[0].ring().replica_map(ReplicationFactor::of(3), None));
    let (mut shared, own) = (Shared::default(), clusters[0].id(0));
    shared.sets(&before, own);
    assert!(shared.is_unchanged(std::iter::once(&before), own));
    assert!(!shared.is_unchanged(std::iter::once(&after), own));
}
