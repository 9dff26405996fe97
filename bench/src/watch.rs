//! Measures watches: how soon a watcher learns of a write, what idle watches cost, and what they add to the
//! cost of other requests.
//!
//! Two clusters run side by side, and only one gets watches. Both serve the same fixed request rate at the
//! same time, so that they batch alike and background load on the machine affects them equally. The same
//! comparison before the watches start removes any difference between the clusters themselves.

use crate::{
    cluster::Cluster,
    runner::Settings,
    steady::{Clients, connect},
};
use anyhow::{Result, bail, ensure};
use clap::Args;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use hdrhistogram::Histogram;
use merganser_client::{Error, WatchEvent};
use merganser_load::{measurement::Times, point::Policy, process};
use serde_json::json;
use std::{
    path::Path,
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

const POLICY: Policy = Policy::Lww;
const WINDOW: Duration = Duration::from_millis(500);
/// How long the background work that follows a load is given to end.
const SETTLING: Duration = Duration::from_secs(10);
const IN_FLIGHT: usize = 64;

/// Options of the watch benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct Watches {
    /// Number of idle watches. Each has its own key, and one node serves them all.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=50_000))]
    watches: u32,
    /// How long their CPU time is measured, in seconds. Each renews its poll once a minute.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    idle_seconds: u64,
    /// Number of writes whose notification is timed.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..))]
    writes: u32,
    /// Requests per second to each cluster while their cost is measured, half of them puts.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(options: &Watches, binary: &Path, settings: &Settings, as_json: bool) -> Result<()> {
    let watched = &Cluster::start(binary, &settings.dir, json!({}), false).await?;
    let control = &Cluster::start(binary, &settings.dir, json!({}), false).await?;
    let (without, error_without) = cost_ratio([watched, control], options.rate, settings.times).await?;
    let mut idle = start_idle_watches(watched, options.watches).await?;
    let (with, error_with) = cost_ratio([watched, control], options.rate, settings.times).await?;
    let (added, error) = ((with / without - 1.0) * 100.0, error_with.hypot(error_without) * 100.0);

    tokio::time::sleep(SETTLING).await;
    let time = Duration::from_secs(options.idle_seconds);
    let (busy, baseline) = tokio::try_join!(cpu_percent(watched, time), cpu_percent(control, time))?;
    let delays = notification_delays(watched, options.writes).await?;
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|quantile| delays.value_at_quantile(quantile) as f64 / 1e3);
    if let Some(ended) = idle.try_join_next() {
        bail!("an idle watch did not stay idle: {:?}", ended?);
    }

    let (watches, idle) = (options.watches, busy - baseline);
    if as_json {
        let results = json!({
            "watches": watches,
            "notification_ms": { "p50": p50, "p99": p99, "max": max },
            "idle_core_percent": { "added": idle, "without_watches": baseline },
            "request_cost_percent": { "added": added, "standard_error": error },
        });
        println!("{results:#}");
        return Ok(());
    }
    println!(
        "acknowledgement to notification: p50 {p50:.2} ms, p99 {p99:.2} ms, max {max:.2} ms (target: p99 within 10 ms)"
    );
    println!("{watches} idle watches: {idle:.2} % of a core, on top of {baseline:.2} % (target: under 2 %)");
    println!(
        "server CPU of other requests: {added:+.1} %, standard error {error:.1} % (target: at most 1 %)"
    );
    Ok(())
}

/// Starts watches at the first node. Each task ends at the first event that an idle watch should not have.
async fn start_idle_watches(cluster: &Cluster, count: u32) -> Result<JoinSet<Result<WatchEvent>>> {
    let keyspace = cluster.client.keyspace(POLICY.keyspace());
    let keys = (0..).map(|number| format!("idle-{number}"));
    let keys = keys.filter(|key| matches!(cluster.node_of(POLICY, key.as_bytes()), Ok(0) | Err(_)));
    let start = async |key| {
        let mut events = keyspace.watch(key).events();
        next_change(&mut events).await.map(|_| events)
    };
    let mut started = stream::iter(keys.take(count as usize)).map(start).buffer_unordered(IN_FLIGHT);
    let mut tasks = JoinSet::new();
    while let Some(mut events) = started.try_next().await? {
        tasks.spawn(async move { next_change(&mut events).await });
    }
    Ok(tasks)
}

/// Returns the next event other than `Synced`.
async fn next_change(
    events: &mut (impl Stream<Item = Result<WatchEvent, Error>> + Unpin),
) -> Result<WatchEvent> {
    loop {
        match events.try_next().await? {
            Some(WatchEvent::Synced { .. }) => {}
            Some(event) => return Ok(event),
            None => bail!("a watch ended"),
        }
    }
}

/// Returns the µs from each acknowledgement to its event, or 0 if the event came first.
async fn notification_delays(cluster: &Cluster, writes: u32) -> Result<Histogram<u64>> {
    let keyspace = cluster.client.keyspace(POLICY.keyspace());
    let (mut events, mut delays) = (keyspace.watch("timed").events(), Histogram::new(3)?);
    next_change(&mut events).await?;
    for value in (0..writes).map(|number| number.to_string()) {
        let notified = async {
            let event = next_change(&mut events).await?;
            let WatchEvent::Changed(entry) = event else { bail!("unexpected {event:?}") };
            ensure!(entry.value()?.is_some_and(|seen| *seen == value), "a watch reported another value");
            Ok(Instant::now())
        };
        let acknowledged =
            async { Ok(keyspace.put_blind("timed", value.clone()).await.map(|_| Instant::now())?) };
        let (notified, acknowledged) = tokio::try_join!(notified, acknowledged)?;
        delays.record(notified.duration_since(acknowledged).as_micros() as u64)?;
    }
    Ok(delays)
}

/// Returns the share of one core that all nodes use together during `time`.
async fn cpu_percent(cluster: &Cluster, time: Duration) -> Result<f64> {
    let before = process::exact_cpu_us(&cluster.pids())?;
    tokio::time::sleep(time).await;
    Ok((process::exact_cpu_us(&cluster.pids())? - before) * 100.0 / time.as_micros() as f64)
}

/// Returns the median ratio of the two clusters' CPU times under the same load, and its standard error. The
/// median leaves out the windows in which polls are renewed, which the idle measurement covers.
async fn cost_ratio(clusters: [&Cluster; 2], rate: u32, times: Times) -> Result<(f64, f64)> {
    let clients = [connect(&clusters[0].addresses()).await?, connect(&clusters[1].addresses()).await?];
    let clients = clients.map(|client| Clients::start(client.keyspace(POLICY.keyspace()), rate));
    tokio::time::sleep(Duration::from_secs(times.warm_up)).await;
    let (until, mut ratios) = (Instant::now() + Duration::from_secs(times.seconds), Vec::new());
    while Instant::now() < until {
        let (one, other) =
            tokio::try_join!(cpu_percent(clusters[0], WINDOW), cpu_percent(clusters[1], WINDOW))?;
        ratios.push(one / other);
    }
    for clients in clients {
        clients.stop();
        let stats = clients.phase();
        ensure!(stats.errors == 0, "requests failed: {}", stats.json());
    }
    Ok(median_with_error(ratios))
}

/// Returns the median of some samples, and its standard error as their interquartile range predicts it.
fn median_with_error(mut samples: Vec<f64>) -> (f64, f64) {
    samples.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarters| samples[samples.len() * quarters / 4]);
    (median, 0.93 * (high - low) / (samples.len() as f64).sqrt())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outlier_changes_neither_the_median_nor_its_error() {
        let with = |last| median_with_error(vec![4.0, 1.0, 3.0, 2.0, last]);
        assert_eq!(with(5.0), with(500.0));
        assert_eq!(with(5.0).0, 3.0);
    }
}
