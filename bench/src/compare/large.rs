//! Measures a long run at the steady rate on more data than the servers' caches hold, which includes flushes and
//! compactions. Merganser and etcd run one after the other, so that each has the whole page cache and disk.

use super::{
    CLIENTS, STEADY,
    connection::Connection,
    etcd, merganser, pids,
    probe::{Probe, Stalls},
    sample::System,
};
use crate::{
    cluster::{Cluster, NODES},
    runner::Settings,
};
use anyhow::Result;
use merganser_launcher::Port;
use merganser_load::{metrics::Latency, point::Transport};
use std::{path::Path, time::Duration};

/// How long the probe runs on the idle machine.
const IDLE_PROBE: Duration = Duration::from_secs(10);

/// Stores `megabytes` on each server, runs the steady load for `seconds`, and returns a Markdown table.
pub(super) async fn run(
    settings: &Settings,
    server: &Path,
    etcd_name: Option<&str>,
    megabytes: u64,
    seconds: u64,
) -> Result<String> {
    let mut table = format!(
        "| {megabytes} MB a server, {seconds} s | Server µs | p50 / p99 / p99.9, ms | Probe: wake-up p99 / p99.9, ms \
         | Probe: sync p99 / p99.9, ms |\n|---|--:|--:|--:|--:|\n"
    );
    let probe = Probe::start(&settings.dir)?;
    tokio::time::sleep(IDLE_PROBE).await;
    table += &format!("| The idle machine | | | {} |\n", stalls(&probe.finish()?));

    let cluster = Cluster::start(server, &settings.dir, serde_json::json!({}), false).await?;
    let system = merganser(&cluster, "Merganser, `siblings`", "siblings", Transport::Pipelined).await?;
    table += &row(system, settings, megabytes, seconds).await?;
    drop(cluster);

    let Some(etcd_name) = etcd_name else { return Ok(table) };
    let (dir, reserved) = (tempfile::tempdir_in(&settings.dir)?, Port::several(2 * NODES)?);
    let ports: Vec<u16> = reserved.iter().map(|port| port.number()).collect();
    let (servers, members) = etcd::start(dir.path(), &ports, CLIENTS).await?;
    let system = System::new(etcd_name, pids(&servers), members.into_iter().map(Connection::Etcd).collect());
    Ok(table + &row(system, settings, megabytes, seconds).await?)
}

async fn row(mut system: System, settings: &Settings, megabytes: u64, seconds: u64) -> Result<String> {
    eprintln!("{}: storing {megabytes} MB", system.name);
    let keys = usize::try_from(megabytes * 1_000_000)? / STEADY.value_bytes;
    system.store(STEADY.value_bytes, keys.div_ceil(CLIENTS)).await?;
    system.wait_until_idle().await?;
    eprintln!("{}: {STEADY} for {seconds} s", system.name);
    system.measure(STEADY, settings.times.warm_up).await?;
    let probe = Probe::start(&settings.dir)?;
    let sample = system.measure(STEADY, seconds).await?;
    let Latency { p50_ms, p99_ms, p999_ms, .. } = sample.latency;
    let (name, server_us, stalls) = (&system.name, sample.server_us, stalls(&probe.finish()?));
    let row = format!("| {name} | {server_us:.0} | {p50_ms:.1} / {p99_ms:.1} / {p999_ms:.1} | {stalls} |\n");
    eprint!("{row}");
    Ok(row)
}

fn stalls(Stalls { wake_up, sync }: &Stalls) -> String {
    format!("{:.1} / {:.1} | {:.1} / {:.1}", wake_up.p99_ms, wake_up.p999_ms, sync.p99_ms, sync.p999_ms)
}
