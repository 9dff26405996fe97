//! Scenario tests of scans and counts of a keyspace that has far fewer keys than the ring has tokens.

use super::Pages;
use crate::base::id::RequestId;
use crate::base::ring::Datacenter;
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::request::{
    Basis, Level, Operation, Outcome, Problem, Request, SCAN_BYTES_MAX, SCAN_KEYS_MAX, Scan, Segment, Show,
};
use crate::model::storage_key;
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, named};
use bytes::Bytes;

const KEYS: usize = 100;
const MESSAGES_MAX: usize = 1_000;
/// The serial round trips of one segment.
const ROUND_TRIPS_MAX: usize = 8;
const BACKUP_SEGMENTS: u32 = 8;
const VALUES: Show = Show::Values { bytes_max: SCAN_BYTES_MAX };

fn filled(cluster: Cluster, keys: usize, value: &str) -> Cluster {
    filled_as(cluster, Policy::Siblings, keys, value)
}

fn filled_as(mut cluster: Cluster, policy: Policy, keys: usize, value: &str) -> Cluster {
    cluster.keyspace("k", policy);
    cluster.run_for(1_000);
    for number in 0..keys {
        cluster.key = format!("key {number}").into();
        cluster.wrote(0, Level::Keyspace, value, Basis::Blind);
    }
    cluster
}

#[derive(Debug, Default)]
struct Cost {
    keys: usize,
    messages: usize,
    bytes: usize,
    /// The most serial round trips of any page.
    round_trips: usize,
}

/// Reads the first page of each segment, over links that all have the same delay.
fn cost(cluster: &mut Cluster, level: Level, show: Show, segments: u32) -> Cost {
    let mut cost = Cost::default();
    cluster.holds = |_, _| true;
    for index in 0..segments {
        let segment = Segment { index, count: segments };
        let scan = Operation::Scan(Scan { limit: SCAN_KEYS_MAX, show, segment, ..Scan::default() });
        let ticket = cluster.send(0, Request::strict("k".into(), Bytes::new(), level, scan));
        let mut hops: usize = 0;
        while !cluster.held.is_empty() {
            for (to, event) in std::mem::take(&mut cluster.held) {
                if let Event::Message { message, .. } = &event {
                    cost.messages += 1;
                    cost.bytes += message.encode().len();
                }
                cluster.queue.push_back((to, event));
            }
            cluster.run();
            hops += 1;
        }
        let Some(Outcome::Scanned(page)) = cluster.outcomes.remove(&ticket) else { panic!("no page") };
        let states = page.states.iter().filter(|state| state.record.is_some() || show == Show::Digests);
        cost.keys += page.items().len() + states.count() + page.counts.keys as usize;
        cost.round_trips = cost.round_trips.max(hops.div_ceil(2));
    }
    cluster.release();
    println!("{level:?}, {show:?}, {segments} segments: {cost:?}");
    cost
}

fn assert_cheap(cluster: Cluster, level: Level) {
    let mut cluster = filled(cluster, KEYS, "v");
    for (level, show, segments) in [
        (level, Show::Keys, 1),
        (level, Show::Counts, 1),
        (level, Show::KeptCounts, 1),
        (level, VALUES, 1),
        (Level::All, Show::States { bytes_max: SCAN_BYTES_MAX / 2 }, BACKUP_SEGMENTS),
        (Level::All, Show::Digests, BACKUP_SEGMENTS),
    ] {
        let cost = cost(&mut cluster, level, show, segments);
        assert_eq!(cost.keys, KEYS, "{show:?}");
        assert!(cost.messages < MESSAGES_MAX && cost.round_trips <= ROUND_TRIPS_MAX, "{show:?}: {cost:?}");
    }
}

#[test]
fn few_keys_cost_few_messages() {
    assert_cheap(Cluster::new(8), Level::Quorum);
}

#[test]
fn few_keys_cost_few_wan_round_trips() {
    let names = ["eu", "eu", "eu", "eu", "us", "us", "us", "us"];
    let datacenters = names.map(|name| name.parse::<Datacenter>().unwrap());
    assert_cheap(Cluster::in_datacenters(&datacenters), Level::EachQuorum);
}

/// A fresh `lww` key must be read to be counted, which takes a request for its run but none for the empty ones.
#[test]
fn other_policies_cost_few_messages() {
    for policy in
        [Policy::Lww, Policy::Resolver(named("union")), Policy::Lattice(named("join")), Policy::Atomic]
    {
        println!("{policy:?}");
        let mut cluster = filled_as(Cluster::new(8), policy, KEYS, "v");
        for show in [Show::KeptCounts, Show::Keys] {
            let cost = cost(&mut cluster, Level::Keyspace, show, 1);
            assert!(cost.keys == KEYS && cost.messages < MESSAGES_MAX, "{show:?}: {cost:?}");
        }
    }
}

#[test]
fn large_values_are_not_read_ahead() {
    const VALUE_BYTES: usize = 50_000;
    let mut cluster = filled(Cluster::new(5), 5, &"v".repeat(VALUE_BYTES));
    let cost = cost(&mut cluster, Level::Quorum, Show::Values { bytes_max: 10_000 }, 1);
    assert!(
        cost.keys == 1 && cost.bytes < 2 * VALUE_BYTES && cost.round_trips <= ROUND_TRIPS_MAX,
        "{cost:?}"
    );
}

#[test]
fn one_empty_replica_hides_no_key() {
    let mut cluster = filled(Cluster::new(5), 20, "v");
    let expected = cluster.list(0, Level::All, 100).unwrap();
    assert_eq!(expected.len(), 20);
    // Only the coordinator, which lacks every key, and one other node read ahead.
    cluster.disks[0].retain(|key, _| storage_key::parse_object(key).is_none());
    cluster.holds = |to, message| to > 1 && matches!(message, Message::Pages(_, Pages::ReadAhead(_)));
    assert_eq!(cluster.list(0, Level::Quorum, 100), Ok(expected));
    assert!(!cluster.held.is_empty());
}

#[test]
fn an_old_buffer_revives_no_key() {
    const DELETED: usize = 10;
    let mut cluster = filled(Cluster::new(5), DELETED, "v");
    let mut outdated = cluster.disks[0].clone();
    outdated.retain(|key, _| storage_key::parse_object(key).is_some());
    assert!(!outdated.is_empty());
    for number in 0..DELETED {
        cluster.key = format!("key {number}").into();
        let basis = Basis::Context(cluster.get(0, Level::All).context);
        let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
        let outcome = cluster.request(0, Level::All, Operation::Delete { basis, request_id });
        assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
    }
    // The coordinator has missed the deletes, and is the first to read ahead.
    cluster.disks[0].extend(outdated);
    cluster.holds = |to, message| to != 0 && matches!(message, Message::Pages(..));
    let scan = Operation::Scan(Scan { limit: SCAN_KEYS_MAX, show: Show::Keys, ..Scan::default() });
    let ticket = cluster.send(0, Request::strict("k".into(), Bytes::new(), Level::Quorum, scan));
    let reads_ahead = |(_, event): &(usize, Event)| {
        matches!(event, Event::Message { message: Message::Pages(_, Pages::ReadAhead(_)), .. })
    };
    while !cluster.held.iter().any(reads_ahead) {
        assert!(!cluster.held.is_empty());
        cluster.queue.extend(std::mem::take(&mut cluster.held));
        cluster.run();
    }
    // Repair and collection remove the keys before the others read.
    for disk in &mut cluster.disks {
        disk.retain(|key, _| storage_key::parse_object(key).is_none());
    }
    cluster.release();
    let Some(Outcome::Scanned(page)) = cluster.outcomes.remove(&ticket) else { panic!("no page") };
    assert_eq!(page.items().len(), 0);
    assert!(page.next.is_none());
}

#[test]
fn a_damaged_range_is_not_empty() {
    let mut cluster = filled(Cluster::new(5), 0, "v");
    let (first, last) = Segment { index: 1, count: 16 }.slots();
    cluster.damage[1].push(storage_key::slots(KeyspaceEntry::id_of("k"), first, last));
    cluster.holds = |_, message| matches!(message, Message::Scrub(..) | Message::Tree(..));
    let refused = cluster.list(0, Level::All, 100);
    assert!(matches!(refused, Err(Problem::NotEnoughReplicas { needed: 3, .. })), "{refused:?}");
    assert_eq!(cluster.list(0, Level::Quorum, 100), Ok(Vec::new()));
}

#[test]
fn a_rebuilding_node_promises_nothing() {
    let mut cluster = filled(Cluster::new(5), 20, "v");
    cluster.holds = |_, message| {
        matches!(message, Message::Tree(..) | Message::Transfer(..) | Message::Pages(_, Pages::Ahead(_)))
    };
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.run_for(3_000);
    assert!(cluster.nodes[1].is_rebuilding());
    let scan = Scan { limit: 100, segment: Segment { index: 0, count: 16 }, ..Scan::default() };
    cluster.scan(0, Level::Quorum, "", scan).unwrap();
    let mut senders = Vec::new();
    for (_, event) in &cluster.held {
        if let Event::Message { from, message: Message::Pages(..) } = event {
            senders.push(cluster.index(*from));
        }
    }
    senders.sort_unstable();
    assert_eq!(senders, [2, 3, 4]);
}
