//! Tests of nodes that migrate separately, from different records, and then meet.

use super::*;
use crate::base::wire::Writer;
use crate::cluster::membership::RejoinReason;
use crate::model::boot::Identity;
use crate::model::boot_info::MemberRecord;
use crate::model::catalog::{KeyspaceEntry, Policy, Settings};
use crate::model::version::{DotSet, KeyState, ValidationStatus, codec, context};
use crate::protocol::admin::AdminRequest;
use crate::scenario::Cluster;
use bytes::BufMut;
use std::collections::BTreeMap;

/// A keyspace of format 1: its name, its sibling limit, and the time of its revision.
type OldKeyspace = (&'static str, u64, u64);

fn old_catalog(keyspaces: &[OldKeyspace]) -> Record {
    let mut b = BytesMut::from(&[1, keyspaces.len() as u8][..]);
    for (name, siblings_max, millis) in keyspaces {
        b.bytes(name.as_bytes());
        // n, r, w and the limit; policy, configuration, deletes, durability; a write-back delay that is too long today; TTL, key
        // rate, sloppy, epoch; the stamp.
        let numbers = [3, 2, 2, *siblings_max, 0, 0, 0, 0, u64::from(u32::MAX), 0, 0, 1, 1, *millis, 0];
        numbers.into_iter().for_each(|number| b.varint(number));
        b.put_u64(7);
    }
    b.varint(0);
    Record { head: Bytes::new(), body: b.freeze() }
}

fn old_members(disk: &BTreeMap<Bytes, Record>, forgotten: Option<(NodeId, DiskId)>) -> Record {
    let records = disk.iter().filter(|(key, _)| storage_key::member_of(key).is_some());
    let members: BTreeMap<_, _> =
        records.flat_map(|(_, record)| MemberRecord::decode(record.body.clone()).unwrap().members).collect();
    let mut b = BytesMut::from(&[1, members.len() as u8][..]);
    for member in members.values() {
        member.entry.put(&mut b);
        b.varint(member.down_ms);
    }
    b.varint(forgotten.iter().len() as u64);
    forgotten.into_iter().flat_map(|(node, disk)| [node.0, disk.0]).for_each(|word| b.put_u64(word));
    Record { head: Bytes::new(), body: b.freeze() }
}

fn identity(cluster: &Cluster, node: usize) -> Identity {
    cluster.nodes[node].membership.identity().now().clone()
}

/// Three stopped nodes that have each migrated one of these catalogs. Nodes 0 and 1 may have forgotten the disk of node 2.
fn migrated(catalogs: [&[OldKeyspace]; 3], forget: bool) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.run_for(5_000);
    let (members, forgotten) = (cluster.members_mut().to_vec(), (cluster.id(2), identity(&cluster, 2).disk));
    (0..3).for_each(|node| cluster.crash(node, true));
    for (node, keyspaces) in catalogs.into_iter().enumerate() {
        let stored = Stored {
            identity: Some(Record { head: vec![OLD_IDENTITY_FORMAT].into(), body: Bytes::new() }),
            catalog: (!keyspaces.is_empty()).then(|| old_catalog(keyspaces)),
            catalog_is_damaged: false,
            members: Some(old_members(&cluster.disks[node], (forget && node != 2).then_some(forgotten))),
        };
        let (from, to) = storage_key::members_all();
        cluster.disks[node].retain(|key, _| !(&from..&to).contains(&key));
        let migration = Migration::of(stored).expect("old records").expect("a migration");
        assert!(migration.fits(cluster.id(node), &members));
        for op in migration.finish(&members, identity(&cluster, node).disk, Vec::new()) {
            let WriteOp::Put { key, record } = op else { unreachable!("a migration only puts") };
            cluster.disks[node].insert(key, record);
        }
    }
    cluster
}

fn boot(cluster: &mut Cluster, node: usize) {
    cluster.boot(node);
    if let Some(record) = cluster.disks[node].get(&storage_key::inherited()).cloned() {
        cluster.nodes[node].inherit(inherited(record).expect("valid metadata"));
    }
}

/// Returns the keyspaces with their sibling limits, once all nodes have the same metadata.
fn agreed(cluster: &mut Cluster) -> Vec<(String, u32)> {
    cluster.run_for(30_000);
    for node in 0..3 {
        assert_eq!(cluster.nodes[node].metadata(), cluster.nodes[0].metadata());
        assert!(!cluster.disks[node].contains_key(&storage_key::inherited()));
        assert!(cluster.nodes[node].metadata_log().forked.is_empty());
    }
    assert!(cluster.empty.is_empty(), "a disk was set aside");
    let catalog = &cluster.nodes[0].metadata().catalog;
    let context_keys = &catalog.cluster_settings.as_ref().expect("it is finalized").context_keys;
    assert!(context_keys.iter().any(|key| key.id == 0), "old contexts must stay valid");
    let keyspaces = catalog.keyspaces.values().filter(|entry| entry.is_visible());
    assert!(
        keyspaces.clone().all(|entry| catalog.keyspaces.contains_key(&KeyspaceEntry::log_name(&entry.name)))
    );
    keyspaces.map(|entry| (entry.name.clone(), entry.settings.siblings_max)).collect()
}

#[test]
fn unequal_catalogs_are_joined_in_whatever_order_the_nodes_start() {
    // Format 1 allows a name that begins with a hyphen.
    let catalogs: [&[OldKeyspace]; 3] =
        [&[("both", 5, 10), ("-left", 6, 11)], &[("both", 7, 12), ("right", 8, 9)], &[]];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut cluster = migrated(catalogs, false);
        for node in order {
            boot(&mut cluster, node);
            cluster.run_for(3_000);
        }
        let expected = [("-left".into(), 6), ("both".into(), 7), ("right".into(), 8)];
        assert_eq!(agreed(&mut cluster), expected, "{order:?}");
        (0..3).for_each(|node| boot(&mut cluster, node));
        assert_eq!(agreed(&mut cluster), expected, "after a restart");
    }
}

#[test]
fn a_majority_migrates_and_the_later_entries_of_the_last_node_still_win() {
    let mut cluster = migrated([&[("k", 5, 10)], &[], &[("k", 7, 12), ("late", 6, 1)]], false);
    (0..2).for_each(|node| boot(&mut cluster, node));
    cluster.run_for(30_000);
    let catalog = &cluster.nodes[1].metadata().catalog;
    assert!(
        catalog.finalized().is_some() && catalog.keyspaces["k"].settings.siblings_max == 5,
        "{catalog:?}"
    );
    boot(&mut cluster, 2);
    assert_eq!(agreed(&mut cluster), [("k".into(), 7), ("late".into(), 6)]);
}

#[test]
fn an_empty_disk_does_not_vote_on_the_first_decree() {
    let catalog: &[OldKeyspace] = &[("k", 5, 10)];
    let mut cluster = migrated([catalog; 3], false);
    cluster.disks[1].clear();
    (0..2).for_each(|node| boot(&mut cluster, node));
    cluster.run_for(30_000);
    assert_eq!(cluster.nodes[0].metadata().head.version, FIRST_VERSION);
    boot(&mut cluster, 2);
    assert_eq!(agreed(&mut cluster), [("k".into(), 5)]);
}

#[test]
fn a_node_that_proposes_late_adds_its_entries_and_undoes_no_change() {
    let mut cluster = migrated([&[], &[], &[("k", 5, u64::MAX >> 1), ("late", 6, 1)]], false);
    (0..2).for_each(|node| boot(&mut cluster, node));
    let settings = Settings { siblings_max: 9, ..Settings::new(Policy::Siblings) };
    cluster.run_for(10_000);
    cluster.admin_request(
        0,
        AdminRequest::CreateKeyspace { name: "k".into(), settings, allow_unlawful_plugin: false },
    );
    cluster.run_for(10_000);
    boot(&mut cluster, 2);
    cluster.run_for(10_000);
    let limit = |name: &str| cluster.nodes[0].metadata().catalog.keyspaces[name].settings.siblings_max;
    assert_eq!((limit("k"), limit("late")), (9, 6));
}

#[test]
fn a_disk_that_was_forgotten_stays_forgotten() {
    let catalog: &[OldKeyspace] = &[("k", 5, 10)];
    let mut cluster = migrated([catalog; 3], true);
    [2, 0, 1].into_iter().for_each(|node| boot(&mut cluster, node));
    cluster.run_for(30_000);
    assert_eq!(cluster.empty, [(2, RejoinReason::Forgotten)]);
}

#[test]
fn an_earlier_loss_does_not_delay_serving() {
    let catalog: &[OldKeyspace] = &[("k", 5, 10)];
    let mut cluster = migrated([catalog; 3], false);
    boot(&mut cluster, 2);
    let mut metadata = cluster.nodes[2].metadata().clone();
    assert!(metadata.layout.disks.is_empty());
    let former = DiskId(!identity(&cluster, 2).disk.0);
    metadata.layout.lost.insert(cluster.id(2), former);
    cluster.nodes[2]
        .enter_membership(cluster.now, &mut Vec::new(), |membership, ctx| membership.follow(ctx, &metadata));
    cluster.run_for(30_000);
    assert!(cluster.nodes[2].accepts_requests());
}

#[test]
fn a_lattice_of_several_old_fragments_is_read_and_checked() {
    let mut head = BytesMut::from(&[1, 3, 0, 0, 5, 0, 2][..]);
    for (actor, value) in [(1, b"left"), (2, b"more")] {
        let dot = crate::base::id::Dot { actor: crate::base::id::ActorId(actor), counter: 1 };
        context::put_dots(&mut head, &DotSet::single(dot, 0));
        head.varint(4);
        head.put_slice(&blake3::hash(value).as_bytes()[..16]);
    }
    let record = Record { head: head.freeze(), body: Bytes::from_static(b"leftmore") };
    let Ok(KeyState::Lattice(fragments)) = codec::state(&record) else { panic!("not a lattice") };
    let read: Vec<_> =
        fragments.iter().map(|fragment| (&fragment.value[..], fragment.validation_status.clone())).collect();
    assert_eq!(
        read,
        [(&b"left"[..], ValidationStatus::valid(0)), (&b"more"[..], ValidationStatus::valid(0))]
    );
    assert_eq!(codec::kind(&record.head), Ok(Kind::Lattice));
    assert!(codec::is_sound(&record));
    assert!(!codec::is_sound(&Record { body: Bytes::from_static(b"leftmorE"), ..record }));
}

#[test]
fn a_catalog_that_is_cut_short_is_an_unknown_format() {
    let whole = old_catalog(&[("k", 5, 10)]);
    let check =
        |body| check_formats(&[(storage_key::metadata(), Record { head: Bytes::new(), body })].into());
    assert_eq!(check(whole.body.clone()), Ok(()));
    assert!((0..whole.body.len()).all(|length| check(whole.body.slice(..length)).is_err()));
}
