//! The benchmarks. One run measures a cluster's CPU cost and latency together with two baselines: gRPC
//! alone and the disk alone.
//!
//! ```text
//!   point ──▶ runner ──▶ cluster (three nodes) or floor (a bare gRPC server), as processes
//!                └─────▶ merganser-load (the load generator) ──▶ results ──▶ report
//! ```
//!
//! A *point* is one benchmark configuration, taken from the command line or from the standard table in
//! `report`. Results are printed as text or JSON, or written into a Markdown file. The command
//! line and the results call the gRPC baseline the `floor`.
//!
//! Compare **server CPU per operation** first. Throughput also depends on the load generator, which shares
//! the machine with the servers.

mod backup;
mod baseline;
mod cluster;
mod collection;
mod compare;
mod conflicts;
mod datacenters;
mod disk;
mod feed;
mod http;
mod merges;
mod noisy_neighbour;
mod open_conflicts;
mod outage;
mod queue_head;
mod replicated_types;
mod report;
mod runner;
mod soak;
mod steady;
mod timeline;
mod wan;
mod watch;

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use merganser_load::{
    measurement::Times,
    point::{Point, Target},
    text::format_point,
};
use runner::{Runner, Settings};
use std::path::PathBuf;

/// Measures a Merganser cluster of three nodes on this machine.
#[derive(Debug, Parser)]
#[command(name = "merganser-bench", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one benchmark configuration.
    Run {
        /// The servers to benchmark.
        #[arg(long, value_enum, default_value_t = Target::Cluster)]
        target: Target,
        /// Use TLS for clients and nodes, with certificates from `merganser cert`.
        #[arg(long)]
        tls: bool,
        /// Network threads of each node [default: by CPU count].
        #[arg(long, value_name = "N")]
        network_threads: Option<u32>,
        #[command(flatten)]
        point: Point,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Measure the standard table and write it as Markdown.
    Report {
        /// Replace the results section of this file instead of printing the results.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Run only the rows whose name contains this text.
        #[arg(long, value_name = "TEXT", default_value = "")]
        only: String,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Kill one node of three, write while it is down, restart it, and measure its recovery.
    Outage {
        #[command(flatten)]
        outage: outage::Outage,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Measure client latency with and without a noisy neighbour that scans or uploads hostile modules.
    Beside {
        #[command(flatten)]
        beside: noisy_neighbour::NoisyNeighbour,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Measure backups, a restore, and client latency beside a backup.
    Backup {
        #[command(flatten)]
        backup: backup::Backup,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Compare the servers' CPU time for a get over HTTP with that for a get over gRPC.
    Http {
        #[command(flatten)]
        gets: http::Gets,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Compare the servers' CPU time for gets of conflicts and puts with ancestors with that for plain ones.
    Conflicts {
        #[command(flatten)]
        cases: conflicts::Conflicts,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Measure how many puts a second are merged into one contended document.
    Merges {
        #[command(flatten)]
        merges: merges::Merges,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Measure the bytes and CPU time of edits and queries of large values, also beside an earlier program.
    ReplicatedTypes {
        #[command(flatten)]
        programs: replicated_types::ReplicatedTypes,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Measure how soon a watcher is notified, and what idle watches cost.
    Watch {
        #[command(flatten)]
        watches: watch::Watches,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Measure what reading the change feed costs, its delay, and what it adds to a put.
    Feed {
        #[command(flatten)]
        sizes: feed::Sizes,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Measure latency and WAN traffic with two datacenters, also during a network partition.
    Datacenters {
        #[command(flatten)]
        datacenters: datacenters::Datacenters,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Run the same puts and gets against Merganser, etcd and Valkey or Redis, and print Markdown tables.
    Compare(compare::Compare),
    /// Measure atomic keyspaces under contention, and their pause after a kill beside etcd's.
    Atomic {
        /// Directory for the servers' data; it must be on a disk, not in memory.
        #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
        dir: PathBuf,
        #[command(flatten)]
        times: Times,
    },
    /// Measure the time to list conflicts, to try a plugin on them, and to settle them.
    OpenConflicts {
        #[command(flatten)]
        sizes: open_conflicts::OpenConflicts,
        #[command(flatten)]
        how: RunOptions,
    },
    /// Record latency over time beside flushes, compactions, log rotations and syncs.
    Timeline(timeline::Timeline),
    /// Measure whether garbage collection keeps up with keys that expire or are deleted.
    Collection(collection::Collection),
    /// Measure the peer traffic and the time to read a queue's head behind many tombstones.
    QueueHead(queue_head::QueueHead),
    /// Run a long mixed load with an outage, check its data, and plot memory, disk use, backlogs and latency.
    Soak(soak::Soak),
    /// Run the baseline gRPC server (started by the benchmark itself).
    #[command(hide = true)]
    Floor { value_bytes: usize },
}

#[derive(Clone, Debug, Args)]
struct RunOptions {
    /// Directory for the nodes' temporary data; must be on a disk, not in memory.
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    #[command(flatten)]
    times: Times,
    /// Print the results as one JSON document.
    #[arg(long)]
    json: bool,
}

impl RunOptions {
    fn settings(&self) -> Result<Settings> {
        let dir =
            self.dir.canonicalize().with_context(|| format!("failed to find {}", self.dir.display()))?;
        Ok(Settings { dir, times: self.times })
    }
}

/// Runs the `merganser-bench` program.
pub fn main() -> Result<()> {
    let cli = Cli::parse();
    // Use one thread, to leave the rest of the machine to the servers.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let tasks = tokio::task::LocalSet::new();
    let outcome = tasks.block_on(&runtime, async {
        tokio::select! {
            outcome = run(cli.command) => outcome,
            // Returning drops the runner, which stops the servers and removes their data.
            interrupted = tokio::signal::ctrl_c() => interrupted.context("failed to listen for Ctrl-C").and_then(|()| bail!("interrupted")),
        }
    });
    drop(tasks);
    runtime.shutdown_background();
    outcome
}

async fn run(command: Command) -> Result<()> {
    match command {
        Command::Floor { value_bytes } => baseline::serve(value_bytes).await,
        Command::Compare(compare) => compare.run().await,
        Command::Atomic { dir, times } => compare::atomic::run(Settings { dir, times }).await,
        Command::Timeline(timeline) => timeline.run().await,
        Command::Collection(collection) => collection.run().await,
        Command::QueueHead(queue_head) => queue_head.run().await,
        Command::Soak(soak) => Box::pin(soak.run()).await,
        Command::Outage { outage, how } => {
            outage::run(&outage, &cluster::binary()?, &how.settings()?.dir, how.json).await
        }
        Command::Beside { beside, how } => {
            noisy_neighbour::run(&beside, &cluster::binary()?, &how.settings()?.dir, how.json).await
        }
        Command::Backup { backup, how } => {
            let window = std::time::Duration::from_secs(how.times.seconds);
            backup::run(&backup, &cluster::binary()?, &how.settings()?.dir, window).await
        }
        Command::Http { gets, how } => {
            http::run(&gets, &cluster::binary()?, &how.settings()?, how.json).await
        }
        Command::OpenConflicts { sizes, how } => {
            open_conflicts::run(&sizes, &cluster::binary()?, &how.settings()?.dir, how.json).await
        }
        Command::Conflicts { cases, how } => conflicts::run(&cases, &how.settings()?, how.json).await,
        Command::Merges { merges, how } => {
            merges::run(&merges, &cluster::binary()?, &how.settings()?, how.json).await
        }
        Command::ReplicatedTypes { programs, how } => {
            Box::pin(replicated_types::run(&programs, &how.settings()?, how.json)).await
        }
        Command::Watch { watches, how } => {
            watch::run(&watches, &cluster::binary()?, &how.settings()?, how.json).await
        }
        Command::Feed { sizes, how } => {
            feed::run(&sizes, &cluster::binary()?, &how.settings()?, how.json).await
        }
        Command::Datacenters { datacenters, how } => {
            datacenters::run(&datacenters, &cluster::binary()?, &how.settings()?.dir, how.json).await
        }
        Command::Run { target, tls, network_threads, point, how } => {
            let point = Point { target, tls, ..point };
            point.check()?;
            let mut runner = Runner::new(how.settings()?).with_network_threads(network_threads);
            let pids = runner.pids(&point).await?;
            eprintln!("servers: {}", pids.iter().map(u32::to_string).collect::<Vec<_>>().join(","));
            let metrics = runner.measure(&point).await?;
            if how.json {
                println!("{}", serde_json::to_string_pretty(&metrics)?);
            } else {
                print!("{}", format_point(&metrics));
            }
            Ok(())
        }
        Command::Report { out, only, how } => {
            let report = report::measure(how.settings()?, &only).await?;
            if how.json {
                println!("{}", serde_json::to_string_pretty(&report)?);
            }
            match out {
                Some(out) => report::write(&out, &report.markdown()),
                None if how.json => Ok(()),
                None => {
                    print!("{}", report.markdown());
                    Ok(())
                }
            }
        }
    }
}
