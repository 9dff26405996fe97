//! Tests that no command reports a false success when its reader exits, its output device is full, its input
//! is idle, or a node is down.

use crate::{direct, executable, merganser, text};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use serde_json::{Value, json};
use std::{
    fs,
    process::{Output, Stdio},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::Command,
};

/// A command of the program against this cluster, with stderr captured.
pub(crate) fn command(cluster: &LocalCluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(executable());
    command.arg("--tls").arg(cluster.certificates()).arg("--node").arg(cluster.addresses().join(","));
    command.args(["--timeout", "60s"]).args(arguments).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// Returns a pipe whose read end is closed.
pub(crate) fn closed() -> Stdio {
    std::io::pipe().unwrap().1.into()
}

pub(crate) async fn run_into(cluster: &LocalCluster, arguments: &[&str], stdout: Stdio) -> Output {
    command(cluster, arguments).stdout(stdout).spawn().unwrap().wait_with_output().await.unwrap()
}

#[track_caller]
pub(crate) fn assert_exits(output: &Output, code: i32, said: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && stderr.contains(said), "{}: {stderr}", output.status);
}

#[tokio::test]
#[ignore = "long: runs many commands on a real cluster"]
async fn no_command_reports_a_false_success() {
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let admin = direct(&cluster, &cluster.addresses()[0]).await.admin();
    ensure_keyspace(&admin, "k", "lww").await.unwrap();
    batch_answers_while_its_input_is_idle(&cluster).await;
    batch_outlives_its_reader_and_bad_lines(&cluster).await;

    // A closed pipe changes no exit code, unless it swallows the only copy of a token.
    assert_exits(&run_into(&cluster, &["scan", "k"], closed()).await, 0, "");
    assert_exits(&run_into(&cluster, &["keyspace", "list", "--watch"], closed()).await, 0, "");
    assert_exits(&run_into(&cluster, &["--json", "get", "k", "absent"], closed()).await, 3, "");
    assert_exits(
        &run_into(&cluster, &["--json", "get", "none", "a"], closed()).await,
        1,
        "keyspace `none` does not exist",
    );

    cluster.console("kill b").await.unwrap();
    let set = ["--json", "config", "set", "repair.mb_per_s=7", "--all"];
    let set = merganser(&cluster, &cluster.addresses()[..1], &set).await;
    let answer: Value = serde_json::from_slice(&set.stdout).unwrap();
    let names = |list: &str| answer[list].as_array().unwrap().iter().map(|it| it["node"].clone()).collect();
    assert_eq!((names("nodes"), names("failed")), (vec![json!("a"), json!("c")], vec![json!("b")]));
    assert_eq!((set.status.code(), &answer["error"]["code"]), (Some(1), &json!("unavailable")));
    let at_c = admin.config_of(&cluster.addresses()[2]).await.unwrap();
    assert!(at_c.iter().any(|it| it.key == "repair.mb_per_s" && it.value == "7"), "{at_c:?}");
    assert_exits(&run_into(&cluster, &["cluster", "hints"], closed()).await, 1, "");

    let added = run_into(&cluster, &["user", "add", "ada", "read:k"], closed()).await;
    assert_exits(&added, 1, "merganser user renew ada");
}

async fn batch_answers_while_its_input_is_idle(cluster: &LocalCluster) {
    let mut batch = command(cluster, &["batch", "k", "--file", "-"]);
    let mut batch = batch.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = batch.stdin.take().unwrap();
    let mut outcomes = BufReader::new(batch.stdout.take().unwrap()).lines();
    let mut ask = async |line: Value| -> Value {
        input.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        let outcome = tokio::time::timeout(Duration::from_secs(90), outcomes.next_line()).await;
        serde_json::from_str(&outcome.expect("the line is held back").unwrap().unwrap()).unwrap()
    };
    let context = ask(json!({ "op": "get", "key": "idle" })).await["context"].take();
    ask(json!({ "op": "put", "key": "idle", "value": { "a": 1 }, "context": context })).await;
    assert_eq!(ask(json!({ "op": "get", "key": "idle" })).await["value"]["data"], r#"{"a":1}"#);
    let refused = ask(json!({ "op": "put", "key": "idle", "value": {} })).await;
    assert_eq!(refused["error"], "context_required");
    assert_eq!(ask(json!({ "op": "get", "key": "idle" })).await["value"]["data"], r#"{"a":1}"#);
    drop(input);
    assert_exits(&batch.wait_with_output().await.unwrap(), 1, "4 lines succeeded, 1 failed");
}

async fn batch_outlives_its_reader_and_bad_lines(cluster: &LocalCluster) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("lines");
    let batch = ["batch", "k", "--file", path.to_str().unwrap()];
    let put = |number| {
        format!(
            "{}\n",
            json!({ "op": "put", "key": "p", "sort": format!("{number}"), "value": "v", "blind": true })
        )
    };
    fs::write(&path, (0..1_200).map(put).collect::<String>()).unwrap();
    assert_exits(&run_into(cluster, &batch, closed()).await, 0, "1200 lines succeeded");
    let keys = text(&run_into(cluster, &["keys", "k", "p"], Stdio::piped()).await);
    assert_eq!(keys.lines().count(), 1_200);
    if cfg!(target_os = "linux") {
        let full = fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        assert_exits(&run_into(cluster, &batch, full.into()).await, 1, "stopped after line");
    }

    let lines: [&[u8]; 4] = [
        b"\xef\xbb\xbf{\"op\":\"put\",\"key\":\"a\",\"value\":\"1\",\"blind\":true}",
        b"",
        b"{\"op\":\"put\",\"key\":\"a\",\"value\":\"caf\xe9\"}",
        b"{\"op\":\"get\",\"key\":\"a\"}",
    ];
    fs::write(&path, lines.join(&b"\r\n"[..])).unwrap();
    let mixed = run_into(cluster, &batch, Stdio::piped()).await;
    assert_exits(&mixed, 1, "2 lines succeeded, 1 failed; the first failure is line 3");
    let outcomes = serde_json::Deserializer::from_slice(&mixed.stdout).into_iter::<Value>();
    let outcomes: Vec<Value> = outcomes.map(Result::unwrap).collect();
    assert_eq!((&outcomes[1]["line"], &outcomes[2]["value"]["data"]), (&json!(3), &json!("1")));
}
