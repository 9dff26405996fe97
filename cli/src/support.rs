//! `support`: collects diagnostic information into a support bundle.
//!
//! ```text
//!   output of the CLI's views, as JSON ─┐
//!   each node's configuration ──────────┼─▶ merganser-support-1797935400.tar.gz, mode 0600
//!   extra files, such as logs ──────────┘
//! ```
//!
//! The archive is written even if some commands fail, because their errors are useful too. It never collects
//! keys, values, secrets, or plugin configurations, which may contain any of these.

use crate::{
    args::Global,
    connect,
    failure::Exit,
    members,
    output::Output,
    whole_file::{self, ReadableBy},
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
    /// The archive to write [default: merganser-support-UNIX_TIME.tar.gz in the current directory].
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Also include this file, such as a node's log. It is added unchanged.
    #[arg(long = "with", value_name = "FILE")]
    files: Vec<PathBuf>,
}

/// The file names, and the commands whose output they hold. `cluster hot` is left out because it reveals
/// keys.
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
/// The JSON field that is redacted, because a plugin's configuration may be confidential.
const HIDDEN: &str = "plugin_config";

const README: &str = "\
This bundle was collected by `merganser support`. Each file holds the --json output of the command of the same name, and
`config-NODE.json` holds that of `merganser config show` for one node. If a command failed, its file contains the error.
No file contains keys, values or secrets, except possibly those that were added by hand (`added/`).
Logs are kept by the service manager of each machine. To include one:
  journalctl -u merganser --since -2h > NODE.log, then: merganser support --with NODE.log
";

pub(crate) fn run(args: &SupportArgs, global: &Global, output: Output) -> Result<Exit> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    add(&mut archive, "README.txt", README.as_bytes())?;
    let mut incomplete = Vec::new();
    let bar = output.bar(VIEWS.len() as u64, "{wide_bar} {msg}");
    for (name, command) in VIEWS {
        bar.set_message(*name);
        let (result, failed) = run_command(global, &global.addresses, command)?;
        incomplete.extend(failed.then(|| (*name).to_owned()));
        add(&mut archive, &format!("{name}.json"), &pretty(result))?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    // If no node responds, the members are unknown.
    let nodes = connect::block_on(async { members::all(&global.admin().await?).await }).unwrap_or_default();
    for node in nodes {
        let (result, failed) =
            run_command(global, std::slice::from_ref(&node.client_address), &["config", "show"])?;
        incomplete.extend(failed.then(|| format!("the configuration of {}", node.name)));
        add(&mut archive, &format!("config-{}.json", node.name), &pretty(result))?;
    }
    for file in &args.files {
        let bytes = std::fs::read(file).with_context(|| format!("failed to read {}", file.display()))?;
        let name = file.file_name().unwrap_or(file.as_os_str()).to_string_lossy();
        add(&mut archive, &format!("added/{name}"), &bytes)?;
    }
    let bytes = archive.into_inner()?.finish()?;
    let to = args.to.clone().unwrap_or_else(|| format!("merganser-support-{}.tar.gz", now()).into());
    whole_file::replace(&to, &bytes, ReadableBy::Owner)?;
    output.result(
        || {
            let lacks = match incomplete.is_empty() {
                true => String::new(),
                false => format!("\nincomplete (each file contains the error): {}", incomplete.join(", ")),
            };
            format!("{}{lacks}", to.display())
        },
        || json!({ "file": to.to_string_lossy(), "bytes": bytes.len(), "failed": incomplete }),
    )?;
    Ok(Exit::Ok)
}

/// Runs a command of this program, and returns its redacted JSON output and whether it failed.
fn run_command(global: &Global, nodes: &[String], command: &[&str]) -> Result<(Value, bool)> {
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
    if let Some(timeout) = global.attempt_timeout {
        asked.arg("--attempt-timeout").arg(format!("{}ms", timeout.as_millis()));
    }
    let said = asked.args(command).output().context("failed to run this program")?;
    let text = String::from_utf8_lossy(&said.stdout);
    let mut value = serde_json::from_str(&text).unwrap_or_else(|_| {
        json!({ "said": text, "error": String::from_utf8_lossy(&said.stderr), "status": said.status.to_string() })
    });
    redact(&mut value);
    Ok((value, !said.status.success()))
}

fn redact(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match name == HIDDEN && !value.is_null() {
                    true => *value = "hidden".into(),
                    false => redact(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(redact),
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
    fn plugin_configurations_are_redacted_at_any_depth() {
        let mut value =
            json!({ "keyspaces": [{ "name": "carts", "plugin_config": "ff" }, { "plugin_config": null }] });
        redact(&mut value);
        assert_eq!(
            value,
            json!({ "keyspaces": [{ "name": "carts", "plugin_config": "hidden" }, { "plugin_config": null }] })
        );
    }
}
