//! `backup restore`: creates keyspaces from a backup.

use super::nodes::{self, Nodes};
use super::parts::{self, JobArgs};
use super::report::{self, counted, if_nodes_are_down, with_progress};
use super::salvage::Losses;
use super::store::LocationArgs;
use super::users::ProtectionArgs;
use super::{Rate, open, placement};
use crate::args::{self, Global, PerDatacenter};
use crate::failure::{Exit, Failure, describe};
use crate::output::{Output, copies_json, copies_text};
use anyhow::{Context as _, Result};
use clap::Args;
use merganser_backup::{Job, Loss, Manifest, Replicas, Restore, Restored, Salvage, SavedKeyspace};
use merganser_client::Topology;
use merganser_client::proto::Copies;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::time::Duration;

/// The codes of errors that the remaining keyspaces would meet too, each after a long wait.
const FATAL_CODES: [&str; 3] = ["unavailable", "backup_store", "backup_credentials"];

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
    /// Change the number of replicas in each of a keyspace's datacenters. R and W then become a majority.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    n: Option<u32>,
    /// Choose the datacenters and their numbers of replicas, such as eu=3,us=2 [default: as they were].
    #[arg(long, value_name = "DC=N", conflicts_with = "n", value_parser = args::per_datacenter)]
    copies: Option<PerDatacenter>,
    /// Go on if the backup is damaged or lacks a keyspace: restore the other keys, list what is lost, and exit
    /// with 1.
    #[arg(long)]
    pub(super) salvage: bool,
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
    protection: ProtectionArgs,
    #[command(flatten)]
    parts: JobArgs,
    /// Run the second round of a restore in parts, once all parts are imported. The last part opens the keyspaces.
    #[arg(long, requires = "part", help_heading = "Work in parts")]
    pub(super) compare: bool,
    #[command(flatten)]
    rate: Rate,
}

impl RestoreArgs {
    fn select<'a>(&self, manifest: &'a Manifest) -> Result<Vec<&'a SavedKeyspace>, Failure> {
        for name in &self.keyspace {
            report::find_keyspace(manifest, name)?;
        }
        if let Some(name) =
            report::lacking(manifest).next().filter(|_| self.keyspace.is_empty() && !self.salvage)
        {
            return Err(lacks(
                manifest,
                name,
                "restore the others with --salvage, or choose another backup with --id",
            ));
        }
        let mut selected = Vec::from_iter(&manifest.keyspaces);
        selected.retain(|saved| self.keyspace.is_empty() || self.keyspace.contains(&saved.keyspace.name));
        if self.name.is_some() && selected.len() != 1 {
            return Err(Failure::usage("--as renames exactly one keyspace", "choose it with --keyspace"));
        }
        Ok(selected)
    }

    /// Returns the copies that a keyspace gets, and warns if they are not the saved or requested ones.
    fn place(
        &self,
        saved: &SavedKeyspace,
        topology: &Topology,
        output: Output,
    ) -> Result<Vec<Copies>, Failure> {
        let datacenters = placement::datacenters(topology);
        if let Some(chosen) = self.copies.as_ref().map(PerDatacenter::to_proto) {
            return placement::check(&chosen, &datacenters).map(|()| chosen);
        }
        let mut wanted = crate::keyspace::copies(&nodes::settings(&saved.keyspace)?);
        for copies in &mut wanted {
            copies.n = self.n.unwrap_or(copies.n);
        }
        let placed = placement::place(&wanted, &datacenters)?;
        if placed != wanted {
            let (name, wanted, placed) = (&saved.keyspace.name, copies_text(&wanted), copies_text(&placed));
            output.warn(format_args!(
                "warning: keyspace {name} gets the copies {placed}, because this cluster lacks the nodes for {wanted}"
            ));
        }
        Ok(placed)
    }

    /// Returns the advice for a restore of backup `id` that lacks replicas.
    fn hint(&self, id: u64, topology: &Topology) -> String {
        let mut hint =
            format!("start the nodes that are down, and resume with the same command and --id {id}");
        if !self.majority {
            hint += "; with --majority, a majority in each datacenter is enough";
        }
        if topology.other_datacenters().next().is_some() {
            hint += "; to leave a datacenter out, drop the unfinished keyspace and restore it with --copies";
        }
        hint
    }
}

fn lacks(manifest: &Manifest, name: &str, hint: &'static str) -> Failure {
    let what = format!("backup {} lacks keyspace {name}, which it failed to read", manifest.id);
    Failure::new("restore_incomplete", what, hint)
}

/// Refuses names that are taken, before anything is changed. Keyspaces that an interrupted run of this
/// restore has finished are passed over, but a command that would restore nothing does not report success.
async fn check_names(nodes: &Nodes, plan: &[Restore<'_>], job: Option<Job<'_>>) -> Result<()> {
    let existing = nodes.backups.describe("").await?;
    let mut finished = 0;
    for restore in plan {
        let namesake =
            existing.iter().find(|it| it.keyspace.as_ref().is_some_and(|it| it.name == restore.name));
        let Some(namesake) = namesake else { continue };
        if job.is_some_and(|job| namesake.restored_from == restore.source_of_job(job.name)) {
            continue;
        }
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
    let job = args.parts.job();
    if job.is_some() && args.id.is_none() {
        return Err(Failure::usage("all parts must restore the same backup", "name it with --id").into());
    }
    let repository = open(&args.at).await?;
    let id = repository.find(args.id).await?;
    let manifest = repository.manifest(id).await?;
    let selected = args.select(&manifest)?;
    let client = global.connect().await?;
    let (mut nodes, topology) = (Nodes::new(&client, args.rate.mb_per_s), client.topology());
    nodes.allows_unlawful_plugin = args.allow_unlawful_plugin;
    let (mut plan, chosen_copies) = (Vec::new(), args.copies.as_ref().map(ToString::to_string));
    for saved in selected {
        let name = args.name.as_ref().unwrap_or(&saved.keyspace.name);
        let copies = args.place(saved, &topology, output).with_context(|| format!("keyspace {name}"))?;
        plan.push(Restore {
            manifest: &manifest,
            saved,
            name,
            n: placement::most(&copies),
            copies: chosen_copies.as_deref(),
            extend_ttl_ms: args.extend_ttl.map_or(0, |time| time.as_millis() as u64),
            replicas: if args.majority { Replicas::Majority } else { Replicas::All },
        });
        nodes.copies.insert(name.clone(), copies);
        report::warn_if_older(saved, output);
    }
    check_names(&nodes, &plan, job).await?;
    args.protection.check(&repository, &manifest, &client.admin()).await?;
    let mut failures: Vec<(String, anyhow::Error)> = Vec::new();
    // A part of the first round must be able to succeed.
    if args.keyspace.is_empty() && (job.is_none() || args.compare) {
        for name in report::lacking(&manifest) {
            let failure = lacks(&manifest, name, "restore it from another backup with --id and --keyspace");
            failures.push((name.clone(), failure.into()));
        }
    }
    if let Some(job) = job {
        return parts::restore(&repository, &nodes, &plan, job, &args, failures, output).await;
    }

    let mut keyspaces = Vec::new();
    for restore in &plan {
        let (name, losses) = (restore.name, RefCell::new(Losses::default()));
        let on_loss = |loss: Loss| losses.borrow_mut().add(name, loss, output);
        let salvage: Salvage = if args.salvage { Some(&on_loss) } else { None };
        let work = async {
            match repository.restore(&nodes, restore, salvage).await? {
                Some(restored) => Ok(Outcome::Now(restored)),
                None => {
                    repository.count_restored(&nodes, restore).await.map(|keys| Outcome::Earlier { keys })
                }
            }
        };
        match with_progress(output, &repository.progress, work).await {
            Ok(outcome) => {
                let (mut losses, mut json) = (losses.take(), show(restore, outcome, output));
                json["copies"] = copies_json(&nodes.copies[name]);
                // What an earlier restore lost is not known any more.
                json["lost"] = Value::Null;
                if let Outcome::Now(restored) = outcome {
                    losses.count_unnamed(restore.saved.keys(), restored.keys);
                    json["lost"] = losses.json();
                }
                keyspaces.push(json);
                let failure = losses.failure("the keyspace is open, but");
                failures.extend(failure.map(|failure| (name.to_owned(), failure.into())));
            }
            Err(error) => {
                let error = if_nodes_are_down(error, &args.hint(id, &topology));
                if plan.len() == 1 || FATAL_CODES.contains(&describe(&error).code) {
                    report::add_failures(failures, &mut json!({}), output);
                    return Err(error);
                }
                failures.push((name.to_owned(), error));
            }
        }
    }
    let text = format!("restored {} from backup {id}", counted(keyspaces.len() as u64, "keyspace"));
    let mut json = json!({ "id": id, "keyspaces": keyspaces });
    let exit = report::add_failures(failures, &mut json, output);
    output.result(|| text, || json)?;
    Ok(exit)
}

/// When a keyspace was restored.
#[derive(Clone, Copy)]
enum Outcome {
    Now(Restored),
    /// An earlier run of the command finished it, and it now has this many keys.
    Earlier {
        keys: u64,
    },
}

/// Prints the outcome for one keyspace, and returns it as JSON.
fn show(restore: &Restore<'_>, outcome: Outcome, output: Output) -> Value {
    let (Restored { keys, imported_keys, expired_keys, .. }, is_earlier) = match outcome {
        Outcome::Now(restored) => (restored, false),
        Outcome::Earlier { keys } => (Restored { keys, ..Restored::default() }, true),
    };
    let (name, count) = (restore.name, counted(keys, "key"));
    output.note(if is_earlier {
        let saved = restore.saved.keys();
        format!("{name}: restored earlier, and left as it is; it has {count}, and the backup lists {saved}")
    } else if expired_keys == 0 {
        format!("{name}: {count}")
    } else {
        format!("{name}: {count}, of which {expired_keys} expired; see --extend-ttl")
    });
    json!({
        "name": name,
        "from": restore.saved.keyspace.name,
        "keys": keys,
        "imported_keys": imported_keys,
        "expired_keys": expired_keys,
        "restored_earlier": is_earlier,
    })
}
