//! Tests the HTTP API with curl, as `merganser dev` and the manual tell people to use it.

use crate::{eventually, executable, text};
use anyhow::ensure;
use merganser_examples::local::LocalCluster;
use serde_json::Value;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

const PAGE: &str = include_str!("../../docs/reference/http.md");

/// Returns whether the calling test must return at once, and then says why.
async fn skipped() -> bool {
    let is_missing = Command::new("curl").arg("--version").output().await.is_err();
    if is_missing {
        assert!(std::env::var("MERGANSER_TOOLCHAINS").ok().is_none_or(|it| it != "required"), "no curl");
        // The test harness would capture `eprintln!`.
        let _ = writeln!(std::io::stderr(), "skipped a test of the HTTP API: curl is not installed");
    }
    is_missing
}

/// Runs a shell script without the environment's proxies, and returns its output.
async fn sh(dir: &Path, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(dir).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    text(&command.output().await.unwrap())
}

#[tokio::test]
#[ignore = "long: needs curl"]
async fn the_command_that_dev_prints_works_in_a_directory_with_an_odd_name() {
    if skipped().await {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Command::new(executable());
    dev.args(["dev", "--nodes", "1", "--base-port", "0", "--dir"]).arg(dir.path().join("ada's $data: é"));
    let mut dev = dev.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines();
    let command = loop {
        if let Some(command) = lines.next_line().await.unwrap().unwrap().strip_prefix("  curl ") {
            break command.to_owned();
        }
    };
    let listed = sh(dir.path(), &format!("{command} || true")).await;
    dev.stdin.as_mut().unwrap().write_all(b"quit\n").await.unwrap();
    assert!(dev.wait().await.unwrap().success());
    assert_eq!(listed, "{\"keyspaces\":[]}\n", "{command}");
}

#[tokio::test]
#[ignore = "long: needs curl"]
async fn the_example_of_the_manual_works_and_an_uncertain_write_counts_once() {
    if skipped().await {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster =
        LocalCluster::start_in(executable(), &dir.path().join("merganser-data"), 3).await.unwrap();
    let script = PAGE.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    let script = script.replace("127.0.0.1:7401", &cluster.addresses()[0]);
    let (setup, _) = script.split_once("\n\n").unwrap();
    // A busy machine may take a while to compile the plugin. The example can run again.
    eventually("the example prints what the page says", async || {
        let output = sh(dir.path(), &script).await;
        ensure!(output.contains("}\ntea{") && output.ends_with("}\n1"), "{output}");
        Ok(())
    })
    .await;

    let c = async |words: &str| sh(dir.path(), &format!("{setup}\nc {words}")).await;
    std::fs::write(dir.path().join("large"), vec![0; 3 << 20]).unwrap();
    eventually("curl shows why an upload is refused", async || {
        let output = c("-T large \"$U/carts/keys/ada?blind\" 2>&1 || true").await;
        ensure!(output.contains("\"status\":413"), "{output}");
        Ok(())
    })
    .await;

    let uncertain = loop {
        cluster.console("pause b").await.unwrap();
        let output = c("\"$U/hits/keys/shop/apply?write=all&timeout_ms=300\" -d +10").await;
        cluster.console("resume b").await.unwrap();
        let failure: Value = serde_json::from_str(&output).unwrap();
        // The node refuses the write instead if it has already noticed the pause.
        if failure["effect"] != "none" {
            break failure;
        }
        eventually("b is back", async || {
            let output = c("\"$U/hits/keys/shop/query?read=all\"").await;
            ensure!(output == "1", "{output}");
            Ok(())
        })
        .await;
    };
    assert!(uncertain["status"] == 504 && uncertain["problem"] == "uncertain", "{uncertain}");
    let id = uncertain["request_id"].as_str().unwrap();
    eventually("the retry succeeds", async || {
        let output = c(&format!("$U/hits/keys/shop/apply -H 'Idempotency-Key: {id}' -d +10")).await;
        ensure!(output.starts_with("{\"dot\""), "{output}");
        let count = c("\"$U/hits/keys/shop/query?read=all\"").await;
        ensure!(count == "11", "{count}");
        Ok(())
    })
    .await;
    cluster.stop().await.unwrap();
}
