//! Checks that the data of every release opens in this build, and reads as it did in that release.
//!
//! `record-data.sh` creates the fixtures with the released programs, and describes their contents.

use crate::fixture::{Cluster, NODES, files};
use crate::release::Release;
use merganser_core::model::storage_key;
use merganser_storage::fs::os::OsFs;
use merganser_storage::{Db, Durability, NewestWins, NoSink, Op, Options, Record};
use serde_json::Value;
use std::fs;
use std::sync::Arc;

pub(crate) const DATA: &str = "data.tar.gz";
const DATACENTERS: &str = "datacenters.tar.gz";

fn check_release_data(release: &str) {
    let mut cluster = Cluster::unpack(release, DATA);
    cluster.start();
    cluster.expect_recorded_answers("answers", 50);
    cluster.kill();
    cluster.start();
    cluster.expect_recorded_answers("answers", 50);

    // A context of the release replaces exactly what it covered.
    cluster.write(1, "put plain conflict settled --context-file contexts/conflict");
    assert_eq!(cluster.sibling_values("plain conflict"), ["settled", "unseen"]);
    cluster.write(1, "put latest one newest --context-file contexts/latest");
    assert_eq!(cluster.sibling_values("latest one"), ["newest"]);
    cluster.write(1, "del counters to-delete --context-file contexts/counter");
    cluster.expect(2, "query counters to-delete --read ALL", &serde_json::json!({ "state": "deleted" }));

    for node in 0..NODES.len() {
        cluster.write(node, "apply counters visits +1");
    }
    cluster.expect_query("counters visits", "1903");
    cluster.write(0, r#"apply sets one {"remove":"milk"} --write ALL"#);
    cluster.expect_query("sets one", r#"["figs","oats","rye"]"#);
    cluster.write(0, r#"apply maps one {"set":{"name":"Grace"}}"#);
    cluster.expect_query("maps one", r#"{"name":"Grace"}"#);

    cluster.write(2, "keyspace create new-counters --policy lattice:pn-counter");
    // `reset` is unknown to the counter of 0.1.0, so a new keyspace has the current plugin.
    cluster.write(2, "apply new-counters visits reset");
    for node in 0..NODES.len() {
        let log = fs::read_to_string(cluster.log(node)).unwrap();
        assert!(!log.contains("ERROR") && !log.contains("fork"), "{log}");
    }
}

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn the_data_of_every_release_opens_whole() {
    for release in Release::all() {
        println!("release {}", release.name);
        check_release_data(&release.name);
    }
}

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn released_datacenters_and_conflict_logs_open() {
    for release in Release::all().iter().filter(|release| !release.is_before("0.1.2")) {
        let mut cluster = Cluster::unpack(&release.name, DATACENTERS);
        cluster.rewind_clocks();
        cluster.start();
        cluster.expect_recorded_answers("answers", 10);

        let entry = fs::read_to_string(cluster.dir.path().join("log-entry")).unwrap();
        cluster.write(0, &format!("conflicts undo logged {} --write ALL", entry.trim()));
        assert_eq!(cluster.sibling_values("logged one"), ["dropped"]);

        // This rewrites the tables that point into the release's value files.
        for node in 0..NODES.len() {
            cluster.write(node, "node flush");
            cluster.write(node, "node compact");
            cluster.write(node, "node verify");
        }
        assert_eq!(cluster.sibling_values("plain large"), [large_value()]);
        if release.name == "0.1.2" {
            upgrade_to_merging_at_write(&mut cluster);
        }
    }
}

/// Lets a `json-merge` keyspace that has an open conflict merge at write.
fn upgrade_to_merging_at_write(cluster: &mut Cluster) {
    cluster.expect(0, "keyspace update edits --merge write", &serde_json::json!({ "merge": "write" }));
    cluster.expect(0, r#"patch edits one {"rye":2}"#, &serde_json::json!({ "siblings": 1 }));
    let merged: Value = serde_json::from_str(&cluster.sibling_values("edits one")[0]).unwrap();
    assert_eq!(merged, serde_json::json!({ "eggs": 6, "milk": 1, "rye": 2 }));
}

/// Returns what `record-data.sh` stores in a value file.
fn large_value() -> String {
    (1..=3000).map(|number| number.to_string()).collect()
}

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn released_backups_restore() {
    for release in Release::all().iter().filter(|release| !release.is_before("0.1.2")) {
        let mut cluster = Cluster::unpack(&release.name, DATACENTERS);
        for node in NODES {
            fs::remove_dir_all(cluster.dir.path().join(node)).unwrap();
        }
        cluster.write(0, "backup verify backup --all");
        cluster.start();
        cluster.wait_until_connected();
        cluster.write(0, "backup restore backup");
        cluster.is_finalized = true;
        cluster.expect_recorded_answers("restored-answers", 5);
        cluster.expect(0, "keyspace show edits", &serde_json::json!({ "merge": "read" }));
        assert_eq!(cluster.sibling_values("plain large"), [large_value()]);
    }
}

#[test]
fn an_unknown_format_is_named_and_nothing_is_changed() {
    let records = [
        ("identity", storage_key::identity()),
        ("catalog", storage_key::metadata()),
        ("journal", storage_key::journal()),
        ("members", storage_key::members()),
    ];
    for (number, (name, key)) in records.into_iter().enumerate() {
        let cluster = Cluster::unpack("0.1.1", DATA);
        let dir = cluster.dir.path().join("a");
        let (db, _) =
            Db::open(Arc::new(OsFs), &dir, Options::stepped(), Arc::new(NewestWins), Arc::new(NoSink))
                .unwrap();
        let record = Record { head: vec![99].into(), body: vec![99].into() };
        db.write(vec![Op::Put { key, record }], Durability::Sync).unwrap();
        // The record is found in a table as well as in a log.
        if number % 2 == 0 {
            db.flush().unwrap();
        }
        db.close().unwrap();

        let before = files(&dir);
        let output = cluster.serve(0).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(message.contains("unknown format") && message.contains("format 99"), "{message}");
        assert!(message.contains(&format!("the {name} record")), "{message}");
        assert!(["damaged", "empty", "move "].iter().all(|word| !message.contains(word)), "{message}");
        assert!(files(&dir) == before, "a file was changed beside an unknown {name} record");
    }
}

#[test]
fn inspect_reads_the_keys_of_the_first_release() {
    let cluster = Cluster::unpack("0.1.0", DATA);
    for (keyspace, key, kind) in [("counters", "visits", "lattice"), ("plain", "one", "siblings")] {
        let output =
            cluster.program().args(["--json", "inspect", "key", "a", keyspace, key]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let sightings = report["sightings"].as_array().unwrap();
        assert!(!sightings.is_empty() && sightings.iter().all(|it| it["state"]["kind"] == kind), "{report}");
    }
}
