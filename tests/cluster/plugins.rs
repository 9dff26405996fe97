//! Tests the life cycle of plugin modules on real nodes: they reach all nodes, are removed from all, and are
//! never removed while a keyspace uses them.

use crate::{direct, eventually, executable, merganser, text};
use anyhow::ensure;
use merganser_client::{Error, proto::KeyspaceSettings};
use merganser_examples::local::{LocalCluster, Node};
use std::collections::BTreeMap;

const REMOVED: usize = 12;
const RACES: u32 = 12;

/// Returns a distinct plugin for each number. The appended custom section changes only the hash.
fn variant(number: u32) -> Vec<u8> {
    let mut module = include_bytes!("../../plugins/artifacts/lww.wasm").to_vec();
    module.extend_from_slice(b"\0\x06\x01v");
    module.extend_from_slice(&number.to_le_bytes());
    module
}

/// Counts the files of compiled native code that a node keeps.
fn native_files(node: &Node) -> usize {
    let files = std::fs::read_dir(node.dir.join("data/plugins-native")).into_iter().flatten().flatten();
    files.filter(|file| file.path().extension().is_some_and(|extension| extension == "native")).count()
}

#[tokio::test]
#[ignore = "exhaustive: compiles many plugins on each node"]
async fn exhaustive_what_is_removed_goes_from_every_node_also_from_one_that_was_away() {
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let admin = direct(&cluster, &cluster.addresses()[0]).await.admin();
    let before: BTreeMap<String, usize> =
        cluster.nodes().iter().map(|node| (node.name.clone(), native_files(node))).collect();
    for number in 0..REMOVED as u32 {
        let reply = admin.upload_plugin("old", variant(number), |_| {}).await.unwrap();
        assert_eq!(reply.ready.len(), 3, "{reply:?}");
    }
    let kept = |node: &Node| native_files(node) - before[node.name.as_str()];
    assert!(cluster.nodes().iter().all(|node| kept(node) == REMOVED));

    let away = cluster.nodes()[2].clone();
    cluster.console(&format!("kill {}", away.name)).await.unwrap();
    for _ in 0..REMOVED {
        admin.remove_plugin("old").await.unwrap();
    }
    cluster.console(&format!("restart {}", away.name)).await.unwrap();
    for node in cluster.nodes() {
        eventually("what was removed is no more kept", async || {
            let left = kept(node);
            ensure!(left == 0, "{} keeps {left}", node.name);
            Ok(())
        })
        .await;
    }

    // A name refers to its newest module, and a hash prefix selects an older one. Uploading the same bytes
    // under another name renames nothing.
    let nodes = cluster.addresses();
    let [old, new] = [100, 101].map(|number| blake3::hash(&variant(number)).to_hex());
    for number in [100, 101] {
        admin.upload_plugin("cart", variant(number), |_| {}).await.unwrap();
    }
    text(&merganser(&cluster, &nodes, &["keyspace", "create", "carts", "--policy", "resolver:cart"]).await);
    let set = async |policy: &str| {
        text(&merganser(&cluster, &nodes, &["keyspace", "set", "carts", "--policy", policy]).await)
    };
    assert!(set(&format!("resolver:{}", &old[..8])).await.contains(old.as_str()));
    admin.upload_plugin("other", variant(101), |_| {}).await.unwrap();
    assert!(set("resolver:cart").await.contains(new.as_str()));
    let kept = merganser(&cluster, &nodes, &["plugin", "remove", &old]).await;
    let said = String::from_utf8_lossy(&kept.stderr).into_owned();
    assert!(!kept.status.success() && said.contains("kept for carts"), "{said}");
    text(&merganser(&cluster, &nodes, &["keyspace", "set", "carts", "--forget-former-plugins"]).await);
    text(&merganser(&cluster, &nodes, &["plugin", "remove", &old]).await);
    cluster.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "exhaustive: compiles many plugins on each node"]
async fn exhaustive_concurrently_attaching_and_removing_a_plugin_lets_exactly_one_succeed() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let addresses = cluster.addresses();
    let [a, b] = [0, 1].map(|node| addresses[node].clone());
    let [a, b] = [direct(&cluster, &a).await.admin(), direct(&cluster, &b).await.admin()];
    // Creating a keyspace with a plugin races with removing the plugin. Both must never succeed.
    for round in 0..RACES {
        let name = format!("race{round}");
        a.upload_plugin(&name, variant(round), |_| {}).await.unwrap();
        let settings = KeyspaceSettings { policy: format!("resolver:{name}"), ..KeyspaceSettings::default() };
        let (created, removed) = tokio::join!(a.create_keyspace(&name, settings), b.remove_plugin(&name));
        assert!(created.is_ok() != removed.is_ok(), "round {round}: {created:?} {removed:?}");
        match (created, removed) {
            (Ok(_), Err(error)) => assert!(matches!(error, Error::Refused { .. }), "{error}"),
            (Err(error), _) => assert!(matches!(error, Error::NotFound { .. }), "{error}"),
            (Ok(_), Ok(_)) => unreachable!("exactly one of them succeeded"),
        }
    }
    cluster.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn a_lattice_that_violates_a_law_is_uploaded_and_attached_only_with_overrides() {
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let nodes = cluster.addresses();
    // This lattice keeps the first state that it is given, so its merge is not commutative.
    let unlawful = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus/admission/lattice");
    let refused = merganser(&cluster, &nodes, &["plugin", "push", unlawful, "--name", "first"]).await;
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && said.contains("merge(a, b) = merge(b, a)"), "{said}");
    assert!(
        said.contains("state 1:") && said.contains("--unchecked"),
        "expected the counterexample and the override flag: {said}"
    );
    assert!(!text(&merganser(&cluster, &nodes, &["plugin", "list"]).await).contains("first"));
    let pushed =
        merganser(&cluster, &nodes, &["plugin", "push", unlawful, "--name", "first", "--unchecked"]).await;
    assert!(text(&pushed).contains("law check: failed: it violates L1"), "{pushed:?}");
    let listed = text(&merganser(&cluster, &nodes, &["plugin", "list"]).await);
    assert!(listed.lines().any(|line| line.contains("first") && line.contains("failed")), "{listed}");
    assert!(text(&merganser(&cluster, &nodes, &["plugin", "show", "first"]).await).contains("state 1:"));

    let create = ["keyspace", "create", "k", "--policy", "lattice:first", "--allow-unlawful-plugin"];
    assert!(!merganser(&cluster, &nodes, &create[..5]).await.status.success());
    text(&merganser(&cluster, &nodes, &create).await);

    cluster.console("kill c").await.unwrap();
    let logs = text(&merganser(&cluster, &nodes, &["plugin", "logs", "first", "--json"]).await);
    assert_eq!(logs.trim(), r#"{"away":["c"],"datacenters_away":[],"entries":[]}"#);
    cluster.stop().await.unwrap();
}

#[test]
fn a_three_way_plugin_runs_on_files_with_a_base() {
    let directory = tempfile::tempdir().unwrap();
    let conflict = directory.path().join("tea");
    std::fs::create_dir(&conflict).unwrap();
    for (name, json) in [
        ("base.json", r#"{"milk":1,"tea":1}"#),
        ("a.json", r#"{"milk":1}"#),
        ("b.json", r#"{"milk":1,"tea":1,"eggs":6}"#),
        ("c.json", r#"{"milk":2,"tea":1}"#),
        ("expected.json", r#"{"eggs":6,"milk":2}"#),
    ] {
        std::fs::write(conflict.join(name), json).unwrap();
    }
    let plugin = |line: &str| {
        let mut command = std::process::Command::new(executable());
        command.arg("plugin").args(line.split(' ')).current_dir(&conflict).output().unwrap()
    };
    let merged = |line: &str| serde_json::from_str::<serde_json::Value>(&text(&plugin(line))).unwrap();
    assert_eq!(
        merged("run a.json b.json --plugin json-merge --base base.json"),
        serde_json::json!({ "eggs": 6, "milk": 1 })
    );
    assert!(text(&plugin("test json-merge --conflicts ..")).contains("1 passed"));
    let refused = plugin("run a.json b.json --plugin lww --base-lost");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("only a three-way plugin"), "{refused:?}");
}
