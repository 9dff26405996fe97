//! `backup create`: backs up a running cluster, and says what the backup lacks.

use super::nodes::{Nodes, settings};
use super::parts::{JobArgs, NODES_DOWN_HINT, job_json};
use super::report::{self, backup_json, contents, counted, with_progress};
use super::store::LocationArgs;
use super::{Rate, open, users};
use crate::args::{self, Global};
use crate::failure::{Exit, Failure};
use crate::output::{Output, size};
use anyhow::{Context as _, Result};
use clap::Args;
use merganser_backup::{Cluster as _, CreateOptions, Created, Error, Job, Manifest, Outcome, Progress};
use merganser_client::proto::RecordBackupRequest;
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    at: LocationArgs,
    /// Back up only these keyspaces, separated by commas. Use one location for each selection.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = args::list_item)]
    keyspace: Vec<String>,
    /// Use a location although its newest backup is of another cluster, or has keyspaces that --keyspace leaves
    /// out.
    #[arg(long)]
    take_over: bool,
    /// Do not count this as the keyspaces' last backup, so that it cannot hide a broken schedule from the alert.
    #[arg(long)]
    skip_metric: bool,
    /// Upload every key, so that this backup shares no object with earlier ones.
    #[arg(long)]
    full: bool,
    /// Read every object that this backup reuses, and upload damaged parts again [default: an eighth of them,
    /// in turn].
    #[arg(long)]
    verify: bool,
    /// Read none of the values that this backup reuses. This suits frequent backups, if some others use --verify.
    #[arg(long, conflicts_with = "verify")]
    no_verify: bool,
    /// Read only the copies in one datacenter (see --datacenter), at LOCAL_QUORUM. This works while others are
    /// unreachable, and lacks their writes that have not arrived.
    #[arg(long)]
    local: bool,
    /// Accept a store without conditional writes. Two backups must then never run at once.
    #[arg(long, conflicts_with = "part")]
    single_writer: bool,
    #[command(flatten)]
    parts: JobArgs,
    /// Succeed if the job has already created its backup. For schedulers that repeat parts, but never a job's name.
    #[arg(long, requires = "part", help_heading = "Work in parts")]
    if_absent: bool,
    #[command(flatten)]
    rate: Rate,
}

/// Warns of the keyspaces that have no copies in the datacenter. Fails if one of them is `wanted` by name.
fn check_left_out(datacenter: &str, left_out: &[String], wanted: &[String], output: Output) -> Result<()> {
    for name in left_out {
        let what = format!("keyspace {name} has no copies in {datacenter}");
        if wanted.contains(name) {
            return Err(Failure::usage(what, "name another --datacenter, or leave out --local").into());
        }
        if wanted.is_empty() {
            output.warn(format_args!("warning: {what}, and is not read"));
        }
    }
    Ok(())
}

pub(super) async fn run(args: CreateArgs, global: &Global, output: Output) -> Result<Exit> {
    let client = global.connect().await?;
    let (mut nodes, topology) = (Nodes::new(&client, args.rate.mb_per_s), client.topology());
    let mut elsewhere = Vec::new();
    if args.local {
        nodes.local = Some(topology.clone());
        elsewhere = nodes.left_out().await?;
        check_left_out(topology.datacenter(), &elsewhere, &args.keyspace, output)?;
    }
    args.at.create()?;
    let repository = open(&args.at).await?;
    let restoring = client.admin().restoring_keyspaces().await?.into_iter().map(|it| it.name).collect();
    let disks = nodes.backups.disks().await?;
    if disks.is_empty() {
        // A node that does not name its cluster has no default conflict logs either.
        nodes.settings_version = 0;
    }
    let options = CreateOptions {
        keyspaces: args.keyspace,
        is_full: args.full,
        rereads_all: args.verify,
        rereads_none: args.no_verify,
        restoring,
        elsewhere,
        disks,
        takes_over: args.take_over,
        users: users::read(&client.admin(), output).await.context("failed to list the users")?,
        is_single_writer: args.single_writer,
        pending_hints: nodes.pending_hints().await,
        datacenter: args.local.then(|| topology.datacenter().into()),
    };
    let hint = match !args.local && topology.other_datacenters().next().is_some() {
        true => "start the nodes that are down, or pass --local to read only one datacenter",
        false => NODES_DOWN_HINT,
    };
    let (job, progress) = (args.parts.job(), &repository.progress);
    let with_hint = |error: Error| report::if_nodes_are_down(error, hint);
    let created = match job {
        None => {
            with_progress(output, progress, repository.create(&nodes, &options)).await.map_err(with_hint)?
        }
        Some(job) => {
            let work =
                repository.create_part(&nodes, &options, job, |damage| warn_of_damage(&damage, output));
            let outcome = match with_progress(output, progress, work).await {
                Err(Error::JobFinished(..)) if args.if_absent => Outcome::FinishedEarlier,
                outcome => outcome.map_err(with_hint)?,
            };
            match outcome {
                Outcome::Finished(created) => created,
                Outcome::Awaits(parts) => {
                    return show_part(job, &parts, progress, output);
                }
                Outcome::FinishedEarlier => {
                    return show_part(job, &[], progress, output);
                }
            }
        }
    };
    warn_of_gaps(&created, &options, output);
    if options.keyspaces.is_empty() {
        warn_of_new_keyspaces(&nodes, &created.manifest, output).await;
    }
    let Created { manifest, failures, earlier_damage, .. } = created;

    let read = manifest.keyspaces.iter().filter(|saved| saved.kept_from.is_none());
    let record = RecordBackupRequest {
        id: manifest.id,
        keyspaces: read.map(|saved| saved.keyspace.name.clone()).collect(),
        partial: !failures.is_empty() || args.skip_metric,
    };
    if let Err(error) = nodes.backups.record(record).await {
        output
            .warn(format_args!("warning: the cluster's metrics will not show this backup: {}", error.what()));
    }

    let uploaded_bytes = repository.progress.uploaded_bytes.get();
    let mut json = backup_json(&manifest);
    json["uploaded_bytes"] = uploaded_bytes.into();
    add_listings(progress, &mut json, output);
    json["earlier_damage"] = earlier_damage.iter().map(ToString::to_string).collect();
    if let Some(job) = job {
        json["job"] = job_json(job);
        json["complete"] = true.into();
        json["awaited_parts"] = json!([]);
    }
    let errors = failures.into_iter().map(with_hint);
    let exit = report::add_failures(manifest.failed.iter().cloned().zip(errors).collect(), &mut json, output);
    let text = || {
        format!("created backup {}: {}; uploaded {}", manifest.id, contents(&manifest), size(uploaded_bytes))
    };
    output.result(text, || json)?;
    Ok(exit)
}

/// Prints the result of a part that did not commit the backup itself.
fn show_part(job: Job<'_>, awaited: &[u32], progress: &Progress, output: Output) -> Result<Exit> {
    let uploaded_bytes = progress.uploaded_bytes.get();
    let text = match awaited {
        [] => format!("job {} has created its backup", job.name),
        _ => format!("saved part {}; the backup still needs the parts {awaited:?}", job.part.index),
    };
    let mut json = json!({
        "job": job_json(job),
        "complete": awaited.is_empty(),
        "awaited_parts": awaited,
        "uploaded_bytes": uploaded_bytes,
    });
    add_listings(progress, &mut json, output);
    output.result(|| format!("{text}; uploaded {}", size(uploaded_bytes)), || json)?;
    Ok(Exit::Ok)
}

/// Says how many keys this process listed, and where the change logs could not be used.
fn add_listings(progress: &Progress, json: &mut Value, output: Output) {
    let mut listings = Vec::new();
    for (name, (keyspace, reason)) in progress.full_listings.take() {
        // Most keyspaces have no feed, and a scheduled backup should not remark on each of them.
        if settings(&keyspace).is_ok_and(|it| it.change_feed_ms.unwrap_or(0) > 0) {
            output.note(format_args!("note: all keys of {name} were listed, because {reason}"));
        }
        listings.push(json!({ "keyspace": name, "reason": reason }));
    }
    json["listed_keys"] = progress.listed_keys.get().into();
    json["full_listings"] = listings.into();
}

fn warn_of_damage(damage: &Error, output: Output) {
    output.warn(format_args!("warning: in the previous backup, {damage}; this backup does not use it"));
}

/// Names the keyspaces that a backup of all keyspaces lacks because they are younger than its plan.
async fn warn_of_new_keyspaces(nodes: &Nodes, manifest: &Manifest, output: Output) {
    match nodes.describe(None).await {
        Ok(keyspaces) => {
            for name in keyspaces.iter().map(|keyspace| &keyspace.name) {
                if manifest.keyspace(name).is_none() && !manifest.failed.contains(name) {
                    output.warn(format_args!(
                        "warning: keyspace {name} was created after the backup began, and is not saved"
                    ));
                }
            }
        }
        Err(error) => output
            .warn(format_args!("warning: failed to look for keyspaces that were created meanwhile: {error}")),
    }
}

/// Says what a backup lacks although reading it did not fail, and what damage it found.
fn warn_of_gaps(created: &Created, options: &CreateOptions, output: Output) {
    let Created { manifest, dropped, gone, earlier_damage, .. } = created;
    for name in dropped {
        output.warn(format_args!("warning: keyspace {name} was dropped meanwhile, and is not saved"));
    }
    for name in gone {
        output
            .warn(format_args!("warning: keyspace {name} is in the previous backup, but not in the cluster"));
    }
    for name in options.restoring.iter().filter(|_| options.keyspaces.is_empty()) {
        output.warn(format_args!(
            "warning: keyspace {name} was not read, because its restore has not finished"
        ));
    }
    manifest.keyspaces.iter().for_each(|saved| report::warn_if_older(saved, output));
    for damage in earlier_damage {
        warn_of_damage(damage, output);
    }
    let is_local = options.datacenter.is_some();
    if !is_local && manifest.keyspaces.iter().any(|saved| saved.replicas_read < saved.keyspace.n) {
        output.note(
            "note: not all replicas answered, but enough to see every write that W primaries acknowledged",
        );
    }
    if let Some(hints) = manifest.pending_hints.filter(|hints| *hints > 0) {
        let hints = counted(hints, "hint");
        output.note(format_args!(
            "note: {hints} awaited replay; writes that only fallback replicas hold are not saved"
        ));
    }
}
