//! Heals a network partition that a release left open, and restores a backup that it made in parts.
//!
//! In the fixture, node c has the first attempts of some writes, and a and b have their retries. The key `deleted` was
//! then deleted on that side. The document `waiting` has an editor who changed sides.

use crate::fixture::{Cluster, NODES};
use crate::release::Release;
use serde_json::{Value, json};
use std::fs;

const ATTEMPTS: &str = "attempts.tar.gz";

fn releases() -> impl Iterator<Item = Release> {
    Release::all().into_iter().filter(|release| !release.is_before("0.1.4"))
}

/// Waits until a key has only this value at every node.
fn expect_value(cluster: &mut Cluster, key: &str, value: &str) {
    let expected = json!({ "state": "found", "value": { "data": value } });
    (0..NODES.len()).for_each(|node| cluster.expect(node, &format!("get {key} --read ALL"), &expected));
}

fn expect_healed(cluster: &mut Cluster) {
    expect_value(cluster, "plain once", "attempt");
    expect_value(cluster, "latest once", "attempt");
    expect_value(cluster, "texts once", "one\ntwo\n");
    expect_value(cluster, "documents once", r#"{"items":["tea"],"a":1}"#);
    expect_value(cluster, "documents waiting", r#"{"items":["milk","rye"],"c":1,"a":1}"#);
    cluster.expect_query("counters once", "11");
    cluster.expect_query("sets once", r#"["tea"]"#);
    for keyspace in ["plain", "latest", "documents", "counters", "sets"] {
        cluster.expect(2, &format!("get {keyspace} deleted --read ALL"), &json!({ "state": "deleted" }));
    }
}

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn released_attempts_take_effect_once() {
    for release in releases() {
        let mut cluster = Cluster::unpack(&release.name, ATTEMPTS);
        cluster.rewind_clocks();
        cluster.start();
        cluster.wait_until_connected();
        expect_healed(&mut cluster);
        cluster.write(0, "cluster finalize");
        expect_healed(&mut cluster);

        let log: Value = serde_json::from_slice(&cluster.write(0, "conflicts log documents")).unwrap();
        let entry = log["entries"].as_array().unwrap().iter().find(|entry| entry["key"]["data"] == "logged");
        assert_eq!(entry.unwrap()["inputs"][0]["content"]["value"]["data"], r#"{"price":5}"#);
    }
}

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn released_backups_in_parts_restore() {
    for release in releases() {
        let mut cluster = Cluster::unpack(&release.name, ATTEMPTS);
        for node in NODES {
            fs::remove_dir_all(cluster.dir.path().join(node)).unwrap();
        }
        cluster.write(0, "backup verify backup --all");
        cluster.start();
        cluster.wait_until_connected();
        cluster.write(0, "backup restore backup");
        cluster.write(0, "backup restore backup --id 1 --keyspace plain --as earlier");
        for number in 1..20 {
            let which = if number <= 5 { "second" } else { "first" };
            assert_eq!(cluster.sibling_values(&format!("plain {number}")), [format!("{which} {number}")]);
            assert_eq!(cluster.sibling_values(&format!("earlier {number}")), [format!("first {number}")]);
        }
        assert!(cluster.sibling_values("plain 20").is_empty());
        assert_eq!(cluster.sibling_values("earlier 20"), ["first 20"]);
        expect_value(&mut cluster, "documents logged", r#"{"price":7}"#);
        cluster.expect_query("counters once", "10");
    }
}
