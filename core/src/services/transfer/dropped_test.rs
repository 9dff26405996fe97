//! Tests that a dropped but restorable keyspace does not block a membership change, and that its keys move
//! with the others.

use super::transfer_test::{KEYS, commit, filled, name, reads_all, stored, until};
use crate::model::layout::{Edit, Phase};
use crate::model::request::{Basis, Level};
use crate::protocol::admin::{AdminReply, AdminRequest};
use crate::scenario::{Cluster, values};

fn succeed(cluster: &mut Cluster, request: AdminRequest) {
    let reply = cluster.admin_request(0, request);
    assert!(!matches!(reply, AdminReply::Failed(_)), "{reply:?}");
}

fn drop_for_a_day(cluster: &mut Cluster) {
    succeed(cluster, AdminRequest::DropKeyspace { name: "k".into(), keep_ms: 86_400_000, force: false });
}

fn restore(cluster: &mut Cluster) {
    succeed(cluster, AdminRequest::RestoreKeyspace { name: "k".into() });
}

#[test]
fn a_dead_node_is_replaced_and_the_dropped_keyspace_is_restored_with_all_its_copies() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    cluster.crash(2, true);
    cluster.key = "hinted".into();
    cluster.wrote(0, Level::Quorum, "hinted", Basis::Blind);
    drop_for_a_day(&mut cluster);
    cluster.boot(1);
    cluster.run_for(15_000);
    commit(&mut cluster, vec![Edit::Lose(name(2)), Edit::Replace(name(2), name(joiner))]);
    until(&mut cluster, None);
    assert_eq!([0, 1, joiner].map(|node| stored(&cluster, node)), [KEYS + 1; 3]);
    restore(&mut cluster);
    assert_eq!(values(&cluster.get(joiner, Level::One)), ["hinted"]);
    reads_all(&mut cluster, joiner, Level::One);
}

#[test]
fn a_keyspace_is_dropped_during_a_change_and_its_keys_end_on_their_new_replicas() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    commit(&mut cluster, vec![Edit::Add(name(joiner))]);
    until(&mut cluster, Some(Phase::Copy));
    drop_for_a_day(&mut cluster);
    until(&mut cluster, None);
    assert_eq!((0..4).map(|node| stored(&cluster, node)).sum::<usize>(), 3 * KEYS);
    assert!(stored(&cluster, joiner) > KEYS / 2);
    restore(&mut cluster);
    reads_all(&mut cluster, joiner, Level::All);
}

#[test]
fn a_replaced_disk_is_rebuilt_with_the_keys_of_a_dropped_keyspace() {
    let mut cluster = filled(3);
    drop_for_a_day(&mut cluster);
    cluster.crash(2, true);
    cluster.disks[2].clear();
    cluster.boot(2);
    cluster.run_for(30_000);
    assert!(!cluster.nodes[2].is_rebuilding());
    assert_eq!(stored(&cluster, 2), KEYS);
}
