//! Tests generated gRPC stubs, which send no `until`, against a node whose process is paused and resumed.

use crate::{direct, eventually, executable};
use merganser_client::proto::kv_client::KvClient;
use merganser_client::proto::problem::Detail;
use merganser_client::proto::{
    self, BatchWriteRequest, PipelineRequest, PutRequest, WriteItem, pipeline_reply, pipeline_request,
    quorum, write_item, write_outcome,
};
use merganser_client::{Quorum, Tls};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

pub(crate) async fn stub(cluster: &LocalCluster, node: usize) -> KvClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("https://{}", cluster.addresses()[node])).unwrap();
    let endpoint = Tls::read(cluster.certificates()).unwrap().apply(endpoint).unwrap();
    KvClient::new(endpoint.connect().await.unwrap())
}

fn old(key: &'static str, timeout_ms: u32) -> PutRequest {
    let (keyspace, value) = ("registers".into(), "old".into());
    PutRequest { keyspace, key: key.into(), value, blind: true, timeout_ms, ..Default::default() }
}

fn within<T>(deadline: Duration, message: T) -> Request<T> {
    let mut call = Request::new(message);
    call.set_timeout(deadline);
    call
}

fn trailer(status: &Status, name: &str) -> String {
    status.metadata().get(name).map_or_else(String::new, |value| value.to_str().unwrap().into())
}

#[tokio::test]
#[ignore = "long: waits for timeouts"]
async fn writes_that_waited_at_a_paused_node_do_not_overwrite_later_ones() {
    const SECOND: Duration = Duration::from_secs(1);
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let other = direct(&cluster, &cluster.addresses()[1]).await;
    ensure_keyspace(&other.admin(), "registers", "lww").await.unwrap();
    let keys = other.keyspace("registers");
    keys.with_write(Quorum::All).put_blind("ready", "yes").await.unwrap();
    let (mut paused, running) = (stub(&cluster, 0).await, stub(&cluster, 1).await);
    let (requests, queue) = tokio::sync::mpsc::channel(1);
    let mut replies = paused.pipeline(ReceiverStream::new(queue)).await.unwrap().into_inner();

    cluster.console("pause a").await.unwrap();
    // The node gets no cancellation for these three.
    let (mut unary, mut batch) = (paused.clone(), paused.clone());
    let unary = tokio::spawn(async move { unary.put(old("unary", 500)).await });
    let items = vec![WriteItem { write: Some(write_item::Write::Put(old("batched", 500))) }];
    let batch = tokio::spawn(async move { batch.batch_write(BatchWriteRequest { items }).await });
    let request = Some(pipeline_request::Request::Put(old("pipelined", 500)));
    requests.send(PipelineRequest { request, ..Default::default() }).await.unwrap();
    paused.put(within(SECOND, old("timed out", 0))).await.unwrap_err();

    // A node that waits for the paused one answers before the deadline, which is shorter than the timeout.
    let all =
        proto::Quorum { kind: Some(quorum::Kind::Level(quorum::Level::All.into())), ..Default::default() };
    let to_all = PutRequest { write: Some(all), ..old("to all", 60_000) };
    eventually("the outcome is typed", async || {
        let status = running.clone().put(within(SECOND, to_all.clone())).await.unwrap_err();
        let advice =
            ["merganser-problem", "merganser-effect", "merganser-retry"].map(|it| trailer(&status, it));
        let is_down = advice == ["not_enough_replicas", "none", "other_node"];
        anyhow::ensure!(is_down || advice == ["uncertain", "unknown", "same_node"], "{status:?}");
        Ok(())
    })
    .await;

    let names = ["unary", "batched", "pipelined", "timed out"];
    for name in names {
        keys.put_blind(name, "new").await.unwrap();
    }
    cluster.console("resume a").await.unwrap();
    assert_eq!(trailer(&unary.await.unwrap().unwrap_err(), "merganser-problem"), "late");
    let is_late = |problem: &proto::Problem| matches!(problem.detail, Some(Detail::Late(_)));
    let batched = batch.await.unwrap().unwrap().into_inner().items.remove(0).outcome;
    assert!(matches!(&batched, Some(write_outcome::Outcome::Problem(it)) if is_late(it)), "{batched:?}");
    let pipelined = replies.message().await.unwrap().unwrap().outcome;
    assert!(matches!(&pipelined, Some(pipeline_reply::Outcome::Problem(it)) if is_late(it)), "{pipelined:?}");

    eventually("the node takes such writes again", async || Ok(paused.clone().put(old("later", 0)).await?))
        .await;
    for name in names {
        let entry = keys.with_read(Quorum::All).get(name).await.unwrap();
        assert_eq!(entry.value().unwrap().unwrap(), "new", "{name}");
    }
    cluster.stop().await.unwrap();
}
