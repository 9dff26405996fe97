//! Tests `merganser changes` and its cursor file. The conformance suite covers its events.

use crate::{
    eventually, executable,
    pipes::{assert_exits, closed, command, run_into},
    text,
};
use anyhow::ensure;
use merganser_client::VALUE_BYTES_MAX;
use merganser_examples::local::LocalCluster;
use serde_json::Value;
use std::{fs, path::Path, process::Stdio};
use tokio::io::{AsyncBufReadExt as _, BufReader};

const NEW_LISTING: &str = "(reset: keys that this listing lacks are gone)\n";

/// A cluster of one node, and a cursor file.
struct Shell {
    cluster: LocalCluster,
    file: String,
}

impl Shell {
    async fn start(dir: &Path) -> Shell {
        let cluster = LocalCluster::start_in(executable(), &dir.join("cluster"), 1).await.unwrap();
        Shell { cluster, file: dir.join("cursor").to_str().unwrap().into() }
    }

    fn words<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        line.split(' ').map(|word| if word == "FILE" { &self.file } else { word }).collect()
    }

    async fn ok(&self, line: &str) -> String {
        text(&run_into(&self.cluster, &self.words(line), Stdio::piped()).await)
    }

    /// Asserts that a command ends like this, and leaves the cursor file as it is.
    async fn keeps_cursor(&self, line: &str, stdout: Stdio, code: i32, said: &str) {
        let before = fs::read(&self.file).unwrap();
        assert_exits(&run_into(&self.cluster, &self.words(line), stdout).await, code, said);
        assert_eq!(fs::read(&self.file).unwrap(), before, "{line}");
    }
}

#[tokio::test]
async fn cursor_file_never_passes_an_unprinted_change() {
    let dir = tempfile::tempdir().unwrap();
    let shell = Shell::start(dir.path()).await;
    let created = shell.ok("keyspace create k --n 1 --change-feed 24h").await;
    assert!(created.contains("\nchange feed   kept for 1d\n"), "{created}");
    shell.ok("put k a 1 --blind").await;
    let listing = shell.ok("changes k --cursor-file FILE").await;
    assert!(listing.starts_with(&format!("{NEW_LISTING}a\t1\n")), "{listing}");
    assert!(listing.contains("(end of the listing)\n"), "{listing}");
    assert_eq!(shell.ok("changes k --cursor-file FILE").await, "");

    shell.ok("put k b 2 --blind").await;
    shell.keeps_cursor("changes k --cursor-file FILE", closed(), 0, "").await;
    shell.keeps_cursor("watch k b --cursor-file FILE", Stdio::null(), 1, "cursor of this command").await;
    shell.keeps_cursor("changes k --cursor-file FILE --segment 8/8", Stdio::null(), 2, "7/8").await;
    assert_eq!(shell.ok("changes k --cursor-file FILE").await, "b\t2\n");

    // Together, these siblings exceed a reply.
    let mut follower = command(&shell.cluster, &shell.words("changes k --cursor-file FILE --follow --json"));
    let mut follower = follower.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    let client = shell.cluster.client().unwrap().connect(shell.cluster.addresses()).await.unwrap();
    for letter in ["a", "b", "c", "d"] {
        client.keyspace("k").put_blind("large", letter.repeat(VALUE_BYTES_MAX)).await.unwrap();
    }
    loop {
        let event: Value = serde_json::from_str(&lines.next_line().await.unwrap().unwrap()).unwrap();
        if event["siblings"].as_array().is_some_and(|siblings| siblings.len() == 4) {
            break;
        }
    }
    follower.kill().await.unwrap();

    assert!(!shell.ok("keyspace set k --reset change-feed").await.contains("change feed"));
    shell.keeps_cursor("changes k --cursor-file FILE", Stdio::null(), 1, "--change-feed").await;
    shell.cluster.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "long: takes seconds on a real cluster"]
async fn foreign_or_expired_cursor_leaves_no_gap() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (shell, mut other) = tokio::join!(Shell::start(dir.path()), Shell::start(other_dir.path()));
    other.file.clone_from(&shell.file);
    for shell in [&shell, &other] {
        shell.ok("keyspace create k --n 1 --change-feed 1s").await;
    }
    shell.ok("changes k --cursor-file FILE").await;
    let old_cursor = fs::read(&shell.file).unwrap();
    other.ok("keyspace create other --n 1 --change-feed 1s").await;
    other.keeps_cursor("changes other --cursor-file FILE", Stdio::null(), 1, "delete the file").await;
    assert!(other.ok("changes k --cursor-file FILE").await.starts_with(NEW_LISTING));
    other.cluster.stop().await.unwrap();

    // Before and after the log is trimmed, the old cursor leads to the change.
    shell.ok("put k a 1 --blind").await;
    eventually("the cursor expires", async || {
        fs::write(&shell.file, &old_cursor)?;
        let printed = shell.ok("changes k --cursor-file FILE").await;
        assert!(printed.contains("a\t1\n"), "{printed}");
        ensure!(printed.starts_with(NEW_LISTING), "{printed}");
        Ok(())
    })
    .await;

    shell.ok("keyspace truncate k --yes k").await;
    let output = run_into(&shell.cluster, &shell.words("changes k --cursor-file FILE"), Stdio::piped()).await;
    assert!(text(&output).starts_with(NEW_LISTING), "{output:?}");
    shell.cluster.stop().await.unwrap();
}
