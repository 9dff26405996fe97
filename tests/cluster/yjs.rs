//! Replays the editing trace with two Yjs documents that the TypeScript client syncs through different nodes.
//! `clients/typescript/tools/yjs-trace.ts` plays the authors, checks the texts, and asks for network partitions.
//!
//! The test replays a part of the trace. To replay all of it:
//!
//! ```text
//!   MERGANSER_TRACE=whole cargo test --workspace --test cluster yjs -- --ignored
//! ```

use crate::{direct, executable, prepared::has_client, root};
use merganser_client::proto::KeyspaceSettings;
use merganser_examples::local::LocalCluster;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

/// The number of keystrokes that the test replays.
const PART: &str = "1000";

#[tokio::test]
#[ignore = "long: needs the TypeScript client"]
async fn trace_survives_partitions() {
    if !has_client("typescript") {
        return;
    }
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let client = direct(&cluster, &cluster.addresses()[0]).await;
    // Quorums of one let both sides of a network partition keep writing.
    let settings = KeyspaceSettings { policy: "yjs".into(), r: 1, w: 1, ..Default::default() };
    client.admin().create_keyspace("docs", settings).await.unwrap();

    let is_whole = std::env::var("MERGANSER_TRACE").is_ok_and(|value| value == "whole");
    let mut authors = Command::new(root().join("clients/typescript/run"))
        .args(["yjs-trace", if is_whole { "whole" } else { PART }])
        .env("MERGANSER_NODE", cluster.addresses().join(","))
        .env("MERGANSER_TLS", cluster.certificates())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut replies = authors.stdin.take().unwrap();
    let mut commands = BufReader::new(authors.stdout.take().unwrap()).lines();
    while let Some(command) = commands.next_line().await.unwrap() {
        cluster.console(&command).await.unwrap();
        replies.write_all(b"done\n").await.unwrap();
    }
    assert!(authors.wait().await.unwrap().success(), "the authors failed; see their error above");
    cluster.stop().await.unwrap();
}
