//! Tests the ways back from a mistaken write: `backup restore-keys`, and `import` of an earlier export.

use super::{Site, values};
use merganser_client::{Expiry, Keyspace, key};
use serde_json::Value;
use std::time::Duration;

/// Returns the numbers of keys that were created, replaced, unchanged and failed.
fn counts(result: &Value) -> [u64; 4] {
    ["created", "replaced", "unchanged", "failed_count"].map(|field| result[field].as_u64().unwrap())
}

/// Runs a command that must exit with 1, and returns its result.
async fn partly(site: &Site, words: &str) -> Value {
    let output = site.spawn(words).wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

async fn query(keyspace: &Keyspace) -> String {
    String::from_utf8(keyspace.query("ada", "").await.unwrap().result.into()).unwrap()
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn keys_come_back_into_a_live_keyspace() {
    let site = Site::start(1).await;
    let keyspaces = [("plain", ""), ("lww", " --policy lww"), ("strict", " --delete delete-wins")];
    let order = key("ada", "2026").unwrap();
    for (name, flags) in keyspaces {
        site.run(&format!("keyspace create {name}{flags}")).await;
        let keys = site.client.keyspace(name);
        for key in ["ada", "adam", "ben"] {
            keys.put_blind(key, "tea").await.unwrap();
        }
        keys.with_content_type("text/plain")
            .with_ttl(Duration::from_secs(86_400))
            .put_blind(&order, "tea")
            .await
            .unwrap();
    }
    site.client.keyspace("plain").put_blind("ben", "milk").await.unwrap();
    site.run("backup create saved").await;

    for (name, _) in keyspaces {
        let keys = site.client.keyspace(name);
        let saved_ben = values(&keys, "ben").await;
        for key in [&b"ada"[..], b"ben", &order] {
            keys.get(key).await.unwrap().delete().await.unwrap();
        }
        keys.get("adam").await.unwrap().put("later").await.unwrap();
        let command = |flags: &str| format!("backup restore-keys saved --keyspace {name} {flags}");
        let restore = async |flags: &str| counts(&site.run(&command(flags)).await);

        assert_eq!(restore("--partition ada").await, [2, 0, 0, 0]);
        assert_eq!(restore("--prefix ad --overwrite").await, [2, 1, 0, 0]);
        assert!(values(&keys, "ada").await.is_empty(), "a preview changes nothing");
        assert_eq!(restore("--key ada --sort 2026 --yes").await, [1, 0, 0, 0]);
        assert_eq!(restore("--partition ada --prefix 20 --yes").await, [0, 0, 1, 0]);
        let entry = keys.get(&order).await.unwrap();
        assert!(
            entry.siblings()[0].content_type == "text/plain" && matches!(entry.expiries(), [Expiry::AtMs(_)])
        );

        assert_eq!(counts(&partly(&site, &command("--prefix ad --yes")).await), [1, 0, 1, 1]);
        assert_eq!(keys.get("ada").await.unwrap().value().unwrap().unwrap(), "tea");
        assert_eq!(values(&keys, "adam").await, [b"later"]);
        assert_eq!(restore("--prefix ad --overwrite --yes").await, [0, 1, 2, 0]);
        assert_eq!(values(&keys, "adam").await, [b"tea"]);
        assert!(values(&keys, "ben").await.is_empty(), "it was not selected");
        assert_eq!(restore("--key 62656e --key-hex --yes").await, [1, 0, 0, 0]);
        assert_eq!(values(&keys, "ben").await, saved_ben);
    }
    site.fails("backup restore-keys saved --keyspace plain --key eve", "not_found", "no such key").await;
    site.client.keyspace("plain").put_blind(key("eve", "2026").unwrap(), "tea").await.unwrap();
    site.run("backup create saved").await;
    let (refusal, _) =
        site.fails("backup restore-keys saved --keyspace plain --key eve", "not_found", "no such key").await;
    assert!(refusal["error"].to_string().contains("use --partition"), "{refusal}");
    assert_eq!(site.run("export some.jsonl --keyspace plain --prefix ad").await["written"], 3);
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn replicated_types_go_back() {
    let site = Site::start(3).await;
    for (name, first, mistake, next, expected) in [
        ("pn-counter", "+7", "reset", "+1", "8"),
        ("or-set", r#"{"add":"tea"}"#, r#"{"clear":true}"#, r#"{"add":"jam"}"#, r#"["jam","tea"]"#),
        ("lww-map", r#"{"set":{"a":1}}"#, r#"{"remove":"a"}"#, r#"{"set":{"b":2}}"#, r#"{"a":1,"b":2}"#),
    ] {
        site.run(&format!("keyspace create {name} --policy {name}")).await;
        let keys = site.client.keyspace(name);
        keys.apply("ada", first).await.unwrap();
        let saved = query(&keys).await;
        site.run("backup create saved").await;
        site.run(&format!("export {name}.jsonl --keyspace {name}")).await;

        keys.apply("ada", mistake).await.unwrap();
        let import = format!("import {name}.jsonl --keyspace {name}");
        let merged = site.run(&import).await;
        assert!(merged["stored"] == 0 && merged["superseded"] == 1, "{merged}");
        assert_eq!(site.run(&format!("{import} --overwrite")).await["stored"], 1);
        assert_eq!(query(&keys).await, saved);

        keys.apply("ada", mistake).await.unwrap();
        assert_ne!(query(&keys).await, saved);
        let restore = format!("backup restore-keys saved --keyspace {name} --key ada --yes");
        assert_eq!(counts(&partly(&site, &restore).await), [0, 0, 0, 1]);
        assert_eq!(counts(&site.run(&format!("{restore} --overwrite")).await), [0, 1, 0, 0]);
        assert_eq!(counts(&site.run(&restore).await), [0, 0, 1, 0]);
        keys.apply("ada", next).await.unwrap();
        assert_eq!(query(&keys).await, expected);
    }
}

#[tokio::test]
async fn the_last_line_for_a_key_wins() {
    let site = Site::start(1).await;
    site.run("keyspace create carts").await;
    let mut lines = vec![r#"{"merganser_export":1}"#.to_owned()];
    lines.extend((1..=20).map(|value| format!(r#"{{"key":"ada","versions":[{{"value":"{value}"}}]}}"#)));
    lines.push(r#"{"end":{"keys":20,"failed":0}}"#.into());
    std::fs::write(site.path("lines.jsonl"), lines.join("\n")).unwrap();
    site.run("import lines.jsonl --keyspace carts --overwrite --last-wins").await;
    assert_eq!(values(&site.client.keyspace("carts"), "ada").await, [b"20"]);
}
