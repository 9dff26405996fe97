//! Tests of the topology, metrics, changes and backups of a cluster with two datacenters.

use crate::admin::metrics;
use crate::cluster::{Cluster, put};
use merganser_proto::v1::backups_client::BackupsClient;
use merganser_proto::v1::cluster_client::ClusterClient;
use merganser_proto::v1::keyspaces_client::KeyspacesClient;
use merganser_proto::v1::{self, Copies, KeyspaceSettings, edit::Change, quorum};
use merganser_server::InviteToken;
use tonic::Code;

fn copies(all: &[(&str, u32)]) -> Vec<Copies> {
    all.iter().map(|&(datacenter, n)| Copies { datacenter: datacenter.into(), n }).collect()
}

fn creation(name: &str, n: u32, all: &[(&str, u32)]) -> v1::CreateKeyspaceRequest {
    let settings = Some(KeyspaceSettings { n, copies: copies(all), ..Default::default() });
    v1::CreateKeyspaceRequest { name: name.into(), settings, allow_unlawful_plugin: false }
}

/// Starts one node in `default` and three in `us`, with a keyspace `k` that has these copies.
async fn start(all: &[(&str, u32)]) -> Cluster {
    let cluster = Cluster::in_datacenters(&["", "us", "us", "us"]).await;
    KeyspacesClient::new(cluster.channel(0).await).create(creation("k", 0, all)).await.unwrap();
    for node in 0..4 {
        cluster.wait(node, |topology| !topology.keyspaces.is_empty()).await;
    }
    cluster
}

#[tokio::test]
async fn a_node_routes_within_its_datacenter_and_reports_on_the_other() {
    let mut cluster = start(&[("default", 1), ("us", 2)]).await;
    let mut us = ClusterClient::new(cluster.channel(1).await);
    let mut replies = us.topology(v1::TopologyRequest {}).await.unwrap().into_inner();
    let topology = replies.message().await.unwrap().unwrap();
    assert_eq!((&*topology.datacenter, topology.nodes.len(), topology.keyspaces[0].n), ("us", 3, 2));
    let client_addresses = vec![cluster.members[0].client_address.clone()];
    assert_eq!(topology.others, [v1::TopologyDatacenter { name: "default".into(), client_addresses }]);

    cluster.stop_node(3);
    cluster.until(0, |status| status.datacenters[0].reachable == 2).await;
    let exported = metrics(&cluster, 0).await;
    let values = |name: &str| -> Vec<f64> {
        let of_us = |line: &&str| line.starts_with(name) && line.contains("remote_datacenter=\"us\"");
        exported.lines().filter(of_us).map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    };
    assert_eq!(values("merganser_datacenter_reachable_members"), [2.0]);
    assert_eq!(values("merganser_member_datacenter"), [1.0; 3]);
    assert!(matches!(values("merganser_datacenter_lag_seconds")[..], [lag] if lag > 0.0), "{exported}");
}

#[tokio::test]
async fn copies_are_previewed_and_a_join_bundle_names_datacenters() {
    let cluster = start(&[("us", 1)]).await;
    let admin = ClusterClient::new(cluster.channel(0).await);
    let preview = async |node: &str, change| {
        let edits = vec![v1::Edit { node: node.into(), change: Some(change) }];
        admin
            .clone()
            .preview(v1::PreviewRequest { edits, ..Default::default() })
            .await
            .map(|it| it.into_inner())
    };
    let to = |all| Change::Copies(v1::KeyspaceCopies { keyspace: "k".into(), copies: copies(all) });
    let (before, after) = (copies(&[("us", 1)]), copies(&[("us", 3)]));
    let expected = [v1::CopiesChange { keyspace: "k".into(), before, after, r: 2, w: 2 }];
    for change in [to(&[("", 3)]), to(&[("us", 3)])] {
        assert_eq!(preview("", change).await.unwrap().keyspaces, expected);
    }
    for (node, bad) in [
        ("node-1", to(&[("us", 3)])),
        ("", to(&[])),
        ("", to(&[("", 0)])),
        ("", to(&[("", 1), ("us", 1)])),
        ("", Change::LoseDatacenter("U S".into())),
    ] {
        assert_eq!(preview(node, bad.clone()).await.unwrap_err().code(), Code::InvalidArgument, "{bad:?}");
    }

    let invite = async |name: &str, datacenter: &str, again| {
        let request = v1::InviteRequest {
            name: name.into(),
            datacenter: datacenter.into(),
            client_address: crate::cluster::free_address(),
            peer_address: crate::cluster::free_address(),
            again,
            ..Default::default()
        };
        admin.clone().invite(request).await
    };
    assert!(invite("node-1", "eu", true).await.unwrap_err().message().contains("keeps its datacenter"));
    let token: InviteToken = invite("new", "eu", false).await.unwrap().into_inner().token.parse().unwrap();
    let members = tokio::task::spawn_blocking(move || token.redeem()).await.unwrap().unwrap().members;
    let of = |name| &members.iter().find(|member| member.name == name).unwrap().datacenter;
    assert_eq!(["node-0", "node-1", "new"].map(of), ["", "us", "eu"]);
}

#[tokio::test]
async fn a_backup_needs_a_majority_of_each_datacenter() {
    let mut cluster = start(&[("default", 1), ("us", 3)]).await;
    cluster.kv(0).await.put(put(b"a", "written in default")).await.unwrap();
    let backups = BackupsClient::new(cluster.channel(1).await);
    let list = async |replicas| {
        let read = Some(v1::Quorum { kind: Some(quorum::Kind::Replicas(replicas)), strictness: 0 });
        let request = v1::ListStatesRequest { keyspace: "k".into(), read, ..Default::default() };
        let listed = backups.clone().list_states(request).await;
        listed.map(|reply| reply.into_inner().items.len()).map_err(|status| status.code())
    };
    cluster.stop_node(3);
    cluster.wait(1, |topology| topology.nodes.iter().any(|node| !node.up)).await;
    assert_eq!((list(2).await, list(3).await), (Ok(1), Err(Code::Unavailable)));
    cluster.stop_node(0);
    cluster.until(1, |status| status.datacenters[0].reachable == 0).await;
    assert_eq!(list(2).await, Err(Code::Unavailable));
}

#[tokio::test]
async fn a_restore_never_spreads_the_saved_copies() {
    let cluster = start(&[("default", 1)]).await;
    let mut backups = BackupsClient::new(cluster.channel(0).await);
    let described = backups.describe(v1::DescribeBackupRequest::default()).await.unwrap().into_inner();
    let settings = |keyspace: Option<v1::Keyspace>| keyspace.unwrap().settings.unwrap();
    assert_eq!(settings(described.keyspaces[0].keyspace.clone()).copies, copies(&[("default", 1)]));

    for (name, saved, expected) in [
        ("kept", &[("us", 2)][..], Some(&[("us", 2)][..])),
        ("fewer-nodes", &[("default", 2)], None),
        ("no-copies", &[], Some(&[("default", 2), ("us", 2)])),
        ("other-datacenter", &[("eu", 2), ("us", 1)], None),
        ("other-n", &[("us", 3)], None),
    ] {
        let keyspace = Some(creation(name, 2, saved));
        let request = v1::BeginRestoreRequest { keyspace, source: "test".into(), policy_epoch: 1 };
        let begun = backups.begin_restore(request).await;
        let Some(expected) = expected else {
            assert_eq!(begun.unwrap_err().code(), tonic::Code::InvalidArgument, "{name}");
            continue;
        };
        begun.unwrap();
        let mut keyspaces = KeyspacesClient::new(cluster.channel(0).await);
        let found = keyspaces.get(v1::GetKeyspaceRequest { name: name.into() }).await.unwrap();
        assert_eq!(settings(found.into_inner().keyspace).copies, copies(expected), "{name}");
    }
}
