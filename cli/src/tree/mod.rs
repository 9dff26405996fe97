//! `import` and `export`. The lossless form is in `jsonl`; the rest is the file tree: a directory tree in a keyspace, and back, checked byte for byte.
//!
//! ```text
//!  DIR ──▶ walk ──▶ put each file under prefix + path ──▶ manifest file, if one is wanted
//!                                                               │
//!                      list the keys of the keyspace ───────────┴──▶ get each ──▶ DIR
//! ```
//!
//! In: regular files of at most 1 MiB whose path is text of at most 256 bytes; all others are
//! reported and skipped. Out: the same bytes. Not kept: empty directories, modes, times, links.

mod claims;
mod export;
mod import;
mod index;
mod jsonl;
mod manifest;
mod paths;

use crate::{
    args::{Global, Write},
    failure::{Exit, Failure},
    input::is_dash,
    output::Output,
};
use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use merganser_client::{Error, Written};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// Files at the same time.
const CONCURRENCY_DEFAULT: u16 = 32;
/// Time for one file with all its retries: longer than most restarts take.
const FILE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// A directory of files, or a JSON Lines file that `export` wrote; `-` is standard input.
    #[arg(value_name = "PATH")]
    dir: PathBuf,
    /// Into which keyspace.
    #[arg(long)]
    keyspace: String,
    /// What each key begins with, before the path inside the directory.
    #[arg(long, default_value = "")]
    prefix: String,
    /// Store a file under its directory, with its name as the sort key: `scan KEYSPACE DIRECTORY` lists it.
    #[arg(long)]
    by_directory: bool,
    /// Append each acknowledged file, with its BLAKE3, to this file.
    #[arg(long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    /// Deprecated: also store a list of the imported files under this name, for `export --name`.
    #[arg(long, hide = true, value_parser = index::name, conflicts_with = "by_directory")]
    name: Option<String>,
    /// Deprecated: store no such list, which is the default.
    #[arg(long, hide = true)]
    no_index: bool,
    /// Do not look first whether a key is there already: faster, and in a keyspace that keeps
    /// siblings a second import makes some.
    #[arg(long)]
    blind: bool,
    /// JSON Lines: replace keys that hold something else [default: keep them, and fail]. Files of a directory always do.
    #[arg(long, conflicts_with = "blind")]
    overwrite: bool,
    /// Keys at the same time.
    #[arg(long, default_value_t = CONCURRENCY_DEFAULT, value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    #[command(flatten)]
    write: Write,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// A directory, made if it is not there; or a JSON Lines file, `-` for standard output.
    #[arg(value_name = "PATH")]
    dir: PathBuf,
    /// What to write [default: jsonl for `-` and for a name that ends in .jsonl or .ndjson, otherwise tree].
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// From which keyspace.
    #[arg(long)]
    keyspace: String,
    /// Cut this from the beginning of each key; keys without it are left out.
    #[arg(long, default_value = "")]
    prefix: String,
    /// The keys are as `import --by-directory` makes them: a directory, and a file name as the sort key.
    #[arg(long)]
    by_directory: bool,
    /// Do not fail because the files lack the sort keys or expiry of their keys.
    #[arg(long)]
    lossy: bool,
    /// Write what this file says that an import stored, each checked by its BLAKE3, instead of all keys that there are.
    #[arg(long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    /// Deprecated: write the files that `import --name` has listed under this name.
    #[arg(long, hide = true, value_parser = index::name, conflicts_with_all = ["manifest", "by_directory"])]
    name: Option<String>,
    /// Replace files that are there with other content.
    #[arg(long)]
    overwrite: bool,
    /// Also write what changed since it was imported. Without --manifest, changed values are always written.
    #[arg(long)]
    changed: bool,
    /// Keys at the same time.
    #[arg(long, default_value_t = CONCURRENCY_DEFAULT, value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    #[command(flatten)]
    read: crate::args::Read,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// A file for each key, with its value alone.
    Tree,
    /// JSON Lines, with binary keys, sort keys, content types, expiry and siblings.
    Jsonl,
}

pub(crate) async fn import(args: ImportArgs, global: &Global, output: Output) -> Result<Exit> {
    if !is_dash(&args.dir) {
        let found = std::fs::metadata(&args.dir);
        if found.with_context(|| format!("failed to read {}", args.dir.display()))?.is_dir() {
            return import::run(args, global, output).await;
        }
    }
    refuse_tree_flags(&[
        ("--prefix", !args.prefix.is_empty()),
        ("--by-directory", args.by_directory),
        ("--manifest", args.manifest.is_some()),
        ("--name", args.name.is_some()),
        ("--blind", args.blind),
    ])?;
    jsonl::import::run(args, global, output).await
}

pub(crate) async fn export(args: ExportArgs, global: &Global, output: Output) -> Result<Exit> {
    if args.format.unwrap_or_else(|| format_of(&args.dir)) == Format::Tree {
        return export::run(args, global, output).await;
    }
    refuse_tree_flags(&[
        ("--prefix", !args.prefix.is_empty()),
        ("--by-directory", args.by_directory),
        ("--manifest", args.manifest.is_some()),
        ("--name", args.name.is_some()),
        ("--lossy", args.lossy),
    ])?;
    jsonl::export::run(args, global, output).await
}

fn format_of(path: &Path) -> Format {
    let extension = path.extension().unwrap_or_default();
    let is_named = ["jsonl", "ndjson"].iter().any(|known| extension.eq_ignore_ascii_case(known));
    let is_stream = std::fs::metadata(path).is_ok_and(|it| !it.is_dir() && !it.is_file());
    if is_dash(path) || is_stream || (is_named && !path.is_dir()) { Format::Jsonl } else { Format::Tree }
}

fn refuse_tree_flags(flags: &[(&str, bool)]) -> Result<(), Failure> {
    match flags.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => {
            Err(Failure::usage(format!("{flag} is for a directory, not for JSON Lines"), "leave it out"))
        }
        None => Ok(()),
    }
}

/// A write counts as stored only when a node says so: one of unknown fate is sent once more, as the same write.
async fn confirmed(written: Result<Written, Error>) -> Result<Written, Error> {
    match written {
        Err(Error::Uncertain(facts)) => facts.retry().await,
        written => written,
    }
}

/// A client that does not give a file up before its time is over.
async fn patient(global: &Global) -> Result<merganser_client::Client> {
    let timeout = global.timeout.unwrap_or(FILE_TIMEOUT);
    let builder = global.builder()?.timeout(timeout).attempts_max(u32::MAX).pipelined(true);
    Ok(global.traced(builder.connect(global.addresses.iter()).await?))
}
