//! Tests that a request id belongs to its user, and means the same at every node and over HTTP and gRPC.

use super::access::add_users;
use super::client::{Http, key, node};
use crate::cluster::{Cluster, put};
use merganser_proto::v1::outcome_reply::Effect;
use merganser_proto::v1::{OutcomeRequest, PutRequest, UpdatePrincipalRequest, outcome_request};

/// Returns the `Authorization` headers of two users who may read and write.
async fn writers(cluster: &Cluster) -> [String; 2] {
    let rights = ["read:k", "write:k"];
    let (operator, users) = add_users(cluster, &rights).await;
    let grant = rights.map(String::from).into();
    operator
        .update_principal(UpdatePrincipalRequest { name: "bob".into(), grant, revoke: vec![] })
        .await
        .unwrap();
    users
}

fn call<T>(user: &str, message: T) -> tonic::Request<T> {
    let mut call = tonic::Request::new(message);
    call.metadata_mut().insert("authorization", user.parse().unwrap());
    call
}

#[tokio::test]
async fn same_key_counts_once_for_each_user() {
    let (cluster, http) = node("lattice:pn-counter").await;
    let users = writers(&cluster).await;
    for user in &users {
        let add = async |id: &str| {
            let headers = [("authorization", user.as_str()), ("idempotency-key", id)];
            http.send("POST", &key("a/apply"), &headers, "+1").await.is(200)
        };
        let first = add("order-17").await;
        assert_eq!(first.header("merganser-warning"), "");
        add("order-17").await;
        add(first.header("merganser-request-id")).await;
    }
    assert_eq!(http.send("GET", &key("a/query"), &[("authorization", &users[0])], "").await.body, "2");
}

#[tokio::test]
async fn grpc_ids_belong_to_their_user() {
    const ID: &str = "prefix--counter-";
    for policy in ["siblings", "lww"] {
        let (cluster, http) = node(policy).await;
        let mut kv = cluster.kv(0).await;
        let write = Some(outcome_request::Write::RequestId(ID.into()));
        let asked = OutcomeRequest { keyspace: "k".into(), key: "a".into(), write, ..Default::default() };
        for (user, value) in writers(&cluster).await.iter().zip(["milk", "tea"]) {
            let before = kv.get_outcome(call(user, asked.clone())).await.unwrap().into_inner();
            assert_eq!(before.effect(), Effect::Unknown);
            let request = PutRequest { request_id: ID.into(), ..put(b"a", value) };
            let dot = kv.put(call(user, request)).await.unwrap().into_inner().dot;
            assert_eq!(kv.get_outcome(call(user, asked.clone())).await.unwrap().into_inner().dot, dot);

            let headers = [("authorization", user.as_str()), ("idempotency-key", &hex::encode(ID))];
            let retry = http.send("PUT", &key("a?blind"), &headers, value).await.is(200);
            assert_eq!(retry.json()["dot"]["counter"], dot.unwrap().counter);
        }
    }
}

#[tokio::test]
async fn repeat_at_another_node_keeps_a_newer_lww_value() {
    let cluster = Cluster::start(2);
    cluster.formed().await;
    cluster.keyspace("k", "lww", 2).await;
    let one = Http::of(&cluster, None).await;
    let two = Http { address: cluster.members[1].client_address.clone(), ..one.clone() };
    let (blind, path) = (key("a?blind&write=all"), key("a?write=all"));
    // Only one of the nodes is the key's first primary.
    for (id, first, other) in [("order-1", &one, &two), ("order-2", &two, &one)] {
        let named = [("idempotency-key", id)];
        let written = first.send("PUT", &blind, &named, "milk").await.is(200);
        other.send("PUT", &path, &[("merganser-context", written.context())], "tea").await.is(200);
        let repeated = other.send("PUT", &blind, &named, "milk").await.is(200);
        assert_eq!(repeated.json()["dot"], written.json()["dot"]);
        assert_eq!(first.get(&key("a?read=all")).await.is(200).body, "tea");
    }
}
