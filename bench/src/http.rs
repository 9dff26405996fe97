//! Compares the servers' CPU time for a get over HTTP with that for a unary gRPC get.
//!
//! Requests that share a connection also share system calls, which HTTP/1.1 cannot do. So gRPC is measured both
//! ways: multiplexed like HTTP/2, and with a connection for each request in flight like HTTP/1.1. The four ways
//! alternate in short windows, so that background load on the machine affects them equally.

use crate::{cluster::Cluster, runner::Settings};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::{http1, http2};
use hyper::{Request, StatusCode, Uri, header::HOST};
use hyper_util::rt::{TokioExecutor, TokioIo};
use merganser_load::{point::Policy, process};
use merganser_proto::v1::{self, kv_client::KvClient, sibling::Content};
use serde_json::json;
use std::{
    path::Path,
    time::{Duration, Instant},
};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

const WINDOW: Duration = Duration::from_secs(1);
const POLICY: Policy = Policy::Lww;
/// The highest acceptable ratio of the two costs.
const TARGET: f64 = 1.3;

/// Options of the HTTP benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct Gets {
    /// Size of a value, in bytes.
    #[arg(long = "value", value_name = "BYTES", default_value_t = 1 << 10)]
    value_bytes: usize,
    /// Requests in flight at each of the three nodes.
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u16).range(1..=250))]
    in_flight: u16,
    /// Number of keys; all are written before the measurement.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(100..))]
    records: u32,
    /// Read quorum (R).
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=3))]
    read: u32,
}

#[derive(Clone, Copy)]
enum Way {
    GrpcMultiplexed,
    Http2,
    GrpcSeparate,
    Http1,
}

/// Each HTTP version follows the gRPC way to which it is compared.
const WAYS: [(Way, &str); 4] = [
    (Way::GrpcMultiplexed, "gRPC, multiplexed"),
    (Way::Http2, "HTTP/2"),
    (Way::GrpcSeparate, "gRPC, not multiplexed"),
    (Way::Http1, "HTTP/1.1"),
];

/// Sends one get at a time.
enum Sender {
    Grpc(KvClient<Channel>),
    Http1(http1::SendRequest<Empty<Bytes>>),
    Http2(http2::SendRequest<Empty<Bytes>>),
}

/// A node, and the keys of which it is the first primary.
struct Node {
    address: String,
    keys: Vec<String>,
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(gets: &Gets, binary: &Path, settings: &Settings, as_json: bool) -> Result<()> {
    let cluster = Cluster::start(binary, &settings.dir, json!({}), false).await?;
    let nodes = fill(&cluster, gets).await?;
    let mut totals = [(0.0, 0); WAYS.len()];
    for round in 0..settings.times.warm_up + settings.times.seconds {
        for ((way, _), (cpu_us, count)) in WAYS.into_iter().zip(&mut totals) {
            let measured = window(way, gets, &nodes, &cluster.pids()).await?;
            if round >= settings.times.warm_up {
                *cpu_us += measured.0;
                *count += measured.1;
            }
        }
    }
    let costs = totals.map(|(cpu_us, count)| cpu_us / count as f64);
    let rates = totals.map(|(_, count)| count / settings.times.seconds);
    let ratios =
        [(1, 0), (3, 2), (3, 0)].map(|(http, grpc)| (WAYS[http].1, WAYS[grpc].1, costs[http] / costs[grpc]));
    let rows = WAYS.iter().zip(costs).zip(rates).map(|(((_, name), cost), rate)| (name, cost, rate));
    if as_json {
        let ways: Vec<_> = rows
            .map(|(way, cost, rate)| json!({ "way": way, "server_us": cost, "per_second": rate }))
            .collect();
        let ratios = ratios.map(|(http, grpc, ratio)| json!({ "of": http, "to": grpc, "ratio": ratio }));
        println!("{:#}", json!({ "ways": ways, "ratios": ratios, "target": TARGET }));
        return Ok(());
    }
    for (way, cost, rate) in rows {
        println!("{way:<22} {cost:>7.1} server µs per get {rate:>7} gets per second");
    }
    for (http, grpc, ratio) in ratios {
        let verdict = if ratio <= TARGET { "within" } else { "above" };
        println!("{http} costs {ratio:.2} times as much as {grpc}: {verdict} the target of {TARGET}");
    }
    Ok(())
}

/// Writes the records to all replicas, so that no get needs a repair.
async fn fill(cluster: &Cluster, gets: &Gets) -> Result<Vec<Node>> {
    let keyspace = cluster.client.keyspace(POLICY.keyspace());
    let keyspace = keyspace.with_write(merganser_client::Quorum::All).with_timeout(Duration::from_secs(30));
    let keys: Vec<String> = (0..gets.records).map(|number| format!("user-{number}")).collect();
    let value = || rand::random_iter().take(gets.value_bytes).collect::<Vec<u8>>();
    let puts = stream::iter(&keys).map(|key| keyspace.put_blind(key, value())).buffer_unordered(64);
    puts.try_for_each(async |_| Ok(())).await.context("failed to write the records")?;
    let mut nodes: Vec<_> =
        cluster.addresses().into_iter().map(|address| Node { address, keys: Vec::new() }).collect();
    for key in keys {
        nodes[cluster.node_of(POLICY, key.as_bytes())?].keys.push(key);
    }
    Ok(nodes)
}

/// Sends gets in one way for one window. Returns the servers' CPU time in µs, and the number of gets.
async fn window(way: Way, gets: &Gets, nodes: &[Node], pids: &[u32]) -> Result<(f64, u64)> {
    let mut senders = Vec::new();
    for node in nodes {
        let shared = Sender::connect(way, &node.address).await?;
        for number in 0..usize::from(gets.in_flight) {
            let mut sender = match (way, &shared) {
                (Way::GrpcMultiplexed, Sender::Grpc(kv)) => Sender::Grpc(kv.clone()),
                (Way::Http2, Sender::Http2(http)) => Sender::Http2(http.clone()),
                _ => Sender::connect(way, &node.address).await?,
            };
            // The first get completes the connection's handshake.
            sender.get(gets, &node.address, &node.keys[0]).await?;
            senders.push((sender, node, number * node.keys.len() / usize::from(gets.in_flight)));
        }
    }
    let (before, until) = (process::usage(pids)?, Instant::now() + WINDOW);
    let counts = try_join_all(senders.iter_mut().map(async |(sender, node, first)| {
        let mut count = 0;
        for key in node.keys.iter().cycle().skip(*first).take_while(|_| Instant::now() < until) {
            sender.get(gets, &node.address, key).await?;
            count += 1;
        }
        anyhow::Ok(count)
    }))
    .await?;
    Ok((process::usage(pids)?.since(&before).cpu_us, counts.iter().sum()))
}

impl Sender {
    async fn connect(way: Way, address: &str) -> Result<Sender> {
        if let Way::GrpcMultiplexed | Way::GrpcSeparate = way {
            let channel = Endpoint::from_shared(format!("http://{address}"))?.connect().await?;
            return Ok(Sender::Grpc(KvClient::new(channel)));
        }
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let socket = TokioIo::new(socket);
        Ok(if let Way::Http1 = way {
            let (sender, connection) = http1::handshake(socket).await?;
            tokio::spawn(connection);
            Sender::Http1(sender)
        } else {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), socket).await?;
            tokio::spawn(connection);
            Sender::Http2(sender)
        })
    }

    /// Gets a key, and checks that its whole value arrives.
    async fn get(&mut self, gets: &Gets, address: &str, key: &str) -> Result<()> {
        let path = || format!("/v1/keyspaces/{}/keys/{key}?read={}", POLICY.keyspace(), gets.read);
        let response = match self {
            Sender::Grpc(kv) => {
                let read = v1::Quorum { kind: Some(v1::quorum::Kind::Replicas(gets.read)), strictness: 0 };
                let (keyspace, key) = (POLICY.keyspace().into(), key.to_owned().into());
                let get = v1::GetRequest { keyspace, key, read: Some(read), ..Default::default() };
                let content = kv.get(get).await?.into_inner().siblings.pop().and_then(|only| only.content);
                let is_whole =
                    matches!(content, Some(Content::Value(value)) if value.len() == gets.value_bytes);
                ensure!(is_whole, "a gRPC get did not return the value");
                return Ok(());
            }
            Sender::Http1(http) => {
                http.ready().await?;
                http.send_request(Request::get(path()).header(HOST, address).body(Empty::new())?).await?
            }
            Sender::Http2(http) => {
                let uri = Uri::builder().scheme("http").authority(address).path_and_query(path()).build()?;
                http.send_request(Request::get(uri).body(Empty::new())?).await?
            }
        };
        let (status, body) = (response.status(), response.collect().await?.to_bytes());
        ensure!(status == StatusCode::OK, "an HTTP get failed: {}", String::from_utf8_lossy(&body));
        ensure!(body.len() == gets.value_bytes, "an HTTP get did not return the value");
        Ok(())
    }
}
