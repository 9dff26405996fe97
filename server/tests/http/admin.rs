//! Tests of keyspaces, plugins and the cluster's status.

use super::client::{Http, key, node};
use crate::cluster::Cluster;
use merganser_proto::v1::node_status::Link;
use serde_json::json;

const CART: &[u8] = include_bytes!("../../../plugins/artifacts/template-cart.wasm");
const CARTS: &str = "/v1/keyspaces/carts";

#[tokio::test]
async fn a_keyspace_is_created_changed_truncated_dropped_and_restored() {
    let (_cluster, http) = node("lww").await;
    let settings = "\u{feff}{\"n\": 1,\r\n \"durability\": \"interval\", \"ttl_ms\": 3600000}";
    let created = http.send("PUT", CARTS, &[], settings).await.is(201).json();
    assert_eq!(created["settings"]["durability"], "interval");
    http.send("PUT", CARTS, &[], "").await.refused(409, "already_exists");

    let change = json!({ "durability": "sync", "ttl_ms": null, "siblings_max": 9, "if_revision": created["revision"] });
    let changed = http.send("PATCH", CARTS, &[], change.to_string()).await.is(200).json();
    let fields = ["n", "durability", "siblings_max"].map(|field| &changed["settings"][field]);
    assert_eq!(json!(fields), json!([1, "sync", 9]));
    assert_eq!(changed["settings"]["ttl_ms"].as_u64().unwrap_or(0), 0);
    http.send("PATCH", CARTS, &[], change.to_string()).await.refused(409, "conflict");
    let same = http.send("PATCH", CARTS, &[], changed["settings"].to_string()).await.is(200).json();
    assert_eq!(same["settings"], changed["settings"], "what is read can be written back");
    for bad in [r#"{"replicas": 1}"#, r#"{"n": -1}"#, r#"{"n": "1"}"#, r#"{"quorums": "x"}"#, "[]", "{"] {
        http.send("PATCH", CARTS, &[], bad).await.refused(400, "invalid_argument");
    }

    let ada = format!("{CARTS}/keys/ada");
    http.send("PUT", &format!("{ada}?blind"), &[], "milk").await.is(200);
    http.send("DELETE", CARTS, &[], "").await.refused(400, "invalid_argument");
    http.send("DELETE", &format!("{CARTS}?keep_ms=3600000"), &[], "").await.is(200);
    http.get(&ada).await.refused(404, "unknown_keyspace");
    for (path, name) in [("/v1/keyspaces", "k"), ("/v1/keyspaces?dropped", "carts")] {
        let listed = http.get(path).await.is(200).json();
        assert!(listed["keyspaces"][0]["name"] == name && listed["keyspaces"][1].is_null(), "{listed}");
    }
    http.send("POST", &format!("{CARTS}/restore"), &[], "").await.is(200);
    assert_eq!(http.get(&ada).await.is(200).body, "milk");
    http.send("POST", &format!("{CARTS}/truncate"), &[], "").await.is(200);
    http.get(&ada).await.refused(404, "key_not_found");
    assert_eq!(http.get(CARTS).await.is(200).json()["settings"], changed["settings"]);
}

#[tokio::test]
async fn an_unreachable_write_quorum_needs_force() {
    let mut cluster = Cluster::start(3);
    cluster.formed().await;
    cluster.keyspace("carts", "lww", 1).await;
    let http = Http::of(&cluster, None).await;
    cluster.stop_node(2);
    cluster.until(0, |status| status.nodes.iter().any(|node| node.link() == Link::Down)).await;
    for (method, path) in [("POST", format!("{CARTS}/truncate?")), ("DELETE", format!("{CARTS}?keep_ms=0&"))]
    {
        let refusal = http.send(method, &path[..path.len() - 1], &[], "").await;
        assert!(refusal.json()["detail"].as_str().unwrap().contains("--force"), "{refusal:?}");
        http.send(method, &format!("{path}force"), &[], "").await.is(200);
    }
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn an_uploaded_plugin_resolves_conflicts() {
    let (_cluster, http) = node("siblings").await;
    http.send("POST", "/v1/plugins", &[], "not a module").await.refused(400, "invalid_argument");
    let uploaded = http.send("POST", "/v1/plugins?name=cart", &[], CART).await.is(201).json();
    let hash = &uploaded["plugin"]["hash"];
    assert_eq!(*hash, blake3::hash(CART).to_string());
    assert_eq!(http.get("/v1/plugins/cart").await.is(200).json()["hash"], *hash);
    let listed = http.get("/v1/plugins").await.is(200).json();
    assert!(listed["plugins"].as_array().unwrap().iter().any(|plugin| plugin["hash"] == *hash));

    http.send("PUT", CARTS, &[], r#"{"n": 1, "policy": "resolver:cart", "write_back_never": true}"#)
        .await
        .is(201);
    let ada = format!("{CARTS}/keys/ada");
    for cart in [r#"{"milk":1,"tea":1}"#, r#"{"milk":2}"#] {
        http.send("PUT", &format!("{ada}?blind"), &[], cart).await.is(200);
    }
    assert_eq!(http.get(&ada).await.is(200).json(), json!({ "milk": 2, "tea": 1 }));
    http.get(&format!("{ada}?siblings")).await.is(300);

    http.send("DELETE", "/v1/plugins/cart", &[], "").await.refused(409, "failed_precondition");
    let detach = r#"{"policy": "siblings", "forget_former_plugins": true}"#;
    http.send("PATCH", CARTS, &[], detach).await.is(200);
    assert_eq!(http.send("DELETE", "/v1/plugins/cart", &[], "").await.is(200).json()["hash"], *hash);
    http.get("/v1/plugins/cart").await.refused(404, "not_found");
}

#[tokio::test]
async fn the_status_shows_a_stopped_node_and_a_quorum_without_it_is_unavailable() {
    let mut cluster = Cluster::start(2);
    cluster.formed().await;
    cluster.keyspace("k", "siblings", 2).await;
    let http = Http::of(&cluster, None).await;
    cluster.stop_node(1);
    cluster.wait(0, |topology| topology.nodes.iter().any(|node| !node.up)).await;
    let status = http.get("/v1/cluster").await.is(200).json();
    assert!(status["node"] == "node-0" && status["nodes"][1]["link"] == "down", "{}", status["nodes"]);

    let refused = http.send("PUT", &key("a?blind"), &[], "milk").await.refused(503, "not_enough_replicas");
    assert!(refused["retry"] == "other_node" && refused["not_enough_replicas"]["needed"] == 2, "{refused}");
    let written = http.send("PUT", &key("a?blind&write=1&quorums=strict"), &[], "milk").await.is(200);
    assert_eq!(written.json()["acks"]["replicas"], json!(["node-0"]));
    assert_eq!(http.get(&key("a?read=one")).await.is(200).body, "milk");
}
