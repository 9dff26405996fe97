//! `plugin logs`: shows what a plugin logged and which of its calls failed, from all nodes.
//!
//! Each node keeps its most recent entries in memory. `--follow` asks for them again every second, and prints
//! those that the node's previous reply did not have.

use crate::{
    args::Global,
    failure::Exit,
    output::{Output, bytes_json, time},
};
use anyhow::Result;
use clap::Args;
use futures::future::join_all;
use merganser_client::{Admin, Client, Member, proto::PluginLogEntry};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    /// A name, a hash or a hash prefix.
    plugin: String,
    /// Show only the calls for this keyspace.
    #[arg(long)]
    keyspace: Option<String>,
    /// Keep printing new entries until Ctrl-C. With --json, each entry is one line.
    #[arg(long)]
    follow: bool,
}

/// Reads the entries of one module from all nodes.
struct Reader {
    admin: Admin,
    hash: String,
    /// The previous reply of each node.
    seen: BTreeMap<String, Vec<PluginLogEntry>>,
    /// The nodes whose last request failed.
    away: BTreeSet<String>,
}

impl Reader {
    /// Returns the entries that are new, oldest first, each with its node. Warns when a node stops answering.
    async fn read(&mut self, members: &[Member], output: Output) -> Vec<(String, PluginLogEntry)> {
        let asked = members.iter().map(|member| self.admin.plugin_logs_of(&member.address, &self.hash));
        let mut entries = Vec::new();
        for (Member { name, .. }, reply) in members.iter().zip(join_all(asked).await) {
            match reply {
                Ok(reply) => {
                    self.away.remove(name);
                    let seen = self.seen.entry(name.clone()).or_default();
                    entries.extend(unseen(seen, &reply).into_iter().map(|entry| (name.clone(), entry)));
                    *seen = reply;
                }
                Err(error) if self.away.insert(name.clone()) => {
                    output.warn(format!("warning: the entries of {name} are missing: {}", error.what()));
                }
                Err(_) => {}
            }
        }
        entries.sort_by_key(|(_, entry)| entry.at_ms);
        entries
    }
}

/// Returns the entries of `reply` that are not in `seen`. Equal entries are counted.
fn unseen(seen: &[PluginLogEntry], reply: &[PluginLogEntry]) -> Vec<PluginLogEntry> {
    let mut counts = HashMap::<&PluginLogEntry, i32>::new();
    seen.iter().for_each(|entry| *counts.entry(entry).or_default() += 1);
    let mut is_new = |entry| {
        let count = counts.entry(entry).or_default();
        *count -= 1;
        *count < 0
    };
    reply.iter().filter(|entry| is_new(entry)).cloned().collect()
}

pub(super) async fn run(args: LogsArgs, global: &Global, output: Output) -> Result<Exit> {
    // Unlike the status, the topology needs no right, and it follows membership changes.
    let (clients, datacenters_away) = global.connect_to_each_datacenter(output).await?;
    let admin = clients[0].admin();
    let hash = hex::encode(&admin.plugin(&args.plugin).await?.hash);
    if let Some(keyspace) = &args.keyspace {
        admin.keyspace(keyspace).await?;
    }
    let mut reader = Reader { admin, hash, seen: BTreeMap::new(), away: BTreeSet::new() };
    loop {
        let topologies: Vec<_> = clients.iter().map(Client::topology).collect();
        let members: Vec<Member> = topologies.iter().flat_map(|it| it.members()).cloned().collect();
        let mut entries = reader.read(&members, output).await;
        entries.retain(|(_, entry)| args.keyspace.as_ref().is_none_or(|only| entry.keyspace == *only));
        if output.json && !args.follow {
            let entries: Vec<Value> = entries.iter().map(|(node, entry)| entry_json(node, entry)).collect();
            let json =
                || json!({ "entries": entries, "away": reader.away, "datacenters_away": datacenters_away });
            output.result(String::new, json)?;
        } else {
            for (node, entry) in &entries {
                output.result(|| entry_text(node, entry), || entry_json(node, entry))?;
            }
        }
        if !args.follow && entries.is_empty() {
            output.note("no log lines and no failed calls");
        }
        if !args.follow || output.is_stdout_lost() {
            return Ok(if reader.away.len() < members.len() { Exit::Ok } else { Exit::Error });
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}

fn entry_text(node: &str, entry: &PluginLogEntry) -> String {
    let PluginLogEntry { at_ms, level, keyspace, key, function, message, backtrace, input_id } = entry;
    let key = std::str::from_utf8(key).map_or_else(|_| hex::encode(key), |key| format!("{key:?}"));
    let frames: String = backtrace.iter().map(|name| format!("\n    in {name}")).collect();
    let replay = match input_id.as_str() {
        "" => String::new(),
        id => format!("\n    {}", super::replay_hint(id)),
    };
    format!("{} {node} {level} {keyspace} {key} {function}: {message}{frames}{replay}", time(*at_ms))
}

fn entry_json(node: &str, entry: &PluginLogEntry) -> Value {
    json!({
        "node": node,
        "at_ms": entry.at_ms,
        "level": entry.level,
        "keyspace": entry.keyspace,
        "key": bytes_json(&entry.key),
        "function": entry.function,
        "message": entry.message,
        "backtrace": entry.backtrace,
        "input_id": Some(&entry.input_id).filter(|id| !id.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn following_prints_each_entry_once_even_if_entries_are_equal() {
        let entries = |times: &[u64]| -> Vec<_> {
            times.iter().map(|&at_ms| PluginLogEntry { at_ms, ..PluginLogEntry::default() }).collect()
        };
        assert_eq!(unseen(&entries(&[1, 2, 2]), &entries(&[2, 2, 2, 3])), entries(&[2, 3]));
        assert_eq!(unseen(&entries(&[1, 2]), &[]), []);
    }
}
