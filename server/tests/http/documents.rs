//! Tests of documents that merge at write: patches, bases, reports and undo.

use super::client::{Http, Reply, key, node};
use crate::cluster::Cluster;
use serde_json::{Value, json};

const K: &str = "/v1/keyspaces/k";
const MERGE_PATCH: (&str, &str) = ("content-type", "application/merge-patch+json");
const JSON_PATCH: (&str, &str) = ("content-type", "application/json-patch+json; charset=utf-8");
const FORM: (&str, &str) = ("content-type", "multipart/form-data; boundary=X");
const BASE: &str = r#"{"title":"draft","rate":1.10,"items":["a","b"]}"#;

/// Starts a node whose key `a` holds [`BASE`], and returns the reply to that put.
async fn with_document() -> (Cluster, Http, Reply) {
    let (cluster, http) = node("json-merge").await;
    // A dry run waits for the plugin to be compiled.
    dry_run(&http).await;
    let created = http.send("PUT", &key("a?ttl_ms=3600000"), &[("if-none-match", "*")], BASE).await.is(200);
    (cluster, http, created)
}

async fn dry_run(http: &Http) -> Value {
    http.send("POST", &format!("{K}/conflicts/dry-run"), &[], r#"{"plugin":"json-merge"}"#)
        .await
        .is(200)
        .json()
}

async fn set(http: &Http, members: Value) -> Reply {
    http.send("PATCH", &key("a"), &[MERGE_PATCH], members.to_string()).await.is(200)
}

async fn put_title(http: &Http, path: &str, seen: &Reply, title: &str) -> Reply {
    http.send("PUT", &key(path), &[("merganser-context", seen.context())], BASE.replace("draft", title)).await
}

async fn stored(http: &Http) -> Value {
    http.get(&key("a")).await.is(200).json()
}

fn form(parts: &[(&str, &str)]) -> String {
    let mut body = String::new();
    for (name, text) in parts {
        body += &format!("--X\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{text}\r\n");
    }
    body + "--X--\r\n"
}

#[tokio::test]
async fn patches_change_only_what_they_name() {
    let (_cluster, http, created) = with_document().await;
    let before = http.get(&key("a")).await;
    assert!(before.header("accept-patch").contains(MERGE_PATCH.1));
    assert_eq!(set(&http, json!({ "title": "new" })).await.header("etag"), "");
    for _ in 0..2 {
        let insert = r#"[{"op":"add","path":"/items/0","value":"z"}]"#;
        http.send("PATCH", &key("a"), &[JSON_PATCH, ("idempotency-key", "edit-1")], insert).await.is(200);
    }
    // The index refers to the document that this client has seen.
    let remove = r#"[{"op":"remove","path":"/items/1"}]"#;
    http.send("PATCH", &key("a"), &[JSON_PATCH, ("merganser-context", created.context())], remove)
        .await
        .is(200);
    let after = http.get(&key("a")).await;
    assert_eq!(after.body, r#"{"title":"new","rate":1.10,"items":["z","a"]}"#);
    assert_eq!(after.header("merganser-expires-at-ms"), before.header("merganser-expires-at-ms"));
    assert_eq!(http.get(&format!("{K}/scan")).await.json()["items"][0]["reply"]["merges_at_write"], true);
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn refused_patches_change_nothing() {
    let (_cluster, http, created) = with_document().await;
    let (path, unchanged) = (key("a"), [MERGE_PATCH, ("if-match", created.header("etag"))]);
    http.send("PATCH", &path, &unchanged, r#"{"title":"new"}"#).await.is(200);
    http.send("PATCH", &path, &unchanged, r#"{"title":"late"}"#).await.refused(412, "changed");
    let untyped = http.send("PATCH", &path, &[], "{}").await;
    untyped.refused(415, "unsupported_patch");
    assert!(untyped.header("accept-patch").contains(MERGE_PATCH.1));
    http.send("PATCH", &path, &[JSON_PATCH], "{}").await.refused(422, "invalid_value");
    let failing = r#"[{"op":"remove","path":"/title"},{"op":"test","path":"/rate","value":2}]"#;
    http.send("PATCH", &path, &[JSON_PATCH], failing).await.refused(409, "invalid_value");
    assert_eq!(stored(&http).await["title"], "new");
    http.send("PATCH", K, &[], r#"{"merge":"read"}"#).await.is(200);
    http.send("PATCH", &path, &[MERGE_PATCH], "{}").await.refused(400, "invalid_argument");
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn racing_claims_have_one_winner() {
    let (_cluster, http, created) = with_document().await;
    let claim = async |name: &str| {
        let patch = json!([
            { "op": "test", "path": "/title", "value": "draft" },
            { "op": "replace", "path": "/title", "value": name },
        ]);
        let headers = [JSON_PATCH, ("merganser-context", created.context()), ("idempotency-key", name)];
        http.send("PATCH", &key("a"), &headers, patch.to_string()).await
    };
    set(&http, json!({ "rate": 2 })).await;
    let (ada, ben, cy) = tokio::join!(claim("ada"), claim("ben"), claim("cy"));
    let document = stored(&http).await;
    assert_eq!(document["rate"], 2);
    assert_ne!(document["title"], "draft");
    for (name, reply) in [("ada", ada), ("ben", ben), ("cy", cy)] {
        let status = if document["title"] == name { 200 } else { 409 };
        reply.is(status);
        // A retry gets the same answer, although the winner's test no longer holds.
        claim(name).await.is(status);
    }
    let read = http.get(&key("a")).await;
    http.send("DELETE", &key("a"), &[("merganser-context", read.context())], "").await.is(200);
    claim("dee").await.refused(409, "invalid_value");
    http.get(&key("a")).await.is(404);
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn patch_needs_both_rights() {
    for right in ["read:k", "write:k"] {
        let (cluster, _, token) = crate::rights::closed(&[right]).await;
        let (http, bearer) = (Http::of(&cluster, None).await, format!("Bearer {token}"));
        http.send("PATCH", &key("a"), &[MERGE_PATCH, ("authorization", &bearer)], "{}")
            .await
            .refused(403, "missing_right");
    }
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn missing_base_is_asked_for() {
    let (mut cluster, http, created) = with_document().await;
    // A log keeps about 48 values before it is trimmed.
    for count in 1..=120 {
        set(&http, json!({ "count": count })).await;
    }
    // This empties the node's cache of values.
    cluster.stop_node(0);
    cluster.start_node(0);
    cluster.formed().await;
    put_title(&http, "a?can_send_base", &created, "late").await.refused(428, "base_needed");

    let (path, headers) = (key("a?with_base"), [FORM, ("merganser-context", created.context())]);
    let edited = BASE.replace("draft", "late");
    let (value, base) = (("value", edited.as_str()), ("base", BASE));
    for bad in [form(&[value]), form(&[value, base, base]), form(&[value, ("base", "{}")]), "--X".into()] {
        http.send("PUT", &path, &headers, bad).await.refused(400, "invalid_argument");
    }
    http.send("PUT", &path, &headers, form(&[base, value])).await.is(200);
    assert_eq!(stored(&http).await["title"], "late");
    assert_eq!(stored(&http).await["count"], 120);
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn discard_is_reported_and_undone() {
    let (_cluster, http, created) = with_document().await;
    put_title(&http, "a", &created, "first").await.is(200);
    put_title(&http, "a?refuse_overlap", &created, "second").await.refused(412, "changed");
    let merge = put_title(&http, "a", &created, "second").await.is(200).json()["merge"].take();
    assert_eq!(merge["report"]["discarded"], json!(["/title"]));
    let path = format!("{K}/conflicts/log/{}", merge["log_entry"].as_str().unwrap());
    let entry = http.get(&path).await.is(200).json();
    assert_eq!(entry["answer"]["report"], merge["report"]);
    assert_eq!(entry["inputs"][1]["submitted"], true);
    let tried = dry_run(&http).await;
    assert_eq!(tried["logged"], 1);
    assert_eq!(tried["findings"], json!([]));

    let (undo, keep_later) = (format!("{path}/undo"), r#"{"keep_later":true}"#);
    http.send("POST", &undo, &[], "").await.is(200);
    assert_eq!(stored(&http).await["title"], "first");
    set(&http, json!({ "title": "third", "later": true })).await;
    http.send("POST", &undo, &[], keep_later).await.refused(412, "changed");
    set(&http, json!({ "title": "second" })).await;
    http.send("POST", &undo, &[], "").await.refused(412, "changed");
    for _ in 0..2 {
        http.send("POST", &undo, &[("idempotency-key", "undo-1")], keep_later).await.is(200);
    }
    assert_eq!(stored(&http).await["title"], "first");
    assert_eq!(stored(&http).await["later"], true);
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn merged_put_claims_nothing_unseen() {
    let (_cluster, http, created) = with_document().await;
    set(&http, json!({ "unseen": true })).await;
    let merged = put_title(&http, "a", &created, "mine").await.is(200);
    assert_eq!(merged.header("etag"), "");
    let patched = http.send("PATCH", &key("b"), &[MERGE_PATCH], r#"{"unseen":true}"#).await.is(200);
    for (path, written) in [(key("a"), merged), (key("b"), patched)] {
        http.send("DELETE", &path, &[("merganser-context", written.context())], "").await.is(412);
        assert_eq!(http.get(&path).await.is(200).json()["unseen"], true);
    }
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn put_refuses_context_of_patch() {
    let (_cluster, http, _) = with_document().await;
    let patched = http.send("PATCH", &key("b"), &[MERGE_PATCH], r#"{"unseen":true}"#).await.is(200);
    let refused =
        http.send("PUT", &key("b"), &[("merganser-context", patched.context())], "{}").await.is(400);
    assert!(refused.json()["detail"].as_str().unwrap().contains("read the key before a put"));
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn replay_is_reported_and_explained() {
    let (_cluster, http, _) = with_document().await;
    http.send("PATCH", K, &[], r#"{"write_back_never":true}"#).await.is(200);
    for value in [r#"{"é":1}"#, r#"{"é":2}"#] {
        http.send("PUT", &key("a?blind"), &[], value).await.is(200);
    }
    let got = http.get(&key("a")).await.is(200);
    assert_eq!(got.header("merganser-discarded"), r#"["/\u00e9"]"#);
    let explained = http.get(&key("a/explain")).await.is(200).json();
    assert_eq!(explained["ancestors"][0]["kind"], "replayed");
    assert_eq!(explained["answer"]["content"]["value"].as_str().unwrap(), got.body);
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn undo_that_keeps_later_edits_is_not_merged_with_another_undo() {
    let (_cluster, http, created) = with_document().await;
    let edited =
        |title, item: &str| BASE.replace("draft", title).replace(r#""b""#, &format!(r#""b","{item}""#));
    let (alps, coast) = (edited("Alps", "map"), edited("Coast", "towel"));
    let context = [("merganser-context", created.context())];
    http.send("PUT", &key("a"), &context, alps.clone()).await.is(200);
    let merge = http.send("PUT", &key("a"), &context, coast.clone()).await.is(200).json()["merge"].take();
    let path = format!("{K}/conflicts/log/{}", merge["log_entry"].as_str().unwrap());
    let inputs = http.get(&path).await.is(200).json()["inputs"].take();
    let undo = async |input: usize| {
        let body = json!({ "input": inputs[input]["dots"][0], "keep_later": true });
        http.send("POST", &format!("{path}/undo"), &[], body.to_string()).await
    };
    for (input, expected) in [(0, &alps), (1, &coast), (0, &alps)] {
        undo(input).await.is(200);
        assert_eq!(http.get(&key("a")).await.is(200).body, *expected);
    }
    for later in [json!({ "hat": true }), json!({ "title": "Dunes" })] {
        set(&http, later).await;
        undo(1).await.refused(412, "changed");
    }
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn deleted_document_leaves_the_conflict_log() {
    let (_cluster, http, created) = with_document().await;
    put_title(&http, "a", &created, "first").await.is(200);
    let merge = put_title(&http, "a", &created, "second").await.is(200).json()["merge"].take();
    let path = format!("{K}/conflicts/log/{}", merge["log_entry"].as_str().unwrap());
    let seen = http.get(&key("a")).await.is(200);
    http.send("DELETE", &key("a"), &[("merganser-context", seen.context())], "").await.is(200);
    http.get(&path).await.is(404);
    http.send("PUT", &key("a"), &[("if-none-match", "*")], BASE).await.is(200);
    let began = std::time::Instant::now();
    while http.get(&path).await.status != 404 {
        assert!(began.elapsed().as_secs() < 60, "the entry has returned with its key");
    }
}
