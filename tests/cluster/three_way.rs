//! Tests `json-merge` on real processes: edits and removals from both sides of a network partition all apply, and
//! invalid input changes nothing.

use crate::{direct, eventually, executable, stubs::stub};
use anyhow::{bail, ensure};
use merganser_client::proto::{KeyspaceSettings, OnUnvalidated, PutRequest};
use merganser_client::{Entry, Error, Keyspace, Quorum};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use serde_json::{Value, json};

/// The number of edits on each side, which is more than the 16 ancestors that a version keeps.
const EDITS: usize = 30;

/// Makes a client's nth edit: it adds, changes or removes one of its fields, at the top or in a shared object.
fn edit(document: &mut Value, client: &str, n: usize) {
    let object = if n.is_multiple_of(2) { document } else { &mut document["shared"] };
    let (members, name) = (object.as_object_mut().unwrap(), format!("{client}-{n}"));
    match n % 3 {
        0 => assert_eq!(members.insert(name, json!("added")), None),
        1 => assert_eq!(members.insert(name, json!("changed")), Some(json!("old"))),
        _ => assert_eq!(members.remove(&name), Some(json!("old"))),
    }
}

/// Returns a document with every field that the clients change or remove.
fn original() -> Value {
    let mut document = json!({"untouched": [1, 2], "shared": {}});
    for n in (0..EDITS).filter(|n| !n.is_multiple_of(3)) {
        let object = if n.is_multiple_of(2) { &mut document } else { &mut document["shared"] };
        for client in ["ada", "ben"] {
            object[format!("{client}-{n}")] = json!("old");
        }
    }
    document
}

fn document(entry: &Entry) -> anyhow::Result<Value> {
    let Some(value) = entry.value()? else { bail!("the key has no value") };
    Ok(serde_json::from_slice(value)?)
}

/// Returns a handle for each node that needs no other replica.
async fn at_each_node(cluster: &LocalCluster) -> Vec<Keyspace> {
    let mut handles = Vec::new();
    for address in cluster.addresses() {
        let docs = direct(cluster, &address).await.keyspace("docs");
        handles.push(docs.with_read(Quorum::One).with_write(Quorum::One));
    }
    handles
}

async fn every_node_shows(nodes: &[Keyspace], expected: &Value) {
    for node in nodes {
        eventually("the node shows the expected document", async || {
            let shown = document(&node.get("doc").await?)?;
            ensure!(shown == *expected, "expected {expected}, got {shown}");
            Ok(())
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn thirty_edits_on_each_side_of_a_closed_partition_all_apply() {
    edit_in_partition("cut a | b c").await;
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn thirty_edits_on_each_side_of_a_silent_partition_all_apply() {
    edit_in_partition("cut silently a | b c").await;
}

async fn edit_in_partition(partition: &str) {
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let admin = direct(&cluster, &cluster.addresses()[0]).await.admin();
    ensure_keyspace(&admin, "docs", "json-merge").await.unwrap();
    let nodes = at_each_node(&cluster).await;
    let mut expected = original();
    nodes[0].with_write(Quorum::All).put_blind("doc", expected.to_string()).await.unwrap();

    cluster.console(partition).await.unwrap();
    // Ada writes on top of her own puts. Ben reads before each put, and alternates between the other two nodes.
    let mut ada = nodes[0].get("doc").await.unwrap();
    for n in 0..EDITS {
        let majority = nodes[1 + n % 2].with_write(Quorum::Majority);
        let mut ben = majority.get("doc").await.unwrap();
        for (client, entry) in [("ada", &mut ada), ("ben", &mut ben)] {
            let mut edited = document(entry).unwrap();
            edit(&mut edited, client, n);
            entry.put(edited.to_string()).await.unwrap();
            edit(&mut expected, client, n);
        }
    }
    for (node, other) in [(&nodes[0], "ben-0"), (&nodes[1], "ada-0")] {
        let apart = document(&node.get("doc").await.unwrap()).unwrap();
        assert_eq!(apart.get(other), None, "an edit crossed the partition");
    }

    cluster.console("heal").await.unwrap();
    every_node_shows(&nodes, &expected).await;

    // The merged document is the base of the next conflict, whether or not it has been written back.
    let readers = [nodes[0].get("doc").await.unwrap(), nodes[2].get("doc").await.unwrap()];
    for (mut entry, name) in readers.into_iter().zip(["ben-0", "ada-0"]) {
        let mut edited = document(&entry).unwrap();
        for document in [&mut edited, &mut expected] {
            document.as_object_mut().unwrap().remove(name).unwrap();
        }
        entry.put(edited.to_string()).await.unwrap();
    }
    every_node_shows(&nodes, &expected).await;
    cluster.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn invalid_json_and_a_forged_base_get_typed_errors_and_change_nothing() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    // By default, a busy node would store a value that it could not validate in time.
    let on_unvalidated = OnUnvalidated::Refuse.into();
    let settings = KeyspaceSettings { policy: "json-merge".into(), on_unvalidated, ..Default::default() };
    direct(&cluster, &cluster.addresses()[0]).await.admin().create_keyspace("docs", settings).await.unwrap();
    let nodes = at_each_node(&cluster).await;
    let (docs, base) = (nodes[0].with_write(Quorum::All), r#"{"milk":1,"tea":1}"#);
    docs.put_blind("doc", base).await.unwrap();
    let context = docs.get("doc").await.unwrap().context().clone();

    for (value, expected_kind, expected_reason) in [
        (r#"{"milk":"#.to_owned(), "malformed", "expected a value at line 1, column 9"),
        (r#"{"tea":1,"te\u0061":2}"#.to_owned(), "malformed", "duplicate name"),
        ("[".repeat(100_000) + &"]".repeat(100_000), "too-large", "deeper than 128 levels"),
        (r#"{"a":"#.repeat(100_000) + "1" + &"}".repeat(100_000), "too-large", "deeper than 128 levels"),
    ] {
        let error = docs.put("doc", value, &context).await.unwrap_err();
        let Error::InvalidValue { kind, reason } = &error else { panic!("{error:?}") };
        assert!(kind == expected_kind && reason.contains(expected_reason), "{error:?}");
    }

    // With the forged base, the milk would count as an addition and undo a concurrent removal.
    let put = |base: &'static str| PutRequest {
        keyspace: "docs".into(),
        key: "doc".into(),
        value: r#"{"milk":1,"tea":1,"eggs":6}"#.into(),
        context: context.as_bytes().to_vec().into(),
        base: Some(base.into()),
        ..Default::default()
    };
    let blind = PutRequest { context: Default::default(), blind: true, ..put(base) };
    let mut kv = stub(&cluster, 1).await;
    for forged in [put(r#"{"tea":1}"#), put(""), blind] {
        let status = kv.put(forged).await.unwrap_err();
        assert_eq!(status.metadata().get("merganser-problem").unwrap(), "invalid_argument", "{status:?}");
        assert!(status.message().contains("base"), "{status:?}");
    }
    let stored = docs.with_read(Quorum::All).get_siblings("doc").await.unwrap();
    assert_eq!(stored.value().unwrap().unwrap(), base);

    docs.put("doc", r#"{"tea":1}"#, &context).await.unwrap();
    eventually("the true base is accepted", async || Ok(kv.clone().put(put(base)).await?)).await;
    every_node_shows(&nodes, &json!({"eggs": 6, "tea": 1})).await;
    cluster.stop().await.unwrap();
}
