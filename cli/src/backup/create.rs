//! `backup create`: backs up a running cluster, and says what the backup lacks.

use super::nodes::Nodes;
use super::report::{self, backup_json, contents, counted, with_progress};
use super::store::LocationArgs;
use super::{Rate, open, users};
use crate::args::{self, Global};
use crate::failure::{Exit, Failure};
use crate::output::{Output, size};
use anyhow::Result;
use clap::Args;
use merganser_backup::{CreateOptions, Created};
use merganser_client::proto::RecordBackupRequest;

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    at: LocationArgs,
    /// Back up only these keyspaces, separated by commas. Use one location for each selection.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = args::list_item)]
    keyspace: Vec<String>,
    /// Do not count this as the cluster's last backup, so that it cannot hide a broken schedule from the alert.
    #[arg(long)]
    skip_metric: bool,
    /// Upload every key, so that this backup shares no object with earlier ones.
    #[arg(long)]
    full: bool,
    /// Read every object that this backup reuses, and upload damaged parts again [default: an eighth of them,
    /// in turn].
    #[arg(long)]
    verify: bool,
    /// Read only the copies in one datacenter (see --datacenter), at LOCAL_QUORUM. This works while others are
    /// unreachable, and lacks their writes that have not arrived.
    #[arg(long)]
    local: bool,
    /// Accept a store without conditional writes. Two backups must then never run at once.
    #[arg(long)]
    single_writer: bool,
    #[command(flatten)]
    rate: Rate,
}

/// Warns of the keyspaces that have no copies in the datacenter. Fails if one of them is `wanted` by name.
async fn check_left_out(datacenter: &str, nodes: &Nodes, wanted: &[String], output: Output) -> Result<()> {
    for name in nodes.left_out().await? {
        let what = format!("keyspace {name} has no copies in {datacenter}");
        if wanted.contains(&name) {
            return Err(Failure::usage(what, "name another --datacenter, or leave out --local").into());
        }
        if wanted.is_empty() {
            output.warn(format_args!("warning: {what}, and is not saved"));
        }
    }
    Ok(())
}

pub(super) async fn run(args: CreateArgs, global: &Global, output: Output) -> Result<Exit> {
    let client = global.connect().await?;
    let (mut nodes, topology) = (Nodes::new(&client, args.rate.mb_per_s), client.topology());
    if args.local {
        nodes.local = Some(topology.clone());
        check_left_out(topology.datacenter(), &nodes, &args.keyspace, output).await?;
    }
    args.at.create()?;
    let repository = open(&args.at).await?;
    let mut restoring = Vec::new();
    if args.keyspace.is_empty() {
        restoring.extend(client.admin().restoring_keyspaces().await?.into_iter().map(|it| it.name));
    }
    let options = CreateOptions {
        keyspaces: args.keyspace,
        is_full: args.full,
        rereads_all: args.verify,
        restoring,
        users: users::read(&client.admin(), output).await,
        is_single_writer: args.single_writer,
        pending_hints: nodes.pending_hints().await,
        datacenter: args.local.then(|| topology.datacenter().into()),
    };
    let created = with_progress(output, &repository.progress, repository.create(&nodes, &options)).await;
    let hint = match !args.local && topology.other_datacenters().next().is_some() {
        true => "start the nodes that are down, or pass --local to read only one datacenter",
        false => "start the nodes that are down, and run the command again",
    };
    let created = created.map_err(|error| report::if_nodes_are_down(error, hint))?;
    warn_of_gaps(&created, &options, output);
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
    json["earlier_damage"] = earlier_damage.iter().map(ToString::to_string).collect();
    let errors = failures.into_iter().map(|error| report::if_nodes_are_down(error, hint));
    let exit = report::add_failures(manifest.failed.iter().cloned().zip(errors).collect(), &mut json, output);
    let text = || {
        format!("created backup {}: {}; uploaded {}", manifest.id, contents(&manifest), size(uploaded_bytes))
    };
    output.result(text, || json)?;
    Ok(exit)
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
    for name in &options.restoring {
        output.warn(format_args!(
            "warning: keyspace {name} was not read, because its restore has not finished"
        ));
    }
    manifest.keyspaces.iter().for_each(|saved| report::warn_if_older(saved, output));
    for damage in earlier_damage {
        output.warn(format_args!("warning: in the previous backup, {damage}; this backup does not use it"));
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
