//! Tests that mismatched nodes refuse to connect and report why, and that a broken link is reestablished.

use crate::cluster::{Cluster, metric, put};
use merganser_proto::internal::v1::{Frame, Hello, Layout, Messages, frame};
use merganser_proto::v1::{GetRequest, PutRequest, Quorum, quorum, sibling};
use merganser_server::start;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Returns the dialing and the dialed node of a two-node cluster.
fn dialler(cluster: &Cluster) -> (usize, usize) {
    let id = |node: usize| merganser_core::base::id::NodeId::from_name(&cluster.members[node].name);
    if id(0) < id(1) { (0, 1) } else { (1, 0) }
}

pub(crate) async fn send(peer: &mut TcpStream, frame: frame::Frame) {
    let bytes = Frame { frame: Some(frame) }.encode_to_vec();
    peer.write_u32(bytes.len() as u32).await.unwrap();
    peer.write_all(&bytes).await.unwrap();
}

pub(crate) async fn receive(peer: &mut TcpStream) -> frame::Frame {
    let mut bytes = vec![0; peer.read_u32().await.unwrap() as usize];
    peer.read_exact(&mut bytes).await.unwrap();
    Frame::decode(&bytes[..]).unwrap().frame.expect("a node sends no empty frame")
}

/// Connects with `hello` but without the secret. Returns the reason for which the node closes the connection,
/// and its hello, if any.
async fn unauthenticated(cluster: &Cluster, hello: Hello) -> (String, Option<Hello>) {
    let (_, dialled) = dialler(cluster);
    let mut peer = TcpStream::connect(&cluster.members[dialled].peer_address).await.unwrap();
    for frame in [frame::Frame::Hello(hello), frame::Frame::Messages(Messages::default())] {
        send(&mut peer, frame).await;
    }
    let mut answer = None;
    loop {
        match receive(&mut peer).await {
            frame::Frame::Hello(hello) => answer = Some(hello),
            frame::Frame::Farewell(reason) => return (reason, answer),
            other => panic!("an unauthenticated peer was sent {other:?}"),
        }
    }
}

#[tokio::test]
async fn unauthenticated_peers_are_refused_with_the_reason_and_counted() {
    let mut cluster = Cluster::addresses(2);
    let (low, high) = dialler(&cluster);
    cluster.start_node(high);
    let good = Hello {
        chunk: false,
        awaits_invitation: false,
        members_changed_at: 0,
        protocol: 10,
        cluster: "test".into(),
        node: cluster.members[low].name.clone(),
        nonce: vec![7; 32].into(),
        layout: None,
        session: 9,
        protocol_oldest: 10,
    };
    // A peer with a different layout receives this node's layout, so that both can report the difference.
    let (_, answer) = unauthenticated(&cluster, good.clone()).await;
    let good = Hello { layout: answer.expect("it is answered").layout, ..good };
    let no_vnodes = Some(Layout { vnodes: 0, ..good.layout.clone().unwrap() });
    let cases: [(Hello, &str, &str); 6] = [
        (Hello { layout: no_vnodes, ..good.clone() }, "cluster.vnodes", "links_refused_layout"),
        (Hello { protocol: 1, ..good.clone() }, "protocol", "links_refused_protocol"),
        (Hello { cluster: "prod".into(), ..good.clone() }, "cluster.name", "links_refused_cluster"),
        (Hello { node: "mallory".into(), ..good.clone() }, "cluster.members", "links_refused_node"),
        (
            Hello { node: cluster.members[high].name.clone(), ..good.clone() },
            "its own name",
            "links_refused_node",
        ),
        // A valid hello, but no proof.
        (good, "proof", "links_refused_protocol"),
    ];
    for (hello, reason, counter) in cases {
        let before = metric(&cluster.status(high).await, counter);
        let (farewell, _) = unauthenticated(&cluster, hello).await;
        assert!(farewell.contains(reason), "{farewell:?} does not say {reason:?}");
        assert_eq!(metric(&cluster.status(high).await, counter), before + 1.0);
    }
}

#[tokio::test]
async fn a_node_with_another_secret_never_links() {
    let mut cluster = Cluster::addresses(2);
    let (low, high) = dialler(&cluster);
    cluster.start_node(high);
    let mut config = cluster.config(low);
    config.cluster.secret.0 = "another secret, just as long".into();
    cluster.nodes[low] = Some(start(config).unwrap());
    loop {
        let status = cluster.status(high).await;
        assert_eq!(metric(&status, "links_up"), 0.0);
        if metric(&status, "links_refused_secret") > 0.0 {
            break;
        }
        tokio::task::yield_now().await;
    }
    // With the right secret it connects, without any change on the other node.
    cluster.stop_node(low);
    cluster.start_node(low);
    cluster.formed().await;
}

#[tokio::test]
async fn nodes_that_were_told_other_members_weights_zones_or_vnodes_never_link_and_both_say_why() {
    type Change = fn(&mut merganser_server::Config);
    let changes: [(&str, Change); 4] = [
        ("vnodes", |config| config.cluster.vnodes = 64),
        ("weights", |config| config.cluster.members[0].weight = 2.0),
        ("zones", |config| config.cluster.members[0].zone = "east".into()),
        ("members", |config| {
            let third = config.cluster.members[0].clone();
            config.cluster.members.push(merganser_server::Member { name: "third".into(), ..third });
        }),
    ];
    for (part, change) in changes {
        let mut cluster = Cluster::addresses(2);
        cluster.start_node(0);
        let mut config = cluster.config(1);
        change(&mut config);
        cluster.nodes[1] = Some(start(config).unwrap());
        for node in [0, 1] {
            let peer = cluster.members[1 - node].name.clone();
            loop {
                let status = cluster.status(node).await;
                assert_eq!(metric(&status, "links_up"), 0.0, "{part}");
                let said = status.nodes.iter().find(|it| it.name == peer).map(|it| it.link_refused.clone());
                if metric(&status, "links_refused_layout") > 0.0 {
                    let said = said.unwrap_or_default();
                    assert!(said.contains(part), "{said:?} does not say {part:?}");
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
    }
}

#[tokio::test]
async fn a_node_that_comes_back_is_linked_again_and_the_others_saw_it_go() {
    let mut cluster = Cluster::start(3);
    cluster.formed().await;
    cluster.keyspace("k", "siblings", 3).await;
    cluster.stop_node(2);
    for node in [0, 1] {
        cluster.wait(node, |topology| topology.nodes.iter().filter(|node| !node.up).count() == 1).await;
    }
    // Two of three are enough.
    cluster.kv(0).await.put(put(b"a", "1")).await.unwrap();
    cluster.start_node(2);
    cluster.formed().await;
    let status = cluster.status(0).await;
    assert!(metric(&status, "links_down") >= 1.0);
    let get = GetRequest { keyspace: "k".into(), key: "a".into(), ..Default::default() };
    let reply = cluster.kv(2).await.get(get).await.unwrap().into_inner();
    assert_eq!(reply.siblings.len(), 1);
}

#[tokio::test]
async fn a_value_is_compressed_once() {
    let cluster = Cluster::start(3);
    cluster.formed().await;
    cluster.keyspace("k", "siblings", 3).await;

    let value = "compressible ".repeat(50_000);
    let replicas = |count| Some(Quorum { kind: Some(quorum::Kind::Replicas(count)), ..Default::default() });
    cluster.kv(0).await.put(PutRequest { write: replicas(3), ..put(b"a", value.clone()) }).await.unwrap();
    for node in 0..3 {
        assert_eq!(metric(&cluster.status(node).await, "values_shared"), 1.0, "node {node}");
        let get =
            GetRequest { keyspace: "k".into(), key: "a".into(), read: replicas(1), ..Default::default() };
        let reply = cluster.kv(node).await.get(get).await.unwrap().into_inner();
        assert!(
            reply.siblings[0].content == Some(sibling::Content::Value(value.clone().into())),
            "node {node}"
        );
    }
}

#[tokio::test]
async fn edits_travel_as_deltas() {
    // With one replica, one of the nodes forwards its puts and gets.
    for n in [1, 2] {
        let cluster = Cluster::start(2);
        cluster.formed().await;
        cluster.keyspace("k", "lww", n).await;
        let mut value = vec![0; 100_000];
        blake3::Hasher::new().finalize_xof().fill(&mut value);
        let mut sent = [0.0; 3];
        for deltas in &mut sent {
            for node in [0, 1] {
                value.insert(50_000, 7);
                let mut kv = cluster.kv(node).await;
                kv.put(put(b"a", value.clone())).await.unwrap();
                let get = GetRequest { keyspace: "k".into(), key: "a".into(), ..Default::default() };
                let reply = kv.get(get).await.unwrap().into_inner();
                assert!(reply.siblings[0].content == Some(sibling::Content::Value(value.clone().into())));
            }
            for node in [0, 1] {
                let status = cluster.status(node).await;
                assert_eq!(metric(&status, "peer_deltas_failed"), 0.0);
                *deltas += metric(&status, "peer_deltas_sent");
            }
        }
        assert!(sent[2] - sent[1] >= 2.0, "{n} replicas: {sent:?}");
    }
}
