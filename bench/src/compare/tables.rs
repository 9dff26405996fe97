//! Formats the results of a comparison as Markdown.

use super::sample::Sample;
use crate::{
    metrics::{Metrics, NodeCounters, ratio},
    point::{Mix, size_text},
};

/// The median and the range of some measurements.
struct Spread {
    median: f64,
    lowest: f64,
    highest: f64,
}

impl Spread {
    /// There must be at least one value.
    fn of(values: impl Iterator<Item = f64>) -> Spread {
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        let last = values.len() - 1;
        let median = f64::midpoint(values[last / 2], values[last.div_ceil(2)]);
        Spread { median, lowest: values[0], highest: values[last] }
    }

    fn text(&self, decimals: usize) -> String {
        format!("{:.decimals$} ({:.decimals$}–{:.decimals$})", self.median, self.lowest, self.highest)
    }
}

/// Lists each workload and system once, in the order of `samples`. Each sample's CPU time is divided by that of the
/// system named `reference` in the same round.
pub(super) fn systems(samples: &[Sample], reference: &str) -> String {
    let mut table = format!(
        "| Request | System | Per second | p50, ms | p99, ms | Server µs | CPU against {reference} |\n\
         |---|---|--:|--:|--:|--:|--:|\n"
    );
    let mut listed = Vec::new();
    for Sample { system, workload, .. } in samples {
        if listed.contains(&(system, workload)) {
            continue;
        }
        listed.push((system, workload));
        let rounds_of = |system: &str| -> Vec<&Sample> {
            samples.iter().filter(|sample| sample.system == system && sample.workload == *workload).collect()
        };
        let (own, references) = (rounds_of(system), rounds_of(reference));
        let spread = |figure: fn(&Sample) -> f64| Spread::of(own.iter().map(|sample| figure(sample)));
        let shares = own.iter().zip(references).map(|(own, other)| ratio(own.server_us, other.server_us));
        table += &format!(
            "| {workload} | {system} | {} | {:.1} | {} | {:.0} | {} |\n",
            spread(|sample| sample.per_second).text(0),
            spread(|sample| sample.latency.p50_ms).median,
            spread(|sample| sample.latency.p99_ms).text(1),
            spread(|sample| sample.server_us).median,
            if system == reference { "1".to_owned() } else { Spread::of(shares).text(2) },
        );
    }
    let others = Spread::of(samples.iter().map(|sample| 100.0 * sample.others_share));
    table + &format!("\nOther processes and the kernel's threads used {} % of the CPUs.\n", others.text(0))
}

/// Lists what each request costs all nodes together.
pub(super) fn costs(results: &[Metrics], network_threads: u32) -> String {
    let mut table = format!(
        "| With TLS and {network_threads} network threads | Server µs | On main threads, µs | Share \
         | Written to disk, B | Between nodes, B |\n|---|--:|--:|--:|--:|--:|\n"
    );
    for result in results {
        let operation = if result.point.mix == Mix::W { "Put" } else { "Get" };
        let request = format!("{operation} {}", size_text(result.point.value_bytes));
        let costs = result.costs.clone().unwrap_or_default();
        let (server_us, main_us) = (costs.server_us, costs.main_thread_us());
        let percent = 100.0 * ratio(main_us, server_us);
        let NodeCounters { written_bytes, peer_bytes, .. } = result.nodes.unwrap_or_default();
        table += &format!(
            "| {request} | {server_us:.0} | {main_us:.0} | {percent:.0} % | {written_bytes:.0} | {peer_bytes:.0} |\n"
        );
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{compare::sample::Workload, metrics::Latency};

    #[test]
    fn ratios_are_taken_within_each_round() {
        let sample = |(system, server_us): (&str, f64)| Sample {
            system: system.into(),
            workload: Workload::Get(1_024),
            per_second: 1e6 / server_us,
            latency: Latency::default(),
            server_us,
            others_share: 0.0,
        };
        let rounds =
            [("a", 10.0), ("etcd", 100.0), ("a", 40.0), ("etcd", 200.0), ("a", 20.0), ("etcd", 50.0)];
        let table = systems(&rounds.map(sample), "etcd");
        let row = "| Get 1 KiB | a | 50000 (25000–100000) | 0.0 | 0.0 (0.0–0.0) | 20 | 0.20 (0.10–0.40) |";
        assert_eq!(table.lines().nth(2), Some(row));
        assert_eq!(table.matches("| Get").count(), 2);
    }
}
