//! `support`: what somebody who is to help would ask for, in one archive.
//!
//! ```text
//!   the program's own views, as JSON ─┐
//!   each node's configuration ────────┼─▶ merganser-support-1797935400.tar.gz, readable to its owner alone
//!   files that are named, such as logs┘
//! ```
//!
//! In: a cluster, as far as it answers. Out: the archive, also where some views fail: why they do is what somebody wants to know. Absent:
//! keys, values, secrets, and the configurations of plugins, which may hold any of these.

use crate::{
    args::Global,
    connect,
    failure::Exit,
    members,
    output::Output,
    whole_file::{self, For},
};
use anyhow::{Context as _, Result};
use clap::Args;
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use std::{
    path::PathBuf,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

#[derive(Debug, Args)]
pub(crate) struct SupportArgs {
    /// Where it goes [default: a file here, named by the seconds since 1970].
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Also this file, such as a node's log. It is added as it is, and may name keys.
    #[arg(long = "with", value_name = "FILE")]
    files: Vec<PathBuf>,
}

/// File names and the commands that fill them. `cluster hot` is none of them: it tells keys.
const VIEWS: &[(&str, &[&str])] = &[
    ("doctor", &["doctor", "--all"]),
    ("status", &["cluster", "status"]),
    ("topology", &["cluster", "topology"]),
    ("repair", &["cluster", "repair"]),
    ("hints", &["cluster", "hints"]),
    ("collection", &["cluster", "collection"]),
    ("keyspaces", &["keyspace", "list"]),
    ("plugins", &["plugin", "list"]),
];
/// What operators hand to plugins is theirs.
const HIDDEN: &str = "plugin_config";

const README: &str = "\
What `merganser support` saw of a cluster. Each file is what the command of its name says with --json, and `config-NODE.json`
what `merganser config show` says of a node. Where a command failed, its file says why.

No file holds keys, values or secrets, but for those that were added by hand (`added/`).

Logs are with the service manager of each machine:
  journalctl -u merganser --since -2h > NODE.log, then: merganser support --with NODE.log
";

pub(crate) fn run(args: &SupportArgs, global: &Global, output: Output) -> Result<Exit> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    add(&mut archive, "README.txt", README.as_bytes())?;
    let mut silent = Vec::new();
    let bar = output.bar(VIEWS.len() as u64, "{wide_bar} {msg}");
    for (name, command) in VIEWS {
        bar.set_message(*name);
        let (said, failed) = ask(global, &global.addresses, command)?;
        silent.extend(failed.then(|| (*name).to_owned()));
        add(&mut archive, &format!("{name}.json"), &pretty(said))?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    // Where no node answers, nobody knows the others.
    let nodes = connect::block_on(async { members::all(&global.admin().await?).await }).unwrap_or_default();
    for node in nodes {
        let (said, failed) = ask(global, std::slice::from_ref(&node.client_address), &["config", "show"])?;
        silent.extend(failed.then(|| format!("the configuration of {}", node.name)));
        add(&mut archive, &format!("config-{}.json", node.name), &pretty(said))?;
    }
    for file in &args.files {
        let bytes = std::fs::read(file).with_context(|| format!("failed to read {}", file.display()))?;
        let name = file.file_name().unwrap_or(file.as_os_str()).to_string_lossy();
        add(&mut archive, &format!("added/{name}"), &bytes)?;
    }
    let bytes = archive.into_inner()?.finish()?;
    let to = args.to.clone().unwrap_or_else(|| format!("merganser-support-{}.tar.gz", now()).into());
    whole_file::replace(&to, &bytes, For::Owner)?;
    output.result(
        || {
            let lacks = match silent.is_empty() {
                true => String::new(),
                false => format!("\nnot whole, and each file says why: {}", silent.join(", ")),
            };
            format!("{}{lacks}", to.display())
        },
        || json!({ "file": to.to_string_lossy(), "bytes": bytes.len(), "failed": silent }),
    )?;
    Ok(Exit::Ok)
}

/// What a command of this program says, and whether it failed.
fn ask(global: &Global, nodes: &[String], command: &[&str]) -> Result<(Value, bool)> {
    let mut asked = Command::new(std::env::current_exe().context("failed to find this program")?);
    asked.arg("--json").arg("--node").arg(nodes.join(","));
    if let Some(tls) = &global.tls {
        asked.arg("--tls").arg(tls);
    }
    if let Some(file) = &global.token_file {
        asked.arg("--token-file").arg(file);
    }
    if let Some(timeout) = global.timeout {
        asked.arg("--timeout").arg(format!("{}ms", timeout.as_millis()));
    }
    let said = asked.args(command).output().context("failed to run this program")?;
    let text = String::from_utf8_lossy(&said.stdout);
    let mut value = serde_json::from_str(&text).unwrap_or_else(|_| {
        json!({ "said": text, "error": String::from_utf8_lossy(&said.stderr), "status": said.status.to_string() })
    });
    hide(&mut value);
    Ok((value, !said.status.success()))
}

fn hide(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match name == HIDDEN && !value.is_null() {
                    true => *value = "hidden".into(),
                    false => hide(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(hide),
        _ => {}
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn pretty(value: Value) -> Vec<u8> {
    format!("{value:#}\n").into_bytes()
}

fn add(archive: &mut tar::Builder<impl std::io::Write>, name: &str, bytes: &[u8]) -> Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes.len() as u64);
    header.set_mode(0o600);
    archive.append_data(&mut header, format!("merganser-support/{name}"), bytes)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_operators_hand_to_plugins_is_hidden_wherever_it_stands() {
        let mut value =
            json!({ "keyspaces": [{ "name": "carts", "plugin_config": "ff" }, { "plugin_config": null }] });
        hide(&mut value);
        assert_eq!(
            value,
            json!({ "keyspaces": [{ "name": "carts", "plugin_config": "hidden" }, { "plugin_config": null }] })
        );
    }
}
