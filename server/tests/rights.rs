//! Tests of access control, for every gRPC method and every way to access a key.

use crate::admin::http_get_with;
use crate::cluster::{Cluster, free_address, problem, put, single};
use merganser_client::{Admin, Builder, Client, Error, Token, Write};
use merganser_proto::v1::kv_client::KvClient;
use merganser_proto::v1::{
    AddPrincipalRequest, KeyspaceSettings, PipelineRequest, PrincipalReply, RenewTokenRequest,
    UpdatePrincipalRequest, pipeline_reply, pipeline_request, problem::Detail,
};
use prost::Message;
use prost_types::FileDescriptorSet;
use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

/// Methods that need no authentication, for load balancers and discovery tools.
const FOR_ALL: [&str; 4] = [
    "grpc.health.v1.Health/Check",
    "grpc.health.v1.Health/Watch",
    "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];
/// Methods that any authenticated user may call, without any rights.
const FOR_PRINCIPALS: [&str; 15] = [
    "merganser.v1.Backups/Describe",
    "merganser.v1.Cluster/Topology",
    "merganser.v1.Keyspaces/Get",
    "merganser.v1.Keyspaces/List",
    // These are allowed only because the test's requests have no items.
    "merganser.v1.Kv/BatchGet",
    "merganser.v1.Kv/BatchWrite",
    "merganser.v1.Kv/Now",
    "merganser.v1.Kv/Pipeline",
    "merganser.v1.Plugins/Get",
    "merganser.v1.Plugins/List",
    "merganser.v1.Plugins/Logs",
    "merganser.v1.Plugins/Stats",
    "merganser.v1.Principals/WhoAmI",
    // These check a right once they have found what the request names.
    "merganser.v1.Plugins/Download",
    "merganser.v1.Plugins/GetInput",
];

fn client(token: &str) -> Builder {
    let builder = Client::builder().attempts_max(1);
    match token {
        "" => builder,
        token => builder.token(Token::new(token).unwrap()),
    }
}

pub(crate) async fn connect(cluster: &Cluster, token: &str) -> Result<Client, Error> {
    client(token).connect([&cluster.members[0].client_address]).await
}

async fn add(admin: &Admin, name: &str, rights: &[&str]) -> PrincipalReply {
    let rights = rights.iter().map(|right| right.to_string()).collect();
    admin
        .add_principal(AddPrincipalRequest { name: name.into(), rights, ..Default::default() })
        .await
        .unwrap()
}

/// Starts a node with access control and the keyspaces `k` and `other`. Returns it with an operator's client
/// and the access token of `ada`.
pub(crate) async fn closed(rights: &[&str]) -> (Cluster, Admin, String) {
    let cluster = single("siblings").await;
    cluster.keyspace("other", "siblings", 1).await;
    let ada = add(&connect(&cluster, "").await.unwrap().admin(), "ada", rights).await;
    let operator = std::fs::read_to_string(&ada.operator_token_file).unwrap();
    let mode = std::fs::metadata(&ada.operator_token_file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let operator = connect(&cluster, &operator).await.unwrap().admin();
    (cluster, operator, ada.token)
}

fn methods() -> BTreeSet<String> {
    let sets = [
        merganser_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let mut methods = BTreeSet::new();
    for file in sets.iter().flat_map(|set| FileDescriptorSet::decode(*set).unwrap().file) {
        for service in &file.service {
            let names = service.method.iter().map(|method| method.name());
            methods.extend(names.map(|name| format!("{}.{}/{name}", file.package(), service.name())));
        }
    }
    methods
}

#[tokio::test]
async fn every_method_rejects_callers_without_authentication_or_the_required_right() {
    let (cluster, _, token) = closed(&[]).await;
    let channel = cluster.channel(0).await;
    let methods = methods();
    assert!(methods.len() > 30, "{methods:?}");
    for method in &methods {
        for token in ["", &token] {
            let mut grpc = tonic::client::Grpc::new(channel.clone());
            grpc.ready().await.unwrap();
            let mut request = Request::new(tokio_stream::once(()));
            if !token.is_empty() {
                request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
            }
            let path = PathAndQuery::try_from(format!("/{method}")).unwrap();
            let reply = grpc.streaming(request, path, ProstCodec::<(), ()>::default()).await;
            let code = reply.map_or_else(|status| status.code(), |_| Code::Ok);
            let is_refused = [Code::Unauthenticated, Code::PermissionDenied].contains(&code);
            let may = FOR_ALL.contains(&method.as_str())
                || (!token.is_empty() && FOR_PRINCIPALS.contains(&method.as_str()));
            assert_eq!(is_refused, !may, "{method} {code:?}, token: {}", !token.is_empty());
        }
    }
}

#[tokio::test]
async fn a_large_batch_is_decoded_only_for_someone_who_may_write() {
    use merganser_proto::v1::{BatchWriteRequest, WriteItem, write_item};
    let (cluster, operator, reader) = closed(&["read:*"]).await;
    let writer = add(&operator, "ben", &["write:k"]).await.token;
    let send = async |token: &str| {
        let item = |n: u8| WriteItem { write: Some(write_item::Write::Put(put(&[n], vec![n; 1 << 20]))) };
        let mut request = Request::new(BatchWriteRequest { items: (1..=3).map(item).collect() });
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        KvClient::new(cluster.channel(0).await).batch_write(request).await
    };
    assert!(matches!(problem(&send(&reader).await.unwrap_err()).detail, Some(Detail::TooLarge(_))));
    send(&writer).await.unwrap();
    add(&operator, "anyone", &["write:k"]).await;
    send(&reader).await.unwrap();
}

#[tokio::test]
async fn a_principal_reads_and_writes_what_was_granted_by_whatever_call() {
    let (cluster, operator, token) = closed(&["read:k", "write:k", "read:oth*"]).await;
    for pipelined in [false, true] {
        let client = client(&token).pipelined(pipelined);
        let client = client.connect([&cluster.members[0].client_address]).await.unwrap();
        let (own, other) = (client.keyspace("k"), client.keyspace("other"));
        own.put_blind("key", "value").await.unwrap();
        own.get("key").await.unwrap();
        other.get("key").await.unwrap();
        let batch = [Write::PutBlind { key: "key".into(), value: "value".into() }];
        let batch = other.batch_write(batch).await.remove(0);
        for refused in [other.put_blind("key", "value").await, other.delete_blind("key").await, batch] {
            match refused {
                Err(Error::MissingRight { principal, right, keyspace, .. }) => {
                    assert_eq!([&principal, &right, &keyspace], ["ada", "write", "other"]);
                }
                other => panic!("{other:?}"),
            }
        }
        // A caller without rights to a keyspace cannot learn whether it exists.
        let unknown = client.keyspace("nowhere").get("key").await.unwrap_err();
        assert_eq!(unknown.code(), "missing_right");
    }
    let client = connect(&cluster, &token).await.unwrap().admin();
    let refused = client.create_keyspace("x", KeyspaceSettings::default()).await.unwrap_err();
    assert_eq!(refused.what(), "ada lacks the right admin:x");
    let grant =
        UpdatePrincipalRequest { name: "ada".into(), grant: vec!["admin:x".into()], ..Default::default() };
    operator.update_principal(grant).await.unwrap();
    let settings = |policy: &str| KeyspaceSettings { policy: policy.into(), n: 1, ..Default::default() };
    client.create_keyspace("x", settings("siblings")).await.unwrap();
    let refused = client.update_keyspace("x", settings("resolver:union"), Vec::new()).await.unwrap_err();
    assert_eq!(refused.what(), "ada lacks the right attach:x");
}

#[tokio::test]
async fn the_answer_of_an_operation_needs_the_right_to_read() {
    let (cluster, operator, token) = closed(&["write:hits"]).await;
    let settings = KeyspaceSettings { policy: "lattice:pn-counter".into(), n: 1, ..Default::default() };
    operator.create_keyspace("hits", settings).await.unwrap();
    let hits = connect(&cluster, &token).await.unwrap().keyspace("hits");
    hits.apply("key", "+1").await.unwrap();
    let refused = hits.with_apply_query("").apply("key", "+1").await.unwrap_err();
    assert_eq!(refused.what(), "ada lacks the right read:hits");
}

#[tokio::test]
async fn a_token_that_ended_opens_nothing_not_even_on_a_stream_that_it_opened() {
    let (cluster, operator, token) = closed(&["write:k"]).await;
    let (requests, queue) = tokio::sync::mpsc::channel(1);
    let mut request = Request::new(tokio_stream::wrappers::ReceiverStream::new(queue));
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    let mut replies = KvClient::new(cluster.channel(0).await).pipeline(request).await.unwrap().into_inner();
    let mut ask = async |id| {
        let request = Some(pipeline_request::Request::Put(put(b"key", "value")));
        requests.send(PipelineRequest { id, request, ..Default::default() }).await.unwrap();
        replies.message().await.unwrap().unwrap().outcome.unwrap()
    };
    assert!(matches!(ask(1).await, pipeline_reply::Outcome::Write(_)));

    let renewal =
        |expires_in_ms, former_for_ms| RenewTokenRequest { name: "ada".into(), expires_in_ms, former_for_ms };
    let second = operator.renew_token(renewal(0, 3_600_000)).await.unwrap().token;
    assert!(matches!(ask(2).await, pipeline_reply::Outcome::Write(_)));
    let third = operator.renew_token(renewal(0, 0)).await.unwrap().token;
    match ask(3).await {
        pipeline_reply::Outcome::Problem(problem) => {
            assert!(matches!(problem.detail, Some(Detail::MissingRight(_))), "{problem:?}");
        }
        other => panic!("{other:?}"),
    }
    // As for a unary call, it does not help that a caller without a token has the right.
    add(&operator, "anyone", &["write:k"]).await;
    assert!(matches!(ask(4).await, pipeline_reply::Outcome::Problem(_)));
    operator.remove_principal("anyone").await.unwrap();
    connect(&cluster, &third).await.unwrap().keyspace("k").put_blind("key", "value").await.unwrap();
    let expiring = AddPrincipalRequest { name: "bob".into(), expires_in_ms: 1, ..Default::default() };
    let expired = operator.add_principal(expiring).await.unwrap().token;
    operator.remove_principal("ada").await.unwrap();
    let wrong = format!("{}0", &third[..third.len() - 1]);
    for token in [token, second, third, expired, wrong, "x".into()] {
        let refused = connect(&cluster, &token).await.unwrap_err();
        assert!(refused.what().starts_with("invalid access token"), "{refused}");
    }
    let nobody = connect(&cluster, "").await.unwrap_err();
    assert!(nobody.hint().contains("MERGANSER_TOKEN"), "{nobody}");
}

#[tokio::test]
async fn a_cluster_stays_closed_when_its_nodes_start_again() {
    let (mut cluster, _, token) = closed(&["read:k"]).await;
    cluster.stop_node(0);
    cluster.start_node(0);
    assert!(cluster.nodes[0].as_ref().unwrap().serves().await);
    let refused = KvClient::new(cluster.channel(0).await).put(put(b"key", "value")).await.unwrap_err();
    assert_eq!(
        (refused.code(), problem(&refused).code),
        (Code::Unauthenticated, Code::Unauthenticated as u32)
    );
    connect(&cluster, &token).await.unwrap().keyspace("k").get("key").await.unwrap();
}

#[tokio::test]
async fn metrics_are_for_this_machine_and_elsewhere_for_those_who_may_read_them() {
    let mut cluster = Cluster::addresses(1);
    let port = free_address().rsplit_once(':').unwrap().1.to_owned();
    let mut config = cluster.config(0);
    config.listen.admin = Some(format!("0.0.0.0:{port}"));
    cluster.nodes[0] = Some(merganser_server::start(config).unwrap());
    assert!(cluster.nodes[0].as_ref().unwrap().serves().await);
    let address = format!("127.0.0.1:{port}").parse().unwrap();
    assert_eq!(http_get_with(address, "/metrics", "").await.0, 200);
    let admin = connect(&cluster, "").await.unwrap().admin();
    let (watcher, reader) = {
        let watcher = add(&admin, "prometheus", &["metrics"]).await;
        let operator = std::fs::read_to_string(&watcher.operator_token_file).unwrap();
        let operator = connect(&cluster, &operator).await.unwrap().admin();
        (watcher.token, add(&operator, "ada", &["read:*"]).await.token)
    };
    for (token, status) in [("", 401), (&reader, 401), (&watcher, 200)] {
        let header = format!("authorization: Bearer {token}\r\n");
        assert_eq!(http_get_with(address, "/metrics", &header).await.0, status);
    }
    assert_eq!(http_get_with(address, "/readyz", "").await.0, 200);
}
