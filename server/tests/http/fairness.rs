//! Tests that one user's watches leave room for everyone else.

use super::access::{add_users, principal};
use super::client::{Headers, Http, key};
use super::watch::{EVENT_SOURCE, Events};
use crate::cluster::Cluster;
use http_body_util::BodyExt as _;
use merganser_server::{Config, start};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const CONNECTIONS: u32 = 12;

async fn node_with(change: fn(&mut Config)) -> (Cluster, Http) {
    let mut cluster = Cluster::addresses(1);
    let mut config = cluster.config(0);
    change(&mut config);
    cluster.nodes[0] = Some(start(config).unwrap());
    cluster.keyspace("k", "lww", 1).await;
    let http = Http::of(&cluster, None).await;
    (cluster, http)
}

/// Adds two users who may read, and returns their `Authorization` headers.
async fn readers(cluster: &Cluster) -> [String; 2] {
    let (operator, [ada, _]) = add_users(cluster, &["read:k"]).await;
    let ben = operator.add_principal(principal("ben", &["read:k"])).await.unwrap();
    [ada, format!("Bearer {}", ben.token)]
}

/// Opens watches until one is refused.
async fn fill(http: &Http, headers: Headers<'_>) -> Vec<Events> {
    let mut watches = Vec::new();
    for _ in 0..=CONNECTIONS {
        let mut events = Events::open(http, &key("a/watch"), &[headers, &[EVENT_SOURCE]].concat()).await;
        if events.next().await.unwrap()["problem"] == "overloaded" {
            return watches;
        }
        watches.push(events);
    }
    panic!("no watch was refused");
}

#[tokio::test]
async fn a_connection_beyond_the_limit_gets_503_and_is_closed() {
    let (_cluster, http) = node_with(|config| config.limits.connections = CONNECTIONS).await;
    let request = format!("GET {} HTTP/1.1\r\nhost: localhost\r\n\r\n", key("a"));
    let mut served = Vec::new();
    for _ in 0..=CONNECTIONS {
        let (mut socket, mut status) = (TcpStream::connect(&http.address).await.unwrap(), [0; 12]);
        socket.write_all(request.as_bytes()).await.unwrap();
        socket.read_exact(&mut status).await.unwrap();
        if &status == b"HTTP/1.1 503" {
            let mut rest = String::new();
            socket.read_to_string(&mut rest).await.unwrap();
            return assert!(rest.contains("connection: close"), "{rest}");
        }
        served.push(socket);
    }
    panic!("no connection was refused");
}

#[tokio::test]
async fn watches_give_way_to_requests() {
    let (cluster, http) = node_with(|config| config.limits.connections = CONNECTIONS).await;
    let _watches = fill(&http, &[]).await;
    assert_eq!(cluster.status(0).await.nodes.len(), 1);
    let _more = fill(&http, &[]).await;
    http.send("PUT", &key("b?blind"), &[], vec![0; 1 << 20]).await.is(200);
}

#[tokio::test]
async fn users_share_connections() {
    for version in 0..2 {
        let (cluster, http) = node_with(|config| config.limits.connections = CONNECTIONS).await;
        let (http, [ada, ben]) = (&http.versions()[version], readers(&cluster).await);
        let mut of_ada = fill(http, &[("authorization", &ada)]).await;
        let of_ben = fill(http, &[("authorization", &ben)]).await;
        // The connections that added the users may still be open.
        assert!(of_ben.len() >= CONNECTIONS as usize / 4);
        assert!(of_ada.remove(0).body.collect().await.is_err(), "the oldest watch is closed");
    }
}

#[tokio::test]
async fn watches_have_a_quota() {
    let (cluster, http) = node_with(|config| config.limits.watches_per_user = 2).await;
    let [ada, ben] = readers(&cluster).await;
    let _watches = fill(&http, &[("authorization", &ada)]).await;
    // Each of these returns its permit.
    for _ in 0..3 {
        let mut events = Events::open(&http, &key("a/watch?duration_ms=0"), &[("authorization", &ben)]).await;
        assert_eq!(events.next().await.unwrap()["listing_done"], true);
    }
}
