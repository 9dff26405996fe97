//! Checks that released commands return the same exit codes and JSON fields, and that nodes export the same
//! metrics.
//!
//! Recording runs `commands.txt` against a cluster of the release. The record lists each command that the
//! release supports, followed by its exit code and the path and type of each field. The check replays the
//! recorded commands.

use crate::{
    dev::Dev,
    fixture::NO_EARLY_FAILOVER,
    http,
    release::{Recording, assert_kept, program, releases_dir},
};
use merganser_client::Client;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Command, Stdio},
};

const JSON: &str = "json.txt";
const METRICS: &str = "metrics.txt";
const USAGE_ERROR: &str = "exit 2";

/// Adds a line such as `out.acks.replicas[] string` for `value` and for each value in it.
fn add_fields(path: &str, value: &Value, lines: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| add_fields(&format!("{path}[]"), item, lines));
            if items.is_empty() { "empty" } else { "array" }
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, field)| add_fields(&format!("{path}.{name}"), field, lines));
            "object"
        }
    };
    lines.insert(format!("{path} {kind}"));
}

/// Returns whether a recorded line still holds. Nulls and empty lists may depend on timing, so a field that
/// was or is either only has to exist.
fn holds(recorded: &str, today: &BTreeSet<String>) -> bool {
    let (path, kind) = recorded.rsplit_once(' ').unwrap();
    today.iter().map(|line| line.rsplit_once(' ').unwrap()).any(|(other, other_kind)| {
        let rest = path.strip_prefix(other);
        match (kind, other_kind) {
            (_, "null") => rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '['])),
            ("array", "empty") | ("empty", "array" | "empty") | ("null", _) if path == other => true,
            (_, "empty") => rest.is_some_and(|rest| rest.starts_with('[')),
            _ => (path, kind) == (other, other_kind),
        }
    })
}

/// Starts a cluster, with the files that the commands name.
fn start(program: &Path, cart_plugin: &Path) -> Dev {
    let dev = Dev::start(program);
    let dir = dev.dir.path();
    fs::create_dir(dir.join("tree")).unwrap();
    fs::write(dir.join("tree/file"), "contents").unwrap();
    fs::write(dir.join("batch"), "{\"op\":\"get\",\"key\":\"one\"}\n").unwrap();
    fs::copy(cart_plugin, dir.join("cart.wasm")).unwrap();
    dev
}

/// Runs a line of `commands.txt`, and describes the exit code and the output.
fn run(program: &Path, dev: &mut Dev, line: &str) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    if let Some(command) = line.strip_prefix("console ") {
        let event = if command == "ready" { dev.ready.clone() } else { dev.send_command(command) };
        add_fields("out", &event, &mut lines);
        return lines;
    }
    if let Some(request) = line.strip_prefix("http ") {
        let response = http::send(&dev.addresses("client")[0], request);
        lines.insert(format!("status {}", response.status));
        for name in response.header_names {
            if name == "etag" || name.starts_with("merganser-") {
                lines.insert(format!("header {name}"));
            }
        }
        if let Ok(document) = serde_json::from_str(&response.body) {
            add_fields("out", &document, &mut lines);
        }
        return lines;
    }
    let mut command = Command::new(program);
    command.current_dir(&dev.dir).args(["--json", "--timeout", "90s", "--node", &dev.addresses("client")[0]]);
    // A release that is being recorded may lack the flag.
    if program == crate::release::program() {
        command.args(NO_EARLY_FAILOVER);
    }
    let (arguments, input) = line.split_once(" < ").map_or((line, None), |(line, file)| (line, Some(file)));
    command
        .stdin(input.map_or(Stdio::null(), |file| fs::File::open(dev.dir.path().join(file)).unwrap().into()));
    let output = command.args(arguments.split(' ')).output().unwrap();
    lines.insert(format!("exit {}", output.status.code().unwrap()));
    let documents = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    documents.map_while(Result::ok).for_each(|document| add_fields("out", &document, &mut lines));
    lines
}

/// Returns the first node's metric names, from `Cluster.Status` and `/metrics`.
fn metrics(dev: &Dev) -> BTreeSet<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let node = &dev.addresses("client")[0];
    let status = runtime.block_on(async { Client::connect([node]).await?.admin().status_of(node).await });
    let mut names: BTreeSet<_> = status.unwrap().metrics.into_iter().map(|metric| metric.name).collect();
    if let Some(admin) = dev.addresses("admin").first() {
        let text = http::send(admin, "GET /metrics").body;
        names.extend(text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).map(String::from));
    }
    names
}

fn record(recording: &Recording) {
    let mut dev = start(&recording.program, &recording.source.join("plugins/artifacts/template-cart.wasm"));
    let mut lines = Vec::new();
    let commands = fs::read_to_string(releases_dir().join("../commands.txt")).unwrap();
    for command in commands.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let output = run(&recording.program, &mut dev, command);
        if !output.contains(USAGE_ERROR) {
            lines.push(format!("$ {command}"));
            lines.extend(output);
        }
    }
    recording.write_lines(JSON, lines);
    recording.write_lines(METRICS, metrics(&dev));
}

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn released_json_fields_and_metrics_are_still_there() {
    if let Some(recording) = Recording::of(JSON) {
        record(&recording);
    }
    assert_kept(|release| {
        let mut dev = start(program(), &release.dir.join("plugins/artifacts/template-cart.wasm"));
        let (mut broken, mut command, mut today) = (Vec::new(), "", BTreeSet::new());
        let recorded = release.read(JSON);
        for line in recorded.lines().filter(|line| !line.starts_with('#')) {
            if let Some(next) = line.strip_prefix("$ ") {
                (command, today) = (next, run(program(), &mut dev, next));
            } else if !holds(line, &today) {
                broken.push(format!("`{command}`: {line}"));
            }
        }
        let metrics = metrics(&dev);
        let recorded = release.read(METRICS);
        broken.extend(
            recorded.lines().filter(|name| !metrics.contains(*name)).map(|name| format!("metric {name}")),
        );
        broken
    });
}

#[test]
fn a_field_that_is_lost_or_changes_its_type_is_noticed() {
    let fields = |value: Value| {
        let mut lines = BTreeSet::new();
        add_fields("out", &value, &mut lines);
        lines
    };
    let recorded = fields(json!({ "n": 1, "nodes": [{ "up": true }], "note": null }));
    for (today, is_kept) in [
        (json!({ "n": 2, "nodes": [{ "up": false, "new": 1 }], "note": "text", "new": 1 }), true),
        (json!({ "n": 1, "nodes": [], "note": null }), true),
        (json!({ "n": "1", "nodes": [{ "up": true }], "note": null }), false),
        (json!({ "n": 1, "nodes": [{ "alive": true }], "note": null }), false),
        (json!({ "n": 1, "nodes": { "up": true }, "note": null }), false),
        (json!({ "n": 1, "nodes": [{ "up": true }] }), false),
        (json!({ "n": [], "nodes": [{ "up": true }], "note": null }), false),
    ] {
        let lines = fields(today.clone());
        assert_eq!(recorded.iter().all(|line| holds(line, &lines)), is_kept, "{today}");
    }
}
