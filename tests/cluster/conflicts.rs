//! Tests the commands that inspect, undo and rehearse conflicts. The scenarios share one cluster, because starting
//! it takes longer than they do.

use crate::{NO_EARLY_FAILOVER, direct, eventually, executable, text};
use anyhow::ensure;
use merganser_client::{Client, Quorum};
use merganser_examples::local::LocalCluster;
use serde_json::{Value, json};
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

/// A resolver that traps for keys of six bytes, and otherwise answers with an empty value.
const TRAPS: &str = r#"(module
  (memory (export "memory") 16)
  (global $heap (mut i32) (i32.const 4096))
  (data (i32.const 16) "traps")
  (data (i32.const 32) "\10\00\00\00\05\00\00\00\10\00\00\00\05\00\00\00\10\00\00\00\05\00\00\00\01\00\00\00")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
    (global.set $heap (i32.add (global.get $heap) (i32.const 4096)))
    (global.get $heap))
  (func (export "merganser:plugin/plugin@1.0.0#describe") (result i32) (i32.const 32))
  (func (export "merganser:plugin/plugin@1.0.0#generate") (param i32 i32) (result i32) (i32.const 1024))
  (func (export "merganser:plugin/plugin@1.0.0#validate") (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) (i32.const 1024))
  (func (export "merganser:plugin/resolve@1.0.0#resolve") (param i32 i32 i32) (param $key i32) (param i32 i32 i32 i32) (result i32)
    (if (i32.eq (local.get $key) (i32.const 6)) (then (unreachable)))
    (i32.const 1024)))"#;

/// A cluster, and a directory in which commands run against its first node.
pub(crate) struct Shell {
    pub(crate) cluster: LocalCluster,
    client: Client,
    dir: tempfile::TempDir,
}

impl Shell {
    pub(crate) async fn start() -> Shell {
        let cluster = LocalCluster::start(executable()).await.unwrap();
        let client = direct(&cluster, &cluster.addresses()[0]).await;
        Shell { cluster, client, dir: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(executable());
        command
            .env("MERGANSER_TLS", self.cluster.certificates())
            .env("MERGANSER_NODE", &self.cluster.addresses()[0]);
        command.current_dir(&self.dir).args(NO_EARLY_FAILOVER).args(line.split(' ')).kill_on_drop(true);
        command
    }

    pub(crate) async fn run(&self, line: &str) -> Output {
        self.command(line).output().await.unwrap()
    }

    pub(crate) async fn ok(&self, line: &str) -> String {
        text(&self.run(line).await)
    }

    pub(crate) async fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.run(&format!("{line} --json")).await.stdout).unwrap()
    }

    pub(crate) async fn fails(&self, line: &str, exit: i32, message: &str) {
        let output = self.run(line).await;
        assert!(
            output.status.code() == Some(exit) && String::from_utf8_lossy(&output.stderr).contains(message),
            "{line}: {output:?}"
        );
    }

    /// Gives a key the siblings `old` and `new` on all replicas.
    async fn conflict(&self, keyspace: &str, key: &str) {
        let keyspace = self.client.keyspace(keyspace).with_write(Quorum::All);
        for value in ["old", "new"] {
            keyspace.with_content_type(format!("text/{value}")).put_blind(key, value).await.unwrap();
        }
    }

    /// Waits until all replicas hold one version of a key, and returns its explanation.
    async fn settled(&self, key: &str) -> Value {
        eventually("every replica has the one version", async || {
            let found = self.json(&format!("explain {key}")).await;
            let has_it = |index: usize| found["replicas"][index]["versions"] == json!([1]);
            ensure!(found["versions"][1].is_null() && (0..3).all(has_it), "{found:#}");
            Ok(found)
        })
        .await
    }
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn conflicts_are_explained_undone_rehearsed_and_watched() {
    let mut shell = Shell::start().await;
    tokio::join!(
        undo(&shell),
        resolve_by_hand(&shell),
        replay_and_rollback(&shell),
        samples_and_fuel(&shell)
    );
    watch(&shell).await;

    shell.cluster.console("kill c").await.unwrap();
    let explained = shell.ok("explain carts ada").await;
    assert!(explained.contains("a: version 1") && explained.contains("c: unknown"), "{explained}");
    shell.cluster.stop().await.unwrap();
}

async fn undo(shell: &Shell) {
    shell.ok("keyspace create carts --write-back-delay 1ms").await;
    shell.conflict("carts", "ada").await;
    assert!(shell.ok("conflicts list carts").await.starts_with("ada\t2 versions"));

    // Nothing reads the key, so only attaching the resolver can settle it.
    shell.ok("keyspace set carts --policy resolver:lww").await;
    assert_eq!(shell.settled("carts ada").await["answer"]["content"]["value"]["data"], "new");
    assert_eq!(shell.ok("conflicts list carts").await, "");
    let log = shell.json("conflicts log carts").await;
    let id = log["entries"][0]["id"].as_str().unwrap();
    assert_eq!(shell.ok(&format!("conflicts show carts {id} --pick 1")).await, "old");
    let same = shell.ok("plugin dry-run carts lww").await;
    assert!(same.contains("0 open and 1 logged conflicts: 1 unchanged"), "{same}");

    let undo = format!("conflicts undo carts {id}");
    for _ in 0..2 {
        shell.ok(&undo).await;
        let restored = &shell.settled("carts ada").await["versions"][0]["content"];
        assert!(restored["value"]["data"] == "old" && restored["content_type"] == "text/old", "{restored}");
    }
    shell.ok("put carts ada later --read-first").await;
    shell.fails(&undo, 6, "--force").await;
    assert_eq!(shell.ok("get carts ada").await, "later");
    shell.ok(&format!("{undo} --force --write all")).await;
    assert_eq!(shell.ok("get carts ada").await, "old");
}

async fn resolve_by_hand(shell: &Shell) {
    assert_eq!(shell.json("keyspace create notes --compaction leveled").await["compaction"], "leveled");
    shell.conflict("notes", "ada").await;
    shell.ok("explain notes ada --context-file seen").await;
    shell.ok("put notes ada unseen --blind").await;
    let resolve = "conflicts resolve notes ada --pick 1 --context-file seen";
    shell.fails(resolve, 6, "has changed").await;
    let first = shell.ok("explain notes ada --context-file seen --pick 1").await;
    shell.ok(resolve).await;
    assert_eq!(shell.ok("get notes ada").await, first);
    shell.fails("conflicts resolve notes ada --delete --read-first", 6, "no open conflict").await;
    let log = shell.ok("conflicts log notes").await;
    assert!(log.lines().count() == 1 && log.contains("3 versions: resolved by hand"), "{log}");
    shell.ok("keyspace set notes --conflict-log off").await;
    shell.fails("conflicts log notes", 1, "--conflict-log").await;
}

async fn replay_and_rollback(shell: &Shell) {
    let module = wat::parse_str(TRAPS).unwrap();
    std::fs::write(shell.dir.path().join("traps.wasm"), &module).unwrap();
    shell.ok("keyspace create docs --policy resolver:lww --write-back-never").await;
    for key in ["ada", "poison"] {
        shell.conflict("docs", key).await;
    }
    let replay = async |id: &Value| {
        let input = shell.ok(&format!("plugin input {}", id.as_str().unwrap())).await;
        std::fs::write(shell.dir.path().join("call.json"), input).unwrap();
        shell.fails("plugin run --replay call.json --plugin traps.wasm", 1, "trapped").await;
    };

    let report = shell.json("plugin dry-run docs traps.wasm").await;
    assert!(report["open"] == 2 && report["changed"] == 1 && report["failed"] == 1, "{report:#}");
    assert_eq!(report["findings"][0]["diff"][0], "- from byte 0: `new`");
    replay(&report["findings"][1]["after"]["input_id"]).await;
    shell.fails("plugin show traps", 3, "traps").await;

    shell.ok("plugin push traps.wasm --unchecked").await;
    assert_eq!(shell.client.admin().download_plugin("traps").await.unwrap(), module);
    shell.ok("keyspace set docs --policy resolver:traps --allow-unlawful-plugin").await;
    shell.conflict("docs", "second").await;
    let logged = eventually("the trap is in the plugin's log", async || {
        shell.fails("get docs second", 4, "unresolved").await;
        let logs = shell.json("plugin logs traps").await;
        ensure!(logs["entries"][0]["key"]["data"] == "second", "{logs}");
        Ok(logs)
    });
    replay(&logged.await["entries"][0]["input_id"]).await;

    assert_eq!(shell.json("keyspace rollback docs").await["policy"], "resolver:lww");
    assert_eq!(shell.client.keyspace("docs").get("poison").await.unwrap().value().unwrap().unwrap(), "new");
}

async fn samples_and_fuel(shell: &Shell) {
    let (dir, module) = (shell.dir.path(), include_bytes!("../../plugins/artifacts/template-cart.wasm"));
    std::fs::write(dir.join("cart.wasm"), module).unwrap();
    for (name, text) in [("milk.json", r#"{"milk":1}"#), ("tea.json", r#"{"tea":1}"#), ("old.txt", "milk")] {
        std::fs::write(dir.join(name), text).unwrap();
    }
    let checked = shell.run("plugin check cart.wasm --cases 1 --sample milk.json --sample old.txt").await;
    let said = String::from_utf8_lossy(&checked.stdout);
    assert!(checked.status.code() == Some(1) && said.contains("rejects 1 of the samples"), "{checked:?}");
    shell.fails("plugin push cart.wasm --sample old.txt", 1, "rejects sample 1").await;
    let merged = shell.json("plugin run milk.json tea.json --plugin cart.wasm").await;
    assert!(merged["fuel"].as_u64().unwrap() > 0, "{merged}");
}

async fn watch(shell: &Shell) {
    shell.ok("keyspace create chat --policy lww").await;
    shell.ok("put chat room --sort a1 hello --blind --write all").await;
    let start = || {
        let mut child = shell
            .command("watch chat room --prefix a --cursor-file cursor --json")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let next = async move || {
            let line = tokio::time::timeout(Duration::from_secs(90), lines.next_line()).await.unwrap();
            let event: Value = serde_json::from_str(&line.unwrap().unwrap()).unwrap();
            [&event["event"], &event["sort_key"]["data"]]
                .into_iter()
                .filter_map(Value::as_str)
                .collect::<Vec<_>>()
                .join(" ")
        };
        (child, next)
    };
    let (mut child, mut next) = start();
    assert_eq!([next().await, next().await, next().await], ["reset", "changed a1", "synced"]);
    child.kill().await.unwrap();

    shell.ok("put chat room --sort b1 unwatched --blind --write all").await;
    shell.ok("put chat room --sort a2 missed --blind --write all").await;
    let (_child, mut next) = start();
    assert_eq!([next().await, next().await], ["changed a2", "synced"]);
    shell.ok("del chat room --sort a1 --blind").await;
    assert_eq!(next().await, "removed a1");
}
