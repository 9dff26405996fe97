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

/// Returns the ids of all entries that the log serves.
async fn entries(http: &Http) -> Vec<String> {
    let log = http.get(&format!("{K}/conflicts/log")).await.is(200).json();
    log["entries"].as_array().unwrap().iter().map(|entry| entry["id"].as_str().unwrap().to_owned()).collect()
}

async fn await_entries(http: &Http, count: usize) -> Vec<String> {
    let began = Instant::now();
    loop {
        let ids = entries(http).await;
        if ids.len() == count {
            return ids;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "the log has {ids:?}");
    }
}

/// Resolves a new conflict of `a` by keeping its first version, or by a delete.
async fn resolve_by_hand(http: &Http, deletes: bool) {
    let explained = conflict(http).await;
    let mut body = json!({ "context": explained["context"] });
    match deletes {
        true => body["delete"] = true.into(),
        false => body["pick"] = explained["versions"][0]["dots"][0].clone(),
    }
    http.send("POST", &key("a/resolve"), &[], body.to_string()).await.is(200);
}

/// Undoes an entry to the input with this index.
async fn undo(http: &Http, id: &str, input: usize) {
    let path = format!("{K}/conflicts/log/{id}");
    let body = json!({ "input": http.get(&path).await.is(200).json()["inputs"][input]["dots"][0] });
    http.send("POST", &format!("{path}/undo"), &[], body.to_string()).await.is(200);
}

async fn delete(http: &Http) {
    let seen = http.get(&key("a")).await;
    http.send("DELETE", &key("a"), &[("merganser-context", seen.context())], "").await.is(200);
}

#[tokio::test]
async fn a_resolution_by_hand_is_undone_under_default_settings() {
    for (policy, deletes) in [("siblings", false), ("siblings", true), ("text-merge", false)] {
        let (_cluster, http) = node(policy).await;
        resolve_by_hand(&http, deletes).await;
        let [id] = &entries(&http).await[..] else { panic!("{policy}: expected one entry") };
        undo(&http, id, 1).await;
        assert_eq!(http.get(&key("a")).await.is(200).body, "tea");
    }
}

#[tokio::test]
async fn a_delete_takes_the_entries_of_its_key_and_they_do_not_return_with_it() {
    let (_cluster, http) = node("siblings").await;
    resolve_by_hand(&http, false).await;
    let path = format!("{K}/conflicts/log/{}", entries(&http).await[0]);
    delete(&http).await;
    assert_eq!(entries(&http).await, [""; 0]);
    assert_eq!(http.get(&key("a/explain")).await.is(200).json()["entries"], json!([]));
    http.get(&path).await.is(404);
    http.send("POST", &format!("{path}/undo"), &[], r#"{"force":true}"#).await.is(404);
    http.send("PUT", &key("a"), &[("if-none-match", "*")], "new").await.is(200);
    await_entries(&http, 0).await;

    // A delete that resolves a conflict ends the earlier entries, and another delete ends its own.
    resolve_by_hand(&http, false).await;
    resolve_by_hand(&http, true).await;
    let [id] = &entries(&http).await[..] else { panic!("expected the entry of the delete") };
    undo(&http, id, 0).await;
    assert_eq!(await_entries(&http, 1).await, std::slice::from_ref(id));
    delete(&http).await;
    await_entries(&http, 0).await;
}

#[tokio::test]
async fn the_entry_of_a_reader_who_then_deletes_is_removed() {
    let (_cluster, http) = node("resolver:lww").await;
    conflict(&http).await;
    let began = Instant::now();
    // Reads resolve the conflict once the plugin is compiled.
    while http.get(&key("a")).await.status != 200 {
        assert!(began.elapsed() < Duration::from_secs(60), "the conflict stays");
    }
    delete(&http).await;
    http.send("PUT", &key("a"), &[("if-none-match", "*")], "new").await.is(200);
    await_entries(&http, 0).await;
}

#[tokio::test]
async fn an_undo_that_deletes_is_undone() {
    let (_cluster, http) = node("siblings").await;
    http.send("PUT", &key("a?blind"), &[], "milk").await.is(200);
    let seen = http.get(&key("a")).await.is(200);
    let context = [("merganser-context", seen.context())];
    http.send("DELETE", &key("a"), &context, "").await.is(200);
    http.send("PUT", &key("a"), &context, "tea").await.is(200);
    let body = json!({ "context": http.get(&key("a")).await.is(200).context(), "value": "eggs" });
    http.send("POST", &key("a/resolve"), &[], body.to_string()).await.is(200);
    let path = format!("{K}/conflicts/log/{}", entries(&http).await[0]);
    let body = json!({ "input": http.get(&path).await.is(200).json()["inputs"][0]["dots"][0] }).to_string();
    for _ in 0..2 {
        http.send("POST", &format!("{path}/undo"), &[("idempotency-key", "undo-1")], body.clone())
            .await
            .is(200);
    }
    http.get(&key("a")).await.is(404);
    undo(&http, &await_entries(&http, 1).await[0], 0).await;
    assert_eq!(http.get(&key("a")).await.is(200).body, "eggs");
}

#[tokio::test]
async fn the_entries_of_an_expired_key_are_not_served() {
    let (_cluster, http) = node("siblings").await;
    resolve_by_hand(&http, false).await;
    let seen = http.get(&key("a")).await.is(200);
    http.send("PUT", &key("a?ttl_ms=1"), &[("merganser-context", seen.context())], "last").await.is(200);
    await_entries(&http, 0).await;
}

#[tokio::test]
async fn a_refused_resolution_leaves_no_entry() {
    let (_cluster, http) = node("siblings").await;
    let stale = conflict(&http).await["context"].take();
    let context = conflict(&http).await["context"].take();
    let resolve = async |body: Value| http.send("POST", &key("a/resolve"), &[], body.to_string()).await;
    resolve(json!({ "context": stale, "value": "eggs" })).await.refused(412, "changed");
    resolve(json!({ "context": context, "value": "eggs", "content_type": "x".repeat(256) })).await;
    assert_eq!(http.get(&key("a")).await.status, 300);
    assert_eq!(entries(&http).await, [""; 0]);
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

    let attach = r#"{"policy": "resolver:lww"}"#;
    let attached = http.send("PATCH", K, &[], attach).await.is(200).json();
    assert_eq!(http.get(&key("a")).await.is(200).body, "tea");
    let id = await_entries(&http, 1).await.remove(0);
    let entry = http.get(&format!("{K}/conflicts/log/{id}")).await.is(200).json();
    assert_eq!(entry["inputs"][0]["content"]["value"], "milk");
    post(&format!("conflicts/log/{id}/undo"), "").await.is(200);
    assert_eq!(http.get(&key("a")).await.is(200).body, "milk");

    let rollback = format!("rollback?if_revision={}", attached["revision"].as_str().unwrap());
    assert_eq!(post(&rollback, "").await.is(200).json()["settings"]["policy"], "siblings");
    post(&rollback, "").await.refused(409, "conflict");
}
