//! Tests of the keyspace settings that depend on a plugin: when it merges, and its configuration.

use super::client::{Http, Reply, key, node};
use serde_json::{Value, json};

async fn send(http: &Http, method: &str, path: &str, body: Value) -> Reply {
    http.send(method, &format!("/v1/keyspaces/{path}"), &[], body.to_string()).await
}

fn merge(reply: Reply) -> Value {
    reply.json()["settings"]["merge"].take()
}

#[tokio::test]
async fn new_three_way_keyspaces_merge_at_write() {
    // This is the cluster's first change.
    let (_cluster, http) = node("json-merge").await;
    let listed = http.get("/v1/keyspaces").await.json()["keyspaces"].take();
    assert_eq!(listed.as_array().unwrap().len(), 1);
    assert_eq!(listed[0]["settings"]["merge"], "write");
    assert_eq!(listed[0]["settings"]["conflict_log_ms"], 7 * 86_400_000);
    let with_write_back = json!({ "policy": "json-merge", "write_back_never": true });
    assert_eq!(merge(send(&http, "PUT", "other", with_write_back).await), "read");
    let unlogged =
        send(&http, "PUT", "unlogged", json!({ "policy": "json-merge", "conflict_log_ms": 0 })).await;
    assert_eq!(unlogged.json()["settings"]["conflict_log_ms"], 0);

    assert_eq!(merge(send(&http, "PATCH", "k", json!({ "policy": "siblings" })).await), "read");
    for (method, name) in [("PUT", "plain"), ("PATCH", "k")] {
        send(&http, method, name, json!({ "merge": "write" })).await.refused(400, "invalid_argument");
    }
    assert_eq!(merge(http.send("POST", "/v1/keyspaces/k/rollback", &[], "").await), "write");
}

#[tokio::test]
async fn keyspaces_with_conflicts_log_them_unless_that_is_declined() {
    let (_cluster, http) = node("siblings").await;
    let (week, delayed) = (7 * 86_400_000, json!({ "policy": "json-merge", "write_back_delay_ms": 1 }));
    for (method, name, body, merge, log_ms) in [
        ("PUT", "plain", json!({}), "read", week),
        ("PUT", "cache", json!({ "policy": "lww" }), "read", 0),
        ("PUT", "newest", json!({ "policy": "resolver:lww" }), "read", week),
        ("PUT", "delayed", delayed.clone(), "read", week),
        ("PATCH", "delayed", json!({ "policy": "json-merge" }), "read", week),
        ("PATCH", "plain", delayed, "read", week),
        ("PATCH", "k", json!({ "policy": "json-merge" }), "write", week),
        ("PATCH", "k", json!({ "conflict_log_ms": 0 }), "write", 0),
        ("PATCH", "k", json!({ "policy": "text-merge" }), "write", 0),
        ("PATCH", "k", json!({ "conflict_log_ms": null }), "write", week),
        ("PATCH", "cache", json!({ "conflict_log_ms": null }), "read", 0),
        ("PUT", "off", json!({ "conflict_log_ms": 0 }), "read", 0),
        ("PATCH", "off", json!({ "policy": "resolver:lww" }), "read", week),
        ("PUT", "declined", json!({}), "read", week),
        ("PATCH", "declined", json!({ "policy": "json-merge", "conflict_log_ms": 0 }), "write", 0),
    ] {
        let reply = send(&http, method, name, body.clone()).await.json();
        let got = (&reply["settings"]["merge"], &reply["settings"]["conflict_log_ms"]);
        assert_eq!(got, (&json!(merge), &json!(log_ms)), "{method} {name} {body}: {reply}");
    }
}

#[tokio::test]
async fn plugin_judges_its_configuration() {
    let (_cluster, http) = node("json-merge").await;
    let (good, typo) = (r#"{"rules":{"/tags":"set"}}"#, r#"{"rules":{"/tags":"sett"}}"#);
    send(&http, "PATCH", "k", json!({ "plugin_config": good })).await.is(200);
    for (method, path, body) in [
        ("PATCH", "k", json!({ "plugin_config": typo })),
        ("PUT", "new", json!({ "policy": "json-merge", "plugin_config": typo })),
        ("POST", "k/conflicts/dry-run", json!({ "plugin": "json-merge", "plugin_config": typo })),
    ] {
        let refusal = send(&http, method, path, body).await.refused(400, "invalid_argument");
        assert_eq!(refusal["invalid_argument"]["field"], "plugin_config");
    }
    assert_eq!(http.get("/v1/keyspaces/k").await.json()["settings"]["plugin_config"], good);
}

#[tokio::test]
async fn dry_run_validates_and_counts_lost_bases() {
    let (_cluster, http) = node("siblings").await;
    for value in ["{}", "not JSON"] {
        http.send("PUT", &key("a?blind"), &[], value).await.is(200);
    }
    let tried = send(&http, "POST", "k/conflicts/dry-run", json!({ "plugin": "json-merge" })).await.json();
    assert_eq!(tried["without_base"], 1);
    let reason = tried["findings"][0]["after"]["reason"].as_str().unwrap();
    assert!(reason.contains("version 2 does not pass `validate`"), "{reason}");

    send(&http, "PATCH", "k", json!({ "policy": "json-merge", "merge": "write" })).await.is(200);
    http.get(&key("a")).await.is(300);
    let headers = [("content-type", "application/merge-patch+json")];
    let mut refusal = http.send("PATCH", &key("a"), &headers, "{}").await;
    // Until the node knows that the plugin is compiled, it asks for a retry.
    let began = std::time::Instant::now();
    while refusal.status == 503 && began.elapsed().as_secs() < 60 {
        refusal = http.send("PATCH", &key("a"), &headers, "{}").await;
    }
    refusal.refused(409, "unresolved");
}
