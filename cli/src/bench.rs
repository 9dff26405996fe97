//! `bench`: measures a running cluster under load, and prints the results as text or JSON.
//!
//! The load generator is in the `merganser-load` crate.

use crate::{args::Global, failure::Exit, output::Output};
use anyhow::Result;
use clap::Args;
use merganser_load::Running;

#[derive(Debug, Args)]
#[command(
    after_help = "The keyspaces bench-siblings and bench-lww remain afterwards; their values expire within two \
        hours."
)]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    running: Running,
}

pub(crate) async fn run(args: BenchArgs, global: &Global, output: Output) -> Result<Exit> {
    let client = global.connect().await?;
    let measured = args.running.measure(&client, global.tls()?.as_ref()).await?;
    output.result(|| measured.text().trim_end().to_owned(), || measured.json())?;
    Ok(Exit::Ok)
}
