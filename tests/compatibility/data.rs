//! Checks that the data of every release opens in this build, and reads as it did in that release.
//!
//! `record-data.sh` creates the fixtures with the released programs, and describes their contents.

use crate::release::{Release, program, releases_dir};
use merganser_core::model::storage_key;
use merganser_ports::Port;
use merganser_storage::fs::os::OsFs;
use merganser_storage::{Db, Durability, NewestWins, NoSink, Op, Options, Record};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

const NODES: [&str; 3] = ["a", "b", "c"];
/// The first client port in a fixture's configuration. Peer ports are 100 higher.
const RECORDED_PORT: usize = 27_401;
/// Long enough for three nodes to compile all built-in plugins on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(900);
/// Fields of an answer that depend on which nodes answered, and when.
const VARYING: [&str; 6] = ["acks", "context", "ready", "waiting", "warnings", "thin"];

const DATA: &str = "data.tar.gz";
const DATACENTERS: &str = "datacenters.tar.gz";

/// An unpacked fixture, and the nodes that run on it.
struct Cluster {
    dir: tempfile::TempDir,
    /// For each node: the client, peer and admin port.
    ports: Vec<[u16; 3]>,
    nodes: Vec<Child>,
    clock_offset_ms: i64,
}

impl Cluster {
    /// Unpacks a release's fixture, and reserves ports for its nodes.
    fn unpack(release: &str, fixture: &str) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let archive = File::open(releases_dir().join(release).join(fixture)).unwrap();
        tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(dir.path()).unwrap();
        let ports = NODES.map(|_| std::array::from_fn(|_| Port::any().unwrap().leak().port())).to_vec();
        for node in NODES {
            let path = dir.path().join(format!("{node}.toml"));
            let mut config = fs::read_to_string(&path).unwrap();
            for (recorded, [client, peer, _]) in (RECORDED_PORT..).zip(&ports) {
                config = config.replace(&format!(":{recorded}"), &format!(":{client}"));
                config = config.replace(&format!(":{}", recorded + 100), &format!(":{peer}"));
            }
            fs::write(path, config).unwrap();
        }
        Cluster { dir, ports, nodes: Vec::new(), clock_offset_ms: 0 }
    }

    /// Lets the nodes' clocks continue from the end of the recording, because a conflict log expires.
    fn rewind_clocks(&mut self) {
        let recorded = fs::read_to_string(self.dir.path().join("clock-ms")).unwrap();
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        self.clock_offset_ms = recorded.trim().parse::<i64>().unwrap() - now_ms;
    }

    fn program(&self) -> Command {
        let mut command = Command::new(program());
        command.current_dir(self.dir.path());
        command
    }

    fn serve(&self, node: usize) -> Command {
        let mut command = self.program();
        command.args(["serve", "--config", &format!("{}.toml", NODES[node])]);
        command.args(["--set", &format!("listen.admin=127.0.0.1:{}", self.ports[node][2])]);
        command.args(["--set", &format!("node.clock_offset_ms={}", self.clock_offset_ms)]);
        // As in the recording, tombstones are not collected.
        command.args(["--set", "storage.ballast_mb=0", "--set", "repair.collect_period_ms=0"]);
        command
    }

    fn log(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("{}.log", NODES[node]))
    }

    fn start(&mut self) {
        for node in 0..NODES.len() {
            let log = File::options().create(true).append(true).open(self.log(node)).unwrap();
            self.nodes.push(self.serve(node).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        }
    }

    fn kill(&mut self) {
        for mut node in self.nodes.drain(..) {
            // A node that has ended by itself cannot be killed.
            let _ = node.kill().and_then(|()| node.wait());
        }
    }

    fn run(&self, node: usize, arguments: &str) -> Output {
        let address = format!("127.0.0.1:{}", self.ports[node][0]);
        let mut command = self.program();
        command
            .args(["--json", "--timeout", "60s", "--node", &address])
            .args(arguments.split(' '))
            .output()
            .unwrap()
    }

    fn write(&self, node: usize, arguments: &str) {
        let output = self.run(node, arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
    }

    /// Repeats a command until it prints `expected`: hints have to arrive, and plugins to compile.
    fn expect(&mut self, node: usize, arguments: &str, expected: &Value) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = self.run(node, arguments);
            if serde_json::from_slice(&output.stdout).is_ok_and(|answer| contains(&answer, expected)) {
                return;
            }
            let ended = self.nodes.iter_mut().position(|node| node.try_wait().unwrap().is_some());
            if ended.is_some() || Instant::now() > deadline {
                let log = fs::read_to_string(self.log(ended.unwrap_or(node))).unwrap();
                panic!("{arguments} at {}: expected {expected}, got {output:?}\n{log}", NODES[node]);
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn expect_recorded_answers(&mut self, file: &str, more_than: usize) {
        let answers = fs::read_to_string(self.dir.path().join(file)).unwrap();
        assert!(answers.lines().count() > more_than);
        for (arguments, answer) in answers.lines().map(|line| line.split_once('\t').unwrap()) {
            let answer = serde_json::from_str(answer).unwrap();
            (0..NODES.len()).for_each(|node| self.expect(node, arguments, &answer));
        }
    }

    fn expect_query(&mut self, key: &str, result: &str) {
        let expected = serde_json::json!({ "result": { "data": result } });
        self.expect(2, &format!("query {key} --read ALL"), &expected);
    }

    fn sibling_values(&self, key: &str) -> Vec<String> {
        let output = self.run(2, &format!("get {key} --siblings --read ALL"));
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
        let siblings = answer["siblings"].as_array().unwrap().iter();
        let mut values: Vec<String> =
            siblings.map(|sibling| sibling["value"]["data"].as_str().unwrap().to_owned()).collect();
        values.sort();
        values
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns whether `answer` matches `expected`, ignoring added fields and those in `VARYING`.
fn contains(answer: &Value, expected: &Value) -> bool {
    match (answer, expected) {
        (Value::Object(answer), Value::Object(expected)) => expected
            .iter()
            .filter(|(name, _)| !VARYING.contains(&name.as_str()))
            .all(|(name, expected)| answer.get(name).is_some_and(|answer| contains(answer, expected))),
        (Value::Array(answer), Value::Array(expected)) => {
            answer.len() == expected.len() && answer.iter().zip(expected).all(|(a, b)| contains(a, b))
        }
        _ => answer == expected,
    }
}

fn check_release_data(release: &str) {
    let mut cluster = Cluster::unpack(release, DATA);
    cluster.start();
    cluster.expect_recorded_answers("answers", 50);
    cluster.kill();
    cluster.start();
    cluster.expect_recorded_answers("answers", 50);

    // A context of the release replaces exactly what it covered.
    cluster.write(1, "put plain conflict settled --context-file contexts/conflict");
    assert_eq!(cluster.sibling_values("plain conflict"), ["settled", "unseen"]);
    cluster.write(1, "put latest one newest --context-file contexts/latest");
    assert_eq!(cluster.sibling_values("latest one"), ["newest"]);
    cluster.write(1, "del counters to-delete --context-file contexts/counter");
    cluster.expect(2, "query counters to-delete --read ALL", &serde_json::json!({ "state": "deleted" }));

    for node in 0..NODES.len() {
        cluster.write(node, "apply counters visits +1");
    }
    cluster.expect_query("counters visits", "1903");
    cluster.write(0, r#"apply sets one {"remove":"milk"} --write ALL"#);
    cluster.expect_query("sets one", r#"["figs","oats","rye"]"#);
    cluster.write(0, r#"apply maps one {"set":{"name":"Grace"}}"#);
    cluster.expect_query("maps one", r#"{"name":"Grace"}"#);

    cluster.write(2, "keyspace create new-counters --policy lattice:pn-counter");
    // `reset` is unknown to the counter of 0.1.0, so a new keyspace has the current plugin.
    cluster.write(2, "apply new-counters visits reset");
    for node in 0..NODES.len() {
        let log = fs::read_to_string(cluster.log(node)).unwrap();
        assert!(!log.contains("ERROR") && !log.contains("fork"), "{log}");
    }
}

#[test]
fn the_data_of_every_release_opens_whole() {
    if merganser_long_tests::skipped() {
        return;
    }
    for release in Release::all() {
        println!("release {}", release.name);
        check_release_data(&release.name);
    }
}

#[test]
fn released_datacenters_and_conflict_logs_open() {
    for release in Release::all().iter().filter(|release| !release.is_before("0.1.2")) {
        let mut cluster = Cluster::unpack(&release.name, DATACENTERS);
        cluster.rewind_clocks();
        cluster.start();
        cluster.expect_recorded_answers("answers", 10);

        let entry = fs::read_to_string(cluster.dir.path().join("log-entry")).unwrap();
        cluster.write(0, &format!("conflicts undo logged {} --write ALL", entry.trim()));
        assert_eq!(cluster.sibling_values("logged one"), ["dropped"]);

        // This rewrites the tables that point into the release's value files.
        for node in 0..NODES.len() {
            cluster.write(node, "node flush");
            cluster.write(node, "node compact");
            cluster.write(node, "node verify");
        }
        assert_eq!(cluster.sibling_values("plain large"), [large_value()]);
        if release.name == "0.1.2" {
            upgrade_to_merging_at_write(&mut cluster);
        }
    }
}

/// Upgrades a `json-merge` keyspace that has an open conflict.
fn upgrade_to_merging_at_write(cluster: &mut Cluster) {
    let json = |output: Output| serde_json::from_slice::<Value>(&output.stdout).unwrap();
    let released = json(cluster.run(0, "keyspace show edits"));
    let early = json(cluster.run(0, "keyspace create early --policy json-merge --copies eu=2"));
    assert_eq!(early["merge"], "read");
    assert_eq!(early["plugin_hash"], released["plugin_hash"]);
    let upgrade = "keyspace update edits --policy json-merge --merge write";
    assert!(json(cluster.run(0, upgrade)).to_string().contains("cluster finalize"));

    cluster.write(0, "cluster finalize");
    let upgraded = json(cluster.run(0, upgrade));
    assert_eq!(upgraded["merge"], "write");
    assert_ne!(upgraded["plugin_hash"], released["plugin_hash"]);
    cluster.expect(0, r#"patch edits one {"rye":2}"#, &serde_json::json!({ "siblings": 1 }));
    let merged: Value = serde_json::from_str(&cluster.sibling_values("edits one")[0]).unwrap();
    assert_eq!(merged, serde_json::json!({ "eggs": 6, "milk": 1, "rye": 2 }));
}

/// Returns what `record-data.sh` stores in a value file.
fn large_value() -> String {
    (1..=3000).map(|number| number.to_string()).collect()
}

#[test]
fn released_backups_restore() {
    for release in Release::all().iter().filter(|release| !release.is_before("0.1.2")) {
        let mut cluster = Cluster::unpack(&release.name, DATACENTERS);
        for node in NODES {
            fs::remove_dir_all(cluster.dir.path().join(node)).unwrap();
        }
        cluster.write(0, "backup verify backup --all");
        cluster.start();
        let connected = NODES.map(|name| {
            let mut links = serde_json::json!({ "a": "up", "b": "up", "c": "up" });
            links[name] = "self".into();
            serde_json::json!({ "answer": { "joining": false, "links": links } })
        });
        cluster.expect(0, "cluster status", &serde_json::json!({ "nodes": connected }));
        cluster.write(0, "backup restore backup");
        cluster.expect_recorded_answers("restored-answers", 5);
        cluster.expect(0, "keyspace show edits", &serde_json::json!({ "merge": "read" }));
        assert_eq!(cluster.sibling_values("plain large"), [large_value()]);
    }
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn an_unknown_format_is_named_and_nothing_is_changed() {
    let records = [
        ("identity", storage_key::identity()),
        ("catalog", storage_key::metadata()),
        ("journal", storage_key::journal()),
        ("members", storage_key::members()),
    ];
    for (number, (name, key)) in records.into_iter().enumerate() {
        let cluster = Cluster::unpack("0.1.1", DATA);
        let dir = cluster.dir.path().join("a");
        let (db, _) =
            Db::open(Arc::new(OsFs), &dir, Options::stepped(), Arc::new(NewestWins), Arc::new(NoSink))
                .unwrap();
        let record = Record { head: vec![99].into(), body: vec![99].into() };
        db.write(vec![Op::Put { key, record }], Durability::Sync).unwrap();
        // The record is found in a table as well as in a log.
        if number % 2 == 0 {
            db.flush().unwrap();
        }
        db.close().unwrap();

        let before = files(&dir);
        let output = cluster.serve(0).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(message.contains("unknown format") && message.contains("format 99"), "{message}");
        assert!(message.contains(&format!("the {name} record")), "{message}");
        assert!(["damaged", "empty", "move "].iter().all(|word| !message.contains(word)), "{message}");
        assert!(files(&dir) == before, "a file was changed beside an unknown {name} record");
    }
}

#[test]
fn inspect_reads_the_keys_of_the_first_release() {
    let cluster = Cluster::unpack("0.1.0", DATA);
    for (keyspace, key, kind) in [("counters", "visits", "lattice"), ("plain", "one", "siblings")] {
        let output =
            cluster.program().args(["--json", "inspect", "key", "a", keyspace, key]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let sightings = report["sightings"].as_array().unwrap();
        assert!(!sightings.is_empty() && sightings.iter().all(|it| it["state"]["kind"] == kind), "{report}");
    }
}
