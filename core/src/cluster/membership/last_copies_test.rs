//! Restores of several nodes, and replicas that all lose their disks.

use crate::cluster::membership::RejoinReason;
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{Basis, Level};
use crate::protocol::admin::AdminRequest;
use crate::protocol::event::Notice;
use crate::scenario::{Cluster, values};

const KEYS: usize = 40;

fn filled(nodes: usize, settings: Settings) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace_with("k", settings);
    for key in 0..KEYS {
        cluster.key = key.to_string().into();
        cluster.wrote(0, Level::All, &key.to_string(), Basis::Blind);
    }
    cluster.run_for(1_000);
    cluster
}

fn readable_keys(cluster: &mut Cluster) -> usize {
    let is_readable = |key: &usize| {
        cluster.key = key.to_string().into();
        values(&cluster.get(0, Level::All)) == [key.to_string()]
    };
    (0..KEYS).filter(is_readable).count()
}

/// Five stopped nodes whose disks are copies, taken by stopping, copying and starting one node after the other.
fn with_rolling_copies() -> Cluster {
    let mut cluster = filled(5, Settings::new(Policy::Siblings));
    let mut copies = Vec::new();
    for node in 0..5 {
        cluster.crash(node, true);
        copies.push(cluster.disks[node].clone());
        cluster.boot(node);
        cluster.run_for(2_000);
    }
    (0..5).for_each(|node| cluster.crash(node, true));
    cluster.disks = copies;
    cluster.notices.clear();
    cluster
}

fn kept(cluster: &Cluster) -> Vec<&Notice> {
    cluster.notices.iter().filter(|notice| matches!(notice, Notice::OutdatedDiskKept { .. })).collect()
}

fn alerts(cluster: &Cluster) -> Vec<&Notice> {
    cluster.notices.iter().filter(|notice| matches!(notice, Notice::AllReplicasEmpty { .. })).collect()
}

fn wipe(cluster: &mut Cluster, nodes: &[usize]) {
    for &node in nodes {
        cluster.crash(node, true);
        cluster.disks[node].clear();
    }
    nodes.iter().for_each(|node| cluster.boot(*node));
    cluster.run_for(30_000);
}

#[test]
fn nodes_restored_from_rolling_copies_keep_their_data_and_serve_it_once_an_operator_says_so() {
    for order in [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [2, 4, 0, 3, 1]] {
        let mut cluster = with_rolling_copies();
        for node in order {
            cluster.boot(node);
            cluster.run_for(3_000);
        }
        cluster.run_for(30_000);
        assert_eq!(cluster.empty, [], "{order:?}");
        assert!(!kept(&cluster).is_empty() && !cluster.nodes[0].membership.is_serving());

        for node in order {
            cluster.restored.insert(node);
            cluster.boot(node);
            cluster.run_for(3_000);
        }
        cluster.run_for(60_000);
        assert_eq!((&cluster.empty[..], alerts(&cluster)), (&[][..], Vec::new()), "{order:?}");
        assert_eq!(readable_keys(&mut cluster), KEYS);

        cluster.admin_request(0, AdminRequest::Recover { lost: Vec::new() });
        cluster.run_for(30_000);
        assert!(cluster.nodes.iter().all(|node| node.membership.is_intact()), "{order:?}");
        cluster.key = "new".into();
        cluster.wrote(0, Level::All, "checked", Basis::Absent);
    }
}

/// Starts node 0 on a copy of its disk from before its last boot.
fn roll_back(cluster: &mut Cluster) {
    let copy = cluster.disks[0].clone();
    cluster.boot(0);
    cluster.run_for(2_000);
    cluster.crash(0, true);
    cluster.disks[0] = copy;
    cluster.boot(0);
    cluster.run_for(10_000);
}

#[test]
fn one_outdated_disk_is_set_aside_once_every_other_member_is_back() {
    let mut cluster = filled(5, Settings::new(Policy::Siblings));
    cluster.crash(4, true);
    roll_back(&mut cluster);
    let (reason, waits_for) = (RejoinReason::OldDisk, vec![cluster.id(4)]);
    assert_eq!(kept(&cluster), [&Notice::OutdatedDiskKept { reason, waits_for, has_single_copies: false }]);
    cluster.boot(4);
    cluster.run_for(3_000);
    assert_eq!(cluster.empty, [(0, reason)]);
}

#[test]
fn a_disk_with_the_only_copy_of_a_keyspace_is_never_set_aside() {
    let settings = Settings { n: 1, r: 1, w: 1, ..Settings::new(Policy::Siblings) };
    for is_forgotten in [false, true] {
        let mut cluster = filled(3, settings.clone());
        if is_forgotten {
            cluster.lose(1, 0);
            cluster.run_for(10_000);
        } else {
            roll_back(&mut cluster);
        }
        assert_eq!(cluster.empty, []);
        assert!(matches!(kept(&cluster)[..], [Notice::OutdatedDiskKept { has_single_copies: true, .. }]));
        cluster.restored.insert(0);
        cluster.boot(0);
        cluster.run_for(10_000);
        assert_eq!(readable_keys(&mut cluster), KEYS);
    }
}

#[test]
fn a_range_whose_replicas_all_began_empty_is_reported() {
    let mut cluster = filled(5, Settings::new(Policy::Siblings));
    wipe(&mut cluster, &[0, 1, 2]);
    assert!(readable_keys(&mut cluster) < KEYS);
    let nodes = (0..3).map(|node| cluster.id(node)).collect();
    assert!(alerts(&cluster).contains(&&Notice::AllReplicasEmpty { nodes, keyspaces: vec!["k".into()] }));
}

#[test]
fn disks_that_are_rebuilt_before_the_last_replica_is_lost_are_not_reported() {
    let mut cluster = filled(5, Settings::new(Policy::Siblings));
    wipe(&mut cluster, &[0, 1]);
    wipe(&mut cluster, &[2]);
    assert_eq!(readable_keys(&mut cluster), KEYS);
    assert_eq!(alerts(&cluster), Vec::<&Notice>::new());
}
