//! Tests that acknowledged writes survive `kill -9` (of one node at a time, and of all at once), a frozen
//! node, and a graceful stop.

use crate::{eventually, executable};
use anyhow::{Context as _, ensure};
use merganser_client::Keyspace;
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use std::collections::BTreeMap;
use std::time::Duration;

const KEYS: usize = 60;

type Acknowledged = BTreeMap<String, String>;

#[tokio::test]
#[ignore = "long: restarts each node of a real cluster"]
async fn what_was_acknowledged_outlives_kill_9() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = LocalCluster::start_in(executable(), directory.path(), 3).await.unwrap();
    let names: Vec<String> = cluster.nodes().iter().map(|node| node.name.clone()).collect();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    ensure_keyspace(&client.admin(), "kept", "siblings").await.unwrap();
    let kept = client.keyspace("kept");
    let mut acknowledged = Acknowledged::new();

    for name in &names {
        // Kill one node during the writes. Two of three nodes are enough to continue.
        let (written, killed) = tokio::join!(write(&kept, name), kill_while_written(&mut cluster, name));
        killed.unwrap();
        acknowledged.extend(written);
        acknowledged.extend(write(&kept, &format!("{name}-down")).await);
        cluster.console(&format!("restart {name}")).await.unwrap();
    }
    assert!(acknowledged.len() >= KEYS * 5, "only {} writes were acknowledged", acknowledged.len());
    check(&kept, &acknowledged).await;

    for name in &names {
        cluster.console(&format!("kill {name}")).await.unwrap();
    }
    for name in &names {
        cluster.console(&format!("restart {name}")).await.unwrap();
    }
    check(&kept, &acknowledged).await;

    // A frozen node keeps its connections open, but does not respond.
    cluster.console("pause b").await.unwrap();
    acknowledged.extend(write(&kept, "b-frozen").await);
    check(&kept, &acknowledged).await;
    cluster.console("resume b").await.unwrap();

    cluster.stop().await.unwrap();
    let cluster = LocalCluster::start_in(executable(), directory.path(), 3).await.unwrap();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    check(&client.keyspace("kept"), &acknowledged).await;
    cluster.stop().await.unwrap();
}

/// Calls that were cancelled while a node was frozen arrive all at once when it resumes. This must not affect
/// other calls on the same connection.
#[tokio::test]
async fn calls_given_up_on_a_frozen_node_do_not_close_the_connection_that_others_share() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = LocalCluster::start_in(executable(), directory.path(), 3).await.unwrap();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    ensure_keyspace(&client.admin(), "shared", "siblings").await.unwrap();
    let address = cluster.nodes()[0].client.clone();
    // Use one connection, and no retry that would hide the outcome of the first attempt.
    let once = cluster.client().unwrap().follow_topology(false);
    let once = once.timeout(Duration::from_secs(30)).attempt_timeout(Duration::from_secs(30)).attempts_max(1);
    let shared = once.connect([address]).await.unwrap().keyspace("shared");
    eventually("the node knows the keyspace", async || Ok(shared.get("k").await?)).await;

    cluster.console("pause a").await.unwrap();
    let puts = (0..20).map(|number| {
        let shared = shared.clone();
        tokio::spawn(async move { shared.put_blind(format!("put/{number}"), "kept").await })
    });
    let puts: Vec<_> = puts.collect();
    let given_up = (0..200).map(|number| {
        let shared = shared.clone();
        async move { tokio::time::timeout(Duration::from_millis(100), shared.get(format!("{number}"))).await }
    });
    let given_up = futures::future::join_all(given_up).await;
    assert!(given_up.iter().all(Result::is_err), "a frozen node answered");
    cluster.console("resume a").await.unwrap();
    for put in puts {
        put.await.unwrap().unwrap();
    }
    cluster.stop().await.unwrap();
}

/// Writes keys one at a time, and returns those that were acknowledged.
async fn write(kept: &Keyspace, prefix: &str) -> Acknowledged {
    let mut acknowledged = Acknowledged::new();
    for number in 0..KEYS {
        let (key, value) = (format!("{prefix}/{number}"), format!("{number} by {prefix}"));
        if kept.put_blind(&key, value.clone()).await.is_ok() {
            acknowledged.insert(key, value);
        }
    }
    acknowledged
}

/// Kills the node once the writer has made some progress.
async fn kill_while_written(cluster: &mut LocalCluster, name: &str) -> anyhow::Result<()> {
    let client = cluster.client().unwrap().connect(cluster.addresses()).await?;
    let half = format!("{name}/{}", KEYS / 3);
    eventually("the writer is under way", async || {
        let entry = client.keyspace("kept").get(&half).await?;
        entry.value()?.context("not yet").map(|_| ())
    })
    .await;
    cluster.console(&format!("kill {name}")).await.map(|_| ())
}

async fn check(kept: &Keyspace, acknowledged: &Acknowledged) {
    for (key, value) in acknowledged {
        eventually(key, async || {
            let entry = kept.get(key).await?;
            ensure!(entry.value()?.is_some_and(|found| found == value), "{entry:?}");
            Ok(())
        })
        .await;
    }
}
