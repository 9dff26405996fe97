//! Scenario tests of reads during which a deleted key is repaired and collected.

use super::{GETS_MAX, Pages};
use crate::base::id::RequestId;
use crate::base::key;
use crate::base::record::Record;
use crate::model::catalog::Policy;
use crate::model::request::{
    Basis, KeyExport, Level, Operation, Outcome, Request, SCAN_BYTES_MAX, Scan, ScanReply, Show, Want,
};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, named, values};
use crate::services::tombstone_gc::{GcMarkers, TombstoneGcMessage};
use bytes::Bytes;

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
    // A read must not depend on the marker, which a later round may replace.
    cluster.nodes[reader].tombstone_gc.gc_markers = GcMarkers::default();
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

fn item(number: usize) -> Bytes {
    key::joined(b"key", format!("{number:03}").as_bytes()).unwrap()
}

/// Scans `items` keys that only the coordinator has in the first round. In the second, it replies with a version
/// that is replaced by `versions` others and collected before its peers reply. The scan ends with a key that has
/// two versions and does not change.
fn race_second_round(show: Show, items: usize, versions: usize) -> ScanReply {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    let keyspace = cluster.nodes[0].catalog().keyspaces["k"].id;
    let steady = storage_key::object(keyspace, b"key");
    cluster.wrote(1, Level::All, "old", Basis::Blind);
    let outdated = cluster.disks[0][&steady].clone();
    // The later states lack the old dot, as they do once it is collected.
    for disk in &mut cluster.disks {
        disk.remove(&steady);
    }
    let mut states = vec![None];
    for (node, value) in [(2, "new"), (0, "two")] {
        cluster.wrote(node, Level::All, value, Basis::Blind);
        states.push(cluster.disks[0].get(&steady).cloned());
    }
    let store = |cluster: &mut Cluster, node: usize, state: Option<&Record>| {
        for number in 0..items {
            let object = storage_key::object(keyspace, &item(number));
            match state {
                Some(record) => cluster.disks[node].insert(object, record.clone()),
                None => cluster.disks[node].remove(&object),
            };
        }
    };

    // A value that both rounds find may be shown, because its delete is then concurrent with the scan.
    store(&mut cluster, 0, if versions == 0 { states[1].as_ref() } else { Some(&outdated) });
    cluster.holds = |_, message| matches!(message, Message::Pages(_, Pages::Request { .. }));
    // A backward listing of conflicts skips no slots, so every kind of scan takes the same rounds.
    let scan = Operation::Scan(Scan { limit: 10, backwards: true, show, ..Scan::default() });
    let ticket = cluster.send(0, Request::strict("k".into(), "key".into(), Level::All, scan));
    cluster.run();
    store(&mut cluster, 0, Some(&outdated));
    cluster.queue.extend(cluster.held.drain(..));
    cluster.run();
    assert_eq!(cluster.held.len(), 2);
    for node in 0..3 {
        store(&mut cluster, node, states[versions].as_ref());
    }
    cluster.release();
    let outcome = cluster.outcomes.remove(&ticket).expect("all replicas have replied");
    let Outcome::Scanned(page) = outcome else { panic!("{outcome:?}") };
    page
}

#[test]
fn a_second_round_revives_no_key() {
    for show in [Show::Keys, Show::Values { bytes_max: SCAN_BYTES_MAX }] {
        for (versions, expected) in [(0, vec![Bytes::from("key")]), (1, vec![item(0), "key".into()])] {
            let page = race_second_round(show, 1, versions);
            let keys = page.pieces.iter().map(|piece| Bytes::copy_from_slice(piece.first_key()));
            assert_eq!(Vec::from_iter(keys), expected, "{show:?}");
        }
    }
}

#[test]
fn a_second_round_exports_no_old_state() {
    for show in [Show::Digests, Show::States { bytes_max: SCAN_BYTES_MAX / 2 }] {
        assert_eq!(race_second_round(show, 1, 0).states[0], KeyExport::unread(item(0)));
    }
}

#[test]
fn a_second_round_counts_no_old_version() {
    for (versions, expected) in [(0, (1, 2, 1)), (1, (2, 3, 1)), (2, (2, 4, 2))] {
        let ScanReply { counts, pieces, .. } = race_second_round(Show::Counts, 1, versions);
        assert_eq!((counts.keys, counts.versions, counts.conflicts), expected);
        assert!(pieces.is_empty());
    }
}

#[test]
fn a_second_round_invents_no_conflict() {
    let steady = (Bytes::from("key"), 2);
    for (versions, expected) in [(1, vec![steady.clone()]), (2, vec![(item(0), 2), steady])] {
        let page = race_second_round(Show::Conflicts, 1, versions);
        assert_eq!(Vec::from_iter(page.conflicts.into_iter().map(|it| (it.key, it.versions))), expected);
    }
}

#[test]
fn a_count_ends_with_its_last_get() {
    let page = race_second_round(Show::Counts, GETS_MAX + 1, 1);
    assert_eq!((page.counts.keys, page.counts.conflicts), (GETS_MAX as u64, 0));
    assert!(page.next.is_some());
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

#[test]
fn a_slow_inspection_revives_no_key() {
    let outcome = read_across_collection(Policy::Siblings, "key", Operation::Inspect, true);
    let Outcome::Inspected(found) = outcome else { panic!("{outcome:?}") };
    assert!(found.copies.iter().all(|(_, copy)| copy.is_ok()));
    assert!(!found.joined.is_live(found.viewed_at));
}
