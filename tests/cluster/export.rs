//! Tests that a JSON Lines export preserves everything that a key holds, and that a file tree export reports
//! what it loses.

use crate::{
    direct, eventually, executable,
    pipes::{assert_exits, closed, command, run_into},
    text,
};
use merganser_client::{Client, Expiry, key, proto::KeyspaceSettings};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use serde_json::{Value, json};
use std::{
    fs,
    path::Path,
    process::{Output, Stdio},
    time::Duration,
};

const DAY: Duration = Duration::from_secs(86_400);

async fn run(cluster: &LocalCluster, arguments: &[&str]) -> Output {
    run_into(cluster, arguments, Stdio::piped()).await
}

/// Runs an import that must exit with `code`, and returns its JSON summary.
async fn import(cluster: &LocalCluster, file: &str, into: &[&str], code: i32) -> Value {
    let imported = run(cluster, &[&["--json", "import", file, "--keyspace"], into].concat()).await;
    assert_eq!(imported.status.code(), Some(code), "{imported:?}");
    serde_json::from_slice(&imported.stdout).unwrap()
}

/// Runs `export - | import -`, and returns the import's output.
async fn copy(cluster: &LocalCluster, from: &str, to: &str) -> String {
    let (reader, writer) = std::io::pipe().unwrap();
    let mut import = command(cluster, &["import", "-", "--keyspace", to]);
    let export = ["export", "-", "--keyspace", from];
    let (exported, imported) =
        tokio::join!(run_into(cluster, &export, writer.into()), import.stdin(reader).output());
    assert_exits(&exported, 0, "keys written");
    text(&imported.unwrap())
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn an_export_carries_everything_or_says_what_it_lacks() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let client = direct(&cluster, &cluster.addresses()[0]).await;
    let directory = tempfile::tempdir().unwrap();
    keys_come_back_whole(&cluster, &client, directory.path()).await;
    a_tree_reports_what_it_cannot_carry(&cluster, &client, directory.path()).await;
    replicated_types_and_conflicts_go_on(&cluster, &client).await;
    a_table_comes_back(&cluster, &client, directory.path()).await;
}

async fn a_table_comes_back(cluster: &LocalCluster, client: &Client, directory: &Path) {
    ensure_keyspace(&client.admin(), "table", "siblings").await.unwrap();
    let table = "\u{feff}name,id,change\r\n\"Zoë, \"\"Z\"\"\",007,-1.50\r\n";
    let paths = ["in.csv", "out.csv", "out.csv.gz"].map(|name| directory.join(name));
    let [input, output, compressed] = paths.each_ref().map(|path| path.to_str().unwrap());
    fs::write(input, table).unwrap();
    import(cluster, input, &["table", "--key", "id"], 0).await;
    text(&run(cluster, &["export", output, "--keyspace", "table"]).await);
    assert_eq!(fs::read_to_string(output).unwrap(), table);
    let tree = directory.join("typed");
    let typed = run(cluster, &["export", tree.to_str().unwrap(), "--keyspace", "table"]).await;
    assert_exits(&typed, 1, "content type");

    ensure_keyspace(&client.admin(), "carts", "siblings").await.unwrap();
    client.keyspace("carts").put_blind("ada", r#"{"tea":1}"#).await.unwrap();
    for (flags, expected) in [
        (&["csv", "--no-bom"][..], "_key,tea\r\nada,1\r\n"),
        (&["ndjson"], "{\"_key\":\"ada\",\"tea\":1}\n"),
        (&["ndjson", "--no-keys"], "{\"tea\":1}\n"),
    ] {
        let exported =
            run(cluster, &[&["export", "-", "--keyspace", "carts", "--format"], flags].concat()).await;
        assert_eq!(String::from_utf8_lossy(&exported.stdout), expected);
    }

    for (key, value) in [("text", "not JSON"), ("both", "1"), ("both", "2")] {
        client.keyspace("table").put_blind(key, value).await.unwrap();
    }
    let exported = run(cluster, &["export", "-", "--keyspace", "table", "--format", "csv"]).await;
    assert_exits(&exported, 1, "2 failed");
    assert_eq!(exported.stdout, table.as_bytes());
    run(cluster, &["export", compressed, "--keyspace", "table"]).await;
    let decoder = flate2::read::GzDecoder::new(fs::File::open(compressed).unwrap());
    assert_eq!(std::io::read_to_string(decoder).unwrap(), table);
}

async fn keys_come_back_whole(cluster: &LocalCluster, client: &Client, directory: &Path) {
    ensure_keyspace(&client.admin(), "from", "siblings").await.unwrap();
    ensure_keyspace(&client.admin(), "register", "lww").await.unwrap();
    // Values that never expire do not take the target's default.
    let expiring = KeyspaceSettings { ttl_ms: Some(3_600_000), ..Default::default() };
    client.admin().create_keyspace("to", expiring).await.unwrap();
    let (from, to) = (client.keyspace("from"), client.keyspace("to"));
    let binary = key(b"\xff\0", b"\xfe").unwrap();
    from.with_content_type("image/png").put_blind(&binary, &b"\x89\0"[..]).await.unwrap();
    from.with_ttl(DAY).put_blind(key("ada", "2026").unwrap(), "order").await.unwrap();
    for (key, value) in [("ada", ""), ("ada/2026", "plain"), ("both", "one"), ("both", "two")] {
        from.put_blind(key, value).await.unwrap();
    }
    from.delete("gone", &from.put_blind("gone", "x").await.unwrap().context).await.unwrap();

    let file = directory.join("from.jsonl");
    let file = file.to_str().unwrap();
    assert!(text(&run(cluster, &["export", file, "--keyspace", "from"]).await).starts_with("5 keys written"));
    assert_eq!(import(cluster, file, &["to"], 0).await["stored"], 5);
    assert_eq!(import(cluster, file, &["to"], 0).await["unchanged"], 5);
    for key in [binary, key("ada", "2026").unwrap(), "ada".into(), "ada/2026".into(), "both".into()] {
        let (before, after) = (from.get(&key).await.unwrap(), to.get(&key).await.unwrap());
        let [held_before, held_after] = [&before, &after].map(|entry| {
            let siblings = entry.siblings().iter();
            let mut held: Vec<_> = siblings.map(|it| (it.value(), &it.content_type, it.dots.len())).collect();
            held.sort();
            held
        });
        assert_eq!(held_after, held_before);
        match (before.expiries(), after.expiries()) {
            ([Expiry::AtMs(before)], [Expiry::AtMs(after)]) => assert!(before.abs_diff(*after) < 90_000),
            (before, after) => assert!(before == after && !after.contains(&Expiry::Unknown), "{after:?}"),
        }
    }

    // A later write survives another import, unless that uses --overwrite.
    to.get("both").await.unwrap().put("one").await.unwrap();
    assert_eq!(import(cluster, file, &["to"], 1).await["failed"][0]["code"], "key_exists");
    assert_eq!(to.get("both").await.unwrap().siblings().len(), 1);
    assert_eq!(import(cluster, file, &["to", "--overwrite"], 0).await["stored"], 1);
    assert_eq!(to.get("both").await.unwrap().siblings().len(), 2);
    for counted in ["stored", "unchanged"] {
        let summary = import(cluster, file, &["register"], 1).await;
        assert_eq!((&summary[counted], &summary["failed"][0]["code"]), (&json!(4), &json!("siblings")));
    }

    let whole = fs::read_to_string(file).unwrap();
    fs::write(file, whole.trim_end().rsplit_once('\n').unwrap().0).unwrap();
    assert_exits(&run(cluster, &["import", file, "--keyspace", "to"]).await, 1, "truncated");
    assert_exits(&run_into(cluster, &["export", "-", "--keyspace", "from"], closed()).await, 1, "incomplete");
}

async fn a_tree_reports_what_it_cannot_carry(cluster: &LocalCluster, client: &Client, directory: &Path) {
    ensure_keyspace(&client.admin(), "files", "lww").await.unwrap();
    let files = client.keyspace("files");
    let tree = directory.join("tree");
    let export = async |flags: &[&str]| {
        let export = ["--json", "export", tree.to_str().unwrap(), "--keyspace", "files", "--overwrite"];
        let exported = run(cluster, &[&export, flags].concat()).await;
        (exported.status.code().unwrap(), serde_json::from_slice::<Value>(&exported.stdout).unwrap())
    };
    files.put_blind(key("a", "b").unwrap(), "same").await.unwrap();
    let (code, summary) = export(&[]).await;
    assert_eq!((code, &summary["not_carried"]["sort_keys"]), (0, &json!(1)), "`--by-directory` imports it");
    assert_eq!(fs::read(tree.join("a/b")).unwrap(), b"same");
    assert_eq!(export(&["--by-directory"]).await.0, 0);

    files.put_blind("plain", "no import restores both kinds").await.unwrap();
    assert_eq!((export(&[]).await.0, export(&["--by-directory"]).await.0), (1, 1));

    files.with_ttl(DAY).put_blind(key("a", "c").unwrap(), "brief").await.unwrap();
    let (code, summary) = export(&["--by-directory"]).await;
    assert_eq!((code, &summary["not_carried"]["expiries"]), (1, &json!(1)));
    assert_eq!(export(&["--lossy"]).await.0, 0);

    files.put_blind("a/b", "same").await.unwrap();
    files.put_blind("a", "a file where a directory is").await.unwrap();
    let (code, summary) = export(&["--lossy"]).await;
    let failed = summary["failed"].as_array().unwrap();
    assert_eq!((code, failed.len()), (1, 2), "{summary}");
    assert!(failed.iter().any(|failure| failure["code"] == "path_collision"), "{summary}");
}

async fn replicated_types_and_conflicts_go_on(cluster: &LocalCluster, client: &Client) {
    for name in ["counts", "counts-copy"] {
        ensure_keyspace(&client.admin(), name, "lattice:pn-counter").await.unwrap();
    }
    let (counts, copied) = (client.keyspace("counts"), client.keyspace("counts-copy"));
    counts.apply("hits", "+5").await.unwrap();
    copy(cluster, "counts", "counts-copy").await;
    copied.apply("hits", "+2").await.unwrap();
    copy(cluster, "counts", "counts-copy").await;
    assert_eq!(copied.query("hits", "").await.unwrap().result, "7");
    let totals =
        ["export", "-", "--keyspace", "counts", "--format", "ndjson", "--key-field", "id", "--query"];
    assert_eq!(run(cluster, &totals).await.stdout, b"{\"id\":\"hits\",\"value\":5}\n");

    for name in ["races", "races-copy"] {
        let settings =
            KeyspaceSettings { policy: "resolver:lww".into(), write_back_never: true, ..Default::default() };
        client.admin().create_keyspace(name, settings).await.unwrap();
    }
    let (races, copied) = (client.keyspace("races"), client.keyspace("races-copy"));
    for value in ["earlier", "later"] {
        races.put_blind("race", value).await.unwrap();
    }
    eventually("the resolver answers", async || Ok(races.get("race").await?.value()?.cloned())).await;
    assert!(copy(cluster, "races", "races-copy").await.starts_with("1 keys stored"));
    assert_eq!(copied.get_siblings("race").await.unwrap().siblings().len(), 2);
    let shown =
        eventually("the resolver answers", async || Ok(copied.get("race").await?.value()?.cloned())).await;
    assert_eq!(shown.unwrap(), "later");
}
