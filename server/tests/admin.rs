//! Tests of the admin HTTP port: readiness, and Prometheus metrics.

use crate::cluster::{Cluster, problem, put, single};
use merganser_proto::v1::backups_client::BackupsClient;
use merganser_proto::v1::keyspaces_client::KeyspacesClient;
use merganser_proto::v1::{CreateKeyspaceRequest, GetRequest, RecordBackupRequest};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus};

/// Performs a GET request, and returns the status and body.
pub(crate) async fn http_get(address: SocketAddr, path: &str) -> (u16, String) {
    http_get_with(address, path, "").await
}

/// Like `http_get`, with additional headers, each ending in CRLF.
pub(crate) async fn http_get_with(address: SocketAddr, path: &str, headers: &str) -> (u16, String) {
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    let (head, body) = reply.split_once("\r\n\r\n").expect("a head, and a body");
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Returns all metrics of a node.
pub(crate) async fn metrics(cluster: &Cluster, node: usize) -> String {
    let address = cluster.nodes[node].as_ref().expect("it runs").admin_address();
    let (status, text) = http_get(address, "/metrics").await;
    assert_eq!(status, 200, "{text}");
    text
}

#[tokio::test]
async fn a_node_is_ready_once_it_has_joined_and_no_longer_when_it_stops() {
    let mut cluster = Cluster::addresses(3);
    cluster.start_node(0);
    let running = cluster.nodes[0].as_ref().unwrap();
    let address = running.admin_address();
    assert!(address.ip().is_loopback());
    assert_eq!(http_get(address, "/livez").await.0, 200);
    // On its own, the node waits for the other members to verify its disk.
    let (status, why) = http_get(address, "/readyz").await;
    assert_eq!(status, 503);
    assert!(why.starts_with("not joined"), "{why}");
    assert!(running.serves().await);
    // It is ready once it has found that the other members do not run.
    while http_get(address, "/readyz").await != (200, "ready\n".into()) {
        tokio::task::yield_now().await;
    }
    assert_eq!(http_get(address, "/readyz?peers=1").await, (503, "connected to 0 of 2 peers\n".into()));
    assert_eq!(http_get(address, "/readyz?peers=some").await.0, 400);
    assert_eq!(http_get(address, "/nothing").await.0, 404);

    let mut health = HealthClient::new(cluster.channel(0).await);
    let request = HealthCheckRequest { service: "merganser.v1.Kv".into() };
    let mut updates = health.watch(request).await.unwrap().into_inner();
    let running = cluster.nodes[0].take().unwrap();
    let stopped = tokio::task::spawn_blocking(move || running.stop());
    let mut last = None;
    while let Ok(Some(reply)) = updates.message().await {
        last = Some(reply.status());
    }
    assert_eq!(last, Some(ServingStatus::NotServing));
    stopped.await.unwrap().unwrap();
}

#[tokio::test]
async fn requests_are_counted_by_keyspace_kind_and_outcome() {
    let cluster = single("siblings").await;
    let mut kv = cluster.kv(0).await;
    kv.put(put(b"a", "1")).await.unwrap();
    kv.put(put(b"a", "2")).await.unwrap();
    let nowhere = GetRequest { keyspace: "nowhere".into(), key: "a".into(), ..Default::default() };
    problem(&kv.get(nowhere).await.unwrap_err());
    let text = metrics(&cluster, 0).await;
    for line in [
        r#"merganser_request_duration_seconds_count{cluster="test",node="node-0",keyspace="k",kind="put",outcome="ok"} 2"#,
        r#"merganser_request_duration_seconds_count{cluster="test",node="node-0",keyspace="(others)",kind="get",outcome="refused"} 1"#,
        r#"merganser_siblings_bucket{cluster="test",node="node-0",le="1.0",keyspace="k"} 1"#,
        r#"merganser_siblings_bucket{cluster="test",node="node-0",le="2.0",keyspace="k"} 2"#,
        r#"merganser_ready{cluster="test",node="node-0"} 1.0"#,
    ] {
        assert!(text.lines().any(|found| found == line), "no {line} in {text}");
    }
    assert!(text.ends_with("# EOF\n"));
}

#[tokio::test]
async fn a_backup_counts_only_for_its_keyspaces() {
    let cluster = single("siblings").await;
    let create = CreateKeyspaceRequest { name: "other".into(), ..Default::default() };
    KeyspacesClient::new(cluster.channel(0).await).create(create).await.unwrap();
    let record = RecordBackupRequest { id: 1, keyspaces: vec!["k".into()], partial: false };
    BackupsClient::new(cluster.channel(0).await).record(record).await.unwrap();
    let text = metrics(&cluster, 0).await;
    let seconds = |keyspace: &str| -> f64 {
        let series = format!(
            r#"merganser_keyspace_last_backup_timestamp_seconds{{cluster="test",node="node-0",keyspace="{keyspace}"}} "#
        );
        text.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse().unwrap()
    };
    assert!(seconds("k") > 0.0 && seconds("other") == 0.0, "{text}");
}

/// Set `MERGANSER_BLESS=1` to regenerate the page.
#[tokio::test]
async fn the_metrics_page_lists_what_a_node_exports() {
    let cluster = Cluster::start(1);
    let text = metrics(&cluster, 0).await;
    let of = |what: &str| -> BTreeMap<String, String> {
        let lines = text.lines().filter_map(|line| line.strip_prefix(what)?.split_once(' '));
        lines.map(|(name, said)| (name.to_owned(), said.to_owned())).collect()
    };
    let (helps, types) = (of("# HELP "), of("# TYPE "));
    assert_eq!(text.matches("# TYPE ").count(), types.len(), "a metric name is exported twice");
    let row = |(name, kind): (&String, &String)| {
        let suffix = if kind == "counter" { "_total" } else { "" };
        format!("| `{name}{suffix}` | {kind} | {} |\n", helps[name])
    };
    let rows: String = types.iter().map(row).collect();
    let page = format!(
        "# Metrics\n\n{}\n\n| name | type | description |\n|---|---|---|\n{rows}",
        "These are all metrics at a node's `/metrics`; [Alerts](alerts.md) explains those that call for action. Every series has the labels `cluster` and `node`.\n\
         Names and labels are stable across releases. This page is generated from a running node."
    );
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
    if std::env::var_os("MERGANSER_BLESS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(found == page, "docs/reference/metrics.md is out of date; run with MERGANSER_BLESS=1");
}
