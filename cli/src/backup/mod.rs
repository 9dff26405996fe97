//! `backup`: creates, lists, verifies, prunes and restores backups.
//!
//! The decisions are in the `backup` crate. `store` and `nodes` do its I/O.

mod codec;
mod create;
mod nodes;
mod parts;
mod placement;
mod report;
mod restore;
mod restore_keys;
mod s3;
mod salvage;
mod store;
mod users;

use crate::args::{self, Global};
use crate::failure::{Exit, describe};
use crate::output::{Output, size, table};
use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args, Subcommand};
use merganser_backup::{Error, Manifest, Part, Repository, Retention};
use report::{backup_json, contents, counted, labels, origin, totals, with_progress};
use serde_json::json;
use std::time::{Duration, UNIX_EPOCH};
use store::{LocationArgs, Objects};

const SINGLE_WRITER_HINT: &str = "use a store with conditional writes; a backup without --part can instead pass \
    --single-writer, if no other runs at the same time";

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Back up a running cluster. Uploads the keys that changed since the last backup at the location.
    Create(create::CreateArgs),
    /// List the backups at a location.
    List(LocationArgs),
    /// Read a backup completely and check it, without a cluster.
    Verify(VerifyArgs),
    /// Remove old backups. The newest always stays, as does each cluster's last one of a keyspace that was not dropped.
    Prune(PruneArgs),
    /// Create keyspaces from a backup. Repeat the command to resume after an interruption.
    Restore(restore::RestoreArgs),
    /// Bring one key, a partition or a prefix back into a live keyspace. Without --yes, only show what would change.
    RestoreKeys(restore_keys::RestoreKeysArgs),
    /// Add the users of a backup, with their rights but no access tokens. Without --yes, only show them.
    RestoreUsers(users::RestoreUsersArgs),
}

#[derive(Debug, Args)]
struct Rate {
    /// Exchange at most this many MiB per second with the cluster. This replaces the nodes' own throttling, so a
    /// high rate can delay clients.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    mb_per_s: Option<u32>,
}

#[derive(Debug, Args)]
struct VerifyArgs {
    #[command(flatten)]
    at: LocationArgs,
    /// The number of the backup [default: the newest].
    #[arg(long)]
    id: Option<u64>,
    /// Verify every backup.
    #[arg(long, conflicts_with = "id")]
    all: bool,
    /// Verify only one of up to 256 parts, counted from 0: four processes use 0/4 to 3/4.
    #[arg(long, value_name = "INDEX/COUNT", value_parser = parts::parse, requires = "id", conflicts_with = "all", help_heading = "Work in parts")]
    part: Option<Part>,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("retention").required(true).multiple(true)))]
struct PruneArgs {
    #[command(flatten)]
    at: LocationArgs,
    /// Keep this many of the newest backups.
    #[arg(long, value_name = "N", group = "retention", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Keep all backups that are younger than this, such as 30d.
    #[arg(long, value_name = "TIME", group = "retention", value_parser = args::duration)]
    keep_within: Option<Duration>,
    /// Do not keep a backup for being the last one that has these keyspaces, separated by commas. @users
    /// stands for the users, and @N for all that backup N has.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = args::list_item)]
    forget: Vec<String>,
    /// Do nothing unless the newest backup is that of this job, so that each part can be followed by a prune.
    #[arg(long, value_name = "NAME")]
    after_job: Option<String>,
    /// Only show what would be removed.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(args: BackupArgs, global: &Global, output: Output) -> Result<Exit> {
    let done = match args.action {
        Action::Create(args) => create::run(args, global, output).await,
        Action::List(at) => list(at, output).await,
        Action::Verify(args) => verify(args, output).await,
        Action::Prune(args) => prune(args, output).await,
        Action::Restore(args) => restore::run(args, global, output).await,
        Action::RestoreKeys(args) => restore_keys::run(args, global, output).await,
        Action::RestoreUsers(args) => users::restore(args, global, output).await,
    };
    done.map_err(report::explain)
}

async fn open(at: &LocationArgs) -> Result<Repository<Objects>> {
    Ok(Repository::new(at.open().await?, codec::CODEC))
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

/// Prints a table of the backups that `read` returns, and the errors of those that are damaged.
async fn show_each(
    repository: &Repository<Objects>,
    output: Output,
    read: impl AsyncFn(u64) -> Result<Manifest, Error>,
) -> Result<Exit> {
    let (mut rows, mut backups, mut exit) = (Vec::new(), Vec::new(), Exit::Ok);
    for id in repository.ids().await? {
        match read(id).await {
            Ok(manifest) => {
                let ((keys, bytes), began) = (totals(&manifest), crate::output::time(manifest.began_ms));
                let added = size(manifest.added_bytes());
                let keyspaces = labels(&manifest).join(", ") + &origin(&manifest);
                rows.push(vec![id.to_string(), began, keys.to_string(), size(bytes), added, keyspaces]);
                backups.push(backup_json(&manifest));
            }
            Err(error @ Error::Failed(..)) => return Err(error.into()),
            Err(error) => {
                let is_salvageable = error.is_damage() && repository.manifest(id).await.is_ok();
                let report = describe(&report::explain(error.into()));
                output.note(match is_salvageable {
                    true => format!(
                        "backup {id} is damaged: {}\n  next: `merganser backup restore LOCATION --id {id} --salvage` \
                         restores its undamaged keys",
                        report.message
                    ),
                    false => format!("backup {id} cannot be restored: {}", report.message),
                });
                let error = &report.json()["error"];
                backups.push(json!({ "id": id, "error": error, "salvageable": is_salvageable }));
                exit = Exit::Error;
            }
        }
    }
    let header = ["id", "began", "keys", "size", "added", "keyspaces"];
    output.result(|| table(&header, rows), || json!({ "backups": backups }))?;
    Ok(exit)
}

async fn list(at: LocationArgs, output: Output) -> Result<Exit> {
    let repository = open(&at).await?;
    show_each(&repository, output, async |id| repository.manifest(id).await).await
}

async fn verify(args: VerifyArgs, output: Output) -> Result<Exit> {
    let repository = open(&args.at).await?;
    let id = repository.find(args.id).await?;
    let part = args.part.unwrap_or(Part::WHOLE);
    let verify = async |id| {
        with_progress(output, &repository.progress, repository.verify_part(id, part, |_, _, _| {})).await
    };
    if args.all {
        let exit = show_each(&repository, output, verify).await?;
        output.note("the backups in the table are intact");
        return Ok(exit);
    }
    let manifest = verify(id).await.with_context(|| format!("backup {id}"))?;
    output.result(
        || match args.part {
            Some(Part { index, count }) => format!("part {index}/{count} of backup {id} is intact"),
            None => format!("backup {id} is intact: {}", contents(&manifest)),
        },
        || json!({ "backups": [backup_json(&manifest)] }),
    )?;
    Ok(Exit::Ok)
}

async fn prune(args: PruneArgs, output: Output) -> Result<Exit> {
    let repository = open(&args.at).await?;
    if let Some(job) = &args.after_job {
        let ids = repository.ids().await?;
        let newest = match ids.last() {
            Some(id) => Some(repository.manifest(*id).await?),
            None => None,
        };
        let is_due = newest.is_some_and(|it| it.job == args.after_job && it.failed.is_empty());
        if !is_due {
            output.result(
                || format!("removed nothing, because the newest backup is not a whole one of job {job}"),
                || json!({ "removed": [], "kept": ids, "freed_bytes": 0, "dry_run": args.dry_run }),
            )?;
            return Ok(Exit::Ok);
        }
    }
    let since_ms = args.keep_within.map(|age| now_ms().saturating_sub(age.as_millis() as u64));
    let retention = Retention { count: args.keep.unwrap_or(1) as usize, since_ms, forgotten: args.forget };
    let plan = repository.plan_prune(retention).await.context("nothing was removed")?;
    if !args.dry_run {
        with_progress(output, &repository.progress, repository.prune(&plan)).await?;
        let newest = plan.kept.last().copied().unwrap_or(0);
        args.at.remove_leftovers(newest).context("failed to remove partly written files")?;
    }
    for id in &plan.pinned {
        output.warn(format_args!(
            "warning: backup {id} stays for an unfinished restore in parts; if that was abandoned, delete \
             meta/pins/{id:010} at the location"
        ));
    }
    for (id, names) in &plan.last_copies {
        let names = names.join(",");
        output.warn(format_args!(
            "note: backup {id} stays, because it may be its cluster's last one of {names}; --forget @{id} gives that up"
        ));
    }
    let verb = if args.dry_run { "would remove" } else { "removed" };
    let removed = counted(plan.removed.len() as u64, "backup");
    let kept = plan.kept.len() - plan.pinned.len() - plan.last_copies.len();
    output.result(
        || format!("{verb} {removed} and {}, leaving the newest {kept}", size(plan.freed_bytes)),
        || json!({ "removed": plan.removed, "kept": plan.kept, "freed_bytes": plan.freed_bytes, "dry_run": args.dry_run }),
    )?;
    Ok(Exit::Ok)
}
