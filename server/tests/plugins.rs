//! Tests of a broken plugin as a client sees it: its law check, its logs, and puts whose value it failed to
//! validate (R7).

use crate::admin::metrics;
use crate::cluster::{Cluster, problem, put};
use bytes::Bytes;
use merganser_client::{Client, Token};
use merganser_proto::v1::keyspaces_client::KeyspacesClient;
use merganser_proto::v1::plugins_client::PluginsClient;
use merganser_proto::v1::problem::Detail;
use merganser_proto::v1::{
    AddPrincipalRequest, CreateKeyspaceRequest, DeleteRequest, DropKeyspaceRequest, GetRequest,
    KeyspaceSettings, OnUnvalidated, Plugin, RestoreKeyspaceRequest, UploadHeader, UploadRequest,
    law_check::Outcome, resolution, sibling, upload_request::Part,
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

async fn upload(cluster: &Cluster, name: &str, module: Bytes) -> Result<Plugin, tonic::Status> {
    let header = UploadHeader { name: name.into(), size_bytes: module.len() as u64 };
    let parts = [Part::Header(header), Part::Chunk(module)].map(|part| UploadRequest { part: Some(part) });
    let reply = PluginsClient::new(cluster.channel(0).await).upload(tokio_stream::iter(parts)).await?;
    Ok(reply.into_inner().plugin.unwrap())
}

/// Creates a keyspace that uses the plugin `traps`.
async fn attach(
    cluster: &Cluster,
    name: &str,
    on_unvalidated: OnUnvalidated,
    allow_unlawful_plugin: bool,
) -> Result<(), tonic::Status> {
    let (policy, on_unvalidated) = ("lattice:traps".into(), on_unvalidated.into());
    let settings = Some(KeyspaceSettings { policy, n: 1, on_unvalidated, ..Default::default() });
    let create = CreateKeyspaceRequest { name: name.into(), settings, allow_unlawful_plugin };
    KeyspacesClient::new(cluster.channel(0).await).create(create).await.map(drop)
}

/// Starts one node with a keyspace `k` that uses this lattice.
async fn with(on_unvalidated: OnUnvalidated) -> Cluster {
    let cluster = Cluster::start(1);
    upload(&cluster, "traps", wat::parse_str(TRAPS).unwrap().into()).await.unwrap();
    attach(&cluster, "k", on_unvalidated, true).await.unwrap();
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
#[ignore = "long: makes a long plugin call"]
async fn a_long_call_does_not_hold_up_its_keyspace() {
    let cluster = Cluster::start(1);
    let loops = TRAPS.replace("(then (unreachable))", "(then (loop $again (br $again)))");
    upload(&cluster, "traps", wat::parse_str(loops).unwrap().into()).await.unwrap();
    // The loop takes many seconds at this budget.
    let (policy, on_unvalidated) = ("lattice:traps".into(), OnUnvalidated::Refuse.into());
    let settings =
        KeyspaceSettings { policy, n: 1, on_unvalidated, plugin_budget: 200, ..Default::default() };
    let create =
        CreateKeyspaceRequest { name: "k".into(), settings: Some(settings), allow_unlawful_plugin: true };
    KeyspacesClient::new(cluster.channel(0).await).create(create).await.unwrap();

    let mut kv = cluster.kv(0).await;
    kv.put(put(b"slow", "loop")).await.unwrap_err();
    while kv.put(put(b"other", "sound")).await.is_err() {}
    let metrics = metrics(&cluster, 0).await;
    let failed =
        metrics.lines().find(|line| line.starts_with("merganser_plugin_calls_failed_total")).unwrap();
    assert!(failed.rsplit(' ').next().unwrap().parse() == Ok(0.0), "the loop still runs: {failed}");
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
    let is_open = |line: &String| line.starts_with("merganser_plugin_breaker_open") && line.ends_with(" 1.0");
    // On a busy machine, a put is acknowledged before its plugin call has ended.
    let mut keys = 0..u16::MAX;
    while !series().await.iter().any(is_open) {
        kv.put(put(&keys.next().expect("the breaker opens").to_be_bytes(), "trap")).await.unwrap();
    }

    // The keyspace can be restored, so its plugin stays loaded.
    KeyspacesClient::drop(
        &mut keyspaces,
        DropKeyspaceRequest { name: "k".into(), keep_ms: 3_600_000, force: false },
    )
    .await
    .unwrap();
    cluster.wait(0, |topology| topology.keyspaces.is_empty()).await;
    let all_gone = async { while !series().await.is_empty() {} };
    tokio::time::timeout(std::time::Duration::from_secs(60), all_gone).await.expect("the series are removed");

    keyspaces.restore(RestoreKeyspaceRequest { name: "k".into() }).await.unwrap();
    assert_eq!(kv.put(put(b"a", "sound")).await.unwrap().into_inner().unvalidated, "");
    assert!(!series().await.iter().any(is_open));
}

#[tokio::test]
async fn a_plugin_that_violates_a_law_is_attached_only_with_the_override() {
    let cluster = Cluster::start(1);
    let module = Bytes::from(wat::parse_str(TRAPS).unwrap());
    let check = upload(&cluster, "traps", module.clone()).await.unwrap().law_check.unwrap();
    assert_eq!(check.outcome(), Outcome::Failed);
    assert!(
        check.report.starts_with("failed: it violates L1") && check.report.contains("state 2:"),
        "{}",
        check.report
    );
    let refused = attach(&cluster, "k", OnUnvalidated::Keep, false).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition, "{refused}");
    attach(&cluster, "k", OnUnvalidated::Keep, true).await.unwrap();

    assert_eq!(upload(&cluster, "renamed", module).await.unwrap().law_check, Some(check));
    let malformed = problem(&upload(&cluster, "text", "(module)".into()).await.unwrap_err());
    assert!(
        matches!(&malformed.detail, Some(Detail::InvalidArgument(it)) if it.field == "module"),
        "{malformed:?}"
    );
}

#[tokio::test]
async fn logs_inputs_and_counts_show_only_the_keyspaces_that_the_caller_may_read() {
    // This module differs from that of the other tests, whose nodes share their engine with this one.
    let cluster = Cluster::start(1);
    upload(&cluster, "traps", wat::parse_str(TRAPS.replace("4096", "8192")).unwrap().into()).await.unwrap();
    let address = [&cluster.members[0].client_address];
    let client = Client::builder().connect(address).await.unwrap();
    for keyspace in ["k", "other"] {
        attach(&cluster, keyspace, OnUnvalidated::Keep, true).await.unwrap();
        client.keyspace(keyspace).put_blind("a", "trap").await.unwrap();
    }
    let keyspaces = async |client: &Client| {
        let entries = client.admin().plugin_logs_of(address[0], "traps").await.unwrap();
        assert!(entries.iter().all(|entry| entry.key == "a" && entry.function == "validate"), "{entries:?}");
        entries.into_iter().map(|entry| entry.keyspace).collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(keyspaces(&client).await, ["k".into(), "other".into()].into());
    let failures = client.admin().plugin_logs_of(address[0], "traps").await.unwrap();

    let ada = AddPrincipalRequest {
        name: "ada".into(),
        rights: vec!["read:k".into(), "write:other".into()],
        ..Default::default()
    };
    let token = Token::new(&client.admin().add_principal(ada).await.unwrap().token).unwrap();
    let ada = Client::builder().token(token).connect(address).await.unwrap();
    assert_eq!(keyspaces(&ada).await, ["k".into()].into());
    let other = failures.iter().find(|entry| entry.keyspace == "other").unwrap();
    assert_eq!(ada.admin().plugin_input(&other.input_id).await.unwrap_err().code(), "missing_right");
    let counted = ada.admin().plugin_stats().await.unwrap().stats;
    assert!(matches!(&counted[..], [only] if only.keyspace == "k" && only.failures > 0), "{counted:?}");
}

/// A resolver that returns `merged`, which is too long for its `validate`.
const OVERSTEPS: &str = r#"(module
  (memory (export "memory") 1)
  (global $heap (mut i32) (i32.const 4096))
  (data (i32.const 16) "oversteps")
  (data (i32.const 32) "\10\00\00\00\09\00\00\00\10\00\00\00\09\00\00\00\10\00\00\00\09\00\00\00\01\00\00\00")
  (data (i32.const 64) "merged")
  (data (i32.const 80) "too long")
  (data (i32.const 128) "\00\00\00\00\40\00\00\00\06\00\00\00")
  (data (i32.const 192) "\01\00\00\00\03\00\00\00\50\00\00\00\08\00\00\00")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
    (global.set $heap (i32.add (global.get $heap) (i32.const 256)))
    (global.get $heap))
  (func (export "merganser:plugin/plugin@1.0.0#describe") (result i32) (i32.const 32))
  (func (export "merganser:plugin/plugin@1.0.0#generate") (param i32 i32) (result i32) (i32.const 1024))
  (func (export "merganser:plugin/plugin@1.0.0#validate") (param i32 i32 i32 i32 i32 i32 i32) (param $length i32) (result i32)
    (select (i32.const 192) (i32.const 1024) (i32.gt_u (local.get $length) (i32.const 5))))
  (func (export "merganser:plugin/resolve@1.0.0#resolve") (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32)
    (i32.const 128)))"#;

#[tokio::test]
async fn the_siblings_stay_if_the_plugin_rejects_what_it_has_merged() {
    for (bytes_max, kind, values) in
        [(5, resolution::Kind::Unresolved, &["one", "two"][..]), (6, resolution::Kind::Resolved, &["merged"])]
    {
        let cluster = Cluster::start(1);
        let module = OVERSTEPS.replace("(i32.const 5)", &format!("(i32.const {bytes_max})"));
        upload(&cluster, "oversteps", wat::parse_str(module).unwrap().into()).await.unwrap();
        let settings =
            Some(KeyspaceSettings { policy: "resolver:oversteps".into(), n: 1, ..Default::default() });
        let create = CreateKeyspaceRequest { name: "k".into(), settings, allow_unlawful_plugin: true };
        KeyspacesClient::new(cluster.channel(0).await).create(create).await.unwrap();
        let mut kv = cluster.kv(0).await;
        for value in ["one", "two"] {
            kv.put(put(b"a", value)).await.unwrap();
        }

        let read = kv.get(get()).await.unwrap().into_inner();
        let resolution = read.resolution.unwrap();
        let found: Vec<_> = read.siblings.into_iter().filter_map(|sibling| sibling.content).collect();
        let values: Vec<_> = values.iter().map(|value| sibling::Content::Value((*value).into())).collect();
        assert_eq!((resolution.kind(), found), (kind, values));
        assert_eq!(resolution.reason.ends_with("has merged: too long"), bytes_max == 5, "{resolution:?}");
    }
}
