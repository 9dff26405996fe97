//! `import` and `export`, in several formats.
//!
//! The lossless JSON Lines format is in `jsonl`, and `records` reads CSV, JSON and the exports of other systems.
//! Both read a `source`, and `load` stores what they find. `documents` exports CSV and plain NDJSON, and shares
//! `file_export` and `target` with `jsonl`. The other modules implement the file tree format, which
//! copies a directory tree into a keyspace and back, and can verify it byte for byte:
//!
//! ```text
//!  DIR ──▶ walk ──▶ put each file under prefix + path ──▶ manifest file, if one is wanted
//!                                                               │
//!                      list the keys of the keyspace ───────────┴──▶ get each ──▶ DIR
//! ```
//!
//! Only regular files of at most 1 MiB, with a UTF-8 path of at most 256 bytes, are imported; all others are
//! reported and skipped. Empty directories, modes, timestamps and links are not preserved.

mod claims;
mod documents;
mod export;
mod export_format;
mod file_export;
mod import;
pub(crate) mod jsonl;
mod key_table;
mod lattice;
mod load;
mod manifest;
mod paths;
mod records;
mod source;
mod target;

use crate::{
    args::{Global, Write},
    failure::{Exit, Failure},
    input::is_dash,
    output::Output,
};
use anyhow::{Context as _, Result};
use clap::Args;
use export_format::Format;
use merganser_client::{Error, Written};
use std::{path::PathBuf, time::Duration};

/// The default number of keys that are transferred concurrently.
const CONCURRENCY_DEFAULT: u16 = 32;
/// The timeout for one file including its retries. It is longer than most node restarts.
const FILE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// A directory of files; a JSON Lines file that `export` wrote; or, with --key or --format, a file of records.
    /// A file may be compressed with gzip, and `-` is standard input.
    #[arg(value_name = "PATH")]
    dir: PathBuf,
    /// Further files of records, which are read in this order. With --format dynamodb, any path may be the
    /// directory of an export.
    #[arg(value_name = "MORE")]
    more: Vec<PathBuf>,
    /// The keyspace to import into.
    #[arg(long)]
    keyspace: String,
    /// A prefix for each key, placed before the file's path within the directory, or before a record's key.
    #[arg(long, default_value = "")]
    prefix: String,
    /// Use each file's directory as the key and its name as the sort key, so that `scan KEYSPACE DIRECTORY`
    /// lists it.
    #[arg(long)]
    by_directory: bool,
    /// Append each acknowledged file, with its BLAKE3 hash, to this manifest file.
    #[arg(long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    /// Do not read each key before writing it. This is faster, but a second import creates siblings in a
    /// keyspace that keeps them, and an lww or atomic keyspace loses the values that its keys had.
    #[arg(long)]
    blind: bool,
    /// Replace keys that hold a different value [default: keep them, and fail; merge into a replicated type].
    /// The files of a directory are always merged into a replicated type.
    #[arg(long, conflicts_with = "blind")]
    overwrite: bool,
    /// For a file: write nothing, but show the first records and count what an import would do.
    #[arg(long)]
    dry_run: bool,
    /// For a file: import it despite signs of missing or altered data, such as a page that names a further one
    /// [default: fail].
    #[arg(long)]
    accept_warnings: bool,
    /// For a file: of different records with the same key, keep the last [default: fail].
    #[arg(long)]
    last_wins: bool,
    /// Number of keys to import concurrently [default: 32 for a directory, 2000 for a file].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=4096))]
    concurrency: Option<u16>,
    #[command(flatten)]
    write: Write,
    #[command(flatten)]
    records: records::RecordArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// A directory, created if missing; or a file, with `-` for standard output.
    #[arg(value_name = "PATH")]
    dir: PathBuf,
    /// The output format [default: csv for a name that ends in .csv or .tsv; jsonl for .jsonl, .ndjson and `-`;
    /// otherwise tree].
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Compress the file with gzip [default: if the name ends in .gz].
    #[arg(long)]
    gzip: bool,
    /// The keyspace to export.
    #[arg(long)]
    keyspace: String,
    /// Export only keys with this prefix. In a directory, their paths lack it.
    #[arg(long, default_value = "")]
    prefix: String,
    /// Treat keys as `import --by-directory` creates them: a directory, with a file name as the sort key.
    #[arg(long)]
    by_directory: bool,
    /// Do not fail if an import could not restore everything, as when a directory lacks the sort keys, expiry
    /// times or content types.
    #[arg(long)]
    lossy: bool,
    /// Export only the files in this manifest from an import, and verify each against its BLAKE3 hash.
    #[arg(long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    /// Replace existing files that have different content.
    #[arg(long)]
    overwrite: bool,
    /// Also export values that have changed since the import. Without --manifest, changed values are always
    /// exported.
    #[arg(long)]
    changed: bool,
    /// Number of keys to export concurrently.
    #[arg(long, default_value_t = CONCURRENCY_DEFAULT, value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    #[command(flatten)]
    read: crate::args::Read,
    #[command(flatten)]
    documents: documents::DocumentArgs,
}

pub(crate) async fn import(args: ImportArgs, global: &Global, output: Output) -> Result<Exit> {
    let has_records = args.records.flags().iter().any(|(_, is_given)| *is_given);
    if !has_records && !args.more.is_empty() {
        let hint = "add --key FIELD or --format; import directories and exports of Merganser one at a time";
        return Err(Failure::usage("only files of records can be imported together", hint).into());
    }
    if !has_records && !is_dash(&args.dir) {
        let found = std::fs::metadata(&args.dir);
        if found.with_context(|| format!("failed to read {}", args.dir.display()))?.is_dir() {
            refuse_flags(
                &[
                    ("--dry-run", args.dry_run),
                    ("--accept-warnings", args.accept_warnings),
                    ("--last-wins", args.last_wins),
                ],
                "is for a file, not for a directory",
            )?;
            return import::run(args, global, output).await;
        }
    }
    refuse_flags(
        &[("--by-directory", args.by_directory), ("--manifest", args.manifest.is_some())],
        "is for a directory, not for a file",
    )?;
    if has_records {
        return records::run(args, global, output).await;
    }
    refuse_flags(
        &[("--prefix", !args.prefix.is_empty()), ("--blind", args.blind)],
        "is for a directory or a file of records, not for an export of Merganser",
    )?;
    jsonl::import::run(args, global, output).await
}

pub(crate) async fn export(mut args: ExportArgs, global: &Global, output: Output) -> Result<Exit> {
    let format = args.format.map_or_else(|| export_format::of(&args.dir), Ok)?;
    args.documents.check(format)?;
    if format == Format::Tree {
        refuse_flags(&[("--gzip", args.gzip)], "is for --format jsonl, csv or ndjson")?;
        return export::run(args, global, output).await;
    }
    refuse_flags(
        &[("--by-directory", args.by_directory), ("--manifest", args.manifest.is_some())],
        "is for a directory, not for a file",
    )?;
    args.gzip |= export_format::is_gzip(&args.dir);
    if format == Format::Jsonl {
        return jsonl::export::run(args, global, output).await;
    }
    refuse_flags(&[("--lossy", args.lossy)], "is for --format tree or jsonl")?;
    documents::run(args, format, global, output).await
}

fn refuse_flags(flags: &[(&str, bool)], why: &str) -> Result<(), Failure> {
    match flags.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => Err(Failure::usage(format!("{flag} {why}"), "leave it out")),
        None => Ok(()),
    }
}

/// Retries a write with an uncertain outcome once, as the same write, so that only acknowledged writes count
/// as stored.
async fn confirmed(written: Result<Written, Error>) -> Result<Written, Error> {
    match written {
        Err(Error::Uncertain(facts)) => facts.retry().await,
        written => written,
    }
}

/// Connects a client that keeps retrying each request until its timeout.
pub(crate) async fn connect_with_retries(global: &Global) -> Result<merganser_client::Client> {
    let timeout = global.timeout.unwrap_or(FILE_TIMEOUT);
    let builder = global.builder()?.timeout(timeout).attempts_max(u32::MAX).pipelined(true);
    Ok(global.traced(builder.connect(global.addresses.iter()).await?))
}
