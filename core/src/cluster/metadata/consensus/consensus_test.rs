//! Cluster scenario tests of the metadata log: proposers crash, disks are lost, and majorities never return
//! (R18).

use crate::base::id::OpId;
use crate::base::ring::PlanVersion;
use crate::cluster::membership::RejoinReason;
use crate::cluster::metadata::catalog_edits::keyspaces_test::{agreed, ask, create, is_done, replies, send};
use crate::model::catalog::{KeyspaceEntry, Policy, Settings};
use crate::model::layout::{ChangeId, Decree, DecreeDelta, HISTORY_MAX};
use crate::model::request::{Basis, Level, Outcome, Problem};
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest, When};
use crate::protocol::event::{Effect, Event, Notice};
use crate::protocol::message::{ConsensusMessage, Message};
use crate::scenario::{Cluster, values};

fn keyspace(name: &str) -> AdminRequest {
    create(name, Settings::new(Policy::Siblings))
}

fn recover(lost: &[&str]) -> AdminRequest {
    AdminRequest::Recover { lost: lost.iter().map(|name| name.to_string()).collect() }
}

/// Returns a cluster whose metadata log has started, with the keyspace `k`.
fn begin(members: usize) -> Cluster {
    let mut cluster = Cluster::new(members);
    cluster.keyspace("k", Policy::Siblings);
    cluster.run_for(1_000);
    cluster
}

fn problem(reply: AdminReply) -> String {
    match reply {
        AdminReply::Failed(problem) => problem.to_string(),
        other => panic!("{other:?}"),
    }
}

fn names(cluster: &Cluster) -> Vec<&str> {
    agreed(cluster).keyspaces.keys().map(String::as_str).collect()
}

fn wipe(cluster: &mut Cluster, node: usize) {
    cluster.disks[node].clear();
    cluster.boot(node);
}

fn lose_identity(cluster: &mut Cluster, node: usize) {
    cluster.disks[node].remove(&crate::model::storage_key::identity());
    cluster.boot(node);
}

/// Sends a request through node 0, and isolates that node as soon as `acceptor` has accepted the decree.
fn uncertain(cluster: &mut Cluster, request: AdminRequest, acceptor: usize) -> ChangeId {
    send(cluster, 0, request);
    cluster.run_until(|cluster| cluster.nodes[acceptor].ledger().accepted().is_some());
    cluster.queue.retain(|(_, event)| !matches!(event, Event::Message { .. }));
    cluster.isolate(0);
    match &replies(cluster)[..] {
        [AdminReply::Failed(AdminProblem::Uncertain { change })] => *change,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_uncertain_change_has_one_outcome_through_every_node_and_for_ever() {
    for (acceptor, holds) in [(0, false), (1, true)] {
        let mut cluster = begin(3);
        let change = uncertain(&mut cluster, keyspace("x"), acceptor);
        assert_eq!(
            cluster.nodes[2].catalog().keyspaces.contains_key("x"),
            holds,
            "a voter completes a decree that it has accepted"
        );
        assert!(
            problem(ask(&mut cluster, 0, AdminRequest::GetOutcome { change }))
                .contains("must agree, but only 1 can")
        );
        for node in [2, 1, 0] {
            assert_eq!(
                ask(&mut cluster, node, AdminRequest::GetOutcome { change }),
                AdminReply::Outcome { holds }
            );
            cluster.blocked_links.clear();
        }
        assert_eq!(names(&cluster).contains(&"x"), holds);
    }
}

#[test]
fn a_blackout_after_any_step_leaves_one_metadata_log_on_which_changes_go_on() {
    for steps in 0..45 {
        let mut cluster = begin(3);
        send(&mut cluster, 0, keyspace("x"));
        let done = std::cell::Cell::new(0);
        cluster.run_until(|_| done.replace(done.get() + 1) == steps);
        let was_chosen = cluster.nodes.iter().any(|node| node.catalog().keyspaces.contains_key("x"));
        cluster.stopped.extend(0..3);
        cluster.admin.clear();
        (0..3).rev().for_each(|node| cluster.boot(node));
        assert!(is_done(&ask(&mut cluster, 2, keyspace("y"))), "{steps}");
        assert!(names(&cluster).contains(&"x") || !was_chosen, "{steps}");
    }
}

#[test]
fn a_disk_that_has_lost_its_votes_votes_again_once_the_others_have_listed_it() {
    for lose_votes in [wipe, Cluster::boot_without_catalog, lose_identity] {
        let mut cluster = begin(3);
        cluster.crash(0, true);
        lose_votes(&mut cluster, 1);
        assert!(problem(ask(&mut cluster, 2, keyspace("x"))).contains("must agree, but only 1 can"));
        assert_eq!(cluster.nodes[1].metadata_log().unlisted, [cluster.id(1)]);
        cluster.boot(0);
        cluster.run_for(3_000);
        cluster.crash(0, true);
        assert!(is_done(&ask(&mut cluster, 2, keyspace("x"))));
    }
}

#[test]
fn many_change_requests_through_all_nodes_at_once_all_hold() {
    let mut cluster = begin(4);
    (0..80).for_each(|number| send(&mut cluster, number % 4, keyspace(&format!("k{number}"))));
    assert_eq!(replies(&mut cluster).iter().filter(|reply| is_done(reply)).count(), 80);
    (0..4).for_each(|node| cluster.boot(node));
    assert_eq!((names(&cluster).len(), cluster.nodes[3].metadata().head.version), (81, 82));
}

#[test]
fn the_last_node_recovers_the_metadata_log_with_what_it_had_accepted_and_the_others_come_back_empty() {
    let mut cluster = begin(3);
    cluster.wrote(0, Level::All, "before", Basis::Blind);
    send(&mut cluster, 0, keyspace("x"));
    cluster.run_until(|cluster| cluster.nodes[2].ledger().accepted().is_some());
    cluster.stopped.extend([0, 1]);
    cluster.boot(2);
    cluster.run_for(20_000);
    assert!(problem(ask(&mut cluster, 2, keyspace("y"))).contains("cluster recover"));
    assert_eq!(values(&cluster.get(2, Level::One)), ["before"], "reads never needed a voter");

    let AdminReply::MetadataLog(metadata_log) = ask(&mut cluster, 2, recover(&["n0", "n1"])) else {
        panic!("refused")
    };
    assert_eq!((metadata_log.head.generation, metadata_log.voters), (2, vec![cluster.id(2)]));
    assert!(problem(ask(&mut cluster, 2, recover(&["n0", "n1"]))).contains("nothing needs to be recovered"));
    assert!(is_done(&ask(&mut cluster, 2, keyspace("y"))));

    cluster.boot(0);
    cluster.run_for(10_000);
    // The two lost disks may hold the only copies of a write, so an operator decides.
    let (reason, waits_for) = (RejoinReason::Forgotten, vec![cluster.id(1)]);
    let kept =
        crate::protocol::event::Notice::OutdatedDiskKept { reason, waits_for, has_single_copies: false };
    assert!(cluster.notices.contains(&kept) && !cluster.nodes[0].accepts_requests());
    (0..2).for_each(|node| wipe(&mut cluster, node));
    cluster.run_for(30_000);
    assert_eq!((names(&cluster), cluster.nodes[0].metadata_log().voters.len()), (vec!["k", "x", "y"], 3));
    assert_eq!(values(&cluster.get(0, Level::All)), ["before"]);
}

#[test]
fn a_recovery_that_could_do_harm_is_refused() {
    let rows: [(&[usize], &[&str], &str); 5] = [
        (&[0, 1], &["n0", "n7"], "there is no member"),
        (&[0, 1], &["n0", "n1", "n2"], "n2 is not lost"),
        (&[0], &["n0", "n1"], "n1 is not lost"),
        (&[0, 1], &["n0"], "start n1 first"),
        (&[0], &["n0"], "2 of 3 voters are reachable"),
    ];
    for (dead, named, reason) in rows {
        let mut cluster = begin(3);
        dead.iter().for_each(|node| cluster.crash(*node, true));
        cluster.run_for(20_000);
        let said = problem(ask(&mut cluster, 2, recover(named)));
        assert!(said.contains(reason), "{said}");
    }
}

#[test]
fn where_most_voters_have_new_disks_a_recovery_names_nobody() {
    let mut cluster = begin(3);
    (0..2).for_each(|node| wipe(&mut cluster, node));
    assert!(problem(ask(&mut cluster, 0, keyspace("x"))).contains("must agree, but only 1 can"));
    assert!(is_done(&ask(&mut cluster, 0, recover(&[]))));
    cluster.crash(2, true);
    assert!(is_done(&ask(&mut cluster, 1, keyspace("x"))));
    let id = cluster.nodes[1].catalog().keyspaces["x"].id;
    assert_ne!(id, KeyspaceEntry::id_of("x"), "a discarded version may have left keys under that id");
}

#[test]
fn a_wiped_node_that_is_alone_neither_denies_a_keyspace_nor_recovers_an_empty_metadata_log() {
    let mut cluster = begin(3);
    cluster.stopped.extend(0..3);
    wipe(&mut cluster, 2);
    cluster.run_for(20_000);
    let outcome = cluster.get_outcome(2, Level::One);
    assert!(matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { .. })), "{outcome:?}");
    assert!(problem(ask(&mut cluster, 2, recover(&["n0", "n1"]))).contains("no settings to recover"));
    (0..2).for_each(|node| cluster.boot(node));
    cluster.run_for(2_000);
    assert_eq!(names(&cluster), ["k"]);
}

#[test]
fn two_wiped_nodes_begin_no_second_metadata_log_while_the_third_is_away() {
    let mut cluster = begin(3);
    cluster.stopped.extend(0..3);
    (0..2).for_each(|node| wipe(&mut cluster, node));
    assert!(problem(ask(&mut cluster, 0, keyspace("x"))).contains("3 voters must agree"));
    cluster.boot(2);
    cluster.run_for(2_000);
    assert_eq!(names(&cluster), ["k"]);
}

#[test]
fn a_recovery_that_was_not_chosen_is_dropped_when_the_lost_nodes_come_back() {
    let mut cluster = begin(5);
    (2..5).for_each(|node| cluster.crash(node, true));
    cluster.run_for(20_000);
    let change = uncertain(&mut cluster, recover(&["n2", "n3", "n4"]), 0);
    cluster.blocked_links.clear();
    (2..5).for_each(|node| cluster.boot(node));
    assert_eq!(
        ask(&mut cluster, 0, AdminRequest::GetOutcome { change }),
        AdminReply::Outcome { holds: false }
    );
    assert_eq!(cluster.empty, []);
}

#[test]
fn an_uncertain_question_names_the_change_that_it_was_about() {
    let mut cluster = begin(3);
    let change = format!("3-{:032}", 0).parse().unwrap();
    assert_eq!(uncertain(&mut cluster, AdminRequest::GetOutcome { change }, 1), change);
}

#[test]
fn deltas_alone_spread_a_layout() {
    let mut cluster = begin(4);
    let joiner = cluster.invite(0);
    cluster.run_for(3_000);
    cluster.holds = |_, message| {
        matches!(message, Message::Consensus(ConsensusMessage::Chosen(_) | ConsensusMessage::Metadata(_)))
    };
    let preview = cluster.admin_request(0, AdminRequest::Preview(Vec::new(), When::Now));
    let AdminReply::Preview(preview) = preview else { panic!("no preview") };
    let commit = AdminRequest::Commit { edits: preview.edits, digest: preview.digest, when: When::Now };
    cluster.admin_request(0, commit);
    assert!(cluster.nodes[joiner].metadata().layout.moving.is_some());
}

#[test]
fn an_unusable_delta_starts_a_catch_up() {
    let mut cluster = begin(3);
    let (from, own) = (cluster.id(1), cluster.nodes[0].metadata().clone());
    let mut layout = own.layout.clone();
    layout.members[1].ring.weight += 1.0;
    for versions_ahead in [0, 1] {
        let mut decree = Decree { layout: Some(layout.clone()), ..Decree::empty(own.head, from) };
        decree.base.version += versions_ahead;
        let delta = Box::new(DecreeDelta::new(&decree, &layout));
        let message = Message::Consensus(ConsensusMessage::ChosenDelta(delta));
        let mut effects = Vec::new();
        cluster.nodes[0].handle(cluster.now, Event::Message { from, message }, &mut effects);
        let head = Message::Consensus(ConsensusMessage::At(own.head));
        assert!(effects.iter().any(|it| matches!(it, Effect::Send { message, .. } if *message == head)));
        assert_eq!(cluster.nodes[0].metadata(), &own);
    }
}

#[test]
fn an_old_network_partition_is_no_reason_for_a_recovery() {
    let mut cluster = begin(3);
    cluster.isolate(0);
    assert!(!is_done(&ask(&mut cluster, 0, keyspace("x"))));
    cluster.blocked_links.clear();
    cluster.crash(2, true);
    cluster.run_for(130_000);
    assert!(problem(ask(&mut cluster, 0, recover(&["n2"]))).contains("nothing needs to be recovered"));
}

#[test]
fn an_image_from_before_a_vote_is_an_old_disk() {
    let mut cluster = begin(3);
    let image = cluster.disks[1].clone();
    cluster.keyspace("x", Policy::Siblings);
    cluster.disks[1] = image;
    cluster.boot(1);
    assert_eq!(cluster.empty, [(1, RejoinReason::OldDisk)]);
}

#[test]
fn both_sides_report_a_fork_and_the_side_that_recovers_wins() {
    let mut cluster = begin(3);
    cluster.isolate(0);
    cluster.decree(0, |_| {});
    ["x", "y"].into_iter().for_each(|name| assert!(is_done(&ask(&mut cluster, 1, keyspace(name)))));
    cluster.blocked_links.clear();
    cluster.run_for(5_000);
    assert_eq!(cluster.notices.iter().filter(|notice| matches!(notice, Notice::Forked { .. })).count(), 4);
    assert_eq!(
        (cluster.nodes[0].catalog().keyspaces.len(), cluster.nodes[1].metadata_log().forked),
        (1, vec![cluster.id(0)])
    );
    assert!(
        matches!(ask(&mut cluster, 1, recover(&[])), AdminReply::MetadataLog(metadata_log) if metadata_log.forked.is_empty())
    );
    assert_eq!(names(&cluster), ["k", "x", "y"]);
    assert!(
        cluster
            .nodes
            .iter()
            .all(|node| node.metadata_log().forked.is_empty() && node.metadata_log().voters.len() == 3)
    );
}

#[test]
fn beyond_the_history_a_fork_is_reported_and_an_outdated_node_catches_up() {
    for is_forked in [true, false] {
        let mut cluster = begin(3);
        cluster.isolate(0);
        if is_forked {
            let mut entry = agreed(&cluster).keyspaces["k"].clone();
            entry.revision.counter = cluster.nodes[0].metadata().head.version + 1;
            cluster.decree(0, |decree| decree.entries.keyspaces.extend([("k".into(), entry)]));
        }
        for number in 0..HISTORY_MAX + 2 {
            assert!(is_done(&cluster.admin_request(1, keyspace(&format!("x{number}")))));
        }
        cluster.blocked_links.clear();
        cluster.run_for(5_000);
        let forked = [0, 1].map(|node| cluster.nodes[node].metadata_log().forked.len());
        assert_eq!(forked, if is_forked { [2, 1] } else { [0, 0] });
        assert_eq!(cluster.nodes[0].catalog().keyspaces.contains_key("x0"), !is_forked);
        if is_forked {
            assert!(matches!(ask(&mut cluster, 1, recover(&[])), AdminReply::MetadataLog(_)));
            cluster.run_for(5_000);
            assert!(cluster.nodes[0].catalog().keyspaces.contains_key("x0"));
        }
    }
}

#[test]
fn a_request_by_a_later_plan_waits_and_its_sender_is_asked_for_the_metadata() {
    let mut cluster = begin(3);
    let (from, keyspace) = (cluster.id(1), agreed(&cluster).keyspaces["k"].id);
    for (plan, asks) in [(PlanVersion::FIRST, false), (PlanVersion(2), true)] {
        let message = Message::Read {
            plan,
            op: OpId(1),
            keyspace,
            key: "key".into(),
            unless: None,
            as_fallback: false,
            is_local: false,
            is_durable: false,
        };
        let mut effects = Vec::new();
        cluster.nodes[0].handle(cluster.now, Event::Message { from, message }, &mut effects);
        let is_head = |effect: &Effect| {
            matches!(effect, Effect::Send { message: Message::Consensus(ConsensusMessage::At(_)), .. })
        };
        assert_eq!(effects.iter().any(is_head), asks);
        assert_eq!(
            effects.iter().any(|effect| matches!(effect, Effect::Read { .. } | Effect::ReadHead { .. })),
            !asks
        );
    }
}
