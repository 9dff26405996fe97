//! Performs commands with the `merganser` program, one process for each.

use super::{argument, list, written};
use crate::{
    cluster::executable,
    rust::{decode, text},
};
use anyhow::{Context as _, Result, ensure};
use merganser_examples::local::LocalCluster;
use serde_json::{Value, json};
use std::{fs, path::PathBuf, process::Stdio};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

/// The fields of a command that are flags of the same name.
const FLAGS: [&str; 10] = [
    "observed",
    "query",
    "content_type",
    "expires_at_ms",
    "request_id",
    "read",
    "write",
    "prefix",
    "from",
    "to",
];

/// The exit status after a bad argument.
const USAGE: i32 = 2;
const UNRESOLVED: i32 = 4;

pub(super) struct Cli {
    pub(super) nodes: String,
    certificates: PathBuf,
    /// Holds the files `context`, `saved`, `batch`, `cursor` and `value`.
    directory: TempDir,
}

impl Cli {
    pub(super) fn new(cluster: &LocalCluster) -> Result<Cli> {
        let certificates = cluster.certificates().into();
        Ok(Cli { nodes: cluster.addresses().join(","), certificates, directory: tempfile::tempdir()? })
    }

    pub(super) fn another(&self) -> Result<Cli> {
        Ok(Cli {
            nodes: self.nodes.clone(),
            certificates: self.certificates.clone(),
            directory: tempfile::tempdir()?,
        })
    }

    fn program(&self) -> Command {
        let mut program = Command::new(executable());
        program.current_dir(&self.directory).kill_on_drop(true);
        // The clients have the same timeouts. By default, a busy machine could make a refused write uncertain.
        program.args(["--timeout", "60s", "--attempt-timeout", "20s"]);
        program.args(["--json", "--node", &self.nodes, "--tls"]).arg(&self.certificates);
        program
    }

    fn build(&self, verb: &str, command: &Value) -> Command {
        let mut program = self.program();
        program.args([verb, text(&command["keyspace"]), "--key-hex", &hex::encode(decode(&command["key"]))]);
        for field in FLAGS {
            if let Some(value) = argument(command, field) {
                program.arg(format!("--{}", field.replace('_', "-"))).arg(value);
            }
        }
        if let Some(sort_key) = command["sort_key"].as_str() {
            program.args(["--sort", sort_key]);
        }
        if command["require_read_quorum"] == true {
            program.arg("--require-read-quorum");
        }
        if command["extend_ttl"] == true {
            program.arg("--extend-ttl");
        }
        if let Some(ms) = command["ttl_ms"].as_u64() {
            program.arg("--ttl").arg(if ms == 0 { "never".into() } else { format!("{ms}ms") });
        }
        program
    }

    pub(super) async fn request(&self, command: &Value) -> Result<Value> {
        let op = text(&command["op"]);
        let verb = match op {
            "changes" => return self.changes(command).await,
            "set_change_feed" => return self.set_change_feed(command).await,
            "ensure_keyspace" => return self.ensure_keyspace(command).await,
            "put" if matches!(text(&command["mode"]), "base" | "empty_context") => {
                return self.put_with_base(command).await;
            }
            "delete" => "del",
            "value" => "get",
            "merge_patch" => "patch",
            _ => op,
        };
        let mut program = self.build(verb, command);
        program.args(command.get("json").map(Value::to_string));
        program.args(match (op, text(&command["mode"])) {
            ("get", _) | (_, "context" | "entry") => &["--context-file", "context"][..],
            (_, "if_unchanged") => &["--context-file", "context", "--if-unchanged"],
            (_, "refuse_overlap") => &["--context-file", "context", "--refuse-overlap"],
            (_, "saved") => {
                fs::copy(self.directory.path().join("context"), self.directory.path().join("saved"))?;
                &["--context-file", "saved"]
            }
            (_, "if_absent") => &["--if-absent"],
            (_, "blind") => &["--blind"],
            _ => &[],
        });
        if let Some(value) = command.get("value").or(command.get("operation")) {
            fs::write(self.directory.path().join("value"), decode(value))?;
            program.args(["--file", "value"]);
        }
        let output = program.output().await?;
        if output.status.code() == Some(USAGE) {
            return Ok(json!({"error": "usage", "message": String::from_utf8_lossy(&output.stderr)}));
        }
        if op == "value" && output.status.code() == Some(UNRESOLVED) {
            return Ok(json!({"error": "unresolved"}));
        }
        let printed: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        if printed["error"].is_object() {
            return Ok(failure(&printed));
        }
        let result = match op {
            "get" => {
                json!({"values": values(&printed), "siblings": printed["siblings"], "revision": printed["revision"]})
            }
            "query" => json!({"result": bytes(&printed["result"])}),
            "apply" => {
                let answer = &printed["answer"];
                json!({
                    "result": bytes(&answer["result"]),
                    "expires_at_ms": answer["expires_at_ms"],
                    "missed_read_quorum": printed["missed_read_quorum"],
                    "observed": printed["dot"],
                })
            }
            "scan" => {
                let items = list(&printed["items"]).iter().map(|item| json!({"values": values(item)}));
                json!({"items": Value::from_iter(items)})
            }
            _ => written(&printed),
        };
        Ok(json!({"ok": result}))
    }

    /// Puts through `batch`, with the base from the context file but without its context.
    async fn put_with_base(&self, command: &Value) -> Result<Value> {
        let saved = fs::read_to_string(self.directory.path().join("context"))?;
        let base = saved.split(' ').nth(5).context("the context file has no base")?;
        let mut line =
            json!({"op": "put", "key": command["key"], "value": command["value"], "base_hex": base});
        if command["mode"] == "empty_context" {
            line["context"] = json!("");
        }
        fs::write(self.directory.path().join("batch"), format!("{line}\n"))?;
        let mut program = self.program();
        let output = program.args(["batch", text(&command["keyspace"]), "--file", "batch"]).output().await?;
        let printed: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        Ok(if printed["error"].is_string() { printed } else { json!({"ok": written(&printed)}) })
    }

    async fn ensure_keyspace(&self, command: &Value) -> Result<Value> {
        let mut program = self.program();
        program.args(["keyspace", "create", text(&command["name"]), "--if-absent"]);
        let ttl = if command["ttl_ms"] == 0 { "never".into() } else { format!("{}ms", command["ttl_ms"]) };
        administer(program.args(["--policy", text(&command["policy"]), "--ttl", &ttl])).await
    }

    async fn set_change_feed(&self, command: &Value) -> Result<Value> {
        let mut program = self.program();
        program.args(["keyspace", "set", text(&command["name"]), "--change-feed"]);
        administer(program.arg(format!("{}ms", command["change_feed_ms"]))).await
    }

    /// Prints the change feed until it has caught up. Each checkpoint gets the last cursor, from the file.
    async fn changes(&self, command: &Value) -> Result<Value> {
        const HEADER: &str = "merganser-changes-cursor 1: ";
        let file = self.directory.path().join("cursor");
        fs::write(&file, format!("{HEADER}{}", hex::encode(decode(&command["cursor"]))))?;
        let mut program = self.program();
        program.args(["changes", text(&command["keyspace"]), "--cursor-file", "cursor"]);
        if command["from_now"] == true {
            program.arg("--from-now");
        }
        if let Some(count) = argument(command, "segments") {
            program.arg("--segment").arg(format!("{}/{count}", command["segment"]));
        }
        if let Some(query) = argument(command, "query") {
            program.args(["--query", &query]);
        }
        let output = program.output().await?;
        let cursor = json!({"hex": fs::read_to_string(file)?.trim().strip_prefix(HEADER)});
        let mut events = Vec::new();
        for line in str::from_utf8(&output.stdout)?.lines() {
            let event: Value = serde_json::from_str(line)?;
            if event["error"].is_object() {
                return Ok(failure(&event));
            }
            let (key, sort_key) = (bytes(&event["key"]), bytes(&event["sort_key"]));
            events.push(json!({"type": event["event"], "key": key, "sort_key": sort_key, "values": values(&event), "cursor": cursor}));
        }
        ensure!(output.status.success(), "{output:?}");
        Ok(json!({"ok": {"events": events}}))
    }

    /// Runs a watch until it is up to date. Its cursor is the text of the cursor file.
    pub(super) async fn events(&self, watch: &Value) -> Result<Value> {
        let cursor = self.directory.path().join("cursor");
        fs::write(&cursor, text(&watch["cursor"]))?;
        let mut program = self.build("watch", watch);
        let mut child = program
            .args(["--partition", "--cursor-file", "cursor"])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        let mut events = Vec::new();
        while let Some(line) = lines.next_line().await? {
            let event: Value = serde_json::from_str(&line)?;
            if event["error"].is_object() {
                return Ok(failure(&event));
            }
            if event["event"] == "synced" {
                child.kill().await?;
                events.push(json!({"type": "synced", "cursor": fs::read_to_string(cursor)?}));
                return Ok(json!({"ok": {"events": events}}));
            }
            events.push(json!({"type": event["event"], "sort_key": bytes(&event["sort_key"]), "values": values(&event)}));
        }
        let output = child.wait_with_output().await?;
        ensure!(output.status.code() == Some(USAGE), "the watch ended: {output:?}");
        Ok(json!({"error": "usage"}))
    }
}

async fn administer(program: &mut Command) -> Result<Value> {
    let output = program.output().await?;
    let printed: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    Ok(if printed["error"].is_object() { failure(&printed) } else { json!({"ok": printed}) })
}

fn bytes(printed: &Value) -> Value {
    if printed["encoding"] == "hex" { json!({"hex": printed["data"]}) } else { printed["data"].clone() }
}

fn values(entry: &Value) -> Vec<Value> {
    let siblings = list(&entry["siblings"]).iter().filter(|sibling| sibling["tombstone"] == false);
    siblings.map(|sibling| bytes(&sibling["value"])).collect()
}

fn failure(printed: &Value) -> Value {
    let error = &printed["error"];
    json!({"error": error["code"], "message": error["message"], "forgotten": error["forgotten"]})
}
