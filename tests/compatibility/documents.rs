//! Continues to use what a release stored of documents, atomic keys and feeds, before and after `cluster finalize`.
//!
//! The fixture has a key `before` and an equal key `after` in each keyspace. Directories of the same names hold the
//! contexts, request id and cursor that the release's clients had saved.

use crate::fixture::{Cluster, NODES};
use crate::release::Release;
use serde_json::{Value, json};
use std::fs;

const WITH_PLUGINS: [&str; 4] = ["documents", "notes", "counters", "sets"];
/// The exit code of a write whose condition does not hold.
const CHANGED: i32 = 6;

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn released_documents_atomic_keys_and_feeds_work() {
    for release in Release::all().iter().filter(|release| !release.is_before("0.1.3")) {
        let mut cluster = Cluster::unpack(&release.name, "documents.tar.gz");
        cluster.rewind_clocks();
        cluster.start();
        cluster.wait_until_connected();
        cluster.write(0, "backup verify backup --all");
        wait_for_plugins(&mut cluster);
        use_everything(&mut cluster, "before");
        cluster.write(0, "cluster finalize");
        cluster.is_finalized = true;
        wait_for_plugins(&mut cluster);
        use_everything(&mut cluster, "after");
        // This cursor was last saved by this build, but before the finalization.
        assert_eq!(changes(&cluster, "before")["after"], "changed");
        write_again(&mut cluster);
    }
}

fn use_everything(cluster: &mut Cluster, key: &str) {
    cluster.expect_recorded_answers(&format!("{key}/answers"), 10);
    use_replicated_types(cluster, key);
    edit_document(cluster, key);
    write_atomic_key(cluster, key);
    follow_feed(cluster, key);
    restore_backup(cluster, key);
}

fn edit_document(cluster: &Cluster, key: &str) {
    // The replicas have diverged. Only the pinned base shows that one side removed the oats, and the other the rye.
    assert_eq!(document(cluster, "documents", key), json!({ "milk": 2, "a": 40, "c": 40 }));

    let with_tea = json!({ "milk": 1, "oats": 1, "rye": 1, "tea": 1 });
    let resent = answer(cluster, &format!("put documents {key} {with_tea} --context-file {key}/resent"));
    assert_eq!(resent["merge"]["duplicate"], true, "{resent}");

    let own_copy = json!({ "milk": 3, "oats": 1, "rye": 1 });
    cluster.write(1, &format!("put documents {key} {own_copy} --context-file {key}/editor --write ALL"));
    cluster.write(2, &format!(r#"patch documents {key} {{"c":41}}"#));
    assert_eq!(document(cluster, "documents", key), json!({ "milk": 3, "a": 40, "c": 41 }));
}

fn write_atomic_key(cluster: &Cluster, key: &str) {
    let revision = |answer: Value| answer["revision"].as_str().unwrap().to_owned();
    let released = revision(answer(cluster, &format!("get atomic {key}")));
    let put = |context| format!("put atomic {key} fourth --if-unchanged --context-file {key}/{context}");
    assert_eq!(cluster.run(2, &put("outdated")).status.code(), Some(CHANGED));
    assert!(revision(answer(cluster, &put("current"))) > released);
    assert_eq!(value(cluster, &format!("atomic {key}")), "fourth");
    cluster.write(2, &format!("put atomic {key}-deleted again --if-absent"));
}

fn use_replicated_types(cluster: &Cluster, key: &str) {
    repeat_increment(cluster, key);
    cluster.write(2, &format!("apply counters {key} +1"));
    assert_eq!(query(cluster, &format!("counters {key}")), "6");

    // The context is older than the figs.
    cluster.write(1, &format!(r#"apply sets {key} {{"remove":["tea","figs"]}} --context-file {key}/set"#));
    assert_eq!(query(cluster, &format!("sets {key}")), r#"["figs","milk"]"#);

    cluster.write(1, &format!("apply notes {key} --file update-3"));
    assert_eq!(yjs_text(cluster, "notes", key), ['1', '2', '3']);
}

/// Retries an increment that the release has applied.
fn repeat_increment(cluster: &Cluster, key: &str) {
    let id = fs::read_to_string(cluster.dir.path().join(key).join("request-id")).unwrap();
    cluster.write(1, &format!("apply counters {key} +5 --request-id {id} --ttl 36000d"));
}

fn follow_feed(cluster: &Cluster, key: &str) {
    cluster.write(1, &format!("put fed {key} value --blind --write ALL"));
    let events = changes(cluster, key);
    assert_eq!([&events["changed"], &events["removed"], &events[key]], ["changed", "removed", "changed"]);
}

/// Returns each key's last event since the cursor in this directory, which must not be reset.
fn changes(cluster: &Cluster, directory: &str) -> Value {
    let printed = cluster.write(0, &format!("changes fed --cursor-file {directory}/cursor"));
    let mut events = json!({});
    for line in serde_json::Deserializer::from_slice(&printed).into_iter::<Value>().map(Result::unwrap) {
        assert_ne!(line["event"], "reset", "{line}");
        if let Some(key) = line["key"]["data"].as_str() {
            events[key] = line["event"].clone();
        }
    }
    events
}

fn restore_backup(cluster: &Cluster, key: &str) {
    let [documents, atomic, notes] = ["documents", "atomic", "notes"].map(|keyspace| {
        cluster.write(0, &format!("backup restore backup --keyspace {keyspace} --as {keyspace}-{key}"));
        format!("{keyspace}-{key}")
    });
    cluster.write(0, &format!(r#"patch {documents} {key} {{"rye":2}}"#));
    assert_eq!(document(cluster, &documents, key), json!({ "milk": 2, "oats": 1, "rye": 2 }));
    assert_eq!(value(cluster, &format!("{atomic} {key}")), "second");
    cluster.write(0, &format!("put {atomic} {key} restored --read-first --if-unchanged"));
    assert_eq!(yjs_text(cluster, &notes, key), ['1']);
}

/// Continues from what this build has made of the released states.
fn write_again(cluster: &mut Cluster) {
    repeat_increment(cluster, "after");
    cluster.write(0, "apply counters after +1");
    assert_eq!(query(cluster, "counters after"), "7");
    cluster.write(0, r#"apply sets after {"remove":"milk"}"#);
    assert_eq!(query(cluster, "sets after"), r#"["figs"]"#);
    cluster.write(0, r#"put documents after {"milk":4,"oats":1,"rye":1} --context-file after/editor"#);
    assert_eq!(document(cluster, "documents", "after"), json!({ "milk": 4, "a": 40, "c": 41 }));
    assert_eq!(yjs_text(cluster, "notes", "after"), ['1', '2', '3']);
}

fn wait_for_plugins(cluster: &mut Cluster) {
    for keyspace in WITH_PLUGINS {
        for node in 0..NODES.len() {
            cluster.wait_for(node, &format!("keyspace show {keyspace}"), "no waiting node", |shown| {
                shown["waiting"] == json!([])
            });
        }
    }
}

fn answer(cluster: &Cluster, arguments: &str) -> Value {
    serde_json::from_slice(&cluster.write(0, arguments)).unwrap()
}

/// Returns the only value that `get` finds with these arguments.
fn value(cluster: &Cluster, arguments: &str) -> String {
    let entry = answer(cluster, &format!("get {arguments}"));
    let [sibling] = &entry["siblings"].as_array().unwrap()[..] else { panic!("{entry}") };
    sibling["value"]["data"].as_str().unwrap().to_owned()
}

fn document(cluster: &Cluster, keyspace: &str, key: &str) -> Value {
    serde_json::from_str(&value(cluster, &format!("{keyspace} {key} --read ALL"))).unwrap()
}

fn query(cluster: &Cluster, arguments: &str) -> String {
    answer(cluster, &format!("query {arguments} --read ALL"))["result"]["data"].as_str().unwrap().to_owned()
}

/// Returns the sorted characters of a Yjs text. They are the only digits in its encoding.
fn yjs_text(cluster: &Cluster, keyspace: &str, key: &str) -> Vec<char> {
    let update = query(cluster, &format!("{keyspace} {key}"));
    let mut digits: Vec<char> = update.chars().filter(char::is_ascii_digit).collect();
    digits.sort_unstable();
    digits
}
