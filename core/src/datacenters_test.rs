//! Scenario tests of several datacenters, and of changes of the replication factor.

use crate::base::id::{ClientTicket, RequestId};
use crate::base::ring::{Datacenter, ReplicationFactor};
use crate::model::catalog::{Change, KeyspaceEntry, Policy, Settings};
use crate::model::layout::Edit;
use crate::model::presence::MemberState;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request};
use crate::model::storage_key;
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest, When};
use crate::protocol::event::{Effect, Event};
use crate::protocol::message::Message;
use crate::protocol::message::exchange::Exchange;
use crate::protocol::message::pages::Pages;
use crate::scenario::{Cluster, named, values};
use std::cell::Cell;
use std::rc::Rc;

const EU: [usize; 3] = [0, 1, 2];
const US: [usize; 3] = [3, 4, 5];

fn datacenter(name: &str) -> Datacenter {
    name.parse().unwrap()
}

fn factor(copies: &[(&str, u32)]) -> ReplicationFactor {
    ReplicationFactor::new(copies.iter().map(|(name, n)| (datacenter(name), *n)).collect()).unwrap()
}

fn copies(copies: &[(&str, u32)]) -> Edit {
    Edit::Copies("k".into(), factor(copies))
}

/// Returns two datacenters of three nodes, with the keyspace `k`.
fn two_datacenters(settings: Settings) -> Cluster {
    let mut cluster = Cluster::in_datacenters(&["eu", "eu", "eu", "us", "us", "us"].map(datacenter));
    cluster.keyspace_with("k", settings);
    cluster.run_for(1_000);
    cluster
}

fn partition(cluster: &mut Cluster) {
    cluster.blocked_links.extend(EU.into_iter().flat_map(|a| US.map(|b| [(a, b), (b, a)])).flatten());
}

fn settings(cluster: &Cluster) -> &Settings {
    &cluster.nodes[0].catalog().keyspaces["k"].settings
}

/// Returns the nodes that store the key.
fn holders(cluster: &Cluster) -> Vec<usize> {
    let key = storage_key::object(KeyspaceEntry::id_of("k"), &cluster.key);
    (0..cluster.nodes.len()).filter(|node| cluster.disks[*node].contains_key(&key)).collect()
}

fn wan_states(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(|node| node.node_services.counters.wan_states).sum()
}

fn refusal(cluster: &mut Cluster, edits: Vec<Edit>) -> AdminProblem {
    match cluster.admin_request(0, AdminRequest::Preview(edits, When::Now)) {
        AdminReply::Failed(problem) => problem,
        other => panic!("{other:?}"),
    }
}

fn commit(cluster: &mut Cluster, edits: Vec<Edit>) {
    let digest = match cluster.admin_request(0, AdminRequest::Preview(edits.clone(), When::Now)) {
        AdminReply::Preview(preview) => preview.digest,
        other => panic!("{other:?}"),
    };
    let reply = cluster.admin_request(0, AdminRequest::Commit { edits, digest, when: When::Now });
    assert!(matches!(reply, AdminReply::Layout(_)), "{reply:?}");
}

/// Commits edits, and runs until the change has ended.
fn change(cluster: &mut Cluster, edits: Vec<Edit>) {
    commit(cluster, edits);
    for _ in 0..120 {
        cluster.run_for(500);
        if cluster.nodes[0].metadata().layout.pending().next().is_none() {
            return;
        }
    }
    panic!("{:?}", cluster.nodes[0].metadata().layout.moving);
}

#[test]
fn a_write_crosses_once_at_every_level_and_counts_the_replicas_that_its_level_names() {
    let mut cluster = two_datacenters(Settings::new(Policy::Lww));
    assert_eq!(settings(&cluster).copies, Some(factor(&[("eu", 3), ("us", 3)])));
    let levels = [
        (Level::Keyspace, 2),
        (Level::LocalOne, 1),
        (Level::EachQuorum, 4),
        (Level::Quorum, 4),
        (Level::All, 6),
    ];
    for (written, (level, needed)) in (1..).zip(levels) {
        cluster.key = format!("{level:?}").into();
        assert_eq!(cluster.wrote(4, level, "v", Basis::Blind).acks.needed, needed);
        cluster.run_for(1_000);
        assert_eq!((holders(&cluster).len(), wan_states(&cluster)), (6, written), "{level:?}");
        assert_eq!(cluster.get(0, level).acks.replicas.len(), needed as usize);
    }
    let each = cluster.get(0, Level::EachQuorum).acks.replicas;
    assert_eq!(each.iter().filter(|node| EU.contains(&cluster.index(**node))).count(), 2);
    assert_eq!(cluster.list(0, Level::EachQuorum, 10).unwrap().len(), levels.len());
}

#[test]
fn both_sides_of_a_partition_take_writes_and_resolve_them_and_all_agree_afterwards() {
    let mut cluster = two_datacenters(Settings::new(Policy::Resolver(named("union"))));
    partition(&mut cluster);
    // Two writes come before the partition is noticed, and two after.
    for (node, value) in [(0, "a"), (3, "c"), (1, "b"), (4, "d")] {
        cluster.wrote(node, Level::LocalQuorum, value, Basis::Blind);
        cluster.run_for(if node == 3 { 10_000 } else { 0 });
    }
    cluster.run_for(10_000);
    for (side, value) in [(EU, "a b"), (US, "c d")] {
        assert_eq!(values(&cluster.get(side[2], Level::LocalQuorum)), [value]);
        assert_eq!(
            side.iter().map(|node| cluster.nodes[*node].node_services.counters.write_backs).sum::<u64>(),
            1
        );
        assert_eq!(cluster.list(side[0], Level::Keyspace, 10).unwrap(), ["key"]);
    }
    let refused = Problem::NotEnoughReplicas { needed: 4, reachable: 2, rebuilding: 0 };
    assert_eq!(cluster.put(0, Level::EachQuorum, "e", Basis::Blind), Outcome::Failed(refused));
    let view = cluster.nodes[0].datacenter_views(cluster.now).remove(0);
    assert!(view.reachable == 0 && view.hints == 1 && view.lag_ms.is_none_or(|ms| ms >= 20_000), "{view:?}");
    cluster.blocked_links.clear();
    cluster.run_for(3_000);
    (0..6).for_each(|node| assert_eq!(values(&cluster.get(node, Level::LocalOne)), ["a b c d"]));
    // A round that began before the partition was noticed delays the next one by up to 42.5 s.
    cluster.run_for(45_000);
    let view = cluster.nodes[0].datacenter_views(cluster.now).remove(0);
    assert!(view.reachable == 3 && view.hints == 0 && view.lag_ms.is_some_and(|ms| ms <= 48_000), "{view:?}");
}

#[test]
fn leaves_that_are_stale_but_equal_do_not_cross_the_wan() {
    // With one node in each datacenter, every round is remote.
    let mut cluster = Cluster::in_datacenters(&["eu", "us"].map(datacenter));
    cluster.keyspace_with("k", Settings::new(Policy::Lww).with_copies(factor(&[("eu", 1), ("us", 1)])));
    cluster.run_for(1_000);
    for key in 0..20 {
        cluster.key = format!("key {key}").into();
        cluster.wrote(0, Level::EachQuorum, "v", Basis::Blind);
    }
    cluster.exchanges.clear();
    cluster.run_for(60_000);
    assert!(cluster.exchanges.iter().any(|exchange| matches!(exchange, Exchange::Branch { .. })));
    assert!(!cluster.exchanges.iter().any(|exchange| matches!(exchange, Exchange::Leaves { .. })));
}

#[test]
fn a_relay_that_dies_unnoticed_fails_no_write_and_gets_it_later() {
    for dead in US {
        let mut cluster = two_datacenters(Settings::new(Policy::Siblings));
        cluster.crash(dead, false);
        cluster.wrote(0, Level::EachQuorum, "v", Basis::Blind);
        cluster.run_for(500);
        cluster.boot(dead);
        cluster.nodes.iter_mut().for_each(|node| node.round_at(cluster.now.after(60_000)));
        cluster.run_for(8_000);
        assert_eq!(holders(&cluster).len(), 6);
    }
}

#[test]
fn a_datacenter_without_copies_forwards_the_default_level_and_refuses_local_ones() {
    let mut cluster = two_datacenters(Settings::new(Policy::Siblings).with_copies(factor(&[("us", 3)])));
    cluster.wrote(0, Level::Keyspace, "v", Basis::Blind);
    assert_eq!((holders(&cluster), values(&cluster.get(1, Level::Keyspace))), (US.into(), vec!["v".into()]));
    let Outcome::Failed(Problem::InvalidArgument { field: "level", reason }) =
        cluster.get_outcome(0, Level::LocalQuorum)
    else {
        panic!("a local level was served")
    };
    assert!(
        reason.contains("connect to a node in us") && reason.contains("--copies k:us=3,eu=N"),
        "{reason}"
    );
}

#[test]
fn a_local_scan_takes_one_round_however_another_datacenter_divides_the_ring() {
    let mut cluster =
        two_datacenters(Settings::new(Policy::Siblings).with_copies(factor(&[("eu", 3), ("us", 2)])));
    cluster.wrote(0, Level::Keyspace, "v", Basis::Blind);
    let requests = Rc::new(Cell::new(0));
    let counted = requests.clone();
    cluster.watcher = Box::new(move |_, effect| {
        let is_request =
            matches!(effect, Effect::Send { message: Message::Pages(_, Pages::Request { .. }), .. });
        counted.set(counted.get() + u32::from(is_request));
    });
    assert_eq!((cluster.list(0, Level::LocalQuorum, 10).unwrap(), requests.get()), (vec!["key".into()], 1));
}

#[test]
fn n_goes_up_and_down_with_its_quorums_and_its_conflict_log() {
    let mut cluster = Cluster::new(5);
    cluster.keyspace_with("k", Settings { conflict_log_ms: Some(60_000), ..Settings::new(Policy::Siblings) });
    cluster.run_for(1_000);
    cluster.wrote(0, Level::Keyspace, "v", Basis::Blind);
    for (n, majority) in [(5, 3), (1, 1), (3, 2)] {
        change(&mut cluster, vec![Edit::CopiesInEach("k".into(), n)]);
        for entry in cluster.nodes[4].catalog().keyspaces.values() {
            let Settings { n: stored, r, w, copies, .. } = &entry.settings;
            assert_eq!((*stored, *r, *w, copies), (n, majority, majority, &None), "{}", entry.name);
        }
        assert_eq!(holders(&cluster).len(), n as usize);
        assert_eq!(values(&cluster.get(2, Level::Keyspace)), ["v"]);
    }
    let change = Change { n: Some(5), ..Change::default() };
    let reply = cluster
        .admin_request(0, AdminRequest::UpdateKeyspace { name: "k".into(), change, if_revision: None });
    assert!(format!("{reply:?}").contains("cluster preview --copies k:5"), "{reply:?}");
}

#[test]
fn conditional_writes_succeed_while_their_keys_leave_the_coordinator() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.run_for(1_000);
    commit(&mut cluster, vec![Edit::CopiesInEach("k".into(), 1)]);
    let mut tickets = Vec::new();
    for _ in 0..200 {
        cluster.now = cluster.now.after(50);
        cluster.queue.extend((0..3).map(|node| (node, Event::TimerFired)));
        while let Some((_, event)) = cluster.queue.front() {
            // Writes begin all along the way to a new plan, so that it finds some at every stage.
            let is_consensus = matches!(event, Event::Message { message: Message::Consensus(_), .. });
            for node in (0..3).filter(|_| is_consensus) {
                let ticket = ClientTicket(1_000 + tickets.len() as u64);
                let put = Operation::Put {
                    value: "v".into(),
                    content_type: None,
                    basis: Basis::Absent,
                    request_id: RequestId(u128::from(ticket.0).to_be_bytes()),
                    ttl_ms: None,
                    base: None,
                    merge: Default::default(),
                };
                let request = Request::strict("k".into(), ticket.0.to_string().into(), Level::Quorum, put);
                cluster.queue.push_back((node, Event::Client { ticket, request }));
                tickets.push(ticket);
            }
            let is_delivered = Cell::new(false);
            cluster.run_until(|_| is_delivered.replace(true));
        }
    }
    assert_eq!((settings(&cluster).n, tickets.is_empty()), (1, false));
    for outcome in tickets.iter().map(|ticket| &cluster.outcomes[ticket]) {
        assert!(matches!(outcome, Outcome::Wrote(reply) if reply.siblings == 1), "{outcome:?}");
    }
}

#[test]
fn a_datacenter_is_added_in_two_moves_so_that_keys_cross_once_and_is_removed_again() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.run_for(1_000);
    cluster.wrote(0, Level::All, "v", Basis::Blind);
    let founders = cluster.nodes[0].metadata().layout.members.clone();
    let names = US.map(|_| format!("n{}", cluster.invite_to(0, Some(datacenter("us")))));
    let edits = names.clone().map(Edit::Add).into_iter().chain([copies(&[("default", 3), ("us", 3)])]);
    change(&mut cluster, edits.collect());
    let layout = &cluster.nodes[0].metadata().layout;
    assert_eq!((&layout.members[..3], layout.ended.len()), (&founders[..], 2));
    let last = &layout.ended[0].summary;
    assert!(last.starts_with(&format!("add {}", names[0])) && last.ends_with("; step 2 of 2"), "{last}");
    let copied = |side: [usize; 3]| side.map(|node| cluster.nodes[node].node_services.counters.transfer_keys);
    assert_eq!([EU, US].map(|side| copied(side).iter().sum::<u64>()), [1, 2]);
    assert_eq!(holders(&cluster).len(), 6);
    partition(&mut cluster);
    cluster.wrote(4, Level::LocalQuorum, "w", Basis::Blind);
    cluster.blocked_links.clear();
    let problem = refusal(&mut cluster, names.clone().map(Edit::Leave).into()).to_string();
    assert!(problem.contains("no member of us would be left to hold the copies of k"), "{problem}");
    change(&mut cluster, names.map(Edit::Leave).into_iter().chain([copies(&[("default", 3)])]).collect());
    assert_eq!((holders(&cluster), &settings(&cluster).copies), (EU.into(), &None));
    assert_eq!(cluster.get(0, Level::LocalOne).siblings.len(), 2);
}

#[test]
fn impossible_copies_are_refused_by_name() {
    let mut cluster = two_datacenters(Settings::new(Policy::Siblings));
    let cases = [
        (copies(&[("eu", 3), ("ap", 1)]), "datacenter: there is no datacenter \"ap\"; name one of eu, us"),
        (copies(&[("eu", 4)]), "copies: eu=4 asks for more copies than"),
        (Edit::CopiesInEach("k".into(), 0), "copies: must be 1 to 32"),
        (Edit::CopiesInEach("k".into(), 3), "nothing would change"),
        (Edit::CopiesInEach("other".into(), 2), "there is no keyspace"),
    ];
    for (edit, expected) in cases {
        let problem = refusal(&mut cluster, vec![edit]).to_string();
        assert!(problem.starts_with(expected), "{problem}");
    }
}

#[test]
fn a_silent_datacenter_is_neither_forgotten_nor_lost_until_an_operator_names_it() {
    let mut cluster = Cluster::in_datacenters(&["eu", "eu", "eu", "us", "us"].map(datacenter));
    cluster.keyspace("k", Policy::Siblings);
    cluster.nodes.iter_mut().for_each(|node| node.node_services.config.forget_ms = 5_000);
    cluster.run_for(1_000);
    cluster.wrote(0, Level::Keyspace, "v", Basis::Blind);
    [3, 4].into_iter().for_each(|node| cluster.crash(node, true));
    cluster.run_for(20_000);
    assert!(cluster.nodes[0].metadata().layout.lost.is_empty());
    let problem = refusal(&mut cluster, vec![Edit::Lose("n3".into())]).to_string();
    assert!(problem.contains("--lose-datacenter us"), "{problem}");
    let leave = ["n3", "n4"].map(|name| Edit::Leave(name.into()));
    change(
        &mut cluster,
        [&[Edit::LoseDatacenter(datacenter("us")), copies(&[("eu", 3)])][..], &leave].concat(),
    );
    assert_eq!(cluster.nodes[0].metadata().layout.members.len(), 3);
    assert_eq!(values(&cluster.get(1, Level::All)), ["v"]);
}

#[test]
fn downtime_counts_only_while_most_of_the_same_datacenter_is_up() {
    for is_partitioned in [false, true] {
        let mut cluster =
            Cluster::in_datacenters(&["eu", "eu", "eu", "eu", "us", "us", "us"].map(datacenter));
        cluster.run_for(5_000);
        cluster.crash(6, false);
        // The other two are suspect, but not yet down, when the first is marked down.
        cluster.run_for(1_000);
        [4, 5].into_iter().filter(|_| is_partitioned).for_each(|node| cluster.isolate(node));
        cluster.run_for(10_000);
        let down_ms = cluster.nodes[0].members(cluster.now)[6].down_ms;
        assert_eq!(down_ms == 0, is_partitioned, "{down_ms}");
    }
}

#[test]
fn a_briefly_healed_partition_adds_no_downtime() {
    let mut cluster = Cluster::in_datacenters(&["eu", "eu", "eu", "eu", "us", "us", "us"].map(datacenter));
    cluster.run_for(5_000);
    (4..7).for_each(|node| cluster.isolate(node));
    cluster.run_for(10_000);
    // Only two of the three are heard before the next partition.
    cluster.blocked_links.clear();
    cluster.isolate(6);
    cluster.run_for(3_000);
    for node in [4, 5] {
        assert_eq!(cluster.nodes[0].state_of(cluster.id(node)), MemberState::Up);
        cluster.isolate(node);
    }
    cluster.run_for(10_000);
    assert_eq!(cluster.nodes[0].members(cluster.now)[6].down_ms, 0);
}

#[test]
fn a_replaced_disk_counts_for_local_reads_once_it_equals_its_datacenter() {
    let mut cluster = two_datacenters(Settings { sloppy: false, ..Settings::new(Policy::Siblings) });
    cluster.wrote(0, Level::All, "v", Basis::Blind);
    partition(&mut cluster);
    cluster.crash(1, true);
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.run_for(15_000);
    cluster.crash(2, true);
    assert!(cluster.nodes[1].is_rebuilding());
    for node in [0, 1] {
        assert_eq!(values(&cluster.get(node, Level::LocalQuorum)), ["v"]);
        let outcome = cluster.get_outcome(node, Level::Count(2));
        assert!(
            matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { rebuilding: 1, .. })),
            "{outcome:?}"
        );
    }
}
