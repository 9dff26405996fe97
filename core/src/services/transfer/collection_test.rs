//! Scenario tests of tombstone GC during a change. The simulator covers random faults (`--profile scopes`).

use super::transfer_test::{commit, layout, name, until};
use crate::base::id::RequestId;
use crate::base::ring::token;
use crate::model::catalog::Policy;
use crate::model::layout::{Edit, Phase};
use crate::model::request::{Basis, Level, Operation, Outcome};
use crate::model::storage_key;
use crate::protocol::admin::{AdminReply, AdminRequest, ChangeControl};
use crate::protocol::message::{ConsensusMessage, Message};
use crate::scenario::Cluster;
use crate::sizes_test::{leave_tombstones, stored};
use bytes::Bytes;
use std::collections::BTreeSet;

const KEYS: usize = 40;
const COLLECTION_MS: u64 = 8_000;
const REPLACED: usize = 1;

fn control(cluster: &mut Cluster, control: ChangeControl) {
    let reply = cluster.admin_request(0, AdminRequest::Control(control));
    assert!(matches!(reply, AdminReply::Layout(_)), "{reply:?}");
}

/// Resumes or aborts a paused change, and keeps it in its last phase.
fn stall_in_settled(cluster: &mut Cluster, how: ChangeControl) {
    control(cluster, how);
    until(cluster, Some(Phase::Settled));
    cluster.holds = |_, message| matches!(message, Message::Consensus(ConsensusMessage::Reached(_)));
}

/// Returns a cluster with a paused replacement, and those of the first `keys` keys whose scope that changes.
fn paused_replacement(nodes: usize, keys: usize) -> (Cluster, BTreeSet<Bytes>) {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace("k", Policy::Siblings);
    let entry = &cluster.nodes[0].catalog().keyspaces["k"];
    let mut affected: BTreeSet<Bytes> = (0..keys).map(|key| key.to_string().into()).collect();
    affected.retain(|key| {
        cluster.nodes[0].replica_map(entry).is_in_scope(cluster.id(REPLACED), token(entry.id, key))
    });
    assert!((1..keys).contains(&affected.len()), "{}", affected.len());
    let joiner = cluster.invite(0);
    commit(&mut cluster, vec![Edit::Replace(name(REPLACED), name(joiner))]);
    control(&mut cluster, ChangeControl::Pause);
    (cluster, affected)
}

/// Returns four nodes with the keyspaces `k` and `other`, and a paused change of the copies of one of them.
fn paused_change_of_copies(keyspace: &str) -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.keyspace("k", Policy::Siblings);
    cluster.keyspace("other", Policy::Siblings);
    commit(&mut cluster, vec![Edit::CopiesInEach(keyspace.into(), 2)]);
    control(&mut cluster, ChangeControl::Pause);
    cluster
}

/// Deletes `keys` keys, and returns those that are not collected while the change stays in `phase`.
fn uncollected(cluster: &mut Cluster, keys: usize, phase: Phase) -> BTreeSet<Bytes> {
    leave_tombstones(cluster, keys);
    cluster.run_for(COLLECTION_MS);
    assert_eq!(layout(cluster).phase(), Some(phase));
    stored(cluster)
}

#[test]
#[ignore = "long: simulates forty nodes"]
fn forty_nodes_collect_during_a_replacement() {
    let keys = 300;
    let (mut cluster, affected) = paused_replacement(40, keys);
    let left = uncollected(&mut cluster, keys, Phase::Copy);
    assert_eq!(left, affected);
    assert!(100 * (keys - left.len()) >= 65 * keys, "{} are left", left.len());
}

#[test]
fn changed_scopes_wait_for_the_end() {
    for how in [ChangeControl::Resume, ChangeControl::Abort] {
        let (mut cluster, affected) = paused_replacement(14, KEYS);
        stall_in_settled(&mut cluster, how);
        // A restarted node must derive both rings from the stored metadata.
        cluster.boot(2);
        cluster.run_for(2_000);
        assert_eq!(uncollected(&mut cluster, KEYS, Phase::Settled), affected);

        cluster.holds = |_, _| false;
        until(&mut cluster, None);
        cluster.run_for(COLLECTION_MS);
        assert_eq!(stored(&cluster).len(), 0);
    }
}

#[test]
fn a_change_of_copies_pauses_only_its_keyspace() {
    for (keyspace, left) in [("k", KEYS), ("other", 0)] {
        let mut cluster = paused_change_of_copies(keyspace);
        assert_eq!(uncollected(&mut cluster, KEYS, Phase::Copy).len(), left);
        stall_in_settled(&mut cluster, ChangeControl::Resume);
        assert_eq!(uncollected(&mut cluster, KEYS, Phase::Settled).len(), left);
    }
}

#[test]
fn a_record_on_a_fallback_keeps_the_tombstone() {
    let mut cluster = paused_change_of_copies("other");
    cluster.key = "0".into();
    cluster.wrote(0, Level::All, "old", Basis::Blind);
    let object = storage_key::object(cluster.nodes[0].catalog().keyspaces["k"].id, &cluster.key);
    let old = cluster.disks.iter().find_map(|disk| disk.get(&object)).unwrap().clone();
    let fallback = cluster.disks.iter().position(|disk| !disk.contains_key(&object)).unwrap();
    cluster.disks[fallback].insert(object.clone(), old);
    let basis = Basis::Context(cluster.get(0, Level::All).context);
    let outcome = cluster.request(0, Level::All, Operation::Delete { basis, request_id: RequestId([7; 16]) });
    assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
    cluster.run_for(COLLECTION_MS);
    assert!(cluster.disks.iter().all(|disk| disk.contains_key(&object)));

    control(&mut cluster, ChangeControl::Resume);
    until(&mut cluster, None);
    // The rounds have backed off meanwhile.
    cluster.run_for(3 * COLLECTION_MS);
    assert_eq!(stored(&cluster).len(), 0);
}
