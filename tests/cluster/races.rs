//! Tests that conditional writes which race through different nodes of a healthy cluster have one winner, in every
//! policy that has conditions. The racers are generated stubs, so no client's routing or retries help.

use crate::{direct, eventually, executable, say, stubs::stub};
use anyhow::ensure;
use bytes::Bytes;
use futures::{StreamExt as _, future::join_all, stream};
use merganser_client::proto::{GetRequest, PutRequest, kv_client::KvClient, sibling::Content};
use merganser_examples::{ensure_keyspace, local::LocalCluster, wait_for_plugin};
use tonic::transport::Channel;

/// Each policy has a keyspace of the same name.
const POLICIES: [&str; 4] = ["siblings", "lww", "json-merge", "atomic"];
const KEYS_AT_ONCE: usize = 16;
const TIMEOUT_MS: u32 = 60_000;

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn conditions_have_one_winner() {
    let keys = merganser_long_tests::reduced_unless_exhaustive(30, 1_000);
    let cluster = LocalCluster::start(executable()).await.unwrap();
    create_keyspaces(&cluster).await;
    let nodes = join_all((0..cluster.nodes().len()).map(|node| stub(&cluster, node))).await;
    for keyspace in POLICIES {
        let races = stream::iter(0..keys).map(|key| create_and_replace(&nodes, keyspace, key));
        let finished = races.buffer_unordered(KEYS_AT_ONCE).count().await;
        say(&format!("races: {finished} of each condition had one winner in {keyspace}"));
    }
    cluster.stop().await.unwrap();
}

/// Returns when each node knows the keyspaces and sees the others as up, because it passes over a suspect coordinator.
async fn create_keyspaces(cluster: &LocalCluster) {
    let admin = direct(cluster, &cluster.addresses()[0]).await.admin();
    for policy in POLICIES {
        eventually("the keyspace exists", async || Ok(ensure_keyspace(&admin, policy, policy).await?)).await;
    }
    wait_for_plugin(&admin, "json-merge").await.unwrap();
    for address in cluster.addresses() {
        let client = direct(cluster, &address).await;
        eventually("the node is healthy", async || {
            for keyspace in POLICIES {
                client.keyspace(keyspace).get("ready").await?;
            }
            let metrics = admin.status_of(&address).await?.metrics;
            for name in ["members_suspect", "members_down_now"] {
                ensure!(metrics.iter().any(|metric| metric.name == name && metric.value == 0.0), "{name}");
            }
            Ok(())
        })
        .await;
    }
}

async fn create_and_replace(nodes: &[KvClient<Channel>], keyspace: &str, key: usize) {
    let put = PutRequest {
        keyspace: keyspace.into(),
        key: key.to_string().into(),
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let context = race(nodes, "if_absent", PutRequest { if_absent: true, ..put.clone() }).await;
    race(nodes, "if_unchanged_since", PutRequest { if_unchanged_since: context, ..put }).await;
}

/// Sends the put to all nodes at once, each with its own value. Returns the context of a read after the race.
async fn race(nodes: &[KvClient<Channel>], condition: &str, put: PutRequest) -> Bytes {
    let name = format!("the {condition} race for {:?} in {}", put.key, put.keyspace);
    // The racers set different fields, so that `json-merge` could merge their values.
    let value = |racer: usize| Bytes::from(format!(r#"{{"{condition} {racer}":true}}"#));
    let racers = nodes.iter().enumerate().map(|(racer, node)| {
        let (mut node, put) = (node.clone(), PutRequest { value: value(racer), ..put.clone() });
        async move { node.put(put).await }
    });
    let mut winners = Vec::new();
    for (racer, reply) in join_all(racers).await.into_iter().enumerate() {
        match reply {
            Ok(_) => winners.push(racer),
            Err(status) => {
                let problem = status.metadata().get("merganser-problem");
                assert!(problem.is_some_and(|problem| problem == "changed"), "{name}: {status:?}");
            }
        }
    }
    assert_eq!(winners.len(), 1, "{name} was won by {winners:?}");

    let get =
        GetRequest { keyspace: put.keyspace, key: put.key, timeout_ms: TIMEOUT_MS, ..Default::default() };
    let mut loser = nodes[(winners[0] + 1) % nodes.len()].clone();
    let read = loser.get(get).await.unwrap().into_inner();
    let stored: Vec<_> = read.siblings.into_iter().map(|sibling| sibling.content).collect();
    assert_eq!(stored, [Some(Content::Value(value(winners[0])))], "{name}");
    read.context
}
