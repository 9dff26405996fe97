//! Tests of uptime estimates, and of requests that arrive after their deadline.

use super::*;
use crate::base::id::{ClientTicket, RequestId};
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, Sloppiness, Want};
use crate::model::target::Target;
use crate::protocol::event::{Effect, Effects, Event};
use crate::protocol::message::Message;
use crate::scenario::{Cluster, named};
use bytes::Bytes;

#[test]
fn the_report_with_the_higher_bound_wins() {
    // Boot id, reported uptime, arrival time; then the estimate at 2,000 ms.
    type Report = (u64, u64, u64);
    let rows: [(&[Report], (u64, u64)); 6] = [
        (&[(1, 500, 1_000)], (1, 1_499)),
        // The second report was delayed by 300 ms more.
        (&[(1, 500, 1_000), (1, 700, 1_500)], (1, 1_499)),
        (&[(1, 500, 1_000), (1, 1_100, 1_500)], (1, 1_599)),
        // The first report is old, and the member's machine was frozen since.
        (&[(1, 90_000, 0), (1, 90_100, 15_000)], (1, 90_100)),
        // A new boot replaces the estimate.
        (&[(1, 500, 1_000), (2, 3, 1_900)], (2, 102)),
        (&[(1, u64::MAX, 0)], (1, u64::MAX)),
    ];
    for (words, (boot_id, running_ms)) in rows {
        let mut known = None;
        words.iter().for_each(|(boot_id, told, at)| UptimeEstimate::update(&mut known, *boot_id, *told, *at));
        let at_ms = words.last().map_or(0, |word| word.2).max(2_000);
        assert_eq!(known.unwrap().uptime(at_ms), Uptime { boot_id, running_ms }, "{words:?}");
    }
}

fn put(level: Level, until: Option<Uptime>) -> Request {
    Request {
        keyspace: "k".to_owned(),
        key: Bytes::from_static(b"key"),
        level,
        sloppiness: Sloppiness::Keyspace,
        timeout_ms: Some(1_000),
        until,
        retry_of_ms_ago: None,
        may_be_retry: false,
        lead_ms: None,
        store_by_ms: None,
        entry: None,
        session: None,
        operation: Operation::Put {
            value: Bytes::from_static(b"v"),
            content_type: None,
            basis: Basis::Blind,
            request_id: RequestId([9; 16]),
            ttl_ms: None,
            base: None,
            merge: Default::default(),
        },
    }
}

const TICKET: ClientTicket = ClientTicket(1_000);

/// Returns a node's immediate effects for a client request.
fn begin(cluster: &mut Cluster, node: usize, request: Request) -> Effects {
    let mut effects = Effects::new();
    let now = cluster.now;
    cluster.nodes[node].handle(now, Event::Client { ticket: TICKET, request }, &mut effects);
    effects
}

/// Performs those effects, runs the cluster, and returns the request's outcome.
fn end(cluster: &mut Cluster, node: usize, effects: Effects) -> Option<Outcome> {
    effects.into_iter().for_each(|effect| cluster.perform(node, effect));
    cluster.run();
    cluster.outcomes.remove(&TICKET)
}

fn is_late(outcome: Option<Outcome>) -> bool {
    matches!(outcome, Some(Outcome::Failed(Problem::Late)))
}

fn policies() -> [Policy; 4] {
    [Policy::Lww, Policy::Siblings, Policy::Resolver(named("union")), Policy::Lattice(named("join"))]
}

fn is_empty(cluster: &Cluster) -> bool {
    let objects = |disk: &std::collections::BTreeMap<Bytes, crate::protocol::event::Record>| {
        disk.keys().filter(|key| crate::model::storage_key::parse_object(key).is_some()).count()
    };
    cluster.disks.iter().all(|disk| objects(disk) == 0)
}

#[test]
fn a_write_that_comes_when_its_sender_has_given_it_up_is_refused_and_stores_nothing() {
    for policy in policies() {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("k", policy);
        cluster.run_for(500);
        let now = cluster.nodes[0].uptime();
        let rows = [
            (None, false),
            (Some(now), false),
            (Some(Uptime { running_ms: now.running_ms - 1, ..now }), true),
            (Some(Uptime { boot_id: now.boot_id ^ 1, running_ms: u64::MAX }), true),
        ];
        for (until, late) in rows.into_iter().rev() {
            let effects = begin(&mut cluster, 0, put(Level::All, until));
            let outcome = end(&mut cluster, 0, effects);
            assert_eq!(is_late(outcome.clone()), late, "{until:?}: {outcome:?}");
            assert_eq!(is_empty(&cluster), late, "{until:?}");
        }
    }
}

#[test]
fn a_write_whose_node_stands_still_before_it_has_a_dot_is_refused_and_stores_nothing() {
    // A register without a plugin gets its dot at once.
    for policy in policies().into_iter().skip(1) {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("k", policy);
        let effects = begin(&mut cluster, 0, put(Level::All, None));
        assert!(is_empty(&cluster));
        let past_its_time = cluster.nodes[0].uptime().running_ms + 1_001;
        cluster.nodes[0].set_time(past_its_time, cluster.now);
        let outcome = end(&mut cluster, 0, effects);
        assert!(is_late(outcome) && is_empty(&cluster));
    }
}

#[test]
fn a_forwarded_write_says_until_when_in_the_time_of_the_node_that_it_goes_to() {
    for late_ms in [0, 1, 1_000] {
        let mut cluster = Cluster::new(5);
        cluster.keyspace("k", Policy::Siblings);
        let entry = cluster.nodes[0].metadata_service.by_name("k").expect("it was just made");
        let token = crate::model::target::Target::new(entry, &Bytes::from_static(b"key")).token;
        let primaries = cluster.nodes[0].ring().primaries(token, 3);
        let from = (0..5).find(|node| !primaries.contains(&cluster.id(*node))).expect("two are none");
        cluster.run_for(500);
        let deadline =
            Some(cluster.nodes[from].uptime()).map(|m| Uptime { running_ms: m.running_ms + 700, ..m });
        let mut effects = begin(&mut cluster, from, put(Level::All, deadline));
        let forwarded = effects.iter().find_map(|effect| match effect {
            Effect::Send { to, message: Message::Forward { request, .. } } => {
                Some((*to, request.until.unwrap()))
            }
            _ => None,
        });
        let (to, until) = forwarded.expect("it is forwarded");
        let to = cluster.index(to);
        let told = cluster.nodes[to].uptime();
        assert_eq!(until.boot_id, told.boot_id);
        let slack_ms = told.running_ms + 700 - until.running_ms;
        assert!(
            slack_ms <= 250,
            "it errs to the early side, and not by more than a round of gossip: {slack_ms}"
        );
        cluster.nodes[to].set_time(until.running_ms + late_ms, cluster.now);
        let outcome = end(&mut cluster, from, std::mem::take(&mut effects));
        assert_eq!(is_late(outcome), late_ms > 0);
        assert_eq!(is_empty(&cluster), late_ms > 0);
    }
}

#[test]
fn another_members_deadlines_hold() {
    // How far `until` and `store_by_ms` are ahead, and whether the write is late.
    let rows = [
        (-1, None, true),
        (50_000_000, None, true),
        (900, Some(-1), true),
        (900, Some(50), false),
        (50, None, false),
    ];
    // Each node has another uptime.
    for other in [0, 2] {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("k", Policy::Lww);
        cluster.run_for(1_000);
        let now = cluster.nodes[other].uptime();
        let ahead = |ms: i64| now.running_ms.saturating_add_signed(ms);
        for (until_ms, store_by_ms, late) in rows {
            let request = put(Level::All, Some(Uptime { running_ms: ahead(until_ms), ..now }));
            let outcome = cluster.call(1, Request { store_by_ms: store_by_ms.map(ahead), ..request });
            assert_eq!(
                (is_late(Some(outcome)), is_empty(&cluster)),
                (late, late),
                "{until_ms} {store_by_ms:?}"
            );
        }
    }
}

/// Returns a cluster of four, the key's first primary, and the node that is no primary.
fn with_forwarder(policy: Policy) -> (Cluster, usize, usize) {
    let mut cluster = Cluster::new(4);
    cluster.keyspace("k", policy);
    cluster.run_for(1_000);
    let cluster_view = cluster.nodes[0].cluster_view();
    let target = Target::new(cluster_view.metadata_service.by_name("k").unwrap(), &cluster.key);
    let primaries = cluster_view.primaries(&target);
    let first = cluster.index(primaries[0]);
    let forwarder = (0..4).find(|node| !primaries.contains(&cluster.id(*node))).unwrap();
    (cluster, first, forwarder)
}

fn put_stored_within(cluster: &Cluster, node: usize, ms: u64) -> Request {
    let now = cluster.nodes[node].uptime();
    let until = Uptime { running_ms: now.running_ms + 1_000, ..now };
    Request { store_by_ms: Some(now.running_ms + ms), ..put(Level::Quorum, Some(until)) }
}

#[test]
fn no_dot_is_issued_after_store_by() {
    for policy in policies().into_iter().skip(1).chain([Policy::Atomic]) {
        let (mut cluster, first, _) = with_forwarder(policy);
        let request = put_stored_within(&cluster, first, 550);
        let effects = begin(&mut cluster, first, request);
        cluster.now = cluster.now.after(551);
        assert!(is_late(end(&mut cluster, first, effects)));
        assert!(cluster.get(first, Level::Quorum).siblings.is_empty());
    }
}

#[test]
fn a_forwarder_leaves_a_silent_node_after_store_by() {
    for policy in policies().into_iter().chain([Policy::Atomic]) {
        let (mut cluster, first, forwarder) = with_forwarder(policy);
        cluster.holds = |_, message| matches!(message, Message::Forward { .. });
        cluster.stopped.insert(first);
        let ticket = cluster.send(forwarder, put_stored_within(&cluster, forwarder, 650));
        cluster.run_for(650);
        assert_eq!(cluster.outcomes.get(&ticket), None);
        cluster.run_for(100);
        assert!(matches!(cluster.outcomes[&ticket], Outcome::Failed(Problem::Uncertain { .. })));

        cluster.stopped.clear();
        cluster.release();
        assert!(is_empty(&cluster));
    }
}

#[test]
fn a_forwarded_read_moves_on() {
    let (mut cluster, first, forwarder) = with_forwarder(Policy::Siblings);
    cluster.stopped.insert(first);
    let operation = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
    let ticket = cluster.send(forwarder, Request { operation, ..put(Level::Quorum, None) });
    cluster.run_for(650);
    assert!(matches!(cluster.outcomes[&ticket], Outcome::Got(_)));
}

#[test]
fn a_stalled_disk_delays_no_write() {
    for via in 0..4 {
        let (mut cluster, first, _) = with_forwarder(Policy::Atomic);
        let stalled = cluster.id(first);
        cluster.hung_disks.insert(first);
        cluster.nodes.iter_mut().for_each(|node| node.set_stalled_disks([stalled].into()));
        let ticket = cluster.send(via, put(Level::Quorum, None));
        assert!(matches!(cluster.outcomes[&ticket], Outcome::Wrote(_)));
    }
}
