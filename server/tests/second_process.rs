//! Tests of node identity: a second process for a running node, and data directories used by the wrong node
//! or cluster.

use crate::cluster::{Cluster, free_address, metric, put};
use merganser_core::base::id::NodeId;
use merganser_proto::v1::cluster_client::ClusterClient;
use merganser_proto::v1::{GetRequest, StatusReply, StatusRequest};
use merganser_server::{Error, start};
use std::collections::BTreeMap;
use std::path::Path;
use tonic::Code;
use tonic::transport::Endpoint;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus};

async fn status_at(address: &str) -> StatusReply {
    let mut cluster = ClusterClient::connect(format!("http://{address}")).await.unwrap();
    cluster.status(StatusRequest {}).await.unwrap().into_inner()
}

async fn health_at(address: &str) -> ServingStatus {
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    let mut health = HealthClient::new(channel);
    let request = HealthCheckRequest { service: "merganser.v1.Kv".into() };
    health.check(request).await.unwrap().into_inner().status()
}

/// Returns every file in a directory, with its contents.
fn contents(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: std::path::PathBuf| (path.display().to_string(), std::fs::read(&path).unwrap());
    files.map(read).collect()
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

#[tokio::test]
#[ignore = "long: waits for a real cluster to recover"]
async fn a_second_process_of_a_node_that_lives_does_not_serve_and_neither_sets_anything_aside() {
    let cluster = Cluster::start(3);
    cluster.formed().await;
    // With one replica, anything that a node loses is lost for good.
    cluster.keyspace("k", "siblings", 1).await;
    let keys: Vec<String> = (0..60).map(|number| format!("key {number}")).collect();
    for key in &keys {
        cluster.kv(0).await.put(put(key.as_bytes(), "v")).await.unwrap();
    }
    // The node that dials both others.
    let incumbent = (0..3).min_by_key(|node| NodeId::from_name(&cluster.members[*node].name)).unwrap();
    let before = cluster.status(incumbent).await.incarnation;
    let second_dir = cluster.dir.path().join("second");
    let mut config = cluster.config(incumbent);
    config.storage.dir = second_dir.clone();
    let (clients, peers) = (free_address(), free_address());
    (config.listen.client, config.listen.peer) = (Some(clients.clone()), Some(peers));
    let second = start(config).unwrap();
    let mut refused = [0.0; 3];
    while refused.iter().sum::<f64>() < 6.0 {
        assert_eq!(health_at(&clients).await, ServingStatus::NotServing);
        assert!(status_at(&clients).await.nodes.iter().any(|node| node.joining));
        for (node, refused) in refused.iter_mut().enumerate() {
            *refused = metric(&cluster.status(node).await, "links_refused_in_use");
        }
    }
    assert_eq!(health_at(&cluster.members[incumbent].client_address).await, ServingStatus::Serving);
    assert_eq!(cluster.status(incumbent).await.incarnation, before);
    for key in &keys {
        let get = GetRequest { keyspace: "k".into(), key: key.clone().into(), ..Default::default() };
        assert_eq!(cluster.kv(0).await.get(get).await.unwrap().into_inner().siblings.len(), 1, "{key}");
    }
    second.stop().unwrap();
    for dir in [second_dir, cluster.config(incumbent).storage.dir] {
        assert!(contents(&dir).keys().all(|name| !name.contains("set-aside")), "{}", dir.display());
    }
    // The second process has stopped, and the first kept its identity throughout.
    cluster.formed().await;
}

#[tokio::test]
async fn a_directory_at_another_nodes_or_another_clusters_place_is_refused_and_nothing_of_it_changes() {
    let mut cluster = Cluster::start(1);
    cluster.keyspace("k", "siblings", 1).await;
    cluster.kv(0).await.put(put(b"a", "1")).await.unwrap();
    cluster.stop_node(0);
    let own = cluster.config(0);
    let place = cluster.dir.path().join("another place");
    for (with_file, change) in [(true, "node"), (false, "node"), (true, "cluster"), (false, "cluster")] {
        let _ = std::fs::remove_dir_all(&place);
        copy(&own.storage.dir, &place);
        let mut config = cluster.config(0);
        config.storage.dir = place.clone();
        match change {
            "node" => {
                config.node.name = "elsewhere".into();
                config.cluster.members[0].name = "elsewhere".into();
            }
            _ => config.cluster.name = "staging".into(),
        }
        if !with_file {
            // The disk's identity record also names its node and cluster.
            std::fs::remove_file(place.join("OWNER")).unwrap();
        }
        let before = contents(&place);
        // Use a blocking thread, because a failed start drops a runtime, which a task must not do.
        let started = tokio::task::spawn_blocking(move || start(config)).await.unwrap();
        let refused = started.err().expect("the directory belongs to another node or cluster");
        let said = refused.to_string();
        assert!(matches!(refused, Error::NotThisNodes { .. }), "{said}");
        let whose = format!("node {:?} of cluster \"test\"", cluster.members[0].name);
        assert!(said.contains(&whose) && said.contains("another place"), "{said}");
        if with_file {
            assert_eq!(contents(&place), before, "not a byte has changed");
        }
    }
    // The right node still serves the directory with all its data.
    cluster.start_node(0);
    cluster.formed().await;
    let get = GetRequest { keyspace: "k".into(), key: "a".into(), ..Default::default() };
    assert_eq!(cluster.kv(0).await.get(get).await.unwrap().into_inner().siblings.len(), 1);
}

#[tokio::test]
async fn health_says_that_a_node_serves_once_it_has_joined_and_not_before() {
    let mut cluster = Cluster::addresses(3);
    cluster.start_node(0);
    let address = cluster.members[0].client_address.clone();
    // On its own, the node waits for the other members to verify its disk.
    assert_eq!(health_at(&address).await, ServingStatus::NotServing);
    let refused = cluster.kv(0).await.put(put(b"a", "1")).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(cluster.nodes[0].as_ref().unwrap().serves().await);
    while health_at(&address).await != ServingStatus::Serving {
        tokio::task::yield_now().await;
    }
}
