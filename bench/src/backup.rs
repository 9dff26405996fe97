//! Measures `merganser backup` with a directory as its location: a full backup, an increment and a restore, a
//! full backup of ten times the data, and the latency of steady clients beside a backup, a scan and an export.
//!
//! Values are random, so compression gains nothing. Commands run at the lowest priority, as the systemd unit of
//! backups does.

use crate::{
    cluster::Cluster,
    steady::{Clients, PhaseStats, connect},
};
use anyhow::{Context, Result, ensure};
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use merganser_client::Keyspace;
use merganser_load::point::Policy;
use rand::Rng;
use serde_json::{Value, json};
use std::{
    ops::Range,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::process::Command;

const VALUE_BYTES: usize = 1 << 10;
/// How often the work, the clients and both together take turns.
const WINDOWS: u32 = 3;

/// Options of the backup benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct Backup {
    /// Number of 1 KiB values at first. One in twenty is changed for the increment.
    #[arg(long, default_value_t = 60_000, value_parser = clap::value_parser!(u64).range(20..))]
    keys: u64,
    /// Requests per second of the clients whose latency is measured, half of them puts [default: a tenth of
    /// saturation, which is measured first].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Directory for the backups and exports that run beside the clients. On the nodes' disk, their writes delay
    /// the clients' puts [default: the one of --dir].
    #[arg(long, value_name = "DIR")]
    output_dir: Option<PathBuf>,
}

/// A finished command.
struct Ran {
    result: Value,
    seconds: f64,
    peak_mib: u64,
}

impl Ran {
    fn number(&self, field: &str) -> Result<f64> {
        self.result[field].as_f64().with_context(|| format!("no {field} in {}", self.result))
    }

    fn full_backup(&self) -> Result<Value> {
        let mb = self.number("bytes")? / 1e6;
        Ok(json!({ "mb": mb.round(), "mb_per_s": (mb / self.seconds).round(), "peak_mib": self.peak_mib }))
    }
}

/// Runs the benchmark and prints the results as JSON. Each latency window lasts at least `window`.
pub(crate) async fn run(backup: &Backup, binary: &Path, dir: &Path, window: Duration) -> Result<()> {
    let cluster = Cluster::start(binary, dir, json!({}), false).await?;
    let (client, location) = (connect(&cluster.addresses()).await?, tempfile::tempdir_in(dir)?);
    let keys = client.keyspace(Policy::Siblings.keyspace());
    let addresses = cluster.addresses();
    let command_at = async |words: &str, path: &Path| {
        let mut command = Command::new("nice");
        command.args(["-n", "19"]).arg(binary).args([
            "--json",
            "--tls",
            "none",
            "--node",
            &addresses.join(","),
        ]);
        measure(command.args(words.split(' ')).arg(path).args(["--keyspace", keys.name()])).await
    };
    let command = async |words: &str| command_at(&format!("backup {words}"), location.path()).await;

    write(&keys, 0..backup.keys, false).await?;
    let full = command("create").await?;
    let changed = backup.keys / 20;
    write(&keys, 0..changed, true).await?;
    let increment = command("create").await?;

    // Each run gets an empty directory, so that it has no more objects to list than the one before.
    let output_dir = || tempfile::tempdir_in(backup.output_dir.as_deref().unwrap_or(dir));
    let full_backup = async || command_at("backup create", output_dir()?.path()).await?.number("bytes");
    let export = async || {
        let dir = output_dir()?;
        Ok(command_at("export", &dir.path().join("keys.jsonl")).await?.number("written")?
            * VALUE_BYTES as f64)
    };
    let scan = async || scan_apart(addresses.clone(), keys.name().to_owned()).await;
    let steady = client.keyspace(Policy::Lww.keyspace());
    let rate = match backup.rate {
        Some(rate) => rate,
        None => (Clients::saturation(steady.clone(), window).await / 10.0).max(1.0) as u32,
    };
    let beside_backup = beside_clients(&steady, rate, window, "backup", full_backup).await?;
    let beside_scan = beside_clients(&steady, rate, window, "scan", scan).await?;
    let beside_export = beside_clients(&steady, rate, window, "export", export).await?;

    let restore = command("restore --as restored").await?;
    write(&keys, backup.keys..10 * backup.keys, false).await?;
    let results = json!({
        "full": full.full_backup()?,
        "full_of_ten_times": command("create --full").await?.full_backup()?,
        "increment": {
            "keys_per_s": (backup.keys as f64 / increment.seconds).round(),
            "uploaded_per_changed_byte": increment.number("uploaded_bytes")? / (changed as f64 * VALUE_BYTES as f64),
        },
        "restore": { "keys_per_s": (backup.keys as f64 / restore.seconds).round(), "peak_mib": restore.peak_mib },
        "requests_per_s": rate,
        "clients": beside_backup,
        "clients_and_scan": beside_scan,
        "clients_and_export": beside_export,
    });
    println!("{results:#}");
    Ok(())
}

/// Scans a keyspace, and returns the bytes read. It has a thread and connections of its own, as another program
/// would. Otherwise the clients' replies would wait behind its pages, and that would count as the nodes' latency.
async fn scan_apart(addresses: Vec<String>, keyspace: String) -> Result<f64> {
    let scan = move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let keys = connect(&addresses).await?.keyspace(&keyspace);
            let count = keys.scan().entries().try_fold(0, async |count, _| Ok(count + 1)).await?;
            Ok(f64::from(count) * VALUE_BYTES as f64)
        })
    };
    tokio::task::spawn_blocking(scan).await?
}

/// Measures the rate of `work` without clients and beside them, and their latency without it and beside it.
/// `work` returns the bytes that it has read.
async fn beside_clients(
    steady: &Keyspace,
    rate: u32,
    window: Duration,
    name: &str,
    work: impl AsyncFn() -> Result<f64>,
) -> Result<Value> {
    let mb_per_s = async || {
        let (began, mut bytes) = (Instant::now(), 0.0);
        while began.elapsed() < window {
            bytes += work().await?;
        }
        anyhow::Ok(bytes / began.elapsed().as_secs_f64() / 1e6)
    };
    let (mut alone, mut beside, mut idle, mut loaded) = (PhaseStats::new(), PhaseStats::new(), 0.0, 0.0);
    for _ in 0..WINDOWS {
        tokio::time::sleep(window / 3).await;
        idle += mb_per_s().await? / f64::from(WINDOWS);
        let clients = Clients::start(steady.clone(), rate);
        tokio::time::sleep(window / 3).await;
        drop(clients.phase());
        tokio::time::sleep(window).await;
        alone.add(clients.phase());
        loaded += mb_per_s().await? / f64::from(WINDOWS);
        beside.add(clients.phase());
        clients.stop();
    }
    Ok(json!({
        "p99_ratio": beside.p99_against(&alone),
        "alone": alone.json(),
        "beside": beside.json(),
        format!("{name}_mb_per_s"): loaded,
        "idle_mb_per_s": idle,
        "share_of_idle_rate": loaded / idle,
    }))
}

/// Stores random values, then waits until the nodes no longer slow backups down for these requests.
async fn write(keys: &Keyspace, numbers: Range<u64>, replaces: bool) -> Result<()> {
    let put = async |number: u64| {
        let (key, mut value) = (format!("key-{number}"), vec![0; VALUE_BYTES]);
        rand::rng().fill_bytes(&mut value);
        if replaces { keys.get(key).await?.put(value).await } else { keys.put_blind(key, value).await }
            .map(drop)
    };
    stream::iter(numbers).map(Ok).try_for_each_concurrent(256, &put).await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(())
}

async fn measure(command: &mut Command) -> Result<Ran> {
    let began = Instant::now();
    let child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let status = format!("/proc/{}/status", child.id().context("the command has no process")?);
    let read_peak_kib = || {
        let status = std::fs::read_to_string(&status).ok()?;
        status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()
    };
    let (mut ended, mut peak_kib) = (std::pin::pin!(child.wait_with_output()), 0);
    let output = loop {
        match tokio::time::timeout(Duration::from_millis(50), &mut ended).await {
            Ok(output) => break output?,
            Err(_) => peak_kib = read_peak_kib().unwrap_or(peak_kib),
        }
    };
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    Ok(Ran {
        result: serde_json::from_slice(&output.stdout)?,
        seconds: began.elapsed().as_secs_f64(),
        peak_mib: peak_kib >> 10,
    })
}
