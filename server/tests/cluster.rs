//! A test cluster: addresses, configurations, channels, and helpers that wait without sleeping.

use merganser_launcher::Port;
use merganser_proto::v1::cluster_client::ClusterClient;
use merganser_proto::v1::keyspaces_client::KeyspacesClient;
use merganser_proto::v1::kv_client::KvClient;
use merganser_proto::v1::{
    CreateKeyspaceRequest, KeyspaceSettings, Problem, PutRequest, StatusReply, StatusRequest, TopologyReply,
    TopologyRequest,
};
use merganser_server::{Config, Member, Running, Secret, start};
use prost::Message;
use std::path::Path;
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

pub(crate) const SECRET: &str = "a secret that all nodes share";
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 << 20;

/// A cluster of in-process nodes.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Option<Running>>,
    pub(crate) members: Vec<Member>,
    pub(crate) dir: TempDir,
    _ports: Vec<Port>,
}

impl Cluster {
    /// Starts a cluster of `count` nodes.
    pub(crate) fn start(count: usize) -> Cluster {
        let mut cluster = Cluster::addresses(count);
        (0..count).for_each(|node| cluster.start_node(node));
        cluster
    }

    /// Starts one node in each of these datacenters, and waits until all are connected.
    pub(crate) async fn in_datacenters(datacenters: &[&str]) -> Cluster {
        let mut cluster = Cluster::addresses(datacenters.len());
        for (member, datacenter) in cluster.members.iter_mut().zip(datacenters) {
            member.datacenter = (*datacenter).into();
        }
        (0..datacenters.len()).for_each(|node| cluster.start_node(node));
        cluster.formed().await;
        for node in 0..datacenters.len() {
            cluster
                .until(node, |status| status.datacenters.iter().all(|it| it.reachable == it.members))
                .await;
        }
        cluster
    }

    /// Allocates addresses for `count` nodes without starting them.
    pub(crate) fn addresses(count: usize) -> Cluster {
        let ports = Port::several(2 * count).unwrap();
        let members = (0..count)
            .map(|number| Member {
                name: format!("node-{number}"),
                client_address: ports[2 * number].address().to_string(),
                peer_address: ports[2 * number + 1].address().to_string(),
                datacenter: String::new(),
                zone: String::new(),
                weight: 1.0,
            })
            .collect();
        let nodes = (0..count).map(|_| None).collect();
        Cluster { nodes, members, dir: tempfile::tempdir().unwrap(), _ports: ports }
    }

    pub(crate) fn config(&self, node: usize) -> Config {
        config(&self.members, node, &self.dir.path().join(format!("{node}")))
    }

    pub(crate) fn start_node(&mut self, node: usize) {
        self.nodes[node] = Some(start(self.config(node)).unwrap());
    }

    /// Stops a node gracefully, and panics if that fails.
    pub(crate) fn stop_node(&mut self, node: usize) {
        self.nodes[node].take().expect("it runs").stop().unwrap();
    }

    pub(crate) async fn channel(&self, node: usize) -> Channel {
        let address = &self.members[node].client_address;
        Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
    }

    pub(crate) async fn kv(&self, node: usize) -> KvClient<Channel> {
        KvClient::new(self.channel(node).await)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) async fn status(&self, node: usize) -> StatusReply {
        let mut cluster = ClusterClient::new(self.channel(node).await);
        cluster.status(StatusRequest {}).await.unwrap().into_inner()
    }

    /// Follows the node's topology stream until it satisfies the predicate.
    pub(crate) async fn wait(&self, node: usize, predicate: impl Fn(&TopologyReply) -> bool) {
        let mut cluster = ClusterClient::new(self.channel(node).await);
        let mut replies = cluster.topology(TopologyRequest {}).await.unwrap().into_inner();
        while !predicate(&replies.message().await.unwrap().expect("the stream goes on")) {}
    }

    /// Asks for the node's status until it satisfies the predicate.
    pub(crate) async fn until(&self, node: usize, predicate: impl Fn(&StatusReply) -> bool) {
        let mut cluster = ClusterClient::new(self.channel(node).await);
        while !predicate(cluster.status(StatusRequest {}).await.unwrap().get_ref()) {
            tokio::task::yield_now().await;
        }
    }

    /// Waits until all nodes are connected to each other and serving.
    pub(crate) async fn formed(&self) {
        for node in 0..self.members.len() {
            self.wait(node, |topology| topology.nodes.iter().all(|node| node.up)).await;
            while self.status(node).await.nodes.iter().any(|node| node.joining) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Creates a keyspace and waits until every node knows it.
    pub(crate) async fn keyspace(&self, name: &str, policy: &str, n: u32) {
        let mut keyspaces = KeyspacesClient::new(self.channel(0).await);
        let settings = KeyspaceSettings { policy: policy.into(), n, ..Default::default() };
        let request = CreateKeyspaceRequest {
            name: name.into(),
            settings: Some(settings),
            allow_unlawful_plugin: false,
        };
        keyspaces.create(request).await.unwrap();
        for node in 0..self.members.len() {
            self.wait(node, |topology| topology.keyspaces.iter().any(|keyspace| keyspace.name == name)).await;
        }
    }
}

/// Starts one node with a keyspace `k` that has one replica and this policy.
pub(crate) async fn single(policy: &str) -> Cluster {
    let cluster = Cluster::start(1);
    cluster.keyspace("k", policy, 1).await;
    cluster
}

pub(crate) fn config(members: &[Member], node: usize, dir: &Path) -> Config {
    let mut config = Config::default();
    config.node.name = members[node].name.clone();
    config.cluster.name = "test".into();
    config.cluster.secret = Secret(SECRET.into());
    config.cluster.members = members.to_vec();
    config.storage.dir = dir.into();
    config.storage.memtable_mb = 16;
    config.storage.cache_mb = 16;
    config.storage.log_file_mb = 16;
    config.storage.ballast_mb = 16;
    // Both ways to run connections are tested, whatever the number of CPUs is.
    config.limits.network_threads = Some(if node.is_multiple_of(2) { 2 } else { 0 });
    config.limits.gossip_period_ms = 100;
    // Machines that build and test at the same time are slow, and no test here depends on this timeout.
    config.limits.timeout_ms = 30_000;
    config
}

/// Reserves a local address for the rest of the run.
pub(crate) fn free_address() -> String {
    Port::any().unwrap().leak().to_string()
}

pub(crate) fn put(key: &[u8], value: impl Into<bytes::Bytes>) -> PutRequest {
    PutRequest {
        keyspace: "k".into(),
        key: key.to_vec().into(),
        value: value.into(),
        blind: true,
        ..Default::default()
    }
}

/// Returns the `Problem` in a status's details, and checks that it matches the status.
pub(crate) fn problem(status: &Status) -> Problem {
    let details = tonic_types::pb::Status::decode(status.details()).unwrap();
    assert_eq!(Code::from(details.code), status.code());
    let [detail] = &details.details[..] else { panic!("one detail: {details:?}") };
    assert_eq!(detail.type_url, "type.googleapis.com/merganser.v1.Problem");
    let problem = Problem::decode(&detail.value[..]).unwrap();
    assert_eq!(Code::from(problem.code as i32), status.code());
    assert_eq!(problem.message, status.message());
    problem
}

/// Returns the value of one of a node's metrics.
pub(crate) fn metric(status: &StatusReply, name: &str) -> f64 {
    let metric = status.metrics.iter().find(|metric| metric.name == name);
    metric.unwrap_or_else(|| panic!("no metric {name}")).value
}
