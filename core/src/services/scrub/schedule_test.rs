//! Scenario tests of the scrub's pace, and of its progress across restarts.

use super::ScrubView;
use super::page::PAGE_RECORDS;
use crate::model::catalog::Policy;
use crate::model::chunk::DiskUse;
use crate::model::storage_key;
use crate::model::version::codec;
use crate::runtime::step::Fixture;
use crate::scenario::Cluster;

const PAGE: u64 = PAGE_RECORDS as u64;
const PAGES: u64 = 12;

/// Returns a cluster whose first node holds `PAGES` pages in two keyspaces, and their size.
fn cluster() -> (Cluster, u64) {
    let (mut cluster, record, mut bytes) = (Cluster::new(3), codec::record(&Fixture::state()), 0);
    for name in ["k", "l"] {
        cluster.keyspace(name, Policy::Siblings);
        let keyspace = cluster.nodes[0].catalog().keyspaces[name].id;
        for n in 0..PAGES * PAGE / 2 {
            let key = storage_key::object(keyspace, format!("{n:04}").as_bytes());
            bytes += key.len() + record.head.len() + record.body.len();
            cluster.disks[0].insert(key, record.clone());
        }
    }
    (cluster, bytes as u64)
}

fn scrub_until(cluster: &mut Cluster, is_done: impl Fn(&ScrubView) -> bool) -> ScrubView {
    for _ in 0..400 {
        let view = cluster.nodes[0].scrub();
        if is_done(&view) {
            return view;
        }
        cluster.advance(500);
    }
    panic!("{:?}", cluster.nodes[0].scrub());
}

#[test]
fn five_restarts_repeat_little_of_a_pass() {
    let (mut cluster, bytes) = cluster();
    let mut read = 0;
    for _ in 0..5 {
        cluster.nodes[0].node_services.config.scrub_bytes_per_s = bytes / PAGES;
        read += scrub_until(&mut cluster, |view| view.records >= 2 * PAGE).bytes;
        cluster.boot(0);
    }
    let ended = scrub_until(&mut cluster, |view| view.passes == 1);
    read += ended.bytes;
    assert!((bytes..=bytes * 11 / 10).contains(&read), "{read} of {bytes}");

    cluster.boot(0);
    (0..100).for_each(|_| cluster.advance(1_000));
    let view = cluster.nodes[0].scrub();
    assert_eq!((view.records, view.pass_started_ms), (0, ended.pass_started_ms), "no pass is due");
}

#[test]
fn a_pass_ends_within_its_period() {
    for compression in [1, 5] {
        let (mut cluster, bytes) = cluster();
        cluster.nodes[0].set_disk_usage(DiskUse {
            stored_bytes: bytes / compression,
            keys: 0,
            available_bytes: u64::MAX,
        });
        let config = &mut cluster.nodes[0].node_services.config;
        config.scrub_period_ms = 40_000;
        config.scrub_bytes_per_s = bytes / 60;
        let deadline = scrub_until(&mut cluster, |view| view.records > 0).pass_deadline.unwrap();
        scrub_until(&mut cluster, |view| view.passes == 1);
        assert!(cluster.now <= deadline, "compressed {compression} times");
    }
}

#[test]
fn a_restart_finds_unrepaired_rot_again() {
    let (mut cluster, bytes) = cluster();
    let keyspace = cluster.nodes[0].catalog().keyspaces["k"].id;
    // No other node has this key, so it cannot be repaired.
    let mut rotten = codec::record(&Fixture::state());
    rotten.body = "volue".into();
    cluster.disks[0].insert(storage_key::object(keyspace, b"0000"), rotten);
    for _ in 0..2 {
        cluster.nodes[0].node_services.config.scrub_bytes_per_s = bytes / PAGES;
        assert_eq!(scrub_until(&mut cluster, |view| view.passes == 1).rot_found, 1);
        assert!(!cluster.disks[0].contains_key(&storage_key::scrub_pass()));
        cluster.boot(0);
    }
}
