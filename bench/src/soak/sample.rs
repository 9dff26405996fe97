//! The values that are recorded over time.

use super::{KILLED, mix::Mix};
use crate::cluster::{Cluster, NODES};
use anyhow::Result;
use hdrhistogram::Histogram;
use merganser_load::{
    metrics::{self, Latency, or_dash},
    process,
};
use std::fmt;

/// What must become of a value after the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// It is only reported.
    Level,
    /// It must reach zero.
    Backlog,
    /// It reaches zero only when the last GC markers end, for which a short run does not wait.
    Markers,
}

pub(super) struct Gauge {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// `None` if the nodes lack the metric, or there was nothing to measure.
    pub(super) value: Option<f64>,
}

impl Gauge {
    pub(super) fn is_undrained(&self, awaits_markers: bool) -> bool {
        let must_drain = self.kind == Kind::Backlog || (self.kind == Kind::Markers && awaits_markers);
        must_drain && self.value.is_none_or(|value| value > 0.0)
    }
}

/// All samples have the same gauges in the same order.
pub(super) struct Sample {
    pub(super) at_s: u64,
    pub(super) gauges: Vec<Gauge>,
}

impl Sample {
    /// `latencies` and `ops_per_s` cover the time since the last sample.
    pub(super) async fn take(
        cluster: &Cluster,
        mix: &Mix,
        at_s: u64,
        latencies: &Histogram<u64>,
        ops_per_s: f64,
    ) -> Result<Sample> {
        let admin = cluster.client.admin();
        let (mut nodes, mut memory_mb, mut oldest_ms) = (Vec::new(), 0.0_f64, 0_u64);
        let mut collected: Vec<f64> = Vec::new();
        for (node, (address, pid)) in cluster.addresses().iter().zip(cluster.pids()).enumerate() {
            let Ok(resident_mb) = process::resident_mb(pid) else { continue };
            memory_mb = memory_mb.max(resident_mb);
            let Ok(status) = admin.status_of(address).await else { continue };
            let Ok(collection) = admin.gc_status_of(address).await else { continue };
            oldest_ms = oldest_ms.max(collection.oldest_ms.unwrap_or(0));
            if node != KILLED {
                collected.push(metrics::sum(std::slice::from_ref(&status.metrics), "keys_collected"));
            }
            nodes.push(status.metrics);
        }
        let highest = |name: &str| metrics::highest(&nodes, name);
        let highest_mb = |name: &str| highest(name).map(|bytes| bytes / 1e6);
        let total = |name: &str| highest(name).map(|_| metrics::sum(&nodes, name));
        // A node that never restarted has counted every collected key. A few of those are released leases.
        let due = (mix.sessions.expired() + mix.queue.deleted.get()) as f64;
        let uncollected = collected.into_iter().reduce(f64::min).map(|least| (due - least).max(0.0));
        let feed_lag = mix.consumers.iter().map(|consumer| consumer.lag.get()).max();
        let p99_ms = (!latencies.is_empty()).then(|| Latency::of(latencies).p99_ms);
        let gauges = [
            ("ops_per_s", Kind::Level, Some(ops_per_s.round())),
            ("failed", Kind::Level, Some(mix.failed.get() as f64)),
            ("p99_ms", Kind::Level, p99_ms),
            ("memory_mb", Kind::Level, Some(memory_mb)),
            ("disk_mb", Kind::Level, Some(cluster.disk_bytes()? as f64 / 1e6)),
            ("tables_mb", Kind::Level, Some(cluster.stored_bytes()? as f64 / 1e6)),
            ("uncollected", Kind::Backlog, uncollected),
            ("tombstones", Kind::Backlog, total("tombstones")),
            ("tombstone_age_s", Kind::Level, Some(oldest_ms as f64 / 1e3)),
            ("markers", Kind::Markers, highest("graves")),
            ("marker_mb", Kind::Level, highest_mb("gc_marker_bytes")),
            ("hints", Kind::Backlog, total("hints")),
            ("compaction_debt_mb", Kind::Backlog, highest_mb("storage_compaction_debt_bytes")),
            ("change_log_mb", Kind::Level, highest_mb("change_log_bytes")),
            ("feed_lag_s", Kind::Backlog, feed_lag.map(|lag| lag.as_secs_f64())),
            ("sessions", Kind::Backlog, Some(mix.sessions.live() as f64)),
            ("queue", Kind::Level, Some(mix.queue.length() as f64)),
            ("nodes_down", Kind::Backlog, Some((NODES - nodes.len()) as f64)),
        ];
        Ok(Sample { at_s, gauges: gauges.map(|(name, kind, value)| Gauge { name, kind, value }).into() })
    }

    pub(super) fn undrained(&self, awaits_markers: bool) -> Vec<&'static str> {
        self.gauges
            .iter()
            .filter(|gauge| gauge.is_undrained(awaits_markers))
            .map(|gauge| gauge.name)
            .collect()
    }
}

/// Returns the times and the values of one gauge.
pub(super) fn series(samples: &[Sample], gauge: usize) -> Vec<(u64, f64)> {
    samples.iter().filter_map(|sample| Some((sample.at_s, sample.gauges[gauge].value?))).collect()
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>5} s:", self.at_s)?;
        for gauge in &self.gauges {
            write!(f, " {}={}", gauge.name, or_dash(gauge.value, 1).trim_end_matches(".0"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_must_be_measured_as_zero() {
        let gauges = vec![
            Gauge { name: "memory", kind: Kind::Level, value: Some(1.0) },
            Gauge { name: "absent", kind: Kind::Backlog, value: None },
            Gauge { name: "empty", kind: Kind::Backlog, value: Some(0.0) },
            Gauge { name: "hints", kind: Kind::Backlog, value: Some(1.0) },
            Gauge { name: "markers", kind: Kind::Markers, value: Some(1.0) },
        ];
        let sample = Sample { at_s: 0, gauges };
        assert_eq!(sample.undrained(false), ["absent", "hints"]);
        assert_eq!(sample.undrained(true), ["absent", "hints", "markers"]);
    }
}
