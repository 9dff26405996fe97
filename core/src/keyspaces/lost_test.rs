//! Who is forgotten, and who is not, told as stories (R16).

use crate::catalog::Policy;
use crate::membership::{MemberState, RejoinReason};
use crate::story::Cluster;

const WINDOW_MS: u64 = 30_000;

/// A cluster that is finalized, whose members wait for so long.
fn cluster(members: usize) -> Cluster {
    let mut cluster = Cluster::new(members);
    cluster.keyspace("k", Policy::Siblings);
    waits(&mut cluster, WINDOW_MS);
    cluster.live(1_000);
    cluster
}

fn waits(cluster: &mut Cluster, forget_ms: u64) {
    cluster.nodes.iter_mut().for_each(|node| node.desk.config.forget_ms = forget_ms);
}

fn cut(cluster: &mut Cluster, one: &[usize], other: &[usize]) {
    for (a, b) in one.iter().flat_map(|a| other.iter().map(|b| (*a, *b))) {
        cluster.cut.extend([(a, b), (b, a)]);
    }
}

/// How many hold that a member is forgotten.
fn forgetting(cluster: &Cluster, member: usize) -> usize {
    cluster.nodes.iter().filter(|node| node.is_forgotten(cluster.id(member))).count()
}

#[test]
fn a_member_that_was_off_for_too_long_is_forgotten_and_rejoins_empty() {
    let mut cluster = cluster(3);
    let disk = cluster.nodes[0].membership.identity().now().disk;
    cluster.crash(0, true);
    cluster.live(20_000);
    assert_eq!(forgetting(&cluster, 0), 0);
    cluster.live(20_000);
    assert_eq!(forgetting(&cluster, 0), 2);
    // Also after all others have booted.
    (1..3).for_each(|node| cluster.boot(node));
    cluster.boot(0);
    cluster.live(500);
    assert_eq!(cluster.empty, [(0, RejoinReason::Forgotten)]);
    cluster.disks[0].clear();
    cluster.boot(0);
    cluster.live(WINDOW_MS + 5_000);
    assert_eq!((forgetting(&cluster, 0), cluster.empty.len()), (0, 1));
    let own = cluster.id(0);
    for node in &cluster.nodes {
        assert_eq!(node.life_of(own).map(|life| life.former_disks.clone()), Some(vec![disk]));
        assert_eq!(node.state_of(own), MemberState::Up);
    }
}

#[test]
fn one_that_was_cut_off_for_too_long_rejoins_empty_and_those_that_were_not_do_not() {
    let mut cluster = cluster(3);
    cluster.isolate(0);
    cluster.live(45_000);
    assert_eq!([0, 1, 2].map(|member| forgetting(&cluster, member)), [2, 0, 0], "one alone forgets nobody");
    cluster.cut.clear();
    cluster.live(5_000);
    assert_eq!(cluster.empty, [(0, RejoinReason::Forgotten)]);
}

#[test]
fn of_two_that_were_away_for_too_long_one_rejoins_empty_and_the_other_keeps_what_both_may_hold() {
    let mut cluster = cluster(5);
    cut(&mut cluster, &[0, 1], &[2, 3, 4]);
    cluster.live(90_000);
    let one = if forgetting(&cluster, 0) == 3 { 0 } else { 1 };
    assert_eq!((forgetting(&cluster, one), forgetting(&cluster, 1 - one)), (3, 0));
    cluster.cut.clear();
    cluster.live(5_000);
    assert_eq!(cluster.empty, [(one, RejoinReason::Forgotten)]);
}

#[test]
fn while_a_new_disk_may_lack_what_the_lost_one_held_no_other_member_is_forgotten() {
    for boots_between in [false, true] {
        let mut cluster = cluster(5);
        cluster.disks[0].clear();
        cluster.boot(0);
        cluster.isolate(1);
        waits(&mut cluster, 10_000);
        cluster.live(15_000);
        if boots_between {
            (2..5).for_each(|node| cluster.boot(node));
            waits(&mut cluster, 10_000);
        }
        cluster.live(10_000);
        assert_eq!(forgetting(&cluster, 1), 0);
        cluster.live(30_000);
        assert_eq!(forgetting(&cluster, 1), 4, "the new disk has had its time");
    }
}

#[test]
fn members_that_are_all_cut_from_one_another_forget_nobody() {
    let mut cluster = cluster(3);
    (0..3).for_each(|node| cluster.isolate(node));
    cluster.live(3 * WINDOW_MS);
    cluster.cut.clear();
    cluster.live(10_000);
    assert_eq!([0, 1, 2].map(|member| forgetting(&cluster, member)), [0; 3]);
    assert_eq!(cluster.empty, []);
}

#[test]
fn two_sides_of_a_cluster_cannot_forget_one_each() {
    // Node 2 is on both sides.
    let mut cluster = cluster(5);
    cut(&mut cluster, &[0, 1], &[3, 4]);
    cluster.live(4 * WINDOW_MS);
    cluster.cut.clear();
    cluster.live(10_000);
    assert!(cluster.empty.len() <= 1, "{:?}", cluster.empty);
}
