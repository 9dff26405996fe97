//! Measures how a noisy neighbour in another keyspace affects the latency of steady clients. The neighbour
//! either scans continuously, or uploads and calls hostile modules.
//!
//! Measurement windows without the neighbour (`alone`) and with it (`beside`) alternate, so that background
//! load on the machine affects both equally. The neighbour runs on a thread of the lowest priority, because a
//! real one would have its own machine.

use crate::{
    cluster::Cluster,
    steady::{Clients, PhaseStats, connect},
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use merganser_client::{Client, proto as v1};
use merganser_load::point::Policy;
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

/// Length of a measurement window. It is several times the longest delay that a node imposes on the
/// neighbour, because a delay that falls between two windows does not slow the neighbour down.
const WINDOW: Duration = Duration::from_secs(30);
/// Number of keys in the scanned keyspace.
const KEYS: usize = 20_000;
const VALUE_BYTES: usize = 1 << 10;
/// Number of conflicting keys that each hostile module has to resolve.
const CONFLICTS: u8 = 4;

/// Options of the noisy-neighbour benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct NoisyNeighbour {
    /// Make the neighbour upload each module in this directory and call those that are admitted [default: the
    /// neighbour scans].
    #[arg(long, value_name = "DIR")]
    modules: Option<PathBuf>,
    /// Requests per second of the clients whose latency is measured, half of them puts.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Number of 30-second windows without the neighbour, and also with it.
    #[arg(long, default_value_t = 4)]
    windows: u32,
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(beside: &NoisyNeighbour, binary: &Path, dir: &Path, as_json: bool) -> Result<()> {
    let modules = beside.modules.as_deref().map(read_modules).transpose()?;
    let cluster = Cluster::start(binary, dir, json!({}), false).await?;
    let client = connect(&cluster.addresses()).await?;
    if modules.is_none() {
        fill(&client).await?;
    }
    let mut neighbour = Neighbour { addresses: cluster.addresses(), modules, page: None, done: 0 };
    let clients = Clients::start(client.keyspace(Policy::Lww.keyspace()), beside.rate);
    tokio::time::sleep(WINDOW / 15).await;
    drop(clients.phase());
    let (mut alone, mut disturbed) = (PhaseStats::new(), PhaseStats::new());
    for window in 1..=beside.windows {
        tokio::time::sleep(WINDOW).await;
        let report_window = |how: &str, felt: PhaseStats| {
            eprintln!("window {window} of {}, {how} {felt}", beside.windows);
            felt
        };
        alone.add(report_window("alone: ", clients.phase()));
        let thread = std::thread::spawn(move || neighbour.window());
        let ended = tokio::task::spawn_blocking(move || thread.join()).await?;
        neighbour = ended.map_err(|_| anyhow!("the neighbour panicked"))??;
        disturbed.add(report_window("beside:", clients.phase()));
    }
    clients.stop();
    cluster.metrics().await.context("a node failed during the noisy-neighbour benchmark")?;
    let what = if beside.modules.is_some() { "modules" } else { "items" };
    let document = json!({ "alone": alone.json(), "beside": disturbed.json(), what: neighbour.done });
    if as_json {
        println!("{document:#}");
    } else {
        println!("alone:  {alone}\nbeside: {disturbed}\nthe neighbour completed {} {what}", neighbour.done);
    }
    Ok(())
}

fn read_modules(dir: &Path) -> Result<Vec<Vec<u8>>> {
    let read = || std::fs::read_dir(dir)?.map(|file| std::fs::read(file?.path())).collect();
    let modules: std::io::Result<Vec<_>> = read();
    let modules = modules.with_context(|| format!("failed to read {}", dir.display()))?;
    ensure!(!modules.is_empty(), "{} contains no modules", dir.display());
    Ok(modules)
}

async fn fill(client: &Client) -> Result<()> {
    let mut puts = JoinSet::new();
    for number in 0..KEYS {
        let keys = client.keyspace(Policy::Siblings.keyspace());
        puts.spawn_local(async move { keys.put_blind(number.to_string(), vec![b'v'; VALUE_BYTES]).await });
        if puts.len() >= 64 || number + 1 == KEYS {
            while let Some(put) = puts.join_next().await {
                put??;
            }
        }
    }
    Ok(())
}

struct Neighbour {
    addresses: Vec<String>,
    /// The modules to upload, or `None` if the neighbour scans.
    modules: Option<Vec<Vec<u8>>>,
    /// The page token at which the scan continues.
    page: Option<bytes::Bytes>,
    /// Number of modules uploaded or items scanned.
    done: usize,
}

impl Neighbour {
    /// Generates load continuously for one window, on the calling thread.
    fn window(mut self) -> Result<Neighbour> {
        #[cfg(target_os = "linux")]
        rustix::process::setpriority_process(None, 19)?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let (client, began) = (connect(&self.addresses).await?, Instant::now());
            while began.elapsed() < WINDOW {
                if let Some(modules) = &self.modules {
                    attack(&client, &modules[self.done % modules.len()], self.done).await?;
                    self.done += 1;
                } else {
                    let page = client.keyspace(Policy::Siblings.keyspace()).scan().page(self.page).await?;
                    (self.page, self.done) = (page.next, self.done + page.items.len());
                }
            }
            Ok(self)
        })
    }
}

/// Uploads a module and, if it is admitted, makes it resolve conflicts.
async fn attack(client: &Client, module: &[u8], number: usize) -> Result<()> {
    let name = format!("hostile-{number}");
    // Append a custom section with this name, so that no node has compiled these bytes before.
    let module = [module, &[0, name.len() as u8 + 1, name.len() as u8], name.as_bytes()].concat();
    if client.admin().upload_plugin(&name, module, |_| {}).await.is_err() {
        return Ok(());
    }
    let settings = v1::KeyspaceSettings { policy: format!("resolver:{name}"), ..Default::default() };
    client.admin().with_unlawful_plugins().create_keyspace(&name, settings).await?;
    let keys = client.keyspace(&name);
    for key in 0..CONFLICTS {
        keys.put_blind([key], "one").await?;
        keys.put_blind([key], "two").await?;
        keys.get([key]).await?;
    }
    Ok(())
}
