//! Scenario tests of members that are lost during a change. The simulator covers random cases (`--profile losses`).

use super::transfer_test::{KEYS, commit, filled, layout, name, reads_all, stored, until};
use crate::base::id::DiskId;
use crate::base::ring::{Datacenter, ReplicationFactor};
use crate::model::catalog::{Policy, Settings};
use crate::model::chunk::DiskUse;
use crate::model::layout::{Edit, Phase, Remedy};
use crate::model::request::{Basis, Level, Outcome};
use crate::protocol::admin::{
    AdminProblem, AdminReply, AdminRequest, ChangeControl, ChangeEffect, Preview, When,
};
use crate::protocol::event::Notice;
use crate::protocol::message::{ConsensusMessage, Message};
use crate::scenario::{Cluster, values};

/// The members in us. Those in eu, 0 to 2, are three of the five voters.
const US: [usize; 3] = [3, 4, 5];

fn datacenter(name: &str) -> Datacenter {
    name.parse().unwrap()
}

/// Returns three copies in each of these datacenters.
fn three_in(datacenters: &[&str]) -> ReplicationFactor {
    ReplicationFactor::new(datacenters.iter().map(|name| (datacenter(name), 3)).collect()).unwrap()
}

fn copies(keyspace: &str, datacenters: &[&str]) -> Edit {
    Edit::Copies(keyspace.into(), three_in(datacenters))
}

/// Returns an edit that takes a single move, unlike one that adds several copies to a new datacenter.
fn one_in_eu(keyspace: &str) -> Edit {
    Edit::Copies(keyspace.into(), ReplicationFactor::new(vec![(datacenter("eu"), 1)]).unwrap())
}

fn lose_us() -> Vec<Edit> {
    vec![Edit::LoseDatacenter(datacenter("us"))]
}

/// Returns a cluster in eu and us, whose changes have four arcs, with `k` filled in these datacenters.
fn eu_and_us(datacenters: &[&str]) -> Cluster {
    let mut cluster = Cluster::in_datacenters(&["eu", "eu", "eu", "us", "us", "us"].map(datacenter));
    cluster.keyspace_with("k", Settings::new(Policy::Siblings).with_copies(three_in(datacenters)));
    for key in 0..KEYS {
        cluster.key = key.to_string().into();
        cluster.wrote(0, Level::All, &key.to_string(), Basis::Blind);
    }
    let disk = DiskUse { stored_bytes: 4 << 32, keys: 0, available_bytes: 4 << 32 };
    cluster.nodes.iter_mut().for_each(|node| node.set_disk_usage(disk));
    cluster
}

/// Advances time until the change is in this phase, with at least this share of the ring moved.
fn until_moved(cluster: &mut Cluster, phase: Phase, share: f64) {
    let is_there = |cluster: &Cluster| {
        let moving = layout(cluster).moving.as_ref().expect("the change has not ended");
        moving.phase == phase && moving.moved.share() >= share
    };
    while !is_there(cluster) {
        cluster.advance(50);
    }
}

/// Kills these nodes, and waits until the others consider them down.
fn kill(cluster: &mut Cluster, nodes: &[usize]) {
    cluster.stopped.extend(nodes);
    nodes.iter().for_each(|node| cluster.crash(*node, true));
    cluster.run_for(20_000);
}

fn preview(cluster: &mut Cluster, edits: Vec<Edit>) -> Box<Preview> {
    match cluster.admin_request(0, AdminRequest::Preview(edits, When::Now)) {
        AdminReply::Preview(preview) => preview,
        other => panic!("{other:?}"),
    }
}

fn abort(cluster: &mut Cluster) -> AdminReply {
    cluster.admin_request(0, AdminRequest::Control(ChangeControl::Abort))
}

/// Does what `cluster status` advises until no member is lost and no change is running.
fn follow_advice(cluster: &mut Cluster) {
    for _ in 0..120 {
        match cluster.nodes[0].metadata().remedy() {
            Some(Remedy::Abort) => assert!(matches!(abort(cluster), AdminReply::Layout(_))),
            Some(Remedy::Commit(edits)) => drop(commit(cluster, edits)),
            None if layout(cluster).pending().next().is_none() => return,
            None => {}
        }
        cluster.run_for(1_000);
    }
    panic!("the advice leads nowhere: {:?}", layout(cluster).moving);
}

/// Removes us, and checks that eu then has every key on every node and takes writes.
fn ends_in_eu(cluster: &mut Cluster) {
    follow_advice(cluster);
    assert_eq!(layout(cluster).members.len(), 3);
    assert_eq!([0, 1, 2].map(|node| stored(cluster, node)), [KEYS; 3]);
    reads_all(cluster, 1, Level::All);
    cluster.wrote(2, Level::All, "afterwards", Basis::Blind);
}

#[test]
fn losing_the_destination_aborts_the_change() {
    for (phase, share) in [(Phase::Copy, 0.0), (Phase::Join, 0.0), (Phase::Join, 0.5), (Phase::Switch, 0.5)] {
        let mut cluster = eu_and_us(&["eu", "us"]);
        commit(&mut cluster, vec![copies("k", &["us"])]);
        until_moved(&mut cluster, phase, share);
        kill(&mut cluster, &US);
        assert_eq!(preview(&mut cluster, lose_us()).running_change, Some(ChangeEffect::Aborted));
        commit(&mut cluster, lose_us());
        if share == 0.0 {
            reads_all(&mut cluster, 0, Level::LocalQuorum);
        }
        until(&mut cluster, None);
        assert!(layout(&cluster).ended[0].summary.ends_with("aborted because members were lost"));
        reads_all(&mut cluster, 0, Level::LocalQuorum);
        ends_in_eu(&mut cluster);
    }
}

#[test]
fn a_loss_aborts_lowering_the_copies() {
    // With one copy, keys would have no replica left. With two, they would have no quorum.
    for n in [1, 2] {
        let mut cluster = filled(3);
        kill(&mut cluster, &[2]);
        commit(&mut cluster, vec![Edit::CopiesInEach("k".into(), n)]);
        commit(&mut cluster, vec![Edit::Lose(name(2))]);
        until(&mut cluster, None);
        assert!(layout(&cluster).ended[0].is_aborted);
        reads_all(&mut cluster, 0, Level::Quorum);
    }
}

#[test]
fn a_recovery_checks_the_change_too() {
    let mut cluster = filled(3);
    cluster.crash(2, true);
    commit(&mut cluster, vec![Edit::CopiesInEach("k".into(), 1)]);
    kill(&mut cluster, &[1]);
    let lost = vec![name(1), name(2)];
    let reply = cluster.admin_request(0, AdminRequest::PreviewRecovery { lost: lost.clone() });
    let AdminReply::Preview(preview) = reply else { panic!("{reply:?}") };
    assert_eq!(preview.running_change, Some(ChangeEffect::Aborted));
    assert!(matches!(&preview.risks[..], [risk] if risk.has_unsent_writes && risk.shares.lost == 0.0));
    assert!(layout(&cluster).lost.is_empty(), "a preview changes nothing");
    cluster.admin_request(0, AdminRequest::Recover { lost });
    follow_advice(&mut cluster);
    assert!(layout(&cluster).ended[1].is_aborted);
    reads_all(&mut cluster, 0, Level::All);
}

#[test]
fn losing_the_origin_undoes_an_abort() {
    for phase in [Phase::Join, Phase::Back] {
        let mut cluster = eu_and_us(&["us"]);
        commit(&mut cluster, vec![one_in_eu("k")]);
        until_moved(&mut cluster, Phase::Switch, 0.75);
        abort(&mut cluster);
        until_moved(&mut cluster, phase, 0.5);
        kill(&mut cluster, &US);
        assert_eq!(preview(&mut cluster, lose_us()).running_change, Some(ChangeEffect::Resumed));
        commit(&mut cluster, lose_us());
        let refusal = abort(&mut cluster);
        assert!(matches!(refusal, AdminReply::Failed(AdminProblem::Refused(_))), "{refusal:?}");
        follow_advice(&mut cluster);
        reads_all(&mut cluster, 0, Level::All);
    }
}

#[test]
fn the_next_change_replaces_a_stranded_one() {
    let mut cluster = eu_and_us(&["eu", "us"]);
    commit(&mut cluster, vec![copies("k", &["us"]), Edit::Leave(name(2))]);
    until(&mut cluster, Some(Phase::Settled));
    kill(&mut cluster, &US);
    commit(&mut cluster, lose_us());
    cluster.run_for(20_000);
    assert_eq!(layout(&cluster).phase(), Some(Phase::Settled));
    let Some(Remedy::Commit(edits)) = cluster.nodes[0].metadata().remedy() else { panic!("no advice") };
    assert_eq!(preview(&mut cluster, edits).running_change, Some(ChangeEffect::Replaced));
    follow_advice(&mut cluster);
    cluster.run_for(2_000);
    assert_eq!((layout(&cluster).members.len(), &cluster.left[..]), (2, &[2][..]));
    assert_eq!([0, 1, 2].map(|node| stored(&cluster, node)), [KEYS, KEYS, 0]);
    reads_all(&mut cluster, 0, Level::All);
}

#[test]
fn keys_moving_both_ways_are_all_kept() {
    let mut cluster = eu_and_us(&["eu", "us"]);
    cluster.keyspace_with("other", Settings::new(Policy::Siblings).with_copies(three_in(&["us"])));
    commit(&mut cluster, vec![copies("k", &["us"]), one_in_eu("other")]);
    until_moved(&mut cluster, Phase::Join, 0.75);
    kill(&mut cluster, &US);
    let preview = preview(&mut cluster, lose_us());
    let shares = preview.risks.iter().map(|risk| (risk.shares.lost, risk.shares.stranded));
    assert_eq!(shares.collect::<Vec<_>>(), [(0.75, 0.25), (0.25, 0.0)]);
    assert_eq!(preview.running_change, Some(ChangeEffect::Continued));
    commit(&mut cluster, lose_us());
    until(&mut cluster, Some(Phase::Settled));
    ends_in_eu(&mut cluster);
}

#[test]
fn a_loss_drops_the_second_step() {
    for origin in ["eu", "us"] {
        let mut cluster = eu_and_us(&[origin]);
        commit(&mut cluster, vec![copies("k", &["eu", "us"])]);
        until_moved(&mut cluster, Phase::Switch, 0.75);
        kill(&mut cluster, &US);
        let preview = preview(&mut cluster, lose_us());
        assert_eq!(preview.running_change, Some(ChangeEffect::Continued), "{origin}");
        assert_eq!(preview.dropped, ["copies k:eu=3,us=3; step 2 of 2"]);
        commit(&mut cluster, lose_us());
        // The advice restores three copies, also where the first step has left one.
        ends_in_eu(&mut cluster);
        let refusals = layout(&cluster).ended.iter().filter_map(|it| layout(&cluster).refusal_of(it));
        assert!(
            matches!(&Vec::from_iter(refusals)[..], [it] if it.ends_with("was lost when the change was due"))
        );
    }
}

#[test]
fn a_second_step_that_needs_no_lost_member_stays() {
    let mut cluster = eu_and_us(&["us"]);
    commit(&mut cluster, vec![copies("k", &["eu"])]);
    until_moved(&mut cluster, Phase::Switch, 0.75);
    kill(&mut cluster, &US);
    assert!(preview(&mut cluster, lose_us()).dropped.is_empty());
    commit(&mut cluster, lose_us());
    ends_in_eu(&mut cluster);
    assert!(layout(&cluster).ended.iter().all(|record| record.refusal.is_none()));
}

#[test]
fn a_lost_joiner_is_removed_by_an_abort() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    kill(&mut cluster, &[joiner]);
    commit(&mut cluster, vec![Edit::Add(name(joiner))]);
    commit(&mut cluster, vec![Edit::Lose(name(joiner))]);
    assert_eq!(cluster.nodes[0].metadata().remedy(), Some(Remedy::Abort));
    follow_advice(&mut cluster);
    assert_eq!(layout(&cluster).members.len(), 3);
    assert_eq!(values(&cluster.get(0, Level::All)), [(KEYS - 1).to_string()]);
}

/// Returns three members, of which n2 is down and was declared lost.
fn with_lost_member() -> Cluster {
    let mut cluster = filled(3);
    kill(&mut cluster, &[2]);
    commit(&mut cluster, vec![Edit::Lose(name(2))]);
    cluster
}

/// Starts n2 on a new disk. It receives no votes, so it cannot have that disk listed.
fn boot_unlisted(cluster: &mut Cluster) {
    cluster.holds =
        |to, message| to == 2 && matches!(message, Message::Consensus(ConsensusMessage::Vote { .. }));
    cluster.disks[2].clear();
    cluster.boot(2);
    cluster.run_for(5_000);
    assert!(layout(cluster).is_absent(cluster.id(2)));
}

#[test]
fn an_unlisted_disk_counts_for_writes() {
    let mut cluster = with_lost_member();
    kill(&mut cluster, &[1]);
    boot_unlisted(&mut cluster);
    for node in [0, 2] {
        cluster.wrote(node, Level::Quorum, "without a majority of the voters", Basis::Blind);
    }
}

#[test]
fn a_lost_leaver_hands_over_its_writes() {
    let mut cluster = with_lost_member();
    boot_unlisted(&mut cluster);
    cluster.key = "only on n2".into();
    cluster.isolate(2);
    cluster.wrote(2, Level::One, "kept", Basis::Blind);
    commit(&mut cluster, vec![Edit::Leave(name(2))]);
    cluster.blocked_links.clear();
    cluster.run_for(30_000);
    assert_eq!(layout(&cluster).phase(), Some(Phase::Settled));
    assert_eq!(cluster.notices.iter().filter(|notice| **notice == Notice::AwaitingListing).count(), 1);

    cluster.release();
    until(&mut cluster, None);
    cluster.run_for(2_000);
    assert_eq!(cluster.left, [2]);
    assert_eq!(stored(&cluster, 2), 0);
    assert_eq!(values(&cluster.get(0, Level::All)), ["kept"]);
}

/// Returns three members, of which n0 has begun to remove n2 as lost. The nodes that are not `informed` still count n2.
fn with_lost_leaver(informed: &[usize]) -> Cluster {
    let mut cluster = filled(3);
    cluster.holds = |_, message| matches!(message, Message::Consensus(_));
    let mut metadata = cluster.nodes[0].metadata().clone();
    metadata.layout.lose(cluster.id(2), DiskId(1));
    metadata.layout = metadata.layout.edited(&[Edit::Leave(name(2))], cluster.now, |_| None).unwrap();
    for node in informed {
        cluster.nodes[*node].enter_membership(cluster.now, &mut Vec::new(), |membership, ctx| {
            membership.follow(ctx, &metadata)
        });
    }
    cluster
}

#[test]
fn a_lost_leaver_counts_for_no_write() {
    let mut cluster = with_lost_leaver(&[0]);
    assert!(cluster.nodes[2].accepts_requests());
    let outcome = cluster.put(0, Level::All, "unlisted", Basis::Blind);
    assert!(matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
    cluster.wrote(0, Level::Quorum, "listed", Basis::Blind);
}

#[test]
fn no_write_is_forwarded_to_a_lost_leaver() {
    let mut cluster = with_lost_leaver(&[0, 1, 2]);
    assert!(!cluster.nodes[2].accepts_requests());
    // A conditional write goes to the key's first primary, which is n2 for a third of the keys.
    for key in 0..KEYS {
        cluster.key = key.to_string().into();
        let context = cluster.get(0, Level::Quorum).context;
        cluster.wrote(0, Level::Quorum, "new", Basis::Unchanged(context));
    }
}

#[test]
fn an_unlisted_member_can_recover_the_log() {
    let mut cluster = with_lost_member();
    boot_unlisted(&mut cluster);
    kill(&mut cluster, &[1]);
    cluster.held.clear();
    cluster.release();
    let reply = cluster.admin_request(2, AdminRequest::Recover { lost: vec![name(1)] });
    assert!(cluster.nodes[2].accepts_requests(), "{reply:?}");
}

#[test]
fn a_preview_names_the_keyspaces_at_risk() {
    let mut cluster = eu_and_us(&["eu", "us"]);
    for (keyspace, place) in [("only-eu", "eu"), ("only-us", "us")] {
        cluster.keyspace_with(keyspace, Settings::new(Policy::Siblings).with_copies(three_in(&[place])));
    }
    let risks = |cluster: &mut Cluster, edits| -> Vec<(String, f64, bool)> {
        let risks = preview(cluster, edits).risks.into_iter();
        risks.map(|risk| (risk.keyspace, risk.shares.lost, risk.has_unsent_writes)).collect()
    };
    kill(&mut cluster, &[5]);
    assert_eq!(risks(&mut cluster, vec![Edit::Lose(name(5))]), []);
    kill(&mut cluster, &US);
    assert_eq!(risks(&mut cluster, lose_us()), [("k".into(), 0.0, true), ("only-us".into(), 1.0, true)]);
}
