//! A replica whose disk was replaced (R17): refilled at once, and not counted before.

use crate::catalog::{Policy, Settings};
use crate::event::Notice;
use crate::request::{Basis, Level, Outcome, Problem};
use crate::story::*;

/// Three nodes; the value was acknowledged by the first two, then the second's disk was replaced, and the first is cut off.
fn second_disk_is_lost() -> Cluster {
    let mut cluster = Cluster::new(3);
    let settings = Settings { sloppy: false, ..Settings::new(Policy::Siblings) };
    cluster.keyspace_with("k", settings);
    cluster.live(1_000);
    cluster.crash(2, true);
    cluster.wrote(1, Level::Quorum, "v", Basis::Blind);
    cluster.crash(1, true);
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.boot(2);
    assert!(cluster.nodes[1].is_refilling());
    cluster
}

#[test]
fn a_replaced_disk_does_not_count_in_strict_reads_until_it_was_proven_equal_and_the_error_says_why() {
    let mut cluster = second_disk_is_lost();
    cluster.isolate(0);
    for at in [1, 2] {
        match cluster.get_outcome(at, Level::Quorum) {
            Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, reachable: 1, refilling: 1 }) => {}
            other => panic!("{other:?}"),
        }
    }
    // It is so over its own boots.
    cluster.cut.clear();
    cluster.boot(1);
    assert!(cluster.nodes[1].is_refilling());
    cluster.live(4_000);
    assert!(!cluster.nodes[1].is_refilling(), "long before a period is over");
    assert!(cluster.notices.contains(&Notice::Refilled));
    cluster.isolate(0);
    assert_eq!(values(&cluster.get(2, Level::Quorum)), ["v"]);
}

#[test]
fn a_sloppy_read_counts_a_replaced_disk_for_a_value_and_never_for_not_found() {
    let mut cluster = second_disk_is_lost();
    cluster.isolate(0);
    for at in [1, 2] {
        let outcome = cluster.get_sloppy(at, Level::Quorum);
        assert!(
            matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { refilling: 1, .. })),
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
    cluster.live(40_000);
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
    cluster.disks[2].retain(|key, _| !key.starts_with(&crate::storage_key::members()));
    (1..3).for_each(|node| cluster.boot(node));
    cluster.live(3_000);
    let outcome = cluster.get_outcome(2, Level::Quorum);
    assert!(
        matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { refilling: 1, .. })),
        "{outcome:?}"
    );
}

#[test]
fn a_new_disk_whose_keys_have_no_other_replica_waits_for_nobody() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings { n: 1, r: 1, w: 1, ..Settings::new(Policy::Siblings) });
    cluster.disks[0].clear();
    cluster.boot(0);
    assert!(cluster.nodes[0].is_refilling());
    cluster.live(15_000);
    assert!(!cluster.nodes[0].is_refilling());
}
