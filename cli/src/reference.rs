//! `completions` and `manual`: generate shell completion scripts and man pages.
//!
//! Both come from the clap definition that parses the arguments and have no text of their own, so they always
//! match the program.

use crate::{failure::Exit, output::Output};
use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_complete::Shell;
use serde_json::json;
use std::{fs, path::PathBuf};

#[derive(Debug, Args)]
#[command(
    after_help = "To enable completion in the current bash session: source <(merganser completions bash)"
)]
pub(crate) struct CompletionsArgs {
    /// The shell to generate the script for.
    shell: Shell,
}

#[derive(Debug, Args)]
#[command(after_help = "To read one: man -l DIR/merganser-put.1")]
pub(crate) struct ManualArgs {
    /// Directory for the man pages; created if missing.
    dir: PathBuf,
}

pub(crate) fn completions(mut program: Command, args: &CompletionsArgs, output: Output) -> Result<Exit> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut program, "merganser", &mut script);
    output.raw(&script)?;
    Ok(Exit::Ok)
}

pub(crate) fn manual(program: Command, args: &ManualArgs, output: Output) -> Result<Exit> {
    let dir = args.dir.display();
    fs::create_dir_all(&args.dir).with_context(|| format!("failed to create {dir}"))?;
    clap_mangen::generate_to(program, &args.dir)
        .with_context(|| format!("failed to write man pages to {dir}"))?;
    output.result(|| format!("man pages are in {dir}"), || json!({ "dir": dir.to_string() }))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
#[path = "reference_test.rs"]
mod reference_test;
