//! Runs the example's SQLite index of orders through faults, and compares it with a quorum scan.

use crate::{eventually, executable, members::Operator, prepared::has_client, root, text};
use anyhow::{Result, ensure};
use futures::TryStreamExt as _;
use merganser_client::{Client, Keyspace, Quorum, proto::KeyspaceSettings};
use merganser_examples::local::LocalCluster;
use serde_json::{Value, json};
use std::{
    cell::Cell,
    fs::{self, File},
    path::PathBuf,
    time::Duration,
};
use tokio::process::{Child, Command};

const STATUSES: [&str; 3] = ["pending", "confirmed", "sold out"];
/// The new orders of each round.
const ORDERS: usize = 12;

/// The example's files, and where it finds the cluster.
struct Index {
    dir: PathBuf,
    nodes: Vec<String>,
    certificates: PathBuf,
}

impl Index {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(root().join("clients/python/run"));
        command.arg("order-index").arg(self.dir.join("orders.db")).args(arguments).kill_on_drop(true);
        command.env("MERGANSER_NODE", self.nodes.join(",")).env("MERGANSER_TLS", &self.certificates);
        command
    }

    /// Starts a consumer, which reports each listing in the file `listings`.
    fn start(&self, command: &str) -> Child {
        let listings = File::options().create(true).append(true).open(self.dir.join("listings")).unwrap();
        self.command(&[command]).stdout(listings).spawn().unwrap()
    }

    fn listings(&self) -> Vec<String> {
        fs::read_to_string(self.dir.join("listings")).unwrap().lines().map(String::from).collect()
    }

    async fn await_equal(&self, orders: &Keyspace) {
        eventually("the index equals a quorum scan", async || {
            let scanned: Vec<_> = orders.with_read(Quorum::Majority).scan().entries().try_collect().await?;
            for status in STATUSES {
                let mut expected = Vec::new();
                for entry in &scanned {
                    let order: Value = serde_json::from_slice(entry.value()?.unwrap())?;
                    if order["status"] == status {
                        let (id, user) = (str::from_utf8(entry.key())?, order["user"].as_str().unwrap());
                        expected.push(format!("{id} {user}\n"));
                    }
                }
                expected.sort();
                let output = self.command(&["status", status]).output().await?;
                ensure!(output.status.success(), "{output:?}");
                ensure!(text(&output) == expected.concat(), "{status}: {output:?} is not {expected:?}");
            }
            Ok(())
        })
        .await;
    }
}

/// Adds orders, and decides or deletes most of the previous round's. Later rounds leave those alone, so a change
/// that the feed missed stays missed.
async fn write_round(orders: &Keyspace, round: usize) {
    let write = async |round: usize, number: usize, status: Option<&str>| -> Result<()> {
        let id = format!("order-{round:02}-{number:02}");
        match status {
            Some(status) => {
                orders.put_blind(id, json!({"user": "ada", "status": status}).to_string()).await?
            }
            None => orders.delete_blind(id).await?,
        };
        Ok(())
    };
    for number in 0..ORDERS {
        eventually("an order is added", async || write(round, number, Some("pending")).await).await;
        let status = [Some("confirmed"), Some("sold out"), None].get(number % 4);
        if let Some(&status) = status {
            eventually("an order is changed", async || write(round - 1, number, status).await).await;
        }
    }
}

async fn connect(cluster: &LocalCluster, nodes: &[String]) -> Client {
    cluster.client().unwrap().timeout(Duration::from_secs(30)).connect(nodes).await.unwrap()
}

/// Adds three nodes, decommissions the first three, and returns the addresses of the new ones.
async fn replace_all_nodes(cluster: &mut LocalCluster) -> Vec<String> {
    cluster.console("grow 6").await.unwrap();
    let status = cluster.console("status").await.unwrap();
    let address = |node: &Value| node["client"].as_str().unwrap().to_owned();
    let new_nodes: Vec<String> = status["nodes"].as_array().unwrap()[3..].iter().map(address).collect();
    let operator = Operator { dir: cluster.certificates(), node: new_nodes.join(",") };
    let commit = operator.preview("--leave a --leave b --leave c --tls .").await;
    operator.run(&format!("{commit} --wait --tls .")).await;
    new_nodes
}

#[tokio::test]
#[ignore = "exhaustive: runs an example through faults, and needs the Python client"]
async fn exhaustive_index_survives_faults_without_a_reset() {
    if !has_client("python") {
        return;
    }
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut index = Index {
        dir: dir.path().into(),
        nodes: cluster.addresses(),
        certificates: cluster.certificates().into(),
    };
    let client = connect(&cluster, &index.nodes).await;
    let settings =
        KeyspaceSettings { policy: "atomic".into(), change_feed_ms: Some(3_600_000), ..Default::default() };
    client.admin().create_keyspace("store-orders", settings).await.unwrap();
    let orders = client.keyspace("store-orders");
    let rounds = Cell::new(0);
    let next_round = async |orders: &Keyspace| {
        rounds.update(|round| round + 1);
        write_round(orders, rounds.get()).await;
    };
    next_round(&orders).await;
    let mut consumer = index.start("follow");
    index.await_equal(&orders).await;

    // One process must outlast all of these. It begins at node a, and cannot reach a majority through an isolated one.
    for commands in [&["kill a"][..], &["restart a", "kill b"], &["restart b", "cut c"], &["cut a"]] {
        for command in commands {
            cluster.console(command).await.unwrap();
        }
        next_round(&orders).await;
    }
    index.await_equal(&orders).await;
    cluster.console("heal").await.unwrap();
    assert!(consumer.try_wait().unwrap().is_none(), "the consumer ended");

    // The consumer is killed while changes arrive. Then nobody reads the logs until their nodes are gone.
    let kill = async {
        write_round(&orders, 90).await;
        consumer.kill().await.unwrap();
    };
    let write = async {
        next_round(&orders).await;
        next_round(&orders).await;
    };
    tokio::join!(kill, write);
    next_round(&orders).await;
    index.nodes = replace_all_nodes(&mut cluster).await;
    let client = connect(&cluster, &index.nodes).await;
    let orders = client.keyspace("store-orders");
    next_round(&orders).await;
    let mut consumer = index.start("follow");
    index.await_equal(&orders).await;
    assert_eq!(index.listings(), ["listing all orders: the index is new"]);

    // A delete that no log has is found by the listing after a reset.
    consumer.kill().await.unwrap();
    let operator = Operator { dir: cluster.certificates(), node: index.nodes[0].clone() };
    operator.run("keyspace set store-orders --change-feed off --tls .").await;
    next_round(&orders).await;
    operator.run("keyspace set store-orders --change-feed 1h --tls .").await;
    assert!(index.start("update").wait().await.unwrap().success());
    index.await_equal(&orders).await;
    assert_eq!(index.listings().len(), 2);
    cluster.stop().await.unwrap();
}
