//! `backup restore`: creates keyspaces from a backup.

use super::nodes::Nodes;
use super::report::{counted, if_nodes_are_down, names, with_progress};
use super::store::LocationArgs;
use super::{Rate, open};
use crate::args::{self, Global};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use anyhow::Result;
use clap::Args;
use merganser_backup::{Manifest, Replicas, Restore, Restored, SavedKeyspace};
use serde_json::json;
use std::time::Duration;

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    at: LocationArgs,
    /// The number of the backup [default: the newest].
    #[arg(long)]
    id: Option<u64>,
    /// Restore only these keyspaces, separated by commas.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = args::list_item)]
    keyspace: Vec<String>,
    /// Give the one restored keyspace this name.
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Change the number of replicas in each datacenter. R and W then become a majority.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    n: Option<u32>,
    /// Postpone the expiry of every value that has one by this long, such as 7d.
    #[arg(long, value_name = "TIME", value_parser = args::duration)]
    extend_ttl: Option<Duration>,
    /// Wait for a majority of each key's replicas instead of all, to restore while a node is down.
    #[arg(long)]
    majority: bool,
    /// Attach plugins even if they fail their law check. Needs the operator right.
    #[arg(long)]
    allow_unlawful_plugin: bool,
    #[command(flatten)]
    rate: Rate,
}

impl RestoreArgs {
    fn plan<'a>(&'a self, manifest: &'a Manifest) -> Result<Vec<Restore<'a>>, Failure> {
        let names = names(manifest);
        if let Some(name) = self.keyspace.iter().find(|name| !names.contains(name)) {
            let what = format!("backup {} has no keyspace {name:?}", manifest.id);
            let hint = "`merganser backup list LOCATION` shows the keyspaces of each backup";
            return Err(Failure::new("not_found", what, hint).with_exit(Exit::NotFound));
        }
        let is_wanted =
            |saved: &&SavedKeyspace| self.keyspace.is_empty() || self.keyspace.contains(&saved.keyspace.name);
        let restore = |saved: &'a SavedKeyspace| Restore {
            manifest,
            saved,
            name: self.name.as_ref().unwrap_or(&saved.keyspace.name),
            n: self.n.unwrap_or(saved.keyspace.n),
            extend_ttl_ms: self.extend_ttl.map_or(0, |time| time.as_millis() as u64),
            replicas: if self.majority { Replicas::Majority } else { Replicas::All },
        };
        let plan: Vec<_> = manifest.keyspaces.iter().filter(is_wanted).map(restore).collect();
        if self.name.is_some() && plan.len() != 1 {
            return Err(Failure::usage("--as renames exactly one keyspace", "choose it with --keyspace"));
        }
        Ok(plan)
    }
}

/// Refuses names that are taken, before anything is changed. Keyspaces that an interrupted run of this
/// restore has finished are passed over, but a command that would restore nothing does not report success.
async fn check_names(nodes: &Nodes, plan: &[Restore<'_>]) -> Result<()> {
    let existing = nodes.backups.describe("").await?;
    let mut finished = 0;
    for restore in plan {
        let namesake =
            existing.iter().find(|it| it.keyspace.as_ref().is_some_and(|it| it.name == restore.name));
        let Some(namesake) = namesake else { continue };
        let is_ours = namesake.restored_from == restore.source();
        finished += 1;
        if !is_ours || finished == plan.len() {
            let origin = if is_ours { ", from an earlier restore of this backup" } else { "" };
            let what = format!("keyspace {} already exists{origin}; nothing was changed", restore.name);
            let hint = format!(
                "restore it under another name with --keyspace {} --as NAME",
                restore.saved.keyspace.name
            );
            return Err(Failure::new("already_exists", what, hint).into());
        }
    }
    Ok(())
}

pub(super) async fn run(args: RestoreArgs, global: &Global, output: Output) -> Result<Exit> {
    let repository = open(&args.at).await?;
    let id = repository.find(args.id).await?;
    let manifest = repository.manifest(id).await?;
    let plan = args.plan(&manifest)?;
    let mut nodes = Nodes::new(&global.connect().await?, args.rate.mb_per_s);
    nodes.allows_unlawful_plugin = args.allow_unlawful_plugin;
    check_names(&nodes, &plan).await?;
    let hint =
        format!("start the nodes that are down, or add --majority; the same command with --id {id} resumes");
    let mut keyspaces = Vec::new();
    for restore in &plan {
        let restored = with_progress(output, &repository.progress, repository.restore(&nodes, restore)).await;
        let restored = restored.map_err(|error| if_nodes_are_down(error, &hint))?;
        let (name, keys) = (restore.name, restore.saved.keys());
        let Restored { imported_keys, expired_keys } = restored.unwrap_or_default();
        output.note(match (restored, expired_keys) {
            (None, _) => format!("{name}: restored earlier, and left as it is"),
            (_, 0) => format!("{name}: {}", counted(keys, "key")),
            _ => {
                format!("{name}: {}, of which {expired_keys} expired; see --extend-ttl", counted(keys, "key"))
            }
        });
        keyspaces.push(json!({
            "name": name,
            "from": restore.saved.keyspace.name,
            "keys": keys,
            "imported_keys": imported_keys,
            "expired_keys": expired_keys,
            "restored_earlier": restored.is_none(),
        }));
    }
    output.result(
        || format!("restored {} from backup {id}", counted(plan.len() as u64, "keyspace")),
        || json!({ "id": id, "keyspaces": keyspaces }),
    )?;
    Ok(Exit::Ok)
}
