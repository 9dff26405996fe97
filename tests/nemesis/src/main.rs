//! The `nemesis` command: it starts a real cluster, loads it, injects faults, heals it and checks the
//! clients' history.
//!
//! ```text
//!   options ─▶ cluster (processes, disks, network) ◀── faults (plan, inflict, rebuild, members)
//!                 ▲                                       │
//!                 └── load (clients, canaries) ─▶ history ─▶ settle ─▶ check ─▶ report
//! ```
//!
//! With `--load application`, the clients record a `ledger` instead of a history, and `audit` checks it.
//!
//! The nemesis runs the `merganser` binary and accesses the cluster only through the client library, like any
//! application. The result is an HTML report and an exit code. `docs/internals/testing.md` explains how to
//! run it and read the report.

mod audit;
mod check;
mod cluster;
mod faults;
mod history;
mod ledger;
mod load;
mod measure;
mod options;
mod report;
mod run;
mod settle;

use clap::{CommandFactory as _, Parser as _, error::ErrorKind};
use options::{Load, Options};
use rand::{RngExt as _, rngs::StdRng};
use std::process::ExitCode;

fn main() -> ExitCode {
    let options = Options::parse().expanded();
    if options.edits > 0 && options.load != Load::Application {
        Options::command().error(ErrorKind::ArgumentConflict, "--edits needs --load application").exit();
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error.into()),
    };
    let seed = options.seed.unwrap_or_else(|| rand::make_rng::<StdRng>().random());
    let report = match runtime.block_on(run::run(&options, seed)) {
        Ok(report) => report,
        Err(error) => return failed(&error),
    };
    if let Err(error) = report.write(&options) {
        return failed(&error);
    }
    match report.verdict.violations.is_empty() {
        true => ExitCode::SUCCESS,
        false => ExitCode::from(1),
    }
}

fn failed(error: &anyhow::Error) -> ExitCode {
    eprintln!("nemesis: {error:#}");
    ExitCode::from(3)
}
