//! `merganser dev`: runs a local cluster for experiments and for reproducing conflicts.
//!
//! ```text
//!   you ── cut a | b c ─▶ commands ──▶ supervisor ──▶ node a   merganser serve --config …/a/node.toml
//!                             ▲             │         node b   merganser serve --config …/b/node.toml
//!     report (text or JSON) ──┘             │         node c   merganser serve --config …/c/node.toml
//!                                           └──▶ links: a proxy for each directed pair of nodes
//! ```
//!
//! The nodes are child processes of this executable, and behave exactly as in production. They reach one
//! another only through proxies in this process, so a network partition or a delay is real and needs no
//! privileges. All state is in the directory, so the data survives a restart. `gateway` serves the web console.

mod commands;
mod connect;
mod demo;
mod directory;
mod gateway;
mod links;
mod plan;
mod process;
mod remote;
mod report;
mod supervisor;

pub(crate) use remote::is_running;

use crate::args::PerDatacenter;
use crate::failure::Exit;
use crate::output::Output;
use anyhow::Context as _;
use directory::Directory;
use merganser_launcher::Process;
use plan::{NodeSpec, Shape};
use process::{Signals, stop_orphan};
use report::{Event, Report};
use std::path::PathBuf;
use std::time::Duration;
use supervisor::Supervisor;

/// Runs a cluster on this machine.
#[derive(Debug, clap::Args)]
pub(crate) struct DevArgs {
    /// A console command for the cluster that is running in --dir, such as `grow 4`, `kill a` or `help`
    /// [default: run the cluster].
    #[arg(value_name = "COMMAND", conflicts_with_all = ["node_count", "datacenters", "wan_delay", "base_port", "insecure", "demo", "temporary"])]
    words: Vec<String>,
    /// Number of nodes [default: 3, or as many as the directory holds].
    #[arg(long = "nodes", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=commands::NODES_MAX as i64))]
    node_count: Option<u16>,
    /// Number of nodes in each datacenter, such as eu=3,us=3. The nodes are named eu1, eu2 and so on.
    #[arg(long, value_name = "NAME=N,...", value_parser = datacenters, conflicts_with_all = ["node_count", "demo"])]
    datacenters: Option<PerDatacenter>,
    /// Round-trip time to add between datacenters, such as 80ms [default: 0, or the one saved in the directory].
    #[arg(long, value_name = "TIME", value_parser = crate::args::wan_delay, conflicts_with_all = ["node_count", "demo"])]
    wan_delay: Option<Duration>,
    /// Directory in which the nodes keep their data.
    #[arg(long, default_value = "merganser-data")]
    dir: PathBuf,
    /// For tests: run one node on free ports, in a new directory that is removed at the end. --nodes and
    /// --datacenters give more nodes. With --json, the first line has the addresses, and closing standard input
    /// stops the nodes.
    #[arg(long, conflicts_with_all = ["dir", "base_port", "demo"])]
    temporary: bool,
    /// The first port to use; 0 picks free ports [default: 7401, or the ports saved in the directory].
    #[arg(long)]
    base_port: Option<u16>,
    /// Use plaintext, for clients that do not support TLS.
    #[arg(long)]
    insecure: bool,
    /// Run a guided demo of conflict resolution on the cluster.
    #[arg(long)]
    demo: bool,
    /// With --demo: stop the cluster when the demo ends.
    #[arg(long, requires = "demo")]
    exit: bool,
}

fn datacenters(text: &str) -> Result<PerDatacenter, String> {
    let nodes = crate::args::per_datacenter(text)?;
    match nodes.0.iter().map(|(_, count)| u64::from(*count)).sum::<u64>() <= commands::NODES_MAX as u64 {
        true => Ok(nodes),
        false => Err(format!("at most {} nodes can run in all", commands::NODES_MAX)),
    }
}

/// Runs the cluster until it is stopped, or sends a console command to a cluster that is already running.
pub(crate) fn run(args: DevArgs, out: Output) -> anyhow::Result<Exit> {
    if !args.words.is_empty() {
        return remote::send(
            &args.dir,
            &remote::RemoteCommand { line: args.words.join(" "), json: out.json },
            out,
        );
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(supervise(args, out));
    // A thread may be blocked reading standard input, and that read cannot be cancelled.
    runtime.shutdown_background();
    done.map(|()| Exit::Ok)
}

async fn supervise(args: DevArgs, out: Output) -> anyhow::Result<()> {
    let report = Report::new(out);
    let mut signals = Signals::listen()?;
    let executable = std::env::current_exe().context("failed to find this executable")?;
    let shape =
        Shape { nodes: args.node_count, datacenters: args.datacenters.clone(), wan_delay: args.wan_delay };
    let (mut directory, base_port) = match args.temporary {
        true => (Directory::temporary(shape, !args.insecure)?, Some(0)),
        false => (Directory::open(&args.dir, &shape, !args.insecure)?, args.base_port),
    };
    // The nodes of a killed supervisor still listen, so the cluster would move away from its own ports.
    for NodeSpec { name, .. } in directory.specs() {
        if stop_orphan(&Process::new(directory.node_dir(name)), &directory.config_file(name)).await? {
            report.event(&Event::OrphanEnded { node: name });
        }
    }
    directory.prepare(base_port)?;
    let mut supervisor = Supervisor::new(directory, executable, report).await?;
    let outcome = tokio::select! {
        outcome = run_cluster(&mut supervisor, &args) => outcome,
        () = signals.next() => Ok(()),
    };
    supervisor.stop(&mut signals).await;
    outcome
}

/// Starts the nodes, runs the demo, executes commands, and returns when the nodes should stop.
async fn run_cluster(supervisor: &mut Supervisor, args: &DevArgs) -> anyhow::Result<()> {
    supervisor.start().await?;
    if args.demo {
        demo::run(supervisor).await.context("the demo failed")?;
    }
    if !args.exit {
        if args.demo {
            supervisor.offer_web_console();
        }
        supervisor.serve_commands().await;
    }
    Ok(())
}
