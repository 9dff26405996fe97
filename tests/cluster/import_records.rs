//! Tests that an import of records can be repeated and rehearsed, that it loses no record unasked, and that
//! the last record of a key can win in every policy. The unit tests of `records` cover the formats.

use crate::{
    direct, eventually, executable,
    pipes::{assert_exits, command, run_into},
};
use flate2::{Compression, write::GzEncoder};
use merganser_client::{Client, Expiry, Keyspace, State, key, proto::KeyspaceSettings};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use serde_json::{Value, json};
use std::{io::Write as _, process::Stdio, time::SystemTime};
use tokio::io::AsyncWriteExt as _;

/// Imports standard input with these arguments, expects the exit code, and returns the JSON summary.
async fn import(cluster: &LocalCluster, input: impl AsRef<[u8]>, arguments: &str, code: i32) -> Value {
    let arguments = format!("--json import - --keyspace {arguments}");
    let mut import = command(cluster, &Vec::from_iter(arguments.split(' ')));
    let mut child = import.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_ref()).await.unwrap();
    let output = child.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(code), "{arguments}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn counts(summary: &Value) -> [u64; 5] {
    ["stored", "unchanged", "expired", "failed_count", "duplicates"]
        .map(|name| summary[name].as_u64().unwrap())
}

/// Returns all versions of a key that have a value.
async fn values(keys: &Keyspace, key: impl AsRef<[u8]>) -> Vec<String> {
    let entry = keys.get_siblings(key).await.unwrap();
    let values = entry.siblings().iter().filter_map(|sibling| sibling.value());
    values.map(|value| String::from_utf8(value.to_vec()).unwrap()).collect()
}

fn export(records: &[(String, String)]) -> String {
    let mut text = String::from("{\"merganser_export\":1}\n");
    for (key, value) in records {
        text += &format!("{}\n", json!({ "key": key, "versions": [{ "value": value }] }));
    }
    text + &json!({ "end": { "keys": records.len(), "failed": 0 } }).to_string()
}

#[tokio::test]
#[ignore = "long: writes many keys to a real cluster"]
async fn records_are_imported() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let client = direct(&cluster, &cluster.addresses()[0]).await;
    for policy in ["siblings", "lww", "atomic", "json-merge"] {
        ensure_keyspace(&client.admin(), policy, policy).await.unwrap();
        the_last_record_wins(&cluster, &client.keyspace(policy)).await;
    }
    states_are_merged_unless_overwritten(&cluster, &client).await;
    an_interrupted_import_is_completed(&cluster, &client.keyspace("siblings")).await;
    expiry_and_dry_run(&cluster, &client).await;
    bad_input_is_reported(&cluster).await;
}

#[tokio::test]
async fn signs_of_lost_data_fail_an_import() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let client = direct(&cluster, &cluster.addresses()[0]).await;
    ensure_keyspace(&client.admin(), "k", "siblings").await.unwrap();
    let keys = client.keyspace("k");
    let file = tempfile::NamedTempFile::new().unwrap();
    let from_file = async |input: &str, flags: &str, code| -> Value {
        std::fs::write(&file, input).unwrap();
        let mut words = vec!["--json", "import", file.path().to_str().unwrap(), "--keyspace", "k"];
        words.extend(flags.split_whitespace());
        let output = run_into(&cluster, &words, Stdio::piped()).await;
        assert_eq!(output.status.code(), Some(code), "{flags}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    };

    // A file is refused before anything is written. A pipe shows the sign only at its end.
    let (page, flags) = (r#"{"Items":[{"id":{"S":"page"}}],"NextToken":"x"}"#, "--format dynamodb --key id");
    let summary = from_file(page, flags, 1).await;
    assert!(summary["warnings"][0]["message"].as_str().unwrap().contains("more records"), "{summary}");
    assert_eq!(values(&keys, "page").await, [""; 0]);
    assert_eq!(from_file(page, &format!("{flags} --accept-warnings"), 0).await["stored"], 1);
    import(&cluster, page, &format!("k {flags}"), 1).await;
    let summary = from_file("Stock\nid,v\ntitled,1\n", "--key id", 0).await;
    assert_eq!((&summary["stored"], &summary["notes"][0]["line"]), (&json!(1), &json!(1)));

    let (rows, flags) = ("id,v\nonce,0\nthrice,1\nthrice,2\nthrice,3\n", "--key id --value v");
    let summary = from_file(rows, flags, 1).await;
    assert_eq!((counts(&summary), &summary["failed"][0]["code"]), ([0, 0, 0, 2, 0], &json!("duplicate_key")));
    assert_eq!(values(&keys, "once").await, [""; 0]);
    assert_eq!(counts(&import(&cluster, rows, &format!("k {flags}"), 1).await), [2, 0, 0, 2, 0]);
    assert_eq!(values(&keys, "thrice").await, ["1"]);
    assert_eq!(counts(&from_file(rows, &format!("{flags} --last-wins"), 0).await), [1, 1, 0, 0, 2]);
    assert_eq!(values(&keys, "thrice").await, ["3"]);
    assert_eq!(counts(&from_file("id,v\nequal,1\nequal,1\n", flags, 0).await), [1, 0, 0, 0, 1]);
    let lines = ["1", "2"].map(|value| ("line".to_owned(), value.to_owned()));
    assert_eq!(counts(&from_file(&export(&lines), "", 1).await), [0, 0, 0, 1, 0]);

    let couchbackup = r#"{"name":"@cloudant/couchbackup","version":"2.9.10","mode":"full"}
        [{"_id":"n","_rev":"3-bb"},{"_id":"n","_rev":"2-aa"},{"_id":"m","_rev":"9-cc"}]
        [{"_id":"m","_rev":"10-aa"}]"#;
    for _ in 0..2 {
        from_file(couchbackup, "--format couchdb --value _rev", 0).await;
        assert_eq!([values(&keys, "n").await, values(&keys, "m").await], [["3-bb"], ["10-aa"]]);
    }
}

async fn the_last_record_wins(cluster: &LocalCluster, keys: &Keyspace) {
    const KEYS: u64 = 5;
    let name = keys.name();
    for (form, flags) in [("export", ""), ("json", " --key id"), ("blind", " --key id --blind")] {
        let record =
            |number, field| (format!("{form}{number}"), format!(r#"{{"id":"{form}{number}","{field}":1}}"#));
        let mut records = Vec::new();
        for number in 0..KEYS {
            // A merge of these values would have both fields.
            records.extend(["old", "new", "old", "new"].map(|field| record(number, field)));
        }
        let input = match form {
            "export" => export(&records),
            _ => records.iter().map(|(_, value)| format!("{value}\n")).collect(),
        };
        for flags in [flags, if form == "export" { " --overwrite" } else { " --key id" }] {
            let [stored, unchanged, rest @ ..] =
                counts(&import(cluster, &input, &format!("{name}{flags} --last-wins"), 0).await);
            assert_eq!((stored + unchanged, rest), (KEYS, [0, 0, 3 * KEYS]), "{name}{flags}");
            for (key, value) in (0..KEYS).map(|number| record(number, "new")) {
                assert_eq!(values(keys, key).await, [value], "{name}{flags}");
            }
        }
    }

    // Two records for a key are no permission to replace a value that was there before.
    keys.put_blind("mine", "0").await.unwrap();
    let (input, flags) = ("k,v\nmine,1\nmine,2\n", format!("{name} --key k --value v --last-wins"));
    let summary = import(cluster, input, &flags, 1).await;
    assert_eq!((counts(&summary), &summary["failed"][0]["code"]), ([0, 0, 0, 1, 1], &json!("key_exists")));
    assert_eq!(values(keys, "mine").await, ["0"]);
    assert_eq!(counts(&import(cluster, input, &format!("{flags} --overwrite"), 0).await), [1, 0, 0, 0, 1]);
    assert_eq!(counts(&import(cluster, input, &flags, 0).await), [0, 1, 0, 0, 1]);
    assert_eq!(values(keys, "mine").await, ["2"]);

    let expired_later = "k,v,e\nbrief,1,\nbrief,2,1000000000\n";
    assert_eq!(
        counts(&import(cluster, expired_later, &format!("{flags} --expires e"), 0).await),
        [0, 0, 1, 0, 1]
    );
    assert_ne!(keys.get("brief").await.unwrap().state(), State::Found, "{name}");
}

async fn states_are_merged_unless_overwritten(cluster: &LocalCluster, client: &Client) {
    ensure_keyspace(&client.admin(), "counts", "lattice:pn-counter").await.unwrap();
    let counts = client.keyspace("counts");
    let mut input = String::from("{\"merganser_export\":1}\n");
    for (key, operation) in [("earlier", "+5"), ("later", "-2")] {
        counts.apply(key, operation).await.unwrap();
        let state = hex::encode(counts.get(key).await.unwrap().value().unwrap().unwrap());
        input += &format!("{}\n", json!({ "key": "hits", "versions": [{ "value_hex": state }] }));
    }
    input += r#"{"end":{"keys":2,"failed":0}}"#;
    for (arguments, total) in [("counts", "3"), ("counts --overwrite --last-wins", "-2")] {
        assert_eq!(import(cluster, &input, arguments, 0).await["duplicates"], 1);
        assert_eq!(counts.query("hits", "").await.unwrap().result, total);
    }
}

async fn an_interrupted_import_is_completed(cluster: &LocalCluster, keys: &Keyspace) {
    let lines =
        ["a1", "a2", "b1", "a3", "c1"].map(|it| format!("{}\n", json!({ "k": it[..1], "v": it[1..] })));
    let mut first = command(
        cluster,
        &["import", "-", "--keyspace", keys.name(), "--key", "k", "--value", "v", "--last-wins"],
    );
    let mut first = first.stdin(Stdio::piped()).spawn().unwrap();
    first.stdin.as_mut().unwrap().write_all(lines[..3].concat().as_bytes()).await.unwrap();
    eventually("the records are stored while the input is idle", async || {
        anyhow::ensure!(values(keys, "a").await == ["2"] && values(keys, "b").await == ["1"]);
        Ok(())
    })
    .await;
    first.kill().await.unwrap();
    let summary = import(cluster, lines.concat(), "siblings --key k --value v --last-wins", 0).await;
    assert_eq!(counts(&summary), [2, 1, 0, 0, 2]);
    assert_eq!(values(keys, "a").await, ["3"]);
}

async fn expiry_and_dry_run(cluster: &LocalCluster, client: &Client) {
    let settings = KeyspaceSettings { ttl_ms: Some(3_600_000), ..Default::default() };
    client.admin().create_keyspace("brief", settings).await.unwrap();
    let keys = client.keyspace("brief");
    let at_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 + 86_400_000;
    let input = format!("k;s;e\na;1;{}\na;1;{at_ms}\na;2;\n", at_ms - 200_000);
    let flags = "brief --key k --sort-key s --expires e --last-wins";
    assert_eq!(counts(&import(cluster, &input, &format!("{flags} --dry-run"), 0).await), [2, 0, 0, 0, 1]);
    assert_eq!(values(&keys, key("a", "2").unwrap()).await, [""; 0]);
    assert_eq!(counts(&import(cluster, &input, flags, 0).await), [2, 0, 0, 0, 1]);
    let entry = keys.get(key("a", "1").unwrap()).await.unwrap();
    assert!(
        matches!(entry.expiries(), [Expiry::AtMs(stored)] if stored.abs_diff(at_ms) < 90_000),
        "{entry:?}"
    );
    let entry = keys.get(key("a", "2").unwrap()).await.unwrap();
    assert_eq!(
        (entry.expiries(), &*entry.siblings()[0].content_type),
        (&[Expiry::Never][..], "application/json")
    );

    // Without --expires the keyspace decides, and that is no difference for a second import.
    for expected in [[1, 0, 0, 0, 0], [0, 1, 0, 0, 0]] {
        assert_eq!(counts(&import(cluster, "k\nb\n", "brief --key k --prefix p/", 0).await), expected);
    }
    assert!(matches!(keys.get("p/b").await.unwrap().expiries(), [Expiry::AtMs(_)]));
}

async fn bad_input_is_reported(cluster: &LocalCluster) {
    let gzip = |text: &str| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    };
    let joined = [gzip("{\"id\":\"z1\"}\n"), gzip("{\"id\":\"z2\"}\n")].concat();
    assert_eq!(import(cluster, &joined, "lww --key id", 0).await["stored"], 2);
    let summary = import(cluster, &joined[..joined.len() - 4], "lww --key id", 1).await;
    assert!(summary["incomplete"].as_str().unwrap().contains("gzip"), "{summary}");
    assert_eq!(import(cluster, gzip(&export(&[("z3".into(), "v".into())])), "lww", 0).await["stored"], 1);

    assert_eq!(import(cluster, "id\n1\n", "lww", 1).await["error"]["code"], "not_an_export");
    let summary = import(cluster, "{}\n".repeat(3_000), "lww --key id", 1).await;
    assert!(summary["incomplete"].as_str().unwrap().contains("in a row"), "{}", summary["incomplete"]);
    let directory = tempfile::tempdir().unwrap();
    let rehearsal = ["import", directory.path().to_str().unwrap(), "--keyspace", "lww", "--dry-run"];
    assert_exits(&run_into(cluster, &rehearsal, Stdio::piped()).await, 2, "not for a directory");
}
