//! Runs a load for a warm-up and a measurement, and computes the results.

use crate::{
    load::{Load, LoadStats},
    metrics::{Costs, Latency, Metrics, NodeCounters, UsageSample, ratio},
    point::Point,
};
use anyhow::{Result, bail};
use clap::Args;
use merganser_client::proto::Metric;
use std::{
    rc::Rc,
    time::{Duration, Instant},
};

/// Durations of the warm-up and the measurement.
#[derive(Clone, Copy, Debug, Args)]
pub struct Times {
    /// Duration of the measurement, in seconds.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub seconds: u64,
    /// Duration of the warm-up before it, under the same load, in seconds.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(..=3_600))]
    pub warm_up: u64,
}

/// Runs the load, and samples the nodes' counters and the processes in `pids` before and after the
/// measurement. `pids` may be empty.
pub async fn observe(
    load: &Rc<Load>,
    times: Times,
    pids: &[u32],
    counted: impl AsyncFn() -> Result<Option<Vec<Vec<Metric>>>>,
) -> Result<Metrics> {
    let tasks = load.start();
    tokio::time::sleep(Duration::from_secs(times.warm_up)).await;
    let counted_before = counted().await?;
    // Process usage is available only on Linux, and not for a remote cluster.
    let sample = || (!pids.is_empty()).then(|| UsageSample::take(pids)).transpose();
    let before = sample()?;
    let began = Instant::now();
    load.start_recording();
    tokio::time::sleep(Duration::from_secs(times.seconds)).await;
    let after = sample()?;
    let seconds = began.elapsed().as_secs_f64();
    let stats = load.stop_recording();
    let counted_after = counted().await?;
    load.stop();
    for task in tasks {
        task.await?;
    }
    let operations = stats.gets.len() + stats.puts.len();
    let nodes = match (counted_before, counted_after) {
        (Some(before), Some(after)) => Some(NodeCounters::between(&before, &after, operations)),
        _ => None,
    };
    let costs = before.zip(after).map(|(before, after)| costs(&before, &after, operations));
    metrics(load.point(), stats, seconds, costs, nodes)
}

fn costs(before: &UsageSample, after: &UsageSample, operations: u64) -> Costs {
    let each = |amount: f64| ratio(amount, operations as f64);
    let servers = after.servers.since(&before.servers);
    Costs {
        server_us: each(servers.cpu_us),
        client_us: each(after.client.since(&before.client).cpu_us),
        threads_us: servers.threads_us.into_iter().map(|(name, us)| (name, each(us))).collect(),
        accounted_bytes: each(servers.written_bytes),
        others_share: after.others_share(before),
    }
}

fn metrics(
    point: &Point,
    stats: LoadStats,
    seconds: f64,
    costs: Option<Costs>,
    nodes: Option<NodeCounters>,
) -> Result<Metrics> {
    let operations = stats.gets.len() + stats.puts.len();
    if operations == 0 {
        let error = stats.error.unwrap_or_else(|| "no request was answered".into());
        bail!("{point}: {error}");
    }
    if stats.overrun {
        bail!("{point}: the servers cannot keep up with the rate; {operations} requests were answered");
    }
    let both = !stats.gets.is_empty() && !stats.puts.is_empty();
    let mut all = stats.gets.clone();
    all.add(&stats.puts)?;
    Ok(Metrics {
        point: point.clone(),
        seconds,
        operations,
        errors: stats.errors,
        error: stats.error,
        per_second: operations as f64 / seconds,
        latency: Latency::of(&all),
        gets: both.then(|| Latency::of(&stats.gets)),
        puts: both.then(|| Latency::of(&stats.puts)),
        costs,
        nodes,
    })
}
