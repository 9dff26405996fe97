//! Formats the results of a comparison as Markdown.

use super::sample::{STEAL_SHARE_MAX, Sample};
use merganser_load::{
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
/// `references` in the same round. A reference names a system, or a program whose system of the same variant counts.
pub(super) fn systems(samples: &[Sample], references: &[String]) -> String {
    let mut table = "| Request | System | Per second | p50, ms | p99, ms | Server µs |".to_owned();
    for reference in references {
        table += &format!(" CPU against {reference} |");
    }
    table += &format!("\n|---|---|--:|--:|--:|--:|{}\n", "--:|".repeat(references.len()));
    let mut listed = Vec::new();
    for Sample { system, workload, .. } in samples {
        if listed.contains(&(system, workload)) {
            continue;
        }
        listed.push((system, workload));
        let rounds_of = |system: &str| -> Vec<&Sample> {
            samples.iter().filter(|sample| sample.system == system && sample.workload == *workload).collect()
        };
        let own = rounds_of(system);
        let spread = |figure: fn(&Sample) -> f64| Spread::of(own.iter().map(|sample| figure(sample)));
        table += &format!(
            "| {workload} | {system} | {} | {:.1} | {} | {:.0} |",
            spread(|sample| sample.per_second).text(0),
            spread(|sample| sample.latency.p50_ms).median,
            spread(|sample| sample.latency.p99_ms).text(1),
            spread(|sample| sample.server_us).median,
        );
        let variant = system.split_once(", ").map_or("", |(_, variant)| variant);
        for reference in references {
            let mut others = rounds_of(reference);
            if others.is_empty() {
                others = rounds_of(&format!("{reference}, {variant}"));
            }
            let shares = own.iter().zip(&others).map(|(own, other)| ratio(own.server_us, other.server_us));
            let cell = match others.first() {
                None => "-".to_owned(),
                Some(other) if other.system == *system => "1".to_owned(),
                Some(_) => Spread::of(shares).text(2),
            };
            table += &format!(" {cell} |");
        }
        table.push('\n');
    }
    let others = Spread::of(samples.iter().map(|sample| 100.0 * sample.others_share));
    table += &format!("\nOther processes and the kernel's threads used {} % of the CPUs.\n", others.text(0));
    let disturbed = samples.iter().filter(|sample| sample.steal_share > STEAL_SHARE_MAX).count();
    let (all, percent) = (samples.len(), 100.0 * STEAL_SHARE_MAX);
    table + &format!("{disturbed} of these {all} samples had more than {percent:.0} % of CPU steal.\n")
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
    use crate::compare::{STEADY, sample::Workload};
    use merganser_load::metrics::Latency;

    fn sample((system, server_us): (&str, f64)) -> Sample {
        Sample {
            system: system.into(),
            workload: Workload { mix: Mix::C, value_bytes: 1_024, per_second: None, ..STEADY },
            per_second: 1e6 / server_us,
            latency: Latency::default(),
            server_us,
            others_share: 0.0,
            steal_share: 0.0,
        }
    }

    #[test]
    fn programs_are_compared_by_variant() {
        let round = [("new, a", 10.0), ("old, a", 20.0), ("new, b", 30.0), ("old, b", 10.0), ("other", 1.0)];
        let table = systems(&round.map(sample), &["old".into()]);
        let cells: Vec<_> =
            table.lines().skip(2).filter_map(|row| row.split('|').nth(7)).map(str::trim).collect();
        assert_eq!(cells, ["0.50 (0.50–0.50)", "1", "3.00 (3.00–3.00)", "1", "-"]);
    }

    #[test]
    fn ratios_are_taken_within_each_round() {
        let rounds =
            [("a", 10.0), ("etcd", 100.0), ("a", 40.0), ("etcd", 200.0), ("a", 20.0), ("etcd", 50.0)];
        let table = systems(&rounds.map(sample), &["etcd".into()]);
        let row = "| Get 1 KiB | a | 50000 (25000–100000) | 0.0 | 0.0 (0.0–0.0) | 20 | 0.20 (0.10–0.40) |";
        assert_eq!(table.lines().nth(2), Some(row));
        assert_eq!(table.matches("| Get").count(), 2);
    }
}
