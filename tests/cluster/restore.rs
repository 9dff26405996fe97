//! A cluster is restored from copies of its data directories that were taken one after another.

use crate::{eventually, executable, merganser, text};
use anyhow::ensure;
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use std::path::Path;
use tokio::process::Command;

const KEYS: usize = 100;

async fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").arg(from).arg(to).status().await.unwrap().success());
}

#[tokio::test]
#[ignore = "exhaustive: restores five nodes"]
async fn exhaustive_five_nodes_restored_from_rolling_copies_serve_every_key() {
    let (dev, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = LocalCluster::start_in(executable(), dev.path(), 5).await.unwrap();
    let names: Vec<String> = cluster.nodes().iter().map(|node| node.name.clone()).collect();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    eventually(
        "the keyspace is created",
        async || Ok(ensure_keyspace(&client.admin(), "kept", "lww").await?),
    )
    .await;
    for key in (0..KEYS).map(|key| key.to_string()) {
        let put = async || Ok(client.keyspace("kept").put_blind(key.clone(), key.clone()).await?);
        eventually("a key is written", put).await;
    }
    let data = |name: &str| dev.path().join(name).join("data");
    for name in &names {
        cluster.console(&format!("stop {name}")).await.unwrap();
        copy(&data(name), &backup.path().join(name)).await;
        cluster.console(&format!("restart {name}")).await.unwrap();
    }
    cluster.stop().await.unwrap();

    for name in &names {
        std::fs::remove_dir_all(data(name)).unwrap();
        std::fs::rename(backup.path().join(name), data(name)).unwrap();
        std::fs::write(data(name).join("RESTORED"), "").unwrap();
    }
    let cluster = LocalCluster::start_in(executable(), dev.path(), 5).await.unwrap();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    for key in (0..KEYS).map(|key| key.to_string()) {
        // A read may fail until the nodes have compared their copies, but its first answer must be right.
        let entry =
            eventually("a key is read", async || Ok(client.keyspace("kept").get(key.clone()).await?)).await;
        assert!(entry.value().unwrap().is_some_and(|value| value == key.as_bytes()), "{key} is missing");
    }
    assert!(names.iter().all(|name| !data(name).join("RESTORED").exists()), "the marker counts once");

    // The votes on the copies may be outdated, so the metadata takes changes only after a recovery.
    let nodes = cluster.addresses();
    eventually("the metadata is recovered", async || {
        let output = merganser(&cluster, &nodes, &["cluster", "recover", "--yes"]).await;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    })
    .await;
    text(&merganser(&cluster, &nodes, &["keyspace", "create", "later"]).await);
    cluster.stop().await.unwrap();
}
