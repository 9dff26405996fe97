//! Scenario tests of reads during which a deleted key is repaired and collected.

use crate::base::id::RequestId;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome, Request, SCAN_BYTES_MAX, Scan, Show, Want};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, named, values};
use crate::services::tombstone_gc::TombstoneGcMessage;

/// Reads an outdated value at the coordinator, and the other replicas once they have collected its tombstone.
fn read_across_collection(
    policy: Policy,
    key: &'static str,
    read: Operation,
    is_close_lost: bool,
) -> Outcome {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy);
    // The first primary coordinates the collection, and so cannot miss its `Close`.
    let target = Target::new(cluster.nodes[0].metadata_service.by_name("k").expect("it exists"), b"key");
    let reader = cluster.index(cluster.nodes[0].replica_map(&target.entry).primaries(target.token)[1]);
    cluster.wrote(1, Level::All, "v", Basis::Blind);
    let mut outdated = cluster.disks[reader].clone();
    outdated.retain(|key, _| storage_key::parse_object(key).is_some());
    assert_eq!(outdated.len(), 1);
    let basis = Basis::Context(cluster.get(1, Level::All).context);
    let outcome = cluster.request(1, Level::All, Operation::Delete { basis, request_id: RequestId([9; 16]) });
    assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
    let mut repaired = cluster.disks[reader].clone();
    repaired.retain(|key, _| outdated.contains_key(key));

    cluster.disks[reader].extend(outdated);
    cluster.holds = |_, message| {
        matches!(
            message,
            Message::Pages(..)
                | Message::Read { .. }
                | Message::TombstoneGc(_, TombstoneGcMessage::Close { .. })
        )
    };
    let request = Request::strict("k".into(), key.into(), Level::All, read);
    let ticket = cluster.send(reader, Request { timeout_ms: Some(60_000), ..request });
    cluster.run();
    assert_eq!(cluster.held.len(), 2);
    cluster.disks[reader].extend(repaired);
    cluster.run_for(8_000);
    let mut later = cluster.held.split_off(2);
    later.retain(|(to, _)| !is_close_lost || *to != reader);
    cluster.queue.extend(later);
    cluster.run();
    let copies = cluster.disks.iter().filter(|disk| disk.contains_key(&target.storage_key));
    assert_eq!(copies.count(), usize::from(is_close_lost));
    cluster.release();
    cluster.outcomes.remove(&ticket).expect("all replicas have replied")
}

#[test]
fn a_slow_scan_revives_no_key() {
    for (partition, backwards, show) in [
        ("", false, Show::Keys),
        ("", false, Show::Counts),
        ("", false, Show::States { bytes_max: SCAN_BYTES_MAX / 2 }),
        ("key", true, Show::Values { bytes_max: SCAN_BYTES_MAX }),
    ] {
        let scan = Operation::Scan(Scan { limit: 10, backwards, show, ..Scan::default() });
        let outcome = read_across_collection(Policy::Siblings, partition, scan, false);
        let Outcome::Scanned(page) = outcome else { panic!("{outcome:?}") };
        assert!(page.pieces.is_empty() && page.states.is_empty() && page.counts.keys == 0, "{page:?}");
        assert!(page.next.is_none());
    }
}

#[test]
fn a_slow_scan_revives_no_version() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    let key = storage_key::object(cluster.nodes[0].catalog().keyspaces["k"].id, b"key");
    cluster.wrote(1, Level::All, "old", Basis::Blind);
    let outdated = cluster.disks[0][&key].clone();
    // The new state lacks the old dot, as it does once that dot's actor is retired.
    for disk in &mut cluster.disks {
        disk.remove(&key);
    }
    cluster.wrote(2, Level::All, "new", Basis::Blind);
    let repaired = cluster.disks[0].insert(key.clone(), outdated).expect("it was written");

    cluster.holds = |_, message| matches!(message, Message::Pages(..));
    let scan = Operation::Scan(Scan { limit: 10, show: Show::Counts, ..Scan::default() });
    let ticket = cluster.send(0, Request::strict("k".into(), "".into(), Level::All, scan));
    cluster.run();
    assert_eq!(cluster.held.len(), 2);
    cluster.disks[0].insert(key, repaired);
    cluster.release();
    let outcome = cluster.outcomes.remove(&ticket).expect("all replicas have replied");
    let Outcome::Scanned(page) = outcome else { panic!("{outcome:?}") };
    assert_eq!((page.counts.keys, page.counts.versions), (1, 1));
}

#[test]
fn a_slow_get_revives_no_key() {
    for policy in [Policy::Siblings, Policy::Lww, Policy::Lattice(named("join"))] {
        for is_close_lost in [false, true] {
            let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
            let outcome = read_across_collection(policy.clone(), "key", get, is_close_lost);
            assert!(matches!(&outcome, Outcome::Got(reply) if values(reply).is_empty()), "{outcome:?}");
        }
    }
}
