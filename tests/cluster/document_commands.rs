//! Tests the commands for documents that merge at write. The scenarios share one cluster.

use crate::conflicts::Shell;
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// Runs a command that must succeed, and returns its notes.
async fn notes(shell: &Shell, line: &str) -> String {
    let output = shell.run(line).await;
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

async fn document(shell: &Shell, key: &str) -> Value {
    serde_json::from_str(&shell.ok(&format!("get {key}")).await).unwrap()
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn documents_are_merged_recovered_and_copied() {
    let shell = Shell::start().await;
    shell.ok("keyspace create docs --policy json-merge --timeout 5m").await;
    recover(&shell).await;
    watch(&shell).await;
    restore(&shell).await;
    import_open_conflict(&shell).await;
    shell.cluster.stop().await.unwrap();
}

async fn recover(shell: &Shell) {
    shell.ok(r#"patch docs a {"title":"draft"}"#).await;
    shell.ok("get docs a --context-file seen").await;
    shell.ok(r#"patch docs a {"title":"theirs","owner":"ben"}"#).await;
    let put = r#"put docs a {"title":"mine"} --context-file seen"#;
    shell.fails(&format!("{put} --refuse-overlap"), 6, "changed").await;
    let printed = notes(shell, put).await;
    assert!(printed.contains(r#"discarded: "/title""#), "{printed}");
    assert!(shell.ok("explain docs a").await.contains(r#"discarded: "/title""#));

    let again = shell.json(r#"put docs a {"title":"mine","due":5} --context-file seen"#).await;
    assert_eq!(again["merge"]["report"]["discarded"], json!([]));
    shell.ok(printed.rsplit_once("merganser ").unwrap().1.trim()).await;
    assert_eq!(document(shell, "docs a").await, json!({ "title": "theirs", "owner": "ben", "due": 5 }));
    shell.fails("del docs a --context-file seen", 6, "changed").await;
}

async fn watch(shell: &Shell) {
    shell.ok(r#"put docs b {"items":[]} --if-absent"#).await;
    shell.ok("get docs b --context-file seen").await;
    let mut child = shell.command("watch docs b --json").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let watching = async {
        while !lines.next_line().await.unwrap().unwrap().contains("synced") {}
        shell.ok(r#"patch docs b [{"op":"add","path":"/items/-","value":"tea"}]"#).await;
        shell.ok(r#"put docs b {"items":["milk"]} --context-file seen"#).await;
        loop {
            let line = lines.next_line().await.unwrap().unwrap();
            if line.contains("milk") {
                return line;
            }
        }
    };
    let event = tokio::time::timeout(Duration::from_secs(90), watching).await.unwrap();
    assert!(event.contains("tea"), "{event}");
}

async fn restore(shell: &Shell) {
    shell.ok("backup create backups").await;
    shell.ok("backup restore backups --keyspace docs --as restored").await;
    assert_eq!(shell.json("keyspace show restored").await["merge"], "write");
    for keyspace in ["docs", "restored"] {
        shell.ok(&format!(r#"patch {keyspace} b {{"done":true}}"#)).await;
    }
    assert_eq!(document(shell, "restored b").await, document(shell, "docs b").await);
}

async fn import_open_conflict(shell: &Shell) {
    shell.ok("keyspace create plain").await;
    for value in [r#"{"price":7}"#, r#"{"card":2,"price":5}"#] {
        shell.ok(&format!("put plain c {value} --blind --write all")).await;
    }
    let attached = notes(shell, "keyspace update plain --policy json-merge --merge write").await;
    assert!(attached.contains("1 of 1 open conflicts lack a common ancestor"), "{attached}");
    shell.fails("get plain c", 4, "unresolved").await;
    shell.ok("export plain.jsonl --keyspace plain").await;
    shell.fails("import plain.jsonl --keyspace docs", 1, "lacks their common ancestor").await;
    shell.fails("get docs c", 3, "not found").await;
}
