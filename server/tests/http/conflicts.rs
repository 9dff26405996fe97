//! Tests of the routes that inspect, settle and rehearse conflicts.

use super::client::{Http, key, node};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const K: &str = "/v1/keyspaces/k";

/// Writes two concurrent versions of the key `a`, and explains it.
async fn conflict(http: &Http) -> Value {
    for value in ["milk", "tea"] {
        http.send("PUT", &key("a?blind"), &[], value).await.is(200);
    }
    http.get(&key("61/explain?key_hex")).await.is(200).json()
}

#[tokio::test]
async fn a_conflict_is_listed_explained_and_resolved_by_exactly_one_choice() {
    let (_cluster, http) = node("siblings").await;
    let explained = conflict(&http).await;
    assert_eq!(explained["replicas"][0]["versions"], json!([0, 1]));
    assert_eq!(http.get(&format!("{K}/conflicts")).await.is(200).json()["conflicts"][0]["key"], "a");
    http.get(&key("a/explain?whole=1")).await.refused(400, "invalid_argument");

    let (context, milk) = (&explained["context"], &explained["versions"][0]["dots"][0]);
    let resolve = async |body: Value| http.send("POST", &key("a/resolve"), &[], body.to_string()).await;
    for bad in [
        json!({ "context": context }),
        json!({ "context": context, "pick": milk, "delete": true }),
        json!({ "context": context, "delete": false }),
        json!({ "context": context, "pick": { "actor": "1", "counter": 1 } }),
        json!({ "context": context, "pick": 1 }),
        json!({ "context": context, "pick": milk, "key": "b" }),
        json!({ "context": "x", "pick": milk }),
    ] {
        resolve(bad).await.refused(400, "invalid_argument");
    }
    resolve(json!({ "context": context, "pick": milk })).await.is(200);
    resolve(json!({ "context": context, "value_hex": "ff" })).await.refused(412, "changed");
    assert_eq!(http.get(&key("a")).await.is(200).body, "milk");
}

#[tokio::test]
async fn a_resolver_is_tried_attached_undone_and_rolled_back() {
    let (_cluster, http) = node("siblings").await;
    conflict(&http).await;
    let post = async |path: &str, body| http.send("POST", &format!("{K}/{path}"), &[], body).await;
    let report = post("conflicts/dry-run", r#"{"plugin": "lww"}"#).await.is(200).json();
    assert_eq!(report["findings"][0]["after"]["content"]["value"], "tea");

    let attach = r#"{"policy": "resolver:lww", "conflict_log_ms": 3600000}"#;
    let attached = http.send("PATCH", K, &[], attach).await.is(200).json();
    assert_eq!(http.get(&key("a")).await.is(200).body, "tea");
    let began = Instant::now();
    let id = loop {
        let log = http.get(&format!("{K}/conflicts/log?key=a")).await.is(200).json();
        if let Some(id) = log["entries"][0]["id"].as_str() {
            break id.to_owned();
        }
        assert!(began.elapsed() < Duration::from_secs(60), "nothing was logged");
    };
    let entry = http.get(&format!("{K}/conflicts/log/{id}")).await.is(200).json();
    assert_eq!(entry["inputs"][0]["content"]["value"], "milk");
    post(&format!("conflicts/log/{id}/undo"), "").await.is(200);
    assert_eq!(http.get(&key("a")).await.is(200).body, "milk");

    let rollback = format!("rollback?if_revision={}", attached["revision"].as_str().unwrap());
    assert_eq!(post(&rollback, "").await.is(200).json()["settings"]["policy"], "siblings");
    post(&rollback, "").await.refused(409, "conflict");
}
