//! Tests of starting, stopping and restarting a node.

use crate::cluster::{Cluster, put, single};
use merganser_proto::v1::GetRequest;
use merganser_server::{ConfigError, Error, start};
use merganser_storage::{fs::os::OsFs, inspect};
use tokio_stream::StreamExt;

#[tokio::test]
async fn a_clean_stop_keeps_data_and_catalog() {
    let mut cluster = single("siblings").await;
    cluster.kv(0).await.put(put(b"a", "1")).await.unwrap();
    let before = cluster.status(0).await;
    assert!(before.uptime_ms < 60_000);
    cluster.stop_node(0);
    cluster.start_node(0);
    assert!(cluster.nodes[0].as_ref().unwrap().serves().await);
    let get = GetRequest { keyspace: "k".into(), key: "a".into(), ..Default::default() };
    let reply = cluster.kv(0).await.get(get).await.unwrap().into_inner();
    assert_eq!(reply.siblings.len(), 1);
    // No other member can tell that the directory is not a restored copy, so the node takes a new actor.
    let second = cluster.kv(0).await.put(put(b"b", "2")).await.unwrap().into_inner();
    assert_ne!(second.dot.unwrap().actor, reply.siblings[0].dots[0].actor);
}

#[tokio::test]
async fn a_stop_ends_open_streams_and_refuses_new_calls() {
    let mut cluster = single("siblings").await;
    let mut kv = cluster.kv(0).await;
    let mut waiting = merganser_proto::v1::cluster_client::ClusterClient::new(cluster.channel(0).await);
    let topology = waiting.topology(merganser_proto::v1::TopologyRequest {}).await.unwrap().into_inner();
    let pipeline = kv.pipeline(tokio_stream::pending()).await.unwrap().into_inner();
    let running = cluster.nodes[0].take().unwrap();
    let stopped = tokio::task::spawn_blocking(move || running.stop());
    let topology_ended = topology.collect::<Vec<_>>().await;
    assert!(topology_ended.last().unwrap().is_err());
    let pipeline_ended = pipeline.collect::<Vec<_>>().await;
    assert_eq!(pipeline_ended.len(), 1);
    assert!(pipeline_ended[0].is_err());
    stopped.await.unwrap().unwrap();
    assert!(kv.put(put(b"a", "1")).await.is_err());
}

#[test]
fn what_cannot_start_says_why() {
    let cluster = Cluster::start(1);
    let taken = start(cluster.config(0)).err().expect("the port is taken");
    assert!(matches!(taken, Error::Listen { key: "client", .. }), "{taken}");
    let mut config = cluster.config(0);
    config.listen.client = Some("127.0.0.1:0".into());
    config.listen.peer = Some("127.0.0.1:0".into());
    let locked = start(config).err().expect("the directory is in use");
    assert!(matches!(locked, Error::Storage(merganser_storage::Error::Locked { .. })), "{locked}");
    let mut config = cluster.config(0);
    config.cluster.secret.0.clear();
    let invalid = start(config).err().expect("there is no secret");
    assert!(matches!(invalid, Error::Config(ConfigError::Invalid { .. })), "{invalid}");
}

#[tokio::test]
async fn once_there_is_a_keyspace_the_stored_layout_holds_whatever_the_configuration_says() {
    let mut cluster = single("siblings").await;
    cluster.stop_node(0);
    let mut grown = cluster.config(0);
    grown.cluster.members.push(Cluster::addresses(2).members.remove(1));
    let refused = tokio::task::spawn_blocking(|| start(grown))
        .await
        .unwrap()
        .err()
        .expect("half of the keys would be looked up on the wrong node");
    assert!(matches!(&refused, Error::OtherMembers { stored } if stored == &["node-0"]), "{refused}");
    cluster.members[0].weight = 3.0;
    cluster.start_node(0);
    assert_eq!(cluster.status(0).await.nodes[0].weight, 1.0);
}

/// Anyone who knows the seed could write a value that looks like a valid log frame.
#[tokio::test]
async fn no_two_databases_have_one_seed() {
    let mut cluster = Cluster::start(2);
    let seeds = [0, 1].map(|node| {
        cluster.stop_node(node);
        let path = inspect::current_manifest(&OsFs, &cluster.config(node).storage.dir).unwrap().unwrap();
        let edits = inspect::manifest(&OsFs, &path).unwrap().edits;
        edits
            .into_iter()
            .flat_map(|edit| edit.changes)
            .find(|change| change.starts_with("hash seed"))
            .unwrap()
    });
    assert_ne!(seeds[0], seeds[1]);
}
