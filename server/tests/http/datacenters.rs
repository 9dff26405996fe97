//! Tests of copies, levels and conflict tools in a cluster with two datacenters.

use super::client::{Http, key};
use crate::cluster::Cluster;
use serde_json::{Value, json};

const CARTS: &str = "/v1/keyspaces/carts";

fn copies(datacenter: &str, n: u32) -> Value {
    json!({ "datacenter": datacenter, "n": n })
}

#[tokio::test]
async fn copies_are_set_on_creation_and_can_only_be_repeated() {
    let cluster = Cluster::in_datacenters(&["eu", "us", "us"]).await;
    let http = Http::of(&cluster, None).await;
    for (bad, said) in [
        (json!({ "copies": { "eu": 1 } }), "a list"),
        (json!({ "copies": ["eu"] }), "datacenter, n"),
        (json!({ "copies": [copies("mars", 1)] }), "mars"),
        (json!({ "copies": [copies("EU", 1)] }), "a-z"),
        (json!({ "copies": [copies("eu", 2)] }), "eu"),
        (json!({ "copies": [copies("eu", 0)] }), "copies"),
        (json!({ "copies": [copies("eu", 1), copies("eu", 1)] }), "copies"),
        (json!({ "copies": [copies("eu", 1)], "n": 2 }), "the most copies"),
    ] {
        let refused = http.send("PUT", CARTS, &[], bad.to_string()).await.refused(400, "invalid_argument");
        assert!(refused["detail"].as_str().unwrap().contains(said), "{bad}: {refused}");
    }
    let wanted = json!({ "copies": [copies("us", 2)] });
    let created = http.send("PUT", CARTS, &[], wanted.to_string()).await.is(201).json();
    let settings = &created["settings"];
    assert_eq!(json!([settings["copies"], settings["n"], settings["w"]]), json!([wanted["copies"], 2, 2]));
    assert_eq!(created["thin"], false);
    assert_eq!(created["warnings"][0], "r is 2 of 2 members, so every node in us must be up");
    assert_eq!(
        http.send("PATCH", CARTS, &[], settings.to_string()).await.is(200).json()["settings"],
        *settings
    );
    let other = json!({ "copies": [copies("eu", 1), copies("us", 2)] });
    http.send("PATCH", CARTS, &[], other.to_string()).await.refused(400, "invalid_argument");

    // The answering node is in eu, which has no copy.
    for node in 1..3 {
        cluster.wait(node, |topology| !topology.keyspaces.is_empty()).await;
    }
    let ada = format!("{CARTS}/keys/ada");
    http.send("PUT", &format!("{ada}?blind"), &[], "milk").await.is(200);
    http.get(&format!("{ada}?read=local_one")).await.refused(400, "invalid_argument");
    assert_eq!(
        http.get(&format!("{ada}/explain")).await.is(200).json()["replicas"][1]["versions"],
        json!([0])
    );
    http.get(&format!("{CARTS}/conflicts")).await.is(200);

    let spread = http.send("PUT", "/v1/keyspaces/k", &[], r#"{"n": 2}"#).await.is(201).json();
    assert_eq!(spread["settings"]["copies"], json!([copies("eu", 2), copies("us", 2)]));
    assert_eq!(spread["thin"], true);
    assert!(spread["warnings"][0].as_str().unwrap().contains("1 of 2 copies in eu"), "{spread}");
}

#[tokio::test]
async fn local_levels_and_conflict_tools_work_without_the_other_datacenter() {
    let mut cluster = Cluster::in_datacenters(&["eu", "us"]).await;
    cluster.keyspace("k", "siblings", 1).await;
    let http = Http::of(&cluster, None).await;
    let put =
        async |level, value| http.send("PUT", &key(&format!("a?blind&write={level}")), &[], value).await;
    let acks = put("each_quorum", "milk").await.is(200).json()["acks"]["replicas"].clone();
    let mut replicas: Vec<String> = serde_json::from_value(acks).unwrap();
    replicas.sort();
    assert_eq!(replicas, ["node-0", "node-1"]);

    cluster.stop_node(1);
    cluster.until(0, |status| status.datacenters[0].reachable == 0).await;
    put("each_quorum", "lost").await.refused(503, "not_enough_replicas");
    put("local_quorum", "tea").await.is(200);
    http.get(&key("a?read=local_one")).await.is(300);
    let status = http.get("/v1/cluster").await.is(200).json();
    assert!(status["datacenter"] == "eu" && status["datacenters"][0]["name"] == "us", "{status}");

    let conflicts = "/v1/keyspaces/k/conflicts";
    assert_eq!(http.get(conflicts).await.is(200).json()["conflicts"][0]["key"], "a");
    let tried = http.send("POST", &format!("{conflicts}/dry-run"), &[], r#"{"plugin": "lww"}"#).await;
    assert_eq!(tried.is(200).json()["findings"][0]["after"]["content"]["value"], "tea");
    let choice =
        json!({ "context": http.get(&key("a/explain")).await.is(200).json()["context"], "value": "both" });
    // A resolution is a checked write, and needs a majority of both datacenters' copies.
    http.send("POST", &key("a/resolve"), &[], choice.to_string()).await.refused(503, "not_enough_replicas");
    let context = [("merganser-context", choice["context"].as_str().unwrap())];
    http.send("PUT", &key("a"), &context, "both").await.is(200);
    assert_eq!(http.get(&key("a")).await.is(200).body, "both");
}
