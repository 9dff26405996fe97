//! Benchmark results. Combines latency histograms, process resource usage and node counters into
//! per-operation [`Metrics`]. `text` formats them.

use crate::{
    point::Point,
    process::{self, Machine, Usage},
};
use hdrhistogram::Histogram;
use merganser_client::proto::Metric;
use serde::Serialize;
use std::collections::BTreeMap;

/// Latency quantiles, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Latency {
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// The maximum.
    pub max_ms: f64,
}

impl Latency {
    /// Returns an empty histogram that covers one nanosecond to one minute, with three significant digits.
    pub fn histogram() -> Histogram<u64> {
        Histogram::new_with_bounds(1, 60_000_000_000, 3).expect("the bounds are in order")
    }

    /// Returns the quantiles of a histogram of nanoseconds.
    pub fn of(histogram: &Histogram<u64>) -> Latency {
        let ms = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e6;
        Latency {
            p50_ms: ms(0.5),
            p99_ms: ms(0.99),
            p999_ms: ms(0.999),
            max_ms: histogram.max() as f64 / 1e6,
        }
    }
}

/// One measurement's results.
#[derive(Clone, Debug, Serialize)]
pub struct Metrics {
    /// The configuration that was measured.
    pub point: Point,
    /// Duration of the measurement, without the warm-up.
    pub seconds: f64,
    /// The number of successful requests.
    pub operations: u64,
    /// The number of failed requests.
    pub errors: u64,
    /// The first error, if any.
    pub error: Option<String>,
    /// Successful requests per second.
    pub per_second: f64,
    /// Latency of all successful requests.
    pub latency: Latency,
    /// Latency of gets only. `gets` and `puts` are set when the workload has both.
    pub gets: Option<Latency>,
    /// Latency of puts only.
    pub puts: Option<Latency>,
    /// Resource usage, or `None` if the servers run elsewhere.
    #[serde(flatten)]
    pub costs: Option<Costs>,
    /// Ratios from the nodes' own counters, or `None` for the baseline server.
    pub nodes: Option<NodeCounters>,
}

/// Resource usage of the servers and the load generator, as reported by the kernel.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Costs {
    /// CPU time of all servers per operation.
    pub server_us: f64,
    /// CPU time of the load generator per operation.
    pub client_us: f64,
    /// Server CPU time by thread name.
    pub threads_us: BTreeMap<String, f64>,
    /// Bytes that all servers wrote to disk, as accounted by the kernel. For overwrites of a file with large
    /// pages, this exceeds what reaches the disk.
    pub accounted_bytes: f64,
    /// Share of the machine's CPU time that other processes used.
    pub others_share: f64,
}

impl Costs {
    /// Returns the part of `server_us` that was spent on the nodes' main threads, which make all decisions.
    pub fn main_thread_us(&self) -> f64 {
        self.threads_us.iter().filter(|(name, _)| name.starts_with("node-")).map(|(_, us)| us).sum()
    }
}

/// Ratios computed from the counters of all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct NodeCounters {
    /// Events handled per event loop iteration. A peer frame counts as one event.
    pub events_per_turn: f64,
    /// Writes per WAL sync.
    pub appends_per_sync: f64,
    /// Messages per peer frame.
    pub messages_per_frame: f64,
    /// Bytes sent between nodes per operation.
    pub peer_bytes: f64,
    /// Event loop iterations per operation.
    pub turns: f64,
    /// WAL syncs per operation.
    pub syncs: f64,
    /// Bytes written by the WAL, flushes and compactions per operation.
    pub written_bytes: f64,
}

impl NodeCounters {
    /// Computes the ratios from two samples of all nodes' metrics.
    pub fn between(before: &[Vec<Metric>], after: &[Vec<Metric>], operations: u64) -> NodeCounters {
        let grown = |name: &str| sum(after, name) - sum(before, name);
        let operations = operations as f64;
        let files = ["storage_log_bytes", "storage_flushed_bytes", "storage_compacted_bytes"];
        let written = files.into_iter().map(grown).sum();
        NodeCounters {
            events_per_turn: ratio(grown("driver_events"), grown("driver_turns")),
            appends_per_sync: ratio(grown("storage_writes"), grown("storage_log_syncs")),
            messages_per_frame: ratio(grown("peer_messages_sent"), grown("peer_frames_sent")),
            peer_bytes: ratio(grown("peer_bytes_sent"), operations),
            turns: ratio(grown("driver_turns"), operations),
            syncs: ratio(grown("storage_log_syncs"), operations),
            written_bytes: ratio(written, operations),
        }
    }
}

/// A sample of the resource usage of the servers, the load generator and the machine.
#[derive(Clone, Debug, Default)]
pub struct UsageSample {
    /// Usage of all servers together.
    pub servers: Usage,
    /// Usage of this process.
    pub client: Usage,
    /// CPU usage of the whole machine.
    pub machine: Machine,
}

impl UsageSample {
    /// Samples the servers with these process ids.
    pub fn take(pids: &[u32]) -> anyhow::Result<UsageSample> {
        Ok(UsageSample {
            servers: process::usage(pids)?,
            client: process::usage(&[std::process::id()])?,
            machine: process::machine()?,
        })
    }

    /// Returns the share of the machine's CPU time that other processes used since `earlier`.
    pub fn others_share(&self, earlier: &UsageSample) -> f64 {
        let ours = self.servers.since(&earlier.servers).cpu_us + self.client.since(&earlier.client).cpu_us;
        let busy = self.machine.busy_us - earlier.machine.busy_us;
        ratio(busy - ours, self.machine.total_us - earlier.machine.total_us).max(0.0)
    }
}

/// Returns the sum of one metric over all nodes.
pub fn sum(nodes: &[Vec<Metric>], name: &str) -> f64 {
    nodes.iter().flatten().filter(|metric| metric.name == name).map(|metric| metric.value).sum()
}

/// Returns the highest value of one metric on any node, or `None` if no node has the metric.
pub fn highest(nodes: &[Vec<Metric>], name: &str) -> Option<f64> {
    nodes.iter().flatten().filter(|metric| metric.name == name).map(|metric| metric.value).reduce(f64::max)
}

/// Formats a value that may not have been measured.
pub fn or_dash(value: Option<f64>, decimals: usize) -> String {
    value.map_or_else(|| "-".to_owned(), |value| format!("{value:.decimals$}"))
}

/// Returns `part / whole`, or 0 if `whole` is not positive.
pub fn ratio(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_of_all_nodes_are_added_before_they_are_divided() {
        let sample = |turns: f64, events: f64| {
            let metric = |name: &str, value| Metric { name: name.into(), help: String::new(), value };
            vec![metric("driver_turns", turns), metric("driver_events", events)]
        };
        let before = [sample(10.0, 10.0), sample(0.0, 0.0)];
        let after = [sample(20.0, 50.0), sample(10.0, 20.0)];
        let counted = NodeCounters::between(&before, &after, 10);
        assert_eq!(counted.events_per_turn, 3.0);
        assert_eq!(counted.turns, 2.0);
        assert_eq!(counted.appends_per_sync, 0.0, "nothing was counted");
    }

    #[test]
    fn quantiles_come_out_in_milliseconds() {
        let mut histogram = Latency::histogram();
        for ms in 1..=1_000_u64 {
            histogram.saturating_record(ms * 1_000_000);
        }
        let latency = Latency::of(&histogram);
        assert!((latency.p50_ms - 500.0).abs() < 1.0 && (latency.p999_ms - 999.0).abs() < 1.5, "{latency:?}");
    }
}
