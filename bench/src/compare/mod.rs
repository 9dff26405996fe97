//! Runs the same workloads against Merganser, etcd and Valkey or Redis on this machine, and prints the headline
//! tables of the manual.
//!
//! Each system has three server processes and acknowledges a write once two of them have synced it. The systems
//! take turns, so that a change in the machine's speed affects all of them. `etcd`, and `valkey-server` or
//! `redis-server` (7.2 or later), are measured if they are on the `PATH`.

pub(crate) mod atomic;
mod connection;
mod etcd;
mod large;
mod probe;
mod redis;
mod sample;
mod tables;

use crate::{
    cluster::{self, Cluster, NODES},
    runner::{Runner, Settings, is_selected},
};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use connection::{Connection, Writer};
use merganser_launcher::{Port, Process};
use merganser_load::{
    measurement::Times,
    metrics::{Metrics, ratio},
    point::{Keys, Mix, Point, Transport},
    process,
};
use sample::{Sample, System, Workload};
use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

const VALUE_BYTES: [usize; 2] = [1 << 10, 10 << 10];
/// The mission's average value, and a rate that leaves two cores half idle.
const STEADY: Workload =
    Workload { mix: Mix::A, value_bytes: 10 << 10, keys: Keys::Uniform, per_second: Some(1_200) };
/// Unary calls are measured with one policy, because their cost does not depend on it.
const VARIANTS: [(&str, Transport); 5] = [
    ("siblings", Transport::Pipelined),
    ("siblings", Transport::Unary),
    ("lww", Transport::Pipelined),
    ("json-merge", Transport::Pipelined),
    ("atomic", Transport::Pipelined),
];
const CLIENTS: usize = 64;
const KEYS_PER_CLIENT: usize = 80;
/// The default on four CPUs, which is the smallest machine that gets network threads.
const NETWORK_THREADS: u32 = 2;
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The share of the machine's CPU time that other processes may use when the comparison starts.
const BUSY_SHARE_MAX: f64 = 0.1;

/// The options of the comparison.
#[derive(Debug, Args)]
pub(crate) struct Compare {
    /// Directory for the servers' data; it must be on a disk, not in memory.
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    #[command(flatten)]
    times: Times,
    /// How often each system runs each workload. With 0, only the long run of `--large-mb` is made.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(..=100))]
    rounds: u32,
    /// How often a sample with CPU steal is repeated at most.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(..=10))]
    repeats: u32,
    /// The `merganser` program to measure [default: the one beside this program].
    #[arg(long, value_name = "PROGRAM")]
    server: Option<PathBuf>,
    /// Another `merganser` program to compare with. May be repeated.
    #[arg(long, value_name = "PROGRAM")]
    before: Vec<PathBuf>,
    /// Run only the workloads whose name contains this text, such as `Get` or `10 KiB`. May be repeated.
    #[arg(long, value_name = "TEXT")]
    workload: Vec<String>,
    /// Beside etcd, run only the systems whose name contains this text, such as `siblings`. May be repeated.
    #[arg(long, value_name = "TEXT")]
    system: Vec<String>,
    /// Choose keys only in this way [default: both].
    #[arg(long, value_enum)]
    keys: Option<Keys>,
    /// Call Merganser only in this way [default: both].
    #[arg(long, value_enum)]
    client: Option<Transport>,
    /// Also store this many megabytes on each server of Merganser and etcd, and measure a long run at a steady rate.
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u64).range(1..=8_000))]
    large_mb: Option<u64>,
    /// Duration of that run, in seconds.
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..=600))]
    large_seconds: u64,
}

impl Compare {
    /// Measures the systems and prints Markdown tables.
    pub(crate) async fn run(self) -> Result<()> {
        let settings = Settings { dir: self.dir.clone(), times: self.times };
        let server = self.server.clone().map_or_else(cluster::binary, Ok)?;
        let merganser = name_and_version(&server).context("failed to run merganser")?;
        let etcd = name_and_version("etcd");
        warn_if_busy().await?;
        println!("{merganser} on {}.\n", process::hardware()?);
        if self.rounds > 0 {
            println!("{}", compare(&self, &server, etcd.as_deref()).await?);
        }
        let is_complete = self.workload.is_empty()
            && self.system.is_empty()
            && self.keys.is_none()
            && self.client.is_none();
        if self.rounds > 0 && is_complete && self.server.is_none() {
            println!("{}", tables::costs(&costs_with_tls(&settings).await?, NETWORK_THREADS));
        }
        if let Some(megabytes) = self.large_mb {
            print!(
                "{}",
                large::run(&settings, &server, etcd.as_deref(), megabytes, self.large_seconds).await?
            );
        }
        Ok(())
    }

    fn workloads(&self) -> Vec<Workload> {
        let mut workloads = Vec::new();
        for keys in [Keys::Uniform, Keys::Zipf] {
            for mix in [Mix::W, Mix::C] {
                workloads.extend(VALUE_BYTES.map(|value_bytes| Workload {
                    mix,
                    value_bytes,
                    keys,
                    per_second: None,
                }));
            }
            workloads.push(Workload { keys, ..STEADY });
        }
        workloads.retain(|workload| {
            self.keys.is_none_or(|keys| keys == workload.keys)
                && is_selected(&workload.to_string(), &self.workload)
        });
        workloads
    }
}

async fn warn_if_busy() -> Result<()> {
    let before = process::machine()?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let after = process::machine()?;
    let share = ratio(after.busy_us - before.busy_us, after.total_us - before.total_us);
    if share > BUSY_SHARE_MAX {
        println!(
            "Warning: other processes use {:.0} % of this machine, which distorts the results.\n",
            100.0 * share
        );
    }
    Ok(())
}

/// Starts the selected systems, measures them, and returns their table.
async fn compare(options: &Compare, server: &Path, etcd_name: Option<&str>) -> Result<String> {
    let workloads = options.workloads();
    ensure!(!workloads.is_empty(), "no workload matches the filters");
    let mut references: Vec<String> = Vec::new();
    let mut clusters = Vec::new();
    let start =
        async |program: &Path| Cluster::start(program, &options.dir, serde_json::json!({}), false).await;
    clusters.push(("Merganser".to_owned(), start(server).await?));
    for program in &options.before {
        let mut name =
            name_and_version(program).with_context(|| format!("failed to run {}", program.display()))?;
        if references.contains(&name) {
            name += &format!(" ({})", clusters.len());
        }
        references.push(name.clone());
        clusters.push((name, start(program.as_path()).await?));
    }
    let mut systems = Vec::new();
    for (policy, client) in VARIANTS {
        let suffix = if client == Transport::Unary { ", unary" } else { "" };
        for (program, cluster) in &clusters {
            let name = format!("{program}, `{policy}`{suffix}");
            if options.client.is_none_or(|only| only == client) && is_selected(&name, &options.system) {
                systems.push(merganser(cluster, &name, policy, client).await?);
            }
        }
    }

    let (dir, reserved) = (tempfile::tempdir_in(&options.dir)?, Port::several(3 * NODES)?);
    let ports: Vec<u16> = reserved.iter().map(|port| port.number()).collect();
    let (etcd_ports, redis_ports) = ports.split_at(2 * NODES);
    let mut servers = Vec::new();
    if let Some(name) = etcd_name {
        let (started, members) = etcd::start(dir.path(), etcd_ports, CLIENTS).await?;
        let plain = members.iter().cloned().map(Connection::Etcd).collect();
        systems.push(System::new(name, pids(&started), plain));
        references.push(name.to_owned());
        let name = format!("{name}, `Txn`");
        if is_selected(&name, &options.system) {
            let swappers = etcd::Swapper::several(members).into_iter().map(Connection::Swapper).collect();
            systems.push(System::new(&name, pids(&started), swappers));
        }
        servers.extend(started);
    }
    let installed = |program| Some((program, name_and_version(program)?));
    let found = installed("valkey-server").or_else(|| installed("redis-server"));
    if let Some((program, name)) = found.filter(|(_, name)| is_selected(name, &options.system)) {
        let (started, connections) = redis::start(program, dir.path(), redis_ports, CLIENTS).await?;
        systems.push(System::new(
            &name,
            pids(&started),
            connections.into_iter().map(Connection::Redis).collect(),
        ));
        servers.extend(started);
    }
    ensure!(!systems.is_empty(), "no system matches the filters");
    Ok(tables::systems(&take_turns(options, systems, &workloads).await?, &references))
}

/// Runs every workload on every system, once in each round.
async fn take_turns(
    options: &Compare,
    mut systems: Vec<System>,
    workloads: &[Workload],
) -> Result<Vec<Sample>> {
    for system in &mut systems {
        eprintln!("{}: storing the keys", system.name);
        for value_bytes in VALUE_BYTES {
            system.store(value_bytes, KEYS_PER_CLIENT).await?;
        }
        system.wait_until_idle().await?;
    }
    let mut samples = Vec::new();
    // The first sample after a workload of puts can be slow. In this order that affects one round, and not the median.
    for &workload in workloads {
        for round in 1..=options.rounds {
            for system in systems.iter_mut().filter(|system| system.runs(workload)) {
                eprintln!("round {round} of {}: {workload}, {}", options.rounds, system.name);
                system.measure(workload, options.times.warm_up).await?;
                samples.push(system.least_disturbed(workload, options.times.seconds, options.repeats).await?);
                // No sample pays for the background work of an earlier one.
                system.wait_until_idle().await?;
            }
            // Otherwise one system would always follow the disk writes of the same other one.
            systems.reverse();
        }
        // The table lists the systems in the order of each workload's first round.
        if !options.rounds.is_multiple_of(2) {
            systems.reverse();
        }
    }
    Ok(samples)
}

/// Creates a keyspace with this policy, and connects to it. The client's default settings pipeline requests.
async fn merganser(cluster: &Cluster, name: &str, policy: &str, client: Transport) -> Result<System> {
    let keyspace = connection::keyspace(cluster, policy).await?;
    let keyspaces = match client {
        Transport::Pipelined => vec![keyspace],
        Transport::Unary => connection::stubs(cluster, keyspace.name()).await?,
    };
    let writers = Writer::several(&keyspaces, CLIENTS);
    let system = System::new(name, cluster.pids(), writers.into_iter().map(Connection::Merganser).collect());
    Ok(if policy == "json-merge" { system.with_documents() } else { system })
}

/// Measures what a request costs in a configuration for production.
async fn costs_with_tls(settings: &Settings) -> Result<Vec<Metrics>> {
    let mut runner = Runner::new(settings.clone()).with_network_threads(Some(NETWORK_THREADS));
    let mut results = Vec::new();
    for value_bytes in VALUE_BYTES {
        for mix in [Mix::W, Mix::C] {
            let (keys, client) = (Keys::Uniform, Transport::Pipelined);
            let point = Point { mix, value_bytes, keys, client, tls: true, ..Point::default() };
            eprintln!("Merganser: {point}");
            let result = runner.measure(&point).await?;
            if let Some(error) = &result.error {
                bail!("{} requests failed; the first: {error}", result.errors);
            }
            results.push(result);
        }
    }
    Ok(results)
}

/// Starts a server of another system in the new directory `dir`.
fn start_server(program: &str, dir: &Path, arguments: &str) -> Result<Process> {
    std::fs::create_dir(dir)?;
    let mut server = Process::new(dir.to_owned());
    let started = server.start(Command::new(program).args(arguments.split(' ')).current_dir(dir));
    started.with_context(|| format!("{program} must be on the PATH"))?;
    Ok(server)
}

fn pids(servers: &[Process]) -> Vec<u32> {
    servers.iter().filter_map(Process::pid).collect()
}

/// Returns a text such as `etcd 3.7.5`, or `None` if the program cannot be run.
fn name_and_version(program: impl AsRef<std::ffi::OsStr>) -> Option<String> {
    let output = Command::new(program).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut words = text.split([' ', '=', '\n']);
    Some(format!("{} {}", words.next()?, words.find(|word| word.contains('.'))?))
}

/// Repeats `attempt` until the servers have started.
async fn when_ready<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(100)).await,
            result => return result.context("the servers did not become ready"),
        }
    }
}
