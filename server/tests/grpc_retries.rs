//! Tests of the retries that gRPC libraries make by themselves, with the headers that those send.
//! `examples/java/check` tests a real library.

use crate::cluster::{Cluster, problem, put, single};
use bytes::Bytes;
use merganser_proto::metadata;
use merganser_proto::v1::keyspaces_client::KeyspacesClient;
use merganser_proto::v1::problem::{Detail, Effect};
use merganser_proto::v1::{
    ApplyRequest, BatchWriteRequest, DeleteRequest, GetReply, GetRequest, PatchRequest, PipelineRequest,
    PutRequest, TruncateKeyspaceRequest, WriteItem, patch_request, sibling, write_item, write_outcome,
};
use tonic::codec::CompressionEncoding;
use tonic::{Code, Request, Status};

const CALL_TIMEOUT_MS: &str = "merganser-call-timeout-ms";
const PUSHBACK_MS: &str = "grpc-retry-pushback-ms";
const LEFT_MS: u64 = 60_000;

/// Returns the second attempt of a call that began `age_ms` ago.
fn retry<T>(message: T, age_ms: u64) -> Request<T> {
    let mut call = Request::new(message);
    let headers = call.metadata_mut();
    headers.insert("grpc-previous-rpc-attempts", 1.into());
    headers.insert("grpc-timeout", format!("{LEFT_MS}m").parse().unwrap());
    headers.insert(CALL_TIMEOUT_MS, (LEFT_MS + age_ms).into());
    call
}

fn id(number: u128) -> Bytes {
    number.to_be_bytes().to_vec().into()
}

fn put_with_id(value: &'static str, number: u128) -> PutRequest {
    PutRequest { request_id: id(number), ..put(b"a", value) }
}

fn batch(puts: impl IntoIterator<Item = PutRequest>) -> BatchWriteRequest {
    let item = |put| WriteItem { write: Some(write_item::Write::Put(put)) };
    BatchWriteRequest { items: puts.into_iter().map(item).collect() }
}

async fn read(cluster: &Cluster) -> GetReply {
    let get = GetRequest { keyspace: "k".into(), key: "a".into(), ..Default::default() };
    cluster.kv(0).await.get(get).await.unwrap().into_inner()
}

async fn assert_value(cluster: &Cluster, expected: &'static str) {
    let values: Vec<_> = read(cluster).await.siblings.into_iter().map(|it| it.content).collect();
    assert_eq!(values, [Some(sibling::Content::Value(expected.into()))]);
}

#[track_caller]
fn assert_uncertain(status: &Status, reason: &str) {
    assert_eq!((status.code(), problem(status).effect()), (Code::DeadlineExceeded, Effect::Unknown));
    let trailers = [metadata::PROBLEM, metadata::EFFECT, PUSHBACK_MS];
    assert_eq!(trailers.map(|name| status.metadata().get(name).unwrap()), ["uncertain", "unknown", "-1"]);
    assert!(status.message().contains(reason), "{status:?}");
}

#[tokio::test]
async fn an_lww_retry_beats_the_writes_before_its_call_and_no_later_one() {
    let cluster = single("lww").await;
    let mut kv = cluster.kv(0).await;
    kv.put(put(b"a", "later")).await.unwrap();
    let age_ms = 30_000;
    kv.put(retry(put_with_id("plain", 1), age_ms)).await.unwrap();
    // A compressed put goes through tonic, and a plain one does not.
    let mut compressing = kv.clone().send_compressed(CompressionEncoding::Gzip);
    compressing.put(retry(put_with_id("compressed", 2), age_ms)).await.unwrap();
    kv.batch_write(retry(batch([put_with_id("batch", 3)]), age_ms)).await.unwrap();
    kv.put(retry(PutRequest { retry_of_ms_ago: age_ms, ..put_with_id("resent", 4) }, 0)).await.unwrap();
    let (keyspace, key) = ("k".into(), "a".into());
    let delete = DeleteRequest { keyspace, key, blind: true, request_id: id(5), ..Default::default() };
    kv.delete(retry(delete, age_ms)).await.unwrap();
    assert_value(&cluster, "later").await;

    // A library may have rounded the minute that is left up by seconds, in which this key was written.
    let status = kv.put(retry(put_with_id("doubtful", 6), 0)).await.unwrap_err();
    assert_uncertain(&status, "");
    assert_value(&cluster, "later").await;

    let long_ago = PutRequest { key: "b".into(), retry_of_ms_ago: age_ms, ..put_with_id("earlier", 7) };
    kv.put(long_ago).await.unwrap();
    kv.put(retry(PutRequest { key: "b".into(), ..put_with_id("latest", 8) }, 0)).await.unwrap();
    let get = GetRequest { keyspace: "k".into(), key: "b".into(), ..Default::default() };
    let found = kv.get(get).await.unwrap().into_inner().siblings.remove(0);
    assert_eq!(found.content, Some(sibling::Content::Value("latest".into())));
}

#[tokio::test]
async fn a_retry_is_recognized_or_uncertain_unless_its_refusal_is_conclusive() {
    let cluster = single("atomic").await;
    let mut kv = cluster.kv(0).await;
    let first = kv.put(put_with_id("one", 1)).await.unwrap().into_inner();
    kv.put(put(b"a", "two")).await.unwrap();
    assert_eq!(kv.put(retry(put_with_id("one", 1), 1)).await.unwrap().into_inner().dot, first.dot);
    assert_uncertain(&kv.put(retry(put_with_id("old", 2), 3_600_000)).await.unwrap_err(), "");

    let late = PutRequest { blind: false, if_unchanged_since: first.context, ..put_with_id("late", 3) };
    let status = kv.put(retry(late.clone(), 1)).await.unwrap_err();
    assert_eq!((status.code(), problem(&status).effect()), (Code::Aborted, Effect::None));
    assert_eq!(status.metadata().get(PUSHBACK_MS).unwrap(), "-1");

    let elsewhere = PutRequest { keyspace: "dropped".into(), ..put_with_id("lost", 4) };
    assert_eq!(kv.put(elsewhere.clone()).await.unwrap_err().code(), Code::NotFound);
    assert_uncertain(&kv.put(retry(elsewhere.clone(), 1)).await.unwrap_err(), "dropped");

    let items = batch([put_with_id("one", 1), late, elsewhere, put(b"a", "no id")]);
    let outcomes = kv.batch_write(retry(items, 1)).await.unwrap().into_inner().items;
    let effects = outcomes.into_iter().map(|item| match item.outcome.unwrap() {
        write_outcome::Outcome::Reply(_) => None,
        write_outcome::Outcome::Problem(it) => {
            assert_eq!(matches!(it.detail, Some(Detail::Uncertain(_))), it.effect() == Effect::Unknown);
            Some(it.effect())
        }
    });
    let expected = [None, Some(Effect::None), Some(Effect::Unknown), Some(Effect::Unknown)];
    assert_eq!(effects.collect::<Vec<_>>(), expected);
    assert_value(&cluster, "two").await;
}

#[tokio::test]
async fn a_retry_that_could_take_effect_twice_is_not_carried_out() {
    let cluster = single("lww").await;
    let mut kv = cluster.kv(0).await;
    kv.put(put(b"a", "kept")).await.unwrap();

    let (keyspace, key) = (|| "k".to_owned(), || Bytes::from("a"));
    let delete = DeleteRequest { keyspace: keyspace(), key: key(), blind: true, ..Default::default() };
    let apply = ApplyRequest { keyspace: keyspace(), key: key(), ..Default::default() };
    let format = patch_request::Format::MergePatch.into();
    let patch = PatchRequest { keyspace: keyspace(), key: key(), format, ..Default::default() };
    assert_uncertain(&kv.put(retry(put(b"a", "no id"), 0)).await.unwrap_err(), "request_id");
    assert_uncertain(&kv.delete(retry(delete, 0)).await.unwrap_err(), "request_id");
    assert_uncertain(&kv.apply(retry(apply, 0)).await.unwrap_err(), "request_id");
    assert_uncertain(&kv.patch(retry(patch, 0)).await.unwrap_err(), "request_id");

    let unknown_ages = [
        ("grpc-timeout", None),
        (CALL_TIMEOUT_MS, None),
        (CALL_TIMEOUT_MS, Some("5s")),
        (CALL_TIMEOUT_MS, Some("5")),
    ];
    for (header, value) in unknown_ages {
        let mut call = retry(put_with_id("no age", 1), 0);
        match value {
            Some(value) => call.metadata_mut().insert(header, value.parse().unwrap()),
            None => call.metadata_mut().remove(header),
        };
        assert_uncertain(&kv.put(call).await.unwrap_err(), CALL_TIMEOUT_MS);
    }

    let stream = tokio_stream::once(PipelineRequest::default());
    assert_uncertain(&kv.pipeline(retry(stream, 0)).await.unwrap_err(), "retryPolicy");
    let truncate = TruncateKeyspaceRequest { name: keyspace(), ..Default::default() };
    let mut keyspaces = KeyspacesClient::new(cluster.channel(0).await);
    assert_uncertain(&keyspaces.truncate(retry(truncate, 0)).await.unwrap_err(), "retryPolicy");
    assert_value(&cluster, "kept").await;
}

#[tokio::test]
async fn a_retried_read_needs_no_age_and_keeps_its_failure() {
    let cluster = single("lww").await;
    let mut call = retry(GetRequest { keyspace: "other".into(), key: "a".into(), ..Default::default() }, 0);
    call.metadata_mut().remove(CALL_TIMEOUT_MS);
    assert_eq!(cluster.kv(0).await.get(call).await.unwrap_err().code(), Code::NotFound);
}
