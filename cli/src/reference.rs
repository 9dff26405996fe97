//! `completions` and `manual`: the definition of the arguments, for shells and for `man`.
//!
//! In: the same clap definition that parses. Out: a script on stdout, pages in a directory. Absent: any text of
//! its own, so that neither can say anything but what the program does.

use crate::{args::Cli, failure::Exit, output::Output};
use anyhow::{Context, Result};
use clap::{Args, CommandFactory};
use clap_complete::Shell;
use serde_json::json;
use std::{fs, path::PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "For bash, now: source <(merganser completions bash)")]
pub(crate) struct CompletionsArgs {
    /// Which shell.
    shell: Shell,
}

#[derive(Debug, Args)]
#[command(after_help = "To read one: man -l DIR/merganser-put.1")]
pub(crate) struct ManualArgs {
    /// Where the pages go; made if missing.
    dir: PathBuf,
}

pub(crate) fn completions(args: &CompletionsArgs, output: Output) -> Result<Exit> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "merganser", &mut script);
    output.raw(&script)?;
    Ok(Exit::Ok)
}

pub(crate) fn manual(args: &ManualArgs, output: Output) -> Result<Exit> {
    let dir = args.dir.display();
    fs::create_dir_all(&args.dir).with_context(|| format!("failed to make {dir}"))?;
    clap_mangen::generate_to(Cli::command(), &args.dir)
        .with_context(|| format!("failed to write man pages to {dir}"))?;
    output.result(|| format!("man pages are in {dir}"), || json!({ "dir": dir.to_string() }))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
#[path = "reference_test.rs"]
mod reference_test;
