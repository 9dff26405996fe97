//! Tests a rolling upgrade, a rollback and a second upgrade while clients write, and the rotation of secrets
//! on a running cluster.
//!
//! The earlier release is simulated by this one, limited to the earlier protocol (`node.protocol_max`).

use crate::operator::{NODES, Operator};
use crate::{eventually, text};
use anyhow::{Context as _, ensure};
use merganser_client::{Client, Keyspace, Tls};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::process::{Child, Command};

const EARLIER: &[&str] = &["node.protocol_max=10"];
const LATER: &[&str] = &[];

struct Cluster {
    operator: Operator,
    nodes: Vec<Child>,
    client: Client,
}

impl Cluster {
    async fn start(settings: &[&str]) -> Cluster {
        let operator = Operator::new("three-nodes").await;
        let start = |node| operator.serve(node, &operator.certs("nodes").join(NODES[node]), settings);
        let nodes = (0..NODES.len()).map(start).collect();
        let tls = Tls::read(operator.certs("clients/ada")).unwrap();
        let addresses: Vec<String> = (0..NODES.len()).map(|node| operator.client(node)).collect();
        let client = eventually("a node answers", async || {
            let builder = Client::builder().tls(tls.clone()).timeout(Duration::from_secs(30));
            Ok(builder.attempts_max(u32::MAX).connect(&addresses).await?)
        })
        .await;
        let cluster = Cluster { operator, nodes, client };
        cluster.wait_until_connected().await;
        cluster
    }

    /// Waits until all nodes serve and are connected to one another.
    async fn wait_until_connected(&self) {
        for (node, name) in NODES.iter().enumerate() {
            eventually("all nodes are linked", async || {
                let status = self.client.admin().status_of(&self.operator.client(node)).await?;
                let links = status.metrics.iter().find(|metric| metric.name == "links");
                ensure!(links.is_some_and(|links| links.value == 2.0), "{name} has {links:?}");
                Ok(())
            })
            .await;
        }
    }

    /// Stops a node gracefully, and restarts it with the settings of another release.
    async fn restart(&mut self, node: usize, settings: &[&str]) {
        let process = self.nodes[node].id().unwrap().to_string();
        text(&Command::new("kill").args(["-TERM", &process]).output().await.unwrap());
        assert!(self.nodes[node].wait().await.unwrap().success(), "{}", self.operator.log(node));
        let tls = self.operator.certs("nodes").join(NODES[node]);
        self.nodes[node] = self.operator.serve(node, &tls, settings);
        self.wait_until_connected().await;
    }

    /// Runs a command, and returns its output whether or not it succeeds.
    async fn output_of(&self, arguments: &[&str]) -> String {
        let output = self.operator.ask(&self.operator.certs("clients/ada"), arguments).await;
        let streams = [output.stdout, output.stderr];
        streams.map(|stream| String::from_utf8_lossy(&stream).into_owned()).concat()
    }
}

/// Puts keys one at a time until `is_over` is set, and returns how many. Every put must be acknowledged.
async fn write(kept: Keyspace, is_over: Arc<AtomicBool>) -> usize {
    let mut count = 0;
    while !is_over.load(Ordering::Relaxed) {
        kept.put_blind(format!("{count}"), format!("value {count}")).await.unwrap();
        count += 1;
    }
    count
}

#[tokio::test]
#[ignore = "long: restarts each node of a real cluster"]
async fn a_cluster_goes_up_a_release_and_down_and_up_again_under_load_and_loses_nothing() {
    let mut cluster = Cluster::start(EARLIER).await;
    cluster.client.admin().create_keyspace("kept", Default::default()).await.unwrap();
    let kept = cluster.client.keyspace("kept");
    kept.put_blind("held", "before").await.unwrap();
    let held = kept.get("held").await.unwrap();
    let is_over = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(write(kept.clone(), Arc::clone(&is_over)));

    cluster.restart(0, LATER).await;
    assert!(cluster.output_of(&["cluster", "status"]).await.contains("to be upgraded: b, c"));
    let refused = cluster.output_of(&["cluster", "finalize"]).await;
    assert!(refused.contains("upgrade b, c first"), "{refused}");
    for (node, settings) in [(1, LATER), (2, LATER), (0, EARLIER), (2, EARLIER), (0, LATER), (2, LATER)] {
        cluster.restart(node, settings).await;
    }
    is_over.store(true, Ordering::Relaxed);
    let count = writer.await.unwrap();
    assert!(count > 100, "only {count} writes");
    for number in 0..count {
        let entry = kept.get(format!("{number}")).await.unwrap();
        assert_eq!(entry.value().unwrap().unwrap(), format!("value {number}").as_bytes());
    }

    let finalized = cluster.output_of(&["cluster", "finalize"]).await;
    assert!(finalized.contains("finalized for protocol 11"), "{finalized}");
    // A context that a client read before the upgrade is valid for a write after it.
    kept.put("held", "after", held.context()).await.unwrap();
    assert_eq!(kept.get("held").await.unwrap().value().unwrap().unwrap(), "after");
    cluster.nodes[2].kill().await.unwrap();
    let tls = cluster.operator.certs("nodes/c");
    cluster.nodes[2] = cluster.operator.serve(2, &tls, EARLIER);
    assert!(!cluster.nodes[2].wait().await.unwrap().success());
    let said = cluster.operator.log(2);
    assert!(said.contains("finalized for protocol 11, but this node supports at most 10"), "{said}");
}

#[tokio::test]
#[ignore = "long: restarts each node of a real cluster"]
async fn the_secrets_of_a_cluster_change_while_it_runs_and_contexts_stay_good() {
    let mut cluster = Cluster::start(LATER).await;
    cluster.client.admin().create_keyspace("kept", Default::default()).await.unwrap();
    let kept = cluster.client.keyspace("kept");
    kept.put_blind("held", "0").await.unwrap();

    for (step, arguments) in [&["secret"][..], &["secret", "--forget-former"]].into_iter().enumerate() {
        let held = kept.get("held").await.unwrap();
        cluster.operator.cert(arguments).await;
        let has_former = format!("has_former={}", step == 0);
        for node in 0..NODES.len() {
            eventually("the node has read the new secret", async || {
                let log = cluster.operator.log(node);
                let read = log.lines().rfind(|line| line.contains("secret_read"));
                ensure!(read.context("none was")?.contains(&has_former), "the one before");
                Ok(())
            })
            .await;
        }
        let renewed = cluster.output_of(&["cluster", "renew-context-key"]).await;
        assert!(
            renewed.contains("Contexts signed with the two previous keys are still accepted."),
            "{renewed}"
        );
        kept.put("held", format!("{}", step + 1), held.context()).await.unwrap();
        let entry = kept.get("held").await.unwrap();
        assert_eq!(entry.value().unwrap().unwrap(), format!("{}", step + 1).as_bytes());
    }
    for node in 0..NODES.len() {
        cluster.restart(node, LATER).await;
    }

    let held = kept.get("held").await.unwrap();
    let renewed = cluster.output_of(&["cluster", "renew-context-key", "--forget-former"]).await;
    assert!(renewed.contains("Contexts signed with the previous key are rejected."), "{renewed}");
    let refused = kept.put("held", "stale", held.context()).await.unwrap_err().to_string();
    assert!(refused.contains("context"), "{refused}");
    kept.put("held", "3", kept.get("held").await.unwrap().context()).await.unwrap();
}
