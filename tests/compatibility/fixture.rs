//! Runs nodes of this build on the data directories that `record-data.sh` has saved.

use crate::release::{Release, program, releases_dir};
use merganser_core::model::catalog::CONFLICT_LOG_MS_DEFAULT;
use merganser_launcher::{Port, Process};
use merganser_plugin_host::{PluginHash, built_in, interim};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant, SystemTime};

pub(crate) const NODES: [&str; 3] = ["a", "b", "c"];
/// The first client port in a fixture's configuration. Peer ports are 100 higher.
const RECORDED_PORT: usize = 27_401;
/// Long enough for three nodes to compile all built-in plugins on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The default attempt timeout. Stating it turns off early failover, after which a refused conditional write on a
/// busy machine would end as uncertain.
pub(crate) const NO_EARLY_FAILOVER: [&str; 2] = ["--attempt-timeout", "3s"];
/// Fields of an answer that depend on which nodes answered, and when.
const VARYING: [&str; 6] = ["acks", "context", "ready", "waiting", "warnings", "thin"];

/// An unpacked fixture, and the nodes that run on it.
pub(crate) struct Cluster {
    /// Declared first, so that the nodes are killed before their files are removed.
    nodes: Vec<Process>,
    pub(crate) dir: tempfile::TempDir,
    /// The program that nodes and commands are started with.
    pub(crate) program: PathBuf,
    /// For each node: the client, peer and admin port.
    ports: Vec<[u16; 3]>,
    clock_offset_ms: i64,
    /// Whether the release is too old to roll from, so that the first start finalizes the cluster.
    is_migrated: bool,
    /// Whether the cluster has the newest protocol, and with it the current built-in modules.
    pub(crate) is_finalized: bool,
}

/// Replaces the recorded ports of a configuration. Each is replaced once, because a new port may have the number
/// of another recorded one.
fn with_ports(config: &str, ports: &[[u16; 3]]) -> String {
    let mut new_ports = BTreeMap::new();
    for (recorded, [client, peer, _]) in (RECORDED_PORT..).zip(ports) {
        new_ports.insert(format!("{recorded}\""), client);
        new_ports.insert(format!("{}\"", recorded + 100), peer);
    }
    let mut result = String::new();
    for line in config.lines() {
        match line.rsplit_once(':').and_then(|(start, port)| Some((start, new_ports.get(port)?))) {
            Some((start, port)) => result += &format!("{start}:{port}\"\n"),
            None => result += &format!("{line}\n"),
        }
    }
    result
}

#[test]
fn each_port_is_replaced_once() {
    let config = "client = \"h:27401\"\npeer = \"h:27501\"\nname = \"a\"\n";
    let expected = "client = \"h:27501\"\npeer = \"h:14283\"\nname = \"a\"\n";
    assert_eq!(with_ports(config, &[[27_501, 14_283, 14_284]]), expected);
}

impl Cluster {
    /// Unpacks a release's fixture, and reserves ports for its nodes.
    pub(crate) fn unpack(release: &str, fixture: &str) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let archive = File::open(releases_dir().join(release).join(fixture)).unwrap();
        tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(dir.path()).unwrap();
        let ports = NODES.map(|_| std::array::from_fn(|_| Port::any().unwrap().leak().port())).to_vec();
        let mut nodes = Vec::new();
        for node in NODES {
            let process_dir = dir.path().join(format!("{node}.process"));
            fs::create_dir(&process_dir).unwrap();
            nodes.push(Process::new(process_dir));
            let path = dir.path().join(format!("{node}.toml"));
            let config = fs::read_to_string(&path).unwrap();
            fs::write(path, with_ports(&config, &ports)).unwrap();
        }
        let is_migrated = Release::all().last().is_some_and(|last| last.name != release);
        Cluster {
            dir,
            program: program().into(),
            ports,
            nodes,
            clock_offset_ms: 0,
            is_migrated,
            is_finalized: is_migrated,
        }
    }

    /// Lets the nodes' clocks continue from the end of the recording, because a conflict log expires.
    pub(crate) fn rewind_clocks(&mut self) {
        let recorded = fs::read_to_string(self.dir.path().join("clock-ms")).unwrap();
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        self.clock_offset_ms = recorded.trim().parse::<i64>().unwrap() - now_ms;
    }

    pub(crate) fn program(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(self.dir.path());
        command
    }

    pub(crate) fn serve(&self, node: usize) -> Command {
        let mut command = self.program();
        command.args(["serve", "--config", &format!("{}.toml", NODES[node])]);
        command.args(["--set", &format!("listen.admin=127.0.0.1:{}", self.ports[node][2])]);
        command.args(["--set", &format!("node.clock_offset_ms={}", self.clock_offset_ms)]);
        // As in the recording, tombstones are not collected.
        command.args(["--set", "storage.ballast_mb=0", "--set", "repair.collect_period_ms=0"]);
        command
    }

    pub(crate) fn log(&self, node: usize) -> PathBuf {
        self.nodes[node].log()
    }

    pub(crate) fn start(&mut self) {
        (0..NODES.len()).for_each(|node| self.start_node(node));
    }

    pub(crate) fn start_node(&mut self, node: usize) {
        let mut command = self.serve(node);
        self.nodes[node].start(&mut command).unwrap();
    }

    pub(crate) fn wait_for_log(&mut self, node: usize, event: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let log = fs::read_to_string(self.log(node)).unwrap();
            if log.contains(event) {
                return;
            }
            assert!(self.nodes[node].peek_exit().unwrap().is_none() && Instant::now() < deadline, "{log}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub(crate) fn peer_port(&self, node: usize) -> u16 {
        self.ports[node][1]
    }

    pub(crate) fn kill(&mut self) {
        for node in &mut self.nodes {
            node.kill_blocking().unwrap();
        }
    }

    pub(crate) fn run(&self, node: usize, arguments: &str) -> Output {
        let address = format!("127.0.0.1:{}", self.ports[node][0]);
        let mut command = self.program();
        command
            .args(["--json", "--timeout", "300s", "--node", &address])
            .args(NO_EARLY_FAILOVER)
            .args(arguments.split(' '))
            .output()
            .unwrap()
    }

    /// Runs a command that must succeed, and returns what it printed.
    pub(crate) fn write(&self, node: usize, arguments: &str) -> Vec<u8> {
        let output = self.run(node, arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
        output.stdout
    }

    /// Repeats a command until it prints `expected`: hints have to arrive, and plugins to compile.
    pub(crate) fn expect(&mut self, node: usize, arguments: &str, expected: &Value) {
        self.wait_for(node, arguments, &expected.to_string(), |answer| contains(answer, expected));
    }

    /// Repeats a command until its answer meets a condition, which `expected` describes.
    pub(crate) fn wait_for(
        &mut self,
        node: usize,
        arguments: &str,
        expected: &str,
        holds: impl Fn(&Value) -> bool,
    ) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = self.run(node, arguments);
            if serde_json::from_slice(&output.stdout).is_ok_and(|answer| holds(&answer)) {
                return;
            }
            let ended = self.nodes.iter_mut().position(|node| node.peek_exit().unwrap().is_some());
            if ended.is_some() || Instant::now() > deadline {
                let log = fs::read_to_string(self.log(ended.unwrap_or(node))).unwrap();
                panic!("{arguments} at {}: expected {expected}, got {output:?}\n{log}", NODES[node]);
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Returns the commands in a file of answers, each with what this build must print.
    pub(crate) fn recorded_answers(&self, file: &str) -> Vec<(String, Value)> {
        let answers = fs::read_to_string(self.dir.path().join(file)).unwrap();
        let expected = |(arguments, answer): (&str, &str)| {
            let mut answer: Value = serde_json::from_str(answer).unwrap();
            if arguments.starts_with("query ") {
                // A query fails if its key is unresolved, and so prints no resolution.
                answer.as_object_mut().unwrap().remove("resolution");
            }
            answer
                .get_mut("resolution")
                .into_iter()
                .for_each(|it| name_current_module(it, self.is_finalized));
            name_current_module(&mut answer, self.is_finalized);
            if self.is_migrated && arguments.starts_with("keyspace show ") {
                add_default_log(&mut answer);
            }
            (arguments.to_owned(), answer)
        };
        answers.lines().map(|line| expected(line.split_once('\t').unwrap())).collect()
    }

    pub(crate) fn expect_recorded_answers(&mut self, file: &str, more_than: usize) {
        let answers = self.recorded_answers(file);
        assert!(answers.len() > more_than);
        for (arguments, answer) in answers {
            (0..NODES.len()).for_each(|node| self.expect(node, &arguments, &answer));
        }
    }

    pub(crate) fn wait_until_connected(&mut self) {
        let connected = NODES.map(|name| {
            let mut links = serde_json::json!({ "a": "up", "b": "up", "c": "up" });
            links[name] = "self".into();
            serde_json::json!({ "answer": { "joining": false, "links": links } })
        });
        self.expect(0, "cluster status", &serde_json::json!({ "nodes": connected }));
    }

    pub(crate) fn expect_query(&mut self, key: &str, result: &str) {
        let expected = serde_json::json!({ "result": { "data": result } });
        self.expect(2, &format!("query {key} --read ALL"), &expected);
    }

    pub(crate) fn sibling_values(&self, key: &str) -> Vec<String> {
        let output = self.run(2, &format!("get {key} --siblings --read ALL"));
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
        let siblings = answer["siblings"].as_array().unwrap().iter();
        let mut values: Vec<String> =
            siblings.map(|sibling| sibling["value"]["data"].as_str().unwrap().to_owned()).collect();
        values.sort();
        values
    }
}

/// Returns the contents of a directory's files. The plugin cache and the lock file hold no data, and are left out.
pub(crate) fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.filter(|path| path.is_file() && !path.ends_with("LOCK"));
    files.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Changes an answer that names a replaced built-in module to what a node says once it has attached the current one.
fn name_current_module(answer: &mut Value, is_finalized: bool) {
    let is_named = |hash: PluginHash| answer["plugin_hash"] == hash.to_string();
    let newest = built_in().iter().find(|plugin| plugin.replaces().any(is_named));
    let current = newest.map(|newest| {
        interim().iter().find(|plugin| !is_finalized && plugin.name == newest.name).unwrap_or(newest)
    });
    if let Some(current) = current.filter(|current| !is_named(current.hash)) {
        answer["plugin_hash"] = current.hash.to_string().into();
        answer.as_object_mut().unwrap().retain(|name, _| name != "policy_epoch" && name != "revision");
    }
}

/// Changes a keyspace's settings to those after a finalization, if that starts its conflict log.
fn add_default_log(shown: &mut Value) {
    let policy = shown["policy"].as_str().unwrap();
    let has_siblings = policy == "siblings" || policy.starts_with("resolver:");
    if has_siblings && shown["merge"] != "write" && shown["conflict_log_ms"].as_u64().unwrap_or(0) == 0 {
        shown["conflict_log_ms"] = CONFLICT_LOG_MS_DEFAULT.into();
        shown.as_object_mut().unwrap().remove("revision");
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
