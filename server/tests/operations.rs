//! Tests of single-node operations: drain, flush, compact, verify, repair, set config and examine.

use crate::admin::http_get;
use crate::cluster::{Cluster, metric, problem, put, single};
use merganser_client::{Client, Quorum};
use merganser_proto::v1::operations_client::OperationsClient;
use merganser_proto::v1::problem::Detail;
use merganser_proto::v1::{
    CompactRequest, DrainRequest, ExamineRequest, Finding, FlushRequest, RearmPluginRequest,
    RepairNowRequest, ResumeRequest, SetConfigRequest, ShowConfigRequest, VerifyRequest, finding::Verdict,
};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Streaming};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus};

async fn operations(cluster: &Cluster, node: usize) -> OperationsClient<Channel> {
    OperationsClient::new(cluster.channel(node).await)
}

/// Returns the last reply of a stream.
async fn last<T>(reply: Result<tonic::Response<Streaming<T>>, tonic::Status>) -> T {
    let (mut replies, mut last) = (reply.unwrap().into_inner(), None);
    while let Some(reply) = replies.message().await.unwrap() {
        last = Some(reply);
    }
    last.expect("the stream has a reply")
}

#[tokio::test]
#[ignore = "long: waits for a real cluster to recover"]
async fn clients_of_a_drained_node_go_elsewhere_and_come_back_after_its_restart() {
    let mut cluster = Cluster::start(3);
    cluster.formed().await;
    cluster.keyspace("k", "siblings", 3).await;
    let client = Client::connect(cluster.members.iter().map(|member| &member.client_address)).await.unwrap();
    let keys = client.keyspace("k");
    let write = async |round: &str| {
        for key in 0..20 {
            keys.put_blind(format!("{key}"), round.to_owned()).await.unwrap();
        }
    };
    write("before").await;
    let mut node = operations(&cluster, 1).await;
    let drained = last(node.drain(DrainRequest {}).await).await;
    assert!(drained.done && drained.requests == 0 && drained.hints == 0, "{drained:?}");

    let mut failing_over = tonic::Request::new(put(b"a", "1"));
    failing_over.metadata_mut().insert(merganser_proto::metadata::FAILOVER, "1".parse().unwrap());
    let refused = cluster.kv(1).await.put(failing_over).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(matches!(problem(&refused).detail, Some(Detail::NotServing(it)) if it.node == "node-1"));
    // A plain gRPC client does not fail over, so the node forwards its requests.
    let mut plain = cluster.kv(1).await;
    plain.put(put(b"plain", "1")).await.unwrap();
    let get =
        merganser_proto::v1::GetRequest { keyspace: "k".into(), key: "plain".into(), ..Default::default() };
    assert_eq!(plain.get(get).await.unwrap().into_inner().siblings.len(), 1);
    let mut health = HealthClient::new(cluster.channel(1).await);
    let request = HealthCheckRequest { service: "merganser.v1.Kv".into() };
    let status = health.check(request.clone()).await.unwrap().into_inner().status();
    assert_eq!(status, ServingStatus::NotServing);
    let admin = cluster.nodes[1].as_ref().unwrap().admin_address();
    let (status, why) = http_get(admin, "/readyz").await;
    assert!(status == 503 && why.starts_with("drained"), "{status} {why}");
    assert!(cluster.status(1).await.drained && !cluster.status(0).await.drained);
    // The node remains a replica while it runs, and its memtables have been flushed.
    write("drained").await;
    assert!(metric(&cluster.status(1).await, "storage_flushes") >= 1.0);

    cluster.stop_node(1);
    write("stopped").await;
    cluster.start_node(1);
    cluster.formed().await;
    cluster.kv(1).await.put(put(b"a", "1")).await.unwrap();

    // A drain can be undone without a restart.
    let mut node = operations(&cluster, 0).await;
    last(node.drain(DrainRequest {}).await).await;
    node.resume(ResumeRequest {}).await.unwrap();
    cluster.kv(0).await.put(put(b"a", "2")).await.unwrap();
    let mut health = HealthClient::new(cluster.channel(0).await);
    let mut updates = health.watch(request).await.unwrap().into_inner();
    while updates.message().await.unwrap().unwrap().status() != ServingStatus::Serving {}
}

#[tokio::test]
async fn a_disk_is_flushed_merged_and_found_sound_or_damaged() {
    let cluster = single("lww").await;
    let mut kv = cluster.kv(0).await;
    let mut node = operations(&cluster, 0).await;
    for round in 0..3u8 {
        for key in 0..50u8 {
            kv.put(put(&[key], vec![round ^ key; 4_000])).await.unwrap();
        }
        assert!(last(node.flush(FlushRequest {}).await).await.ended);
    }
    let before = metric(&cluster.status(0).await, "storage_tables");
    let merged = last(node.compact(CompactRequest {}).await).await;
    assert!(merged.ended && before >= 3.0);
    assert_eq!(metric(&cluster.status(0).await, "storage_tables"), 1.0);
    let verified = last(node.verify(VerifyRequest { mb_per_s: 1_000 }).await).await;
    assert!(verified.ended && verified.done > 0 && verified.damaged_pieces == 0, "{verified:?}");

    let dir = cluster.dir.path().join("0");
    let tables = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let table = tables.into_iter().find(|path| path.extension().is_some_and(|it| it == "sst")).unwrap();
    let mut bytes = std::fs::read(&table).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&table, bytes).unwrap();
    let verified = last(node.verify(VerifyRequest { mb_per_s: 1_000 }).await).await;
    assert!(verified.damaged_pieces >= 1 && !verified.damage[0].what.is_empty(), "{verified:?}");
}

#[tokio::test]
#[ignore = "long: waits for a real cluster to recover"]
async fn a_flipped_byte_in_a_value_file_is_never_served_and_is_repaired_from_the_other_replicas() {
    for policy in ["siblings", "lww"] {
        let mut cluster = Cluster::start(3);
        cluster.formed().await;
        cluster.keyspace("k", policy, 3).await;
        let client =
            Client::connect(cluster.members.iter().map(|member| &member.client_address)).await.unwrap();
        let keys = client.keyspace("k").with_write(Quorum::All);
        for key in 0..10u8 {
            keys.put_blind(key.to_string(), vec![key; 10_000]).await.unwrap();
        }
        let read_all = async |quorum| {
            for key in 0..10u8 {
                let entry = keys.with_read(quorum).get(key.to_string()).await.unwrap();
                assert_eq!(entry.value().unwrap().unwrap()[..], [key; 10_000], "{policy} {key}");
            }
        };
        let mut node = operations(&cluster, 0).await;
        last(node.flush(FlushRequest {}).await).await;
        let mut files = cluster.config(0).storage.dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
        let values = files.find(|path| path.extension().is_some_and(|it| it == "val")).expect("a value file");
        let mut bytes = std::fs::read(&values).unwrap();
        *bytes.last_mut().unwrap() ^= 0xff;
        std::fs::write(&values, bytes).unwrap();

        let mut verify = async || last(node.verify(VerifyRequest { mb_per_s: 1_000 }).await).await;
        let found = verify().await;
        assert!(found.damaged_pieces == 1 && found.damage[0].what.starts_with("value file"), "{found:?}");
        read_all(Quorum::Majority).await;
        let repaired = async { while verify().await.damaged_pieces > 0 {} };
        tokio::time::timeout(Duration::from_secs(60), repaired).await.expect("the value is repaired");
        cluster.stop_node(1);
        cluster.stop_node(2);
        read_all(Quorum::One).await;
    }
}

#[tokio::test]
async fn replicas_are_compared_when_an_operator_wants_it_and_not_with_those_that_are_away() {
    let mut cluster = Cluster::start(3);
    cluster.formed().await;
    cluster.keyspace("k", "siblings", 3).await;
    let mut kv = cluster.kv(0).await;
    for key in 0..20u8 {
        kv.put(put(&[key], "v")).await.unwrap();
    }
    let mut node = operations(&cluster, 0).await;
    // One keyspace times two other replicas.
    let compared = last(node.repair_now(RepairNowRequest {}).await).await;
    assert!(compared.done && (compared.proven, compared.total) == (2, 2), "{compared:?}");
    cluster.stop_node(2);
    cluster.wait(0, |topology| topology.nodes.iter().any(|node| !node.up)).await;
    let compared = last(node.repair_now(RepairNowRequest {}).await).await;
    assert!(compared.done && compared.total == 1 && compared.away == ["node-2"], "{compared:?}");
}

#[tokio::test]
async fn a_node_says_what_holds_and_takes_another_pace_until_it_stops() {
    let cluster = single("siblings").await;
    let mut node = operations(&cluster, 0).await;
    let request = SetConfigRequest { key: "repair.mb_per_s".into(), value: "8".into() };
    assert_eq!(node.set_config(request).await.unwrap().into_inner().former, "32");
    let settings = node.show_config(ShowConfigRequest {}).await.unwrap().into_inner().settings;
    let find = |key: &str| settings.iter().find(|setting| setting.key == key).unwrap();
    let pace = find("repair.mb_per_s");
    assert!(pace.value == "8" && pace.origin.starts_with("config set") && !pace.is_default, "{pace:?}");
    assert!(find("limits.hedge_ms").is_default);
    assert_eq!(find("cluster.secret").value, "<29 bytes>");
    let request = SetConfigRequest { key: "limits.hedge_ms".into(), value: "8".into() };
    let refused = node.set_config(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(problem(&refused).message.contains("cannot be changed while the node is running"), "{refused:?}");
}

#[tokio::test]
async fn a_node_says_what_is_wrong_and_what_to_do() {
    let mut cluster = Cluster::start(2);
    cluster.formed().await;
    let mut node = operations(&cluster, 0).await;
    let mut examine = async || node.examine(ExamineRequest {}).await.unwrap().into_inner().findings;
    let of = |findings: &[Finding], area: &str| -> Vec<Verdict> {
        findings.iter().filter(|finding| finding.area == area).map(Finding::verdict).collect()
    };
    let findings = examine().await;
    assert_eq!(of(&findings, "peers"), [Verdict::Sound], "{findings:?}");
    assert_eq!(of(&findings, "certificates"), [Verdict::Warning], "plaintext: {findings:?}");
    for area in ["disk", "files", "memory", "clock", "plugins"] {
        assert!(!of(&findings, area).is_empty(), "{area}: {findings:?}");
    }
    cluster.stop_node(1);
    cluster.wait(0, |topology| topology.nodes.iter().any(|node| !node.up)).await;
    let findings = examine().await;
    assert_eq!(of(&findings, "peers"), [Verdict::Broken], "{findings:?}");
    let wrong = findings.iter().filter(|finding| finding.verdict() != Verdict::Sound);
    assert!(wrong.into_iter().all(|finding| !finding.advice.is_empty()), "{findings:?}");
}

#[tokio::test]
async fn a_plugin_is_rearmed_by_keyspace() {
    let cluster = single("lattice:pn-counter").await;
    let mut node = operations(&cluster, 0).await;
    let request = |keyspace: &str| RearmPluginRequest { keyspace: keyspace.into() };
    let rearmed = node.rearm_plugin(request("k")).await.unwrap().into_inner();
    assert_eq!((rearmed.breakers, rearmed.keys), (0, 0));
    assert_eq!(node.rearm_plugin(request("nowhere")).await.unwrap_err().code(), Code::NotFound);
}
