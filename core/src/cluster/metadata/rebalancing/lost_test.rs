//! Scenario tests of which members are forgotten (R16).

use crate::cluster::membership::{MemberState, RejoinReason};
use crate::model::catalog::Policy;
use crate::scenario::Cluster;

const WINDOW_MS: u64 = 30_000;

/// Returns a finalized cluster that forgets members after `WINDOW_MS`.
fn cluster(members: usize) -> Cluster {
    let mut cluster = Cluster::new(members);
    cluster.keyspace("k", Policy::Siblings);
    set_forget_ms(&mut cluster, WINDOW_MS);
    cluster.run_for(1_000);
    cluster
}

fn set_forget_ms(cluster: &mut Cluster, forget_ms: u64) {
    cluster.nodes.iter_mut().for_each(|node| node.node_services.config.forget_ms = forget_ms);
}

fn partition(cluster: &mut Cluster, one: &[usize], other: &[usize]) {
    for (a, b) in one.iter().flat_map(|a| other.iter().map(|b| (*a, *b))) {
        cluster.blocked_links.extend([(a, b), (b, a)]);
    }
}

/// Counts the nodes that consider a member forgotten.
fn forgetting(cluster: &Cluster, member: usize) -> usize {
    cluster.nodes.iter().filter(|node| node.is_forgotten(cluster.id(member))).count()
}

#[test]
fn a_member_that_was_off_for_too_long_is_forgotten_and_rejoins_empty() {
    let mut cluster = cluster(3);
    let disk = cluster.nodes[0].membership.identity().now().disk;
    cluster.crash(0, true);
    cluster.run_for(20_000);
    assert_eq!(forgetting(&cluster, 0), 0);
    cluster.run_for(20_000);
    assert_eq!(forgetting(&cluster, 0), 2);
    // Also after all others have booted.
    (1..3).for_each(|node| cluster.boot(node));
    cluster.boot(0);
    cluster.run_for(500);
    assert_eq!(cluster.empty, [(0, RejoinReason::Forgotten)]);
    cluster.disks[0].clear();
    cluster.boot(0);
    cluster.run_for(WINDOW_MS + 5_000);
    assert_eq!((forgetting(&cluster, 0), cluster.empty.len()), (0, 1));
    let own = cluster.id(0);
    for node in &cluster.nodes {
        assert_eq!(node.boot_info_of(own).map(|boot_info| boot_info.former_disks.clone()), Some(vec![disk]));
        assert_eq!(node.state_of(own), MemberState::Up);
    }
}

#[test]
fn one_that_was_cut_off_for_too_long_rejoins_empty_and_those_that_were_not_do_not() {
    let mut cluster = cluster(3);
    cluster.isolate(0);
    cluster.run_for(45_000);
    assert_eq!(
        [0, 1, 2].map(|member| forgetting(&cluster, member)),
        [2, 0, 0],
        "an isolated node forgets nobody"
    );
    cluster.blocked_links.clear();
    cluster.run_for(5_000);
    assert_eq!(cluster.empty, [(0, RejoinReason::Forgotten)]);
}

#[test]
fn of_two_that_were_away_for_too_long_one_rejoins_empty_and_the_other_keeps_what_both_may_hold() {
    let mut cluster = cluster(5);
    partition(&mut cluster, &[0, 1], &[2, 3, 4]);
    cluster.run_for(90_000);
    let one = if forgetting(&cluster, 0) == 3 { 0 } else { 1 };
    assert_eq!((forgetting(&cluster, one), forgetting(&cluster, 1 - one)), (3, 0));
    cluster.blocked_links.clear();
    cluster.run_for(5_000);
    assert_eq!(cluster.empty, [(one, RejoinReason::Forgotten)]);
}

#[test]
fn while_a_new_disk_may_lack_what_the_lost_one_held_no_other_member_is_forgotten() {
    for boots_between in [false, true] {
        let mut cluster = cluster(5);
        cluster.disks[0].clear();
        cluster.boot(0);
        cluster.isolate(1);
        set_forget_ms(&mut cluster, 10_000);
        cluster.run_for(15_000);
        if boots_between {
            (2..5).for_each(|node| cluster.boot(node));
            set_forget_ms(&mut cluster, 10_000);
        }
        cluster.run_for(10_000);
        assert_eq!(forgetting(&cluster, 1), 0);
        cluster.run_for(30_000);
        assert_eq!(forgetting(&cluster, 1), 4, "the new disk has had time to rebuild");
    }
}

#[test]
fn members_that_are_all_cut_from_one_another_forget_nobody() {
    let mut cluster = cluster(3);
    (0..3).for_each(|node| cluster.isolate(node));
    cluster.run_for(3 * WINDOW_MS);
    cluster.blocked_links.clear();
    cluster.run_for(10_000);
    assert_eq!([0, 1, 2].map(|member| forgetting(&cluster, member)), [0; 3]);
    assert_eq!(cluster.empty, []);
}

#[test]
fn two_sides_of_a_cluster_cannot_forget_one_each() {
    // Node 2 is on both sides.
    let mut cluster = cluster(5);
    partition(&mut cluster, &[0, 1], &[3, 4]);
    cluster.run_for(4 * WINDOW_MS);
    cluster.blocked_links.clear();
    cluster.run_for(10_000);
    assert!(cluster.empty.len() <= 1, "{:?}", cluster.empty);
}
