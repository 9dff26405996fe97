//! Cluster scenario tests of dropped keyspaces: they disappear for clients, are purged from disk, and can be
//! restored within their window.

use super::keyspaces_test::{ask, create, is_done, one, send};
use crate::base::id::KeyspaceId;
use crate::base::ring::ReplicationFactor;
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{Basis, Level, Outcome, Problem};
use crate::model::storage_key;
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest};
use crate::scenario::{Cluster, values};

fn settings() -> Settings {
    Settings::new(Policy::Siblings)
}

fn dropping(keep_ms: u64) -> AdminRequest {
    AdminRequest::DropKeyspace { name: "k".into(), keep_ms, force: false }
}

/// Returns a cluster with one key in the keyspace `k`, and the keyspace's id.
fn begin() -> (Cluster, KeyspaceId) {
    let mut cluster = Cluster::new(3);
    let view = one(ask(&mut cluster, 0, create("k", settings())));
    cluster.wrote(0, Level::All, "before", Basis::Blind);
    (cluster, view.entry.id)
}

/// Whether a node's disk holds anything of a keyspace.
fn holds(cluster: &Cluster, node: usize, keyspace: KeyspaceId) -> bool {
    cluster.disks[node].keys().any(|key| {
        let is_leaf = storage_key::parse_leaf(key).is_some_and(|(of, _)| of == keyspace);
        is_leaf || storage_key::keyspace_of(key) == keyspace
    })
}

fn is_unknown(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(Problem::UnknownKeyspace { .. }))
}

#[test]
fn a_dropped_keyspace_is_gone_for_clients_at_once_and_from_every_disk_soon_also_of_one_that_was_away() {
    let (mut cluster, id) = begin();
    cluster.crash(2, true);
    assert!(is_done(&ask(&mut cluster, 0, dropping(0))));
    assert!((0..2).all(|node| is_unknown(&cluster.get_outcome(node, Level::One))));
    cluster.run_for(60_000);
    assert_eq!([0, 1, 2].map(|node| holds(&cluster, node, id)), [false, false, true]);
    cluster.boot(2);
    cluster.run_for(60_000);
    assert!(!holds(&cluster, 2, id), "the returning node purges the dropped keyspace");
    assert!(is_unknown(&cluster.get_outcome(2, Level::One)));
}

#[test]
fn a_keyspace_of_the_same_name_is_another_one() {
    let (mut cluster, id) = begin();
    let before = cluster.get(0, Level::All).context;
    assert!(is_done(&ask(&mut cluster, 1, dropping(0))));
    let again = one(ask(&mut cluster, 2, create("k", settings())));
    assert_ne!(again.entry.id, id);
    assert!(values(&cluster.get(0, Level::All)).is_empty());
    let refused = cluster.put(0, Level::All, "late", Basis::Context(before));
    assert!(matches!(refused, Outcome::Failed(Problem::InvalidContext { .. })), "{refused:?}");
    cluster.wrote(0, Level::All, "after", Basis::Blind);
    cluster.run_for(60_000);
    (0..3).for_each(|node| cluster.boot(node));
    cluster.run_for(60_000);
    assert!((0..3).all(|node| !holds(&cluster, node, id) && holds(&cluster, node, again.entry.id)));
    assert_eq!(values(&cluster.get(1, Level::All)), ["after"]);
}

#[test]
fn within_its_time_a_keyspace_comes_back_as_it_was_and_later_it_does_not() {
    let (mut cluster, id) = begin();
    let restore = || AdminRequest::RestoreKeyspace { name: "k".into() };
    assert!(is_done(&ask(&mut cluster, 0, dropping(120_000))));
    assert!(is_unknown(&cluster.get_outcome(1, Level::One)));
    match ask(&mut cluster, 2, AdminRequest::ListDropped) {
        AdminReply::Dropped(dropped) => assert_eq!(dropped[0].entry.id, id),
        other => panic!("{other:?}"),
    }
    let taken = ask(&mut cluster, 2, create("k", settings()));
    assert!(matches!(&taken, AdminReply::Failed(AdminProblem::Refused(_))), "{taken:?}");
    assert_eq!(one(ask(&mut cluster, 1, restore())).entry.id, id);
    cluster.run_for(200_000);
    assert_eq!(
        values(&cluster.get(2, Level::All)),
        ["before"],
        "a restored keyspace outlives its restore window"
    );

    assert!(is_done(&ask(&mut cluster, 0, dropping(120_000))));
    assert!(is_done(&ask(&mut cluster, 1, dropping(0))), "the restore window can be shortened");
    let late = ask(&mut cluster, 1, restore());
    assert!(matches!(&late, AdminReply::Failed(AdminProblem::NotFound { .. })), "{late:?}");
    cluster.run_for(60_000);
    assert!((0..3).all(|node| !holds(&cluster, node, id)));
}

/// Node 2 learns that `k` was dropped, but not that it was restored. As far as it knows, the restore window
/// ended long ago.
fn restore_during_partition(cluster: &mut Cluster) {
    assert!(is_done(&ask(cluster, 0, dropping(60_000))));
    cluster.isolate(2);
    let restored = ask(cluster, 0, AdminRequest::RestoreKeyspace { name: "k".into() });
    assert!(is_done(&restored), "{restored:?}");
    cluster.run_for(150_000);
}

#[test]
fn who_has_not_heard_that_a_keyspace_came_back_keeps_its_keys() {
    let (mut cluster, id) = begin();
    restore_during_partition(&mut cluster);
    assert!(holds(&cluster, 2, id));
    cluster.blocked_links.clear();
    cluster.run_for(30_000);
    assert_eq!(values(&cluster.get(2, Level::One)), ["before"]);
}

#[test]
fn the_keys_go_when_the_time_to_restore_them_is_over() {
    let (mut cluster, id) = begin();
    assert!(is_done(&ask(&mut cluster, 0, dropping(100_000))));
    for are_kept in [true, false] {
        cluster.run_for(80_000);
        assert_eq!([0, 1, 2].map(|node| holds(&cluster, node, id)), [are_kept; 3]);
    }
}

#[test]
fn a_truncated_keyspace_is_there_and_empty() {
    let (mut cluster, id) = begin();
    let truncated =
        one(ask(&mut cluster, 0, AdminRequest::TruncateKeyspace { name: "k".into(), force: false })).entry;
    assert_ne!(truncated.id, id);
    assert!((0..3).all(|node| values(&cluster.get(node, Level::All)).is_empty()));
    cluster.wrote(1, Level::All, "after", Basis::Blind);
    cluster.run_for(60_000);
    assert!((0..3).all(|node| !holds(&cluster, node, id) && holds(&cluster, node, truncated.id)));
}

#[test]
fn what_is_not_there_cannot_be_dropped_and_a_minority_drops_nothing() {
    let (mut cluster, _) = begin();
    let other = AdminRequest::DropKeyspace { name: "other".into(), keep_ms: 0, force: false };
    let unknown = ask(&mut cluster, 0, other);
    assert!(matches!(&unknown, AdminReply::Failed(AdminProblem::NotFound { .. })), "{unknown:?}");
    cluster.isolate(0);
    cluster.crash(1, true);
    let few = ask(&mut cluster, 0, dropping(0));
    assert!(matches!(&few, AdminReply::Failed(AdminProblem::NoMajority { .. })), "{few:?}");
}

#[test]
fn comparisons_of_a_dropped_keyspace_are_forgotten() {
    let (mut cluster, id) = begin();
    let remembering =
        |cluster: &Cluster| (0..3).filter(|node| cluster.nodes[*node].anti_entropy.has_proofs_of(id)).count();
    cluster.run_for(60_000);
    assert_eq!(remembering(&cluster), 3);
    assert!(is_done(&ask(&mut cluster, 0, dropping(0))));
    cluster.run_for(60_000);
    assert_eq!(remembering(&cluster), 0);
}

fn drop_and_truncate(force: bool) -> [AdminRequest; 2] {
    [
        AdminRequest::TruncateKeyspace { name: "k".into(), force },
        AdminRequest::DropKeyspace { name: "k".into(), keep_ms: 0, force },
    ]
}

fn needs_force(reply: &AdminReply) -> bool {
    matches!(reply, AdminReply::Failed(AdminProblem::Refused(why)) if why.contains("--force"))
}

#[test]
fn a_partition_between_datacenters_needs_force() {
    let mut cluster =
        Cluster::in_datacenters(&["eu", "eu", "eu", "us", "us", "us"].map(|it| it.parse().unwrap()));
    cluster.keyspace_with("k", Settings { sloppy: false, ..settings() });
    let wan = (0..3).flat_map(|eu| (3..6).flat_map(move |us| [(eu, us), (us, eu)]));
    cluster.blocked_links.extend(wan);
    cluster.run_for(5_000);
    for request in drop_and_truncate(false) {
        let reply = cluster.admin_request(0, request);
        assert!(needs_force(&reply) && format!("{reply:?}").contains("n3, n4, n5"), "{reply:?}");
    }
    cluster.wrote(3, Level::LocalQuorum, "afterwards", Basis::Blind);
    cluster.blocked_links.clear();
    cluster.run_for(5_000);
    assert_eq!(values(&cluster.get(0, Level::All)), ["afterwards"]);
}

#[test]
fn an_atomic_minority_needs_no_force() {
    let datacenters = ["ap", "eu", "us"].map(|it| it.parse().unwrap());
    let mut cluster = Cluster::in_datacenters(&datacenters);
    let copies = ReplicationFactor::new(datacenters.map(|datacenter| (datacenter, 1)).to_vec()).unwrap();
    cluster.keyspace_with("k", Settings::new(Policy::Atomic).with_copies(copies));
    cluster.crash(2, true);
    for request in drop_and_truncate(false) {
        let reply = cluster.admin_request(0, request);
        assert!(!matches!(reply, AdminReply::Failed(_)), "{reply:?}");
    }
}

#[test]
fn force_is_needed_only_if_the_others_have_a_write_quorum() {
    let strict = Settings { sloppy: false, ..settings() };
    let w_1 = Settings { w: 1, ..strict.clone() };
    let all_of_five = Settings { n: 5, r: 3, w: 3, ..settings() };
    for (nodes, settings, down, is_needed) in [
        (3, settings(), 1, false),
        (3, strict.clone(), 1, false),
        (3, w_1, 1, true),
        (5, settings(), 1, false),
        (5, settings(), 2, true),
        (5, strict, 2, true),
        (5, all_of_five, 2, false),
    ] {
        let mut cluster = Cluster::new(nodes);
        cluster.keyspace_with("k", settings.clone());
        (nodes - down..nodes).for_each(|node| cluster.crash(node, true));
        // An answer of the same millisecond would count for the probe.
        cluster.advance(1);
        for (plain, forced) in drop_and_truncate(false).into_iter().zip(drop_and_truncate(true)) {
            let mut reply = cluster.admin_request(0, plain);
            assert_eq!(needs_force(&reply), is_needed, "{down} of {nodes} down, {settings:?}: {reply:?}");
            if is_needed {
                reply = cluster.admin_request(0, forced);
            }
            assert!(is_done(&reply), "{reply:?}");
        }
    }
}

/// Returns five nodes with a keyspace, and the links between the first three and the other two.
fn five_nodes() -> (Cluster, Vec<(usize, usize)>) {
    let mut cluster = Cluster::new(5);
    cluster.keyspace_with("k", settings());
    cluster.run_for(1_010);
    (
        cluster,
        (0..3).flat_map(|large| (3..5).flat_map(move |small| [(large, small), (small, large)])).collect(),
    )
}

#[test]
fn a_partition_that_has_just_begun_needs_force() {
    for request in drop_and_truncate(false) {
        let (mut cluster, between) = five_nodes();
        cluster.blocked_links.extend(between);
        let reply = cluster.admin_request(0, request);
        assert!(needs_force(&reply) && format!("{reply:?}").contains("n3, n4"), "{reply:?}");
        cluster.run_for(5_000);
        cluster.wrote(3, Level::Quorum, "afterwards", Basis::Blind);
        cluster.blocked_links.clear();
        cluster.run_for(10_000);
        assert_eq!(values(&cluster.get(0, Level::All)), ["afterwards"]);
    }
}

#[test]
fn a_partition_after_the_probe_is_no_success() {
    for request in drop_and_truncate(false) {
        let (mut cluster, between) = five_nodes();
        cluster.admin.clear();
        send(&mut cluster, 0, request);
        cluster.run();
        cluster.blocked_links.extend(between);
        cluster.run_for(30_000);
        let [AdminReply::Failed(AdminProblem::Unconfirmed { members, .. })] = &cluster.admin[..] else {
            panic!("{:?}", cluster.admin)
        };
        assert_eq!(members, "n3, n4");
    }
}
