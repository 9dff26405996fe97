//! Tests of puts whose value the plugin failed to validate, as a client sees them (R7).

use crate::admin::metrics;
use crate::cluster::{Cluster, problem, put};
use bytes::Bytes;
use merganser_proto::v1::keyspaces_client::KeyspacesClient;
use merganser_proto::v1::plugins_client::PluginsClient;
use merganser_proto::v1::problem::Detail;
use merganser_proto::v1::{
    CreateKeyspaceRequest, DeleteRequest, DropKeyspaceRequest, GetRequest, KeyspaceSettings, OnUnvalidated,
    RestoreKeyspaceRequest, UploadHeader, UploadRequest, resolution, upload_request::Part,
};

/// A lattice whose `validate` traps on four-byte values, and whose merge returns the first state.
const TRAPS: &str = r#"(module
  (memory (export "memory") 1)
  (global $heap (mut i32) (i32.const 4096))
  (data (i32.const 16) "traps")
  (data (i32.const 32) "\10\00\00\00\05\00\00\00\10\00\00\00\05\00\00\00\10\00\00\00\05\00\00\00\01\00\00\00")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
    (global.set $heap (i32.add (global.get $heap) (i32.const 256)))
    (global.get $heap))
  (func (export "merganser:plugin/plugin@1.0.0#describe") (result i32) (i32.const 32))
  (func (export "merganser:plugin/plugin@1.0.0#generate") (param i32 i32) (result i32) (i32.const 1024))
  (func (export "merganser:plugin/plugin@1.0.0#validate") (param i32 i32 i32 i32 i32 i32 i32) (param $length i32) (result i32)
    (if (i32.eq (local.get $length) (i32.const 4)) (then (unreachable)))
    (i32.const 1024))
  (func (export "merganser:plugin/merge@1.0.0#merge") (param i32 i32 i32 i32 i32 i32) (param $states i32) (param i32) (result i32)
    (i64.store (i32.const 1028) (i64.load (local.get $states)))
    (i32.const 1024))
  (func (export "merganser:plugin/merge@1.0.0#fingerprint") (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) (i32.const 1024)))"#;

/// Starts one node with a keyspace `k` that uses this lattice.
async fn with(on_unvalidated: OnUnvalidated) -> Cluster {
    let cluster = Cluster::start(1);
    let module = Bytes::from(wat::parse_str(TRAPS).unwrap());
    let header = UploadHeader { name: "traps".into(), size_bytes: module.len() as u64 };
    let parts = [Part::Header(header), Part::Chunk(module)].map(|part| UploadRequest { part: Some(part) });
    PluginsClient::new(cluster.channel(0).await).upload(tokio_stream::iter(parts)).await.unwrap();
    let (policy, on_unvalidated) = ("lattice:traps".into(), on_unvalidated.into());
    let settings = Some(KeyspaceSettings { policy, n: 1, on_unvalidated, ..Default::default() });
    let create = CreateKeyspaceRequest { name: "k".into(), settings, allow_unlawful_plugin: false };
    KeyspacesClient::new(cluster.channel(0).await).create(create).await.unwrap();
    cluster
}

fn get() -> GetRequest {
    GetRequest { keyspace: "k".into(), key: "a".into(), ..Default::default() }
}

#[tokio::test]
async fn an_unvalidated_value_is_reported_quarantined_and_deleted_by_its_own_context() {
    let cluster = with(OnUnvalidated::Keep).await;
    let mut kv = cluster.kv(0).await;
    assert_eq!(kv.put(put(b"a", "sound")).await.unwrap().into_inner().unvalidated, "");
    let said = kv.put(put(b"a", "trap")).await.unwrap().into_inner().unvalidated;
    assert!(said.contains("trapped"), "{said}");

    let read = kv.get(get()).await.unwrap().into_inner();
    assert_eq!(read.resolution.unwrap().kind(), resolution::Kind::Unresolved);
    let [sound, quarantined] = &read.siblings[..] else { panic!("{:?}", read.siblings) };
    assert!(sound.apart.is_empty() && !quarantined.apart.is_empty(), "{:?}", read.siblings);

    let context = quarantined.context.clone();
    kv.delete(DeleteRequest { keyspace: "k".into(), key: "a".into(), context, ..Default::default() })
        .await
        .unwrap();
    let left = kv.get(get()).await.unwrap().into_inner().siblings;
    assert_eq!(left.iter().map(|sibling| &sibling.content).collect::<Vec<_>>(), [&sound.content]);
}

#[tokio::test]
async fn a_keyspace_may_refuse_what_was_not_validated() {
    let cluster = with(OnUnvalidated::Refuse).await;
    let mut kv = cluster.kv(0).await;
    let refused = problem(&kv.put(put(b"a", "trap")).await.unwrap_err());
    assert!(matches!(refused.detail, Some(Detail::Unresolved(_))), "{refused:?}");
    assert_eq!(kv.get(get()).await.unwrap().into_inner().siblings, []);
}

#[tokio::test]
async fn a_dropped_keyspace_leaves_no_metrics_and_no_open_breaker() {
    let cluster = with(OnUnvalidated::Keep).await;
    let (mut kv, mut keyspaces) = (cluster.kv(0).await, KeyspacesClient::new(cluster.channel(0).await));
    let series = async || -> Vec<String> {
        metrics(&cluster, 0)
            .await
            .lines()
            .filter(|line| line.contains("keyspace=\"k\""))
            .map(Into::into)
            .collect()
    };
    for key in 0..100_u8 {
        kv.put(put(&[key], "trap")).await.unwrap();
    }
    let is_open = |line: &String| line.starts_with("merganser_plugin_breaker_open") && line.ends_with(" 1.0");
    assert!(series().await.iter().any(is_open));

    // The keyspace can be restored, so its plugin stays loaded.
    KeyspacesClient::drop(&mut keyspaces, DropKeyspaceRequest { name: "k".into(), keep_ms: 3_600_000 })
        .await
        .unwrap();
    cluster.wait(0, |topology| topology.keyspaces.is_empty()).await;
    assert_eq!(series().await, [""; 0]);

    keyspaces.restore(RestoreKeyspaceRequest { name: "k".into() }).await.unwrap();
    assert_eq!(kv.put(put(b"a", "sound")).await.unwrap().into_inner().unvalidated, "");
    assert!(!series().await.iter().any(is_open));
}
